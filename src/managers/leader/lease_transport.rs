//! Sends lease renewals to the leader: in batches over gRPC, or by a direct call if this manager is the leader.

use std::net::SocketAddr;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::Mutex;
use swarm_domain::{Format, NodeId, Revision, SessionId};
use swarm_env::Env;
use swarm_raft::Store;
use swarm_transport::{
    RequestQueue, RequestStream, ResponseStream, StreamingRpcClient, serve_requests,
};
use swarm_wire::manager::leases_client::LeasesClient;
use swarm_wire::manager::leases_server::{self, LeasesServer};
use swarm_wire::manager::{Lease as WireLease, LeaseBatch, LeaseReply};
use tonic::transport::Channel;
use tonic::{Request, Response, Status, Streaming};

use super::leases::{LeaseRenewal, LeaseResponse, LeaseTable};

/// How long the leader may take to acknowledge a batch of lease renewals, unless the caller can wait longer.
const MIN_BATCH_TIMEOUT: Duration = Duration::from_millis(500);

/// An error in sending a batch of lease renewals to the leader.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LeaseError {
    #[error("there is no leader")]
    NoLeader,
    /// The leader did not respond in time, or rejected the batch.
    #[error("the leader did not accept the lease renewals: {0}")]
    Refused(String),
}

/// Opens a channel to another manager's port 2377.
pub type DialManager = Arc<dyn Fn(SocketAddr) -> Channel + Send + Sync>;

/// The transport that carries a batch of lease renewals to the leader: gRPC in production, a simulated network in tests.
#[async_trait]
pub trait LeaseTransport: Send + Sync + std::fmt::Debug {
    /// Sends a batch of lease renewals to the manager at `addr` and waits for its response.
    async fn renew(&self, addr: SocketAddr, batch: LeaseBatch) -> Result<LeaseReply, LeaseError>;
}

/// Sends batches of lease renewals over the gRPC stream `Leases.Keep`, to one leader at a time.
#[derive(derive_more::Debug)]
#[debug("GrpcLeaseTransport")]
pub struct GrpcLeaseTransport {
    dial: DialManager,
    /// The gRPC stream to the leader that received the last batch of lease renewals; `None` while a batch is in flight.
    requests: Mutex<Option<RequestStream<LeaseRenewalRpcs>>>,
}

impl GrpcLeaseTransport {
    /// Creates the gRPC transport for lease renewals. `dial` opens a channel to another manager.
    pub fn new(dial: DialManager) -> Self {
        Self { dial, requests: Mutex::new(None) }
    }
}

#[async_trait]
impl LeaseTransport for GrpcLeaseTransport {
    async fn renew(&self, addr: SocketAddr, batch: LeaseBatch) -> Result<LeaseReply, LeaseError> {
        let cached_stream =
            self.requests.lock().take().filter(|cached_stream| cached_stream.calls().addr == addr);
        let mut requests = cached_stream.unwrap_or_else(|| {
            let calls = LeaseRenewalRpcs { addr, dial: Arc::clone(&self.dial) };
            RequestStream::new(calls)
        });
        let response = requests.send(batch).await;
        *self.requests.lock() = Some(requests);
        response.map_err(|status| LeaseError::Refused(status.message().to_owned()))
    }
}

/// The stream `Leases.Keep`, which carries batches of lease renewals to one manager.
struct LeaseRenewalRpcs {
    addr: SocketAddr,
    dial: DialManager,
}

#[async_trait]
impl StreamingRpcClient for LeaseRenewalRpcs {
    type Request = LeaseBatch;
    type Reply = LeaseReply;

    async fn open(
        &self,
        requests: RequestQueue<LeaseBatch>,
    ) -> Result<Response<Streaming<LeaseReply>>, Status> {
        LeasesClient::new((self.dial)(self.addr)).keep(requests).await
    }
}

/// Sends batches of lease renewals to the leader, by a direct call if this manager is the leader. Cheap to clone.
#[derive(Clone, Debug)]
pub struct LeaseSender {
    env: Env,
    store: Store,
    table: LeaseTable,
    transport: Arc<dyn LeaseTransport>,
}

impl LeaseSender {
    /// Creates the sender through which this manager passes lease renewals to the leader.
    pub fn new(
        env: Env,
        store: Store,
        table: LeaseTable,
        transport: Arc<dyn LeaseTransport>,
    ) -> Self {
        Self { env, store, table, transport }
    }

