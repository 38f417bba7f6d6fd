//! The servers of a run as faults see them: which has which number, who leads the stream, and whether
//! all have caught up.
//!
//! Asks over connections of its own: one to each server that we started, one in all to servers that
//! are not ours. Nothing is asked while nobody wants to know; a new leader is heard of by the advisory
//! that it sends.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;

use async_nats::Client;
use async_nats::connection::State;
use futures_util::stream::{FuturesUnordered, select_all};
use futures_util::{Stream, StreamExt as _};
use serde_json::Value;

use crate::connection::connect::Connector;
use crate::error::{LiveError, clean};
use crate::servers::local::LocalServers;
use crate::streams::target::Target;

/// Longest wait for an answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
/// Between two looks at something that is to become true.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Every server of ours may tell the same advisory; so many are remembered.
const RECENT_ADVISORIES: usize = 64;

/// The servers of a run.
pub(crate) struct Cluster<'a> {
    /// The stream whose leader counts, the first of the run.
    stream: String,
    /// The other streams of the run.
    others: Vec<String>,
    /// What subjects of the API begin with.
    api_prefix: String,
    own: Option<&'a LocalServers>,
    clients: Vec<Client>,
    /// Names of servers, by number.
    names: RefCell<Vec<String>>,
    /// Who leads, as far as is known.
    leader: Cell<Option<u8>>,
    /// How many elections were heard of.
    elections: Cell<u32>,
}

impl<'a> Cluster<'a> {
    /// Connects to the servers of `target`, `own` if they are ours.
    ///
    /// # Errors
    /// A connection cannot be opened.
    pub(crate) async fn connect(
        target: &Target,
        own: Option<&'a LocalServers>,
    ) -> Result<Self, LiveError> {
        let mut clients = Vec::new();
        match own {
            Some(servers) => {
                for url in servers.urls() {
                    let connector = Connector::new(std::slice::from_ref(url))?;
                    clients.push(connector.connect().await?.client);
                }
            }
            None => clients.push(target.connector().alike().connect().await?.client),
        }
        let names = own.map_or_else(Vec::new, |own| own.names().to_vec());
        let others = target.streams().iter().skip(1);
        let cluster = Self {
            stream: target.first_stream().to_owned(),
            others: others.map(|stream| stream.name.clone()).collect(),
            api_prefix: target.connection().api_prefix.clone(),
            own,
            clients,
            names: RefCell::new(names),
            leader: Cell::new(None),
            elections: Cell::new(0),
        };
        if let Some(info) = cluster.info().await {
            cluster.name_servers(&info);
        }
        cluster.leader.set(cluster.query_leader().await);
        Ok(cluster)
    }

