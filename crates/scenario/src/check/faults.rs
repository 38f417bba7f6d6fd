//! Validates the keys of a fault against its action.

use super::{Checked, refuse};
use crate::path::KeyPath;
use crate::{
    ClientKind, Config, Fault, FaultAction, FaultPlace, FrameKind, RouteWay, Storage,
    StreamSettings, Trigger,
};
use tidegate_core::machine::Time;
use tidegate_core::units::Span;

/// The keys that an action accepts, besides `action` and those of a trigger.
fn keys_of(action: FaultAction) -> &'static [&'static str] {
    match action {
        FaultAction::Drop => &["place", "frame", "publisher", "nth", "count", "refused"],
        FaultAction::Delay | FaultAction::Duplicate => {
            &["place", "frame", "publisher", "nth", "count", "delay"]
        }
        FaultAction::Cut | FaultAction::Hold => &["publisher", "from", "until"],
        FaultAction::Slow => &["publisher", "from", "until", "delay"],
        FaultAction::Limit => &["publisher", "from", "until", "bandwidth"],
        FaultAction::StepDown => &["from"],
        FaultAction::RollingRestart => &["from", "down_for"],
        FaultAction::Kill
        | FaultAction::Restart
        | FaultAction::LameDuck
        | FaultAction::PowerLoss
        | FaultAction::Freeze
        | FaultAction::HoldDisk => &["role", "server", "from", "until"],
        FaultAction::SlowDisk => &["role", "server", "from", "until", "delay"],
        FaultAction::CutRoutes | FaultAction::HoldRoutes => {
            &["role", "server", "peer", "way", "from", "until"]
        }
        FaultAction::SlowRoutes => &["role", "server", "peer", "way", "from", "until", "delay"],
        FaultAction::LimitRoutes => &[
            "role",
            "server",
            "peer",
            "way",
            "from",
            "until",
            "bandwidth",
        ],
    }
}

/// Whether the action requires `until`, because a permanent one would be useless or redundant.
const fn needs_end(action: FaultAction) -> bool {
    matches!(
        action,
        FaultAction::Hold
            | FaultAction::Freeze
            | FaultAction::Restart
            | FaultAction::HoldRoutes
            | FaultAction::HoldDisk
    )
}

/// Validates a fault against the rest of its scenario.
pub(crate) fn check_fault(config: &Config, index: usize, path: &KeyPath) -> Checked {
    let fault = &config.faults[index];
    let (publishers, stream) = (config.publisher_count(), &config.stream);
    if let Some(publisher) = fault.publisher.filter(|&one| u64::from(one) >= publishers) {
        let message = format!(
            "{publisher} is out of range; expected 0 to {}, a publisher index",
            publishers - 1
        );
        return refuse(path.key("publisher"), message);
    }
    check_keys(fault, path)?;
    check_lame_duck(fault, path)?;
    match fault.action {
        FaultAction::Drop | FaultAction::Delay | FaultAction::Duplicate => {
            check_frame_fault(fault, path)?;
            check_refusal(fault, config, path)
        }
        _ => {
            check_span(fault, path)?;
            check_trigger(fault, stream, path)?;
            check_ends_servers(fault, path)?;
            check_slowness(fault, path)?;
            check_limit(fault, path)?;
            if fault.action.is_of_server() {
                check_server_fault(fault, config, path)?;
            }
            Ok(())
        }
    }
}

