//! Polls the servers' monitoring endpoints during a run.
//!
//! A dedicated thread keeps this from affecting publishers or their timing. A server that is down,
//! frozen or returns invalid data leaves a gap in its series and never fails the run. If it never
//! responds, a note explains why.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::{oneshot, watch};
use tokio::time::MissedTickBehavior;

use crate::generator::clock::Clock;
use crate::monitoring::responses::{
    MonitorResponses, Page, StreamIdentity, body, find_in_page, lags_of,
};
use tidegate_core::machine::Time;
use tidegate_core::units::{Bytes, Span};
use tidegate_observe::measure::{ServerFigures, ServerSeries};

/// Maximum response size. Larger responses are discarded.
const MAX_RESPONSE_BYTES: u64 = 4 << 20;
/// Response timeout, capped at the polling interval.
const TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for the one-time DNS lookup.
const LOOKUP: Duration = Duration::from_secs(5);
/// Once a second, nats-server measures its CPU use over the past second (`server/pse/pse_linux.go`).
/// Until this time, the value may therefore cover time before the run.
const CPU_VALID_FROM: Time = Time::from_secs(2);
/// Timeout of the last reading, which catches the memory of a run that is shorter than the interval.
const LAST_TIMEOUT: Duration = Duration::from_millis(500);
/// The connections with the most pending bytes.
const CONNZ: &str = "connz?sort=pending&limit=256";
/// Accounts per page of `/jsz`.
const JSZ_PAGE: usize = 1_024;
const MAX_JSZ_PAGES: usize = 256;

/// A server to poll.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Monitored {
    /// Its name in results. `None` uses the name that the server reports.
    pub(crate) name: Option<String>,
    /// Its monitoring port, such as `http://127.0.0.1:8222`.
    pub(crate) url: String,
}

/// A running monitor thread.
pub(crate) struct Monitor {
    end: oneshot::Sender<()>,
    series: watch::Receiver<Vec<ServerSeries>>,
    thread: JoinHandle<MonitorReport>,
}

/// The monitoring data of a run.
#[derive(Debug, Default)]
pub(crate) struct MonitorReport {
    /// One series per server.
    pub(crate) series: Vec<ServerSeries>,
    /// Notes on servers that never responded.
    pub(crate) notes: Vec<String>,
}

impl Monitor {
    /// Starts polling `servers` for their own metrics and those of `stream`, at interval `every` and
    /// with timestamps from `clock`. Returns `None` if there are no servers or the thread cannot start.
    pub(crate) fn start(
        servers: Vec<Monitored>,
        stream: StreamIdentity,
        every: Duration,
        clock: Clock,
    ) -> Option<Self> {
        if servers.is_empty() {
            return None;
        }
        let ((end, ended), (so_far, series)) = (oneshot::channel(), watch::channel(Vec::new()));
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .ok()?;
        let work = move || {
            let report = runtime.block_on(poll(&servers, &stream, every, clock, ended, &so_far));
            // Do not wait for a pending DNS lookup.
            runtime.shutdown_background();
            report
        };
        let thread = std::thread::Builder::new().name("monitor".to_owned());
        let thread = thread.spawn(work).ok()?;
        Some(Self {
            end,
            series,
            thread,
        })
    }

    /// The data so far.
    pub(crate) fn series(&self) -> Vec<ServerSeries> {
        self.series.borrow().clone()
    }

    /// Stops polling and returns the data.
    pub(crate) fn finish(self) -> MonitorReport {
        // The thread runs until it receives this.
        let _ = self.end.send(());
        self.thread.join().unwrap_or_default()
    }
}

