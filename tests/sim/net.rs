//! A simulated network: calls between members are messages that are delayed, lost or never sent, or
//! whose connection breaks. A host whose process has ended refuses calls; a host that is off stays
//! silent.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use swarm_domain::NodeId;
use swarm_domain::node::Role;
use swarm_env::Env;
use swarm_raft::{InboundRpcHandler, PeerError, PeerTransport, RaftPeer};
use swarm_wire::manager::{LeaseBatch, ProposeReply, ProposeRequest};
use tokio::sync::oneshot;

use crate::rng::Rng;
use streams::Conn;
pub(crate) use streams::{End, Packet};

/// The time after which a connection with a silent other end is given up, as in `transport`: for
/// the connection that carries snapshots, and for all others.
const BULK_KEEP_ALIVE: Duration = Duration::from_secs(6);
pub(crate) const KEEP_ALIVE: Duration = Duration::from_millis(1_500);

mod streams;

/// The number of a host, from 0.
pub(crate) type Host = usize;

/// The address of a host's manager.
pub(crate) fn addr(host: Host) -> SocketAddr {
    let [high, low] = u16::try_from(host + 1).unwrap().to_be_bytes();
    ([192, 168, high, low], 2377).into()
}

pub(crate) fn host(addr: SocketAddr) -> Option<Host> {
    match addr {
        SocketAddr::V4(addr) => {
            let [_, _, high, low] = addr.ip().octets();
            usize::from(u16::from_be_bytes([high, low])).checked_sub(1)
        }
        SocketAddr::V6(_) => None,
    }
}

/// A call to a member.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    Vote(Bytes),
    Append(Bytes),
    Transfer(Bytes),
    Snapshot(Bytes, Bytes),
    Propose(ProposeRequest),
    ReadIndex,
    Leases(LeaseBatch),
    /// An agent opens a session: the number of its connection, its node, its certificate's role.
    Open(u64, NodeId, Role),
    /// A node renews its certificate.
    Certify(NodeId),
    /// A node with a manager's certificate asks to become a member.
    Join(NodeId, SocketAddr),
}

/// The response to a call.
#[derive(Clone, Debug)]
pub(crate) enum Response {
    Payload(Bytes),
    Proposed(ProposeReply),
    Index(u64),
    /// The role of a new certificate, or the Raft id of a new member.
    Certified(Role),
    Joined(u64),
    Done,
}

type Reply = Result<Response, PeerError>;

/// A message on its way to a host.
#[expect(clippy::large_enum_variant, reason = "few messages are on their way at a time")]
pub(crate) enum Message {
    Request {
        id: u64,
        from: Host,
        to: RaftPeer,
        call: Call,
    },
    Reply {
        id: u64,
        reply: Reply,
    },
    /// A packet arrives at one end of a connection.
    Packet {
        conn: u64,
        end: End,
        packet: Packet,
    },
    /// Packets that wait for one end of a connection may be due.
    Due {
        conn: u64,
        end: End,
    },
}

/// How a machine reacts to messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HostState {
    /// The machine's process runs.
    Serves,
    /// The machine's process has ended: connections are refused.
    Refuses,
    /// The machine is off: nothing responds.
    Silent,
}

/// The faults and delay of the link from one host to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LinkConditions {
    /// Whether the packets of the managers' port are dropped, and whether those of the overlay network are.
    pub(crate) is_cut: bool,
    pub(crate) is_overlay_cut: bool,
    /// The number of messages in a thousand that are lost, and that break their connection.
    pub(crate) lost: u64,
    pub(crate) broken: u64,
    /// The shortest and longest delay, in milliseconds.
    pub(crate) delay: (u64, u64),
}

impl LinkConditions {
    pub(crate) const GOOD: Self =
        Self { is_cut: false, is_overlay_cut: false, lost: 0, broken: 0, delay: (1, 3) };
    pub(crate) const CUT: Self = Self { is_cut: true, is_overlay_cut: true, ..Self::GOOD };

    pub(crate) fn worst(self, other: Self) -> Self {
        Self {
            is_cut: self.is_cut || other.is_cut,
            is_overlay_cut: self.is_overlay_cut || other.is_overlay_cut,
            lost: self.lost.max(other.lost),
            broken: self.broken.max(other.broken),
            delay: self.delay.max(other.delay),
        }
    }
}

