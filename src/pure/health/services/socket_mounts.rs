//! The alarm and the hints for mounts of the engine's socket that get something else than an admin would expect.

use swarm_domain::access::swarm_api::{LABEL_API, SocketAccess};
use swarm_domain::node::connectivity::abbreviated_list;
use swarm_state::State;

use crate::alarm::AlarmName;
use crate::facts::LocalNodeStatus;
use crate::report::HealthRecommendation;

/// Returns the alarm for this node's containers that cannot be given the new file of a socket that they mount.
pub(crate) fn stale(local: &LocalNodeStatus) -> Option<(AlarmName, String)> {
    let (_, reason) = local.stale_socket_mounts.first_key_value()?;
    let names = Vec::from_iter(local.stale_socket_mounts.keys().cloned());
    let text = format!(
        "a socket was replaced, and the new one cannot be mounted in {} ({reason}): restart these containers",
        abbreviated_list(&names)
    );
    Some((AlarmName::SocketStale, text))
}

/// Returns the hint for the first service that gets only the engine, unless an admin has chosen that.
pub(crate) fn hint(state: &State) -> Option<HealthRecommendation> {
    let cluster = &state.cluster.as_ref()?.spec;
    if cluster.mounts_node_socket() || cluster.labels.contains_key(LABEL_API) {
        return None;
    }
    let mut specs = state.user_services().filter_map(|it| state.current_spec(it));
    let service = specs.find(|it| it.accepts_node_socket())?.name.clone();
    let text = format!(
        "its mount of the engine's socket shows no services or nodes, unlike in Docker Swarm: to \
         change that, run `swarm update --socket-mounts node` and `swarm service update --force \
         {service}`; to keep it, run `swarm update --socket-mounts engine`"
    );
    Some(HealthRecommendation { service, text })
}

/// Returns the hint for the first service that has the engine, because it was deployed before the cluster got a default role.
pub(crate) fn pending_role_hint(state: &State) -> Option<HealthRecommendation> {
    let SocketAccess::Role(role) = state.cluster.as_ref()?.spec.socket_access() else {
        return None;
    };
    let mut specs = state.user_services().filter_map(|it| state.current_spec(it));
    let (service, role) = (specs.find(|it| it.accepts_node_socket())?.name.clone(), role.as_str());
    let text = format!(
        "its mount of the engine's socket gets the role {role} only at its next update: run `swarm service update \
         --label-add {LABEL_API}={role} {service}`"
    );
    Some(HealthRecommendation { service, text })
}

#[cfg(test)]
mod tests {
    use swarm_domain::ServiceSpec;
    use swarm_state::Precondition;
    use swarm_state::fixtures::{cluster, commit, put, service, small, version};

    use super::*;

    #[test]
    fn the_hint_lasts_until_an_admin_chooses() {
        assert!(hint(&small()).is_none());
        let mount =
            serde_json::json!({"Type": "bind", "Source": "/run/docker.sock", "Target": "/d"});
        let spec = serde_json::json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [mount]}}});
        let spec: ServiceSpec = serde_json::from_value(spec).unwrap();
        let mut state = small();
        let changes = vec![
            put(version(1, 2, spec), Precondition::Any),
            put(service(1, 2), Precondition::Any),
        ];
        commit(&mut state, changes).0.unwrap();
        assert!(hint(&state).unwrap().text.contains("--socket-mounts node"));
        for setting in ["engine", "node", "viewer"] {
            let mut chosen = cluster();
            chosen.spec.set_socket_mounts(setting);
            commit(&mut state, vec![put(chosen, Precondition::Any)]).0.unwrap();
            assert!(hint(&state).is_none(), "{setting}");
            assert_eq!(pending_role_hint(&state).is_some(), setting == "viewer");
        }
    }
}
