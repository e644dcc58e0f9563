//! The use cases of a manager without an engine, a socket or a network, for tests.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use swarm_dispatcher::Dispatcher;
use swarm_domain::access::{DiscoveryDocument, IdentityProvider, JwtClaims, PendingLogin};
use swarm_domain::cluster::admission_webhook::AdmissionWebhook;
use swarm_domain::cluster::{CertificateAuthority, RootRotation};
use swarm_domain::node::stored_image::StoredImage;
use swarm_domain::secret::Sensitive;
use swarm_domain::task::attachment::{AttachmentAddress, AttachmentRequest};
use swarm_domain::{Cluster, NodeId, Timestamp};
use swarm_env::{AsyncTaskScope, Env};
use swarm_raft::Store;
use tokio::io::DuplexStream;
use tokio::sync::watch;

use crate::access::logins::issuers::{OidcClient, TokenResponse};
use crate::admission_webhooks::{
    AdmissionReview, AdmissionVerdict, AdmissionWebhookClient, WebhookCallError,
};
use crate::images::NodeImageStores;
use crate::node_control::{
    AdvertiseRequest, ClientCertificate, InitRequest, JoinRequest, JoinTokens, LeaveMode,
    LocalNodeInfo, LocalNodeState, NodeControl, NodeControlError, NodeDiagnostics,
    QuorumRecoveryResult, RecoverRequest, RestoreRequest,
};
use crate::volumes::creation::{NodeVolumeCreator, VolumeSettings};
use crate::{App, Error, LocalEngine};

const NO_NETWORK: &str = "there is no network";

/// The use cases of the manager on a node.
pub fn app_without_engine(
    env: &Env,
    store: &Store,
    dispatcher: Dispatcher,
    node: NodeId,
    scope: &AsyncTaskScope,
) -> App {
    let control = FixedManager::new(node, store);
    App {
        env: env.clone(),
        store: control.store.subscribe(),
        dispatcher: watch::channel(Some(dispatcher)).1,
        engine: Arc::new(EmptyEngine),
        images: Arc::new(EmptyEngine),
        volumes: Arc::new(EmptyEngine),
        failed_image_lookups: Default::default(),
        oidc_client: Arc::new(Offline),
        admission_client: Arc::new(Offline),
        issuers: Default::default(),
        recent_audit_events: Default::default(),
        volume_locks: Default::default(),
        one_off_sessions: Default::default(),
        quota_lock: Arc::default(),
        dry_run: None,
        scope: scope.clone(),
        control: Arc::new(control),
    }
}

/// An engine without networks and images.
#[derive(Debug)]
struct EmptyEngine;

impl LocalEngine for EmptyEngine {
    fn network_name<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async { None })
    }

    fn image_id<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<String>> {
        Box::pin(async { None })
    }

    fn image_volumes<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Option<BTreeSet<String>>> {
        Box::pin(async { None })
    }
}

impl NodeImageStores for EmptyEngine {
    fn images(&self, _: NodeId) -> BoxFuture<'_, Result<Vec<StoredImage>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn in_use(&self, _: NodeId) -> BoxFuture<'_, Result<Vec<String>, Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn remove<'a>(&'a self, _: NodeId, name: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { Err(Error::not_found("image", name)) })
    }
}

impl NodeVolumeCreator for EmptyEngine {
    fn create<'a>(
        &'a self,
        _: NodeId,
        _: &'a str,
        _: &'a VolumeSettings,
    ) -> BoxFuture<'a, Result<VolumeSettings, Error>> {
        Box::pin(async { Err(Error::unavailable("there is no engine")) })
    }
}

/// A client that reaches no server.
#[derive(Debug)]
struct Offline;

fn offline<'a, T>() -> BoxFuture<'a, Result<T, String>> {
    Box::pin(async { Err(NO_NETWORK.to_owned()) })
}

impl OidcClient for Offline {
    fn discover<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<DiscoveryDocument, String>> {
        offline()
    }

    fn keys<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Bytes, String>> {
        offline()
    }

    fn redeem<'a>(
        &'a self,
        _: &'a DiscoveryDocument,
        _: &'a IdentityProvider,
        _: &'a PendingLogin,
        _: &'a str,
    ) -> BoxFuture<'a, Result<TokenResponse, String>> {
        offline()
    }

    fn claims<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, Result<JwtClaims, String>> {
        offline()
    }
}

