//! Encryption and digests of data on disks.
//!
//! Data on a manager's disk is encrypted and authenticated with ChaCha20-Poly1305, so that a stolen
//! disk reveals no secrets and a changed bit is detected. Other modules store, create and rotate
//! the keys.

mod signature;
mod site_key;
mod tag;
mod task_tls;

use ring::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};
use ring::{digest, hmac, pbkdf2};

use super::Entropy;

pub use signature::verify_signature;
pub use site_key::check_site_key;
pub use tag::AesGcmMacKey;
pub use task_tls::task_tls_config;

/// Returns the algorithms for TLS.
#[expect(
    deprecated,
    reason = "ring is the only provider in use (docs/contributing/decisions.md#tls-provider)"
)]
pub fn tls_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Number of bytes that encryption adds to a message: a 12-byte nonce and a 16-byte authentication tag.
pub const ENCRYPTION_OVERHEAD_BYTES: usize = aead::NONCE_LEN + 16;

/// The error for data that cannot be decrypted: another key, another purpose, or damage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot decrypt the data: it is damaged, or was encrypted with another key")]
pub struct DecryptError;

/// A symmetric key for authenticated encryption.
///
/// Nonces are random. With 96 bits, 2^32 messages per key have a risk of 2^-32 that a nonce repeats; callers with more
/// messages derive further keys with [`EncryptionKey::derive`].
#[derive(Clone, derive_more::Debug)]
#[debug("(hidden)")]
pub struct EncryptionKey {
    key: LessSafeKey,
    derive: hmac::Key,
}

impl EncryptionKey {
    /// A key made of 32 secret bytes.
    pub fn new(bytes: &[u8; 32]) -> Self {
        #[expect(clippy::expect_used, reason = "the length is the algorithm's, by type")]
        let unbound = UnboundKey::new(&aead::CHACHA20_POLY1305, bytes).expect("32 bytes are a key");
        Self { key: LessSafeKey::new(unbound), derive: hmac::Key::new(hmac::HMAC_SHA256, bytes) }
    }

    /// Derives another key for a purpose; the derived key reveals nothing about this one.
    #[must_use]
    pub fn derive(&self, purpose: &[u8]) -> Self {
        Self::new(&to_array(hmac::sign(&self.derive, purpose)))
    }

    /// Encrypts data to `nonce || ciphertext || tag`. Decryption needs the same `purpose`.
    pub fn encrypt(&self, entropy: &dyn Entropy, purpose: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut nonce = [0; aead::NONCE_LEN];
        entropy.fill(&mut nonce);
        let mut encrypted = Vec::with_capacity(plain.len() + ENCRYPTION_OVERHEAD_BYTES);
        encrypted.extend_from_slice(&nonce);
        encrypted.extend_from_slice(plain);
        #[expect(clippy::expect_used, reason = "fails only beyond 256 GiB")]
        let tag = self
            .key
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(purpose),
                &mut encrypted[aead::NONCE_LEN..],
            )
            .expect("a message is shorter than the algorithm's limit");
        encrypted.extend_from_slice(tag.as_ref());
        encrypted
    }

    /// Decrypts the result of [`Self::encrypt`].
    pub fn decrypt(&self, purpose: &[u8], encrypted: &[u8]) -> Result<Vec<u8>, DecryptError> {
        let (nonce, rest) = encrypted.split_at_checked(aead::NONCE_LEN).ok_or(DecryptError)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(|_| DecryptError)?;
        let mut plain = rest.to_vec();
        let length = self
            .key
            .open_in_place(nonce, Aad::from(purpose), &mut plain)
            .map_err(|_| DecryptError)?
            .len();
        plain.truncate(length);
        Ok(plain)
    }
}

/// The SHA-256 digest of some bytes.
pub fn digest(bytes: &[u8]) -> [u8; 32] {
    to_array(digest::digest(&digest::SHA256, bytes))
}

/// Copies a digest or a MAC, whose algorithm gives it the length `N`.
fn to_array<const N: usize>(output: impl AsRef<[u8]>) -> [u8; N] {
    let mut bytes = [0; N];
    bytes.copy_from_slice(output.as_ref());
    bytes
}

/// The SHA-1 digest of some bytes: only for old formats that have nothing better.
pub fn legacy_digest(bytes: &[u8]) -> [u8; 20] {
    to_array(digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bytes))
}

/// An incremental SHA-256 hasher.
#[derive(Clone, derive_more::Debug)]
#[debug("(hidden)")]
pub struct Hasher {
    context: digest::Context,
}

impl Default for Hasher {
    fn default() -> Self {
        Self::new()
    }
}

impl Hasher {
    /// Creates a hasher without any input.
    pub fn new() -> Self {
        Self { context: digest::Context::new(&digest::SHA256) }
    }

