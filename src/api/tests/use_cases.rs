//! The use cases without a socket, for tests of other folders.

use std::collections::BTreeSet;

use swarm_app::images::NodeImageStores;
use swarm_app::volumes::creation::{NodeVolumeCreator, VolumeSettings};
use swarm_app::{App, LocalEngine};
use swarm_dispatcher::Dispatcher;
use swarm_domain::node::stored_image::StoredImage;

use super::*;
use crate::admission_client::HttpAdmissionClient;
use crate::oidc_client::HttpOidcClient;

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
    fn images(&self, _: NodeId) -> BoxFuture<'_, Result<Vec<StoredImage>, swarm_app::Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn in_use(&self, _: NodeId) -> BoxFuture<'_, Result<Vec<String>, swarm_app::Error>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn remove<'a>(
        &'a self,
        _: NodeId,
        name: &'a str,
    ) -> BoxFuture<'a, Result<(), swarm_app::Error>> {
        Box::pin(async move { Err(swarm_app::Error::not_found("image", name)) })
    }
}

impl NodeVolumeCreator for EmptyEngine {
    fn create<'a>(
        &'a self,
        _: NodeId,
        _: &'a str,
        _: &'a VolumeSettings,
    ) -> BoxFuture<'a, Result<VolumeSettings, swarm_app::Error>> {
        Box::pin(async { Err(swarm_app::Error::unavailable("there is no engine")) })
    }
}

/// The use cases of the manager on a node.
pub(crate) fn app_without_engine(
    env: &Env,
    (store, dispatcher): (&Store, Dispatcher),
    node: NodeId,
    scope: &AsyncTaskScope,
) -> App {
    let control = Arc::new(MockControl::new(LocalNodeInfo { node: Some(node), ..active() }, env));
    control.stores.send_replace(Some(store.clone()));
    App {
        env: env.clone(),
        store: control.stores.subscribe(),
        dispatcher: watch::channel(Some(dispatcher)).1,
        engine: Arc::new(EmptyEngine),
        images: Arc::new(EmptyEngine),
        volumes: Arc::new(EmptyEngine),
        failed_image_lookups: Default::default(),
        oidc_client: Arc::new(HttpOidcClient(Arc::<MockControl>::clone(&control))),
        admission_client: Arc::new(HttpAdmissionClient {
            env: env.clone(),
            control: Arc::<MockControl>::clone(&control),
        }),
        issuers: Default::default(),
        recent_audit_events: Default::default(),
        volume_locks: Default::default(),
        one_off_sessions: swarm_app::one_off::OneOffSessionRegistry::default(),
        quota_lock: Arc::default(),
        dry_run: None,
        scope: scope.clone(),
        control,
    }
}
