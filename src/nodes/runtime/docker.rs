//! The Docker Engine as a [`Runtime`](super::Runtime), through bollard.
//!
//! Every request has a timeout, so that a hung engine never blocks the agent. The connection is made and the API version
//! negotiated on first use and after a failure, so the node runs without an engine until one starts. Containers are found
//! by label, not by name. All decisions are the agent's.

mod calls;
mod cgroups;
mod cluster_image;
mod cluster_volume;
mod command;
pub mod csi_plugins;
mod devices;
pub(crate) mod errors;
mod exec;
mod fence;
pub mod freezer;
mod group;
mod health_checks;
mod hosts_file;
mod image;
mod log_rotation;
pub(crate) mod logs;
pub(crate) mod models;
mod network;
mod non_root;
pub mod pause_watchdog;
mod process_tree;
mod pull_record;
mod rate_limit;
pub(crate) mod request;
mod resolv_conf;
mod socket_mounts;
mod stale_containers;
mod throwaway;
mod tmpfs_options;
mod version;
mod volume;

pub use self::cluster_volume::prepare_cluster_volume;

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bollard::errors::Error as EngineError;
use bollard::models::{ContainerInspectResponse, ContainerSummary};
use bollard::query_parameters as query;
use bollard::{API_DEFAULT_VERSION, Docker};
use parking_lot::Mutex;
use swarm_domain::{NodeId, TaskId};
use swarm_env::{AsyncTaskScope, Env};
use tokio::sync::mpsc;

pub use self::cgroups::is_container_id;
use self::rate_limit::RegistryRateLimits;
use super::{Container, ContainerChangeHint, Error, RootUserMapping, credentials, spec};

/// Timeout for requests that the engine serves from memory.
const FAST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for requests that use disks, cgroups and namespaces, on a busy machine.
const SLOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for starting a container. It is long because the engine mounts the volumes at that point, perhaps from
/// unresponsive hosts, and only the engine's own error says why a mount failed. Newer engines cancel the start when the
/// request is cancelled.
const START_TIMEOUT: Duration = Duration::from_secs(3600);
/// The request timeout of the bollard Docker client, in seconds. It is longer than all of this module's own timeouts, so
/// that it never applies.
const BOLLARD_TIMEOUT_SECS: u64 = 24 * 3600;
/// The longest stop grace period that is assumed for an existing container.
const MAX_GRACE_PERIOD: Duration = Duration::from_secs(3600);

/// The engine's socket and the node that uses the engine.
#[derive(Clone, Debug)]
pub struct DockerRuntimeSettings {
    pub socket: PathBuf,
    /// The id of this node: containers of other nodes on the same engine are ignored.
    pub node: NodeId,
    /// The file that records which images the swarm has pulled; `None` to keep no record.
    pub pull_record: Option<PathBuf>,
}

/// The container engine of this node.
#[derive(Debug)]
pub struct DockerRuntime {
    pub(super) settings: DockerRuntimeSettings,
    pub(super) env: Env,
    pub(super) scope: AsyncTaskScope,
    client: Mutex<Option<Docker>>,
    /// The host UID and GID of the containers' root user, cached until the connection to the engine is lost.
    root: Mutex<Option<RootUserMapping>>,
    /// Cached until the connection to the engine is lost.
    missing_log_options: Mutex<log_rotation::MissingLogOptions>,
    /// The results of the health checks that this process runs in place of the engine, by container ID.
    health_results: Mutex<BTreeMap<String, health_checks::LastHealthCheck>>,
    /// The engine's container ids by task. An outdated id is replaced after a search by label.
    ids: Mutex<BTreeMap<TaskId, ContainerIds>>,
    /// The tasks whose containers this process has started, and whose `start` event has not arrived from the engine yet.
    /// That event is ignored, because the caller of `start` inspects the container itself.
    started: Mutex<BTreeSet<TaskId>>,
    /// The engine networks that were already searched for stale containers, which are left from when this host had
    /// another node ID.
    swept: Mutex<BTreeSet<String>>,
    /// Started when the first container's DNS servers are changed.
    resolv_confs: Mutex<Option<Arc<resolv_conf::ResolvConfWatcher>>>,
    /// Root's Docker config, which may have credentials of registries.
    docker_config: PathBuf,
    /// The registries that have recently refused a pull because of their rate limits.
    rate_limits: Mutex<RegistryRateLimits>,
    /// Lock that serializes changes to the file that records which images this node has pulled for the cluster.
    pull_record_lock: tokio::sync::Mutex<()>,
    /// Each running pull of a cluster image holds a read lock, so that its loopback name is not taken for a leftover.
    loopback_pulls: tokio::sync::RwLock<()>,
    /// Whether the process IDs that the Docker Engine reports are also valid in this daemon's PID namespace.
    shares_pids: AtomicBool,
}