    /// Adds bytes to the input of the SHA-256 hash.
    pub fn update(&mut self, bytes: &[u8]) {
        self.context.update(bytes);
    }

    /// Returns the SHA-256 digest of all bytes that were added.
    pub fn finish(self) -> [u8; 32] {
        to_array(self.context.finish())
    }
}

/// HMAC-SHA-256 of a message under a key of any length.
pub fn hmac(key: &[u8], message: &[u8]) -> [u8; 32] {
    to_array(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), message))
}

/// The HMAC of a message with an algorithm as TSIG names it (RFC 8945 §6); `None` for an unknown algorithm.
pub fn hmac_named(algorithm: &str, key: &[u8], message: &[u8]) -> Option<Vec<u8>> {
    let algorithm = match algorithm {
        "hmac-sha1" => hmac::HMAC_SHA1_FOR_LEGACY_USE_ONLY,
        "hmac-sha256" => hmac::HMAC_SHA256,
        "hmac-sha384" => hmac::HMAC_SHA384,
        "hmac-sha512" => hmac::HMAC_SHA512,
        _ => return None,
    };
    Some(hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref().to_vec())
}

/// Derives a key from a passphrase with PBKDF2-HMAC-SHA-256, which makes guessing slow. Zero rounds
/// count as one.
pub fn derive_from_passphrase(passphrase: &[u8], salt: &[u8], rounds: u32) -> [u8; 32] {
    let rounds = std::num::NonZeroU32::new(rounds).unwrap_or(std::num::NonZeroU32::MIN);
    let mut key = [0; 32];
    pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, rounds, salt, passphrase, &mut key);
    key
}

/// Whether two byte strings are equal. The time does not depend on where they differ, but may
/// depend on their lengths.
pub fn constant_time_eq(left: &[u8], right: &[u8]) -> bool {
    if left.len() != right.len() {
        return false;
    }
    // The strings are compared by their MACs under a random key, so the time reveals nothing about
    // the strings.
    let mut key = [0; 32];
    super::OsEntropy.fill(&mut key);
    let key = hmac::Key::new(hmac::HMAC_SHA256, &key);
    hmac::verify(&key, right, hmac::sign(&key, left).as_ref()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OsEntropy;

    #[test]
    fn decryption_needs_the_same_key_and_purpose() {
        let key = EncryptionKey::new(&[7; 32]);
        let encrypted = key.encrypt(&OsEntropy, b"log", b"a secret");
        assert_eq!(encrypted.len(), 8 + ENCRYPTION_OVERHEAD_BYTES);
        assert!(!encrypted.windows(6).any(|part| part == b"secret"));
        assert_eq!(key.decrypt(b"log", &encrypted), Ok(b"a secret".to_vec()));
        assert_eq!(key.decrypt(b"snapshot", &encrypted), Err(DecryptError));
        assert_eq!(EncryptionKey::new(&[8; 32]).decrypt(b"log", &encrypted), Err(DecryptError));
        assert_eq!(key.derive(b"x").decrypt(b"log", &encrypted), Err(DecryptError));
        assert_ne!(encrypted, key.encrypt(&OsEntropy, b"log", b"a secret"));
    }

    #[test]
    fn every_flipped_bit_is_found() {
        let key = EncryptionKey::new(&[7; 32]);
        let encrypted = key.encrypt(&OsEntropy, b"log", b"four");
        for bit in 0..encrypted.len() * 8 {
            let mut damaged = encrypted.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(key.decrypt(b"log", &damaged), Err(DecryptError), "bit {bit}");
        }
        for length in 0..encrypted.len() {
            assert_eq!(key.decrypt(b"log", &encrypted[..length]), Err(DecryptError));
        }
    }

    #[test]
    fn digests_are_the_published_ones() {
        let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        let abc = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad";
        assert_eq!(hex(&digest(b"abc")), abc);
        let mut hasher = Hasher::new();
        hasher.update(b"a");
        hasher.update(b"bc");
        assert_eq!(hex(&hasher.finish()), abc);
        // RFC 4231, test case 2.
        let mac = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        assert_eq!(hex(&hmac(b"Jefe", b"what do ya want for nothing?")), mac);
    }

    #[test]
    fn passphrases_are_stretched_as_published() {
        let hex = |bytes: &[u8]| bytes.iter().map(|b| format!("{b:02x}")).collect::<String>();
        // RFC 7914, section 11.
        let key = "55ac046e56e3089fec1691c22544b605f94185216dde0465e68b9d57c20dacbc";
        assert_eq!(hex(&derive_from_passphrase(b"passwd", b"salt", 1)), key);
    }

    #[test]
    fn constant_time_comparison_is_correct() {
        assert!(constant_time_eq(b"", b"") && constant_time_eq(b"abc", b"abc"));
        assert!(!constant_time_eq(b"abc", b"abd") && !constant_time_eq(b"abc", b"ab"));
    }
}
