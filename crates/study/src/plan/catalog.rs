//! The node types that a plan chooses from, and their prices.

mod columns;
mod read;

use serde::Serialize;
use tidegate_core::units::{BitRate, Bytes};
use tidegate_report::text::byte_size;
use tidegate_scenario::{ClusterSettings, DiskSpec, InputError, Spec, Storage, nearest};

use super::Request;
use crate::StudyError;

/// The cores of the built-in shapes, and their interfaces in Gbit/s.
const SHAPES: [(u16, u64); 5] = [(2, 5), (4, 10), (8, 10), (16, 25), (32, 25)];
/// Their disks, and what each adds to the cost. A core costs 1.
const DISKS: [(&str, f64); 3] = [("gp3", 0.0), ("ssd", 1.0), ("nvme", 2.0)];
const MAX_BUILT_IN_DISK: u64 = 64 << 40;
const MEMORY_PER_CORE: u64 = 4 << 30;
pub(super) const HOURS_PER_MONTH: f64 = 730.0;

/// Node types with their prices, from a CSV or TOML file.
#[derive(Clone, Debug, PartialEq)]
pub struct Catalog {
    file: String,
    entries: Vec<Entry>,
    period: Option<Period>,
    /// Per GB between zones.
    traffic_price: Option<f64>,
    ignored_columns: Vec<String>,
    counts_vcpus: bool,
}

/// One row of a catalogue.
#[derive(Clone, Debug, Default, PartialEq)]
struct Entry {
    name: String,
    cores: u16,
    price: f64,
    memory: Option<Bytes>,
    nic: Option<BitRate>,
    disk: Option<DiskSpec>,
    disk_size: Option<u64>,
    storage_price: Option<f64>,
    cpu_speed: Option<f64>,
}

/// The time that a price pays for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Period {
    Hour,
    Month,
}

/// A machine that a plan can use.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct NodeType {
    pub(super) name: String,
    pub(super) cores: u16,
    pub(super) cpu_speed: f64,
    pub(super) memory: Bytes,
    pub(super) nic: BitRate,
    pub(super) disk: DiskSpec,
    /// The size of its disk or, with a storage price, of the largest volume.
    pub(super) disk_size: Option<u64>,
    pub(super) price: f64,
    /// Per GB and month of a volume that is sized for the data.
    pub(super) storage_price: Option<f64>,
}

/// The node types that remain once the fixed dimensions are applied.
#[derive(Clone)]
pub(super) struct Offer {
    pub(super) types: Vec<NodeType>,
    /// `None` for the built-in shapes, whose costs are relative.
    pub(super) file: Option<String>,
    pub(super) period: Option<Period>,
    pub(super) traffic_price: Option<f64>,
}

impl Catalog {
    /// Parses CSV or TOML. Errors refer to the text as `file`.
    ///
    /// # Errors
    /// A column is missing or misspelt, or a cell is invalid. The error names the row and the column.
    pub fn parse(file: &str, text: &str) -> Result<Self, InputError> {
        read::parse(file, text)
    }

    /// What the user should know about the way the file was read.
    pub(super) fn notes(&self, scenario: &Spec) -> Vec<String> {
        let lacks = |key: &str, is_absent: fn(&Entry) -> bool| {
            self.entries.iter().any(is_absent) && !scenario.is_explicit(&format!("cluster.{key}"))
        };
        let assumed = [
            lacks("memory", |it| it.memory.is_none()).then_some("4 GiB of memory per core"),
            lacks("nic", |it| it.nic.is_none()).then_some("a 10Gbit/s interface"),
            lacks("disk", |it| it.disk.is_none()).then_some("an nvme disk"),
        ];
        let assumed = Vec::from_iter(assumed.into_iter().flatten()).join(", ");
        let ignored = self.ignored_columns.join(", ");
        let notes = [
            (!assumed.is_empty())
                .then(|| format!("Where the catalogue does not say, a node has {assumed}.")),
            (!ignored.is_empty()).then(|| format!("Ignored columns of the catalogue: {ignored}.")),
            self.counts_vcpus.then(|| {
                "Two vCPUs count as one core; use a cores column if they are physical cores."
                    .to_owned()
            }),
        ];
        notes.into_iter().flatten().collect()
    }
}

impl NodeType {
    /// `8 cores, 32 GiB, 10Gbit/s, ssd`.
    pub(super) fn describe(&self) -> String {
        format!(
            "{}, {}, {}, {}",
            super::counted(self.cores.into(), "core"),
            byte_size(self.memory.0),
            self.nic,
            disk_name(self.disk)
        )
    }
}

pub(super) fn disk_name(disk: DiskSpec) -> String {
    disk.preset()
        .map_or_else(|| disk.to_string(), str::to_owned)
}

/// The hardware that the scenario states.
struct Fixed {
    cores: Option<u16>,
    memory: Option<Bytes>,
    nic: Option<BitRate>,
    disk: Option<DiskSpec>,
}

impl Fixed {
    fn of(scenario: &Spec, cluster: &ClusterSettings) -> Self {
        let is_set = |key: &str| scenario.is_explicit(&format!("cluster.{key}"));
        Self {
            cores: is_set("cores").then_some(cluster.cores),
            memory: cluster.memory,
            nic: is_set("nic").then_some(cluster.nic),
            disk: is_set("disk").then_some(cluster.disk),
        }
    }

