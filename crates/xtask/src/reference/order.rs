//! Restores the order in which fields are declared. A schema sorts them by name, which separates those that belong
//! together.

use std::path::Path;
use std::sync::LazyLock;

use syn::ItemStruct;
use syn::visit::Visit;

/// The field names of each struct in the files that define schemas.
#[derive(Default)]
struct Structs(Vec<Vec<String>>);

static STRUCTS: LazyLock<Structs> = LazyLock::new(|| {
    let mut structs = Structs::default();
    structs.scan(&crate::top().join("crates"));
    structs
});

impl Structs {
    fn scan(&mut self, folder: &Path) {
        let entries = std::fs::read_dir(folder).unwrap();
        let mut paths: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        paths.sort();
        for path in paths {
            if path.is_dir() {
                self.scan(&path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let source = std::fs::read_to_string(path).unwrap();
                if source.contains("JsonSchema") {
                    self.visit_file(&syn::parse_file(&source).unwrap());
                }
            }
        }
    }
}

impl Visit<'_> for Structs {
    fn visit_item_struct(&mut self, item: &ItemStruct) {
        let names = item.fields.iter().filter_map(|field| field.ident.as_ref());
        self.0.push(names.map(ToString::to_string).collect());
    }
}

/// An object may be flattened from several structs, so this repeatedly takes the one that has most of the names.
pub(super) fn as_declared(mut names: Vec<&str>) -> Vec<&str> {
    let mut ordered = Vec::new();
    loop {
        let overlaps = STRUCTS.0.iter().map(|fields| {
            let known = fields
                .iter()
                .filter_map(|field| names.iter().find(|name| *name == field));
            known.copied().collect::<Vec<&str>>()
        });
        let Some(best) = overlaps
            .max_by_key(Vec::len)
            .filter(|best| !best.is_empty())
        else {
            // What is left was renamed for its schema.
            ordered.extend(names);
            return ordered;
        };
        names.retain(|name| !best.contains(name));
        ordered.extend(best);
    }
}

#[test]
fn fields_follow_their_struct() {
    let names = vec!["high", "low", "mean", "no_such_field"];
    assert_eq!(as_declared(names), ["mean", "low", "high", "no_such_field"]);
}
