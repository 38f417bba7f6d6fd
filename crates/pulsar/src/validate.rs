//! Constraints between the keys of a scenario.

use tidegate_core::protocol::InvalidKey;

use crate::Settings;
use crate::judge::JUDGES;
use crate::settings::{Action, Fault, Mode, Style};

const MAX_MESSAGES: usize = 50_000;
const MAX_KEYS: usize = 2_000;

type Checked = Result<(), InvalidKey>;

fn require(holds: bool, key: &str, message: &str) -> Checked {
    holds
        .then_some(())
        .ok_or_else(|| InvalidKey::new(key, message))
}

fn each<T>(list: &str, items: &[T], check: impl Fn(&T) -> Checked) -> Checked {
    items.iter().enumerate().try_for_each(|(index, item)| {
        check(item).map_err(|error| {
            InvalidKey::new(format!("{list}.{index}.{}", error.key), error.message)
        })
    })
}

pub(crate) fn validate(settings: &Settings) -> Checked {
    let Settings {
        consumers,
        pause,
        keys,
        ..
    } = settings;
    let count = settings.message_count();
    require(
        count <= MAX_MESSAGES,
        "messages",
        &format!("has {count} messages; the limit is {MAX_MESSAGES}"),
    )?;
    each("messages", &settings.messages, |group| {
        require(
            group
                .key
                .chars()
                .all(|c| c.is_alphanumeric() || "-_".contains(c)),
            "key",
            "may contain only letters, digits, - and _",
        )?;
        require(
            group.keys <= group.count,
            "keys",
            "exceeds `count`, the total over all keys; raise `count`",
        )?;
        require(
            group.fail_index < group.batch,
            "fail_index",
            "must be less than `batch`",
        )?;
        require(
            group.published(group.count - 1) < settings.time_limit.0,
            "at",
            "the last entry is published after `time_limit`; raise the limit",
        )
    })?;
    let names = settings.key_names();
    require(
        names.len() <= MAX_KEYS,
        "messages",
        &format!("has {} keys; the limit is {MAX_KEYS}", names.len()),
    )?;
    let known_key = |key, name: Option<&String>| {
        require(
            name.is_none_or(|name| names.contains(name)),
            key,
            &format!(
                "no message has this key; use one from `messages`, such as \"{}\"",
                names[0]
            ),
        )
    };
    let known_consumer = |key, index: Option<usize>| {
        require(
            index.is_none_or(|index| index < consumers.count),
            key,
            &format!(
                "no such consumer; use an index below {}, or raise `consumers.count`",
                consumers.count
            ),
        )
    };
    each("keys", keys, |key| {
        known_key("name", Some(&key.name))?;
        known_key("collides_with", key.collides_with.as_ref())?;
        known_consumer("owner", key.owner)?;
        require(
            keys.iter().filter(|other| other.name == key.name).count() == 1,
            "name",
            "is listed twice; merge the entries",
        )?;
        require(
            key.owner.is_none() || key.collides_with.is_none(),
            "owner",
            "colliding keys share an owner; set it on the other key",
        )?;
        let target = keys
            .iter()
            .find(|other| Some(&other.name) == key.collides_with.as_ref());
        require(
            target.is_none_or(|target| target.collides_with.is_none()),
            "collides_with",
            "must name a key that has no `collides_with` itself",
        )
    })?;
    each("faults", &settings.faults, |fault| {
        known_key("key", fault.key.as_ref())?;
        known_consumer("consumer", fault.consumer)?;
        require(
            fault.from < settings.time_limit,
            "from",
            "must be before `time_limit`",
        )?;
        validate_fault(fault)
    })?;
    let remains = |consumer| {
        settings
            .membership(consumer)
            .max_by_key(|fault| fault.from)
            .is_none_or(|fault| fault.action != Action::Leave)
    };
    require(
        (0..consumers.count).any(remains),
        "faults",
        "every consumer leaves; add a \"join\", or raise `consumers.count`",
    )?;
    require(
        consumers.application != Style::Admission || consumers.mode != Mode::Disabled,
        "consumers.application",
        "the admission API needs mode \"best-effort\" or \"required\"",
    )?;
    require(
        pause.delay <= pause.max_delay,
        "pause.delay",
        "must not exceed `max_delay`",
    )?;
    require(
        settings
            .expect
            .judges
            .iter()
            .all(|judge| JUDGES.contains(&judge.as_str())),
        "expect.judges",
        &format!("unknown judge; expected any of {}", JUDGES.join(", ")),
    )
}

fn validate_fault(fault: &Fault) -> Checked {
    let (required, optional): (&[&str], &[&str]) = match fault.action {
        Action::Reassign => (&["consumer", "key"], &[]),
        Action::Join | Action::Reconnect => (&["consumer"], &["capable"]),
        Action::Leave => (&["consumer"], &[]),
        Action::Outage => (&["until"], &["key"]),
    };
    for (key, is_set) in [
        ("consumer", fault.consumer.is_some()),
        ("key", fault.key.is_some()),
        ("until", fault.until.is_some()),
        ("capable", fault.capable.is_some()),
    ] {
        if required.contains(&key) {
            require(is_set, key, "is missing; this action needs it")?;
        } else {
            require(
                !is_set || optional.contains(&key),
                key,
                "does not apply to this action; remove it",
            )?;
        }
    }
    require(
        fault.until.is_none_or(|until| until > fault.from),
        "until",
        "must be after `from`",
    )
}
