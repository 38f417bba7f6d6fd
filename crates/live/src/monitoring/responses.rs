//! Lenient parsing of nats-server's `/varz`, `/jsz` and `/connz` responses.
//!
//! Only the required fields are kept, however many streams a server lists. Missing or mistyped values
//! are unknown. Field names follow `server/monitor.go`; an absent `omitempty` field is zero if its
//! parent object is present.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::error::{LiveError, clean};
use crate::monitoring::lenient::{List, Maybe};
use crate::streams::target::Target;
use tidegate_observe::measure::ServerFigures;

/// The metrics of a server and one stream from a single poll.
#[derive(Clone, PartialEq, Debug)]
pub struct MonitorResponses {
    server: Option<String>,
    figures: ServerFigures,
    /// On the leader, each follower's name and lag in append entries.
    followers: Option<Vec<(String, u64)>>,
}

/// Identifies a stream in `/jsz`, which lists the streams of all accounts. A restricted user cannot learn
/// its account's name, but can read the stream's Raft group and creation time.
#[derive(Default)]
pub(crate) struct StreamIdentity {
    name: String,
    raft_group: Option<String>,
    created: Option<String>,
}

impl StreamIdentity {
    /// Identifies the first stream of `target`.
    pub(crate) async fn of(target: &Target) -> Result<Self, LiveError> {
        let name = target.first_stream().to_owned();
        let subject = format!("STREAM.INFO.{name}");
        let info = target
            .connection()
            .call("reading the stream", &subject, &json!({}))
            .await?;
        let text = |value: &Value| value.as_str().map(str::to_owned);
        Ok(Self {
            name,
            raft_group: text(&info["cluster"]["raft_group"]),
            created: text(&info["created"]),
        })
    }

    /// Matches a stream of this name in any account.
    pub(crate) fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            ..Self::default()
        }
    }

    fn matches(&self, stream: &Stream) -> bool {
        let group = stream
            .cluster
            .0
            .as_ref()
            .and_then(|cluster| cluster.raft_group.0.as_ref());
        stream.name.0.as_ref() == Some(&self.name)
            && match &self.raft_group {
                Some(own) => group == Some(own),
                None => self.created.is_none() || self.created == stream.created.0,
            }
    }
}

/// Why there are no [`MonitorResponses`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NoAnswers {
    /// The response is not HTTP 200. Holds the status code, if any.
    #[error("the response is not from a monitoring port{}", .0.map(|code| format!(": status {code}")).unwrap_or_default())]
    Http(Option<u16>),
    /// The body is not a nats-server response.
    #[error("the response is not from a nats-server")]
    Nonsense,
}

impl MonitorResponses {
    /// Parses raw HTTP responses into metrics for the server and `stream`.
    ///
    /// # Errors
    /// Fails if `varz` is invalid. Errors in the other responses only leave values unknown.
    pub fn read(
        varz: &[u8],
        jsz: Option<&[u8]>,
        connz: Option<&[u8]>,
        stream: &str,
    ) -> Result<Self, NoAnswers> {
        Self::read_for(varz, jsz, connz, &StreamIdentity::named(stream))
    }

    pub(super) fn read_for(
        varz: &[u8],
        jsz: Option<&[u8]>,
        connz: Option<&[u8]>,
        stream: &StreamIdentity,
    ) -> Result<Self, NoAnswers> {
        let Maybe(varz) = serde_json::from_slice(body(varz)?).map_err(|_| NoAnswers::Nonsense)?;
        let varz: Varz = varz.ok_or(NoAnswers::Nonsense)?;
        let jsz: Jsz = read_object(jsz).unwrap_or_default();
        let connz: Connz = read_object(connz).unwrap_or_default();
        let named = varz.server_name.0.filter(|name| !name.is_empty());
        let server = named.map(|name| clean(&name));
        let cluster = jsz.cluster_of(stream).unwrap_or_default();
        let leads = cluster
            .leader
            .0
            .map(|leader| Some(clean(&leader)) == server);
        let jetstream = varz.jetstream.0.unwrap_or_default();
        let api = jetstream.stats.0.and_then(|stats| stats.api.0);
        let figures = ServerFigures {
            cpu_percent: varz.cpu.0.filter(|cpu| (0.0..1e6).contains(cpu)),
            memory_bytes: known(varz.mem),
            slow_consumers: known(varz.slow_consumers),
            connections: known(varz.connections),
            pending_bytes: connz.connections.0.map(|all| {
                let pending = all.into_iter().filter_map(|one| known(one.pending_bytes));
                pending.fold(0, u64::saturating_add).min(MAX_VALUE)
            }),
            // This field is `omitempty`.
            api_in_flight: api.as_ref().map(|api| known(api.inflight).unwrap_or(0)),
            api_requests: api.and_then(|api| known(api.total)),
            leads,
            raft_lag: None,
        };
        let replicas = cluster.replicas.0.unwrap_or_default().into_iter();
        // This field is `omitempty`.
        let behind = |one: Replica| Some((clean(&one.name.0?), known(one.lag).unwrap_or(0)));
        let followers = (leads == Some(true)).then(|| replicas.filter_map(behind).collect());
        Ok(Self {
            server,
            figures,
            followers,
        })
    }

