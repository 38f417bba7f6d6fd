//! The consumers that a scenario's `[[consumers]]` groups create.

use std::collections::BTreeMap;

use tidegate_core::machine::Time;
use tidegate_model::server::ConsumerModel;
use tidegate_model::stream::subjects::matches;
use tidegate_observe::measure::{ConsumerGroup, Deliveries};
use tidegate_scenario::{AckPolicy, Config, Consumers, Retention};

/// Subjects per publisher that are compared with a filter.
const SAMPLED_SUBJECTS: usize = 1_000;

/// What measures the consumers, if they are simulated.
pub(crate) fn deliveries(config: &Config) -> Option<Deliveries> {
    if !config.simulates_consumers() {
        return None;
    }
    let streams = config.stream.count;
    let groups = config.consumers.iter().map(|group| {
        ConsumerGroup::new(
            &group.name,
            group.clients(streams),
            group_models(config, group),
        )
    });
    let warm_up = config.warm_up.known().unwrap_or(Time::ZERO);
    Some(Deliveries::new(groups.collect(), streams, warm_up))
}

/// One model per consumer, in the order of the groups.
pub(super) fn models(config: &Config) -> Vec<ConsumerModel> {
    let groups = config.consumers.iter();
    groups
        .flat_map(|group| group_models(config, group))
        .collect()
}

/// As in a live run, clients with the same stream and filter may share a consumer.
fn group_models(config: &Config, group: &Consumers) -> Vec<ConsumerModel> {
    let streams = config.stream.count;
    let is_work_queue = config.stream.retention == Some(Retention::WorkQueue);
    let latency = config.network.clone().unwrap_or_default().latency.0;
    let mut models = Vec::new();
    let mut clients = BTreeMap::<_, u32>::new();
    for client in 0..group.clients(streams) {
        let key = (client % streams, group.filter_of(client, streams));
        *clients.entry(key).or_default() += 1;
    }
    for ((stream, filter), clients) in clients {
        let share = filter.map_or(1.0, |filter| matching_share(config, stream, &filter));
        let is_shared = group.shared.unwrap_or(is_work_queue);
        let mut model = ConsumerModel::default();
        model.stream = stream;
        model.share_ppm = (share * 1e6).round() as u32;
        model.clients = if is_shared { clients } else { 1 };
        model.batch = group.batch.min(group.max_ack_pending.unwrap_or(u32::MAX));
        model.messages_per_ack = match group.ack_policy {
            AckPolicy::None => 0,
            AckPolicy::All => model.batch,
            _ => 1,
        };
        model.processing = group.processing_time.0;
        model.start = group.start.0;
        model.latency = latency;
        model.drain = group.drain.0;
        models.extend(std::iter::repeat_n(
            model,
            (clients / model.clients) as usize,
        ));
    }
    models
}

/// The share of a stream's messages that match a filter, if all its publishers and their subjects are equally busy.
fn matching_share(config: &Config, stream: u32, filter: &str) -> f64 {
    let streams = config.stream.count;
    let groups = config.publishers.iter();
    let publishers = (0..).zip(groups.flat_map(|group| (0..group.count).map(move |_| group)));
    let (mut count, mut matching) = (0_u32, 0.0);
    for (publisher, group) in publishers.filter(|(id, _)| id % streams == stream) {
        let template = group.subject_template(publisher, streams);
        let sample = template.names().take(SAMPLED_SUBJECTS);
        let matched = sample.filter(|subject| matches(filter, subject)).count();
        matching += matched as f64 / (group.subjects as usize).clamp(1, SAMPLED_SUBJECTS) as f64;
        count += 1;
    }
    matching / f64::from(count.max(1))
}
