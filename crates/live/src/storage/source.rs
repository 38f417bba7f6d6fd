//! Requests the storage figures of the account and of the servers.

use std::cell::RefCell;
use std::time::Duration;

use serde_json::{Value, json};

use super::pool::{Account, Footprint, Kind, Pool};
use crate::connection::connect::Connection;
use crate::error::LiveError;
use crate::monitoring::poll::Endpoint;

/// How often the first reading of the account is tried. Three timeouts outlast most elections.
const FIRST_ATTEMPTS: usize = 3;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// No server has this much storage.
const EXABYTE: f64 = 1e18;
/// The search for a server's capacity ends when its bounds are within this ratio.
const CAPACITY_PRECISION: f64 = 1.01;
/// JSStreamInvalidConfigF, and JSMemoryResourcesExceededErr or JSStorageResourcesExceededErr.
const INVALID_CONFIGURATION: u64 = 10_052;
const RESOURCES_EXCEEDED: [u64; 2] = [10_028, 10_047];

/// Something that reports limits.
pub(super) enum Source<'a> {
    Account {
        connection: &'a Connection,
        /// What a standalone server has for this account, if that is less than the account's limit.
        capacity: Option<(Kind, f64)>,
        /// The streams outside the run, when they were last listed.
        others: RefCell<Vec<Footprint>>,
    },
    Server(Endpoint<'a>),
}

/// The sources that answered before the run, each with its response, and why the others did not.
#[derive(Default)]
pub(super) struct Survey<'a> {
    pub(super) sources: Vec<(Source<'a>, Value)>,
    pub(super) failures: Vec<String>,
}

impl<'a> Survey<'a> {
    /// Reads the account and the `monitors`. `own` are the streams of the run, which need not exist yet.
    pub(super) async fn take(
        connection: &'a Connection,
        monitors: &'a [String],
        own: &[Footprint],
    ) -> Self {
        let mut survey = Self::default();
        let servers = monitors.iter().map(async |url| {
            let source = Source::Server(Endpoint::find(url).await?);
            source.read().await.map(|varz| (source, varz))
        });
        for (url, server) in monitors
            .iter()
            .zip(futures_util::future::join_all(servers).await)
        {
            match server {
                Ok(server) => survey.sources.push(server),
                Err(why) => survey
                    .failures
                    .push(format!("{url} does not report its storage ({why})")),
            }
        }
        match first_account_info(connection).await {
            Ok(info) => {
                let source = Source::Account {
                    connection,
                    capacity: standalone_capacity(connection, &info, own).await,
                    others: RefCell::default(),
                };
                source.list_streams(&info, own).await;
                survey.sources.push((source, info));
            }
            Err(why) => survey.failures.push(format!(
                "the account's storage is neither checked nor watched, so this run may fill it: {why}"
            )),
        }
        survey
    }

    /// Every limit that applies to one of `own`.
    pub(super) fn pools(&self, own: &[Footprint]) -> Vec<Pool> {
        self.sources
            .iter()
            .flat_map(|(source, response)| source.pools(response, own))
            .collect()
    }
}

impl Source<'_> {
    /// Requests the current figures.
    pub(super) async fn read(&self) -> Result<Value, String> {
        match self {
            Self::Account { connection, .. } => request(connection, "INFO", &json!({}))
                .await
                .map_err(|error| error.to_string()),
            Self::Server(endpoint) => {
                let varz = endpoint.varz().await?;
                if varz["jetstream"]["stats"].is_object() {
                    Ok(varz)
                } else {
                    Err("JetStream is not enabled".to_owned())
                }
            }
        }
    }

    /// The limits in `response` that apply to one of `own`.
    pub(super) fn pools(&self, response: &Value, own: &[Footprint]) -> Vec<Pool> {
        let mut pools: Vec<Pool> = Vec::new();
        let mut distinct: Vec<&Footprint> = own.iter().collect();
        distinct.dedup_by_key(|stream| (stream.kind, stream.replicas));
        let mut add = |pool: Option<Pool>| {
            if let Some(pool) = pool
                && pool.total(own, |_| 1.0) > 0.0
                && !pools.iter().any(|known| known.is_same_limit(&pool))
            {
                pools.push(pool);
            }
        };
        match self {
            Self::Account {
                capacity, others, ..
            } => {
                let account = Account {
                    info: response,
                    own,
                    others: &others.borrow(),
                };
                for stream in distinct {
                    add(account.pool(stream));
                }
                add(capacity.map(|(kind, bytes)| account.standalone(kind, bytes)));
            }
            Self::Server(_) => {
                for stream in distinct {
                    add(Pool::of_server(response, stream.kind, own));
                }
            }
        }
        pools
    }

    /// Finds out how much of their reservations the account's other streams have filled. If that fails, the last
    /// list remains.
    pub(super) async fn list_streams(&self, info: &Value, own: &[Footprint]) {
        let Self::Account {
            connection, others, ..
        } = self
        else {
            return;
        };
        let account = Account {
            info,
            own,
            others: &[],
        };
        let reserved = account.reserved(Kind::Memory) + account.reserved(Kind::File);
        let mut streams: Vec<Footprint> = Vec::new();
        if reserved > own.iter().map(|stream| stream.reserved).sum() {
            let Ok(listed) = stream_infos(connection).await else {
                return;
            };
            streams.extend(listed.iter().map(Footprint::from_info));
        }
        streams.retain(|stream| own.iter().all(|own| own.name != stream.name));
        others.replace(streams);
    }
}

