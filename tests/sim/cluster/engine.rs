//! The engine of a simulated machine: the model engine with faults. It outlives the agent's process. Its calls take time,
//! hang, fail, or succeed while their response is lost.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_domain::container::RegistryAuth;
use swarm_domain::node::Description;
use swarm_domain::task::ContainerStatus;
use swarm_domain::{Labels, Network, Task, TaskId};
use swarm_env::Env;
use swarm_runtime::model::{EngineAvailability, FakeRuntime};
use swarm_runtime::{
    Container, ContainerChangeHint, ContainerCreationInput, ContainerHealth, ContainerLogOptions,
    ContainerPhase, DesiredBridgeNetwork, EngineVolume, Error, LogLine, PauseState, Runtime,
    SwarmMode,
};
use tokio::sync::mpsc;

use crate::rng::Rng;

/// The interval at which a hanging call checks whether the engine responds again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of calls that only read, the same as in `runtime`.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// A start or stop of a container, for the rules to check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContainerAction {
    /// The container began to run.
    Started(TaskId),
    /// The container was stopped while it was running and not unhealthy.
    Stopped(TaskId),
}

/// The faults and delays of an engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EngineFaults {
    pub(crate) hangs: bool,
    /// The shortest and longest time of a call, in milliseconds.
    pub(crate) takes: (u64, u64),
    /// The number of calls in a thousand that are refused, and that are carried out without a response.
    pub(crate) refuses: u64,
    pub(crate) loses: u64,
}

impl EngineFaults {
    pub(crate) const GOOD: Self = Self { hangs: false, takes: (1, 40), refuses: 0, loses: 0 };
}

#[derive(Debug)]
struct Inner {
    faults_config: EngineFaults,
    rng: Rng,
    actions: Vec<ContainerAction>,
    starts: u64,
    /// The name of each container's service.
    services: BTreeMap<TaskId, String>,
    is_host_stopping: bool,
}

/// The engine of a machine. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Engine {
    pub(crate) model: Arc<FakeRuntime>,
    inner: Arc<Mutex<Inner>>,
}

/// The images that can be pulled.
pub(crate) const IMAGES: [&str; 2] = ["web:1", "web:2"];

impl Engine {
    pub(crate) fn new(rng: Rng) -> Self {
        let model = FakeRuntime::new();
        IMAGES.iter().for_each(|image| model.publish_image(image));
        let inner = Inner {
            faults_config: EngineFaults::GOOD,
            rng,
            actions: Vec::new(),
            starts: 0,
            services: BTreeMap::new(),
            is_host_stopping: false,
        };
        Self { model: Arc::new(model), inner: Arc::new(Mutex::new(inner)) }
    }

    pub(crate) fn set_faults(&self, change: impl FnOnce(&mut EngineFaults)) {
        change(&mut self.inner.lock().unwrap().faults_config);
    }

    pub(crate) fn heal(&self) {
        self.set_faults(|faults_config| *faults_config = EngineFaults::GOOD);
        self.model.set_availability(EngineAvailability::Available);
        self.model.set_events(EngineAvailability::Available);
    }

    pub(crate) fn take_actions(&self) -> Vec<ContainerAction> {
        std::mem::take(&mut self.inner.lock().unwrap().actions)
    }

    /// The number of containers that have started so far.
    pub(crate) fn starts(&self) -> u64 {
        self.inner.lock().unwrap().starts
    }

    pub(crate) fn service_of(&self, task: TaskId) -> String {
        self.inner.lock().unwrap().services[&task].clone()
    }

    pub(crate) fn set_host_stopping(&self, is_stopping: bool) {
        self.inner.lock().unwrap().is_host_stopping = is_stopping;
    }

    /// The containers that run.
    pub(crate) fn running(&self) -> Vec<Container> {
        let mut all = self.model.containers();
        all.retain(|it| matches!(it.phase, ContainerPhase::Running(_)));
        all
    }

    /// Lets the health checks of some starting containers pass.
    pub(crate) fn check_health(&self, permille: u64) {
        for container in self.running() {
            let passes = self.inner.lock().unwrap().rng.permille(permille);
            if container.phase == ContainerPhase::Running(ContainerHealth::Starting) && passes {
                self.model.set_health(container.task, ContainerHealth::Healthy);
            }
        }
    }

    /// A connection to the engine for one process of the machine.
    pub(crate) fn runtime(&self, env: &Env) -> Arc<dyn Runtime> {
        Arc::new(Client { engine: self.clone(), env: env.clone() })
    }
}

/// An agent's connection to the engine.
#[derive(Debug)]
struct Client {
    engine: Engine,
    env: Env,
}

/// Whether the caller receives the response to a call that was carried out.
#[derive(Clone, Copy)]
enum Delivery {
    Comes,
    IsLost,
}

impl Client {
    async fn begin_call(&self) -> Result<Delivery, Error> {
        let takes = {
            let mut inner = self.engine.inner.lock().unwrap();
            let (least, most) = inner.faults_config.takes;
            inner.rng.millis(least, most)
        };
        self.env.clock.sleep(takes).await;
        while self.engine.inner.lock().unwrap().faults_config.hangs {
            self.env.clock.sleep(POLL_INTERVAL).await;
        }
        let mut inner = self.engine.inner.lock().unwrap();
        let fate = inner.rng.below(1_000);
        if fate < inner.faults_config.refuses {
            return Err(Error::Transient("the engine is not well".to_owned()));
        }
        let is_lost = fate < inner.faults_config.refuses + inner.faults_config.loses;
        Ok(if is_lost { Delivery::IsLost } else { Delivery::Comes })
    }

