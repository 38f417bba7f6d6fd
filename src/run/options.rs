//! Options of a run that are not part of its scenario.

use super::{Cancel, RealServer, ShellCommand};
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_driver::client::Publisher;
use tidegate_live::progress::Meter;
use tidegate_model::event::Observer;
use tidegate_observe::measure::LatencyBudget;
use tidegate_scenario::{Lane, Spec};

/// Options of a run. The defaults are those of the command line.
#[must_use]
#[non_exhaustive]
pub struct RunOptions<'a> {
    seed: Option<u64>,
    pub(super) lane: Option<Lane>,
    pub(super) publisher: Option<Publisher>,
    pub(super) command: Option<ShellCommand>,
    pub(super) real_server: Option<RealServer>,
    pub(super) diagram: bool,
    pub(super) strict: bool,
    pub(super) keep_streams: bool,
    pub(super) repeated: bool,
    pub(super) verify: bool,
    pub(super) ceiling: Option<bool>,
    pub(super) cancel: Cancel,
    pub(super) log: fn(&str),
    pub(super) replay: Option<String>,
    pub(super) observer: Option<&'a mut (dyn Observer + Send)>,
    pub(super) meter: Option<Meter>,
    pub(super) progress: Option<&'a (dyn Fn(Time) + Sync)>,
    pub(super) is_for_study: bool,
    pub(super) latency_budget: Option<LatencyBudget>,
}

impl Default for RunOptions<'_> {
    fn default() -> Self {
        Self {
            seed: None,
            lane: None,
            publisher: None,
            command: None,
            real_server: None,
            diagram: false,
            strict: false,
            keep_streams: false,
            repeated: false,
            verify: true,
            ceiling: None,
            cancel: Cancel::default(),
            log: |_| {},
            replay: None,
            observer: None,
            meter: None,
            progress: None,
            is_for_study: false,
            latency_budget: None,
        }
    }
}

impl<'a> RunOptions<'a> {
    /// Overrides the scenario's seed.
    pub fn seed(mut self, seed: u64) -> Self {
        self.seed = Some(seed);
        self
    }

    /// Selects the simulator's lane. By default the scenario's clients decide.
    pub fn lane(mut self, lane: Lane) -> Self {
        self.lane = Some(lane);
        self
    }

    /// Runs your own publisher in place of the scenario's fast publishers. This needs the simulator,
    /// selects the wire lane and implies [`diagram`](Self::diagram).
    pub fn publisher(mut self, publisher: Publisher) -> Self {
        self.publisher = Some(publisher);
        self.diagram()
    }

    /// Runs a process of `command`, if there is one, in place of each fast publisher.
    pub(crate) fn command(mut self, command: Option<&ShellCommand>) -> Self {
        self.command = command.cloned();
        self
    }

    /// Simulates processes of `server`, if there is one, in place of the model.
    pub(crate) fn real_server(mut self, server: Option<&RealServer>) -> Self {
        self.real_server = server.cloned();
        self
    }

    /// Adds a sequence diagram to a simulated stall or violation, by repeating the run up to the finding.
    pub fn diagram(mut self) -> Self {
        self.diagram = true;
        self
    }

    /// Treats warnings as errors. A live run also refuses existing streams and ignored settings.
    pub fn strict(mut self, strict: bool) -> Self {
        self.strict = strict;
        self
    }

    /// Keeps the streams that a live run creates.
    pub fn keep_streams(mut self, keep: bool) -> Self {
        self.keep_streams = keep;
        self
    }

    /// Whether a live run reads its streams back and checks them against the acks. On by default;
    /// without it, loss is unknown.
    pub fn verify(mut self, verify: bool) -> Self {
        self.verify = verify;
        self
    }

    /// Whether to measure the load generator's maximum rate after a live run. By default it is
    /// measured only if the generator was busy.
    pub fn measure_ceiling(mut self, measure: bool) -> Self {
        self.ceiling = Some(measure);
        self
    }

    /// Lets another thread end the run early.
    pub fn cancel(mut self, cancel: &Cancel) -> Self {
        self.cancel = cancel.clone();
        self
    }

    /// Receives status messages, such as a server download. By default they are dropped.
    pub fn log(mut self, log: fn(&str)) -> Self {
        self.log = log;
        self
    }

    /// Sets the command that the result names for reproducing the run.
    pub fn replay(mut self, command: String) -> Self {
        self.replay = Some(command);
        self
    }

    /// Receives every event of the run, except those of publishers on other [threads](super::Cluster::threads).
    #[doc(hidden)]
    pub fn observer(mut self, observer: &'a mut (dyn Observer + Send)) -> Self {
        self.observer = Some(observer);
        self
    }

    /// Receives the progress of a live run, from all its threads and workers.
    pub(crate) fn meter(mut self, meter: &Meter) -> Self {
        self.meter = Some(meter.clone());
        self
    }

    /// Marks the run as one of many, whose messages would pile up in an existing stream.
    pub(crate) fn repeated(mut self) -> Self {
        self.repeated = true;
        self
    }

    /// Receives the simulated time periodically.
    pub(crate) fn progress(mut self, progress: &'a (dyn Fn(Time) + Sync)) -> Self {
        self.progress = Some(progress);
        self
    }

    /// Marks the run as one of a study. In the event lane it then has no trace hash, and ends with a partial result
    /// once it has exceeded `budget`.
    pub(crate) fn for_study(mut self, budget: Option<LatencyBudget>) -> Self {
        self.is_for_study = true;
        self.latency_budget = budget;
        self
    }

    pub(super) fn seed_of(&self, scenario: &Spec) -> Seed {
        Seed(self.seed.unwrap_or(scenario.config.seed))
    }
}
