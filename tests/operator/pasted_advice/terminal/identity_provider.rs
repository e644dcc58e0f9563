//! A simulated OIDC provider, and users who log in with its tokens.

use bytes::Bytes;
use futures::future::BoxFuture;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Value, from_value, json};
use swarm_app::access::logins::issuers::{OidcClient, TokenResponse};
use swarm_domain::access::{DiscoveryDocument, IdentityProvider, JwtClaims, PendingLogin};
use swarm_domain::text::base64;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::net::UnixListener;

use super::SimulatedTerminal;

const ISSUER: &str = "https://login.test";

fn encode_url(bytes: &[u8]) -> String {
    base64::encode_url(bytes).replace('=', "")
}

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[1; 32]).unwrap()
}

/// A provider for pipelines. A browser's login can begin, but not end.
#[derive(Debug)]
pub(super) struct SimulatedProvider;

impl OidcClient for SimulatedProvider {
    fn discover<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<DiscoveryDocument, String>> {
        let document = json!({"issuer": ISSUER, "jwks_uri": format!("{ISSUER}/keys"),
            "authorization_endpoint": format!("{ISSUER}/authorize"), "token_endpoint": format!("{ISSUER}/token")});
        Box::pin(async { Ok(from_value(document).unwrap()) })
    }

    fn keys<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Bytes, String>> {
        let public = encode_url(key().public_key().as_ref());
        let keys = json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": public}]});
        Box::pin(async move { Ok(keys.to_string().into()) })
    }

    fn redeem<'a>(
        &'a self,
        _: &'a DiscoveryDocument,
        _: &'a IdentityProvider,
        _: &'a PendingLogin,
        _: &'a str,
    ) -> BoxFuture<'a, Result<TokenResponse, String>> {
        Box::pin(async { Err("no code is valid".to_owned()) })
    }

    fn claims<'a>(&'a self, _: &'a str, _: &'a str) -> BoxFuture<'a, Result<JwtClaims, String>> {
        Box::pin(async { Err("no UserInfo endpoint".to_owned()) })
    }
}

impl SimulatedTerminal {
    /// Gives a user an ID token with the audience `swarm` and the claim `project_id=42`.
    pub(super) fn issue_id_token(&self, user: &str) {
        let _runtime = self.runtime.enter();
        let now = self.operator.cluster.env.clock.now().0 / 1_000_000_000;
        let claims = json!({"iss": ISSUER, "aud": "swarm", "sub": user, "project_id": "42", "iat": now, "exp": now + 3000});
        let encode = |part: Value| encode_url(part.to_string().as_bytes());
        let signed = [json!({"alg": "EdDSA"}), claims].map(encode).join(".");
        let token = format!("{signed}.{}", encode_url(key().sign(signed.as_bytes()).as_ref()));
        std::fs::write(self.socket(user).with_extension("token"), token).unwrap();
        self.serve_bearer(user);
    }

    /// Opens a socket that adds the token in the file `USER.token` to requests, as the client does over TLS.
    pub(super) fn serve_bearer(&self, user: &str) {
        let (_runtime, path) = (self.runtime.enter(), self.socket(user));
        std::fs::remove_file(&path).ok();
        let (socket, api) = (UnixListener::bind(&path).unwrap(), self.api.clone().unwrap());
        self.operator.cluster.app().scope.spawn("bearer", async move {
            while let Ok((stream, _)) = socket.accept().await {
                let (reader, writer) = stream.into_split();
                let (mut reader, mut head) = (BufReader::new(reader), String::new());
                reader.read_line(&mut head).await.ok();
                if let Ok(token) = std::fs::read_to_string(path.with_extension("token")) {
                    head.push_str(&format!("Authorization: Bearer {}\r\n", token.trim()));
                }
                let stream = tokio::io::join(std::io::Cursor::new(head).chain(reader), writer);
                api.serve(stream, ([127, 0, 0, 1], 1).into(), None, Default::default());
            }
        });
    }
}