    /// The name that the server reports.
    pub fn server(&self) -> Option<&str> {
        self.server.as_deref()
    }

    /// The server's metrics, excluding replica lag, which only the leader knows.
    pub const fn figures(&self) -> ServerFigures {
        self.figures
    }
}

/// Returns each replica's lag in append entries by server name, as reported by the leader, whose own lag
/// is zero. If several servers claim leadership, the first wins.
pub fn lags_of<'a>(
    responses: impl IntoIterator<Item = &'a MonitorResponses>,
) -> BTreeMap<&'a str, u64> {
    let mut lags = BTreeMap::new();
    for response in responses {
        let Some(followers) = &response.followers else {
            continue;
        };
        let itself = response.server().map(|name| (name, 0));
        let followers = followers.iter().map(|(name, lag)| (name.as_str(), *lag));
        for (name, lag) in itself.into_iter().chain(followers) {
            lags.entry(name).or_insert(lag);
        }
    }
    lags
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Varz {
    server_name: Maybe<String>,
    cpu: Maybe<f64>,
    mem: Maybe<u64>,
    slow_consumers: Maybe<u64>,
    connections: Maybe<u64>,
    jetstream: Maybe<JetStream>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct JetStream {
    stats: Maybe<Stats>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stats {
    api: Maybe<Api>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Api {
    total: Maybe<u64>,
    inflight: Maybe<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Jsz {
    account_details: List<Account>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Account {
    stream_detail: List<Stream>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Stream {
    name: Maybe<String>,
    created: Maybe<String>,
    cluster: Maybe<Replicas>,
}

/// The replicas of a stream, as a server sees them.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Replicas {
    raft_group: Maybe<String>,
    leader: Maybe<String>,
    replicas: List<Replica>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Replica {
    name: Maybe<String>,
    lag: Maybe<u64>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Connz {
    connections: List<Connection>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Connection {
    pending_bytes: Maybe<u64>,
}

/// What a page of `/jsz` says about a stream.
pub(super) enum Page {
    Found,
    /// It may be on a later page.
    Full,
    Last,
}

pub(super) fn find_in_page(jsz: &[u8], page_size: usize, stream: &StreamIdentity) -> Page {
    let jsz: Jsz = read_object(Some(jsz)).unwrap_or_default();
    let accounts = jsz.account_details.0.unwrap_or_default();
    let details = accounts.iter().filter_map(|it| it.stream_detail.0.as_ref());
    if details.flatten().any(|detail| stream.matches(detail)) {
        Page::Found
    } else if accounts.len() >= page_size {
        Page::Full
    } else {
        Page::Last
    }
}

impl Jsz {
    fn cluster_of(self, stream: &StreamIdentity) -> Option<Replicas> {
        let accounts = self.account_details.0?.into_iter();
        let streams = accounts.flat_map(|account| account.stream_detail.0.unwrap_or_default());
        let mut found = streams.filter(|detail| stream.matches(detail));
        found.find_map(|detail| detail.cluster.0)
    }
}

fn read_object<T: DeserializeOwned>(answer: Option<&[u8]>) -> Option<T> {
    let Maybe(read) = serde_json::from_slice(body(answer?).ok()?).ok()?;
    read
}

/// Returns the body of an HTTP 200 response.
pub(super) fn body(answer: &[u8]) -> Result<&[u8], NoAnswers> {
    let mut headers = [httparse::EMPTY_HEADER; 32];
    let mut head = httparse::Response::new(&mut headers);
    match head.parse(answer) {
        Ok(httparse::Status::Complete(length)) if head.code == Some(200) => {
            Ok(answer.get(length..).unwrap_or_default())
        }
        Ok(httparse::Status::Complete(_)) => Err(NoAnswers::Http(head.code)),
        Ok(httparse::Status::Partial) | Err(_) => Err(NoAnswers::Http(None)),
    }
}

/// The largest value allowed in a result.
const MAX_VALUE: u64 = 1 << 53;

fn known(Maybe(number): Maybe<u64>) -> Option<u64> {
    number.filter(|number| *number <= MAX_VALUE)
}

#[cfg(test)]
mod tests {
    use super::*;

    const VARZ: &[u8] = br#"{"server_name": "n1", "cpu": 12.5, "mem": 7, "slow_consumers": 0,
        "connections": 2, "jetstream": {"stats": {"api": {"total": 5}}}}"#;

    #[test]
    fn body_requires_complete_ok_response() {
        assert_eq!(body(b"HTTP/1.0 200 OK\r\nA: b\r\n\r\n{}"), Ok(&b"{}"[..]));
        let refused = body(b"HTTP/1.0 404 Not Found\r\n\r\n{}");
        assert_eq!(refused, Err(NoAnswers::Http(Some(404))));
        assert_eq!(body(b"HTTP/1.0 200 OK\r\nA: b"), Err(NoAnswers::Http(None)));
        assert_eq!(body(b"INFO {}\r\n"), Err(NoAnswers::Http(None)));
    }

    fn http(body: &[u8]) -> Vec<u8> {
        [b"HTTP/1.0 200 OK\r\n\r\n", body].concat()
    }

    fn read(varz: &[u8], jsz: Option<&[u8]>) -> Result<MonitorResponses, NoAnswers> {
        let jsz = jsz.map(http);
        MonitorResponses::read(&http(varz), jsz.as_deref(), Some(b"nonsense"), "S")
    }

    fn jsz(leader: &str, replicas: &str) -> Vec<u8> {
        format!(
            r#"{{"account_details": [{{"stream_detail": [{{"name": "OTHER"}},
                {{"name": "S", "cluster": {{"leader": "{leader}", "replicas": {replicas}}}}}]}}]}}"#
        )
        .into_bytes()
    }

    #[test]
    fn missing_fields_are_unknown() {
        let response = read(VARZ, None).unwrap();
        let figures = response.figures();
        assert_eq!(figures.cpu_percent, Some(12.5));
        assert_eq!(figures.slow_consumers, Some(0));
        assert_eq!(
            (figures.api_requests, figures.api_in_flight),
            (Some(5), Some(0))
        );
        assert_eq!((figures.pending_bytes, figures.leads), (None, None));
        let silent = read(b"{\"mem\": -1, \"cpu\": \"x\"}", None).unwrap();
        assert_eq!(silent.figures(), ServerFigures::default());
        assert_eq!(read(b"[]", None), Err(NoAnswers::Nonsense));
        assert_eq!(read(b"{", None), Err(NoAnswers::Nonsense));
    }

    #[test]
    fn reads_replica_lag_from_leader() {
        let replicas = r#"[{"name": "n2", "lag": 40}, {"name": "n3"}]"#;
        let leader = read(VARZ, Some(&jsz("n1", replicas))).unwrap();
        assert_eq!(leader.figures().leads, Some(true));
        let follower = br#"{"server_name": "n2"}"#;
        let follower = read(follower, Some(&jsz("n1", "[]"))).unwrap();
        assert_eq!(follower.figures().leads, Some(false));
        let responses = [follower, leader];
        let lags = [("n1", 0), ("n2", 40), ("n3", 0)];
        assert_eq!(lags_of(&responses), BTreeMap::from(lags));
        assert_eq!(lags_of(&responses[..1]), BTreeMap::new(), "nobody leads");
    }

    #[test]
    fn mistyped_fields_are_ignored() {
        let odd = r#"[7, {"name": "n2", "lag": [1]}, {"name": {}, "lag": 3}, null]"#;
        let varz = br#"{"server_name": "n1", "cpu": true, "mem": {"a": [1]}, "connections": 3, "more": [{}],
            "jetstream": {"stats": {"api": []}}}"#;
        let response = read(varz, Some(&jsz("n1", odd))).unwrap();
        let figures = response.figures();
        assert_eq!((figures.connections, figures.memory_bytes), (Some(3), None));
        assert_eq!((figures.cpu_percent, figures.api_in_flight), (None, None));
        assert_eq!(lags_of([&response]), BTreeMap::from([("n1", 0), ("n2", 0)]));
    }

    #[test]
    fn sums_pending_bytes_over_connections() {
        let connz = http(br#"{"connections": [{"pending_bytes": 3}, {"pending_bytes": -1}, {"pending_bytes": 4}]}"#);
        let response = MonitorResponses::read(&http(VARZ), None, Some(&connz), "S").unwrap();
        assert_eq!(response.figures().pending_bytes, Some(7));
    }
}
