//! An in-memory fake of a container engine that follows the rules of [`Runtime`](super::Runtime), for tests and
//! simulations.
//!
//! The spec says what a container does: arguments that end in `exit N` (or are `true` or `false`)
//! end it at once, any other container runs until it is stopped. Tests set the rest (failing pulls,
//! hung engines, health). A contract test holds this engine and the real one to the same rules.

mod call;
mod calls;

use std::collections::{BTreeMap, BTreeSet};

use bollard::models::{Mount, MountType};
use parking_lot::{Mutex, MutexGuard};
use swarm_domain::container::RegistryAuth;
use swarm_domain::{Labels, TaskId};
use tokio::sync::{mpsc, watch};

use super::{
    AuxiliaryContainer, Container, ContainerChangeHint, ContainerCreationInput, ContainerHealth,
    ContainerPhase, DesiredBridgeNetwork, Error, LogLine,
};

pub use call::RecordedEngineCall;

/// Capacity of each watcher's queue of container change notifications.
const HINT_QUEUE_CAPACITY: usize = 256;

/// An in-memory fake of a container engine.
#[derive(Debug)]
pub struct FakeRuntime {
    inner: Mutex<FakeRuntimeState>,
    up: watch::Sender<bool>,
    stops: watch::Sender<EngineAvailability>,
}

#[derive(Debug, Default)]
struct FakeRuntimeState {
    containers: BTreeMap<TaskId, FakeContainer>,
    networks: BTreeMap<String, DesiredBridgeNetwork>,
    /// The volumes of the `local` driver, with their options.
    volumes: BTreeMap<String, Labels>,
    images: BTreeSet<String>,
    /// The images that can be pulled, with the credentials that they require.
    registry: BTreeMap<String, Option<RegistryAuth>>,
    foreign_ports: BTreeSet<u16>,
    /// The IDs of the containers in a temporary pause.
    paused: BTreeSet<String>,
    /// The probe commands that are set up to fail, keyed by their last argument, with their error messages.
    check_failures: BTreeMap<String, String>,
    hints: Vec<mpsc::Sender<ContainerChangeHint>>,
    /// Whether container change notifications are dropped, to simulate lost engine events.
    drops_events: bool,
    calls: Vec<RecordedEngineCall>,
    descriptions: usize,
    pids: i64,
}

#[derive(Debug)]
struct FakeContainer {
    container: Container,
    plan: ContainerCreationInput,
    /// The readers that follow the container's output until it ends.
    readers: Vec<mpsc::Sender<Result<LogLine, Error>>>,
}

impl Default for FakeRuntime {
    fn default() -> Self {
        Self::new()
    }
}

impl FakeRuntime {
    /// Creates an engine that is available and has the image `busybox:latest`.
    pub fn new() -> Self {
        let inner = FakeRuntimeState {
            images: BTreeSet::from(["busybox:latest".to_owned()]),
            pids: 1000,
            ..FakeRuntimeState::default()
        };
        Self {
            inner: Mutex::new(inner),
            up: watch::Sender::new(true),
            stops: watch::Sender::new(EngineAvailability::Available),
        }
    }

