//! Refuses a service spec whose tasks no node can start, before any running task is stopped for it.
//!
//! A service that has such a setting already, from an earlier release or from Docker Swarm, can still be scaled, and updated
//! with a warning. Once the setting is corrected, a rollback to it is refused.

use std::collections::BTreeSet;

use swarm_domain::ServiceSpec;
use swarm_domain::validate::InvalidField;
use swarm_domain::validate::runnable::{self, ReferencedObjects};
use swarm_state::State;

use crate::error::{Error, GrpcStatusCode};

/// The number of problems that a response names.
const MAX_LISTED: usize = 10;

/// Checks a new spec. The problems that the `current` spec has too are returned as warnings, so that such a service can
/// still be scaled, and corrected step by step.
pub(crate) fn check(
    state: &State,
    spec: &ServiceSpec,
    current: Option<&ServiceSpec>,
) -> Result<Vec<String>, Error> {
    let found = problems(state, spec);
    let current = current.filter(|_| !found.is_empty());
    let known: BTreeSet<_> = current.into_iter().flat_map(|it| problems(state, it)).collect();
    let added: Vec<_> =
        found.iter().filter(|it| !known.contains(*it)).take(MAX_LISTED).cloned().collect();
    if !added.is_empty() {
        return Err(Error::control(GrpcStatusCode::InvalidArgument, added.join("; ")));
    }
    let warning = |problem| format!("no node can start new tasks of {}: {problem}", spec.name);
    Ok(found.iter().take(MAX_LISTED).map(warning).collect())
}

fn problems(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let containers = || spec.task_template.containers();
    let secrets: BTreeSet<_> =
        containers().flat_map(|it| &it.secrets).map(|it| it.secret_id).collect();
    let configs: BTreeSet<_> =
        containers().flat_map(|it| &it.configs).map(|it| it.config_id).collect();
    let mut objects = ReferencedObjects {
        secrets: secrets.iter().filter_map(|id| state.secrets.get(id)).map(|it| &**it).collect(),
        configs: configs.iter().filter_map(|id| state.configs.get(id)).map(|it| &**it).collect(),
        volumes: Vec::new(),
    };
    if containers().any(|it| !it.mounts.is_empty()) {
        let nodes = state.nodes.values().filter_map(|it| it.description.as_ref());
        objects.volumes = nodes.flat_map(|it| &it.volumes).map(|it| it.name.as_str()).collect();
    }
    runnable::problems(spec, &objects).iter().map(InvalidField::to_string).collect()
}
