//! What a live run does to others, and what becomes of it where there is no room: messages that were there before
//! it, full disks and full stores, and servers that a fault of its file keeps down for long.
//!
//! Takes the nats-server that `tidegate server fetch` finds, on 127.0.0.1, and runs the binary.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::OnceLock;

use serde_json::{Value, json};
use tidegate::live::{Connector, LocalServers, Options, SearchPaths, Target, find_server};
use tidegate::scenario::Scenario;

const FILE: &str = "about = \"Ten messages\"\nformat = 1\n[stream]\nname = \"OTHERS\"\nsubjects = [\"others.>\"]\n\
                    [[publishers]]\nsubject = \"others.ours\"\nmessages = 10\npayload = \"64B\"\n";

/// The nats-server to run.
fn binary() -> PathBuf {
    static BINARY: OnceLock<PathBuf> = OnceLock::new();
    let find = || find_server(None, &SearchPaths::of_process(), &mut |_| {});
    BINARY.get_or_init(|| find().unwrap().path).clone()
}

fn servers(extra_config: &str) -> LocalServers {
    let options = Options {
        extra_config: extra_config.to_owned(),
        ..Options::new(binary())
    };
    LocalServers::start(1, &options).unwrap()
}

/// A folder with a file to run.
struct Bench(tempfile::TempDir);

struct Done {
    out: String,
    err: String,
}

impl Bench {
    fn with(text: &str) -> Self {
        let bench = Self(tempfile::tempdir().unwrap());
        std::fs::write(bench.0.path().join("a.toml"), text).unwrap();
        bench
    }

    /// Runs `tidegate live a.toml` with `arguments`, to its end with this exit code.
    #[track_caller]
    fn live(&self, arguments: &[&str], code: i32) -> Done {
        let output = Command::new(env!("CARGO_BIN_EXE_tidegate"))
            .args(["live", "a.toml"])
            .args(arguments)
            .current_dir(self.0.path())
            .env("NATS_SERVER", binary())
            .stdin(Stdio::null())
            .output()
            .unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        let (out, err) = (text(output.stdout), text(output.stderr));
        assert_eq!(output.status.code(), Some(code), "{out}{err}");
        Done { out, err }
    }
}

impl Done {
    fn document(&self) -> Value {
        serde_json::from_str(&self.out).unwrap()
    }
}

fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.unwrap().block_on(future)
}

/// A stream of others with three messages of theirs, like that of the file but for `more`.
fn make_others(servers: &LocalServers, more: &Value) {
    let mut config = json!({
        "name": "OTHERS", "subjects": ["others.>"], "storage": "file", "allow_batched": true,
    });
    let more = more.as_object().unwrap().clone();
    config.as_object_mut().unwrap().extend(more);
    block_on(async {
        let connection = Connector::new(servers.urls()).unwrap().connect().await;
        let connection = connection.unwrap();
        let made = connection.call("making", "STREAM.CREATE.OTHERS", &config);
        made.await.unwrap();
        for _ in 0..3 {
            let published = connection.jetstream.publish("others.theirs", "x".into());
            published.await.unwrap().await.unwrap();
        }
    });
}

/// Messages of others that the stream has still.
fn theirs(servers: &LocalServers) -> u64 {
    block_on(async {
        let connection = Connector::new(servers.urls()).unwrap().connect().await;
        let connection = connection.unwrap();
        let asked = json!({ "subjects_filter": "others.theirs" });
        let info = connection.call("asking", "STREAM.INFO.OTHERS", &asked);
        let info = info.await.unwrap();
        info["state"]["subjects"]["others.theirs"]
            .as_u64()
            .unwrap_or(0)
    })
}

#[test]
fn messages_of_others_are_removed_only_where_the_file_allows_it() {
    let rollup = format!(
        "{FILE}headers = [{{ from = 1, to = 1, name = \"Nats-Rollup\", value = \"all\" }}]\n"
    );
    let limited = FILE.replace("[[publishers]]", "max_messages = 10\n[[publishers]]");
    for (text, more, key) in [
        (
            rollup,
            json!({ "allow_rollup_hdrs": true }),
            "publishers[0].headers[0]",
        ),
        (limited, json!({ "max_msgs": 10 }), "stream.max_messages"),
    ] {
        let servers = servers("");
        make_others(&servers, &more);
        let bench = Bench::with(&text);
        let arguments = ["--json", "--servers", &servers.urls()[0]];
        let refused = bench.live(&arguments, 2).err;
        let expected =
            format!("tidegate: a.toml: {key}: stream OTHERS was there before this run, and ");
        assert!(
            refused.starts_with(&expected) && refused.contains("allow_destructive = true"),
            "{refused}"
        );
        assert_eq!(refused.lines().count(), 1, "{refused}");
        assert_eq!(theirs(&servers), 3);
        let allowed = ["--set", "live.allow_destructive=true"];
        let done = bench.live(&[&arguments[..], &allowed].concat(), 0);
        assert_eq!(done.document()["totals"]["stored"], 10);
        assert_eq!(theirs(&servers), 0);
        servers.stop().unwrap();
    }
}

