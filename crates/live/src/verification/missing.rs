//! What is missing from the stream, held to what its publishers were told.
//!
//! Message by message where each names itself; by their number where some are too short to, where a client does
//! not say what gaps reported, and where the stream may have dropped them. What has a lawful explanation is
//! held against nobody, and told apart.

use std::collections::BTreeMap;

use crate::verification::history::BatchHistory;
use crate::verification::verify::{Finding, ReadBack};
use tidegate_model::event::{BatchNumber, PublisherId};
use tidegate_model::nats::{BatchSequence, GapMode};
use tidegate_observe::measure::{LossReport, LostRange, ReportedLosses, Sequences};

/// What a stream may drop of what it has stored.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Drops {
    /// Nothing.
    #[default]
    Nothing,
    /// Its oldest messages, at a limit.
    Oldest,
    /// Any: the oldest of a subject, or what a header takes away.
    Any,
}

/// What the file says that bears on what may be missing.
#[derive(Debug, Default)]
pub(crate) struct Terms {
    pub(crate) drops: Drops,
    pub(crate) groups: Vec<Group>,
    /// Publishers whose messages may be too short to name themselves: the bucket of subjects of each.
    pub(crate) buckets: BTreeMap<u32, u32>,
}

/// A group of publishers.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) name: String,
    /// The first publisher beyond it.
    pub(crate) end: u32,
    /// Messages of each batch whose ids others may have, too: the first and last of each range.
    pub(crate) repeated: Vec<(u64, u64)>,
}

impl Terms {
    /// The number of the group of a publisher.
    fn group_of(&self, publisher: PublisherId) -> usize {
        self.groups
            .partition_point(|group| group.end <= publisher.0)
    }

    /// Messages of each batch of a publisher whose ids others may have, too.
    pub(crate) fn repeated(&self, publisher: PublisherId) -> &[(u64, u64)] {
        let group = self.groups.get(self.group_of(publisher));
        group.map_or(&[], |group| &group.repeated)
    }
}

/// Why it is not known whether the promise of an ack is broken.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Doubt {
    /// The client does not say which messages gaps reported.
    Unnamed,
    /// A gap may have been lost with the connection.
    Unheard,
    /// Its message id may be that of a stored message.
    Repeated,
}

/// Numbers of messages.
#[derive(Clone, Copy, Default, Debug)]
struct Count {
    missing: u64,
    /// Those of them that acks cover.
    covered: u64,
    /// Those of these that nothing excuses.
    promised: u64,
}

/// What is missing, as it is found.
pub(crate) struct Missing<'a> {
    terms: &'a Terms,
    /// Messages that acks cover, but for those that were reported.
    covered: u64,
    /// Those of them that were never stored.
    never_stored: u64,
    /// What the stream may have dropped.
    dropped: Count,
    doubts: BTreeMap<(usize, Doubt), u64>,
    buckets: BTreeMap<u32, Bucket>,
    /// The newest batch that may not have heard of a gap.
    unheard: Option<BatchNumber>,
}

/// What publishers say of messages that are counted by subject.
#[derive(Default)]
struct Bucket {
    publishers: Vec<PublisherId>,
    published: u64,
    promised: u64,
    doubtful: u64,
    /// Whose the first doubtful one is, and why.
    doubt: Option<(usize, Doubt)>,
}

impl<'a> Missing<'a> {
    pub(crate) fn new(terms: &'a Terms) -> Self {
        Self {
            terms,
            covered: 0,
            never_stored: 0,
            dropped: Count::default(),
            doubts: BTreeMap::new(),
            buckets: BTreeMap::new(),
            unheard: None,
        }
    }

    /// Whether the stream has dropped something that may be a message of this run.
    fn has_dropped(&self, result: &ReadBack) -> bool {
        self.terms.drops != Drops::Nothing && result.evicted > 0
    }

    /// A batch whose messages name themselves, and which of them came.
    pub(crate) fn of_batch(
        &mut self,
        batch: BatchNumber,
        claim: &BatchHistory,
        came: &Sequences,
        result: &mut ReadBack,
    ) {
        let heard = claim.heard(self.terms.repeated(claim.publisher));
        let published = claim.published.0;
        self.covered += covered(heard.pieces(1, published)).covered;
        for (first, last) in came.missing(published) {
            let pieces = heard.pieces(first, last);
            // What came later than one that is there is younger: it goes after that.
            let is_younger = self.terms.drops == Drops::Oldest && last > came.lowest();
            if self.has_dropped(result) && !is_younger {
                self.dropped.add(covered(pieces));
                continue;
            }
            for (first, last, told) in pieces {
                let range = LostRange {
                    publisher: claim.publisher.0,
                    batch: batch.0,
                    first,
                    last,
                    told,
                };
                self.lost(range, claim, result);
            }
        }
        if claim.vague {
            self.hold_to_number(batch, claim, came, result);
        }
    }

