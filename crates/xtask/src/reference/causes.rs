//! The page of the causes, from the explanations that results print.

use tidegate_observe::judge::cause;

use super::markdown::{Page, sentence};

pub(super) fn page() -> String {
    let mut page = Page::new("Causes");
    page.paragraph(
        "[Results](results.md#causes) explains how a cause is chosen, and which ones show no bug.",
    );

    page.heading(2, "Stalls and violations");
    page.paragraph(
        "Runs, hunts and `diagnose` report these causes, and `expect.causes` can require them.",
    );
    let mut of_runs = cause::ALL.to_vec();
    of_runs.sort_unstable();
    let rows = of_runs.iter().map(|(id, meaning)| row(id, meaning));
    page.table(&["Cause", "Meaning"], rows);

    page.heading(2, "Failed batches");
    page.paragraph(
        "`diagnose` also names batches that fail although neither side broke the protocol. A simulation gives them \
         the verdict `failed`, and no cause.",
    );
    let rows = tidegate_diagnose::batch_failures().map(|(id, meaning)| row(id, meaning));
    page.table(&["Cause", "Meaning"], rows);

    page.heading(2, "Incidents");
    page.paragraph(
        "`diagnose` leads with what went wrong first in a connection, a stream or a server.",
    );
    let rows = tidegate_diagnose::incident_causes().iter().map(|cause| {
        let mut cells = row(cause.id, cause.meaning);
        cells.push(sentence(cause.remedy));
        cells
    });
    page.table(&["Cause", "Meaning", "What to do"], rows);
    page.finish()
}

fn row(id: &str, meaning: &str) -> Vec<String> {
    vec![format!("`{id}`"), sentence(meaning)]
}
