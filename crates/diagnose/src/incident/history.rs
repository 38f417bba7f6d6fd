//! Groups the servers' reports into episodes, and tells routine from trouble and causes from consequences.

use std::collections::BTreeMap;

use tidegate_core::machine::Time;

use super::impact::{self, Harm};
use super::unmatched::Unmatched;
use super::{Mark, Report, Scope, Suspicion, cause};
use crate::capture::{Name, Stage, Statement};
use crate::verdict::{Confidence, MAX_QUOTES};

/// A stream's first election in the logs. It follows the stream's creation too, so alone it is routine.
const FIRST_ELECTION: &str = "first-election";

/// Beyond this many episodes, a report joins the latest one with its cause and log, whatever its time and stream.
const MAX_EPISODES: usize = 2_000;
const MAX_STREAMS: usize = 100_000;
const MAX_ROUTES: usize = 10_000;
/// A report after this long a pause starts a new episode. Most warnings repeat every 1 to 20 s while they hold.
const EPISODE_GAP: Time = Time::from_secs(60);
/// The longest time between a cause and its consequence. A lost quorum is logged after up to 20 s.
const AFTERMATH: Time = Time::from_secs(30);
/// A server reports a lost quorum after this long without contact. An election since then shows that the others had one.
const QUORUM_TIMEOUT: Time = Time::from_secs(10);
/// How far the clocks of two servers may differ.
const CLOCK_SKEW: Time = Time::from_secs(1);
/// A cluster forms within this time of a server's start. With a metadata leader, the shorter time applies.
const LONGEST_START: Time = Time::from_secs(30);
const SHORTEST_START: Time = Time::from_secs(5);
/// Servers close surplus routes during their handshake: within this time, or without timestamps within these lines.
const HANDSHAKE: Time = Time::from_secs(1);
const HANDSHAKE_LINES: u64 = 10;
/// Servers that are shut down together end within this time of each other.
const JOINT_SHUTDOWN: Time = Time::from_secs(10);

/// The repeats of one cause in one log, and for one stream if the lines name it.
#[derive(Clone, Debug)]
pub(crate) struct Episode {
    pub(crate) cause: &'static str,
    /// Streams are numbered from 1, in the order in which the logs mention them.
    pub(crate) stream: Option<usize>,
    pub(crate) first: Mark,
    pub(crate) last: Mark,
    pub(crate) count: u64,
    /// The first line with each phrase.
    pub(crate) quotes: Vec<Suspicion>,
}

/// The part that an episode plays among the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Routine,
    /// The index of the episode that started its chain of causes, which may be its own.
    Root(usize),
}

#[derive(Default)]
struct Server {
    started: Option<Mark>,
    has_meta_leader: bool,
    /// The first line of a shutdown that no start has followed.
    stopping: Option<Mark>,
    /// A shutdown preceded the latest start.
    was_stopped: bool,
}

