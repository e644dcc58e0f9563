//! Single sign-on through an identity provider (OpenID Connect authorization code flow with PKCE).
//!
//! The state of a login in progress is kept in a cookie that all managers can decrypt, so any manager can complete a
//! login that another started.

use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::access::{
    AccessSpec, Credential, DiscoveryDocument, FederatedIdentity, IdentityProvider, Jwt, JwtClaims,
    JwtValidation, PendingLogin,
};
use swarm_domain::text::base64;
use swarm_env::crypto;

use super::browser::{self, SessionCredentials};
use super::{audit_failed_login, current_access, decrypt, encrypt, key_id, random_string};
use crate::access::accounts;
use crate::access::audit::AuditActor;
use crate::{App, Error};

/// How long a user may take to log in at the identity provider.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(600);

/// Returns the names of the identity providers that support browser login.
pub fn provider_names(app: &App) -> Result<Vec<String>, Error> {
    let providers = accounts::access(&app.store()?.view()).providers.into_iter();
    Ok(providers.filter(|it| !it.client.is_empty()).map(|it| it.name).collect())
}

/// The parameters of the redirect that sends a browser to an identity provider.
#[derive(Debug)]
pub struct AuthorizationRequest {
    pub document: DiscoveryDocument,
    /// This cluster's OAuth client ID at the provider.
    pub client: String,
    pub begun: PendingLogin,
    /// The encrypted login state, which the browser sends back with the callback.
    pub cookie: String,
}

/// Starts a login. `redirect_uri` is the callback URL, if it can be derived from the request.
pub async fn begin(
    app: &App,
    name: &str,
    redirect_uri: Option<String>,
) -> Result<AuthorizationRequest, Error> {
    begin_with_scopes(app, name, redirect_uri, None).await
}

/// Starts a login again with fewer scopes, after the identity provider has responded with `invalid_scope`. Returns `None` if
/// the login cannot do without any of its scopes.
pub async fn retry_with_fewer_scopes(
    app: &App,
    reply: &AuthorizationResponse<'_>,
) -> Option<AuthorizationRequest> {
    let (access, now) = current_access(app).await.ok()?;
    let begun = pending_login(&access, reply, now)?;
    let scopes = provider(&access, reply.provider).ok()?.fallback_scopes(&begun.scopes)?;
    begin_with_scopes(app, reply.provider, Some(begun.back), Some(scopes)).await.ok()
}

/// Starts an OIDC login that requests the given scopes. If none are given, requests the scopes that are tried first for
/// this identity provider.
async fn begin_with_scopes(
    app: &App,
    name: &str,
    redirect_uri: Option<String>,
    scopes: Option<Vec<String>>,
) -> Result<AuthorizationRequest, Error> {
    let (access, _) = current_access(app).await?;
    let provider = provider(&access, name).map_err(Error::forbidden)?;
    let metadata =
        app.issuer_metadata(&provider.issuer, |_| true).await.map_err(Error::forbidden)?;
    if metadata.document.authorization_endpoint.is_empty() {
        let text = format!(
            "identity provider {name} does not support browser login: it has no authorization \
             endpoint"
        );
        return Err(Error::forbidden(text));
    }
    let redirect_uri =
        redirect_uri.ok_or_else(|| Error::invalid("the request has no Host header"))?;
    let entropy = &*app.env.entropy;
    let [state, nonce, verifier] = [(); 3].map(|()| random_string(entropy));
    let until = app.env.clock.now().after(LOGIN_TIMEOUT);
    let begun = PendingLogin {
        provider: name.to_owned(),
        state,
        nonce,
        verifier,
        back: redirect_uri,
        scopes: scopes.unwrap_or_else(|| provider.initial_scopes(&metadata.document)),
        until,
    };
    let encrypted = encrypt(&access, entropy, &begun);
    let encrypted = encrypted
        .ok_or_else(|| Error::forbidden("this swarm has no session encryption key yet"))?;
    let (document, client) = (metadata.document.clone(), provider.client.clone());
    Ok(AuthorizationRequest { document, client, begun, cookie: base64::encode(&encrypted) })
}

