//! Moves the session from the manager in the agent's own process to one in another process
//! (docs/contributing/decisions.md#own-manager-last).
//!
//! The agent of the first node starts with its own manager, since there is no other, and so does an agent that found no
//! other manager after a restart. If that process dies, no manager sees the session close: the host would count as
//! unreachable, and its tasks would be replaced. So the agent migrates as soon as another manager is known.

use std::net::SocketAddr;
use std::time::Duration;

use swarm_env::ExponentialBackoff;

use super::ManagerConnector;
use crate::reconnect::SessionClient as _;
use crate::session::ManagerSession;

/// Maximum delay between two attempts to move the session to another manager. With it, a manager that never responds
/// costs one connection attempt every five minutes.
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// Schedules the agent's attempts to move its session from the manager in its own process to a manager on another node.
/// The schedule is kept across sessions, so that an agent does not flap between managers.
#[derive(Debug)]
pub(crate) struct SessionMigrationBackoff {
    back_off: ExponentialBackoff,
}

impl SessionMigrationBackoff {
    /// Creates the schedule for moving the agent's session to another node's manager. The first attempt is made about the
    /// duration `first` after such a manager appears, since a new manager must catch up with the Raft log.
    pub(crate) const fn new(first: Duration) -> Self {
        Self { back_off: ExponentialBackoff::new(first, MAX_BACKOFF) }
    }

    /// Records how long a session with a manager in another process lasted. A long session resets the backoff, so that
    /// the next attempt to move the session may start soon.
    pub(crate) fn record_session_duration(&mut self, lasted: Duration) {
        if lasted > self.back_off.peek() {
            self.back_off.reset();
        }
    }

    /// Waits until a session with another node's manager is open. Never completes if the agent's current session is
    /// already with a manager outside its own process.
    pub(crate) async fn connect_to_remote_manager<'a>(
        &mut self,
        connector: &'a ManagerConnector,
        from: SocketAddr,
    ) -> ManagerSession<'a> {
        let is_own = |manager: SocketAddr| connector.is_own(manager);
        let mut managers = connector.channels.session.managers.subscribe();
        while is_own(from) {
            let is_alone = |known: &Vec<(_, SocketAddr)>| known.iter().all(|(_, it)| is_own(*it));
            if managers.wait_for(|known| !is_alone(known)).await.is_err() {
                break;
            }
            self.back_off.wait(&connector.env).await;
            let Some(to) =
                connector.managers_in_order(Some(from)).into_iter().find(|it| !is_own(*it))
            else {
                continue;
            };
            match ManagerSession::open(connector, to).await {
                Ok(session) => return session,
                Err(error) => {
                    tracing::debug!(manager = %to, %error, "cannot move the session to this manager")
                }
            }
        }
        futures::future::pending().await
    }
}
