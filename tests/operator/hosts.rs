//! Simulated hosts: their volumes, and agents that run containers which write to these all the time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swarm_domain::backup::name::BackupName;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::task::{ContainerStatus, Slot};
use swarm_domain::volume::copy::NonCurrentCopyMarker;
use swarm_domain::volume::lease::FencingMode;
use swarm_domain::volume::lineage::VolumeLineage;
use swarm_domain::volume::{ReportedVolume, options_digest, volume_name};
use swarm_domain::{Labels, NodeId, ServiceSpec, Task, TaskId, TaskState, TaskStatus, Timestamp};
use swarm_state::fixtures::node_id;
use swarm_state::{Change, View};

use super::blob_stores::SimulatedBlobStore;
use super::csi_plugin::SimulatedCsi;
use super::handovers::HostFaults;
use super::leases::HostLeases;
use super::oracle::{Content, HistoryId, Oracle, Standing, VolumeUse};

pub(super) const HOSTS: usize = 3;
/// How long a container continues to write after it receives the stop signal.
const STOP_TIME: Duration = Duration::from_millis(200);
const JOB_TIME: Duration = Duration::from_secs(3);
/// How long a one-off task runs: through the next two commands.
const ONE_OFF_TIME: Duration = Duration::from_secs(30);

pub(super) fn host_name(host: usize) -> String {
    format!("n{}", host + 1)
}

pub(super) fn host_id(host: usize) -> NodeId {
    node_id(u8::try_from(host + 1).unwrap())
}

/// All hosts, and what the oracle knows of them.
#[derive(Debug, Default)]
pub(super) struct World {
    pub(super) hosts: [Host; HOSTS],
    pub(super) oracle: Oracle,
    pub(super) csi: SimulatedCsi,
    /// The directory of backups that all hosts have mounted.
    pub(super) backups: BTreeMap<BackupName, Content>,
    pub(super) restore_tests: crate::restore_tests::SimulatedTests,
    /// Whether the backups have data with which programs crash.
    pub(super) has_damaged_backups: bool,
    /// The histories that began with such data.
    pub(super) damaged: BTreeSet<HistoryId>,
    /// How many commands of a person may be changing which data is current: containers neither start nor write until the oracle
    /// knows their results.
    pub(super) open_choices: usize,
    /// The automatic failovers that the oracle has judged, by time and volume.
    pub(super) failovers: BTreeSet<(Timestamp, String)>,
    /// The last backup of the cluster.
    pub(super) cluster_backup: Option<View>,
    /// The containers that were there at the last restore of the cluster.
    pub(super) survivors: BTreeSet<TaskId>,
    /// Whether the agents enforce volume leases, which those of format 6 do not.
    pub(super) has_leases: bool,
}

#[derive(Debug, Default)]
pub(super) struct Host {
    /// When the host was switched off, or cut off from the others.
    pub(super) off_since: Option<Timestamp>,
    pub(super) leases: HostLeases,
    pub(super) volumes: BTreeMap<String, Volume>,
    /// The options of the volumes that a command has created.
    pub(super) volume_options: BTreeMap<String, Labels>,
    /// The lineage files of the volumes.
    pub(super) lineages: BTreeMap<String, VolumeLineage>,
    /// The staging directories of standby copies.
    pub(super) staged: BTreeMap<String, Volume>,
    /// Whether the agent is of format 4, which writes every copy in place.
    pub(super) ignores_staging: bool,
    pub(super) defect: Option<HostDefect>,
    pub(super) faults: HostFaults,
    /// How long the agent takes to find a volume that it is to mark as superseded.
    pub(super) marking_delay: Duration,
    /// Data that an agent has kept under another name.
    pub(super) kept: Vec<Content>,
    /// The IDs of the restores that the agent has carried out, once for each time.
    pub(super) restores: Vec<String>,
    /// The histories of volumes that the engine has removed.
    pub(super) pruned: BTreeMap<String, HistoryId>,
    pub(super) containers: BTreeMap<TaskId, Container>,
    /// The volumes into which a copy is written, as long as the lock lives.
    pub(super) locks: BTreeMap<String, std::sync::Weak<()>>,
    pub(super) blob_store: SimulatedBlobStore,
    /// Whether the agent lists its volumes again. As on real hosts, not every change causes that.
    pub(super) is_report_due: bool,
}

/// Why a host cannot take the copy of a volume, although it is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HostDefect {
    DiskFull,
    CannotPull,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Volume {
    pub(super) content: Content,
    pub(super) marker: Option<NonCurrentCopyMarker>,
}

#[derive(Debug)]
pub(super) struct Container {
    pub(super) uses: Vec<VolumeUse>,
    pub(super) phase: Phase,
    /// The spec and the slot of its task, if that runs at most once.
    once: Option<(ServiceSpec, Slot)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    Created,
    /// The container runs; until a given time if it is a job or is being stopped.
    Running(Option<Timestamp>),
    /// It ran when the host was switched off.
    Killed,
}