struct Inner {
    now: Duration,
    rng: Rng,
    sequence: u64,
    ways: BTreeMap<(Host, Host), LinkConditions>,
    machines: BTreeMap<Host, HostState>,
    /// The messages in flight with their senders, by recipient, time of arrival and number.
    on_their_way: BTreeMap<(Host, Duration, u64), (Host, Message)>,
    conns: BTreeMap<u64, Conn>,
    /// The waiting callers, and the time after which each notices that its connection is dead.
    waiting: BTreeMap<u64, (oneshot::Sender<Reply>, Duration)>,
    delivered: u64,
    lost: u64,
    trace: u64,
}

/// The network. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Net {
    inner: Arc<Mutex<Inner>>,
}

impl fmt::Debug for Net {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Net")
    }
}

impl Net {
    pub(crate) fn new(rng: Rng) -> Self {
        let inner = Inner {
            now: Duration::ZERO,
            rng,
            sequence: 0,
            ways: BTreeMap::new(),
            machines: BTreeMap::new(),
            on_their_way: BTreeMap::new(),
            conns: BTreeMap::new(),
            waiting: BTreeMap::new(),
            delivered: 0,
            lost: 0,
            trace: 0,
        };
        Self { inner: Arc::new(Mutex::new(inner)) }
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap()
    }

    pub(crate) fn set_machine(&self, host: Host, machine: HostState) {
        self.lock().machines.insert(host, machine);
    }

    pub(crate) fn set_link(&self, from: Host, to: Host, change: impl FnOnce(&mut LinkConditions)) {
        change(self.lock().ways.entry((from, to)).or_insert(LinkConditions::GOOD));
    }

    pub(crate) fn heal(&self) {
        self.lock().ways.clear();
    }

    /// The numbers of delivered and lost messages, and a digest of all messages in order.
    pub(crate) fn counts(&self) -> (u64, u64, u64) {
        let inner = self.lock();
        (inner.delivered, inner.lost, inner.trace)
    }

    /// Takes the messages that have arrived at a host.
    pub(crate) fn arrived(&self, to: Host, now: Duration) -> Vec<Message> {
        let mut inner = self.lock();
        inner.now = now;
        let due: Vec<_> = inner
            .on_their_way
            .range((to, Duration::ZERO, 0)..=(to, now, u64::MAX))
            .map(|(key, _)| *key)
            .collect();
        let mut arrived = Vec::new();
        for key in due {
            let Some((from, message)) = inner.on_their_way.remove(&key) else { continue };
            if let Message::Due { conn, end } = message {
                inner.due(conn, end, &mut arrived);
                continue;
            }
            if matches!(message, Message::Packet { .. }) {
                arrived.push(message);
                continue;
            }
            if inner.link_conditions(from, to).is_cut || inner.machine(to) == HostState::Silent {
                inner.lose(from, to, &message);
                continue;
            }
            inner.delivered += 1;
            inner.hash_into_trace(&[key.2, from as u64, to as u64, message.kind()]);
            arrived.push(message);
        }
        arrived
    }

    pub(crate) fn machine(&self, host: Host) -> HostState {
        self.lock().machine(host)
    }

    pub(crate) fn is_open(&self, from: Host, to: Host) -> bool {
        !self.lock().link_conditions(from, to).is_cut
    }

    /// Whether a connection to the managers' port can last between two hosts.
    pub(crate) fn carries_control(&self, one: Host, other: Host) -> bool {
        let link = self.lock().both_ways(one, other);
        !link.is_cut && link.broken < 1_000
    }

    /// Whether a host gets responses from another one through the overlay network.
    pub(crate) fn carries_overlay(&self, from: Host, to: Host) -> bool {
        let inner = self.lock();
        !inner.both_ways(from, to).is_overlay_cut && inner.machine(to) != HostState::Silent
    }

    /// Sends a packet through the overlay network, and returns the time until its response; `None` if either is lost.
    pub(crate) fn overlay_round_trip(&self, from: Host, to: Host) -> Option<Duration> {
        self.carries_overlay(from, to).then_some(())?;
        let mut inner = self.lock();
        let mut one_way = |from, to| {
            let LinkConditions { lost, delay, .. } = inner.link_conditions(from, to);
            (!inner.rng.permille(lost)).then(|| inner.rng.millis(delay.0, delay.1))
        };
        Some(one_way(from, to)? + one_way(to, from)?)
    }

