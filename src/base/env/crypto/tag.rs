//! Keyed digests for comparing large amounts of data, several times as fast as SHA-256 on processors with AES
//! instructions.
//!
//! Without the key, nobody can construct a collision: two different inputs of up to one MiB each have the same digest
//! with a probability of 2^-111. Each key is used for one comparison only.

use ring::aead::{self, Aad, LessSafeKey, Nonce, UnboundKey};

/// The key of a fast keyed digest, which is an AES-GCM authentication tag.
#[derive(Clone, derive_more::Debug)]
#[debug("(hidden)")]
pub struct AesGcmMacKey(LessSafeKey);

impl AesGcmMacKey {
    /// A key made of 32 random bytes.
    pub fn new(bytes: &[u8; 32]) -> Self {
        #[expect(clippy::expect_used, reason = "the length is the algorithm's, by type")]
        let unbound = UnboundKey::new(&aead::AES_256_GCM, bytes).expect("32 bytes are a key");
        Self(LessSafeKey::new(unbound))
    }

    /// The digest of some bytes: the authentication tag of their encryption. The ciphertext is never revealed, so the
    /// nonce may stay the same. The bytes are overwritten.
    pub fn digest(&self, bytes: &mut [u8]) -> [u8; 16] {
        let nonce = Nonce::assume_unique_for_key([0; aead::NONCE_LEN]);
        #[expect(clippy::expect_used, reason = "fails only beyond 64 GiB")]
        let tag = self
            .0
            .seal_in_place_separate_tag(nonce, Aad::empty(), bytes)
            .expect("a text is shorter than the algorithm's limit");
        let mut digest = [0; 16];
        digest.copy_from_slice(tag.as_ref());
        digest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digests_differ_by_input_and_key() {
        let of = |key: u8, text: &[u8]| AesGcmMacKey::new(&[key; 32]).digest(&mut text.to_vec());
        let text = vec![3; 70_000];
        let digest = of(7, &text);
        assert_eq!(of(7, &text), digest);
        for place in [0, 15, 16, 4_097, 69_999] {
            let mut other = text.clone();
            other[place] ^= 1;
            assert_ne!(of(7, &other), digest, "byte {place}");
        }
        assert_ne!(of(7, &text[1..]), digest);
        assert_ne!(of(8, &text), digest);
    }
}
