//! The reports of synthetic runs, as text and as HTML.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use tidegate_observe::measure::{FaultTimes, LossReport, LostRange};

use super::*;
use crate::synthetic::{self, faulty_result};
use crate::{RunSet, STYLE};

#[test]
fn summary_leads_with_verdict() {
    let text = table(&faulty_result(), false);
    let lines: Vec<&str> = text.lines().collect();
    assert!(lines[0].starts_with("VIOLATION  sim sims/nats/steady.toml seed 7"));
    let head = lines[..12].join("\n");
    for part in [
        "unmet  verdict: expected pass, got violation",
        "violation  gate [fast.flow.gate] at 4.200000 s (publisher 0, batch 0)",
        "would be released by flow ack 4711",
        "replay  tidegate sim sims/nats/steady.toml --seed 7",
    ] {
        assert!(head.contains(part), "{part}\n{text}");
    }
    assert!(text.contains("ack latency"));
}

#[test]
fn lists_faults_and_leaders() {
    let mut result = faulty_result();
    result.faults = vec![FaultTimes {
        fault: 1,
        count: 1,
        at_ns: vec![5_500_000_000],
        last_ns: 5_500_000_000,
        servers: vec!["server 1".to_owned()],
        ..FaultTimes::default()
    }];
    let text = table(&result, false);
    assert!(
        text.contains("\nfault 1: link cut, server 1, 5.500000 s\n"),
        "{text}"
    );
    assert!(text.contains("\nnew leader: "), "{text}");
}

#[test]
fn shows_backlog_and_servers() {
    let mut result = faulty_result();
    assert!(!table(&result, false).contains("never sent"));
    result.totals.offered = result.totals.published + 1_234;
    let text = table(&result, false);
    let page = crate::page(&result).unwrap();
    let row = text.lines().find(|line| line.contains("never sent"));
    assert!(row.is_some_and(|row| row.contains("1,234")), "{text}");
    assert!(page.contains("<th>never sent</th><td>1,234"));
    for (name, said) in [
        ("server 0", "never answered"),
        (
            "server 2",
            "1 slow consumers; replica lag up to 10 append entries",
        ),
    ] {
        let line = text.lines().find(|line| line.starts_with(name));
        assert!(line.is_some_and(|line| line.contains(said)), "{text}");
        assert!(page.contains(said), "{said}");
    }
}

#[test]
fn shows_distinct_socket_latency() {
    let mut result = faulty_result();
    for (socket, shown) in [
        (result.ack_latency_ns.clone(), false),
        (result.response_time_ns.clone(), true),
    ] {
        result.socket_latency_ns = Some(socket);
        let page = crate::page(&result).unwrap();
        assert_eq!(table(&result, false).contains("\nack at the socket"), shown);
        assert_eq!(page.contains(">ack at the socket</td>"), shown);
    }
}

#[test]
fn shows_generator_headroom() {
    let mut result = faulty_result();
    assert!(!table(&result, false).contains("generator"));
    result.generator = Some(synthetic::generator());
    let text = table(&result, false);
    let text = text
        .split(' ')
        .filter(|word| !word.is_empty())
        .collect::<Vec<_>>()
        .join(" ");
    for line in [
        "generator 90 % of a core, waited 5 ms for one; 200k msg/s of CPU time",
        "client ceiling 240k msg/s, of which the run used 75 %: client-bound",
        "wake-up lag p50 50 us, p99 2 ms, max 2 ms; 3 late starts",
    ] {
        assert!(text.contains(line), "{line}\n{text}");
    }
    let page = crate::page(&result).unwrap();
    assert!(page.contains("<th>client ceiling</th><td>240k msg/s"));
}

#[test]
fn an_interrupted_run_has_not_passed() {
    let mut record = crate::empty_record();
    record.partial = true;
    let result = RunResult::new(record);
    let text = table(&result, false);
    let first = text.lines().next().unwrap();
    assert!(first.starts_with("PARTIAL  sim "), "{first}");
    assert!(first.ends_with("ended early, no failures until then"));
    assert!(text.contains("unmet  the run ended early"), "{text}");
    let set = RunSet::new(vec![result, faulty_result()]).unwrap();
    let text = set_table(&set, false);
    assert!(
        text.contains("2 runs (partial: ended early): 0 as expected, 2 not"),
        "{text}"
    );
}