async fn poll(
    servers: &[Monitored],
    stream: &StreamIdentity,
    every: Duration,
    clock: Clock,
    mut ended: oneshot::Receiver<()>,
    so_far: &watch::Sender<Vec<ServerSeries>>,
) -> MonitorReport {
    let mut all: Vec<PollState> = servers.iter().map(PollState::new).collect();
    let found = join_all(servers.iter().map(|server| Endpoint::find(&server.url)));
    let endpoints = tokio::select! {
        biased;
        _ = &mut ended => {
            let unfound = Err("the run ended before the DNS lookup completed".to_owned());
            all.iter_mut().for_each(|polled| polled.record(&unfound));
            return report(all);
        }
        endpoints = found => endpoints,
    };
    let timeout = every.min(TIMEOUT);
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // Take a sample once every `ticks_each` ticks. The others only look for a peak in memory.
    let (mut ticks_each, mut left) = (1_u64, 0);
    loop {
        tokio::select! {
            biased;
            _ = &mut ended => break,
            _ = ticks.tick() => {}
        }
        if left > 0 {
            left -= 1;
            read_memory(&mut all, &endpoints, timeout, clock).await;
            continue;
        }
        left = ticks_each - 1;
        let at_ns = clock.now().as_nanos();
        let round = join_all(
            endpoints
                .iter()
                .map(|endpoint| answers(endpoint, timeout, stream)),
        );
        let round = tokio::select! {
            biased;
            _ = &mut ended => break,
            round = round => round,
        };
        let lags = lags_of(round.iter().flatten());
        for (polled, report) in all.iter_mut().zip(&round) {
            polled.record(report);
            polled
                .series
                .push(at_ns, figures(report.as_ref().ok(), &lags, at_ns));
        }
        if all.iter().any(|polled| polled.series.is_full()) {
            all.iter_mut().for_each(PollState::thin_out);
            ticks_each = ticks_each.saturating_mul(2);
        }
        so_far.send_replace(all.iter().map(|polled| polled.series.clone()).collect());
    }
    read_memory(&mut all, &endpoints, LAST_TIMEOUT, clock).await;
    report(all)
}

/// Raises the memory of each server's latest sample to its present value.
async fn read_memory(
    all: &mut [PollState],
    endpoints: &[Result<Endpoint<'_>, String>],
    timeout: Duration,
    clock: Clock,
) {
    let readings = endpoints.iter().map(async |endpoint| {
        let varz = tokio::time::timeout(timeout, get(endpoint.as_ref().ok()?, "varz")).await;
        let responses = MonitorResponses::read(&varz.ok()?.ok()?, None, None, "").ok()?;
        responses.figures().memory_bytes
    });
    for (polled, bytes) in all.iter_mut().zip(join_all(readings).await) {
        if polled.series.at_ns.is_empty() && bytes.is_some() {
            let now = clock.now().as_nanos();
            polled.series.push(now, ServerFigures::default());
        }
        if let Some(peak) = polled.series.memory_bytes.last_mut() {
            *peak = bytes.max(*peak);
        }
    }
}

/// The polling state of one server.
struct PollState {
    series: ServerSeries,
    /// The latest failure, or `None` once the server has responded.
    silent: Option<String>,
}

impl PollState {
    fn new(server: &Monitored) -> Self {
        let name = server.name.clone().unwrap_or_default();
        Self {
            series: ServerSeries::new(name, server.url.clone()),
            silent: Some(String::new()),
        }
    }

    /// Drops every second sample, but no peak in memory.
    fn thin_out(&mut self) {
        for pair in self.series.memory_bytes.chunks_exact_mut(2) {
            pair[0] = pair[0].max(pair[1]);
        }
        self.series.thin_out();
    }

    fn record(&mut self, report: &Result<MonitorResponses, String>) {
        match report {
            Ok(report) => {
                self.silent = None;
                if self.series.name.is_empty() {
                    self.series.name = report.server().unwrap_or_default().to_owned();
                }
            }
            Err(why) => {
                if let Some(silent) = &mut self.silent {
                    silent.clone_from(why);
                }
            }
        }
    }
}

/// Builds the report. A server whose name is unknown is identified by its URL.
fn report(all: Vec<PollState>) -> MonitorReport {
    let mut report = MonitorReport::default();
    for PollState { mut series, silent } in all {
        let monitor = &series.monitor;
        // The run may have ended before the first poll.
        if let Some(why) = silent.filter(|why| !why.is_empty()) {
            let label = match series.name.as_str() {
                "" => String::new(),
                name => format!(" of {name}"),
            };
            report.notes.push(format!(
                "the monitoring port{label} at {monitor} never responded, so its server metrics are \
                 missing: {why}"
            ));
        }
        if series.name.is_empty() {
            series.name.clone_from(&series.monitor);
        }
        report.series.push(series);
    }
    report
}

/// Combines a server's metrics with the replica lag that the leader reports for it.
fn figures(
    report: Option<&MonitorResponses>,
    lags: &BTreeMap<&str, u64>,
    at_ns: u64,
) -> ServerFigures {
    let Some(report) = report else {
        return ServerFigures::default();
    };
    let figures = report.figures();
    ServerFigures {
        cpu_percent: figures
            .cpu_percent
            .filter(|_| at_ns >= CPU_VALID_FROM.as_nanos()),
        raft_lag: report.server().and_then(|name| lags.get(name).copied()),
        ..figures
    }
}

/// A resolved monitoring endpoint.
pub(crate) struct Endpoint<'a> {
    authority: &'a str,
    base: &'a str,
    addresses: Vec<SocketAddr>,
    /// The offset of the page of `/jsz` to request first.
    jsz_offset: Cell<usize>,
}

