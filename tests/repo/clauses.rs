//! Every reference in `tests/repo/adr-50.md` resolves, and every clause cited by a source,
//! judge or scenario is listed there.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use syn::visit::Visit;
use tidegate_observe::judge::Judges;

use crate::common::tree::{files, read, top};
use crate::known::tests_of;

const LIST: &str = "tests/repo/adr-50.md";
/// The header of each table.
const HEADER: &str = "| Id | Who | Requirement | Covered by | Recordings and differences |";
/// What the ids of all clauses begin with.
const AREAS: &[&str] = &["atomic", "fast", "stream"];
/// The prefix of a citation.
const MARK: &str = "ADR-50 [";
/// The recordings that are replayed against the model.
const REPLAYED: &str = "tests/vectors/r1-2.15.1.json";

/// One line per problem.
type Findings = Vec<String>;
/// The clause ids cited by each item.
type Citations = BTreeMap<String, BTreeSet<String>>;

// -- the list ---------------------------------------------------------------------------------

struct Clause {
    line: usize,
    id: String,
    /// The "Covered by" column.
    guards: Vec<String>,
}

/// Reads the clauses of the list.
fn read_list(text: &str, findings: &mut Findings) -> Vec<Clause> {
    let mut clauses = Vec::new();
    let mut in_table = false;
    for (line, row) in (1..).zip(text.lines()) {
        in_table = row == HEADER || (in_table && row.starts_with('|'));
        if !in_table || row == HEADER || row.starts_with("|---") {
            continue;
        }
        match read_row(line, row) {
            Ok(clause) => clauses.push(clause),
            Err(what) => findings.push(format!("{LIST}:{line}: {what}")),
        }
    }
    clauses
}

fn read_row(line: usize, row: &str) -> Result<Clause, String> {
    let inner = row.strip_prefix("| ").and_then(|row| row.strip_suffix('|'));
    let cells: Vec<&str> = inner.unwrap_or("").split('|').map(str::trim).collect();
    let [id, role, demand, guarded, _] = cells[..] else {
        return Err(format!("{} cells, expected 5", cells.len()));
    };
    let id = id.trim_matches('`');
    if !is_well_formed(id) {
        return Err(format!("`{id}` is not a valid id"));
    }
    if !["server", "client", "both"].contains(&role) {
        return Err(format!("`{role}` is neither server, client nor both"));
    }
    if demand.is_empty() {
        return Err(format!("{id} has no requirement"));
    }
    let guards = match guarded.strip_prefix("none:") {
        Some(reason) if reason.trim().len() < 10 => {
            return Err(format!("{id} has no guard, and no reason for it"));
        }
        Some(_) => Vec::new(),
        None => guarded.split(", ").map(str::to_owned).collect(),
    };
    let unquoted = guards.iter().find(|guard| quoted(guard).len() != 1);
    if let Some(guard) = unquoted {
        return Err(format!(
            "the guard {guard:?} of {id} is not one name in backticks"
        ));
    }
    let guards = guards
        .iter()
        .map(|guard| guard.trim_matches('`').to_owned());
    Ok(Clause {
        line,
        id: id.to_owned(),
        guards: guards.collect(),
    })
}

/// An area and one or more words, each of small letters, digits and single dashes.
fn is_well_formed(id: &str) -> bool {
    let word = |word: &str| {
        let small = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
        word.split('-')
            .all(|part| !part.is_empty() && part.chars().all(small))
    };
    let mut words = id.split('.');
    let area = words.next().is_some_and(|area| AREAS.contains(&area));
    area && id.contains('.') && words.all(word)
}

/// The spans between backticks.
fn quoted(text: &str) -> Vec<&str> {
    text.split('`').skip(1).step_by(2).collect()
}

// -- what there is ----------------------------------------------------------------------------

/// Everything that the list can reference or that cites a clause.
#[derive(Clone, Default)]
struct Known {
    /// Tests that run, with the clauses that their documentation names.
    tests: Citations,
    scenarios: Citations,
    judges: Citations,
    /// All recorded exchanges.
    cases: BTreeSet<String>,
    /// Those that are replayed against the model.
    replayed: BTreeSet<String>,
    /// Other places that name a clause: the place, and the id.
    mentions: Vec<(String, String)>,
}

/// The ids of all citations in `text`. A citation may span comment lines.
fn marked(text: &str) -> BTreeSet<String> {
    let lists = text.split(MARK).skip(1).map(|rest| {
        let end = rest.find(']').unwrap_or(rest.len());
        &rest[..end]
    });
    let ids = lists.flat_map(|list| list.split(','));
    ids.map(|id| id.trim_matches(|c: char| c.is_whitespace() || "/!#".contains(c)))
        .map(str::to_owned)
        .collect()
}

