//! The authentication and authorization middleware in front of every handler.
//!
//! The server adds a [`RequestSource`] to each request. The middleware turns it into a [`Caller`], authorizes the request
//! according to `table` against a linearizable snapshot of the cluster state, and redacts from the response what the
//! caller may not see (`redaction`). Changes are authorized again, with their content, in `App::propose`.

pub(crate) mod code_flow;
mod connection;
pub(crate) mod login;
mod node_socket;
pub(crate) mod providers;
mod redaction;
mod relayed;
pub(crate) mod users;

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::RequestPartsExt as _;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header};

pub(crate) use connection::RemoteConnection;
pub(crate) use redaction::redacted;
use swarm_api_types::accounts::browser::is_dashboard_route;
use swarm_api_types::accounts::login::ROLE_HEADER;
use swarm_app::access::accounts::digest;
use swarm_app::access::audit::{AuditActor, NodeSocketClient};
use swarm_app::access::logins::{exchange, key_id};
use swarm_app::stacks::git_sources::job::GitDeployJob;
use swarm_app::{Caller, ReadConsistency};
use swarm_domain::access::audit::CallingContainer;
use swarm_domain::access::swarm_api::LABEL_API;
use swarm_domain::access::{
    AccessRole, AccessSpec, Account, AccountOrigin, AuthenticationError, Credential, KeyKind,
    Permission, RoleGrant, is_jwt,
};
use swarm_domain::text::base64;
use swarm_state::View;

use super::route_entry::{ApiRouteTable, RouteAccessRule};
use crate::context::HandlerContext;
use crate::docker::account_exec::ExecSessionRequest;
use crate::docker::exec_sessions::ExecAccountAndTask;
use crate::error::Error;
use crate::extensions::audit::AuditedRequest;
use crate::extensions::stack_job_runner::StackJobCaller;
use relayed::ForwardedReadRequest;

/// The listener through which a request arrived, which determines how it is authenticated.
#[derive(Clone, Debug)]
pub(crate) enum RequestSource {
    /// The Unix socket, with the peer's user ID. The socket's file permissions decide who has full access.
    Socket(u32),
    /// The socket that containers get in place of the engine's: the cluster as an admin, and only this node's engine.
    NodeSocket(Arc<NodeSocketClient>),
    /// The monitoring listener, which serves only the monitoring routes.
    Monitor,
    /// The API request comes from a container on this host. Holds the API access role that the container's service was
    /// granted.
    Container(AccessRole, Arc<CallingContainer>),
    /// The connection of the process that deploys a commit of a followed git repository.
    GitJob(Arc<GitDeployJob>),
    /// The connection of a stack job that a remote caller has started, with that caller's credential and audit identity.
    StackJob { credential: Arc<Credential>, actor: AuditActor },
    /// A TLS connection from another machine.
    Remote(Arc<RemoteConnection>),
}

