//! Verifies the stream's contents against the publishers' history.
//!
//! Payloads of at least 16 bytes identify their message, so loss, duplication and reordering are
//! detected exactly. Shorter ones are counted by subject. Memory grows with the number of batches and
//! holes, not messages.

use std::collections::BTreeMap;

use crate::verification::history::{BatchHistory, History};
use crate::verification::missing::{LossRules, Missing};
use tidegate_driver::load::Identity;
use tidegate_model::event::{BatchNumber, Outcome, PublisherId};
use tidegate_model::nats::BatchSequence;
use tidegate_observe::measure::{InsertOutcome, LostRanges, Sequences};

/// Maximum number of findings to keep. The rest are only counted.
const MAX_FINDINGS: usize = 100;

/// The result of verifying a stream.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct ReadBack {
    /// Messages of this run, each counted once.
    pub stored: u64,
    /// Messages published but not stored.
    pub lost: u64,
    /// A lower bound on lost messages that were acknowledged and never reported in a gap or error. Each
    /// is a violation.
    pub acknowledged_lost: u64,
    /// Stored messages for which the publisher received no ack.
    pub unacknowledged_stored: u64,
    /// The lost ranges, excluding messages that are too short to identify or may have been evicted.
    pub lost_ranges: LostRanges,
    /// Whether `stored` and `lost` are exact. False if the stream evicted messages while probes removed
    /// an unknown number.
    pub loss_is_known: bool,
    /// Extra copies of stored messages.
    pub duplicates: u64,
    /// Messages stored after a later message of the same batch.
    pub out_of_order: u64,
    /// Messages that are not from this run or have a modified payload.
    pub foreign: u64,
    /// Messages evicted by a limit before read-back. Includes those removed by probes unless
    /// `probes_are_known`.
    pub evicted: u64,
    /// Whether the number of messages stored by probes is known.
    pub probes_are_known: bool,
    /// Messages too short to identify, which `stored` and `lost` count only by subject.
    pub only_counted: u64,
    /// Everything between the start of the run and the end of the stream was read.
    pub complete: bool,
    /// Violations of the guarantees given to publishers.
    pub findings: Vec<Finding>,
    /// Batches that received false gap reports from a frozen or partitioned leader
    /// (`deposed-leader-speaks`).
    pub false_gaps: u64,
    /// Batches in gap mode ok with an unreported loss and a disconnect between the surrounding acks. The
    /// server sends each gap report only once.
    pub unheard_gaps: u64,
    /// The number of findings omitted from `findings`.
    pub more_findings: u64,
    /// Notes on acks that could not be verified.
    pub notes: Vec<String>,
}

/// A violated guarantee.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Finding {
    /// The publisher, if exactly one is affected.
    pub publisher: Option<PublisherId>,
    /// The batch, if known.
    pub batch: Option<BatchNumber>,
    /// The first affected message, if known.
    pub sequence: Option<BatchSequence>,
    /// What was expected and what was found.
    pub what: String,
}

impl Finding {
    /// Creates a finding that is not specific to a publisher.
    pub(crate) const fn of_all(what: String) -> Self {
        Self {
            publisher: None,
            batch: None,
            sequence: None,
            what,
        }
    }
}

impl ReadBack {
    /// Records a finding, or only counts it once the limit is reached.
    pub(crate) fn find(&mut self, finding: Finding) {
        if self.findings.len() == MAX_FINDINGS {
            self.more_findings += 1;
        } else {
            self.findings.push(finding);
        }
    }
}

/// Accumulates a stream's messages in order, then verifies them.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    batches: BTreeMap<BatchNumber, Seen>,
    foreign: u64,
    of_lost_shards: u64,
    read: u64,
    probes: u64,
    short: BTreeMap<u32, u64>,
}

/// The messages found for one batch.
#[derive(Debug, Default)]
pub(super) struct Seen {
    found: Sequences,
    distinct: u64,
    duplicates: u64,
    first_duplicate: u64,
    out_of_order: u64,
    first_out_of_order: u64,
}

