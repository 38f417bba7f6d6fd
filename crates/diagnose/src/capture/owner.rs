//! Finds the stream, consumer or account that a line of the server's log is about.

use memchr::memchr;
use memchr::memmem::find;

use super::Name;
use super::api::after;

/// What a line is about. The forms are those of nats-server 2.15.1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Owner {
    Stream {
        account: Option<Name>,
        name: Name,
    },
    Consumer,
    /// A Raft group, whose name does not reveal its stream.
    RaftGroup,
    Account(Name),
    Server,
}

impl Owner {
    pub(super) fn of(text: &[u8]) -> Self {
        if find(text, b"JetStream cluster consumer").is_some() {
            return Self::Consumer;
        }
        of_path(text)
            .or_else(|| of_raft(text))
            .or_else(|| of_store(text))
            .or_else(|| of_quoted_names(text))
            .unwrap_or(Self::Server)
    }
}

/// `'ACCOUNT > STREAM'` or `'ACCOUNT' > 'STREAM'`. A third part names a consumer.
fn of_path(text: &[u8]) -> Option<Owner> {
    let quoted = &text[memchr(b'\'', text)? + 1..];
    let account = &quoted[..find(quoted, b" > ")?];
    let account = account.strip_suffix(b"'").unwrap_or(account);
    let account = account.rsplit(|byte| *byte == b'\'').next()?;
    let rest = after(quoted, b" > ")?;
    let (name, rest) = split_at_byte(rest.strip_prefix(b"'").unwrap_or(rest), b'\'')?;
    if find(name, b" > ").is_some() || rest.starts_with(b" > ") {
        return Some(Owner::Consumer);
    }
    Some(Owner::Stream {
        account: Some(account_name(account)),
        name: Name::new(name),
    })
}

/// `RAFT [NODE - GROUP]`, or an error of the group that holds the cluster's metadata.
fn of_raft(text: &[u8]) -> Option<Owner> {
    if find(text, b"JetStream cluster meta group").is_some() {
        return Some(Owner::RaftGroup);
    }
    let (label, _) = split_at_byte(after(text, b"RAFT [")?, b']')?;
    Some(of_group(after(label, b" - ")?).unwrap_or(Owner::RaftGroup))
}

/// `Filestore [NAME]`, where the name is that of a stream or a Raft group. Only a file's path shows the account.
fn of_store(text: &[u8]) -> Option<Owner> {
    let (name, rest) = split_at_byte(after(text, b"Filestore [")?, b']')?;
    if let Some(group) = of_group(name) {
        return Some(group);
    }
    let folder = [b"/streams/", name, b"/"].concat();
    let account =
        find(rest, &folder).and_then(|end| rest[..end].rsplit(|byte| *byte == b'/').next());
    Some(Owner::Stream {
        account: account.map(Name::new),
        name: Name::new(name),
    })
}

/// Groups are called `_meta_`, or like `S-R3F-x1y2z3` for a stream and `C-R3F-x1y2z3` for a consumer.
fn of_group(name: &[u8]) -> Option<Owner> {
    match name {
        [b'C', b'-', b'R', b'1'..=b'9', b'F' | b'M', b'-', ..] => Some(Owner::Consumer),
        [b'S', b'-', b'R', b'1'..=b'9', b'F' | b'M', b'-', ..] | b"_meta_" => {
            Some(Owner::RaftGroup)
        }
        _ => None,
    }
}

/// `stream "STREAM"`, `account "ACCOUNT"`, both, or the account whose limits were exceeded.
fn of_quoted_names(text: &[u8]) -> Option<Owner> {
    let quoted = |opening: &[u8]| {
        let (name, _) = split_at_byte(after(text, opening)?, *opening.last()?)?;
        Some(name)
    };
    let account = quoted(b"account \"")
        .or_else(|| quoted(b"account: \""))
        .or_else(|| quoted(b"account limits exceeded for '"))
        .map(account_name);
    match quoted(b"stream \"") {
        Some(name) => Some(Owner::Stream {
            account,
            name: Name::new(name),
        }),
        None => account.map(Owner::Account),
    }
}

/// In operator mode, a slash and the account's name tag may follow its key.
fn account_name(text: &[u8]) -> Name {
    Name::new(split_at_byte(text, b'/').map_or(text, |(key, _)| key))
}

/// The text before and after the first `byte`.
fn split_at_byte(text: &[u8], byte: u8) -> Option<(&[u8], &[u8])> {
    let index = memchr(byte, text)?;
    Some((&text[..index], &text[index + 1..]))
}
