//! Builds a Markdown page.

pub(super) struct Page(String);

impl Page {
    pub(super) fn new(title: &str) -> Self {
        Self(format!(
            "<!-- Generated from the source code by `cargo xtask generate`. Edit the descriptions there. -->\n\n# {title}\n"
        ))
    }

    pub(super) fn heading(&mut self, level: usize, text: &str) {
        self.paragraph(&format!("{} {text}", "#".repeat(level)));
    }

    /// Adds nothing if `text` is empty.
    pub(super) fn paragraph(&mut self, text: &str) {
        if !text.is_empty() {
            self.0 += &format!("\n{text}\n");
        }
    }

    pub(super) fn code(&mut self, text: &str) {
        self.paragraph(&format!("```text\n{}\n```", text.trim()));
    }

    /// Adds nothing if there are no rows.
    pub(super) fn table(&mut self, headings: &[&str], rows: impl IntoIterator<Item = Vec<String>>) {
        let line = |cells: Vec<String>| {
            let escaped: Vec<String> = cells.iter().map(|it| it.replace('|', "\\|")).collect();
            format!("| {} |", escaped.join(" | "))
        };
        let rows: Vec<String> = rows.into_iter().map(line).collect();
        if !rows.is_empty() {
            let rule = "|---".repeat(headings.len());
            let (headings, rows) = (headings.join(" | "), rows.join("\n"));
            self.paragraph(&format!("| {headings} |\n{rule}|\n{rows}"));
        }
    }

    pub(super) fn finish(self) -> String {
        self.0
    }
}

/// A link to a heading of the same page.
pub(super) fn link(text: &str, heading: &str) -> String {
    let is_kept = |c: &char| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_');
    let anchor: String = heading.to_lowercase().chars().filter(is_kept).collect();
    format!("[{text}](#{})", anchor.replace(' ', "-"))
}

/// A doc comment or a help text on one line, without rustdoc's links, and with nothing that would be taken for HTML.
pub(super) fn prose(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    let line = words.join(" ");
    let mut parts: Vec<String> = line.split('`').map(str::to_owned).collect();
    // The parts with an odd index are code.
    for code in (1..parts.len().saturating_sub(1)).step_by(2) {
        if parts[code - 1].ends_with('[') && parts[code + 1].starts_with(']') {
            parts[code - 1].pop();
            parts[code + 1].remove(0);
        }
    }
    for plain in parts.iter_mut().step_by(2) {
        *plain = plain.replace('<', "&lt;");
    }
    parts.join("`")
}

/// Starts a phrase with a capital letter, and ends it with a full stop.
pub(super) fn sentence(phrase: &str) -> String {
    let mut characters = phrase.trim_end_matches('.').chars();
    let first: String = characters
        .next()
        .into_iter()
        .flat_map(char::to_uppercase)
        .collect();
    prose(&format!("{first}{}.", characters.as_str()))
}

/// `` `a`, `b` ``.
pub(super) fn code_list<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    let words: Vec<String> = words.into_iter().map(|word| format!("`{word}`")).collect();
    words.join(", ")
}

#[test]
fn prose_keeps_code_and_drops_rustdoc_links() {
    let text = "Like [`Series`],\n with `[cluster]` and `p99<1s` or a<b.";
    let expected = "Like `Series`, with `[cluster]` and `p99<1s` or a&lt;b.";
    assert_eq!(prose(text), expected);
}

#[test]
fn links_use_the_anchors_of_github() {
    assert_eq!(
        link("x", "`[[cluster.node]]` keys"),
        "[x](#clusternode-keys)"
    );
}
