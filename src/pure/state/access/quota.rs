//! Resource quotas of stacks: the CPUs, memory, tasks and devices that a stack's services can take at most, against the
//! limits that an admin has set.
//!
//! A service counts with the most tasks that its settings permit, so that autoscaling, canaries and cron jobs never exceed
//! a quota later.
//!
//! If an update lowers a reservation, the former one counts until all tasks have been replaced. Sidecars count too. A stack
//! above its quota can still make changes that need no more resources. Changes that arrive at several managers at once can
//! exceed a quota by at most one change per manager.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::access::stack_of;
use swarm_domain::cluster::stack_limits::StackLimits;
use swarm_domain::container::device_request::DeviceKind;
use swarm_domain::{Service, ServiceSpec, TaskState};

use crate::canary::ReplicaCountSource;
use crate::scheduling::fit::ResourceRequests;
use crate::{Change, Object, State};

/// The maximum amount of resources that some services can use, for comparison with their stack's quota.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct QuotaUsage {
    nano_cpus: u64,
    memory_bytes: u64,
    tasks: u64,
    devices: BTreeMap<DeviceKind, u64>,
}

impl QuotaUsage {
    fn plus(mut self, other: Self) -> Self {
        for (kind, count) in other.devices {
            let sum = self.devices.entry(kind).or_default();
            *sum = sum.saturating_add(count);
        }
        Self {
            devices: self.devices,
            nano_cpus: self.nano_cpus.saturating_add(other.nano_cpus),
            memory_bytes: self.memory_bytes.saturating_add(other.memory_bytes),
            tasks: self.tasks.saturating_add(other.tasks),
        }
    }
}

impl State {
    pub fn changes_stack_with_quota(&self, changes: &[Change]) -> bool {
        self.changed_services(changes).any(|(_, spec)| self.quota_of(spec).is_some())
    }

    /// Checks that the changes keep every stack within its quota. A stack that already exceeds its quota may make changes
    /// that take no more of that resource.
    pub fn check_quotas(&self, changes: &[Change]) -> Result<(), String> {
        let changed: Vec<_> = self.changed_services(changes).collect();
        let ids: BTreeSet<_> = changed.iter().map(|(service, _)| service.id).collect();
        for (service, spec) in &changed {
            let Some(limits) = self.quota_of(spec) else { continue };
            let stored = || {
                let services = self.services.values();
                services.filter_map(|it| Some((&**it, &**self.current_spec(it)?)))
            };
            let before = self.stack_usage(limits, stored());
            let unchanged = stored().filter(|(it, _)| !ids.contains(&it.id));
            let after = self.stack_usage(limits, unchanged.chain(changed.iter().copied()));
            check_limits(limits, &service.name, &before, &after)?;
            check_device_limits(limits, &service.name, &before, &after)?;
        }
        Ok(())
    }

