//! The columns of a catalogue, and their headings as price lists spell them.

use tidegate_scenario::nearest;

use super::number::{currency, period_hours};

/// What a column holds. A row is read in this order, so later fields amend earlier ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Field {
    Name,
    Vcpus,
    Cores,
    Memory,
    Nic,
    DiskSize,
    Disk,
    DiskThroughput,
    DiskIops,
    Price,
    /// The period of the price, where it has a column of its own.
    PriceUnit,
    StoragePrice,
    CpuSpeed,
}

/// A catalogue needs one field of each list.
pub(super) const REQUIRED: [&[Field]; 3] = [
    &[Field::Name],
    &[Field::Cores, Field::Vcpus],
    &[Field::Price],
];

/// The headings of a field, separated by spaces.
struct Headings {
    field: Field,
    /// The documented heading and its synonyms.
    own: &'static str,
    /// Those of cloud price lists and other languages. They yield to the others, and to each other in this order.
    foreign: &'static str,
}

const fn headings(field: Field, own: &'static str, foreign: &'static str) -> Headings {
    Headings {
        field,
        own,
        foreign,
    }
}

const HEADINGS: [Headings; 13] = [
    headings(
        Field::Name,
        "name instance_type node_type instance_name instance node type",
        "api_name machine_type machine_types machine_name vm_name vm_size size_name instance_size server_type \
         server_name arm_sku_name sku_name machine server model plan flavor shape slug product size sku \
         typ bezeichnung modell instanz nom nombre nome naam",
    ),
    headings(
        Field::Cores,
        "cores cpu_cores cpu cpus",
        "physical_cores core core_count cpu_count kerne cpu_kerne cœurs coeurs núcleos",
    ),
    headings(
        Field::Vcpus,
        "vcpus vcpu",
        "virtual_cpus vcpu_count vcpus_qty vcores vcore guest_cpus v_cpus number_cores number_vcpus threads",
    ),
    headings(
        Field::Memory,
        "memory ram mem",
        "instance_memory memory_size arbeitsspeicher mémoire memoria geheugen",
    ),
    headings(
        Field::Nic,
        "nic network bandwidth network_bandwidth",
        "baseline_bandwidth baseline_network_bandwidth network_performance network_speed network_throughput \
         egress_bandwidth expected_network_bandwidth networking uplink netzwerk bandbreite réseau red",
    ),
    headings(
        Field::Disk,
        "disk disk_type",
        "storage_type instance_storage_type volume_type festplatte disque disco",
    ),
    headings(
        Field::DiskThroughput,
        "disk_throughput",
        "storage_throughput disk_bandwidth",
    ),
    headings(Field::DiskIops, "disk_iops iops", "storage_iops"),
    headings(
        Field::DiskSize,
        "disk_size disk_capacity disk_bytes storage",
        "instance_storage local_storage local_disk disk_local disk_space storage_size speicherplatz stockage \
         almacenamiento",
    ),
    headings(
        Field::Price,
        "price cost",
        "on_demand on_demand_cost on_demand_price on_demand_pricing on_demand_rate ondemand payg payg_price \
         price_unit unit_price prices pricing costs preis kosten prix tarif precio preço prezzo prijs",
    ),
    headings(Field::PriceUnit, "", "unit unit_measure billing_period"),
    headings(
        Field::StoragePrice,
        "storage_price storage_cost disk_price",
        "",
    ),
    headings(Field::CpuSpeed, "cpu_speed", ""),
];
/// Words that only join others.
const JOINERS: [&str; 7] = ["per", "in", "s", "of", "pro", "par", "por"];
/// Words that do not change what a column holds.
const QUALIFIERS: [&str; 13] = [
    "linux", "max", "maximum", "default", "list", "retail", "net", "netto", "excl", "ex", "incl",
    "vat", "ht",
];
/// The kinds of disk that a heading or a cell can name, most specific first. Each is a preset.
pub(super) const MEDIA: [&str; 4] = ["nvme", "gp3", "hdd", "ssd"];

/// A recognised heading.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Column {
    pub(super) field: Field,
    /// Of several columns of one field, the lowest is read. It is 0 for the field's own headings.
    pub(super) rank: usize,
    /// The unit of bare numbers as it is written, if the heading has one.
    pub(super) unit: Option<String>,
    /// The period of its prices.
    pub(super) hours: Option<f64>,
    /// The kind of disk, as in `NVMe SSD`.
    pub(super) medium: Option<&'static str>,
}

/// The parts of a heading.
#[derive(Default)]
struct Words {
    name: String,
    unit: Option<String>,
    hours: Option<f64>,
    medium: Option<&'static str>,
    is_qualified: bool,
}

