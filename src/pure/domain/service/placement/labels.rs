//! The labels that tune scheduling: `swarm.placement…` and `swarm.tolerate` on a service, `swarm.taint` on a node, and
//! `swarm.placement` on the cluster.

use std::collections::BTreeSet;

use super::Constraint;
use super::spread::SpreadConstraint;
use crate::access::stack_of;
use crate::cluster::ClusterSpec;
use crate::node::NodeSpec;
use crate::{Labels, ServiceSpec};

/// The label with the scheduling strategy: `spread` or `pack`.
pub const PLACEMENT: &str = crate::labels::PLACEMENT;
/// The label with soft constraints, which are preferred but not required.
pub const PREFER: &str = crate::labels::PLACEMENT_PREFER;
/// The label with the maximum skew between the values of a spread label.
pub const SKEW: &str = crate::labels::PLACEMENT_SKEW;
/// The label with a service's priority. Its tasks can preempt tasks of a lower priority.
pub const PRIORITY: &str = crate::labels::PRIORITY;
/// The highest priority. The lowest is its negative, and the default is 0.
const MAX_PRIORITY: i32 = 1_000;
pub const TOLERATE: &str = crate::labels::TOLERATE;
pub const TAINT: &str = crate::labels::TAINT;
/// The cluster label that enables automatic rebalancing of tasks to less loaded nodes: `true` or `false`.
pub const REBALANCE: &str = crate::labels::REBALANCE;

/// The scheduling strategy: spread tasks evenly across nodes, or pack them onto as few nodes as possible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum PlacementStrategy {
    /// Spread tasks across nodes: the scheduler prefers the least loaded node.
    #[default]
    Spread,
    /// Pack tasks onto few nodes: the scheduler prefers the most loaded node.
    Pack,
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct PlacementLabels {
    /// The scheduling strategy; the cluster's default applies if absent.
    pub strategy: Option<PlacementStrategy>,
    /// Soft constraints, which are preferred but not required.
    pub prefer: Vec<Constraint>,
    /// The maximum difference in task count between any two values of a spread label.
    pub skew: Option<u64>,
    pub spread: Vec<SpreadConstraint>,
    pub tolerate: Vec<String>,
    /// The priority. The service's tasks can preempt tasks of a lower priority.
    pub priority: i32,
}

impl PlacementStrategy {
    /// The cluster's default strategy, for services that set none.
    pub fn of_cluster(spec: &ClusterSpec) -> Self {
        Self::read(&spec.labels).ok().flatten().unwrap_or_default()
    }

    /// Validates the cluster's placement labels.
    pub fn check_cluster(spec: &ClusterSpec) -> Result<(), String> {
        match spec.labels.get(REBALANCE).map(String::as_str) {
            None | Some("true" | "false") => Self::read(&spec.labels).map(|_| ()),
            Some(other) => {
                Err(format!("the label {REBALANCE} must be true or false, not {other:?}"))
            }
        }
    }

    /// Reads the scheduling strategy (`spread` or `pack`) from the labels of a service or of the cluster.
    pub fn read(labels: &Labels) -> Result<Option<Self>, String> {
        match labels.get(PLACEMENT).map(String::as_str) {
            None => Ok(None),
            Some("spread") => Ok(Some(Self::Spread)),
            Some("pack") => Ok(Some(Self::Pack)),
            Some(other) => {
                Err(format!("the label {PLACEMENT} must be spread or pack, not {other:?}"))
            }
        }
    }
}

pub fn priority_of(labels: &Labels) -> i32 {
    labels.get(PRIORITY).and_then(|it| it.parse().ok()).unwrap_or_default()
}

impl PlacementLabels {
    /// Whether the labels limit the number of tasks in a topology domain, such as a zone.
    pub const fn limits_spread(&self) -> bool {
        self.skew.is_some() || !self.spread.is_empty()
    }

    /// Reads the labels of a service.
    pub fn of(spec: &ServiceSpec) -> Result<Self, String> {
        let labels = &spec.labels;
        let below = |name: &&String| name.starts_with(PLACEMENT);
        let known = [PLACEMENT, PREFER, SKEW];
        if let Some(other) = labels.keys().filter(below).find(|it| !known.contains(&it.as_str())) {
            return Err(format!("there is no label {other}: use {PLACEMENT}, {PREFER} or {SKEW}"));
        }
        let text = |name: &str| labels.get(name).map(String::as_str).unwrap_or_default();
        let preferred = preferred_constraints(labels);
        let prefer: Result<Vec<_>, _> = preferred.map(Constraint::parse_satisfiable).collect();
        let skew = match text(SKEW) {
            "" => None,
            number => match number.parse() {
                Ok(skew) if skew > 0 => Some(skew),
                _ => {
                    return Err(format!(
                        "the label {SKEW} must be a positive number, not {number:?}"
                    ));
                }
            },
        };
        let priority = match text(PRIORITY) {
            "" => 0,
            number => number
                .parse()
                .ok()
                .filter(|priority: &i32| (-MAX_PRIORITY..=MAX_PRIORITY).contains(priority))
                .ok_or_else(|| {
                    format!(
                        "the label {PRIORITY} must be a number from -1000 to 1000, not {number:?}"
                    )
                })?,
        };
        let placement = spec.task_template.placement.as_ref();
        if skew.is_some() && placement.is_none_or(|it| it.preferences.is_empty()) {
            return Err(format!(
                "the label {SKEW} needs a node label whose values it compares: add --placement-pref spread=node.labels.NAME"
            ));
        }
        let mut constraints = placement.iter().flat_map(|it| &it.constraints);
        let in_stack = format!("{}_", stack_of(labels));
        let names = [Some(spec.name.as_str()), spec.name.strip_prefix(&in_stack)];
        let own = |text: &&String| {
            let constraint = Constraint::parse(text).ok();
            let affinity = constraint.as_ref().and_then(Constraint::service_affinity);
            affinity.is_some_and(|(name, wanted)| wanted && names.contains(&Some(name)))
        };
        if let Some(text) = constraints.find(own) {
            return Err(format!(
                "the constraint {text} names the service itself, so its first task could never \
                 be placed: remove the constraint"
            ));
        }
        Ok(Self {
            strategy: PlacementStrategy::read(labels)?,
            prefer: prefer.map_err(|error| format!("the label {PREFER}: {error}"))?,
            skew,
            spread: SpreadConstraint::all_of(spec)?,
            tolerate: words(text(TOLERATE)).map(str::to_owned).collect(),
            priority,
        })
    }
}

