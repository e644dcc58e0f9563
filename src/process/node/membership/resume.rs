//! Starts a node from its membership record, and retries until that succeeds.

use std::time::Duration;

use swarm_api::{LocalNodeInfo, LocalNodeState};
use swarm_domain::node::Role;
use swarm_env::{AsyncTaskScope, ExponentialBackoff};
use swarm_identity::PrivateKeyEncryptionState;

use super::record::MembershipRecord;
use super::{NodeHandle, RETRY_DELAY, RunningNode};
use crate::keyring::DataEncryptionKeyState;
use crate::manager::ManagerStartMode;

/// The maximum delay between attempts to start the node.
const MAX_BACKOFF: Duration = Duration::from_secs(30);

impl NodeHandle {
    /// Starts the node from its stored membership record (`node.json`). If that fails, keeps retrying in the background.
    pub async fn resume(&self) {
        let mut slot = self.inner.running.lock().await;
        let resumed = match MembershipRecord::load(&self.inner.settings.state_dir) {
            Ok(Some(record)) => self.start_from_record(record).await,
            Ok(None) => {
                tracing::info!(
                    "this node is not part of a swarm: run `swarm init` or `swarm join`"
                );
                self.publish_inactive();
                Ok(None)
            }
            Err(error) => Err(error.into()),
        };
        match resumed {
            Ok(running) => *slot = running,
            Err(error) => self.report_and_retry_start(&error),
        }
        drop(slot);
    }

    /// Publishes why the node cannot start, and keeps retrying: disk space or a port may become free, or a missing file
    /// may be restored.
    pub(crate) fn report_and_retry_start(&self, error: &anyhow::Error) {
        self.publish_start_error(error);
        let node = self.clone();
        self.inner.scope.spawn("late-node", async move {
            let env = &node.inner.env;
            let mut back_off = ExponentialBackoff::new(RETRY_DELAY, MAX_BACKOFF);
            loop {
                back_off.wait(env).await;
                // Another request may be bringing this node into another swarm.
                let Ok(_admission) = node.inner.admission.try_lock() else { continue };
                let mut slot = node.inner.running.lock().await;
                // The user may have forced the node out of its swarm, and into another one.
                if slot.is_some() || node.local().participation != LocalNodeState::Error {
                    return;
                }
                // The user may restore a missing record, so the retries continue.
                let started = match MembershipRecord::load(&node.inner.settings.state_dir) {
                    Ok(Some(record)) => node.start_from_record(record).await,
                    Ok(None) => Ok(None),
                    Err(error) => Err(error.into()),
                };
                match started {
                    Ok(running) => *slot = running,
                    Err(error) => node.publish_start_error(&error),
                }
                if slot.is_some() || node.local().participation != LocalNodeState::Error {
                    return;
                }
            }
        });
    }

    fn publish_start_error(&self, error: &anyhow::Error) {
        let text = format!("{error:#}");
        let is_known =
            |it: &LocalNodeInfo| it.participation == LocalNodeState::Error && it.error == text;
        if !is_known(&self.inner.local.borrow()) {
            tracing::error!(error = text, "cannot start this node; retrying");
        }
        self.inner.local.send_modify(|local| {
            local.participation = LocalNodeState::Error;
            local.error = text;
        });
    }

    /// Starts the components that the membership record requires. Returns `None` if the manager is locked, or if the
    /// record is left over from an interrupted init or leave.
    async fn start_from_record(
        &self,
        record: MembershipRecord,
    ) -> anyhow::Result<Option<RunningNode>> {
        let keyring = &self.inner.keyring;
        if record.is_remnant {
            tracing::info!(
                "this node is not part of a swarm: removing the files of an interrupted init or \
                 leave"
            );
            self.remove_membership_files();
            self.publish_inactive();
            return Ok(None);
        }
        tracing::info!(node.id = %record.node, "resuming swarm membership");
        // A worker with a manager's data was demoted shortly before its daemon ended: that data is
        // useless.
        let is_encrypted =
            keyring.certificates().protection()? == Some(PrivateKeyEncryptionState::Encrypted);
        let found = keyring.load()?;
        if found == DataEncryptionKeyState::Locked
            && (is_encrypted || self.load_credentials()?.1 == Role::Manager)
        {
            self.start_locked(record).await?;
            return Ok(None);
        }
        let (credentials, role) = self.load_credentials()?;
        let mut record = record;
        if role == Role::Worker
            && (found != DataEncryptionKeyState::Missing || record.raft.is_some())
        {
            self.discard_manager_state(&mut record)?;
        }
        self.run(record, &credentials, ManagerStartMode::Resume, None).await.map(Some)
    }

    /// Retries starting the manager until that succeeds, or the node leaves or becomes a worker.
    pub(crate) fn retry_manager_start(&self, scope: &AsyncTaskScope) {
        let node = self.clone();
        scope.spawn("late-manager", async move {
            let env = &node.inner.env;
            loop {
                env.clock.sleep(env.entropy.jitter(RETRY_DELAY)).await;
                let mut slot = node.inner.running.lock().await;
                let late = slot.as_mut().filter(|it| it.manager.is_none() && it.is_manager());
                let Some(running) = late else { return };
                running.record.managers = running.managers();
                let started = node.start_manager(running, ManagerStartMode::Resume).await;
                let start_error = started.as_ref().err().map(|error| format!("{error:#}"));
                running.start_error = start_error.unwrap_or_default();
                node.publish(running);
                match started {
                    Ok(()) => return tracing::info!("the manager is now running"),
                    Err(error) if is_transient(&error) => {}
                    Err(_) => {
                        let error = &running.start_error;
                        return tracing::error!(error, "cannot start the manager");
                    }
                }
            }
        });
    }
}

/// Whether a manager that failed to start may succeed later. At boot, its port may be in use, its address may be missing,
/// all other managers may be down, or a disk may not be ready. Errors in the content of the Raft log are permanent.
pub(crate) fn is_transient(error: &anyhow::Error) -> bool {
    let of_log = error.downcast_ref::<swarm_raft::Error>();
    of_log.is_none_or(|it| {
        matches!(it, swarm_raft::Error::Io { .. } | swarm_raft::Error::Locked { .. })
    })
}
