//! Resource accounting for the scheduler: a task's resource requests, a node's free capacity, and how many tasks of a
//! service the cluster can run.

mod capacity;

use std::borrow::Cow;
use std::fmt;

pub use self::capacity::{CapacityEstimator, NodeCapacity, ServiceCapacity};
use swarm_domain::container::auxiliary::AuxiliaryRole;
use swarm_domain::container::resources::{
    GenericResource, Reservations, ResourceRequirements, Resources,
};
use swarm_domain::node::device::{AssignedDevice, Device};
use swarm_domain::service::Protocol;
use swarm_domain::{NetworkId, Node, ServiceSpec};

use super::devices::DeviceNeeds;

/// The maximum number of tasks on cluster networks per node. A Linux bridge has at most 1,023 ports, and a stopping task
/// still uses one.
pub const MAX_NETWORKED_TASKS: u32 = 1_000;

/// The maximum number of tasks per node. With more containers, an engine no longer responds in time.
pub const MAX_TASKS: u32 = 4_000;

/// The resources that a task reserves on its node for as long as it may run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResourceRequests {
    /// Reserved CPUs in billionths.
    pub nano_cpus: i64,
    /// Reserved memory in bytes.
    pub memory: i64,
    /// The number of units that a task reserves of each kind of generic resource, such as GPUs.
    pub generic: Vec<(String, i64)>,
    /// The host ports with fixed numbers that a task occupies on its node.
    pub ports: Vec<(Protocol, u16)>,
    /// The devices that a task needs; empty in a total of several tasks.
    pub devices: DeviceNeeds,
    /// The devices that are assigned to the tasks; empty in the requests of a spec.
    pub held_devices: Vec<Device>,
}

impl ResourceRequests {
    pub fn of<'a>(spec: &'a ServiceSpec) -> Self {
        let template = &spec.task_template;
        let reserved = |it: &'a Option<ResourceRequirements>| it.as_ref()?.reservations.as_ref();
        let of = |role| {
            let auxiliaries = template.companions.iter().filter(move |it| it.role == role);
            auxiliaries.filter_map(move |it| reserved(&it.resources))
        };
        let lasting: Vec<&Reservations> =
            reserved(&template.resources).into_iter().chain(of(AuxiliaryRole::Beside)).collect();
        // Init containers run one at a time, before the main container.
        let most = |one: fn(&Reservations) -> i64| {
            let sum = lasting.iter().map(|it| one(it).max(0)).fold(0, i64::saturating_add);
            of(AuxiliaryRole::Init).map(one).fold(sum, i64::max)
        };
        let generic: Vec<_> = lasting.iter().flat_map(|it| it.generic.iter().cloned()).collect();
        let ports = spec.host_ports().filter(|port| port.published_port != 0);
        Self {
            nano_cpus: most(|it| it.nano_cpus),
            memory: most(|it| it.memory_bytes),
            generic: units(&generic),
            ports: ports.map(|port| (port.protocol, port.published_port)).collect(),
            devices: DeviceNeeds::of(template),
            held_devices: Vec::new(),
        }
    }

    pub fn holding(&self, devices: &[AssignedDevice]) -> Cow<'_, Self> {
        if devices.is_empty() {
            return Cow::Borrowed(self);
        }
        let held_devices = devices.iter().map(|it| it.device.clone()).collect();
        Cow::Owned(Self { held_devices, ..self.clone() })
    }

    /// Adds another task's resource requests to this total.
    pub fn add(&mut self, other: &Self) {
        self.nano_cpus = self.nano_cpus.saturating_add(other.nano_cpus);
        self.memory = self.memory.saturating_add(other.memory);
        add_units(&mut self.generic, &other.generic);
        self.ports.extend_from_slice(&other.ports);
        self.held_devices.extend_from_slice(&other.held_devices);
    }

    /// Subtracts a task's resource requests, which were added before, from this total.
    pub fn remove(&mut self, other: &Self) {
        self.nano_cpus -= other.nano_cpus;
        self.memory -= other.memory;
        remove_units(&mut self.generic, &other.generic);
        self.generic.retain(|(_, count)| *count != 0);
        remove_each_once(&mut self.ports, &other.ports);
        remove_each_once(&mut self.held_devices, &other.held_devices);
    }
}