    fn lock(&self) -> MutexGuard<'_, FakeRuntimeState> {
        self.inner.lock()
    }

    /// Sets whether the engine is available. While it is down, every call fails as unreachable.
    pub fn set_availability(&self, state: EngineAvailability) {
        self.up.send_replace(state == EngineAvailability::Available);
        if state == EngineAvailability::Available {
            self.lock().hint(None);
        }
    }

    /// Sets whether the fake engine's calls to stop a container complete. With `Down`, these calls block until this
    /// method is called again with `Available`.
    pub fn set_stops(&self, state: EngineAvailability) {
        self.stops.send_replace(state);
    }

    /// How often the fake engine was asked to describe itself, a call that is expensive for a real engine.
    pub fn descriptions(&self) -> usize {
        self.lock().descriptions
    }

    /// Makes an image available for pulls without credentials.
    pub fn publish_image(&self, image: &str) {
        self.lock().registry.insert(image.to_owned(), None);
    }

    /// Makes an image available for pulls with the given credentials only.
    pub fn publish_private_image(&self, image: &str, auth: RegistryAuth) {
        self.lock().registry.insert(image.to_owned(), Some(auth));
    }

    /// Marks a port of the host as used by a process outside the engine.
    pub fn take_port(&self, port: u16) {
        self.lock().foreign_ports.insert(port);
    }

    /// Ends a container's process as if it had exited by itself.
    pub fn exit(&self, task: TaskId, code: i64) {
        self.lock().exit(task, code);
    }

    /// Ends a container's process as the kernel does when memory runs out.
    pub fn oom_kill(&self, task: TaskId) {
        self.lock()
            .end(task, ContainerPhase::Exited { code: 137, oom_killed: true, unhealthy: false });
    }

    /// Ends all containers' processes, as a restart of the engine or the machine does.
    pub fn end_all(&self) {
        let mut inner = self.lock();
        let tasks: Vec<_> = inner.containers.keys().copied().collect();
        for task in tasks {
            inner.end(
                task,
                ContainerPhase::Exited { code: 137, oom_killed: false, unhealthy: false },
            );
            inner.end_auxiliaries(task);
        }
    }

    /// Removes a container without a change notification, as if its disk was lost.
    pub fn forget(&self, task: TaskId) {
        self.lock().containers.remove(&task);
    }

    /// Sets whether container change notifications are sent. When they are turned on again, watchers are notified to
    /// inspect all tasks.
    pub fn set_events(&self, state: EngineAvailability) {
        let mut inner = self.lock();
        inner.drops_events = state == EngineAvailability::Down;
        if state == EngineAvailability::Available {
            inner.hint(None);
        }
    }

    /// All containers, whether or not the engine is available.
    pub fn containers(&self) -> Vec<Container> {
        self.lock().containers.values().map(|entry| entry.container.clone()).collect()
    }

    /// Makes the probe commands whose last argument is `check` fail with `REASON[: OUTPUT]`; an empty message makes them
    /// succeed.
    pub fn set_check_failure(&self, check: &str, failure: &str) {
        let check_failures = &mut self.lock().check_failures;
        check_failures.insert(check.to_owned(), failure.to_owned());
        check_failures.retain(|_, failure| !failure.is_empty());
    }

    /// Records a failed health check of a container. Like the real engine, this sends no event.
    pub fn set_health_failure(&self, task: TaskId, failure: &str) {
        if let Some(entry) = self.lock().containers.get_mut(&task) {
            entry.container.health_failure = Some(failure.to_owned());
        }
    }

    pub fn set_health(&self, task: TaskId, health: ContainerHealth) {
        let mut inner = self.lock();
        if let Some(entry) = inner.containers.get_mut(&task)
            && let ContainerPhase::Running(_) = entry.container.phase
        {
            entry.container.phase = ContainerPhase::Running(health);
        }
        inner.hint(Some(task));
    }

    /// Adds a container that another process has created.
    pub fn add_existing(&self, plan: &ContainerCreationInput, phase: ContainerPhase) {
        let mut inner = self.lock();
        inner.insert(plan);
        inner.pids += 1;
        let pid = if let ContainerPhase::Running(_) = phase { inner.pids } else { 0 };
        if let Some(entry) = inner.containers.get_mut(&plan.task.id) {
            entry.container.phase = phase;
            entry.container.pid = pid;
        }
    }

    pub fn calls(&self) -> Vec<RecordedEngineCall> {
        self.lock().calls.clone()
    }

    pub fn networks(&self) -> Vec<DesiredBridgeNetwork> {
        self.lock().networks.values().cloned().collect()
    }

    fn check_available(&self) -> Result<(), Error> {
        if *self.up.borrow() {
            Ok(())
        } else {
            Err(Error::Unreachable("the fake container engine is down".to_owned()))
        }
    }
}

