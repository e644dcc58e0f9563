//! A netlink socket on which the kernel announces changes of the network.

use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::Arc;

use rtnetlink::sys::Socket;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::Error;

/// The size of the socket's queue. The overlay's own changes are announced too, thousands at a time.
const QUEUE_BYTES: usize = 4 << 20;
const HEADER_BYTES: usize = 16;

/// A subscription to some groups of a netlink protocol. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Notifications(Arc<Subscription>);

#[derive(Debug)]
struct Subscription {
    socket: Socket,
    readiness: AsyncFd<OwnedFd>,
}

/// The error for notifications that the kernel has dropped, because the queue was full.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NotificationsLost;

impl Notifications {
    pub(crate) fn subscribe(protocol: i32, groups: &[u32]) -> Result<Self, Error> {
        let open = || {
            let socket = Socket::new(protocol)?;
            socket.bind_auto()?;
            socket.set_nonblocking(true)?;
            // The kernel silently applies its own limit.
            socket.set_rx_buf_sz(QUEUE_BYTES)?;
            groups.iter().try_for_each(|group| socket.add_membership(*group))?;
            #[expect(
                deprecated,
                reason = "sound for an `OwnedFd`, and its successor has no safe signature"
            )]
            let readiness =
                AsyncFd::with_interest(socket.as_fd().try_clone_to_owned()?, Interest::READABLE)?;
            Ok(Self(Arc::new(Subscription { socket, readiness })))
        };
        open().map_err(|error: io::Error| match error.kind() {
            io::ErrorKind::PermissionDenied => Error::NotPermitted,
            _ => Error::Kernel {
                act: "subscribe to changes of the network".to_owned(),
                reason: error.to_string(),
            },
        })
    }

    /// Completes when notifications may have arrived since it last completed. Cancel-safe.
    pub(crate) async fn arrived(&self) {
        match self.0.readiness.readable().await {
            Ok(mut ready) => ready.clear_ready(),
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }

    /// Passes each queued message, with its header, to `each`.
    pub(crate) fn drain(&self, mut each: impl FnMut(&[u8])) -> Result<(), NotificationsLost> {
        let mut outcome = Ok(());
        loop {
            let datagram = match self.0.socket.recv_from_full() {
                Ok((datagram, _)) => datagram,
                Err(error) if error.raw_os_error() == Some(nix::libc::ENOBUFS) => {
                    outcome = Err(NotificationsLost);
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return outcome,
                Err(_) => return Err(NotificationsLost),
            };
            let mut rest = datagram.as_slice();
            while let Some(length) = rest.first_chunk::<4>().map(|it| u32::from_ne_bytes(*it)) {
                let length = usize::try_from(length).unwrap_or(usize::MAX).max(HEADER_BYTES);
                let Some(message) = rest.get(..length) else { break };
                each(message);
                rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
            }
        }
    }
}
