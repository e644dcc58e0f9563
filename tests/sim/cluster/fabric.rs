//! The network of a simulated machine.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Mutex;

use async_trait::async_trait;
use swarm_agent::OverlayDriver;
use swarm_domain::{AssignmentSet, Position, TaskId};
use swarm_overlay::{NetworkApplyReport, NetworkReconcileScope};

/// The network of a machine: it accepts every plan, unless a fault has broken it.
#[derive(Debug, Default)]
pub(crate) struct SimFabric {
    inner: Mutex<(bool, Position)>,
}

impl SimFabric {
    pub(crate) fn set_broken(&self, is_broken: bool) {
        self.inner.lock().unwrap().0 = is_broken;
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
        let mut inner = self.inner.lock().unwrap();
        if inner.0 {
            let reason = "the simulated kernel says no".to_owned();
            return Err(swarm_overlay::Error::Nft { reason });
        }
        inner.1 = set.position;
        Ok(NetworkApplyReport::default())
    }

    fn mtu(&self, _: IpAddr) -> u32 {
        1450
    }

    async fn teardown(&self) -> Result<(), swarm_overlay::Error> {
        Ok(())
    }
}
