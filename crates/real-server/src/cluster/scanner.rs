//! Finds the frames of fast batches, and changes of interest, in the traffic between servers.

use xxhash_rust::xxh3::xxh3_64;

use tidegate_model::nats::reply::{self, Parsed};
use tidegate_model::nats::{BatchSequence, Operation};

/// Identifies a frame of a fast batch by its reply subject. A duplicate or a repeated ping has the same key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FrameKey {
    /// A hash of the batch ID that the servers see.
    pub(crate) batch: u64,
    pub(crate) sequence: BatchSequence,
    pub(crate) operation: Operation,
}

impl FrameKey {
    /// The key of a fast batch's reply subject.
    pub(crate) fn of(subject: &str) -> Option<Self> {
        let Parsed::Fast(reply) = reply::parse(subject) else {
            return None;
        };
        Some(Self {
            batch: xxh3_64(reply.batch_id.as_bytes()),
            sequence: reply.sequence,
            operation: reply.operation,
        })
    }
}

/// Something of interest on a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Sighting {
    /// A publisher's frame.
    Request(FrameKey),
    /// A reply to one.
    Reply(FrameKey),
    /// The sender has gained its first subscription to this filter, or lost its last.
    Interest { filter: String, is_subscribed: bool },
}

/// Follows one direction of a route. The protocol is lines, of which those of messages end with the size of a body.
#[derive(Default)]
pub(super) struct RouteScanner {
    line: Vec<u8>,
    /// The rest of the current body, with its line end.
    skipping: usize,
}

impl RouteScanner {
    /// The sightings whose lines these bytes complete.
    pub(super) fn scan(&mut self, mut bytes: &[u8]) -> Vec<Sighting> {
        let mut sightings = Vec::new();
        loop {
            let skipped = self.skipping.min(bytes.len());
            (self.skipping, bytes) = (self.skipping - skipped, &bytes[skipped..]);
            let Some(end) = memchr::memchr(b'\n', bytes) else {
                self.line.extend_from_slice(bytes);
                return sightings;
            };
            self.line.extend_from_slice(&bytes[..end]);
            bytes = &bytes[end + 1..];
            let line = std::mem::take(&mut self.line);
            sightings.extend(self.read_line(&String::from_utf8_lossy(&line)));
        }
    }

    /// Routes that are pinned to an account omit it, so the subject is the first or second argument.
    fn read_line(&mut self, line: &str) -> Option<Sighting> {
        let mut words = line.split_ascii_whitespace();
        match words.next()? {
            "RMSG" | "HMSG" | "LMSG" => {
                self.skipping = words.next_back()?.parse::<usize>().ok()?.saturating_add(2);
                let (position, key) = words
                    .enumerate()
                    .find_map(|(position, word)| Some((position, FrameKey::of(word)?)))?;
                // Only the system account is pinned by default, and it carries no batches.
                let is_subject = position <= 1;
                Some(if is_subject {
                    Sighting::Reply(key)
                } else {
                    Sighting::Request(key)
                })
            }
            verb @ ("RS+" | "RS-") => {
                let (_account, filter) = (words.next()?, words.next()?);
                // A queue subscription is never a stream's.
                words.next().is_none().then(|| Sighting::Interest {
                    filter: filter.to_owned(),
                    is_subscribed: verb == "RS+",
                })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::RngExt as _;

    use super::*;
    use tidegate_core::seed::Seed;

    const INBOX: &str = "_INBOX.id.10.ok.3.1.$FI";

    #[test]
    fn sightings_do_not_depend_on_segments() {
        let traffic = format!(
            "PING\r\nRS+ $G a.>\r\nRMSG $G a.b {INBOX} 12\r\nRS- $G a.>\r\n\r\nRMSG $NRG.AE.x 1\r\n\n\r\n\
             HMSG $G {INBOX} 2 2\r\nab\r\nRS+ $G work queue 1\r\nRS- $G a.>\r\n"
        );
        let key = FrameKey::of(INBOX).unwrap();
        let interest = |is_subscribed| Sighting::Interest {
            filter: "a.>".to_owned(),
            is_subscribed,
        };
        let expected = [
            interest(true),
            Sighting::Request(key),
            Sighting::Reply(key),
            interest(false),
        ];
        let mut random = Seed(1).generator("segments", 0);
        for _ in 0..200 {
            let mut scanner = RouteScanner::default();
            let segments = traffic
                .as_bytes()
                .chunks(random.random_range(1..=traffic.len()));
            let sightings: Vec<_> = segments.flat_map(|segment| scanner.scan(segment)).collect();
            assert_eq!(sightings, expected);
        }
    }
}