impl Server {
    fn is_starting(&self, mark: Mark) -> bool {
        let Some(started) = self.started else {
            return false;
        };
        if self.has_meta_leader {
            mark.at.is_some() && mark.since(started) < SHORTEST_START
        } else {
            mark.since(started) < LONGEST_START
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EpisodeKey {
    cause: &'static str,
    capture: usize,
    stream: Option<usize>,
}

#[derive(Default)]
pub(crate) struct History {
    pub(crate) episodes: Vec<Episode>,
    pub(crate) unmatched: Unmatched,
    /// The lines about routes and the metadata leader that belong to a start or a shutdown.
    pub(crate) routine_lines: u64,
    /// Some episodes were merged to bound the memory.
    pub(crate) is_condensed: bool,
    /// The index of the latest episode of each kind.
    latest: BTreeMap<EpisodeKey, usize>,
    /// The number of each stream, by its name and account.
    streams: BTreeMap<(Name, Option<Name>), usize>,
    /// The latest election of each stream.
    elected: BTreeMap<usize, Mark>,
    /// Per capture.
    servers: BTreeMap<usize, Server>,
    /// When each route was opened.
    routes: BTreeMap<u64, Mark>,
    /// The latest report that can lead to an election.
    disturbed: Option<Mark>,
}

impl History {
    pub(crate) fn report(&mut self, mark: Mark, report: &Report) {
        let mut statement = report.statement;
        if statement.words.is_none() || impact::of(statement.cause).is_none() {
            return;
        }
        let server = self.servers.entry(mark.capture).or_default();
        let is_routine = match statement.cause {
            cause::SERVER_STOPPED => {
                server.stopping.get_or_insert(mark);
                false
            }
            cause::JETSTREAM_STOPPED => server.stopping.is_some(),
            cause::ROUTE_LOST | cause::NO_META_LEADER => {
                server.stopping.is_some() || server.is_starting(mark)
            }
            _ => false,
        };
        if is_routine {
            self.routine_lines += 1;
            return;
        }
        let stream = match report.scope {
            Scope::Stream { account, name } => self.number(account, name),
            Scope::Batch(_)
            | Scope::Connection(_)
            | Scope::Subjects { .. }
            | Scope::Account(_)
            | Scope::Server => None,
        };
        if statement.cause == cause::LEADER_CHANGED {
            let is_first = stream.is_none_or(|stream| self.elected.insert(stream, mark).is_none());
            let is_provoked = self
                .disturbed
                .is_some_and(|disturbed| mark.since(disturbed) <= AFTERMATH);
            if is_first && !is_provoked {
                statement.cause = FIRST_ELECTION;
            }
        }
        let election = stream.and_then(|stream| self.elected.get(&stream));
        let is_led_elsewhere = election.is_some_and(|election| {
            election.capture != mark.capture
                && mark.at.is_some()
                && mark.since(*election) < QUORUM_TIMEOUT
        });
        if statement.cause == cause::QUORUM_LOST && is_led_elsewhere {
            statement.cause = cause::SERVER_ISOLATED;
        }
        self.add(mark, statement, stream);
    }

    pub(super) fn stage(&mut self, mark: Mark, stage: Stage) {
        let server = self.servers.entry(mark.capture).or_default();
        if stage == Stage::Starting {
            *server = Server {
                started: Some(mark),
                was_stopped: server.stopping.is_some(),
                ..Server::default()
            };
        }
        server.has_meta_leader |= stage == Stage::MetaLeaderKnown;
    }

    /// Notes that the latest start in the log of `mark` was a restart.
    pub(crate) fn restart(&mut self, mark: Mark) {
        let server = self.servers.entry(mark.capture).or_default();
        let cause = if server.was_stopped {
            cause::SERVER_STOPPED
        } else {
            cause::SERVER_RESTARTED
        };
        let started = server.started.unwrap_or(mark);
        self.add(started, Statement::new(cause, "Starting nats-server"), None);
    }

    pub(crate) fn open_route(&mut self, mark: Mark, key: u64) {
        if self.routes.len() >= MAX_ROUTES {
            self.routes.clear();
        }
        self.routes.insert(key, mark);
    }

    pub(crate) fn close_route(&mut self, mark: Mark, key: u64, statement: Statement) {
        let server = self.servers.entry(mark.capture).or_default();
        let is_surplus = self.routes.remove(&key).is_some_and(|opened| {
            if mark.at.is_some() {
                mark.since(opened) < HANDSHAKE
            } else {
                server.is_starting(mark) || mark.line.abs_diff(opened.line) <= HANDSHAKE_LINES
            }
        });
        if is_surplus || server.stopping.is_some() {
            self.routine_lines += 1;
        } else {
            self.add(mark, statement, None);
        }
    }

    /// The place of each episode, once all `captures` logs have been read.
    pub(crate) fn places(&self, captures: usize) -> Vec<Place> {
        let ending = self.final_shutdown(captures);
        let place = |mut index: usize| {
            // `impact` lists causes before their consequences, so this ends.
            while let Some(cause) = self.cause_of(&self.episodes[index]) {
                index = cause;
            }
            let root = &self.episodes[index];
            let is_ending = root.cause == cause::SERVER_STOPPED
                && ending.is_some_and(|ending| root.first >= ending)
                && root
                    .quotes
                    .iter()
                    .all(|quote| quote.statement.words == Some("Initiating Shutdown"));
            if root.cause == FIRST_ELECTION || is_ending {
                Place::Routine
            } else {
                Place::Root(index)
            }
        };
        (0..self.episodes.len()).map(place).collect()
    }

    /// The earliest outage that may have kept a publish at `mark` from being acknowledged.
    pub(crate) fn outage(
        &self,
        mark: Mark,
        account: Option<Name>,
        stream: Option<Name>,
    ) -> Option<Suspicion> {
        let own = stream.map(|name| self.find(account, name));
        let fits = |episode: &&Episode| {
            // An election and a restart end an outage.
            let lasts = match episode.cause {
                cause::LEADER_CHANGED | cause::SERVER_RESTARTED => Time::ZERO,
                _ => AFTERMATH,
            };
            impact::of(episode.cause).is_some_and(|impact| impact.withholds_acks)
                && (episode.stream.is_none() || own.is_none_or(|own| own == episode.stream))
                && episode.first.since(mark) <= delay(episode.cause)
                && mark.since(episode.last) <= lasts
        };
        let episode = self
            .episodes
            .iter()
            .filter(fits)
            .min_by_key(|episode| episode.first)?;
        let is_close = episode.first.since(mark).max(mark.since(episode.last)) <= CLOCK_SKEW;
        let is_own = episode.stream.is_some() && own == Some(episode.stream);
        let confidence = if is_close || is_own {
            Confidence::Likely
        } else {
            Confidence::Possible
        };
        Some(Suspicion {
            confidence,
            ..episode.quotes.first()?.clone()
        })
    }

    fn add(&mut self, mark: Mark, statement: Statement, stream: Option<usize>) {
        if impact::can_follow(cause::LEADER_CHANGED, statement.cause) {
            self.disturbed = Some(mark);
        }
        let mut key = EpisodeKey {
            cause: statement.cause,
            capture: mark.capture,
            stream,
        };
        let is_current = |index: &usize| mark.since(self.episodes[*index].last) <= EPISODE_GAP;
        let mut current = self.latest.get(&key).copied().filter(is_current);
        if current.is_none() && self.episodes.len() >= MAX_EPISODES {
            self.is_condensed = true;
            key.stream = None;
            current = self.latest.get(&key).copied();
        }
        let index = current.unwrap_or_else(|| {
            self.episodes.push(Episode {
                cause: statement.cause,
                stream: key.stream,
                first: mark,
                last: mark,
                count: 0,
                quotes: Vec::new(),
            });
            self.episodes.len() - 1
        });
        self.latest.insert(key, index);
        let episode = &mut self.episodes[index];
        episode.count += 1;
        // A collector may list one server after another.
        (episode.first, episode.last) = (episode.first.min(mark), episode.last.max(mark));
        let is_new = episode
            .quotes
            .iter()
            .all(|quote| quote.statement != statement);
        if is_new && episode.quotes.len() < MAX_QUOTES {
            episode.quotes.push(Suspicion::reported(mark, statement));
        }
    }

    fn find(&self, account: Option<Name>, name: Name) -> Option<usize> {
        self.streams
            .range((name, None)..)
            .take_while(|((other, _), _)| *other == name)
            .find(|((_, owner), _)| !Name::differ(account, *owner))
            .map(|(_, number)| *number)
    }

    fn number(&mut self, account: Option<Name>, name: Name) -> Option<usize> {
        let known = self.find(account, name);
        if known.is_some() || self.streams.len() >= MAX_STREAMS {
            return known;
        }
        let number = self.streams.len() + 1;
        self.streams.insert((name, account), number);
        Some(number)
    }

    /// The index of the episode that best explains `effect`: the most harmful that fits, and of equals the earliest.
    fn cause_of(&self, effect: &Episode) -> Option<usize> {
        let follows = impact::of(effect.cause)?.follows;
        let fits = |episode: &Episode| {
            let is_other_stream = episode
                .stream
                .zip(effect.stream)
                .is_some_and(|(one, other)| one != other);
            // A crash shows only when the server is back, while the others have missed it all along.
            let noticed = if episode.cause == cause::SERVER_RESTARTED {
                effect.last
            } else {
                effect.first
            };
            follows.contains(&episode.cause)
                && !is_other_stream
                && episode.first.since(noticed) <= delay(episode.cause)
                && effect.first.since(episode.last) <= AFTERMATH
        };
        let harm = |episode: &Episode| {
            impact::of(episode.cause).map_or(Harm::Unclear, |impact| impact.harm)
        };
        let candidates = self
            .episodes
            .iter()
            .enumerate()
            .filter(|(_, episode)| fits(episode));
        candidates
            .min_by_key(|(_, episode)| (std::cmp::Reverse(harm(episode)), episode.first))
            .map(|(index, _)| index)
    }

    /// The start of the shutdown with which all logs end, as they do when someone stops the servers to collect them.
    fn final_shutdown(&self, captures: usize) -> Option<Mark> {
        let stops: Option<Vec<Mark>> = (0..captures)
            .map(|capture| self.servers.get(&capture)?.stopping)
            .collect();
        let stops = stops?;
        let (first, last) = (*stops.iter().min()?, *stops.iter().max()?);
        (last.since(first) <= JOINT_SHUTDOWN).then_some(first)
    }
}

/// How long after its effects a cause may be logged. A server notices some only after a timeout.
fn delay(cause: &str) -> Time {
    match cause {
        cause::SERVER_RESTARTED
        | cause::SERVER_ISOLATED
        | cause::SLOW_ROUTE
        | cause::SLOW_CONSUMER
        | cause::ROUTE_LOST
        | cause::QUORUM_LOST
        | cause::LEADER_CHANGED => AFTERMATH,
        _ => CLOCK_SKEW,
    }
}