/// Rejects keys that the action does not accept.
fn check_keys(fault: &Fault, path: &KeyPath) -> Checked {
    let written = [
        ("after", fault.after.is_some()),
        ("refused", fault.refused),
        ("place", fault.place != FaultPlace::Output),
        ("frame", fault.frame.is_some()),
        ("publisher", fault.publisher.is_some()),
        ("nth", fault.nth.is_some()),
        ("count", fault.count != 1),
        ("delay", fault.delay.is_some()),
        ("bandwidth", fault.bandwidth.is_some()),
        ("from", fault.from.is_some()),
        ("until", fault.until.is_some()),
        ("down_for", fault.down_for.is_some()),
        ("role", fault.role.is_some()),
        ("server", fault.server.is_some()),
        ("peer", fault.peer.is_some()),
        ("way", fault.way != RouteWay::Both),
    ];
    let mut taken = keys_of(fault.action).to_vec();
    if taken.contains(&"from") {
        taken.push("after");
        if let Some(trigger) = fault.after {
            taken.push("nth");
            if trigger.is_of_publisher() && !fault.action.is_of_links() {
                taken.push("publisher");
            }
        }
    }
    let unexpected = written
        .iter()
        .find(|(name, written)| *written && !taken.contains(name));
    match unexpected {
        None => Ok(()),
        Some((name, _)) => {
            let message = format!(
                "is not valid for action \"{}\", which takes {}",
                fault.action.word(),
                taken.join(", ")
            );
            refuse(path.key(name), message)
        }
    }
}

fn check_lame_duck(fault: &Fault, path: &KeyPath) -> Checked {
    let only_lame_duck = "is valid only for action \"lame-duck\"";
    match fault.lame_duck() {
        None if fault.lame_duck_grace_period.is_some() => {
            refuse(path.key("lame_duck_grace_period"), only_lame_duck)
        }
        None if fault.lame_duck_duration.is_some() => {
            refuse(path.key("lame_duck_duration"), only_lame_duck)
        }
        Some(timing) if timing.grace >= timing.duration => refuse(
            path.key("lame_duck_grace_period"),
            format!(
                "must be shorter than lame_duck_duration, {}",
                Span(timing.duration)
            ),
        ),
        None | Some(_) => Ok(()),
    }
}

fn check_span(fault: &Fault, path: &KeyPath) -> Checked {
    let word = fault.word();
    let implied = fault.after.map(|_| Span::default());
    match (fault.from.or(implied), fault.until) {
        (None, _) => {
            let message = format!(
                "is missing; action \"{word}\" needs a start time, or a trigger such as after = \"commit\""
            );
            refuse(path.key("from"), message)
        }
        (Some(_), None) if needs_end(fault.action) => {
            let message = format!("is missing; action \"{word}\" needs an end time");
            refuse(path.key("until"), message)
        }
        (Some(from), Some(until)) if from >= until => refuse(
            path.key("until"),
            format!("{until} is not after from, {from}; use a later time, up to 720h"),
        ),
        (Some(_), Some(_) | None) => Ok(()),
    }
}

/// Validates faults that stop servers.
fn check_ends_servers(fault: &Fault, path: &KeyPath) -> Checked {
    if fault.action == FaultAction::RollingRestart && fault.down_for.is_none() {
        let message = "is missing; set the downtime of each server";
        return refuse(path.key("down_for"), message);
    }
    Ok(())
}

fn check_server_fault(fault: &Fault, config: &Config, path: &KeyPath) -> Checked {
    let (word, stream) = (fault.action.word(), &config.stream);
    if fault.role.is_some() && fault.server.is_some() {
        return refuse(path.key("server"), "conflicts with role; keep one of them");
    }
    let alone = stream.replicas == 1;
    if alone && fault.action.is_of_routes() {
        let message = format!("\"{word}\" needs a replicated stream; this one has replicas = 1");
        return refuse(path.key("action"), message);
    }
    if alone && fault.role == Some(crate::ServerRole::Follower) {
        return refuse(
            path.key("role"),
            "\"follower\" needs a replicated stream; this one has replicas = 1",
        );
    }
    let is_of_disk = matches!(fault.action, FaultAction::SlowDisk | FaultAction::HoldDisk);
    if alone && is_of_disk && stream.storage == Storage::Memory {
        let message = format!("\"{word}\" needs a disk; this stream has storage = \"memory\"");
        return refuse(path.key("action"), message);
    }
    let (servers, each) = match config.cluster.as_ref() {
        Some(cluster) => (cluster.node_count(), "a node of the cluster"),
        None => (stream.replicas, "one server per replica"),
    };
    for (name, number) in [("server", fault.server), ("peer", fault.peer)] {
        if let Some(number) = number.filter(|&number| number >= servers) {
            let message = format!(
                "{number} is out of range; expected 0 to {}, {each}",
                servers - 1
            );
            return refuse(path.key(name), message);
        }
    }
    if fault.server.is_some() && fault.server == fault.peer {
        return refuse(path.key("peer"), "must differ from server");
    }
    Ok(())
}

