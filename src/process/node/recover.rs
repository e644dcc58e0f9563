//! Restore and recovery: one manager starts alone, from a backup or from its own copy of the state after the managers
//! lost their quorum. Both start a new Raft group, called an epoch (`swarm_raft::epoch`), without the old managers; workers
//! remain members of the cluster.
//!
//! ```text
//!   folder raft-<epoch> is written whole ─▶ node.json names it (one atomic write) ─▶ it is started
//! ```
//!
//! Until `node.json` is replaced nothing has changed; the old folder is left for the operator to
//! remove.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use swarm_api::{
    ExecuteOrDryRun, LocalNodeState, NodeAddresses, NodeControlError, QuorumRecoveryResult,
    RecoverRequest, RestoreRequest,
};
use swarm_domain::access::AccountSuspensionAfterRestore;
use swarm_domain::cluster::{Cluster, FormerManager};
use swarm_domain::git_source::GitPauseReason;
use swarm_domain::node::{ManagerStatus, Membership, NodeSpec, Role};
use swarm_domain::{Node as Machine, NodeId, RaftId, Timestamp};
use swarm_health::REMOVED;
use swarm_identity::issue_manager_credentials;
use swarm_raft::{SalvagedState, StateFreshness, archive};
use swarm_state::{Change, Object, ObjectKey, Precondition, State};

use super::address::{self, AdvertisedAddress};
use super::manager::{ManagerStartMode, RecoveryInitialState};
use super::membership::record::MembershipRecord;
use super::membership::resume::is_transient;
use super::membership::{NodeHandle, NodeMembershipState, RunningNode, internal};
use super::worker::RunningWorker;

/// The advice for a node from which nothing can be recovered.
const RESTORE_BACKUP: &str = "restore a backup with `swarm backup restore --passphrase-file KEY FILE` on a host that is in no swarm";

/// How long a recovery waits to find out whether the managers still have a quorum.
const QUORUM_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a recovery waits to find out whether nodes are ahead of the only manager.
const FRESHNESS_TIMEOUT: Duration = Duration::from_secs(10);
/// The error message for a recovery while the managers have a quorum.
const HAS_QUORUM: &str = "the managers have a quorum: nothing needs to be recovered; remove the managers that are gone with \
                          `swarm node replace NODE`";

impl NodeHandle {
    /// Restores the cluster from a backup, with this host as its only manager.
    pub(super) async fn restore_backup(
        &self,
        request: RestoreRequest,
    ) -> Result<NodeId, NodeControlError> {
        let NodeMembershipState { env, scope, .. } = &*self.inner;
        let (listen, advertise) = resolve_addresses(&request.addresses, None)?;
        let RestoreRequest { archive, passphrase, availability, access, .. } = request;
        let opened = scope.blocking(move || archive::read(&archive, passphrase.expose())).await;
        let (summary, state) = opened
            .ok_or_else(|| internal("the backup could not be read"))?
            .map_err(|error| NodeControlError::Invalid(error.to_string()))?;
        let Some(cluster) = state.cluster.clone() else {
            return Err(NodeControlError::Invalid("the backup contains no cluster".to_owned()));
        };
        let now = env.clock.now();
        let (identity, credentials) =
            issue_manager_credentials(&cluster, None, now).map_err(internal)?;
        let epoch = RaftId(swarm_raft::epoch(now, summary.term));
        let mut changes = single_manager_changes(&state, identity.node, advertise.addr, epoch);
        if let Some(Change::Put { object: Object::Node(node), .. }) = changes.last_mut() {
            Arc::make_mut(node).spec.availability = availability;
        }
        // New token generations: a join token that was rotated after the backup must not become
        // valid again.
        let known = with_former_managers(&state, &cluster, identity.node, now);
        let renewed = Cluster { worker_token: epoch.0, manager_token: epoch.0, ..known };
        let object = Object::Cluster(Arc::new(with_recovered_access(renewed, access)));
        changes.push(Change::Put { object, expect: Precondition::Any });
        changes
            .extend(paused_git_sources(&state).chain(presumed_exemptions(&state, identity.node)));
        let mut record = MembershipRecord::new(cluster.id, identity.node, advertise, listen);
        record.managers = vec![advertise.addr];
        tracing::info!(cluster = %cluster.id, index = summary.index, "restoring a backup");
        let seed = Box::new(RecoveryInitialState { epoch, state, changes });
        let lock = cluster.autolock.clone();
        self.persist_and_start(record, &credentials, ManagerStartMode::Recover(seed), lock).await?;
        self.wait_connected().await?;
        Ok(identity.node)
    }

