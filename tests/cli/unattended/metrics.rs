//! `--metrics`.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::TcpStream;
use std::time::Duration;

use crate::common::tree::read;
use crate::sandbox::{Sandbox, until};
use crate::scale::words;

const SCRAPE_INTERVAL: Duration = Duration::from_millis(100);

fn endpoint(sandbox: &Sandbox) -> String {
    sandbox.await_text("log", "/metrics\n");
    let log = sandbox.text_or_empty("log");
    let address = log
        .split("http://")
        .nth(1)
        .unwrap()
        .split('/')
        .next()
        .unwrap();
    address.to_owned()
}

/// The samples by name and labels, or none if the endpoint is gone.
fn scrape(address: &str) -> BTreeMap<String, f64> {
    let response = TcpStream::connect(address).and_then(|mut socket| {
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
        std::io::read_to_string(socket)
    });
    let response = response.unwrap_or_default();
    let samples = response
        .lines()
        .filter(|line| line.starts_with("tidegate_"));
    let samples = samples.filter_map(|line| line.rsplit_once(' '));
    samples
        .map(|(name, value)| (name.to_owned(), value.parse().unwrap()))
        .collect()
}

#[test]
fn serves_the_documented_metrics() {
    let file = "[[publishers]]\n[[faults]]\naction = 'slow'\ndelay = '1ms'\nfrom = '0s'";
    let sandbox = Sandbox::with(&[("s.toml", file)]);
    let line = "live s.toml --rate 200 --flow 5 --duration 5m --slo max<1h --metrics 0 --json";
    let _run = sandbox.start_logged("log", line);
    let address = &endpoint(&sandbox);
    assert!(address.starts_with("127.0.0.1:"), "{address}");
    let mut samples = BTreeMap::new();
    until("a verdict", || {
        std::thread::park_timeout(SCRAPE_INTERVAL);
        samples = scrape(address);
        samples.contains_key("tidegate_slo_met{objective=\"max<1h\"}")
    });
    assert_eq!(samples["tidegate_active_faults{action=\"slow\"}"], 1.0);
    assert_eq!(samples["tidegate_granted_flow"], 5.0);
    assert_eq!(
        samples["tidegate_response_time_seconds_bucket{le=\"0.0005\"}"],
        0.0
    );
    assert_eq!(
        samples["tidegate_response_time_seconds_bucket{le=\"+Inf\"}"],
        samples["tidegate_response_time_seconds_count"]
    );
    let guide = read("docs/reference/soak.md");
    let names = guide.split(|c: char| !c.is_ascii_lowercase() && c != '_');
    // Only a soak test knows its loss before the end.
    for name in names.filter(|name| name.starts_with("tidegate_") && !name.contains("lost")) {
        assert!(
            samples.keys().any(|known| known.starts_with(name)),
            "{name}"
        );
    }
}

#[test]
fn totals_equal_the_result() {
    let (sandbox, mut samples) = (Sandbox::new(), BTreeMap::new());
    let run = sandbox.start_logged("log", "live --rate 200 --messages 600 --metrics 0 --json");
    let address = &endpoint(&sandbox);
    until("the last scrape", || {
        std::thread::park_timeout(SCRAPE_INTERVAL);
        samples = scrape(address);
        samples.contains_key("tidegate_lost_messages")
    });
    let totals = &sandbox.finish_logged("log", run).document()["totals"];
    for name in ["published", "acknowledged"] {
        assert_eq!(
            totals[name].as_f64(),
            Some(samples[&format!("tidegate_{name}_messages_total")])
        );
    }
}

#[test]
fn unusable_addresses_are_explained() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    for (address, code) in [
        ("99999".to_owned(), 2),
        (taken.local_addr().unwrap().to_string(), 3),
    ] {
        let line = format!("live --messages 1 --json --metrics {address}");
        let error = Sandbox::new().run(&words(&line)).expect(code).err;
        assert!(
            error.contains("--metrics") && error.contains("port"),
            "{error}"
        );
    }
}
