//! The HTTP client for OpenID Connect identity providers.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use http::{Request, Response, header};
use serde::Deserialize;
use swarm_app::access::logins::issuers::{OidcClient, TokenResponse};
use swarm_app::node_control::NodeControl;
use swarm_domain::access::{DiscoveryDocument, IdentityProvider, JwtClaims, PendingLogin};
use swarm_domain::cluster::admission_webhook::AdmissionWebhook;
use swarm_domain::cluster::notification::AlertPayload;
use swarm_domain::text::{base64, url};

/// The node services that the API needs: [`NodeControl`] plus requests to servers outside of the cluster.
pub trait NodeControlWithHttp: NodeControl {
    /// Sends an HTTP request to an identity provider. The error is a message for users.
    fn request_provider(
        &self,
        request: Request<Bytes>,
    ) -> BoxFuture<'_, Result<Response<Bytes>, String>>;

    /// Sends a message or a heartbeat to an alert's address. The error is a message for users.
    fn deliver_alert<'a>(
        &'a self,
        address: &'a str,
        payload: &'a AlertPayload,
    ) -> BoxFuture<'a, Result<(), String>>;

    /// Sends an HTTP request to an admission webhook, with the webhook's CA bundle and timeout. The error is a message for
    /// users.
    fn request_admission_webhook<'a>(
        &'a self,
        webhook: &'a AdmissionWebhook,
        request: Request<Bytes>,
    ) -> BoxFuture<'a, Result<Response<Bytes>, String>>;
}

/// An OIDC client that sends its requests through this node's [`NodeControlWithHttp`].
#[derive(Debug)]
pub(crate) struct HttpOidcClient(pub(crate) Arc<dyn NodeControlWithHttp>);

impl OidcClient for HttpOidcClient {
    fn discover<'a>(&'a self, issuer: &'a str) -> BoxFuture<'a, Result<DiscoveryDocument, String>> {
        Box::pin(async move {
            let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
            serde_json::from_slice(self.get(&url).await?.body())
                .map_err(|_| format!("{url} is not an OpenID Connect discovery document"))
        })
    }

    fn keys<'a>(&'a self, url: &'a str) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move { Ok(self.get(url).await?.into_body()) })
    }

    fn redeem<'a>(
        &'a self,
        document: &'a DiscoveryDocument,
        provider: &'a IdentityProvider,
        begun: &'a PendingLogin,
        code: &'a str,
    ) -> BoxFuture<'a, Result<TokenResponse, String>> {
        #[derive(Deserialize)]
        struct TokenResponseBody {
            id_token: String,
            #[serde(default)]
            access_token: String,
        }
        Box::pin(async move {
            let response = self.send(token_request(document, provider, begun, code)?).await?;
            let TokenResponseBody { id_token, access_token } =
                serde_json::from_slice(response.body())
                    .map_err(|_| format!("{} returned no ID token", provider.name))?;
            Ok(TokenResponse { id_token, access_token })
        })
    }

    fn claims<'a>(
        &'a self,
        url: &'a str,
        token: &'a str,
    ) -> BoxFuture<'a, Result<JwtClaims, String>> {
        Box::pin(async move {
            let request =
                Request::get(url).header(header::AUTHORIZATION, format!("Bearer {token}"));
            let request = request.body(Bytes::new()).map_err(|error| error.to_string())?;
            let response = self.send(request).await?;
            serde_json::from_slice(response.body())
                .map_err(|_| format!("the response from {url} is not valid JSON"))
        })
    }
}

impl HttpOidcClient {
    async fn get(&self, url: &str) -> Result<Response<Bytes>, String> {
        let request = Request::get(url).header(header::ACCEPT, "application/json");
        self.send(request.body(Bytes::new()).map_err(|error| format!("{url}: {error}"))?).await
    }

    /// Sends a request to an identity provider; any status other than success is an error.
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let url = request.uri().to_string();
        let response = self.0.request_provider(request).await;
        let response = response.map_err(|error| format!("{url} does not respond: {error}"))?;
        if response.status().is_success() {
            return Ok(response);
        }
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct ErrorResponse {
            error: String,
            error_description: String,
        }
        let details: ErrorResponse = serde_json::from_slice(response.body()).unwrap_or_default();
        let details = [details.error, details.error_description].join(" ");
        Err(format!("{url} responded with {} {}", response.status(), details.trim())
            .trim_end()
            .to_owned())
    }
}

fn token_request(
    document: &DiscoveryDocument,
    provider: &IdentityProvider,
    begun: &PendingLogin,
    code: &str,
) -> Result<Request<Bytes>, String> {
    let secret = String::from_utf8_lossy(provider.secret.expose()).into_owned();
    let mut pairs = vec![
        ("grant_type", "authorization_code"),
        ("code", code),
        ("redirect_uri", &begun.back),
        ("code_verifier", &begun.verifier),
    ];
    let auth_methods = &document.token_endpoint_auth_methods_supported;
    let by_header =
        auth_methods.is_empty() || auth_methods.iter().any(|it| it == "client_secret_basic");
    let mut request = Request::post(&document.token_endpoint)
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .header(header::ACCEPT, "application/json");
    if !secret.is_empty() && by_header {
        let both = [&provider.client, &secret].map(|it| url::escape(it)).join(":");
        let proof = format!("Basic {}", base64::encode(both.as_bytes()));
        request = request.header(header::AUTHORIZATION, proof);
    } else {
        pairs.push(("client_id", &provider.client));
        if !secret.is_empty() {
            pairs.push(("client_secret", &secret));
        }
    }
    request.body(Bytes::from(form(&pairs))).map_err(|error| error.to_string())
}

/// Encodes name-value pairs as a query string or form body.
pub(crate) fn form(pairs: &[(&str, &str)]) -> String {
    let pair = |(name, value): &(&str, &str)| format!("{name}={}", url::escape(value));
    pairs.iter().map(pair).collect::<Vec<_>>().join("&")
}
