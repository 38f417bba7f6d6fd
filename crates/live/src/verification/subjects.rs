//! Checks that a stored message has one of its publisher's subjects.

use super::verify::{Finding, Verification};
use crate::error::clean;
use tidegate_driver::load::Identity;
use tidegate_model::event::PublisherId;
use tidegate_scenario::{Config, SubjectTemplate, Warning};

/// The subjects of every publisher, or of none if a stream transforms them.
pub(super) struct Subjects(Vec<SubjectTemplate>);

impl Subjects {
    pub(super) fn new(config: &Config, is_transformed: bool) -> Self {
        if is_transformed {
            return Self(Vec::new());
        }
        let groups = config.publishers.iter();
        let members = groups.flat_map(|group| std::iter::repeat_n(group, group.count as usize));
        let templates = (0..)
            .zip(members)
            .map(|(publisher, group)| group.subject_template(publisher, config.stream.count));
        Self(templates.collect())
    }

    /// Whether the publisher of a message never publishes to `subject`.
    #[inline]
    pub(super) fn is_wrong(&self, identity: Identity, subject: &[u8]) -> bool {
        let template = self.0.get(identity.publisher as usize);
        template.is_some_and(|template| !template.includes(subject))
    }
}

/// Counts the messages by whether their subject is right.
#[derive(Default)]
pub(super) struct SubjectTally {
    right: u64,
    wrong: u64,
    /// The publisher and position of the first message with a wrong subject.
    first: Option<(PublisherId, String)>,
}

impl SubjectTally {
    #[inline]
    pub(super) const fn add_right(&mut self) {
        self.right += 1;
    }

    pub(super) fn add_wrong(&mut self, identity: Identity, stream: &str, sequence: u64) {
        self.wrong += 1;
        self.first.get_or_insert_with(|| {
            let position = format!("sequence {sequence} of stream {}", clean(stream));
            (PublisherId(identity.publisher), position)
        });
    }

    pub(super) fn report(&self, verification: &mut Verification) {
        let Some((publisher, position)) = &self.first else {
            return;
        };
        let what = format!(
            "{} messages were stored under another subject than they were published to, the first at {position}",
            self.wrong
        );
        if self.right == 0 {
            // An account's subject mappings are not visible to its clients.
            let message =
                format!("{what}; no message kept its subject, so a mapping may explain it");
            verification.warn(Warning::NOT_VERIFIED, message);
        } else {
            verification.read_back.find(Finding {
                publisher: Some(*publisher),
                ..Finding::of_all(what)
            });
        }
    }
}
