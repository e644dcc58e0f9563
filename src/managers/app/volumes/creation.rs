//! Creates volumes on nodes, for `swarm volume create`.
//!
//! A volume whose data is stored outside the nodes, such as an NFS share, is created on all of them, because an engine
//! that lacks it would give a task an empty local volume. Any other volume is created on one node. If the user names that
//! node, a volume claim makes the services that mount the volume run there.
//!
//! Otherwise it is created on the manager that gets the request, and binds no service while it is empty. Options that expose a
//! host path must be allowed by the policy, like a bind mount. `docker volume create` needs an admin, and reaches one engine.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use swarm_domain::admission::{MountAccess, volume_path};
use swarm_domain::collections::DynSort as _;
use swarm_domain::labels::{LabelFamily, LabelTarget, deployer_may_set};
use swarm_domain::node::Reachability;
use swarm_domain::volume::data_set::{VolumeDataOrigin, VolumeDataSetId};
use swarm_domain::volume::{is_anonymous_name, is_valid_name, options_digest};
use swarm_domain::{ClaimId, Labels, NodeId, VolumeClaim};
use swarm_state::{Change, Object, Precondition, State, View, VolumeOperation};

use super::backups::check_host_path;
use super::space::{disk_usage, wait_until};
use crate::cluster_volumes::refuse_local_operation;
use crate::{App, Caller, ChangeOrigin, Error, lookup};

/// The maximum number of engines that create a volume concurrently.
const MAX_CONCURRENT_REQUESTS: usize = 32;
/// How long a request waits for the nodes to report a new volume, so that the next command finds it.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

pub trait NodeVolumeCreator: Send + Sync + Debug {
    /// Creates a volume unless the engine has one of this name, and returns the settings of the engine's volume.
    fn create<'a>(
        &'a self,
        node: NodeId,
        name: &'a str,
        settings: &'a VolumeSettings,
    ) -> BoxFuture<'a, Result<VolumeSettings, Error>>;
}

/// The settings that an engine stores with a volume and never changes.
#[derive(Clone, Debug, Default)]
pub struct VolumeSettings {
    /// The volume driver; empty for `local`.
    pub driver: String,
    pub options: Labels,
    pub labels: Labels,
}

impl VolumeSettings {
    fn has_local_driver(&self) -> bool {
        matches!(self.driver.as_str(), "" | "local")
    }

    /// Whether the volume settings have the default driver and no options. A creation request with such settings accepts
    /// an existing volume of the same name, whatever its driver and options.
    fn is_default(&self) -> bool {
        self.has_local_driver() && self.options.is_empty()
    }

    /// Whether the volume's data is stored outside the engine's directory: on a share, a device, or by a plugin.
    fn is_external(&self) -> bool {
        !self.has_local_driver() || self.options.get("device").is_some_and(|it| !it.is_empty())
    }
}

#[derive(Clone, Debug)]
pub struct CreateVolumeRequest {
    pub name: String,
    /// The name or ID of the node that the user has chosen for the volume.
    pub node: Option<String>,
    /// The driver, options and labels of the volume.
    pub settings: VolumeSettings,
}

#[derive(Debug)]
pub struct CreatedVolume {
    /// The names of the nodes that have the volume now.
    pub nodes: Vec<String>,
    pub warnings: Vec<String>,
}

/// The plan for creating a volume: the nodes that must create it, and the nodes that are recorded as holding its data.
#[derive(Debug, Default, PartialEq, Eq)]
struct VolumeCreationPlan {
    /// The nodes whose engines are asked to create the volume.
    targets: Vec<NodeId>,
    /// The nodes that the cluster already records as holding this volume's data (in a volume claim). The volume is not
    /// created on them, because an empty volume must never replace data that has disappeared.
    claimed: Vec<NodeId>,
    /// The node to be recorded as holding the new volume (in a volume claim), so that services that mount the volume are
    /// scheduled there.
    reserved: Option<NodeId>,
}

