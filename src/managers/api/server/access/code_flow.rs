//! The HTTP handlers of single sign-on (OpenID Connect authorization code flow with PKCE).
//!
//! ```text
//!   dashboard ─▶ GET /x/v1/login/corp ─▶ provider ─▶ GET /x/v1/login/corp/done ─▶ dashboard
//! ```

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect, Response};
use http::{HeaderMap, StatusCode, header};
use swarm_api_types::accounts::browser::cookie as request_cookie;
use swarm_api_types::accounts::login::LoginProvider;
use swarm_app::access::logins::browser::{self, SessionCredentials};
use swarm_app::access::logins::code_flow::{
    self, AuthorizationRequest, AuthorizationResponse, LOGIN_TIMEOUT,
};
use swarm_domain::access::PendingLogin;
use swarm_domain::text::base64;
use swarm_env::crypto;

use super::login;
use crate::context::{HandlerContext, json};
use crate::dashboard::files;
use crate::error::Error;
use crate::outbound::oidc_client::form;
use crate::protocol::extract::ApiRequest;

const COOKIE: login::Cookie = login::Cookie { name: "__Host-swarm-login", same_site: "Lax" };
/// The error with which an identity provider refuses a requested scope (RFC 6749, 4.1.2.1).
const INVALID_SCOPE: &str = "invalid_scope";

/// `GET /x/v1/login`: lists the identity providers that support browser login.
pub(crate) async fn list_providers(State(ctx): State<HandlerContext>) -> Result<Response, Error> {
    let names = code_flow::provider_names(&ctx.app)?.into_iter();
    Ok(json(StatusCode::OK, &names.map(|name| LoginProvider { name }).collect::<Vec<_>>()))
}

/// Returns an error page with the reason why the login failed.
fn failed(error: swarm_app::Error) -> Response {
    files::message(StatusCode::FORBIDDEN, "Login failed", &Error::from(error).message)
}

/// `GET /x/v1/login/{provider}`: redirects the browser to the identity provider.
pub(crate) async fn begin(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    headers: HeaderMap,
) -> Response {
    let host = headers.get(header::HOST).and_then(|it| it.to_str().ok()).unwrap_or_default();
    let is_host = |it: char| it.is_ascii_alphanumeric() || ".-:[]".contains(it);
    let is_named = !host.is_empty() && host.chars().all(is_host);
    let back = is_named.then(|| format!("https://{host}/x/v1/login/{name}/done"));
    match code_flow::begin(&ctx.app, &name, back).await {
        Ok(authorization) => redirect_to_provider(&authorization),
        Err(error) => failed(error),
    }
}

fn redirect_to_provider(authorization: &AuthorizationRequest) -> Response {
    let response = Redirect::to(&authorization_url(authorization)).into_response();
    // The browser returns from the provider's site, so it would not send a `SameSite=Strict` cookie.
    login::with_cookie(response, COOKIE, &authorization.cookie, LOGIN_TIMEOUT)
}

fn authorization_url(
    AuthorizationRequest { document, client, begun, .. }: &AuthorizationRequest,
) -> String {
    let PendingLogin { state, nonce, verifier, back, scopes, .. } = begun;
    let challenge = base64::encode_url(&crypto::digest(verifier.as_bytes()));
    let query = form(&[
        ("response_type", "code"),
        ("client_id", client),
        ("redirect_uri", back),
        ("scope", &scopes.join(" ")),
        ("state", state),
        ("nonce", nonce),
        ("code_challenge", challenge.trim_end_matches('=')),
        ("code_challenge_method", "S256"),
    ]);
    let endpoint = &document.authorization_endpoint;
    let separator = if endpoint.contains('?') { '&' } else { '?' };
    format!("{endpoint}{separator}{query}")
}

/// `GET /x/v1/login/{provider}/done`: the callback to which the identity provider redirects the browser.
pub(crate) async fn callback(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    headers: HeaderMap,
    req: ApiRequest,
) -> Response {
    let text = |name| req.params.get(name).unwrap_or_default();
    let is_scope_refused = text("error") == INVALID_SCOPE;
    let why = || {
        let reason = ["error", "error_description"].map(text).join(" ").trim().to_owned();
        if !is_scope_refused {
            return reason;
        }
        format!(
            "{reason}; assign the scopes to the client at the provider, or choose others with \
             `swarm provider update {name} --scopes LIST`"
        )
    };
    let reply = AuthorizationResponse {
        provider: &name,
        cookie: request_cookie(&headers, COOKIE.name),
        state: text("state"),
        issuer: req.params.get("iss"),
        code: req.params.get("code").ok_or_else(why),
    };
    if is_scope_refused
        && let Some(retry) = code_flow::retry_with_fewer_scopes(&ctx.app, &reply).await
    {
        return redirect_to_provider(&retry);
    }
    match code_flow::complete(&ctx.app, req.by.actor.clone().unwrap_or_default(), &reply).await {
        Ok(SessionCredentials { cookie, page_secret }) => {
            let response = Redirect::to(&format!("/ui/#login={page_secret}")).into_response();
            login::with_cookie(response, login::COOKIE, &cookie, browser::SESSION_TTL)
        }
        Err(error) => failed(error),
    }
}
