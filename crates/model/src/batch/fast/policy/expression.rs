//! An arithmetic expression over the signals of a batch, evaluated by `exmex`.
//!
//! Every operation is exact in IEEE 754 or comes from `libm`, so all machines compute the same result.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};

use exmex::{BinOp, Express as _, FlatEx, MakeOperators, Operator};

use super::syntax::{self, SyntaxError};

/// What an expression can read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Signal {
    /// The flow before this ack.
    Flow,
    /// The flow that the client requested, which is the upper bound.
    RequestedFlow,
    /// The stream's fast batches, including this one.
    OpenBatches,
    /// The messages that this ack newly covers.
    Acked,
    /// Seconds since the batch's previous ack.
    SinceAck,
    /// The batch's messages per second, smoothed; 0 until it can be measured.
    Rate,
    /// The batch's mean payload in bytes, smoothed.
    MessageSize,
    /// How full the ingest queue is, from 0 to 1.
    IngestQueue,
    /// Unapplied proposals as a fraction of 10,000, at most 1.
    RaftBacklog,
}

impl Signal {
    /// The signals at an ack.
    pub const ALL: &[Self] = &[
        Self::Flow,
        Self::RequestedFlow,
        Self::OpenBatches,
        Self::Acked,
        Self::SinceAck,
        Self::Rate,
        Self::MessageSize,
        Self::IngestQueue,
        Self::RaftBacklog,
    ];
    /// The signals when a batch opens, or resumes on a new leader.
    pub const INITIAL: &[Self] = &[
        Self::RequestedFlow,
        Self::OpenBatches,
        Self::IngestQueue,
        Self::RaftBacklog,
    ];

    /// The name in an expression.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Flow => "flow",
            Self::RequestedFlow => "requested_flow",
            Self::OpenBatches => "open_batches",
            Self::Acked => "acked",
            Self::SinceAck => "since_ack",
            Self::Rate => "rate",
            Self::MessageSize => "message_size",
            Self::IngestQueue => "ingest_queue",
            Self::RaftBacklog => "raft_backlog",
        }
    }

    pub(super) fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|it| it.name() == name)
    }
}

/// A compiled expression, with its parameters substituted.
#[derive(Clone, Debug)]
pub struct Expression {
    compiled: FlatEx<f64, Operators>,
    /// In the order of the compiled variables.
    signals: Vec<Signal>,
    parameters: BTreeSet<String>,
}

impl Expression {
    /// Compiles `text`, which may read `signals` and `parameters`.
    ///
    /// # Errors
    /// The first mistake in the text, with its position.
    pub fn parse(
        text: &str,
        signals: &[Signal],
        parameters: &BTreeMap<String, f64>,
    ) -> Result<Self, SyntaxError> {
        let (infix, parameters) = syntax::lower(text, signals, parameters)?;
        let compiled = FlatEx::<f64, Operators>::parse(&infix)
            .map_err(|error| SyntaxError::new(1, error.to_string()))?;
        let names = compiled.var_names().iter();
        Ok(Self {
            signals: names.filter_map(|name| Signal::named(name)).collect(),
            compiled,
            parameters,
        })
    }

    /// Whether an expression could not refer to a parameter of this name.
    pub fn is_reserved(name: &str) -> bool {
        Signal::named(name).is_some() || syntax::is_function(name)
    }

    /// Whether the expression refers to this parameter.
    pub fn uses(&self, parameter: &str) -> bool {
        self.parameters.contains(parameter)
    }

    pub(super) fn evaluate(&self, read: impl Fn(Signal) -> f64) -> f64 {
        let mut values = [0.0; Signal::ALL.len()];
        for (value, signal) in values.iter_mut().zip(&self.signals) {
            *value = read(*signal);
        }
        let value = self.compiled.eval(&values[..self.signals.len()]);
        value.unwrap_or(f64::NAN)
    }
}

impl PartialEq for Expression {
    fn eq(&self, other: &Self) -> bool {
        self.compiled.unparse() == other.compiled.unparse()
    }
}

impl Eq for Expression {}

impl Hash for Expression {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.compiled.unparse().hash(state);
    }
}

/// What `then` passes to `else` when the condition is false: a quiet NaN with a payload that no arithmetic produces.
const NOT_CHOSEN: u64 = 0x7ff8_0000_0000_0001;

/// `result`, unless an operand is not a number. IEEE 754 would let a comparison, `min`, `max` or `pow` hide that.
fn if_defined(a: f64, b: f64, result: f64) -> f64 {
    if a.is_nan() || b.is_nan() {
        f64::NAN
    } else {
        result
    }
}

/// The branch that `condition` selects, whatever the other branch is.
fn choose(condition: f64, if_true: f64, if_false: f64) -> f64 {
    if condition.is_nan() {
        f64::NAN
    } else if condition == 0.0 {
        if_false
    } else {
        if_true
    }
}

/// The operators of the lowered form, in which functions of several arguments are infix.
#[derive(Clone, Debug)]
struct Operators;

impl MakeOperators<f64> for Operators {
    fn make<'a>() -> Vec<Operator<'a, f64>> {
        // None is marked as commutative, so that operands keep their order and their rounding.
        let binary = |name, prio, apply: fn(f64, f64) -> f64| {
            let is_commutative = false;
            let operator = BinOp {
                apply,
                prio,
                is_commutative,
            };
            Operator::make_bin(name, operator)
        };
        vec![
            binary("min", 0, |a, b| if_defined(a, b, a.min(b))),
            binary("max", 0, |a, b| if_defined(a, b, a.max(b))),
            binary("pow", 0, |a, b| if_defined(a, b, libm::pow(a, b))),
            binary("then", 0, |a, b| choose(a, b, f64::from_bits(NOT_CHOSEN))),
            binary(
                "else",
                0,
                |a, b| if a.to_bits() == NOT_CHOSEN { b } else { a },
            ),
            binary("||", 1, |a, b| choose(a, 1.0, choose(b, 1.0, 0.0))),
            binary("&&", 2, |a, b| choose(a, choose(b, 1.0, 0.0), 0.0)),
            binary("==", 3, |a, b| if_defined(a, b, f64::from(a == b))),
            binary("!=", 3, |a, b| if_defined(a, b, f64::from(a != b))),
            binary("<", 4, |a, b| if_defined(a, b, f64::from(a < b))),
            binary("<=", 4, |a, b| if_defined(a, b, f64::from(a <= b))),
            binary(">", 4, |a, b| if_defined(a, b, f64::from(a > b))),
            binary(">=", 4, |a, b| if_defined(a, b, f64::from(a >= b))),
            binary("+", 5, |a, b| a + b),
            binary("-", 5, |a, b| a - b),
            binary("*", 6, |a, b| a * b),
            binary("/", 6, |a, b| a / b),
            Operator::make_unary("neg", |a: f64| -a),
            Operator::make_unary("not", |a: f64| choose(a, 0.0, 1.0)),
            Operator::make_unary("abs", f64::abs),
            Operator::make_unary("floor", f64::floor),
            Operator::make_unary("ceil", f64::ceil),
            Operator::make_unary("round", f64::round),
            Operator::make_unary("sqrt", f64::sqrt),
            Operator::make_unary("log2", libm::log2),
        ]
    }
}