    /// Delivers a response to its caller.
    pub(crate) fn complete(&self, id: u64, reply: Reply) {
        let waiting = self.lock().waiting.remove(&id);
        if let Some((waiting, _)) = waiting {
            waiting.send(reply).ok();
        }
    }

    /// Sends a response back.
    pub(crate) fn respond(&self, from: Host, to: Host, id: u64, reply: Reply) {
        self.lock().send(from, to, Message::Reply { id, reply });
    }

    /// Calls another process and waits for its response.
    pub(crate) async fn request(
        &self,
        env: &Env,
        from: Host,
        to: RaftPeer,
        call: Call,
        limit: Duration,
    ) -> Reply {
        let target = host(to.addr).ok_or(PeerError::Timeout)?;
        let (answer, answered) = oneshot::channel();
        let id = {
            let mut inner = self.lock();
            inner.sequence += 1;
            let id = inner.sequence;
            let is_bulk = matches!(call, Call::Snapshot(..));
            let keep_alive = if is_bulk { BULK_KEEP_ALIVE } else { KEEP_ALIVE };
            inner.waiting.insert(id, (answer, keep_alive));
            let request = Message::Request { id, from, to, call };
            inner.send(from, target, request);
            id
        };
        let _waiting = Waiting { net: self, id };
        match env.clock.timeout(limit, answered).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) | Err(_) => Err(PeerError::Timeout),
        }
    }

    pub(crate) fn link(&self, from: Host, env: &Env) -> Arc<dyn PeerTransport> {
        Arc::new(Link { net: self.clone(), from, env: env.clone() })
    }
}

impl Message {
    const fn kind(&self) -> u64 {
        match self {
            Self::Request { call, .. } => match call {
                Call::Vote(_) => 1,
                Call::Append(_) => 2,
                Call::Transfer(_) => 3,
                Call::Snapshot(..) => 4,
                Call::Propose(_) => 5,
                Call::ReadIndex => 6,
                Call::Leases(_) => 9,
                Call::Open(..) => 10,
                Call::Certify(_) => 12,
                Call::Join(..) => 13,
            },
            Self::Reply { reply: Ok(_), .. } => 7,
            Self::Reply { reply: Err(_), .. } => 8,
            Self::Packet { .. } | Self::Due { .. } => 11,
        }
    }
}

impl Inner {
    fn link_conditions(&self, from: Host, to: Host) -> LinkConditions {
        self.ways.get(&(from, to)).copied().unwrap_or(LinkConditions::GOOD)
    }

    fn both_ways(&self, one: Host, other: Host) -> LinkConditions {
        self.link_conditions(one, other).worst(self.link_conditions(other, one))
    }

    fn hash_into_trace(&mut self, values: &[u64]) {
        let now = u64::try_from(self.now.as_micros()).unwrap_or(u64::MAX);
        for value in values.iter().chain([&now]) {
            self.trace = Rng::new(self.trace ^ value).next();
        }
    }

    fn machine(&self, host: Host) -> HostState {
        self.machines.get(&host).copied().unwrap_or(HostState::Silent)
    }

    /// Drops a message. Its caller gets no response until the connection is found to be dead.
    fn lose(&mut self, from: Host, to: Host, message: &Message) {
        self.lost += 1;
        let (id, caller) = match message {
            Message::Request { id, .. } => (*id, from),
            Message::Reply { id, .. } => (*id, to),
            Message::Packet { .. } | Message::Due { .. } => return,
        };
        let Some((_, keep_alive)) = self.waiting.get(&id) else { return };
        let reply = Err(PeerError::Other("the connection is dead".to_owned()));
        self.sequence += 1;
        let key = (caller, self.now + *keep_alive, self.sequence);
        self.on_their_way.insert(key, (caller, Message::Reply { id, reply }));
    }

