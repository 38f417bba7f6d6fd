//! Runs probes in the event lane and translates their requests into server inputs.

use super::fabric::{Fabric, Wake};
use tidegate_core::machine::{Machine, Sink, Time};
use tidegate_driver::load::{PROBE_PAYLOAD_BYTES, Probe, ProbeAction, ProbeInput, ProbeRequest};
use tidegate_model::event::PublisherId;
use tidegate_model::nats::StreamSequence;
use tidegate_model::server::api::{ApiAnswer, ApiFailure, ApiRequest, InfoDetails, Purge, Which};
use tidegate_model::server::message::{
    ConnectionId, Control, Payload, Publish, Reply, ReplyTo, SubjectId,
};
use tidegate_model::server::{Input, Server};
use tidegate_model::stream::config::StreamConfig;
use tidegate_scenario::Config;

/// The low half of a probe's reply tag. No batch has this number.
const PROBE_TAG: u64 = u32::MAX as u64;
/// The length of a probe's reply subject.
const INBOX_BYTES: u32 = 30;

/// The error code (0 for success) and, for a PubAck, the stream sequence.
pub(super) type ProbeReply = (u16, Option<StreamSequence>);

/// A probe on a dedicated host.
pub(super) struct ProbeHost {
    /// Probe connections are numbered after publisher connections.
    client: PublisherId,
    probe: Probe,
    stream: String,
    other: String,
    config: StreamConfig,
    subject: (SubjectId, String),
}

impl ProbeHost {
    /// Creates a scenario's probes.
    pub(super) fn all(settings: &Config, publishers: usize, server: &mut Server) -> Vec<Self> {
        let stream = &settings.stream.numbered(0).name;
        let config = server.stream(stream).map(|stream| stream.config().clone());
        let config = config.unwrap_or_default();
        let probes = (0..).zip(&settings.probes);
        probes
            .map(|(id, own)| {
                let subject = settings.probe_subject(id);
                Self {
                    client: PublisherId(publishers as u32 + id),
                    probe: Probe::of(id, own),
                    stream: stream.clone(),
                    other: settings.other_stream().unwrap_or_default(),
                    config: config.clone(),
                    subject: (server.intern(&subject), subject),
                }
            })
            .collect()
    }

    /// Whether the probe has stopped and has no outstanding requests.
    pub(super) fn is_done(&self) -> bool {
        self.probe.is_done()
    }

    /// Arms the probe's timer.
    pub(super) fn begin(&self, clients: usize, fabric: &mut Fabric<'_>) {
        let timer = Wake::Timer(self.client.0 as usize).index(clients);
        fabric.queue.arm(timer, self.probe.due());
    }

    /// Handles the probe's timer.
    pub(super) fn wake(&mut self, clients: usize, fabric: &mut Fabric<'_>) {
        self.act(clients, fabric, |probe, now, sink| probe.wake(now, sink));
    }

    /// Stops the probe once the publishers are done.
    pub(super) fn stop(&mut self, clients: usize, fabric: &mut Fabric<'_>) {
        self.act(clients, fabric, |probe, now, sink| {
            probe.step(now, ProbeInput::Stop, sink);
        });
    }

    /// Handles a response.
    pub(super) fn answered(
        &mut self,
        number: u32,
        code: u16,
        sequence: Option<StreamSequence>,
        clients: usize,
        fabric: &mut Fabric<'_>,
    ) {
        let input = ProbeInput::Answered {
            number,
            code,
            sequence,
        };
        self.act(clients, fabric, |probe, now, sink| {
            probe.step(now, input, sink);
        });
    }

    /// Converts a request into a server input.
    pub(super) fn input(&self, number: u32, request: ProbeRequest) -> Input {
        let to = ReplyTo {
            connection: ConnectionId(self.client.0),
            tag: u64::from(number) << 32 | PROBE_TAG,
        };
        let stream = self.stream.clone();
        let request = match request {
            ProbeRequest::Publish => {
                let (subject, name) = &self.subject;
                let publish = Publish {
                    subject: *subject,
                    reply: Some(to),
                    control: Control::Plain,
                    payload: Payload {
                        bytes: PROBE_PAYLOAD_BYTES,
                        digest: number,
                    },
                    headers: None,
                    wire_bytes: PROBE_PAYLOAD_BYTES + name.len() as u32 + INBOX_BYTES,
                };
                return Input::Publish(to.connection, publish);
            }
            ProbeRequest::Info => ApiRequest::Info {
                stream,
                details: InfoDetails::default(),
            },
            ProbeRequest::MessageGet(sequence) => ApiRequest::MessageGet {
                stream,
                which: Which::At(sequence),
            },
            ProbeRequest::MessageDelete(sequence) => ApiRequest::MessageDelete { stream, sequence },
            ProbeRequest::Purge => ApiRequest::Purge {
                stream,
                purge: Purge {
                    filter: Some(self.subject.1.clone()),
                    ..Purge::default()
                },
            },
            ProbeRequest::PurgeOther => ApiRequest::Purge {
                stream: self.other.clone(),
                purge: Purge::default(),
            },
            ProbeRequest::Update(number) => {
                let mut config = self.config.clone();
                let description = ProbeRequest::description(number).into();
                config.other.insert("description".to_owned(), description);
                ApiRequest::Update(config)
            }
        };
        Input::Api {
            to,
            request: Box::new(request),
        }
    }

    fn act(
        &mut self,
        clients: usize,
        fabric: &mut Fabric<'_>,
        act: impl FnOnce(&mut Probe, Time, &mut dyn Sink<ProbeAction>),
    ) {
        let now = fabric.now;
        let mut sink = ProbeSink {
            client: self.client,
            fabric,
        };
        act(&mut self.probe, now, &mut sink);
        self.begin(clients, fabric);
    }
}

/// Converts probe actions into frames and events.
struct ProbeSink<'s, 'o> {
    client: PublisherId,
    fabric: &'s mut Fabric<'o>,
}

impl Sink<ProbeAction> for ProbeSink<'_, '_> {
    fn emit(&mut self, action: ProbeAction) {
        match action {
            ProbeAction::Send(number, request) => {
                self.fabric.send_request(self.client, number, request);
            }
            ProbeAction::Tell(event) => self.fabric.emit(&event),
        }
    }
}

/// The probe request that a reply belongs to, or `None` if it is not for a probe.
pub(super) const fn number_of(to: ReplyTo) -> Option<u32> {
    if to.tag as u32 as u64 == PROBE_TAG {
        Some((to.tag >> 32) as u32)
    } else {
        None
    }
}

/// Extracts the outcome of a publish.
pub(super) fn publish_reply(reply: &Reply) -> ProbeReply {
    match reply {
        Reply::PubAck(ack, _) => (0, Some(ack.sequence)),
        Reply::Refused(error) => (error.code.number(), None),
        Reply::NoResponders(_) => (503, None),
        Reply::TooManyRequests => (429, None),
        // Only batches receive these.
        Reply::Empty | Reply::Ack(_) | Reply::Gap(_) | Reply::Error(_) => (0, None),
    }
}

/// The error code of an API response, or 0 for success.
pub(super) fn answer_code(answer: &Result<ApiAnswer, ApiFailure>) -> u16 {
    answer.as_ref().err().map_or(0, |failure| failure.number)
}