impl<'a> Endpoint<'a> {
    /// Resolves a monitoring URL.
    ///
    /// # Errors
    /// Fails if the URL is invalid or the lookup fails or times out.
    pub(crate) async fn find(url: &'a str) -> Result<Self, String> {
        let (authority, base) = parts(url).ok_or("invalid URL")?;
        let lookup = tokio::time::timeout(LOOKUP, lookup_host(authority)).await;
        let found = lookup.map_err(|_| "DNS lookup timed out")?;
        let found = found.map_err(|error| format!("DNS lookup failed: {error}"))?;
        Ok(Self {
            authority,
            base,
            addresses: found.collect(),
            jsz_offset: Cell::new(0),
        })
    }

    /// Reads `/varz`.
    ///
    /// # Errors
    /// Fails unless the server responds with JSON in time.
    pub(crate) async fn varz(&self) -> Result<serde_json::Value, String> {
        let response = tokio::time::timeout(TIMEOUT, get(self, "varz")).await;
        let response = response
            .map_err(|_| "timed out")?
            .map_err(|error| error.to_string())?;
        let json = body(&response).map_err(|error| error.to_string())?;
        serde_json::from_slice(json).map_err(|error| error.to_string())
    }
}

/// Polls one server.
///
/// # Errors
/// Fails if `/varz` cannot be read.
async fn answers(
    endpoint: &Result<Endpoint<'_>, String>,
    timeout: Duration,
    stream: &StreamIdentity,
) -> Result<MonitorResponses, String> {
    let endpoint = endpoint.as_ref().map_err(Clone::clone)?;
    let fetch = async |path: &str| {
        let got = tokio::time::timeout(timeout, get(endpoint, path)).await;
        let late = |_| {
            format!(
                "timed out after {}",
                Span(Time::from_nanos(timeout.as_nanos() as u64))
            )
        };
        got.map_err(late)?.map_err(|error| error.to_string())
    };
    let jsz = async {
        let offset = &endpoint.jsz_offset;
        for _ in 0..MAX_JSZ_PAGES {
            let path = format!(
                "jsz?accounts=true&streams=true&limit={JSZ_PAGE}&offset={}",
                offset.get()
            );
            let page = fetch(&path).await?;
            match find_in_page(&page, JSZ_PAGE, stream) {
                Page::Found => return Ok(page),
                Page::Full => offset.set(offset.get() + JSZ_PAGE),
                Page::Last => break,
            }
        }
        offset.set(0);
        Err("the stream is not listed".to_owned())
    };
    let (varz, jsz, connz) = tokio::join!(fetch("varz"), jsz, fetch(CONNZ));
    let (jsz, connz) = (jsz.ok(), connz.ok());
    MonitorResponses::read_for(&varz?, jsz.as_deref(), connz.as_deref(), stream)
        .map_err(|error| error.to_string())
}

/// Fetches a raw HTTP response, including its headers.
pub(super) async fn get(endpoint: &Endpoint<'_>, path: &str) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect(&endpoint.addresses[..]).await?;
    let (authority, base) = (endpoint.authority, endpoint.base);
    // With HTTP/1.0, closing the connection ends the body.
    let request = format!("GET {base}/{path} HTTP/1.0\r\nHost: {authority}\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut answer = Vec::new();
    stream
        .take(MAX_RESPONSE_BYTES + 1)
        .read_to_end(&mut answer)
        .await?;
    if answer.len() as u64 > MAX_RESPONSE_BYTES {
        let what = format!("the response is larger than {}", Bytes(MAX_RESPONSE_BYTES));
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, what));
    }
    Ok(answer)
}

