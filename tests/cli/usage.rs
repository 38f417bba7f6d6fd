//! Invalid input, usage errors, help and completions.

use std::ffi::{OsStr, OsString};

use crate::common::sandbox::Sandbox;
use crate::common::servers::closed_port;
use crate::fixtures::SMALL;

#[test]
fn bad_input_prints_one_line() {
    let (_reserved, closed) = closed_port();
    let sandbox = Sandbox::with(&[
        ("small.toml", SMALL),
        ("empty.toml", ""),
        ("big.toml", &"#".repeat((1 << 20) + 1)),
        (
            "fits.toml",
            &format!("{SMALL}{}\n", "#".repeat((1 << 20) - 200)),
        ),
        ("typo.toml", &SMALL.replace("messages =", "mesages =")),
        (
            "judge.toml",
            &format!("{SMALL}verdict = \"violation\"\njudges = [\"order\"]\n"),
        ),
        (
            "extra.toml",
            &SMALL.replace("payload", "client = \"jetstream-extra\"\npayload"),
        ),
        ("newer.toml", "format = 99\n"),
        ("newer.json", "{\"format\": 2}"),
        (
            "fault.toml",
            &format!("{SMALL}[[faults]]\naction = \"drop\"\nframe = \"message\"\n"),
        ),
        (
            "network.toml",
            &format!("{SMALL}[network]\nlatency = \"1ms\"\n"),
        ),
        ("three.toml", &format!("{SMALL}[stream]\nreplicas = 3\n")),
    ]);
    sandbox.run(&["sim", "fits.toml", "--json"]).expect(0);
    let table: &[(&[&str], &[&str])] = &[
        (&["sim", "absent.toml"], &["absent.toml: "]),
        (&["sim", "."], &[".: "]),
        (&["sim", "empty.toml"], &["empty.toml:1: publishers: "]),
        (&["sim", "big.toml"], &["big.toml: ", "1 MiB"]),
        (
            &["sim", "typo.toml"],
            &[
                "typo.toml:4: publishers[0].mesages: ",
                "did you mean `messages`?",
            ],
        ),
        (
            &["sim", "judge.toml"],
            &["judge.toml:9: expect.judges[0]: ", "nothing-stored-twice"],
        ),
        (
            &["sim", "newer.toml"],
            &["newer.toml:1: format: 99 is newer"],
        ),
        (
            &["sim", "extra.toml", "--lane", "event"],
            &[
                "extra.toml:5: publishers[0].client: ",
                "--lane wire",
                "--set publishers.0.client=core",
            ],
        ),
        (
            &[
                "sim",
                "small.toml",
                "--set",
                "publishers.0.flow=99999999999999999999",
            ],
            &["publishers[0].flow: ", "an integer from 1 to 65535"],
        ),
        (
            &["sim", "small.toml", "--set", "publishers.0.flow=1e999"],
            &["an integer"],
        ),
        (
            &["sim", "small.toml", "--set", "nothing"],
            &["--set nothing: ", "key=value"],
        ),
        (
            &["sim", "small.toml", "--set", "publishers.7.flow=1"],
            &["--set publishers.7.flow=1: "],
        ),
        (&["sim", "small.toml", "absent.toml"], &["absent.toml: "]),
        (&["live", "absent.toml"], &["absent.toml: "]),
        (&["live", "fault.toml"], &["[[only.sim.faults]]"]),
        (
            &["live", "network.toml"],
            &["network.toml:9: network.latency: ", "[only.sim.network]"],
        ),
        (
            &["live", "small.toml", "--set", "network.latency=5ms"],
            &["--set network.latency=5ms: network.latency: "],
        ),
        (
            &[
                "live",
                "small.toml",
                "--servers",
                &format!("nats://me:hunter2@{closed}"),
            ],
            &[
                &format!("--servers nats://{closed}: "),
                "NATS_URL",
                "--servers env",
            ],
        ),
        (
            &["live", "small.toml", "--servers", "env"],
            &["--servers env: ", "NATS_URL"],
        ),
        (
            &[
                "conform",
                "newer.json",
                "--against",
                &format!("nats://me:hunter2@{closed}"),
            ],
            &[
                &format!("--against nats://{closed}: "),
                "NATS_URL",
                "--against env",
            ],
        ),
        (
            &["live", "small.toml", "--servers", ""],
            &["--servers: an address is empty"],
        ),
        (
            &["live", "small.toml", "--servers", "nats://a b"],
            &["--servers nats://a b: "],
        ),
        (
            &["live", "three.toml", "--local", "1"],
            &["three.toml:9: stream.replicas: "],
        ),
        (&["live", "three.toml", "--local", "2"], &["--local 3"]),
        (
            &[
                "live",
                "small.toml",
                "--local",
                "3",
                "--set",
                "stream.replicas=5",
            ],
            &["small.toml with --set stream.replicas=5: stream.replicas: "],
        ),
        (&["conform", "empty.toml"], &["empty.toml:1: "]),
        (&["conform", "newer.json"], &["newer.json: format: "]),
        (&["conform", "."], &[".: "]),
        (
            &["conform", "newer.json", "--record", "x"],
            &["--record needs a real server"],
        ),
        (
            &["conform", "newer.json", "--server-version", "x"],
            &["`x`"],
        ),
        (&["report", "empty.toml"], &["empty.toml:1: ", "JSON"]),
        (
            &["report", "newer.json"],
            &["newer.json: format: 2 is newer"],
        ),
        (&["report", "."], &["./result.json: "]),
        (&["server", "fetch", "--version", "../../x"], &["`../../x`"]),
    ];
    for (arguments, parts) in table {
        let done = sandbox.run(arguments).expect(2);
        assert_eq!(done.out, "", "{arguments:?}");
        assert_eq!(done.err.lines().count(), 1, "{arguments:?}: {}", done.err);
        assert!(done.err.starts_with("tidegate: "), "{}", done.err);
        assert!(!done.err.contains("hunter2"), "{}", done.err);
        for part in *parts {
            assert!(done.err.contains(part), "{arguments:?}: {}", done.err);
        }
    }
    assert!(!sandbox.path("results").exists() && !sandbox.path("report").exists());
}