    async fn begin_query(&self) -> Result<Delivery, Error> {
        let begun = self.env.clock.timeout(QUERY_TIMEOUT, self.begin_call()).await;
        begun.map_err(|_| Error::Unreachable("the engine does not respond".to_owned()))?
    }

    fn record(&self, action: ContainerAction) {
        let mut inner = self.engine.inner.lock().unwrap();
        match action {
            ContainerAction::Started(_) => inner.starts += 1,
            ContainerAction::Stopped(_) if inner.is_host_stopping => return,
            ContainerAction::Stopped(_) => {}
        }
        inner.actions.push(action);
    }

    fn phase(&self, task: TaskId) -> Option<ContainerPhase> {
        self.engine.model.containers().iter().find(|it| it.task == task).map(|it| it.phase)
    }
}

fn lost<T>(answer: Delivery, done: Result<T, Error>) -> Result<T, Error> {
    match answer {
        Delivery::Comes => done,
        Delivery::IsLost => Err(Error::Unreachable("the engine closed the connection".to_owned())),
    }
}

impl Runtime for Client {
    fn resolve_image<'a>(
        &'a self,
        image: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<String>>, Error>> {
        Box::pin(async move { Ok(Some(vec![image.to_owned()])) })
    }

    fn describe(&self) -> BoxFuture<'_, Result<Description, Error>> {
        Box::pin(async move {
            let answer = self.begin_query().await?;
            lost(answer, self.engine.model.describe().await)
        })
    }

    fn swarm_mode(&self) -> BoxFuture<'_, Result<SwarmMode, Error>> {
        Box::pin(async move { self.engine.model.swarm_mode().await })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<TaskId>, Error>> {
        Box::pin(async move {
            let answer = self.begin_query().await?;
            lost(answer, self.engine.model.list().await)
        })
    }

    fn inspect(&self, task: TaskId) -> BoxFuture<'_, Result<Container, Error>> {
        Box::pin(async move {
            let answer = self.begin_query().await?;
            lost(answer, self.engine.model.inspect(task).await)
        })
    }

    fn pull<'a>(
        &'a self,
        image: &'a str,
        auth: Option<&'a RegistryAuth>,
        silence: Duration,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, self.engine.model.pull(image, auth, silence).await)
        })
    }

    fn ensure_network<'a>(
        &'a self,
        network: &'a Network,
        plan: &'a DesiredBridgeNetwork,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, self.engine.model.ensure_network(network, plan).await)
        })
    }

    fn remove_network<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, self.engine.model.remove_network(name).await)
        })
    }

    fn networks(&self) -> BoxFuture<'_, Result<Vec<String>, Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, Runtime::networks(&*self.engine.model).await)
        })
    }

    fn volumes(&self) -> BoxFuture<'_, Result<Vec<EngineVolume>, Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, self.engine.model.volumes().await)
        })
    }

    /// A volume has no files, and so no marker of a copy.
    fn volume_dir<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<PathBuf>, Error>> {
        Box::pin(async move { Ok(self.volume(name).await?.map(|_| "/nonexistent".into())) })
    }

    fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Labels>, Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, self.engine.model.volume(name).await)
        })
    }

    fn create<'a>(
        &'a self,
        plan: &'a ContainerCreationInput,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            self.engine.inner.lock().unwrap().services.insert(plan.task.id, plan.spec.name.clone());
            lost(answer, self.engine.model.create(plan).await)
        })
    }

    fn join<'a>(
        &'a self,
        task: &'a Task,
        networks: &'a [DesiredBridgeNetwork],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, self.engine.model.join(task, networks).await)
        })
    }

    fn start(&self, task: TaskId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            let is_running = matches!(self.phase(task), Some(ContainerPhase::Running(_)));
            let started = self.engine.model.start(task).await;
            if started.is_ok() && !is_running {
                self.record(ContainerAction::Started(task));
            }
            lost(answer, started)
        })
    }

    fn start_auxiliary<'a>(
        &'a self,
        task: TaskId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, self.engine.model.start_auxiliary(task, name).await)
        })
    }

    fn stop(&self, task: TaskId, grace: Option<Duration>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            let was = self.phase(task);
            let stopped = self.engine.model.stop(task, grace).await;
            let was_well = matches!(was, Some(ContainerPhase::Running(health)) if health != ContainerHealth::Unhealthy);
            if stopped.is_ok() && was_well {
                self.record(ContainerAction::Stopped(task));
            }
            lost(answer, stopped)
        })
    }

    fn set_paused(&self, task: TaskId, motion: PauseState) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, self.engine.model.set_paused(task, motion).await)
        })
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let answer = self.begin_call().await?;
            lost(answer, self.engine.model.remove(task).await)
        })
    }

    fn watch(self: Arc<Self>) -> mpsc::Receiver<ContainerChangeHint> {
        Arc::clone(&self.engine.model).watch()
    }

    fn logs(
        &self,
        task: TaskId,
        options: ContainerLogOptions,
    ) -> BoxFuture<'_, Result<mpsc::Receiver<Result<LogLine, Error>>, Error>> {
        Box::pin(async move { self.engine.model.logs(task, options).await })
    }

    fn has_ended(&self, container: &ContainerStatus) -> bool {
        self.engine.model.has_ended(container)
    }
}
