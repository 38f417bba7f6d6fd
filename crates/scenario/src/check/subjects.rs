//! Checks that subjects are well formed and that publishers' subjects match the stream.

use std::ops::Range;

use crate::error::Problem;
use crate::keys::publishers::SUBJECT;
use crate::keys::stream::STREAM;
use crate::path::KeyPath;
use crate::shown::shown;
use crate::{Publishers, StreamSettings};
use tidegate_model::nats::subject::OfServer;
use tidegate_model::stream::subjects::matches;

/// Comparison budget per group for enumerating subjects, so that an untrusted file with a thousand
/// groups still validates quickly.
const MAX_COMPARISONS: u64 = 100_000;
/// The prefix of reply subjects.
const INBOX: &str = "_INBOX.";
/// Placeholder for the publisher index.
const PUBLISHER: &str = "{publisher}";
/// Advice for streams whose subjects would overlap.
const DISTINCT_SUBJECTS: &str =
    "each stream needs distinct subjects, so add {stream}, which expands to its index";

/// Checks `stream.subjects`.
pub(crate) fn check_stream_subjects(
    stream: &StreamSettings,
    path: &KeyPath,
) -> Result<(), Problem> {
    for (index, filter) in stream.subjects.iter().enumerate() {
        let path = path.index(index);
        if stream.count > 1 && !filter.split('.').any(|token| token == STREAM) {
            let message = format!(
                "\"{}\" has no token {{stream}}; {DISTINCT_SUBJECTS}",
                shown(filter)
            );
            return Err(Problem::new(path, message));
        }
        if let Some(why) = malformed(filter, true) {
            let message = format!("\"{}\" is not a valid subject: {why}", shown(filter));
            return Err(Problem::new(path, message));
        }
        if let Some(own) = OfServer::in_filter(filter).filter(|_| !stream.no_ack) {
            let what = match own {
                OfServer::Everything => "everything".to_owned(),
                own => format!("subjects reserved for {}", describe_reserved(own)),
            };
            let message = format!(
                "\"{}\" captures {what}, which servers allow only with no_ack = true",
                shown(filter)
            );
            return Err(Problem::new(path, message));
        }
        if filter.starts_with(INBOX) {
            let message = format!("\"{}\" captures the replies to publishers", shown(filter));
            return Err(Problem::new(path, message));
        }
        if stream.subjects[..index].contains(filter) {
            let message = format!("\"{}\" is listed twice", shown(filter));
            return Err(Problem::new(path, message));
        }
    }
    Ok(())
}

/// Checks that every subject of `group` is well formed and matches its stream, or with
/// `outside_stream` matches none. The group's publishers are numbered from `first`.
pub(crate) fn check_group_subjects(
    group: &Publishers,
    first: u64,
    stream: &StreamSettings,
    path: &KeyPath,
) -> Result<(), Problem> {
    let path = path.key("subject");
    let first_subject = group.subject_template(0, 1).name(0);
    if let Some(why) = malformed(&first_subject, false) {
        let message = format!(
            "\"{}\" is not a valid publish subject: {why}",
            shown(&group.subject)
        );
        return Err(Problem::new(path, message));
    }
    let owner = match OfServer::in_filter(&first_subject) {
        Some(own) => Some(describe_reserved(own)),
        None => first_subject.starts_with(INBOX).then_some("replies"),
    };
    if let Some(owner) = owner {
        let message = format!(
            "\"{}\" is not a valid publish subject: it is reserved for {owner}",
            shown(&group.subject)
        );
        return Err(Problem::new(path, message));
    }
    let distinct = match (
        group.subject.contains(PUBLISHER),
        group.subject.contains(STREAM),
    ) {
        (true, _) => u64::from(group.count),
        (false, true) => u64::from(group.count.min(stream.count)),
        (false, false) if group.outside_stream => 1,
        // Publishers with the same subject can still belong to different streams.
        (false, false) => u64::from(group.count.min(stream.count)),
    };
    let Some(odd) = first_misplaced(group, first..first + distinct, stream) else {
        return Ok(());
    };
    let filters = stream.subjects.iter().take(5);
    let filters: Vec<String> = filters.map(|one| shown(one)).collect();
    let filters = filters.join(", ");
    let message = if group.outside_stream {
        format!(
            "\"{}\" may match the stream ({filters}), which outside_stream = true forbids",
            shown(&odd)
        )
    } else {
        format!(
            "\"{}\" does not match the stream; stream.subjects is {filters}",
            shown(&odd)
        )
    };
    Err(Problem::new(path, message))
}

