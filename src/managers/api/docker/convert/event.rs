//! Conversion of state changes to Docker's events.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;
use swarm_app::Caller;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::Description;
use swarm_domain::service::VersionNumber;
use swarm_domain::task::eviction::EvictionReason;
use swarm_domain::{Labels, Network, Node, Service, ServiceId, ServiceSpec, Timestamp};
use swarm_state::{Event, EventKind, Object, State};

/// A cluster event in Docker's format.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ApiEventMessage {
    pub(crate) kind: &'static str,
    pub(crate) action: &'static str,
    pub(crate) id: String,
    pub(crate) attributes: BTreeMap<String, String>,
    pub(crate) at: Timestamp,
    /// The labels that the event's object had, which decide who may see the event. They are not sent.
    pub(crate) labels: Labels,
}

impl ApiEventMessage {
    /// Whether a caller may see the event. Every account may read the nodes.
    pub(crate) fn is_visible_to(&self, caller: &Caller) -> bool {
        self.kind == "node" || caller.sees(&self.labels)
    }

    pub(crate) fn line(&self) -> Bytes {
        let value = json!({
            "Type": self.kind,
            "Action": self.action,
            "Actor": {"ID": self.id, "Attributes": self.attributes},
            "scope": "swarm",
            "time": self.at.0 / 1_000_000_000,
            "timeNano": self.at.0,
        });
        format!("{value}\n").into()
    }
}

/// The services' specs at a position in the stream of events. The state can be ahead of it, and lack a service that is gone.
#[derive(Debug)]
pub(crate) struct SpecsOfEvents(BTreeMap<(ServiceId, VersionNumber), Arc<ServiceSpec>>);

impl SpecsOfEvents {
    pub(crate) fn new(state: &State) -> Self {
        let versions = state.specs.values();
        Self(versions.map(|it| ((it.service, it.number), Arc::clone(&it.spec))).collect_map())
    }

    /// Adds the specs that a batch creates or removes, before the batch is converted.
    pub(crate) fn add(&mut self, batch: &[Event]) {
        for event in batch {
            if let Object::SpecVersion(it) = &event.object {
                self.0.insert((it.service, it.number), Arc::clone(&it.spec));
            }
        }
    }

    /// Forgets the specs that a batch removes, after the batch is converted.
    pub(crate) fn forget_removed(&mut self, batch: &[Event]) {
        for event in batch {
            if let (EventKind::Removed, Object::SpecVersion(it)) = (event.kind, &event.object) {
                self.0.remove(&(it.service, it.number));
            }
        }
    }
}

fn object_labels(object: &Object, state: &State, specs: &SpecsOfEvents) -> Option<Labels> {
    match object {
        Object::Service(service) => {
            let spec = specs.0.get(&(service.id, service.current));
            Some(spec.or_else(|| state.current_spec(service))?.labels.clone())
        }
        Object::Secret(secret) => Some(secret.spec.labels.clone()),
        Object::Config(config) => Some(config.spec.labels.clone()),
        Object::Network(network) => Some(network.labels.clone()),
        _ => None,
    }
}

/// Converts a change of the cluster state to the event that Docker would send; `None` where Docker sends none.
pub(crate) fn docker_event(
    event: &Event,
    state: &State,
    specs: &SpecsOfEvents,
) -> Option<ApiEventMessage> {
    let message = unlabelled_event(event, state)?;
    let labels = object_labels(&event.object, state, specs).unwrap_or_default();
    Some(ApiEventMessage { labels, ..message })
}

/// Returns the `evict` events for the tasks that a batch of state changes evicts. There is one event per combination of
/// service, node and reason, so that the loss of a node with many tasks does not flood the event stream.
pub(crate) fn eviction_events(batch: &[Event], state: &State) -> Vec<ApiEventMessage> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for event in batch {
        if let (Object::Task(task), Some(Object::Task(before))) = (&event.object, &event.before)
            && before.eviction.is_none()
            && let (Some(reason), Some(node)) = (task.eviction, task.node)
        {
            groups.entry((event.at, task.service, node, reason)).or_default().push(task);
        }
    }
    let messages = groups.into_iter().filter_map(|((at, service, node, reason), tasks)| {
        let service = state.service(service)?;
        let labels = state.current_spec(service)?.labels.clone();
        let tasks: Vec<String> = tasks.iter().map(|task| task.name(&service.name)).collect();
        let mut attributes = vec![
            ("name", service.name.clone()),
            ("node", state.node(node).map_or_else(|| node.to_string(), |it| node_name(it))),
            ("reason", reason.as_str().to_owned()),
            ("tasks", tasks.join(" ")),
        ];
        // The ID reveals nothing to readers who may not see the other service.
        if let EvictionReason::Preempted(by) = reason {
            attributes.push(("preemptor.id", by.to_string()));
        }
        let attributes =
            attributes.into_iter().map(|(key, value)| (key.to_owned(), value)).collect_map();
        let id = service.id.to_string();
        Some(ApiEventMessage { kind: "service", action: "evict", id, attributes, at, labels })
    });
    messages.collect()
}

