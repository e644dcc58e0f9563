//! Logins of people by their organisation's provider (OpenID Connect: code flow with PKCE).
//!
//! What must be remembered meanwhile is in a cookie that all managers can open, so any ends what another began.

use std::time::Duration;

use super::browser::{self, LoginHalves};
use super::{draw, key_id, opened, present, refused, sealed};
use crate::app::audit::Author;
use crate::app::{App, Error, accounts};
use crate::domain::access::{
    AccessSpec, BegunLogin, Credential, IssuerDocument, Jwt, JwtClaims, JwtDemand, LoginProvider,
    ProvidedLogin,
};
use crate::domain::{Timestamp, base64};
use crate::env::seal;

/// How long somebody may take at the provider.
pub(crate) const PATIENCE: Duration = Duration::from_secs(600);

/// The names of the providers by which people log in.
pub(crate) fn choices(app: &App) -> Result<Vec<String>, Error> {
    let providers = accounts::access(&app.store()?.view()).providers.into_iter();
    Ok(providers.filter(|it| !it.client.is_empty()).map(|it| it.name).collect())
}

/// With what a browser is sent to a provider.
#[derive(Debug)]
pub(crate) struct LoginErrand {
    pub(crate) document: IssuerDocument,
    /// What the provider calls this cluster.
    pub(crate) client: String,
    pub(crate) begun: BegunLogin,
    /// The same, for the browser to bring back.
    pub(crate) cookie: String,
}

/// Begins a login. `back` is where the provider is to send the browser, if the request tells that.
pub(crate) async fn begin(
    app: &App,
    name: &str,
    back: Option<String>,
) -> Result<LoginErrand, Error> {
    let (access, _) = present(app).await?;
    let provider = provider(&access, name).map_err(Error::forbidden)?;
    let news = app.issuer_news(&provider.issuer, |_| true).await.map_err(Error::forbidden)?;
    if news.document.authorization_endpoint.is_empty() {
        let text = format!("people cannot log in by {name}: it is for programs");
        return Err(Error::forbidden(text));
    }
    let back = back.ok_or_else(|| Error::invalid("the request names no host"))?;
    let entropy = &*app.env.entropy;
    let [state, nonce, verifier] = [(); 3].map(|()| draw(entropy));
    let until = app.env.clock.now().after(PATIENCE);
    let begun = BegunLogin { provider: name.to_owned(), state, nonce, verifier, back, until };
    let sealed = sealed(&access, entropy, &begun);
    let sealed = sealed.ok_or_else(|| Error::forbidden("this swarm has no key for logins yet"))?;
    let (document, client) = (news.document.clone(), provider.client.clone());
    Ok(LoginErrand { document, client, begun, cookie: base64::encode(&sealed) })
}

/// With what a browser comes back from a provider.
pub(crate) struct ProviderReply<'a> {
    /// The provider's name.
    pub(crate) provider: &'a str,
    /// What [`begin`] gave to the browser.
    pub(crate) cookie: Option<&'a str>,
    pub(crate) state: &'a str,
    /// Who answers, if it says that.
    pub(crate) issuer: Option<&'a str>,
    /// The code, or the provider's words on why there is none.
    pub(crate) code: Result<&'a str, String>,
}

/// Ends a login, with a record of how it went.
pub(crate) async fn end(
    app: &App,
    mut author: Author,
    reply: &ProviderReply<'_>,
) -> Result<LoginHalves, Error> {
    let done = async {
        let (access, now) = present(app).await?;
        let found = recognise(app, &access, reply, now).await.map_err(Error::forbidden)?;
        found.name().clone_into(&mut author.who);
        let shown = Credential::Provided(found);
        author.key = key_id(&shown);
        let account =
            access.admit(&shown, now).map_err(|error| Error::forbidden(error.to_string()))?;
        author.who.clone_from(&account.name);
        browser::begin(&access, &*app.env.entropy, shown, now)
    };
    let done = done.await;
    match &done {
        Ok(_) => app.has_logged_in(&author),
        Err(_) => refused(app, &author),
    }
    done
}

fn provider<'a>(access: &'a AccessSpec, name: &str) -> Result<&'a LoginProvider, String> {
    let found = access.provider(name)?;
    let none = || format!("people do not log in by {name}: it has no client here");
    if found.client.is_empty() { Err(none()) } else { Ok(found) }
}

/// The login that the browser has begun, at whichever manager.
fn begun(access: &AccessSpec, reply: &ProviderReply<'_>, now: Timestamp) -> Option<BegunLogin> {
    let begun: BegunLogin = opened(access, &base64::decode(reply.cookie?).ok()?)?;
    let is_it = begun.provider == reply.provider
        && seal::same(begun.state.as_bytes(), reply.state.as_bytes());
    (is_it && now < begun.until).then_some(begun)
}

/// Exchanges the provider's code for its word on who this is.
async fn recognise(
    app: &App,
    access: &AccessSpec,
    reply: &ProviderReply<'_>,
    now: Timestamp,
) -> Result<ProvidedLogin, String> {
    let name = reply.provider;
    let begun = begun(access, reply, now)
        .ok_or("this login has ended, or began in another browser: begin once more")?;
    let provider = provider(access, name)?;
    if reply.issuer.is_some_and(|it| it != provider.issuer) {
        return Err(format!("another provider than {name} answers"));
    }
    let code = reply.code.as_ref().map_err(|said| format!("{name} answers: {said}"))?;
    let news = app.issuer_news(&provider.issuer, |_| true).await?;
    let document = &news.document;
    let redeemed = app.providers.redeem(document, provider, &begun, code).await?;
    let token = Jwt::read(&redeemed.id_token)?;
    let (issuer, audience) = (&provider.issuer, &provider.client);
    let demand = JwtDemand { issuer, audience, nonce: Some(&begun.nonce), now };
    let checked = app.check_token(&token, &demand).await;
    checked.map_err(|error| format!("the token of {} does not count: {error}", provider.name))?;
    let mut claims = token.claims;
    if let Some(place) =
        document.userinfo_endpoint.as_ref().filter(|_| !redeemed.access_token.is_empty())
    {
        add_claims(app, place, &redeemed.access_token, &mut claims).await?;
    }
    Ok(provider.login(&claims, now.after(browser::LIFE)))
}

/// Adds what the provider says only when it is asked, such as groups.
async fn add_claims(
    app: &App,
    place: &str,
    token: &str,
    claims: &mut JwtClaims,
) -> Result<(), String> {
    let more = app.providers.claims(place, token).await?;
    if more.get("sub") != claims.get("sub") {
        return Err(format!("{place} speaks of somebody else"));
    }
    for (name, value) in more {
        claims.entry(name).or_insert(value);
    }
    Ok(())
}
