//! Requests and responses over one stream: their order, and the end of a stream.

use bytes::Bytes;
use swarm_wire::manager::raft_client::RaftClient;
use swarm_wire::manager::raft_server::{Raft, RaftServer};
use swarm_wire::manager::{RaftMessage, SnapshotChunk};
use tokio::sync::Notify;
use tonic::Streaming;

use super::*;

/// A request that the echo server answers only after a notification.
const STUCK: u64 = 100;
/// A request that the echo server rejects.
const REFUSED: u64 = 200;

/// A clock that the test sets, as streams live for minutes.
#[derive(Debug, Default)]
struct ManualClock {
    system: SystemClock,
    seconds: AtomicU64,
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        self.system.now()
    }

    fn instant(&self) -> Instant {
        Instant(Duration::from_secs(self.seconds.load(Ordering::SeqCst)))
    }

    fn sleep(
        &self,
        duration: Duration,
    ) -> std::pin::Pin<Box<dyn std::future::Future<Output = ()> + Send>> {
        self.system.sleep(duration)
    }
}

/// A server that returns every request as its response.
#[derive(Clone, Debug, Default)]
struct Echo {
    clock: Arc<ManualClock>,
    streams: Arc<AtomicU64>,
    calls: Arc<AtomicU64>,
    go_on: Arc<Notify>,
    heard: Arc<Mutex<Vec<u64>>>,
}

impl Echo {
    fn counts(&self) -> (u64, u64) {
        (self.streams.load(Ordering::SeqCst), self.calls.load(Ordering::SeqCst))
    }

    async fn respond(self, request: RaftMessage) -> Result<RaftMessage, Status> {
        self.heard.lock().push(request.target);
        match request.target {
            STUCK => self.go_on.notified().await,
            REFUSED => return Err(Status::failed_precondition("not this")),
            _ => {}
        }
        Ok(request)
    }
}

#[async_trait]
impl Raft for Echo {
    type HeartbeatsStream = ResponseStream<RaftMessage>;

    async fn heartbeats(
        &self,
        request: Request<Streaming<RaftMessage>>,
    ) -> Result<Response<Self::HeartbeatsStream>, Status> {
        self.streams.fetch_add(1, Ordering::SeqCst);
        let (echo, clock) = (self.clone(), Arc::clone(&self.clock));
        let response = move |request| echo.clone().respond(request);
        Ok(Response::new(serve_requests(request.into_inner(), clock, response)))
    }

    async fn append(&self, request: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        self.clone().respond(request.into_inner()).await.map(Response::new)
    }

    async fn vote(&self, _: Request<RaftMessage>) -> Result<Response<RaftMessage>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn transfer_leader(
        &self,
        _: Request<RaftMessage>,
    ) -> Result<Response<RaftMessage>, Status> {
        Err(Status::unimplemented("not here"))
    }

    async fn snapshot(
        &self,
        _: Request<Streaming<SnapshotChunk>>,
    ) -> Result<Response<RaftMessage>, Status> {
        Err(Status::unimplemented("not here"))
    }
}

struct EchoCalls {
    channels: ManagerChannelPool,
    addr: SocketAddr,
}

#[async_trait]
impl StreamingRpcClient for EchoCalls {
    type Request = RaftMessage;
    type Reply = RaftMessage;

    async fn open(
        &self,
        requests: RequestQueue<RaftMessage>,
    ) -> Result<Response<Streaming<RaftMessage>>, Status> {
        RaftClient::new(self.channels.channel_for(self.addr, TrafficClass::Raft))
            .heartbeats(requests)
            .await
    }
}

/// An echo server, and a manager that sends requests to it.
struct Pair {
    harness: Harness,
    echo: Echo,
    channels: ManagerChannelPool,
    addr: SocketAddr,
}

impl Pair {
    async fn start(limits: ConnectionLimits) -> Self {
        let (harness, echo) = (Harness::start(ConnectionLimits::default()).await, Echo::default());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let serving = ServerConfig {
            identity: harness.identity(101, Role::Manager),
            directory: Arc::clone(&harness.directory) as Arc<dyn ClusterMembershipLookup>,
            routes: Routes::new(RaftServer::new(echo.clone())),
            env: harness.env.clone(),
            limits,
        };
        let scope = harness.server.clone();
        harness
            .server
            .spawn("member", async move { drop(serve(vec![listener], serving, &scope).await) });
        let channels = harness.channels(&harness.identity(2, Role::Manager));
        Self { harness, echo, channels, addr }
    }

