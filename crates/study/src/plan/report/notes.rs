//! The method and the assumptions behind a plan.

use tidegate_scenario::{Arrival, Compression, Retention, Spec};

use crate::confirmation::LONG_RUN;
use crate::document::rate;
use crate::header::Header;
use crate::plan::problem::Problem;
use crate::plan::verify::Passed;
use crate::plan::{Request, Survive, checks, counted};
use crate::workload;

/// The earlier notes concern the load as written, and not the planned cluster.
pub(in crate::plan) fn replace_notes(
    header: &mut Header,
    problem: &Problem,
    best: Option<&Passed>,
    request: &Request,
    original: &Spec,
) {
    let mut groups = problem.scenario.config.publishers.iter();
    let arrivals = if groups.all(|group| group.arrival == Arrival::Poisson) {
        "Arrivals are Poisson, as from independent clients; --set arrival=constant paces them evenly."
    } else {
        "Arrivals are the scenario's own. Evenly paced ones are kinder to latency than Poisson arrivals."
    };
    header.notes = vec![arrivals.to_owned()];
    if let Some(Passed {
        candidate,
        scenario,
        ..
    }) = best
    {
        let turns = match problem.survive {
            Survive::Node => ", with the nodes down in turn,",
            Survive::Zone => ", with the zones down in turn,",
            Survive::None => "",
        };
        header.note_method(format!(
            "A plan must hold at {} on {} of leaders and clients{turns} and in a run {LONG_RUN} times as long. It must also \
             hold at the peak and at {}, and lose nothing.",
            rate(problem.rate / problem.target),
            counted(checks::placements(problem, candidate.nodes) as u32, "random placement"),
            problem.quiet_rate_name()
        ));
        header.note_run_length(&scenario.config);
        workload::warn_if_tail_unsampled(header, &scenario.config, problem.rate);
        let calibration = scenario.calibration();
        let outside = calibration.and_then(|it| scenario.config.extrapolation(it));
        let warnings = scenario.warnings(None).into_iter();
        let others = outside.into_iter().chain(scenario.notes(None));
        let others = others.chain(warnings.map(|warning| format!("warning {warning}")));
        header
            .notes
            .extend(others.map(|it| format!("{}{}.", it[..1].to_uppercase(), &it[1..])));
    }
    let stream = &problem.stream;
    if problem.zones > 1 {
        let note = "Traffic between zones covers replication and forwarding, before compression, and not clients or consumers.";
        header.note_method(note.to_owned());
    }
    let assumptions = [
        (
            stream.compression == Some(Compression::S2),
            "Storage is sized without compression.",
        ),
        (
            stream.retention.unwrap_or_default() != Retention::Limits,
            "Storage is sized for the stream's limits, as if its consumers had stopped.",
        ),
        (
            stream.max_bytes.is_some() || stream.max_messages.is_some(),
            "max_bytes and max_messages apply to each stream.",
        ),
    ];
    let assumptions = assumptions.into_iter().filter(|(applies, _)| *applies);
    let notes = &mut header.notes;
    notes.extend(assumptions.map(|(_, note)| note.to_owned()));
    notes.extend(request.catalog.iter().flat_map(|it| it.notes(original)));
}
