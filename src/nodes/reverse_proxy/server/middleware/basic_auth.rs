//! HTTP Basic authentication with users in `htpasswd` format.

use std::collections::BTreeSet;
use std::sync::Arc;

use http::header::{AUTHORIZATION, WWW_AUTHENTICATE};
use http::request::Parts;
use http::{HeaderValue, StatusCode};
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use swarm_domain::text::base64;
use swarm_env::crypto;

use super::super::pages::{LocalResponse, ProxyError};
use super::super::worker::WorkerThreadState;
use super::RequestInfo;

const MAX_CACHED_CREDENTIALS: usize = 1024;

/// The middleware that requires a valid user name and password.
#[derive(Debug)]
pub(in super::super) struct BasicAuthenticator {
    /// The user names with their password hashes.
    users: Arc<Vec<(String, String)>>,
    /// The value of the `WWW-Authenticate` header: `Basic realm="…"`.
    challenge: HeaderValue,
    /// Whether the `Authorization` header is removed before forwarding.
    pub(super) remove_header: bool,
    /// The digests of credentials that were already verified. They are cached because a bcrypt check takes tens of
    /// milliseconds.
    verified: Mutex<BTreeSet<[u8; 32]>>,
    /// Held while a password is verified, so that unauthenticated clients cannot occupy all cores.
    verify_lock: tokio::sync::Mutex<()>,
}

impl BasicAuthenticator {
    pub(super) fn new(users: &[String], realm: &str) -> Result<Self, String> {
        let parse = |user: &String| {
            let (name, hash) =
                user.split_once(':').ok_or("a basic auth user must have the form name:hash")?;
            let is_known = ["$2", "$apr1$", "$1$", "{SHA}"].iter().any(|it| hash.starts_with(it));
            let problem = || {
                format!(
                    "the password of {name:?} is not hashed; create the hash with `htpasswd -nB \
                     {name}`"
                )
            };
            if is_known { Ok((name.to_owned(), hash.to_owned())) } else { Err(problem()) }
        };
        let users = Arc::new(users.iter().map(parse).collect::<Result<_, String>>()?);
        let realm = realm.replace(['"', '\\'], "'");
        let challenge =
            HeaderValue::from_str(&format!("Basic realm=\"{realm}\", charset=\"UTF-8\""));
        let challenge = challenge.map_err(|_| {
            format!("the realm {realm:?} contains characters that are not allowed in a header")
        })?;
        Ok(Self {
            users,
            challenge,
            remove_header: false,
            verified: Mutex::default(),
            verify_lock: tokio::sync::Mutex::default(),
        })
    }

    pub(super) async fn authenticate(
        &self,
        worker: &WorkerThreadState,
        request_info: RequestInfo<'_>,
        head: &mut Parts,
    ) -> Result<(), LocalResponse> {
        let given = head.headers.get(AUTHORIZATION).map(|it| it.as_bytes().to_vec());
        let is_valid = match given {
            Some(given) => self.is_valid(worker, given).await,
            None => false,
        };
        if !is_valid {
            let text = "A user name and password are required.";
            let mut response = ProxyError::Denied(StatusCode::UNAUTHORIZED, text, None)
                .page(request_info.page_format);
            response.headers_mut().insert(WWW_AUTHENTICATE, self.challenge.clone());
            return Err(response);
        }
        if self.remove_header {
            head.headers.remove(AUTHORIZATION);
        }
        Ok(())
    }

    async fn is_valid(&self, worker: &WorkerThreadState, given: Vec<u8>) -> bool {
        let digest = crypto::digest(&given);
        let verified = || self.verified.lock();
        if verified().contains(&digest) {
            return true;
        }
        let Some((name, password)) = credentials(&given) else { return false };
        let _guard = self.verify_lock.lock().await;
        let users = Arc::clone(&self.users);
        let is_valid = worker
            .scope
            .blocking(move || verify_user(&users, &name, &password))
            .await
            .unwrap_or(false);
        if is_valid {
            let mut verified = verified();
            if verified.len() >= MAX_CACHED_CREDENTIALS {
                verified.clear();
            }
            verified.insert(digest);
        }
        is_valid
    }
}

