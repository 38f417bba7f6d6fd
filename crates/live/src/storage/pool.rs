//! The storage limits that a run shares with other applications, as nats-server reports them.
//!
//! A server rejects a publish when the *usage* of the account or of the server would exceed its limit
//! (`wouldExceedLimits` in `server/jetstream.go`). A stream's `max_bytes` is a reservation, but it is compared only
//! with other reservations, and only when a stream is created or updated (`checkBytesLimits`). It therefore neither
//! proves that the storage is free nor keeps other streams from taking it.

use std::fmt;

use serde_json::Value;

use crate::error::clean;

/// Memory and file storage have separate limits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Memory,
    File,
}

impl Kind {
    /// Its name in a stream's configuration.
    pub(super) const fn word(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::File => "file",
        }
    }

    /// Reads `memory` or `storage`, after `prefix`. A missing limit is negative, and gives `None`.
    fn read(self, figures: &Value, prefix: &str) -> Option<f64> {
        let name = match self {
            Self::Memory => "memory",
            Self::File => "storage",
        };
        figures[format!("{prefix}{name}")]
            .as_f64()
            .filter(|bytes| *bytes >= 0.0)
    }
}

/// How one stream occupies storage. Sizes are in bytes per replica.
#[derive(Clone, Debug)]
pub(super) struct Footprint {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) replicas: u64,
    /// The servers that hold it. If they are unknown, this is empty and any server may.
    pub(super) servers: Vec<String>,
    pub(super) is_clustered: bool,
    /// Its `max_bytes`, or 0.
    pub(super) reserved: f64,
    pub(super) stored: f64,
}

impl Footprint {
    /// Reads a stream info response, of which only `config` is required.
    pub(super) fn from_info(info: &Value) -> Self {
        let (config, cluster) = (&info["config"], &info["cluster"]);
        let followers = cluster["replicas"].as_array().into_iter().flatten();
        let mut servers: Vec<String> = followers
            .map(|follower| &follower["name"])
            .chain([&cluster["leader"]])
            .filter_map(|name| name.as_str().map(clean))
            .collect();
        let replicas = config["num_replicas"].as_u64().unwrap_or(1).max(1);
        if (servers.len() as u64) < replicas {
            servers.clear();
        }
        Self {
            name: config["name"].as_str().unwrap_or_default().to_owned(),
            kind: if config["storage"] == "memory" {
                Kind::Memory
            } else {
                Kind::File
            },
            replicas,
            servers,
            is_clustered: cluster["name"].is_string(),
            reserved: config["max_bytes"].as_f64().unwrap_or(0.0).max(0.0),
            stored: info["state"]["bytes"].as_f64().unwrap_or(0.0),
        }
    }
}

/// Whose limit it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Scope {
    Account,
    /// The account's streams with this number of replicas.
    Tier(u64),
    /// A monitored server, by name.
    Server(String),
    /// A server outside a cluster, as far as one account can see it.
    Standalone,
}

/// One limit and its usage, in bytes over all replicas.
#[derive(Clone, Debug)]
pub(super) struct Pool {
    pub(super) scope: Scope,
    pub(super) kind: Kind,
    pub(super) limit: f64,
    pub(super) used: f64,
    /// What other streams have reserved.
    pub(super) reserved: f64,
    /// The part of `reserved` that they have not filled yet.
    pub(super) promised: f64,
}

impl Pool {
    /// Reads a server's `/varz`. `own` are the streams of the run.
    pub(super) fn of_server(varz: &Value, kind: Kind, own: &[Footprint]) -> Option<Self> {
        let stats = &varz["jetstream"]["stats"];
        let mut pool = Self {
            scope: Scope::Server(clean(varz["server_name"].as_str()?)),
            kind,
            limit: kind.read(&varz["jetstream"]["config"], "max_")?,
            used: kind.read(stats, "")?,
            reserved: kind.read(stats, "reserved_").unwrap_or(0.0),
            promised: 0.0,
        };
        pool.reserved = (pool.reserved - pool.total(own, |stream| stream.reserved)).max(0.0);
        // A server does not say which streams its usage belongs to, so this is the least that is still promised.
        let used_by_others = (pool.used - pool.total(own, |stream| stream.stored)).max(0.0);
        pool.promised = (pool.reserved - used_by_others).max(0.0);
        Some(pool)
    }

    /// What neither holds messages nor is promised to another stream.
    pub(super) fn free(&self) -> f64 {
        (self.limit - self.used - self.promised).max(0.0)
    }

    /// What the other streams leave for reservations.
    pub(super) fn unreserved(&self) -> f64 {
        (self.limit - self.reserved).max(0.0)
    }

    /// How many copies of each message of `stream` count against this limit.
    pub(super) fn copies(&self, stream: &Footprint) -> f64 {
        let copies = match &self.scope {
            _ if stream.kind != self.kind => 0,
            Scope::Account | Scope::Standalone => stream.replicas,
            Scope::Tier(replicas) if *replicas == stream.replicas => stream.replicas,
            Scope::Server(name) if stream.servers.is_empty() || stream.servers.contains(name) => 1,
            Scope::Tier(_) | Scope::Server(_) => 0,
        };
        copies as f64
    }

    /// Adds up a size per replica over all copies of `streams`.
    pub(super) fn total(&self, streams: &[Footprint], bytes: impl Fn(&Footprint) -> f64) -> f64 {
        streams
            .iter()
            .map(|stream| self.copies(stream) * bytes(stream))
            .sum()
    }

