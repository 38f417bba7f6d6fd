//! The node types that a plan chooses from, and their prices.

mod cells;
mod columns;
mod locale;
mod mistake;
mod number;
mod read;
mod sheet;
#[cfg(test)]
mod tests;

use schemars::JsonSchema;
use serde::Serialize;
use tidegate_core::units::{BitRate, Bytes};
use tidegate_report::text::byte_size;
use tidegate_scenario::{ClusterSettings, DiskSpec, InputError, Spec, Storage, Warning, nearest};

use super::Request;
use crate::StudyError;

/// The cores of the built-in shapes, and their interfaces in Gbit/s.
const SHAPES: [(u16, u64); 5] = [(2, 5), (4, 10), (8, 10), (16, 25), (32, 25)];
/// Their disks, and what each adds to the cost. A core costs 1.
const DISKS: [(&str, f64); 3] = [("gp3", 0.0), ("ssd", 1.0), ("nvme", 2.0)];
/// The interface of a row that names none: that of the smallest built-in shape.
const MODEST_NIC: BitRate = BitRate(SHAPES[0].1 * 1_000_000_000);
const MAX_BUILT_IN_DISK: u64 = 64 << 40;
const MEMORY_PER_CORE: u64 = 4 << 30;
/// The lower bound of `cluster.cpu_speed`.
const MIN_CPU_SPEED: f64 = 0.05;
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
    skipped_lines: Vec<usize>,
    /// Whether a disk was inferred from a description such as `2 x 950 NVMe SSD`.
    describes_disks: bool,
}

/// One row of a catalogue.
#[derive(Clone, Debug, Default, PartialEq)]
struct Entry {
    name: String,
    /// From a second column of names, such as `API Name`.
    alias: Option<String>,
    cores: u16,
    counts_vcpus: bool,
    /// Whether its one core stands for a single vCPU.
    is_half_core: bool,
    price: f64,
    memory: Option<Bytes>,
    nic: Option<BitRate>,
    /// Whether `nic` is a burst rate or a rating.
    is_nic_vague: bool,
    disk: Option<DiskSpec>,
    /// Whether the row gives one figure of `disk`, and the others are assumed.
    is_disk_partial: bool,
    disk_size: Option<u64>,
    storage_price: Option<f64>,
    cpu_speed: Option<f64>,
}

/// The time that a price pays for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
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
    /// A single vCPU is simulated as one core of half the speed.
    is_half_core: bool,
    pub(super) cpu_speed: f64,
    pub(super) memory: Bytes,
    pub(super) nic: BitRate,
    pub(super) disk: DiskSpec,
    /// The size of its disk or, with a storage price, of the largest volume.
    pub(super) disk_size: Option<u64>,
    pub(super) price: f64,
    /// Per GB and month of a volume that is sized for the data.
    pub(super) storage_price: Option<f64>,
    /// Whether neither the catalogue nor the user states its disk or its sustained bandwidth.
    pub(super) is_assumed: bool,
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
    /// A column is missing or misspelt, or a cell is invalid. The error has a line for each such cell, with its row
    /// and column.
    pub fn parse(file: &str, text: &str) -> Result<Self, InputError> {
        read::parse(file, text)
    }

    /// Like [`Catalog::parse`], for a file in UTF-8, UTF-16 or Windows-1252.
    ///
    /// # Errors
    /// See [`Catalog::parse`].
    pub fn parse_bytes(file: &str, bytes: &[u8]) -> Result<Self, InputError> {
        read::parse_bytes(file, bytes)
    }

    /// What the user should know about the way the file was read.
    pub(super) fn notes(&self, scenario: &Spec) -> Vec<String> {
        let any = |has: fn(&Entry) -> bool| self.entries.iter().any(has);
        let is_open = |key: &str| !scenario.is_explicit(&format!("cluster.{key}"));
        let mut assumed = Vec::new();
        if any(|it| it.memory.is_none()) && is_open("memory") {
            assumed.push("4 GiB of memory per core".to_owned());
        }
        if any(|it| it.nic.is_none()) && is_open("nic") {
            assumed.push(format!("a {MODEST_NIC} interface"));
        }
        let lacks_disk = any(|it| it.disk.is_none()) && is_open("disk");
        let uses_disk = scenario.config.stream.storage == Storage::File;
        if uses_disk && (lacks_disk || any(|it| it.is_disk_partial)) {
            assumed.push(format!("a {} disk", disk_name(modest_disk())));
        }
        let mut notes = Vec::new();
        if !assumed.is_empty() {
            notes.push(format!(
                "Where the catalogue does not say, a node has {}; add columns, or use --nic and --disk.",
                assumed.join(", ")
            ));
        }
        if any(|it| it.is_nic_vague) {
            notes.push(
                "A bandwidth such as \"Up to 10 Gigabit\" is a burst rate, and \"Moderate\" is no figure; give the \
                 sustained bandwidth in a nic column, or with --nic."
                    .to_owned(),
            );
        }
        if uses_disk && self.describes_disks {
            notes.push(
                "A disk that the catalogue calls NVMe, SSD or HDD has the speed of that preset; \
                 disk_throughput and disk_iops columns replace it."
                    .to_owned(),
            );
        }
        if !self.skipped_lines.is_empty() {
            let lines: Vec<String> = self.skipped_lines.iter().map(usize::to_string).collect();
            notes.push(format!(
                "Skipped rows of the catalogue, which have no price: {}.",
                listed(&lines)
            ));
        }
        if !self.ignored_columns.is_empty() {
            notes.push(format!(
                "Ignored columns of the catalogue: {}.",
                listed(&self.ignored_columns)
            ));
        }
        if any(|it| it.counts_vcpus) {
            notes.push(
                "Two vCPUs count as one core, a single one as a core of half the speed, and other odd numbers are \
                 rounded down; use a cores column if they are physical cores."
                    .to_owned(),
            );
        }
        notes
    }
}

