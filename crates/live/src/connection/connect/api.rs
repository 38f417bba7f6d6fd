//! JetStream API requests, retried through elections.

use std::pin::pin;
use std::sync::atomic::Ordering;
use std::time::Duration;

use async_nats::{Request, RequestErrorKind};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::{CALL_TIMEOUT, Connection};
use crate::error::{LiveError, clean};

/// The timeout on a cluster. An election takes 4 to 9 seconds and may need a second round.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(20);
/// The timeout of a request that the run can do without.
const OPTIONAL_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay after a transient error.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// The error from a cluster that knows it has no leader. Until it knows, it drops requests.
const TEMPORARILY_UNAVAILABLE: u64 = 10_008;
/// A new meta leader returns this until it has heard from its peers, for up to `PEERS_KNOWN_AFTER`.
const NO_SUITABLE_PEERS: u64 = 10_005;
const PEERS_KNOWN_AFTER: Duration = Duration::from_secs(3);

/// How long to wait for a response before resending, or `None` if the request is not idempotent.
fn resend_interval(subject: &str) -> Option<Duration> {
    match subject.split('.').collect::<Vec<_>>()[..] {
        ["INFO"]
        | ["STREAM" | "CONSUMER", "INFO" | "NAMES" | "LIST", ..]
        | ["STREAM", "MSG", "GET", _] => Some(Duration::from_secs(1)),
        // These go through Raft, so they may just be slow.
        ["STREAM", "CREATE" | "DELETE", _] | ["CONSUMER", "CREATE" | "DELETE", _, _, ..] => {
            Some(Duration::from_secs(4))
        }
        _ => None,
    }
}

impl Connection {
    /// Makes an API request and returns the response. `call` describes it in errors, and `subject`
    /// excludes the API prefix. An idempotent request is resent until one copy is answered.
    ///
    /// # Errors
    /// Fails if JetStream is disabled, permission is denied, the request times out, the connection is
    /// lost or the server returns an error.
    pub async fn call(
        &self,
        call: &'static str,
        subject: &str,
        body: &Value,
    ) -> Result<Value, LiveError> {
        let timeout = if self.is_clustered {
            CLUSTER_TIMEOUT
        } else {
            CALL_TIMEOUT
        };
        let interval = resend_interval(subject).unwrap_or(timeout);
        let subject = format!("{}.{subject}", self.api_prefix);
        let started = Instant::now();
        let (mut deadline, mut resend) = (pin!(sleep(timeout)), pin!(sleep(interval)));
        let mut in_flight = FuturesUnordered::new();
        in_flight.push(self.request(call, &subject, body));
        let mut failure = LiveError::NoAnswer {
            server: self.shown.clone(),
            call,
            seconds: timeout.as_secs(),
        };
        loop {
            let delay = tokio::select! {
                biased;
                Some(response) = in_flight.next() => match response {
                    Err(error) if self.is_transient(&error, started.elapsed()) => {
                        failure = error;
                        RETRY_INTERVAL
                    }
                    Err(error) => return Err(error),
                    Ok(response) => {
                        self.shared.has_jetstream.store(true, Ordering::Relaxed);
                        return Ok(response);
                    }
                },
                lost = self.lost() => return Err(lost),
                () = &mut deadline => return Err(failure),
                () = &mut resend => {
                    in_flight.push(self.request(call, &subject, body));
                    interval
                }
            };
            resend.as_mut().reset(Instant::now() + delay);
        }
    }

    /// Sends one request to a full subject, and does not report a denial in the result's notes. Returns
    /// `None` on a timeout.
    pub(crate) async fn optional_request(
        &self,
        subject: &str,
        body: &Value,
    ) -> Option<Result<Value, LiveError>> {
        let request = self.request("checking the account", subject, body);
        let response = tokio::time::timeout(OPTIONAL_TIMEOUT, request).await;
        self.shared.errors.forget_denial(subject);
        response.ok()
    }

