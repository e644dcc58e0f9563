//! Allocates addresses in cluster networks for standalone containers (`domain::attachment`). A node gets addresses for
//! its own containers only, whether it sends the request through its socket or with its certificate.

mod static_address;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::network::NetworkAttachmentSpec;
use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest};
use swarm_domain::{Network, NodeId, Service, ServiceId, ServiceSpec, Task, TaskId, TaskState};
use swarm_env::Env;
use swarm_raft::{ProposeError, Store};
use swarm_state::{Change, Object, Precondition, Rejection, View};
use swarm_transport::peer;
use swarm_wire::node::{
    AttachReply, AttachRequest, DetachReply, DetachRequest, attachments_server,
};
use tonic::{Request, Response, Status};

use self::static_address::StaticAddress;

/// Timeout for a quorum read. Without a quorum, this manager uses the networks in its local state.
const READ_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for committing a change of a network attachment to the Raft log.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for a node to set up the network attachment of a standalone container.
const READY_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum number of attempts to remove the internal service that represents a network attachment, while that service is
/// being changed concurrently.
const MAX_ATTEMPTS: u32 = 8;
/// Maximum number of cluster networks that one standalone container may attach to, and of its aliases in one network.
const MAX_NETWORKS: usize = 32;
/// Maximum length in bytes of a name or alias in a network attachment request; the same limit as for host names.
const MAX_NAME_LEN: usize = 253;
/// Shortest prefix of a network ID that is accepted: a shorter text may be a network name.
const MIN_ID_PREFIX_LEN: usize = 12;

/// Why a container cannot be attached to a network.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AttachError {
    /// The request is invalid: a retry would fail too.
    #[error("{0}")]
    Refused(String),
    /// The request cannot be fulfilled now; a later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
}

/// Attaches standalone containers to cluster networks. Cheap to clone.
#[derive(Clone, Debug)]
pub struct NetworkAttachments {
    env: Env,
    store: Store,
}

impl NetworkAttachments {
    pub(super) const fn new(env: Env, store: Store) -> Self {
        Self { env, store }
    }

    /// Allocates an address for a container in each requested network that belongs to the cluster, and waits until the
    /// node is ready. Fails when one of the addresses cannot be allocated; the container then gets none.
    pub async fn attach(
        &self,
        node: NodeId,
        container: &str,
        wanted: &[AttachmentRequest],
    ) -> Result<Vec<AttachmentAddress>, AttachError> {
        check(container, wanted)?;
        let mut view = self.store.view();
        if wanted.iter().any(|it| it.addr.is_some() || network(&view, &it.network).is_none()) {
            // The network may be new, or the address may just have changed its owner, so read the latest state. Local networks
            // of the engine are unknown to the cluster, and need no quorum.
            view = self.store.read_index(READ_TIMEOUT).await.unwrap_or(view);
        }
        let found = attachable(&view, wanted)?;
        if found.is_empty() {
            return Ok(Vec::new());
        }
        let mut services = Vec::new();
        let mut changes = Vec::new();
        for (network, requested) in &found {
            let id = ServiceId::from_bytes(self.env.entropy.id());
            let spec = attachment_spec(id, node, container, network, requested);
            let (service, version) = Service::create(id, spec);
            let task = requested.addr.map(|addr| {
                let id = TaskId::from_bytes(self.env.entropy.id());
                let request = StaticAddress { network, addr, node };
                request.reserve(&view, id, &service, self.env.clock.now())
            });
            services.push(id);
            for object in
                [Object::Service(Arc::new(service)), Object::SpecVersion(Arc::new(version))]
            {
                changes.push(Change::Put { object, expect: Precondition::Absent });
            }
            changes.extend(task.transpose().map_err(AttachError::Refused)?.into_iter().flatten());
        }
        let written = self.store.propose(None, changes, WRITE_TIMEOUT).await;
        written.map_err(|error| propose_error(&error))?;
        let view = self.wait(node, &services).await?;
        let addresses = found.iter().zip(&services).map(|((network, requested), service)| {
            let task = view.tasks_of(*service).next()?;
            let addr = address(task)?;
            Some(AttachmentAddress {
                requested_network: requested.network.clone(),
                network: network.name.clone(),
                addr,
                ipv6: network.dual().and_then(|net| net.ipv6_of(addr)),
                gateway: view.network_nodes.get(&(network.id, node))?.gateway,
            })
        });
        addresses
            .collect::<Option<_>>()
            .ok_or_else(|| AttachError::Unavailable(NODE_NOT_READY.to_owned()))
    }