    /// Makes this manager the only one of its cluster; a dry run only reports the consequences.
    pub(super) async fn force_new_cluster(
        &self,
        request: RecoverRequest,
    ) -> Result<QuorumRecoveryResult, NodeControlError> {
        let mut slot = self.lock_running().await;
        let local = self.local();
        let Some(running) = slot.as_mut() else {
            return Err(match local.participation {
                LocalNodeState::Locked => NodeControlError::Locked,
                LocalNodeState::Inactive => NodeControlError::NotInSwarm,
                _ => NodeControlError::Unavailable(local.error),
            });
        };
        let Some(raft_id) = running.record.raft else {
            return Err(NodeControlError::Unavailable(format!(
                "this node is not a manager: run the recovery on the manager that was up last, or {RESTORE_BACKUP}"
            )));
        };
        let (listen, advertise) = resolve_addresses(&request.addresses, Some(&running.record))?;
        let freshness = self.freshness(running).await;
        if freshness != StateFreshness::Outdated {
            self.refuse_quorum(running).await?;
        }
        self.stop_manager(running).await;
        let settings = self.manager_deps(running).raft(&running.record, raft_id);
        let settings = settings.map_err(|error| internal(format!("{error:#}")))?;
        let salvaged = swarm_raft::salvage(&settings, &self.inner.env, &running.scope).await;
        let salvaged = match salvaged {
            Ok(salvaged) if salvaged.view.cluster.is_some() => salvaged,
            outcome => {
                self.restart_manager(running).await;
                let reason = match outcome {
                    Ok(_) => "this manager never received the swarm's state".to_owned(),
                    Err(error) => error.to_string(),
                };
                return Err(NodeControlError::Unavailable(format!(
                    "nothing can be recovered from this manager: {reason}; try another manager, or {RESTORE_BACKUP}"
                )));
            }
        };
        let now = self.inner.env.clock.now();
        let epoch = RaftId(swarm_raft::epoch(now, salvaged.term));
        let mut changes =
            single_manager_changes(&salvaged.view, running.record.node, advertise.addr, epoch);
        let report = report(&salvaged, running.record.node, advertise.addr, epoch, freshness);
        // Otherwise the only manager of a cluster has every change.
        if let Some(cluster) = &salvaged.view.cluster
            && (report.is_outdated || !report.removed.is_empty())
        {
            let known = with_former_managers(&salvaged.view, cluster, running.record.node, now);
            let object = Object::Cluster(Arc::new(with_recovered_access(known, request.access)));
            changes.push(Change::Put { object, expect: Precondition::Any });
            changes.extend(paused_git_sources(&salvaged.view));
            changes.extend(presumed_exemptions(&salvaged.view, running.record.node));
        }
        if request.run == ExecuteOrDryRun::Dry {
            self.restart_manager(running).await;
            return Ok(report);
        }
        let record = MembershipRecord {
            advertise: advertise.addr,
            local: advertise.local,
            listen,
            managers: vec![advertise.addr],
            ..running.record.clone()
        };
        let seed = RecoveryInitialState { epoch, state: (*salvaged.view).clone(), changes };
        let Some(running) = slot.take() else { return Err(internal("this node is stopping")) };
        let outcome;
        (*slot, outcome) = self.restart_in_new_epoch(running, record, seed).await;
        outcome?;
        tracing::warn!(epoch = epoch.0, "recovered the swarm: this node is now its only manager");
        Ok(report)
    }

