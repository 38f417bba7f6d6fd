//! Streams a run in the Chrome trace event format, which Perfetto opens.
//!
//! Each publisher is a process with a track for its batches and waits, a track for the server's replies, and
//! counters. The cluster is a process with tracks for the leader, the probes and each fault. Appends appear
//! only in the counters, which keeps the trace of a long run small enough to load.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};

use serde_json::{Value, json};

use super::labels;
use tidegate_core::machine::Time;
use tidegate_model::event::{BatchNumber, Event, Observer};
use tidegate_model::nats::Operation;
use tidegate_model::raft::RaftEvent;
use tidegate_scenario::Fault;

/// The number of recent batches whose events can be attributed to a publisher.
const MAX_BATCHES: usize = 1 << 20;

/// An observer that writes a Perfetto trace.
pub struct PerfettoWriter<W: Write> {
    out: W,
    written: io::Result<()>,
    faults: Vec<Fault>,
    batches: BTreeMap<BatchNumber, Batch>,
    /// The number of open slices on each track that has been used.
    tracks: BTreeMap<Track, u32>,
    processes: BTreeSet<u32>,
    now: Time,
}

#[derive(Clone, Copy, Default)]
struct Batch {
    publisher: u32,
    /// Distinguishes the concurrent batches of one publisher.
    slot: u32,
    sent: u64,
    acked: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Track {
    Leader,
    Other,
    Fault(u32),
    Replies { publisher: u32 },
    Batches { publisher: u32, slot: u32 },
}

impl Track {
    /// The process, the thread within it, and the thread's name.
    const fn place(self) -> (u32, u32, &'static str) {
        match self {
            Self::Leader => (1, 0, "stream leader"),
            Self::Other => (1, 1, "probes and other events"),
            Self::Fault(index) => (1, index + 2, "fault"),
            Self::Replies { publisher } => (publisher + 2, 0, "server replies"),
            Self::Batches { publisher, slot } => (publisher + 2, slot + 1, "batches"),
        }
    }
}

impl<W: Write> PerfettoWriter<W> {
    /// Starts a trace of a scenario with these faults. `out` should be buffered.
    pub fn with_faults(mut out: W, faults: &[Fault]) -> Self {
        let header = r#"{"displayTimeUnit":"ns","traceEvents":[
{"ph":"M","name":"process_name","pid":1,"tid":0,"ts":0,"args":{"name":"cluster"}}"#;
        Self {
            written: out.write_all(header.as_bytes()),
            out,
            faults: faults.to_vec(),
            batches: BTreeMap::new(),
            tracks: BTreeMap::new(),
            processes: BTreeSet::from([1]),
            now: Time::ZERO,
        }
    }

    /// Closes all slices and returns `out`.
    ///
    /// # Errors
    /// Returns the first write error.
    pub fn finish(mut self) -> io::Result<W> {
        for track in self.tracks.keys().copied().collect::<Vec<_>>() {
            self.close(track, 0);
        }
        self.written?;
        self.out.write_all(b"\n]}\n")?;
        Ok(self.out)
    }

    fn see_batch(&mut self, number: BatchNumber, event: &Event) {
        if let Event::BatchStarted { publisher, .. } = *event {
            let (publisher, mut slot) = (publisher.0, 0);
            while self.depth(Track::Batches { publisher, slot }) > 0 {
                slot += 1;
            }
            if self.batches.len() == MAX_BATCHES {
                self.batches.pop_first();
            }
            self.batches.insert(
                number,
                Batch {
                    publisher,
                    slot,
                    ..Batch::default()
                },
            );
            return self.open(
                Track::Batches { publisher, slot },
                &format!("batch {}", number.0),
            );
        }
        let Some(batch) = self.batches.get_mut(&number) else {
            return;
        };
        match *event {
            Event::Published {
                operation,
                sequence,
                ..
            } if operation.stores() => batch.sent = sequence.0,
            Event::AckSeen { sequence, .. } | Event::MessageAckSeen { sequence, .. } => {
                batch.acked = batch.acked.max(sequence.0);
            }
            Event::BatchEnded { .. } => batch.acked = batch.sent,
            _ => {}
        }
        let Batch {
            publisher,
            slot,
            sent,
            acked,
        } = *batch;
        let (client, server) = (
            Track::Batches { publisher, slot },
            Track::Replies { publisher },
        );
        if matches!(
            event,
            Event::Blocked { .. } | Event::AckSeen { .. } | Event::BatchEnded { .. }
        ) {
            self.write(
                client,
                'C',
                "unacked",
                &json!({"messages": sent.saturating_sub(acked)}),
            );
        }
        match *event {
            Event::Published {
                operation,
                sequence,
                ..
            } if operation != Operation::Append => {
                self.mark(
                    client,
                    &format!("{} {sequence}", labels::operation(operation)),
                );
            }
            Event::Blocked { .. } => self.open(client, "window full"),
            Event::Unblocked { .. } => self.close(client, 1),
            Event::BatchEnded { outcome, code, .. } => {
                self.mark(client, &labels::ending(outcome, code));
                self.close(client, 0);
            }
            Event::AckSent { flow, .. } => {
                self.write(server, 'C', "flow", &json!({"messages": flow}));
            }
            Event::BatchForgotten { idle: true, .. } => self.mark(server, "batch expires"),
            Event::Dropped {
                cause,
                operation,
                sequence,
                ..
            } => {
                let frame = operation.map_or("reply", labels::operation);
                let track = if operation.is_some() { client } else { server };
                self.mark(
                    track,
                    &format!("lost {frame} {sequence}: {}", labels::loss(cause)),
                );
            }
            _ => {}
        }
        if let Some((reply, _)) = labels::reply(event) {
            self.mark(server, &reply);
        }
    }