/// Whether a function of the fake engine (its API, its events, or stopping containers) works or is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineAvailability {
    /// This part of the fake engine works normally.
    Available,
    /// This part of the fake engine fails, as if the engine was not running.
    Down,
}

impl FakeRuntimeState {
    fn hint(&mut self, hint: ContainerChangeHint) {
        if self.drops_events {
            return;
        }
        // A hint is lost only if the queue is full: the reader has many to handle anyway.
        self.hints.retain(|hints| {
            !matches!(hints.try_send(hint), Err(mpsc::error::TrySendError::Closed(_)))
        });
    }

    fn insert(&mut self, plan: &ContainerCreationInput) {
        let task = plan.task.id;
        let parts = plan.parts().into_iter().filter(|part| !part.part.is_empty());
        let others = parts.map(|part| AuxiliaryContainer {
            id: format!("model-{}-{}", task.short(), part.part),
            name: part.part,
            health_failure: None,
            phase: ContainerPhase::Created,
        });
        let container = Container {
            id: format!("model-{}", task.short()),
            task,
            phase: ContainerPhase::Created,
            pid: 0,
            ports: Vec::new(),
            listens: None,
            health_failure: None,
            auxiliaries: others.collect(),
        };
        self.containers
            .insert(task, FakeContainer { container, plan: plan.clone(), readers: Vec::new() });
    }

    fn find_network(&self, network: &DesiredBridgeNetwork) -> Result<(), Error> {
        let lost = || Error::Transient(format!("network {} not found", network.name));
        self.networks.contains_key(&network.name).then_some(()).ok_or_else(lost)
    }

    /// Creates a named volume in the fake engine when it is first mounted; later mounts do not change its options.
    fn keep_volume(&mut self, mount: Mount) {
        let (Some(MountType::VOLUME), Some(name)) = (mount.typ, mount.source) else { return };
        let driver = mount.volume_options.and_then(|volume| volume.driver_config);
        let options = driver.and_then(|driver| driver.options).unwrap_or_default();
        self.volumes.entry(name).or_insert_with(|| options.into_iter().collect());
    }

    fn exit(&mut self, task: TaskId, code: i64) {
        let phase = self.containers.get(&task).map(|entry| entry.container.phase);
        let unhealthy = phase == Some(ContainerPhase::Running(ContainerHealth::Unhealthy));
        self.end(task, ContainerPhase::Exited { code, oom_killed: false, unhealthy });
    }

    /// Whether another running container, or a process outside the engine, uses a port of the host.
    fn has_port(&self, task: TaskId, port: u16) -> bool {
        let is_taken = |entry: &FakeContainer| {
            matches!(entry.container.phase, ContainerPhase::Running(_))
                && entry.container.task != task
                && entry.container.ports.iter().any(|it| it.published_port == port)
        };
        self.foreign_ports.contains(&port) || self.containers.values().any(is_taken)
    }

    fn end_auxiliaries(&mut self, task: TaskId) {
        let others = self.containers.get_mut(&task).map(|entry| &mut entry.container.auxiliaries);
        for other in others.into_iter().flatten() {
            if let ContainerPhase::Running(_) = other.phase {
                other.phase =
                    ContainerPhase::Exited { code: 137, oom_killed: false, unhealthy: false };
            }
        }
    }

    fn end(&mut self, task: TaskId, how: ContainerPhase) {
        if let Some(entry) = self.containers.get_mut(&task)
            && let ContainerPhase::Running(_) = entry.container.phase
        {
            entry.container.phase = how;
            entry.container.pid = 0;
            entry.readers.clear();
        }
        self.hint(Some(task));
    }
}

/// Returns the exit code if a fake container's arguments tell it to exit right after its start.
fn scripted_exit(plan: &ContainerCreationInput) -> Option<i64> {
    let last = plan.spec.task_template.container_spec.args.last()?;
    match last.as_str() {
        "true" => Some(0),
        "false" => Some(1),
        other => other.rsplit_once("exit ").and_then(|(_, code)| code.trim().parse().ok()),
    }
}