#[test]
fn escapes_terminal_controls() {
    let mut result = faulty_result();
    result.file = "evil\x1b]0;title\x07.toml".to_owned();
    result.notes.push("\u{202e}note".to_owned());
    let plain = table(&result, false);
    let is_control = |c: char| c.is_control() && c != '\n';
    assert!(!plain.contains(is_control), "{plain:?}");
    assert!(!plain.contains('\u{202e}'));
    let set = RunSet::new(vec![result.clone()]).unwrap();
    assert!(!set_table(&set, false).contains(is_control));
    // With colour, the only escapes are colour codes, which end in `m`.
    let coloured = table(&result, true);
    for part in coloured.split('\x1b').skip(1) {
        let code: String = part.chars().take_while(|c| *c != 'm').collect();
        assert!(code.starts_with('['), "{part:?}");
        assert!(code[1..].chars().all(|c| c.is_ascii_digit() || c == ';'));
    }
}

#[test]
fn set_lists_failed_runs() {
    let mut good = faulty_result();
    good.expected = true;
    let mut runs = vec![good; 30];
    runs[25].expected = false;
    runs[25].seed = 4_711;
    let set = RunSet::new(runs).unwrap();
    let text = set_table(&set, false);
    assert!(text.contains("seed 4711"), "{text}");
    assert!(text.contains("and 9 more as expected"), "{text}");
    assert!(text.contains("30 runs: 29 as expected, 1 not"), "{text}");
}

#[test]
fn a_lost_worker_is_in_the_headline_of_both_reports() {
    let mut result = RunResult::new(crate::RunRecord {
        partial: true,
        ..crate::empty_record()
    });
    result.note_lost_generators(&["worker a was lost".to_owned()]);
    for report in [table(&result, false), crate::page(&result).unwrap()] {
        assert!(report.contains("part of the load is missing"));
        assert!(!report.contains("no failures"));
    }
}

#[test]
fn the_speed_up_has_no_si_prefix() {
    let mut result = faulty_result();
    result.cost.simulated_seconds_per_wall_second = 1_430.2;
    assert!(table(&result, false).contains(", 1,430x real time"));
}

#[test]
fn page_is_self_contained() {
    let page = page(&faulty_result()).unwrap();
    for banned in ["<link", "<img", "<iframe", "src=", "@import", "url("] {
        assert!(!page.contains(banned), "{banned}");
    }
    assert_eq!(page.matches("<script").count(), 1);
    assert!(page.contains("script-src 'sha256-"));
    let namespace = "xmlns=\"http://www.w3.org/2000/svg\"";
    assert!(!page.replace(namespace, "").contains("http://"));
    assert!(!page.contains("https://"));
}

#[test]
fn lists_first_lost_ranges() {
    let mut result = faulty_result();
    assert!(!page(&result).unwrap().contains("Lost messages"));
    for batch in 0..23 {
        result.lost_ranges.add(LostRange {
            publisher: 3,
            batch,
            first: 1_004,
            last: 1_006,
            told: LossReport::Nothing,
        });
    }
    let page = page(&result).unwrap();
    let row = ">1,004</td><td class=\"number\">1,006</td><td class=\"short\">nothing</td>";
    assert_eq!(page.matches(row).count(), 20);
    assert!(page.contains("… and 3 more ranges"));
}

#[test]
fn page_leads_with_verdict() {
    let page = page(&faulty_result()).unwrap();
    let top = &page[..page.find("class=\"cards\"").unwrap()];
    for part in [
        "verdict bad\">\n<strong>VIOLATION</strong>",
        "released by flow ack 4711, which was dropped at the server&#39;s output",
        "<code>tidegate sim sims/nats/steady.toml --seed 7</code>",
    ] {
        assert!(top.contains(part), "{part}");
    }
}

#[test]
fn page_marks_partial_run() {
    let mut record = crate::empty_record();
    record.partial = true;
    let interrupted = page(&RunResult::new(record)).unwrap();
    assert!(interrupted.contains("seed 7: partial</title>"));
    assert!(
        interrupted.contains("<strong>PARTIAL</strong>")
            && interrupted.contains("no failures until")
    );
    assert!(!interrupted.contains("<strong>PASS"));
    let mut broken = faulty_result();
    broken.partial = true;
    let broken = page(&broken).unwrap();
    assert!(broken.contains("seed 7: violation, partial</title>"));
}

