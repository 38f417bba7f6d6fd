//! Attributes stored messages to their publishers, and knows which messages a scenario may lose.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::error::LiveError;
use crate::streams::target::Target;
use crate::streams::temporary::TemporaryConsumers;
use crate::verification::missing::{Group, LossRules};
use crate::verification::reading::{Reading, Stored};
use crate::verification::subjects::Subjects;
use tidegate_driver::load::{IDENTIFIED_BYTES, Identity, PayloadContent, prepared_subjects};
use tidegate_model::nats::header::MESSAGE_ID;
use tidegate_scenario::{Config, Publishers};

/// Messages in flight may be stored after publishers stop. Streams are polled until they have not grown
/// for this long, at most `ROUNDS` times.
const STABLE: Duration = Duration::from_millis(300);
const ROUNDS: u32 = 20;

/// Inspects the streams of one run.
pub(crate) struct Verifier<'a> {
    pub(crate) target: &'a Target,
    pub(crate) config: &'a Config,
    pub(crate) content: PayloadContent,
    pub(crate) temporary: &'a TemporaryConsumers<'a>,
}

/// Who published a stored message.
#[derive(Clone, Copy)]
pub(crate) enum Origin {
    Batch(Identity),
    /// A message of a batch, under a subject that its publisher does not use.
    WrongSubject(Identity),
    /// A publisher of this subject bucket, whose payloads may be too short to identify.
    Short(u32),
    Probe,
    Foreign,
}

impl Origin {
    #[inline]
    pub(super) fn check_subject(self, subjects: &Subjects, subject: &[u8]) -> Self {
        match self {
            Self::Batch(identity) if subjects.is_wrong(identity, subject) => {
                Self::WrongSubject(identity)
            }
            other => other,
        }
    }
}

impl Verifier<'_> {
    /// Collects the settings that explain missing messages.
    pub(crate) fn loss_rules(&self, shorts: &UntaggedPublishers) -> LossRules {
        let mut end = 0;
        let groups = self.config.publishers.iter().map(|group| {
            end += group.count;
            let rules = group.headers.iter();
            let ids = rules.filter(|rule| rule.name == MESSAGE_ID);
            Group {
                name: group.name.clone(),
                end,
                repeated: ids
                    .map(|rule| (u64::from(rule.from), u64::from(rule.to)))
                    .collect(),
            }
        });
        LossRules {
            groups: groups.collect(),
            buckets: shorts.publishers.clone(),
        }
    }

    pub(crate) fn untagged_publishers(&self) -> UntaggedPublishers {
        let config = self.config;
        UntaggedPublishers::new(
            &config.publishers,
            config.stream.count,
            self.is_transformed(),
        )
    }

    pub(super) fn subjects(&self) -> Subjects {
        Subjects::new(self.config, self.is_transformed())
    }

    fn is_transformed(&self) -> bool {
        let mut streams = self.target.streams().iter();
        streams.any(|stream| stream.config["subject_transform"].is_object())
    }

    #[inline]
    pub(crate) fn origin(&self, message: &Stored<'_>, shorts: &UntaggedPublishers) -> Origin {
        shorts.origin(self.config, &self.content, message)
    }

    /// Explains why the user may not read the streams back, if so. Call this before the load.
    pub(crate) async fn missing_permission(&self) -> Option<String> {
        for stream in self.target.streams() {
            if !Reading::new(self.target, stream, self.temporary)
                .is_permitted()
                .await
            {
                return Some(format!(
                    "loss is not verified, because this user may not read stream {1}; allow publishing to \
                     {0}.STREAM.MSG.GET.{1} and {0}.DIRECT.GET.{1}, or pass --no-verify",
                    self.target.connection().api_prefix,
                    stream.name
                ));
            }
        }
        None
    }
}