/// Creates the runtime without connecting, because the engine may start later.
pub fn start(
    settings: DockerRuntimeSettings,
    env: Env,
    scope: &AsyncTaskScope,
) -> Arc<DockerRuntime> {
    Arc::new(DockerRuntime {
        settings,
        env,
        scope: scope.child("engine"),
        client: Mutex::new(None),
        root: Mutex::new(None),
        missing_log_options: Mutex::default(),
        health_results: Mutex::default(),
        ids: Mutex::new(BTreeMap::new()),
        started: Mutex::default(),
        swept: Mutex::default(),
        resolv_confs: Mutex::default(),
        docker_config: credentials::config_path(),
        rate_limits: Mutex::default(),
        pull_record_lock: tokio::sync::Mutex::default(),
        loopback_pulls: tokio::sync::RwLock::default(),
        shares_pids: AtomicBool::new(false),
    })
}

use errors::cause;
pub(super) use errors::{classify, classify_response};
use group::ContainerIds;
use version::versioned;

/// The kind of engine request that failed. It is needed to classify an error, because the same error text means different
/// things for different requests.
pub(super) use swarm_env::EngineOperation as Act;

impl DockerRuntime {
    /// The connection to the engine; connects and negotiates the API version if necessary.
    pub(super) async fn client(&self) -> Result<Docker, Error> {
        if let Some(client) = self.client.lock().clone() {
            return Ok(client);
        }
        let path = self.settings.socket.display().to_string();
        let unreachable =
            |reason: String| Error::Unreachable(format!("no container engine at {path}: {reason}"));
        let docker = Docker::connect_with_unix(&path, BOLLARD_TIMEOUT_SECS, API_DEFAULT_VERSION)
            .map_err(|error| unreachable(cause(&error)))?;
        let docker =
            match self.env.clock.timeout(FAST_REQUEST_TIMEOUT, docker.negotiate_version()).await {
                Ok(Ok(docker)) => docker,
                Ok(Err(error)) => return Err(unreachable(cause(&error))),
                Err(_) => {
                    return Err(unreachable(format!(
                        "no response within {FAST_REQUEST_TIMEOUT:?}"
                    )));
                }
            };
        let docker = versioned(docker);
        *self.client.lock() = Some(docker.clone());
        Ok(docker)
    }

    /// Drops the connection to the engine. The next request negotiates the API version again, since the engine may have
    /// been replaced.
    pub(super) fn disconnect(&self) {
        *self.client.lock() = None;
        *self.root.lock() = None;
        self.missing_log_options.lock().clear();
    }

    /// Resumes the health checks that a restart of the engine with `live-restore` takes from running containers. Never completes.
    pub(super) async fn restore_after_restart(&self, hints: &mpsc::Sender<ContainerChangeHint>) {
        let own = format!("{}={}", spec::LABEL_NODE, self.settings.node);
        let filters = || {
            [
                ("label", vec![own.clone()]),
                ("status", vec!["running".to_owned(), "paused".to_owned()]),
            ]
        };
        let running = loop {
            match self.containers(filters()).await {
                Ok(running) => break running,
                Err(_) => self.env.clock.sleep(FAST_REQUEST_TIMEOUT).await,
            }
        };
        self.resume_health_checks(&running, hints).await;
        std::future::pending().await
    }

    async fn call<T, F, A>(&self, operation: Act, limit: Duration, request: A) -> Result<T, Error>
    where
        A: FnOnce(Docker) -> F + Send,
        F: Future<Output = Result<T, EngineError>> + Send,
    {
        let docker = self.client().await;
        let docker =
            docker.inspect_err(|_| self.env.metrics.engine_errors.with_label(operation).inc())?;
        let response = async { request(docker).await.map_err(|error| classify(&error, operation)) };
        self.measured(operation, limit, response).await
    }

    /// Awaits a response of the engine with a timeout, and records metrics for it.
    async fn measured<T>(
        &self,
        operation: Act,
        limit: Duration,
        response: impl Future<Output = Result<T, Error>> + Send,
    ) -> Result<T, Error> {
        let (meters, began) = (&self.env.metrics, self.env.clock.instant());
        let response = self.env.clock.timeout(limit, response).await;
        meters.engine.with_label(operation).observe(self.env.clock.instant().since(began));
        let error = match response {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error,
            Err(_) => Error::Unreachable(format!(
                "the container engine did not respond within {} s",
                limit.as_secs()
            )),
        };
        if matches!(error, Error::Unreachable(_)) {
            self.disconnect();
        }
        if matches!(error, Error::Unreachable(_) | Error::Transient(_)) {
            meters.engine_errors.with_label(operation).inc();
        }
        Err(error)
    }