/// Splits a monitoring URL into its authority and base path.
fn parts(url: &str) -> Option<(&str, &str)> {
    let rest = url.strip_prefix("http://")?;
    let (authority, base) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    Some((authority, base.trim_end_matches('/')))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;
    use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

    use super::*;

    #[test]
    fn parses_authority_and_base_path() {
        assert_eq!(parts("http://[::1]:8222"), Some(("[::1]:8222", "")));
        assert_eq!(parts("http://a:1/nats/"), Some(("a:1", "/nats")));
        assert_eq!(parts("nats://a:1"), None);
    }

    /// Four servers: healthy, silent, unreachable, and one that does not speak HTTP.
    #[tokio::test]
    async fn unresponsive_server_leaves_a_gap() {
        let well = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let other = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let gone = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let monitored = |address: std::net::SocketAddr| Monitored {
            name: None,
            url: format!("http://{address}"),
        };
        let servers = vec![
            monitored(well.local_addr().unwrap()),
            monitored(silent.local_addr().unwrap()),
            monitored(gone.local_addr().unwrap()),
            monitored(other.local_addr().unwrap()),
        ];
        drop(gone);
        // The client may disconnect before the response is complete.
        let respond = |listener: TcpListener,
                       report: &'static [u8],
                       polled: UnboundedSender<()>| async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let _ = stream.read(&mut [0; 256]).await;
                let _ = stream.write_all(report).await;
                let _ = polled.send(());
            }
        };
        let report = b"HTTP/1.0 200 OK\r\n\r\n{\"server_name\":\"n\",\"mem\":7}";
        let (polled, mut questions) = unbounded_channel();
        tokio::spawn(respond(well, report, polled));
        let (polled, _unheard) = unbounded_channel();
        tokio::spawn(respond(other, b"INFO {}\r\n", polled));
        let clock = Clock::start();
        let every = Duration::from_secs(1);
        let monitor = Monitor::start(servers, StreamIdentity::named("S"), every, clock).unwrap();
        // Each poll makes three requests, so the seventh means that two polls have finished.
        for _ in 0..7 {
            questions.recv().await.unwrap();
        }
        let MonitorReport { series: all, notes } = monitor.finish();
        let polls = all[0].at_ns.len();
        assert!(polls >= 2, "{all:?}");
        assert!(
            all.iter()
                .all(|series| series.is_whole() && series.at_ns.len() == polls)
        );
        assert_eq!(
            (
                all[0].name.as_str(),
                all[0].memory_bytes.iter().find_map(|bytes| *bytes)
            ),
            ("n", Some(7))
        );
        assert_eq!(all[0].slow_consumers[0], None, "it did not say");
        assert_eq!(
            [all[1].memory_bytes[0], all[2].memory_bytes[0]],
            [None, None]
        );
        assert_eq!(all[1].name, all[1].monitor);
        let reasons = [
            "timed out after 1s",
            "refused",
            "not from a monitoring port",
        ];
        assert_eq!(notes.len(), reasons.len(), "{notes:?}");
        for ((note, series), why) in notes.iter().zip(&all[1..]).zip(reasons) {
            let name = format!("the monitoring port at {} never responded", series.monitor);
            assert!(note.starts_with(&name) && note.contains(why), "{note}");
        }
    }

    /// A poll that `finish` had waited for would have left a sample.
    #[tokio::test(start_paused = true)]
    async fn finishing_cancels_a_poll_in_flight() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", silent.local_addr().unwrap());
        let servers = [Monitored { name: None, url }];
        let (end, ended) = oneshot::channel();
        let finish = async {
            tokio::time::sleep(TIMEOUT / 2).await;
            end.send(()).unwrap();
        };
        let stream = StreamIdentity::named("S");
        let so_far = watch::Sender::default();
        let (report, ()) = tokio::join!(
            poll(&servers, &stream, TIMEOUT, Clock::start(), ended, &so_far),
            finish
        );
        assert!(report.series[0].at_ns.is_empty());
    }

    #[test]
    fn cpu_use_from_before_the_run_is_unknown() {
        let varz = b"HTTP/1.0 200 OK\r\n\r\n{\"server_name\":\"n\",\"mem\":7,\"cpu\":4}";
        let report = MonitorResponses::read(varz, None, None, "S").unwrap();
        let cpu = |at_ns| figures(Some(&report), &BTreeMap::new(), at_ns).cpu_percent;
        assert_eq!([1_500_000_000, 2_000_000_000].map(cpu), [None, Some(4.0)]);
    }
}