    /// Restarts the whole node as the only member of a new Raft group. If that fails, restarts the node with its old Raft
    /// log.
    async fn restart_in_new_epoch(
        &self,
        running: RunningNode,
        record: MembershipRecord,
        seed: RecoveryInitialState,
    ) -> (Option<RunningNode>, Result<(), NodeControlError>) {
        let old = running.record.clone();
        if let Some(worker) = running.worker {
            worker.stop().await;
        }
        running.scope.cancel();
        let error = match self.start_from_seed(record, seed).await {
            Ok(running) => return (Some(running), Ok(())),
            Err(error) => NodeControlError::Unavailable(format!("{error:#}")),
        };
        let as_it_was = async {
            // The old record is restored, so that no later start repeats the recovery: the other managers may have made
            // progress.
            old.save(&self.inner.settings.state_dir)?;
            let (credentials, _) = self.load_credentials()?;
            self.run(old, &credentials, ManagerStartMode::Resume, None).await
        };
        let resumed = as_it_was.await.map_err(|error| self.report_and_retry_start(&error)).ok();
        (resumed, Err(error))
    }

    async fn start_from_seed(
        &self,
        record: MembershipRecord,
        seed: RecoveryInitialState,
    ) -> anyhow::Result<RunningNode> {
        let NodeMembershipState { env, keyring, .. } = &*self.inner;
        let (mut credentials, _) = self.load_credentials()?;
        let now = env.clock.now();
        // An expired certificate is replaced here, as the recovered state contains the root's
        // private key.
        if let Some(cluster) = &seed.state.cluster
            && credentials.certificate()?.expired(now)
        {
            credentials = issue_manager_credentials(cluster, Some(record.node), now)?.1;
            keyring.certificates().save(&credentials)?;
        }
        self.run(record, &credentials, ManagerStartMode::Recover(Box::new(seed)), None).await
    }

    /// Returns whether nodes are ahead of this manager. If it has just started, they get the time to connect.
    async fn freshness(&self, running: &RunningNode) -> StateFreshness {
        let Some(manager) = &running.manager else { return StateFreshness::Unconfirmed };
        let store = manager.store();
        self.inner.env.clock.timeout(FRESHNESS_TIMEOUT, store.freshness().decided()).await.ok();
        store.freshness().get()
    }

    /// Starts the manager again with its existing log.
    async fn restart_manager(&self, running: &mut RunningNode) {
        if let Err(error) = self.start_manager(running, ManagerStartMode::Resume).await {
            running.start_error = format!("{error:#}");
            tracing::error!(error = running.start_error, "cannot start the manager");
            if is_transient(&error) {
                self.retry_manager_start(&running.scope);
            }
        }
        self.publish(running);
    }

    /// Refuses to force a new cluster while the existing managers still have a quorum, because the result would be two
    /// clusters. The local manager may not see that quorum if it was removed or is not running, so this also checks
    /// whether the node's agent has a session with a manager.
    async fn refuse_quorum(&self, running: &RunningNode) -> Result<(), NodeControlError> {
        let refuse = |why: &str| Err(NodeControlError::Unavailable(why.to_owned()));
        let agent = running.worker.as_ref().map(RunningWorker::agent);
        if agent.as_ref().is_some_and(|agent| *agent.removed().borrow()) {
            return refuse(REMOVED);
        }
        if let Some(manager) = &running.manager {
            let store = manager.store();
            if store.view().managers().count() < 2 {
                return Ok(());
            }
            if store.read_index(QUORUM_CHECK_TIMEOUT).await.is_ok() {
                return refuse(HAS_QUORUM);
            }
        }
        // A manager without a leader accepts no agents, so an agent's session with another manager
        // proves a quorum.
        let Some(agent) = agent else { return Ok(()) };
        let is_alone = |manager: &Option<SocketAddr>| {
            manager.is_none_or(|manager| manager == running.record.advertise)
        };
        let mut connected = agent.connected();
        match self.inner.env.clock.timeout(QUORUM_CHECK_TIMEOUT, connected.wait_for(is_alone)).await
        {
            Ok(_) => Ok(()),
            Err(_) => refuse(HAS_QUORUM),
        }
    }
}

