//! The order in which the replicas of a stateful service are added, updated and removed, as in a Kubernetes StatefulSet.

use std::collections::BTreeSet;

use crate::labels::STATEFUL;
use crate::task::Slot;
use crate::{Labels, Service, ServiceSpec, Task};

/// How the replicas of a stateful service are added and removed (Kubernetes: `podManagementPolicy`). With either policy,
/// updates and scaling down begin with the highest replica number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaOrderingPolicy {
    /// A replica is added when all replicas with lower numbers are ready, and removed when those with higher numbers
    /// have stopped.
    Ordered,
    /// Replicas are added and removed without waiting for each other.
    Parallel,
}

impl ReplicaOrderingPolicy {
    /// Reads the policy from a service's labels; `None` if the service is not stateful.
    pub fn of(spec: &ServiceSpec) -> Result<Option<Self>, String> {
        let Some(text) = spec.labels.get(STATEFUL) else { return Ok(None) };
        if spec.replicas().is_none() {
            return Err(format!("the label {STATEFUL} is for replicated services only: remove it"));
        }
        let policy = [Self::Ordered, Self::Parallel].into_iter().find(|it| it.as_str() == text);
        policy.map(Some).ok_or_else(|| {
            format!("the label {STATEFUL} must be ordered or parallel, not {text:?}")
        })
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Ordered => "ordered",
            Self::Parallel => "parallel",
        }
    }

    pub fn write(self, labels: &mut Labels) {
        labels.insert(STATEFUL.to_owned(), self.as_str().to_owned());
    }
}

#[doc(hidden)]
impl ServiceSpec {
    /// How the service's replicas are added and removed; `None` if the service is not stateful.
    pub fn replica_management(&self) -> Option<ReplicaOrderingPolicy> {
        ReplicaOrderingPolicy::of(self).ok().flatten()
    }
}

/// Returns the first replica that must become ready before an ordered service may add the replica `number`. Replicas
/// that a user has stopped are not waited for.
pub fn unready_predecessor<'t>(
    service: &Service,
    tasks: impl Iterator<Item = &'t Task>,
    number: u32,
) -> Option<Slot> {
    let ready = tasks.filter(|task| task.is_live() && task.status.serves());
    let ready: BTreeSet<Slot> = ready.map(|task| task.slot).collect();
    (1..number).map(Slot::Number).find(|slot| !ready.contains(slot) && !service.is_stopped(*slot))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::Mode;

    #[test]
    fn the_label_has_two_values_and_is_for_replicated_services() {
        let mut spec = ServiceSpec::default();
        assert_eq!(ReplicaOrderingPolicy::of(&spec), Ok(None));
        for policy in [ReplicaOrderingPolicy::Ordered, ReplicaOrderingPolicy::Parallel] {
            policy.write(&mut spec.labels);
            assert_eq!(spec.replica_management(), Some(policy));
        }
        let global = ServiceSpec { mode: Mode::Global {}, ..spec.clone() };
        assert!(
            ReplicaOrderingPolicy::of(&global).unwrap_err().contains("replicated services only")
        );
        spec.labels.insert(STATEFUL.to_owned(), "true".to_owned());
        assert!(ReplicaOrderingPolicy::of(&spec).unwrap_err().contains("ordered or parallel"));
    }
}
