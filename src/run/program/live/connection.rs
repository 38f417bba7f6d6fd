//! A real TCP connection on behalf of a process, as a stream of NATS frames.

use std::net::SocketAddr;

use bytes::BytesMut;
use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::JoinHandle;

use tidegate_model::nats::wire::{ClientFrame, Decoder, Limits, Line, ServerFrame};
use tidegate_sim::program::SocketId;

/// The largest `max_payload` of nats-server, which applies its own limit.
const MAX_PAYLOAD_BYTES: usize = 64 << 20;
const READ_BYTES: usize = 16 << 10;

/// An event on a connection.
#[derive(Clone)]
pub(super) enum Arrival {
    Opened,
    Frame(ServerFrame),
    Ended,
    Reset,
    Invalid(String),
}

/// The process's end of a connection.
pub(super) struct Connection {
    from_client: Decoder<ClientFrame>,
    /// `None` once the process has ended its side.
    outgoing: Option<UnboundedSender<BytesMut>>,
    pub(super) task: JoinHandle<()>,
}

impl Connection {
    /// Connects to the first of `addresses` that accepts, and reports what happens to `arrivals`.
    pub(super) fn dial(
        id: SocketId,
        addresses: Vec<SocketAddr>,
        arrivals: UnboundedSender<(SocketId, Arrival)>,
    ) -> Self {
        let (outgoing, unsent) = unbounded_channel();
        let task = tokio::spawn(async move {
            // The receiver is gone once the run has ended.
            let report = |arrival| drop(arrivals.send((id, arrival)));
            let end = match TcpStream::connect(&addresses[..]).await {
                Ok(stream) => transfer(stream, unsent, &report).await,
                Err(_) => Arrival::Reset,
            };
            report(end);
        });
        Self {
            from_client: Decoder::new(limits()),
            outgoing: Some(outgoing),
            task,
        }
    }

    /// The frames that these bytes from the process complete.
    pub(super) fn decode(&mut self, bytes: &[u8]) -> Result<Vec<ClientFrame>, String> {
        self.from_client.push(bytes);
        std::iter::from_fn(|| self.from_client.next_frame().transpose())
            .collect::<Result<_, _>>()
            .map_err(|error| format!("the command broke the NATS protocol: {error}"))
    }

    /// Queues a frame. It is lost if the connection has ended.
    pub(super) fn send(&self, frame: &ClientFrame) {
        let mut bytes = BytesMut::new();
        match frame {
            // The read-back needs a header on every message.
            ClientFrame::Connect(options) => {
                let options = edited(options, |options| options["headers"] = true.into());
                ClientFrame::Connect(options).encode(&mut bytes);
            }
            frame => frame.encode(&mut bytes),
        }
        if let Some(outgoing) = &self.outgoing {
            let _ = outgoing.send(bytes);
        }
    }

    /// Ends the process's side once its frames are sent.
    pub(super) fn shut_down(&mut self) {
        self.outgoing = None;
    }
}

/// Moves data in both directions, and returns how the connection ended.
async fn transfer(
    mut stream: TcpStream,
    mut unsent: UnboundedReceiver<BytesMut>,
    report: &(impl Fn(Arrival) + Sync),
) -> Arrival {
    // Nagle's algorithm would delay small frames.
    let _ = stream.set_nodelay(true);
    report(Arrival::Opened);
    let (mut reader, mut writer) = stream.split();
    let writing = async {
        while let Some(bytes) = unsent.recv().await {
            if writer.write_all(&bytes).await.is_err() {
                break;
            }
        }
        // Reading reports any error.
        let _ = writer.shutdown().await;
        std::future::pending().await
    };
    let reading = async {
        let mut decoder = Decoder::<ServerFrame>::new(limits());
        let mut buffer = vec![0; READ_BYTES];
        loop {
            match decoder.next_frame() {
                Ok(Some(frame)) => report(Arrival::Frame(without_other_servers(frame))),
                Ok(None) => match reader.read(&mut buffer).await {
                    Ok(0) => return Arrival::Ended,
                    Ok(length) => decoder.push(&buffer[..length]),
                    Err(_) => return Arrival::Reset,
                },
                Err(error) => return Arrival::Invalid(error.to_string()),
            }
        }
    };
    tokio::select! {
        biased;
        never = writing => never,
        end = reading => end,
    }
}

/// A shim connects only to `NATS_URL`, so the program must not learn of other addresses.
fn without_other_servers(frame: ServerFrame) -> ServerFrame {
    match frame {
        ServerFrame::Info(info) => ServerFrame::Info(edited(&info, |info| {
            if let Some(fields) = info.as_object_mut() {
                fields.remove("connect_urls");
            }
        })),
        frame => frame,
    }
}

/// A JSON object with a change. Anything else is left for the receiver to refuse.
fn edited(line: &Line, change: impl FnOnce(&mut Value)) -> Line {
    let Ok(mut object @ Value::Object(_)) = serde_json::from_str(line.as_str()) else {
        return line.clone();
    };
    change(&mut object);
    Line::new(&object.to_string()).unwrap_or_else(|| line.clone())
}

fn limits() -> Limits {
    Limits {
        payload_bytes: MAX_PAYLOAD_BYTES,
        ..Limits::default()
    }
}