impl Host {
    pub(super) fn running(&self) -> impl Iterator<Item = (&TaskId, &Container)> {
        self.containers.iter().filter(|(_, it)| matches!(it.phase, Phase::Running(_)))
    }

    pub(super) fn is_in_use(&self, volume: &str) -> bool {
        self.running().any(|(_, it)| it.uses.iter().any(|it| it.volume == volume))
    }

    /// Whether a container refers to a volume, so that the engine does not remove it.
    pub(super) fn is_referred_to(&self, volume: &str) -> bool {
        self.containers.values().flat_map(|it| &it.uses).any(|it| it.volume == volume)
    }

    pub(super) fn switch_off(&mut self, now: Timestamp) {
        self.off_since.get_or_insert(now);
        self.leases.reaches_peers = false;
        for container in self.containers.values_mut().filter(|it| it.phase != Phase::Created) {
            container.phase = Phase::Killed;
        }
    }

    /// When the agent of a host that is cut off stops a container that runs at most once.
    fn fencing_time(&self, task: &TaskId, container: &Container) -> Option<Timestamp> {
        let (spec, slot) =
            container.once.as_ref().filter(|_| matches!(container.phase, Phase::Running(_)))?;
        let mode = FencingMode::of_slot(spec, *slot, |volume| {
            self.leases.report.held.get(volume).copied()
        })?;
        let mode =
            if self.leases.report.exempt.contains(task) { FencingMode::NoSuccessor } else { mode };
        self.lease_end(mode, &spec.written_volumes(*slot).next().unwrap_or_default())
    }

    fn fences_at(&self) -> Option<Timestamp> {
        self.containers.iter().filter_map(|(task, it)| self.fencing_time(task, it)).min()
    }

    fn fence(&mut self, now: Timestamp) {
        let due = self
            .containers
            .iter()
            .filter(|(task, it)| self.fencing_time(task, it).is_some_and(|at| at <= now));
        for task in due.map(|(task, _)| *task).collect::<Vec<_>>() {
            self.containers.entry(task).and_modify(|it| it.phase = Phase::Killed);
        }
    }

    fn record_lineage(&mut self, task: &Task) {
        task.volumes.iter().for_each(|it| self.advance_lineage(&it.name, &it.lineage));
    }

    pub(super) fn advance_lineage(&mut self, volume: &str, lineage: &VolumeLineage) {
        if self.volumes.contains_key(volume) {
            let known = self.lineages.entry(volume.to_owned()).or_default();
            *known = known.merged(lineage);
        }
    }

    /// The history that the host has or had under a name.
    pub(super) fn history(&self, volume: &str) -> Option<HistoryId> {
        let present = self.volumes.get(volume).map(|it| it.content.history);
        present.or_else(|| self.pruned.get(volume).copied())
    }
}

fn uses(spec: &ServiceSpec, task: &Task) -> Vec<VolumeUse> {
    // A one-off task must have the data of the replica that it copies. It may write beside it, unless that runs at most once.
    let template = spec.one_off_template();
    let (service, slot) =
        template.map_or_else(|| (spec.name.clone(), task.slot), |it| (it.service, it.slot));
    let of_mount = |mount: &Mount| VolumeUse {
        service: service.clone(),
        slot,
        volume: volume_name(&mount.source, &spec.name, task.slot).unwrap(),
        is_writer: !mount.read_only && (!mount.target.ends_with("cache") || spec.is_once()),
        is_read_only: mount.read_only,
        is_shared: mount.extra.contains_key("VolumeOptions")
            || spec.is_one_off() && !spec.is_once(),
    };
    let mounts = spec.task_template.container_spec.mounts.iter();
    mounts.filter(|it| it.kind == MountKind::Volume).map(of_mount).collect()
}

impl World {
    /// The volume of a host, which is created if it is not there.
    pub(super) fn create_volume(&mut self, host: usize, name: &str) -> &mut Volume {
        let Self { hosts, oracle, .. } = self;
        hosts[host].is_report_due = true;
        if hosts[host].pruned.remove(name).is_some() {
            hosts[host].staged.remove(name);
            hosts[host].lineages.remove(name);
            hosts[host].volume_options.remove(name);
        }
        hosts[host].volumes.entry(name.to_owned()).or_insert_with(|| Volume {
            content: oracle.begin(name, 0, Standing::Current),
            marker: None,
        })
    }

    /// Lets every running container write once.
    pub(super) fn write(&mut self) {
        if self.open_choices > 0 {
            return;
        }
        for (index, Host { containers, volumes, .. }) in self.hosts.iter_mut().enumerate() {
            let running = containers.values().filter(|it| matches!(it.phase, Phase::Running(_)));
            for user in running.flat_map(|it| &it.uses).filter(|it| it.is_writer) {
                let volume = volumes.get_mut(&user.volume).unwrap();
                self.oracle.write(user, &host_name(index), &mut volume.content);
            }
        }
    }

