//! Renders a document as one self-contained HTML page, which loads nothing. A script makes its time charts
//! interactive, but no content depends on it.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

use super::{Block, Document, Line, Table, Text, Tone};
use crate::chart::{Chart, ChartError};
use crate::diagram;
use crate::text::escape_html;

/// Allows only inline styles, data URLs and [`SCRIPT`], so that untrusted text could not load or run anything
/// even if it were not escaped.
const POLICY: &str = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; base-uri 'none'; form-action 'none'";
/// The style sheet of every HTML report.
pub const STYLE: &str = include_str!("../../assets/report.css");
const SCRIPT: &str = include_str!("../../assets/charts.js");
/// Marks the charts that the script works on. Text cannot contain this, because it is escaped.
const TIME_CHART: &str = "<div class=\"chart\" data-chart=";
/// A page with this many sections gets a navigation bar.
const NAVIGATION_FROM: usize = 3;

impl Document {
    /// The whole document as HTML.
    ///
    /// # Errors
    /// A chart cannot be drawn.
    pub fn html(&self) -> Result<String, ChartError> {
        let (mut body, mut links) = (String::new(), Vec::new());
        for (index, (_, block)) in self.blocks.iter().enumerate() {
            if let Some(heading) = heading(block).map(escape_html) {
                links.push(format!("<a href=\"#section-{index}\">{heading}</a>"));
                body += &format!("<h2 id=\"section-{index}\">{heading}</h2>\n");
            }
            body += &render(block)?;
        }
        let navigation = match links.len() {
            NAVIGATION_FROM.. => format!("<nav><a href=\"#\">Top</a>{}</nav>\n", links.concat()),
            _ => String::new(),
        };
        let (mut policy, mut script) = (POLICY.to_owned(), String::new());
        if body.contains(TIME_CHART) {
            let hash = STANDARD.encode(digest(&SHA256, SCRIPT.as_bytes()));
            policy += &format!("; script-src 'sha256-{hash}'");
            script = format!("<script>{SCRIPT}</script>\n");
        }
        Ok(format!(
            "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
             <meta http-equiv=\"Content-Security-Policy\" content=\"{policy}\">\n\
             <title>{}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n{navigation}\
             <main>\n{body}</main>\n{script}</body>\n</html>\n",
            escape_html(&self.title)
        ))
    }
}

/// The heading of the section that `block` starts, if it starts one.
fn heading(block: &Block) -> Option<&str> {
    match block {
        Block::Heading(heading) => Some(heading),
        Block::Table(table) if !table.title.is_empty() => Some(&table.title),
        Block::Diagram(_) => Some("Sequence diagram"),
        _ => None,
    }
}

fn render(block: &Block) -> Result<String, ChartError> {
    Ok(match block {
        Block::Title(title) => format!("<h1>{}</h1>\n", escape_html(title)),
        Block::Heading(_) => String::new(),
        Block::Banner(banner) => format!(
            "<section class=\"verdict {}\">\n<strong>{}</strong> {}\n{}</section>\n",
            class(banner.answer.tone),
            escape_html(&banner.answer.content),
            banner
                .subject
                .iter()
                .map(inline)
                .collect::<Vec<_>>()
                .join(" · "),
            paragraphs(&banner.lines),
        ),
        Block::Lines(lines) => paragraphs(lines),
        Block::Cards(cards) => format!(
            "<section class=\"cards\">\n{}</section>\n",
            pairs(cards, |value, label| {
                format!("<div class=\"card\"><b>{value}</b><span>{label}</span></div>\n")
            })
        ),
        Block::Facts(facts) => format!(
            "<table class=\"facts\">\n{}</table>\n",
            pairs(facts, |label, value| format!(
                "<tr><th>{label}</th><td>{value}</td></tr>\n"
            ))
        ),
        Block::Table(table) => grid(table),
        Block::Chart(chart) => figure(chart)?,
        Block::Diagram(diagram) => diagram::figure(diagram),
        Block::Code(code) => {
            let lines = code.lines().map(|line| escape_html(line) + "\n");
            format!("<pre>{}</pre>\n", lines.collect::<String>())
        }
        Block::Folded(label, block) => format!(
            "<details><summary>{}</summary>\n{}</details>\n",
            escape_html(label),
            render(block)?
        ),
        Block::Attachment(name, json) => format!(
            "<p><a download=\"{0}\" href=\"data:application/json;base64,{1}\">Download {0}</a></p>\n",
            escape_html(name),
            STANDARD.encode(json)
        ),
    })
}

fn figure(chart: &Chart) -> Result<String, ChartError> {
    let svg = chart.svg()?;
    Ok(match chart.script_data() {
        Some(data) => format!("{TIME_CHART}\"{}\">\n{svg}</div>\n", escape_html(&data)),
        None => format!("<div class=\"chart\">\n{svg}</div>\n"),
    })
}

fn pairs(pairs: &[(String, String)], row: impl Fn(String, String) -> String) -> String {
    let pairs = pairs.iter();
    pairs
        .map(|(first, second)| row(escape_html(first), escape_html(second)))
        .collect()
}

fn paragraphs(lines: &[Line]) -> String {
    let lines = lines.iter().filter(|line| !line.text.content.is_empty());
    let lines = lines.map(|Line { label, text }| {
        if label.content.is_empty() {
            format!("<p>{}</p>\n", inline(text))
        } else {
            format!("<p><b>{}</b> {}</p>\n", inline(label), inline(text))
        }
    });
    lines.collect()
}

fn grid(table: &Table) -> String {
    let numeric = table.numeric_columns();
    let row = |tag: &str, cells: &[Text]| {
        let cells = cells.iter().zip(&numeric).map(|(cell, is_numeric)| {
            let class = if *is_numeric {
                " class=\"number\""
            } else if cell.content.len() <= 32 {
                " class=\"short\""
            } else {
                ""
            };
            format!("<{tag}{class}>{}</{tag}>", inline(cell))
        });
        format!("<tr>{}</tr>\n", cells.collect::<String>())
    };
    format!(
        "<div class=\"scroll\"><table>\n{}{}</table></div>\n",
        row("th", &table.headings),
        table
            .rows
            .iter()
            .map(|cells| row("td", cells))
            .collect::<String>()
    )
}

fn inline(text: &Text) -> String {
    let content = escape_html(&text.content);
    match (&text.link, text.tone) {
        (Some(file), _) => format!("<a href=\"./{}\">{content}</a>", url_encoded(file)),
        _ if text.is_code => format!("<code>{content}</code>"),
        (None, Tone::Plain) => content,
        (None, tone) => format!("<span class=\"{}\">{content}</span>", class(tone)),
    }
}

fn url_encoded(file: &str) -> String {
    let encode = |byte: u8| {
        if byte.is_ascii_alphanumeric() || b"-_.".contains(&byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    file.bytes().map(encode).collect()
}

const fn class(tone: Tone) -> &'static str {
    match tone {
        Tone::Plain | Tone::Muted => "muted",
        Tone::Good => "good",
        Tone::Notable => "notable",
        Tone::Bad => "bad",
    }
}
