//! Keeps a service from getting more at Docker's socket than its API role, or the cluster's setting, gives it.

use swarm_domain::ServiceSpec;
use swarm_domain::access::swarm_api::{ENGINE, LABEL_API, SOCKET, SocketAccess};
use swarm_state::State;

use crate::error::{Error, GrpcStatusCode};

/// Gives a spec that mounts the engine's socket its role, if its label or the cluster's setting names one.
pub(crate) fn apply_role(state: &State, spec: &mut ServiceSpec) {
    if let Some(cluster) = &state.cluster {
        spec.exchange_socket(&cluster.spec);
    }
}

/// Refuses a spec with a role whose containers would reach an engine nevertheless.
pub(crate) fn check(state: &State, spec: &ServiceSpec) -> Result<(), Error> {
    let text = warning(state, spec).filter(|_| spec.api_role().is_some());
    text.map_or(Ok(()), |text| Err(Error::control(GrpcStatusCode::InvalidArgument, text)))
}

/// Describes a mount that gives more than the role of the service, or than the cluster's default role.
pub(crate) fn warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let default = state.cluster.as_ref()?.spec.socket_access();
    let SocketAccess::Role(role) = SocketAccess::of(&spec.labels).unwrap_or(default) else {
        return None;
    };
    let (name, path, role) = (&spec.name, spec.path_with_socket()?, role.as_str());
    Some(format!(
        "TaskTemplate.ContainerSpec.Mounts: the mount of {path} gives service {name} the socket of an engine or daemon, which \
         is more than the API role {role}: mount only {SOCKET} and the directories that it needs, or set the label \
         {LABEL_API}={ENGINE}"
    ))
}

/// Keeps the label `swarm.api` that a Docker client's update omits, if a mount of the socket would get more without it. Docker
/// clients ignore the key `x-swarm-api`, so it may still be in the stack file. Returns a warning if the label was kept.
pub fn keep_api_label(
    state: &State,
    current: &ServiceSpec,
    spec: &mut ServiceSpec,
) -> Option<String> {
    let default = state.cluster.as_ref()?.spec.socket_access();
    if !spec.accepts_node_socket() || SocketAccess::of(&current.labels)? >= default {
        return None;
    }
    let (name, value) = (&current.name, current.labels.get(LABEL_API)?);
    spec.labels.insert(LABEL_API.to_owned(), value.clone());
    Some(format!(
        "service {name} keeps the label {LABEL_API}={value}, because its mount of the socket would get more access without \
         it: to allow that, run `swarm service update --label-rm {LABEL_API} {name}` and repeat this update"
    ))
}
