//! Chooses the devices of a node for a task: CDI devices and named generic resources.
//!
//! A task holds its devices from its assignment to a node until it has ended. No other record exists, so the devices in
//! use on a node are always those of its unfinished tasks.
//!
//! Nodes report each CDI name with its device nodes (`runtime/cdi`), so a device that is held under one name is not free
//! under another. The managers may forget a task on a lost node, so the node also waits until no running container has a
//! task's devices (`runtime/docker/devices`).

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

use swarm_domain::container::auxiliary::AuxiliaryRole;
use swarm_domain::container::device_request::{ALL_DEVICES, DeviceKind, DeviceSelection};
use swarm_domain::container::resources::{GenericResource, ResourceRequirements};
use swarm_domain::node::device::{AssignedDevice, Device, DeviceSource, HeldDevice};
use swarm_domain::service::TaskTemplate;
use swarm_domain::{Node, NodeId};

use crate::State;

/// The devices that each task of a spec needs, in the order in which they are chosen.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DeviceNeeds(Vec<ContainerDeviceNeed>);

/// One request of one container for devices.
#[derive(Clone, Debug, PartialEq)]
struct ContainerDeviceNeed {
    /// The name of the sidecar or init container; empty for the main container.
    container: String,
    /// Whether the container is an init container, which may use the devices of the task's other containers.
    is_init: bool,
    pool: DevicePool,
    selection: DeviceSelection,
}

/// The devices among which a request chooses.
#[derive(Clone, Debug, PartialEq)]
enum DevicePool {
    /// The request chooses among the CDI devices of a kind.
    Cdi(DeviceKind),
    /// The request chooses among the named generic resources of a kind.
    GenericResource(String),
}

/// A request for devices that a node cannot satisfy.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DeviceShortage<'a> {
    need: &'a ContainerDeviceNeed,
    /// The number of suitable devices that the request could have taken.
    available: usize,
}

impl DeviceNeeds {
    /// Collects the requests of all containers of a task.
    pub fn of(template: &TaskTemplate) -> Self {
        let mut needs = Vec::new();
        let mut add = |container: &str, role, resources: Option<&ResourceRequirements>| {
            let Some(reserved) = resources.and_then(|it| it.reservations.as_ref()) else { return };
            let cdi = reserved.devices.iter();
            let cdi = cdi.map(|it| (DevicePool::Cdi(it.kind.clone()), it.selection.clone()));
            let all = cdi.chain(reserved.generic.iter().map(generic_request));
            needs.extend(all.map(|(pool, selection)| ContainerDeviceNeed {
                container: container.to_owned(),
                is_init: role == Some(AuxiliaryRole::Init),
                pool,
                selection,
            }));
        };
        add("", None, template.resources.as_ref());
        for auxiliary in &template.companions {
            add(&auxiliary.name, Some(auxiliary.role), auxiliary.resources.as_ref());
        }
        // A request for any device must not take the one that another request names.
        needs.sort_by_key(|it| (it.is_init, matches!(it.selection, DeviceSelection::Count(_))));
        Self(needs)
    }

    /// Whether a task needs no devices.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Chooses the devices for one task on a node where other tasks hold the devices `held`.
    pub fn choose(
        &self,
        node: &Node,
        held: &[Device],
    ) -> Result<Vec<AssignedDevice>, DeviceShortage<'_>> {
        let mut chosen: Vec<AssignedDevice> = Vec::new();
        for need in &self.0 {
            for device in need.choose(node.devices(), held, &chosen)? {
                let container = need.container.clone();
                let assigned = AssignedDevice { container, device: device.clone() };
                if !chosen.contains(&assigned) {
                    chosen.push(assigned);
                }
            }
        }
        Ok(chosen)
    }

    /// Returns the number of additional tasks for which a node has free devices.
    pub fn capacity(&self, node: &Node, held: &[Device]) -> u64 {
        if self.is_empty() {
            return u64::MAX;
        }
        let (mut held, mut tasks) = (held.to_vec(), 0);
        while let Ok(chosen) = self.choose(node, &held) {
            if chosen.is_empty() {
                return u64::MAX;
            }
            held.extend(chosen.into_iter().map(|it| it.device));
            tasks += 1;
        }
        tasks
    }
}

fn generic_request(resource: &GenericResource) -> (DevicePool, DeviceSelection) {
    let (kind, selection) = match resource {
        GenericResource::Named { kind, value } => (kind, DeviceSelection::Name(value.clone())),
        GenericResource::Discrete { kind, value } => {
            (kind, DeviceSelection::Count(u32::try_from((*value).max(0)).unwrap_or(u32::MAX)))
        }
    };
    (DevicePool::GenericResource(kind.clone()), selection)
}

impl DevicePool {
    fn contains(&self, device: &Device) -> bool {
        match self {
            Self::Cdi(kind) => device.source == DeviceSource::Cdi && kind.includes(&device.kind),
            Self::GenericResource(kind) => {
                device.source == DeviceSource::GenericResource && device.kind == *kind
            }
        }
    }

    /// Groups the pool's devices by kind. Tools derive longer kinds from a vendor's own, so the shortest comes first.
    fn by_kind<'a>(&self, devices: &'a [Device]) -> Vec<Vec<&'a Device>> {
        let members = || devices.iter().filter(|it| self.contains(it));
        let kinds: BTreeSet<_> = members().map(|it| (it.kind.len(), &it.kind)).collect();
        kinds
            .into_iter()
            .map(|(_, kind)| members().filter(|it| it.kind == *kind).collect())
            .collect()
    }
}

