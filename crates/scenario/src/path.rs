//! Paths of keys, such as `publishers[0].flow`.

use std::fmt;

use serde_json::Value;

use super::shown::shown;

/// The path from the document root to a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct KeyPath(Vec<Step>);

/// One path segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A table key.
    Key(String),
    /// A 0-based array index.
    Index(usize),
}

impl Step {
    fn is_wildcard(&self) -> bool {
        matches!(self, Self::Key(name) if name == "*")
    }

    fn dotted(&self) -> String {
        match self {
            Self::Key(name) => shown(name),
            Self::Index(index) => index.to_string(),
        }
    }
}

impl KeyPath {
    pub(super) const fn root() -> Self {
        Self(Vec::new())
    }

    /// The path of `name` in the table at this path.
    pub(super) fn key(&self, name: &str) -> Self {
        self.with(Step::Key(name.to_owned()))
    }

    /// The path of item `index` in the array at this path.
    pub(super) fn index(&self, index: usize) -> Self {
        self.with(Step::Index(index))
    }

    pub(super) const fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn steps(&self) -> &[Step] {
        &self.0
    }

    /// This path and its ancestors, ending with the root.
    pub(super) fn ancestors(&self) -> impl Iterator<Item = Self> {
        let lengths = (0..=self.0.len()).rev();
        lengths.map(|length| Self(self.0[..length].to_vec()))
    }

    /// Whether either path is a prefix of the other.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        self.0
            .iter()
            .zip(&other.0)
            .all(|(ours, theirs)| ours == theirs)
    }

    /// Whether this path is a prefix of `other`.
    pub(super) fn is_prefix_of(&self, other: &Self) -> bool {
        self.0.len() <= other.0.len() && self.overlaps(other)
    }

    /// Appends `below` to this path.
    pub(super) fn join(&self, below: &Self) -> Self {
        Self(self.0.iter().chain(&below.0).cloned().collect())
    }

    /// The `--set` form: `publishers.0.flow`.
    pub(super) fn dotted(&self) -> String {
        let steps: Vec<String> = self.0.iter().map(Step::dotted).collect();
        steps.join(".")
    }

    /// Whether `document` has a value at this path. `*` matches any item of a list.
    pub(super) fn exists_in(&self, document: &Value) -> bool {
        self.find_in(document).is_some()
    }

    /// The first value at this path in `document`. `*` matches any item of a list.
    pub(super) fn find_in<'a>(&self, document: &'a Value) -> Option<&'a Value> {
        fn find<'a>(steps: &[Step], value: &'a Value) -> Option<&'a Value> {
            match (steps, value) {
                ([], Value::Null) => None,
                ([], _) => Some(value),
                ([step, rest @ ..], Value::Array(items)) if step.is_wildcard() => {
                    items.iter().find_map(|item| find(rest, item))
                }
                ([Step::Key(name), rest @ ..], _) => find(rest, &value[name]),
                ([Step::Index(index), rest @ ..], _) => find(rest, &value[index]),
            }
        }
        find(&self.0, document)
    }

    /// The rest of this path, if it starts with `prefix`. `*` in either matches any index.
    pub(super) fn below(&self, prefix: &Self) -> Option<Self> {
        let (start, rest) = self.0.split_at_checked(prefix.0.len())?;
        let mut pairs = start.iter().zip(&prefix.0);
        let matches = pairs
            .all(|(ours, theirs)| ours == theirs || ours.is_wildcard() || theirs.is_wildcard());
        matches.then(|| Self(rest.to_vec()))
    }

    fn with(&self, step: Step) -> Self {
        let mut steps = self.0.clone();
        steps.push(step);
        Self(steps)
    }

    /// Parses `publishers.0.flow` or `publishers[0].flow`; `None` if a step is empty.
    pub(super) fn parse(text: &str) -> Option<Self> {
        let dotted = text.replace('[', ".").replace(']', "");
        let step = |step: &str| match step.parse::<usize>() {
            Ok(index) if index.to_string() == step => Step::Index(index),
            Ok(_) | Err(_) => Step::Key(step.to_owned()),
        };
        let steps: Vec<&str> = dotted.split('.').map(str::trim).collect();
        let empty = steps.iter().any(|step| step.is_empty());
        (!empty).then(|| Self(steps.into_iter().map(step).collect()))
    }
}

impl fmt::Display for KeyPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, step) in self.0.iter().enumerate() {
            match step {
                Step::Key(name) if position == 0 => f.write_str(&shown(name))?,
                Step::Key(name) => write!(f, ".{}", shown(name))?,
                Step::Index(index) => write!(f, "[{index}]")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_round_trips() {
        for path in ["about", "publishers[0].flow", "a.b[3][4].c"] {
            assert_eq!(KeyPath::parse(path).unwrap().to_string(), path);
        }
        assert_eq!(
            KeyPath::parse("publishers.0.flow"),
            KeyPath::parse("publishers[0].flow")
        );
        assert_eq!(KeyPath::parse("a[3].b").unwrap().dotted(), "a.3.b");
        assert_eq!(KeyPath::parse("a..b"), None);
        assert_eq!(KeyPath::parse(""), None);
    }
}