    async fn id(&self, task: TaskId) -> Result<String, Error> {
        match self.known(task).main {
            Some(id) => Ok(id),
            None => self.find(task).await,
        }
    }

    async fn find(&self, task: TaskId) -> Result<String, Error> {
        let label = format!("{}={task}", spec::LABEL_TASK);
        let found = self.node_containers(label).await?;
        self.forget(task);
        for container in found {
            let Some(id) = container.id else { continue };
            let part = container.labels.unwrap_or_default().remove(super::spec::group::LABEL);
            self.remember(task, &part.unwrap_or_default(), &id);
        }
        self.known(task).main.ok_or(Error::Missing)
    }

    fn known(&self, task: TaskId) -> ContainerIds {
        let ids = self.ids.lock();
        ids.get(&task).cloned().unwrap_or_default()
    }

    fn remember(&self, task: TaskId, part: &str, id: &str) {
        let mut ids = self.ids.lock();
        let known = ids.entry(task).or_default();
        if part.is_empty() {
            known.main = Some(id.to_owned());
            return;
        }
        known.auxiliaries.retain(|(name, _)| name != part);
        known.auxiliaries.push((part.to_owned(), id.to_owned()));
    }

    /// Whether this process itself started the task's container, so that the engine's `start` event can be ignored.
    /// Returns `true` only once per start.
    pub(super) fn has_started(&self, task: TaskId) -> bool {
        self.started.lock().remove(&task)
    }

    fn forget(&self, task: TaskId) {
        self.started.lock().remove(&task);
        self.ids.lock().remove(&task);
    }

    async fn node_containers(&self, label: String) -> Result<Vec<ContainerSummary>, Error> {
        let own = format!("{}={}", spec::LABEL_NODE, self.settings.node);
        self.containers([("label", vec![own, label])]).await
    }

    /// The containers that match all filters, running or not.
    async fn containers<const N: usize>(
        &self,
        filters: [(&'static str, Vec<String>); N],
    ) -> Result<Vec<ContainerSummary>, Error> {
        let filters = filters.into_iter().collect();
        let options =
            query::ListContainersOptionsBuilder::default().all(true).filters(&filters).build();
        self.call(Act::Query, FAST_REQUEST_TIMEOUT, |docker| async move {
            docker.list_containers(Some(options)).await
        })
        .await
    }

    async fn inspect_raw(&self, id: &str) -> Result<ContainerInspectResponse, Error> {
        self.call(Act::Query, FAST_REQUEST_TIMEOUT, |docker| async move {
            docker.inspect_container(id, None).await
        })
        .await
    }

    async fn inspect_by_id(&self, id: String) -> Result<Option<Container>, Error> {
        let mut found = self.inspect_raw(&id).await?;
        self.apply_health_result(&id, &mut found);
        let container = self::models::container(found);
        if let Some(container) = &container
            && container.pid > 0
            && !self.shares_pids.load(Ordering::Relaxed)
        {
            let shares_pids = is_process_of(container.pid, &container.id);
            self.shares_pids.store(shares_pids, Ordering::Relaxed);
        }
        Ok(container)
    }

    /// Sends the engine a request about a task's container. If the cached container ID is outdated, looks the container
    /// up again by label.
    async fn with_container<T, F, A>(&self, task: TaskId, request: A) -> Result<T, Error>
    where
        A: Fn(String) -> F + Send + Sync,
        F: Future<Output = Result<T, Error>> + Send,
        T: Send,
    {
        match request(self.id(task).await?).await {
            Err(Error::Missing) => {
                self.forget(task);
                request(self.find(task).await?).await
            }
            other => other,
        }
    }
}

/// Whether a process belongs to a container's cgroup. The check is needed because process IDs are reused.
fn is_process_of(pid: i64, container: &str) -> bool {
    cgroups_of(pid).is_ok_and(|groups| groups.contains(container))
}

fn cgroups_of(pid: i64) -> io::Result<String> {
    std::fs::read_to_string(format!("/proc/{pid}/cgroup"))
}

#[cfg(test)]
mod pull_tests;
#[cfg(test)]
mod tests;
