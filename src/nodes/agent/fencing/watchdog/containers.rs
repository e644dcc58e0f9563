//! Enforces write permits through the kernel alone, since the engine may hang too.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use swarm_domain::TaskId;
use swarm_env::{Clock, Env, Instant};
use swarm_overlay::PacketDeadline;
use swarm_runtime::PauseState;
use swarm_runtime::docker::freezer::{self, ContainerProcess, Freezer};

use super::kill_timer::KillTimer;
use super::{WritePermit, WriterContainers};

/// The kernel's deadline is extended once less than this is left of it.
const EXTENSION_MARGIN: Duration = Duration::from_secs(7);

#[derive(Debug)]
pub(super) struct HostContainers {
    env: Env,
    run_dir: PathBuf,
    tasks: BTreeMap<TaskId, TaskContainers>,
}

#[derive(Debug, Default)]
struct TaskContainers {
    /// A process of one of the containers, which share a network namespace.
    process: Option<ContainerProcess>,
    /// That namespace, unless it is the host's, and the deadline that it has.
    packets: Option<(PacketDeadline, Option<Instant>)>,
    /// The cgroups of the containers that have run since the lease expired, until they are thawed.
    paused: BTreeMap<String, Freezer>,
    /// Whether the watchdog ends the pause. One by the engine is for the daemon to end, if that is there.
    must_thaw: bool,
    timer: Option<KillTimer>,
}

impl HostContainers {
    pub(super) const fn new(env: Env, run_dir: PathBuf) -> Self {
        Self { env, run_dir, tasks: BTreeMap::new() }
    }
}

impl WriterContainers for HostContainers {
    fn enforce(
        &mut self,
        task: TaskId,
        containers: &BTreeSet<String>,
        permit: WritePermit,
    ) -> io::Result<bool> {
        let must_thaw = permit == WritePermit::Paused;
        let first = || TaskContainers { must_thaw, ..TaskContainers::default() };
        let task = self.tasks.entry(task).or_insert_with(first);
        if !task.process.as_ref().is_some_and(ContainerProcess::exists) {
            task.process = containers.iter().find_map(|id| ContainerProcess::find(id));
            task.packets = None;
        }
        if task.process.is_none() {
            return Ok(false);
        }
        let deadline = match permit {
            WritePermit::Unlimited => None,
            WritePermit::Until(end) => Some(end),
            WritePermit::Paused | WritePermit::Killed => Some(Instant::default()),
        };
        let limited = task.limit_packets(deadline, &*self.env.clock);
        match permit {
            // The daemon pauses the containers first.
            WritePermit::Until(end) if end <= self.env.clock.instant() => {
                task.find_cgroups(containers)
            }
            WritePermit::Unlimited | WritePermit::Until(_) => task.resume(),
            WritePermit::Paused => task.pause(containers),
            WritePermit::Killed => containers.iter().for_each(|id| freezer::kill_container(id)),
        }
        limited.map(|()| true)
    }

    fn set_kill_timer(
        &mut self,
        task: TaskId,
        containers: &BTreeSet<String>,
        deadline: Option<Instant>,
    ) -> io::Result<()> {
        let Some(known) = self.tasks.get_mut(&task) else { return Ok(()) };
        let new = || KillTimer::new(self.run_dir.join(format!("lease-deadline-{task}")));
        let timer = known.timer.get_or_insert_with(new);
        match deadline.filter(|_| known.process.is_some()) {
            Some(deadline) => timer.set(containers, deadline, &self.env)?,
            None => timer.cancel(),
        }
        Ok(())
    }

    fn take_over_pauses(&mut self) {
        self.tasks.values_mut().for_each(|it| it.must_thaw |= !it.paused.is_empty());
    }

    fn forget(&mut self, task: TaskId) {
        if let Some(TaskContainers { process, timer: Some(mut timer), .. }) =
            self.tasks.remove(&task)
            && !process.is_some_and(|it| it.exists())
        {
            timer.cancel();
        }
    }
}

impl TaskContainers {
    fn limit_packets(&mut self, deadline: Option<Instant>, clock: &dyn Clock) -> io::Result<()> {
        let suffices = |known: Option<Instant>| {
            let is_far = known.is_some_and(|it| it.since(clock.instant()) > EXTENSION_MARGIN);
            known == deadline || is_far && known < deadline
        };
        if self.packets.as_ref().is_some_and(|(_, known)| suffices(*known)) {
            return Ok(());
        }
        let namespace = || self.process.as_ref().and_then(ContainerProcess::own_network_namespace);
        let known = self.packets.take().map(|(packets, _)| Ok(packets));
        let Some(packets) = known.or_else(|| namespace().map(PacketDeadline::open)) else {
            return Ok(());
        };
        let mut packets = packets?;
        packets.set(deadline.map(|it| it.since(clock.instant())))?;
        self.packets = Some((packets, deadline));
        Ok(())
    }

    fn find_cgroups(&mut self, containers: &BTreeSet<String>) {
        for id in containers {
            let cgroup = self.paused.remove(id).or_else(|| Freezer::find(id));
            self.paused.extend(cgroup.map(|it| (id.clone(), it)));
        }
    }

    /// The end of a volume copy's pause, or a user of the engine, could undo an earlier call.
    fn pause(&mut self, containers: &BTreeSet<String>) {
        self.find_cgroups(containers);
        for cgroup in self.paused.values() {
            self.must_thaw |= !cgroup.is_frozen() && cgroup.set(PauseState::Paused);
        }
    }

    fn resume(&mut self) {
        if std::mem::take(&mut self.must_thaw) {
            for cgroup in self.paused.values() {
                cgroup.set(PauseState::Resumed);
            }
        }
        self.paused.retain(|_, cgroup| cgroup.is_frozen());
    }
}