fn remove_units(sums: &mut [(String, i64)], less: &[(String, i64)]) {
    for (kind, count) in sums {
        let freed = less.iter().find(|(known, _)| known == kind);
        *count -= freed.map_or(0, |(_, count)| *count);
    }
}

fn remove_each_once<T: PartialEq>(all: &mut Vec<T>, less: &[T]) {
    for item in less {
        if let Some(at) = all.iter().position(|it| it == item) {
            all.swap_remove(at);
        }
    }
}

fn add_units(sums: &mut Vec<(String, i64)>, more: &[(String, i64)]) {
    for (kind, count) in more {
        match sums.iter_mut().find(|(known, _)| known == kind) {
            Some((_, sum)) => *sum = sum.saturating_add(*count),
            None => sums.push((kind.clone(), *count)),
        }
    }
}

/// Counts generic resources, such as GPUs, by kind. Each named resource counts as one unit.
fn units(generic: &[GenericResource]) -> Vec<(String, i64)> {
    let mut units: Vec<(String, i64)> = Vec::new();
    for it in generic {
        let (kind, count) = match it {
            GenericResource::Named { kind, .. } => (kind, 1),
            GenericResource::Discrete { kind, value } => (kind, (*value).max(0)),
        };
        match units.iter_mut().find(|(known, _)| known == kind) {
            Some((_, sum)) => *sum = sum.saturating_add(count),
            None => units.push((kind.clone(), count)),
        }
    }
    units
}

/// The resources that the tasks on a node have reserved.
#[derive(Clone, Debug, Default)]
pub struct NodeAllocation {
    /// The number of tasks whose desired state is running.
    pub tasks: u32,
    nano_cpus: i64,
    memory: i64,
    generic: Vec<(String, i64)>,
    ports: Vec<(Protocol, u16)>,
    devices: Vec<Device>,
}

impl NodeAllocation {
    pub fn devices(&self) -> &[Device] {
        &self.devices
    }

    /// Adds a task's resource requests to the node's reserved resources, without changing the node's task count.
    pub fn add(&mut self, needs: &ResourceRequests) {
        self.nano_cpus = self.nano_cpus.saturating_add(needs.nano_cpus);
        self.memory = self.memory.saturating_add(needs.memory);
        add_units(&mut self.generic, &needs.generic);
        self.ports.extend_from_slice(&needs.ports);
        self.devices.extend_from_slice(&needs.held_devices);
    }

    /// Returns the node's reserved resources as they would be after one task with the given resource requests has ended.
    #[must_use]
    pub fn without(&self, needs: &ResourceRequests) -> Self {
        let taken = self.freed(needs);
        Self { tasks: taken.tasks.saturating_sub(1), ..taken }
    }

    /// Returns the node's reserved resources minus the given requests, which belong to tasks that are no longer in its
    /// task count.
    #[must_use]
    pub fn freed(&self, needs: &ResourceRequests) -> Self {
        let mut taken = self.clone();
        taken.remove(needs);
        taken
    }

    /// Subtracts resource requests that were added before from the node's reserved resources, without changing the node's
    /// task count.
    pub fn remove(&mut self, needs: &ResourceRequests) {
        self.nano_cpus -= needs.nano_cpus;
        self.memory -= needs.memory;
        remove_units(&mut self.generic, &needs.generic);
        remove_each_once(&mut self.ports, &needs.ports);
        remove_each_once(&mut self.devices, &needs.held_devices);
    }

    /// The number of additional tasks for which the node has enough CPU, memory and generic resources.
    pub fn capacity_for(&self, node: &Node, needs: &ResourceRequests) -> u64 {
        if needs.nano_cpus == 0 && needs.memory == 0 && needs.generic.is_empty() {
            return u64::MAX;
        }
        let Some(description) = &node.description else { return 0 };
        let has = &description.resources;
        let fits = |need: i64, has: i64, taken: i64| match need {
            0 => u64::MAX,
            _ => u64::try_from(has.saturating_sub(taken) / need).unwrap_or_default(),
        };
        let cpus = fits(needs.nano_cpus, has.nano_cpus, self.nano_cpus);
        let memory = fits(needs.memory, has.memory_bytes, self.memory);
        if needs.generic.is_empty() {
            return cpus.min(memory);
        }
        let has = units(&has.generic);
        let generic = needs
            .generic
            .iter()
            .map(|(kind, need)| fits(*need, count(&has, kind), count(&self.generic, kind)));
        generic.fold(cpus.min(memory), u64::min)
    }

