//! Services that run at most once: a slot never has two containers at a time, even when a node is partitioned from the
//! cluster.
//!
//! A partitioned node fences itself by stopping these tasks, and the planner starts replacements only when that is
//! certain to have happened.

use super::mode::Mode;
use crate::{Labels, ServiceSpec};

/// The label (`true` or `false`) of a service that must never run two containers of one replica at the same time.
pub const LABEL_ONCE: &str = crate::labels::ONCE;

/// Whether a service's labels set `swarm.once`, which forbids two containers of one replica at the same time.
pub(crate) fn is_declared(labels: &Labels) -> bool {
    labels.get(LABEL_ONCE).is_some_and(|value| value == "true")
}

#[doc(hidden)]
impl ServiceSpec {
    /// Whether a slot of the service must never have two running containers, even during a network partition.
    pub fn is_once(&self) -> bool {
        is_declared(&self.labels)
    }

    /// Whether the service has `swarm.once=false`. A partitioned node then does not stop the service's tasks, so the
    /// cluster volumes that these tasks use exclusively cannot be attached to another node during the partition.
    pub fn declines_self_fencing(&self) -> bool {
        self.labels.get(LABEL_ONCE).is_some_and(|value| value == "false")
    }

    /// Sets the `swarm.once` label, so that the service never runs two containers of one replica at the same time.
    pub fn set_once(&mut self) -> Result<(), String> {
        self.labels.insert(LABEL_ONCE.to_owned(), "true".to_owned());
        self.check_once()
    }

    /// Removes the `swarm.once` label, which forbids two containers of one replica at the same time.
    pub fn unset_once(&mut self) {
        self.labels.remove(LABEL_ONCE);
    }

    /// Validates the `swarm.once` label.
    pub(crate) fn check_once(&self) -> Result<(), String> {
        match self.labels.get(LABEL_ONCE).map(String::as_str) {
            None | Some("false") => Ok(()),
            Some("true") => match self.mode {
                Mode::Replicated { .. } => Ok(()),
                Mode::Global {} | Mode::ReplicatedJob { .. } | Mode::GlobalJob {} => Err(format!(
                    "{LABEL_ONCE}=true is for replicated services only: remove the label"
                )),
            },
            Some(other) => {
                Err(format!("the label {LABEL_ONCE} must be true or false, not {other:?}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_is_for_replicated_services_and_has_two_values() {
        let with = |value: &str, mode| {
            let labels = [(LABEL_ONCE.to_owned(), value.to_owned())].into();
            let spec = ServiceSpec { labels, mode, ..ServiceSpec::default() };
            (spec.is_once(), spec.check_once().is_ok())
        };
        assert_eq!(with("true", Mode::default()), (true, true));
        assert_eq!(with("false", Mode::Global {}), (false, true));
        assert!(!with("true", Mode::Global {}).1 && !with("true", Mode::GlobalJob {}).1);
        assert!(!with("yes", Mode::default()).1 && !with("", Mode::default()).1);
    }
}
