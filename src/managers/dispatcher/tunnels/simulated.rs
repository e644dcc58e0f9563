//! Fake agents for tests, behind the real tunnels of a dispatcher.

use super::*;
use crate::fuzz::{agent, alone};
use crate::{Dispatcher, SessionContext};

impl Dispatcher {
    /// Creates a dispatcher for tests that supports only tunnels to nodes.
    pub fn simulated(env: &Env, store: &Store, scope: &AsyncTaskScope) -> Self {
        let ended = AsyncTaskScope::root("ended");
        ended.cancel();
        let shared = SessionContext::clone(&alone(env, store, &ended).shared);
        shared.reporter.settle_all();
        let tunnels = NodeTunnels { scope: scope.child("tunnels"), ..shared.tunnels.clone() };
        Self { shared: Arc::new(SessionContext { tunnels, ..shared }) }
    }
}

/// The session of a fake agent, which receives the managers' tunnel requests.
#[derive(Debug)]
pub struct SimulatedSession {
    tunnels: NodeTunnels,
    node: NodeId,
    messages: mpsc::Receiver<Result<ManagerMessage, Status>>,
}

impl SimulatedSession {
    /// Connects a fake agent to the dispatcher, until the returned session is dropped.
    pub fn connect(tunnels: &NodeTunnels, node: NodeId) -> Self {
        let (outbox, messages) = mpsc::channel(16);
        tunnels.attach(node, agent(1, outbox));
        Self { tunnels: tunnels.clone(), node, messages }
    }

    /// Waits for a manager's next tunnel request, and returns it with the tunnel on which to respond.
    pub async fn next(&mut self) -> Option<(TunnelRequest, Tunnel)> {
        loop {
            let Some(ToAgent::Line(call)) = self.messages.recv().await?.ok()?.kind else {
                continue;
            };
            let (to, sent) = mpsc::channel(TUNNEL_QUEUE_CAPACITY);
            let sent = Box::pin(ReceiverStream::new(sent).map(Ok));
            if let Ok(received) = self.tunnels.complete_callback(self.node, &call.line, sent) {
                return Some((call.request.unwrap_or_default(), Tunnel::new(to, received)));
            }
        }
    }
}
