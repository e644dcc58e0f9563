//! Creates and removes cluster networks.

pub mod attachments;
pub(crate) mod encryption;
pub mod name_warnings;
pub mod request;
pub mod rules;

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::{Network, NetworkId, Service};
use swarm_env::ExponentialBackoff;
use swarm_state::{Change, IpAddressOwner, Object, ObjectKey, Precondition, State};

use self::request::{CreateNetworkRequest, VNI};
use super::cluster::imported_ids;
use super::error::{Error, ErrorKind, GrpcStatusCode};
use super::services::{self, REMOVAL_TIMEOUT};
use super::{App, ChangeOrigin, RequestStateSnapshot};

/// The delay before a network is allocated again. Concurrent requests find the same free subnet, and only one of them gets it.
const ALLOCATION_BACK_OFF: ExponentialBackoff =
    ExponentialBackoff::new(Duration::from_millis(10), Duration::from_secs(1));
/// How long the removal of a network waits for a node to report that a standalone container has just stopped.
const CONTAINER_STOP_REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// Creates a cluster network. A retried request with the same idempotency key returns the network that the first attempt
/// created.
pub async fn create(
    app: &App,
    by: &ChangeOrigin,
    request: CreateNetworkRequest,
) -> Result<NetworkId, Error> {
    let store = app.store()?;
    let id = NetworkId::from_bytes(app.generate_id("network", by, &store));
    let id = imported_ids::chosen_or(app, by, ObjectKey::Network, id).await?;
    let name = request.name.clone();
    let draft = request.draft(id)?;
    // The identifier may be in use on the hosts. A stored network does not tell whether it was chosen or allocated.
    if draft.has_chosen_vni() && !by.caller.is_admin() {
        let text =
            format!("Options: only an admin may set {VNI}: omit it to get a free identifier");
        return Err(Error::forbidden(text));
    }
    // The addresses of a network that was just removed become free a moment later, so creating it
    // again at once must wait.
    let mut views = store.watch();
    let free = views.wait_for(|view| !draft.overlaps_network_in_removal(view));
    drop(app.env.clock.timeout(REMOVAL_TIMEOUT, free).await);
    let mut back_off = ALLOCATION_BACK_OFF;
    loop {
        let read = app.read_to_change().await?;
        if read.view.networks.get(&id).is_some() {
            return Ok(id);
        }
        if read.view.networks_named(&name).is_some() {
            return Err(Error::conflict(format!("network with name {name} already exists")));
        }
        let network = Arc::new(draft.allocate(&read.view)?);
        let object = Object::Network(Arc::clone(&network));
        let change = Change::Put { object, expect: Precondition::Absent };
        let Err(error) = app.propose(&read.store, by, vec![change]).await else { return Ok(id) };
        // The attempts need no limit: each one that is repeated has lost to another request, which is then done.
        let is_rejected = error.kind == ErrorKind::Control(GrpcStatusCode::FailedPrecondition);
        if !is_rejected || !draft.is_allocation_taken(&network, &app.read_to_change().await?.view) {
            return Err(error);
        }
        back_off.wait(&app.env).await;
    }
}

/// Removes the unused networks that `matches` selects, and returns their names.
pub async fn prune(
    app: &App,
    by: &ChangeOrigin,
    matches: impl Fn(&Network) -> bool + Send,
) -> Result<Vec<String>, Error> {
    let read = app.read_to_change().await?;
    let default = read.view.cluster.as_ref().map(|cluster| cluster.default_network);
    let mut pruned = Vec::new();
    for network in read.view.networks.values() {
        if Some(network.id) == default || network.removing || !matches(network) {
            continue;
        }
        // The store refuses to remove a network that is in use.
        if app.propose(&read.store, by, vec![removal(network)]).await.is_ok() {
            pruned.push(network.name.clone());
        }
    }
    Ok(pruned)
}

/// Returns the change that marks a network as being removed. The network disappears for users at once, and its tasks stop
/// in the background.
fn removal(network: &Network) -> Change {
    let gone = Network { removing: true, ..network.clone() };
    let expect = Precondition::SpecAt(network.meta.spec_revision);
    Change::Put { object: Object::Network(Arc::new(gone)), expect }
}

/// Removes a cluster network, even if stopped containers refer to it. `text` is the name or ID that the user gave, and is used
/// in error messages.
pub async fn remove(
    app: &App,
    by: &ChangeOrigin,
    network: &Network,
    text: &str,
) -> Result<(), Error> {
    let mut views = app.store()?.watch();
    let is_free = views.wait_for(|view| attachments(view, network).all(|(_, runs)| !runs));
    drop(app.env.clock.timeout(CONTAINER_STOP_REPORT_TIMEOUT, is_free).await);
    let remove = |read: &RequestStateSnapshot| {
        let default = read.view.cluster.as_ref().map(|cluster| cluster.default_network);
        if default == Some(network.id) {
            let text = format!(
                "network {} ({}) is a swarm predefined network and cannot be removed",
                network.id, network.name
            );
            return Err(Error::control(GrpcStatusCode::FailedPrecondition, text));
        }
        let found = read.view.networks.get(&network.id).filter(|it| !it.removing);
        let found = found.ok_or_else(|| Error::not_found("network", text))?;
        let mut changes = Vec::new();
        for (service, runs) in attachments(&read.view, network) {
            if runs {
                return Err(attached_error(&read.view, network, service));
            }
            changes.push(services::removal(service));
        }
        changes.push(removal(found));
        Ok(changes)
    };
    app.change(by, remove).await
}

/// Returns the services that stand for the standalone containers of a network, each with whether its container may run.
fn attachments<'a>(
    state: &'a State,
    network: &Network,
) -> impl Iterator<Item = (&'a Service, bool)> + use<'a> {
    let tasks = state.addresses_taken(network.id).filter_map(|(_, owner)| match owner {
        IpAddressOwner::Task(id) => state.task(id),
        IpAddressOwner::Gateway(_) | IpAddressOwner::Service(_) => None,
    });
    tasks.filter_map(|task| {
        let service = state.service(task.service).filter(|it| !it.removing)?;
        let runs = task.is_live() && !task.status.condition().is_not_ready();
        state.current_spec(service)?.is_attachment().then_some((&**service, runs))
    })
}

fn attached_error(state: &State, network: &Network, attachment: &Service) -> Error {
    let node = state.current_spec(attachment).and_then(|it| state.node(it.attached_on()?));
    let (name, host) = (&network.name, node.map(|it| it.title()).unwrap_or_default());
    let text = format!(
        "network {name} has active endpoints: stop the containers that \
         `docker -H unix:///run/swarm/swarm.sock ps --filter network={name}` lists on {host}"
    );
    Error::control(GrpcStatusCode::FailedPrecondition, text)
}
