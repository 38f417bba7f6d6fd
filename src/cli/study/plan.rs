//! `tidegate plan`.

use std::path::Path;

use clap::{Arg, Args, ValueHint};
use serde_json::Value;
use tidegate_core::units::{Bytes, Count};
use tidegate_report::shell_word;
use tidegate_study::plan::{Catalog, Survive};

use super::StudyArguments;
use crate::cli::{Failure, files};
use crate::{Error, PlanOptions};
use tidegate_scenario::Spec;

pub(super) const COMMAND: &str = "plan";

const HELP: &str = "\
Examples:
  tidegate plan --rate 150k --publishers 200 --size 600 --replicas 3 --zones 3 --max-age 24h \\
    --slo 'p99<100ms'
  tidegate plan --rate 20k --publishers 40 --replicas 3 --streams 1 --catalog nodes.csv
  tidegate plan orders.toml --nodes 3 --cores 8 --disk gp3 --disk-size 2TB

Searches the node type, the number of nodes and streams, the flow and the outstanding acks; any of
them that you give stays fixed. The plan loses nothing and meets the SLO from the average rate to the
peak, also with any one node down once every stream has a leader again. Its publishers must resume
after that failover. --rate means Poisson arrivals here, unless you add --set arrival=constant.

A catalogue is CSV or TOML with name, cores and price, and optionally memory, nic, disk, disk_size
and storage_price. The results folder gets the configuration of the servers, streams and publishers,
and a scenario for `sim` and `live`. Exits with 1, and saves the closest scenario, if no plan holds.";

#[derive(Args, Debug)]
#[command(after_help = HELP, mut_args = adapt)]
pub(in crate::cli) struct PlanArguments {
    /// How long messages are kept, such as 24h or 7d; this sizes the disks
    #[arg(long, value_name = "TIME", help_heading = "Plan")]
    max_age: Option<String>,
    /// Messages per second on average, for the SLO, storage and traffic [default: --rate]
    #[arg(long, value_name = "N", help_heading = "Plan")]
    average_rate: Option<String>,
    /// The failure to survive: node, zone or none [default: node; none below 3 replicas]
    #[arg(long, value_name = "FAILURE", help_heading = "Plan")]
    survive: Option<String>,
    /// Highest share of the cluster's capacity, and of its disks, interfaces, memory and limits [default: 70%]
    #[arg(
        long,
        alias = "utilization",
        value_name = "SHARE",
        help_heading = "Plan"
    )]
    utilisation: Option<String>,
    /// Node types and prices, as CSV or TOML [default: generic shapes with relative costs]
    #[arg(long, alias = "catalogue", value_name = "FILE", value_hint = ValueHint::FilePath, help_heading = "Plan")]
    catalog: Option<String>,
    /// Consider only this node type
    #[arg(long, value_name = "NAME", help_heading = "Plan")]
    node_type: Option<String>,
    /// Disk size of each node, such as 2TB [default: the catalogue's]
    #[arg(long, value_name = "SIZE", help_heading = "Plan")]
    disk_size: Option<String>,
    /// Price per GB and month of volumes, for node types without a disk size
    #[arg(long, value_name = "PRICE", help_heading = "Plan")]
    storage_price: Option<String>,
    /// Price per GB of traffic between zones
    #[arg(long, value_name = "PRICE", help_heading = "Plan")]
    traffic_price: Option<String>,
    /// Skip the alternatives, the headroom and the cost of growth
    #[arg(long, help_heading = "Plan")]
    quick: bool,
    #[command(flatten)]
    study: StudyArguments,
}

/// The shared options have other defaults here, and those for real servers do not apply.
fn adapt(argument: Arg) -> Arg {
    let help = match argument.get_id().as_str() {
        "rate" => "Total messages per second at the peak, such as 150k",
        "streams" => {
            "Number of streams, among which the publishers are divided [default: searched]"
        }
        "flow" => "Requested messages per flow ack [default: searched]",
        "outstanding_acks" => {
            "Outstanding flow acks at which a publisher waits [default: searched]"
        }
        "nodes" => "Number of servers, up to 64 [default: searched]",
        "cores" => "Physical cores of each node [default: searched]",
        "nic" => "Network interface of each node [default: the node type's]",
        "disk" => "Disk of each node: nvme, ssd, gp3, hdd, or its figures [default: searched]",
        "replicas" => "Stream replicas: 1 to 5 [default: 1]",
        "duration" => "Length of each simulated run [default: about 24k messages]",
        "consumers" => "Number of pull consumers, which each read every message [default: none]",
        "repeats" => {
            "Random placements of leaders and clients on which a plan must hold [default: 12 to 24]"
        }
        "out" => "Folder for the plan's files and report [default: results/NAME-plan-sim]",
        "messages" | "threads" => return argument.hide(true),
        _ => {
            let heading = argument.get_help_heading();
            let is_live =
                heading.is_some_and(|it| !["Plan", "Workload", "Cluster", "Scaling"].contains(&it));
            let is_hidden = is_live || argument.is_hide_set();
            return argument.hide(is_hidden);
        }
    };
    argument.help(help)
}