    /// Sends one batch of lease renewals and waits for the leader's response for `timeout`, but at least half a second. Fails
    /// if no leader accepted the batch; the next batch repeats all leases.
    pub async fn send(
        &self,
        batch: &[LeaseRenewal],
        timeout: Duration,
    ) -> Result<LeaseResponse, LeaseError> {
        let now = self.env.clock.instant();
        if self.table.renew(batch, now) {
            return Ok(self.table.response(now));
        }
        let mut changes = self.store.leadership();
        let leadership = *changes.borrow();
        let (_, addr) =
            leadership.leader.filter(|_| !leadership.is_self).ok_or(LeaseError::NoLeader)?;
        let message = LeaseBatch { leases: batch.iter().map(to_wire).collect() };
        let renewed = self.transport.renew(addr, message);
        let renewed = tokio::select! {
            biased;
            renewed = self.env.clock.timeout(timeout.max(MIN_BATCH_TIMEOUT), renewed) => {
                renewed.unwrap_or_else(|elapsed| Err(LeaseError::Refused(elapsed.to_string())))
            }
            Ok(_) = changes.wait_for(|now| now.leader != leadership.leader) => Err(LeaseError::NoLeader),
        };
        let response = |it: LeaseReply| LeaseResponse {
            settled: Revision(it.settled),
            lacks_quorum: it.doubted,
        };
        renewed.map(response)
    }
}

fn to_wire(renewal: &LeaseRenewal) -> WireLease {
    WireLease {
        node: renewal.node.encode(),
        session: renewal.session.encode(),
        instance: renewal.instance.map_or(0, NonZeroU64::get),
        age_ms: u32::try_from(renewal.age.as_millis()).unwrap_or(u32::MAX),
        applied: renewal.applied.0,
        closed: renewal.closed,
        left: renewal.left,
        format: renewal.format.0,
    }
}

fn from_wire(lease: &WireLease) -> Option<LeaseRenewal> {
    Some(LeaseRenewal {
        node: NodeId::from_slice(&lease.node)?,
        session: SessionId::from_slice(&lease.session)?,
        instance: NonZeroU64::new(lease.instance),
        age: Duration::from_millis(u64::from(lease.age_ms)),
        applied: Revision(lease.applied),
        closed: lease.closed,
        left: lease.left,
        format: Format::reported(lease.format),
    })
}

/// The gRPC service that receives lease renewals from other managers.
#[derive(Clone, Debug)]
pub struct LeaseRenewalGrpcService {
    env: Env,
    table: LeaseTable,
}

impl LeaseRenewalGrpcService {
    /// Creates the gRPC service that receives lease renewals on the cluster management port, 2377.
    pub fn server(env: Env, table: LeaseTable) -> LeasesServer<Self> {
        LeasesServer::new(Self::new(env, table))
    }

    /// Creates the handler for lease renewals from other managers, independent of the transport.
    pub const fn new(env: Env, table: LeaseTable) -> Self {
        Self { env, table }
    }

    /// Merges a batch of lease renewals from another manager into the leader's lease table.
    pub fn receive(&self, batch: &LeaseBatch) -> Result<LeaseReply, Status> {
        let batch: Option<Vec<_>> = batch.leases.iter().map(from_wire).collect();
        let batch = batch
            .ok_or_else(|| Status::invalid_argument("a lease has an invalid node or session id"))?;
        let now = self.env.clock.instant();
        if self.table.renew(&batch, now) {
            let LeaseResponse { settled, lacks_quorum } = self.table.response(now);
            Ok(LeaseReply { settled: settled.0, doubted: lacks_quorum })
        } else {
            Err(Status::failed_precondition("this manager is not the leader"))
        }
    }
}

#[tonic::async_trait]
impl leases_server::Leases for LeaseRenewalGrpcService {
    type KeepStream = ResponseStream<LeaseReply>;

    async fn keep(
        &self,
        request: Request<Streaming<LeaseBatch>>,
    ) -> Result<Response<Self::KeepStream>, Status> {
        let rpc = self.clone();
        let response = move |batch| std::future::ready(rpc.receive(&batch));
        let clock = Arc::clone(&self.env.clock);
        Ok(Response::new(serve_requests(request.into_inner(), clock, response)))
    }

    async fn renew(&self, request: Request<LeaseBatch>) -> Result<Response<LeaseReply>, Status> {
        self.receive(request.get_ref()).map(Response::new)
    }
}
