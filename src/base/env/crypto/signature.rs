//! Verifies third-party signatures, such as those of OIDC identity providers.

use ring::signature::{
    ECDSA_P256_SHA256_FIXED, ED25519, RSA_PKCS1_2048_8192_SHA256, RsaPublicKeyComponents,
    UnparsedPublicKey,
};
use swarm_domain::access::SignatureKey;

pub fn verify_signature(key: &SignatureKey, message: &[u8], signature: &[u8]) -> bool {
    let checked = match key {
        SignatureKey::Rs256 { n, e } => {
            RsaPublicKeyComponents { n, e }.verify(&RSA_PKCS1_2048_8192_SHA256, message, signature)
        }
        SignatureKey::Es256(point) => {
            UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, point).verify(message, signature)
        }
        SignatureKey::EdDsa(key) => {
            UnparsedPublicKey::new(&ED25519, key).verify(message, signature)
        }
    };
    checked.is_ok()
}
