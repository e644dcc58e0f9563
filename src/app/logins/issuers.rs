//! What managers know of login providers: their addresses and keys, fetched when they are needed.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::app::App;
use crate::domain::Timestamp;
use crate::domain::access::{
    AccessSpec, BegunLogin, IssuerDocument, IssuerKey, Jwt, JwtClaims, JwtDemand, LoginProvider,
    ProvidedLogin, Stranger, issuer_keys,
};
use crate::env::{Instant, seal};

/// The least time between two questions to an issuer, whatever tokens come.
const PACE: Duration = Duration::from_secs(60);
/// How long its keys count without another look.
const FRESH: Duration = Duration::from_secs(3_600);
/// How long they count while it does not answer.
const KEPT: Duration = Duration::from_secs(24 * 3_600);

/// What providers are asked. Errors are texts for users.
pub(crate) trait ProviderLine: Send + Sync + Debug {
    /// What an issuer says of itself.
    fn describe<'a>(&'a self, issuer: &'a str) -> BoxFuture<'a, Result<IssuerDocument, String>>;

    /// The keys that an issuer publishes at a place.
    fn keys<'a>(&'a self, place: &'a str) -> BoxFuture<'a, Result<Bytes, String>>;

    /// The tokens for a code that the provider has given to a browser.
    fn redeem<'a>(
        &'a self,
        document: &'a IssuerDocument,
        provider: &'a LoginProvider,
        begun: &'a BegunLogin,
        code: &'a str,
    ) -> BoxFuture<'a, Result<RedeemedCode, String>>;

    /// What a provider says at a place of the owner of an access token.
    fn claims<'a>(
        &'a self,
        place: &'a str,
        token: &'a str,
    ) -> BoxFuture<'a, Result<JwtClaims, String>>;
}

/// What a provider gives for a code.
pub(crate) struct RedeemedCode {
    /// Its word on who this is, not yet checked.
    pub(crate) id_token: String,
    /// Empty if there is none.
    pub(crate) access_token: String,
}

/// What was heard of an issuer.
#[derive(Clone, Debug, Default)]
pub(super) struct IssuerNews {
    pub(super) document: IssuerDocument,
    keys: Vec<IssuerKey>,
    heard: Option<Instant>,
    asked: Option<Instant>,
    /// Why the last question had no answer.
    trouble: String,
}

#[derive(Debug, Default)]
struct KnownIssuer {
    news: Mutex<Arc<IssuerNews>>,
    /// One question at a time.
    asking: tokio::sync::Mutex<()>,
}

impl KnownIssuer {
    fn news(&self) -> Arc<IssuerNews> {
        Arc::clone(&self.news.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The issuers that this manager has asked. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Issuers(Arc<Mutex<BTreeMap<String, Arc<KnownIssuer>>>>);

impl Issuers {
    fn of(&self, issuer: &str) -> Arc<KnownIssuer> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(all.entry(issuer.to_owned()).or_default())
    }
}

impl App {
    /// Asks an issuer what it is, and for its keys; `pace` is the least time since the last question.
    ///
    /// # Errors
    /// Why it is none, for users.
    pub(in crate::app) async fn ask_issuer(
        &self,
        issuer: &str,
        pace: Duration,
    ) -> Result<(), String> {
        let known = self.issuers.of(issuer);
        let _one = known.asking.lock().await;
        let last = known.news();
        if last.asked.is_some_and(|at| self.env.clock.instant().since(at) < pace) {
            return Err(last.trouble.clone());
        }
        let asked = self.env.clock.instant();
        let told = async {
            let document = self.providers.describe(issuer).await?;
            document.check(issuer)?;
            let keys = self.providers.keys(&document.jwks_uri).await?;
            let keys = issuer_keys(&keys).map_err(|error| format!("{issuer}: {error}"))?;
            Ok((document, keys))
        };
        let told: Result<_, String> = told.await;
        let news = match &told {
            Ok((document, keys)) => IssuerNews {
                document: document.clone(),
                keys: keys.clone(),
                heard: Some(asked),
                asked: Some(asked),
                trouble: String::new(),
            },
            Err(error) => {
                IssuerNews { asked: Some(asked), trouble: error.clone(), ..(*last).clone() }
            }
        };
        *known.news.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(news);
        told.map(|_| ())
    }

    /// What is known of an issuer; asks it if that is old or does not suffice, but not again and again.
    ///
    /// # Errors
    /// Why nothing is known.
    pub(super) async fn issuer_news(
        &self,
        issuer: &str,
        suffices: impl Fn(&IssuerNews) -> bool,
    ) -> Result<Arc<IssuerNews>, String> {
        let clock = &self.env.clock;
        let known = self.issuers.of(issuer);
        let news = known.news();
        let age = |since: Option<Instant>| since.map(|since| clock.instant().since(since));
        let is_fresh = age(news.heard).is_some_and(|it| it < FRESH);
        if is_fresh && suffices(&news) {
            return Ok(news);
        }
        if age(news.asked).is_none_or(|it| it >= PACE) {
            // What is known stays while there is no answer.
            self.ask_issuer(issuer, PACE).await.ok();
        }
        let news = known.news();
        if age(news.heard).is_some_and(|it| it < KEPT) {
            return Ok(news);
        }
        let next = PACE.saturating_sub(age(news.asked).unwrap_or_default()).as_secs();
        Err(format!("{}; this manager asks again after {next} s", news.trouble))
    }

    /// Checks a token of a provider: what it says, and who has signed it. Returns when it ends.
    ///
    /// # Errors
    /// Why it does not count.
    pub(super) async fn check_token(
        &self,
        token: &Jwt<'_>,
        demand: &JwtDemand<'_>,
    ) -> Result<Timestamp, String> {
        let until = token.check(demand)?;
        let has_key = |news: &IssuerNews| !matches!(token.key(&news.keys), Ok(None));
        let news = self.issuer_news(demand.issuer, has_key).await?;
        let key = token.key(&news.keys)?;
        let key = key.ok_or(
            "its issuer has shown no key with the name in it (kid); managers ask once a minute",
        )?;
        if !seal::has_signed(key, token.signed.as_bytes(), &token.signature) {
            return Err("its signature is not its issuer's".to_owned());
        }
        Ok(until)
    }

    /// Finds out whom a provider's token stands for.
    ///
    /// # Errors
    /// Why it does not count.
    pub(crate) async fn identify(
        &self,
        access: &AccessSpec,
        text: &str,
        now: Timestamp,
    ) -> Result<ProvidedLogin, Stranger> {
        let found = async {
            let token = Jwt::read(text)?;
            let provider: &LoginProvider = access.issuer(&token)?;
            let (issuer, audience) = (&provider.issuer, &provider.audience);
            let demand = JwtDemand { issuer, audience, nonce: None, now };
            let until = self.check_token(&token, &demand).await?;
            Ok(provider.login(&token.claims, until))
        };
        found.await.map_err(Stranger::Untrusted)
    }
}
