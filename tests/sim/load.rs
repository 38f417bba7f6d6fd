//! Publisher settings that shape the load, in both lanes.

use crate::common;

use tidegate::Scenario;
use tidegate_core::machine::Time;
use tidegate_model::event::{Event, Observer, Outcome};
use tidegate_scenario::{Lane, Substrate};

const LANES: [Lane; 2] = [Lane::Event, Lane::Wire(Substrate::Event)];

#[derive(Default)]
struct Trace {
    sizes: Vec<u32>,
    outcomes: Vec<Outcome>,
    blocked_at: Time,
    longest_wait: Time,
}

impl Observer for Trace {
    fn see(&mut self, at: Time, event: &Event) {
        match *event {
            Event::Published {
                operation, bytes, ..
            } if operation.stores() => self.sizes.push(bytes),
            Event::Blocked { .. } => self.blocked_at = at,
            Event::Unblocked { .. } => {
                self.longest_wait = self.longest_wait.max(at.since(self.blocked_at));
            }
            Event::BatchEnded { outcome, .. } => self.outcomes.push(outcome),
            _ => {}
        }
    }
}

const HEADER: &str = "format = 1\nabout = \"Load.\"\n[[publishers]]\n";

fn scenario(text: &str) -> Scenario {
    Scenario::parse("load.toml", &format!("{HEADER}{text}")).unwrap()
}

/// Runs a scenario in which every batch must commit.
fn trace(scenario: &Scenario, lane: Lane) -> Trace {
    let mut trace = Trace::default();
    let outcome = common::run_in(scenario, 1, lane, Some(&mut trace));
    assert!(outcome.seen.findings.violations.is_empty());
    trace.outcomes.dedup();
    assert_eq!(trace.outcomes, [Outcome::Committed], "{lane:?}");
    trace
}

#[test]
fn a_short_ping_interval_shortens_recovery_after_a_leader_change() {
    for lane in LANES {
        // A ping is needed only if the step-down loses messages, so try several points of the ack cycle.
        let longest_wait = |ping_interval: &str| {
            let waits = (20_000..20_800).step_by(200).map(|at| {
                let text = format!(
                    "flow = 10\noutstanding_acks = 1\ngap = \"ok\"\nack_timeout = \"15s\"\n\
                     messages = 1000\n{ping_interval}\n[stream]\nreplicas = 3\n\
                     [[faults]]\naction = \"step-down\"\nfrom = \"{at}us\"\n"
                );
                trace(&scenario(&text), lane).longest_wait
            });
            waits.max().unwrap()
        };
        let default = longest_wait("");
        assert!(default >= Time::from_secs(5), "{lane:?}: {default}");
        let short = longest_wait("ping_interval = \"100ms\"");
        let one_ping = Time::from_millis(100)..Time::from_millis(200);
        assert!(one_ping.contains(&short), "{lane:?}: {short}");
    }
}

#[test]
fn pings_faster_than_replication_do_not_fail_a_batch() {
    for lane in LANES {
        for commit in ["eob", "message"] {
            let text = format!(
                "flow = 10\nmessages = 35\nping_interval = \"1ms\"\ncommit = \"{commit}\"\n\
                 [stream]\nreplicas = 3\n[network]\nroute_latency = \"5ms\"\n"
            );
            assert_eq!(trace(&scenario(&text), lane).sizes.len(), 35);
        }
    }
}

#[test]
fn a_huge_message_count_costs_only_what_is_sent_before_the_stop() {
    let scenario = scenario(
        "messages = 4294967295\nstop = \"50ms\"\narrival = \"constant\"\nrate_per_second = 1000\n",
    );
    for lane in LANES {
        assert_eq!(trace(&scenario, lane).sizes.len(), 50);
    }
}

#[test]
fn replayed_messages_have_the_sizes_of_the_file() {
    let folder = tempfile::tempdir().unwrap();
    let rows = "time,size\n0ms,100\n2ms,0\n1ms,3000\n3ms,17\n";
    std::fs::write(folder.path().join("log.csv"), rows).unwrap();
    let file = folder.path().join("replay.toml");
    let text = "[[publishers]]\ncount = 2\narrival = \"replay\"\nstop = \"20ms\"\n\
                timestamps = { file = \"log.csv\", share = \"deal\", repeat_every = \"10ms\" }\n";
    std::fs::write(&file, text).unwrap();
    let scenario = Scenario::read(file.to_str().unwrap()).unwrap();
    for lane in LANES {
        assert_eq!(trace(&scenario, lane).sizes, [100, 3_000, 0, 17].repeat(2));
    }
}
