//! Refuses changes while the only manager's state is older than that of its nodes, because no node would get them.

use swarm_raft::{STATE_OUTDATED, StateFreshness, Store};
use swarm_state::{Change, ObjectKey};

use super::{App, Error, GrpcStatusCode, PROPOSE_TIMEOUT};

impl App {
    /// Checks that changes can take effect. Those that take access away always can: from an account, or from a node, which
    /// may be lying about its state.
    pub(super) async fn check_freshness(
        &self,
        store: &Store,
        changes: &[Change],
    ) -> Result<(), Error> {
        let freshness = store.freshness();
        if freshness.get() == StateFreshness::Unconfirmed {
            self.env.clock.timeout(PROPOSE_TIMEOUT, freshness.decided()).await.ok();
        }
        if freshness.get() != StateFreshness::Outdated
            || matches!(changes, [Change::Delete { key: ObjectKey::Node(_), .. }])
            || store.view().only_revokes_access(changes)
        {
            return Ok(());
        }
        Err(Error::control(GrpcStatusCode::FailedPrecondition, STATE_OUTDATED))
    }
}
