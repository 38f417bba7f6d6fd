//! Reads the streams back after a run and passes each message to the verifier.
//!
//! Everything after the last pre-run sequence is read, with at most a few thousand messages in memory.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::error::LiveError;
use crate::generator::fleet::LiveWorld;
use crate::streams::inbox::Inbox;
use crate::streams::target::{Target, TargetStream};
use crate::streams::temporary::TemporaryConsumers;
use crate::verification::missing::{Eviction, Group, LossRules};
use crate::verification::reading::{Reading, Stored};
use crate::verification::verify::{ReadBack, Reader};
use tidegate_core::machine::Time;
use tidegate_driver::client::ClientContext;
use tidegate_driver::load::{IDENTIFIED_BYTES, Identity, PayloadContent, prepared_subjects};
use tidegate_model::event::Event;
use tidegate_model::nats::header::{MESSAGE_ID, ROLLUP, SCHEDULE, SCHEDULE_NEXT, TTL};
use tidegate_model::nats::{BatchSequence, StreamSequence};
use tidegate_scenario::{Config, Publishers};

/// Messages in flight may be stored after publishers stop. Streams are polled until they have not grown
/// for this long, at most `ROUNDS` times.
const STABLE: Duration = Duration::from_millis(300);
const ROUNDS: u32 = 20;
/// Reading more messages than this one by one is slow enough to mention.
const MANY_SINGLE_GETS: u64 = 10_000;
/// Allowance for the servers' clocks when deciding whether messages can have expired.
const CLOCK_SKEW: Time = Time::from_secs(60);

/// Inspects the streams of one run.
pub(crate) struct Verifier<'a> {
    pub(crate) target: &'a Target,
    pub(crate) config: &'a Config,
    pub(crate) content: PayloadContent,
    pub(crate) temporary: &'a TemporaryConsumers<'a>,
}

/// Who published a stored message.
pub(crate) enum Origin {
    Batch(Identity),
    /// A publisher of this subject bucket, whose payloads may be too short to identify.
    Short(u32),
    Probe,
    Foreign,
}

