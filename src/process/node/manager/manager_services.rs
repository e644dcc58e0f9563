//! Starts the services that a manager runs on top of its Raft replica, independently of the transport: agent sessions,
//! leases, and the leader's control loops. The daemon and the simulation (`tests/sim`) start the same services.

use std::sync::Arc;

use swarm_dispatcher::Dispatcher;
use swarm_domain::NodeId;
use swarm_domain::cluster::timing::Timing;
use swarm_env::{AsyncTaskScope, Env};
use swarm_leader::{DialManager, LeaseSender, LeaseTable, LeaseTransport};

/// A manager's connections to the other managers, except Raft's own.
#[derive(Clone, derive_more::Debug)]
#[debug("ManagerPeerConnections({leases:?})")]
pub struct ManagerPeerConnections {
    /// The intervals and timeouts that all services share.
    pub timing: Timing,
    /// The transport that forwards the agents' leases (heartbeats) to the leader.
    pub leases: Arc<dyn LeaseTransport>,
    /// Opens connections to other managers for streaming task logs.
    pub dial: DialManager,
}

#[derive(Clone, Debug)]
pub struct ManagerServices {
    /// The service for agents' sessions.
    pub dispatcher: Dispatcher,
    /// The table of leases (heartbeats) of the agents that are connected to other managers.
    pub leases: LeaseTable,
}

/// Starts the manager's services for other nodes; they stop when the async task scope ends.
pub fn start(
    env: &Env,
    node: NodeId,
    raft: &swarm_raft::RaftMemberHandle,
    links: ManagerPeerConnections,
    scope: &AsyncTaskScope,
) -> ManagerServices {
    let (timing, store) = (links.timing, raft.store());
    let table = LeaseTable::new(timing.lease);
    let leases = LeaseSender::new(env.clone(), store.clone(), table.clone(), links.leases);
    let (dir, key) = raft.audit_log_location();
    let audit = Some(swarm_dispatcher::AuditStorage { dir, key });
    let dial = links.dial;
    let settings = swarm_dispatcher::DispatcherSettings { node, timing, dial, audit };
    let dispatcher = swarm_dispatcher::start(settings, env, &store, leases, scope);
    let manager = swarm_controllers::ControllerDependencies {
        env,
        store: &store,
        dispatcher: &dispatcher,
        leases: &table,
        scope,
    };
    swarm_controllers::start_planning(&manager, raft, timing);
    ManagerServices { dispatcher, leases: table }
}
