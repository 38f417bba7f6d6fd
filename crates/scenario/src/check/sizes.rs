//! Checks message sizes against the server's `max_payload`.
//!
//! `shape` has already checked payload ranges.

use crate::error::Problem;
use crate::path::KeyPath;
use crate::{Moments, PayloadSize, Publishers};
use tidegate_core::units::Bytes;
use tidegate_model::nats::MAX_PAYLOAD_BYTES;
use tidegate_model::nats::header::{Headers, MESSAGE_ID};

/// Maximum message ID length: 16 hexadecimal digits for the run, then the publisher, batch and
/// sequence with up to ten digits each.
const MESSAGE_ID_BYTES: usize = 16 + 3 * (1 + 10);

/// The highest `max_payload` of a nats-server with the default `max_pending`.
pub const MAX_LIVE_PAYLOAD: Bytes = Bytes(64 << 20);

/// Checks that every message, including headers, fits a `max_payload` of `max`.
pub(crate) fn check_sizes(group: &Publishers, max: Bytes, path: &KeyPath) -> Result<(), Problem> {
    let (payload, headers) = (group.largest_payload(), group.largest_header_block());
    if payload.0 + headers <= max.0 {
        return Ok(());
    }
    let path = path.key("payload");
    let path = match &group.payload {
        PayloadSize::Fixed(_) => path,
        PayloadSize::Range(_) | PayloadSize::Spread(_) => path.key("max"),
        PayloadSize::Weighted(sizes) => {
            let largest = sizes.iter().position(|one| one.size == payload);
            path.index(largest.unwrap_or(0)).key("size")
        }
    };
    let message = format!(
        "{payload} and {headers} bytes of headers exceed the {max} message size limit (max_payload)"
    );
    Err(Problem::new(path, message))
}

impl Publishers {
    /// The maximum size of a message, including headers.
    pub fn largest_message(&self) -> Bytes {
        Bytes(self.largest_payload().0 + self.largest_header_block())
    }

    /// The maximum payload size. An unbounded distribution is capped to leave room for headers.
    pub fn largest_payload(&self) -> Bytes {
        let max = (MAX_PAYLOAD_BYTES as u64).saturating_sub(self.largest_header_block());
        let replayed = self.moments.as_ref().and_then(Moments::payload_range);
        replayed
            .as_ref()
            .unwrap_or(&self.payload)
            .largest(Bytes(max))
    }

    /// The maximum size of a header block, or 0 without headers.
    fn largest_header_block(&self) -> u64 {
        let own = if self.message_ids {
            Headers::line_bytes(MESSAGE_ID, MESSAGE_ID_BYTES)
        } else {
            0
        };
        match own + self.largest_lines() {
            0 => 0,
            lines => (Headers::EMPTY_BYTES + lines) as u64,
        }
    }

    /// The maximum bytes that header rules add to one message, found by sweeping over their ranges.
    fn largest_lines(&self) -> usize {
        let mut steps = Vec::with_capacity(2 * self.headers.len());
        for rule in &self.headers {
            let bytes = Headers::line_bytes(&rule.name, rule.sent_value().len());
            steps.push((u64::from(rule.from), true, bytes));
            steps.push((u64::from(rule.to) + 1, false, bytes));
        }
        steps.sort_unstable();
        let (mut now, mut max) = (0, 0);
        for (_, begins, bytes) in steps {
            now = if begins { now + bytes } else { now - bytes };
            max = max.max(now);
        }
        max
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::HeaderRule;

    fn rule(from: u32, to: u32, value: usize) -> HeaderRule {
        HeaderRule {
            from,
            to,
            name: "A".to_owned(),
            value: "x".repeat(value),
        }
    }

    fn group(payload: u64, headers: Vec<HeaderRule>) -> Publishers {
        Publishers {
            payload: PayloadSize::Fixed(Bytes(payload)),
            headers,
            ..Publishers::default()
        }
    }

    #[test]
    fn only_headers_on_the_same_message_add_up() {
        let bytes = |headers| group(0, headers).largest_message().0;
        assert_eq!(bytes(vec![]), 0);
        // `NATS/1.0` CRLF, `A: ` and the value CRLF, CRLF.
        assert_eq!(bytes(vec![rule(1, 9, 100)]), 12 + 105);
        let apart = vec![rule(1, 4, 100), rule(5, 9, 10), rule(10, 10, 50)];
        assert_eq!(bytes(apart), 12 + 105);
        let together = vec![rule(1, 5, 100), rule(5, 9, 10), rule(9, 12, 200)];
        assert_eq!(bytes(together), 12 + 15 + 205);
    }

    #[test]
    fn enforces_max_payload() {
        let max = MAX_PAYLOAD_BYTES as u64;
        let refused = |group: &Publishers| {
            let problem = check_sizes(group, Bytes(max), &KeyPath::root()).err();
            problem.map(|problem| problem.path.to_string())
        };
        assert_eq!(refused(&group(max, vec![])), None);
        assert_eq!(refused(&group(max - 18, vec![rule(1, 1, 1)])), None);
        let large = group(max - 17, vec![rule(1, 1, 1)]);
        assert_eq!(refused(&large).unwrap(), "payload");
        let with_ids = Publishers {
            message_ids: true,
            ..group(max, vec![])
        };
        assert_eq!(refused(&with_ids).unwrap(), "payload");
    }
}