/// Creates a volume. Repeating the request changes nothing.
pub async fn create(
    app: &App,
    by: &ChangeOrigin,
    request: &CreateVolumeRequest,
) -> Result<CreatedVolume, Error> {
    let (view, name) = (app.read_to_change().await?.view, &request.name);
    check_request(&by.caller, &view, request)?;
    refuse_local_operation(&view, name)?;
    let own = app.control.state().node.ok_or_else(Error::no_dispatcher)?;
    let plan = plan(&view, request, own)?;
    let mut warnings = create_on_nodes(app, &view, request, &plan.targets).await?;
    if let Some(node) = plan.reserved {
        reserve(app, by, node, name).await?;
    }
    if app.tunnels().is_ok() && !is_anonymous_name(name) {
        // Measuring a volume makes its node report its volumes at once.
        let mut new = plan.targets.clone();
        new.retain(|node| view.data().reported(*node, name).is_none());
        disk_usage(app, &view, &new, name).await;
        let is_reported =
            |it: &View| new.iter().all(|node| it.data().reported(*node, name).is_some());
        wait_until(app, REPORT_TIMEOUT, is_reported).await?;
    }
    warnings.extend(placement_warning(&view, request, &plan));
    let nodes = plan.claimed.iter().chain(&plan.targets).map(|node| node_name(&view, *node));
    let mut nodes: Vec<_> = nodes.collect();
    nodes.dyn_sort();
    Ok(CreatedVolume { nodes, warnings })
}

/// Checks the caller's permission, the volume's name and labels, and the cluster's policy for host paths.
fn check_request(caller: &Caller, view: &View, request: &CreateVolumeRequest) -> Result<(), Error> {
    let CreateVolumeRequest { name, settings, .. } = request;
    if !is_valid_name(name) {
        return Err(Error::invalid(format!(
            "invalid volume name {name:?}: use letters, digits, dots, hyphens and underscores, and \
             begin with a letter or digit"
        )));
    }
    caller.authorize_volume(view, VolumeOperation::Create, name)?;
    if let Some(key) = settings.labels.keys().find(|key| LabelFamily::of(key).is_some()) {
        return Err(Error::invalid(format!(
            "--label {key}: the swarm reads this label from the service that mounts volume {name}: \
             set it in the stack file, or with `--mount source={name},target=PATH,volume-label={key}=VALUE`"
        )));
    }
    let mut keys = settings.labels.keys();
    let is_plain =
        settings.is_default() && keys.all(|key| deployer_may_set(key, LabelTarget::Volume));
    if !is_plain && !caller.is_admin() {
        return Err(Error::forbidden(format!(
            "only an admin may create volume {name} with a driver, driver options or reserved \
             labels, because its files may be those of a host: omit them, or ask an admin"
        )));
    }
    let option = |key: &str| settings.options.get(key).map(String::as_str);
    match volume_path(&settings.driver, option).filter(|_| !settings.options.is_empty()) {
        Some(path) => check_host_path(view, path, MountAccess::Write),
        None => Ok(()),
    }
}

/// Decides on which nodes a volume is created. `own` is the manager that handles the request.
fn plan(
    state: &State,
    request: &CreateVolumeRequest,
    own: NodeId,
) -> Result<VolumeCreationPlan, Error> {
    let (data, name) = (state.data(), &request.name);
    let chosen = request.node.as_deref().map(|it| lookup::node(state, it).map(|node| node.id));
    let chosen = chosen.transpose()?;
    check_options(state, request)?;
    let claimed = claimed_nodes(state, name, chosen)?;
    let all = || state.nodes.values().map(|node| node.id);
    let holders: Vec<_> = all().filter(|node| data.reported(*node, name).is_some()).collect();
    let mut plan = VolumeCreationPlan::default();
    match chosen {
        Some(_) if !claimed.is_empty() => {}
        Some(node) if request.settings.is_external() => plan.targets.push(node),
        Some(node) => {
            let has_data = |it: &&NodeId| data.reported(**it, name).is_some_and(|it| !it.empty);
            let claim = data.claims.on_volume(name).find(|it| !it.detached);
            let holder = holders.iter().find(has_data).map(|it| node_name(state, *it));
            let elsewhere = claim
                .map(|it| {
                    state
                        .node(it.node)
                        .map_or_else(|| it.host.clone(), |it| state.node_reference(it))
                })
                .or(holder);
            if let Some(other) = elsewhere.as_ref().filter(|_| !holders.contains(&node)) {
                let host = node_name(state, node);
                return Err(Error::conflict(format!(
                    "volume {name} already exists on {other}: choose another name, or run `swarm \
                     volume move {other}/{name} {host}`"
                )));
            }
            let is_new = elsewhere.is_none() && data.claims.on_volume(name).next().is_none();
            let can_reserve = !is_anonymous_name(name);
            plan.reserved = (is_new && can_reserve).then_some(node);
            plan.targets.push(node);
        }
        None if request.settings.is_external() => {
            plan.targets.extend(all().filter(|node| !claimed.contains(node)));
        }
        None if !claimed.is_empty() => {}
        None if holders.is_empty() => plan.targets.push(own),
        None => plan.targets = holders,
    }
    Ok(VolumeCreationPlan { claimed, ..plan })
}

