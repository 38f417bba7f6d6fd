//! Calibration against a simulated cluster whose parameters are known.

use tidegate::{RunOptions, Scenario, Target};
use tidegate_scenario::{LiveServers, RunsIn, Slo};
use tidegate_study::calibrate::{self, Options};
use tidegate_study::{Evaluator, Forecast, Runner, Sample, StudyError, Trial};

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
            let result = tidegate::run_report(
                &scenario.into(),
                Target::Simulator,
                RunOptions::default().seed(seed),
            );
            take(index, Sample::of(&result.unwrap(), slo))
        })
    }
}

fn with_evaluator<T>(
    keys: &[&str],
    work: impl FnOnce(&mut Evaluator<'_>) -> Result<T, StudyError>,
) -> T {
    let mut scenario = Scenario::parse_for("base", calibrate::BASE, RunsIn::Sim).unwrap();
    scenario.apply_set(keys).unwrap();
    work(&mut Evaluator::new(&(&scenario).into(), &mut Simulator, Some(6), String::new()).unwrap())
        .unwrap()
}

#[test]
fn a_fit_recovers_the_predictions_of_a_known_cluster() {
    let cluster: Vec<&str> = CLUSTER.split(' ').collect();
    let mut options = Options::default();
    (
        options.hosts.shared,
        options.hosts.cores,
        options.max_publishers,
    ) = (true, Some(2), Some(60));
    options.fewer_cores = Some(1);
    let (measurements, _) = with_evaluator(&cluster, |evaluator| {
        calibrate::measure(evaluator, &options)
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(
        &file,
        with_evaluator(&[], |evaluator| calibrate::fit(evaluator, measurements))
            .fitted
            .unwrap(),
    )
    .unwrap();
    let fitted = format!("calibration='{}'", file.path().display());

    // Unseen settings, in runs that are long enough for chance to matter less than 1 %.
    let settings = [
        (1, 1, 256, 10),
        (3, 1, 256, 10),
        (1, 1, 256, 100),
        (3, 1, 256, 100),
        (1, 32, 2_048, 100),
        (3, 16, 1_024, 100),
        (1, 4, 16_384, 20),
        (3, 4, 16_384, 20),
        (3, 48, 64, 100),
        (3, 4, 256, 2),
    ];
    let errors = settings.map(|(replicas, count, payload, flow)| {
    let text = format!("warm_up = '1s'\nstream.replicas = {replicas}\n[[publishers]]\ncount = {count}\npayload = {payload}\nflow = {flow}\nstop = '20s'");
    let [known, predicted] = [&cluster[..], &[&fitted, "cpu.servers=3"]].map(|keys| {
        let mut scenario = Scenario::parse("unseen", &text).unwrap();
        scenario.apply_set(keys).unwrap();
        tidegate::run(&scenario, Target::Simulator, RunOptions::default()).unwrap()
    });
    [
        predicted.throughput.messages_per_second / known.throughput.messages_per_second - 1.0,
        predicted.ack_latency_ns.p99 as f64 / known.ack_latency_ns.p99 as f64 - 1.0,
    ]
});
    println!("errors of throughput and p99: {errors:.3?}");
    let within = |metric: usize| {
        errors
            .iter()
            .filter(|error| error[metric].abs() <= 0.03)
            .count()
    };
    assert_eq!(within(0), settings.len(), "throughput");
    assert!(within(1) > settings.len() / 2, "median p99");
}
