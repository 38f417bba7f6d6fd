//! Maps a publisher's subject indexes to the server's subject IDs.

use tidegate_driver::load::prepared_subjects;
use tidegate_model::server::Server;
use tidegate_model::server::message::SubjectId;
use tidegate_scenario::{Config, SubjectTemplate};

/// A replicated run with up to this many subjects interns them all in advance. Snapshot timing
/// depends on the highest stored subject ID (`Stream::parts`), so ID order affects its trace.
const MAX_REPLICATED: u64 = 1_000_000;

/// The subjects of one publisher.
pub(crate) struct HostSubjects {
    /// A copy of `prepared[0]`, which saves a cache miss for publishers with one subject.
    first: Option<(SubjectId, u32)>,
    prepared: Vec<(SubjectId, u32)>,
    template: SubjectTemplate,
}

impl HostSubjects {
    /// How many subjects each publisher interns before the run.
    pub(crate) fn prepared_for(config: &Config) -> usize {
        let groups = config.publishers.iter();
        let total: u64 = groups
            .map(|group| u64::from(group.count) * u64::from(group.subjects))
            .sum();
        if config.stream.replicas > 1 && total <= MAX_REPLICATED {
            usize::MAX
        } else {
            prepared_subjects(config.publisher_count() as usize)
        }
    }

    /// Interns the first `prepared` subjects. The rest are interned on use.
    pub(crate) fn new(template: SubjectTemplate, prepared: usize, server: &mut Server) -> Self {
        let prepared: Vec<_> = template
            .names()
            .take(prepared)
            .map(|name| intern(&name, server))
            .collect();
        Self {
            first: prepared.first().copied(),
            prepared,
            template,
        }
    }

    /// The publisher's subject, if it has only one.
    pub(crate) fn only(&self) -> Option<SubjectId> {
        let is_only = self.template.names().nth(1).is_none();
        self.first.filter(|_| is_only).map(|(subject, _)| subject)
    }

    /// The ID and length in bytes of a subject.
    #[inline]
    pub(super) fn get(&self, index: u32, server: &mut Server) -> (SubjectId, u32) {
        if let (0, Some(first)) = (index, self.first) {
            return first;
        }
        match self.prepared.get(index as usize) {
            Some(subject) => *subject,
            None => intern(&self.template.name(index), server),
        }
    }
}

#[cold]
fn intern(name: &str, server: &mut Server) -> (SubjectId, u32) {
    (server.intern(name), name.len() as u32)
}
