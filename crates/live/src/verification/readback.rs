//! Reads the streams back after a run and passes each message to the verifier.
//!
//! Everything after the last pre-run sequence is read, with at most a few thousand messages in memory.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;

use crate::error::LiveError;
use crate::generator::fleet::LiveWorld;
use crate::streams::target::{Target, TargetStream};
use crate::verification::missing::{Drops, Group, Terms};
use crate::verification::reading::{Reading, Stored};
use crate::verification::verify::{ReadBack, Reader};
use tidegate_driver::client::ClientContext;
use tidegate_driver::load::{IDENTIFIED_BYTES, PayloadContent, prepared_subjects};
use tidegate_model::event::Event;
use tidegate_model::nats::header::{MESSAGE_ID, ROLLUP, SCHEDULE, SCHEDULE_NEXT, TTL};
use tidegate_model::nats::{BatchSequence, StreamSequence};
use tidegate_scenario::{Discard, Publishers, Settings, StreamSettings};

/// Messages in flight may be stored after publishers stop. Streams are polled until they have not grown
/// for this long, at most `ROUNDS` times.
const STABLE: Duration = Duration::from_millis(300);
const ROUNDS: u32 = 20;

/// Reads back the streams of `target` and emits an event for each message, timestamped when it is read.
/// Probe messages are skipped; `probed` is their count, if known.
///
/// # Errors
/// Fails if a stream cannot be read.
pub(crate) async fn read_back(
    target: &Target,
    settings: &Settings,
    content: &PayloadContent,
    (world, probed): (&LiveWorld<'_>, Option<u64>),
) -> Result<ReadBack, LiveError> {
    let shorts = UntaggedPublishers::new(&settings.publishers, settings.stream.count);
    let mut reader = Reader::default();
    let streams = target.streams().iter();
    let mut ends: Vec<_> = streams.map(|stream| End::new(target, stream)).collect();
    let mut take = |message: &Stored| match settings.is_of_probe(&message.subject) {
        true => reader.of_probe(),
        false => take(message, content, &shorts, &mut reader, world),
    };
    let is_stable = read_to_the_end(&mut ends, &mut take).await?;
    let between: u64 = ends.iter().map(End::between).sum();
    let terms = terms(settings, shorts.publishers);
    let mut result = reader.finish(&world.history(), &terms, between, probed);
    if !target.created() {
        // Other clients may be writing to an existing stream.
        result.complete = result.foreign == 0;
    }
    result.complete &= is_stable;
    Ok(result)
}

/// Reads all messages added since the run started. Returns whether the streams stopped growing.
async fn read_to_the_end(
    ends: &mut [End<'_>],
    take: &mut impl FnMut(&Stored),
) -> Result<bool, LiveError> {
    until_quiet(async || {
        let mut has_more = false;
        for end in &mut *ends {
            has_more |= end.read_on(take).await?;
        }
        Ok(has_more)
    })
    .await
}

/// Polls every [`STABLE`] until nothing new is found, and returns whether that happened. An empty first
/// poll proves nothing, since fire-and-forget messages may still be queued in the server.
async fn until_quiet(
    mut look: impl AsyncFnMut() -> Result<bool, LiveError>,
) -> Result<bool, LiveError> {
    look().await?;
    for _ in 1..ROUNDS {
        tokio::time::sleep(STABLE).await;
        if !look().await? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The read position in one stream.
struct End<'a> {
    target: &'a Target,
    stream: &'a TargetStream,
    reading: Reading<'a>,
    read_to: u64,
}

impl<'a> End<'a> {
    const fn new(target: &'a Target, stream: &'a TargetStream) -> Self {
        Self {
            target,
            stream,
            reading: Reading::new(target, stream.name.as_str()),
            read_to: stream.last_sequence,
        }
    }

    /// Reads to the current end of the stream and returns whether it had grown.
    async fn read_on(&mut self, take: &mut impl FnMut(&Stored)) -> Result<bool, LiveError> {
        let end = last_sequence(self.target, &self.stream.name).await?;
        if end <= self.read_to {
            return Ok(false);
        }
        self.reading.range(self.read_to + 1, end, take).await?;
        self.read_to = end;
        Ok(true)
    }

    /// The number of sequences added since the run started.
    const fn between(&self) -> u64 {
        self.read_to.saturating_sub(self.stream.last_sequence)
    }
}

async fn last_sequence(target: &Target, stream: &str) -> Result<u64, LiveError> {
    let info = format!("STREAM.INFO.{stream}");
    let connection = target.connection();
    let answer = connection
        .call("reading the stream", &info, &json!({}))
        .await?;
    Ok(answer["state"]["last_seq"].as_u64().unwrap_or(0))
}

fn take(
    message: &Stored,
    content: &PayloadContent,
    shorts: &UntaggedPublishers,
    reader: &mut Reader,
    world: &LiveWorld<'_>,
) {
    let Some(identity) = content.read(&message.payload) else {
        let is_short = message.payload.len() < IDENTIFIED_BYTES as usize;
        let bucket = shorts.subjects.get(&*shorts.key(message.subject.as_str()));
        return match bucket.filter(|_| is_short) {
            Some(bucket) => reader.short(*bucket),
            None => reader.foreign(),
        };
    };
    if let Some(bucket) = shorts.publishers.get(&identity.publisher) {
        return reader.short(*bucket);
    }
    let found = reader.identified(identity, &world.history());
    let Some(batch) = found else {
        return;
    };
    let bytes = u32::try_from(message.payload.len()).unwrap_or(u32::MAX);
    let event = Event::Stored {
        batch,
        bytes,
        digest: content.digest(identity, bytes),
        sequence: BatchSequence(u64::from(identity.sequence)),
        stream_sequence: StreamSequence(message.sequence),
    };
    world.tell(world.now(), event);
}

/// Publishers whose payloads may be too short to identify, bucketed by shared subjects.
#[derive(Default)]
struct UntaggedPublishers {
    /// Positions of the tokens that vary in groups with too many subjects to list.
    varying: BTreeSet<usize>,
    /// Subject key to bucket.
    subjects: BTreeMap<String, u32>,
    /// Publisher to bucket.
    publishers: BTreeMap<u32, u32>,
}

impl UntaggedPublishers {
    fn new(groups: &[Publishers], streams: u32) -> Self {
        let mut shorts = Self::default();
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

    /// The subject without the digits of its varying tokens. A publisher's unlisted subjects have
    /// the same key as its listed ones.
    fn key<'s>(&self, subject: &'s str) -> Cow<'s, str> {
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
fn terms(settings: &Settings, buckets: BTreeMap<u32, u32>) -> Terms {
    let mut end = 0;
    let groups = settings.publishers.iter().map(|group| {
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
    Terms {
        groups: groups.collect(),
        drops: drops(settings),
        buckets,
    }
}

fn drops(settings: &Settings) -> Drops {
    let StreamSettings {
        discard,
        max_messages,
        max_bytes,
        max_messages_per_subject,
        discard_new_per_subject,
        ..
    } = &settings.stream;
    let drops_old = *discard == Discard::Old;
    let of_a_subject =
        max_messages_per_subject.is_some() && (drops_old || !discard_new_per_subject);
    let mut rules = settings.publishers.iter().flat_map(|group| &group.headers);
    let removing = [ROLLUP, TTL, SCHEDULE, SCHEDULE_NEXT];
    let removes = rules.any(|rule| removing.contains(&rule.name.as_str()));
    if of_a_subject || removes {
        Drops::Any
    } else if drops_old && (max_messages.is_some() || max_bytes.is_some()) {
        Drops::Oldest
    } else {
        Drops::Nothing
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_core::units::Bytes;
    use tidegate_scenario::{PayloadSize, Scenario};

    /// Returns whether the stream settled and after how many polls, given which polls find messages.
    async fn looks(finding: impl Fn(u32) -> bool) -> (bool, u32) {
        let mut looks = 0;
        let quiet = until_quiet(async || {
            looks += 1;
            Ok(finding(looks))
        });
        (quiet.await.unwrap(), looks)
    }

    #[tokio::test(start_paused = true)]
    async fn what_is_stored_after_the_first_look_counts() {
        assert_eq!(looks(|look| look == 2).await, (true, 3));
        assert_eq!(looks(|_| false).await, (true, 2));
        assert_eq!(looks(|_| true).await, (false, ROUNDS));
    }

    #[test]
    fn publishers_who_share_a_subject_are_counted_together() {
        let buckets = |subjects: &[(&str, u32)]| {
            let groups = subjects.iter().map(|(subject, subjects)| Publishers {
                subject: (*subject).to_owned(),
                subjects: *subjects,
                payload: PayloadSize::Fixed(Bytes(5)),
                ..Publishers::default()
            });
            let groups: Vec<_> = groups.collect();
            let shorts = UntaggedPublishers::new(&groups, 1);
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
    fn a_file_says_what_its_stream_may_drop() {
        let drops_of = |text: &str| {
            let text = format!("format = 1\nabout = \"test\"\n{text}");
            drops(&Scenario::parse("test.toml", &text).unwrap().settings)
        };
        let publishers = "[[publishers]]\n";
        assert_eq!(drops_of(publishers), Drops::Nothing);
        for (stream, drops) in [
            ("max_messages = 9", Drops::Oldest),
            ("max_messages = 9\ndiscard = \"new\"", Drops::Nothing),
            ("max_messages_per_subject = 9", Drops::Any),
            (
                "max_messages_per_subject = 9\ndiscard = \"new\"",
                Drops::Any,
            ),
        ] {
            let text = format!("[stream]\n{stream}\n{publishers}");
            assert_eq!(drops_of(&text), drops, "{stream}");
        }
    }
}