/// The first subject that contradicts the group's `outside_stream` setting.
fn first_misplaced(
    group: &Publishers,
    numbers: Range<u64>,
    stream: &StreamSettings,
) -> Option<String> {
    // An outside subject must match none of the streams.
    let anywhere = stream.subjects.iter().map(|one| one.replace(STREAM, "*"));
    let anywhere: Vec<String> = if group.outside_stream {
        anywhere.collect()
    } else {
        stream.subjects.clone()
    };
    let covered = |subject: &str| anywhere.iter().any(|filter| matches(filter, subject));
    // A placeholder matches only wildcards, so a match here holds for every index.
    let any = if group.subject.contains(SUBJECT) {
        group.subject.clone()
    } else {
        group.subject_pattern().replace(SUBJECT, "{index}")
    };
    // Filters do not expand `{subject}`, so the same text in a filter must not match it.
    if covered(&any.replace(SUBJECT, "{any subject}")) {
        return group.outside_stream.then_some(any);
    }
    let count = numbers.end - numbers.start;
    if count * u64::from(group.subjects) * stream.subjects.len() as u64 > MAX_COMPARISONS {
        return Some(any);
    }
    numbers
        .filter_map(|number| u32::try_from(number).ok())
        .find_map(|number| {
            let own = stream.subjects_of(number % stream.count);
            let covered = |subject: &str| {
                if group.outside_stream {
                    covered(subject)
                } else {
                    own.iter().any(|filter| matches(filter, subject))
                }
            };
            let template = group.subject_template(number, stream.count);
            let mut names = template.names();
            names.find(|subject| covered(subject) == group.outside_stream)
        })
}

/// Describes a reserved subject space.
const fn describe_reserved(own: OfServer) -> &'static str {
    match own {
        OfServer::Everything => "the server",
        OfServer::JetStream => "JetStream ($JS.>, $JSC.>, $NRG.>)",
        OfServer::System => "the system ($SYS.>)",
    }
}