fn unlabelled_event(event: &Event, state: &State) -> Option<ApiEventMessage> {
    let action = match event.kind {
        EventKind::Created => "create",
        EventKind::Updated => "update",
        EventKind::Removed => "remove",
    };
    let message_for = |kind, id: String, name: &str| {
        let attributes = BTreeMap::from([("name".to_owned(), name.to_owned())]);
        Some(ApiEventMessage { kind, action, id, attributes, at: event.at, labels: Labels::new() })
    };
    match &event.object {
        Object::Service(service) => service_event(event, service, state),
        Object::Node(node) => {
            let message = message_for("node", node.id.to_string(), &node_name(node))?;
            node_event(event, node, message)
        }
        Object::Secret(secret) => message_for("secret", secret.id.to_string(), &secret.spec.name),
        Object::Config(config) => message_for("config", config.id.to_string(), &config.spec.name),
        Object::Network(network) => {
            let message = message_for("network", network.id.to_string(), &network.name)?;
            network_event(event, network, message)
        }
        Object::Cluster(_)
        | Object::SpecVersion(_)
        | Object::Task(_)
        | Object::GitSource(_)
        | Object::NetworkNode(_)
        | Object::Claim(_)
        | Object::ClusterImage(_)
        | Object::ClusterVolume(_)
        | Object::Stack(_)
        | Object::StackContent(_)
        | Object::Audit(_) => None,
    }
}

/// Returns the Docker event for a changed network, if there is one. A plain update produces no event, because every
/// address allocation updates the network. A network counts as removed as soon as the user has removed it.
fn network_event(
    event: &Event,
    network: &Network,
    message: ApiEventMessage,
) -> Option<ApiEventMessage> {
    let was_there = matches!(&event.before, Some(Object::Network(before)) if !before.removing);
    match event.kind {
        EventKind::Created => Some(message),
        EventKind::Updated if network.removing && was_there => {
            Some(ApiEventMessage { action: "remove", ..message })
        }
        EventKind::Removed if !network.removing => Some(message),
        EventKind::Updated | EventKind::Removed => None,
    }
}

/// The event of a changed service. A service counts as removed once the user has removed it, not
/// when its tasks have stopped.
fn service_event(event: &Event, service: &Service, state: &State) -> Option<ApiEventMessage> {
    let before = match &event.before {
        Some(Object::Service(before)) => Some(before),
        _ => None,
    };
    let action = match (event.kind, before.is_some_and(|it| it.removing), service.removing) {
        (EventKind::Created, _, _) => "create",
        (EventKind::Updated, false, true) | (EventKind::Removed, _, false) => "remove",
        (EventKind::Updated, _, true) | (EventKind::Removed, _, true) => return None,
        (EventKind::Updated, _, false) => "update",
    };
    let mut attributes = BTreeMap::from([("name".to_owned(), service.name.clone())]);
    let mut pair = |name: &str, old: Option<String>, new: Option<String>| {
        if old != new {
            old.map(|old| attributes.insert(format!("{name}.old"), old));
            new.map(|new| attributes.insert(format!("{name}.new"), new));
        }
    };
    if let Some(before) = before.filter(|_| action == "update") {
        // The leader's notes on the responses of routes are written alone, and are no change of the service.
        if before.responses != service.responses {
            return None;
        }
        let (old, new) = (state.current_spec(before), state.current_spec(service));
        let image = |spec: &Arc<ServiceSpec>| spec.task_template.container_spec.image.clone();
        if old.is_some() && new.is_some() {
            pair("image", old.map(image), new.map(image));
            let replicas = |it: &Service| {
                let replicas = state.current_spec(it).and_then(|spec| it.replicas(spec));
                replicas.map(|replicas| replicas.to_string())
            };
            pair("replicas", replicas(before), replicas(service));
        }
        let update = |it: &Service| it.update.as_ref().map(|it| it.state.as_str().to_owned());
        pair("updatestate", update(before), update(service));
        if service.is_external() {
            let health = |it: &Service| {
                let all = it.instances.iter().map(|it| format!("{} {}", it.at, it.health.as_str()));
                Some(all.collect::<Vec<_>>().join(", "))
            };
            pair("instances", health(before), health(service));
            // The renewal of a registration is not an event.
            if attributes.len() == 1 && before.current == service.current {
                return None;
            }
        }
        let scaled = service.scaled.as_ref().filter(|it| !it.message.is_empty());
        if let Some(scaled) = scaled.filter(|it| before.scaled.as_ref() != Some(it)) {
            attributes.insert("autoscale".to_owned(), scaled.message.clone());
        }
    }
    Some(ApiEventMessage {
        kind: "service",
        action,
        id: service.id.to_string(),
        attributes,
        at: event.at,
        labels: Labels::new(),
    })
}

fn node_name(node: &Node) -> String {
    let hostname = node.description.as_ref().map(|description| description.hostname.clone());
    hostname.unwrap_or_else(|| node.spec.name.clone())
}

/// Returns the Docker event for a changed node, if any. Nodes report their status constantly, so only changes that a user
/// would notice produce an event.
fn node_event(event: &Event, node: &Node, mut message: ApiEventMessage) -> Option<ApiEventMessage> {
    let Some(Object::Node(before)) = &event.before else { return Some(message) };
    let mut pair = |name: &str, old: &str, new: &str| {
        if old != new {
            message.attributes.insert(format!("{name}.old"), old.to_owned());
            message.attributes.insert(format!("{name}.new"), new.to_owned());
        }
    };
    pair("state", before.status.reachability.as_str(), node.status.reachability.as_str());
    pair("role", before.spec.role.as_str(), node.spec.role.as_str());
    pair("availability", before.spec.availability.as_str(), node.spec.availability.as_str());
    let machine = |node: &Node| node.description.as_ref().map(Description::for_clients);
    let noticed = message.attributes.len() > 1
        || before.spec != node.spec
        || machine(before) != machine(node)
        || event.kind == EventKind::Removed;
    noticed.then_some(message)
}
