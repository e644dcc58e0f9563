//! An in-memory network that finds members by address. Tests can partition members, and members can detect that another
//! member's process has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use parking_lot::Mutex;
use swarm_wire::manager::{ProposeReply, ProposeRequest};
use tokio::sync::watch;

use crate::{InboundRpcHandler, PeerError, PeerTransport, RaftPeer};

#[derive(Debug, Default)]
pub(super) struct Net {
    pub(super) members: Mutex<BTreeMap<SocketAddr, InboundRpcHandler>>,
    pub(super) cut: Mutex<BTreeSet<SocketAddr>>,
    /// A counter that increases when a member is added or removed.
    pub(super) changes: watch::Sender<u64>,
    /// Whether members see the end of a process, as on a network that resets connections.
    pub(super) tells_of_ends: bool,
}

impl Net {
    pub(super) fn add(&self, addr: SocketAddr, inbound: InboundRpcHandler) {
        self.members.lock().insert(addr, inbound);
        self.changes.send_modify(|count| *count += 1);
    }

    pub(super) fn remove(&self, addr: SocketAddr) {
        self.members.lock().remove(&addr);
        self.changes.send_modify(|count| *count += 1);
    }

    pub(super) fn cut(&self, addr: SocketAddr) {
        self.cut.lock().insert(addr);
    }

    pub(super) fn heal(&self, addr: SocketAddr) {
        self.cut.lock().remove(&addr);
    }

    pub(super) fn link(self: &Arc<Self>, from: SocketAddr) -> Arc<dyn PeerTransport> {
        Arc::new(MemoryTransport { net: Arc::clone(self), from })
    }
}

#[derive(Debug)]
struct MemoryTransport {
    net: Arc<Net>,
    from: SocketAddr,
}

impl MemoryTransport {
    async fn find(&self, to: RaftPeer, limit: Duration) -> Result<InboundRpcHandler, PeerError> {
        let is_cut = {
            let cut = self.net.cut.lock();
            cut.contains(&to.addr) || cut.contains(&self.from)
        };
        if is_cut {
            swarm_env::Env::system().clock.sleep(limit).await;
            return Err(PeerError::Timeout);
        }
        let inbound = self.net.members.lock().get(&to.addr).cloned();
        let inbound = inbound
            .ok_or_else(|| PeerError::Unreachable { addr: to.addr, reason: "refused".into() })?;
        inbound.check_target(to.id)?;
        Ok(inbound)
    }
}

#[async_trait]
impl PeerTransport for MemoryTransport {
    async fn vote(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        self.find(to, limit).await?.vote(&payload).await
    }

    async fn append(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        self.find(to, limit).await?.append(&payload).await
    }

    async fn transfer(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        self.find(to, limit).await?.transfer(&payload).await
    }

    async fn snapshot(
        &self,
        to: RaftPeer,
        header: Bytes,
        data: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        self.find(to, limit).await?.snapshot(&header, data).await
    }

    async fn propose(
        &self,
        to: RaftPeer,
        request: ProposeRequest,
        limit: Duration,
    ) -> Result<ProposeReply, PeerError> {
        self.find(to, limit).await?.propose(request).await
    }

    async fn read_index(&self, to: RaftPeer, limit: Duration) -> Result<u64, PeerError> {
        self.find(to, limit).await?.read_index().await
    }

    async fn closed(&self, to: RaftPeer) {
        if !self.net.tells_of_ends {
            return std::future::pending().await;
        }
        let mut changes = self.net.changes.subscribe();
        let mut stood = false;
        loop {
            changes.borrow_and_update();
            let stands = self.net.members.lock().contains_key(&to.addr);
            if stood && !stands {
                return;
            }
            stood = stands;
            changes.changed().await.unwrap();
        }
    }
}