/// Returns the listen address and the advertise address. Each is the address that the user gave, or else the one in the
/// membership record, or else the default that `swarm init` uses.
fn resolve_addresses(
    requested: &NodeAddresses,
    record: Option<&MembershipRecord>,
) -> Result<(SocketAddr, AdvertisedAddress), NodeControlError> {
    let invalid = |error: address::AddressError| NodeControlError::Invalid(error.to_string());
    let host = address::host_addresses().map_err(invalid)?;
    let listen = match record {
        Some(record) if requested.listen.is_empty() => record.listen,
        _ => address::listen(&requested.listen, &host).map_err(invalid)?,
    };
    let advertise = match record {
        Some(record) if requested.advertise.is_empty() => {
            let follows = record.advertise.port() == record.listen.port();
            let port = if follows { listen.port() } else { record.advertise.port() };
            AdvertisedAddress {
                addr: SocketAddr::new(record.advertise.ip(), port),
                local: record.local,
            }
        }
        _ => address::advertise(&requested.advertise, &host, listen).map_err(invalid)?,
    };
    Ok((listen, advertise))
}

/// Whether a node is a manager by its spec, its certificate or its Raft membership, which includes a node whose demotion
/// is not complete.
fn is_manager(node: &Machine) -> bool {
    node.spec.role == Role::Manager
        || node.certified == Role::Manager
        || node.manager.is_some_and(|it| it.membership != Membership::Removed)
}

/// Returns the cluster state changes that leave this node (`me`) as the only manager. The other managers are removed:
/// their requests are refused, and they must join again.
fn single_manager_changes(
    state: &State,
    me: NodeId,
    addr: SocketAddr,
    epoch: RaftId,
) -> Vec<Change> {
    let others = state.nodes.values().filter(|node| node.id != me && is_manager(node));
    let mut changes: Vec<Change> = others
        .map(|node| Change::Delete { key: ObjectKey::Node(node.id), expect: Precondition::Any })
        .collect();
    changes.extend(state.pause_cluster_volumes_of(|node| node.id != me && is_manager(node)));
    let known = state.node(me).map(|node| (**node).clone());
    let mut node = known.unwrap_or_else(|| Machine {
        trust: state.cluster.as_ref().map_or(0, |cluster| cluster.trust.generation),
        ..Machine::new(me, Role::Manager)
    });
    node.spec.role = Role::Manager;
    node.certified = Role::Manager;
    node.status.addr = Some(addr.ip());
    let membership = Membership::Voter;
    node.manager = Some(ManagerStatus { raft_id: epoch, addr, membership, silent: false });
    changes.push(Change::Put { object: Object::Node(Arc::new(node)), expect: Precondition::Any });
    changes
}