/// Latency faults require a non-zero `delay`.
fn check_slowness(fault: &Fault, path: &KeyPath) -> Checked {
    let slows = matches!(
        fault.action,
        FaultAction::Slow | FaultAction::SlowRoutes | FaultAction::SlowDisk
    );
    match fault.delay {
        None if slows => refuse(path.key("delay"), "is missing; set the latency to add"),
        Some(delay) if delay.0 == Time::ZERO => {
            refuse(path.key("delay"), "0 has no effect; expected 1ns to 1h")
        }
        None | Some(_) => Ok(()),
    }
}

/// Throttling faults require `bandwidth`.
fn check_limit(fault: &Fault, path: &KeyPath) -> Checked {
    let limits = matches!(fault.action, FaultAction::Limit | FaultAction::LimitRoutes);
    if limits && fault.bandwidth.is_none() {
        let message = "is missing; set the bandwidth limit";
        return refuse(path.key("bandwidth"), message);
    }
    Ok(())
}

fn check_frame_fault(fault: &Fault, path: &KeyPath) -> Checked {
    if fault.frame.is_none() {
        return refuse(
            path.key("frame"),
            "is missing; set the kind of frame to affect, such as \"flow-ack\"",
        );
    }
    match (fault.action, fault.delay) {
        (FaultAction::Delay, None) => refuse(
            path.key("delay"),
            "is missing; set how long to delay the frame",
        ),
        (FaultAction::Delay, Some(delay)) if delay.0 == Time::ZERO => {
            refuse(path.key("delay"), "0 has no effect; expected 1ns to 1h")
        }
        _ => Ok(()),
    }
}

fn check_trigger(fault: &Fault, stream: &StreamSettings, path: &KeyPath) -> Checked {
    if fault.after == Some(Trigger::LeaderElected) && stream.replicas == 1 {
        let message = "\"leader-elected\" needs a replicated stream; this one has replicas = 1";
        return refuse(path.key("after"), message);
    }
    Ok(())
}

/// Only the connections of the built-in batch clients can be made to refuse a publish.
fn check_refusal(fault: &Fault, config: &Config, path: &KeyPath) -> Checked {
    if !fault.refused {
        return Ok(());
    }
    if !matches!(
        fault.frame,
        Some(FrameKind::Message | FrameKind::Eob | FrameKind::Ping)
    ) {
        let message =
            "is a reply, but only a publish can be refused; use \"message\", \"eob\" or \"ping\"";
        return refuse(path.key("frame"), message);
    }
    if fault.place != FaultPlace::Output {
        return refuse(
            path.key("place"),
            "conflicts with refused, which happens at the sender; remove it",
        );
    }
    let groups = config.publishers.iter();
    let mut clients =
        groups.flat_map(|group| std::iter::repeat_n(group.client, group.count as usize));
    let can_refuse = |client| {
        client == ClientKind::Core
            || (client == ClientKind::Atomic && config.follows_atomic_frames())
    };
    let applies = match fault.publisher {
        Some(publisher) => clients.nth(publisher as usize).is_some_and(can_refuse),
        None => clients.any(can_refuse),
    };
    if !applies {
        let message = "needs client = \"core\" or, in format 2, \"atomic\"; use their keys to model another client";
        return refuse(path.key("refused"), message);
    }
    Ok(())
}