pub(in crate::cli) fn plan(arguments: &mut PlanArguments) -> Result<(), Failure> {
    // Even pacing would flatter a plan.
    arguments.study.workload.rate_is_poisson = true;
    arguments.study.workload.copies_whole_stream = true;
    let study = &arguments.study;
    if !study.target.replay().is_empty() {
        return Err(Failure::Usage(
            "plans are searched in the simulator; remove the servers, and confirm the plan with the `tidegate live` \
             command that it prints"
                .to_owned(),
        ));
    }
    if study
        .workload
        .options()
        .any(|(name, _)| name == "--messages")
    {
        return Err(Failure::Usage(
            "--messages has no effect on a plan; size its storage with --max-age or --set max_messages=N"
                .to_owned(),
        ));
    }
    let options = arguments.options()?;
    study.execute(COMMAND, &[], |scenario, _, mut common, folder| {
        let flags = arguments.flags();
        let flags = flags.map(|(name, value)| format!(" {name} {}", shell_word(value)));
        common.replay.extend(flags);
        if arguments.quick {
            common.replay.push_str(" --quick");
        }
        let mut options = options.with_common(common);
        if let Some(folder) = folder {
            options = options.folder(folder);
        }
        crate::study::plan(&arguments.with_flags(scenario)?, options)
    })
}

impl PlanArguments {
    /// The name and value of each option of the plan that is present.
    fn flags(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let all = [
            ("--max-age", &self.max_age),
            ("--average-rate", &self.average_rate),
            ("--survive", &self.survive),
            ("--utilisation", &self.utilisation),
            ("--catalog", &self.catalog),
            ("--node-type", &self.node_type),
            ("--disk-size", &self.disk_size),
            ("--storage-price", &self.storage_price),
            ("--traffic-price", &self.traffic_price),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some((name, value.as_deref()?)))
    }

    fn options(&self) -> Result<PlanOptions<'static>, Failure> {
        let mut options = PlanOptions::default().quick(self.quick);
        for (name, value) in self.flags() {
            let invalid =
                |why: String| Failure::Usage(format!("{name} {}: {why}", shell_word(value)));
            let number = || value.parse().map(Count::get).map_err(invalid);
            options = match name {
                "--average-rate" => options.average_rate(number()?),
                "--survive" => options.survive(value.parse::<Survive>().map_err(invalid)?),
                "--utilisation" => options.utilisation(share(value).map_err(invalid)?),
                "--catalog" => {
                    let bytes = files::read_file_bytes(Path::new(value), 4).map_err(invalid)?;
                    options.catalog(Catalog::parse_bytes(value, &bytes)?)
                }
                "--node-type" => options.node_type(value),
                "--disk-size" => options.disk_size(value.parse::<Bytes>().map_err(invalid)?.0),
                "--storage-price" => options.storage_price(number()?),
                "--traffic-price" => options.traffic_price(number()?),
                _ => options,
            };
        }
        Ok(options)
    }

    fn with_flags(&self, scenario: &Spec) -> Result<Spec, Error> {
        let mut scenario = scenario.clone();
        // The scenarios that a plan writes carry its seed. It has no faults that the key could move.
        if let Some(seed) = self.study.seed {
            scenario.apply_set(&[format!("seed={seed}")])?;
        }
        // `--set` applies after the other flags.
        if let Some(age) = &self.max_age
            && self.study.workload.override_of("stream.max_age").is_none()
        {
            let change = format!("stream.max_age={}", Value::from(age.as_str()));
            scenario.apply_set(&[change]).map_err(|error| {
                Error::Refused(format!("--max-age {}: {}", shell_word(age), error.message))
            })?;
        }
        Ok(scenario)
    }
}

/// `70%`, `70` or `0.7`.
fn share(text: &str) -> Result<f64, String> {
    let number = text.trim().trim_end_matches('%').trim().parse::<f64>();
    match number {
        Ok(number) if number > 1.0 || text.contains('%') => Ok(number / 100.0),
        Ok(fraction) => Ok(fraction),
        Err(_) => Err("expected a percentage, such as 70%".to_owned()),
    }
}