/// Returns the nodes that the cluster records as holding a volume's data (in volume claims). If the user has chosen a
/// node, only that node is considered. Fails if the recorded data no longer exists.
fn claimed_nodes(state: &State, name: &str, chosen: Option<NodeId>) -> Result<Vec<NodeId>, Error> {
    let data = state.data();
    let claims = data.claims.on_volume(name).filter(|it| !it.detached);
    let mut nodes: Vec<_> = claims.map(|it| it.node).collect();
    nodes.retain(|node| chosen.is_none_or(|chosen| chosen == *node));
    nodes.dedup();
    let mut copies = nodes.iter().filter_map(|node| data.claimed_copy(*node, name));
    match copies.find(|copy| data.is_missing(copy) || state.node(copy.node()).is_none()) {
        Some(copy) => Err(Error::conflict(format!(
            "the data of volume {0} is missing: restore it with `swarm volume restore NODE/{name} --from BACKUP`, \
             or give it up with `swarm volume detach {0}`",
            data.title(&copy)
        ))),
        None => Ok(nodes),
    }
}

/// Rejects a driver or options that differ from those of an existing volume of the same name on any node.
fn check_options(state: &State, request: &CreateVolumeRequest) -> Result<(), Error> {
    let CreateVolumeRequest { name, settings, .. } = request;
    let wanted = options_digest(&settings.driver, &settings.options);
    let differs = |node: &NodeId| {
        let reported = state.data().reported(*node, name);
        reported.is_some_and(|it| !it.options.is_empty() && it.options != wanted)
    };
    let nodes = state.nodes.values().map(|node| node.id).filter(differs);
    let hosts: Vec<_> = nodes.map(|node| node_name(state, node)).collect();
    if hosts.is_empty() || settings.is_default() {
        Ok(())
    } else {
        Err(other_options(name, &hosts))
    }
}

fn other_options(name: &str, hosts: &[String]) -> Error {
    let copies: Vec<_> = hosts.iter().map(|host| format!("{host}/{name}")).collect();
    Error::conflict(format!(
        "volume {name} exists on {} with another driver or other options, which cannot be \
         changed: choose another name, or first run `swarm volume rm {}`",
        hosts.join(", "),
        copies.join(" ")
    ))
}

/// Asks the engines of the nodes to create the volume, and returns warnings. A node that fails does not keep the others
/// from getting the volume.
async fn create_on_nodes(
    app: &App,
    view: &View,
    request: &CreateVolumeRequest,
    nodes: &[NodeId],
) -> Result<Vec<String>, Error> {
    let requests: Vec<_> = nodes.iter().map(|it| create_on_node(app, view, request, *it)).collect();
    let results = futures::stream::iter(requests).buffered(MAX_CONCURRENT_REQUESTS);
    let (mut warnings, mut errors) = (Vec::new(), Vec::new());
    for result in results.collect::<Vec<_>>().await {
        match result {
            Ok(warning) => warnings.extend(warning),
            Err(error) => errors.push(error),
        }
    }
    let Some(first) = errors.first() else { return Ok(warnings) };
    let mut messages: Vec<_> = errors.iter().map(|error| error.message.as_str()).collect();
    if errors.len() < nodes.len() {
        messages.push("the volume exists on the other nodes; it is safe to run the command again");
    }
    Err(Error::new(first.kind, messages.join("; ")))
}