/// Both ask whether there is a stream before either has made it.
#[test]
fn a_stream_is_made_by_one_run_alone() {
    let servers = servers("");
    let streams = Scenario::parse("a.toml", FILE)
        .unwrap()
        .settings
        .streams_of_run();
    block_on(async {
        let prepare = || Target::prepare(servers.urls(), &streams);
        let (one, other) = futures_util::future::join(prepare(), prepare()).await;
        let (one, other) = (one.unwrap(), other.unwrap());
        assert_ne!(one.created(), other.created());
        let (maker, guest) = if one.created() {
            (one, other)
        } else {
            (other, one)
        };
        guest.remove().await.unwrap();
        let info = json!({});
        let there = maker
            .connection()
            .call("asking", "STREAM.INFO.OTHERS", &info);
        there.await.unwrap();
        maker.remove().await.unwrap();
    });
    servers.stop().unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn a_result_that_finds_no_room_is_told_all_the_same() {
    let servers = servers("");
    let bench = Bench::with(FILE);
    let folder = bench.0.path().join("o");
    std::fs::create_dir(&folder).unwrap();
    // Whatever is written there finds its disk full.
    std::os::unix::fs::symlink("/dev/full", folder.join("result.json")).unwrap();
    let url = servers.urls()[0].as_str();
    let done = bench.live(&["--servers", url, "--out", "o"], 3);
    assert!(
        done.err
            .contains("o/result.json: cannot be written: No space left"),
        "{}",
        done.err
    );
    assert!(done.out.starts_with("PASS  live a.toml"), "{}", done.out);
    let arguments = ["--servers", url, "--out", "o", "--json"];
    let done = bench.live(&arguments, 3).document();
    assert_eq!(done["totals"]["stored"], 10);
    servers.stop().unwrap();
}

/// The server has room for a few hundred messages, and says so to publishers that go on for two seconds.
#[test]
fn a_store_that_is_full_refuses_messages_and_the_result_says_so() {
    let servers = servers("jetstream { max_file_store: 1048576 }");
    let text = FILE.replace(
        "messages = 10",
        "messages = 1_000\nbatches = 0\nstop = \"2s\"",
    );
    let bench = Bench::with(&text.replace("64B", "4KiB"));
    let url = servers.urls()[0].as_str();
    let done = bench.live(&["--servers", url, "--json"], 1);
    let result = done.document();
    assert_eq!(result["verdict"], "failed");
    assert_eq!(result["partial"], false);
    let totals = &result["totals"];
    assert!(totals["stored"].as_u64() > Some(100), "{totals}");
    // It was published, and is not stored.
    assert!(totals["lost"].as_u64() > Some(0), "{totals}");
    let refused = totals["errors"]["10023"].as_u64().unwrap();
    // Who is refused rests, and longer each time.
    assert!((1..20).contains(&refused), "{refused}");
    let notes = result["notes"].to_string();
    assert!(notes.contains("insufficient resources"), "{notes}");
    // What wants more than there is, is not even begun.
    let larger = ["--set", "stream.max_bytes=1GiB"];
    let done = bench.live(&[&["--servers", url], &larger[..]].concat(), 3);
    assert!(
        done.err.contains("creating the stream failed"),
        "{}",
        done.err
    );
    servers.stop().unwrap();
}

/// Twelve seconds are more than a run waits for servers that are gone unasked.
#[test]
fn a_server_that_the_file_keeps_down_for_long_does_not_end_the_run() {
    let text = "about = \"A long outage\"\nformat = 1\ntime_limit = \"1m\"\n[[publishers]]\ngap = \"ok\"\n\
                messages = 1_000_000\nbatches = 0\nstop = \"13s\"\npayload = \"64B\"\narrival = \"constant\"\n\
                rate_per_second = 100\nack_timeout = \"20s\"\n[[faults]]\naction = \"kill\"\nserver = 0\n\
                from = \"500ms\"\nuntil = \"12500ms\"\n[expect]\nerrors = [503, 10208]\ngaps_max = 100\n";
    let bench = Bench::with(text);
    let done = bench.live(&["--local", "1", "--json"], 0);
    let result = done.document();
    assert_eq!(result["partial"], false);
    let notes = result["notes"].to_string();
    assert!(notes.contains("read back: "), "{notes}");
    assert!(result["duration_ns"].as_u64() > Some(12_500_000_000));
}