/// Whether a subject is malformed, and why.
fn malformed(subject: &str, wildcards: bool) -> Option<&'static str> {
    if subject.chars().any(|c| c.is_whitespace() || c.is_control()) {
        return Some("it contains whitespace or control characters");
    }
    let tokens: Vec<&str> = subject.split('.').collect();
    if tokens.iter().any(|token| token.is_empty()) {
        return Some("a token between dots is empty");
    }
    let is_wildcard = |token: &&str| matches!(*token, "*" | ">");
    if !wildcards && tokens.iter().any(is_wildcard) {
        return Some("wildcards are valid only in stream.subjects");
    }
    let early = tokens.iter().rev().skip(1).any(|token| *token == ">");
    early.then_some("`>` must be the last token")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::path::KeyPath;

    #[test]
    fn filters_cover_by_token() {
        for (filter, subject, covered) in [
            ("a.b", "a.b", true),
            ("a.b", "a.b.c", false),
            ("a.*", "a.b", true),
            ("a.*", "a", false),
            ("a.*", "a.b.c", false),
            ("a.>", "a.b.c", true),
            ("a.>", "a", false),
            (">", "a", true),
            ("*.b", "a.b", true),
            ("a.b.c", "a.b", false),
        ] {
            assert_eq!(matches(filter, subject), covered, "{filter} {subject}");
        }
    }

    fn odd(
        outside_stream: bool,
        subject: &str,
        count: u32,
        subjects: u32,
        filters: &[&str],
    ) -> Option<String> {
        odd_of(1, outside_stream, subject, count, subjects, filters)
    }

    fn odd_of(
        streams: u32,
        outside_stream: bool,
        subject: &str,
        count: u32,
        subjects: u32,
        filters: &[&str],
    ) -> Option<String> {
        let group = Publishers {
            subject: subject.to_owned(),
            count,
            subjects,
            outside_stream,
            ..Publishers::default()
        };
        let stream = StreamSettings {
            count: streams,
            subjects: filters.iter().map(ToString::to_string).collect(),
            ..StreamSettings::default()
        };
        let check = check_group_subjects(&group, 0, &stream, &KeyPath::root());
        let message = check.err()?.message;
        Some(message.split('"').nth(1).unwrap_or_default().to_owned())
    }

    #[test]
    fn every_publisher_must_be_covered() {
        let uncovered = |subject: &str, count, subjects, filters: &[&str]| {
            odd(false, subject, count, subjects, filters)
        };
        assert_eq!(uncovered("t.{publisher}", 100_000, 1, &["t.*"]), None);
        assert_eq!(uncovered("t.{publisher}", 2, 1, &["t.0", "t.1"]), None);
        assert_eq!(
            uncovered("t.{publisher}", 3, 1, &["t.0", "t.1"]).unwrap(),
            "t.2"
        );
        assert_eq!(uncovered("t", 3, 2, &["t.0"]).unwrap(), "t.1");
        assert_eq!(uncovered("t", 3, 1_000_000, &["t.>"]), None);
        assert_eq!(
            uncovered("t", 1, 1_000_000, &["t.*.x", "t", "t.0"]).unwrap(),
            "t.{index}"
        );
        assert_eq!(uncovered("u", 1, 1, &["t.>"]).unwrap(), "u");
    }

    #[test]
    fn no_publisher_outside_the_stream_may_be_covered() {
        let covered = |subject: &str, count, subjects, filters: &[&str]| {
            odd(true, subject, count, subjects, filters)
        };
        assert_eq!(covered("u", 1, 1, &["t.>"]), None);
        assert_eq!(covered("t.{publisher}", 3, 1, &["t.3"]), None);
        assert_eq!(covered("t.{publisher}", 4, 1, &["t.3"]).unwrap(), "t.3");
        assert_eq!(covered("t", 1, 2, &["t.1"]).unwrap(), "t.1");
        assert_eq!(
            covered("t.{publisher}", 3, 1, &["t.*"]).unwrap(),
            "t.{publisher}"
        );
        // Too many to enumerate.
        assert_eq!(covered("t", 1, 1_000_000, &["u"]).unwrap(), "t.{index}");
    }

    #[test]
    fn publishers_spread_over_streams() {
        let odd =
            |outside, subject: &str, filters: &[&str]| odd_of(3, outside, subject, 10, 1, filters);
        assert_eq!(
            odd(false, "t.{stream}.{publisher}", &["t.{stream}.>"]),
            None
        );
        assert_eq!(odd(false, "t.{stream}", &["t.{stream}"]), None);
        // Publisher 1 belongs to stream 1.
        assert_eq!(odd(false, "t.0", &["t.{stream}"]).unwrap(), "t.0");
        assert_eq!(odd(false, "t.{publisher}", &["t.{stream}"]).unwrap(), "t.3");
        assert_eq!(odd(true, "u.{stream}", &["t.{stream}"]), None);
        assert_eq!(odd(true, "t.5", &["t.{stream}"]).unwrap(), "t.5");
    }

    #[test]
    fn multiple_streams_need_distinct_subjects() {
        let stream = |filter: &str| StreamSettings {
            count: 2,
            subjects: vec![filter.to_owned()],
            ..StreamSettings::default()
        };
        let check = |filter| check_stream_subjects(&stream(filter), &KeyPath::root());
        assert!(check("a.{stream}.>").is_ok());
        for filter in ["a.>", "a.x{stream}"] {
            assert!(check(filter).is_err_and(|problem| problem.message.contains("{stream}")));
        }
    }

    #[test]
    fn validates_subjects() {
        assert_eq!(malformed("a.b", false), None);
        assert_eq!(malformed("a.*.>", true), None);
        for (subject, wildcards) in [
            ("a..b", true),
            ("", true),
            (".a", true),
            ("a b", true),
            ("a.>.b", true),
            ("a.*", false),
            ("a.>", false),
        ] {
            assert!(malformed(subject, wildcards).is_some(), "{subject}");
        }
    }
}
