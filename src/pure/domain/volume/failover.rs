//! The settings of automatic volume failover, and the record of a failover that has happened.

use std::time::Duration;

use super::short_duration;
use crate::labels::{FAILOVER_EVERY, FAILOVER_MAX_AGE, ONCE};
use crate::text::duration::DurationSyntax;
use crate::{ServiceSpec, Timestamp};

/// The minimum interval between two updates of a standby copy. Each update briefly pauses the volume's containers.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// The default maximum age of a standby copy is three intervals, but at least this time.
const MIN_DEFAULT_MAX_AGE: Duration = Duration::from_secs(60);

/// How often a volume's standby copy is updated, and how old it may be for an automatic failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FailoverPolicy {
    /// The interval between two updates of the standby copy, in whole seconds.
    pub every: Duration,
    /// The oldest that the standby copy may be when its node is found to be down, in whole seconds. A failover also loses
    /// what a disconnected node writes from then until it has stopped its tasks.
    pub max_age: Duration,
    /// The bandwidth limit of the updates in bytes per second; 0 means unlimited.
    pub rate: u64,
}

/// A setting of a failover policy that is out of range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidFailoverPolicy {
    IntervalTooShort,
    /// The maximum age is less than two intervals, so that even a punctual copy would often be too old.
    MaxAgeTooShort,
}

impl InvalidFailoverPolicy {
    /// Returns the error message, given the names under which the user has set the interval and the maximum age.
    pub fn message(self, every: &str, max_age: &str) -> String {
        match self {
            Self::IntervalTooShort => {
                format!("{every} must be at least {}", short_duration(MIN_INTERVAL))
            }
            Self::MaxAgeTooShort => format!("{max_age} must be at least twice as long as {every}"),
        }
    }
}

impl FailoverPolicy {
    /// Creates a policy without a bandwidth limit.
    pub fn new(every: Duration, max_age: Option<Duration>) -> Result<Self, InvalidFailoverPolicy> {
        let whole_seconds = |length: Duration| Duration::from_secs(length.as_secs());
        let every = whole_seconds(every);
        let default_max_age = || every.saturating_mul(3).max(MIN_DEFAULT_MAX_AGE);
        let max_age = max_age.map_or_else(default_max_age, whole_seconds);
        if every < MIN_INTERVAL {
            return Err(InvalidFailoverPolicy::IntervalTooShort);
        }
        if max_age < every.saturating_mul(2) {
            return Err(InvalidFailoverPolicy::MaxAgeTooShort);
        }
        Ok(Self { every, max_age, rate: 0 })
    }

    /// Reads the policy from a service's labels; `None` if the service has no failover labels.
    pub fn of(spec: &ServiceSpec) -> Result<Option<Self>, String> {
        let duration = |key: &str| {
            let parsed = spec.labels.get(key).map(|it| DurationSyntax::Extended.parse(it.trim()));
            let invalid = |_| format!("the label {key} must be a duration, such as 30s");
            parsed.transpose().map_err(invalid)
        };
        let (every, max_age) = match (duration(FAILOVER_EVERY)?, duration(FAILOVER_MAX_AGE)?) {
            (Some(every), max_age) => (every, max_age),
            (None, None) => return Ok(None),
            (None, Some(_)) => {
                return Err(format!("the label {FAILOVER_MAX_AGE} needs {FAILOVER_EVERY}"));
            }
        };
        let policy = Self::new(every, max_age)
            .map_err(|it| format!("the label {}", it.message(FAILOVER_EVERY, FAILOVER_MAX_AGE)))?;
        if !spec.is_once() {
            return Err(format!(
                "the label {FAILOVER_EVERY} needs the label {ONCE}=true, which makes a disconnected \
                 node stop the service: add that label, or remove this one"
            ));
        }
        if !spec.tied_sources(&spec.labels).iter().any(|it| it.tie.is_writer()) {
            return Err(format!(
                "the label {FAILOVER_EVERY} needs a named local volume that the service writes to: \
                 mount one, or remove the label"
            ));
        }
        Ok(Some(policy))
    }

    /// Combines the policies of two services whose volumes fail over together, so that both are met.
    #[must_use]
    pub fn strictest(self, other: Self) -> Self {
        Self {
            every: self.every.min(other.every),
            max_age: self.max_age.min(other.max_age),
            ..self
        }
    }
}

