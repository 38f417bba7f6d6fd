//! Checks missing messages against the acks and gap reports that publishers received.
//!
//! Messages are checked individually where possible. Only counts are compared if payloads are too short
//! to identify, the client hides gap ranges, or the stream skipped sequences where they belong. Losses that the
//! protocol permits are reported separately from violations.

use std::collections::BTreeMap;

use crate::verification::history::BatchHistory;
use crate::verification::verify::{Finding, ReadBack};
use tidegate_model::event::{BatchNumber, PublisherId};
use tidegate_model::nats::{BatchSequence, GapMode};
use tidegate_observe::measure::{LossReport, LostRange, ReportedLosses, Sequences};

/// The scenario settings that determine which messages may be missing.
#[derive(Debug, Default)]
pub(crate) struct LossRules {
    pub(crate) groups: Vec<Group>,
    /// The subject bucket of each publisher whose payloads may be too short to identify.
    pub(crate) buckets: BTreeMap<u32, u32>,
}

/// A group of publishers.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) name: String,
    /// Exclusive upper bound of its publisher IDs.
    pub(crate) end: u32,
    /// Inclusive ranges of batch sequences whose message IDs may be duplicates.
    pub(crate) repeated: Vec<(u64, u64)>,
}

impl LossRules {
    /// The index of a publisher's group.
    fn group_of(&self, publisher: PublisherId) -> usize {
        self.groups
            .partition_point(|group| group.end <= publisher.0)
    }

    /// Inclusive ranges of batch sequences whose message IDs may be duplicates.
    pub(crate) fn repeated(&self, publisher: PublisherId) -> &[(u64, u64)] {
        let group = self.groups.get(self.group_of(publisher));
        group.map_or(&[], |group| &group.repeated)
    }
}

/// Why an acknowledged but missing message is inconclusive.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Uncertainty {
    /// The client does not expose gap ranges.
    RangesUnknown,
    /// A gap report may have been lost in a disconnect.
    ReportLost,
    /// The message may have been deduplicated.
    Repeated,
}

/// Message counts.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Count {
    pub(super) missing: u64,
    /// Missing messages covered by an ack.
    covered: u64,
    /// Covered messages whose absence has no valid explanation.
    pub(super) unexplained: u64,
}

/// Accumulates missing messages.
#[derive(Clone)]
pub(crate) struct Missing<'a> {
    loss_rules: &'a LossRules,
    /// Whether a stream may have removed messages of this run before they were read.
    pub(super) has_removals: bool,
    /// Messages covered by acks, excluding those reported missing or rejected.
    covered: u64,
    /// Covered messages that were never stored.
    never_stored: u64,
    /// Messages that the stream may have evicted.
    dropped: Count,
    uncertainties: BTreeMap<(usize, Uncertainty), u64>,
    buckets: BTreeMap<u32, Bucket>,
    /// The publisher and number of the latest batch that may have missed a gap report.
    unheard: Option<(u32, u32)>,
}

/// Publisher-side totals for messages that are counted by subject.
#[derive(Clone, Default)]
struct Bucket {
    /// The first two, which show whether there is only one.
    publishers: Vec<PublisherId>,
    published: u64,
    unexplained: u64,
    inconclusive: u64,
    /// Group and reason of the first inconclusive message.
    uncertainty: Option<(usize, Uncertainty)>,
}

impl<'a> Missing<'a> {
    pub(crate) fn new(loss_rules: &'a LossRules) -> Self {
        Self {
            loss_rules,
            has_removals: false,
            covered: 0,
            never_stored: 0,
            dropped: Count::default(),
            uncertainties: BTreeMap::new(),
            buckets: BTreeMap::new(),
            unheard: None,
        }
    }

