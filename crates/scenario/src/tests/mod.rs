//! End-to-end tests from text to settings, including error messages.

use serde_json::{Value, json};

use super::schema::settings_schema;
use super::*;
use tidegate_core::machine::Time;
use tidegate_core::units::{BitRate, Bytes, Span};

mod overrides;

/// Reproducible concatenations of up to eight `parts`, for property tests of parsers.
pub(super) fn fragments(parts: &[&str]) -> impl Iterator<Item = String> {
    (0..5_000_u32).map(|seed| {
        let picks = xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes()).to_le_bytes();
        let picks = picks.into_iter().take(1 + seed as usize % 8);
        picks
            .map(|pick| parts[usize::from(pick) % parts.len()])
            .collect()
    })
}

const SMALL: &str = "format = 1\nabout = \"x\"\n[[publishers]]\n";

fn error(text: &str) -> String {
    Spec::parse("f.toml", text).unwrap_err().to_string()
}

/// The error of the small file with `more` lines at its end, which start at line 4.
fn error_with(more: &str) -> String {
    error(&format!("{SMALL}{more}"))
}

#[test]
fn a_small_file_has_the_documented_defaults() {
    let scenario = Spec::parse("f.toml", SMALL).unwrap();
    assert_eq!(scenario.file, "f.toml");
    let config = &scenario.config;
    assert_eq!(config.publishers, [Publishers::default()]);
    assert_eq!(config.stream, StreamSettings::default());
    assert_eq!(
        (config.seed, config.time_limit),
        (1, Span(Time::from_secs(600)))
    );
    assert_eq!(config.server, None);
    assert_eq!(config.publisher_count(), 1);
}

#[test]
fn parses_every_key() {
    let text = include_str!("full.toml");
    let config = Spec::parse("full.toml", text).unwrap().config;
    let rates = &config.publishers[0].rates;
    assert_eq!((rates[0].per_second, rates[0].ramp), (1000.0, false));
    assert_eq!((rates[1].per_second, rates[1].ramp), (5000.5, true));
    assert_eq!(
        config.publishers[0].payload,
        PayloadSize::Range(SizeRange {
            min: Bytes(64),
            max: Bytes(1024)
        })
    );
    assert_eq!(
        config.publishers[0].pauses[0].span,
        Span(Time::from_secs(2))
    );
    assert_eq!(config.publishers[1].payload, PayloadSize::Fixed(Bytes(128)));
    assert_eq!(config.stream.max_bytes, Some(Bytes(1 << 30)));
    assert_eq!(config.network.unwrap().bandwidth, BitRate(1_000_000_000));
    assert_eq!(config.server.unwrap().defects, [Defect::StoreTwice]);
    assert_eq!(config.faults[1].action, FaultAction::Cut);
    assert_eq!(config.expect.errors, [10208]);
}

#[test]
fn errors_name_location_problem_and_fix() {
    let table: &[(&str, &str)] = &[
        (
            "flow = 0",
            "f.toml:4: publishers[0].flow: 0 is out of range; expected 1 to 65535",
        ),
        (
            "\nflow = 70000",
            "f.toml:5: publishers[0].flow: 70000 is out of range; expected 1 to 65535",
        ),
        (
            "flow = \"ten\"",
            "f.toml:4: publishers[0].flow: \"ten\" is not an integer from 1 to 65535",
        ),
        (
            "flow = 1.5",
            "f.toml:4: publishers[0].flow: 1.5 is not an integer from 1 to 65535",
        ),
        (
            "fow = 1",
            "f.toml:4: publishers[0].fow: unknown key; did you mean `flow`?",
        ),
        (
            "rat_per_second = 1",
            "f.toml:4: publishers[0].rat_per_second: unknown key; did you mean `rate_per_second`?",
        ),
        (
            "gap = \"fial\"",
            "f.toml:4: publishers[0].gap: \"fial\" is not valid; expected one of \"ok\", \"fail\"",
        ),
        (
            "message_ids = 1",
            "f.toml:4: publishers[0].message_ids: 1 is not true or false",
        ),
        (
            "messages = 4294967296",
            "f.toml:4: publishers[0].messages: 4294967296 is out of range; expected 1 to 4294967295",
        ),
        (
            "ack_timeout = \"10\"",
            "f.toml:4: publishers[0].ack_timeout: 10 needs a unit; write \"10s\" or \"10ms\"",
        ),
        (
            "ack_timeout = 10",
            "f.toml:4: publishers[0].ack_timeout: 10 needs a unit; write \"10s\" or \"10ms\"",
        ),
        (
            "ack_timeout = \"2h\"",
            "f.toml:4: publishers[0].ack_timeout: 2h is out of range; expected 1ms to 1h",
        ),
        (
            "payload = \"1GiB\"",
            "f.toml:4: publishers[0].payload: 1GiB is out of range; expected 0B to 64MiB",
        ),
        (
            "payload = 1.5",
            "f.toml:4: publishers[0].payload: 1.5 is not a size such as \"128B\", \"1KiB\" or \"64MiB\"",
        ),
        (
            "payload = { min = \"1B\" }",
            "f.toml:4: publishers[0].payload.max: is missing; it must be a size such as \"128B\", \"1KiB\" or \"64MiB\"",
        ),
        (
            "rate_per_second = 0\narrival = \"poisson\"",
            "f.toml:4: publishers[0].rate_per_second: 0 is out of range; expected a number above 0 up to 10000000",
        ),
        (
            "rate_per_second = nan",
            "f.toml:4: publishers[0].rate_per_second: infinity and nan are not allowed",
        ),
        (
            "pauses = [\n{ after = 1 },\n]",
            "f.toml:5: publishers[0].pauses[0].for: is missing; it must be a duration in quotes, such as \"250us\", \"10s\" or \"2m\"",
        ),
        (
            "[stream]\nreplicas = 6",
            "f.toml:5: stream.replicas: 6 is out of range; expected 1 to 5",
        ),
        (
            "[stream]\nsubjects = []",
            "f.toml:5: stream.subjects: has 0 items; expected 1 to 1000",
        ),
        (
            "[stream]\nsubjects = \"a\"",
            "f.toml:5: stream.subjects: \"a\" is not a list in square brackets, where each item is a quoted string",
        ),
        (
            "[server]\nversion = \"3.0.0\"",
            "f.toml:5: server.version: \"3.0.0\" is not valid; expected one of \"2.14.0\", \"2.14.1\", \
             \"2.14.2\", \"2.14.3\", \"2.14.4\", \"2.14.5\", \"2.14.6\", \"2.14.7\", \"2.14.8\", \
             \"2.14.9\", \"2.14.10\", \"2.15.0\", \"2.15.1\", \"2.15.2\", \"2.15.3\"",
        ),
        (
            "[expect]\nverdict = \"passed\"",
            "f.toml:5: expect.verdict: \"passed\" is not valid; expected one of \"pass\", \"violation\", \"stall\", \"failed\"",
        ),
        (
            "[server]\nrepaired = [\"ghostbatch\"]",
            "f.toml:5: server.repaired[0]: \"ghostbatch\" is not valid; did you mean \"ghost-batch\"? \
             docs/reference/scenario.md lists all 44 values",
        ),
        (
            "[server]\ndefects = [\"zzz\"]",
            "f.toml:5: server.defects[0]: \"zzz\" is not valid; docs/reference/scenario.md lists all 44 values",
        ),
        (
            "[server]\ndefects = \"store-twice\"",
            "f.toml:5: server.defects: \"store-twice\" is not a list in square brackets, where each item is one of the values that \
             docs/reference/scenario.md lists",
        ),
        (
            "[[faults]]",
            "f.toml:4: faults[0].action: is missing; it must be one of \"drop\", \"delay\", \"duplicate\", \"cut\"",
        ),
        (
            "stop = 10s",
            "f.toml:4: is not valid TOML: the value needs quotes; write `stop = \"10s\"`",
        ),
        (
            "[faults]",
            "f.toml:4: faults: write `[[faults]]`, with double brackets",
        ),
        (
            "ping_interval = '5s'",
            "f.toml:4: publishers[0].ping_interval: 5s must be shorter than ack_timeout",
        ),
        (
            "ping_interval = '1s'\nclient = 'jetstream-extra'",
            "f.toml:4: publishers[0].ping_interval: requires client",
        ),
        (
            "ping_interval = '1s'\nclient = 'Publish'",
            "f.toml:4: publishers[0].ping_interval: applies to fast ingest",
        ),
        (
            "[expect]\nslo = ['p99<5']",
            "f.toml:5: expect.slo: `p99<5` needs a duration",
        ),
        (
            "[expect]\nwarnings = ['x']",
            "f.toml:5: expect.warnings[0]: \"x\" is not a warning code",
        ),
        ("flow = ", "f.toml:4: is not valid TOML: "),
    ];
    for (more, expected) in table {
        let error = error_with(more);
        assert!(
            error.starts_with(expected),
            "{more}\n  gives {error}\n  not   {expected}"
        );
    }
}