/// The texts of the soft constraints of a service with these labels.
pub fn preferred_constraints(labels: &Labels) -> impl Iterator<Item = &str> {
    let text = labels.get(PREFER).map(String::as_str).unwrap_or_default();
    text.split(',').map(str::trim).filter(|it| !it.is_empty())
}

impl ClusterSpec {
    /// Whether tasks are moved to less loaded nodes automatically.
    pub fn rebalances(&self) -> bool {
        self.labels.get(REBALANCE).is_some_and(|it| it == "true")
    }

    #[expect(clippy::fn_params_excessive_bools, reason = "a setter")]
    pub fn set_rebalance(&mut self, is_enabled: bool) {
        self.labels.insert(REBALANCE.to_owned(), is_enabled.to_string());
    }
}

impl NodeSpec {
    /// The taints of the node: it takes only tasks that tolerate all of them.
    pub fn taints(&self) -> impl Iterator<Item = &str> {
        words(self.labels.get(TAINT).map(String::as_str).unwrap_or_default())
    }

    pub fn change_taints(&mut self, add: &[String], remove: &[String]) {
        let mut all: BTreeSet<&str> = self.taints().collect();
        all.extend(add.iter().map(String::as_str));
        all.retain(|taint| !remove.iter().any(|it| it == taint));
        let text = all.into_iter().collect::<Vec<_>>().join(",");
        if text.is_empty() {
            self.labels.remove(TAINT);
        } else {
            self.labels.insert(TAINT.to_owned(), text);
        }
    }

    pub fn is_tolerated_by(&self, spec: &ServiceSpec) -> bool {
        let tolerated = || words(spec.labels.get(TOLERATE).map(String::as_str).unwrap_or_default());
        self.taints().all(|taint| tolerated().any(|it| it == taint))
    }
}

/// Splits a list that is separated by commas or spaces.
fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split([',', ' ']).filter(|it| !it.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::placement::{Placement, Preference};

    fn read(labels: &[(&str, &str)], placement: Placement) -> Result<PlacementLabels, String> {
        let labels = labels.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let mut spec = ServiceSpec { name: "web".into(), labels, ..ServiceSpec::default() };
        spec.task_template.placement = Some(placement);
        PlacementLabels::of(&spec)
    }

    #[test]
    fn labels_are_read_and_errors_name_the_next_step() {
        let zones =
            || Placement { preferences: vec![Preference::default()], ..Placement::default() };
        let all = [
            (PLACEMENT, "pack"),
            (PREFER, "node.labels.ssd==true, service==db"),
            (SKEW, "1"),
            (TOLERATE, "gpu,slow old"),
            (PRIORITY, "-5"),
        ];
        let read_all = read(&all, zones()).unwrap();
        assert_eq!((read_all.strategy, read_all.skew), (Some(PlacementStrategy::Pack), Some(1)));
        assert_eq!(read_all.priority, -5);
        assert_eq!(read_all.prefer[1].service_affinity(), Some(("db", true)));
        assert_eq!(read_all.tolerate, ["gpu", "slow", "old"]);
        let beside_itself = Placement { constraints: vec!["service == web".into()], ..zones() };
        for (labels, placement, words) in [
            (&[("swarm.placement.skw", "1")][..], zones(), "no label swarm.placement.skw: use"),
            (&[(PLACEMENT, "packed")], zones(), "must be spread or pack"),
            (&[(SKEW, "0")], zones(), "a positive number"),
            (&[(PRIORITY, "high")], zones(), "from -1000 to 1000"),
            (&[(PRIORITY, "99999")], zones(), "from -1000 to 1000"),
            (&[(PRIORITY, "-2147483648")], zones(), "from -1000 to 1000"),
            (&[(SKEW, "2")], Placement::default(), "add --placement-pref"),
            (&[(PREFER, "node.label.a==b")], zones(), "there is no key node.label.a"),
            (&[], beside_itself, "remove the constraint"),
        ] {
            let error = read(labels, placement).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }
}
