//! Role changes: starts the node's manager, joins the Raft group, and stops the manager as the node's role requires.

use swarm_domain::node::Role;
use swarm_domain::{Autolock, RaftId};
use swarm_transport::ManagerChannelPool;

use super::group::RaftMembershipClient;
use super::record::MembershipRecord;
use super::{NodeHandle, NodeMembershipState, RunningNode};
use crate::manager::{self, ManagerDependencies, ManagerStartMode, RunningManager};

impl NodeHandle {
    pub(crate) fn manager_deps(&self, running: &RunningNode) -> ManagerDependencies {
        let NodeMembershipState { env, settings, keyring, .. } = &*self.inner;
        ManagerDependencies {
            env: env.clone(),
            identity: running.identity.clone(),
            channels: running.channels.clone(),
            state_dir: settings.state_dir.clone(),
            keyring: keyring.clone(),
            backup: settings.backup.clone(),
            format_hold: settings.format_hold,
            local: self.inner.local.clone(),
        }
    }

    /// Starts the manager. If the node has no Raft id yet, it first requests membership from the other managers.
    pub(crate) async fn start_manager(
        &self,
        running: &mut RunningNode,
        start_mode: ManagerStartMode,
    ) -> anyhow::Result<()> {
        let NodeMembershipState { settings, keyring, .. } = &*self.inner;
        let parts = self.manager_deps(running);
        let mut record = running.record.clone();
        let mut initial_changes = None;
        match start_mode {
            ManagerStartMode::NewCluster(changes) => {
                record.raft = Some(RaftId(1));
                initial_changes = Some(changes);
            }
            ManagerStartMode::Recover(seed) => {
                record.raft = Some(seed.epoch);
                record.raft_folder = seed.folder();
                parts.write_seed_log(&record, *seed, &running.scope).await?;
                record.is_remnant = false;
            }
            ManagerStartMode::Resume if record.raft.is_none() => {
                let (raft_id, lock) = self.request_membership(&record, &running.channels).await?;
                record.raft_folder = manager::prepare_raft_folder(
                    &settings.state_dir,
                    keyring,
                    &parts.env,
                    raft_id,
                )?;
                keyring.data_key(&lock)?;
                keyring.apply_autolock(&lock)?;
                record.raft = Some(raft_id);
            }
            ManagerStartMode::Resume => {}
        }
        let Some(raft_id) = record.raft else { return Ok(()) };
        if record != running.record {
            record.save(&settings.state_dir)?;
            running.record = record;
        }
        let manager = RunningManager::start(
            &parts,
            &running.record,
            raft_id,
            initial_changes,
            &running.scope,
        )
        .await?;
        self.inner.store.send_replace(Some(manager.store()));
        self.inner.dispatcher.send_replace(Some(manager.dispatcher()));
        self.inner.parts.send_modify(|parts| {
            parts.raft = Some(manager.raft());
            parts.leases = Some(manager.leases());
        });
        let (node, mut unsupported_format) = (self.clone(), manager.unsupported_format());
        running.scope.spawn("newer-format", async move {
            let what =
                unsupported_format.wait_for(Option::is_some).await.ok().and_then(|it| it.clone());
            if let Some(what) = what {
                node.stop_outdated_manager(&what).await;
            }
        });
        running.manager = Some(manager);
        if running.record.is_remnant {
            running.record.is_remnant = false;
            running.record.save(&settings.state_dir)?;
        }
        Ok(())
    }

    /// Stops the manager because it cannot read the newer data format version that the other managers write. Its data is
    /// kept, and the node's agent, DNS server and containers keep running.
    async fn stop_outdated_manager(&self, what: &str) {
        let mut slot = self.inner.running.lock().await;
        let Some(running) = slot.as_mut() else { return };
        running.start_error = format!(
            "this manager's release is too old for its swarm: {what}. Install the release that \
             the other managers run and start the daemon again; until then this manager is \
             offline"
        );
        tracing::error!(error = running.start_error, "stopped the manager");
        self.stop_manager(running).await;
        self.publish(running);
    }

    /// Requests a Raft id and the cluster's autolock setting from the known managers.
    pub(crate) async fn request_membership(
        &self,
        record: &MembershipRecord,
        channels: &ManagerChannelPool,
    ) -> anyhow::Result<(RaftId, Autolock)> {
        let mut last = anyhow::anyhow!("this node has no manager address");
        for addr in &record.managers {
            let group = RaftMembershipClient { channels, env: &self.inner.env };
            match group.join(*addr, record.advertise).await {
                Ok(assigned) => return Ok(assigned),
                Err(error) => last = error,
            }
        }
        Err(last.context("cannot join the managers' Raft group"))
    }