/// The ids that a `clause` of results begins with: `id, id: words`.
fn leading(clause: &str) -> BTreeSet<String> {
    let ids = clause.split(':').next().unwrap_or_default();
    ids.split(',').map(|id| id.trim().to_owned()).collect()
}

/// Scans a Rust file, given its root-relative path.
fn learn_source(known: &mut Known, name: &str, text: &str) {
    let file = syn::parse_file(text).unwrap_or_else(|error| panic!("{name}: {error}"));
    let tests = tests_of(name, &file).into_iter();
    let claims = tests.map(|(test, attributes)| (test, marked(&documentation(&attributes))));
    known.tests.extend(claims);
    Source { known, name }.visit_file(&file);
    let ids = marked(text).into_iter();
    known.mentions.extend(ids.map(|id| (name.to_owned(), id)));
}

/// Walks one file.
struct Source<'a> {
    known: &'a mut Known,
    name: &'a str,
}

impl<'ast> Visit<'ast> for Source<'_> {
    fn visit_item_impl(&mut self, block: &'ast syn::ItemImpl) {
        let of_judge = block.trait_.as_ref().is_some_and(|(_, path, _)| {
            let last = path.segments.last();
            last.is_some_and(|segment| segment.ident == "Judge")
        });
        if of_judge {
            let text = |wanted: &str| {
                block.items.iter().find_map(|item| match item {
                    syn::ImplItem::Const(item) if item.ident == wanted => text_of(&item.expr),
                    _ => None,
                })
            };
            let (judge, clause) = (text("NAME").unwrap(), text("CLAUSE").unwrap());
            self.known.judges.insert(judge, leading(&clause));
        }
        syn::visit::visit_item_impl(self, block);
    }

    fn visit_item_const(&mut self, item: &'ast syn::ItemConst) {
        if let Some(clause) = text_of(&item.expr)
            && self.name.contains("src/")
            && item.ident.to_string().ends_with("CLAUSE")
        {
            let ids = leading(&clause).into_iter();
            let named = ids.map(|id| (self.name.to_owned(), id));
            self.known.mentions.extend(named);
        }
    }
}

fn text_of(expression: &syn::Expr) -> Option<String> {
    match expression {
        syn::Expr::Lit(syn::ExprLit {
            lit: syn::Lit::Str(text),
            ..
        }) => Some(text.value()),
        _ => None,
    }
}

fn documentation(attributes: &[syn::Attribute]) -> String {
    let lines = attributes
        .iter()
        .filter_map(|attribute| match &attribute.meta {
            syn::Meta::NameValue(line) if line.path.is_ident("doc") => text_of(&line.value),
            _ => None,
        });
    lines.collect()
}

/// Scans a scenario's `# clause:` comments.
fn learn_scenario(known: &mut Known, name: &str, text: &str) {
    let lines = text.lines().filter(|line| line.starts_with("# clause: "));
    let ids = lines.flat_map(marked).collect();
    known.scenarios.insert(name.to_owned(), ids);
}

/// Scans a file of recorded exchanges.
fn learn_recordings(known: &mut Known, name: &str, text: &str) {
    let file: Value = serde_json::from_str(text).unwrap();
    for case in file["cases"].as_array().unwrap() {
        let case = case["name"].as_str().unwrap().to_owned();
        // The rest is about direct gets.
        if name == REPLAYED && !case.starts_with("dg-") {
            known.replayed.insert(case.clone());
        }
        known.cases.insert(case);
    }
}

// -- the rules --------------------------------------------------------------------------------

/// Checks the references in both directions.
fn check(list: &str, known: &Known) -> Findings {
    let mut findings = Findings::new();
    let clauses = read_list(list, &mut findings);
    let mut by_id: BTreeMap<&str, &Clause> = BTreeMap::new();
    for clause in &clauses {
        if let Some(first) = by_id.insert(&clause.id, clause) {
            let (line, id) = (clause.line, &clause.id);
            findings.push(format!(
                "{LIST}:{line}: {id} appears twice, see line {}",
                first.line
            ));
        }
        for guard in &clause.guards {
            if !is_guard(guard, known) {
                let (line, id) = (clause.line, &clause.id);
                findings.push(format!(
                    "{LIST}:{line}: {id} is guarded by `{guard}`, which does not exist"
                ));
            }
        }
    }
    let has = |id: &str| by_id.contains_key(id);
    for (line, row) in (1..)
        .zip(list.lines())
        .filter(|(_, row)| row.starts_with('|'))
    {
        for name in quoted(row)
            .into_iter()
            .filter(|name| !resolves(name, known, has))
        {
            findings.push(format!("{LIST}:{line}: `{name}` does not exist"));
        }
    }
    for (place, id) in known.mentions.iter().filter(|(_, id)| !has(id)) {
        findings.push(format!(
            "{place}: names the clause {id:?}, which is not in {LIST}"
        ));
    }
    let lists = |id: &str, guard: &str| {
        let guards = by_id.get(id).map(|clause| &clause.guards);
        guards.is_some_and(|guards| guards.iter().any(|listed| listed == guard))
    };
    for (guard, ids) in claims(known) {
        for id in ids.iter().filter(|id| !lists(id, &guard)) {
            findings.push(format!(
                "{guard}: names the clause {id:?}, whose row does not list it"
            ));
        }
    }
    findings.extend(unanswered(&clauses, known));
    findings
}

