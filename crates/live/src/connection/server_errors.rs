//! Collects the `-ERR` messages of all connections of a run.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tokio::sync::broadcast::{self, error::RecvError};

use crate::error::{LiveError, advice, clean};

/// Distinct messages to keep. Beyond that, messages are grouped by the text before their subject, up to
/// as many groups.
const MAX_DISTINCT: usize = 8;

pub(super) struct ServerErrors {
    counts: Mutex<BTreeMap<String, u64>>,
    received: broadcast::Sender<String>,
}

impl Default for ServerErrors {
    fn default() -> Self {
        Self {
            counts: Mutex::default(),
            received: broadcast::Sender::new(256),
        }
    }
}

impl ServerErrors {
    pub(super) fn record(&self, text: &str) {
        let text = text.trim_start_matches("nats: ").trim_matches('\'');
        let mut counts = self.counts();
        let mut key = clean(text);
        if counts.len() >= MAX_DISTINCT
            && !counts.contains_key(&key)
            && let Some((kind, _)) = key.split_once('"')
        {
            key = format!("{kind}other subjects");
        }
        if counts.len() >= 2 * MAX_DISTINCT && !counts.contains_key(&key) {
            key = "other errors".to_owned();
        }
        *counts.entry(key).or_default() += 1;
        // This fails only if no request is waiting.
        let _ = self.received.send(text.to_owned());
    }

    /// Discards the denial of a request that the run does not need.
    pub(super) fn forget_denial(&self, subject: &str) {
        self.counts().remove(&publish_denial(subject));
    }

    /// One note per distinct message.
    pub(super) fn notes(&self) -> Vec<String> {
        let note = |(text, count): (&String, &u64)| {
            let times = if *count > 1 {
                format!(" ({count} times)")
            } else {
                String::new()
            };
            format!(
                "a server reported: {text}{times}{}",
                advice(text).unwrap_or_default()
            )
        };
        self.counts().iter().map(note).collect()
    }

    /// Completes when, after this call, a server denies publishing to `subject` or subscribing to an inbox.
    pub(super) fn denial(&self, subject: &str) -> impl Future<Output = LiveError> + use<> {
        let (mut received, denial) = (self.received.subscribe(), publish_denial(subject));
        async move {
            loop {
                match received.recv().await {
                    Ok(text) if text == denial || text.contains("Violation for Subscription") => {
                        return LiveError::permission(&text);
                    }
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return std::future::pending().await,
                }
            }
        }
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<String, u64>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The server's `-ERR` for a denied subject.
pub(super) fn publish_denial(subject: &str) -> String {
    format!("Permissions Violation for Publish to {subject:?}")
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_flood_of_denials_does_not_hide_another_error() {
        let errors = ServerErrors::default();
        for subject in 0..1_000 {
            errors.record(&publish_denial(&subject.to_string()));
        }
        errors.record("'Stale Connection'");
        let notes = errors.notes();
        assert_eq!(notes.len(), MAX_DISTINCT + 2);
        assert!(notes[MAX_DISTINCT].contains("other subjects (992 times)"));
        assert_eq!(
            notes[MAX_DISTINCT + 1],
            "a server reported: Stale Connection"
        );
    }

    #[test]
    fn a_denial_fails_only_requests_to_its_subject() {
        let errors = ServerErrors::default();
        let (denied, other) = (errors.denial("a.b"), errors.denial("a"));
        errors.record(&publish_denial("a.b"));
        assert!(denied.now_or_never().is_some());
        assert!(other.now_or_never().is_none());
    }
}