#[test]
fn validates_file_header() {
    let table: &[(&str, &str)] = &[
        ("", "f.toml:1: publishers: is missing"),
        (
            "format = 3\nnew = 1",
            "f.toml:1: format: 3 is newer than this tidegate reads; the latest format is 2",
        ),
        (
            "format = 0\nabout = \"x\"\npublishers = []",
            "f.toml:1: format: 0 is out of range; expected 1",
        ),
        (
            "format = 1\nabout = \"x\"",
            "f.toml:1: publishers: is missing; add a `[[publishers]]` section",
        ),
        (
            "format = 1\nabout = \"x\"\npublishers = []",
            "f.toml:3: publishers: has 0 items; expected 1 to 1000",
        ),
        ("format = 1\nformat = 1", "f.toml:2: is not valid TOML: "),
        (
            "format = 1\nabout = \"a\\nb\"\n[[publishers]]",
            "f.toml:2: about: must be a single line",
        ),
        (
            "\"\\u001b[2J\" = 1",
            "f.toml:1: \\u{1b}[2J: unknown key; expected one of about, ",
        ),
        (
            "onyl = 1",
            "f.toml:1: onyl: unknown key; did you mean `only`?",
        ),
    ];
    for (text, expected) in table {
        let error = error(text);
        assert!(
            error.starts_with(expected),
            "{text}\n  gives {error}\n  not   {expected}"
        );
    }
}

