//! Connections from remote clients. A connection is closed, with all its streams, when the permissions of an account that
//! used it are revoked or changed; the client then reconnects and is authorized again. It is also closed when a
//! service leaves the scope of the grants that authorized its request, because its labels or its stack have changed.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_app::access::authorization::{self, PermissionScope};
use swarm_domain::access::{Account, Credential};
use swarm_domain::{Labels, ServiceId, TaskId};
use swarm_state::View;
use tokio_util::sync::CancellationToken;

use super::super::route_entry::RouteAccessRule;
use crate::context::HandlerContext;

/// How often the accounts that have authenticated on an open API connection are checked again for changed permissions.
const REVALIDATION_INTERVAL: Duration = Duration::from_secs(1);
/// How long a connection may stay open without a successful authentication.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(30);

/// A TLS connection from a remote client, with the identities that have authenticated on it.
#[derive(Debug)]
pub(crate) struct RemoteConnection {
    pub(super) addr: SocketAddr,
    /// The digest of the client certificate, if the client presented one.
    pub(super) certificate: Option<String>,
    /// Whether a node's reverse proxy has forwarded the connection from the dashboard's host name.
    pub(super) is_at_dashboard_host: bool,
    /// The token that closes the connection when it is cancelled, and that is cancelled when the connection ends.
    pub(crate) closed: CancellationToken,
    /// The credentials used on this API connection, each with a copy of its account from the time of authentication.
    identities: Mutex<Vec<(Credential, Account)>>,
    /// The newest authorized request on this API connection. In HTTP/1.1, no earlier request can still have an open
    /// stream.
    request: Mutex<Option<InFlightAuthorizedRequest>>,
}

/// An authorized request whose stream may still be open.
#[derive(Debug)]
struct InFlightAuthorizedRequest {
    account: Arc<Account>,
    rule: RouteAccessRule,
    /// The service that the request is about; `None` if it may concern any service.
    service: Option<ServiceId>,
    /// The snapshot of the cluster state against which the request was last authorized.
    view: View,
}

impl InFlightAuthorizedRequest {
    /// Returns whether the account that made this open request still has permission for the services that the request
    /// concerns, after any changes to their labels.
    fn revalidate(&mut self, view: &View) -> bool {
        let allows = |labels: &Labels| {
            if matches!(self.rule.scope, PermissionScope::Exec | PermissionScope::OneOffTask) {
                return self.account.may_exec(Some(labels)).is_ok();
            }
            self.account.may(self.rule.permission, Some(labels), None).is_ok()
        };
        let is_revoked = view.relabelled_services(&self.view).any(|(service, before, after)| {
            self.service.is_none_or(|own| own == service) && allows(before) && !allows(after)
        });
        self.view = view.clone();
        !is_revoked
    }
}

impl RemoteConnection {
    pub(crate) fn new(
        addr: SocketAddr,
        certificate: Option<&[u8]>,
        closed: CancellationToken,
    ) -> Self {
        let certificate = certificate.map(super::digest);
        let (identities, request) = (Mutex::default(), Mutex::default());
        Self { addr, certificate, is_at_dashboard_host: false, closed, identities, request }
    }

    /// Creates the connection of a client of the reverse proxy at the dashboard's host name. Its port is not known.
    pub(crate) fn at_dashboard_host(client: IpAddr, closed: CancellationToken) -> Self {
        Self { is_at_dashboard_host: true, ..Self::new(SocketAddr::new(client, 0), None, closed) }
    }

    pub(super) fn remember(&self, credential: Credential, account: &Account) {
        let mut identities = self.identities.lock();
        if !identities.iter().any(|it| it.0 == credential) {
            identities.push((credential, account.clone()));
        }
    }

    /// Records a request so that its authorization is checked again while its stream is open. `view` is the cluster state
    /// against which it was authorized, and `id` is the object name or ID in its path.
    pub(super) fn watch_request(
        &self,
        account: &Arc<Account>,
        view: &View,
        rule: RouteAccessRule,
        id: &str,
    ) {
        let service = authorization::named_service(view, rule.scope, id);
        let (account, view) = (Arc::clone(account), view.clone());
        *self.request.lock() = Some(InFlightAuthorizedRequest { account, rule, service, view });
    }

    /// Narrows the periodic authorization check of this connection's open request to the service that a given task
    /// belongs to. Used for exec requests, where only the handler can determine the task.
    pub(super) fn limit_request_to_task(&self, task: TaskId) {
        if let Some(request) = self.request.lock().as_mut() {
            request.service = request.view.task(task).map(|task| task.service);
        }
    }

    /// Closes the connection when it is no longer authorized; returns once it is closed.
    pub(crate) async fn watch_authorization(&self, ctx: &HandlerContext) {
        let clock = &ctx.deps.env.clock;
        let began = clock.instant();
        loop {
            tokio::select! {
                () = self.closed.cancelled() => return,
                () = clock.sleep(REVALIDATION_INTERVAL) => {}
            }
            let is_strange = self.identities.lock().is_empty();
            if is_strange && clock.instant().since(began) < AUTHENTICATION_TIMEOUT {
                continue;
            }
            if is_strange || !self.is_still_authorized(ctx) {
                tracing::debug!(from = %self.addr, is_strange, "closing an unauthorized remote connection");
                return self.closed.cancel();
            }
        }
    }

    /// Whether all accounts that have used this API connection still have the same permissions, and those permissions
    /// still allow the connection's open request.
    fn is_still_authorized(&self, ctx: &HandlerContext) -> bool {
        // The lock is taken first, so that the state is not older than the one that authorized the request.
        let mut request = self.request.lock();
        let view = ctx.deps.store.borrow().as_ref().map(swarm_raft::Store::view);
        let Some(view) = view else { return false };
        if self.is_at_dashboard_host && view.dashboard_host().is_none() {
            return false;
        }
        let Some(access) = view.cluster.as_ref().and_then(|it| it.spec.access.as_ref()) else {
            return false;
        };
        let now = ctx.deps.env.clock.now().max(view.clock);
        let stays = |(credential, then): &(Credential, Account)| {
            let found = access.admit(credential, now);
            found.is_ok_and(|it| it.name == then.name && it.grants == then.grants)
        };
        self.identities.lock().iter().all(stays)
            && request.as_mut().is_none_or(|request| request.revalidate(&view))
    }
}
