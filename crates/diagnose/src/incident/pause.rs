//! Detects pauses, which a server cannot log.
//!
//! A paused server leaves a silence in its log, but so does an idle one. The evidence is what follows: frames that the
//! client must have sent over time arrive at once, and overdue timers fire. In a cluster, Raft's heartbeats stop too.

use tidegate_core::machine::Time;
use tidegate_report::duration;

use super::{Mark, Suspicion, cause};
use crate::verdict::Confidence;

/// The shortest gap in a batch that may be a pause.
const MIN_GAP: Time = Time::from_secs(1);
/// Frames that were waiting in a socket are read within this time.
const BURST: Time = Time::from_millis(100);
/// Raft sends a heartbeat every second, and the server's first PING is due within 2.4 s of a connection.
const LONG_SILENCE: Time = Time::from_millis(2_500);
/// A burst this many times faster than the earlier messages was not sent at that pace.
const SPEED_UP: u64 = 10;
const MAX_SILENCES: usize = 100_000;

/// A period in which one log has no line.
#[derive(Clone, Copy, Debug)]
struct Silence {
    since: Time,
    end: Mark,
    has_heartbeats: bool,
    /// A timer or a second connection resumed at its end.
    has_woken: bool,
}

impl Silence {
    fn length(&self) -> Time {
        self.end.at.map_or(Time::ZERO, |at| at.since(self.since))
    }
}

/// Sorted by their ends.
#[derive(Default)]
pub(crate) struct Silences(Vec<Silence>);

impl Silences {
    pub(crate) fn add(&mut self, since: Time, end: Mark, has_heartbeats: bool, has_woken: bool) {
        if self.0.len() >= MAX_SILENCES {
            self.0.drain(..MAX_SILENCES / 2);
        }
        let index = self.0.partition_point(|other| other.end <= end);
        self.0.insert(
            index,
            Silence {
                since,
                end,
                has_heartbeats,
                has_woken,
            },
        );
    }

    pub(crate) fn wake(&mut self, capture: usize) {
        if let Some(silence) = self
            .0
            .iter_mut()
            .rfind(|silence| silence.end.capture == capture)
        {
            silence.has_woken = true;
        }
    }

    fn ending_after(&self, mark: Mark) -> &[Silence] {
        &self.0[self.0.partition_point(|silence| silence.end.at < mark.at)..]
    }

    /// The first time between `from` and `until` that a server of a cluster missed its heartbeats.
    pub(super) fn in_cluster(&self, from: Mark, until: Mark) -> Option<Suspicion> {
        let silence = self.ending_after(from).iter().find(|silence| {
            silence.has_heartbeats
                && silence.length() >= LONG_SILENCE
                && Some(silence.since) <= until.at
        })?;
        let evidence = format!(
            "A server logged nothing for {}, not even the Raft heartbeats that pass every second.",
            duration(silence.length().as_nanos())
        );
        let mark = Mark {
            at: Some(silence.since),
            ..silence.end
        };
        Some(Suspicion::inferred(
            mark,
            cause::SERVER_PAUSED,
            Confidence::Likely,
            evidence,
        ))
    }

    /// The silence that ended with a burst, and covers most of the gap before it.
    fn before(&self, burst: &Burst) -> Option<&Silence> {
        let earliest = Mark {
            at: burst.start.at.map(|at| at.since(BURST)),
            ..burst.start
        };
        let candidates = self.ending_after(earliest).iter();
        candidates
            .take_while(|silence| silence.end.since(burst.start) <= BURST)
            .find(|silence| {
                silence.end.capture == burst.start.capture
                    && silence.length() + silence.length() >= burst.gap
            })
    }
}

/// Whether a log with heartbeats ended while the others went on until `until`.
pub(super) fn ends_early(end: Option<Time>, until: Mark) -> bool {
    end.zip(until.at)
        .is_some_and(|(end, until)| until.since(end) >= LONG_SILENCE)
}

/// What a server logs about a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Frame {
    Message,
    Ping,
    Ack,
    /// A reply after which a client may leave at once.
    FinalReply,
    Departure,
}

/// The frames right after a gap in a batch.
#[derive(Clone, Copy)]
struct Burst {
    gap: Time,
    start: Mark,
    first: Frame,
    /// The mean time between the messages before the gap.
    pace: Time,
    messages: u64,
    last_message: Mark,
    pings: u64,
    is_answered: bool,
    /// The client left without a reply that would explain it.
    has_left: bool,
}