    /// Stops this node's manager if its Raft ID is no longer a member of the Raft group. That happens if the node was
    /// demoted and promoted again, after a worker certificate was issued but before the node acted on the demotion.
    async fn check_raft_id(&self) -> anyhow::Result<()> {
        let (record, channels) = {
            let slot = self.inner.running.lock().await;
            let Some(running) = slot.as_ref().filter(|it| it.manager.is_some()) else {
                return Ok(());
            };
            let managers = running.managers();
            (MembershipRecord { managers, ..running.record.clone() }, running.channels.clone())
        };
        // The lock is not held here, so that a stop or a leave does not wait for unresponsive managers.
        let (assigned, _) = self.request_membership(&record, &channels).await?;
        let mut slot = self.inner.running.lock().await;
        if let Some(running) = slot.as_mut()
            && running.record.raft == record.raft
            && record.raft != Some(assigned)
        {
            self.stop_manager(running).await;
            self.discard_manager_state(&mut running.record)?;
        }
        Ok(())
    }

    /// Stops the manager; its data stays on disk.
    pub(crate) async fn stop_manager(&self, running: &mut RunningNode) {
        if let Some(manager) = running.manager.take() {
            self.inner.store.send_replace(None);
            self.inner.dispatcher.send_replace(None);
            self.inner.parts.send_modify(|parts| (parts.raft, parts.leases) = (None, None));
            manager.stop().await;
            // Backups are not written any more, so their status would only become outdated.
            self.inner.local.send_modify(|local| local.backups = None);
        }
    }

    /// Keeps the manager of a host that shuts down in the quorum while a volume with failover needs it.
    pub(crate) async fn await_failovers(&self, node: swarm_domain::NodeId) {
        const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);
        let Some(store) = self.inner.store.borrow().clone() else { return };
        let (mut views, mut leadership) = (store.watch(), store.leadership());
        tokio::select! {
            biased;
            () = async { drop(views.wait_for(|it| !it.is_needed_for_failover(node)).await) } => {}
            () = async { drop(leadership.wait_for(|it| it.leader.is_none()).await) } => {}
            () = self.inner.env.clock.sleep(TIMEOUT) => {
                tracing::warn!("a volume with failover still depends on this host, which is shutting down");
            }
        }
    }

    /// Removes a former manager's data. The membership record is updated first: if it still named a Raft ID whose log is
    /// gone, the next start would run a manager that belongs to no Raft group.
    pub(crate) fn discard_manager_state(
        &self,
        record: &mut MembershipRecord,
    ) -> anyhow::Result<()> {
        let NodeMembershipState { settings, keyring, .. } = &*self.inner;
        let retired = MembershipRecord {
            raft: None,
            raft_folder: MembershipRecord::first_folder(),
            ..record.clone()
        };
        retired.save(&settings.state_dir)?;
        *record = retired;
        // Remaining files are removed by the next start, or when this node becomes a manager again.
        if let Err(error) = manager::remove_manager_data(&settings.state_dir, keyring) {
            let error = format!("{error:#}");
            tracing::warn!(error, "cannot remove all manager data from this demoted node");
        }
        Ok(())
    }

    /// Starts or stops the manager, as the role in a new certificate requires.
    pub(crate) async fn become_role(&self, role: Role) -> anyhow::Result<()> {
        if role == Role::Manager {
            self.check_raft_id().await?;
        }
        let mut slot = self.inner.running.lock().await;
        let Some(running) = slot.as_mut() else { return Ok(()) };
        match role {
            Role::Manager if running.manager.is_none() => {
                running.record.managers = running.managers();
                self.start_manager(running, ManagerStartMode::Resume).await?;
            }
            Role::Worker if running.manager.is_some() || running.record.raft.is_some() => {
                self.stop_manager(running).await;
                self.discard_manager_state(&mut running.record)?;
            }
            Role::Manager | Role::Worker => return Ok(()), // the certificate was renewed with the same role
        }
        running.start_error.clear();
        self.publish(running);
        tracing::info!(role = role.as_str(), "role changed");
        Ok(())
    }
}