/// The automatic failover by which a copy of a volume has become the current one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailoverRecord {
    /// When the volume failed over.
    pub at: Timestamp,
    /// The name of the node that was lost.
    pub from_host: String,
    /// The point in time whose data the standby copy had.
    pub copied: Timestamp,
    /// When the node was found to be down or its disk failed; for a removed node, the time of the failover.
    pub lost_at: Timestamp,
    /// The time by which the lost node had certainly stopped writing; `None` in records of data format version 5.
    pub fenced_at: Option<Timestamp>,
}

impl FailoverRecord {
    /// The length of the period that includes all missing writes, in seconds and rounded up. It lasts until the lost node
    /// had certainly stopped writing, which no failover precedes.
    pub fn missing_seconds(&self) -> u64 {
        seconds_rounded_up(self.fenced_at.unwrap_or(self.at).since(self.copied))
    }

    /// Whether the standby copy had every write, because it was made after the writers had stopped.
    pub fn is_lossless(&self) -> bool {
        self.missing_seconds() == 0
    }

    /// The age of the standby copy when the node was found to be down, in seconds and rounded up.
    pub fn copy_age_seconds(&self) -> u64 {
        seconds_rounded_up(self.lost_at.since(self.copied))
    }
}

/// Converts a duration to seconds, so that a loss of data is never understated.
pub fn seconds_rounded_up(length: Duration) -> u64 {
    length.as_secs().saturating_add(u64::from(length.subsec_nanos() > 0))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn policy(labels: &Value, mounts: &Value) -> Result<Option<(u64, u64)>, String> {
        let spec = json!({"Labels": labels, "TaskTemplate": {"ContainerSpec": {"Mounts": mounts}}});
        let policy = FailoverPolicy::of(&serde_json::from_value(spec).unwrap())?;
        Ok(policy.map(|it| (it.every.as_secs(), it.max_age.as_secs())))
    }

    #[test]
    fn labels_set_the_interval_and_the_maximum_age() {
        let mounts = json!([{"Type": "volume", "Source": "db", "Target": "/data"}]);
        let read = |labels: Value| policy(&labels, &mounts);
        assert_eq!(read(json!({})), Ok(None));
        assert_eq!(read(json!({ONCE: "true", FAILOVER_EVERY: "10s"})), Ok(Some((10, 60))));
        assert_eq!(read(json!({ONCE: "true", FAILOVER_EVERY: "5m"})), Ok(Some((300, 900))));
        let both = json!({ONCE: "true", FAILOVER_EVERY: "30", FAILOVER_MAX_AGE: "1d"});
        assert_eq!(read(both), Ok(Some((30, 86_400))));
    }

    #[test]
    fn the_missing_period_includes_the_writes_of_a_disconnected_node() {
        let second = |it| Timestamp::default().after(Duration::from_secs(it));
        let [copied, lost_at, fenced_at, at] = [100, 108, 146, 150].map(second);
        let (from_host, fenced_at) = ("n1".to_owned(), Some(fenced_at));
        let record = FailoverRecord { at, from_host, copied, lost_at, fenced_at };
        assert_eq!((record.copy_age_seconds(), record.missing_seconds()), (8, 46));
        assert_eq!(FailoverRecord { fenced_at: None, ..record }.missing_seconds(), 50);
    }

    #[test]
    fn invalid_labels_are_refused_by_name() {
        let mounts = json!([{"Type": "volume", "Source": "db", "Target": "/data"}]);
        for (labels, expected) in [
            (json!({FAILOVER_EVERY: "30s"}), "needs the label swarm.once=true"),
            (json!({ONCE: "true", FAILOVER_EVERY: "soon"}), "every must be a duration"),
            (json!({ONCE: "true", FAILOVER_EVERY: "1s"}), "every must be at least 5s"),
            (json!({ONCE: "true", FAILOVER_MAX_AGE: "1m"}), "needs swarm.failover.every"),
            (json!({ONCE: "true", FAILOVER_EVERY: "1m", FAILOVER_MAX_AGE: "90s"}), "twice as long"),
        ] {
            let error = policy(&labels, &mounts).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
        let error = policy(&json!({ONCE: "true", FAILOVER_EVERY: "30s"}), &json!([])).unwrap_err();
        assert!(error.contains("needs a named local volume"), "{error}");
    }
}
