//! Balances client connections across the worker threads. Otherwise, the thread that wakes first would accept all pending
//! connections and keep them for hours.

use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tokio::sync::mpsc;

/// The maximum number of connections that are queued for one thread.
const HANDOFF_QUEUE_CAPACITY: usize = 256;

/// A connection that has been accepted but is not served yet.
#[derive(Debug)]
pub(super) struct AcceptedConnection {
    pub(super) stream: TcpStream,
    pub(super) from: SocketAddr,
    /// Whether the connection arrived on the HTTPS port.
    pub(super) secure: bool,
}

/// A guard that counts a connection towards a thread's load until it is dropped.
#[derive(Debug)]
pub(super) struct ConnectionSlot(Arc<AtomicUsize>);

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The channel on which a thread receives connections that other threads accepted.
pub(super) type HandoffReceiver = mpsc::Receiver<(AcceptedConnection, ConnectionSlot)>;

/// A thread's number of connections, and the channel for handing connections to it.
#[derive(Debug)]
struct ThreadLoad {
    count: Arc<AtomicUsize>,
    handoff_sender: mpsc::Sender<(AcceptedConnection, ConnectionSlot)>,
}

impl ThreadLoad {
    fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    fn acquire_slot(&self) -> ConnectionSlot {
        self.count.fetch_add(1, Ordering::Relaxed);
        ConnectionSlot(Arc::clone(&self.count))
    }
}

/// Assigns accepted connections to the least loaded worker thread.
#[derive(Debug)]
pub(super) struct ConnectionBalancer(Vec<ThreadLoad>);

impl ConnectionBalancer {
    pub(super) fn new(threads: usize) -> (Self, Vec<HandoffReceiver>) {
        let each = (0..threads).map(|_| {
            let (handoff_sender, handoff_receiver) = mpsc::channel(HANDOFF_QUEUE_CAPACITY);
            (ThreadLoad { count: Arc::default(), handoff_sender }, handoff_receiver)
        });
        let (loads, handoff_receiver) = each.unzip();
        (Self(loads), handoff_receiver)
    }

    /// Passes a new connection to the worker thread with the fewest connections. Returns the connection instead, for the
    /// accepting thread to serve, in two cases: the accepting thread has at most one eighth more connections than the
    /// least loaded thread, or that thread's queue is full or closed.
    pub(super) fn hand_off(
        &self,
        thread: usize,
        new: AcceptedConnection,
    ) -> Option<(AcceptedConnection, ConnectionSlot)> {
        let own = &self.0[thread];
        let least = self.0.iter().min_by_key(|it| it.count());
        let other = least.filter(|it| it.count() + it.count() / 8 < own.count());
        let new = match other {
            Some(other) => {
                other.handoff_sender.try_send((new, other.acquire_slot())).err()?.into_inner().0
            }
            None => new,
        };
        Some((new, own.acquire_slot()))
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpListener};

    use super::*;

    #[test]
    fn connections_are_balanced_across_running_threads() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let from = listener.local_addr().unwrap();
        let (spread, mut others) = ConnectionBalancer::new(3);
        let accept = |count: usize| -> Vec<_> {
            let new = || AcceptedConnection {
                stream: TcpStream::connect(from).unwrap(),
                from,
                secure: false,
            };
            (0..count).filter_map(|_| spread.hand_off(0, new())).collect()
        };
        let kept = accept(12);
        assert_eq!((kept.len(), others[1].len(), others[2].len()), (4, 4, 4));
        drop(kept);
        let kept = accept(4);
        assert_eq!(kept.len(), 4, "those that have ended do not count");
        others.iter_mut().for_each(HandoffReceiver::close);
        assert_eq!(accept(5).len(), 5, "none goes to a thread that has ended");
    }
}
