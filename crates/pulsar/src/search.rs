//! The world without a clock: any frame may arrive, and any timer may fire, next.

use tidegate_check::System;
use tidegate_core::machine::Time;
use tidegate_core::protocol::{Finding, InvalidKey, Outcome, SearchLimits};

use crate::consumer::Timer;
use crate::world::{Step, World};
use crate::{Settings, narrate};

const MAX_MESSAGES: usize = 16;
const SCOPE: &str = "Frames, attempts, timers, publishes and faults happen in every order, and each scripted \
    failure may or may not occur. A guard's 60 s deadline expires only when nothing else can happen.";

pub(crate) fn search(settings: &Settings, limits: &SearchLimits) -> Result<Outcome, InvalidKey> {
    let count = settings.message_count();
    if count > MAX_MESSAGES {
        return Err(InvalidKey::new(
            "messages",
            format!(
                "has {count} messages, but --exhaustive takes at most {MAX_MESSAGES}; start with 4, or use `tidegate hunt`"
            ),
        ));
    }
    let mut world = World::new(settings);
    let (mut outcome, path) = tidegate_check::search(
        world.clone(),
        limits,
        SCOPE.to_owned(),
        settings.expect.verdict,
    );
    let events = path
        .into_iter()
        .flat_map(|step| world.take(Time::ZERO, step, &mut || Time::ZERO));
    let history: Vec<_> = events.map(|event| (Time::ZERO, event)).collect();
    outcome.diagram = world
        .finding()
        .map(|finding| narrate::diagram(&world.plan, &history, finding));
    Ok(outcome)
}

impl System for World {
    type Step = Step;

    fn steps(&self, steps: &mut Vec<Step>) {
        steps.extend(self.arrivals().map(|(_, step)| step));
        steps.extend(self.broker.timers.armed().map(Step::Broker));
        for (consumer, id) in self.attempts.armed() {
            steps.push(Step::Finish {
                consumer,
                id,
                failed: false,
            });
            if self.fails(id, None) {
                steps.push(Step::Finish {
                    consumer,
                    id,
                    failed: true,
                });
            }
        }
        for (id, consumer) in self.consumers.iter().enumerate() {
            steps.extend(
                consumer
                    .timers
                    .armed()
                    .map(|timer| Step::Consumer(id, timer)),
            );
        }
        // The proposal assumes that everything else is faster than a guard's slack.
        let is_prompt = |step: &Step| !matches!(step, Step::Consumer(_, Timer::GuardDeadline(_)));
        if steps.iter().any(is_prompt) {
            steps.retain(is_prompt);
        }
    }

    /// Time stays at zero, so paths that differ only in timing reach the same state.
    fn apply(&mut self, step: Step) {
        self.take(Time::ZERO, step, &mut || Time::ZERO);
    }

    fn finding(&self) -> Option<&Finding> {
        self.judges.findings.first()
    }
}
