//! Alarms for what the cluster's ingress constraints make unreachable.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use swarm_domain::container::registry::registry_of;
use swarm_domain::node::Reachability;
use swarm_domain::route::has_routing_labels;
use swarm_domain::{Node, Service};
use swarm_state::State;

use crate::{Alarm, AlarmName};

/// Returns the alarms about ingress nodes; none if all nodes are ingress nodes.
pub(crate) fn alarms(state: &State) -> Vec<Alarm> {
    let ingress = state.ingress_nodes();
    if !ingress.is_restricted() {
        return Vec::new();
    }
    let (chosen, others): (Vec<&Node>, Vec<_>) =
        state.nodes.values().map(Arc::as_ref).partition(|node| ingress.contains(node));
    let mut found = if others.is_empty() { Vec::new() } else { loopback_registries(state) };
    let is_up = |node: &&Node| node.status.reachability == Reachability::Reachable;
    if !chosen.iter().any(is_up) && state.user_services().any(|it| is_exposed(state, it)) {
        let cause =
            if chosen.is_empty() { "no node meets" } else { "all nodes are down that meet" };
        found.push(Alarm {
            name: AlarmName::IngressDown,
            subject: String::new(),
            text: format!(
                "no published port or route is served, because {cause} the ingress constraints: make another node \
                 meet them, or let all nodes serve with `swarm update --ingress-constraint ''`"
            ),
        });
    }
    found
}

fn is_exposed(state: &State, service: &Service) -> bool {
    !service.ports.is_empty()
        || state.current_spec(service).is_some_and(|spec| has_routing_labels(&spec.labels))
}

/// Returns an alarm for each service that is used as a registry at a loopback address, which only ingress nodes serve.
fn loopback_registries(state: &State) -> Vec<Alarm> {
    let mut users: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for service in state.user_services() {
        let containers = state.current_spec(service).map(|it| it.task_template.containers());
        for registry in containers.into_iter().flatten().map(|it| registry_of(&it.image)) {
            if loopback_port(registry).is_some() {
                users.entry(registry).or_default().insert(&service.name);
            }
        }
    }
    let alarm = |(registry, users): (&str, BTreeSet<&str>)| {
        let port = loopback_port(registry)?;
        let publishes = |it: &&Service| it.ports.iter().any(|it| it.published_port == port);
        let server = &state.service_at_port(port).filter(publishes)?.name;
        let users = users.into_iter().collect::<Vec<_>>().join(", ");
        let text = format!(
            "only ingress nodes can pull the images of {users} from this address, because the others close the \
             published port of {server}: store the images with `swarm image push IMAGE` and deploy the names that it \
             prints, or run {server} as a global service with `mode=host` on shared storage"
        );
        Some(Alarm { name: AlarmName::RegistryClosed, subject: registry.to_owned(), text })
    };
    users.into_iter().filter_map(alarm).collect()
}

fn loopback_port(registry: &str) -> Option<u16> {
    let (host, port) = registry.rsplit_once(':')?;
    ["127.0.0.1", "localhost", "[::1]"].contains(&host).then(|| port.parse().ok())?
}

#[cfg(test)]
mod tests {
    use swarm_domain::ServiceSpec;
    use swarm_domain::service::PortConfig;
    use swarm_state::Precondition;
    use swarm_state::fixtures::{cluster, commit, create, node, put, service, small, version};

    use super::*;

    /// The alarms of a cluster whose only service publishes port 5000, and whose node 1 is down.
    fn names(constraint: Option<&str>, image: &str) -> Vec<AlarmName> {
        let (mut cluster, mut spec, mut down) = (cluster(), ServiceSpec::default(), node(1));
        cluster.spec.ingress_constraints = constraint.map(|it| vec![it.to_owned()]);
        image.clone_into(&mut spec.task_template.container_spec.image);
        down.status.reachability = Reachability::Unreachable;
        let ports = vec![PortConfig { published_port: 5000, ..PortConfig::default() }];
        let changes = vec![
            put(cluster, Precondition::Any),
            put(down, Precondition::Any),
            put(Service { ports, ..service(1, 2) }, Precondition::Any),
            create(version(1, 2, spec)),
        ];
        let mut state = small();
        commit(&mut state, changes).0.unwrap();
        alarms(&state).into_iter().map(|it| it.name).collect()
    }

    #[test]
    fn the_loss_of_the_last_ingress_node_raises_an_alarm() {
        assert_eq!(names(Some("node.hostname==n2"), "app"), []);
        for constraint in ["node.hostname==n1", "node.hostname==removed"] {
            assert_eq!(names(Some(constraint), "app"), [AlarmName::IngressDown]);
        }
    }

    #[test]
    fn a_published_registry_at_a_loopback_address_raises_an_alarm() {
        let some = Some("node.hostname==n2");
        for image in ["127.0.0.1:5000/app", "localhost:5000/app:1"] {
            assert_eq!(names(some, image), [AlarmName::RegistryClosed]);
            assert_eq!(names(None, image), []);
            assert_eq!(names(Some("node.hostname!=other"), image), []);
        }
        assert_eq!(names(some, "127.0.0.1:5001/app"), [], "no service publishes that port");
        assert_eq!(names(some, "registry.test:5000/app"), []);
    }
}
