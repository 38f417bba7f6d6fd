//! Counts the messages that a run's own later messages and headers can remove from a stream.
//!
//! A removed message does not reveal its subject, so the publishers' seeded choice of subjects is replayed.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use serde_json::json;

use super::removal::subject_limit;
use crate::streams::target::TargetStream;
use tidegate_core::machine::Time;
use tidegate_core::seed::Seed;
use tidegate_core::units::Span;
use tidegate_driver::load::{Plan, Step};
use tidegate_model::nats::header::{ROLLUP, SCHEDULE, SCHEDULE_NEXT, TTL};
use tidegate_scenario::{Config, HeaderRule, Publishers};

/// nats-server rejects a shorter TTL.
const MIN_TTL: Time = Time::from_secs(1);

/// What a message's header removes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Effect {
    RollsUpStream,
    RollsUpSubject,
    /// The message itself, after this time.
    Expires(Time),
    /// The earlier messages of its subject, and then a schedule.
    Schedules,
}

impl Effect {
    /// A stream rejects the messages whose headers it does not allow.
    fn of(rule: &HeaderRule, stream: &TargetStream) -> Option<Self> {
        let allows = |setting: &str| stream.config[setting] == true;
        let value = rule.value.to_ascii_lowercase();
        match (rule.name.as_str(), value.as_str()) {
            (ROLLUP, "all") if allows("allow_rollup_hdrs") => Some(Self::RollsUpStream),
            (ROLLUP, "sub") if allows("allow_rollup_hdrs") => Some(Self::RollsUpSubject),
            (TTL, "never" | "0") => None,
            (TTL, ttl) if allows("allow_msg_ttl") => Some(Self::Expires(parse_ttl(ttl))),
            (SCHEDULE | SCHEDULE_NEXT, _) if allows("allow_msg_schedules") => Some(Self::Schedules),
            _ => None,
        }
    }
}

/// A number of seconds or a duration. Go has further forms, which count as the shortest TTL.
fn parse_ttl(text: &str) -> Time {
    if let Ok(seconds) = text.parse::<u32>() {
        return Time::from_secs(seconds.into());
    }
    serde_json::from_value(json!(text)).map_or(MIN_TTL, |span: Span| span.0)
}

struct Rule {
    publishers: Range<u32>,
    sequences: RangeInclusive<u32>,
    effect: Effect,
}

/// The header rules that remove messages from one stream.
pub(super) struct RemovingHeaders(Vec<Rule>);

impl RemovingHeaders {
    pub(super) fn new(config: &Config, stream: &TargetStream) -> Self {
        let (mut rules, mut first) = (Vec::new(), 0);
        for group in &config.publishers {
            for rule in &group.headers {
                if let Some(effect) = Effect::of(rule, stream) {
                    rules.push(Rule {
                        publishers: first..first + group.count,
                        sequences: rule.from..=rule.to,
                        effect,
                    });
                }
            }
            first += group.count;
        }
        Self(rules)
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn has(&self, effect: Effect) -> bool {
        self.0.iter().any(|rule| rule.effect == effect)
    }

    pub(super) fn shortest_ttl(&self) -> Option<Time> {
        let ttls = self.0.iter().filter_map(|rule| match rule.effect {
            Effect::Expires(ttl) => Some(ttl),
            Effect::RollsUpStream | Effect::RollsUpSubject | Effect::Schedules => None,
        });
        ttls.min()
    }

    /// The effects of a publisher's message with this batch sequence.
    #[inline]
    pub(super) fn effects(&self, publisher: u32, sequence: u32) -> impl Iterator<Item = Effect> {
        let rules = self.0.iter().filter(move |rule| {
            rule.publishers.contains(&publisher) && rule.sequences.contains(&sequence)
        });
        rules.map(|rule| rule.effect)
    }
}

/// The most messages that can have left a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Allowance {
    /// Through later messages on their subject.
    pub(super) replaced: u64,
    /// Through their TTL.
    pub(super) expiring: u64,
}

/// What a run has published.
pub(super) struct PublishedLoad<'a> {
    pub(super) config: &'a Config,
    pub(super) seed: Seed,
    /// The number of messages, by publisher.
    pub(super) published: &'a BTreeMap<u32, u64>,
}

impl PublishedLoad<'_> {
    /// The allowance of the stream with this `index`. It is exact unless batches failed or subjects were rewritten.
    pub(super) fn allowance(&self, index: usize, stream: &TargetStream) -> Allowance {
        let streams = self.config.stream.count;
        let limit = subject_limit(stream).unwrap_or(u64::MAX);
        let headers = RemovingHeaders::new(self.config, stream);
        let mut allowance = Allowance::default();
        // Publishers share their subjects if they share the first one.
        let mut sharing: BTreeMap<String, Vec<(Plan, &Publishers)>> = BTreeMap::new();
        for (plan, group) in self.plans() {
            let publisher = plan.publisher().0;
            if (publisher % streams) as usize == index {
                let first = group.subject_template(publisher, streams).name(0);
                sharing.entry(first).or_default().push((plan, group));
            }
        }
        for members in sharing.into_values() {
            let subjects = members.iter().map(|(_, group)| group.subjects).max();
            let mut held = vec![0_u64; subjects.unwrap_or(1) as usize];
            for (plan, group) in members {
                let publisher = plan.publisher().0;
                let published = self.published.get(&publisher).copied().unwrap_or(0);
                let sequences = (1..=group.messages.max(1)).cycle().take(published as usize);
                for (sequence, subject) in sequences.zip(subjects_of(plan)) {
                    let held = &mut held[subject as usize];
                    let mut kept = (*held + 1).min(limit);
                    for effect in headers.effects(publisher, sequence) {
                        match effect {
                            // The stored message is the evidence for this.
                            Effect::RollsUpStream => {}
                            Effect::RollsUpSubject => kept = kept.min(1),
                            Effect::Expires(_) => allowance.expiring += 1,
                            Effect::Schedules => kept = 0,
                        }
                    }
                    allowance.replaced += *held + 1 - kept;
                    *held = kept;
                }
            }
        }
        allowance
    }

    /// For each publisher, a plan that chooses the same subjects as its own, but never waits or ends.
    fn plans(&self) -> Vec<(Plan, &Publishers)> {
        let mut config = self.config.clone();
        for group in &mut config.publishers {
            *group = Publishers {
                count: group.count,
                subjects: group.subjects,
                subject_choice: group.subject_choice,
                messages: u32::MAX,
                ..Publishers::default()
            };
        }
        let groups = self.config.publishers.iter();
        let members = groups.flat_map(|group| std::iter::repeat_n(group, group.count as usize));
        let plans = Plan::all(&config, self.seed).map(|(plan, _)| plan);
        plans.zip(members).collect()
    }
}

fn subjects_of(mut plan: Plan) -> impl Iterator<Item = u32> {
    let mut latest = 0;
    std::iter::repeat_with(move || {
        // After its 2^32 messages every subject is full, so the choice no longer matters.
        if let Step::Offer(planned) = plan.step(Time::ZERO) {
            latest = planned.subject;
        }
        latest
    })
}
