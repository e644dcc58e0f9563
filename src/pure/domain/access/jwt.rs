//! Parses the JSON Web Tokens (RFC 7519) of identity providers and validates their claims (RFC 8725). Signatures are
//! verified in `env`.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::key::CLOCK_SKEW_TOLERANCE;
use crate::Timestamp;
use crate::text::base64;

/// The maximum length of a token, in bytes.
const MAX_TOKEN: usize = 8 << 10;

/// An issuer's public key. The key, not the token, determines the signature algorithm.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SignatureKey {
    /// An RSA public key for signatures with SHA-256 (RS256).
    Rs256 {
        /// The modulus of the RSA public key.
        n: Vec<u8>,
        /// The exponent of the RSA public key.
        e: Vec<u8>,
    },
    /// An ECDSA public key on the curve P-256 for signatures with SHA-256 (ES256), as an uncompressed point.
    Es256(Vec<u8>),
    /// An Ed25519 public key (EdDSA).
    EdDsa(Vec<u8>),
}

impl SignatureKey {
    const fn algorithm(&self) -> &'static str {
        match self {
            Self::Rs256 { .. } => "RS256",
            Self::Es256(_) => "ES256",
            Self::EdDsa(_) => "EdDSA",
        }
    }

    /// Whether `name` names this key's algorithm. Ed25519 has two names (RFC 9864).
    fn matches_algorithm(&self, name: &str) -> bool {
        name == self.algorithm() || matches!(self, Self::EdDsa(_)) && name == "Ed25519"
    }
}

/// An issuer's public key with its key ID (`kid`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerKey {
    kid: Option<String>,
    key: SignatureKey,
}

/// A JSON Web Key (RFC 7517).
#[derive(Default, Deserialize)]
#[serde(default)]
struct JsonWebKey {
    kty: String,
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    crv: String,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl JsonWebKey {
    fn read(self) -> Option<IssuerKey> {
        let bytes = |text: &str| base64::decode_url(text).filter(|it| !it.is_empty());
        let key = match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) => SignatureKey::Rs256 { n: bytes(&self.n)?, e: bytes(&self.e)? },
            ("EC", "P-256") => {
                let point = [vec![4], bytes(&self.x)?, bytes(&self.y)?].concat();
                SignatureKey::Es256(point)
            }
            ("OKP", "Ed25519") => SignatureKey::EdDsa(bytes(&self.x)?),
            _ => return None,
        };
        let signs = self.r#use.is_none_or(|it| it == "sig");
        let fits = self.alg.is_none_or(|it| key.matches_algorithm(&it));
        (signs && fits).then_some(IssuerKey { kid: self.kid, key })
    }
}

/// Parses an issuer's JSON Web Key Set. Keys for unsupported algorithms are skipped.
pub fn issuer_keys(text: &[u8]) -> Result<Vec<IssuerKey>, String> {
    #[derive(Deserialize)]
    struct KeySet {
        keys: Vec<Value>,
    }
    let set: KeySet = serde_json::from_slice(text)
        .map_err(|error| format!("its JSON Web Key Set cannot be read: {error}"))?;
    let known = set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok());
    let keys: Vec<_> = known.filter_map(JsonWebKey::read).collect();
    let none = || "the key set (JWKS) has no key for RS256, ES256 or EdDSA".to_owned();
    if keys.is_empty() { Err(none()) } else { Ok(keys) }
}

/// A parsed token. Its content is untrusted until its signature and claims have been verified.
#[derive(Clone, Debug)]
pub struct Jwt<'a> {
    algorithm: String,
    kid: Option<String>,
    /// The signed part of the token: header and payload.
    pub signed: &'a str,
    pub signature: Vec<u8>,
    pub claims: JwtClaims,
}

/// The claims of a token, by name.
pub type JwtClaims = Map<String, Value>;

/// The expected values against which a token's claims are validated.
#[derive(Clone, Copy, Debug)]
pub struct JwtValidation<'a> {
    /// The value that the token's issuer claim (`iss`) must equal.
    pub issuer: &'a str,
    /// The audience that the token's `aud` claim must name.
    pub audience: &'a str,
    /// The nonce that was sent to the issuer for this login.
    pub nonce: Option<&'a str>,
    /// The current time.
    pub now: Timestamp,
}

/// Whether a bearer token is a JWT, as opposed to a token that this cluster issued.
pub fn is_jwt(text: &str) -> bool {
    text.starts_with("ey") && text.split('.').count() == 3
}

