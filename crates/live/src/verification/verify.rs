//! Verifies the stream's contents against the publishers' history.
//!
//! Payloads of at least 16 bytes identify their message, so loss, duplication and reordering are
//! detected exactly. Shorter ones are counted by subject. Memory grows with the number of batches and
//! holes, not messages.

use crate::verification::history::{BatchHistory, append};
use crate::verification::missing::Missing;
use tidegate_model::event::{BatchNumber, Outcome, PublisherId};
use tidegate_model::nats::BatchSequence;
use tidegate_observe::measure::{InsertOutcome, LostRanges, Ranges, Sequences};
use tidegate_scenario::Warning;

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
    /// Messages stored after a later message of the same publisher.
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

/// A [`ReadBack`], and what it could not establish.
#[derive(Debug)]
pub(crate) struct Verification {
    pub(crate) read_back: ReadBack,
    /// Missing messages that are assumed to have expired, because as many sequences did.
    pub(super) expired: u64,
    pub(crate) warnings: Vec<Warning>,
}

impl Verification {
    pub(super) fn warn(&mut self, code: &str, message: String) {
        self.warnings.push(Warning::new(code, message));
    }
}

/// The messages found for one batch.
#[derive(Debug, Default)]
pub(super) struct Seen {
    found: Sequences,
    distinct: u64,
    duplicates: u64,
    first_duplicate: u64,
    out_of_order: u64,
    /// Those messages as inclusive ranges, in the order of the stream.
    late: Vec<Range>,
    /// The inclusive ranges that were stored in order within the batch, but after a message of a later batch.
    overtaken: Vec<Range>,
    /// The messages found in other streams than their publisher's, and their number including copies.
    strays: Sequences,
    stray_copies: u64,
    /// The stream of the highest message, and how many sequences it had skipped before that message.
    highest_at: Option<(usize, u64)>,
    /// The inclusive ranges of the holes across which the stream skipped sequences, in order. The messages of any other
    /// hole were never stored, whatever the stream has removed elsewhere.
    removable: Vec<Range>,
    /// Whether that holds for the messages after the highest, once no more are expected.
    is_tail_removable: Option<bool>,
}

impl Seen {
    /// The number of stored messages, including copies.
    pub(super) const fn messages(&self) -> u64 {
        self.distinct + self.duplicates + self.stray_copies
    }

    /// Whether every message that the publisher may have sent has been found.
    pub(super) fn is_complete(&self, record: &BatchHistory) -> bool {
        self.found.is_whole(record.most_sent())
    }

    /// The number of ranges that it lists, which decides its memory.
    pub(super) fn ranges(&self) -> usize {
        self.found.missing(self.found.highest()).count()
            + self.removable.len()
            + self.late.len()
            + self.overtaken.len()
            + self.strays.missing(self.strays.highest()).count()
    }

    /// Records a message of another stream than its publisher's. It does not make up for a missing one.
    pub(super) fn take_stray(&mut self, sequence: u64) {
        self.strays.take(sequence);
        self.stray_copies += 1;
    }

    /// Records that the message about to be taken follows one of a later batch.
    pub(super) fn note_overtaken(&mut self, sequence: u64) {
        // Any other message is a duplicate, or out of order within its batch already.
        if sequence > self.found.highest() {
            append(&mut self.overtaken, sequence);
        }
    }