    pub(super) fn is_same_limit(&self, other: &Self) -> bool {
        self.scope == other.scope && self.kind == other.kind
    }
}

impl fmt::Display for Pool {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind.word();
        match &self.scope {
            Scope::Account => write!(formatter, "the account's {kind} storage"),
            Scope::Tier(replicas) => {
                write!(formatter, "the account's R{replicas} {kind} storage")
            }
            Scope::Server(name) => write!(formatter, "the {kind} storage of server {name}"),
            Scope::Standalone => write!(formatter, "the server's {kind} storage"),
        }
    }
}

/// A response to `$JS.API.INFO`, with the streams that explain its reservations.
pub(super) struct Account<'a> {
    pub(super) info: &'a Value,
    /// The streams of the run.
    pub(super) own: &'a [Footprint],
    /// The account's other streams, as far as they could be listed.
    pub(super) others: &'a [Footprint],
}

impl Account<'_> {
    /// The account's limit for `stream`, if it has one.
    pub(super) fn pool(&self, stream: &Footprint) -> Option<Pool> {
        let (kind, replicas) = (stream.kind, stream.replicas);
        // Usage counts every replica. So does an account-wide limit, but not that of a tier.
        match self.info["tiers"].get(format!("R{replicas}")) {
            Some(tier) => {
                let limit = kind.read(&tier["limits"], "max_")? * replicas as f64;
                Some(self.fill(Scope::Tier(replicas), kind, limit, tier))
            }
            None if self.info["tiers"].is_object() => None,
            None => {
                let limit = kind.read(&self.info["limits"], "max_")?;
                Some(self.fill(Scope::Account, kind, limit, self.info))
            }
        }
    }

    /// The part of a standalone server that this account can use, `capacity` bytes in all.
    pub(super) fn standalone(&self, kind: Kind, capacity: f64) -> Pool {
        self.fill(Scope::Standalone, kind, capacity, self.info)
    }

    /// The sum of `max_bytes` over all streams of the account, counting each once.
    pub(super) fn reserved(&self, kind: Kind) -> f64 {
        kind.read(self.info, "reserved_").unwrap_or(0.0)
    }

    fn fill(&self, scope: Scope, kind: Kind, limit: f64, figures: &Value) -> Pool {
        let mut pool = Pool {
            scope,
            kind,
            limit,
            used: kind.read(figures, "").unwrap_or(0.0),
            reserved: 0.0,
            promised: 0.0,
        };
        // Unlike usage, the reported reservations count each stream once, whatever its replicas.
        let known: f64 = self
            .own
            .iter()
            .chain(self.others)
            .filter(|stream| pool.copies(stream) > 0.0)
            .map(|stream| stream.reserved)
            .sum();
        // A stream that is not listed counts as empty, and as having as many replicas as those of the run.
        let copies = self.own.iter().map(|stream| pool.copies(stream));
        let unlisted = (kind.read(figures, "reserved_").unwrap_or(0.0) - known).max(0.0)
            * copies.fold(1.0, f64::max);
        let unfilled = |stream: &Footprint| (stream.reserved - stream.stored).max(0.0);
        pool.reserved = unlisted + pool.total(self.others, |stream| stream.reserved);
        pool.promised = unlisted + pool.total(self.others, unfilled);
        pool
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn stream(replicas: u64, max_bytes: i64, bytes: u64) -> Footprint {
        Footprint::from_info(&json!({
            "config": { "storage": "file", "num_replicas": replicas, "max_bytes": max_bytes },
            "state": { "bytes": bytes },
        }))
    }

    fn free(info: &Value, own: &Footprint, others: &[Footprint]) -> Option<f64> {
        let account = Account {
            info,
            own: std::slice::from_ref(own),
            others,
        };
        account.pool(own).map(|pool| pool.free() / pool.copies(own))
    }

    #[test]
    fn replicas_share_an_account_limit_but_not_a_tier_limit() {
        let usage = json!({ "storage": 300, "limits": { "max_storage": 900, "max_memory": -1 } });
        let mut own = stream(3, -1, 0);
        assert_eq!(free(&usage, &own, &[]), Some(200.0));
        let tiered = json!({ "tiers": { "R3": usage } });
        assert_eq!(free(&tiered, &own, &[]), Some(800.0));
        own.kind = Kind::Memory;
        assert_eq!(free(&usage, &own, &[]), None);
    }

    #[test]
    fn unfilled_reservations_of_other_streams_are_not_free() {
        let info =
            json!({ "storage": 130, "reserved_storage": 150, "limits": { "max_storage": 1_000 } });
        let (own, others) = (stream(1, 50, 0), [stream(3, 100, 10), stream(1, -1, 100)]);
        assert_eq!(free(&info, &own, &others), Some(600.0));
        assert_eq!(free(&info, &own, &[]), Some(770.0));
    }

    #[test]
    fn a_server_counts_only_the_replicas_that_it_holds() {
        let varz = json!({ "server_name": "n1", "jetstream": {
            "config": { "max_storage": 1_000 },
            "stats": { "storage": 120, "reserved_storage": 450 },
        } });
        let mut own = [stream(3, 50, 20)];
        let pool = Pool::of_server(&varz, Kind::File, &own).unwrap();
        assert_eq!((pool.free(), pool.copies(&own[0])), (580.0, 1.0));
        own[0].servers = vec!["n2".to_owned()];
        assert_eq!(pool.copies(&own[0]), 0.0);
    }
}