    /// The servers, if they are ours.
    pub(crate) const fn own(&self) -> Option<&'a LocalServers> {
        self.own
    }

    /// Who leads, as far as is known.
    pub(crate) const fn leader(&self) -> Option<u8> {
        self.leader.get()
    }

    /// Whether this server may lead one of the streams: of the first is known who leads it.
    pub(crate) fn may_lead(&self, server: u8) -> bool {
        !self.others.is_empty() || self.leader().is_none_or(|leader| leader == server)
    }

    /// Elections heard of so far.
    pub(crate) const fn elections(&self) -> u32 {
        self.elections.get()
    }

    /// Notes that nobody leads; says whether that is news.
    pub(crate) fn lost_leader(&self) -> bool {
        self.leader.take().is_some()
    }

    /// Which number stands for which server, in one sentence, where that is not known anyway.
    pub(crate) fn key(&self) -> Option<String> {
        let names = self.names.borrow();
        let numbered = names.iter().enumerate();
        let entries: Vec<_> = numbered
            .map(|(number, name)| format!("server {number} is {}", clean(name)))
            .collect();
        (self.own.is_none() && !entries.is_empty()).then(|| entries.join(", "))
    }

    /// Asks who leads the stream now.
    pub(crate) async fn query_leader(&self) -> Option<u8> {
        let info = self.info().await?;
        self.number(info["cluster"]["leader"].as_str()?)
    }

    /// Whether all servers are there and know the same leader of each stream, and every replica has caught
    /// up. One that was cut off may still believe for a while that it leads.
    pub(crate) async fn is_healthy(&self) -> bool {
        self.is_led(Followers::All).await
    }

    /// The same where of the replicas a quorum has caught up, the leader among it.
    pub(crate) async fn has_quorum(&self) -> bool {
        self.is_led(Followers::Quorum).await
    }

    async fn is_led(&self, who: Followers) -> bool {
        let connected = |client: &Client| client.connection_state() == State::Connected;
        if !self.clients.iter().all(connected) {
            return false;
        }
        for stream in std::iter::once(&self.stream).chain(&self.others) {
            let subject = format!("{}.STREAM.INFO.{stream}", self.api_prefix);
            let requests = self.clients.iter().map(|client| request(client, &subject));
            let answers = futures_util::future::join_all(requests).await;
            let mut leaders = answers
                .iter()
                .map(|answer| answer.as_ref()?["cluster"]["leader"].as_str());
            let leader = leaders.next().flatten();
            if leader.is_none() || !leaders.all(|other| other == leader) {
                return false;
            }
            if !answers
                .iter()
                .flatten()
                .all(|info| who.have_caught_up(info))
            {
                return false;
            }
        }
        true
    }

    /// Asks the leader of the stream to step down.
    ///
    /// # Errors
    /// The reason, in words.
    pub(crate) async fn step_down(&self) -> Result<(), String> {
        let subject = format!("{}.STREAM.LEADER.STEPDOWN.{}", self.api_prefix, self.stream);
        let answer = self.one_answer(&subject).await;
        let answer = answer.ok_or_else(|| "no server responded".to_owned())?;
        match answer["error"]["description"].as_str() {
            Some(reason) => Err(clean(reason)),
            None => Ok(()),
        }
    }

    /// The leaders of the stream, as they are elected; `None` when one says that it has lost its
    /// quorum, and there is no other.
    ///
    /// # Errors
    /// A connection does not take the subscription.
    pub(crate) async fn leaders(
        &self,
    ) -> Result<impl Stream<Item = Option<u8>> + Unpin + '_, LiveError> {
        let subject = format!("$JS.EVENT.ADVISORY.STREAM.*.{}", self.stream);
        let mut subscribers = Vec::new();
        for client in &self.clients {
            let subscriber = client.subscribe(subject.clone()).await;
            subscribers
                .push(subscriber.map_err(|error| LiveError::system(subject.clone(), error))?);
        }
        let mut seen = VecDeque::with_capacity(RECENT_ADVISORIES);
        let news = select_all(subscribers).filter_map(move |message| {
            let advisory: Value = serde_json::from_slice(&message.payload).unwrap_or_default();
            let is_new = is_new(&advisory, &mut seen);
            async move {
                if is_new {
                    self.handle_advisory(&advisory).await
                } else {
                    None
                }
            }
        });
        Ok(Box::pin(news))
    }

    async fn handle_advisory(&self, advisory: &Value) -> Option<Option<u8>> {
        const ELECTED: &str = "io.nats.jetstream.advisory.v1.stream_leader_elected";
        const LOST: &str = "io.nats.jetstream.advisory.v1.stream_quorum_lost";
        let leader = match advisory["type"].as_str()? {
            ELECTED => {
                self.elections.set(self.elections.get() + 1);
                Some(self.number(advisory["leader"].as_str()?)?)
            }
            // One that stood still says so of the past, and has a successor.
            LOST => self.query_leader().await,
            _ => return None,
        };
        (self.leader.replace(leader) != leader).then_some(leader)
    }

    fn number(&self, name: &str) -> Option<u8> {
        let names = self.names.borrow();
        let number = names.iter().position(|known| known == name)?;
        u8::try_from(number).ok()
    }

    /// Servers that are not ours are numbered by their names.
    fn name_servers(&self, info: &Value) {
        if self.own.is_some() {
            return;
        }
        let cluster = &info["cluster"];
        let replicas = cluster["replicas"].as_array().into_iter().flatten();
        let replicas = replicas.filter_map(|replica| replica["name"].as_str());
        let all = replicas.chain(cluster["leader"].as_str());
        let mut names: Vec<String> = all.map(str::to_owned).collect();
        names.sort_unstable();
        *self.names.borrow_mut() = names;
    }

    /// What the leader says of the stream, if there is one and it answers.
    async fn info(&self) -> Option<Value> {
        self.info_of(&self.stream).await
    }

    async fn info_of(&self, stream: &str) -> Option<Value> {
        let subject = format!("{}.STREAM.INFO.{stream}", self.api_prefix);
        let is_led = |answer: &Value| answer["cluster"]["leader"].is_string();
        self.first_answer(&subject, is_led).await
    }

    /// The answer over the one connection that has just answered a question, so that what is asked is asked
    /// once: a request to a server that is down or stands still would be heard when it is back.
    async fn one_answer(&self, subject: &str) -> Option<Value> {
        let awake = self.clients.iter().map(|client| async move {
            let info = format!("{}.STREAM.INFO.{}", self.api_prefix, self.stream);
            let pending = client.request(info, "".into());
            let answer = tokio::time::timeout(REQUEST_TIMEOUT, pending).await.ok()?;
            answer.ok().map(|_| client)
        });
        let mut awake: FuturesUnordered<_> = awake.collect();
        let client = loop {
            if let Some(client) = awake.next().await? {
                break client;
            }
        };
        request(client, subject).await
    }

    /// The first answer over any of the connections that is of use: a server may be down or stand
    /// still.
    async fn first_answer(&self, subject: &str, accept: impl Fn(&Value) -> bool) -> Option<Value> {
        let requests = self.clients.iter().map(|client| request(client, subject));
        let mut answers: FuturesUnordered<_> = requests.collect();
        while let Some(answer) = answers.next().await {
            if let Some(answer) = answer.filter(&accept) {
                return Some(answer);
            }
        }
        None
    }
}

