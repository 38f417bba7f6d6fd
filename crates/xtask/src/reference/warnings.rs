//! The page of the warning codes, from the doc comments of their constants.

use syn::visit::Visit;
use syn::{Attribute, Expr, ImplItemConst, ItemConst, Lit, Meta};

use super::markdown::{Page, prose};

pub(super) fn page() -> String {
    let mut page = Page::new("Warnings");
    page.paragraph(
        "A warning is a reason not to take a result at face value. [Results](results.md#warnings) says which ones \
         fail a run, and how to permit them.",
    );
    for (heading, source) in [
        ("Runs", "crates/scenario/src/warning.rs"),
        ("Studies", "crates/study/src/warning.rs"),
    ] {
        let mut codes = Codes::default();
        codes.visit_file(&syn::parse_file(&crate::read(source)).unwrap());
        codes.rows.sort();
        page.heading(2, heading);
        page.table(&["Code", "Condition"], codes.rows);
    }
    page.finish()
}

/// The string constants of a file, with their descriptions.
#[derive(Default)]
struct Codes {
    rows: Vec<Vec<String>>,
}

impl Codes {
    fn add(&mut self, value: &Expr, attributes: &[Attribute]) {
        let Some(code) = string(value) else {
            return;
        };
        let lines = attributes
            .iter()
            .filter_map(|attribute| match &attribute.meta {
                Meta::NameValue(pair) if pair.path.is_ident("doc") => string(&pair.value),
                _ => None,
            });
        let description = prose(&lines.collect::<String>());
        assert!(!description.is_empty(), "{code} needs a doc comment");
        self.rows.push(vec![format!("`{code}`"), description]);
    }
}

impl Visit<'_> for Codes {
    fn visit_item_const(&mut self, item: &ItemConst) {
        self.add(&item.expr, &item.attrs);
    }

    fn visit_impl_item_const(&mut self, item: &ImplItemConst) {
        self.add(&item.expr, &item.attrs);
    }
}

fn string(expression: &Expr) -> Option<String> {
    match expression {
        Expr::Lit(literal) => match &literal.lit {
            Lit::Str(text) => Some(text.value()),
            _ => None,
        },
        _ => None,
    }
}