    /// Waits until a node has set up all network attachments of a standalone container. Each attachment is stored as an
    /// internal service; these services are removed again if the setup fails or times out.
    async fn wait(&self, node: NodeId, services: &[ServiceId]) -> Result<View, AttachError> {
        let mut views = self.store.watch();
        let state = |view: &View, service: &ServiceId| {
            view.tasks_of(*service).next().map(|task| task.status.state)
        };
        let is_settled =
            |view: &View| services.iter().all(|it| state(view, it) >= Some(TaskState::Running));
        let waited = views.wait_for(is_settled);
        let waited = self.env.clock.timeout(READY_TIMEOUT, waited).await;
        if let Ok(Ok(view)) = waited.map(|found| found.map(|view| view.clone()))
            && services.iter().all(|it| state(&view, it) == Some(TaskState::Running))
        {
            return Ok(view);
        }
        let view = self.store.view();
        let tasks = services.iter().flat_map(|service| view.tasks_of(*service));
        let why = tasks.map(|task| task.status.error.as_str()).find(|error| !error.is_empty());
        let text = format!(
            "cannot attach the container to the network: {}",
            why.unwrap_or(NODE_NOT_READY)
        );
        for service in services {
            self.remove(node, *service).await;
        }
        Err(AttachError::Unavailable(text))
    }

    /// Releases the IP addresses that standalone containers on a node hold in cluster networks.
    pub async fn detach(&self, node: NodeId, addrs: &[Ipv4Addr]) {
        let view = self.store.read_index(READ_TIMEOUT).await.unwrap_or_else(|_| self.store.view());
        let is_meant = |task: &&Arc<Task>| address(task).is_some_and(|addr| addrs.contains(&addr));
        let meant: Vec<_> = view.tasks_on(node).filter(is_meant).map(|it| it.service).collect();
        for service in meant {
            self.remove(node, service).await;
        }
    }

    /// Removes a service if it is the internal service that represents a standalone container's network attachment.
    async fn remove(&self, node: NodeId, id: ServiceId) {
        for _ in 0..MAX_ATTEMPTS {
            let view = self.store.view();
            let Some(service) = view.services.get(&id).filter(|it| !it.removing) else { return };
            if view.current_spec(service).is_none_or(|spec| !spec.is_attachment()) {
                return;
            }
            let gone = Service { removing: true, ..(**service).clone() };
            let expect = Precondition::SpecAt(service.meta.spec_revision);
            let change = Change::Put { object: Object::Service(Arc::new(gone)), expect };
            match self.store.propose(None, vec![change], WRITE_TIMEOUT).await {
                Ok(_) => return,
                Err(ProposeError::Rejected(Rejection::Stale { .. })) => {}
                Err(error) => {
                    // The node releases the address itself later.
                    tracing::debug!(%error, node.id = %node, "cannot release a network attachment yet");
                    return;
                }
            }
        }
    }
}

/// Error text for a standalone container's network attachment whose internal task no longer exists or is not ready.
const NODE_NOT_READY: &str = "the node has not set up the network yet; try again in a moment";

fn attachment_spec(
    id: ServiceId,
    node: NodeId,
    container: &str,
    network: &Network,
    requested: &AttachmentRequest,
) -> ServiceSpec {
    let (target, aliases) = (network.id.to_string(), requested.aliases.clone());
    let joins = NetworkAttachmentSpec { target, aliases, ..NetworkAttachmentSpec::default() };
    let mut spec = ServiceSpec::attachment(id, node, container, joins);
    if !requested.name_servers.is_empty() {
        let dns = spec.task_template.container_spec.dns_config.get_or_insert_default();
        dns.nameservers.clone_from(&requested.name_servers);
    }
    spec
}