#[test]
fn rejects_conflicting_keys() {
    let cut = "[[faults]]\naction = \"cut\"\nfrom = \"1s\"\n";
    let drop = "[[faults]]\naction = \"drop\"\nframe = \"ping\"\n";
    let kill = "[[faults]]\naction = \"kill\"\nfrom = \"1s\"\n";
    let table: &[(&str, &str)] = &[
        (
            "rate_per_second = 5",
            "publishers[0].rate_per_second: needs an open loop",
        ),
        (
            "arrival = \"poisson\"",
            "publishers[0].arrival: an open loop needs rate_per_second",
        ),
        (
            "rates = [{ at = \"0s\", per_second = 1 }]",
            "publishers[0].rates: needs an open loop with a rate",
        ),
        (
            "arrival = \"constant\"\nrate_per_second = 1\nrates = [{ at = \"0s\", per_second = 1 }]",
            "publishers[0].rates: conflicts with rate_per_second",
        ),
        (
            "arrival = \"constant\"\nrates = [{ at = \"1s\", per_second = 1 }, { at = \"1s\", per_second = 2 }]",
            "publishers[0].rates[1].at: 1s is not after 1s; list rate changes in time order, up to 720h",
        ),
        (
            "arrival = \"constant\"\nrates = []",
            "publishers[0].arrival: an open loop needs rate_per_second, or rates with at least one entry",
        ),
        (
            "arrival = \"replay\"\ntimestamps = { file = \"x\", digest = \"abc\" }",
            "publishers[0].timestamps.digest: has 3 characters; expected exactly 16",
        ),
        (
            "on_for = \"1s\"\noff_for = \"1s\"",
            "publishers[0].on_for: ends the batch, so with batches = 1 the publisher never resumes",
        ),
        (
            "arrival = \"constant\"\nrates = [{ at = \"0s\", per_second = 1, ramp = true }]",
            "publishers[0].rates[0].ramp: a ramp cannot end at 0s",
        ),
        (
            "arrival = \"constant\"\nrates = [{ at = \"0s\", per_second = 0.0001 }]",
            "publishers[0].rates[0].per_second: 0.0001 is out of range; expected 0, or 0.001 to",
        ),
        (
            "arrival = \"constant\"\nrates = [{ at = \"0s\", per_second = 0 }]",
            "publishers[0].rates: are all 0",
        ),
        (
            "[stream]\npersist_mode = \"async\"\nstorage = \"memory\"",
            "stream.persist_mode: \"async\" needs storage = \"file\"",
        ),
        (
            "[stream]\npersist_mode = \"async\"\nreplicas = 3",
            "stream.persist_mode: \"async\" needs replicas = 1",
        ),
        (
            "[stream]\nmax_age = \"1s\"\nduplicate_window = \"2s\"",
            "stream.duplicate_window: 2s must not exceed max_age",
        ),
        (
            "[stream]\npersist_mode = \"async\"\nallow_atomic = true",
            "stream.persist_mode: \"async\" and allow_atomic = true are mutually exclusive",
        ),
        ("burst = 2", "publishers[0].burst: needs an open loop"),
        (
            "stop_stagger = \"1s\"",
            "publishers[0].stop_stagger: needs stop",
        ),
        ("on_for = \"1s\"", "publishers[0].on_for: needs off_for"),
        ("off_for = \"1s\"", "publishers[0].off_for: needs on_for"),
        (
            "count = 5\nstagger = \"3s\"\nstop = \"5s\"\nstop_stagger = \"1s\"",
            "publishers[0].stop: the last publisher would stop at 9s, which is not after its start, 12s",
        ),
        (
            "arrival = \"constant\"\nrate_per_second = 10\nburst_rate_per_second = 20",
            "publishers[0].burst_rate_per_second: needs burst",
        ),
        (
            "arrival = \"constant\"\nrate_per_second = 10\nburst = 5\nburst_rate_per_second = 10",
            "publishers[0].burst_rate_per_second: 10 is not above the rate, 10",
        ),
        (
            "arrival = \"poisson\"\nrate_per_second = 0.0001\nburst = 5",
            "publishers[0].burst: needs rate_per_second to be 0.001",
        ),
        (
            "arrival = \"replay\"",
            "publishers[0].arrival: \"replay\" needs timestamps",
        ),
        (
            "timestamps = \"x.txt\"",
            "publishers[0].timestamps: requires arrival = \"replay\"",
        ),
        (
            "arrival = \"replay\"\ntimestamps = \"x.txt\"\nrate_per_second = 1",
            "publishers[0].rate_per_second: needs an open loop with a rate: arrival = \"constant\" or \
             \"poisson\"; \"replay\" takes its timing",
        ),
        (
            "arrival = \"replay\"\ntimestamps = { file = \"x\", digest = \"0123456789ABCDEF\" }",
            "publishers[0].timestamps.digest: is not a digest; expected 16 lowercase hexadecimal digits",
        ),
        (
            "arrival = \"replay\"\ntimestamps = { file = \"x\", shared = \"deal\" }",
            "publishers[0].timestamps.shared: unknown key; did you mean `share`?",
        ),
        (
            "payload = { median = \"1KiB\", p99 = \"512B\" }",
            "publishers[0].payload.p99: 512B is below median, 1KiB",
        ),
        (
            "payload = { median = \"1KiB\", p99 = \"5KiB\", max = \"4KiB\" }",
            "publishers[0].payload.p99: 5KiB is above max, 4KiB",
        ),
        (
            "payload = { median = \"1KiB\", p99 = \"5KiB\", min = \"2KiB\" }",
            "publishers[0].payload.min: 2KiB is above median, 1KiB",
        ),
        (
            "payload = { median = \"1KiB\" }",
            "publishers[0].payload.p99: is missing",
        ),
        (
            "payload = { median = \"1KiB\", p90 = \"5KiB\" }",
            "publishers[0].payload.p90: unknown key; did you mean `p99`?",
        ),
        ("payload = []", "publishers[0].payload: has 0 items"),
        (
            "payload = [{ size = \"128B\", weight = 0 }]",
            "publishers[0].payload[0].weight: 0 is out of range; expected 1 to 1000000",
        ),
        (
            "payload = [{ size = \"1KiB\" }, { size = \"64MiB\" }]\nmessage_ids = true",
            "publishers[0].payload[1].size: 64MiB and ",
        ),
        (
            "client = \"jetstream-extra\"\ngate = \"before-publish\"",
            "publishers[0].gate: requires client",
        ),
        (
            "client = \"jetstream-extra\"\nprofile = \"adr-50\"",
            "publishers[0].profile: requires client",
        ),
        (
            "profile = \"jetstream-extra\"\ngate = \"after-publish\"",
            "publishers[0].gate: requires profile",
        ),
        (
            "client = \"publish\"\nflow = 100",
            "publishers[0].flow: applies to fast ingest, which client = \"publish\" does not use",
        ),
        (
            "client = \"atomic\"\ngap = \"ok\"",
            "publishers[0].gap: applies to fast ingest, which client = \"atomic\" does not use",
        ),
        (
            "client = \"jetstream-sync\"\nin_flight = 2",
            "publishers[0].in_flight: requires client = \"jetstream-async\"",
        ),
        (
            "client = \"jetstream-async\"\ncommit = \"eob\"",
            "publishers[0].commit: applies to batches, but client = \"jetstream-async\" sends none",
        ),
        (
            "client = \"publish\"\nack_timeout = \"1s\"",
            "publishers[0].ack_timeout: client = \"publish\" does not wait for acks",
        ),
        (
            "client = \"atomic\"",
            "publishers[0].client: \"atomic\" needs stream.allow_atomic = true",
        ),
        (
            "client = \"atomic\"\nmessages = 1001\n[stream]\nallow_atomic = true",
            "publishers[0].messages: 1001 is out of range for client = \"atomic\"; expected 1 to 1000",
        ),
        (
            "client = \"atomic\"\nmessages = 3\n[stream]\nallow_atomic = true\n[server]\natomic_batch_messages = 2",
            "publishers[0].messages: 3 is out of range for client = \"atomic\"; expected 1 to 2",
        ),
        (
            "client = \"jetstream-extra-atomic\"\ncommit = \"message\"\nmessages = 1001\n[stream]\n\
             allow_atomic = true\n[server]\natomic_batch_messages = 5000",
            "publishers[0].messages: 1001 is out of range for client = \"jetstream-extra-atomic\"; expected 1 to 1000, the client's atomic batch limit",
        ),
        (
            "client = \"jetstream-extra-atomic\"\ncommit = \"eob\"\nmessages = 10\n[stream]\nallow_atomic = true",
            "publishers[0].commit: \"eob\" is not supported by client = \"jetstream-extra-atomic\"; use \"message\" or \"none\"",
        ),
        (
            "client = \"jetstream-extra-atomic\"\ncommit = \"message\"\nmessages = 10\nmessage_ids = true\n\
             [stream]\nallow_atomic = true",
            "publishers[0].message_ids: client = \"jetstream-extra-atomic\" does not support message IDs",
        ),
        (
            "outside_stream = true",
            "publishers[0].subject: \"tidegate.{publisher}\" may match the stream",
        ),
        (
            "client = \"jetstream-extra\"\ngate = \"after-publish\"",
            "publishers[0].gate: requires client",
        ),
        (
            "subject = \"orders.1\"",
            "publishers[0].subject: \"orders.1\" does not match the stream; stream.subjects is tidegate.>",
        ),
        (
            "subject = \"tidegate.>\"",
            "publishers[0].subject: \"tidegate.>\" is not a valid publish subject",
        ),
        (
            "subject = \"tidegate..a\"",
            "publishers[0].subject: \"tidegate..a\" is not a valid publish subject",
        ),
        (
            "batches = 0",
            "publishers[0].batches: 0 means \"until stop\"",
        ),
        (
            "stop = \"1s\"\nstart = \"1s\"",
            "publishers[0].stop: 1s is not after the start of the first publisher, 1s; use a later time, up to 720h",
        ),
        (
            "start = \"10m\"",
            "publishers[0].start: the last publisher would start at 10m",
        ),
        (
            "stagger = \"1s\"\ncount = 1000",
            "publishers[0].stagger: the last publisher",
        ),
        (
            "payload = { min = \"2KiB\", max = \"1KiB\" }",
            "publishers[0].payload.min: 2KiB is above max, 1KiB",
        ),
        (
            "pauses = [{ after = 5, for = \"1s\" }, { after = 5, for = \"1s\" }]",
            "publishers[0].pauses[1].after: 5 is not above 5",
        ),
        (
            "messages = 5\npauses = [{ after = 6, for = \"1s\" }]",
            "publishers[0].pauses[0].after: 6 is out of range; expected 1 to 5",
        ),
        (
            "headers = [{ from = 2, to = 1, name = \"A\", value = \"\" }]",
            "publishers[0].headers[0].from: 2 is above to, 1",
        ),
        (
            "messages = 5\nheaders = [{ from = 2, to = 6, name = \"A\", value = \"\" }]",
            "publishers[0].headers[0].to: 6 is out of range",
        ),
        (
            "headers = [{ from = 1, to = 1, name = \"A:\", value = \"\" }]",
            "publishers[0].headers[0].name: is not a valid header name",
        ),
        (
            "headers = [{ from = 1, to = 1, name = \"A\", value = \"a\\r\\nB: c\" }]",
            "publishers[0].headers[0].value: must be a single line",
        ),
        (
            "payload = \"64MiB\"\nheaders = [{ from = 1, to = 1, name = \"A\", value = \"b\" }]",
            "publishers[0].payload: 64MiB and 18 bytes of headers exceed the 64MiB",
        ),
        (
            "message_ids = true\nheaders = [{ from = 1, to = 1, name = \"Nats-Msg-Id\", value = \"\" }]",
            "publishers[0].headers[0].name: sets the message id",
        ),
        (
            "count = 60000\n[[publishers]]\ncount = 60000",
            "publishers: the total count is 120000; the maximum is 100000",
        ),
        (
            "[stream]\nname = \"A.B\"",
            "stream.name: \"A.B\" contains '.'",
        ),
        (
            "[stream]\nsubjects = [\"tidegate.>\", \"tidegate.>\"]",
            "stream.subjects[1]: \"tidegate.>\" is listed twice",
        ),
        (
            "[stream]\nsubjects = [\">\"]",
            "stream.subjects[0]: \">\" captures everything",
        ),
        (
            "[stream]\nsubjects = [\"$JS.API.>\", \"tidegate.>\"]",
            "stream.subjects[0]: \"$JS.API.>\" captures subjects reserved for JetStream ($JS.>, $JSC.>, $NRG.>), which servers allow only with no_ack = true",
        ),
        (
            "[stream]\nsubjects = [\"tidegate.>\", \"$SYS.x\"]",
            "stream.subjects[1]: \"$SYS.x\" captures subjects reserved for the system ($SYS.>), which",
        ),
        (
            "[stream]\nsubjects = [\"_INBOX.>\"]",
            "stream.subjects[0]: \"_INBOX.>\" captures the replies to publishers",
        ),
        (
            "subject = \"$JS\"\nsubjects = 2\n[stream]\nsubjects = [\">\"]\nno_ack = true",
            "publishers[0].subject: \"$JS\" is not a valid publish subject: it is reserved for JetStream",
        ),
        (
            "subject = \"$JS.API.{publisher}\"\noutside_stream = true",
            "publishers[0].subject: \"$JS.API.{publisher}\" is not a valid publish subject: it is reserved for",
        ),
        (
            "subject = \"_INBOX.a\"\noutside_stream = true",
            "publishers[0].subject: \"_INBOX.a\" is not a valid publish subject: it is reserved for replies",
        ),
        (
            "[stream]\ndiscard_new_per_subject = true",
            "stream.discard_new_per_subject: needs discard",
        ),
        (
            "[stream]\ndiscard = \"new\"\ndiscard_new_per_subject = true",
            "stream.discard_new_per_subject: needs max_messages_per_subject",
        ),
        (
            &format!("{cut}until = \"1s\""),
            "faults[0].until: 1s is not after from, 1s; use a later time, up to 720h",
        ),
        ("[[faults]]\naction = \"cut\"", "faults[0].from: is missing"),
        (
            &format!("{cut}frame = \"ping\""),
            "faults[0].frame: is not valid for action \"cut\", which takes publisher, from, until",
        ),
        (&format!("{cut}nth = 1"), "faults[0].nth: is not valid for"),
        (
            &format!("{cut}count = 2"),
            "faults[0].count: is not valid for",
        ),
        (
            &format!("{cut}place = \"route\""),
            "faults[0].place: is not valid for",
        ),
        (
            &format!("{cut}publisher = 1"),
            "faults[0].publisher: 1 is out of range; expected 0 to 0",
        ),
        (
            &format!("{drop}delay = \"1s\""),
            "faults[0].delay: is not valid for action \"drop\"",
        ),
        (
            &format!("{drop}from = \"1s\""),
            "faults[0].from: is not valid for action \"drop\"",
        ),
        (
            "[[faults]]\naction = \"drop\"",
            "faults[0].frame: is missing",
        ),
        (
            "[[faults]]\naction = \"delay\"\nframe = \"ping\"",
            "faults[0].delay: is missing",
        ),
        (
            "[[faults]]\naction = \"delay\"\nframe = \"ping\"\ndelay = \"0s\"",
            "faults[0].delay: 0 has no effect",
        ),
        (
            "client = \"jetstream-extra\"\n[server]\ndefects = [\"publisher-ignores-gate\"]",
            "server.defects[0]: is a core client bug",
        ),
        (
            "[[faults]]\naction = \"step-down\"",
            "faults[0].from: is missing; action \"step-down\" needs a start time",
        ),
        (
            "[[faults]]\naction = \"step-down\"\nfrom = \"1s\"\nuntil = \"2s\"",
            "faults[0].until: is not valid for action \"step-down\"",
        ),
        (
            &format!("{kill}role = \"leader\"\nserver = 0"),
            "faults[0].server: conflicts with role",
        ),
        (
            &format!("{kill}server = 1"),
            "faults[0].server: 1 is out of range; expected 0 to 0, one server per replica",
        ),
        (
            &format!("{kill}role = \"follower\""),
            "faults[0].role: \"follower\" needs a replicated stream",
        ),
        (
            &format!("{kill}peer = 0"),
            "faults[0].peer: is not valid for action \"kill\"",
        ),
        (
            "[[faults]]\naction = \"freeze\"\nfrom = \"1s\"",
            "faults[0].until: is missing; action \"freeze\" needs an end time",
        ),
        (
            "[[faults]]\naction = \"rolling-restart\"\nfrom = \"1s\"",
            "faults[0].down_for: is missing; set the downtime of each server",
        ),
        (
            "[[faults]]\naction = \"restart\"\nfrom = \"1s\"",
            "faults[0].until: is missing; action \"restart\" needs an end time",
        ),
        (
            "[[faults]]\naction = \"cut-routes\"\nfrom = \"1s\"",
            "faults[0].action: \"cut-routes\" needs a replicated stream",
        ),
        (
            "[[faults]]\naction = \"slow-disk\"\nfrom = \"1s\"",
            "faults[0].delay: is missing; set the latency to add",
        ),
        (
            "[[faults]]\naction = \"limit\"\nfrom = \"1s\"",
            "faults[0].bandwidth: is missing; set the bandwidth limit",
        ),
        (
            "[[faults]]\naction = \"limit\"\nfrom = \"1s\"\nbandwidth = \"999bit/s\"",
            "faults[0].bandwidth: 999bit/s is out of range; expected 1kbit/s to 1000Gbit/s",
        ),
        (
            "[[faults]]\naction = \"limit\"\nfrom = \"1s\"\nbandwidth = \"1MB/s\"",
            "faults[0].bandwidth: \"1MB/s\" is not a bit rate such as \"10Gbit/s\"",
        ),
        (
            "[[faults]]\naction = \"limit\"\nfrom = \"1s\"\nbandwidth = 5",
            "faults[0].bandwidth: ",
        ),
        (
            "[[faults]]\naction = \"limit\"\nbandwidth = \"1Mbit/s\"",
            "faults[0].from: is missing",
        ),
        (
            "[[faults]]\naction = \"limit\"\nfrom = \"1s\"\nbandwidth = \"1Mbit/s\"\ndelay = \"1s\"",
            "faults[0].delay: is not valid for action \"limit\", which takes publisher, from, until, bandwidth",
        ),
        (
            "[[faults]]\naction = \"slow\"\nfrom = \"1s\"\nbandwidth = \"1Mbit/s\"\ndelay = \"1s\"",
            "faults[0].bandwidth: is not valid for action \"slow\"",
        ),
        (
            "[[faults]]\naction = \"limit-routes\"\nfrom = \"1s\"\nbandwidth = \"1Mbit/s\"",
            "faults[0].action: \"limit-routes\" needs a replicated stream",
        ),
        (
            "[stream]\nreplicas = 3\n[[faults]]\naction = \"limit-routes\"\nfrom = \"1s\"",
            "faults[0].bandwidth: is missing; set the bandwidth limit",
        ),
        (
            "[stream]\nstorage = \"memory\"\n[[faults]]\naction = \"slow-disk\"\nfrom = \"1s\"\ndelay = \"1ms\"",
            "faults[0].action: \"slow-disk\" needs a disk",
        ),
        (
            "[stream]\nreplicas = 3\n[[faults]]\naction = \"cut-routes\"\nserver = 1\npeer = 1\nfrom = \"1s\"",
            "faults[0].peer: must differ from server",
        ),
        (
            "[raft]\nheartbeat = \"10s\"",
            "raft.heartbeat: 10s is more than half of election_timeout_min, 4s: an idle leader would lose leadership",
        ),
        (
            "[raft]\nelection_timeout_max = \"1s\"",
            "raft.election_timeout_max: 1s is below election_timeout_min, 4s",
        ),
        (
            "[raft]\ncampaign_timeout_min = \"1s\"",
            "raft.campaign_timeout_max: 800ms is below campaign_timeout_min, 1s",
        ),
        (
            "[expect]\npings_min = 2\npings_max = 1",
            "expect.pings_min: 2 is above pings_max, 1",
        ),
        (
            "[expect]\ngaps_min = 2\ngaps_max = 1",
            "expect.gaps_min: 2 is above gaps_max, 1",
        ),
        (
            "[expect]\nerrors = [10208, 10209, 1]",
            "expect.errors[2]: 1 is not a known error code",
        ),
        (
            "[expect]\njudges = [\"every-publisher-ends\"]",
            "expect.judges: lists expected violations",
        ),
        (
            "[expect]\nverdict = \"violation\"\njudges = [\"order\"]",
            "expect.judges[0]: \"order\" is not a judge; expected one of acks-cover-what-they-claim, ",
        ),
        ("[expect]\nstalls = 1", "expect.stalls: expects stalls"),
    ];
    for (more, expected) in table {
        let error = error_with(more);
        let place = error.split_once(": ").unwrap();
        assert!(place.0.starts_with("f.toml:"), "{error}");
        assert!(
            place.1.starts_with(expected),
            "{more}\n  gives {error}\n  not   {expected}"
        );
    }
    for (warm_up, expected) in [
        ("10m", "f.toml:1: warm_up: 10m leaves nothing"),
        ("none", "f.toml:1: warm_up: \"none\" is not a duration"),
        (
            "745h",
            "f.toml:1: warm_up: 745h is out of range; expected 0s to 720h or \"auto\"",
        ),
    ] {
        let error = error(&format!("warm_up = \"{warm_up}\"\n{SMALL}"));
        assert!(error.starts_with(expected), "{error}");
    }
    let cut = "[[faults]]\naction = \"cut\"\nfrom = \"1s\"\nuntil = \"2s\"\n";
    let error = error(&format!("warm_up = \"auto\"\n{SMALL}{cut}"));
    assert!(
        error.starts_with("f.toml:1: warm_up: \"auto\" cannot detect"),
        "{error}"
    );
    let auto = Spec::parse("f.toml", &format!("warm_up = \"auto\"\n{SMALL}")).unwrap();
    assert_eq!(auto.config.warm_up.known(), None);
}