impl Words {
    fn of(heading: &str) -> Self {
        let mut heading = heading.replace(['-', '_'], " ");
        if let Some(at) = heading.to_ascii_lowercase().find("pay as you go") {
            heading.replace_range(at..at + "pay as you go".len(), "payg");
        }
        let (mut words, mut name) = (Self::default(), Vec::new());
        for written in heading.split(|c: char| !c.is_alphanumeric()) {
            let word = written.to_lowercase();
            if word.is_empty() || JOINERS.contains(&word.as_str()) || currency(&word).is_some() {
                continue;
            }
            if is_unit(&word) || ["Go", "To"].contains(&written) {
                words.unit = Some(written.to_owned());
            } else if let Some(hours) = period_hours(&word) {
                words.hours = Some(hours);
            } else if let Some(medium) = MEDIA.into_iter().find(|medium| *medium == word) {
                words.medium.get_or_insert(medium);
            } else if QUALIFIERS.contains(&word.as_str()) {
                words.is_qualified = true;
            } else {
                name.push(word);
            }
        }
        words.name = name.join("_");
        words
    }
}

fn is_unit(word: &str) -> bool {
    const ENDINGS: [&str; 9] = [
        "b", "ib", "bit", "bits", "bps", "ibps", "byte", "bytes", "be",
    ];
    let ending = word.strip_prefix(['m', 'g', 't']);
    ending.is_some_and(|ending| ENDINGS.contains(&ending)) || word == "gigabit"
}

/// `memory In MB` for `memoryInMB`.
fn split_camel_case(heading: &str) -> String {
    let mut split = String::new();
    for c in heading.chars() {
        if c.is_uppercase() && split.ends_with(char::is_lowercase) {
            split.push(' ');
        }
        split.push(c);
    }
    split.replace("i B", "iB")
}

impl Field {
    /// The documented heading.
    pub(super) fn heading(self) -> &'static str {
        let found = HEADINGS.iter().find(|headings| headings.field == self);
        found.and_then(|it| it.own.split(' ').next()).unwrap_or("")
    }

    /// The field that an unknown heading is probably a typo for: `memroy` is one, but `disk_model` and `score` are not.
    pub(super) fn misspelt_as(heading: &str) -> Option<Self> {
        let name = Words::of(heading).name;
        let fields = || HEADINGS.iter().map(|headings| headings.field);
        let similar = fields().map(Self::heading).filter(|known| {
            let foreign = name.chars().filter(|c| !known.contains(*c));
            known.len().abs_diff(name.len()) <= 1
                && foreign.count() <= 1
                && known.chars().next() == name.chars().next()
                && !name.is_empty()
        });
        let meant = nearest(&name, similar)?;
        fields().find(|field| field.heading() == meant)
    }
}

impl Column {
    /// `None` for a column that plans do not use.
    pub(super) fn recognise(heading: &str) -> Option<Self> {
        Self::of(Words::of(heading)).or_else(|| {
            let column = Self::of(Words::of(&split_camel_case(heading)))?;
            Some(Self {
                rank: column.rank + 1,
                ..column
            })
        })
    }

    fn of(words: Words) -> Option<Self> {
        let name = match words.name.as_str() {
            "" | "rate" if words.hours.is_some() => "price",
            "" | "local" | "disk" if words.medium.is_some() => "storage",
            name => name,
        };
        let (field, rank) = HEADINGS.iter().find_map(|headings| {
            let place = |list: &str| list.split_whitespace().position(|known| known == name);
            // Price lists have a name and a type, so those are ranked too.
            let own =
                place(headings.own).map(|at| if headings.field == Field::Name { at } else { 0 });
            let foreign = || Some(headings.own.len() + place(headings.foreign)?);
            Some((headings.field, own.or_else(foreign)?))
        })?;
        let field = match field {
            Field::Disk if words.unit.is_some() => Field::DiskSize,
            Field::Price if words.unit.is_some() => Field::StoragePrice,
            field => field,
        };
        // `Size (GB)` is no name, `SSD price` is not a node's, and `Bandwidth (TB/month)` is an allowance.
        let is_other = match field {
            Field::Name => words.unit.is_some() || words.medium.is_some() || words.hours.is_some(),
            Field::Price => words.medium.is_some(),
            Field::Nic => words.hours.is_some(),
            _ => false,
        };
        let is_indirect = words.is_qualified || words.medium.is_some() || words.name != name;
        (!is_other).then_some(Self {
            field,
            rank: 2 * rank + usize::from(is_indirect),
            unit: words.unit,
            hours: words.hours,
            medium: words.medium,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_headings() {
        for (heading, field) in [
            ("Instance type", Some(Field::Name)),
            ("Memory (GiB)", Some(Field::Memory)),
            ("memoryInMB", Some(Field::Memory)),
            ("vCPU(s)", Some(Field::Vcpus)),
            ("Disk (TB)", Some(Field::DiskSize)),
            ("NVMe SSD", Some(Field::DiskSize)),
            ("USD/hour", Some(Field::Price)),
            ("Pay as you go", Some(Field::Price)),
            ("Linux On Demand cost", Some(Field::Price)),
            ("price_per_gb_month", Some(Field::StoragePrice)),
            ("Windows On Demand cost", None),
            ("Spot price (USD)", None),
            ("EBS Bandwidth (Gbps)", None),
            ("Temp storage (SSD) GiB", None),
            ("GPU memory", None),
            ("Region", None),
            ("Disk model", None),
        ] {
            let column = Column::recognise(heading);
            assert_eq!(column.map(|column| column.field), field, "{heading}");
        }
        assert_eq!(Field::misspelt_as("memroy"), Some(Field::Memory));
        assert_eq!(Field::misspelt_as("Score"), None);
    }
}