    /// The reserved share of the given CPU or memory capacity, whichever is larger, in percent.
    pub fn reserved_percent(&self, cpus: i64, memory: i64) -> u32 {
        let part = |taken: i64, has: i64| match taken {
            0 => 0,
            _ => u32::try_from(taken.saturating_mul(100) / has.max(1)).unwrap_or(100).min(100),
        };
        part(self.nano_cpus, cpus).max(part(self.memory, memory))
    }

    /// Passes each resource of which the node has too little for one more task to `report`.
    pub fn shortfalls(
        &self,
        node: &Node,
        needs: &ResourceRequests,
        report: &mut dyn FnMut(ResourceShortfall<'_>),
    ) {
        if self.capacity_for(node, needs) > 0 {
            return;
        }
        let none = Resources::default();
        let has = node.description.as_ref().map_or(&none, |it| &it.resources);
        let mut compare = |kind, need: i64, has: i64, taken: i64| {
            let free = has.saturating_sub(taken);
            if need > free.max(0) {
                report(ResourceShortfall { kind, need, free: free.max(0), has });
            }
        };
        compare(ResourceKind::Cpus, needs.nano_cpus, has.nano_cpus, self.nano_cpus);
        compare(ResourceKind::Memory, needs.memory, has.memory_bytes, self.memory);
        let generic = units(&has.generic);
        for (kind, need) in &needs.generic {
            let (has, taken) = (count(&generic, kind), count(&self.generic, kind));
            compare(ResourceKind::Generic(kind), *need, has, taken);
        }
    }

    /// The host ports that a task needs and another task uses.
    pub fn port_conflicts<'a>(
        &'a self,
        needs: &'a ResourceRequests,
    ) -> impl Iterator<Item = (Protocol, u16)> + 'a {
        needs.ports.iter().filter(|port| self.ports.contains(port)).copied()
    }

    /// Returns how many more tasks that join the given cluster networks the node can take before it reaches its task
    /// limits.
    pub fn remaining_tasks(&self, networks: &[NetworkId]) -> u32 {
        let most = if networks.is_empty() { MAX_TASKS } else { MAX_NETWORKED_TASKS };
        most.saturating_sub(self.tasks)
    }
}

/// The number of units of one kind of generic resource, such as GPUs.
fn count(of: &[(String, i64)], kind: &str) -> i64 {
    of.iter().find(|(known, _)| known == kind).map_or(0, |(_, count)| *count)
}

/// A resource of which a node has less left than a task needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResourceShortfall<'a> {
    /// The kind of resource, such as CPU or memory, of which the node has too little.
    pub kind: ResourceKind<'a>,
    need: i64,
    free: i64,
    has: i64,
}

/// A resource that tasks can reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceKind<'a> {
    /// Billionths of a CPU.
    Cpus,
    /// Bytes of memory.
    Memory,
    /// Units of a generic resource.
    Generic(&'a str),
}

impl fmt::Display for ResourceShortfall<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const MIB: i64 = 1 << 20;
        let (unit, name) = match self.kind {
            ResourceKind::Cpus => (1_000_000_000, "CPUs"),
            ResourceKind::Memory if self.need < 1 << 30 => (MIB, "MiB"),
            ResourceKind::Memory => (MIB << 10, "GiB"),
            ResourceKind::Generic(kind) => (1, kind),
        };
        // The request is rounded up and the capacity down, so that the numbers never look equal.
        let need = tenths(self.need.saturating_mul(10).saturating_add(unit - 1) / unit);
        let free = tenths(self.free.saturating_mul(10) / unit);
        let has = tenths(self.has.saturating_mul(10) / unit);
        write!(f, "needs {need} {name}, {free} of {has} are free")
    }
}

fn tenths(number: i64) -> String {
    match (number / 10, number % 10) {
        (whole, 0) => whole.to_string(),
        (whole, rest) => format!("{whole}.{rest}"),
    }
}