#[test]
fn page_escapes_untrusted_text() {
    let evil = "</script><svg onload=alert(1)>\"'&\u{1b}[2J\u{202e}";
    let mut result = faulty_result();
    result.file = evil.to_owned();
    result.replay = evil.to_owned();
    result.tool_version = evil.to_owned();
    result.config_hash = evil.to_owned();
    result.trace_hash = Some(evil.to_owned());
    result.notes = vec![evil.to_owned()];
    result.warnings = vec![crate::Warning::new(evil, evil)];
    result.unmet = vec![evil.to_owned()];
    result.violations[0].message = evil.to_owned();
    result.violations[0].judge = evil.to_owned();
    result.violations[0].clause = evil.to_owned();
    result.stalls[0].release = evil.to_owned();
    result.leader_changes[0].leader = Some(evil.to_owned());
    result.groups[0].name = evil.to_owned();
    result.groups[0].note = Some(evil.to_owned());
    result.groups.push(result.groups[0].clone());
    result.config.about = evil.to_owned();
    result.config.publishers[0].name = evil.to_owned();
    result.config.publishers[0].subject = evil.to_owned();
    let latency = result.ack_latency_ns.clone();
    result.api_latency_ns.insert(evil.to_owned(), latency);
    result.totals.dropped.insert(evil.to_owned(), 1);
    let page = page(&result).unwrap();
    assert!(!page.contains("onload=alert(1)>"));
    // The only script is that of the charts.
    assert_eq!(page.matches("</script>").count(), 1);
    assert!(!page.contains(['\u{1b}', '\u{202e}']));
}

#[test]
fn dark_mode_matches_charts() {
    let svg: String = chart::all(&faulty_result())
        .iter()
        .map(|chart| chart.svg().unwrap())
        .collect();
    let mut restyled = 0;
    for line in STYLE.lines().filter(|line| line.contains(".chart [")) {
        let (_, rest) = line.split_once('[').unwrap();
        let (attribute, _) = rest.split_once(']').unwrap();
        let (_, colour) = attribute.split_once('=').unwrap();
        assert!(svg.contains(colour), "{colour}");
        restyled += 1;
    }
    assert!(restyled >= 10);
}

#[test]
fn page_embeds_result() {
    let result = faulty_result();
    let page = page(&result).unwrap();
    let (_, rest) = page.split_once("data:application/json;base64,").unwrap();
    let (data, _) = rest.split_once('"').unwrap();
    let json = String::from_utf8(STANDARD.decode(data).unwrap()).unwrap();
    let read = crate::ResultFile::parse("result.json", &json).unwrap();
    assert!(read.runs() == [result]);
}

#[test]
fn first_lines_name_hardware() {
    let line = |report: RunReport| report.to_string().lines().nth(3).unwrap().to_owned();
    assert_eq!(
        line(synthetic::clustered()),
        "Hardware: 3 nodes, each 8 cores, 10 Gbit/s, gp3"
    );
    let mut report = RunReport::from(faulty_result());
    assert!(line(report.clone()).starts_with("Hardware: 1 server with unlimited cores"));
    let cpu = report
        .config
        .cpu
        .insert(tidegate_scenario::facade::CpuSettings::default());
    (cpu.cores, cpu.shared) = (2, true);
    assert!(line(report).starts_with("Hardware: 1 server and the publishers share 2 cores"));
}

#[test]
fn shows_utilisation_per_node() {
    let document = synthetic::clustered().document();
    let text = document.text(false);
    let row = text
        .lines()
        .find(|line| line.contains("server 0, zone 0"))
        .unwrap();
    for cell in [
        "2 (25 %)",
        "250 MB/s (20 %)",
        "120 MB/s (96 %)",
        " 600 ",
        "ingest (60 %)",
    ] {
        assert!(row.contains(cell), "{cell}: {row}");
    }
    assert!(document.charts().any(|chart| chart.name == "utilisation"));
    assert!(document.html().unwrap().contains("[cluster]\ncores = 8\n"));
    assert!(!table(&faulty_result(), false).contains("Utilisation"));
}

#[test]
fn warns_of_saturated_publisher() {
    let mut result = faulty_result();
    for (utilisation, is_saturated) in [(0.8, false), (0.97, true)] {
        result.check_publisher_thread(utilisation);
        assert_eq!(
            table(&result, false).contains("publisher-saturated"),
            is_saturated
        );
    }
}

#[test]
fn names_lame_duck_faults() {
    let mut report = RunReport::from(faulty_result());
    let keys = serde_json::json!({ "faults": [{}, { "action": "lame-duck" }] });
    report.details.extensions = serde_json::from_value(keys).unwrap();
    report.faults = vec![FaultTimes {
        fault: 1,
        count: 1,
        at_ns: vec![5_500_000_000],
        ..FaultTimes::default()
    }];
    let document = report.document();
    assert!(document.text(false).contains("fault 1: lame duck"));
    let throughput = document.charts().next().unwrap();
    assert!(throughput.svg().unwrap().contains("lame duck"));
}