/// Walks the schema and calls `visit` with the path and schema of each key, through `[0]` of lists.
fn each_key(schema: &Value, path: &str, visit: &mut dyn FnMut(&str, &Value, &Value)) {
    let root = settings_schema();
    let resolve = |schema: &Value| match schema["$ref"].as_str() {
        Some(reference) => root["$defs"][&reference[8..]].clone(),
        None => schema.clone(),
    };
    let table = resolve(schema);
    for (name, outer) in table["properties"].as_object().into_iter().flatten() {
        let path = if path.is_empty() {
            name.clone()
        } else {
            format!("{path}.{name}")
        };
        let inner = resolve(outer);
        visit(&path, outer, &inner);
        for choice in inner["anyOf"].as_array().into_iter().flatten() {
            each_key(choice, &path, visit);
        }
        match inner["type"].as_str() {
            Some("object") => each_key(&inner, &path, visit),
            Some("array") => each_key(&inner["items"], &format!("{path}.0"), visit),
            _ => {}
        }
    }
}

/// A file in which every list has an item, so that every key has a place.
fn fully_populated() -> Spec {
    let mut scenario = Spec::parse("full.toml", include_str!("full.toml")).unwrap();
    scenario
        .apply_set(&["cluster.node=[{ index = 0 }]"])
        .unwrap();
    scenario
}

