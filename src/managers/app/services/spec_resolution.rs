//! Resolves a service spec against the cluster: referenced objects must exist, every manager must support the features used, and
//! ports and routes must be valid.

use swarm_domain::ServiceSpec;
use swarm_domain::access::stack_of;
use swarm_domain::route::check_route_labels;
use swarm_domain::secret::env_value;
use swarm_domain::secret::set_value::{missing_value_advice, name_in_file};
use swarm_domain::validate::ENGINE_NETWORKS;
use swarm_state::State;

use crate::error::{Error, GrpcStatusCode};
use crate::{App, lookup};

/// Replaces the IDs of the Docker Engine's predefined networks in a service spec with the networks' names. This is needed
/// because clients look up a network and then send its ID.
pub(crate) async fn resolve_engine_network_names(
    app: &App,
    state: &State,
    spec: &mut ServiceSpec,
) -> Result<(), Error> {
    for network in &mut spec.task_template.networks {
        let target = &network.target;
        if ENGINE_NETWORKS.contains(&target.as_str()) || lookup::network(state, target).is_ok() {
            continue;
        }
        let Some(name) = app.engine.network_name(target).await else { continue };
        if !ENGINE_NETWORKS.contains(&name.as_str()) {
            let text = format!(
                "The network {name} cannot be used with services. Only networks scoped to the swarm can be used, such as those created with the overlay driver."
            );
            return Err(Error::forbidden(text));
        }
        network.target = name;
    }
    Ok(())
}

/// Checks that the objects that a service spec refers to exist, and replaces their names with IDs. If so configured, also
/// replaces a mount of the Docker socket with a mount of this daemon's API socket.
pub(crate) fn resolve(state: &State, spec: &mut ServiceSpec) -> Result<(), Error> {
    super::socket_mounts::apply_role(state, spec);
    state.use_own_values(spec);
    state
        .pin_cluster_images(&mut spec.task_template)
        .map_err(|text| Error::control(GrpcStatusCode::InvalidArgument, text))?;
    let containers = || spec.task_template.containers();
    let missing: Vec<&str> = containers()
        .flat_map(|it| &it.secrets)
        .filter(|it| {
            let found = state.secrets.get(&it.secret_id);
            found.is_none_or(|secret| secret.spec.name != it.secret_name)
        })
        .map(|it| it.secret_name.as_str())
        .collect();
    refuse_missing("secret", stack_of(&spec.labels), &missing)?;
    check_env_secrets(state, spec)?;
    let missing: Vec<&str> = containers()
        .flat_map(|it| &it.configs)
        .filter(|it| {
            let found = state.configs.get(&it.config_id);
            found.is_none_or(|config| config.spec.name != it.config_name)
        })
        .map(|it| it.config_name.as_str())
        .collect();
    refuse_missing("config", stack_of(&spec.labels), &missing)?;
    resolve_networks(state, spec)?;
    check_ports(state, spec)
}

/// Checks that the secrets that a spec exposes as environment variables contain text.
fn check_env_secrets(state: &State, spec: &ServiceSpec) -> Result<(), Error> {
    let all = spec.task_template.containers().flat_map(|it| &it.secrets);
    for reference in all.filter(|it| it.env.is_some()) {
        let Some(secret) = state.secrets.get(&reference.secret_id) else { continue };
        // Templates are rendered on the node, so their result cannot be checked here.
        if secret.spec.is_template() {
            continue;
        }
        env_value(secret.data.expose()).map_err(|reason| {
            let text = format!("the secret {} {reason}", reference.secret_name);
            Error::control(GrpcStatusCode::InvalidArgument, text)
        })?;
    }
    Ok(())
}

fn refuse_missing(kind: &str, stack: &str, names: &[&str]) -> Result<(), Error> {
    let Some(first) = names.first() else { return Ok(()) };
    let plural = if names.len() > 1 { "s" } else { "" };
    let mut text = format!("{kind}{plural} not found: {}", names.join(", "));
    if !stack.is_empty() {
        let name = name_in_file(stack, first).unwrap_or(first);
        text = format!("{text}: {}", missing_value_advice(kind, stack, name));
    }
    Err(Error::control(GrpcStatusCode::InvalidArgument, text))
}

fn resolve_networks(state: &State, spec: &mut ServiceSpec) -> Result<(), Error> {
    for network in &mut spec.task_template.networks {
        if !ENGINE_NETWORKS.contains(&network.target.as_str()) {
            network.target = lookup::network(state, &network.target)?.to_string();
        }
    }
    Ok(())
}

/// Checks published ports: a port that is published on every node requires the service to be in a network that is not
/// internal.
fn check_ports(state: &State, spec: &ServiceSpec) -> Result<(), Error> {
    let Some(port) = spec.ingress_ports().next() else { return Ok(()) };
    let networks = state.networks_of(spec);
    let has_external_access = |id| state.networks.get(id).is_some_and(|network| !network.internal);
    if networks.iter().any(has_external_access) {
        return Ok(());
    }
    let (target, published) = (port.target_port, port.published_port);
    let text = format!(
        "port {target} cannot be published on every node: none of the service's networks has \
         external access; add a network that is not internal, or publish on the hosts of the \
         tasks with --publish mode=host,target={target},published={published}"
    );
    Err(Error::control(GrpcStatusCode::InvalidArgument, text))
}

/// Validates the reverse proxy labels in a new service spec. Errors that the service's current spec already has are
/// ignored.
pub(crate) fn check_routes(spec: &ServiceSpec, current: Option<&ServiceSpec>) -> Result<(), Error> {
    check_route_labels(&spec.labels, current.map(|it| &it.labels)).map_err(|text| {
        Error::control(GrpcStatusCode::InvalidArgument, format!("invalid Labels: {text}"))
    })
}