impl Reader {
    /// Records an identified message and returns its batch, if it belongs to this run.
    pub(crate) fn identified(
        &mut self,
        identity: Identity,
        history: &History,
    ) -> Option<BatchNumber> {
        self.read += 1;
        let Some(batch) = history.find(identity.publisher, identity.batch) else {
            self.foreign += u64::from(!history.has_lost_shards);
            self.of_lost_shards += u64::from(history.has_lost_shards);
            return None;
        };
        let seen = self.batches.entry(batch).or_default();
        seen.take(u64::from(identity.sequence));
        Some(batch)
    }

    /// Records a message that is too short to identify in its subject bucket.
    pub(crate) fn short(&mut self, bucket: u32) {
        self.read += 1;
        *self.short.entry(bucket).or_default() += 1;
    }

    /// Records a probe message.
    pub(crate) const fn of_probe(&mut self) {
        self.read += 1;
        self.probes += 1;
    }

    /// Records a message that is not from this run.
    pub(crate) fn foreign(&mut self) {
        self.read += 1;
        self.foreign += 1;
    }

    /// Runs the checks. `between` is the number of sequences added since the run started, and `probed`
    /// is the number of messages stored by probes, if known.
    pub(crate) fn finish(
        self,
        history: &History,
        loss_rules: &LossRules,
        between: u64,
        probed: Option<u64>,
    ) -> ReadBack {
        // Probes delete and purge only their own messages.
        let removed = probed.map_or(0, |probed| probed.saturating_sub(self.probes));
        let mut result = ReadBack {
            foreign: self.foreign,
            evicted: between.saturating_sub(self.read + removed),
            probes_are_known: probed.is_some(),
            complete: true,
            ..ReadBack::default()
        };
        let mut missing = Missing::new(loss_rules);
        let nothing = Seen::default();
        for (number, record) in (0..).map(BatchNumber).zip(history.batches()) {
            if let Some(bucket) = loss_rules.buckets.get(&record.publisher.0) {
                missing.add_short_batch(*bucket, record);
                continue;
            }
            let seen = self.batches.get(&number).unwrap_or(&nothing);
            seen.judge(number, record, &mut missing, &mut result);
        }
        missing.finish(&self.short, &mut result);
        if self.of_lost_shards > 0 {
            result.notes.push(format!("the read-back also found {} messages of the lost publishers, which cannot be verified", self.of_lost_shards));
        }
        result
    }
}

impl Seen {
    pub(super) const fn distinct(&self) -> u64 {
        self.distinct
    }

    /// Adds the counts that need no history of the batch.
    pub(super) const fn count(&self, result: &mut ReadBack) {
        result.stored += self.distinct;
        result.duplicates += self.duplicates;
        result.out_of_order += self.out_of_order;
    }

    /// How many of the `sent` messages were not found or, if that number is unknown, of those before the highest found.
    /// Unless the first ones `may_have_expired`, a late start is that of a batch that has been judged already.
    pub(super) fn missing(&self, sent: Option<u64>, may_have_expired: bool) -> u64 {
        let highest = self.found.highest();
        let expected = match may_have_expired {
            true => highest,
            false => (highest + 1).saturating_sub(self.found.lowest()),
        };
        sent.unwrap_or(expected).saturating_sub(self.distinct)
    }

    /// Compares the messages with what the batch's publisher sent and heard.
    pub(super) fn judge(
        &self,
        batch: BatchNumber,
        record: &BatchHistory,
        missing: &mut Missing<'_>,
        result: &mut ReadBack,
    ) {
        self.count(result);
        missing.check_batch(batch, record, &self.found, result);
        let may_repeat = !missing.rules().repeated(record.publisher).is_empty();
        self.compare(batch, record, may_repeat, result);
    }

    pub(super) fn take(&mut self, sequence: u64) {
        match self.found.take(sequence) {
            InsertOutcome::First => self.distinct += 1,
            InsertOutcome::Late => {
                if self.out_of_order == 0 {
                    self.first_out_of_order = sequence;
                }
                self.out_of_order += 1;
                self.distinct += 1;
            }
            InsertOutcome::Again => {
                if self.duplicates == 0 {
                    self.first_duplicate = sequence;
                }
                self.duplicates += 1;
            }
        }
    }