#[test]
fn enforces_schema_number_ranges() {
    let mut seen = 0;
    each_key(settings_schema(), "", &mut |path, _, schema| {
        if !matches!(schema["type"].as_str(), Some("integer" | "number"))
            || path == "format"
            || schema.get("enum").is_some()
        {
            return;
        }
        seen += 1;
        let below = schema["exclusiveMinimum"]
            .as_i64()
            .unwrap_or_else(|| schema["minimum"].as_f64().unwrap().ceil() as i64 - 1);
        let max = match schema["maximum"].as_i64() {
            Some(max) => i128::from(max),
            None => panic!("{path} has no maximum"),
        };
        for outside in [i128::from(below), max + 1] {
            let error = fully_populated()
                .apply_set(&[format!("{path}={outside}")])
                .unwrap_err();
            // A number beyond 64 bits is no TOML number, and so it is text.
            let wanted = if max == i128::from(i64::MAX) && outside > 0 {
                "is not an integer"
            } else {
                "is out of range"
            };
            assert!(error.message.contains(wanted), "{path}={outside}: {error}");
            assert_eq!(error.key.unwrap().replace('[', ".").replace(']', ""), path);
        }
    });
    assert!(seen > 25, "{seen}");
}

#[test]
fn enforces_schema_quantity_ranges() {
    let mut seen = 0;
    each_key(settings_schema(), "", &mut |path, outer, inner| {
        let name = outer["$ref"].as_str().unwrap_or_default();
        let beyond = match name {
            "#/$defs/Span" if path.starts_with("stream.") => "876001h",
            "#/$defs/Span" | "#/$defs/WarmUp" => "745h",
            "#/$defs/Bytes" | "#/$defs/PayloadSize" => "1073741825GiB",
            "#/$defs/BitRate" => "1bit/s",
            _ => {
                assert!(inner.get("pattern").is_none(), "{path}");
                return;
            }
        };
        seen += 1;
        let error = fully_populated()
            .apply_set(&[format!("{path}={beyond}")])
            .unwrap_err();
        assert!(error.message.contains("is out of range"), "{path}: {error}");
        for end in ["x-minimum", "x-maximum"] {
            assert!(outer[end].is_string(), "{path} has no {end}");
        }
    });
    assert!(seen > 20, "{seen}");
}

#[test]
fn override_changes_named_key() {
    let mut scenario = fully_populated();
    scenario
        .apply_set(&[
            "publishers.1.flow=50",
            "publishers[1].gap=ok",
            "publishers.1.payload={ min = \"1B\", max = \"2B\" }",
            "publishers.1.rate_per_second=10",
            "publishers.1.arrival=constant",
            "stream.max_messages = 7",
            "about=two words",
            "expect.errors=[503]",
            "seed=9",
        ])
        .unwrap();
    let config = &scenario.config;
    assert_eq!(
        (config.publishers[1].flow, config.publishers[1].gap),
        (50, GapSetting::Ok)
    );
    assert_eq!(config.publishers[1].rate_per_second, Some(10.0));
    assert_eq!(config.stream.max_messages, Some(7));
    assert_eq!(config.about, "two words");
    assert_eq!(config.expect.errors, [503]);
    assert_eq!(config.seed, 9);
    assert_eq!(config.publishers[0], fully_populated().config.publishers[0]);
}