    /// These are not there, and were not dropped.
    fn lost(&mut self, range: LostRange, claim: &BatchHistory, result: &mut ReadBack) {
        let messages = range.messages();
        result.lost += messages;
        result.lost_ranges.add(range);
        match range.told {
            LossReport::Missing | LossReport::Nothing => {}
            LossReport::Acknowledged => {
                self.never_stored += messages;
                result.acknowledged_lost += messages;
                result.find(Finding {
                    publisher: Some(claim.publisher),
                    batch: Some(BatchNumber(range.batch)),
                    sequence: Some(BatchSequence(range.first)),
                    what: claim.broken_promise(range),
                });
            }
            LossReport::Unclear => {
                self.never_stored += messages;
                let doubt = claim.doubt(range.first);
                let batch = BatchNumber(range.batch);
                if doubt == Doubt::Unheard && self.unheard != Some(batch) {
                    self.unheard = Some(batch);
                    result.unheard_gaps += 1;
                }
                let group = self.terms.group_of(claim.publisher);
                *self.doubts.entry((group, doubt)).or_default() += messages;
            }
        }
    }

    /// Whoever does not say which messages a gap reported was told of each hole all the same: there are no
    /// more holes than reports.
    fn hold_to_number(
        &self,
        batch: BatchNumber,
        claim: &BatchHistory,
        came: &Sequences,
        result: &mut ReadBack,
    ) {
        let has_duplicates = !self.terms.repeated(claim.publisher).is_empty();
        if claim.gap == GapMode::Fail || has_duplicates || self.has_dropped(result) {
            return;
        }
        let acked = claim.acknowledged.min(claim.published);
        let may_be_unheard = |first: u64, last: u64| {
            let mut unheard = claim.unheard.iter();
            unheard.any(|(from, beyond)| first < beyond.0 && from.0 <= last)
        };
        let holes = came.missing(acked.0);
        let holes: Vec<_> = holes
            .filter(|(first, last)| !may_be_unheard(*first, *last))
            .collect();
        let unreported = (holes.len() as u64).saturating_sub(claim.reports);
        if unreported > 0 {
            result.acknowledged_lost += unreported;
            let (holes, reports) = (holes.len(), claim.reports);
            result.find(Finding {
                publisher: Some(claim.publisher),
                batch: Some(batch),
                sequence: None,
                what: format!(
                    "an ack for {acked} passes over {holes} holes in the stream, and gaps and errors reported \
                     {reports}"
                ),
            });
        }
    }

    /// A batch whose messages are counted by subject, in this bucket.
    pub(crate) fn of_short(&mut self, bucket: u32, claim: &BatchHistory) {
        let heard = claim.heard(self.terms.repeated(claim.publisher));
        let group = self.terms.group_of(claim.publisher);
        let bucket = self.buckets.entry(bucket).or_default();
        if bucket.publishers.last() != Some(&claim.publisher) {
            bucket.publishers.push(claim.publisher);
        }
        bucket.published += claim.published.0;
        for (first, last, told) in heard.pieces(1, claim.published.0) {
            match told {
                LossReport::Missing | LossReport::Nothing => {}
                LossReport::Acknowledged => bucket.promised += last - first + 1,
                LossReport::Unclear => {
                    bucket.doubtful += last - first + 1;
                    let doubt = || (group, claim.doubt(first));
                    bucket.doubt.get_or_insert_with(doubt);
                }
            }
        }
    }

    /// The end: `short` are the messages that came too short to name themselves, by bucket.
    pub(crate) fn finish(mut self, short: &BTreeMap<u32, u64>, result: &mut ReadBack) {
        for (number, bucket) in std::mem::take(&mut self.buckets) {
            let found = short.get(&number).copied().unwrap_or(0);
            self.of_bucket(&bucket, found, result);
        }
        let Count {
            missing,
            covered,
            promised,
        } = self.dropped;
        let dropped = missing.min(result.evicted);
        // They were stored, and went for newer ones.
        result.stored += dropped;
        result.lost += missing - dropped;
        result.loss_is_known = missing == 0 || result.probes_are_known;
        self.never_stored += covered.saturating_sub(result.evicted);
        let too_many = promised.saturating_sub(result.evicted);
        if too_many > 0 {
            result.acknowledged_lost += too_many;
            let evicted = result.evicted;
            result.find(Finding::of_all(format!(
                "acks cover {promised} messages that are not in the stream, which dropped {evicted} at the most"
            )));
        } else if promised > 0 {
            result.notes.push(format!(
                "acks cover {promised} messages that the stream no longer has; it dropped {}, so these were held to \
                 that number alone",
                result.evicted
            ));
        }
        let acked_and_stored = self.covered.saturating_sub(self.never_stored);
        result.unacknowledged_stored = result.stored.saturating_sub(acked_and_stored);
        self.tell_doubts(result);
    }

