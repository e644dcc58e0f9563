//! The connections of sessions: messages arrive complete and in order, or the connection breaks. A
//! lost message is sent again, as TCP does, until one end gives up.

use swarm_transport::{LinkError, PING_INTERVAL};
use swarm_wire::node::{AgentMessage, ManagerMessage};

use super::*;

/// The delay from a loss to the retransmission.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);

/// An end of a session's connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum End {
    Agent,
    Manager,
}

impl End {
    pub(crate) const fn other(self) -> Self {
        match self {
            Self::Agent => Self::Manager,
            Self::Manager => Self::Agent,
        }
    }
}

/// A message of a session's connection.
#[derive(Clone, Debug)]
pub(crate) enum Packet {
    FromAgent(AgentMessage),
    FromManager(Result<ManagerMessage, LinkError>),
    /// The other end was closed.
    Closed,
    /// The connection is broken.
    Broken,
}

/// A connection between an agent and a manager.
pub(super) struct Conn {
    agent: Host,
    manager: Host,
    /// The messages on their way to each end, and the earliest time at which each may arrive.
    to_agent: VecDeque<(Duration, Packet)>,
    to_manager: VecDeque<(Duration, Packet)>,
}

impl Conn {
    /// The hosts that send to and receive at an end.
    const fn endpoints(&self, to: End) -> (Host, Host) {
        match to {
            End::Agent => (self.manager, self.agent),
            End::Manager => (self.agent, self.manager),
        }
    }

    const fn queue(&mut self, to: End) -> &mut VecDeque<(Duration, Packet)> {
        match to {
            End::Agent => &mut self.to_agent,
            End::Manager => &mut self.to_manager,
        }
    }
}

impl Net {
    /// Opens a connection from an agent to a manager, and returns its number.
    pub(crate) fn connect(&self, agent: Host, manager: Host) -> u64 {
        let mut inner = self.lock();
        inner.sequence += 1;
        let id = inner.sequence;
        let (to_agent, to_manager) = (VecDeque::new(), VecDeque::new());
        inner.conns.insert(id, Conn { agent, manager, to_agent, to_manager });
        id
    }

    /// Sends a packet to one end of a connection.
    pub(crate) fn send_packet(&self, conn: u64, to: End, packet: Packet) {
        self.lock().send_packet(conn, to, packet);
    }

    /// Closes a connection from one end.
    pub(crate) fn close(&self, conn: u64, by: End) {
        self.send_packet(conn, by.other(), Packet::Closed);
    }

    /// Resets a connection of which one end knows nothing, because the process that opened it has
    /// ended.
    pub(crate) fn reset(&self, conn: u64, by: End) {
        let mut inner = self.lock();
        if let Some(mut gone) = inner.conns.remove(&conn) {
            let (_, other) = gone.endpoints(by.other());
            gone.queue(by).clear();
            inner.notify_broken(other, conn, by.other(), Duration::ZERO);
        }
    }

    /// Closes all connections of a process that has ended, as the host's kernel does.
    pub(crate) fn died(&self, host: Host) {
        let mut inner = self.lock();
        let of_host = inner.conns.iter().flat_map(|(id, conn)| {
            let ends = [(End::Agent, conn.agent), (End::Manager, conn.manager)];
            ends.into_iter().filter(|(_, at)| *at == host).map(|(end, _)| (*id, end))
        });
        for (conn, end) in of_host.collect::<Vec<_>>() {
            inner.send_packet(conn, end.other(), Packet::Closed);
        }
    }
}

impl Inner {
    fn send_packet(&mut self, conn: u64, to: End, packet: Packet) {
        let Some((from, host)) = self.conns.get(&conn).map(|it| it.endpoints(to)) else { return };
        let endpoints =
            if from == host { LinkConditions::GOOD } else { self.link_conditions(from, host) };
        let delay = self.rng.millis(endpoints.delay.0, endpoints.delay.1.max(endpoints.delay.0));
        let at = self.now + delay.max(Duration::from_millis(1));
        let Some(open) = self.conns.get_mut(&conn) else { return };
        let queue = open.queue(to);
        let at = queue.back().map_or(at, |(last, _)| at.max(*last));
        queue.push_back((at, packet));
        if queue.len() == 1 {
            self.wake(host, at, conn, to);
        }
    }

    fn wake(&mut self, host: Host, at: Duration, conn: u64, end: End) {
        self.sequence += 1;
        self.on_their_way.insert((host, at, self.sequence), (host, Message::Due { conn, end }));
    }

    /// Takes the packets that have arrived at one end.
    pub(super) fn due(&mut self, conn: u64, end: End, arrived: &mut Vec<Message>) {
        let now = self.now;
        let Some(open) = self.conns.get_mut(&conn) else { return };
        let (from, to) = open.endpoints(end);
        let Some(since) = open.queue(end).front().map(|(at, _)| *at) else { return };
        let endpoints =
            if from == to { LinkConditions::GOOD } else { self.link_conditions(from, to) };
        let fate = self.rng.below(1_000);
        if endpoints.is_cut || self.machine(to) == HostState::Silent || fate < endpoints.lost {
            self.lost += 1;
            if now.saturating_sub(since) > KEEP_ALIVE {
                // The agent gives up first, and the manager does not hear of that.
                return self.break_off(conn, PING_INTERVAL);
            }
            return self.wake(to, now + RETRANSMIT_DELAY, conn, end);
        }
        if fate < endpoints.lost + endpoints.broken {
            return self.break_off(conn, Duration::ZERO);
        }
        let Some(open) = self.conns.get_mut(&conn) else { return };
        let queue = open.queue(end);
        let mut packets = Vec::new();
        while let Some((_, packet)) = queue.pop_front_if(|(at, _)| *at <= now) {
            packets.push(packet);
        }
        let next = queue.front().map(|(at, _)| *at);
        let is_closed = packets.iter().any(|packet| matches!(packet, Packet::Closed));
        for packet in packets {
            self.delivered += 1;
            self.hash_into_trace(&[conn, from as u64, to as u64, packet.kind()]);
            arrived.push(Message::Packet { conn, end, packet });
        }
        if is_closed {
            self.conns.remove(&conn);
        } else if let Some(at) = next {
            self.wake(to, at, conn, end);
        }
    }

    /// Breaks a connection and notifies both ends.
    fn break_off(&mut self, conn: u64, manager_delay: Duration) {
        if let Some(gone) = self.conns.remove(&conn) {
            self.notify_broken(gone.agent, conn, End::Agent, Duration::ZERO);
            self.notify_broken(gone.manager, conn, End::Manager, manager_delay);
        }
    }

    fn notify_broken(&mut self, host: Host, conn: u64, end: End, delay: Duration) {
        self.sequence += 1;
        let key = (host, self.now + delay + Duration::from_millis(1), self.sequence);
        let message = Message::Packet { conn, end, packet: Packet::Broken };
        self.on_their_way.insert(key, (host, message));
    }
}

impl Packet {
    fn kind(&self) -> u64 {
        use swarm_wire::node::manager_message::Kind;
        match self {
            Self::FromAgent(_) => 20,
            Self::FromManager(Ok(message)) => match &message.kind {
                Some(Kind::Assignments(diff)) => 21 + diff.put.len() as u64 * 64,
                Some(_) | None => 22,
            },
            Self::FromManager(Err(_)) => 23,
            Self::Closed => 24,
            Self::Broken => 25,
        }
    }
}
