//! Disruption budgets, which limit how many replicas of a service a drain may stop (Kubernetes: `PodDisruptionBudget`).
//!
//! As in Kubernetes, a budget limits only what the maintenance of nodes does to a service. Failures and rolling updates
//! use up the budget, but are not held back by it.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::labels::{DISRUPTION_MAX_UNAVAILABLE, DISRUPTION_MIN_AVAILABLE, DISRUPTION_UNREADY};
use crate::node::Reachability;
use crate::task::Slot;
use crate::{Labels, Node, Service, ServiceSpec, Task, TaskState};

/// The limit on how many replicas of a service a drain may stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DisruptionBudget {
    /// How many replicas must stay available, or may be unavailable.
    pub limit: DisruptionLimit,
    /// When a task that is not ready may be stopped.
    pub unready: UnreadyTaskEvictionPolicy,
}

/// The limit of a disruption budget: either the minimum number of available replicas or the maximum number of unavailable
/// replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisruptionLimit {
    /// At least this many replicas must stay available.
    MinAvailable(ReplicaCountOrPercent),
    /// At most this many replicas may be unavailable.
    MaxUnavailable(ReplicaCountOrPercent),
}

/// A number of replicas, or a percentage of a service's desired replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, derive_more::Display)]
pub enum ReplicaCountOrPercent {
    /// A fixed number of replicas.
    #[display("{_0}")]
    Count(u64),
    /// A percentage of the desired replicas, rounded up to whole replicas.
    #[display("{_0}%")]
    Percent(u64),
}

/// When a drain may stop a task whose container is starting or not ready (Kubernetes: `unhealthyPodEvictionPolicy`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum UnreadyTaskEvictionPolicy {
    /// A drain may stop a task that is not ready only while enough other replicas are available, so that a disrupted
    /// service has the best chance to recover.
    #[default]
    IfBudgetMet,
    /// A drain may always stop a task that is not ready, regardless of the disruption budget.
    Always,
}

impl ReplicaCountOrPercent {
    /// Returns the number of replicas. Percentages are rounded up, as in Kubernetes.
    const fn of(self, replicas: u64) -> u64 {
        match self {
            Self::Count(count) => count,
            Self::Percent(percent) => replicas.saturating_mul(percent).div_ceil(100),
        }
    }
}

impl FromStr for ReplicaCountOrPercent {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let amount = match text.strip_suffix('%') {
            Some(percent) => percent.parse().ok().filter(|it| *it <= 100).map(Self::Percent),
            None => text.parse().ok().map(Self::Count),
        };
        amount.ok_or_else(|| format!("{text:?} is neither a number nor a percentage up to 100%"))
    }
}

impl DisruptionBudget {
    /// Reads the budget from a service's labels; `None` if the service has none.
    pub(crate) fn of(spec: &ServiceSpec) -> Result<Option<Self>, String> {
        let amount = |key: &str| {
            let amount = spec.labels.get(key).map(|text| text.parse::<ReplicaCountOrPercent>());
            amount.transpose().map_err(|error| format!("the label {key}: {error}"))
        };
        let unready = spec.labels.get(DISRUPTION_UNREADY).map(String::as_str);
        let (min, max) = (DISRUPTION_MIN_AVAILABLE, DISRUPTION_MAX_UNAVAILABLE);
        let limit = match (amount(min)?, amount(max)?) {
            (None, None) if unready.is_none() => return Ok(None),
            (Some(amount), None) => DisruptionLimit::MinAvailable(amount),
            (None, Some(amount)) => DisruptionLimit::MaxUnavailable(amount),
            (None, None) | (Some(_), Some(_)) => {
                return Err(format!(
                    "a disruption budget needs exactly one of the labels {min} and {max}"
                ));
            }
        };
        if spec.replicas().is_none() {
            return Err(
                "a disruption budget is for replicated services only: remove its labels".to_owned()
            );
        }
        let unready = match unready {
            None | Some("if-budget-met") => UnreadyTaskEvictionPolicy::IfBudgetMet,
            Some("always") => UnreadyTaskEvictionPolicy::Always,
            Some(other) => {
                return Err(format!(
                    "the label {DISRUPTION_UNREADY} must be if-budget-met or always, not {other:?}"
                ));
            }
        };
        Ok(Some(Self { limit, unready }))
    }

    /// Returns the disruption budget that applies to a service. A canary service that the cluster manages has none: its
    /// labels are copied from its primary service, so the budget in them refers to the primary service's replicas.
    pub fn in_effect(spec: &ServiceSpec) -> Option<Self> {
        Self::of(spec).ok().flatten().filter(|_| spec.managed_canary_of().is_none())
    }

    /// Writes the budget to the labels of a service that has none.
    pub fn write(self, labels: &mut Labels) {
        let (key, amount) = match self.limit {
            DisruptionLimit::MinAvailable(amount) => (DISRUPTION_MIN_AVAILABLE, amount),
            DisruptionLimit::MaxUnavailable(amount) => (DISRUPTION_MAX_UNAVAILABLE, amount),
        };
        labels.insert(key.to_owned(), amount.to_string());
        if self.unready == UnreadyTaskEvictionPolicy::Always {
            labels.insert(DISRUPTION_UNREADY.to_owned(), "always".to_owned());
        }
    }

