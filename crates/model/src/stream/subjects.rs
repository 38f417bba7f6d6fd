//! Subject interning and filter matching.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::batch::message::SubjectId;
pub use crate::nats::subject::overlap;

/// All subjects seen by a server, numbered from 0 by first appearance.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Subjects {
    ids: BTreeMap<Arc<str>, SubjectId>,
    texts: Vec<Arc<str>>,
}

impl Subjects {
    /// Interns `text` and returns its id.
    pub fn intern(&mut self, text: &str) -> SubjectId {
        if let Some(id) = self.ids.get(text) {
            return *id;
        }
        // Memory runs out before the id overflows.
        let id = SubjectId(self.texts.len() as u32);
        let text: Arc<str> = text.into();
        self.texts.push(Arc::clone(&text));
        self.ids.insert(text, id);
        id
    }

    /// The id of `text`, if it was interned.
    pub fn find(&self, text: &str) -> Option<SubjectId> {
        self.ids.get(text).copied()
    }

    /// The subject for an id; empty if the id is unknown.
    pub fn text(&self, id: SubjectId) -> &str {
        self.texts.get(id.0 as usize).map_or("", |text| text)
    }

    /// The shared subject for an id; `None` if the id is unknown.
    pub fn shared(&self, id: SubjectId) -> Option<Arc<str>> {
        self.texts.get(id.0 as usize).cloned()
    }

    /// The number of subjects, an exclusive upper bound on ids.
    pub fn len(&self) -> usize {
        self.texts.len()
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }
}

/// Whether the literal `subject` matches `filter`. `*` matches one token, a final `>` one or more.
///
/// Unlike [`crate::nats::subject::matches`], it treats an empty token like any other.
pub fn matches(filter: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    let mut wanted = filter.split('.').peekable();
    while let Some(pattern) = wanted.next() {
        let token = tokens.next();
        if pattern == ">" && wanted.peek().is_none() {
            return token.is_some();
        }
        match token {
            Some(token) if pattern == "*" || pattern == token => {}
            _ => return false,
        }
    }
    tokens.next().is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interns_equal_subjects() {
        let mut subjects = Subjects::default();
        let a = subjects.intern("a.b");
        let b = subjects.intern("a.c");
        assert_eq!(subjects.intern("a.b"), a);
        assert_ne!(a, b);
        assert_eq!(subjects.text(b), "a.c");
        assert_eq!(subjects.text(SubjectId(9)), "");
    }

    #[test]
    fn wildcards_match_tokens() {
        assert!(matches("t.>", "t.a.b"));
        assert!(!matches("t.>", "t"));
        assert!(matches("t.*", "t.a"));
        assert!(!matches("t.*", "t.a.b"));
        assert!(matches("t.*.b", "t.a.b"));
        assert!(!matches("t.a", "t.a.b"));
        assert!(!matches("t.a.b", "t.a"));
        assert!(matches(">", "x"));
    }

    #[test]
    fn detects_overlapping_filters() {
        assert!(overlap("t.>", "t.a"));
        assert!(overlap("t.*", "*.a"));
        assert!(overlap(">", "x.y"));
        assert!(!overlap("t.a", "t.b"));
        assert!(!overlap("t.*", "t.a.b"));
        assert!(!overlap("t.>", "t"));
    }
}
