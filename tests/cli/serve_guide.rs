//! Replays the worked examples of `examples/serve/README.md` against `tidegate serve`.

use std::time::Duration;

use rustix::process::Signal;
use serde_json::Value;

use crate::raw::Raw;
use crate::served::Served;

use crate::common::sandbox::until;
use crate::common::timing::widen_until;

const PAGE: &str = include_str!("../../examples/serve/README.md");

/// A heading, additions to the scenario, and the dialogue.
struct Example {
    name: &'static str,
    more: &'static str,
    dialogue: &'static str,
}

/// The file that all examples begin with, and the examples.
fn examples() -> (&'static str, Vec<Example>) {
    let mut parts = PAGE.split("\n## ");
    let file = block(parts.next().unwrap(), "toml").unwrap();
    let examples = parts.map(|part| Example {
        name: part.lines().next().unwrap(),
        more: block(part, "toml").unwrap_or_default(),
        dialogue: block(part, "text").unwrap(),
    });
    (file, examples.collect())
}

/// The first block of a kind.
fn block(text: &'static str, kind: &str) -> Option<&'static str> {
    let (_, block) = text.split_once(&format!("\n```{kind}\n"))?;
    block.split("```").next()
}

/// Expands `{from..to}` into one line per number.
fn expanded(line: &str) -> Vec<String> {
    let found = line.match_indices('{').find_map(|(at, _)| {
        let (range, after) = line[at + 1..].split_once('}')?;
        let (from, to) = range.split_once("..")?;
        let range = from.parse::<u32>().ok()?..=to.parse::<u32>().ok()?;
        Some((&line[..at], range, after))
    });
    match found {
        Some((before, range, after)) => range
            .map(|number| format!("{before}{number}{after}"))
            .collect(),
        None => vec![line.to_owned()],
    }
}

fn subscribe(mut client: Raw) -> Raw {
    client.send("SUB _INBOX.me.> 1\r\n");
    client.sync();
    client
}

/// Retries until the server accepts a connection.
fn reconnect(address: &str) -> Raw {
    until("the end of the cut", || Raw::silent(address).is_greeted());
    subscribe(Raw::connect(address))
}

/// Parses `SUBJECT REPLY [PAYLOAD]` with an optional bracketed header.
fn publish(client: &mut Raw, words: &str) {
    let (words, header) = match words.split_once(" [") {
        Some((words, header)) => (words, header.strip_suffix(']')),
        None => (words, None),
    };
    let words: Vec<&str> = words.split(' ').collect();
    let payload = words.get(2).copied().unwrap_or_default();
    let Some(header) = header else {
        return client.publish(words[0], words[1], payload);
    };
    let header = format!("NATS/1.0\r\n{header}\r\n\r\n");
    let (heads, all) = (header.len(), header.len() + payload.len());
    client.send(&format!(
        "HPUB {} {} {heads} {all}\r\n{header}{payload}\r\n",
        words[0], words[1]
    ));
}

fn run_example(example: &Example, address: &str, scale: u32) {
    let mut client = subscribe(Raw::connect(address));
    for line in example.dialogue.lines().flat_map(expanded) {
        let at = || format!("{}: {line}", example.name);
        let (sign, words) = line.split_once(' ').unwrap_or((&line, ""));
        match sign {
            ">" => publish(&mut client, words),
            "<" => {
                let received = client.message();
                let [received, wanted]: [Value; 2] =
                    [&received, words].map(|text| serde_json::from_str(text).unwrap());
                assert_eq!(received, wanted, "{}", at());
            }
            "-" => {
                let span = words.strip_suffix("ms").unwrap().parse().unwrap();
                assert!(
                    client.is_quiet(Duration::from_millis(span) * scale),
                    "{}",
                    at()
                );
            }
            "!" => assert!(client.is_closed(), "{}", at()),
            "+" => client = reconnect(address),
            _ => panic!("{}", at()),
        }
    }
}

#[test]
fn guide_examples_match_output() {
    let (file, examples) = examples();
    assert_eq!(examples.len(), 7);
    let attempt = |example: &Example, scale: u32| {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("served.toml");
        std::fs::write(&path, format!("{file}\n{}", example.more)).unwrap();
        let speed = (1.0 / f64::from(scale)).to_string();
        let mut served = Served::start(&[path.to_str().unwrap(), "--speed", &speed]);
        // A client that misses the window of a timed fault sees a different dialogue.
        let address = served.address();
        if std::panic::catch_unwind(|| run_example(example, address, scale)).is_err() {
            return false;
        }
        let (code, output) = served.stop(Signal::TERM);
        assert_eq!(code, Some(0));
        // Every documented fault must fire.
        let faults = u32::from(example.more.contains("[[faults]]"));
        let fired = format!("{faults} injected");
        assert!(output.contains(&fired), "{}: {output}", example.name);
        true
    };
    std::thread::scope(|scope| {
        for example in &examples {
            scope.spawn(move || widen_until(example.name, |scale| attempt(example, scale)));
        }
    });
}