/// The stream info of every stream of the account.
pub(super) async fn stream_infos(connection: &Connection) -> Result<Vec<Value>, LiveError> {
    let mut infos = Vec::new();
    loop {
        let page = request(connection, "STREAM.LIST", &json!({ "offset": infos.len() })).await?;
        let listed = page["streams"].as_array().map_or(&[][..], Vec::as_slice);
        infos.extend_from_slice(listed);
        if listed.is_empty() || page["total"].as_u64() <= Some(infos.len() as u64) {
            return Ok(infos);
        }
    }
}

/// An API request that the run can do without.
pub(super) async fn request(
    connection: &Connection,
    subject: &str,
    body: &Value,
) -> Result<Value, LiveError> {
    let subject = format!("{}.{subject}", connection.api_prefix);
    if connection.forbids(&subject).await {
        return Err(LiveError::Permission(format!(
            "allow publishing to {subject}"
        )));
    }
    let response = connection.optional_request(&subject, body).await;
    response.unwrap_or_else(|| Err(LiveError::system(subject, "no response")))
}

async fn first_account_info(connection: &Connection) -> Result<Value, LiveError> {
    let mut attempts = 1;
    loop {
        match request(connection, "INFO", &json!({})).await {
            Err(LiveError::System { .. } | LiveError::Api { .. }) if attempts < FIRST_ATTEMPTS => {
                attempts += 1;
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            response => return response,
        }
    }
}

/// The limit of a standalone server less what other accounts have reserved, if the account's own limit exceeds that.
///
/// No API tells an account the server's limit. But such a server compares a new stream's `max_bytes` with it before
/// it validates the configuration (`jsStreamCreateRequest`), so invalid requests find it and create nothing. A
/// cluster validates first, and seems to have room for anything.
async fn standalone_capacity(
    connection: &Connection,
    info: &Value,
    own: &[Footprint],
) -> Option<(Kind, f64)> {
    let stream = own.first().filter(|stream| !stream.is_clustered)?;
    let fits = async |bytes: f64| {
        let invalid = json!({
            "name": stream.name, "storage": stream.kind.word(), "max_bytes": bytes as u64, "max_age": -1,
        });
        let subject = format!("STREAM.CREATE.{}", stream.name);
        match request(connection, &subject, &invalid).await {
            Err(LiveError::Api { code, .. }) if code == INVALID_CONFIGURATION => Some(true),
            Err(LiveError::Api { code, .. }) if RESOURCES_EXCEEDED.contains(&code) => Some(false),
            _ => None,
        }
    };
    let account = Account {
        info,
        own,
        others: &[],
    };
    let reserved = account.reserved(stream.kind);
    let limit = account.pool(stream).map_or(EXABYTE, |pool| pool.limit);
    let (mut low, mut high) = (1.0, limit - reserved);
    if high < low || fits(high).await? {
        return None;
    }
    while high > low * CAPACITY_PRECISION {
        let middle = (low * high).sqrt();
        if fits(middle).await? {
            low = middle;
        } else {
            high = middle;
        }
    }
    Some((stream.kind, low + reserved))
}
