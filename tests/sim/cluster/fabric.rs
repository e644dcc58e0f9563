//! The network of a simulated machine.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use async_trait::async_trait;
use swarm_agent::{OverlayDriver, ProbeOutcome};
use swarm_domain::{AssignmentSet, NodeId, TaskId};
use swarm_overlay::{NetworkApplyReport, NetworkReconcileScope};

use super::engine::Engine;
use super::watchdog::SimWatchdog;
use crate::net::{self, Host, Net};

/// The network of a machine: it accepts every plan, unless a fault has broken it.
#[derive(Debug)]
pub(crate) struct SimFabric {
    host: Host,
    net: Net,
    is_broken: AtomicBool,
    kernel: Arc<Kernel>,
    kernels: Kernels,
}

/// The kernels of all machines, which respond to probes.
pub(crate) type Kernels = Arc<Mutex<BTreeMap<Host, Arc<Kernel>>>>;

#[derive(Debug)]
pub(crate) struct Kernel {
    routes: Mutex<Arc<KernelRoutes>>,
    engine: Engine,
    watchdog: SimWatchdog,
}

impl Kernel {
    fn responds(&self, task: Option<TaskId>) -> bool {
        let routes = self.routes.lock().unwrap();
        let is_ready = |task| {
            routes.local.get(&task) != Some(&false)
                && !self.watchdog.blocks(task)
                && self.engine.running().iter().any(|it| it.task == task)
        };
        routes.has_overlay() && task.is_none_or(is_ready)
    }
}

/// What the daemon has last applied. It stays in the kernel while the daemon hangs or is gone.
#[derive(Debug, Default)]
pub(crate) struct KernelRoutes {
    set: AssignmentSet,
    local: BTreeMap<TaskId, bool>,
}

impl KernelRoutes {
    /// The tasks among which new connections to a service are balanced.
    pub(crate) fn backends(&self, service: &str) -> Vec<TaskId> {
        let endpoints = self
            .set
            .endpoints
            .values()
            .filter(|it| it.name == service)
            .flat_map(|it| &it.endpoints);
        endpoints
            .filter(|it| it.serving && self.local.get(&it.task) != Some(&false))
            .map(|it| it.task)
            .collect()
    }

    fn task_at(&self, addr: Ipv4Addr) -> Option<(NodeId, TaskId)> {
        let mut endpoints = self.set.endpoints.values().flat_map(|it| &it.endpoints);
        endpoints.find(|it| it.addr == addr).map(|it| (it.node, it.task))
    }

    /// Whether the overlay network was set up since the boot. The kernel then replies to any task of a node that it knows.
    pub(crate) fn has_overlay(&self) -> bool {
        self.set.network_nodes().next().is_some()
    }
}

impl SimFabric {
    pub(crate) fn new(
        host: Host,
        net: Net,
        kernels: &Kernels,
        engine: Engine,
        watchdog: SimWatchdog,
    ) -> Self {
        let kernel = Arc::new(Kernel { routes: Mutex::default(), engine, watchdog });
        kernels.lock().unwrap().insert(host, Arc::clone(&kernel));
        Self { host, net, is_broken: AtomicBool::new(false), kernel, kernels: Arc::clone(kernels) }
    }

    pub(crate) fn set_broken(&self, is_broken: bool) {
        self.is_broken.store(is_broken, Ordering::Relaxed);
    }

    pub(crate) fn routes(&self) -> Arc<KernelRoutes> {
        Arc::clone(&self.kernel.routes.lock().unwrap())
    }

    /// Forgets everything, as a kernel does that boots.
    pub(crate) fn clear(&self) {
        *self.kernel.routes.lock().unwrap() = Arc::default();
    }

    async fn probe(&self, node: Option<NodeId>, task: Option<TaskId>) -> ProbeOutcome {
        let routes = self.routes();
        if !routes.has_overlay() {
            return ProbeOutcome::NotSent;
        }
        let peer = node.and_then(|it| routes.set.peer(it));
        let host = peer.and_then(|it| net::host((it.addr, 0).into()));
        let host = host.filter(|it| self.kernels.lock().unwrap()[it].responds(task));
        match host.and_then(|it| self.net.overlay_round_trip(self.host, it)) {
            Some(round_trip) => tokio::time::sleep(round_trip).await,
            None => std::future::pending().await,
        }
        ProbeOutcome::Response
    }
}

#[async_trait]
impl OverlayDriver for SimFabric {
    async fn apply(
        &self,
        set: &AssignmentSet,
        local: &BTreeMap<TaskId, bool>,
        _: NetworkReconcileScope,
    ) -> Result<NetworkApplyReport, swarm_overlay::Error> {
        if self.is_broken.load(Ordering::Relaxed) {
            let reason = "the simulated kernel says no".to_owned();
            return Err(swarm_overlay::Error::Nft { reason });
        }
        *self.kernel.routes.lock().unwrap() =
            Arc::new(KernelRoutes { set: set.clone(), local: local.clone() });
        Ok(NetworkApplyReport::default())
    }

    async fn probe_gateway(&self, _: Ipv4Addr, other: Ipv4Addr) -> ProbeOutcome {
        let node =
            self.routes().set.network_nodes().find(|it| it.gateway == other).map(|it| it.node);
        self.probe(node, None).await
    }

    async fn probe_task(&self, _: Ipv4Addr, addr: Ipv4Addr) -> ProbeOutcome {
        let (node, task) = self.routes().task_at(addr).unzip();
        self.probe(node, task).await
    }

    fn mtu(&self, _: IpAddr) -> u32 {
        1450
    }

    async fn teardown(&self) -> Result<(), swarm_overlay::Error> {
        Ok(())
    }
}
