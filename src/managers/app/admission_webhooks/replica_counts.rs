//! The replica counts that a change permits without storing them in a spec: those of an autoscaled service.
//!
//! The autoscaler asks no webhook, so the webhooks review its limits whenever the limits or the spec change.
//!
//! Each count is sent as a `Spec` with `Mutable: false`. The limits include those of all schedules. So one request can cause up
//! to four calls of a webhook.

use std::collections::BTreeSet;

use swarm_domain::service::versions::is_one_version;
use swarm_domain::{Service, ServiceSpec, SpecVersion};
use swarm_state::canary::ReplicaCountSource;
use swarm_state::{Change, Object, Precondition, State};

/// A spec with a replica count that its service may get, and the spec that the service has now.
pub(super) struct ScaledSpec<'a> {
    pub(super) spec: ServiceSpec,
    pub(super) replicas: u64,
    pub(super) current: Option<&'a ServiceSpec>,
}

/// Returns the specs to review beside the new `versions` that some changes store.
pub(super) fn scaled_specs<'a>(
    state: &'a State,
    changes: &[Change],
    versions: &[&SpecVersion],
) -> Vec<ScaledSpec<'a>> {
    let mut specs = Vec::new();
    for change in changes {
        let Change::Put { object: Object::Service(new), expect } = change else { continue };
        let old = state.service(new.id).and_then(|it| Some((&**it, &**state.current_spec(it)?)));
        let stored = versions.iter().find(|it| it.service == new.id).map(|it| &*it.spec);
        let current = old.map(|(_, spec)| spec);
        let Some(spec) = stored.or(current).filter(|_| !new.removing) else { continue };
        let limits = autoscaling_limits(state, new, spec);
        let mut counts = BTreeSet::new();
        if old.is_none_or(|(old, current)| {
            autoscaling_limits(state, old, current) != limits || !is_one_version(spec, current)
        }) {
            // When autoscaling ends, the count in the spec applies again.
            counts.extend(limits.map_or_else(|| Vec::from_iter(spec.replicas()), Vec::from));
        }
        // Only a scale by hand writes the autoscaler's count; other writes keep the stored one.
        if matches!(expect, Precondition::At(_))
            && old.is_some_and(|(it, _)| it.scaled != new.scaled)
        {
            counts.extend(new.replicas(spec));
        }
        counts.retain(|count| stored.is_none_or(|it| it.replicas() != Some(*count)));
        specs.extend(counts.into_iter().filter_map(|replicas| {
            let spec = ServiceSpec { mode: spec.mode.scaled(replicas)?, ..spec.clone() };
            Some(ScaledSpec { spec, replicas, current })
        }));
    }
    specs
}

/// Returns the lowest and the highest count that autoscaling may choose, with any of its schedules.
fn autoscaling_limits(state: &State, service: &Service, spec: &ServiceSpec) -> Option<[u64; 2]> {
    match state.replica_source(service, spec) {
        ReplicaCountSource::Autoscaling(policy) => Some(policy.replica_range().into_inner().into()),
        ReplicaCountSource::Spec | ReplicaCountSource::Primary(_) => None,
    }
}