    fn requests(&self) -> RequestStream<EchoCalls> {
        let ways = EchoCalls { channels: self.channels.clone(), addr: self.addr };
        RequestStream::new(ways)
    }
}

async fn ask(requests: &mut RequestStream<EchoCalls>, number: u64) -> Result<u64, Status> {
    let request = RaftMessage { target: number, payload: Bytes::new() };
    soon(requests.send(request)).await.map(|response| response.target)
}

#[tokio::test]
async fn requests_share_one_stream_and_keep_their_order() {
    let pair = Pair::start(ConnectionLimits::default()).await;
    let mut requests = pair.requests();
    for number in 0..20 {
        assert_eq!(ask(&mut requests, number).await.unwrap(), number);
    }
    assert_eq!(pair.echo.counts(), (1, 0));
    assert_eq!(*pair.echo.heard.lock(), (0..20).collect::<Vec<_>>());
}

#[tokio::test]
async fn late_response_is_discarded_and_a_stuck_stream_blocks_no_other() {
    let pair = Pair::start(ConnectionLimits::default()).await;
    let (mut stuck, mut other) = (pair.requests(), pair.requests());
    assert_eq!(ask(&mut stuck, 1).await.unwrap(), 1);
    let request = RaftMessage { target: STUCK, payload: Bytes::new() };
    let others = async {
        for number in 2..10 {
            assert_eq!(ask(&mut other, number).await.unwrap(), number);
        }
    };
    tokio::select! {
        biased;
        response = stuck.send(request) => panic!("{response:?}"),
        () = others => {}
    }
    pair.echo.go_on.notify_one();
    for number in 10..15 {
        assert_eq!(ask(&mut stuck, number).await.unwrap(), number);
    }
    assert_eq!(pair.echo.counts(), (3, 0), "the one that owed an answer was given up");
}

#[tokio::test]
async fn rejected_request_returns_its_error_and_the_next_one_succeeds() {
    let pair = Pair::start(ConnectionLimits::default()).await;
    let mut requests = pair.requests();
    for number in [1, 2] {
        assert_eq!(ask(&mut requests, number).await.unwrap(), number);
        let refusal = ask(&mut requests, REFUSED).await.unwrap_err();
        assert_eq!(
            (refusal.code(), refusal.message()),
            (tonic::Code::FailedPrecondition, "not this")
        );
    }
}

#[tokio::test]
async fn broken_stream_loses_no_response() {
    let limits =
        ConnectionLimits { sweep: Duration::from_millis(20), ..ConnectionLimits::default() };
    let pair = Pair::start(limits).await;
    let mut requests = pair.requests();
    assert_eq!(ask(&mut requests, 1).await.unwrap(), 1);
    let mut state = pair.channels.connection(pair.addr, TrafficClass::Raft);
    pair.harness.directory.removed.lock().insert(node(2));
    soon(state.wait_for(|state| *state != ConnectionState::Connected)).await.unwrap();
    pair.harness.directory.removed.lock().clear();
    assert_eq!(ask(&mut requests, 2).await.unwrap(), 2);
    assert_eq!(pair.echo.counts(), (2, 0));
}

#[tokio::test]
async fn long_lived_stream_is_authorized_again() {
    let pair = Pair::start(ConnectionLimits::default()).await;
    let mut requests = pair.requests();
    assert_eq!(ask(&mut requests, 1).await.unwrap(), 1);
    pair.echo.clock.seconds.store(61, Ordering::SeqCst);
    assert_eq!(ask(&mut requests, 2).await.unwrap(), 2);
    assert_eq!(pair.echo.counts(), (2, 0), "the gate lets it in again");
    assert_eq!(*pair.echo.heard.lock(), [1, 2], "no question is answered twice");
    pair.harness.directory.demoted.lock().insert(node(2));
    pair.echo.clock.seconds.store(122, Ordering::SeqCst);
    let refusal = ask(&mut requests, 3).await.unwrap_err();
    assert_eq!(refusal.code(), tonic::Code::PermissionDenied);
    assert_eq!(*pair.echo.heard.lock(), [1, 2]);
}