/// Returns the cluster object with the node specs of the managers that a restore or recovery removes saved in it. When a
/// node with the same host name joins again, the leader applies the saved spec to it. The object also records the restore, so
/// that tasks wait for copies of their volumes that are newer than this state (`state/volumes/lineage`).
fn with_former_managers(state: &State, cluster: &Cluster, me: NodeId, now: Timestamp) -> Cluster {
    let mut cluster = cluster.clone();
    let removed: Vec<_> =
        state.nodes.values().filter(|node| node.id != me && is_manager(node)).collect();
    cluster.spec.last_restore = Some(state.restore_record(now, removed.iter().copied()));
    for node in removed {
        let hostname = node.description.as_ref().map(|it| it.hostname.clone()).unwrap_or_default();
        let is_plain =
            NodeSpec { role: Role::default(), ..node.spec.clone() } == NodeSpec::default();
        if hostname.is_empty() || is_plain {
            continue;
        }
        let (spec, removed_at) = (node.spec.clone(), now.0 / 1_000_000_000);
        let former = &mut cluster.spec.former_managers;
        former.retain(|known| known.hostname != hostname);
        former.push(FormerManager { hostname, spec, removed_at });
    }
    cluster
}

/// Returns the cluster object as it should be after a restore or recovery: its user accounts and identity providers are
/// suspended, unless the request says to keep them active.
fn with_recovered_access(mut cluster: Cluster, choice: AccountSuspensionAfterRestore) -> Cluster {
    if let (Some(access), AccountSuspensionAfterRestore::Suspend) =
        (&mut cluster.spec.access, choice)
    {
        access.suspend();
    }
    cluster
}

/// Returns the changes that pause all git sources. The restored state may predate a pause, a rollback or the removal of a
/// stack, and the branch may be far ahead of the restored volumes.
fn paused_git_sources(state: &State) -> impl Iterator<Item = Change> {
    state.git_sources.values().map(|source| {
        let mut source = Arc::clone(source);
        Arc::make_mut(&mut source).status.pause(GitPauseReason::Restore);
        Change::Put { object: Object::GitSource(source), expect: Precondition::Any }
    })
}

/// Returns the changes by which the managers rely on no worker's fencing until that worker has reported again.
fn presumed_exemptions(state: &State, me: NodeId) -> impl Iterator<Item = Change> {
    let workers = state.nodes.values().filter(move |it| it.id != me && !is_manager(it));
    let changed = workers.filter_map(|it| state.with_presumed_exemptions(it));
    changed.map(|it| Change::Put { object: Object::Node(Arc::new(it)), expect: Precondition::Any })
}

fn report(
    salvaged: &SalvagedState,
    me: NodeId,
    addr: SocketAddr,
    epoch: RaftId,
    freshness: StateFreshness,
) -> QuorumRecoveryResult {
    let SalvagedState { view, committed, last, term } = salvaged;
    let removed = view.nodes.values().filter(|node| node.id != me && is_manager(node));
    let name = |node: &Machine| {
        let described = node.description.as_ref().map(|it| it.hostname.clone());
        described.unwrap_or_default()
    };
    QuorumRecoveryResult {
        node: me,
        addr,
        epoch: epoch.0,
        term: *term,
        last: *last,
        committed: *committed,
        newest: view.clock,
        is_outdated: freshness == StateFreshness::Outdated,
        removed: removed.map(|node| (node.id, name(node))).collect(),
        nodes: view.nodes.values().count(),
        services: view.services.values().filter(|service| !service.removing).count(),
        tasks: view.tasks.values().count(),
    }
}

#[cfg(test)]
mod tests {
    use swarm_state::fixtures::{node_id, small};
    use swarm_state::{Command, apply};

    use super::*;

