//! The worker components, which every node runs: the agent with its tasks, the overlay network, the DNS server and the
//! reverse proxy.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use swarm_agent::ClusterLeaveMode;
use swarm_agent::fencing::watchdog::WatchdogProcess;
use swarm_api::LeaveMode;
use swarm_domain::NodeId;
use swarm_domain::access::swarm_api::node_socket;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::node::Role;
use swarm_env::{AsyncTaskScope, Env};
use swarm_identity::Identity;
use swarm_overlay::ReverseProxyPorts;
use swarm_runtime::Runtime;
use swarm_transport::ManagerLink;
use tokio::sync::{mpsc, watch};

use super::membership::record::MembershipRecord;
use super::settings::NodeSettings;

/// How long a worker's async tasks may take to stop.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay between attempts to open the DNS server's port.
const DNS_BIND_RETRY_DELAY: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(super) struct RunningWorker {
    agent: swarm_agent::AgentHandle,
    overlay: swarm_overlay::OverlayHandle,
    scope: AsyncTaskScope,
    env: Env,
    run_dir: PathBuf,
}

/// Whether only the daemon stops, or the whole host shuts down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShutdownKind {
    /// Only the daemon stops; the host and its containers keep running.
    DaemonOnly,
    /// The host is shutting down or restarting, which stops its containers.
    WholeHost,
}

#[derive(Clone, Debug)]
pub(super) struct WorkerDependencies {
    pub(super) env: Env,
    pub(super) settings: NodeSettings,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) link: Arc<dyn ManagerLink>,
    /// The queue of the reverse proxy's connections that are to be forwarded to a manager's API.
    pub(super) dashboard_connections: mpsc::Sender<swarm_reverse_proxy::DashboardConnection>,
}

impl RunningWorker {
    /// Starts the agent, the overlay network and the DNS server.
    pub(super) async fn start(
        parts: &WorkerDependencies,
        record: &MembershipRecord,
        managers: Vec<SocketAddr>,
        scope: &AsyncTaskScope,
    ) -> anyhow::Result<Self> {
        let scope = scope.child("worker");
        let started = Self::assemble(parts, record, managers, scope.clone()).await;
        if started.is_err() && !scope.shutdown(STOP_TIMEOUT).await {
            tracing::warn!("timed out stopping the worker after its start failed");
        }
        started
    }

    async fn assemble(
        parts: &WorkerDependencies,
        record: &MembershipRecord,
        managers: Vec<SocketAddr>,
        scope: AsyncTaskScope,
    ) -> anyhow::Result<Self> {
        let WorkerDependencies { env, settings, runtime, link, dashboard_connections } =
            parts.clone();
        let listeners = swarm_reverse_proxy::ReverseProxyListeners::open()
            .context("cannot open the listeners of the reverse proxy")?;
        let [http, https] =
            listeners.ports().context("cannot open the listeners of the reverse proxy")?;
        let network = swarm_overlay::OverlaySettings {
            node: record.node,
            dns_port: settings.dns_port,
            reverse_proxy: Some(ReverseProxyPorts { http, https }),
            guarded: settings.guarded.clone(),
            run_dir: settings.run_dir.clone(),
        };
        let overlay = swarm_overlay::start(network, env.clone(), scope.child("overlay"))
            .await
            .context("cannot prepare the overlay network")?;
        let agent_settings = swarm_agent::AgentSettings {
            data_dir: settings.state_dir.join("agent"),
            node_socket: node_socket(&settings.state_dir),
            run_dir: settings.run_dir.clone(),
            node: record.node,
            addr: record.advertise.ip(),
            local_addr: record.local,
            data_path: record.data_path,
            is_behind_nat: record.behind_nat,
            managers,
            timing: Timing::DEFAULT,
            node_policy: settings.guard(),
            csi_plugins: settings.csi_plugins.clone(),
        };
        let network = Arc::new(overlay.clone());
        let watchdog = Arc::new(WatchdogProcess::new(&env, &agent_settings, Arc::clone(&link)));
        let deps = swarm_agent::AgentDependencies {
            env: env.clone(),
            runtime,
            link,
            overlay: network,
            watchdog,
        };
        let agent = swarm_agent::start(agent_settings, deps, &scope)
            .await
            .context("cannot start the agent")?;
        start_dns(&settings, record.node, env.clone(), &agent, &scope);
        let proxy = swarm_reverse_proxy::ReverseProxySettings {
            listeners,
            dashboard_connections,
            node: record.node,
            run_dir: settings.run_dir.clone(),
        };
        start_reverse_proxy(proxy, parts.env.clone(), &agent, &overlay, &scope);
        Ok(Self { agent, overlay, scope, env, run_dir: settings.run_dir })
    }