    /// The number of replicas that must stay available, out of the desired `replicas`.
    const fn required(self, replicas: u64) -> u64 {
        match self.limit {
            DisruptionLimit::MinAvailable(amount) => amount.of(replicas),
            DisruptionLimit::MaxUnavailable(amount) => replicas.saturating_sub(amount.of(replicas)),
        }
    }
}

/// A service's available replicas, compared with the number that its disruption budget requires.
#[derive(Clone, Debug)]
pub struct DisruptionStatus {
    pub replicas: u64,
    /// The number of replicas that must stay available.
    pub required: u64,
    unready: UnreadyTaskEvictionPolicy,
    /// The number of available tasks in each replica slot that has at least one. A task is available if it is ready and
    /// its node is reachable.
    available: BTreeMap<Slot, u32>,
}

impl DisruptionStatus {
    /// Counts the available replicas among a service's tasks, each given with its node. Returns `None` if no budget
    /// applies to the service.
    pub fn new<'t>(
        service: &Service,
        spec: &ServiceSpec,
        tasks: impl Iterator<Item = (&'t Task, &'t Node)>,
    ) -> Option<Self> {
        let (budget, replicas) = (DisruptionBudget::in_effect(spec)?, service.replicas(spec)?);
        let mut available = BTreeMap::new();
        for (task, _) in tasks.filter(|(task, node)| is_available(task, node)) {
            *available.entry(task.slot).or_default() += 1;
        }
        let required = budget.required(replicas);
        Some(Self { replicas, required, unready: budget.unready, available })
    }

    /// The number of replicas that have a ready task on a reachable node.
    pub fn available(&self) -> u64 {
        u64::try_from(self.available.len()).unwrap_or(u64::MAX)
    }

    /// Whether the budget forbids stopping a task on this node now. A task whose container has not started is never
    /// protected.
    pub fn protects(&self, task: &Task, node: &Node) -> bool {
        if !task.is_live() || task.status.state < TaskState::Starting {
            return false;
        }
        if is_available(task, node) {
            self.available.get(&task.slot) == Some(&1) && self.available() <= self.required
        } else {
            self.unready == UnreadyTaskEvictionPolicy::IfBudgetMet
                && self.available() < self.required
        }
    }

    /// Subtracts a task that is about to be stopped from the available replicas.
    pub fn remove(&mut self, task: &Task, node: &Node) {
        if is_available(task, node)
            && let Some(count) = self.available.remove(&task.slot).filter(|count| *count > 1)
        {
            self.available.insert(task.slot, count - 1);
        }
    }
}

fn is_available(task: &Task, node: &Node) -> bool {
    let is_reachable = node.status.reachability == Reachability::Reachable;
    task.is_live() && task.status.serves() && !task.paused && is_reachable
}

/// Describes the state of a disruption budget for messages.
pub fn describe_availability(available: u64, replicas: u64, required: u64) -> String {
    format!("{available} of {replicas} replicas available, {required} required")
}

/// Returns an error message if a service's disruption budget would allow no task to stop even with all replicas available.
pub fn unsatisfiable_budget_message(
    service: &str,
    available: u64,
    replicas: u64,
    required: u64,
) -> Option<String> {
    (required >= replicas).then(|| {
        format!(
            "the disruption budget of {service} never allows a task to stop ({}): add replicas or \
             lower the budget",
            describe_availability(available, replicas, required)
        )
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::service::Mode;

    const MIN: &str = DISRUPTION_MIN_AVAILABLE;
    const MAX: &str = DISRUPTION_MAX_UNAVAILABLE;

    fn spec(labels: &Value) -> ServiceSpec {
        serde_json::from_value(json!({"Name": "db", "Labels": labels})).unwrap()
    }

    #[test]
    fn percentages_are_rounded_up_and_labels_round_trip() {
        for (labels, required) in [
            (json!({MIN: "2"}), 2),
            (json!({MIN: "50%"}), 4),
            (json!({MAX: "30%", DISRUPTION_UNREADY: "always"}), 4),
            (json!({MAX: "0"}), 7),
            (json!({MAX: "9"}), 0),
        ] {
            let budget = DisruptionBudget::in_effect(&spec(&labels)).unwrap();
            assert_eq!(budget.required(7), required, "{labels}");
            let mut written = Labels::new();
            budget.write(&mut written);
            assert_eq!(json!(written), labels);
        }
    }

    #[test]
    fn invalid_budgets_are_refused() {
        for (spec, words) in [
            (spec(&json!({MIN: "-1"})), "neither a number nor a percentage"),
            (spec(&json!({MAX: "101%"})), "up to 100%"),
            (spec(&json!({MIN: "1", MAX: "1"})), "exactly one"),
            (spec(&json!({DISRUPTION_UNREADY: "always"})), "exactly one"),
            (spec(&json!({MIN: "1", DISRUPTION_UNREADY: "yes"})), "if-budget-met or always"),
            (ServiceSpec { mode: Mode::Global {}, ..spec(&json!({MIN: "1"})) }, "replicated"),
        ] {
            let error = DisruptionBudget::of(&spec).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn a_managed_canary_does_not_inherit_the_budget() {
        let canary = spec(&json!({MIN: "2"})).into_managed_canary(10, 3);
        assert_eq!(DisruptionBudget::in_effect(&canary), None);
    }
}
