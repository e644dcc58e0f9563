//! Implements [`Runtime`] for the in-memory fake engine.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use swarm_domain::container::RegistryAuth;
use swarm_domain::container::resources::Resources;
use swarm_domain::node::{Description, Platform};
use swarm_domain::task::ContainerStatus;
use swarm_domain::task::check_output::CheckFailure;
use swarm_domain::{Labels, Network, Task, TaskId, Timestamp};
use tokio::sync::mpsc;

use super::{
    EngineAvailability, FakeRuntime, HINT_QUEUE_CAPACITY, RecordedEngineCall, scripted_exit,
};
use crate::spec::{self, group};
use crate::{
    Container, ContainerChangeHint, ContainerCreationInput, ContainerHealth, ContainerLogOptions,
    ContainerPhase, DesiredBridgeNetwork, EngineVolume, Error, LogLine, PauseState, Runtime,
    SwarmMode, TemporaryPause, TemporaryPauseStatus,
};

impl Runtime for FakeRuntime {
    fn swarm_mode(&self) -> BoxFuture<'_, Result<SwarmMode, Error>> {
        Box::pin(async move { Ok(SwarmMode::Inactive) })
    }

    fn describe(&self) -> BoxFuture<'_, Result<Description, Error>> {
        Box::pin(async move {
            self.lock().descriptions += 1;
            self.check_available()?;
            Ok(Description {
                hostname: "model".to_owned(),
                platform: Platform { architecture: "x86_64".to_owned(), os: "linux".to_owned() },
                resources: Resources {
                    nano_cpus: 4_000_000_000,
                    memory_bytes: 8 << 30,
                    ..Resources::default()
                },
                ..Description::default()
            })
        })
    }

    fn check<'a>(
        &'a self,
        _container: &'a str,
        words: &'a [String],
        _limit: Duration,
    ) -> BoxFuture<'a, Result<Result<(), CheckFailure>, Error>> {
        Box::pin(async move {
            self.check_available()?;
            let inner = self.lock();
            let failure = words.last().and_then(|word| inner.check_failures.get(word));
            let Some(failure) = failure else { return Ok(Ok(())) };
            let (reason, output) = failure.split_once(": ").unwrap_or((failure, ""));
            Ok(Err(CheckFailure { reason: reason.to_owned(), output: output.to_owned() }))
        })
    }

    fn list(&self) -> BoxFuture<'_, Result<Vec<TaskId>, Error>> {
        Box::pin(async move {
            self.check_available()?;
            Ok(self.lock().containers.keys().copied().collect())
        })
    }

    fn inspect(&self, task: TaskId) -> BoxFuture<'_, Result<Container, Error>> {
        Box::pin(async move {
            self.check_available()?;
            let inner = self.lock();
            inner.containers.get(&task).map(|entry| entry.container.clone()).ok_or(Error::Missing)
        })
    }

    fn resolve_image<'a>(
        &'a self,
        image: &'a str,
    ) -> BoxFuture<'a, Result<Option<Vec<String>>, Error>> {
        Box::pin(async move {
            self.check_available()?;
            Ok(self.lock().images.get(image).map(|name| vec![name.clone()]))
        })
    }

    fn pull<'a>(
        &'a self,
        image: &'a str,
        auth: Option<&'a RegistryAuth>,
        _idle_timeout: Duration,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.check_available()?;
            let mut inner = self.lock();
            inner.calls.push(RecordedEngineCall::Pull(image.to_owned()));
            if inner.images.contains(image) {
                return Ok(());
            }
            let failed = |reason: &str| {
                Error::Permanent(format!("No such image: {image} (could not be pulled: {reason})"))
            };
            match inner.registry.get(image) {
                None => return Err(failed("not found")),
                Some(wanted) if wanted.is_some() && wanted.as_ref() != auth => {
                    return Err(failed("unauthorized: authentication required"));
                }
                Some(_) => {}
            }
            inner.images.insert(image.to_owned());
            Ok(())
        })
    }

    fn ensure_network<'a>(
        &'a self,
        _network: &'a Network,
        plan: &'a DesiredBridgeNetwork,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.check_available()?;
            self.lock().networks.insert(plan.name.clone(), plan.clone());
            Ok(())
        })
    }

    fn remove_network<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.check_available()?;
            self.lock().networks.remove(name);
            Ok(())
        })
    }

    fn networks(&self) -> BoxFuture<'_, Result<Vec<String>, Error>> {
        Box::pin(async move {
            self.check_available()?;
            Ok(self.lock().networks.keys().cloned().collect())
        })
    }

    fn volumes(&self) -> BoxFuture<'_, Result<Vec<EngineVolume>, Error>> {
        Box::pin(async move {
            self.check_available()?;
            let listed = |(name, options): (&String, &Labels)| EngineVolume {
                name: name.clone(),
                driver: "local".to_owned(),
                options: options.clone(),
                ..EngineVolume::default()
            };
            Ok(self.lock().volumes.iter().map(listed).collect())
        })
    }

    fn volume<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Option<Labels>, Error>> {
        Box::pin(async move {
            self.check_available()?;
            Ok(self.lock().volumes.get(name).cloned())
        })
    }

    fn create<'a>(
        &'a self,
        plan: &'a ContainerCreationInput,
    ) -> BoxFuture<'a, Result<String, Error>> {
        Box::pin(async move {
            self.check_available()?;
            let mut bodies = Vec::new();
            for part in plan.parts().iter().filter(|part| part.part != group::PAUSE_CONTAINER) {
                bodies.push(spec::create_body(part)?);
            }
            let mut inner = self.lock();
            inner.calls.push(RecordedEngineCall::Create(plan.task.id));
            if let Some(entry) = inner.containers.get(&plan.task.id) {
                return Ok(entry.container.id.clone());
            }
            for image in bodies.iter().filter_map(|body| body.image.as_ref()) {
                if !inner.images.contains(image) {
                    return Err(Error::NoImage(format!("No such image: {image}")));
                }
            }
            if let Some(network) = plan.networks.first() {
                inner.find_network(network)?;
            }
            let mounts = bodies.into_iter().filter_map(|body| body.host_config?.mounts);
            mounts.flatten().for_each(|mount| inner.keep_volume(mount));
            inner.insert(plan);
            Ok(format!("model-{}", plan.task.id.short()))
        })
    }

    fn join<'a>(
        &'a self,
        task: &'a Task,
        networks: &'a [DesiredBridgeNetwork],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.check_available()?;
            let mut inner = self.lock();
            for network in networks.iter().skip(1) {
                inner.find_network(network)?;
                inner.calls.push(RecordedEngineCall::Join(task.id, network.name.clone()));
            }
            Ok(())
        })
    }

    fn start(&self, task: TaskId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.check_available()?;
            let mut inner = self.lock();
            inner.calls.push(RecordedEngineCall::Start(task));
            let entry = inner.containers.get(&task).ok_or(Error::Missing)?;
            if let ContainerPhase::Running(_) = entry.container.phase {
                return Ok(());
            }
            let mut ports: Vec<_> = entry.plan.spec.host_ports().cloned().collect();
            if let Some(port) = ports.iter().find(|port| inner.has_port(task, port.published_port))
            {
                let port = port.published_port;
                return Err(Error::PortInUse(format!(
                    "listen tcp4 0.0.0.0:{port}: bind: address already in use"
                )));
            }
            for port in ports.iter_mut().filter(|port| port.published_port == 0) {
                port.published_port = 32_768 + port.target_port % 1000;
            }
            inner.pids += 1;
            let pid = inner.pids;
            let entry = inner.containers.get_mut(&task).ok_or(Error::Missing)?;
            let check = &entry.plan.spec.task_template.container_spec.healthcheck;
            entry.container.ports = ports;
            entry.container.pid = pid;
            entry.container.phase = ContainerPhase::Running(match check {
                Some(_) => ContainerHealth::Starting,
                None => ContainerHealth::Unchecked,
            });
            let exit = scripted_exit(&entry.plan);
            inner.hint(Some(task));
            if let Some(code) = exit {
                inner.exit(task, code);
            }
            Ok(())
        })
    }

    fn start_auxiliary<'a>(
        &'a self,
        task: TaskId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.check_available()?;
            let mut inner = self.lock();
            inner.calls.push(RecordedEngineCall::StartAuxiliary(task, name.to_owned()));
            let entry = inner.containers.get_mut(&task).ok_or(Error::Missing)?;
            let parts = entry.plan.parts();
            let exit = parts.iter().find(|part| part.part == name).and_then(scripted_exit);
            let others = &mut entry.container.auxiliaries;
            let other = others.iter_mut().find(|it| it.name == name).ok_or(Error::Missing)?;
            other.phase = match exit {
                Some(code) => ContainerPhase::Exited { code, oom_killed: false, unhealthy: false },
                None => ContainerPhase::Running(ContainerHealth::Unchecked),
            };
            inner.hint(Some(task));
            Ok(())
        })
    }

    fn stop(&self, task: TaskId, _grace: Option<Duration>) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.check_available()?;
            self.lock().calls.push(RecordedEngineCall::Stop(task));
            // `wait_for` fails only without a sender, and the engine itself holds the sender.
            self.stops
                .subscribe()
                .wait_for(|stops| *stops == EngineAvailability::Available)
                .await
                .ok();
            let mut inner = self.lock();
            inner.exit(task, 137);
            inner.end_auxiliaries(task);
            Ok(())
        })
    }

    fn pause_temporarily<'a>(
        &'a self,
        pause: &'a TemporaryPause,
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.lock().paused.insert(pause.container.clone());
            pause.status.send_replace(TemporaryPauseStatus::Paused);
            pause.status.closed().await;
            self.unpause(&pause.container).await
        })
    }

    fn is_container_paused<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move { Ok(self.lock().paused.contains(id)) })
    }

    fn unpause<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move {
            self.lock().paused.remove(id);
            Ok(())
        })
    }

    fn set_paused(
        &self,
        task: TaskId,
        pause_state: PauseState,
    ) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.check_available()?;
            let mut inner = self.lock();
            inner.containers.get(&task).ok_or(Error::Missing)?;
            inner.calls.push(RecordedEngineCall::SetPaused(task, pause_state));
            Ok(())
        })
    }

    fn remove(&self, task: TaskId) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            self.check_available()?;
            let mut inner = self.lock();
            inner.calls.push(RecordedEngineCall::Remove(task));
            inner.containers.remove(&task);
            inner.hint(Some(task));
            Ok(())
        })
    }

    fn watch(self: Arc<Self>) -> mpsc::Receiver<ContainerChangeHint> {
        let (hints, receiver) = mpsc::channel(HINT_QUEUE_CAPACITY);
        let mut inner = self.lock();
        inner.hints.push(hints);
        inner.hint(None);
        drop(inner);
        receiver
    }

    fn logs(
        &self,
        task: TaskId,
        options: ContainerLogOptions,
    ) -> BoxFuture<'_, Result<mpsc::Receiver<Result<LogLine, Error>>, Error>> {
        Box::pin(async move {
            let container = self.inspect(task).await?;
            if container.phase == ContainerPhase::Created {
                return Err(Error::Missing);
            }
            let (lines, receiver) = mpsc::channel(1);
            let data = Bytes::from(format!("output of {}\n", container.id));
            let at = Timestamp(1);
            if options.stderr_only != Some(true) && options.since.is_none_or(|since| since <= at) {
                // The channel has room for one line, and its receiver is still here.
                drop(lines.try_send(Ok(LogLine { stderr: false, at: Some(at), data })));
            }
            if options.follow
                && let Some(entry) = self.lock().containers.get_mut(&task)
                && let ContainerPhase::Running(_) = entry.container.phase
            {
                entry.readers.push(lines);
            }
            Ok(receiver)
        })
    }

    fn has_ended(&self, container: &ContainerStatus) -> bool {
        let inner = self.lock();
        let mut all = inner.containers.values().map(|entry| &entry.container);
        !all.any(|it| it.id == container.id && matches!(it.phase, ContainerPhase::Running(_)))
    }
}