impl Burst {
    /// The signs that the client sent these frames during the gap, which it did not spend idle.
    fn signs_of_backlog(&self) -> u8 {
        let starts_with_message = self.first == Frame::Message;
        // A client pings only after it has waited, and a server replies at once.
        let has_waited = self.pings >= 2 || (starts_with_message && self.pings > 0);
        if has_waited || matches!(self.first, Frame::Ack | Frame::FinalReply) {
            return 2;
        }
        let taken = self.last_message.since(self.start).as_nanos();
        let usual = self
            .pace
            .as_nanos()
            .saturating_mul(self.messages.saturating_sub(1));
        let is_faster = starts_with_message && self.messages >= 3 && taken * SPEED_UP < usual;
        u8::from(is_faster) + u8::from(starts_with_message && self.has_left)
    }
}

/// Follows the timing of one batch's frames.
#[derive(Default)]
pub(super) struct Rhythm {
    previous: Option<Mark>,
    latest: Option<Burst>,
    /// An earlier burst that was a backlog.
    backlog: Option<Burst>,
}

impl Rhythm {
    pub(super) fn see(&mut self, mark: Mark, frame: Frame, pace: impl FnOnce() -> Time) {
        let gap = mark.since(self.previous.replace(mark).unwrap_or(mark));
        if gap >= MIN_GAP {
            self.backlog = self.backlog();
            self.latest = Some(Burst {
                gap,
                start: mark,
                first: frame,
                pace: pace(),
                messages: 0,
                last_message: mark,
                pings: 0,
                is_answered: false,
                has_left: false,
            });
        }
        let Some(burst) = self
            .latest
            .as_mut()
            .filter(|burst| mark.since(burst.start) <= BURST)
        else {
            return;
        };
        match frame {
            Frame::Message => (burst.messages, burst.last_message) = (burst.messages + 1, mark),
            Frame::Ping => burst.pings += 1,
            Frame::Ack => {}
            Frame::FinalReply => burst.is_answered = true,
            Frame::Departure => burst.has_left = !burst.is_answered,
        }
    }

    /// A new connection starts with whatever the client has buffered.
    pub(super) const fn reconnect(&mut self) {
        self.previous = None;
    }

    fn backlog(&self) -> Option<Burst> {
        self.latest
            .filter(|burst| burst.signs_of_backlog() > 0)
            .or(self.backlog)
    }

    /// The latest pause, unless the batch was still healthy after the burst that ended it.
    pub(super) fn pause(
        &self,
        silences: &Silences,
        healthy: Mark,
        is_clustered: bool,
    ) -> Option<Suspicion> {
        let burst = self
            .backlog()
            .filter(|burst| healthy.since(burst.start) <= BURST);
        let burst = burst
            .or(self.latest)
            .filter(|burst| healthy.since(burst.start) <= BURST)?;
        let (signs, silence) = (burst.signs_of_backlog(), silences.before(&burst));
        let has_woken =
            silence.is_some_and(|silence| silence.has_woken && silence.length() >= LONG_SILENCE);
        let is_reply = matches!(burst.first, Frame::Ack | Frame::FinalReply);
        let gap = duration(burst.gap.as_nanos());
        let sequel = match signs {
            0 if !has_woken => return None,
            0 => "",
            _ if is_reply => " It then sent a reply that was overdue.",
            _ => " Frames that the client had sent meanwhile then arrived in one burst.",
        };
        let mark = Mark {
            at: burst.start.at.map(|at| at.since(burst.gap)),
            ..burst.start
        };
        if silence.is_none() {
            // A late reply of a running server is a slow disk or quorum, which the frames explain better.
            let evidence = format!(
                "Nothing of the batch arrived for {gap}, while the server went on logging.{sequel}"
            );
            return (!is_reply).then(|| {
                Suspicion::inferred(mark, cause::LINK_STALLED, Confidence::Possible, evidence)
            });
        }
        let (confidence, reason) = if has_woken && signs > 0 && !is_clustered {
            (
                Confidence::Likely,
                "Its timers or other connections resumed at the same time.",
            )
        } else {
            (
                Confidence::Possible,
                "A stalled link to an otherwise idle server looks the same.",
            )
        };
        let evidence = format!("The server logged nothing for {gap}.{sequel} {reason}");
        Some(Suspicion::inferred(
            mark,
            cause::SERVER_PAUSED,
            confidence,
            evidence,
        ))
    }
}