/// The first items, and the number of the others.
fn listed(items: &[String]) -> String {
    const MAX_LISTED: usize = 12;
    match items.split_at_checked(MAX_LISTED) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        _ => items.join(", "),
    }
}

/// The disk of a row that names none: that of the cheapest built-in shapes.
fn modest_disk() -> DiskSpec {
    DISKS[0].0.parse().expect("it is a preset")
}

impl Entry {
    fn core_share(&self) -> f64 {
        if self.is_half_core { 0.5 } else { 1.0 }
    }

    fn default_memory(&self) -> Bytes {
        let cores = f64::from(self.cores) * self.core_share();
        Bytes((cores * MEMORY_PER_CORE as f64) as u64)
    }
}

impl NodeType {
    /// The code of the warning that a plan with this node type has.
    pub(super) fn warning(&self) -> Option<String> {
        self.is_assumed
            .then(|| Warning::ASSUMED_HARDWARE.to_owned())
    }

    /// `8 cores, 32 GiB, 10Gbit/s, ssd`.
    pub(super) fn describe(&self) -> String {
        let cores = if self.is_half_core {
            "half a core".to_owned()
        } else {
            super::counted(self.cores.into(), "core")
        };
        format!(
            "{cores}, {}, {}, {}",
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
            && (entry.is_nic_vague || agrees(self.nic, entry.nic))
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
            let is_named = |entry: &Entry| entry.name.eq_ignore_ascii_case(name);
            let has_alias =
                |entry: &Entry| entry.alias.iter().any(|it| it.eq_ignore_ascii_case(name));
            let has_name = entries.iter().any(is_named);
            if !has_name && !entries.iter().any(has_alias) {
                let advice = nearest(name, names()).map_or_else(
                    || {
                        format!(
                            "expected {}",
                            names().take(20).collect::<Vec<_>>().join(", ")
                        )
                    },
                    |nearest| format!("did you mean {nearest}?"),
                );
                return usage(format!("--node-type {name}: no such node type; {advice}"));
            }
            entries.retain(|entry| is_named(entry) || !has_name && has_alias(entry));
        }
        entries.retain(|entry| fixed.allows(entry));
        if let Some(catalog) = catalog.filter(|_| entries.is_empty()) {
            return usage(format!(
                "{}: no node type has the given cores, memory, interface and disk; remove those settings, or add such a row",
                catalog.file
            ));
        }
        let uses_disk = scenario.config.stream.storage == Storage::File;
        let node_type = |entry: Entry| NodeType {
            is_assumed: fixed.nic.is_none() && (entry.nic.is_none() || entry.is_nic_vague)
                || uses_disk && (entry.disk.or(fixed.disk).is_none() || entry.is_disk_partial),
            cores: entry.cores,
            is_half_core: entry.is_half_core,
            cpu_speed: (entry.core_share() * entry.cpu_speed.unwrap_or(cluster.cpu_speed))
                .max(MIN_CPU_SPEED),
            memory: entry
                .memory
                .or(fixed.memory)
                .unwrap_or_else(|| entry.default_memory()),
            nic: match (entry.nic, fixed.nic) {
                (Some(own), Some(fixed)) => own.min(fixed),
                (own, fixed) => own.or(fixed).unwrap_or(MODEST_NIC),
            },
            disk: entry.disk.or(fixed.disk).unwrap_or_else(modest_disk),
            disk_size: request.disk_size.or(entry.disk_size),
            price: entry.price,
            // The price of a node includes a disk of its own.
            storage_price: entry
                .storage_price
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
        if let Some(catalog) = catalog.filter(|it| is_metered && it.period.is_none()) {
            return usage(format!(
                "{}: the prices have no period, so storage and traffic cannot be added to them; rename the column \
                 or key `price` to `price_per_hour` or `price_per_month`",
                catalog.file
            ));
        }
        Ok(Self {
            types,
            file: catalog.map(|catalog| catalog.file.clone()),
            period: catalog.and_then(|catalog| catalog.period),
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
