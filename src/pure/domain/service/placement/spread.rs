//! Hard topology spread constraints: limits on how a service's tasks are distributed over zones, racks or nodes
//! (Kubernetes: `topologySpreadConstraints` with `DoNotSchedule`, and required anti-affinity between a workload's own pods).
//!
//! A *domain* is the set of nodes with the same value for a constraint's key.

use std::fmt;
use std::str::FromStr;

use super::{label_value, spread_key};
use crate::collections::DynSort as _;
use crate::labels::SPREAD;
use crate::{Labels, Node, ServiceSpec};

/// The topology key of a spread constraint that treats each node as its own topology domain.
pub const HOSTNAME_KEY: &str = "node.hostname";

/// A limit on the number of a service's tasks in each topology domain, such as a zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpreadConstraint {
    /// The node attribute whose values are the domains: `node.labels.NAME`, `engine.labels.NAME` or `node.hostname`.
    pub key: String,
    pub limit: SpreadLimit,
}

/// The limit that a spread constraint sets on a service's tasks in one topology domain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpreadLimit {
    /// A domain may have at most this many tasks more than the domain with the fewest. Nodes without the label take no
    /// tasks.
    MaxSkew(u64),
    /// A domain may have at most this many tasks. Nodes without the label are not limited.
    MaxReplicas(u64),
}

impl SpreadConstraint {
    /// Reads the spread constraints from a service's labels.
    pub fn all_of(spec: &ServiceSpec) -> Result<Vec<Self>, String> {
        let Some(text) = spec.labels.get(SPREAD) else { return Ok(Vec::new()) };
        if spec.mode.is_per_node() {
            return Err(format!("the label {SPREAD} is not for global services: remove it"));
        }
        let all = text.split(',').map(|part| part.trim().parse::<Self>());
        all.collect::<Result<_, _>>().map_err(|error| format!("the label {SPREAD}: {error}"))
    }

    pub fn add_to(&self, labels: &mut Labels) {
        let known = labels.get(SPREAD).map(|text| format!("{text},")).unwrap_or_default();
        labels.insert(SPREAD.to_owned(), format!("{known}{self}"));
    }

    /// Whether a node is ineligible because it lacks the label over whose values the skew is measured.
    pub fn excludes(&self, node: &Node) -> bool {
        matches!(self.limit, SpreadLimit::MaxSkew(_)) && label_value(node, &self.key) == Some("")
    }
}

impl FromStr for SpreadConstraint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = || {
            let (key, limit) = text.rsplit_once(':')?;
            let (name, number) = limit.split_once('=')?;
            let number = number.parse::<u64>().ok().filter(|number| *number > 0)?;
            let limit = match name {
                "max-skew" => SpreadLimit::MaxSkew(number),
                "max-replicas" => SpreadLimit::MaxReplicas(number),
                _ => return None,
            };
            let is_key = key == HOSTNAME_KEY || spread_key(key).is_some();
            (is_key && !key.contains(' ')).then(|| Self { key: key.to_owned(), limit })
        };
        parse().ok_or_else(|| {
            format!(
                "{text:?} is not KEY:max-skew=N or KEY:max-replicas=N, with N above 0 and KEY one \
                 of node.labels.NAME, engine.labels.NAME, {HOSTNAME_KEY}"
            )
        })
    }
}

impl fmt::Display for SpreadConstraint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.limit {
            SpreadLimit::MaxSkew(skew) => write!(f, "{}:max-skew={skew}", self.key),
            SpreadLimit::MaxReplicas(count) => write!(f, "{}:max-replicas={count}", self.key),
        }
    }
}

/// Returns the labels of a spec's spread preferences. Preferences that name no label are ignored, as in Docker.
pub fn preferred_keys(spec: &ServiceSpec) -> impl Iterator<Item = &str> {
    let preferences = spec.task_template.placement.iter().flat_map(|it| &it.preferences);
    let keys = preferences.filter_map(|it| Some(it.spread.as_ref()?.spread_descriptor.as_str()));
    keys.filter(|key| spread_key(key).is_some())
}

/// Returns the keys over whose values a service's tasks are spread, from the outermost level inwards: those of its spread
/// preferences, then the other keys of its spread constraints, with the host name last.
pub fn levels(spec: &ServiceSpec, constraints: &[SpreadConstraint]) -> Vec<String> {
    let mut keys: Vec<String> = preferred_keys(spec).map(str::to_owned).collect();
    for constraint in constraints {
        if !keys.contains(&constraint.key) {
            keys.push(constraint.key.clone());
        }
    }
    keys.dyn_sort_by_key(|key| key == HOSTNAME_KEY);
    keys
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Mode;

    #[test]
    fn constraints_round_trip_and_invalid_ones_are_refused() {
        let mut spec = ServiceSpec::default();
        let all = [
            SpreadConstraint { key: HOSTNAME_KEY.into(), limit: SpreadLimit::MaxReplicas(2) },
            SpreadConstraint { key: "node.labels.zone".into(), limit: SpreadLimit::MaxSkew(1) },
        ];
        all.iter().for_each(|it| it.add_to(&mut spec.labels));
        assert_eq!(spec.labels[SPREAD], "node.hostname:max-replicas=2,node.labels.zone:max-skew=1");
        assert_eq!(SpreadConstraint::all_of(&spec).unwrap(), all);
        assert_eq!(levels(&spec, &all), ["node.labels.zone", HOSTNAME_KEY]);
        spec.mode = Mode::Global {};
        assert!(SpreadConstraint::all_of(&spec).unwrap_err().contains("global services"));
        for wrong in ["", "zone:max-skew=1", "node.labels.zone", "node.labels.a:max-skew=0"] {
            let error = wrong.parse::<SpreadConstraint>().unwrap_err();
            assert!(error.contains("KEY:max-skew=N"), "{error}");
        }
    }
}
