//! Browser sessions: logging in and out, and the session cookie. `api_types::browser` says which requests may use one.

use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use swarm_api_types::accounts::browser as browser_rules;
use swarm_api_types::accounts::login::{
    CallerResponse, ClusterPermission, ExchangedToken, LoginRequest, LoginResponse,
};
use swarm_app::access::logins::browser::{self, SESSION_TTL};
use swarm_app::access::logins::exchange;
use swarm_app::{Caller, ErrorKind};
use swarm_domain::Timestamp;
use swarm_domain::access::{AccessRole, AccessSpec, Credential, Permission, RoleGrant};

use super::PresentedCredential;
use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};

/// The session cookie's name and its `SameSite` attribute.
pub(super) const COOKIE: Cookie = Cookie { name: "__Host-swarm", same_site: "Strict" };

/// A cookie's name, and its `SameSite` attribute.
#[derive(Clone, Copy)]
pub(super) struct Cookie {
    pub(super) name: &'static str,
    pub(super) same_site: &'static str,
}

/// Whether a web page of another origin made the request.
pub(super) fn is_cross_origin(headers: &HeaderMap) -> bool {
    browser_rules::is_cross_origin(headers, "https")
}

/// Returns the session cookie if the request authenticates with it: the route is open to browsers, and the request has no
/// `Authorization` header.
pub(super) fn cookie<'a>(method: &Method, route: &str, headers: &'a HeaderMap) -> Option<&'a str> {
    let is_used = browser_rules::is_session_request(method, route, headers)
        && !headers.contains_key(header::AUTHORIZATION);
    browser_rules::cookie(headers, COOKIE.name).filter(|_| is_used)
}

/// Returns the credential of a browser's session.
pub(super) fn token(
    access: &AccessSpec,
    cookie: &str,
    headers: &HeaderMap,
    now: Timestamp,
) -> Option<Credential> {
    browser::verify_session(access, cookie, browser_rules::page_secret(headers)?.as_bytes(), now)
}

/// `POST /x/v1/login`: logs a browser in with an API token and sets the session cookie.
pub(crate) async fn login(
    State(ctx): State<HandlerContext>,
    headers: HeaderMap,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    if is_cross_origin(&headers) {
        return Err(Error::forbidden("cross-origin login requests are not allowed"));
    }
    let LoginRequest { token } = extract::typed(extract::json(&body, &[])?)?;
    let actor = req.by.actor.unwrap_or_default();
    let done = browser::log_in(&ctx.app, actor.clone(), &token).await;
    if done.as_ref().is_err_and(|error| error.kind == ErrorKind::Unauthorised) {
        ctx.rate_limiters.throttle_auth_failure(&actor.from).await;
    }
    let (name, credentials) = done?;
    let response = json(StatusCode::OK, &LoginResponse { name, page: credentials.page_secret });
    Ok(with_cookie(response, COOKIE, &credentials.cookie, SESSION_TTL))
}

/// `POST /x/v1/token`: exchanges an OIDC identity provider's token for an API token that is valid for an hour.
pub(crate) async fn exchange(
    State(ctx): State<HandlerContext>,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let Some(PresentedCredential::IdToken(text)) = super::token(&headers) else {
        let text = "Authorization: only an identity provider's ID token can be exchanged (`swarm \
             provider --help`)";
        return Err(Error::bad_request(text));
    };
    let (token, until) = exchange::exchange(&ctx.app, &text).await?;
    Ok(json(StatusCode::CREATED, &ExchangedToken { token, until: until.to_string() }))
}

/// `POST /x/v1/logout`: deletes the browser's session cookie.
pub(crate) async fn logout() -> Response {
    with_cookie(StatusCode::NO_CONTENT.into_response(), COOKIE, "", Duration::ZERO)
}

pub(super) fn with_cookie(
    mut response: Response,
    Cookie { name, same_site }: Cookie,
    value: &str,
    max_age: Duration,
) -> Response {
    let max_age = max_age.as_secs();
    let text = format!(
        "{name}={value}; Path=/; Max-Age={max_age}; Secure; HttpOnly; SameSite={same_site}"
    );
    if let Ok(cookie) = HeaderValue::from_str(&text) {
        response.headers_mut().insert(header::SET_COOKIE, cookie);
    }
    response
}

/// `GET /x/v1/me`: returns the caller's name, role grants and cluster-wide permissions. It does not read the cluster state.
pub(crate) async fn me(headers: HeaderMap, req: ApiRequest) -> Response {
    let caller = &req.by.caller;
    let (name, grants) = match caller {
        Caller::Account(account) => (account.name.as_str(), account.grants.clone()),
        Caller::Root => ("root", vec![RoleGrant::of(AccessRole::Admin)]),
        Caller::Anonymous => ("", Vec::new()),
    };
    let allowed = [
        (Permission::Read, ClusterPermission::SeeAll),
        (Permission::Deploy, ClusterPermission::DeployAll),
        (Permission::Operate, ClusterPermission::Operate),
        (Permission::Admin, ClusterPermission::Administer),
    ];
    let allowed = allowed.into_iter().filter(|(required, _)| caller.has_permission(*required));
    let stacks = grants.iter().filter_map(|grant| grant.stack.clone());
    let response = CallerResponse {
        name: name.to_owned(),
        allowed: allowed.map(|(_, permission)| permission).collect(),
        deployable_stacks: stacks.filter(|stack| caller.deploys_stack(stack)).collect(),
        has_session: cookie(&Method::GET, "/x/v1/me", &headers).is_some(),
        grants,
    };
    json(StatusCode::OK, &response)
}
