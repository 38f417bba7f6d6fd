//! The `plan` study and its options.

use std::path::PathBuf;

use tidegate_study::plan::{Catalog, Plan, Request, Survive};

use super::options::{common_options, journal_option};
use super::{Common, StudyReport, run_study};
use crate::{Error, Target};
use tidegate_scenario::Spec;

/// See [`crate::plan()`].
pub(crate) fn plan(scenario: &Spec, options: PlanOptions<'_>) -> Result<StudyReport<Plan>, Error> {
    let PlanOptions { common, request } = options;
    run_study(scenario, Target::Simulator, &common, &[], |evaluator| {
        tidegate_study::plan::run(evaluator, &request)
    })
}

/// Options of [`plan`](crate::plan). The defaults are those of the command line.
///
/// `repeats` is the number of random placements of leaders and clients on which a plan must hold.
#[derive(Clone, Default)]
#[must_use]
pub struct PlanOptions<'a> {
    common: Common<'a>,
    request: Request,
}

impl PlanOptions<'_> {
    common_options!();
    journal_option!();

    /// Treats the warnings that `expect.warnings` does not permit as [unmet](crate::StudyReport::unmet) expectations.
    pub fn strict(mut self, strict: bool) -> Self {
        self.common.strict = strict;
        self
    }

    pub(crate) fn with_common(self, common: Common<'_>) -> PlanOptions<'_> {
        PlanOptions {
            common,
            request: self.request,
        }
    }

    /// Chooses from these node types, instead of generic shapes with relative costs.
    pub fn catalog(mut self, catalog: Catalog) -> Self {
        self.request.catalog = Some(catalog);
        self
    }

    /// Considers only the node type with this name.
    pub fn node_type(mut self, name: impl Into<String>) -> Self {
        self.request.node_type = Some(name.into());
        self
    }

    /// Sets the size of every node's disk.
    pub fn disk_size(mut self, bytes: u64) -> Self {
        self.request.disk_size = Some(bytes);
        self
    }

    /// Sets the failure to survive, instead of any one node. Streams with fewer than three replicas survive none.
    pub fn survive(mut self, survive: Survive) -> Self {
        self.request.survive = Some(survive);
        self
    }

    /// Sets the highest share of the cluster's capacity that the peak may use, from 0.05 to 1, instead of 0.7. It also
    /// bounds the disks, the interfaces, the memory and the servers' limits.
    pub fn utilisation(mut self, target: f64) -> Self {
        self.request.utilisation = Some(target);
        self
    }

    /// Sizes storage and traffic for this many messages per second, instead of the peak. The SLO must hold at both.
    pub fn average_rate(mut self, per_second: f64) -> Self {
        self.request.average_rate = Some(per_second);
        self
    }

    /// Sets the price per GB and month of volumes, for the catalogue's node types that have no disk size.
    pub fn storage_price(mut self, price: f64) -> Self {
        self.request.storage_price = Some(price);
        self
    }

    /// Sets the price per GB of traffic between zones. It needs a catalogue.
    pub fn traffic_price(mut self, price: f64) -> Self {
        self.request.traffic_price = Some(price);
        self
    }

    /// Skips the alternatives, the headroom and the cost of growth. The plan is the same.
    pub fn quick(mut self, quick: bool) -> Self {
        self.request.quick = quick;
        self
    }

    /// Names the folder in which the caller saves [`Plan::files`], for the paths in the report.
    pub fn folder(mut self, folder: impl Into<PathBuf>) -> Self {
        self.request.folder = Some(folder.into());
        self
    }
}