/// The authentication and authorization middleware of a route; `path` is "" for requests that match no route.
pub(crate) async fn auth_middleware(
    State((ctx, table, path)): State<(HandlerContext, ApiRouteTable, &'static str)>,
    mut request: Request<Body>,
    next: Next,
) -> Response {
    let is_exec =
        path.is_empty() && ExecSessionRequest::of(request.method(), request.uri()).is_some();
    let rule = if is_exec {
        RouteAccessRule::EXEC
    } else {
        table.access_rule(request.method().as_str(), path)
    };
    let connection = match request.extensions().get::<RequestSource>() {
        Some(&RequestSource::Socket(user)) => {
            request.extensions_mut().insert(StackJobCaller::Socket(user));
            return handle_as_root(&ctx, path, rule, AuditActor::at_socket(user), request, next)
                .await;
        }
        Some(RequestSource::NodeSocket(client)) => {
            let client = Arc::clone(client);
            return node_socket::handle(&ctx, path, rule.node_socket, client, request, next).await;
        }
        Some(RequestSource::Monitor) => return next.run(request).await,
        Some(RequestSource::Container(role, container)) => {
            let (role, container) = (*role, Arc::clone(container));
            request
                .extensions_mut()
                .insert(StackJobCaller::Container(role, Arc::clone(&container)));
            let identify = |view: &View| {
                let (account, mut actor) = with_actor(container_account(role), "container");
                if !container.id.is_empty() {
                    (actor.who, actor.from) = view.audit_names(&container);
                }
                Ok((account, actor))
            };
            return handle_local_request(&ctx, path, rule, identify, request, next).await;
        }
        Some(RequestSource::GitJob(job)) => {
            let job = Arc::clone(job);
            request.extensions_mut().insert(job.output.clone());
            let identify = |view: &View| Ok(with_actor(job.account(view)?, "git"));
            return handle_local_request(&ctx, path, rule, identify, request, next).await;
        }
        Some(RequestSource::StackJob { credential, actor }) => {
            let (credential, actor) = (Arc::clone(credential), actor.for_next_request());
            let identify = |view: &View| Ok((current_account(&ctx, view, &credential)?, actor));
            return handle_local_request(&ctx, path, rule, identify, request, next).await;
        }
        Some(RequestSource::Remote(it)) if it.is_at_dashboard_host && !is_dashboard_route(path) => {
            return Error::no_route().into_response();
        }
        Some(RequestSource::Remote(connection)) => Arc::clone(connection),
        None => return unauthorized(&AuthenticationError::Nobody),
    };
    handle_remote_request(&ctx, path, rule, &connection, request, next).await
}

/// Handles a request from a socket whose file permissions have admitted the caller.
async fn handle_as_root(
    ctx: &HandlerContext,
    path: &'static str,
    rule: RouteAccessRule,
    actor: AuditActor,
    mut request: Request<Body>,
    next: Next,
) -> Response {
    request.extensions_mut().insert(Caller::Root);
    let read = ForwardedReadRequest::of(ctx, rule, &request);
    let response = run_audited(ctx, path, actor, request, next).await;
    match read {
        Some(read) => read.forward(ctx, response).await,
        None => response,
    }
}

/// Authenticates, authorizes and handles a request from another machine.
async fn handle_remote_request(
    ctx: &HandlerContext,
    path: &'static str,
    rule: RouteAccessRule,
    connection: &RemoteConnection,
    request: Request<Body>,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    ctx.downloads.add_page_secret(&mut parts);
    let admitted = authenticate_and_authorize(ctx, path, rule, connection, &mut parts).await;
    let AuthorizedRequest { account, actor, view, id } = match admitted {
        Ok(Some(found)) => found,
        Ok(None) => {
            let from = connection.addr.ip().to_canonical().to_string();
            parts.extensions.insert(AuditActor::new(String::new(), String::new(), from));
            let mut response = next.run(Request::from_parts(parts, body)).await;
            // Do not reveal details about this node to unauthenticated clients.
            response.headers_mut().remove("swarm");
            return response;
        }
        Err((refusal, actor)) => {
            let is_refusal =
                matches!(refusal.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
            // The dashboard always starts with this request, so its failure is not audited.
            if is_refusal && path != "/x/v1/me" {
                let call = AuditedRequest::new(parts.method, path, parts.uri);
                ctx.app.audit_denied(&actor, call.to_event());
            }
            return refusal;
        }
    };
    set_caller(&mut parts, &account);
    let (method, uri) = (parts.method.clone(), parts.uri.clone());
    let response = run_audited(ctx, path, actor, Request::from_parts(parts, body), next).await;
    if let Some(owner) = response.extensions().get::<ExecAccountAndTask>() {
        connection.limit_request_to_task(owner.task);
    }
    let response = ctx.rate_limiters.limit_streams(&account.name, path, response);
    if !matches!(method, Method::GET | Method::HEAD) {
        let (status, from) = (response.status().as_u16(), connection.addr);
        tracing::info!(account = account.name, %method, path = uri.path(), status, %from, "handled a remote API request");
    }
    if !redaction::applies_to(&account) || method == Method::HEAD {
        return response;
    }
    with_role(&account, redaction::redact_response(&account, &view, rule, &id, response).await)
}

/// Tells the client its role, so that it can mark the commands in messages that need a higher one.
fn with_role(account: &Account, mut response: Response) -> Response {
    let role = account.grants.iter().map(|it| it.role).max().map_or("", AccessRole::as_str);
    response.headers_mut().insert(ROLE_HEADER, HeaderValue::from_static(role));
    response
}

fn container_account(role: AccessRole) -> Account {
    let (name, grants) = (format!("{LABEL_API}={}", role.as_str()), vec![RoleGrant::of(role)]);
    Account { name, grants, origin: AccountOrigin::Containers, ..Account::default() }
}

/// Returns an account with its identity in the audit log, for requests from this origin.
fn with_actor(account: Account, from: &str) -> (Account, AuditActor) {
    let actor = AuditActor::new(account.name.clone(), String::new(), from.to_owned());
    (account, actor)
}

fn current_account(
    ctx: &HandlerContext,
    view: &View,
    credential: &Credential,
) -> Result<Account, Error> {
    let now = ctx.deps.env.clock.now().max(view.clock);
    let access = view.cluster.as_ref().and_then(|it| it.spec.access.as_ref());
    let account =
        access.ok_or(AuthenticationError::Nobody).and_then(|it| it.admit(credential, now));
    account.map_err(|error| Error::new(StatusCode::UNAUTHORIZED, error.to_string()))
}

/// Authorizes and handles a request from a container or a stack job. `identify` returns the account that the socket stands
/// for, and its identity in the audit log.
async fn handle_local_request(
    ctx: &HandlerContext,
    path: &'static str,
    rule: RouteAccessRule,
    identify: impl FnOnce(&View) -> Result<(Account, AuditActor), Error>,
    request: Request<Body>,
    next: Next,
) -> Response {
    let (mut parts, body) = request.into_parts();
    if rule.permission == Permission::Anonymous {
        return next.run(Request::from_parts(parts, body)).await;
    }
    let view = match ctx.read_to_change().await {
        Ok(read) => read.view,
        Err(error) => return error.into_response(),
    };
    let (account, actor) = match identify(&view) {
        Ok((account, actor)) => (Arc::new(account), actor),
        Err(error) => return error.into_response(),
    };
    let id = object_reference(&mut parts).await;
    if let Err(error) = rule.authorize(&view, &account, &id) {
        ctx.app.audit_denied(&actor, AuditedRequest::new(parts.method, path, parts.uri).to_event());
        return with_role(&account, error.into_response());
    }
    if let Err(busy) = ctx.rate_limiters.throttle_account(&account.name).await {
        return busy;
    }
    set_caller(&mut parts, &account);
    // All containers with this role share the name, so their streams are not counted.
    let response = run_audited(ctx, path, actor, Request::from_parts(parts, body), next).await;
    if !redaction::applies_to(&account) {
        return response;
    }
    with_role(&account, redaction::redact_response(&account, &view, rule, &id, response).await)
}

/// Passes the authenticated caller to the request's handler. Also lets the handler of a read request skip its own quorum
/// check (linearizable read), because the middleware has just confirmed that this manager's cluster state is current.
fn set_caller(parts: &mut Parts, account: &Arc<Account>) {
    parts.extensions.insert(Caller::Account(Arc::clone(account)));
    if matches!(parts.method, Method::GET | Method::HEAD) {
        parts.extensions.insert(ReadConsistency::Confirmed);
    }
}

/// Returns the `id` or `name` path parameter, which refers to the object of the request.
async fn object_reference(parts: &mut Parts) -> String {
    let names = parts.extract::<Path<BTreeMap<String, String>>>().await;
    let mut names = names.map(|Path(names)| names).unwrap_or_default();
    names.remove("id").or_else(|| names.remove("name")).unwrap_or_default()
}

/// Handles an authenticated request, and records it in the audit log if required.
async fn run_audited(
    ctx: &HandlerContext,
    path: &'static str,
    actor: AuditActor,
    mut request: Request<Body>,
    next: Next,
) -> Response {
    let mut call = AuditedRequest::new(request.method().clone(), path, request.uri().clone());
    if let Some(Caller::Account(account)) = request.extensions().get() {
        call.is_redacted = redaction::applies_to(account);
    }
    let progress = match ctx.audit_before(&actor, &call).await {
        Ok(progress) => progress,
        Err(error) => return error.into_response(),
    };
    request.extensions_mut().insert(actor.clone());
    let response = next.run(request).await;
    ctx.audit_after(&actor, &call, progress, response.status());
    response
}

struct AuthorizedRequest {
    account: Arc<Account>,
    actor: AuditActor,
    /// The snapshot of the cluster state against which the request was authorized.
    view: View,
    /// The `id` path parameter, which refers to the object of the request.
    id: String,
}

/// Authenticates the caller and authorizes the request; `None` if the route allows anonymous access.
#[expect(
    clippy::result_large_err,
    reason = "the error is the response, which the only caller sends"
)]
async fn authenticate_and_authorize(
    ctx: &HandlerContext,
    path: &'static str,
    rule: RouteAccessRule,
    connection: &RemoteConnection,
    parts: &mut Parts,
) -> Result<Option<AuthorizedRequest>, (Response, AuditActor)> {
    if rule.permission == Permission::Anonymous {
        return Ok(None);
    }
    let mut actor = AuditActor::new(
        String::new(),
        String::new(),
        connection.addr.ip().to_canonical().to_string(),
    );
    if login::is_cross_origin(&parts.headers) {
        // A browser attaches its user's client certificate to requests from any page.
        let text = "cross-origin requests to this API are not allowed";
        return Err((Error::forbidden(text).into_response(), actor));
    }
    let cookie = login::cookie(&parts.method, path, &parts.headers);
    let credential =
        if cookie.is_some() { None } else { presented_credential(&parts.headers, connection) };
    if cookie.is_none() && credential.is_none() {
        return Err((unauthorized(&AuthenticationError::Nobody), actor));
    }
    let read = match ctx.read_to_change().await {
        Ok(read) => read,
        Err(error) => return Err((error.into_response(), actor)),
    };
    let view = read.view;
    let now = ctx.deps.env.clock.now().max(view.clock);
    let nobody = AccessSpec::default();
    let access = view.cluster.as_ref().and_then(|it| it.spec.access.as_ref()).unwrap_or(&nobody);
    let credential = match credential {
        Some(PresentedCredential::AccessKey(credential)) => Ok(credential),
        Some(PresentedCredential::IdToken(text)) => {
            ctx.app.identify(access, &text, now).await.map(Credential::Provided)
        }
        Some(PresentedCredential::ExchangedToken(text)) => exchange::decode(access, &text),
        None => {
            let by_login = cookie.and_then(|it| login::token(access, it, &parts.headers, now));
            by_login.ok_or(AuthenticationError::Nobody)
        }
    };
    let admitted = credential.and_then(|credential| {
        actor.key = key_id(&credential);
        Ok((access.admit(&credential, now)?, credential))
    });
    let (account, credential) = match admitted {
        Ok((account, credential)) => (Arc::new(account), credential),
        Err(auth_error) => {
            if auth_error != AuthenticationError::Nobody {
                ctx.rate_limiters.throttle_auth_failure(&actor.from).await;
            }
            return Err((unauthorized(&auth_error), actor));
        }
    };
    actor.who.clone_from(&account.name);
    ctx.app.audit_key_use(&actor);
    let caller =
        StackJobCaller::Remote { credential: Arc::new(credential.clone()), actor: actor.clone() };
    parts.extensions.insert(caller);
    connection.remember(credential, &account);
    let id = object_reference(parts).await;
    if let Err(error) = rule.authorize(&view, &account, &id) {
        return Err((with_role(&account, error.into_response()), actor));
    }
    connection.watch_request(&account, &view, rule, &id);
    if let Err(busy) = ctx.rate_limiters.throttle_account(&account.name).await {
        return Err((busy, actor));
    }
    Ok(Some(AuthorizedRequest { account, actor, view, id }))
}