    /// Finds messages that should not be in the stream. `may_repeat` means that message IDs may be
    /// duplicates.
    fn compare(
        &self,
        batch: BatchNumber,
        record: &BatchHistory,
        may_repeat: bool,
        result: &mut ReadBack,
    ) {
        let (of_leaders, of_deposed) = record.reported_missing();
        let reported_missing = self.found.first_within(of_leaders);
        let reported_by_stale = self.found.first_within(of_deposed);
        result.false_gaps += u64::from(reported_by_stale.is_some());
        let mut find = |sequence: u64, what: String| {
            result.find(Finding {
                publisher: Some(record.publisher),
                batch: Some(batch),
                sequence: Some(BatchSequence(sequence)),
                what,
            });
        };
        if !may_repeat && let Some(first) = reported_missing {
            let gaps = record.gaps.len();
            find(
                first,
                format!("stored, but reported missing in one of {gaps} gaps"),
            );
        }
        let covered = record.acknowledged.0;
        if covered > record.published.0 {
            let published = record.published;
            find(
                covered,
                format!("an ack covers message {covered}, but only {published} were published"),
            );
        }
        if self.found.highest() > record.most_sent() {
            let published = record.published;
            find(
                self.found.highest(),
                format!("the stream has this message, but only {published} were published"),
            );
        }
        if self.duplicates > 0 {
            let (count, first) = (self.duplicates, self.first_duplicate);
            find(first, format!("stored twice (first of {count})"));
        }
        if self.out_of_order > 0 {
            let (count, first) = (self.out_of_order, self.first_out_of_order);
            find(first, format!("stored out of order (first of {count})"));
        }
    }
}

type Range = (u64, u64);

impl BatchHistory {
    /// An upper bound on the messages sent. A failed commit may or may not have been sent.
    pub(crate) fn most_sent(&self) -> u64 {
        self.published.0 + u64::from(self.outcome != Some(Outcome::Committed))
    }