#[test]
fn override_creates_missing_section() {
    let mut scenario = Spec::parse("f.toml", SMALL).unwrap();
    scenario.apply_set(&["network.latency=5ms"]).unwrap();
    let network = scenario.config.network.unwrap();
    assert_eq!(network.latency, Span(Time::from_millis(5)));
    assert_eq!(network.window, NetworkSettings::default().window);
}

#[test]
fn invalid_override_changes_nothing() {
    let table: &[(&str, &str)] = &[
        (
            "publishers.0.fow=1",
            "--set publishers.0.fow=1: publishers[0].fow: unknown key; did you mean `flow`?",
        ),
        (
            "publishers.7.flow=1",
            "--set publishers.7.flow=1: publishers[7].flow: no such key: `publishers` has one item; use index 0",
        ),
        (
            "publishers.flow=1",
            "--set publishers.flow=1: publishers.flow: no such key: `publishers` is a list; add a 0-based index or *, as in `publishers.0.flow`",
        ),
        (
            "faults.0.nth=1",
            "--set faults.0.nth=1: faults[0].nth: no such key: `faults` is empty",
        ),
        (
            "seed.0=1",
            "--set seed.0=1: seed[0]: no such key: `seed` is not a list",
        ),
        (
            "publishers.0.rates=[{ at = \"0s\", per_second = inf }]",
            "--set publishers.0.rates=[{ at = \\\"0s\\\", per_second = inf }]: publishers[0].rates: infinity and nan are not allowed",
        ),
        (
            "flow",
            "--set flow: is not key=value; write for example publishers.0.flow=50",
        ),
        ("=1", "--set =1: is not key=value"),
        (
            "publishers.0.flow=0",
            "f.toml with --set publishers.0.flow=0: publishers[0].flow: 0 is out of range; expected 1 to 65535",
        ),
        (
            "publishers.0.flow=",
            "f.toml with --set publishers.0.flow=: publishers[0].flow: \"\" is not an integer",
        ),
        (
            "publishers.0.rate_per_second=nan",
            "f.toml with --set publishers.0.rate_per_second=nan: publishers[0].rate_per_second: \"nan\" is not a number above 0 up to 10000000",
        ),
        (
            "publishers.0.rate_per_second=5",
            "f.toml with --set publishers.0.rate_per_second=5: publishers[0].rate_per_second: needs an open loop",
        ),
        ("format=3", "f.toml with --set format=3: format: 3 is newer"),
    ];
    for (change, expected) in table {
        let before = Spec::parse("f.toml", SMALL).unwrap();
        let mut scenario = before.clone();
        let error = scenario.apply_set(&[change]).unwrap_err().to_string();
        assert!(
            error.starts_with(expected),
            "{change}\n  gives {error}\n  not   {expected}"
        );
        assert_eq!(scenario, before);
    }
}

#[test]
fn reports_unreadable_files() {
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let error = |name: &str| Spec::read(&path(name)).unwrap_err().to_string();
    assert!(error("missing.toml").contains("missing.toml: cannot be read: "));
    assert!(error("").contains("cannot be read: "));
    std::fs::write(path("bytes.toml"), b"about = 1\n\xff").unwrap();
    assert!(error("bytes.toml").ends_with("bytes.toml:2: is not UTF-8 text"));
    std::fs::write(path("large.toml"), vec![b'#'; 1 << 20]).unwrap();
    assert!(error("large.toml").contains("publishers: is missing"));
    std::fs::write(path("larger.toml"), vec![b'#'; (1 << 20) + 1]).unwrap();
    assert!(error("larger.toml").ends_with("is larger than 1 MiB, the largest file allowed"));
    std::fs::write(path("good.toml"), SMALL).unwrap();
    assert!(Spec::read(&path("good.toml")).is_ok());
}

#[test]
fn targets_reject_unsupported_settings() {
    let parse = |more: &str| Spec::parse("f.toml", &format!("{SMALL}{more}")).unwrap();
    let replicas = parse("[stream]\nreplicas = 3");
    assert!(replicas.check_simulatable(Lane::Event).is_ok());
    let (one, three) = (LiveServers::Own(1), LiveServers::Own(3));
    for servers in [three, LiveServers::Given] {
        assert!(replicas.check_live(servers, true).is_ok());
    }
    let error = replicas.check_live(one, false).unwrap_err().to_string();
    assert!(
        error.starts_with("f.toml:5: stream.replicas: 3 replicas need as many servers, not 1; "),
        "{error}"
    );
    let five = parse("[stream]\nreplicas = 5");
    assert!(five.check_live(three, false).is_err());
    assert!(replicas.says("stream.replicas") && !replicas.says("stream.name"));
    assert!(parse("[stream]\nreplicas = 1").says("stream.replicas"));
    let extra = parse("client = \"jetstream-extra\"");
    let error = extra
        .check_simulatable(Lane::Event)
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with(
            "f.toml:4: publishers[0].client: jetstream-extra does not run in the event lane; "
        ),
        "{error}"
    );
    assert_eq!(extra.config.lane(), Lane::Wire(Substrate::Event));
    assert!(extra.check_simulatable(extra.config.lane()).is_ok());
    assert_eq!(parse("").config.lane(), Lane::Event);
    let turmoil = Lane::Wire(Substrate::Turmoil);
    for (more, part) in [
        ("count = 201", "publishers: 201 publishers are too many"),
        (
            "[[faults]]\naction = \"cut\"\nfrom = \"0s\"",
            "faults[0].action: turmoil cannot reset",
        ),
        (
            "[[faults]]\naction = \"limit\"\nbandwidth = \"1Mbit/s\"\nfrom = \"0s\"",
            "faults[0].action: turmoil does not model bandwidth; use --substrate event",
        ),
    ] {
        let error = parse(more).check_simulatable(turmoil).unwrap_err();
        assert!(error.to_string().contains(part), "{error}");
        let event = Lane::Wire(Substrate::Event);
        assert!(parse(more).check_simulatable(event).is_ok());
    }
    assert!(extra.check_live(one, true).is_ok());
    assert_eq!(
        extra.config.not_simulated(Lane::Event).unwrap().0,
        "publishers[0].client"
    );
    assert_eq!(parse("").config.not_simulated(Lane::Event), None);
    let monitored = parse("[live]\nmonitor = [\"http://127.0.0.1:1\"]");
    let ignored = "is ignored with local servers";
    let notes = monitored.check_live(one, false).unwrap();
    assert!(
        notes.len() == 1 && notes[0].starts_with(&format!("live.monitor {ignored}")),
        "{notes:?}"
    );
    let error = monitored.check_live(one, true).unwrap_err().to_string();
    let place = format!("f.toml:5: live.monitor: {ignored}");
    assert!(error.starts_with(&place), "{error}");
    assert_eq!(
        monitored.check_live(LiveServers::Given, true),
        Ok(Vec::new())
    );
    for (section, place) in [
        (
            "[[faults]]\naction = \"slow-disk\"\ndelay = \"1s\"\nfrom = \"0s\"",
            "f.toml:5: faults[0].action: \"slow-disk\" is for the simulator only; ",
        ),
        (
            "[server]\ndefects = [\"store-twice\"]",
            "f.toml:5: server.defects: is for the simulator only; move it to [only.sim.server]",
        ),
        (
            "[server]\nbatches_per_stream = 2\napi_cost = \"1ms\"",
            "f.toml:6: server.api_cost: is for the simulator only; ",
        ),
        // An explicit key counts even if it has the default value.
        (
            "[network]\nlatency = \"100us\"",
            "f.toml:5: network.latency: is for the simulator only; ",
        ),
        (
            "[disk]\nsync_latency = \"1ms\"",
            "f.toml:5: disk.sync_latency: ",
        ),
        ("[raft]\noverrun = 7", "f.toml:5: raft.overrun: "),
        (
            "publish_cost = \"600ns\"",
            "f.toml:4: publishers[0].publish_cost: is for the simulator only: ",
        ),
    ] {
        let modelled = parse(section);
        for strict in [false, true] {
            let error = modelled.check_live(one, strict).unwrap_err().to_string();
            assert!(error.starts_with(place), "{error}");
        }
        assert!(modelled.check_simulatable(Lane::Event).is_ok());
    }
}

