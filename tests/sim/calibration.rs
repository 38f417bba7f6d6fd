//! Calibration against a simulated cluster whose parameters are known.

use tidegate::scenario::{LiveServers, RunsIn, Slo};
use tidegate::{RunOptions, Scenario, Target};
use tidegate_study::calibrate::{self, Options};
use tidegate_study::{Forecast, Lab, Runner, Sample, Study as _, StudyError, Trial};

/// Several times slower than the reference, which keeps the test short, and in other proportions.
const CLUSTER: &str = "cpu.servers=3 network.latency=0s network.route_latency=0s cpu.variation=0.3 cpu.pause=500us \
    cpu.wake_cost=20us cpu.socket_cost=50us cpu.frame_cost=8us cpu.frame_kibibyte_cost=3us cpu.library_cost=6us \
    cpu.ack_cost=40us cpu.entry_cost=150us cpu.write_cost=20us cpu.write_kibibyte_cost=5us cpu.stage_cost=10us \
    cpu.stage_file_cost=4ms server.message_cost=6us server.kibibyte_cost=2us raft.apply_cost=7us \
    raft.propose_cost=4us raft.propose_kibibyte_cost=6us";

struct Simulator;

impl Runner for Simulator {
    fn servers(&self) -> Option<LiveServers> {
        None
    }

    fn target(&self) -> String {
        String::new()
    }

    fn begin(&mut self, _: Forecast) {}

    fn run(
        &mut self,
        count: usize,
        slo: &Slo,
        trial: &(dyn Fn(usize) -> Result<Trial, StudyError> + Sync),
        take: &mut dyn FnMut(usize, Sample) -> Result<(), StudyError>,
    ) -> Result<(), StudyError> {
        (0..count).try_for_each(|index| {
            let Trial { scenario, seed, .. } = trial(index)?;
            let result = tidegate::run(
                &scenario,
                Target::Simulator,
                RunOptions::default().seed(seed),
            );
            take(index, Sample::of(&result.unwrap(), slo))
        })
    }
}

fn in_lab<T>(keys: &[&str], work: impl FnOnce(&mut Lab<'_>) -> Result<T, StudyError>) -> T {
    let mut scenario = Scenario::parse_for("base", calibrate::BASE, RunsIn::Sim).unwrap();
    scenario.apply_set(keys).unwrap();
    work(&mut Lab::new(&scenario, &mut Simulator, Some(3), String::new()).unwrap()).unwrap()
}

#[test]
fn a_fit_recovers_the_predictions_of_a_known_cluster() {
    let [fitted, unseen] = [false, true].map(|unseen| {
        let mut options = Options::default();
        (options.hosts.shared, options.hosts.cores, options.unseen) = (true, Some(2), unseen);
        options.max_publishers = Some(60);
        in_lab(&CLUSTER.split(' ').collect::<Vec<_>>(), |lab| {
            calibrate::measure(lab, &options)
        })
        .0
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        in_lab(&[], |lab| calibrate::fit(lab, fitted))
            .fitted
            .unwrap(),
    )
    .unwrap();

    let check = in_lab(
        &[&format!("calibration='{}'", file.path().display())],
        |lab| calibrate::check(lab, unseen),
    );
    let mut json = Vec::new();
    check.write_json(&mut json).unwrap();
    let accuracy = &serde_json::from_slice::<serde_json::Value>(&json).unwrap()["accuracy"];
    for (metric, statistic) in [
        ("throughput", "worst_error"),
        ("p50", "median_error"),
        ("p99", "median_error"),
    ] {
        assert!(
            accuracy[metric][statistic].as_f64().unwrap() <= 0.03,
            "{}",
            check.document().text()
        );
    }
}
