//! The library's entry point, `tidegate::run`.

use serde_json::{Value, json};
use tidegate::{
    Access, Cancel, Cluster, Error, Lane, RunOptions, RunResult, Scenario, Substrate, Target,
};
use tidegate_core::machine::Time;
use tidegate_live::LocalServers;
use tidegate_model::event::{Event, Observer};

use crate::common::sandbox::{Sandbox, project};
use crate::common::servers::{block_on, closed_port, local_server, server_binary};

fn scenario(changes: &[&str]) -> Scenario {
    let text = "format = 1\nabout = \"API\"\n[[publishers]]\nmessages = 100\npayload = \"64B\"\n";
    let mut scenario = Scenario::parse("api.toml", text).unwrap();
    scenario.apply_set(changes).unwrap();
    scenario
}

fn live(
    cluster: &mut Cluster,
    changes: &[&str],
    options: RunOptions<'_>,
) -> Result<RunResult, Error> {
    tidegate::run(
        &scenario(changes),
        Target::Live(cluster),
        options.measure_ceiling(false),
    )
}

/// The last sequence of the default stream, if the stream exists.
fn last_sequence(server: &LocalServers) -> Option<u64> {
    block_on(async {
        let client = async_nats::connect(&server.urls()[0]).await.unwrap();
        let reply = client
            .request("$JS.API.STREAM.INFO.TIDEGATE", "".into())
            .await
            .unwrap();
        let info: Value = serde_json::from_slice(&reply.payload).unwrap();
        info["state"]["last_seq"].as_u64()
    })
}

struct CancelOnAck(Cancel);

impl Observer for CancelOnAck {
    fn see(&mut self, _: Time, event: &Event) {
        if matches!(event, Event::AckSeen { .. }) && !self.0.is_cancelled() {
            self.0.cancel();
        }
    }
}

/// Starts a long run and cancels it at its first ack.
fn cancelled_run(target: Target<'_>) -> RunResult {
    let cancel = Cancel::default();
    let mut observer = CancelOnAck(cancel.clone());
    let options = RunOptions::default()
        .cancel(&cancel)
        .observer(&mut observer);
    tidegate::run(&scenario(&["publishers.0.batches=100000"]), target, options).unwrap()
}

#[test]
fn a_simulated_result_equals_the_json_of_the_command_line() {
    let file = project("sims/nats/lost-flow-ack.toml");
    let scenario = Scenario::read(&file).unwrap();
    let wire = RunOptions::default().lane(Lane::Wire(Substrate::Event));
    for (options, flags) in [
        (RunOptions::default(), &[][..]),
        (wire, &["--lane", "wire"]),
    ] {
        let arguments = [&["sim", &file, "--seed", "7", "--json"], flags].concat();
        let mut printed = Sandbox::new().run(&arguments).expect(0).document();
        let result = tidegate::run_report(&scenario, Target::Simulator, options.seed(7)).unwrap();
        // Both go through text, so that floats are rounded alike.
        let mut returned: Value = serde_json::from_str(&json!(result).to_string()).unwrap();
        printed["cost"].take();
        returned["cost"].take();
        assert_eq!(returned, printed);
    }
}

#[test]
fn a_cancelled_simulation_returns_a_partial_result() {
    let result = cancelled_run(Target::Simulator);
    assert!(result.partial && !result.expected);
}

#[test]
fn one_cluster_serves_many_runs_and_survives_a_cancelled_one() {
    server_binary();
    let mut cluster = Cluster::local(1).unwrap();
    // Returns the note that names the server and its port.
    let complete_run = |cluster: &mut Cluster| {
        let result = live(cluster, &[], RunOptions::default()).unwrap();
        assert!(result.expected, "{:?}", result.unmet);
        assert_eq!(result.totals.stored, Some(100));
        result
            .notes
            .into_iter()
            .find(|note| note.contains("127.0.0.1:"))
            .unwrap()
    };
    assert_eq!(complete_run(&mut cluster), complete_run(&mut cluster));
    assert!(cancelled_run(Target::Live(&mut cluster)).partial);
    complete_run(&mut cluster);
    cluster.stop().unwrap();
}

#[test]
fn a_cancelled_run_leaves_no_stream_on_existing_servers() {
    let server = local_server();
    let mut cluster = Cluster::existing(server.urls(), Access::default()).unwrap();
    assert!(cancelled_run(Target::Live(&mut cluster)).partial);
    assert_eq!(last_sequence(&server), None);

    let cancel = Cancel::default();
    cancel.cancel();
    let outcome = live(&mut cluster, &[], RunOptions::default().cancel(&cancel));
    assert!(matches!(outcome, Err(Error::Cancelled)));
    assert_eq!(last_sequence(&server), None);
}

#[test]
fn an_existing_stream_is_guarded_and_never_deleted() {
    let server = local_server();
    let mut cluster = Cluster::existing(server.urls(), Access::default()).unwrap();
    let options = RunOptions::default;
    // With this limit, a second run would evict the messages of the first.
    let limited = ["stream.max_messages=100"];
    let allowed = [limited[0], "live.allow_destructive=true"];
    live(&mut cluster, &limited, options().keep_streams(true)).unwrap();
    for (changes, strict, hint) in [
        (&limited[..], false, "allow_destructive"),
        (&allowed, true, "--strict"),
    ] {
        let error = live(&mut cluster, changes, options().strict(strict)).unwrap_err();
        assert!(
            matches!(&error, Error::Refused(why) if why.contains(hint)),
            "{error}"
        );
        assert_eq!(last_sequence(&server), Some(100));
    }
    live(&mut cluster, &allowed, options()).unwrap();
    assert_eq!(last_sequence(&server), Some(200));
}

#[test]
fn errors_distinguish_input_from_environment() {
    assert!(matches!(Cluster::local(8), Err(Error::Refused(_))));
    let (_reserved, closed) = closed_port();
    let mut cluster = Cluster::existing(&[format!("nats://{closed}")], Access::default()).unwrap();
    let unsupported = live(
        &mut cluster,
        &["network.latency=1ms"],
        RunOptions::default(),
    );
    assert!(matches!(unsupported, Err(Error::Input(_))));
    let unreachable = live(&mut cluster, &[], RunOptions::default());
    assert!(matches!(
        unreachable,
        Err(Error::Environment { result: None, .. })
    ));
}