    pub(super) const fn rules(&self) -> &'a LossRules {
        self.loss_rules
    }

    /// A copy for an interim result. Buckets can be compared only once all batches have ended.
    pub(super) fn without_buckets(&self) -> Self {
        let mut copy = self.clone();
        copy.buckets.clear();
        copy
    }

    /// Counts missing messages of a batch whose acks are not compared yet.
    pub(super) const fn count(&mut self, messages: u64, is_removable: bool, result: &mut ReadBack) {
        if self.has_removals && is_removable {
            self.dropped.missing += messages;
        } else {
            result.lost += messages;
        }
    }

    /// Checks a batch of identifiable messages against the sequences found. `is_removable` says whether the stream
    /// skipped sequences where the missing range that starts at a message belongs.
    pub(crate) fn check_batch(
        &mut self,
        batch: BatchNumber,
        record: &BatchHistory,
        found: &Sequences,
        is_removable: impl Fn(u64) -> bool,
        result: &mut ReadBack,
    ) {
        let mut has_removable = false;
        let reports = record.reports(self.loss_rules.repeated(record.publisher));
        let published = record.published.0;
        self.covered += covered(reports.pieces(1, published)).covered;
        for (first, last) in found.missing(published) {
            let pieces = reports.pieces(first, last);
            if self.has_removals && is_removable(first) {
                has_removable = true;
                self.dropped.add(covered(pieces));
                continue;
            }
            for (first, last, told) in pieces {
                let range = LostRange {
                    publisher: record.publisher.0,
                    batch: batch.0,
                    first,
                    last,
                    told,
                };
                self.lost(range, record, result);
            }
        }
        if record.vague && !has_removable {
            self.check_hole_count(batch, record, found, result);
        }
    }

    /// Records a missing range that eviction does not explain.
    fn lost(&mut self, range: LostRange, record: &BatchHistory, result: &mut ReadBack) {
        let messages = range.messages();
        result.lost += messages;
        result.lost_ranges.add(range);
        match range.told {
            LossReport::Missing | LossReport::Nothing => {}
            LossReport::Acknowledged => {
                self.never_stored += messages;
                result.acknowledged_lost += messages;
                result.find(Finding {
                    publisher: Some(record.publisher),
                    batch: Some(BatchNumber(range.batch)),
                    sequence: Some(BatchSequence(range.first)),
                    what: record.describe_violation(range),
                });
            }
            LossReport::Unclear => {
                self.never_stored += messages;
                let uncertainty = record.uncertainty(range.first);
                let batch = (range.publisher, range.batch);
                if uncertainty == Uncertainty::ReportLost && self.unheard != Some(batch) {
                    self.unheard = Some(batch);
                    result.unheard_gaps += 1;
                }
                let group = self.loss_rules.group_of(record.publisher);
                *self.uncertainties.entry((group, uncertainty)).or_default() += messages;
            }
        }
    }

    /// For clients that hide gap ranges, checks that the stream has no more holes than there were
    /// reports.
    fn check_hole_count(
        &self,
        batch: BatchNumber,
        record: &BatchHistory,
        found: &Sequences,
        result: &mut ReadBack,
    ) {
        let has_duplicates = !self.loss_rules.repeated(record.publisher).is_empty();
        if record.gap == GapMode::Fail || has_duplicates {
            return;
        }
        let acked = record.acknowledged.min(record.published);
        let may_be_unreported = |first: u64, last: u64| {
            let mut unheard = record.unheard.iter();
            unheard.any(|(from, beyond)| first < beyond.0 && from.0 <= last)
        };
        let holes = found.missing(acked.0);
        let holes: Vec<_> = holes
            .filter(|(first, last)| !may_be_unreported(*first, *last))
            .collect();
        let unreported = (holes.len() as u64).saturating_sub(record.reports);
        if unreported > 0 {
            result.acknowledged_lost += unreported;
            let (holes, reports) = (holes.len(), record.reports);
            result.find(Finding {
                publisher: Some(record.publisher),
                batch: Some(batch),
                sequence: None,
                what: format!(
                    "the ack for {acked} spans {holes} holes in the stream, but only {reports} gaps \
                     or errors were reported"
                ),
            });
        }
    }

    /// Adds a batch whose messages are counted by subject to `bucket`.
    pub(crate) fn add_short_batch(&mut self, bucket: u32, record: &BatchHistory) {
        let reports = record.reports(self.loss_rules.repeated(record.publisher));
        let group = self.loss_rules.group_of(record.publisher);
        let bucket = self.buckets.entry(bucket).or_default();
        if bucket.publishers.len() < 2 && bucket.publishers.last() != Some(&record.publisher) {
            bucket.publishers.push(record.publisher);
        }
        bucket.published += record.published.0;
        for (first, last, report) in reports.pieces(1, record.published.0) {
            match report {
                LossReport::Missing | LossReport::Nothing => {}
                LossReport::Acknowledged => bucket.unexplained += last - first + 1,
                LossReport::Unclear => {
                    bucket.inconclusive += last - first + 1;
                    let uncertainty = || (group, record.uncertainty(first));
                    bucket.uncertainty.get_or_insert_with(uncertainty);
                }
            }
        }
    }

    /// Completes the check. `short` counts the unidentifiable messages found in each bucket. Returns the
    /// missing messages that the streams may have removed.
    pub(super) fn finish(mut self, short: &BTreeMap<u32, u64>, result: &mut ReadBack) -> Count {
        for (number, bucket) in std::mem::take(&mut self.buckets) {
            let found = short.get(&number).copied().unwrap_or(0);
            self.check_bucket(&bucket, found, result);
        }
        let Count {
            missing,
            covered,
            unexplained,
        } = self.dropped;
        let dropped = missing.min(result.evicted);
        // Evicted messages count as stored.
        result.stored += dropped;
        result.lost += missing - dropped;
        result.loss_is_known = missing == 0 || result.probes_are_known;
        self.never_stored += covered.saturating_sub(result.evicted);
        let too_many = unexplained.saturating_sub(result.evicted);
        if too_many > 0 {
            result.acknowledged_lost += too_many;
            let evicted = result.evicted;
            result.find(Finding::of_all(format!(
                "{unexplained} acknowledged messages are missing from the stream, which evicted at \
                 most {evicted}"
            )));
        } else if unexplained > 0 {
            result.notes.push(format!(
                "{unexplained} acknowledged messages are no longer in the stream; it evicted {}, so \
                 only the counts were compared",
                result.evicted
            ));
        }
        let acked_and_stored = self.covered.saturating_sub(self.never_stored);
        result.unacknowledged_stored = result.stored.saturating_sub(acked_and_stored);
        self.note_inconclusive(result);
        self.dropped
    }

    /// Checks a bucket's count. A surplus is not a violation, since other clients may use the same
    /// subjects.
    fn check_bucket(&mut self, bucket: &Bucket, found: u64, result: &mut ReadBack) {
        let covered = bucket.unexplained + bucket.inconclusive;
        let count = Count {
            missing: bucket.published.saturating_sub(found),
            covered: covered.saturating_sub(found),
            unexplained: bucket.unexplained.saturating_sub(found),
        };
        self.covered += covered;
        result.only_counted += found;
        result.stored += found.min(bucket.published);
        // The surplus counts as foreign, and a stream that may hold foreign messages is kept.
        result.foreign += found.saturating_sub(bucket.published);
        if self.has_removals {
            self.dropped.add(count);
            return;
        }
        result.lost += count.missing;
        result.acknowledged_lost += count.unexplained;
        self.never_stored += count.covered;
        if count.unexplained > 0 {
            let unexplained = bucket.unexplained;
            result.find(Finding {
                publisher: match bucket.publishers[..] {
                    [only] => Some(only),
                    _ => None,
                },
                ..Finding::of_all(format!(
                    "{unexplained} messages were acknowledged, but the stream has only {found} on their \
                     subjects"
                ))
            });
        }
        match bucket
            .uncertainty
            .filter(|_| count.covered > count.unexplained)
        {
            Some((_, Uncertainty::ReportLost)) => result.unheard_gaps += 1,
            Some(uncertainty) => {
                *self.uncertainties.entry(uncertainty).or_default() +=
                    count.covered - count.unexplained;
            }
            None => {}
        }
    }

    /// Adds a note for each group whose acks could not be verified.
    fn note_inconclusive(&self, result: &mut ReadBack) {
        for ((group, uncertainty), messages) in &self.uncertainties {
            let why = match uncertainty {
                Uncertainty::RangesUnknown => {
                    "this client does not expose gap ranges, so they may have been reported as gaps"
                }
                Uncertainty::Repeated => {
                    "their message IDs are not unique, so they may have been dropped as duplicates"
                }
                // Counted per batch in `unheard_gaps`.
                Uncertainty::ReportLost => continue,
            };
            let name = self.loss_rules.groups.get(*group);
            let name = name.map_or("publishers", |group| &group.name);
            result.notes.push(format!(
                "{name}: acks cover {messages} messages that are not in the stream; {why}"
            ));
        }
    }
}