/// Whose replicas have to be as far as that of their leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Followers {
    All,
    /// So many that they are a quorum with their leader.
    Quorum,
}

impl Followers {
    /// Whether they are, as the leader tells in `info`.
    fn have_caught_up(self, info: &Value) -> bool {
        let followers = info["cluster"]["replicas"].as_array();
        let followers = followers.map_or(&[][..], Vec::as_slice);
        let is_behind =
            |follower: &&Value| follower["current"] != true || follower["offline"] == true;
        let behind = followers.iter().filter(is_behind).count();
        match self {
            Self::All => behind == 0,
            Self::Quorum => 2 * behind <= followers.len(),
        }
    }
}

/// The answer over this connection, if one comes soon.
async fn request(client: &Client, subject: &str) -> Option<Value> {
    let pending = client.request(subject.to_owned(), "".into());
    let message = tokio::time::timeout(REQUEST_TIMEOUT, pending)
        .await
        .ok()?
        .ok()?;
    serde_json::from_slice(&message.payload).ok()
}

/// Whether an advisory was not seen before; it is then.
fn is_new(advisory: &Value, seen: &mut VecDeque<String>) -> bool {
    let id = advisory["id"].as_str().unwrap_or_default();
    if id.is_empty() || seen.iter().any(|known| known == id) {
        return false;
    }
    if seen.len() == RECENT_ADVISORIES {
        seen.pop_front();
    }
    seen.push_back(id.to_owned());
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_quorum_is_the_leader_and_half_of_its_followers() {
        let have = |current: &[bool]| {
            let followers = current.iter().map(|current| json!({ "current": current }));
            let info = json!({ "cluster": { "replicas": followers.collect::<Vec<_>>() } });
            [Followers::All, Followers::Quorum].map(|who| who.have_caught_up(&info))
        };
        assert_eq!(have(&[]), [true, true]);
        assert_eq!(have(&[true, true]), [true, true]);
        assert_eq!(have(&[true, false]), [false, true]);
        assert_eq!(have(&[false, false]), [false, false]);
        assert_eq!(have(&[true, true, false, false]), [false, true]);
        assert_eq!(have(&[true, false, false, false]), [false, false]);
        let offline = json!({ "cluster": { "replicas": [{ "current": true, "offline": true }] } });
        assert!(!Followers::All.have_caught_up(&offline));
        assert!(Followers::All.have_caught_up(&json!({})), "one server");
    }
}
