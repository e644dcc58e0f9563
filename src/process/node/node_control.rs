//! The API's requests to this node: init, join, leave, unlock, backup and recovery, tokens.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use bytes::Bytes;
use futures::future::BoxFuture;
use swarm_api::{
    AdvertiseRequest, ClientCertificate, ExecuteOrDryRun, InitRequest, JoinRequest, JoinTokens,
    LeaveMode, LocalNodeInfo, LocalNodeState, NetworkChange, NodeAddresses, NodeControl,
    NodeControlError, NodeControlWithHttp, NodeDiagnostics, QuorumRecoveryResult, RecoverRequest,
    RestoreRequest,
};
use swarm_domain::access::AccountSuspensionAfterRestore;
use swarm_domain::cluster::admission_webhook::AdmissionWebhook;
use swarm_domain::cluster::notification::AlertPayload;
use swarm_domain::cluster::unlock::UnlockKeyRotation;
use swarm_domain::cluster::{CertificateAuthority, Cluster, DATA_PATH_PORT, RootRotation};
use swarm_domain::node::Role;
use swarm_domain::node::advice::{LEAVE_DOCKER_SWARM, MIGRATE_DOCKER_SWARM, NODE_REMOVED};
use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest};
use swarm_domain::{Autolock, ClusterId, NetworkId, NodeId, Timestamp, UnlockKey};
use swarm_identity::{authority, bootstrap_cluster, token};
use swarm_raft::Store;
use swarm_runtime::{NameServerChange, SwarmMode};
use swarm_state::network::subnets::VNIS;
use tokio::io::DuplexStream;
use tokio::sync::MutexGuard;

use super::address;
use super::manager::{self, ManagerStartMode};
use super::membership::bootstrap::{self, NewClusterParameters};
use super::membership::group::RaftMembershipClient;
use super::membership::record::MembershipRecord;
use super::membership::{NodeHandle, NodeMembershipState, RunningNode, internal};

impl NodeControl for NodeHandle {
    fn state(&self) -> LocalNodeInfo {
        self.local()
    }

    fn diagnostics(&self) -> NodeDiagnostics {
        self.collect_vitals()
    }