/// Returns the network address of the internal task that represents a standalone container's network attachment.
fn address(task: &Task) -> Option<Ipv4Addr> {
    task.addresses.iter().find_map(|it| match it.addr {
        IpAddr::V4(addr) => Some(addr),
        IpAddr::V6(_) => None,
    })
}

/// Checks the length limits of a network attachment request, since its names and aliases come from users of another node.
fn check(container: &str, wanted: &[AttachmentRequest]) -> Result<(), AttachError> {
    let is_name = |text: &String| (1..=MAX_NAME_LEN).contains(&text.len());
    let is_right = |it: &AttachmentRequest| {
        let fits = |names: &[String]| names.len() <= MAX_NETWORKS && names.iter().all(is_name);
        is_name(&it.network) && fits(&it.aliases) && fits(&it.name_servers)
    };
    if container.len() > MAX_NAME_LEN || wanted.len() > MAX_NETWORKS || !wanted.iter().all(is_right)
    {
        let text = format!(
            "a container must have at most {MAX_NETWORKS} networks and at most that many \
             aliases and DNS servers in each, and names must be 1 to {MAX_NAME_LEN} bytes long"
        );
        return Err(AttachError::Refused(text));
    }
    Ok(())
}

/// Finds a cluster network by its name, its ID, or the short ID that `network ls` shows.
fn network<'v>(view: &'v View, text: &str) -> Option<&'v Arc<Network>> {
    let there = |it: &&Arc<Network>| !it.removing;
    let named = view.network_by_target(text).and_then(|id| view.networks.get(&id));
    let mut begins = view.networks.values().filter(|it| it.id.to_string().starts_with(text));
    let by_prefix = || begins.next().filter(|_| text.len() >= MIN_ID_PREFIX_LEN);
    named.or_else(by_prefix).filter(there)
}

/// The requested networks that belong to the cluster, without duplicates.
fn attachable<'v, 'w>(
    view: &'v View,
    wanted: &'w [AttachmentRequest],
) -> Result<Vec<(&'v Arc<Network>, &'w AttachmentRequest)>, AttachError> {
    let mut found: Vec<(&Arc<Network>, &AttachmentRequest)> = Vec::new();
    for requested in wanted {
        let Some(network) = network(view, &requested.network) else { continue };
        if !network.attachable {
            let name = &network.name;
            let text =
                format!("network {name} not manually attachable: create it with --attachable");
            return Err(AttachError::Refused(text));
        }
        if found.iter().all(|(known, _)| known.id != network.id) {
            found.push((network, requested));
        }
    }
    Ok(found)
}

fn propose_error(error: &ProposeError) -> AttachError {
    match error {
        ProposeError::Rejected(rejection) => AttachError::Refused(rejection.to_string()),
        other => AttachError::Unavailable(other.to_string()),
    }
}

#[tonic::async_trait]
impl attachments_server::Attachments for NetworkAttachments {
    async fn attach(
        &self,
        request: Request<AttachRequest>,
    ) -> Result<Response<AttachReply>, Status> {
        let node = peer(&request)?.node;
        let AttachRequest { container, wanted } = request.into_inner();
        let wanted: Vec<_> = wanted.into_iter().map(AttachmentRequest::from).collect();
        let addresses = Self::attach(self, node, &container, &wanted).await;
        let addresses = addresses.map_err(|error| match error {
            AttachError::Refused(text) => Status::failed_precondition(text),
            AttachError::Unavailable(text) => Status::unavailable(text),
        })?;
        Ok(Response::new(AttachReply { places: addresses.iter().map(Into::into).collect() }))
    }