/// Parses the user name and password from an `Authorization` header.
fn credentials(field: &[u8]) -> Option<(String, String)> {
    let (kind, text) = std::str::from_utf8(field).ok()?.split_once(' ')?;
    let text = String::from_utf8(base64::decode(text.trim()).ok()?).ok()?;
    let (name, password) = text.split_once(':')?;
    kind.eq_ignore_ascii_case("basic").then(|| (name.to_owned(), password.to_owned()))
}

/// Whether the user exists and has this password. Checking an unknown user name takes as long as checking a wrong
/// password, so the timing does not reveal which users exist.
fn verify_user(users: &[(String, String)], name: &str, password: &str) -> bool {
    let user = users.iter().find(|(it, _)| it == name);
    let hash = user.or_else(|| users.first()).map(|(_, hash)| hash.as_str());
    hash.is_some_and(|hash| verify(password, hash)) && user.is_some()
}

fn verify(password: &str, hash: &str) -> bool {
    if let Some(hash) = hash.strip_prefix("{SHA}") {
        return crypto::constant_time_eq(
            base64::encode(&crypto::legacy_digest(password.as_bytes())).as_bytes(),
            hash.as_bytes(),
        );
    }
    for magic in ["$apr1$", "$1$"] {
        if let Some((salt, _)) = hash.strip_prefix(magic).and_then(|it| it.split_once('$')) {
            return crypto::constant_time_eq(
                md5_crypt(password.as_bytes(), salt, magic).as_bytes(),
                hash.as_bytes(),
            );
        }
    }
    bcrypt::verify(password, hash).unwrap_or(false)
}

const CRYPT_ALPHABET: &[u8; 64] =
    b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// Computes the MD5-crypt hash of `htpasswd -m` and of old password files: 1000 rounds of MD5 over password and salt.
fn md5_crypt(password: &[u8], salt: &str, magic: &str) -> String {
    let salt = &salt[..salt.len().min(8)];
    let digest = |parts: &[&[u8]]| -> [u8; 16] { Md5::digest(parts.concat()).into() };
    let twin = digest(&[password, salt.as_bytes(), password]);
    let mut first = [password, magic.as_bytes(), salt.as_bytes()].concat();
    first.extend((0..password.len()).map(|at| twin[at % 16]));
    let mut length = password.len();
    while length > 0 {
        first.push(if length % 2 == 1 { 0 } else { password[0] });
        length /= 2;
    }
    let mut hash = digest(&[&first]);
    for round in 0..1000 {
        let (one, other) =
            if round % 2 == 1 { (password, &hash[..]) } else { (&hash[..], password) };
        let salt = if round % 3 == 0 { &[] } else { salt.as_bytes() };
        let extra = if round % 7 == 0 { &[] } else { password };
        hash = digest(&[one, salt, extra, other]);
    }
    let mut text = format!("{magic}{salt}$");
    let mut write = |bytes: [u8; 3], digits: usize| {
        let mut number = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]);
        for _ in 0..digits {
            text.push(char::from(CRYPT_ALPHABET[(number % 64) as usize]));
            number /= 64;
        }
    };
    for at in 0..5 {
        write([hash[at], hash[at + 6], if at == 4 { hash[5] } else { hash[at + 12] }], 4);
    }
    write([0, 0, hash[11]], 2);
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn htpasswd_hashes_are_verified() {
        let hashes = [
            "$apr1$r31uTk9a$5uM1nZv4B/Z44hvgicP9J.",
            "$1$xyz$Acq57MaLotRI6Nwxell7m.",
            "{SHA}YszoQ8cY2L48nQfqJr/nUIFLLj4=",
            "$2y$05$abcdefghijklmnopqrstuuFG9C4zQ12HTKNpK1q..EkB8tpntPDG.",
        ];
        for hash in hashes {
            assert!(verify("open sesame 123456", hash), "{hash}");
            assert!(!verify("open sesame", hash), "{hash}");
        }
    }

    #[test]
    fn plaintext_passwords_are_rejected() {
        let new = |user: &str| BasicAuthenticator::new(&[user.to_owned()], "traefik");
        assert!(new("ann:{SHA}x").is_ok());
        assert!(new("ann:secret").is_err_and(|it| it.contains("htpasswd")));
        assert_eq!(credentials(b"basic YW5uOmE6Yg=="), Some(("ann".to_owned(), "a:b".to_owned())));
    }
}