impl AdmissionWebhookClient for Offline {
    fn review<'a>(
        &'a self,
        _: &'a AdmissionWebhook,
        _: &'a AdmissionReview,
    ) -> BoxFuture<'a, Result<AdmissionVerdict, WebhookCallError>> {
        Box::pin(async { Err(WebhookCallError::NoResponse(NO_NETWORK.to_owned())) })
    }
}

/// A manager whose membership never changes.
#[derive(Debug)]
pub struct FixedManager {
    node: NodeId,
    /// Controllers end when this sender is dropped.
    store: watch::Sender<Option<Store>>,
}

impl FixedManager {
    pub fn new(node: NodeId, store: &Store) -> Self {
        Self { node, store: watch::Sender::new(Some(store.clone())) }
    }
}

fn no_network() -> NodeControlError {
    NodeControlError::Unavailable(NO_NETWORK.to_owned())
}

fn unavailable<'a, T>() -> BoxFuture<'a, Result<T, NodeControlError>> {
    Box::pin(async { Err(no_network()) })
}

impl NodeControl for FixedManager {
    fn state(&self) -> LocalNodeInfo {
        LocalNodeInfo {
            participation: LocalNodeState::Active,
            node: Some(self.node),
            is_manager: true,
            ..LocalNodeInfo::default()
        }
    }

    fn diagnostics(&self) -> NodeDiagnostics {
        let mut diagnostics = NodeDiagnostics::default();
        diagnostics.local.phase = self.state().part();
        diagnostics
    }

    fn init(&self, _: InitRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>> {
        unavailable()
    }

    fn join(&self, _: JoinRequest) -> BoxFuture<'_, Result<(), NodeControlError>> {
        unavailable()
    }

    fn leave(&self, _: LeaveMode) -> BoxFuture<'_, Result<(), NodeControlError>> {
        unavailable()
    }

    fn restore(&self, _: RestoreRequest) -> BoxFuture<'_, Result<NodeId, NodeControlError>> {
        unavailable()
    }

    fn recover(
        &self,
        _: RecoverRequest,
    ) -> BoxFuture<'_, Result<QuorumRecoveryResult, NodeControlError>> {
        unavailable()
    }

    fn set_manager_addresses(&self, _: Vec<String>) -> BoxFuture<'_, Result<(), NodeControlError>> {
        unavailable()
    }

    fn set_advertised_address(
        &self,
        _: AdvertiseRequest,
    ) -> BoxFuture<'_, Result<bool, NodeControlError>> {
        unavailable()
    }

    fn probe_nodes(
        &self,
        _: BTreeSet<NodeId>,
    ) -> BoxFuture<'_, Result<BTreeSet<NodeId>, NodeControlError>> {
        unavailable()
    }

    fn unlock<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), NodeControlError>> {
        unavailable()
    }

    fn attach<'a>(
        &'a self,
        _: &'a str,
        _: &'a [AttachmentRequest],
    ) -> BoxFuture<'a, Result<Vec<AttachmentAddress>, NodeControlError>> {
        unavailable()
    }

    fn detach<'a>(&'a self, _: &'a [Ipv4Addr]) -> BoxFuture<'a, ()> {
        Box::pin(async {})
    }

    fn apply_autolock(&self) -> BoxFuture<'_, Result<(), NodeControlError>> {
        Box::pin(async { Ok(()) })
    }

    fn next_root(&self, _: &Cluster) -> Result<RootRotation, NodeControlError> {
        Err(no_network())
    }

    fn create_access_ca(&self, _: &Cluster) -> Result<CertificateAuthority, NodeControlError> {
        Ok(CertificateAuthority { root_pem: "root".to_owned(), key_pem: Sensitive::new(b"key") })
    }

    fn issue_client_certificate(
        &self,
        _: &CertificateAuthority,
        account: &str,
        _: Timestamp,
    ) -> Result<ClientCertificate, NodeControlError> {
        let (der, key_pem) = (account.as_bytes().to_vec(), Sensitive::new(b"key"));
        Ok(ClientCertificate { certificate_pem: account.to_owned(), der, key_pem })
    }

    fn access_port(&self) -> u16 {
        2376
    }

    fn reconcile_access_port(&self) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async { Ok(()) })
    }

    fn connect_to_manager(&self) -> BoxFuture<'_, Result<DuplexStream, String>> {
        offline()
    }

    fn node_join_token(
        &self,
        _: &Cluster,
        _: &swarm_domain::Node,
    ) -> Result<String, NodeControlError> {
        Err(no_network())
    }

    fn join_tokens(&self, _: &Cluster) -> Result<JoinTokens, NodeControlError> {
        Ok(JoinTokens { worker: "worker".to_owned(), manager: "manager".to_owned() })
    }
}