#[test]
fn usage_errors_list_allowed_values() {
    let (_reserved, closed) = closed_port();
    let sandbox = Sandbox::with(&[("small.toml", SMALL)]);
    let table: &[(&[&str], &str)] = &[
        (&[], "Usage: tidegate <COMMAND>"),
        (&["simm"], "unrecognized subcommand"),
        (&["sim"], "<FILE>..."),
        (&["sim", "small.toml", "--seeds", "5..1"], "A not above B"),
        (&["sim", "small.toml", "--seeds", "1.."], "A..B"),
        (
            &["sim", "small.toml", "--seeds", "0..99999999"],
            "at most 1000000 seeds",
        ),
        (
            &["sim", "small.toml", "--seed", "1", "--seeds", "1..2"],
            "cannot be used with",
        ),
        (
            &["sim", "small.toml", "--seed", "99999999999999999999"],
            "--seed <N>",
        ),
        (&["sim", "small.toml", "--seed=-1"], "--seed <N>"),
        (&["sim", "small.toml", "--jobs", "0"], "1..=1024"),
        (&["sim", "small.toml", "--lane", "bytes"], "event, wire"),
        (
            &["sim", "small.toml", "--substrate", "turmoil"],
            "add --lane wire",
        ),
        (&["live", "small.toml", "--local", "8"], "1 to 7"),
        (
            &[
                "live",
                "small.toml",
                "--local",
                "1",
                "--servers",
                &format!("nats://{closed}"),
            ],
            "cannot be used with",
        ),
        (
            &[
                "conform",
                "small.toml",
                "--against",
                &format!("http://{closed}"),
            ],
            "`model`, `serve`, `local`",
        ),
        // Reported before the file is read.
        (
            &["conform", "absent.json", "--against", "modell"],
            "`modell`",
        ),
        (&["report"], "<RESULT>..."),
        (
            &["completions", "csh"],
            "bash, elvish, fish, powershell, zsh",
        ),
    ];
    for (arguments, part) in table {
        let done = sandbox.run(arguments).expect(2);
        assert_eq!(done.out, "", "{arguments:?}");
        assert!(done.err.contains(part), "{arguments:?}: {}", done.err);
    }
}

