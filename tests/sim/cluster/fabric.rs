//! The network of a simulated machine.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use swarm_agent::{OverlayDriver, ProbeOutcome};
use swarm_domain::{AssignmentSet, TaskId};
use swarm_overlay::{NetworkApplyReport, NetworkReconcileScope};

use crate::net::{self, Host, HostState, Net};

/// The network of a machine: it accepts every plan, unless a fault has broken it.
#[derive(Debug)]
pub(crate) struct SimFabric {
    host: Host,
    net: Net,
    is_broken: AtomicBool,
    /// The last assignments that the machine was told to apply.
    assignments: Mutex<AssignmentSet>,
}

impl SimFabric {
    pub(crate) fn new(host: Host, net: Net) -> Self {
        Self { host, net, is_broken: AtomicBool::new(false), assignments: Mutex::default() }
    }

    pub(crate) fn set_broken(&self, is_broken: bool) {
        self.is_broken.store(is_broken, Ordering::Relaxed);
    }

    fn host_of(&self, gateway: Ipv4Addr) -> Option<Host> {
        let set = self.assignments.lock().unwrap();
        let peer = set.peer(set.network_nodes().find(|it| it.gateway == gateway)?.node)?;
        net::host((peer.addr, net::addr(0).port()).into())
    }
}

#[async_trait]
impl OverlayDriver for SimFabric {
    async fn apply(
        &self,
        set: &AssignmentSet,
        _: &BTreeMap<TaskId, bool>,
        _: NetworkReconcileScope,
    ) -> Result<NetworkApplyReport, swarm_overlay::Error> {
        self.assignments.lock().unwrap().clone_from(set);
        if self.is_broken.load(Ordering::Relaxed) {
            let reason = "the simulated kernel says no".to_owned();
            return Err(swarm_overlay::Error::Nft { reason });
        }
        Ok(NetworkApplyReport::default())
    }

    async fn probe_gateway(&self, _: Ipv4Addr, other: Ipv4Addr) -> ProbeOutcome {
        let Some(other) = self.host_of(other) else { return ProbeOutcome::NotSent };
        let is_connected = self.net.is_open(self.host, other) && self.net.is_open(other, self.host);
        if !is_connected || self.net.machine(other) == HostState::Silent {
            std::future::pending::<()>().await;
        }
        ProbeOutcome::Response
    }

    fn mtu(&self, _: IpAddr) -> u32 {
        1450
    }

    async fn teardown(&self) -> Result<(), swarm_overlay::Error> {
        Ok(())
    }
}
