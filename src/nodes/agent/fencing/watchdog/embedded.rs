//! A watchdog within the agent's own process, for tests. It keeps the lease table, and leaves the containers to the agent.

use std::collections::BTreeSet;
use std::io;

use async_trait::async_trait;
use parking_lot::Mutex;
use swarm_domain::TaskId;
use swarm_env::{Env, Instant};

use super::{
    LeaseWatchdog, VolumeLeaseTable, WatchdogLink, WatchdogRequest, WritePermit, WriterContainers,
};

#[derive(Debug)]
pub struct EmbeddedWatchdog {
    env: Env,
    running: Mutex<Option<LeaseWatchdog>>,
}

#[derive(Debug)]
struct InvisibleContainers;

impl WriterContainers for InvisibleContainers {
    fn enforce(&mut self, _: TaskId, _: &BTreeSet<String>, _: WritePermit) -> io::Result<bool> {
        Ok(false)
    }

    fn forget(&mut self, _: TaskId) {}
}

impl EmbeddedWatchdog {
    pub const fn new(env: Env) -> Self {
        Self { env, running: Mutex::new(None) }
    }
}

#[async_trait]
impl WatchdogLink for EmbeddedWatchdog {
    fn now(&self) -> Instant {
        self.env.clock.instant()
    }

    async fn call(&self, request: WatchdogRequest) -> io::Result<VolumeLeaseTable> {
        let running = self.running.lock();
        Ok(running.as_ref().ok_or(io::ErrorKind::NotConnected)?.handle(request))
    }

    async fn start(&self) -> io::Result<()> {
        let watchdog = LeaseWatchdog::new(self.env.clone(), Box::new(InvisibleContainers));
        *self.running.lock() = Some(watchdog);
        Ok(())
    }

    async fn kill(&self) {
        *self.running.lock() = None;
    }
}