    /// When the next container ends.
    pub(super) fn next_end(&self) -> Option<Timestamp> {
        let connected = self.hosts.iter().filter(|it| it.off_since.is_none());
        let ends = connected.flat_map(Host::running).filter_map(|(_, it)| match it.phase {
            Phase::Running(end) => end,
            Phase::Created | Phase::Killed => None,
        });
        ends.chain(self.hosts.iter().filter_map(Host::fences_at)).min()
    }

    /// Lets the agents carry out their assignments, and returns their reports.
    pub(super) fn run_agents(&mut self, view: &View, now: Timestamp) -> Vec<Change> {
        self.renew_leases(now);
        self.hosts.iter_mut().for_each(|host| host.note_writers(now));
        self.hosts.iter_mut().for_each(|host| host.fence(now));
        self.judge_failovers(view, now);
        self.follow_exemptions(view);
        if self.has_leases {
            self.follow_leases(view);
        }
        for task in view.tasks.values().filter(|it| it.is_live() && it.node.is_some()) {
            let current = view.service(task.service).and_then(|it| view.current_spec(it));
            let spec = &view.spec(task.service, task.spec).unwrap().spec;
            self.oracle.assigned(uses(spec, task), current.map(AsRef::as_ref));
        }
        if let Some(violation) = super::devices::violation(view) {
            self.oracle.report(violation);
        }
        let mut reports = Vec::new();
        for host in 0..HOSTS {
            if self.hosts[host].off_since.is_some() {
                continue;
            }
            let node = host_id(host);
            let is_assigned = |id: &TaskId| view.task(*id).is_some_and(|it| it.may_run());
            self.hosts[host].containers.retain(|id, _| is_assigned(id));
            for task in view.tasks_on(node).filter(|task| task.may_run()) {
                let spec = &view.spec(task.service, task.spec).unwrap().spec;
                let Some(status) = self.run_task(host, task, spec, now) else { continue };
                if (status.state, &status.error) != (task.status.state, &task.status.error) {
                    let status = TaskStatus { at: now, ..status }.into();
                    reports.push(Change::ReportTask { task: task.id, node, status });
                }
            }
            if std::mem::take(&mut self.hosts[host].is_report_due) {
                reports.extend(self.report_volumes(view, host));
            }
        }
        reports
    }

    fn report_volumes(&self, view: &View, host: usize) -> Option<Change> {
        let node = view.node(host_id(host))?;
        let held = |(name, volume): (&String, &Volume)| ReportedVolume {
            name: name.clone(),
            empty: volume.content.writes == 0 && volume.marker.is_none(),
            marker: volume.marker,
            options: self.hosts[host]
                .volume_options
                .get(name)
                .map(|it| options_digest("", it))
                .unwrap_or_default(),
            lineage: self.hosts[host].lineages.get(name).cloned().unwrap_or_default(),
            restore_tests: self.restore_tests.status(host, name),
            ..ReportedVolume::default()
        };
        let volumes: Vec<_> = self.hosts[host].volumes.iter().map(held).collect();
        let mut description = Box::new(node.description.clone()?);
        let mounted = &self.csi.mounted[host];
        let restored_at = view.last_restore().map(|it| it.at);
        let is_new = self.hosts[host].describe_faults(&mut description)
            || description.volumes != volumes
            || description.volume_leases != self.hosts[host].leases.report
            || description.mounted_cluster_volumes != *mounted
            || description.volumes_after_restore != restored_at;
        description.volumes_after_restore = restored_at;
        description.mounted_cluster_volumes.clone_from(mounted);
        description.volumes = volumes;
        description.volume_leases = self.hosts[host].leases.report.clone();
        is_new.then_some(Change::ReportNode { node: node.id, description, addr: node.status.addr? })
    }

