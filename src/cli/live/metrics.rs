//! `--metrics`: serves the state of a live run to Prometheus.
//!
//! Counters and latencies come from the progress meter when they are scraped. Verdicts need a whole result, so they
//! come from the latest interim one.

use std::collections::BTreeMap;
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _, NoLabelSet, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::registry::Registry;
use tiny_http::{Header, Response, Server};

use crate::Cancel;
use crate::cli::{Failure, print};
use tidegate_core::machine::Time;
use tidegate_live::Clock;
use tidegate_live::progress::Meter;
use tidegate_observe::measure::LatencyHistogram;
use tidegate_report::{RunReport, Warning, printable};
use tidegate_scenario::{Config, Fault, FaultAction};

const CONTENT_TYPE: &str =
    "Content-Type: application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The upper bounds of the latency histogram are these multiples of each power of ten from 100 us to 10 s.
const BOUNDS_NS: [u64; 4] = [100_000, 200_000, 300_000, 500_000];
const DECADES: u32 = 6;
const LONGEST_LINGER: Time = Time::from_secs(120);
const CANCEL_INTERVAL: Duration = Duration::from_millis(50);

/// Parses `PORT`, `:PORT` or `HOST:PORT`.
pub(super) fn parse_address(text: &str) -> Result<SocketAddr, String> {
    if let Ok(port) = text.strip_prefix(':').unwrap_or(text).parse::<u16>() {
        return Ok((Ipv4Addr::LOCALHOST, port).into());
    }
    let mut found = text.to_socket_addrs().into_iter().flatten();
    found.next().ok_or_else(|| {
        "expected a port such as 9464, or an address such as 0.0.0.0:9464".to_owned()
    })
}

/// The HTTP endpoint. It serves until the process ends.
#[derive(Clone, Default)]
pub(super) struct Exporter(Arc<(Mutex<State>, Condvar)>);

#[derive(Default)]
struct State {
    run: Run,
    /// Started by the latest scrape, and the time between that and the one before.
    since_scrape: Option<Clock>,
    scrape_interval: Option<Time>,
    /// A run has ended, and nobody has received its totals.
    is_unscraped: bool,
}

/// What is known about the current run.
#[derive(Default)]
struct Run {
    meter: Meter,
    faults: Vec<Fault>,
    is_active: bool,
    /// The result's published and acknowledged messages and gaps, once it has ended.
    totals: Option<[u64; 3]>,
    lost: Option<u64>,
    objectives: BTreeMap<String, f64>,
    server_memory: BTreeMap<String, f64>,
}

impl Exporter {
    pub(super) fn bind(address: SocketAddr) -> Result<Self, Failure> {
        let server = Server::http(address).map_err(|error| {
            Failure::Surroundings(format!(
                "--metrics {address}: cannot listen: {error}; choose another port"
            ))
        })?;
        print::note(&format!(
            "serving metrics on http://{}/metrics",
            server.server_addr()
        ));
        let exporter = Self::default();
        let serving = exporter.clone();
        std::thread::spawn(move || serving.serve(&server));
        Ok(exporter)
    }

    /// Starts the metrics of a run from zero, and returns the meter that it must feed.
    pub(super) fn begin(&self, config: &Config) -> Meter {
        let meter = Meter::default();
        self.state().run = Run {
            meter: meter.clone(),
            faults: config.faults.clone(),
            is_active: true,
            ..Run::default()
        };
        meter
    }

    /// Takes the verdicts of an interim result.
    pub(super) fn update(&self, report: &RunReport) {
        let run = &mut self.state().run;
        run.lost = report.totals.lost;
        let measured = report.slo.iter().filter(|check| check.measured.is_some());
        let verdicts = measured.map(|check| (check.objective.clone(), f64::from(check.met)));
        run.objectives = verdicts.collect();
        let memory = report.servers.iter().filter_map(|server| {
            let bytes = (*server.memory_bytes.last()?)?;
            Some((server.name.clone(), bytes as f64))
        });
        run.server_memory = memory.collect();
    }

    /// Takes the final result.
    pub(super) fn end(&self, report: &RunReport) {
        self.update(report);
        let (mut state, totals) = (self.state(), &report.totals);
        let verdicts = report.slo.iter();
        state.run.objectives = verdicts
            .map(|check| (check.objective.clone(), f64::from(check.met)))
            .collect();
        // The result omits a lost worker, but a counter must not fall.
        let is_whole = !report.has_warning(Warning::GENERATOR_LOST);
        state.run.totals = is_whole.then_some([totals.published, totals.acknowledged, totals.gaps]);
        (state.run.is_active, state.is_unscraped) = (false, true);
    }

