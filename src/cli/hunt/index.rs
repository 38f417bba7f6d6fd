//! The index page of a hunt: every finding with a link to its report, and the coverage.

use std::path::Path;

use tidegate_hunt::{BaselineComparison, Finding, Report};
use tidegate_report::document::{Banner, Block, Document, Line, Table, Text, Tone};
use tidegate_report::text::{count, percent};

/// The name of the page in a hunt's folder.
pub(super) const FILE: &str = "index.html";

/// The report of a hunt in `subject`, such as a file or a client. Call it after the findings are saved.
pub(super) fn document(report: &Report, subject: &str) -> Document {
    let text = report.to_string();
    let mut summary = text.lines().take_while(|line| !line.is_empty());
    let answer = summary.next().unwrap_or_default().trim_end_matches('.');
    let tone = match (report.findings.is_empty(), report.partial) {
        (true, false) => Tone::Good,
        (true, true) => Tone::Notable,
        (false, _) => Tone::Bad,
    };
    let mut banner = Banner::new(subject, tone, answer);
    banner.lines.extend(summary.map(Line::new));
    for warning in report.baseline.iter().flat_map(|it| &it.warnings) {
        let line = Line::labelled(Tone::Notable, "baseline", warning.as_str());
        banner.lines.push(line);
    }

    let mut document = Document::new(format!("Hunt in {subject}: {answer}"));
    document.push_detail(Block::Title(format!("Hunt: {subject}")));
    document.push(banner);
    let share = |seeds: u64| {
        let share = percent(seeds as f64 / report.seeds.max(1) as f64);
        format!("{} ({share})", count(seeds))
    };
    let overview = report.findings.iter().map(|finding| {
        let figures = [
            share(finding.occurrences),
            count(finding.faults),
            count(finding.messages),
        ];
        let cells = [name(finding), finding.kind.as_str().into()];
        cells.into_iter().chain(figures.map(Text::from)).collect()
    });
    let headings = [
        "cause",
        "kind",
        "seeds",
        "faults after shrinking",
        "messages after shrinking",
    ];
    document.push_detail(Table::new("Findings", &headings, overview));
    for finding in &report.findings {
        document.push(explain(finding));
    }
    if let Some(baseline) = &report.baseline {
        for banner in compare(baseline) {
            document.push(banner);
        }
    }
    if !report.filtered.is_empty() {
        let others = report.filtered.iter().map(|other| {
            vec![
                other.id.as_str().into(),
                other.kind.as_str().into(),
                Text::from(share(other.occurrences)),
            ]
        });
        let headings = ["cause", "kind", "seeds"];
        document.push_detail(Table::new("Other causes, not shrunk", &headings, others));
    }
    let coverage = report.coverage.iter().map(|state| {
        let tone = if state.seeds == 0 {
            Tone::Notable
        } else {
            Tone::Plain
        };
        vec![
            state.state.as_str().into(),
            Text::new(tone, share(state.seeds)),
        ]
    });
    document.push_detail(Table::new(
        "Coverage",
        &["protocol state", "seeds that reached it"],
        coverage,
    ));
    document
}

/// One banner, and so one passing test case, for each cause of the baseline.
fn compare(baseline: &BaselineComparison) -> Vec<Banner> {
    let groups = [
        (&baseline.known, Tone::Notable, "KNOWN"),
        (&baseline.no_longer_found, Tone::Good, "NO LONGER FOUND"),
    ];
    let mut banners = Vec::new();
    for (causes, tone, answer) in groups {
        for cause in causes {
            let mut banner = Banner::new(&cause.to_string(), tone, answer);
            banner.subject.push(cause.id.as_str().into());
            if let Some(bug) = &cause.known_bug {
                banner.lines.push(Line::new(bug.to_string()));
            }
            banners.push(banner);
        }
    }
    banners
}

fn explain(finding: &Finding) -> Banner {
    // One cause can show as a stall and as a violation.
    let case = finding.summary().to_string();
    let mut banner = Banner::new(&case, Tone::Bad, finding.kind.to_uppercase());
    banner.subject.push(name(finding));
    let race = "A race: other seeds or latencies may not trigger it.";
    let lines = &mut banner.lines;
    lines.push(Line::new(finding.cause.as_str()));
    if let Some(bug) = &finding.known_bug {
        lines.push(Line::new(bug.to_string()));
    }
    if finding.timing_dependent {
        lines.push(Line::new(race));
    }
    lines.extend(finding.notes.iter().map(|note| Line::new(note.as_str())));
    if let Some(replay) = super::replay(finding) {
        lines.push(Line::replay(&replay));
        lines.extend(tidegate_scenario::replay_note(&replay).map(Line::note));
    }
    banner
}

/// The finding's identifier, linked to its report if it has one.
fn name(finding: &Finding) -> Text {
    let file = finding.file.as_ref().filter(|_| finding.page.is_some());
    let page = file.map(|file| Path::new(file).with_extension("html"));
    match page.as_deref().and_then(Path::file_name) {
        Some(page) => Text::link(&finding.id, &page.to_string_lossy()),
        None => finding.id.as_str().into(),
    }
}
