//! The health of this node, collected from its components on request. Nothing here waits for the network, the disk or the
//! engine, so the node can respond while those hang.

use swarm_api::NodeDiagnostics;
use swarm_domain::NodeId;
use swarm_domain::node::Role;
use swarm_health::{CertificateValidity, LocalNodeStatus, RaftLogDiskSpace, SelfFencingTasks};
use swarm_identity::TlsIdentityHandle;
use swarm_leader::LeaseTable;
use swarm_runtime::StaleSocketMounts;

use super::backups::overdue;
use super::membership::NodeHandle;
use super::resources::DiskMeasurements;

#[derive(Clone, Debug, Default)]
pub(super) struct NodeHealthSources {
    pub(super) agent: Option<swarm_agent::AgentHandle>,
    pub(super) identity: Option<TlsIdentityHandle>,
    /// The validity period of this node's certificate while autolock keeps the manager locked, so that its private key
    /// cannot be read.
    pub(super) locked_certificate: Option<CertificateValidity>,
    /// The Raft member, on managers only.
    pub(super) raft: Option<swarm_raft::RaftMemberHandle>,
    pub(super) leases: Option<LeaseTable>,
    pub(super) disks: DiskMeasurements,
    pub(super) is_engine_in_swarm_mode: bool,
    pub(super) stale_socket_mounts: StaleSocketMounts,
}

/// Returns the role in which the managers list a node, while it has a session.
fn listed_role(agent: &swarm_agent::AgentHandle, node: NodeId) -> Option<Role> {
    let is_listed = agent.managers().borrow().iter().any(|(id, _)| *id == node);
    agent.connected().borrow().is_some().then_some(if is_listed {
        Role::Manager
    } else {
        Role::Worker
    })
}

impl NodeHandle {
    pub(super) fn collect_vitals(&self) -> NodeDiagnostics {
        let parts = self.inner.parts.borrow().clone();
        let (state, agent) = (self.inner.local.borrow().clone(), parts.agent.as_ref());
        let raft = parts.raft.as_ref().map(swarm_raft::RaftMemberHandle::health);
        let leadership = parts.raft.as_ref().map(|raft| *raft.store().leadership().borrow());
        let (now, wall) = (self.inner.env.clock.instant(), self.inner.env.clock.now());
        let log_disk = raft
            .as_ref()
            .map(|it| RaftLogDiskSpace { free: it.free, write_error: it.space_error.clone() });
        let unfit_reasons =
            raft.iter().flat_map(|it| &it.unfit_reasons).map(|it| it.as_str().to_owned());
        let certificate = parts.identity.as_ref().map(|identity| {
            let certificate = &identity.current().certificate;
            CertificateValidity { from: certificate.not_before, until: certificate.not_after }
        });
        let mut duplicates = parts.leases.as_ref().map(|it| it.contested(now)).unwrap_or_default();
        duplicates.extend(
            state.node.filter(|_| agent.is_some_and(swarm_agent::AgentHandle::is_duplicate)),
        );
        let local = LocalNodeStatus {
            node: state.node,
            addr: state.addr,
            phase: state.part(),
            has_leader: leadership.map(|now| now.leader.is_some()),
            is_connected: agent.map(|it| it.connected().borrow().is_some()),
            is_removed: agent.is_some_and(|it| *it.removed().borrow()),
            listed_role: agent.zip(state.node).and_then(|(agent, node)| listed_role(agent, node)),
            stale_socket_mounts: parts.stale_socket_mounts,
            self_fencing: agent
                .map(|it| SelfFencingTasks::on_node(&it.assignments().borrow()))
                .unwrap_or_default(),
            degraded: agent.and_then(|it| it.describe().degradation_message()).unwrap_or_default(),
            proxy_error: agent.and_then(swarm_agent::AgentHandle::proxy_error),
            is_engine_in_swarm_mode: parts.is_engine_in_swarm_mode,
            log_disk,
            data_disk: parts.disks.least_space,
            data_inodes: parts.disks.fewest_inodes,
            large_logs: parts.disks.large_logs,
            unfit_reasons: unfit_reasons.collect(),
            // Only the leader's clock stamps the replicated state, so only the leader's clock
            // matters.
            has_clock_stepped: raft.as_ref().is_some_and(|it| it.clock_stepped)
                && leadership.is_some_and(|now| now.is_self),
            certificate: certificate.or(parts.locked_certificate),
            duplicate_identities: duplicates,
            nodes_ahead: parts
                .raft
                .as_ref()
                .map(|it| it.store().freshness().nodes_ahead())
                .unwrap_or_default(),
            formats: parts.leases.and_then(|it| it.formats(now)),
            backup_overdue: state.backups.as_ref().and_then(|it| overdue(it, wall)),
            time_zones: self.inner.env.time_zones.database(),
            name: state.hostname,
            error: state.error,
        };
        let tasks = agent.map(swarm_agent::AgentHandle::task_counts).unwrap_or_default();
        let usage = agent.map(swarm_agent::AgentHandle::usage).unwrap_or_default();
        let traffic = agent.map(swarm_agent::AgentHandle::traffic).unwrap_or_default();
        NodeDiagnostics { local, raft, tasks, usage, traffic }
    }
}