    /// A fixed value selects among the rows that state one, and completes the others.
    fn allows(&self, entry: &Entry) -> bool {
        fn agrees<T: PartialEq>(fixed: Option<T>, own: Option<T>) -> bool {
            fixed.zip(own).is_none_or(|(fixed, own)| fixed == own)
        }
        agrees(self.cores, Some(entry.cores))
            && agrees(self.memory, entry.memory)
            && agrees(self.nic, entry.nic)
            && agrees(self.disk, entry.disk)
    }

    /// The generic shapes, which take on any fixed value.
    fn built_in(&self, storage: Storage) -> Vec<Entry> {
        let shapes = self.cores.map_or_else(
            || SHAPES.to_vec(),
            |cores| {
                let next = SHAPES.iter().find(|(own, _)| *own >= cores);
                vec![(cores, next.unwrap_or(&SHAPES[SHAPES.len() - 1]).1)]
            },
        );
        let presets = DISKS.iter();
        let mut disks: Vec<(DiskSpec, f64)> = presets
            .filter_map(|(name, cost)| Some((name.parse().ok()?, *cost)))
            .collect();
        if let Some(disk) = self.disk {
            let preset = disks.iter().find(|(own, _)| *own == disk);
            disks = vec![(disk, preset.map_or(0.0, |(_, cost)| *cost))];
        } else if storage == Storage::Memory {
            disks.truncate(1);
        }
        let entries = shapes.iter().flat_map(|&(cores, gigabits)| {
            disks.iter().map(move |&(disk, cost)| Entry {
                name: format!("{cores}c-{}", disk.preset().unwrap_or("custom")),
                cores,
                price: f64::from(cores) + cost,
                nic: self.nic.or(Some(BitRate(gigabits * 1_000_000_000))),
                disk: Some(disk),
                disk_size: Some(MAX_BUILT_IN_DISK),
                ..Entry::default()
            })
        });
        entries.collect()
    }
}

impl Offer {
    pub(super) fn new(request: &Request, scenario: &Spec) -> Result<Self, StudyError> {
        let usage = |message: String| Err(StudyError::Usage(message));
        let cluster = scenario
            .config
            .cluster
            .as_ref()
            .cloned()
            .unwrap_or_default();
        let fixed = Fixed::of(scenario, &cluster);
        let catalog = request.catalog.as_ref();
        if catalog.is_none() && request.storage_price.or(request.traffic_price).is_some() {
            return usage(
                "the built-in node types have no prices to add storage or traffic to; add --catalog FILE"
                    .to_owned(),
            );
        }
        let mut entries = catalog.map_or_else(
            || fixed.built_in(scenario.config.stream.storage),
            |catalog| catalog.entries.clone(),
        );
        if let Some(name) = &request.node_type {
            let names = || entries.iter().map(|entry| entry.name.as_str());
            if !names().any(|own| own.eq_ignore_ascii_case(name)) {
                let advice = nearest(name, names()).map_or_else(
                    || format!("expected {}", Vec::from_iter(names().take(20)).join(", ")),
                    |nearest| format!("did you mean {nearest}?"),
                );
                return usage(format!("--node-type {name}: no such node type; {advice}"));
            }
            entries.retain(|entry| entry.name.eq_ignore_ascii_case(name));
        }
        entries.retain(|entry| fixed.allows(entry));
        if let Some(catalog) = catalog.filter(|_| entries.is_empty()) {
            return usage(format!(
                "{}: no node type has the given cores, memory, interface and disk; remove those settings, or add such a row",
                catalog.file
            ));
        }
        let node_type = |entry: Entry| NodeType {
            cores: entry.cores,
            cpu_speed: entry.cpu_speed.unwrap_or(cluster.cpu_speed),
            memory: (entry.memory.or(fixed.memory))
                .unwrap_or_else(|| Bytes(u64::from(entry.cores) * MEMORY_PER_CORE)),
            nic: entry.nic.unwrap_or(cluster.nic),
            disk: entry.disk.unwrap_or(cluster.disk),
            disk_size: request.disk_size.or(entry.disk_size),
            price: entry.price,
            // The price of a node includes a disk of its own.
            storage_price: (entry.storage_price)
                .or_else(|| request.storage_price.filter(|_| entry.disk_size.is_none())),
            name: entry.name,
        };
        let types: Vec<NodeType> = entries.into_iter().map(node_type).collect();
        let has_volumes = types.iter().any(|it| it.storage_price.is_some());
        if request.storage_price.is_some() && !has_volumes {
            return usage(
                "--storage-price applies to node types without a disk size, and the catalogue has none; \
                 remove it, or add a storage_price column"
                    .to_owned(),
            );
        }
        let traffic_price = request.traffic_price.or_else(|| catalog?.traffic_price);
        let is_metered = has_volumes || traffic_price.is_some();
        Ok(Self {
            types,
            file: catalog.map(|catalog| catalog.file.clone()),
            period: (catalog.and_then(|catalog| catalog.period))
                .or_else(|| is_metered.then_some(Period::Month)),
            traffic_price,
        })
    }

    /// The length of the period of the prices.
    pub(super) fn months(&self) -> f64 {
        match self.period {
            Some(Period::Hour) => 1.0 / HOURS_PER_MONTH,
            Some(Period::Month) | None => 1.0,
        }
    }
}