#[test]
fn live_faults_require_permission() {
    let parse = |more: &str| {
        let text = format!("{SMALL}[stream]\nreplicas = 3\n{more}");
        Spec::parse_for("f.toml", &text, RunsIn::Live).unwrap()
    };
    let own = LiveServers::Own(3);
    for fault in [
        "action = \"kill\"",
        "action = \"freeze\"\nuntil = \"2s\"",
        "action = \"restart\"\nuntil = \"2s\"",
        "action = \"rolling-restart\"\ndown_for = \"2s\"",
        "action = \"cut\"",
        "action = \"hold\"\nuntil = \"2s\"",
        "action = \"slow\"\ndelay = \"2s\"",
        "action = \"limit\"\nbandwidth = \"1Mbit/s\"",
        "action = \"cut-routes\"\nway = \"in\"",
        "action = \"hold-routes\"\nuntil = \"2s\"",
        "action = \"slow-routes\"\ndelay = \"2s\"",
        "action = \"limit-routes\"\nrole = \"follower\"\nbandwidth = \"1Mbit/s\"",
    ] {
        let file = parse(&format!("[[faults]]\nfrom = \"1s\"\n{fault}"));
        assert_eq!(file.check_live(own, true), Ok(Vec::new()));
        let error = file.check_live(LiveServers::Given, true).unwrap_err();
        assert!(error.message.contains("requires local servers"), "{error}");
    }
    let fault = "[[faults]]\naction = \"step-down\"\nfrom = \"1s\"\n";
    assert!(parse(fault).check_live(own, true).is_ok());
    let error = parse(fault)
        .check_live(LiveServers::Given, true)
        .unwrap_err();
    assert_eq!(error.key.as_deref(), Some("faults[0].action"));
    assert!(
        error.message.contains("allow_leader_changes = true"),
        "{error}"
    );
    for (url, allowed) in [
        ("http://127.0.0.1:8222", true),
        ("http://[::1]:8222/nats", true),
        ("http://127.0.0.1", false),
        ("https://127.0.0.1:8222", false),
        ("http://me:secret@127.0.0.1:8222", false),
        ("http://127.0.0.1:8222/ x", false),
    ] {
        let text = format!("{SMALL}[live]\nmonitor = [\"{url}\"]\n");
        let read = Spec::parse_for("f.toml", &text, RunsIn::Live);
        let key = read.err().and_then(|error| error.key);
        let wrong = (!allowed).then(|| "live.monitor[0]".to_owned());
        assert_eq!(key, wrong, "{url}");
    }
    let allowed = parse(&format!("{fault}[live]\nallow_leader_changes = true\n"));
    assert!(allowed.check_live(LiveServers::Given, true).is_ok());
}

/// A smaller limit could not hold the INFO message on a slow link.
#[test]
fn max_pending_must_fit_info() {
    let with = |pending: &str| {
        let text = format!("{SMALL}[server]\nmax_pending = \"{pending}\"\n");
        Spec::parse("f.toml", &text)
    };
    assert!(with("1KiB").is_ok());
    let error = with("1023B").unwrap_err();
    assert!(error.message.contains("expected 1KiB to"), "{error}");
}

#[test]
fn live_rejects_invalid_max_pending() {
    let with = |pending: &str| {
        let text = format!("{SMALL}[server]\nmax_pending = \"{pending}\"\n");
        Spec::parse("f.toml", &text).unwrap()
    };
    let own = LiveServers::Own(1);
    assert_eq!(with("1MiB").check_live(own, true), Ok(Vec::new()));
    let error = with("1048575B").check_live(own, false).unwrap_err();
    assert_eq!(error.key.as_deref(), Some("server.max_pending"));
    assert!(error.message.contains("expected \"1MiB\""), "{error}");
    // External servers keep their own limit.
    let notes = with("1KiB").check_live(LiveServers::Given, false).unwrap();
    assert_eq!(notes.len(), 1, "{notes:?}");
}

#[test]
fn target_applies_only_its_section() {
    let text = format!(
        "{SMALL}flow = 7\n[stream]\nname = \"X\"\nreplicas = 3\n[[faults]]\naction = \"step-down\"\n\
         from = \"1s\"\n[only.sim.network]\nlatency = \"3ms\"\n[only.live]\ntime_limit = \"9s\"\n\
         stream = {{ replicas = 1 }}\n[[only.live.faults]]\naction = \"kill\"\nfrom = \"2s\"\n"
    );
    let read = |target| Spec::parse_for("f.toml", &text, target).unwrap();
    let (sim, live) = (read(RunsIn::Sim), read(RunsIn::Live));
    assert_eq!(sim, Spec::parse("f.toml", &text).unwrap());
    assert_eq!(sim.config.publishers, live.config.publishers);
    assert!(sim.config.network.is_some() && live.config.network.is_none());
    assert_eq!(live.config.time_limit.to_string(), "9s");
    assert_eq!(sim.config.time_limit.to_string(), "10m");
    let stream = |file: &Spec| (file.config.stream.name.clone(), file.config.stream.replicas);
    assert_eq!(stream(&sim), ("X".to_owned(), 3));
    assert_eq!(stream(&live), ("X".to_owned(), 1));
    let actions = |file: &Spec| {
        file.config
            .faults
            .iter()
            .map(|it| it.action)
            .collect::<Vec<_>>()
    };
    assert_eq!(actions(&sim), [FaultAction::StepDown]);
    assert_eq!(actions(&live), [FaultAction::Kill]);
    assert!(live.says("time_limit") && !sim.says("time_limit"));
}

#[test]
fn target_errors_name_their_section() {
    for (more, expected) in [
        (
            "[only.simm]",
            "f.toml:4: only.simm: unknown key; did you mean `sim`?",
        ),
        ("[only]\nlive = 1", "f.toml:5: only.live: 1 is not a table"),
        (
            "[only.live]\nabout = \"y\"",
            "f.toml:5: only.live.about: cannot differ between sim and live; move it to the top of the file",
        ),
        (
            "[only.live.stream]\nreplicas = 6",
            "f.toml:5: only.live.stream.replicas: 6 is out of range",
        ),
        (
            "[only.live]\nflow = 1",
            "f.toml:5: only.live.flow: unknown key",
        ),
        (
            "[[only.live.faults]]\nfrom = \"1s\"",
            "f.toml:4: only.live.faults[0].action: is missing",
        ),
        (
            "[stream]\nname = \"a b\"\n[only.sim]\nseed = 3",
            "f.toml:5: stream.name: ",
        ),
    ] {
        for target in RunsIn::ALL {
            let text = format!("{SMALL}{more}");
            let error = Spec::parse_for("f.toml", &text, target).unwrap_err();
            let error = error.to_string();
            assert!(error.starts_with(expected), "{more}: {error}");
        }
    }
    let text = format!("{SMALL}[[only.live.faults]]\naction = \"cut\"\nfrom = \"1s\"");
    let file = Spec::parse_for("f.toml", &text, RunsIn::Live).unwrap();
    let error = file
        .check_live(LiveServers::Given, false)
        .unwrap_err()
        .to_string();
    assert!(
        error.starts_with("f.toml:5: only.live.faults[0].action: "),
        "{error}"
    );
}