    async fn detach(
        &self,
        request: Request<DetachRequest>,
    ) -> Result<Response<DetachReply>, Status> {
        let node = peer(&request)?.node;
        let addrs: Vec<_> =
            request.get_ref().addrs.iter().filter_map(|text| text.parse().ok()).collect();
        Self::detach(self, node, &addrs).await;
        Ok(Response::new(DetachReply {}))
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::Cluster;
    use swarm_domain::task::TaskAddress;
    use swarm_state::fixtures as fixed;

    use super::*;

    fn requested(network: &str) -> AttachmentRequest {
        let (network, aliases) = (network.to_owned(), vec!["tool".to_owned()]);
        AttachmentRequest { network, aliases, ..AttachmentRequest::default() }
    }

    /// A cluster with the network `net2`, which containers may join, and `net3`, which they may not.
    async fn store(env: &Env) -> Store {
        let store = Store::in_memory(env.clone());
        let cluster = Cluster { format: swarm_domain::Format::NEWEST, ..fixed::cluster() };
        let open = Network { attachable: true, ..fixed::network(2) };
        let changes = vec![
            fixed::create(cluster),
            fixed::create(fixed::network(1)),
            fixed::create(fixed::node(1)),
            fixed::create(fixed::node(2)),
            fixed::create(open),
            fixed::create(fixed::network(3)),
        ];
        store.propose(None, changes, WRITE_TIMEOUT).await.unwrap();
        store
    }

    #[tokio::test]
    async fn only_attachable_cluster_networks_allocate_addresses() {
        let env = Env::system();
        let store = store(&env).await;
        let view = store.view();
        let id = fixed::network_id(2).to_string();
        // The same network by its name and by its ID.
        let wanted = [requested("net2"), requested(&id), requested("bridge")];
        let found = attachable(&view, &wanted).unwrap();
        assert_eq!(found.iter().map(|(it, _)| it.name.as_str()).collect::<Vec<_>>(), ["net2"]);
        let refused = attachable(&view, &[requested("net2"), requested("net3")]).unwrap_err();
        assert!(refused.to_string().contains("--attachable"), "{refused}");
        assert!(network(&view, &id[..MIN_ID_PREFIX_LEN - 1]).is_none(), "it may be a name");

        let addresses = NetworkAttachments::new(env, store.clone());
        let node = fixed::node_id(1);
        assert_eq!(addresses.attach(node, "c", &[requested("mine")]).await, Ok(Vec::new()));
        let long = "x".repeat(MAX_NAME_LEN + 1);
        for wanted in [vec![requested(&long)], vec![requested("net2"); MAX_NETWORKS + 1]] {
            let refused = addresses.attach(node, "c", &wanted).await;
            assert!(matches!(refused, Err(AttachError::Refused(_))), "{refused:?}");
        }
        assert_eq!(store.view().services.len(), 0, "nothing is left of what was refused");
    }

    #[tokio::test]
    async fn node_releases_only_its_own_addresses() {
        let env = Env::system();
        let store = store(&env).await;
        let (id, node) = (fixed::service_id(7), fixed::node_id(1));
        let target = fixed::network_id(2).to_string();
        let joins = NetworkAttachmentSpec { target, ..NetworkAttachmentSpec::default() };
        let spec = ServiceSpec::attachment(id, node, "c", joins);
        assert_eq!(spec.attached(), Some("c"));
        let (service, version) = Service::create(id, spec);
        let addr = Ipv4Addr::new(10, 2, 0, 5);
        let address = TaskAddress { network: fixed::network_id(2), addr: addr.into() };
        let task = fixed::placed(1, 7, 1, TaskState::Running);
        let task = Task { addresses: vec![address], ..task };
        let changes = vec![fixed::create(service), fixed::create(version), fixed::create(task)];
        store.propose(None, changes, WRITE_TIMEOUT).await.unwrap();
        let addresses = NetworkAttachments::new(env, store.clone());
        let is_going = || store.view().services.get(&id).is_none_or(|it| it.removing);
        addresses.detach(fixed::node_id(2), &[addr]).await;
        addresses.detach(node, &[Ipv4Addr::new(10, 2, 0, 6)]).await;
        assert!(!is_going());
        addresses.detach(node, &[addr]).await;
        assert!(is_going());
    }
}