    /// Records a message of a stream that has `skipped` this many sequences so far.
    #[inline]
    pub(super) fn take(&mut self, sequence: u64, stream: usize, skipped: u64) {
        let expected = self.found.highest() + 1;
        match self.found.take(sequence) {
            InsertOutcome::First => {
                let skipped_before = self.highest_at.map_or(0, |(_, skipped)| skipped);
                if sequence > expected && skipped != skipped_before {
                    self.removable.push((expected, sequence - 1));
                }
                self.highest_at = Some((stream, skipped));
                self.distinct += 1;
            }
            InsertOutcome::Late => {
                append(&mut self.late, sequence);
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

    /// Stops later removals from excusing the batch's last messages. `skipped` counts the sequences of each stream.
    pub(super) fn close(&mut self, skipped: &[u64]) {
        self.is_tail_removable = Some(self.is_removable(self.found.highest() + 1, skipped));
    }

    /// Whether the stream skipped sequences where this missing message belongs.
    fn is_removable(&self, sequence: u64, skipped: &[u64]) -> bool {
        if sequence <= self.found.highest() {
            let next = self.removable.partition_point(|(_, last)| *last < sequence);
            let hole = self.removable.get(next);
            return hole.is_some_and(|(first, _)| *first <= sequence);
        }
        self.is_tail_removable
            .unwrap_or_else(|| match self.highest_at {
                Some((stream, before)) => skipped[stream] != before,
                None => skipped.iter().any(|sequences| *sequences > 0),
            })
    }

    /// Adds the counts that need no history of the batch.
    fn count(&self, result: &mut ReadBack) {
        let missing = self.found.missing(self.strays.highest());
        let only_elsewhere: u64 = missing
            .map(|(first, last)| self.strays.count(first, last))
            .sum();
        result.duplicates += self.stray_copies.saturating_sub(only_elsewhere);
        result.stored += self.distinct;
        result.duplicates += self.duplicates;
        result.out_of_order += self.out_of_order;
    }

    /// Counts a batch that cannot be judged yet. Unless the number `sent` is known, only holes are missing.
    pub(super) fn count_so_far(
        &self,
        sent: Option<u64>,
        skipped: &[u64],
        missing: &mut Missing<'_>,
        result: &mut ReadBack,
    ) {
        self.count(result);
        for (first, last) in self
            .found
            .missing(sent.unwrap_or_else(|| self.found.highest()))
        {
            missing.count(last - first + 1, self.is_removable(first, skipped), result);
        }
    }

    /// Compares the messages with what the batch's publisher sent and heard.
    pub(super) fn judge(
        &self,
        batch: BatchNumber,
        record: &BatchHistory,
        skipped: &[u64],
        missing: &mut Missing<'_>,
        result: &mut ReadBack,
    ) {
        self.count(result);
        let is_removable = |sequence| self.is_removable(sequence, skipped);
        missing.check_batch(batch, record, &self.found, is_removable, result);
        let may_repeat = !missing.rules().repeated(record.publisher).is_empty();
        self.compare(batch, record, may_repeat, result);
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
        let overtaken = self
            .overtaken
            .iter()
            .flat_map(|(first, last)| *first..=*last);
        let mut overtaken = overtaken.filter(|sequence| record.precedes_next_batch(*sequence));
        let first_overtaken = overtaken.next();
        let overtaken = u64::from(first_overtaken.is_some()) + overtaken.count() as u64;
        result.out_of_order += overtaken;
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
        let retried: Ranges = record.retried.iter().copied().collect();
        let late = self.late.iter().flat_map(|(first, last)| *first..=*last);
        let mut late = late.filter(|sequence| !retried.contains(*sequence));
        if let Some(first) = late.next() {
            let count = 1 + late.count();
            find(first, format!("stored out of order (first of {count})"));
        }
        if let Some(first) = first_overtaken {
            find(
                first,
                format!(
                    "stored out of order, after a message of a later batch (first of {overtaken})"
                ),
            );
        }
        if self.stray_copies > 0 {
            let (count, first) = (self.stray_copies, self.strays.lowest());
            find(
                first,
                format!("stored in another stream than it was published to (first of {count})"),
            );
        }
    }
}

type Range = (u64, u64);

impl BatchHistory {
    /// An upper bound on the messages sent. A failed commit may or may not have been sent.
    pub(crate) fn most_sent(&self) -> u64 {
        self.published.0 + u64::from(self.outcome != Some(Outcome::Committed))
    }

    /// Whether a message must be stored before those of the publisher's next batch. One that the publisher gave up on
    /// may still be in flight, for example on a connection that it has replaced.
    fn precedes_next_batch(&self, sequence: u64) -> bool {
        match &self.acked_singly {
            Some(acked) => acked.count(sequence, sequence) > 0,
            None => self.outcome == Some(Outcome::Committed) || sequence <= self.acknowledged.0,
        }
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
    use crate::verification::history::{History, Losses};
    use crate::verification::ledger::Ledger;
    use crate::verification::missing::{Group, LossRules};
    use std::collections::BTreeMap;
    use tidegate_core::machine::Time;
    use tidegate_driver::load::Identity;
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
        read_from(history, sequences, &LossRules::default())
    }

    /// Stands for a stream sequence whose message has been removed.
    const GONE: u32 = 0;

    fn ledger<'a>(
        history: &History,
        sequences: impl IntoIterator<Item = u32>,
        loss_rules: &'a LossRules,
    ) -> Ledger<'a> {
        let mut ledger = Ledger::new(loss_rules, 1);
        ledger.add(history.batches()[0].clone(), BatchNumber(0), Time::ZERO);
        for sequence in sequences {
            let identity = Identity {
                publisher: 0,
                batch: 0,
                sequence,
            };
            if sequence == GONE {
                ledger.skip(0, 1);
            } else {
                ledger.take(0, identity);
            }
        }
        ledger
    }

    fn read_from(
        history: &History,
        sequences: impl IntoIterator<Item = u32>,
        loss_rules: &LossRules,
    ) -> ReadBack {
        let ledger = ledger(history, sequences, loss_rules);
        ledger.finish(Some(0), false).read_back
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
    fn only_retried_messages_may_be_out_of_order() {
        let retry = Event::Dropped {
            batch: BatchNumber(0),
            cause: tidegate_model::event::DropCause::NoResponders,
            operation: Some(Operation::Append),
            sequence: BatchSequence(2),
        };
        let history = history(GapMode::Ok, 10, &[retry]);
        let retried = read(&history, [1, 3, 4, 2, 5, 6, 7, 8, 9, 10]);
        assert_eq!((retried.out_of_order, descriptions(&retried)), (1, vec![]));
        let other = read(&history, [1, 4, 2, 3, 5, 6, 7, 8, 9, 10]);
        let finding = (3, "stored out of order (first of 1)");
        assert_eq!(descriptions(&other), [finding]);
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
            read_from(&history, stored.iter().copied(), &loss_rules)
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
        let result = |stored: &[u32]| read_from(&history, stored.iter().copied(), &loss_rules);
        let duplicates = result(&[1, 2, 3, 6, 7, 8, 9, 10]);
        assert_eq!(duplicates.findings, []);
        assert!(duplicates.notes[0].contains("dropped as duplicates"));
        let another = result(&[1, 2, 3, 6, 8, 9, 10]);
        assert_eq!(descriptions(&another)[0].0, 7);
    }

    #[test]
    fn evicting_stream_is_checked_by_count_and_order() {
        let history = history(GapMode::Fail, 10, &[]);
        let found = |stream: &[u32]| {
            let result = read(&history, stream.iter().copied());
            let findings: Vec<_> = descriptions(&result).iter().map(|(at, _)| *at).collect();
            (result.stored, result.acknowledged_lost, findings)
        };
        let oldest = |stored: &[u32], gone| found(&[&vec![GONE; gone], stored].concat());
        assert_eq!(oldest(&[5, 6, 7, 8, 9, 10], 4), (10, 0, vec![]));
        assert_eq!(oldest(&[5, 6, 7, 8, 9, 10], 3), (9, 1, vec![0]));
        // Newer than a message that is still stored.
        assert_eq!(oldest(&[5, 6, 8, 9], 4), (8, 2, vec![7, 10]));
        // Nothing was evicted.
        assert_eq!(oldest(&[5, 6, 7, 8, 9, 10], 0), (6, 4, vec![1]));
        let all = [1, GONE, GONE, GONE, 5, GONE, GONE, 8, GONE, GONE];
        assert_eq!(found(&all), (10, 0, vec![]));
        let too_few = [1, GONE, GONE, 5, GONE, GONE, 8, GONE];
        assert_eq!(found(&too_few), (8, 2, vec![0]));
        // Removals elsewhere in the stream do not excuse the hole between 5 and 8.
        let elsewhere = [1, GONE, GONE, GONE, GONE, GONE, 5, 8, 9, 10];
        assert_eq!(found(&elsewhere), (8, 2, vec![6]));
    }

    /// As after an interrupt, when the probes did not finish in time.
    #[test]
    fn unfinished_probes_make_loss_unknown() {
        let history = history(GapMode::Fail, 5, &[]);
        let finish = |purged, probed| {
            let loss_rules = LossRules::default();
            let mut ledger = ledger(&history, (1..=8).chain([GONE; 4]), &loss_rules);
            ledger.mark_purged(purged);
            let result = ledger.finish(probed, false).read_back;
            (result.evicted, result.lost, result.loss_is_known)
        };
        assert_eq!(finish(4, Some(4)), (0, 2, true));
        assert_eq!(finish(4, None), (4, 2, true));
        assert_eq!(finish(0, Some(4)), (0, 2, true));
        assert_eq!(finish(0, None), (4, 0, false));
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
        let loss_rules = LossRules::default();
        let mut ledger = ledger(&history, [], &loss_rules);
        let foreign = Identity {
            publisher: 0,
            batch: 1,
            sequence: 1,
        };
        assert_eq!(ledger.take(0, foreign), None);
        let result = ledger.finish(Some(0), false).read_back;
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
            let mut ledger = ledger(&history, [], &loss_rules);
            (0..found).for_each(|_| ledger.take_short(7));
            ledger.finish(Some(0), false).read_back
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