#[test]
fn local_servers_accept_server_settings() {
    let parse = |more: &str| Spec::parse("f.toml", &format!("{SMALL}{more}")).unwrap();
    let limits = parse("[server]\nbatches_per_stream = 2\n[disk]\nsync = \"always\"");
    let own = limits.check_live(LiveServers::Own(1), true);
    assert_eq!(own, Ok(Vec::new()));
    let given = limits.check_live(LiveServers::Given, false).unwrap();
    let ignored = "is ignored with external servers";
    for (note, key) in given.iter().zip(["server.batches_per_stream", "disk.sync"]) {
        assert!(note.starts_with(&format!("{key} {ignored}")), "{note}");
    }
    assert_eq!(given.len(), 2);
    let error = limits.check_live(LiveServers::Given, true).unwrap_err();
    assert_eq!(error.key.as_deref(), Some("server.batches_per_stream"));
    // A section that says nothing asks for nothing.
    let empty = parse("[server]\n[disk]\n[network]\n[raft]");
    assert_eq!(empty.check_live(LiveServers::Given, true), Ok(Vec::new()));
}

#[test]
fn override_errors_name_the_override() {
    let mut changed = Spec::parse("f.toml", SMALL).unwrap();
    changed
        .apply_set(&["publishers.0.flow=5", "stream.replicas=3"])
        .unwrap();
    let one = LiveServers::Own(1);
    let error = changed.check_live(one, false).unwrap_err().to_string();
    assert!(
        error.starts_with("f.toml with --set stream.replicas=3: stream.replicas: 3 replicas"),
        "{error}"
    );
    let mut changed = Spec::parse("f.toml", SMALL).unwrap();
    changed.apply_set(&["publishers.0.count=10001"]).unwrap();
    assert!(changed.check_simulatable(Lane::Event).is_ok());
    let wire = Lane::Wire(Substrate::Event);
    let error = changed.check_simulatable(wire).unwrap_err().to_string();
    assert!(
        error.starts_with(
            "f.toml with --set publishers.0.count=10001: publishers: 10001 publishers are too many \
             for the wire lane; the maximum is 10000"
        ),
        "{error}"
    );
    let mut changed = Spec::parse("f.toml", &format!("{SMALL}[network]\n")).unwrap();
    changed
        .apply_set(&["server={ defects = [\"store-twice\"] }"])
        .unwrap();
    let one = LiveServers::Own(1);
    let error = changed.check_live(one, false).unwrap_err().to_string();
    assert!(error.contains(" with --set server="), "{error}");
    for set in ["network.latency=1ms", "network.latency=100us"] {
        let mut changed = Spec::parse("f.toml", SMALL).unwrap();
        changed.apply_set(&[set]).unwrap();
        let error = changed.check_live(one, false).unwrap_err().to_string();
        let expected =
            format!("f.toml with --set {set}: network.latency: is for the simulator only; ");
        assert!(error.starts_with(&expected), "{error}");
    }
    // What the file says itself has its line.
    let text = format!("{SMALL}[network]\nlatency = \"1ms\"\n");
    let mut changed = Spec::parse("f.toml", &text).unwrap();
    changed.apply_set(&["seed=3"]).unwrap();
    let error = changed.check_live(one, false).unwrap_err().to_string();
    assert!(error.starts_with("f.toml:5: network.latency: "), "{error}");
}

#[test]
fn list_override_error_explains_indexing() {
    let mut scenario = Spec::parse("f.toml", SMALL).unwrap();
    for (change, example) in [
        ("publishers.flow=5", "publishers.0.flow"),
        ("publishers.-1.flow=5", "publishers.0.flow"),
        ("publishers.00.flow=5", "publishers.0.flow"),
        ("publishers[x]=5", "publishers.0"),
        ("publishers.0.headers.from=5", "publishers.0.headers.0.from"),
    ] {
        let error = scenario.apply_set(&[change]).unwrap_err().to_string();
        let end = format!("is a list; add a 0-based index or *, as in `{example}`");
        assert!(error.contains(&end), "{change}: {error}");
        assert!(error.starts_with(&format!("--set {change}: ")), "{error}");
    }
}

#[test]
fn each_error_code_is_listed_once() {
    let error = Spec::parse("f.toml", &format!("{SMALL}[expect]\nerrors = [1]\n"));
    let error = error.unwrap_err().to_string();
    let (_, list) = error.split_once("expected one of ").unwrap();
    let codes: Vec<u16> = list.split(", ").map(|code| code.parse().unwrap()).collect();
    assert!(
        codes.len() > 20 && codes.is_sorted_by(|a, b| a < b),
        "{list}"
    );
}

#[test]
fn hash_ignores_spelling() {
    let hash = |text: &str| Spec::parse("f.toml", text).unwrap().config.hash();
    let small = hash(SMALL);
    assert_eq!(
        small,
        hash(&format!(
            "{SMALL}# a comment\nflow = 100\nack_timeout = \"5000ms\""
        ))
    );
    assert_ne!(small, hash(&format!("{SMALL}flow = 101")));
    assert_ne!(small, hash(&format!("{SMALL}[network]")));
    assert_eq!(
        small, 6_283_301_787_975_881_204,
        "a new default or key changes every configuration hash: say so in CHANGELOG.md"
    );
}

#[test]
fn simulation_resolves_full_model() {
    let small = Spec::parse("f.toml", SMALL).unwrap().config;
    let whole = small.with_modelled_defaults();
    assert_eq!(whole.server, Some(ServerSettings::default()));
    assert_eq!(whole.network, Some(NetworkSettings::default()));
    assert_eq!(whole.disk, Some(DiskSettings::default()));
    assert_eq!(whole.raft, Some(RaftSettings::default()));
    let written = fully_populated().config;
    assert_eq!(written.with_modelled_defaults(), written);
    let json = serde_json::to_value(&whole).unwrap();
    assert_eq!(json["server"]["message_cost"], "3600ns");
}

#[test]
fn resolved_settings_round_trip() {
    let config = fully_populated().config;
    let json = serde_json::to_value(&config).unwrap();
    assert_eq!(
        json["publishers"][0]["payload"],
        json!({ "min": "64B", "max": "1KiB" })
    );
    assert_eq!(Spec::from_config("f", &config).unwrap().config, config);
    let toml = toml::to_string(&config).unwrap();
    assert_eq!(Spec::parse("f", &toml).unwrap().config, config);
}

#[test]
fn rejects_overrides_unsupported_by_client() {
    let text = "about = \"x\"\nformat = 1\n[[publishers]]\nclient = \"jetstream-sync\"\n";
    for (change, part) in [
        ("publishers.0.flow=10", "applies to fast ingest"),
        (
            "publishers.0.in_flight=10",
            "requires client = \"jetstream-async\"",
        ),
        ("publishers.0.commit=none", "applies to batches"),
    ] {
        let mut scenario = Spec::parse("x.toml", text).unwrap();
        let error = scenario.apply_set(&[change]).unwrap_err().to_string();
        assert!(error.contains(part), "{error}");
    }
    let mut scenario = Spec::parse("x.toml", text).unwrap();
    scenario.apply_set(&["publishers.0.messages=10"]).unwrap();
    scenario
        .apply_set(&["publishers.0.client=core", "publishers.0.flow=10"])
        .unwrap();
}