impl Verifier<'_> {
    /// The terms on which a [`Follower`](super::follower::Follower) judges the run.
    pub(crate) fn following_rules(&self) -> (UntaggedPublishers, LossRules) {
        let (config, shorts) = (self.config, self.untagged_publishers());
        let mut streams = self.target.streams().iter();
        // Eviction can overtake the reader anywhere, not only at the start.
        let evicts = streams.any(|it| drops(config, it, config.time_limit.0) != Eviction::Nothing);
        let drops = match evicts {
            true => Eviction::Any,
            false => Eviction::Nothing,
        };
        let rules = loss_rules(config, drops, shorts.publishers.clone());
        (shorts, rules)
    }

    fn untagged_publishers(&self) -> UntaggedPublishers {
        let (config, mut streams) = (self.config, self.target.streams().iter());
        let is_transformed = streams.any(|stream| stream.config["subject_transform"].is_object());
        UntaggedPublishers::new(&config.publishers, config.stream.count, is_transformed)
    }

    #[inline]
    pub(crate) fn origin(&self, message: &Stored<'_>, shorts: &UntaggedPublishers) -> Origin {
        let Some(identity) = self.content.read(message.payload) else {
            let subject = String::from_utf8_lossy(message.subject);
            let is_short = message.payload.len() < IDENTIFIED_BYTES as usize;
            return match shorts.subjects.get(&*shorts.key(&subject)) {
                _ if self.config.is_of_probe(&subject) => Origin::Probe,
                Some(bucket) if is_short => Origin::Short(*bucket),
                _ => Origin::Foreign,
            };
        };
        let bucket = shorts.publishers.get(&identity.publisher);
        bucket.map_or(Origin::Batch(identity), |bucket| Origin::Short(*bucket))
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

    /// Reads back the streams and emits an event for each message, timestamped when it is read. Probe
    /// messages are skipped; `probed` is their count, if known.
    ///
    /// # Errors
    /// Fails if a stream cannot be read.
    pub(crate) async fn read_back(
        &self,
        world: &LiveWorld<'_>,
        probed: Option<u64>,
    ) -> Result<ReadBack, LiveError> {
        self.read(world, probed, |event| {
            world.tell(world.now_roughly(), event);
        })
        .await
    }

    /// Looks for other clients' messages in the streams that the run created, in place of a read-back.
    ///
    /// The streams' sequences settle this if every message was acknowledged. Otherwise a foreign message may
    /// have taken the place of a lost one, so the streams are read if `may_read` is set.
    pub(crate) async fn check_ownership(
        &self,
        world: &LiveWorld<'_>,
        probed: Option<u64>,
        may_read: bool,
    ) {
        let terms = loss_rules(self.config, Eviction::Nothing, BTreeMap::new());
        let streams = self.target.streams();
        // The least and the most that this run has stored in each stream.
        let mut own = vec![(0, 0); streams.len()];
        own[0] = (probed.unwrap_or(0), probed.unwrap_or(u64::MAX));
        for batch in world.history().batches() {
            let (min, max) = &mut own[batch.publisher.0 as usize % streams.len()];
            *min += batch.guaranteed(&terms);
            *max = max.saturating_add(batch.most_sent());
        }
        let mut is_settled = true;
        for (stream, (min, max)) in streams.iter().zip(own).filter(|(stream, _)| stream.created) {
            let state = match self.target.state_of(stream).await {
                Ok(state) => state,
                Err(_) if may_read => return self.target.keep(false),
                // The run has already failed. Deletion fails too, and reports the remaining streams.
                Err(_) => return,
            };
            let added = state["last_seq"]
                .as_u64()
                .unwrap_or(0)
                .saturating_sub(stream.last_sequence);
            if state["messages"].as_u64() > Some(max) && !world.history().has_lost_shards {
                return self.target.keep(true);
            }
            is_settled &= added == min || state["messages"] == 0;
        }
        if !is_settled && may_read {
            world.show_status("checking the stream for other clients' messages before deleting it");
            if self.read(world, probed, drop).await.is_err() {
                self.target.keep(false);
            }
        }
    }

    async fn read(
        &self,
        world: &LiveWorld<'_>,
        probed: Option<u64>,
        emit: impl Fn(Event),
    ) -> Result<ReadBack, LiveError> {
        let (target, config) = (self.target, self.config);
        let streams = || target.streams().iter();
        let shorts = self.untagged_publishers();
        let mut reader = Reader::default();
        let mut ends: Vec<_> = streams()
            .map(|stream| End {
                stream,
                reading: Reading::new(target, stream, self.temporary),
                read_to: stream.last_sequence,
            })
            .collect();
        let mut take = |message: &Stored<'_>| {
            if let Some(event) = self.take(message, &shorts, &mut reader, world) {
                emit(event);
            }
        };
        let mut inbox = None;
        let is_stable = until_quiet(async || {
            let mut has_more = false;
            for end in &mut ends {
                has_more |= end.read_on(target, &mut inbox, &mut take).await?;
            }
            Ok(has_more)
        })
        .await?;
        let between = ends
            .iter()
            .map(|end| end.read_to - end.stream.last_sequence)
            .sum();
        let drops = streams()
            .map(|stream| drops(config, stream, world.now()))
            .max();
        let terms = loss_rules(config, drops.unwrap_or_default(), shorts.publishers);
        let mut result = reader.finish(&world.history(), &terms, between, probed);
        // Other clients may be writing to an existing stream.
        result.complete = is_stable && (target.created() || result.foreign == 0);
        if result.foreign > 0 {
            // Short messages of a lost worker look like foreign ones.
            target.keep(!world.history().has_lost_shards || terms.buckets.is_empty());
        }
        if result.evicted > 0 && !target.created() && terms.drops != Eviction::Nothing {
            result.notes.push("removed messages cannot be identified, so those of other clients could hide a loss".to_owned());
        }
        if let Some(end) = ends
            .iter()
            .find(|end| end.reading.single_gets > MANY_SINGLE_GETS)
        {
            let why = end
                .reading
                .failure
                .as_deref()
                .unwrap_or("direct gets were not available");
            result.notes.push(format!(
                "stream {} was read back one message at a time: {why}",
                end.stream.name
            ));
        }
        Ok(result)
    }

    /// Records a message, and returns its event if it can be identified.
    fn take(
        &self,
        message: &Stored<'_>,
        shorts: &UntaggedPublishers,
        reader: &mut Reader,
        world: &LiveWorld<'_>,
    ) -> Option<Event> {
        match self.origin(message, shorts) {
            Origin::Batch(identity) => {
                return Some(Event::Stored {
                    batch: reader.identified(identity, &world.history())?,
                    bytes: u32::try_from(message.payload.len()).unwrap_or(u32::MAX),
                    digest: PayloadContent::carried_digest(message.payload),
                    sequence: BatchSequence(u64::from(identity.sequence)),
                    stream_sequence: StreamSequence(message.sequence),
                });
            }
            Origin::Short(bucket) => reader.short(bucket),
            Origin::Probe => reader.of_probe(),
            Origin::Foreign => reader.foreign(),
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

/// The read position in one stream.
struct End<'a> {
    stream: &'a TargetStream,
    reading: Reading<'a>,
    read_to: u64,
}

impl End<'_> {
    /// Reads to the current end of the stream and returns whether it had grown.
    async fn read_on(
        &mut self,
        target: &Target,
        inbox: &mut Option<Inbox>,
        take: &mut impl FnMut(&Stored<'_>),
    ) -> Result<bool, LiveError> {
        let state = target.state_of(self.stream).await?;
        let [first, last] = ["first_seq", "last_seq"].map(|key| state[key].as_u64().unwrap_or(0));
        if last <= self.read_to {
            return Ok(false);
        }
        self.reading
            .range((first.max(self.read_to + 1), last), inbox, take)
            .await?;
        self.read_to = last;
        Ok(true)
    }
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

    pub(super) fn is_empty(&self) -> bool {
        self.publishers.is_empty()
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

/// Collects the settings that explain missing messages. `buckets` covers publishers with short payloads.
fn loss_rules(config: &Config, drops: Eviction, buckets: BTreeMap<u32, u32>) -> LossRules {
    let mut end = 0;
    let groups = config.publishers.iter().map(|group| {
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
        drops,
        buckets,
    }
}

/// What the stream may have removed in the time `elapsed` since the run started.
fn drops(config: &Config, stream: &TargetStream, elapsed: Time) -> Eviction {
    let drops_old = stream.config["discard"] != "new";
    let of_a_subject = stream.limit("max_msgs_per_subject").is_some()
        && stream.config["discard_new_per_subject"] != true;
    let is_limited =
        drops_old && (stream.limit("max_msgs").is_some() || stream.limit("max_bytes").is_some());
    // Expiry, and eviction by other publishers, continue during the read-back and can overtake it.
    let expires = stream
        .limit("max_age")
        .is_some_and(|age| age < (elapsed + CLOCK_SKEW).as_nanos());
    let overtakes = expires || (is_limited && !stream.created);
    let mut rules = config.publishers.iter().flat_map(|group| &group.headers);
    let removing = [ROLLUP, TTL, SCHEDULE, SCHEDULE_NEXT];
    let removes = rules.any(|rule| removing.contains(&rule.name.as_str()));
    if of_a_subject || removes || overtakes || stream.removes_consumed() {
        Eviction::Any
    } else if is_limited {
        Eviction::Oldest
    } else {
        Eviction::Nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_core::units::Bytes;
    use tidegate_scenario::{PayloadSize, Spec};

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

    #[test]
    fn derives_allowed_loss_from_scenario() {
        let drops_of = |text: &str| {
            let text = format!("format = 1\nabout = \"test\"\n{text}");
            let config = Spec::parse("test.toml", &text).unwrap().config;
            let stream = TargetStream {
                leader: None,
                cluster: serde_json::Value::Null,
                name: String::new(),
                created: true,
                last_sequence: 0,
                removal: Default::default(),
                config: config.stream.server_config(),
                state: serde_json::Value::Null,
            };
            drops(&config, &stream, Time::from_secs(5))
        };
        let publishers = "[[publishers]]\n";
        assert_eq!(drops_of(publishers), Eviction::Nothing);
        for (stream, drops) in [
            ("max_age = \"7d\"", Eviction::Nothing),
            ("max_age = \"1s\"", Eviction::Any),
            ("retention = \"interest\"", Eviction::Any),
            ("max_messages = 9", Eviction::Oldest),
            ("max_messages = 9\ndiscard = \"new\"", Eviction::Nothing),
            ("max_messages_per_subject = 9", Eviction::Any),
            (
                "max_messages_per_subject = 9\ndiscard = \"new\"",
                Eviction::Any,
            ),
        ] {
            let text = format!("[stream]\n{stream}\n{publishers}");
            assert_eq!(drops_of(&text), drops, "{stream}");
        }
    }
}
