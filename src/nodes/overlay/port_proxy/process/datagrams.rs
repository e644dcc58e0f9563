//! Proxies UDP for IPv6 clients. Each client gets its own upstream socket, on which the replies arrive.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, IoSliceMut};
use std::net::{SocketAddr, SocketAddrV6};
use std::os::fd::AsRawFd as _;
use std::sync::Arc;
use std::time::Duration;

use nix::libc::in6_pktinfo;
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrIn6, recvmsg, sendmsg,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::sync::{Notify, OwnedSemaphorePermit};

use super::SharedState;
use crate::port_proxy::source_address_for;

/// The idle timeout of a flow before and after its first reply. The values match the kernel's connection tracking.
const FLOW_IDLE_TIMEOUTS: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(120)];
/// The delay after a receive error, which prevents a busy loop.
const RECEIVE_ERROR_DELAY: Duration = Duration::from_millis(100);
const MAX_DATAGRAM_BYTES: usize = 65_536;

/// Identifies a UDP flow: the client's address, and the address of this host that it sends to.
type FlowKey = (SocketAddrV6, [u8; 16]);

pub(crate) struct UdpListener {
    shared: Arc<SharedState>,
    socket: UdpSocket,
    published: u16,
    flows: Mutex<BTreeMap<FlowKey, Arc<DatagramFlow>>>,
}

struct DatagramFlow {
    client: FlowKey,
    /// The address of this host that the UDP client sent to, which is used as the source address of replies.
    own: in6_pktinfo,
    /// The upstream socket, connected to the published port over IPv4.
    socket: UdpSocket,
    activity: Notify,
    _permit: OwnedSemaphorePermit,
}

impl UdpListener {
    pub(crate) const fn new(shared: Arc<SharedState>, socket: UdpSocket, published: u16) -> Self {
        Self { shared, socket, published, flows: Mutex::new(BTreeMap::new()) }
    }

    /// Receives datagrams from clients forever. Datagrams of new clients are dropped while the flow limit is reached.
    pub(crate) async fn serve(self: &Arc<Self>) {
        let mut buffer = vec![0; MAX_DATAGRAM_BYTES];
        loop {
            let got = self.socket.async_io(Interest::READABLE, || self.receive(&mut buffer));
            let Ok((length, from, own)) = got.await else {
                self.shared.env.clock.sleep(RECEIVE_ERROR_DELAY).await;
                continue;
            };
            let client = (from, own.ipi6_addr.s6_addr);
            let known = self.flows().get(&client).cloned();
            let flow = match known {
                Some(flow) => flow,
                None => match self.open_flow(client, own).await {
                    Ok(flow) => flow,
                    Err(_) => continue,
                },
            };
            let _lost = flow.socket.try_send(&buffer[..length]);
            flow.activity.notify_one();
        }
    }

    fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddrV6, in6_pktinfo)> {
        let mut control = nix::cmsg_space!(in6_pktinfo);
        let mut parts = [IoSliceMut::new(buffer)];
        let (fd, flags) = (self.socket.as_raw_fd(), MsgFlags::empty());
        let got = recvmsg::<SockaddrIn6>(fd, &mut parts, Some(&mut control), flags)?;
        let own = got.cmsgs()?.find_map(|control| match control {
            ControlMessageOwned::Ipv6PacketInfo(own) => Some(own),
            _ => None,
        });
        let (from, own) = got.address.zip(own).ok_or(io::ErrorKind::InvalidData)?;
        Ok((got.bytes, from.into(), own))
    }

    async fn open_flow(
        self: &Arc<Self>,
        client: FlowKey,
        mut own: in6_pktinfo,
    ) -> io::Result<Arc<DatagramFlow>> {
        let permit = Arc::clone(&self.shared.datagrams).try_acquire_owned();
        let permit = permit.map_err(io::Error::other)?;
        if !client.0.ip().is_unicast_link_local() {
            // Replies follow the host's routes, whichever interface the client came through.
            own.ipi6_ifindex = 0;
        }
        let socket =
            UdpSocket::bind(SocketAddr::from((source_address_for(*client.0.ip()), 0))).await?;
        socket
            .connect(SocketAddr::from((crate::port_proxy::UPSTREAM_ADDRESS, self.published)))
            .await?;
        // Until the runtime has seen that it is writable, `try_send` would lose the first datagram.
        socket.writable().await?;
        let flow = DatagramFlow { client, own, socket, activity: Notify::new(), _permit: permit };
        let flow = Arc::new(flow);
        self.flows().insert(client, Arc::clone(&flow));
        let (listener, reply_flow) = (Arc::clone(self), Arc::clone(&flow));
        self.shared.scope.spawn("datagrams", async move {
            listener.relay_replies(&reply_flow).await;
            listener.flows().remove(&reply_flow.client);
        });
        Ok(flow)
    }

    /// Forwards UDP replies from the published port back to the client, until the flow is idle or the published port
    /// refuses the traffic.
    async fn relay_replies(&self, flow: &DatagramFlow) {
        let mut idle_timeout = FLOW_IDLE_TIMEOUTS[0];
        loop {
            tokio::select! {
                ready = flow.socket.readable() => {
                    if ready.is_err() || self.forward_pending_replies(flow).is_err() {
                        return;
                    }
                    idle_timeout = FLOW_IDLE_TIMEOUTS[1];
                }
                () = flow.activity.notified() => {}
                () = self.shared.env.clock.sleep(idle_timeout) => return,
            }
        }
    }

    /// Forwards the replies that have arrived. Not async, so that idle flows hold no datagram buffer.
    fn forward_pending_replies(&self, flow: &DatagramFlow) -> io::Result<()> {
        let mut buffer = [0; MAX_DATAGRAM_BYTES];
        loop {
            let length = match flow.socket.try_recv(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) => return Err(error),
            };
            let sent = self.socket.try_io(Interest::WRITABLE, || {
                let (fd, parts) = (self.socket.as_raw_fd(), [IoSlice::new(&buffer[..length])]);
                let (own, to) = ([ControlMessage::Ipv6PacketInfo(&flow.own)], flow.client.0.into());
                sendmsg::<SockaddrIn6>(fd, &parts, &own, MsgFlags::empty(), Some(&to))
                    .map_err(io::Error::from)
            });
            // UDP is unreliable, so a failed send is ignored.
            drop(sent);
        }
    }

    fn flows(&self) -> MutexGuard<'_, BTreeMap<FlowKey, Arc<DatagramFlow>>> {
        self.flows.lock()
    }
}
