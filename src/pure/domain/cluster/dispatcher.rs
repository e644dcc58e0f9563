//! The heartbeat period of a cluster (`--dispatcher-heartbeat`).
//!
//! Docker's default of five seconds is stored in every cluster, and stands for a period that follows the cluster's size.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::timing::Timing;
use crate::Nanos;
use crate::container::is_false;

const DOCKER_DEFAULT: Nanos = Nanos::from_secs(5);
/// The longest heartbeat period that can be set.
const MAX_PERIOD: Nanos = Nanos::from_secs(600);

/// Heartbeat settings of agents.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DispatcherSpec {
    /// A node is down after three such periods without a heartbeat.
    pub heartbeat_period: Nanos,
    /// Whether a user has chosen a period that equals Docker's default.
    #[serde(rename = "Explicit", skip_serializing_if = "is_false")]
    pub is_explicit: bool,
}

impl Default for DispatcherSpec {
    fn default() -> Self {
        Self { heartbeat_period: DOCKER_DEFAULT, is_explicit: false }
    }
}

impl DispatcherSpec {
    /// Returns the settings for a period that a user has chosen. With 0, the period follows the cluster's size.
    pub fn chosen(heartbeat_period: Nanos) -> Self {
        match heartbeat_period {
            Nanos(0) => Self::default(),
            _ => Self { heartbeat_period, is_explicit: heartbeat_period == DOCKER_DEFAULT },
        }
    }

    /// The period that a user has chosen, if any.
    pub fn chosen_period(&self) -> Option<Duration> {
        let is_chosen = self.is_explicit || self.heartbeat_period != DOCKER_DEFAULT;
        (is_chosen && self.heartbeat_period.0 > 0).then(|| self.heartbeat_period.duration())
    }

    /// The period that the API shows for a cluster of some size: the chosen one, or else the one in force.
    pub fn shown_period(&self, nodes: usize) -> Nanos {
        let period = self
            .chosen_period()
            .unwrap_or_else(|| Timing::DEFAULT.for_nodes(nodes).agent_heartbeat);
        Nanos(u64::try_from(period.as_nanos()).unwrap_or(u64::MAX))
    }

    /// Returns the settings after a client has sent the cluster's spec with the period `sent`. Clients send back what
    /// they were shown, which changes nothing.
    pub fn updated(&self, sent: Nanos, nodes: usize) -> Result<Self, String> {
        if sent == self.shown_period(nodes) {
            return Ok(self.clone());
        }
        let next = Self::chosen(sent);
        next.validate()?;
        Ok(next)
    }

    /// Checks the range of the period.
    pub fn validate(&self) -> Result<(), String> {
        if self.heartbeat_period <= MAX_PERIOD {
            return Ok(());
        }
        Err("Dispatcher.HeartbeatPeriod must be at most 10m: choose a period such as 5s, or 0 for the default".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn five_seconds_count_only_if_a_user_has_chosen_them() {
        let unset = DispatcherSpec::default();
        assert_eq!((unset.chosen_period(), unset.shown_period(3)), (None, Nanos(256_000_000)));
        assert_eq!(unset.updated(unset.shown_period(600), 600), Ok(unset.clone()));
        let chosen = unset.updated(DOCKER_DEFAULT, 3).unwrap();
        assert_eq!(
            (chosen.chosen_period(), chosen.shown_period(3)),
            (Some(Duration::from_secs(5)), DOCKER_DEFAULT)
        );
        assert_eq!(chosen.updated(DOCKER_DEFAULT, 3), Ok(chosen.clone()));
        assert_eq!(chosen.updated(Nanos(0), 3), Ok(unset.clone()));
    }

    #[test]
    fn a_period_out_of_range_is_refused() {
        let error = DispatcherSpec::default().updated(Nanos::from_secs(601), 3).unwrap_err();
        assert!(error.contains("HeartbeatPeriod must be at most 10m"), "{error}");
    }
}
