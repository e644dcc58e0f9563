//! Checks that the private key that a user supplies with a certificate is usable for TLS.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

/// Checks that the private key in a PEM bundle matches the bundle's first certificate.
pub fn check_site_key(pem: &[u8]) -> Result<(), &'static str> {
    let key = PrivateKeyDer::from_pem_slice(pem).map_err(
        |_| "its key cannot be read: `openssl pkey -in KEY` prints it without a passphrase",
    )?;
    let chain = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>();
    let chain = chain.map_err(|_| "a certificate of its chain is damaged")?;
    match CertifiedKey::from_der(chain, key, &super::tls_provider()) {
        Ok(_) => Ok(()),
        Err(rustls::Error::InconsistentKeys(_)) => Err(
            "the key does not belong to the first certificate: give the host's own certificate first, and its key",
        ),
        Err(_) => {
            Err("its key type is not supported: use RSA with 2048 to 4096 bits, P-256, P-384 or \
             Ed25519")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_key_of_the_first_certificate_passes() {
        let own = include_str!("../../transport/tests/webhook.pem");
        let other = include_str!("../../../pure/domain/certificate/shop.pem");
        let refused = |pem: String| check_site_key(pem.as_bytes()).unwrap_err();
        assert_eq!(
            check_site_key(format!("{own}{other}").replace('\n', "\r\n").as_bytes()),
            Ok(())
        );
        assert!(refused(format!("{other}{own}")).contains("does not belong"));
        assert!(refused(own.replace("PRIVATE", "ENCRYPTED PRIVATE")).contains("passphrase"));
    }
}