impl<'a> Jwt<'a> {
    /// Parses a token without verifying it.
    pub fn read(text: &'a str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct JwtHeader {
            alg: String,
            kid: Option<String>,
            typ: Option<String>,
            crit: Option<Value>,
        }
        if text.len() > MAX_TOKEN {
            return Err(format!("it is {} bytes long; the maximum is {MAX_TOKEN}", text.len()));
        }
        let broken = |part: &str| {
            format!("its {part} cannot be read: check that the token is not truncated")
        };
        let (signed, signature) = text.rsplit_once('.').ok_or_else(|| broken("end"))?;
        let (header, claims) = signed.split_once('.').ok_or_else(|| broken("beginning"))?;
        let header = base64::decode_url(header).ok_or_else(|| broken("header"))?;
        let header: JwtHeader = serde_json::from_slice(&header).map_err(|_| broken("header"))?;
        let claims = base64::decode_url(claims).ok_or_else(|| broken("payload"))?;
        let claims = serde_json::from_slice(&claims).map_err(|_| broken("payload"))?;
        let signature = base64::decode_url(signature).ok_or_else(|| broken("signature"))?;
        if let Some(kind) = header.typ.filter(|it| !it.eq_ignore_ascii_case("JWT")) {
            return Err(format!("its type is {kind:?}, but an ID token is required"));
        }
        if header.crit.is_some() {
            return Err("its header requires an unsupported extension (crit)".to_owned());
        }
        Ok(Self { algorithm: header.alg, kid: header.kid, signed, signature, claims })
    }

    /// Selects the key that must have signed the token, or `None` if the issuer has published no key with that ID. Fails if the
    /// token's algorithm differs from the key's, or if a key ID is needed and missing.
    pub fn key<'k>(&self, keys: &'k [IssuerKey]) -> Result<Option<&'k SignatureKey>, String> {
        let found = match (&self.kid, keys) {
            (Some(kid), _) => keys.iter().find(|it| it.kid.as_ref() == Some(kid)),
            (None, [only]) => Some(only),
            (None, _) => return Err("its header has no key ID (kid)".to_owned()),
        };
        let Some(IssuerKey { key, .. }) = found else { return Ok(None) };
        if key.matches_algorithm(&self.algorithm) {
            return Ok(Some(key));
        }
        let (said, is) = (&self.algorithm, key.algorithm());
        Err(format!("it is signed with {said:?}, but the issuer's key is for {is}"))
    }

    pub fn issuer(&self) -> &str {
        self.text("iss")
    }

    fn text(&self, claim: &str) -> &str {
        self.claims.get(claim).and_then(Value::as_str).unwrap_or_default()
    }

    fn time(&self, claim: &str) -> Option<Timestamp> {
        let value = self.claims.get(claim)?;
        let seconds = value.as_f64().filter(|it| it.is_finite() && *it >= 0.0)?;
        let seconds = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
        Some(Timestamp(u64::try_from(seconds.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Validates the token's claims and returns its expiry time.
    pub fn check(&self, validation: &JwtValidation<'_>) -> Result<Timestamp, String> {
        let JwtValidation { issuer, audience, nonce, now } = *validation;
        if self.issuer() != issuer {
            return Err(format!("its issuer is {:?}, not {issuer:?}", self.issuer()));
        }
        let is_ours = |it: &Value| it.as_str() == Some(audience);
        let said = self.claims.get("aud").cloned().unwrap_or_default();
        let fits = match &said {
            // Some providers list all clients of a project in `aud`, and the requesting client in `azp`.
            Value::Array(all) if self.text("azp") == audience => all.iter().any(is_ours),
            Value::Array(all) => !all.is_empty() && all.iter().all(is_ours),
            one => is_ours(one),
        };
        if !fits {
            return Err(format!("its audience (aud) is {said}, but must be {audience:?}"));
        }
        if nonce.is_some_and(|nonce| self.text("nonce") != nonce) {
            return Err("its nonce belongs to another login".to_owned());
        }
        let until = self.time("exp").ok_or("it has no expiry time (exp)")?;
        let here = now.brief();
        if now > until.after(CLOCK_SKEW_TOLERANCE) {
            let ended = until.brief();
            return Err(format!(
                "it expired at {ended} (the manager's time is {here}): request a new one, or \
                 check the clocks"
            ));
        }
        for claim in ["nbf", "iat"] {
            let from = self.time(claim).unwrap_or_default();
            if from > now.after(CLOCK_SKEW_TOLERANCE) {
                let from = from.brief();
                return Err(format!(
                    "it is not valid before {from} (the manager's time is {here}): check the \
                     clocks"
                ));
            }
        }
        Ok(until)
    }
}
