//! The known bugs of the client packages, which an application inherits, with what it can do about each.

use crate::run::ORBIT;
use tidegate_hunt::KnownBug;
use tidegate_observe::judge::cause;
use tidegate_scenario::{Config, ProfileName};
use tidegate_sim::program::Package;

/// A released version of a package, and the profile that was compared with it.
pub(super) struct Release {
    name: &'static str,
    version: &'static str,
    pub(super) profile: ProfileName,
    /// Each cause with its workaround.
    bugs: &'static [(&'static str, &'static str)],
}

const FIRST_ACK: (&str, &str) = (
    cause::FIRST_ACK_LOST_NO_PING,
    "if the first call times out, its message may be stored; start a new batch, and set Nats-Msg-Id so that it is stored once",
);
const UNKNOWN_BATCH: (&str, &str) = (
    cause::UNKNOWN_BATCH_AFTER_COMMIT,
    "treat \"unknown batch\" from a commit as in doubt, and resend from the last ack with Nats-Msg-Id",
);
const FINAL_COUNT: (&str, &str) = (
    cause::FINAL_COUNT_DISCARDED,
    "more may be stored than was acknowledged; resume from the last ack with Nats-Msg-Id, or read the stream's last message",
);
const SHORT_COMMIT: (&str, &str) = (
    cause::SUCCESS_WITH_MISSING_MESSAGES,
    "compare the count that the commit returns with the number of messages sent, and resume from that count",
);
const ADD_AFTER_END: (&str, &str) = (
    cause::ADD_SUCCEEDED_AFTER_END,
    "count a message as stored only once an ack or the final count covers it, not when add returns",
);
const BLOCKED_AFTER_END: (&str, &str) = (
    cause::BLOCKED_AFTER_END,
    "keep the ack timeout short, because it bounds this wait, and then resume from the last ack with Nats-Msg-Id",
);
const AFTER_GAP: (&str, &str) = (
    cause::PUBLISHED_AFTER_GAP,
    "stop adding once the package reports a gap or an error, and resume from the last ack or the final count",
);
const SKIPPED: (&str, &str) = (
    cause::SEQUENCE_SKIPPED,
    "start a new batch after any failed add, and check a message's size against max_payload first",
);
const PING_COUNTS_EOB: (&str, &str) = (
    cause::PING_COUNTS_EOB,
    "commit with the last message instead of an end-of-batch marker",
);
const STATUS: (&str, &str) = (
    cause::STATUS_MISREAD,
    "treat a parse error as \"no responders\": check the subject, or wait for a leader and retry",
);
const NO_PING: &str = "call ping() on a timer while an add is pending, well within the timeout";

const RELEASES: [Release; 4] = [
    Release {
        name: "@nats-io/jetstream",
        version: "3.4.0",
        profile: ProfileName::Javascript,
        bugs: &[
            FIRST_ACK,
            (cause::FLOW_ACK_LOST_NO_PING, NO_PING),
            (cause::MESSAGES_LOST_NO_PING, NO_PING),
            ADD_AFTER_END,
            (
                cause::CLOSED_IN_GAP_MODE_OK,
                "after a rejected message, start a new batch from the last ack with Nats-Msg-Id",
            ),
            (
                cause::FAILURE_FOR_COMMITTED_BATCH,
                "if last() or end() fails, take the count from done(), which may cover the whole batch",
            ),
            FINAL_COUNT,
            AFTER_GAP,
            SKIPPED,
            STATUS,
            SHORT_COMMIT,
        ],
    },
    Release {
        name: "nats-jetstream-extra",
        version: "0.1.0",
        profile: ProfileName::Python,
        bugs: &[
            FIRST_ACK,
            ADD_AFTER_END,
            BLOCKED_AFTER_END,
            (
                cause::FAILURE_FOR_COMMITTED_BATCH,
                "commit with the last message, and compare the error's publish_ack with the number of messages sent",
            ),
            FINAL_COUNT,
            PING_COUNTS_EOB,
            STATUS,
            UNKNOWN_BATCH,
        ],
    },
    Release {
        name: "natsio-jetstream-batch",
        version: "0.1.1",
        profile: ProfileName::Natsio,
        bugs: &[FIRST_ACK, PING_COUNTS_EOB, AFTER_GAP, UNKNOWN_BATCH],
    },
    Release {
        name: ORBIT,
        version: "v0.4.0",
        profile: ProfileName::Go,
        bugs: &[
            FIRST_ACK,
            BLOCKED_AFTER_END,
            FINAL_COUNT,
            PING_COUNTS_EOB,
            AFTER_GAP,
            SKIPPED,
            SHORT_COMMIT,
            UNKNOWN_BATCH,
        ],
    },
];

impl Release {
    /// The entry for exactly this version. Another version may have other bugs.
    pub(super) fn of(package: &Package) -> Option<&'static Self> {
        let mut releases = RELEASES.iter();
        releases.find(|it| it.name == package.name && it.version == package.version)
    }

    /// The release whose unmodified profile all publishers have.
    pub(super) fn of_profile(config: &Config) -> Option<&'static Self> {
        RELEASES.iter().find(|release| {
            let mut groups = config.publishers.iter();
            groups.all(|group| group.profile == release.profile && group.knobs.is_none())
        })
    }

    /// The label for `cause`, if the release is known to have it.
    pub(super) fn bug(&self, cause: &str) -> Option<KnownBug> {
        let (_, workaround) = self.bugs.iter().find(|(known, _)| *known == cause)?;
        Some(KnownBug::new(self.name, self.version, workaround))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::hunt::NatsSpace;
    use tidegate_hunt::Space as _;
    use tidegate_scenario::Spec;

    /// The rarest of the causes occurs about once in 1,500 seeds.
    const SEEDS: u64 = 15_000;

    #[test]
    fn each_bug_occurs_with_the_profile_on_a_repaired_server() {
        for release in &RELEASES {
            let profile = release.profile.word();
            let text = format!("server.all_repaired = true\n[[publishers]]\nprofile = '{profile}'");
            let space = NatsSpace::new(&Spec::parse("", &text).unwrap(), true, None).unwrap();
            let mut missing: BTreeSet<_> = release.bugs.iter().map(|(cause, _)| *cause).collect();
            for seed in 1..=SEEDS {
                for problem in space.check(&space.generate(seed)).problems() {
                    missing.remove(problem.id.as_str());
                }
                if missing.is_empty() {
                    break;
                }
            }
            assert_eq!(missing, BTreeSet::new(), "{profile}");
        }
    }
}
