//! The interactive charts, in a headless browser.

use std::process::{Command, Stdio};

use serde_json::{Value, json};

use crate::sandbox::{Sandbox, wait};
use crate::scale::words;
use crate::served::report_skipped;

#[test]
fn charts_share_cursor_and_zoom() {
    let sandbox = Sandbox::with(&[("page.html", include_str!("page.html"))]);
    let run = "sim --rate 1k --flow 10 --duration 8s --out out";
    sandbox.run(&words(run)).expect(0);
    let options = "--headless --no-sandbox --disable-gpu --disable-background-networking \
                   --allow-file-access-from-files --user-data-dir=profile --dump-dom";
    let browser = ["chromium", "chromium-browser", "google-chrome"]
        .into_iter()
        .find_map(|name| {
            Command::new(name)
                .args(words(options))
                .arg(sandbox.path("page.html"))
                .current_dir(sandbox.path(""))
                .stdout(Stdio::piped())
                .stderr(Stdio::null())
                .spawn()
                .ok()
        });
    let Some(browser) = browser else {
        return report_skipped(module_path!(), "Chromium is not installed");
    };
    let page = wait(browser).out;
    let seen = page
        .split_once("<pre id=\"seen\">")
        .and_then(|(_, rest)| rest.split_once("</pre>"));
    let seen: Value = serde_json::from_str(seen.expect(&page).0).expect(&page);
    assert_eq!(seen["charts"], 3);
    let time = seen["cursors"][0][0].as_str().unwrap();
    assert!(time.starts_with("4") || time.starts_with("3.99"), "{seen}");
    assert!(
        seen["cursors"][0]
            .as_array()
            .unwrap()
            .contains(&json!("offered: 1k")),
        "{seen}"
    );
    for chart in 0..3 {
        assert_eq!(seen["cursors"][chart][0], time);
        assert_eq!(seen["ticks"][chart], seen["ticks"][0]);
    }
    let ticks = seen["ticks"][0].as_array().unwrap();
    assert!(
        ticks.contains(&json!("2.5 s")) && !ticks.contains(&json!("1.5 s")),
        "{seen}"
    );
    assert_eq!(seen["lines"], json!([3, 2]));
    assert_eq!(seen["isRestored"], true);
}
