//! `[policy]`: an experimental flow policy and ack timer for the simulated server.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::check::{Checked, key, refuse};
use crate::error::Problem;
use crate::shown::shown;
use crate::{Config, FlowPolicy, ServerSettings};
use tidegate_core::units::{Bytes, Count, Span};
use tidegate_model::batch::fast::policy::{CustomPolicy, Expression, Signal};

/// Experimental behaviour of the simulated server. nats-server has none of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct PolicySettings {
    /// An expression for a batch's flow after each ack, such as `"clamp(500 / open_batches, flow / 2, flow * 2)"`.
    /// Default: the built-in policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2000))]
    pub flow: Option<String>,
    /// The flow of a batch that opens, or resumes on a new leader. Default: `server.flow_total` for a stream's only
    /// batch, otherwise 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 2000))]
    pub initial_flow: Option<String>,
    /// Names for the expressions, which `--vary policy.parameters.total=500,2000` can change. Durations count in
    /// seconds, and sizes in bytes. Each must be used.
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub parameters: Map<String, Value>,
    /// The longest time for which a stored message stays unacknowledged. The server then acks a partial flow.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(extend("x-minimum" = "10us", "x-maximum" = "10s"))]
    pub ack_delay: Option<Span>,
}

impl PolicySettings {
    fn compile(&self) -> Result<CustomPolicy, Problem> {
        let parameters = self.numbers()?;
        let compile = |name, text: &Option<String>, signals| {
            let parsed = text
                .as_deref()
                .map(|text| Expression::parse(text, signals, &parameters));
            let parsed = parsed.transpose();
            parsed.map_err(|error| Problem::new(key("policy").key(name), error.to_string()))
        };
        let flow = compile("flow", &self.flow, Signal::ALL)?;
        let initial_flow = compile("initial_flow", &self.initial_flow, Signal::INITIAL)?;
        let is_used = |name: &str| flow.iter().chain(&initial_flow).any(|it| it.uses(name));
        if let Some(unused) = parameters.keys().find(|name| !is_used(name)) {
            return Err(Problem::new(
                key("policy").key("parameters").key(unused),
                "has no effect, because neither `flow` nor `initial_flow` uses it; remove it",
            ));
        }
        let ack_delay = self.ack_delay.map(|delay| delay.0);
        Ok(CustomPolicy::new(initial_flow, flow, ack_delay))
    }

    fn numbers(&self) -> Result<BTreeMap<String, f64>, Problem> {
        let numbers = self.parameters.iter().map(|(name, value)| {
            let message = match number_of(value) {
                _ if Expression::is_reserved(name) => {
                    "is the name of a signal or function; choose another".to_owned()
                }
                Some(number) => return Ok((name.clone(), number)),
                None => format!(
                    "must be a number, a duration or a size, not {}",
                    shown(&value.to_string())
                ),
            };
            let path = key("policy").key("parameters").key(name);
            Err(Problem::new(path, message))
        });
        numbers.collect()
    }

    pub(crate) fn check(&self, server: Option<&ServerSettings>) -> Checked {
        self.compile()?;
        let Some(server) = server.filter(|_| self.flow.is_some()) else {
            return Ok(());
        };
        let replaced = if server.flow_policy != FlowPolicy::EvenShare {
            "flow_policy"
        } else if self.initial_flow.is_some()
            && server.flow_total != ServerSettings::default().flow_total
        {
            "flow_total"
        } else {
            return Ok(());
        };
        refuse(
            key("server").key(replaced),
            "has no effect, because the expressions of [policy] choose the flow; remove it",
        )
    }
}

fn number_of(value: &Value) -> Option<f64> {
    let Some(text) = value.as_str() else {
        return value.as_f64();
    };
    let seconds = text.parse::<Span>().map(|span| span.0.as_secs_f64());
    let bytes = |_| text.parse::<Bytes>().map(|size| size.0 as f64);
    let count = seconds.or_else(|_| text.parse().map(Count::get));
    count.or_else(bytes).ok()
}

impl Config {
    /// The compiled `[policy]`, if it changes anything.
    ///
    /// # Errors
    /// It was changed after validation, and is now invalid.
    pub fn custom_policy(&self) -> Result<Option<CustomPolicy>, String> {
        let policy = self.policy.as_ref();
        let policy = policy.filter(|policy| **policy != PolicySettings::default());
        let compiled = policy.map(PolicySettings::compile).transpose();
        compiled.map_err(|problem| problem.message)
    }

    /// The `[policy]` in one line, if it changes anything.
    pub fn describe_policy(&self) -> Option<String> {
        let policy = self.policy.as_ref()?;
        let parts = [
            policy
                .flow
                .as_ref()
                .or(policy.initial_flow.as_ref())
                .map(|_| "flow expression".to_owned()),
            policy
                .ack_delay
                .map(|delay| format!("ack timer of {delay}")),
        ];
        let parts = parts
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join(" and ");
        (!parts.is_empty())
            .then(|| format!("Server: experimental {parts}, which nats-server lacks"))
    }

    /// Whether an expression chooses the flow, so that `server.flow_total` does not bound it.
    pub fn has_flow_expression(&self) -> bool {
        self.policy
            .as_ref()
            .is_some_and(|policy| policy.flow.is_some())
    }
}