    pub(super) fn role(&self) -> watch::Receiver<Option<Role>> {
        self.agent.role()
    }

    /// Returns a watch channel with the digest of the root CA certificates that this node should trust.
    pub(super) fn trust_wanted(&self) -> watch::Receiver<Option<[u8; 32]>> {
        self.agent.desired_trust()
    }

    /// Rotates the node's key for encrypted networks whenever its certificate changes.
    pub(super) fn rotate_tunnel_key_on_renewal(
        &self,
        mut identity: watch::Receiver<Arc<Identity>>,
    ) {
        let overlay = self.overlay.clone();
        self.scope.spawn("tunnel key", async move {
            while identity.changed().await.is_ok() {
                identity.mark_unchanged();
                overlay.renew_key();
            }
        });
    }

    pub(super) fn agent(&self) -> swarm_agent::AgentHandle {
        self.agent.clone()
    }

    pub(super) fn managers(&self) -> Vec<(swarm_domain::NodeId, SocketAddr)> {
        self.agent.managers().borrow().clone()
    }

    /// Returns a watch channel with the managers' addresses. It holds the initial addresses that are passed in (`first`)
    /// until the agent has received a list from a manager.
    pub(super) fn addresses(
        &self,
        first: &[SocketAddr],
        scope: &AsyncTaskScope,
    ) -> watch::Receiver<Vec<SocketAddr>> {
        let (addresses, receiver) = watch::channel(first.to_vec());
        let mut managers = self.agent.managers();
        scope.spawn("manager-addresses", async move {
            loop {
                let known: Vec<_> =
                    managers.borrow_and_update().iter().map(|(_, addr)| *addr).collect();
                if !known.is_empty() {
                    addresses.send_replace(known);
                }
                if managers.changed().await.is_err() {
                    return;
                }
            }
        });
        receiver
    }

    /// Watches the address of the manager that the agent has a session with.
    pub(super) fn connected(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.agent.connected()
    }

    /// Stops the async tasks; containers keep running.
    pub(super) async fn stop(self) {
        if !self.scope.shutdown(STOP_TIMEOUT).await {
            tracing::warn!("timed out stopping the worker");
        }
        self.agent.unpause_containers().await;
    }

    /// Settles with the managers what becomes of the at-most-once tasks when the daemon exits.
    pub(super) async fn prepare_stop(&self, host: ShutdownKind) {
        match host {
            ShutdownKind::DaemonOnly => self.agent.prepare_daemon_stop().await,
            ShutdownKind::WholeHost => self.agent.hand_over_volumes().await,
        }
    }

    /// Stops the async tasks when the daemon exits. If the host is shutting down, the managers are notified first.
    pub(super) async fn shut_down(self, host: ShutdownKind) {
        if host == ShutdownKind::WholeHost {
            self.agent.prepare_host_shutdown().await;
        }
        self.stop().await;
    }

    /// Stops the async tasks and removes the node's tasks and network, because the node is leaving the cluster. Returns
    /// an error message for each container that remains.
    pub(super) async fn tear_down(self, leave: LeaveMode) -> Vec<String> {
        let farewell = match leave {
            LeaveMode::Gracefully | LeaveMode::ForceWithGrace => ClusterLeaveMode::Graceful,
            LeaveMode::Force => ClusterLeaveMode::Forced,
        };
        let left = self.agent.clone().leave(farewell).await;
        let (env, run_dir) = (self.env.clone(), self.run_dir.clone());
        self.stop().await;
        swarm_reverse_proxy::stop_leftover_process(&run_dir);
        swarm_dns::stop_fallback(&run_dir, &env).await;
        left
    }
}