    fn init(&self, request: InitRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>> {
        Box::pin(async move {
            // Without a cluster there is nothing to recover, so `--force-new-cluster` is an
            // ordinary init, as with Docker.
            if request.force_new_cluster && self.local().participation != LocalNodeState::Inactive {
                // Clients always send the default listen address, so it counts as unspecified and the node keeps its own.
                let listen =
                    Some(request.listen_addr).filter(|addr| addr != address::LISTEN_DEFAULT);
                let listen = listen.unwrap_or_default();
                let addresses = NodeAddresses { listen, advertise: request.advertise_addr };
                let (run, access) = (ExecuteOrDryRun::Real, AccountSuspensionAfterRestore::Suspend);
                let recovery =
                    self.force_new_cluster(RecoverRequest { addresses, run, access }).await?;
                return Ok(recovery.node);
            }
            let _admission = self.begin_admission().await?;
            let host = address::host_addresses().map_err(invalid)?;
            let listen = address::listen(&request.listen_addr, &host).map_err(invalid)?;
            let advertise =
                address::advertise(&request.advertise_addr, &host, listen).map_err(invalid)?;
            let data_path = address::data_path(&request.data_path_addr, &host).map_err(invalid)?;
            let pools =
                bootstrap::pools(&request.address_pools, request.subnet_size).map_err(invalid)?;
            let env = &self.inner.env;
            let now = env.clock.now();
            let cluster =
                request.cluster_id.unwrap_or_else(|| ClusterId::from_bytes(env.entropy.id()));
            let validity = request.spec.ca.node_cert_expiry.duration();
            let (authority, identity, credentials) =
                bootstrap_cluster(cluster, request.node_id, now, validity).map_err(internal)?;
            let node = identity.node;
            let fresh = UnlockKey::new(env.entropy.key());
            let autolock = Autolock::default().with_spec(
                &request.spec.encryption_config,
                UnlockKeyRotation::Keep,
                fresh,
            );
            let bootstrap = NewClusterParameters {
                cluster,
                node,
                addr: advertise.addr,
                authority,
                autolock: autolock.clone(),
                token_key: env.entropy.key(),
                network: NetworkId::from_bytes(env.entropy.id()),
                first_vni: request.first_vni.clamp(VNIS.start, VNIS.end - 1),
                spec: request.spec,
                availability: request.availability,
                data_path_port: match request.data_path_port {
                    0 => DATA_PATH_PORT,
                    port => port,
                },
                host: used_addresses(host.iter().map(|it| it.addr), advertise.addr.ip()),
            };
            let changes = bootstrap::changes(bootstrap, &pools).map_err(invalid)?;
            let mut record = MembershipRecord::new(cluster, node, advertise, listen);
            record.data_path = data_path;
            record.managers = vec![advertise.addr];
            self.persist_and_start(
                record,
                &credentials,
                ManagerStartMode::NewCluster(changes),
                autolock,
            )
            .await?;
            self.wait_connected().await?;
            self.wait_for_hostname(node).await;
            Ok(node)
        })
    }

    fn join(&self, request: JoinRequest) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move {
            let _admission = self.begin_admission().await?;
            self.publish_pending();
            let joined = self.join_cluster(request).await;
            if joined.is_err() {
                self.publish_inactive();
            }
            joined?;
            self.wait_connected().await
        })
    }

    fn leave(&self, leave: LeaveMode) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move {
            let mut slot = self.lock_running().await;
            let Some(running) = slot.as_ref() else {
                if leave != LeaveMode::Gracefully {
                    if let Some(left) = self.leave_locked().await {
                        return left;
                    }
                    // A node whose components cannot start can still leave with `--force`.
                    if self.local().participation == LocalNodeState::Error {
                        return self.leave_cluster_while_stopped().await;
                    }
                }
                return Err(cannot_leave_error(&self.local()));
            };
            let node = running.record.node;
            let is_removed =
                self.inner.parts.borrow().agent.as_ref().is_some_and(|it| *it.removed().borrow());
            match (leave, &running.manager) {
                // Its own state may still list it as a manager, but nobody can demote it any more.
                (LeaveMode::Gracefully, Some(manager)) if is_removed => {
                    may_leave(&manager.store(), node).map_err(|_outdated| {
                        NodeControlError::Unavailable(NODE_REMOVED.to_owned())
                    })?;
                }
                (LeaveMode::Gracefully, Some(manager)) => may_leave(&manager.store(), node)?,
                // This manager's data may be the swarm's last copy, so it leaves only by force.
                (LeaveMode::Gracefully, None) if running.is_manager() => {
                    return Err(stopped_manager_error(running));
                }
                (LeaveMode::Gracefully, None) => {}
                // A clone would remove its original from the managers.
                (LeaveMode::Force | LeaveMode::ForceWithGrace, _)
                    if running.is_manager() && !running.is_clone() =>
                {
                    let others = running.worker.iter().flat_map(|worker| worker.managers());
                    let others: Vec<_> =
                        others.filter(|(other, _)| *other != node).map(|(_, addr)| addr).collect();
                    let channels = running.channels.clone();
                    RaftMembershipClient { channels: &channels, env: &self.inner.env }
                        .leave(&others, node)
                        .await;
                }
                (LeaveMode::Force | LeaveMode::ForceWithGrace, _) => {}
            }
            match slot.take() {
                Some(running) => self.leave_cluster(running, leave).await,
                None => Ok(()),
            }
        })
    }

    fn restore(&self, request: RestoreRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>> {
        Box::pin(async move {
            let _admission = self.begin_admission().await?;
            self.restore_backup(request).await
        })
    }

    fn recover(
        &self,
        request: RecoverRequest,
    ) -> BoxFuture<'_, Result<QuorumRecoveryResult, NodeControlError>> {
        Box::pin(async move { self.force_new_cluster(request).await })
    }

    fn set_manager_addresses(
        &self,
        managers: Vec<String>,
    ) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move { self.add_manager_addresses(&managers).await })
    }

    fn set_advertised_address(
        &self,
        request: AdvertiseRequest,
    ) -> BoxFuture<'_, Result<bool, NodeControlError>> {
        Box::pin(async move { self.advertise(&request).await })
    }

    fn probe_nodes(
        &self,
        nodes: BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<BTreeSet<NodeId>, NodeControlError>> {
        Box::pin(async move {
            let agent = {
                let slot = self.lock_running().await;
                let worker = slot.as_ref().and_then(|running| running.worker.as_ref());
                worker.ok_or(NodeControlError::NotInSwarm)?.agent().clone()
            };
            Ok(agent.probe_nodes(&nodes).await)
        })
    }

    fn unlock<'a>(&'a self, key: &'a str) -> BoxFuture<'a, Result<(), NodeControlError>> {
        Box::pin(async move { self.unlock_manager(key).await })
    }

    fn apply_autolock(&self) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async move {
            let slot = self.inner.running.lock().await;
            let Some(manager) = slot.as_ref().and_then(|running| running.manager.as_ref()) else {
                return Ok(());
            };
            let view = manager.store().view();
            drop(slot);
            let Some(cluster) = view.cluster.clone() else { return Ok(()) };
            let keyring = self.inner.keyring.clone();
            let followed =
                self.inner.scope.blocking(move || keyring.apply_autolock(&cluster.autolock)).await;
            match followed {
                Some(Ok(())) => Ok(()),
                Some(Err(error)) => Err(internal(format!("{error:#}"))),
                None => Err(NodeControlError::Unavailable("this manager is stopping".to_owned())),
            }
        })
    }

    fn attach<'a>(
        &'a self,
        container: &'a str,
        wanted: &'a [AttachmentRequest],
    ) -> BoxFuture<'a, Result<Vec<AttachmentAddress>, NodeControlError>> {
        Box::pin(self.allocate_attachments(container, wanted))
    }

    fn detach<'a>(&'a self, addrs: &'a [Ipv4Addr]) -> BoxFuture<'a, ()> {
        Box::pin(self.release_attachments(addrs))
    }

    fn set_name_server<'a>(
        &'a self,
        container: &'a str,
        change: NetworkChange,
    ) -> BoxFuture<'a, ()> {
        let (addr, change) = match change {
            NetworkChange::Joined { addr, gateway } => (addr, NameServerChange::Add(gateway)),
            NetworkChange::Left { addr, gateway } => (addr, NameServerChange::Remove(gateway)),
        };
        let agent = self.inner.parts.borrow().agent.clone();
        Box::pin(async move {
            if let Some(agent) = agent {
                agent.set_name_server(container, addr, change).await;
            }
        })
    }

    fn assignments(&self) -> Option<std::sync::Arc<swarm_domain::AssignmentSet>> {
        self.current_assignments()
    }

    fn node_socket(&self) -> BoxFuture<'_, Option<std::path::PathBuf>> {
        Box::pin(self.open_node_socket())
    }

    fn next_root(&self, cluster: &Cluster) -> Result<RootRotation, NodeControlError> {
        authority::start_rotation(cluster, self.inner.env.clock.now()).map_err(internal)
    }

    fn create_access_ca(
        &self,
        cluster: &Cluster,
    ) -> Result<CertificateAuthority, NodeControlError> {
        swarm_identity::client_root(cluster.id, self.inner.env.clock.now()).map_err(internal)
    }

    fn issue_client_certificate(
        &self,
        root: &CertificateAuthority,
        account: &str,
        until: Timestamp,
    ) -> Result<ClientCertificate, NodeControlError> {
        let made = swarm_identity::issue_client_certificate(
            root,
            account,
            self.inner.env.clock.now(),
            until,
        );
        let swarm_identity::ClientCertificate { certificate_pem, der, key_pem } =
            made.map_err(internal)?;
        Ok(ClientCertificate { certificate_pem, der, key_pem })
    }

    fn access_port(&self) -> u16 {
        self.inner.settings.api_port
    }

    fn reconcile_access_port(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(self.inner.remote_api_port.reconcile())
    }

    fn connect_to_manager(&self) -> BoxFuture<'_, Result<DuplexStream, String>> {
        Box::pin(self.connect_to_manager_api(None))
    }

    fn node_join_token(
        &self,
        cluster: &Cluster,
        node: &swarm_domain::Node,
    ) -> Result<String, NodeControlError> {
        token::make_for_node(cluster, node).map_err(internal)
    }

    fn join_tokens(&self, cluster: &Cluster) -> Result<JoinTokens, NodeControlError> {
        let make = |role| token::make(cluster, role).map_err(internal);
        Ok(JoinTokens { worker: make(Role::Worker)?, manager: make(Role::Manager)? })
    }
}