/// Everything that claims clauses, under the name that the list gives it.
fn claims(known: &Known) -> Vec<(String, &BTreeSet<String>)> {
    let judges = known
        .judges
        .iter()
        .map(|(judge, ids)| (format!("judge/{judge}"), ids));
    let others = known.tests.iter().chain(&known.scenarios);
    judges
        .chain(others.map(|(name, ids)| (name.clone(), ids)))
        .collect()
}

/// Scenarios and judges that a row lists and that do not name its clause, or name none at all.
fn unanswered(clauses: &[Clause], known: &Known) -> Findings {
    let mut findings = Findings::new();
    let judges = known
        .judges
        .iter()
        .map(|(judge, ids)| (format!("judge/{judge}"), ids));
    let scenarios = known
        .scenarios
        .iter()
        .map(|(name, ids)| (name.clone(), ids));
    for (name, ids) in judges.chain(scenarios) {
        if ids.is_empty() {
            findings.push(format!("{name}: names no clause"));
        }
        let listing = clauses
            .iter()
            .filter(|clause| clause.guards.contains(&name));
        for clause in listing.filter(|clause| !ids.contains(&clause.id)) {
            let (line, id) = (clause.line, &clause.id);
            findings.push(format!(
                "{LIST}:{line}: {id} lists {name}, which does not name it"
            ));
        }
    }
    findings
}

fn is_guard(name: &str, known: &Known) -> bool {
    match name.strip_prefix("judge/") {
        Some(judge) => known.judges.contains_key(judge),
        None => {
            known.tests.contains_key(name)
                || known.scenarios.contains_key(name)
                || known.replayed.contains(name)
        }
    }
}

/// Whether a reference resolves. Other quoted text is accepted.
fn resolves(name: &str, known: &Known, has: impl Fn(&str) -> bool) -> bool {
    let is_case = ["fi-", "at-", "dg-"]
        .iter()
        .any(|kind| name.starts_with(kind));
    let area = name.split_once('.').map(|(area, _)| area);
    if is_case {
        known.cases.contains(name)
    } else if name.contains("::") {
        known.tests.contains_key(name)
    } else if name.starts_with("sims/") {
        known.scenarios.contains_key(name)
    } else if ["crates/", "src/", "tests/", "docs/"]
        .iter()
        .any(|folder| name.starts_with(folder))
    {
        top().join(name).exists()
    } else if area.is_some_and(|area| AREAS.contains(&area)) {
        has(name)
    } else {
        true
    }
}

// -- the whole tree ---------------------------------------------------------------------------

fn tree() -> Known {
    let mut known = Known::default();
    for folder in ["crates", "src", "tests", "benches"] {
        // This file describes the citation syntax.
        for name in files(folder, "rs")
            .iter()
            .filter(|name| *name != "tests/repo/clauses.rs")
        {
            learn_source(&mut known, name, &read(name));
        }
    }
    for name in files("sims/nats", "toml") {
        learn_scenario(&mut known, &name, &read(&name));
    }
    for name in files("tests/vectors", "json") {
        learn_recordings(&mut known, &name, &read(&name));
    }
    for name in [
        "ARCHITECTURE.md",
        "CONTRIBUTING.md",
        "README.md",
        "docs/reference/scenarios/README.md",
    ] {
        let ids = marked(&read(name)).into_iter();
        known.mentions.extend(ids.map(|id| (name.to_owned(), id)));
    }
    known
}

#[test]
fn every_clause_is_tested_or_exempt() {
    let known = tree();
    let findings = check(&read(LIST), &known);
    assert!(findings.is_empty(), "\n{}", findings.join("\n"));
    // The scan must not have missed anything.
    let judges: Vec<&str> = known.judges.keys().map(String::as_str).collect();
    let mut names = Judges::OF_EVENTS;
    names.sort_unstable();
    assert_eq!(judges, names);
    assert!(known.tests.len() > 300, "{}", known.tests.len());
    assert!(known.scenarios.len() > 12, "{}", known.scenarios.len());
    assert_eq!(known.replayed.len(), 172);
    let clauses = read_list(&read(LIST), &mut Findings::new());
    assert!(clauses.len() > 100, "{}", clauses.len());
    let rows = read(LIST)
        .lines()
        .filter(|line| line.starts_with("| `"))
        .count();
    assert_eq!(clauses.len(), rows, "a table with another header");
}
