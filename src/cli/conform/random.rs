//! `tidegate conform --random`: differential testing of the model against a server.

use std::io::Write as _;

use serde_json::{Value, json};

use super::{ConformArguments, failure};
use crate::cli::Failure;
use crate::cli::files;
use crate::cli::print;
use crate::cli::progress::Progress;
use tidegate_conform::random::{Random, Tally, explore as play};
use tidegate_conform::{Against, Failed, Options, Skipped, Summary, model_for};
use tidegate_report::AtomicFile;

/// Runs random operations on the model and the target, and compares the responses.
pub(super) fn explore(
    arguments: &ConformArguments,
    operations: u64,
    options: &Options,
) -> Result<(), Failure> {
    if options.against == Against::Model {
        return Err(Failure::Usage(
            "--random needs a server to compare the model with; add --against local, serve or URL"
                .to_owned(),
        ));
    }
    let random = Random {
        seed: arguments.seed,
        operations,
        replicas: arguments.replicas,
        model: model_for(options).map_err(|stop| failure(stop, "nothing was compared"))?,
    };
    if let Some(target) = &arguments.record {
        files::check_output("--record", target, &[])?;
    }
    let progress = Progress::of(
        usize::try_from(operations).unwrap_or(usize::MAX),
        "operations",
    );
    let (tally, result) = play(&random, options, &mut |done| progress.done(done));
    progress.finish();
    report(&tally, arguments, result.is_err())?;
    result.map_err(|stop| failure(stop, "the results so far are on stdout, marked partial"))?;
    verdict(&tally, &random)
}

fn report(tally: &Tally, arguments: &ConformArguments, partial: bool) -> Result<(), Failure> {
    let recording = recording(tally);
    if let (Some(target), Some(recording)) = (&arguments.record, &recording) {
        let cannot = |error| files::cannot_write(target, &error);
        let mut file = AtomicFile::create(target).map_err(cannot)?;
        file.write_all(format!("{recording:#}\n").as_bytes())
            .and_then(|()| file.commit())
            .map_err(cannot)?;
    }
    let mut summary = summary(tally);
    summary.partial = partial;
    if arguments.json {
        let document = json!({
            "operations": tally.operations,
            "summary": summary,
            "recording": recording,
        });
        return print::out(&format!("{document:#}\n"));
    }
    let mut text = format!("{}\n{} operations\n", summary.brief(), tally.operations);
    if let Some(recording) = recording.filter(|_| arguments.record.is_none()) {
        text.push_str(&format!(
            "recording of the server's responses:\n{recording:#}\n"
        ));
    }
    print::out(&text)
}

/// Summarises the cases like recorded ones, with the model's responses as the expected values.
fn summary(tally: &Tally) -> Summary {
    let failed = tally.found.iter().map(|found| Failed {
        name: if found.unsteady {
            format!("{} (unsteady)", found.name)
        } else {
            found.name.clone()
        },
        step: found.difference.step,
        expected: found.difference.expected.clone(),
        got: found.difference.got.clone(),
    });
    let skipped = tally.skipped.iter().map(|(name, why)| Skipped {
        name: name.clone(),
        why: why.clone(),
    });
    let (failed, skipped): (Vec<_>, Vec<_>) = (failed.collect(), skipped.collect());
    let cases = usize::try_from(tally.cases).unwrap_or(usize::MAX);
    Summary {
        cases,
        passed: cases - failed.len() - skipped.len(),
        failed,
        skipped,
        partial: false,
    }
}

/// Merges the differing cases into one recording, if there are any.
fn recording(tally: &Tally) -> Option<Value> {
    let mut recordings = tally.found.iter().map(|found| found.recording.clone());
    let mut first = recordings.next()?;
    let more = recordings.flat_map(|file| file["cases"].as_array().cloned().unwrap_or_default());
    if let Some(cases) = first["cases"].as_array_mut() {
        cases.extend(more);
    }
    Some(first)
}

fn verdict(tally: &Tally, random: &Random) -> Result<(), Failure> {
    if tally.skipped.len() as u64 == tally.cases {
        return Err(Failure::Surroundings(
            "no case could be run; see the reasons listed for the skipped cases".to_owned(),
        ));
    }
    match tally.found.len() {
        0 => Ok(()),
        found => {
            let cases = if found == 1 { "case" } else { "cases" };
            Err(Failure::Unexpected(format!(
                "model and server differ in {found} {cases} of seed {}",
                random.seed
            )))
        }
    }
}