impl NodeControlWithHttp for NodeHandle {
    fn deliver_alert<'a>(
        &'a self,
        address: &'a str,
        payload: &'a AlertPayload,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(swarm_controllers::deliver_alert(&self.inner.env, address, payload))
    }

    fn request_admission_webhook<'a>(
        &'a self,
        webhook: &'a AdmissionWebhook,
        request: http::Request<Bytes>,
    ) -> BoxFuture<'a, Result<http::Response<Bytes>, String>> {
        Box::pin(swarm_transport::fetch_from_admission_webhook(&self.inner.env, webhook, request))
    }

    fn request_provider(
        &self,
        request: http::Request<Bytes>,
    ) -> BoxFuture<'_, Result<http::Response<Bytes>, String>> {
        Box::pin(swarm_transport::fetch_from_identity_provider(&self.inner.env, request))
    }
}

impl NodeHandle {
    /// Takes the lock for creating or joining a cluster; other such requests wait until the returned guard is dropped.
    /// Fails if the node is already in a cluster, or if its Docker Engine is in swarm mode itself.
    async fn begin_admission(&self) -> Result<MutexGuard<'_, ()>, NodeControlError> {
        let admission = self.inner.admission.lock().await;
        let is_in = self.lock_running().await.is_some();
        match self.local().participation {
            LocalNodeState::Locked => return Err(NodeControlError::Locked),
            LocalNodeState::Error => return Err(NodeControlError::AlreadyInSwarm),
            _ if is_in => return Err(NodeControlError::AlreadyInSwarm),
            _ => {}
        }
        let NodeMembershipState { settings, keyring, env, .. } = &*self.inner;
        let to_error = |error: anyhow::Error| internal(format!("{error:#}"));
        refuse_existing_raft_data(
            &manager::existing_raft_folders(&settings.state_dir).map_err(to_error)?,
        )?;
        keyring.set_aside().map_err(to_error)?;
        swarm_dns::stop_fallback(&settings.run_dir, env).await;
        // A node in a swarm waits for the DNS port to become free; a new node is refused, as its
        // tasks would have no DNS.
        swarm_dns::probe(settings.dns_port, env)
            .await
            .map_err(|error| NodeControlError::Unavailable(error.to_string()))?;
        let scope = self.inner.scope.child("admission");
        let engine = self.engine(NodeId::default(), &scope);
        if engine.swarm_mode().await == Ok(SwarmMode::Active) {
            return Err(NodeControlError::Unavailable(format!(
                "the Docker Engine of this host is in swarm mode itself; two orchestrators \
                 cannot share its networks: run {LEAVE_DOCKER_SWARM} first, or {MIGRATE_DOCKER_SWARM}"
            )));
        }
        Ok(admission)
    }
}

