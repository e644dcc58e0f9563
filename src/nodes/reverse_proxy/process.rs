//! Supervises the proxy process: starts it when it is first needed, sends it configuration changes, and restarts it if it
//! exits or hangs.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use swarm_domain::Position;
use swarm_domain::node::connectivity::ProxyStatus;
use swarm_domain::node::usage::ProxyTraffic;
use swarm_domain::route::responses::RouteResponses;
use swarm_env::Env;
use swarm_env::helper_process::{HelperChild, RestartDelay};
use tokio::sync::watch;

use super::config::ProxyConfig;
use super::dashboard_socket::DashboardSocket;
use super::protocol::{ProxyCommand, ProxyReport};
use super::traffic::{TrafficExpiry, add_usage};
use super::{ProxyConfigSources, ReverseProxySettings, pid_files};

/// The interval between pings of the proxy process. A hung process is killed 1.6 s after the next one.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The number of intervals without a report after which a busy proxy process is reported as not working.
const MAX_SILENT_INTERVALS: u32 = 3;
/// The sequence number that marks an acknowledgement request ([`ProxyCommand::Reach`]) to the proxy process as a liveness
/// ping. The sequence numbers for configuration changes start at 1.
const PING: u64 = 0;

/// The async task that starts, configures and restarts the proxy process.
#[derive(Debug)]
pub(super) struct ProxySupervisor {
    pub(super) settings: ReverseProxySettings,
    pub(super) env: Env,
    pub(super) sources: ProxyConfigSources,
    pub(super) applied_position: watch::Sender<Option<Position>>,
    pub(super) traffic: watch::Sender<Arc<ProxyTraffic>>,
    pub(super) responses: watch::Sender<Vec<RouteResponses>>,
    pub(super) traffic_expiry: TrafficExpiry,
    pub(super) status: watch::Sender<ProxyStatus>,
}

/// A running proxy process and the configuration that was sent to it.
struct ProxyProcess {
    helper: HelperChild,
    sent_config: ProxyConfig,
    /// The Raft log positions of the assignments that were sent to the proxy but are not yet acknowledged, keyed by the
    /// sequence number in [`ProxyCommand::Reach`].
    pending_barriers: BTreeMap<u64, Position>,
    reached: Option<Position>,
    /// The tasks with requests in flight, each with the Raft log position of the assignments that removed it from load
    /// balancing.
    busy: BTreeMap<String, Option<Position>>,
    next: u64,
    /// The number of ping intervals that have begun since the last report.
    silent_intervals: u32,
    /// Kills the process if it hangs while a ping is unanswered.
    watchdog: BoxFuture<'static, io::Error>,
}

impl ProxySupervisor {
    /// Keeps the proxy in sync with the assignments until the agent stops.
    pub(super) async fn run(mut self) {
        let mut delay = RestartDelay::default();
        let mut config = ProxyConfig::default();
        // Whether no proxy process is serving or draining without a time limit.
        let mut are_all_stopped = false;
        loop {
            config = self.current_config(&config);
            self.set_routes(&config);
            if !config.is_needed() {
                self.set_error(None);
                self.applied_position.send_replace(None);
                if !std::mem::replace(&mut are_all_stopped, true) {
                    pid_files::stop_all(&self.settings.run_dir);
                }
                if self.sources.assignments.changed().await.is_err() {
                    return;
                }
                continue;
            }
            are_all_stopped = false;
            let began = self.env.clock.instant();
            let ended = match self.spawn_proxy() {
                Ok(proxy) => self.supervise(proxy, &mut config).await,
                Err(error) => Err(error),
            };
            self.applied_position.send_replace(None);
            match ended {
                Ok(ProxySupervisionEndReason::AgentShutdown) => return,
                Ok(ProxySupervisionEndReason::NotNeeded) => continue,
                Err(error) => {
                    tracing::warn!(%error, "the reverse proxy process exited; restarting it");
                    self.set_error(Some(format!("its process exits or cannot start ({error})")));
                }
            }
            delay.wait(&self.env, began).await;
        }
    }