/// The parameters of the callback with which a browser returns from an identity provider.
#[expect(missing_debug_implementations, reason = "may hold a secret")]
pub struct AuthorizationResponse<'a> {
    pub provider: &'a str,
    /// The login state cookie that [`begin`] set.
    pub cookie: Option<&'a str>,
    pub state: &'a str,
    /// The OIDC issuer that sent the authorization response, if the response names it (the `iss` parameter).
    pub issuer: Option<&'a str>,
    /// The authorization code, or the provider's error message.
    pub code: Result<&'a str, String>,
}

/// Completes a login and records the outcome in the audit log.
pub async fn complete(
    app: &App,
    mut actor: AuditActor,
    reply: &AuthorizationResponse<'_>,
) -> Result<SessionCredentials, Error> {
    let done = async {
        let (access, now) = current_access(app).await?;
        let found = authenticate(app, &access, reply, now).await.map_err(Error::forbidden)?;
        found.name().clone_into(&mut actor.who);
        let credential = Credential::Provided(found);
        actor.key = key_id(&credential);
        let account =
            access.admit(&credential, now).map_err(|error| Error::forbidden(error.to_string()))?;
        actor.who.clone_from(&account.name);
        browser::start_session(&access, &*app.env.entropy, credential, now)
    };
    let done = done.await;
    match &done {
        Ok(_) => app.audit_login(&actor),
        Err(_) => audit_failed_login(app, &actor),
    }
    done
}

fn provider<'a>(access: &'a AccessSpec, name: &str) -> Result<&'a IdentityProvider, String> {
    let found = access.provider(name)?;
    let none = || {
        format!(
            "identity provider {name} does not support browser login: it has no client ID configured"
        )
    };
    if found.client.is_empty() { Err(none()) } else { Ok(found) }
}

/// Decrypts and checks the cookie with the state of an OIDC login in progress. The browser may have started that login on
/// any manager.
fn pending_login(
    access: &AccessSpec,
    reply: &AuthorizationResponse<'_>,
    now: Timestamp,
) -> Option<PendingLogin> {
    let begun: PendingLogin = decrypt(access, &base64::decode(reply.cookie?).ok()?)?;
    let is_it = begun.provider == reply.provider
        && crypto::constant_time_eq(begun.state.as_bytes(), reply.state.as_bytes());
    (is_it && now < begun.until).then_some(begun)
}

/// Exchanges the authorization code for an ID token, verifies it, and returns the user's identity.
async fn authenticate(
    app: &App,
    access: &AccessSpec,
    reply: &AuthorizationResponse<'_>,
    now: Timestamp,
) -> Result<FederatedIdentity, String> {
    let name = reply.provider;
    let begun = pending_login(access, reply, now)
        .ok_or("this login has expired or was started in another browser: log in again")?;
    let provider = provider(access, name)?;
    if reply.issuer.is_some_and(|it| it != provider.issuer) {
        return Err(format!(
            "the response comes from a different issuer than identity provider {name}"
        ));
    }
    let code = reply
        .code
        .as_ref()
        .map_err(|reason| format!("identity provider {name} returned an error: {reason}"))?;
    let metadata = app.issuer_metadata(&provider.issuer, |_| true).await?;
    let document = &metadata.document;
    let redeemed = app.oidc_client.redeem(document, provider, &begun, code).await?;
    let token = Jwt::read(&redeemed.id_token)?;
    let (issuer, audience) = (&provider.issuer, &provider.client);
    let demand = JwtValidation { issuer, audience, nonce: Some(&begun.nonce), now };
    let checked = app.verify_token(&token, &demand).await;
    checked
        .map_err(|error| format!("the ID token from {} is not valid: {error}", provider.name))?;
    let mut claims = token.claims;
    if let Some(endpoint) =
        document.userinfo_endpoint.as_ref().filter(|_| !redeemed.access_token.is_empty())
    {
        add_claims(app, endpoint, &redeemed.access_token, &mut claims).await?;
    }
    Ok(provider.login(&claims, now.after(browser::SESSION_TTL)))
}

/// Adds the claims that only the provider's UserInfo endpoint returns, such as groups.
async fn add_claims(
    app: &App,
    endpoint: &str,
    token: &str,
    claims: &mut JwtClaims,
) -> Result<(), String> {
    let more = app.oidc_client.claims(endpoint, token).await?;
    if more.get("sub") != claims.get("sub") {
        return Err(format!("{endpoint} returned claims for a different subject"));
    }
    for (name, value) in more {
        claims.entry(name).or_insert(value);
    }
    Ok(())
}