    /// Like [`Connection::optional_request`], for a system request that several servers may answer. Behind a leaf
    /// node, the hub's reply describes the leaf connection, so only that of the connected server counts.
    pub(crate) async fn ask_connected_server(
        &self,
        subject: &str,
    ) -> Option<Result<Value, LiveError>> {
        let own_reply = async {
            let (client, inbox) = (&self.client, self.client.new_inbox());
            let mut replies = client.subscribe(inbox.clone()).await.ok()?;
            let sent = client.publish_with_reply(subject.to_owned(), inbox, "{}".into());
            sent.await.ok()?;
            loop {
                // "No responders" has no body.
                let reply: Value = serde_json::from_slice(&replies.next().await?.payload).ok()?;
                let server = reply["server"]["id"].as_str();
                if server.is_none_or(|server| server == client.server_info().server_id) {
                    return Some(Ok(reply));
                }
            }
        };
        let response = tokio::select! {
            biased;
            denied = self.denied(subject) => Some(Err(denied)),
            reply = own_reply => reply,
            () = sleep(OPTIONAL_TIMEOUT) => None,
        };
        self.shared.errors.forget_denial(subject);
        response
    }

    /// Completes when, after this call, a server denies publishing to `subject` or subscribing to an inbox.
    pub(crate) fn denied(&self, subject: &str) -> impl Future<Output = LiveError> + use<> {
        self.shared.errors.denial(subject)
    }

    fn is_transient(&self, error: &LiveError, elapsed: Duration) -> bool {
        match error {
            LiveError::Api {
                code: NO_SUITABLE_PEERS,
                ..
            } => elapsed < PEERS_KNOWN_AFTER,
            LiveError::Api { code, .. } => *code == TEMPORARILY_UNAVAILABLE,
            // After a failover, the new server may not have its routes yet.
            LiveError::JetStreamOff { .. } => {
                self.is_clustered && self.shared.has_jetstream.load(Ordering::Relaxed)
            }
            _ => false,
        }
    }

    async fn request(
        &self,
        call: &'static str,
        subject: &str,
        body: &Value,
    ) -> Result<Value, LiveError> {
        let body = body.to_string();
        // The server would close the connection.
        if body.len() > self.max_payload {
            let description = format!(
                "the request has {} bytes, but max_payload is {}; raise the limit",
                body.len(),
                self.max_payload
            );
            return Err(LiveError::Api {
                call,
                code: 0,
                description,
            });
        }
        let request = Request::new().payload(body.into()).timeout(None);
        let response = tokio::select! {
            biased;
            denied = self.denied(subject) => return Err(denied),
            response = self.client.send_request(subject.to_owned(), request) => response,
        };
        let message = response.map_err(|error| match error.kind() {
            RequestErrorKind::NoResponders => LiveError::JetStreamOff {
                server: self.shown.clone(),
                reason: format!("no responders while {call}"),
            },
            _ => LiveError::Api {
                call,
                code: 0,
                description: clean(&error.to_string()),
            },
        })?;
        let response: Value =
            serde_json::from_slice(&message.payload).map_err(|error| LiveError::Protocol {
                server: self.shown.clone(),
                reason: format!("received invalid JSON while {call} ({error})"),
            })?;
        match response.get("error") {
            Some(error) => Err(self.refused(call, error)),
            None => Ok(response),
        }
    }

    fn refused(&self, call: &'static str, error: &Value) -> LiveError {
        /// JetStream is not enabled, on the server or for the account.
        const OFF: [u64; 2] = [10_039, 10_076];
        let code = error["err_code"].as_u64().unwrap_or(0);
        let description = clean(error["description"].as_str().unwrap_or("no reason given"));
        if OFF.contains(&code) {
            return LiveError::JetStreamOff {
                server: self.shown.clone(),
                reason: description,
            };
        }
        LiveError::Api {
            call,
            code,
            description,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_idempotent_requests_are_resent() {
        for subject in [
            "INFO",
            "STREAM.INFO.S",
            "STREAM.MSG.GET.S",
            "CONSUMER.CREATE.S.c",
        ] {
            assert!(resend_interval(subject).is_some(), "{subject}");
        }
        for subject in [
            "STREAM.PURGE.INFO",
            "STREAM.LEADER.STEPDOWN.S",
            "CONSUMER.CREATE.S",
        ] {
            assert_eq!(resend_interval(subject), None, "{subject}");
        }
    }
}
