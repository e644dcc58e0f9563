//! The volumes, network policy rules and canaries that belong to a service.

use std::collections::BTreeMap;

use swarm_api_types::services::service_detail::{ServiceCanaryRow, ServiceMountRow};
use swarm_app::Caller;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::Mount;
use swarm_domain::network::rule::RulePeer;
use swarm_domain::{Service, ServiceSpec};
use swarm_health::services::canary_promotion::runs_same_version;
use swarm_state::State;

pub(super) fn mounts(state: &State, spec: &ServiceSpec) -> Vec<ServiceMountRow> {
    let mounts = spec.task_template.containers().flat_map(|container| &container.mounts);
    let row = |mount: &Mount| ServiceMountRow {
        kind: mount.kind,
        source: mount.source.clone(),
        target: mount.target.clone(),
        read_only: mount.read_only,
        volumes: volumes(state, &spec.name, mount),
    };
    mounts.map(row).collect()
}

/// Returns the volumes that a mount of a service stands for, each with the nodes that hold its data.
fn volumes(state: &State, service: &str, mount: &Mount) -> BTreeMap<String, Vec<String>> {
    let mut volumes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    if mount.is_persistent_volume() && !mount.source.contains("{{") {
        volumes.insert(mount.source.clone(), Vec::new());
    }
    let claims = state.claim_table.of_service(service);
    for claim in claims.filter(|claim| claim.source == mount.source && !claim.detached) {
        let nodes = volumes.entry(claim.volume.clone()).or_default();
        if !nodes.contains(&claim.host) {
            nodes.push(claim.host.clone());
        }
    }
    volumes
}

/// Returns the network policy rules that a service stores, and those of other visible services that name it.
pub(super) fn network_rules(state: &State, caller: &Caller, service: &Service) -> Vec<String> {
    let is_named = |peer: &RulePeer| matches!(peer, RulePeer::Service(name) if name.eq_ignore_ascii_case(&service.name));
    let mut found = Vec::new();
    for owner in state.user_services().filter(|it| caller.sees_service(state, it.id)) {
        let rules = state.own_rules(owner).into_iter();
        let rules =
            rules.filter(|it| owner.id == service.id || is_named(&it.from) || is_named(&it.to));
        found.extend(rules.map(|rule| rule.to_string()));
    }
    found.dyn_sort();
    found.dedup();
    found
}

/// Returns the canaries of the service with this spec that the caller may see.
pub(super) fn canaries(
    state: &State,
    caller: &Caller,
    spec: &ServiceSpec,
) -> Vec<ServiceCanaryRow> {
    let canaries = state.canaries_of(&spec.name).into_iter();
    let canaries = canaries.filter(|it| !it.removing && caller.sees_service(state, it.id));
    canaries
        .filter_map(|canary| {
            let of_canary = state.current_spec(canary)?;
            Some(ServiceCanaryRow {
                name: canary.name.clone(),
                percent: of_canary.canary()?.percent,
                managed: of_canary.managed_canary_of().is_some(),
                promoted: runs_same_version(spec, of_canary),
            })
        })
        .collect()
}