    fn current_config(&mut self, before: &ProxyConfig) -> ProxyConfig {
        // The agent publishes the certificates before it clears this flag, so the flag is read first.
        let are_pending = *self.sources.are_certificates_pending.borrow_and_update();
        let set = Arc::clone(&self.sources.assignments.borrow_and_update());
        let local = Arc::clone(&self.sources.local.borrow_and_update());
        let mut config = before.next(&set, self.settings.node, &local);
        config.are_certificates_pending = are_pending;
        // Two versions of the assignments can have the same position, if only their endpoints differ.
        let in_kernel = self.sources.network_assignments.borrow().clone();
        if !Arc::ptr_eq(&in_kernel.items, &set.items)
            || !in_kernel.endpoints.differences(&set.endpoints).is_empty()
        {
            config.keep_service_ports_of(before);
        }
        config
    }

    fn set_routes(&self, config: &ProxyConfig) {
        self.status.send_if_modified(|status| {
            let before = std::mem::replace(&mut status.routes, Arc::clone(&config.routes));
            !Arc::ptr_eq(&before, &config.routes)
        });
    }

    fn set_error(&self, error: Option<String>) {
        self.status.send_if_modified(|status| {
            let is_new = status.error != error;
            status.error = error;
            is_new
        });
    }

    /// Handles a report from the proxy process. Any report also counts as proof that the process is alive.
    fn handle_report(&mut self, proxy: &mut ProxyProcess, report: ProxyReport) {
        self.set_error(None);
        proxy.silent_intervals = 0;
        proxy.watchdog = Box::pin(std::future::pending());
        match report {
            ProxyReport::Usage(usage) => {
                let set = Arc::clone(&self.sources.assignments.borrow());
                let services = set.endpoints.values().map(|it| &*it.name);
                let routes = proxy.sent_config.routes.routes.iter().map(|it| &*it.name);
                self.traffic.send_modify(|all| {
                    let all = Arc::make_mut(all);
                    add_usage(all, &usage);
                    self.traffic_expiry.expire(all, routes, services, self.env.clock.instant());
                });
            }
            ProxyReport::Responses(responses) => drop(self.responses.send_replace(responses)),
            ProxyReport::Ready => {
                self.status.send_modify(|status| status.unhealthy_tasks.clear());
                self.applied_position.send_replace(proxy.applied_position());
            }
            ProxyReport::Unhealthy(tasks) => {
                let tasks = tasks.iter().filter_map(|id| id.parse().ok()).collect();
                self.status.send_modify(|status| status.unhealthy_tasks = tasks);
            }
            ProxyReport::Reached(PING) => {}
            report => {
                proxy.handle_report(report, self.position());
                self.applied_position.send_replace(proxy.applied_position());
            }
        }
    }

    /// Pings the proxy process, unless it has not responded to the last ping.
    async fn ping(&self, proxy: &mut ProxyProcess) -> io::Result<()> {
        proxy.silent_intervals = proxy.silent_intervals.saturating_add(1);
        if proxy.silent_intervals == 1 {
            proxy.watchdog = Box::pin(proxy.helper.kill_when_hung());
            return proxy.helper.send(&ProxyCommand::Reach(PING)).await;
        }
        if proxy.silent_intervals > MAX_SILENT_INTERVALS {
            let pid = proxy.helper.child.id().unwrap_or_default();
            self.set_error(Some(format!(
                "the reverse proxy process {pid} is busy and does not respond: if you kill it, a \
                 new one will be started"
            )));
        }
        Ok(())
    }

    fn spawn_proxy(&self) -> io::Result<ProxyProcess> {
        let listeners = &self.settings.listeners;
        let [http, https] = [&listeners.http, &listeners.https].map(|it| it.try_clone());
        let helper = HelperChild::start("front", [http?.into(), https?.into()], &self.env)?;
        if let Err(error) = pid_files::record(&self.settings.run_dir, helper.process().0) {
            tracing::warn!(%error, "cannot record the reverse proxy process; the daemon will not be able to stop it");
        }
        Ok(ProxyProcess {
            helper,
            sent_config: ProxyConfig::default(),
            pending_barriers: BTreeMap::new(),
            reached: None,
            busy: BTreeMap::new(),
            next: 0,
            silent_intervals: 0,
            watchdog: Box::pin(std::future::pending()),
        })
    }