    fn send(&mut self, from: Host, to: Host, message: Message) {
        let link_conditions = self.link_conditions(from, to);
        let fate = self.rng.below(1_000);
        let delay = self
            .rng
            .millis(link_conditions.delay.0, link_conditions.delay.1.max(link_conditions.delay.0));
        if link_conditions.is_cut || fate < link_conditions.lost {
            return self.lose(from, to, &message);
        }
        let at = self.now + delay.max(Duration::from_millis(1));
        self.sequence += 1;
        if fate < link_conditions.lost + link_conditions.broken {
            self.lost += 1;
            if let Message::Request { id, .. } = message {
                // The caller cannot know whether the message arrived before the connection broke.
                let reply = Err(PeerError::Other("the connection broke".to_owned()));
                let back = Message::Reply { id, reply };
                self.on_their_way.insert((from, at, self.sequence), (to, back));
            }
            return;
        }
        self.on_their_way.insert((to, at, self.sequence), (from, message));
    }
}

/// Carries out a request in the process that received it.
pub(crate) async fn serve(inbound: &InboundRpcHandler, to: RaftPeer, call: Call) -> Reply {
    match call {
        Call::Vote(payload) => {
            inbound.check_target(to.id)?;
            inbound.vote(&payload).await.map(Response::Payload)
        }
        Call::Append(payload) => {
            inbound.check_target(to.id)?;
            inbound.append(&payload).await.map(Response::Payload)
        }
        Call::Transfer(payload) => {
            inbound.check_target(to.id)?;
            inbound.transfer(&payload).await.map(Response::Payload)
        }
        Call::Snapshot(header, data) => {
            inbound.check_target(to.id)?;
            inbound.snapshot(&header, data).await.map(Response::Payload)
        }
        Call::Propose(request) => inbound.propose(request).await.map(Response::Proposed),
        Call::ReadIndex => inbound.read_index().await.map(Response::Index),
        Call::Leases(_) | Call::Open(..) | Call::Certify(_) | Call::Join(..) => {
            Err(PeerError::Other("this is no business of the replica".to_owned()))
        }
    }
}

/// The connections from one process to the others.
#[derive(Debug)]
struct Link {
    net: Net,
    from: Host,
    env: Env,
}

/// The interval at which a caller checks whether the other process still runs.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Removes a caller from the list when the caller stops waiting.
struct Waiting<'a> {
    net: &'a Net,
    id: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.net.lock().waiting.remove(&self.id);
    }
}

impl Link {
    async fn call(&self, to: RaftPeer, call: Call, limit: Duration) -> Reply {
        self.net.request(&self.env, self.from, to, call, limit).await
    }

    async fn payload(&self, to: RaftPeer, call: Call, limit: Duration) -> Result<Bytes, PeerError> {
        match self.call(to, call, limit).await? {
            Response::Payload(payload) => Ok(payload),
            other => Err(PeerError::Other(format!("{other:?} is no payload"))),
        }
    }
}

#[async_trait]
impl PeerTransport for Link {
    async fn vote(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        self.payload(to, Call::Vote(payload), limit).await
    }

    async fn append(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        self.payload(to, Call::Append(payload), limit).await
    }

    async fn transfer(
        &self,
        to: RaftPeer,
        payload: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        self.payload(to, Call::Transfer(payload), limit).await
    }

    async fn snapshot(
        &self,
        to: RaftPeer,
        header: Bytes,
        data: Bytes,
        limit: Duration,
    ) -> Result<Bytes, PeerError> {
        self.payload(to, Call::Snapshot(header, data), limit).await
    }

    async fn propose(
        &self,
        to: RaftPeer,
        request: ProposeRequest,
        limit: Duration,
    ) -> Result<ProposeReply, PeerError> {
        match self.call(to, Call::Propose(request), limit).await? {
            Response::Proposed(reply) => Ok(reply),
            other => Err(PeerError::Other(format!("{other:?} is no outcome"))),
        }
    }

    async fn read_index(&self, to: RaftPeer, limit: Duration) -> Result<u64, PeerError> {
        match self.call(to, Call::ReadIndex, limit).await? {
            Response::Index(index) => Ok(index),
            other => Err(PeerError::Other(format!("{other:?} is no index"))),
        }
    }

    async fn closed(&self, to: RaftPeer) {
        let Some(target) = host(to.addr) else { return std::future::pending().await };
        let mut stood = false;
        loop {
            let is_open =
                self.net.is_open(self.from, target) && self.net.is_open(target, self.from);
            match self.net.machine(target) {
                HostState::Serves => stood |= is_open,
                HostState::Refuses if stood && is_open => return,
                HostState::Refuses | HostState::Silent => {}
            }
            self.env.clock.sleep(POLL_INTERVAL).await;
        }
    }
}