    /// A number of messages cannot be held against the server as long as those of others may be among them.
    fn of_bucket(&mut self, bucket: &Bucket, found: u64, result: &mut ReadBack) {
        let covered = bucket.promised + bucket.doubtful;
        let count = Count {
            missing: bucket.published.saturating_sub(found),
            covered: covered.saturating_sub(found),
            promised: bucket.promised.saturating_sub(found),
        };
        self.covered += covered;
        result.only_counted += found;
        result.stored += found.min(bucket.published);
        // Nobody can tell whose these are: a stream that may have those of others stays.
        result.foreign += found.saturating_sub(bucket.published);
        if self.has_dropped(result) {
            self.dropped.add(count);
            return;
        }
        result.lost += count.missing;
        result.acknowledged_lost += count.promised;
        self.never_stored += count.covered;
        if count.promised > 0 {
            let promised = bucket.promised;
            result.find(Finding {
                publisher: match bucket.publishers[..] {
                    [only] => Some(only),
                    _ => None,
                },
                ..Finding::of_all(format!(
                    "acks cover {promised} messages on subjects where the stream has {found}"
                ))
            });
        }
        match bucket.doubt.filter(|_| count.covered > count.promised) {
            Some((_, Doubt::Unheard)) => result.unheard_gaps += 1,
            Some(doubt) => {
                *self.doubts.entry(doubt).or_default() += count.covered - count.promised;
            }
            None => {}
        }
    }

    /// For whom an ack was not held to the stream, and why.
    fn tell_doubts(&self, result: &mut ReadBack) {
        for ((group, doubt), messages) in &self.doubts {
            let why = match doubt {
                Doubt::Unnamed => {
                    "its client does not say which messages gaps reported, so whether these were is not known"
                }
                Doubt::Repeated => "others may have their message ids, so they may be duplicates",
                // Batches are counted for that.
                Doubt::Unheard => continue,
            };
            let name = self.terms.groups.get(*group);
            let name = name.map_or("publishers", |group| &group.name);
            result.notes.push(format!(
                "{name}: acks pass over {messages} messages that the stream does not have; {why}"
            ));
        }
    }
}

/// What acks cover of these pieces.
fn covered(pieces: impl Iterator<Item = (u64, u64, LossReport)>) -> Count {
    let mut count = Count::default();
    for (first, last, told) in pieces {
        let messages = last - first + 1;
        count.add(Count {
            missing: messages,
            covered: match told {
                LossReport::Missing | LossReport::Nothing => 0,
                LossReport::Acknowledged | LossReport::Unclear => messages,
            },
            promised: match told {
                LossReport::Missing | LossReport::Nothing | LossReport::Unclear => 0,
                LossReport::Acknowledged => messages,
            },
        });
    }
    count
}

impl Count {
    const fn add(&mut self, more: Self) {
        self.missing += more.missing;
        self.covered += more.covered;
        self.promised += more.promised;
    }
}

impl BatchHistory {
    /// What its publisher was told of its messages; ids of `repeated` ones may be those of others.
    fn heard(&self, repeated: &[(u64, u64)]) -> ReportedLosses {
        let covered = self.acknowledged.0;
        let gaps = self.gaps.iter();
        let gaps = gaps.map(|(expected, received)| (expected.0, received.0.saturating_sub(1)));
        let refused = self.refused.iter().map(|one| (one.0, one.0));
        let reported = gaps.chain(refused);
        let unacknowledged = match &self.acked_singly {
            Some(acked) => acked.missing(u64::MAX).collect(),
            None => std::iter::once((covered.saturating_add(1), u64::MAX)).collect(),
        };
        let repeated = repeated.iter().copied();
        match self.gap {
            // What an ack covers is stored, whatever was reported.
            GapMode::Fail => ReportedLosses {
                reported: reported
                    .map(|(first, last)| (first.max(covered.saturating_add(1)), last))
                    .collect(),
                unacknowledged,
                unclear: repeated.collect(),
            },
            GapMode::Ok => {
                let all = self.vague.then_some((1, u64::MAX));
                let unheard = self.unheard.iter();
                let unheard = unheard.map(|(first, beyond)| (first.0, beyond.0.saturating_sub(1)));
                ReportedLosses {
                    reported: reported.collect(),
                    unacknowledged,
                    unclear: repeated.chain(all).chain(unheard).collect(),
                }
            }
        }
    }

    /// Why it is not clear whether this message should be there.
    fn doubt(&self, sequence: u64) -> Doubt {
        let sequence = BatchSequence(sequence);
        let mut unheard = self.unheard.iter();
        if self.vague && self.gap == GapMode::Ok {
            Doubt::Unnamed
        } else if unheard.any(|(first, beyond)| (*first..*beyond).contains(&sequence)) {
            Doubt::Unheard
        } else {
            Doubt::Repeated
        }
    }

    /// What is wrong if the stream does not have these, in words.
    fn broken_promise(&self, LostRange { first, last, .. }: LostRange) -> String {
        if self.acked_singly.is_some() {
            return "acknowledged by a PubAck of its own, and not in the stream".to_owned();
        }
        let (covered, mode) = (self.acknowledged, self.gap.as_str());
        format!(
            "an ack for {covered} covers message {first} to {last} in gap mode {mode}, which the stream does not \
             have"
        )
    }
}