/// Returns the addresses that this host has or must reach.
fn used_addresses(own: impl Iterator<Item = IpAddr>, advertised: IpAddr) -> Vec<IpAddr> {
    own.chain([advertised]).chain(swarm_dns::host_servers()).chain(address::routes()).collect()
}

/// Returns an error if the state directory already contains a Raft log. Creating or joining a swarm could overwrite that
/// log, which may be the last copy of another swarm's state.
fn refuse_existing_raft_data(raft_folders: &[PathBuf]) -> Result<(), NodeControlError> {
    if raft_folders.is_empty() {
        return Ok(());
    }
    let paths: Vec<_> = raft_folders.iter().map(|path| path.display().to_string()).collect();
    Err(NodeControlError::Unavailable(format!(
        "the state directory contains manager data but not its node.json: restore that file and \
         restart the daemon, or move {} elsewhere together with raft.key, which decrypts it",
        paths.join(" and ")
    )))
}

/// Returns the error for `swarm leave` without `--force` on a node whose components are not running.
fn cannot_leave_error(local: &LocalNodeInfo) -> NodeControlError {
    match local.participation {
        LocalNodeState::Error => NodeControlError::Unavailable(format!(
            "this node failed to start and is retrying; only `swarm leave --force` removes it \
             from its swarm: {}",
            local.error
        )),
        LocalNodeState::Locked => NodeControlError::Locked,
        LocalNodeState::Inactive
        | LocalNodeState::Starting
        | LocalNodeState::Pending
        | LocalNodeState::Active => NodeControlError::NotInSwarm,
    }
}

/// Returns the error for leaving without `--force` on a manager node whose manager components are not running.
fn stopped_manager_error(running: &RunningNode) -> NodeControlError {
    let why = match &*running.start_error {
        "" => "the manager is still starting",
        start_error => start_error,
    };
    NodeControlError::Unavailable(format!(
        "this node is a manager, and leaving deletes its copy of the swarm's state; the manager \
         is not running: {why}. Use `swarm leave --force` to leave anyway"
    ))
}

/// Checks whether this node may leave the swarm without `--force`. As with Docker, a manager must be demoted first.
fn may_leave(store: &Store, node: NodeId) -> Result<(), NodeControlError> {
    let view = store.view();
    let Some((node, _)) = view.managers().find(|(it, _)| it.id == node) else { return Ok(()) };
    if view.managers().count() == 1 {
        return Err(NodeControlError::LastManager);
    }
    if let Some(it) = view.managers_without(node).filter(|it| it.reachable_others <= it.total / 2) {
        return Err(NodeControlError::QuorumLoss { left: it.reachable_others, of: it.total });
    }
    Err(NodeControlError::ManagerLeave)
}

fn invalid(error: impl std::fmt::Display) -> NodeControlError {
    NodeControlError::Invalid(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_of_a_failed_node_explains_how_to_leave() {
        let local = |participation| {
            let error = "the certificate is gone".to_owned();
            LocalNodeInfo { participation, error, ..LocalNodeInfo::default() }
        };
        let told = cannot_leave_error(&local(LocalNodeState::Error)).to_string();
        for words in ["`swarm leave --force`", "the certificate is gone"] {
            assert!(told.contains(words), "{told}");
        }
        assert_eq!(cannot_leave_error(&local(LocalNodeState::Locked)), NodeControlError::Locked);
        assert_eq!(
            cannot_leave_error(&local(LocalNodeState::Inactive)),
            NodeControlError::NotInSwarm
        );
    }
}