    /// If someone scrapes regularly, waits until they have the final totals.
    pub(super) fn await_scrape(&self, cancel: &Cancel) {
        let (mut state, waiting) = (self.state(), Clock::start());
        let Some(interval) = state.scrape_interval.filter(|_| state.is_unscraped) else {
            return;
        };
        print::note("waiting for the last scrape of the metrics");
        let limit = (interval + interval + Time::from_secs(5)).min(LONGEST_LINGER);
        while state.is_unscraped && waiting.now() < limit && !cancel.is_cancelled() {
            let woken = self.0.1.wait_timeout(state, CANCEL_INTERVAL);
            state = woken.unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    fn serve(&self, server: &Server) {
        let mut registry = Registry::with_prefix("tidegate");
        registry.register_collector(Box::new(self.clone()));
        for request in server.incoming_requests() {
            if request.url().split('?').next() != Some("/metrics") {
                let hint = Response::from_string("The metrics are at /metrics.\n");
                let _ = request.respond(hint.with_status_code(404));
                continue;
            }
            let (is_final, mut body) = (self.state().is_unscraped, String::new());
            let _ = text::encode(&mut body, &registry);
            let header: Header = CONTENT_TYPE.parse().expect("the header is a constant");
            let response = Response::from_string(body).with_header(header);
            let is_sent = request.respond(response).is_ok();
            let mut state = self.state();
            let previous = state.since_scrape.replace(Clock::start());
            // The longest, because an occasional manual request shortens one interval.
            state.scrape_interval = previous.map(|it| it.now()).max(state.scrape_interval);
            state.is_unscraped &= !(is_final && is_sent);
            self.0.1.notify_all();
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Exporter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Exporter").finish_non_exhaustive()
    }
}

impl Collector for Exporter {
    fn encode(&self, mut out: DescriptorEncoder<'_>) -> fmt::Result {
        let run = &self.state().run;
        let now = run.meter.totals();
        let [published, acknowledged, gaps] = run.totals.unwrap_or([now.sent, now.acked, now.gaps]);
        for (name, help, value) in [
            ("published_messages", "Messages sent", published),
            (
                "acknowledged_messages",
                "Messages acknowledged",
                acknowledged,
            ),
            ("gaps", "Gap reports", gaps),
            (
                "errors",
                "Error replies, timeouts and client errors",
                now.errors,
            ),
            ("faults", "Faults injected", now.injected),
        ] {
            let counter = out.encode_descriptor(name, help, None, MetricType::Counter)?;
            ConstCounter::new(value).encode(counter)?;
        }
        for (name, help, value) in [
            (
                "run_active",
                "1 until the result is final",
                Some(run.is_active.into()),
            ),
            (
                "granted_flow",
                "Messages per ack in the latest flow ack",
                Some(now.flow.into()),
            ),
            (
                "lost_messages",
                "Messages found missing from the stream",
                run.lost,
            ),
        ] {
            if let Some(value) = value {
                let mut gauge = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
                gauge.encode_gauge(&(value as f64))?;
            }
        }
        let mut faults = BTreeMap::new();
        for (index, fault) in (0..).zip(&run.faults) {
            // These are instantaneous, and never heal.
            let lasts = fault.action != FaultAction::StepDown && !fault.refused;
            let is_active = run.is_active && lasts && now.faults.contains(&index);
            *faults.entry(fault.action.word().to_owned()).or_default() += f64::from(is_active);
        }
        for (name, help, label, values) in [
            ("active_faults", "Faults in effect", "action", &faults),
            (
                "slo_met",
                "1 if the run so far meets the objective",
                "objective",
                &run.objectives,
            ),
            (
                "server_memory_bytes",
                "Resident memory of a server",
                "server",
                &run.server_memory,
            ),
        ] {
            let mut family = out.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (key, value) in values {
                let labels = [(label, label_value(key))];
                family.encode_family(&labels)?.encode_gauge(value)?;
            }
        }
        encode_latency(&mut out, run.meter.all_latency().as_ref())
    }
}

fn encode_latency(
    out: &mut DescriptorEncoder<'_>,
    latency: Option<&LatencyHistogram>,
) -> fmt::Result {
    let decades = (0..DECADES).map(|decade| 10_u64.pow(decade));
    let bounds = decades.flat_map(|decade| BOUNDS_NS.map(|bound| (bound * decade) as f64 / 1e9));
    let mut buckets: Vec<_> = bounds
        .chain([f64::INFINITY])
        .map(|bound| (bound, 0))
        .collect();
    let (mut sum, mut count) = (0.0, 0);
    for value in latency.into_iter().flat_map(|it| it.iter_recorded()) {
        let (seconds, samples) = (
            value.value_iterated_to() as f64 / 1e9,
            value.count_at_value(),
        );
        let bucket = buckets.partition_point(|(bound, _)| *bound < seconds);
        buckets[bucket].1 += samples;
        (sum, count) = (sum + seconds * samples as f64, count + samples);
    }
    let help = "Time from a message's intended send time to its ack";
    out.encode_descriptor("response_time_seconds", help, None, MetricType::Histogram)?
        .encode_histogram::<NoLabelSet>(sum, count, &buckets, None)
}

/// The encoder writes label values as they are, and a server chooses its own name.
fn label_value(text: &str) -> String {
    printable(text).replace('\\', "\\\\").replace('"', "\\\"")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listens_on_loopback_by_default() {
        let parsed = |text| parse_address(text).map(|address| address.to_string()).ok();
        for text in ["9464", ":9464", "127.0.0.1:9464"] {
            assert_eq!(parsed(text).as_deref(), Some("127.0.0.1:9464"));
        }
        assert_eq!(parsed("[::]:1").as_deref(), Some("[::]:1"));
        assert_eq!(
            [parsed("70000"), parsed(""), parsed("::1:")],
            [const { None }; 3]
        );
    }

    #[test]
    fn labels_stay_text() {
        assert_eq!(label_value(r#"a"} 1\"#), r#"a\"} 1\\"#);
        assert!(!label_value("a\nb").contains('\n'));
    }
}
