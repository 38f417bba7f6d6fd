//! Fuzzes `diagnose`: its parsers with arbitrary bytes, and its rules with arbitrary sequences of frames.

use tidegate_diagnose::{Capture, Hints, diagnose};

use crate::choices::Choices;

const SECRET: &str = "s3cret";
const PIECES: &[&str] = &[
    "\n",
    " - ",
    "\"",
    "\\",
    "[",
    "]",
    "[TRC] ",
    "[#1]",
    "\x1b[",
    "{\"log\":",
    ".$FI",
    "0",
    "é",
    "\0",
];
const LANGUAGES: &[&str] = &["go", "rust", "nats.js", "python", ".NET", "java", SECRET];

pub(crate) fn check(input: &[u8]) {
    read(input);
    let mut choices = Choices::new(input);
    let log = log(&mut choices);
    read(log.as_bytes());
    read(&Choices::new(input).mutated(log.as_bytes(), PIECES));
}

/// A well-formed log of one batch, whose frames follow no rule.
fn log(choices: &mut Choices<'_>) -> String {
    let (language, gap) = (choices.pick(LANGUAGES), choices.pick(&["ok", "fail"]));
    let (mut log, mut second) = (String::new(), 0);
    for _ in 0..choices.below(16) {
        second += choices.below(4);
        let prefix = format!("[1] 2026/01/31 23:59:{second:02}.000000");
        let peer = format!(
            "{prefix} [TRC] {SECRET}:1 - cid:{} - \"v1:{language}\" -",
            choices.below(8) / 7
        );
        let [sequence, other] = [(); 2].map(|()| match choices.below(16) {
            0 => choices.number(),
            small => small as u64 - 1,
        });
        let subject = format!(
            "{SECRET}.b.2.{gap}.{}.{}.$FI",
            sequence.max(1),
            choices.below(5)
        );
        let error = format!(
            r#"{{"code":400,"err_code":{},"description":"{SECRET}"}}"#,
            choices.pick(&[10_071, 10_208])
        );
        let replies = [
            format!(r#"{{"type":"ack","seq":{sequence},"msgs":{other}}}"#),
            format!(r#"{{"type":"gap","last_seq":{other},"seq":{sequence}}}"#),
            format!(r#"{{"type":"err","seq":{sequence},"error":{error}}}"#),
            format!(r#"{{"stream":"{SECRET}","seq":1,"batch":"b","count":{other}}}"#),
            format!(r#"{{"error":{error},"stream":"{SECRET}","seq":0}}"#),
        ];
        log += &match choices.below(12) {
            kind @ 0..5 => format!(
                "{peer} ->> [MSG {subject} 1 9]\n{peer} ->> MSG_PAYLOAD: [{:?}]\n",
                replies[kind]
            ),
            5 => format!("{peer} <<- [UNSUB 1]\n"),
            6 => format!("{prefix} [INF] JetStream cluster new stream leader for '{SECRET}'\n"),
            _ => format!("{peer} <<- [PUB {SECRET} {subject} {other}]\n"),
        };
    }
    log
}

fn read(bytes: &[u8]) {
    let diagnosis =
        Capture::new("log", bytes).and_then(|capture| diagnose(vec![capture], Hints::default()));
    let Ok(diagnosis) = diagnosis else { return };
    let mut output = diagnosis.document().text(false) + &serde_json::json!(diagnosis).to_string();
    for sketch in diagnosis
        .findings
        .iter()
        .filter_map(|finding| finding.sketch.as_ref())
    {
        output.extend(
            sketch
                .candidates()
                .last()
                .map(|candidate| sketch.document(candidate).to_string()),
        );
    }
    assert!(!output.contains(SECRET), "{output}");
}
