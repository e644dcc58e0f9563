//! The HTTP client for an ACME certificate authority (CA).

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::header::LINK;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt as _, Full};
use instant_acme::{
    Account, AccountBuilder, AccountCredentials, BodyWrapper, BytesResponse, CertificateIdentifier,
    Error, HttpClient,
};
use parking_lot::Mutex;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use serde_json::Value;
use swarm_env::Env;

use super::http_client::{SYSTEM_ROOT_FILES, TrustedRoots, fetch_buffered};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// Limits the search of an ACME account's orders: at most this many pages of the order list are read, and at most this
/// many of the newest orders are inspected.
const MAX_LISTED_ORDERS: usize = 100;

#[derive(Clone, Debug)]
struct AcmeHttpClient {
    env: Env,
    roots: Vec<&'static str>,
    last: Arc<Mutex<Option<Response<Bytes>>>>,
}

impl AcmeHttpClient {
    fn new(env: &Env, root: Option<&'static str>) -> Self {
        let roots = root.map_or_else(|| SYSTEM_ROOT_FILES.to_vec(), |root| vec![root]);
        Self { env: env.clone(), roots, last: Arc::default() }
    }

    fn replace_last(&self, response: Option<Response<Bytes>>) -> Option<Response<Bytes>> {
        std::mem::replace(&mut self.last.lock(), response)
    }

    /// Fetches a resource from the ACME server with an account that uses this HTTP client. Returns it with the URL of its
    /// next page, if any.
    async fn read(&self, account: &Account, url: &str) -> Option<(Value, Option<String>)> {
        self.replace_last(None);
        // The library signs such a request only for orders, and discards responses that are not orders.
        drop(account.order(url.to_owned()).await);
        let response = self.replace_last(None).filter(|it| it.status().is_success())?;
        Some((serde_json::from_slice(response.body()).ok()?, next_page(response.headers())))
    }
}

/// Returns the URL in a header `Link: <url>; rel="next"`.
fn next_page(headers: &HeaderMap) -> Option<String> {
    let links = headers.get_all(LINK).iter().filter_map(|it| it.to_str().ok());
    let mut links = links.flat_map(|it| it.split('<')).filter_map(|it| it.split_once('>'));
    let is_next =
        |about: &str| about.split([';', ',']).any(|it| it.trim().replace('"', "") == "rel=next");
    links.find(|(_, about)| is_next(about)).map(|(url, _)| url.to_owned())
}

/// Creates a builder for an ACME account. The CA's TLS certificate must chain to a root in this machine's trust store, or
/// to one in the file `root`.
pub fn acme_account(env: &Env, root: Option<&'static str>) -> AccountBuilder {
    Account::builder_with_http(Box::new(AcmeHttpClient::new(env, root)))
}

/// Returns the URL of an account's unfinalized order for exactly these names, if the CA lists orders (RFC 8555, 7.1.2.1).
/// Let's Encrypt does not; it responds to a new order with the existing one.
pub async fn acme_open_order(
    env: &Env,
    root: Option<&'static str>,
    credentials: AccountCredentials,
    names: &[String],
) -> Option<String> {
    let client = AcmeHttpClient::new(env, root);
    let builder = Account::builder_with_http(Box::new(client.clone()));
    let account = builder.from_credentials(credentials).await.ok()?;
    let (own, _) = client.read(&account, account.id()).await?;
    let (mut urls, mut page) = (Vec::new(), own["orders"].as_str().map(str::to_owned));
    for _ in 0..MAX_LISTED_ORDERS {
        let Some(url) = page.take() else { break };
        let Some((list, next)) = client.read(&account, &url).await else { break };
        let listed = list["orders"].as_array().into_iter().flatten();
        urls.extend(listed.filter_map(Value::as_str).map(str::to_owned));
        page = next;
    }
    let wanted: BTreeSet<&str> = names.iter().map(String::as_str).collect();
    for url in urls.into_iter().rev().take(MAX_LISTED_ORDERS) {
        let (order, _) = client.read(&account, &url).await?;
        let named = order["identifiers"].as_array().into_iter().flatten();
        let named: BTreeSet<&str> = named.filter_map(|it| it["value"].as_str()).collect();
        if named == wanted && matches!(order["status"].as_str(), Some("pending" | "ready")) {
            return Some(url);
        }
    }
    None
}

/// Returns the ARI identifier of the first certificate in a chain (RFC 9773); `None` if it has none.
pub fn acme_identifier(chain: &[u8]) -> Option<CertificateIdentifier<'static>> {
    let certificate = CertificateDer::from_pem_slice(chain).ok()?;
    CertificateIdentifier::try_from(&certificate).ok().map(CertificateIdentifier::into_owned)
}

impl HttpClient for AcmeHttpClient {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> Pin<Box<dyn Future<Output = Result<BytesResponse, Error>> + Send>> {
        let client = self.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let request = Request::from_parts(head, body.to_bytes());
            let response = fetch_buffered(
                &client.env,
                request,
                TrustedRoots::Files(&client.roots),
                REQUEST_TIMEOUT,
            )
            .await;
            let response = response.map_err(|error| Error::Other(error.into()))?;
            client.replace_last(Some(response.clone()));
            Ok(BytesResponse::from(response.map(Full::new)))
        })
    }
}
