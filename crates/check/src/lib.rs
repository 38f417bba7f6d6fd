//! Checks every interleaving of a small [`System`] with the `stateright` model checker.
//!
//! The search is breadth-first on one thread, so it finds a shortest counter-example, and its state
//! count is reproducible.

use std::fmt::Debug;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash, Hasher};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use stateright::{Checker as _, Model, Property};
use tidegate_core::protocol::{Finding, Outcome, Search, SearchLimits, Verdict};

const PROPERTY: &str = "no finding";
/// A checked state costs only its fingerprint, but a queued one takes kilobytes. The queue is
/// therefore limited to this fraction of the state limit.
const QUEUED_SHARE: u64 = 25;
const MIN_QUEUED: u64 = 10_000;

/// The state of some machines, their links and their judges.
pub trait System: Clone + Hash + Send + Sync + 'static {
    /// A nondeterministic choice, such as delivering a frame or firing a timer.
    type Step: Clone + PartialEq + Debug;

    /// Appends the enabled steps to an empty list.
    fn steps(&self, steps: &mut Vec<Self::Step>);

    /// Takes an enabled step.
    fn apply(&mut self, step: Self::Step);

    /// What is wrong in this state, if anything.
    fn finding(&self) -> Option<&Finding>;
}

/// Configuration that all states of a search share. Hashing skips it.
#[derive(Debug)]
pub struct Shared<T>(Arc<T>);

impl<T> Shared<T> {
    /// Shares `value`.
    pub fn new(value: T) -> Self {
        Self(Arc::new(value))
    }
}

impl<T> Clone for Shared<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

impl<T> PartialEq for Shared<T> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<T> Eq for Shared<T> {}

impl<T> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

#[derive(Clone)]
struct Node<S>(S, Arc<()>);

impl<S: Hash> Hash for Node<S> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.hash(hasher);
    }
}

/// The checker identifies states by a 64-bit fingerprint, so systems need not implement equality.
impl<S: Hash> PartialEq for Node<S> {
    fn eq(&self, other: &Self) -> bool {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        hasher.hash_one(self) == hasher.hash_one(other)
    }
}

struct Adapter<S> {
    initial: S,
    limits: SearchLimits,
    checked: AtomicU64,
    /// Every state holds a clone, so the reference count is the number of states in memory.
    resident: Arc<()>,
}

impl<S: System> Model for Adapter<S> {
    type State = Node<S>;
    type Action = S::Step;

    fn init_states(&self) -> Vec<Self::State> {
        vec![Node(self.initial.clone(), Arc::clone(&self.resident))]
    }

    fn actions(&self, state: &Self::State, actions: &mut Vec<S::Step>) {
        state.0.steps(actions);
    }

    fn next_state(&self, state: &Self::State, step: S::Step) -> Option<Self::State> {
        let mut next = state.clone();
        next.0.apply(step);
        Some(next)
    }

    /// A limit also falsifies the property, which is the only way to stop the checker at an exact state.
    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::<Self>::always(PROPERTY, |model, state| {
            let SearchLimits { states, stop, .. } = &model.limits;
            model.checked.fetch_add(1, Ordering::Relaxed) < *states
                && (Arc::strong_count(&state.1) as u64) < MIN_QUEUED.max(states / QUEUED_SHARE)
                && !stop.load(Ordering::Relaxed)
                && state.0.finding().is_none()
        })]
    }
}

/// Searches from `initial` until the first finding, and returns the steps that lead to it.
/// `scope` describes the choices, for the report.
pub fn search<S: System>(
    initial: S,
    limits: &SearchLimits,
    scope: String,
    expected: Verdict,
) -> (Outcome, Vec<S::Step>) {
    let adapter = Adapter {
        initial,
        limits: limits.clone(),
        checked: AtomicU64::new(0),
        resident: Arc::default(),
    };
    let checker = adapter.checker().spawn_bfs().join();
    let path = checker.discovery(PROPERTY);
    let finding = path.as_ref().and_then(|path| path.last_state().0.finding());
    let mut outcome = Outcome::new(finding.cloned().into_iter().collect(), expected);
    let mut search = Search::default();
    search.states = checker
        .model()
        .checked
        .load(Ordering::Relaxed)
        .min(limits.states);
    search.depth = checker.max_depth().saturating_sub(1) as u64;
    search.scope = scope;
    search.complete = path.is_none();
    if !search.complete && outcome.findings.is_empty() {
        search.limit_reached = !limits.stop.load(Ordering::Relaxed);
        outcome.partial = true;
        outcome.unmet = vec!["the search did not finish".to_owned()];
    }
    outcome.search = Some(search);
    let steps = path
        .filter(|_| !outcome.partial)
        .map(stateright::Path::into_actions);
    (outcome, steps.unwrap_or_default())
}