    /// One step for a task; the result is its status, unless that is unchanged.
    fn run_task(
        &mut self,
        host: usize,
        task: &Task,
        spec: &ServiceSpec,
        now: Timestamp,
    ) -> Option<TaskStatus> {
        let status = |state, error: &str| {
            Some(TaskStatus { state, error: error.to_owned(), ..TaskStatus::default() })
        };
        let exited = |state, code| {
            let container = ContainerStatus { exit_code: Some(code), ..ContainerStatus::default() };
            Some(TaskStatus { state, container: Some(container), ..TaskStatus::default() })
        };
        let is_wanted = task.desired <= TaskState::Running;
        let image = &spec.task_template.container_spec.image;
        let has_cluster_volumes = self.has_cluster_volumes(host, task);
        let mut volumes =
            task.volumes.iter().filter_map(|it| self.hosts[host].volumes.get(&it.name));
        let has_damaged_data = volumes.any(|it| self.damaged.contains(&it.content.history));
        let is_behind =
            task.volumes.iter().any(|it| self.hosts[host].is_behind(&it.name, it.serial));
        let container = self.hosts[host].containers.get_mut(&task.id);
        match container.map(|it| &mut it.phase) {
            Some(Phase::Killed) => exited(TaskState::Failed, 137),
            Some(Phase::Running(Some(end))) if *end <= now => {
                self.hosts[host].containers.remove(&task.id);
                exited(if is_wanted { TaskState::Complete } else { TaskState::Shutdown }, 0)
            }
            Some(Phase::Running(end)) => {
                if !is_wanted {
                    let stop = now.after(STOP_TIME);
                    *end = Some(end.map_or(stop, |end| end.min(stop)));
                } else if self.hosts[host].is_report_due {
                    self.hosts[host].record_lineage(task);
                }
                // A restored state may be behind.
                status(TaskState::Running, "").filter(|_| task.status.state < TaskState::Running)
            }
            Some(Phase::Created) | None if !is_wanted => status(TaskState::Shutdown, ""),
            // Only a restored state has a running task whose container is gone.
            None if task.status.state == TaskState::Running => {
                status(TaskState::Failed, "destroyed")
            }
            _ if self.open_choices > 0 || !has_cluster_volumes => None,
            Some(Phase::Created) if task.desired == TaskState::Ready => None,
            Some(Phase::Created) if is_behind => {
                for it in &task.volumes {
                    self.hosts[host].check_serial(&it.name, it.serial).ok();
                }
                exited(TaskState::Failed, 128)
            }
            Some(Phase::Created) if image.starts_with("unready") => status(TaskState::Starting, ""),
            Some(Phase::Created) if has_damaged_data || image.starts_with("crash") => {
                exited(TaskState::Failed, 1)
                    .map(|it| TaskStatus { error: "task: non-zero exit (1)".to_owned(), ..it })
            }
            Some(Phase::Created) => {
                let time = if spec.is_one_off() { ONE_OFF_TIME } else { JOB_TIME };
                self.use_cluster_volumes(host, task, spec, now);
                self.hosts[host].record_lineage(task);
                self.start(host, task.id, spec.mode.is_job().then(|| now.after(time)));
                status(TaskState::Running, "")
            }
            None if spec.task_template.container_spec.image.trim_end_matches(":latest")
                == "missing" =>
            {
                status(TaskState::Rejected, "No such image: missing")
            }
            None => match self.create(host, task, spec) {
                Ok(()) => status(TaskState::Ready, ""),
                Err(reason) => status(TaskState::Preparing, reason),
            },
        }
    }

    /// Creates a container, unless one of the agent's own checks of its volumes forbids it.
    fn create(&mut self, host: usize, task: &Task, spec: &ServiceSpec) -> Result<(), &'static str> {
        let uses = uses(spec, task);
        let volumes = &self.hosts[host].volumes;
        if uses.iter().any(|it| volumes.get(&it.volume).is_some_and(|it| it.marker.is_some())) {
            return Err("its volume is not the current copy");
        }
        if task.volumes.iter().any(|it| it.must_exist && !volumes.contains_key(&it.name)) {
            self.hosts[host].is_report_due = true;
            return Err("its volume is missing");
        }
        for user in &uses {
            self.create_volume(host, &user.volume);
        }
        self.hosts[host].containers.insert(
            task.id,
            Container {
                uses,
                phase: Phase::Created,
                once: spec.is_once().then(|| (spec.clone(), task.slot)),
            },
        );
        Ok(())
    }

    fn start(&mut self, index: usize, task: TaskId, end: Option<Timestamp>) {
        let (Self { hosts, oracle, .. }, name) = (&mut *self, host_name(index));
        let host = &mut hosts[index];
        for user in &host.containers[&task].uses {
            oracle.judge(user, &name, host.volumes[&user.volume].content);
            let is_rival = |other: &VolumeUse| {
                let is_canary = |a: &str, b: &str| a.strip_suffix("-canary") == Some(b);
                let is_same_task = (&other.service, other.slot) == (&user.service, user.slot)
                    || is_canary(&other.service, &user.service)
                    || is_canary(&user.service, &other.service);
                let excludes = |it: &VolumeUse| it.is_writer && !it.is_shared;
                other.volume == user.volume && is_same_task && excludes(user) && excludes(other)
            };
            if host.running().flat_map(|(_, it)| &it.uses).any(is_rival) {
                oracle.report(format!("two writers: {} on {name}/{}", user.service, user.volume));
            }
        }
        host.containers.get_mut(&task).unwrap().phase = Phase::Running(end);
        host.is_report_due = true;
        self.write();
    }
}