/// Counts the messages in these ranges by ack coverage.
fn covered(pieces: impl Iterator<Item = (u64, u64, LossReport)>) -> Count {
    let mut count = Count::default();
    for (first, last, report) in pieces {
        let messages = last - first + 1;
        count.add(Count {
            missing: messages,
            covered: match report {
                LossReport::Missing | LossReport::Nothing => 0,
                LossReport::Acknowledged | LossReport::Unclear => messages,
            },
            unexplained: match report {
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
        self.unexplained += more.unexplained;
    }
}

impl BatchHistory {
    /// The number of messages that acks guarantee to have been stored.
    pub(crate) fn guaranteed(&self, loss_rules: &LossRules) -> u64 {
        covered(
            self.reports(loss_rules.repeated(self.publisher))
                .pieces(1, self.published.0),
        )
        .unexplained
    }

    /// The reports that the publisher received. Messages in `repeated` may have duplicate IDs.
    fn reports(&self, repeated: &[(u64, u64)]) -> ReportedLosses {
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
            // In this mode an ack guarantees storage, regardless of other reports.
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

    /// Why the absence of this message is inconclusive.
    fn uncertainty(&self, sequence: u64) -> Uncertainty {
        let sequence = BatchSequence(sequence);
        let mut unheard = self.unheard.iter();
        if self.vague && self.gap == GapMode::Ok {
            Uncertainty::RangesUnknown
        } else if unheard.any(|(first, beyond)| (*first..*beyond).contains(&sequence)) {
            Uncertainty::ReportLost
        } else {
            Uncertainty::Repeated
        }
    }

    /// Describes the violation for a missing range.
    fn describe_violation(&self, LostRange { first, last, .. }: LostRange) -> String {
        if self.acked_singly.is_some() {
            return "acknowledged by its own PubAck, but missing from the stream".to_owned();
        }
        let (covered, mode) = (self.acknowledged, self.gap.as_str());
        format!(
            "the ack for {covered} covers messages {first} to {last} in gap mode {mode}, but \
             they are missing from the stream"
        )
    }
}