    #[test]
    fn recovery_keeps_workers_and_removes_other_managers() {
        let mut state = small();
        for node in [1, 2] {
            let addr = SocketAddr::from(([192, 0, 2, node], 2377));
            let join = Change::JoinManager { node: node_id(node), addr };
            let at = swarm_domain::Position { term: 1, index: state.position.index + 1 };
            let command = Command { changes: vec![join], ..Command::default() };
            apply(&mut state, &command, at).0.unwrap();
        }
        let addr = SocketAddr::from(([192, 0, 2, 9], 2377));
        let epoch = RaftId(swarm_raft::epoch(Timestamp(0), 7));
        for (me, left) in [(node_id(1), 1), (NodeId::from_bytes([9; 16]), 1)] {
            let mut state = state.clone();
            let changes = single_manager_changes(&state, me, addr, epoch);
            let at = swarm_domain::Position { term: epoch.0, index: 1 << 20 };
            let command = Command { changes, ..Command::default() };
            apply(&mut state, &command, at).0.unwrap();
            let managers: Vec<_> = state.managers().map(|(node, part)| (node.id, part)).collect();
            assert_eq!(managers.len(), left);
            assert_eq!((managers[0].0, managers[0].1.raft_id), (me, epoch));
            assert!(state.node(node_id(2)).is_none(), "it must join again");
        }
        // The removed manager's spec is recorded.
        let mut labelled = (**state.node(node_id(2)).unwrap()).clone();
        labelled.spec.labels.insert("edge".to_owned(), "true".to_owned());
        let spec = labelled.spec.clone();
        let change =
            Change::Put { object: Object::Node(Arc::new(labelled)), expect: Precondition::Any };
        let at = swarm_domain::Position { term: 1, index: state.position.index + 1 };
        apply(&mut state, &Command { changes: vec![change], ..Command::default() }, at).0.unwrap();
        let cluster = state.cluster.clone().unwrap();
        let known = with_former_managers(&state, &cluster, node_id(1), Timestamp(7_000_000_000));
        let former = FormerManager { hostname: "n2".to_owned(), spec, removed_at: 7 };
        assert_eq!(known.spec.former_managers, [former]);
        Arc::make_mut(state.cluster.as_mut().unwrap()).format = swarm_domain::Format::NEWEST;
        let known = with_former_managers(&state, &cluster, node_id(1), Timestamp(7));
        assert_eq!(known.spec.last_restore.unwrap().awaited_managers, ["n2".to_owned()].into());
    }

    #[test]
    fn root_rotation_continues_after_a_recovery() {
        use swarm_domain::cluster::{CertificateAuthority, Cluster, RootRotation, TrustBundle};
        let mut state = small();
        let next = CertificateAuthority {
            root_pem: "next".into(),
            ..swarm_state::fixtures::cluster().authority
        };
        let rotation = Some(RootRotation { next, cross_pem: "cross".into() });
        let trust = TrustBundle { generation: 4, rotation };
        let cluster = Cluster { trust: trust.clone(), ..swarm_state::fixtures::cluster() };
        state.cluster = Some(Arc::new(cluster));
        let commit = |state: &mut State, changes| {
            let at = swarm_domain::Position { term: 1, index: state.position.index + 1 };
            apply(state, &Command { changes, ..Command::default() }, at).0.unwrap();
        };
        commit(&mut state, vec![Change::ReportTrust { node: node_id(1), trust: 3 }]);
        let addr = SocketAddr::from(([192, 0, 2, 9], 2377));
        let epoch = RaftId(swarm_raft::epoch(Timestamp(0), 7));
        // A manager that was in the state keeps its confirmed trust generation; a new node starts
        // with the current one.
        for (me, confirmed) in [(node_id(1), 3), (NodeId::from_bytes([9; 16]), 4)] {
            let mut state = state.clone();
            let changes = single_manager_changes(&state, me, addr, epoch);
            commit(&mut state, changes);
            assert_eq!(state.cluster.as_ref().unwrap().trust, trust);
            assert_eq!(state.node(me).unwrap().trust, confirmed);
        }
    }

    #[test]
    fn epochs_rise_past_every_term_and_with_the_clock() {
        let second = |seconds: u64| Timestamp(seconds * 1_000_000_000);
        let first = swarm_raft::epoch(second(1_800_000_000), 12);
        assert!(first > 12 && first < 1 << 53, "{first}");
        assert!(swarm_raft::epoch(second(1_800_000_001), 12) > first + 1_000_000);
        let late = swarm_raft::epoch(second(0), first + 17);
        assert!(late > first + 17, "a clock that is wrong does no harm");
    }
}
