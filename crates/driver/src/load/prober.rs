//! Drives a probe's state machine over a NATS connection, in the wire lane and in live runs.

use std::future::Future;
use std::pin::pin;

use async_nats::{Client, Message, Subscriber};
use futures_util::StreamExt as _;
use serde_json::{Value, json};

use super::{PROBE_PAYLOAD_BYTES, Probe, ProbeAction, ProbeInput, ProbeRequest, Timed};
use tidegate_core::machine::{Machine as _, Time};
use tidegate_model::nats::StreamSequence;
use tidegate_scenario::{Config, ProbeOperation};

/// One probe with its connection.
pub struct Prober {
    client: Client,
    /// The JetStream API subject prefix.
    api: String,
    probe: Probe,
    inbox: String,
    answers: Subscriber,
    stream: String,
    other: String,
    subject: String,
    /// The stream's original configuration, for update probes.
    config: Value,
    /// Number of probe messages that the stream acknowledged.
    stored: u64,
}

impl Prober {
    /// Prepares probe `id` on a dedicated connection, with API prefix `api`. Its streams must exist.
    ///
    /// # Errors
    /// Fails if the subscription fails or the stream configuration cannot be read.
    pub async fn prepare(
        client: Client,
        api: &str,
        settings: &Config,
        id: u32,
    ) -> Result<Self, String> {
        let Some(wanted) = settings.probes.get(id as usize) else {
            return Err(format!("the scenario has no probe {id}"));
        };
        let inbox = client.new_inbox();
        let answers = client.subscribe(format!("{inbox}.*")).await;
        let answers = answers.map_err(|error| error.to_string())?;
        let stream = settings.stream.numbered(0).name;
        let config = match wanted.operation {
            ProbeOperation::Update => configuration(&client, api, &stream).await?,
            _ => Value::Null,
        };
        Ok(Self {
            client,
            api: api.to_owned(),
            probe: Probe::of(id, wanted),
            inbox,
            answers,
            stream,
            other: settings.other_stream().unwrap_or_default(),
            subject: settings.probe_subject(id),
            config,
            stored: 0,
        })
    }

    /// Runs until `publishing` completes and every request is answered or timed out. Returns the number
    /// of messages that the probe stored.
    pub async fn run<W: Timed>(mut self, world: &W, publishing: impl Future<Output = ()>) -> u64 {
        let mut publishing = pin!(publishing);
        let mut is_stopped = false;
        while !self.probe.is_done() {
            let mut actions: Vec<ProbeAction> = Vec::new();
            tokio::select! {
                biased;
                answer = self.answers.next() => match answer {
                    Some(answer) => self.take(world.now(), &answer, &mut actions),
                    None => break,
                },
                () = &mut publishing, if !is_stopped => {
                    is_stopped = true;
                    self.probe.step(world.now(), ProbeInput::Stop, &mut actions);
                }
                () = world.until(self.probe.due()) => self.probe.wake(world.now(), &mut actions),
            }
            for action in actions {
                match action {
                    ProbeAction::Tell(event) => world.tell(world.now(), event),
                    ProbeAction::Send(number, request) => self.send(number, request).await,
                }
            }
        }
        self.restore().await;
        self.stored
    }

    fn take(&mut self, now: Time, answer: &Message, actions: &mut Vec<ProbeAction>) {
        let number = answer.subject.rsplit('.').next();
        let Some(number) = number.and_then(|number| number.parse().ok()) else {
            return;
        };
        let (code, sequence) = read(answer);
        self.stored += u64::from(sequence.is_some());
        let input = ProbeInput::Answered {
            number,
            code,
            sequence,
        };
        self.probe.step(now, input, actions);
    }

    /// Sends a request. A failed send surfaces as a timeout.
    async fn send(&self, number: u32, request: ProbeRequest) {
        let (api, stream) = (&self.api, &self.stream);
        let (subject, body) = match request {
            ProbeRequest::Publish => (self.subject.clone(), Value::Null),
            ProbeRequest::Info => (format!("{api}.STREAM.INFO.{stream}"), Value::Null),
            ProbeRequest::MessageGet(sequence) => (
                format!("{api}.STREAM.MSG.GET.{stream}"),
                json!({ "seq": sequence.0 }),
            ),
            ProbeRequest::MessageDelete(sequence) => (
                format!("{api}.STREAM.MSG.DELETE.{stream}"),
                json!({ "seq": sequence.0 }),
            ),
            ProbeRequest::Purge => (
                format!("{api}.STREAM.PURGE.{stream}"),
                json!({ "filter": self.subject }),
            ),
            ProbeRequest::PurgeOther => (format!("{api}.STREAM.PURGE.{}", self.other), Value::Null),
            ProbeRequest::Update(number) => {
                let mut config = self.config.clone();
                config["description"] = ProbeRequest::description(number).into();
                (format!("{api}.STREAM.UPDATE.{stream}"), config)
            }
        };
        let payload = match (request, body) {
            (ProbeRequest::Publish, _) => vec![b'.'; PROBE_PAYLOAD_BYTES as usize],
            (_, Value::Null) => Vec::new(),
            (_, body) => body.to_string().into_bytes(),
        };
        let reply = format!("{}.{number}", self.inbox);
        let sent = self
            .client
            .publish_with_reply(subject, reply, payload.into());
        let _ = sent.await;
    }

    /// Restores the stream's original description.
    async fn restore(&self) {
        if !self.config.is_null() {
            let subject = format!("{}.STREAM.UPDATE.{}", self.api, self.stream);
            let body = self.config.to_string();
            // At worst, the stream keeps the probe's description.
            let _ = self.client.request(subject, body.into()).await;
        }
    }
}

async fn configuration(client: &Client, api: &str, stream: &str) -> Result<Value, String> {
    let subject = format!("{api}.STREAM.INFO.{stream}");
    let answer = client.request(subject, "".into()).await;
    let answer = answer.map_err(|error| error.to_string())?;
    let answer: Value = serde_json::from_slice(&answer.payload).unwrap_or_default();
    match &answer["config"] {
        Value::Null => Err("the stream info response has no configuration".to_owned()),
        config => Ok(config.clone()),
    }
}

/// Parses a reply into its error code (0 on success) and, for a PubAck, the stream sequence.
fn read(answer: &Message) -> (u16, Option<StreamSequence>) {
    // 503 means no responders; 429 means the ingest queue is full.
    if let Some(status) = answer.status {
        return (status.as_u16(), None);
    }
    let body: Value = serde_json::from_slice(&answer.payload).unwrap_or_default();
    if let Some(error) = body.get("error") {
        let code = error["err_code"]
            .as_u64()
            .or_else(|| error["code"].as_u64());
        return (
            code.and_then(|code| u16::try_from(code).ok())
                .unwrap_or(u16::MAX),
            None,
        );
    }
    (0, body["seq"].as_u64().map(StreamSequence))
}