#[cfg(unix)]
#[test]
fn handles_non_utf8_names() {
    use std::os::unix::ffi::OsStringExt as _;
    let sandbox = Sandbox::new();
    let name = OsString::from_vec(b"\xff.toml".to_vec());
    std::fs::write(sandbox.folder.path().join(&name), SMALL).unwrap();
    for command in ["sim", "live"] {
        let done = sandbox.run(&[OsStr::new(command), &name]).expect(2);
        assert!(done.err.contains("UTF-8"), "{}", done.err);
    }
    std::fs::write(sandbox.path("small.toml"), SMALL).unwrap();
    let folder = OsString::from_vec(b"out\xff".to_vec());
    let arguments = ["sim", "small.toml", "--out"].map(OsStr::new);
    let arguments = [&arguments[..], &[&folder]].concat();
    sandbox.run(&arguments).expect(0);
    let result = sandbox.folder.path().join(&folder).join("result.json");
    sandbox
        .run(&[OsStr::new("report"), result.as_os_str()])
        .expect(0);
}

#[test]
fn every_command_has_help_with_examples_in_one_style() {
    let sandbox = Sandbox::new();
    let commands: &[&[&str]] = &[
        &[],
        &["sim"],
        &["live"],
        &["conform"],
        &["report"],
        &["compare"],
        &["server"],
        &["server", "fetch"],
        &["completions"],
    ];
    for command in commands {
        for flag in ["--help", "-h"] {
            let done = sandbox.run(&[command, &[flag][..]].concat()).expect(0);
            let (usage, examples) = done.out.split_once("\nExamples:\n").unwrap();
            assert!(examples.starts_with("  "), "{command:?}");
            assert!(examples.contains(&format!("tidegate {}", command.join(" "))));
            let options = usage.split_once("\nUsage: ").unwrap().1;
            for line in options.lines().skip(1) {
                assert!(
                    !line.ends_with('.') || line.ends_with("..."),
                    "{command:?} {flag}: {line}"
                );
                assert!(line.chars().count() <= 100, "{line}");
            }
            if !command.is_empty() && flag == "-h" {
                let first = usage.lines().next().unwrap();
                assert!(!first.ends_with('.'), "{first}");
            }
        }
    }
    assert!(!sandbox.run(&["--help"]).out.contains("  trace "));
    let version = sandbox.run(&["--version"]).expect(0).out;
    assert_eq!(version, format!("tidegate {}\n", env!("CARGO_PKG_VERSION")));
}

#[test]
fn generates_completions_for_each_shell() {
    let sandbox = Sandbox::new();
    for shell in ["bash", "elvish", "fish", "powershell", "zsh"] {
        let script = sandbox.run(&["completions", shell]).expect(0).out;
        assert!(script.contains("check-determinism"), "{shell}");
    }
}

#[test]
fn misplaced_options_and_keys_get_a_specific_tip() {
    let sandbox = Sandbox::with(&[("pub.py", "import nats")]);
    for (command, tip) in [
        ("sim --local 3", "use `tidegate live`"),
        ("tune --profile go", "--set 'publishers.*.profile=VALUE'"),
        ("sim --warm-up 1s", "--set 'warm_up=VALUE'"),
        ("tune --exec x", "an option of `tidegate hunt`"),
        ("hunt --seed 1", "'--seeds'"),
        ("sim --set latency=1ms", "`network.latency`"),
        ("sim --set count=2", "`publishers.*.count`"),
        ("sim --storage tape", "--storage tape: "),
        ("sim --replicas R9", "expected 1 to 5"),
        (
            "serve example:quickstart --exec python3 pub.py",
            "quote the whole",
        ),
        (
            "serve example:quickstart --exec python3 -u pub.py",
            "quote the whole",
        ),
    ] {
        let done = sandbox
            .run(&command.split(' ').collect::<Vec<_>>())
            .expect(2);
        assert!(done.err.contains(tip), "{command}: {}", done.err);
    }
}

#[test]
fn common_spellings_give_the_same_settings() {
    let [short, full] = [
        "--replicas R3 --storage Mem --set flow=7 --set profile=rust",
        "--replicas 3 --set stream.storage=memory --flow 7 --set publishers.0.profile=jetstream-extra",
    ].map(|flags| {
        let command = format!("sim --messages 20 --json {flags}");
        Sandbox::new().run(&command.split(' ').collect::<Vec<_>>()).expect(0).document()
    });
    assert_eq!(short["config"], full["config"]);
}