    /// Sends configuration changes to a proxy process until it exits or is no longer needed. Once this process receives the
    /// client connections, earlier proxy processes are signalled to drain.
    async fn supervise(
        &mut self,
        mut proxy: ProxyProcess,
        config: &mut ProxyConfig,
    ) -> io::Result<ProxySupervisionEndReason> {
        let dashboard = DashboardSocket::bind(self.env.entropy.id(), proxy.helper.child.id())?;
        proxy.helper.send(&ProxyCommand::DashboardSocket(dashboard.address().to_owned())).await?;
        let queue = self.settings.dashboard_connections.clone();
        let clock = Arc::clone(&self.env.clock);
        let mut accepting = std::pin::pin!(dashboard.accept_into(&queue, &*clock));
        proxy.send_config(config, self.position()).await?;
        proxy.helper.send(&ProxyCommand::Begin).await?;
        let mut next_ping = clock.tick(PING_INTERVAL);
        let (mut is_ready, mut has_taken_over) = (false, false);
        loop {
            let is_open = self.sources.network_assignments.borrow().position != Position::default();
            if is_ready && !has_taken_over && is_open {
                has_taken_over = true;
                pid_files::hand_over_to(&self.settings.run_dir, proxy.helper.child.id());
            }
            tokio::select! {
                changed = self.sources.assignments.changed() => {
                    if changed.is_err() {
                        return Ok(ProxySupervisionEndReason::AgentShutdown);
                    }
                }
                Ok(()) = self.sources.local.changed() => {}
                Ok(()) = self.sources.are_certificates_pending.changed() => {}
                Ok(()) = self.sources.network_assignments.changed() => {
                    if !config.has_obsolete_service_ports {
                        continue;
                    }
                }
                never = &mut accepting => match never {},
                hung = &mut proxy.watchdog => return Err(hung),
                () = &mut next_ping => {
                    next_ping = clock.tick(PING_INTERVAL);
                    self.ping(&mut proxy).await?;
                    continue;
                }
                report = proxy.helper.channel.receiver.receive() => {
                    let report: ProxyReport = match report {
                        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                            return Err(io::Error::other(proxy.helper.child.wait().await?.to_string()));
                        }
                        report => report?,
                    };
                    is_ready |= report == ProxyReport::Ready;
                    self.handle_report(&mut proxy, report);
                    continue;
                }
            }
            *config = self.current_config(config);
            self.set_routes(config);
            if !config.is_needed() {
                return Ok(ProxySupervisionEndReason::NotNeeded);
            }
            proxy.send_config(config, self.position()).await?;
        }
    }

    fn position(&self) -> Position {
        self.sources.assignments.borrow().position
    }
}

enum ProxySupervisionEndReason {
    AgentShutdown,
    /// Supervision ended because there are no more routes and no callers of services to serve.
    NotNeeded,
}

impl ProxyProcess {
    /// Sends the configuration changes to the proxy process, followed by a request to acknowledge them. `at` is the Raft
    /// log position of the assignments that they come from.
    async fn send_config(&mut self, config: &ProxyConfig, at: Position) -> io::Result<()> {
        for command in config.commands_since(&self.sent_config) {
            self.helper.send(&command).await?;
        }
        self.sent_config = config.clone();
        for (task, removed_at) in &mut self.busy {
            let is_removed = !config.has_task(task);
            *removed_at = is_removed.then(|| removed_at.unwrap_or(at));
        }
        self.next += 1;
        self.pending_barriers.insert(self.next, at);
        self.helper.send(&ProxyCommand::Reach(self.next)).await
    }

    fn handle_report(&mut self, report: ProxyReport, now: Position) {
        match report {
            ProxyReport::Reached(number) => {
                self.reached = self.pending_barriers.remove(&number).or(self.reached);
            }
            ProxyReport::Busy(tasks) => {
                let before = std::mem::take(&mut self.busy);
                self.busy.extend(tasks.into_iter().map(|task| {
                    let previous = before.get(&task).copied().flatten();
                    let removed_at =
                        (!self.sent_config.has_task(&task)).then(|| previous.unwrap_or(now));
                    (task, removed_at)
                }));
            }
            ProxyReport::Problem(problem) => {
                tracing::warn!(problem, "the reverse proxy reported an error")
            }
            ProxyReport::Access(request) => tracing::info!(target: "access", "{request}"),
            ProxyReport::Ready
            | ProxyReport::Usage(_)
            | ProxyReport::Responses(_)
            | ProxyReport::Unhealthy(_) => {}
        }
    }

    /// Returns the Raft log position up to which the proxy has applied the assignments. While a removed task still has
    /// requests in flight, the result stays below the position of the assignments that removed the task.
    fn applied_position(&self) -> Option<Position> {
        let reached = self.reached.unwrap_or_default();
        let held = self.busy.values().flatten().min();
        let held = held.map(|it| Position { index: it.index.saturating_sub(1), ..*it });
        Some(held.map_or(reached, |held| held.min(reached)))
    }
}