    fn depth(&self, track: Track) -> u32 {
        self.tracks.get(&track).copied().unwrap_or(0)
    }

    fn open(&mut self, track: Track, name: &str) {
        self.write(track, 'B', name, &json!({}));
        *self.tracks.entry(track).or_default() += 1;
    }

    /// Ends slices until `depth` remain open.
    fn close(&mut self, track: Track, depth: u32) {
        for _ in depth..self.depth(track) {
            self.write(track, 'E', "", &json!({}));
            self.tracks.insert(track, depth);
        }
    }

    fn mark(&mut self, track: Track, name: &str) {
        self.write(track, 'i', name, &json!({}));
    }

    fn write(&mut self, track: Track, phase: char, name: &str, args: &Value) {
        let (pid, thread, title) = track.place();
        if self.processes.insert(pid) {
            self.write(
                track,
                'M',
                "process_name",
                &json!({"name": format!("publisher {}", pid - 2)}),
            );
        }
        if let Entry::Vacant(entry) = self.tracks.entry(track) {
            entry.insert(0);
            self.write(track, 'M', "thread_name", &json!({"name": title}));
        }
        // Perfetto expects thread IDs to be unique across processes.
        let tid = u64::from(pid) * 10_000 + u64::from(thread);
        let (name, ts) = (Value::from(name), self.now.as_nanos() as f64 / 1e3);
        if self.written.is_ok() {
            self.written = write!(
                self.out,
                ",\n{{\"ph\":\"{phase}\",\"name\":{name},\"pid\":{pid},\"tid\":{tid},\"ts\":{ts},\"args\":{args}}}"
            );
        }
    }
}

impl<W: Write> Observer for PerfettoWriter<W> {
    fn see(&mut self, at: Time, event: &Event) {
        self.now = at;
        match (*event, event.batch()) {
            (_, Some(batch)) => self.see_batch(batch, event),
            (Event::Fault { fault, server }, _) => {
                let mut name = labels::fault(&self.faults, fault);
                name.extend(server.map(|server| format!(" server {server}")));
                match self
                    .faults
                    .get(fault as usize)
                    .and_then(|fault| fault.until)
                {
                    Some(_) => self.open(Track::Fault(fault), &name),
                    None => self.mark(Track::Fault(fault), &name),
                }
            }
            (Event::Healed { fault }, _) => self.close(Track::Fault(fault), 0),
            (
                Event::Raft {
                    replica,
                    event: RaftEvent::Led { .. },
                },
                _,
            ) => {
                self.close(Track::Leader, 0);
                self.open(Track::Leader, &format!("server {replica}"));
            }
            (Event::LeaderChanged { leader: None }, _) => self.close(Track::Leader, 0),
            (
                Event::ApiAnswered {
                    operation, latency, ..
                },
                _,
            ) => {
                let name = format!("{} latency", operation.as_str());
                self.write(
                    Track::Other,
                    'C',
                    &name,
                    &json!({"ms": latency.as_secs_f64() * 1e3}),
                );
            }
            (
                Event::ApiUnanswered { .. }
                | Event::ApiDropped { .. }
                | Event::StreamRewound { .. }
                | Event::SlowConsumer { .. },
                _,
            ) => {
                self.mark(Track::Other, &format!("{event:?}"));
            }
            _ => {}
        }
    }
}
