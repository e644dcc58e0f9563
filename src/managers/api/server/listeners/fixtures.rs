//! The API in front of the use cases of a test, on a manager without an engine or a network.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response};
use swarm_app::App;
use swarm_app::fixtures::FixedManager;
use swarm_domain::TaskId;
use swarm_domain::cluster::admission_webhook::AdmissionWebhook;
use swarm_domain::cluster::notification::AlertPayload;
use tokio::net::UnixListener;
use tokio::sync::mpsc;

use super::{ApiHttpService, HandlerContext, RemoteApi, accept};
use crate::{
    ApiDependencies, LogError, LogItem, LogSource, NodeControlWithHttp, ServiceLogOptions,
};

impl RemoteApi {
    /// Serves use cases on a socket for as long as their scope lasts.
    pub fn for_app(app: App, manager: FixedManager, socket: UnixListener) -> Self {
        let deps = ApiDependencies {
            env: app.env.clone(),
            control: Arc::new(manager),
            store: app.store.clone(),
            logs: Arc::new(EmptyLogs),
            usage: Arc::new(app.dispatcher.clone()),
            dispatcher: app.dispatcher.clone(),
            engine: PathBuf::from("/dev/null"),
            guarded: Default::default(),
        };
        let (scope, clock) = (app.scope.child("api"), Arc::clone(&app.env.clock));
        let mut ctx = HandlerContext::start(deps, scope.clone());
        Arc::make_mut(&mut ctx.0).app = app;
        let api = ApiHttpService::new(ctx.clone());
        scope.spawn("accept", accept(socket, api.clone(), clock, scope.clone()));
        Self { api, ctx, scope }
    }
}

#[derive(Debug)]
struct EmptyLogs;

#[async_trait]
impl LogSource for EmptyLogs {
    async fn subscribe(
        &self,
        _: Vec<TaskId>,
        _: ServiceLogOptions,
    ) -> Result<mpsc::Receiver<LogItem>, LogError> {
        Ok(mpsc::channel(1).1)
    }
}

impl NodeControlWithHttp for FixedManager {
    fn request_provider(
        &self,
        _: Request<Bytes>,
    ) -> BoxFuture<'_, Result<Response<Bytes>, String>> {
        Box::pin(async { Err("there is no network".to_owned()) })
    }

    fn deliver_alert<'a>(
        &'a self,
        _: &'a str,
        _: &'a AlertPayload,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async { Err("there is no network".to_owned()) })
    }

    fn request_admission_webhook<'a>(
        &'a self,
        _: &'a AdmissionWebhook,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, Result<Response<Bytes>, String>> {
        self.request_provider(request)
    }
}