    /// The half-open ranges reported missing by a current leader, and those reported by a possibly stale
    /// one.
    fn reported_missing(&self) -> (impl Iterator<Item = Range>, impl Iterator<Item = Range>) {
        let (of_leaders, others) = self.gaps.split_at(self.gaps_of_leaders);
        let range =
            |(expected, received): &(BatchSequence, BatchSequence)| (expected.0, received.0);
        (of_leaders.iter().map(range), others.iter().map(range))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verification::history::Losses;
    use crate::verification::missing::{Eviction, Group};
    use tidegate_core::machine::Time;
    use tidegate_model::event::{Event, Observer, Outcome};
    use tidegate_model::nats::{GapMode, Operation, StreamSequence};
    use tidegate_observe::measure::{LossReport, LostRange};

    /// One batch of publisher 0 that sent 10 messages and saw an ack for `acked`.
    fn history(gap: GapMode, acked: u64, more: &[Event]) -> History {
        let batch = BatchNumber(0);
        let mut history = History::default();
        let mut see = |event| history.see(Time::ZERO, &event);
        see(Event::BatchStarted {
            publisher: PublisherId(0),
            batch,
            flow: 10,
            outstanding_acks: 2,
            gap,
        });
        for sequence in 1..=10 {
            see(Event::Published {
                batch,
                operation: Operation::Append,
                bytes: 16,
                sequence: BatchSequence(sequence),
                intended: Time::ZERO,
            });
        }
        see(Event::AckSeen {
            batch,
            flow: 10,
            sequence: BatchSequence(acked),
        });
        more.iter().for_each(|event| see(*event));
        history
    }

    fn read(history: &History, sequences: impl IntoIterator<Item = u32>) -> ReadBack {
        read_from(history, sequences, &LossRules::default(), 0)
    }

    /// The same, for a stream that has evicted messages.
    fn read_from(
        history: &History,
        sequences: impl IntoIterator<Item = u32>,
        loss_rules: &LossRules,
        dropped: u64,
    ) -> ReadBack {
        let mut reader = Reader::default();
        let mut count = 0;
        for sequence in sequences {
            count += 1;
            let identity = Identity {
                publisher: 0,
                batch: 0,
                sequence,
            };
            reader.identified(identity, history);
        }
        reader.finish(history, loss_rules, count + dropped, Some(0))
    }

    fn descriptions(result: &ReadBack) -> Vec<(u64, &str)> {
        let findings = result.findings.iter();
        findings
            .map(|finding| {
                let sequence = finding.sequence.map_or(0, |sequence| sequence.0);
                (sequence, finding.what.as_str())
            })
            .collect()
    }

    /// The lost ranges and how each was reported.
    fn lost(result: &ReadBack) -> Vec<(u64, u64, LossReport)> {
        let ranges = result.lost_ranges.ranges.iter();
        ranges
            .map(|range| (range.first, range.last, range.told))
            .collect()
    }

    #[test]
    fn complete_batch_has_no_findings() {
        let result = read(&history(GapMode::Fail, 10, &[]), 1..=10);
        assert_eq!((result.stored, result.lost), (10, 0));
        assert!(result.findings.is_empty());
    }

    #[test]
    fn only_acked_loss_is_a_violation() {
        let result = read(&history(GapMode::Fail, 7, &[]), 1..=7);
        assert_eq!((result.stored, result.lost), (7, 3));
        assert!(result.findings.is_empty());
        let result = read(&history(GapMode::Fail, 8, &[]), (1..=4).chain(6..=7));
        assert_eq!((result.stored, result.lost), (6, 4));
        let found: Vec<_> = descriptions(&result).iter().map(|(at, _)| *at).collect();
        assert_eq!(found, [5, 8]);
        let events = [
            (5, 5, LossReport::Acknowledged),
            (8, 8, LossReport::Acknowledged),
            (9, 10, LossReport::Nothing),
        ];
        assert_eq!(lost(&result), events);
        assert_eq!(result.acknowledged_lost, 2);
        let only: [LostRange; 1] = read(&history(GapMode::Fail, 0, &[]), [])
            .lost_ranges
            .ranges
            .try_into()
            .unwrap();
        assert_eq!((only[0].publisher, only[0].batch), (0, 0));
        assert_eq!(only[0].messages(), 10);
    }

    /// Rejected messages also advance the window, so it may end beyond the last ack.
    #[test]
    fn only_pub_ack_confirms_batch_end() {
        let found = |outcome| {
            let ended = Event::BatchEnded {
                batch: BatchNumber(0),
                outcome,
                code: 0,
                acknowledged: BatchSequence(8),
            };
            let result = read(&history(GapMode::Ok, 7, &[ended]), 1..=7);
            result.acknowledged_lost
        };
        assert_eq!(found(Outcome::TimedOut), 0);
        assert_eq!(found(Outcome::Committed), 1);
    }

    #[test]
    fn counts_unacked_stored_messages() {
        let unacknowledged = |acked, stored: &[u32]| {
            let result = read(&history(GapMode::Fail, acked, &[]), stored.iter().copied());
            result.unacknowledged_stored
        };
        assert_eq!(unacknowledged(10, &[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]), 0);
        assert_eq!(unacknowledged(7, &[1, 2, 3, 4, 5, 6, 7, 8, 10]), 2);
        assert_eq!(unacknowledged(7, &[1, 2, 3, 9]), 1);
        assert_eq!(unacknowledged(0, &[1, 2]), 2);
    }

    /// A gap without a range, as `jetstream-extra` reports it.
    #[test]
    fn unspecified_gaps_are_checked_by_count() {
        let unnamed = Event::GapSeen {
            batch: BatchNumber(0),
            expected: BatchSequence(0),
            received: BatchSequence(0),
        };
        let loss_rules = LossRules {
            groups: vec![Group {
                name: "extra".to_owned(),
                end: 1,
                repeated: Vec::new(),
            }],
            ..LossRules::default()
        };
        let result = |gaps: &[Event], stored: &[u32]| {
            let history = history(GapMode::Ok, 10, gaps);
            read_from(&history, stored.iter().copied(), &loss_rules, 0)
        };
        let one = result(&[unnamed], &[1, 2, 3, 4, 8, 9, 10]);
        assert_eq!((one.findings.len(), one.acknowledged_lost), (0, 0));
        assert_eq!(lost(&one), [(5, 7, LossReport::Unclear)]);
        assert!(one.notes[0].starts_with("extra: acks cover 3 messages"));
        let two = result(&[unnamed], &[1, 2, 4, 8, 9, 10]);
        assert_eq!((two.findings.len(), two.acknowledged_lost), (1, 1));
        let reported_twice = result(&[unnamed; 2], &[1, 2, 4, 8, 9, 10]);
        assert_eq!(reported_twice.findings, []);
    }

    #[test]
    fn possible_duplicates_are_exempt() {
        let loss_rules = LossRules {
            groups: vec![Group {
                name: "ids".to_owned(),
                end: 1,
                repeated: vec![(3, 5)],
            }],
            ..LossRules::default()
        };
        let history = history(GapMode::Fail, 10, &[]);
        let result = |stored: &[u32]| read_from(&history, stored.iter().copied(), &loss_rules, 0);
        let duplicates = result(&[1, 2, 3, 6, 7, 8, 9, 10]);
        assert_eq!(duplicates.findings, []);
        assert!(duplicates.notes[0].contains("dropped as duplicates"));
        let another = result(&[1, 2, 3, 6, 8, 9, 10]);
        assert_eq!(descriptions(&another)[0].0, 7);
    }

    #[test]
    fn evicting_stream_is_checked_by_count_and_order() {
        let history = history(GapMode::Fail, 10, &[]);
        let found = |drops, stored: &[u32], dropped| {
            let loss_rules = LossRules {
                drops,
                ..LossRules::default()
            };
            let result = read_from(&history, stored.iter().copied(), &loss_rules, dropped);
            let findings: Vec<_> = descriptions(&result).iter().map(|(at, _)| *at).collect();
            (result.stored, result.acknowledged_lost, findings)
        };
        let oldest = |stored, dropped| found(Eviction::Oldest, stored, dropped);
        assert_eq!(oldest(&[5, 6, 7, 8, 9, 10], 4), (10, 0, vec![]));
        assert_eq!(oldest(&[5, 6, 7, 8, 9, 10], 3), (9, 1, vec![0]));
        // Newer than a message that is still stored.
        assert_eq!(oldest(&[5, 6, 8, 9], 4), (8, 2, vec![7, 10]));
        // Nothing was evicted.
        assert_eq!(oldest(&[5, 6, 7, 8, 9, 10], 0), (6, 4, vec![1]));
        assert_eq!(found(Eviction::Any, &[1, 5, 8], 7), (10, 0, vec![]));
        assert_eq!(found(Eviction::Any, &[1, 5, 8], 5), (8, 2, vec![0]));
    }

    /// As after an interrupt, when the probes did not finish in time.
    #[test]
    fn unfinished_probes_make_loss_unknown() {
        let history = history(GapMode::Fail, 5, &[]);
        let finish = |drops, probed| {
            let loss_rules = LossRules {
                drops,
                ..LossRules::default()
            };
            let mut reader = Reader::default();
            for sequence in 1..=8 {
                let identity = Identity {
                    publisher: 0,
                    batch: 0,
                    sequence,
                };
                reader.identified(identity, &history);
            }
            let result = reader.finish(&history, &loss_rules, 12, probed);
            (result.evicted, result.lost, result.loss_is_known)
        };
        assert_eq!(finish(Eviction::Nothing, Some(4)), (0, 2, true));
        assert_eq!(finish(Eviction::Nothing, None), (4, 2, true));
        assert_eq!(finish(Eviction::Any, Some(4)), (0, 2, true));
        assert_eq!(finish(Eviction::Any, None), (4, 0, false));
    }

    /// Messages 1 to 7 and 9 each have a PubAck; that of 7 is reported after that of 9.
    #[test]
    fn checks_each_individually_acked_message() {
        let acked = |sequence| Event::MessageAckSeen {
            batch: BatchNumber(0),
            duplicate: false,
            sequence: BatchSequence(sequence),
            stream_sequence: StreamSequence(sequence),
        };
        let events: Vec<_> = [1, 2, 3, 4, 5, 6, 9, 7].map(acked).into();
        let found = |stored: &[u32]| {
            let history = history(GapMode::Ok, 0, &events);
            let result = read(&history, stored.iter().copied());
            descriptions(&result)
                .iter()
                .map(|(at, _)| *at)
                .collect::<Vec<_>>()
        };
        assert_eq!(found(&[1, 2, 3, 4, 5, 6, 7, 9]), [0; 0]);
        assert_eq!(found(&[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]), [0; 0]);
        assert_eq!(found(&[1, 2, 3, 5, 6, 7, 10]), [4, 9]);
        assert_eq!(found(&[1, 2, 3, 4, 5, 6]), [7, 9]);
    }

    #[test]
    fn gap_mode_ok_requires_gap_reports() {
        let gap = Event::GapSeen {
            batch: BatchNumber(0),
            expected: BatchSequence(4),
            received: BatchSequence(6),
        };
        let stored = || (1..=3).chain(6..=10);
        let reported = read(&history(GapMode::Ok, 10, &[gap]), stored());
        assert_eq!((reported.lost, reported.findings.len()), (2, 0));
        let unreported = read(&history(GapMode::Ok, 10, &[]), stored());
        assert_eq!(descriptions(&unreported)[0].0, 4);
    }

    #[test]
    fn reported_gaps_must_be_missing() {
        let gap = |expected, received| Event::GapSeen {
            batch: BatchNumber(0),
            expected: BatchSequence(expected),
            received: BatchSequence(received),
        };
        let events = [gap(2, 3), gap(4, 8)];
        let found = |stored: &[u32]| {
            let history = history(GapMode::Ok, 0, &events);
            let result = read(&history, stored.iter().copied());
            descriptions(&result)
                .iter()
                .map(|(at, _)| *at)
                .collect::<Vec<_>>()
        };
        assert_eq!(found(&[1, 3, 8, 9]), [0; 0]);
        assert_eq!(found(&[1, 3]), [0; 0]);
        assert_eq!(found(&[1, 2, 3]), [2]);
        assert_eq!(found(&[1, 3, 6, 8]), [6]);
        assert_eq!(found(&[1, 3, 4, 8]), [4]);
    }

    /// After a leader is frozen or partitioned, false gaps are counted but are not violations. Earlier
    /// ones are.
    #[test]
    fn deposed_leader_may_report_false_gaps() {
        let gap = |expected, received| Event::GapSeen {
            batch: BatchNumber(0),
            expected: BatchSequence(expected),
            received: BatchSequence(received),
        };
        let events = |before: &[Event], after: Event| {
            let mut history = history(GapMode::Ok, 10, before);
            history.leader_may_be_deposed();
            history.see(Time::ZERO, &after);
            let result = read(&history, 1..=10);
            let found: Vec<_> = descriptions(&result).iter().map(|(at, _)| *at).collect();
            (result.false_gaps, found)
        };
        assert_eq!(events(&[], gap(4, 6)), (1, vec![]));
        assert_eq!(events(&[gap(4, 6)], gap(11, 12)), (0, vec![4]));
        assert_eq!(events(&[gap(2, 3)], gap(4, 6)), (1, vec![2]));
    }

    /// As in a server restart, where the gap report is sent during shutdown.
    #[test]
    fn gap_report_may_be_lost_on_disconnect() {
        let losses = Losses::default();
        let mut history = History::default();
        history.count_losses(vec![losses.clone()]);
        let batch = BatchNumber(0);
        history.see(
            Time::ZERO,
            &Event::BatchStarted {
                publisher: PublisherId(0),
                batch,
                flow: 10,
                outstanding_acks: 2,
                gap: GapMode::Ok,
            },
        );
        let publish = |history: &mut History, sequence| {
            let published = Event::Published {
                batch,
                operation: Operation::Append,
                bytes: 16,
                sequence: BatchSequence(sequence),
                intended: Time::ZERO,
            };
            history.see(Time::ZERO, &published);
        };
        let ack = |history: &mut History, sequence| {
            let ack = Event::AckSeen {
                batch,
                flow: 10,
                sequence: BatchSequence(sequence),
            };
            history.see(Time::ZERO, &ack);
        };
        publish(&mut history, 30);
        ack(&mut history, 10);
        losses.add();
        // Read just as the connection closed, or repeated in reply to a ping.
        ack(&mut history, 10);
        publish(&mut history, 35);
        ack(&mut history, 20);
        publish(&mut history, 40);
        ack(&mut history, 40);
        let lost = |first, last| {
            let result = read(
                &history,
                (1..=40).filter(|one| !(first..=last).contains(one)),
            );
            let found: Vec<_> = descriptions(&result).iter().map(|(at, _)| *at).collect();
            (result.unheard_gaps, found)
        };
        assert_eq!(lost(11, 30), (1, vec![]), "sent and not acked");
        assert_eq!(lost(10, 12), (1, vec![10]), "the first was acked before");
        let last = lost(30, 31);
        assert_eq!(last, (1, vec![31]), "the last was sent on the next one");
    }

    #[test]
    fn distinguishes_duplicates_from_reordering() {
        let late = read(&history(GapMode::Fail, 0, &[]), [1, 2, 5, 3, 4, 6]);
        assert_eq!((late.out_of_order, late.duplicates, late.stored), (2, 0, 6));
        let twice = read(&history(GapMode::Fail, 0, &[]), [1, 2, 3, 2, 2]);
        assert_eq!(
            (twice.out_of_order, twice.duplicates, twice.stored),
            (0, 2, 3)
        );
        assert_eq!(descriptions(&twice), [(2, "stored twice (first of 2)")]);
    }

    #[test]
    fn detects_unpublished_messages() {
        let result = read(&history(GapMode::Fail, 0, &[]), 1..=12);
        assert_eq!(descriptions(&result)[0].0, 12);
        let result = read(&history(GapMode::Fail, 12, &[]), 1..=10);
        assert_eq!(descriptions(&result)[0].0, 12);
    }

    #[test]
    fn unknown_messages_are_foreign() {
        let history = history(GapMode::Fail, 0, &[]);
        let mut reader = Reader::default();
        let foreign = Identity {
            publisher: 0,
            batch: 1,
            sequence: 1,
        };
        assert_eq!(reader.identified(foreign, &history), None);
        let result = reader.finish(&history, &LossRules::default(), 1, Some(0));
        assert_eq!((result.foreign, result.stored, result.lost), (1, 0, 10));
    }

    /// Ten published messages that are too short to identify.
    #[test]
    fn short_messages_are_checked_by_count() {
        let found = |acked, more: &[Event], found| {
            let history = history(GapMode::Ok, acked, more);
            let loss_rules = LossRules {
                buckets: BTreeMap::from([(0, 7)]),
                ..LossRules::default()
            };
            let mut reader = Reader::default();
            (0..found).for_each(|_| reader.short(7));
            reader.finish(&history, &loss_rules, found, Some(0))
        };
        let counts = |result: &ReadBack| (result.stored, result.lost, result.foreign);
        let more = found(10, &[], 11);
        assert_eq!(counts(&more), (10, 0, 1));
        assert_eq!((more.duplicates, more.only_counted), (0, 11));
        let tail = found(7, &[], 8);
        assert_eq!((counts(&tail), tail.findings.len()), ((8, 2, 0), 0));
        assert_eq!(tail.unacknowledged_stored, 1);
        let acked = found(9, &[], 7);
        assert_eq!((counts(&acked), acked.acknowledged_lost), ((7, 3, 0), 2));
        assert_eq!(acked.findings[0].publisher, Some(PublisherId(0)));
        let gap = Event::GapSeen {
            batch: BatchNumber(0),
            expected: BatchSequence(4),
            received: BatchSequence(6),
        };
        assert_eq!(found(9, &[gap], 7).findings, []);
    }
}