/// Polls every [`STABLE`] until nothing new is found, and returns whether that happened. An empty first
/// poll proves nothing, since fire-and-forget messages may still be queued in the server.
pub(crate) async fn until_quiet(
    mut poll: impl AsyncFnMut() -> Result<bool, LiveError>,
) -> Result<bool, LiveError> {
    poll().await?;
    for _ in 1..ROUNDS {
        tokio::time::sleep(STABLE).await;
        if !poll().await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Publishers whose payloads may be too short to identify, bucketed by shared subjects.
#[derive(Default)]
pub(crate) struct UntaggedPublishers {
    /// The stream rewrites subjects, so all publishers share one bucket.
    is_transformed: bool,
    /// Positions of the tokens that vary in groups with too many subjects to list.
    varying: BTreeSet<usize>,
    /// Subject key to bucket.
    subjects: BTreeMap<String, u32>,
    /// Publisher to bucket.
    publishers: BTreeMap<u32, u32>,
}

impl UntaggedPublishers {
    fn new(groups: &[Publishers], streams: u32, is_transformed: bool) -> Self {
        let mut shorts = Self {
            is_transformed,
            ..Self::default()
        };
        let is_short =
            |group: &Publishers| group.payload.smallest().0 < u64::from(IDENTIFIED_BYTES);
        let listed = prepared_subjects(groups.iter().map(|group| group.count as usize).sum());
        for group in groups {
            if is_short(group) && group.subjects as usize > listed {
                let template = group.subject_template(0, streams);
                let (first, second) = (template.name(0), template.name(1));
                let tokens = first.split('.').zip(second.split('.')).enumerate();
                shorts
                    .varying
                    .extend(tokens.filter_map(|(position, (a, b))| (a != b).then_some(position)));
            }
        }
        let members = groups
            .iter()
            .flat_map(|group| std::iter::repeat_n(group, group.count as usize));
        for (publisher, group) in (0..).zip(members) {
            if is_short(group) {
                let template = group.subject_template(publisher, streams);
                let names = template.names().take(listed);
                let keys = names.map(|name| shorts.key(&name).into_owned()).collect();
                shorts.add(publisher, keys);
            }
        }
        shorts
    }

    /// Who published `message`, in the run with this `config` and `content`.
    #[inline]
    pub(super) fn origin(
        &self,
        config: &Config,
        content: &PayloadContent,
        message: &Stored<'_>,
    ) -> Origin {
        let Some(identity) = content.read(message.payload) else {
            let subject = String::from_utf8_lossy(message.subject);
            let is_short = message.payload.len() < IDENTIFIED_BYTES as usize;
            return match self.subjects.get(&*self.key(&subject)) {
                _ if config.is_of_probe(&subject) => Origin::Probe,
                Some(bucket) if is_short => Origin::Short(*bucket),
                _ => Origin::Foreign,
            };
        };
        let bucket = self.publishers.get(&identity.publisher);
        bucket.map_or(Origin::Batch(identity), |bucket| Origin::Short(*bucket))
    }

    /// The subject without the digits of its varying tokens. A publisher's unlisted subjects have
    /// the same key as its listed ones.
    fn key<'s>(&self, subject: &'s str) -> Cow<'s, str> {
        if self.is_transformed {
            return Cow::Borrowed("");
        }
        if self.varying.is_empty() {
            return Cow::Borrowed(subject);
        }
        let mut position = 0_usize;
        let kept = subject.chars().filter(|character| {
            position += usize::from(*character == '.');
            !(character.is_ascii_digit() && self.varying.contains(&position))
        });
        Cow::Owned(kept.collect::<String>())
    }

    /// Adds a publisher and merges all buckets that share a subject with it.
    fn add(&mut self, publisher: u32, names: Vec<String>) {
        let shared = names.iter().filter_map(|name| self.subjects.get(name));
        let shared: BTreeSet<u32> = shared.copied().collect();
        // The publisher's ID is a unique bucket ID.
        let bucket = shared.first().copied().unwrap_or(publisher);
        if shared.len() > 1 {
            let all = self.subjects.values_mut();
            all.chain(self.publishers.values_mut())
                .filter(|one| shared.contains(one))
                .for_each(|one| *one = bucket);
        }
        let names = names.into_iter().map(|name| (name, bucket));
        self.subjects.extend(names);
        self.publishers.insert(publisher, bucket);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_core::units::Bytes;
    use tidegate_scenario::PayloadSize;

    /// Returns whether the stream settled and after how many polls, given which polls find messages.
    async fn settle(finding: impl Fn(u32) -> bool) -> (bool, u32) {
        let mut polls = 0;
        let quiet = until_quiet(async || {
            polls += 1;
            Ok(finding(polls))
        });
        (quiet.await.unwrap(), polls)
    }

    #[tokio::test(start_paused = true)]
    async fn counts_messages_stored_after_first_snapshot() {
        assert_eq!(settle(|poll| poll == 2).await, (true, 3));
        assert_eq!(settle(|_| false).await, (true, 2));
        assert_eq!(settle(|_| true).await, (false, ROUNDS));
    }

    #[test]
    fn aggregates_publishers_sharing_a_subject() {
        let buckets = |subjects: &[(&str, u32)]| {
            let groups = subjects.iter().map(|(subject, subjects)| Publishers {
                subject: (*subject).to_owned(),
                subjects: *subjects,
                payload: PayloadSize::Fixed(Bytes(5)),
                ..Publishers::default()
            });
            let groups: Vec<_> = groups.collect();
            let shorts = UntaggedPublishers::new(&groups, 1, false);
            shorts.publishers.into_values().collect::<Vec<_>>()
        };
        assert_eq!(buckets(&[("a", 1), ("b", 1), ("a", 1)]), [0, 1, 0]);
        let wide = ("a.{subject}.{publisher}", 1_000_000);
        assert_eq!(buckets(&[wide, wide, ("a.999999.1", 1)]), [0, 1, 1]);
        assert_eq!(
            buckets(&[("a.0", 1), ("a.1", 1), ("b", 1), ("a", 2)]),
            [0, 0, 2, 0]
        );
    }
}