    /// Returns a service spec without the device requests that an admin has permitted for its stack.
    pub(crate) fn without_granted_devices<'a>(
        &self,
        spec: &'a ServiceSpec,
    ) -> Cow<'a, ServiceSpec> {
        let cluster = self.cluster.as_ref();
        cluster.map_or(Cow::Borrowed(spec), |it| it.spec.without_granted_devices(spec))
    }

    fn quota_of(&self, spec: &ServiceSpec) -> Option<&StackLimits> {
        let limits = self.cluster.as_ref()?.spec.limits_of_stack(stack_of(&spec.labels));
        limits.filter(|it| it.has_quota())
    }

    /// The services that the changes write, each with the spec that is current afterwards.
    pub(crate) fn changed_services<'a>(
        &'a self,
        changes: &'a [Change],
    ) -> impl Iterator<Item = (&'a Service, &'a ServiceSpec)> {
        let objects = || {
            changes.iter().filter_map(|change| match change {
                Change::Put { object, .. } => Some(object),
                _ => None,
            })
        };
        objects().filter_map(move |object| {
            let Object::Service(service) = object else { return None };
            let new = objects().find_map(|object| match object {
                Object::SpecVersion(it) => {
                    (it.service == service.id && it.number == service.current).then_some(&it.spec)
                }
                _ => None,
            });
            Some((&**service, &**new.or_else(|| self.current_spec(service))?))
        })
    }

    fn stack_usage<'a>(
        &self,
        limits: &StackLimits,
        services: impl Iterator<Item = (&'a Service, &'a ServiceSpec)>,
    ) -> QuotaUsage {
        let services: Vec<_> = services
            .filter(|(service, spec)| !service.removing && stack_of(&spec.labels) == limits.name)
            .collect();
        let usage = services.iter().map(|&(service, spec)| {
            let named = |name: String| services.iter().copied().find(|(it, _)| it.name == name);
            let source =
                ReplicaCountSource::of(service, spec, spec.managed_canary_of().and_then(named));
            self.service_usage(limits, service, spec, self.most_tasks(spec, &source))
        });
        usage.fold(QuotaUsage::default(), QuotaUsage::plus)
    }

    /// Computes how much of its stack's resource quota a service uses. If an update lowers the service's resource
    /// reservation, the higher reservation counts until no task runs with it, since an update can pause halfway.
    fn service_usage(
        &self,
        limits: &StackLimits,
        service: &Service,
        spec: &ServiceSpec,
        tasks: u64,
    ) -> QuotaUsage {
        let is_live =
            |state: TaskState, desired| !state.is_terminal() && desired <= TaskState::Running;
        let live = self.tasks_of(service.id).filter(|it| is_live(it.status.state, it.desired));
        let versions: BTreeSet<_> = live.map(|task| task.spec).collect();
        let running = versions.into_iter().filter_map(|number| self.spec(service.id, number));
        let specs: Vec<_> = running.map(|it| &*it.spec).chain([spec]).collect();
        let requests: Vec<_> = specs.iter().copied().map(ResourceRequests::of).collect();
        let devices = limits.devices.keys().map(|kind| {
            let counts = specs.iter().map(|it| self.most_devices_of_task(&it.task_template, kind));
            (kind.clone(), counts.max().unwrap_or_default().saturating_mul(tasks))
        });
        let total = |one: fn(&ResourceRequests) -> i64| {
            let largest = requests.iter().map(one).max().unwrap_or_default();
            u64::try_from(largest).unwrap_or_default().saturating_mul(tasks)
        };
        QuotaUsage {
            nano_cpus: total(|it| it.nano_cpus),
            memory_bytes: total(|it| it.memory),
            tasks,
            devices: devices.collect(),
        }
    }

    pub(crate) fn most_tasks(&self, spec: &ServiceSpec, source: &ReplicaCountSource) -> u64 {
        if spec.mode.is_per_node() {
            return self.nodes.len() as u64;
        }
        let fixed = spec.replicas().or_else(|| spec.mode.extent().map(|it| it.at_once));
        let scaled = match source {
            ReplicaCountSource::Spec => None,
            ReplicaCountSource::Primary(replicas) => Some(*replicas),
            ReplicaCountSource::Autoscaling(policy) => Some(*policy.replica_range().end()),
        };
        scaled.max(fixed).unwrap_or_default()
    }
}

fn check_limits(
    limits: &StackLimits,
    service: &str,
    before: &QuotaUsage,
    after: &QuotaUsage,
) -> Result<(), String> {
    let cpus: fn(u64) -> String = |nano| format!("{} CPUs", nano as f64 / 1e9);
    let memory: fn(u64) -> String = |bytes| format!("{} MiB of memory", bytes.div_ceil(1 << 20));
    let tasks: fn(u64) -> String = |count| format!("{count} tasks");
    let cores: fn(u64) -> String = |nano| (nano as f64 / 1e9).to_string();
    let size: fn(u64) -> String = |bytes| format!("{}M", bytes.div_ceil(1 << 20));
    let count: fn(u64) -> String = |count| count.to_string();
    for (flag, limit, before, after, text, value) in [
        ("cpus", limits.nano_cpus, before.nano_cpus, after.nano_cpus, cpus, cores),
        ("memory", limits.memory_bytes, before.memory_bytes, after.memory_bytes, memory, size),
        ("tasks", limits.tasks, before.tasks, after.tasks, tasks, count),
    ] {
        let Some(limit) = limit.filter(|limit| after > *limit && after > before) else { continue };
        let flags = format!("--{flag} {}", value(after));
        let (stack, after, limit) = (&limits.name, text(after), text(limit));
        return Err(format!(
            "with service {service}, stack {stack} would take up to {after}, which exceeds its \
             quota of {limit}: lower the replicas, reservations or autoscaling maximum, or ask an \
             admin to run `swarm stack limit {stack} {flags}`"
        ));
    }
    Ok(())
}

fn check_device_limits(
    limits: &StackLimits,
    service: &str,
    before: &QuotaUsage,
    after: &QuotaUsage,
) -> Result<(), String> {
    for (kind, limit) in &limits.devices {
        let [before, after] =
            [before, after].map(|it| it.devices.get(kind).copied().unwrap_or_default());
        if after > *limit && after > before {
            let stack = &limits.name;
            return Err(format!(
                "with service {service}, stack {stack} would take up to {after} devices of the kind {kind}, which \
                 exceeds its quota of {limit}: lower the replicas or the number of devices, or ask an admin to run \
                 `swarm stack limit {stack} --device {kind}={after}`"
            ));
        }
    }
    Ok(())
}