/// Starts the DNS server as soon as its port is free. Until then the node gets no new tasks, because they could not
/// resolve names.
fn start_dns(
    settings: &NodeSettings,
    node: NodeId,
    env: Env,
    agent: &swarm_agent::AgentHandle,
    scope: &AsyncTaskScope,
) {
    let settings = swarm_dns::DnsServerSettings {
        port: settings.dns_port,
        node,
        upstreams: settings.upstream_dns.clone(),
        fallback: Some(settings.run_dir.clone()),
    };
    let sources = swarm_dns::DnsRecordSources {
        assignments: agent.routes(),
        local: agent.local(),
        engine_resolvers: agent.engine_resolvers(),
    };
    let (agent, dns_scope) = (agent.clone(), scope.child("dns"));
    scope.spawn("names", async move {
        while let Err(error) =
            swarm_dns::start(settings.clone(), env.clone(), sources.clone(), dns_scope.clone())
                .await
        {
            agent.set_problem(Some(error.to_string()));
            env.clock.sleep(DNS_BIND_RETRY_DELAY).await;
        }
        agent.set_problem(None);
    });
}

/// Starts the reverse proxy, and passes its status, its request metrics and its applied Raft log position to the agent.
fn start_reverse_proxy(
    settings: swarm_reverse_proxy::ReverseProxySettings,
    env: Env,
    agent: &swarm_agent::AgentHandle,
    overlay: &swarm_overlay::OverlayHandle,
    scope: &AsyncTaskScope,
) {
    let sources = swarm_reverse_proxy::ProxyConfigSources {
        assignments: agent.routes(),
        local: agent.local(),
        are_certificates_pending: agent.are_certificates_pending(),
        network_assignments: overlay.applied_assignments(),
    };
    let proxy = swarm_reverse_proxy::start(settings, env, sources, scope);
    let (mut applied_position, mut traffic) = (proxy.applied_position(), proxy.traffic());
    let (mut status, mut responses) = (proxy.status(), proxy.responses());
    let agent = agent.clone();
    scope.spawn("reverse proxy status", async move {
        loop {
            tokio::select! {
                Ok(()) = applied_position.changed() => agent.set_proxy_position(*applied_position.borrow_and_update()),
                Ok(()) = traffic.changed() => {
                    agent.set_proxy_traffic(Arc::clone(&traffic.borrow_and_update()));
                }
                Ok(()) = responses.changed() => agent.record_responses(&responses.borrow_and_update()),
                Ok(()) = status.changed() => agent.set_proxy_status(status.borrow_and_update().clone()),
                else => return,
            }
        }
    });
}

/// Removes the tasks and the network of a node whose worker is not running. Returns an error message for each container
/// that remains.
pub(super) async fn clean_up_stopped_worker(
    env: &Env,
    settings: &NodeSettings,
    runtime: &dyn Runtime,
    node: NodeId,
    scope: &AsyncTaskScope,
) -> Vec<String> {
    let left = swarm_agent::remove_leftovers(env, runtime, &settings.run_dir).await;
    swarm_reverse_proxy::stop_leftover_process(&settings.run_dir);
    swarm_dns::stop_fallback(&settings.run_dir, env).await;
    let run_dir = settings.run_dir.clone();
    let network = swarm_overlay::OverlaySettings {
        node,
        dns_port: settings.dns_port,
        reverse_proxy: None,
        guarded: settings.guarded.clone(),
        run_dir,
    };
    let removed = match swarm_overlay::start(network, env.clone(), scope.child("overlay")).await {
        Ok(overlay) => overlay.teardown().await,
        Err(error) => Err(error),
    };
    if let Err(error) = removed {
        tracing::warn!(%error, "cannot remove the overlay network completely");
    }
    left
}