/// Asks one engine to create the volume. Returns a warning if the engine already has the volume with other labels.
async fn create_on_node(
    app: &App,
    view: &View,
    request: &CreateVolumeRequest,
    node: NodeId,
) -> Result<Option<String>, Error> {
    let (CreateVolumeRequest { name, settings, .. }, host) = (request, node_name(view, node));
    let created = match view.node(node).map(|it| it.status.reachability) {
        Some(Reachability::Unreachable) | None => Err(Error::unavailable("the node is down")),
        Some(_) => app.volumes.create(node, name, settings).await,
    };
    let actual = created.map_err(|error| {
        Error::new(error.kind, format!("cannot create volume {name} on {host}: {}", error.message))
    })?;
    // A node's report of its volumes may be a minute old.
    if !settings.is_default() && actual.options != settings.options {
        return Err(other_options(name, &[host]));
    }
    let lacks_label = settings.labels.iter().any(|(key, it)| actual.labels.get(key) != Some(it));
    Ok(lacks_label.then(|| unchanged_labels(name, &host)))
}

fn unchanged_labels(name: &str, host: &str) -> String {
    format!("volume {name} already exists on {host} and keeps the labels that it was created with")
}

/// Stores a volume claim (the record of which node holds a volume's data) for a new volume, so that services that mount
/// the volume are scheduled on its node.
async fn reserve(app: &App, by: &ChangeOrigin, node: NodeId, name: &str) -> Result<(), Error> {
    let id = ClaimId::from_bytes(app.env.entropy.id());
    let data_set = VolumeDataSetId::new(VolumeDataOrigin::Empty, app.env.entropy.id());
    // Only admins may change volume claims; the caller's permission for this volume has been checked.
    let by = ChangeOrigin { caller: Caller::Root, ..by.clone() };
    app.change(&by, |read| {
        let view = &read.view;
        if let Some(claim) = view.data().claims.on_volume(name).find(|it| it.node != node) {
            let text =
                format!("volume {name} was meanwhile created on {}: use that one", claim.host);
            return Err(Error::conflict(text));
        }
        let Some(node) = view.node(node).filter(|_| view.claims_on(node, name).next().is_none())
        else {
            return Ok(Vec::new());
        };
        let claim =
            VolumeClaim { since: view.clock, ..VolumeClaim::reservation(id, name, node, data_set) };
        let object = Object::Claim(Arc::new(claim));
        Ok(vec![Change::Put { expect: Precondition::Absent, object }])
    })
    .await
}

/// Returns a warning if a service that mounts the new volume might start on another node with a different, empty volume,
/// or if the requested labels are not applied because the volume already exists.
fn placement_warning(
    state: &State,
    request: &CreateVolumeRequest,
    plan: &VolumeCreationPlan,
) -> Option<String> {
    let CreateVolumeRequest { name, node, settings } = request;
    if let Some(claimed) = plan.claimed.first() {
        let has_labels = !settings.labels.is_empty();
        return has_labels.then(|| unchanged_labels(name, &node_name(state, *claimed)));
    }
    if settings.is_external() {
        return Some(format!(
            "a node without volume {name}, such as one that joins later, gives tasks an empty local \
             volume instead: repeat this command then, or put the driver options into the service's mount"
        ));
    }
    let is_new = plan.targets.iter().all(|it| state.data().reported(*it, name).is_none());
    (is_new && !is_anonymous_name(name) && node.is_none() && state.nodes.len() > 1).then(|| {
        format!(
            "while volume {name} is empty, a service that mounts it may start on another node, with \
             a new volume; to choose the node, run `swarm volume create NODE/{name}`"
        )
    })
}

fn node_name(state: &State, node: NodeId) -> String {
    state.node(node).map_or_else(|| node.to_string(), |it| state.node_reference(it))
}