impl ContainerDeviceNeed {
    /// Chooses devices of one kind, so that a container never gets a mixture of vendors for one request.
    fn choose<'d>(
        &self,
        devices: &'d [Device],
        held: &[Device],
        own: &[AssignedDevice],
    ) -> Result<Vec<&'d Device>, DeviceShortage<'_>> {
        let kinds = self.pool.by_kind(devices);
        // A node that lists no names for a generic resource only counts it, which `fit` checks.
        if kinds.is_empty() && matches!(self.pool, DevicePool::GenericResource(_)) {
            return Ok(Vec::new());
        }
        let is_free = |device: &Device| !held.iter().any(|it| it.conflicts_with(device));
        let mut available = 0;
        for of_kind in kinds {
            match &self.selection {
                DeviceSelection::Name(name) => {
                    let named = devices_named(&of_kind, name);
                    if !named.is_empty() && named.iter().all(|it| is_free(it)) {
                        return Ok(named);
                    }
                }
                DeviceSelection::Count(count) => {
                    let count = usize::try_from(*count).unwrap_or(usize::MAX);
                    let mut free = physical_devices(&of_kind);
                    free.retain(|it| is_free(it) && self.may_also_take(it, own));
                    free.sort_by_key(|device| !own.iter().any(|it| it.device.contains(device)));
                    if free.len() >= count {
                        free.truncate(count);
                        return Ok(free);
                    }
                    available = available.max(free.len());
                }
            }
        }
        Err(DeviceShortage { need: self, available })
    }

    /// Whether a device is available to this request, given the devices that the task's earlier requests have taken.
    fn may_also_take(&self, device: &Device, own: &[AssignedDevice]) -> bool {
        let mut rivals = own.iter().filter(|it| !self.is_init || it.container == self.container);
        !rivals.any(|it| it.device.conflicts_with(device))
    }
}

/// Returns the devices of one kind that a name means. `all` also works if the vendor's CDI spec does not define it.
fn devices_named<'a>(of_kind: &[&'a Device], name: &str) -> Vec<&'a Device> {
    match of_kind.iter().find(|it| it.name == name) {
        Some(device) => vec![*device],
        None if name == ALL_DEVICES => physical_devices(of_kind),
        None => Vec::new(),
    }
}

/// Returns one name for each piece of hardware among the devices of one kind, and none for groups such as `all`. Of
/// several names the longest is taken, because a UUID stays valid when the indexes change.
fn physical_devices<'a>(of_kind: &[&'a Device]) -> Vec<&'a Device> {
    let mut sorted = of_kind.to_vec();
    sorted.sort_by_key(|&it| {
        (it.is_all(), it.host_paths.len(), &it.host_paths, Reverse(it.name.len()), &it.name)
    });
    let mut distinct: Vec<&Device> = Vec::new();
    for device in sorted {
        if !distinct.iter().any(|it| it.conflicts_with(device)) {
            distinct.push(device);
        }
    }
    distinct
}

impl DeviceShortage<'_> {
    /// Whether the request is for a generic resource, and not for a CDI device.
    pub const fn is_of_generic_resource(&self) -> bool {
        matches!(self.need.pool, DevicePool::GenericResource(_))
    }

    /// Returns the number of suitable devices that the request could have taken.
    pub const fn available(&self) -> usize {
        self.available
    }
}

impl fmt::Display for DeviceShortage<'_> {
    /// Writes the request that the node cannot satisfy.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match &self.need.pool {
            DevicePool::Cdi(kind) => kind.as_str(),
            DevicePool::GenericResource(kind) => kind,
        };
        match &self.need.selection {
            DeviceSelection::Count(count) => write!(f, "{count} {kind}"),
            DeviceSelection::Name(name) => write!(f, "{kind}={name}"),
        }
    }
}

impl State {
    /// Returns the devices that the unfinished tasks on a node hold.
    pub fn held_devices(&self, node: NodeId) -> Vec<HeldDevice> {
        let mut held = Vec::new();
        for task in self.tasks_on(node).filter(|it| it.may_run()) {
            for assigned in &task.devices {
                let one =
                    HeldDevice { task_id: task.id.to_string(), device: assigned.device.clone() };
                if !held.contains(&one) {
                    held.push(one);
                }
            }
        }
        held
    }

    /// Returns the most CDI devices of a kind that one task of a template can hold on any of the present nodes. A name
    /// counts as the number of devices that it stands for, and as one if no node has it.
    pub(crate) fn most_devices_of_task(&self, template: &TaskTemplate, kind: &DeviceKind) -> u64 {
        let needs = DeviceNeeds::of(template);
        let (mut lasting, mut of_init) = (0_u64, std::collections::BTreeMap::new());
        for need in &needs.0 {
            if !matches!(&need.pool, DevicePool::Cdi(requested) if requested.overlaps(kind)) {
                continue;
            }
            let count = match &need.selection {
                DeviceSelection::Count(count) => u64::from(*count),
                DeviceSelection::Name(name) => self.most_devices_named(&need.pool, name),
            };
            let sum = if need.is_init {
                of_init.entry(&need.container).or_default()
            } else {
                &mut lasting
            };
            *sum = sum.saturating_add(count);
        }
        of_init.into_values().fold(lasting, u64::max)
    }

    fn most_devices_named(&self, pool: &DevicePool, name: &str) -> u64 {
        let kinds = self.nodes.values().flat_map(|node| pool.by_kind(node.devices()));
        let counts = kinds.map(|of_kind| {
            let (named, physical) = (devices_named(&of_kind, name), physical_devices(&of_kind));
            physical.iter().filter(|device| named.iter().any(|it| it.contains(device))).count()
        });
        u64::try_from(counts.fold(1, usize::max)).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests;