/// The credential that a request presents, before it is verified.
enum PresentedCredential {
    /// The request presents an access key (API token or client certificate), which has not yet been matched to an
    /// account.
    AccessKey(Credential),
    /// An identity provider's token, still to be verified.
    IdToken(String),
    /// The request presents a short-lived API token that this cluster issued in exchange for an OIDC identity provider's
    /// token.
    ExchangedToken(String),
}

/// Returns the credential of a request: its token, else the client certificate of its connection.
fn presented_credential(
    headers: &HeaderMap,
    connection: &RemoteConnection,
) -> Option<PresentedCredential> {
    if headers.contains_key(header::AUTHORIZATION) {
        return token(headers);
    }
    let certificate = connection.certificate.clone()?;
    Some(PresentedCredential::AccessKey(Credential::Key(KeyKind::Certificate, certificate)))
}

fn token(headers: &HeaderMap) -> Option<PresentedCredential> {
    let value = headers.get(header::AUTHORIZATION)?;
    let (scheme, rest) = value.to_str().ok()?.trim().split_once(' ')?;
    let token = match scheme.to_ascii_lowercase().as_str() {
        "bearer" => rest.trim().to_owned(),
        "basic" => {
            let both = String::from_utf8(base64::decode(rest.trim()).ok()?).ok()?;
            both.split_once(':')?.1.to_owned()
        }
        _ => return None,
    };
    Some(match () {
        () if is_jwt(&token) => PresentedCredential::IdToken(token),
        () if token.starts_with(exchange::TOKEN_PREFIX) => {
            PresentedCredential::ExchangedToken(token)
        }
        () => PresentedCredential::AccessKey(Credential::Key(
            KeyKind::Token,
            digest(token.as_bytes()),
        )),
    })
}

fn unauthorized(auth_error: &AuthenticationError) -> Response {
    let mut response = Error::new(StatusCode::UNAUTHORIZED, auth_error.to_string()).into_response();
    let scheme = match auth_error {
        AuthenticationError::Nobody => "Bearer",
        _ => "Bearer error=\"invalid_token\"",
    };
    let scheme = HeaderValue::from_static(scheme);
    response.headers_mut().insert(header::WWW_AUTHENTICATE, scheme);
    response
}

#[cfg(test)]
mod tests;
