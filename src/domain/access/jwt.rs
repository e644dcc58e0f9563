//! JSON Web Tokens (RFC 7519), by which login providers say who somebody is: what counts in them (RFC 8725). `env/seal`
//! checks their signatures.

use std::time::Duration;

use serde::Deserialize;
use serde_json::{Map, Value};

use super::key::GRACE;
use crate::domain::{Timestamp, base64};

/// The longest token that is read.
const TOKEN_MAX: usize = 8 << 10;

/// A key of an issuer. It decides the algorithm of its signatures, not the token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SignatureKey {
    /// RSA with SHA-256: the modulus and the exponent.
    Rs256 {
        /// The modulus.
        n: Vec<u8>,
        /// The exponent.
        e: Vec<u8>,
    },
    /// ECDSA on the curve P-256 with SHA-256: the uncompressed point.
    Es256(Vec<u8>),
    /// Ed25519.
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

    /// Whether the algorithm has this name; that of Ed25519 has two (RFC 9864).
    fn is_for(&self, name: &str) -> bool {
        name == self.algorithm() || matches!(self, Self::EdDsa(_)) && name == "Ed25519"
    }
}

/// A key with the name by which tokens refer to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssuerKey {
    kid: Option<String>,
    key: SignatureKey,
}

/// A key as issuers publish it (RFC 7517).
#[derive(Default, Deserialize)]
#[serde(default)]
struct JsonKey {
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

impl JsonKey {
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
        let fits = self.alg.is_none_or(|it| key.is_for(&it));
        (signs && fits).then_some(IssuerKey { kid: self.kid, key })
    }
}

/// Reads the keys of an issuer; those for other algorithms are left out.
///
/// # Errors
/// When there is no key that counts here.
pub fn issuer_keys(text: &[u8]) -> Result<Vec<IssuerKey>, String> {
    #[derive(Deserialize)]
    struct KeySet {
        keys: Vec<Value>,
    }
    let set: KeySet = serde_json::from_slice(text)
        .map_err(|error| format!("its keys cannot be read: {error}"))?;
    let known = set.keys.into_iter().filter_map(|key| serde_json::from_value(key).ok());
    let keys: Vec<_> = known.filter_map(JsonKey::read).collect();
    let none = || "it has no key for RS256, ES256 or EdDSA".to_owned();
    if keys.is_empty() { Err(none()) } else { Ok(keys) }
}

/// A token, taken apart. Nothing in it counts before its signature and its claims are checked.
#[derive(Clone, Debug)]
pub struct Jwt<'a> {
    algorithm: String,
    kid: Option<String>,
    /// What the signature is about.
    pub signed: &'a str,
    /// The signature.
    pub signature: Vec<u8>,
    /// What the issuer says.
    pub claims: JwtClaims,
}

/// What an issuer says of somebody, by the names of the claims.
pub type JwtClaims = Map<String, Value>;

/// What a token must say.
#[derive(Clone, Copy, Debug)]
pub struct JwtDemand<'a> {
    /// The exact issuer.
    pub issuer: &'a str,
    /// The exact audience.
    pub audience: &'a str,
    /// The text that was given to the issuer for this one login.
    pub nonce: Option<&'a str>,
    /// The time.
    pub now: Timestamp,
}

/// Whether a key in a header is such a token, and not one that this cluster has made.
#[must_use]
pub fn is_jwt(text: &str) -> bool {
    text.starts_with("ey") && text.split('.').count() == 3
}

impl<'a> Jwt<'a> {
    /// Takes a token apart.
    ///
    /// # Errors
    /// When it is none, is too long, or asks for what is not known here.
    pub fn read(text: &'a str) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct JwtHeader {
            alg: String,
            kid: Option<String>,
            typ: Option<String>,
            crit: Option<Value>,
        }
        if text.len() > TOKEN_MAX {
            return Err(format!("it has {} bytes, and may have {TOKEN_MAX}", text.len()));
        }
        let broken = |part: &str| format!("its {part} cannot be read: was it cut off?");
        let (signed, signature) = text.rsplit_once('.').ok_or_else(|| broken("end"))?;
        let (header, claims) = signed.split_once('.').ok_or_else(|| broken("beginning"))?;
        let header = base64::decode_url(header).ok_or_else(|| broken("header"))?;
        let header: JwtHeader = serde_json::from_slice(&header).map_err(|_| broken("header"))?;
        let claims = base64::decode_url(claims).ok_or_else(|| broken("content"))?;
        let claims = serde_json::from_slice(&claims).map_err(|_| broken("content"))?;
        let signature = base64::decode_url(signature).ok_or_else(|| broken("signature"))?;
        if let Some(kind) = header.typ.filter(|it| !it.eq_ignore_ascii_case("JWT")) {
            return Err(format!("it is of the type {kind:?}: an identity token is needed"));
        }
        if header.crit.is_some() {
            return Err("its header demands an extension that is not known here".to_owned());
        }
        Ok(Self { algorithm: header.alg, kid: header.kid, signed, signature, claims })
    }

    /// The key that must have signed the token; `None` if the issuer has shown none with its name.
    ///
    /// # Errors
    /// When the token names another algorithm than the key's.
    pub fn key<'k>(&self, keys: &'k [IssuerKey]) -> Result<Option<&'k SignatureKey>, String> {
        let found = match (&self.kid, keys) {
            (Some(kid), _) => keys.iter().find(|it| it.kid.as_ref() == Some(kid)),
            (None, [only]) => Some(only),
            (None, _) => return Err("it does not say which key has signed it".to_owned()),
        };
        let Some(IssuerKey { key, .. }) = found else { return Ok(None) };
        if key.is_for(&self.algorithm) {
            return Ok(Some(key));
        }
        let (said, is) = (&self.algorithm, key.algorithm());
        Err(format!("it is signed by {said:?}, and the issuer's key is for {is}"))
    }

    /// The issuer that the token names.
    #[must_use]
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

    /// Checks what the token says. Returns when it ends.
    ///
    /// # Errors
    /// What does not fit, for users.
    pub fn check(&self, demand: &JwtDemand<'_>) -> Result<Timestamp, String> {
        let JwtDemand { issuer, audience, nonce, now } = *demand;
        if self.issuer() != issuer {
            return Err(format!("its issuer is {:?}, not {issuer:?}", self.issuer()));
        }
        let is_ours = |it: &Value| it.as_str() == Some(audience);
        let said = self.claims.get("aud").cloned().unwrap_or_default();
        let fits = match &said {
            // Some providers name all programs of a project, and the one that asked apart.
            Value::Array(all) if self.text("azp") == audience => all.iter().any(is_ours),
            Value::Array(all) => !all.is_empty() && all.iter().all(is_ours),
            one => is_ours(one),
        };
        if !fits {
            return Err(format!("its audience (aud) is {said}, and must be {audience:?}"));
        }
        if nonce.is_some_and(|nonce| self.text("nonce") != nonce) {
            return Err("it was made for another login".to_owned());
        }
        let until = self.time("exp").ok_or("it does not say when it ends (exp)")?;
        let here = now.brief();
        if now > until.after(GRACE) {
            let ended = until.brief();
            return Err(format!(
                "it ended at {ended}, and it is {here} here: ask for a new one, unless a clock is wrong"
            ));
        }
        for claim in ["nbf", "iat"] {
            let from = self.time(claim).unwrap_or_default();
            if from > now.after(GRACE) {
                let from = from.brief();
                return Err(format!(
                    "it begins at {from}, and it is {here} here: is a clock wrong?"
                ));
            }
        }
        Ok(until)
    }
}
