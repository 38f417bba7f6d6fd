//! Whether a live run may use the streams that it finds, and what the user hears of them.

use super::exit::Failure;
use super::print;
use crate::live::{Target, check_target};
use crate::scenario::Scenario;

/// Tells the user of streams that were there before the run.
///
/// # Errors
/// The run cannot be done there, or may remove messages of others; or a stream is there already, and `strict`
/// wants streams of its own.
pub(super) fn admit(scenario: &Scenario, target: &Target, strict: bool) -> Result<(), Failure> {
    check_target(scenario, target)?;
    let Some(there) = streams_there(target) else {
        return Ok(());
    };
    if strict {
        return Err(Failure::Usage(format!(
            "{there} already, and --strict wants streams of its own; choose another name with \
             --set stream.name=NAME"
        )));
    }
    print::note(&format!("{there} already; it is used, and stays"));
    Ok(())
}

/// That a stream was there before the run, or several were, in words.
fn streams_there(target: &Target) -> Option<String> {
    let mut there = target.streams().iter().filter(|stream| !stream.created);
    let first = &there.next()?.name;
    Some(match there.count() {
        0 => format!("stream {first} is there"),
        others => format!("stream {first}, with {others} others of the run, is there"),
    })
}
