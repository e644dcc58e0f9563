//! Parses the host names and validity period of a reverse proxy certificate.

use std::time::Duration;

use x509_parser::extensions::GeneralName;
use x509_parser::pem::Pem;

use super::{ACME_SERVER, BY_ACME, CERTIFICATE};
use crate::{Secret, SecretId, Timestamp};

/// The metadata of a TLS certificate that the reverse proxy serves. It does not include the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyCertificateInfo {
    pub secret: SecretId,
    /// The host names that the certificate covers, in lower case; may be wildcards.
    pub names: Vec<String>,
    /// The start of the certificate's validity period.
    pub from: Timestamp,
    /// The end of the certificate's validity period.
    pub until: Timestamp,
    /// Whether the cluster manages the certificate through ACME, as opposed to a user supplying it.
    pub by_acme: bool,
    /// The ACME directory URL of the issuing CA, if this cluster ordered the certificate.
    pub server: Option<String>,
}

impl ProxyCertificateInfo {
    /// Reads the certificate in a secret; `None` if the secret is not labelled as a certificate or cannot be parsed.
    pub fn of(secret: &Secret) -> Option<Self> {
        let value = secret.spec.labels.get(CERTIFICATE)?;
        let (names, from, until) = read(secret.data.expose()).ok()?;
        Some(Self {
            secret: secret.id,
            names,
            from,
            until,
            by_acme: value == BY_ACME,
            server: secret.spec.labels.get(ACME_SERVER).cloned(),
        })
    }

    /// Whether the certificate covers a host name. A wildcard matches exactly one label.
    pub fn covers(&self, name: &str) -> bool {
        let parent = name.split_once('.').map(|(_, parent)| parent);
        let fits =
            |own: &String| own == name || (parent.is_some() && own.strip_prefix("*.") == parent);
        self.names.iter().any(fits)
    }

    pub fn is_valid(&self, now: Timestamp) -> bool {
        self.from <= now && now < self.until
    }

    /// The start of the certificate's last day, or of the last tenth of its lifetime if that is shorter.
    pub fn last_day(&self) -> Timestamp {
        let left = (self.until.since(self.from) / 10).min(Duration::from_secs(24 * 3600));
        Timestamp::default().after(self.until.since(Timestamp::default()).saturating_sub(left))
    }

    /// The time at which a third of the certificate's lifetime is left.
    pub fn last_third(&self) -> Timestamp {
        self.from.after(self.until.since(self.from) / 3 * 2)
    }
}

/// Checks that PEM text holds a certificate chain and a private key. Returns the certificate's names and expiry time.
pub fn check_pem(text: &[u8]) -> Result<(Vec<String>, Timestamp), String> {
    let mut blocks = Pem::iter_from_buffer(text).filter_map(Result::ok);
    if !blocks.any(|block| block.label.ends_with("PRIVATE KEY")) {
        return Err(
            "there is no private key in it: provide the certificate chain and the key in PEM \
             format"
                .to_owned(),
        );
    }
    read(text).map(|(names, _, until)| (names, until))
}

/// The names and the validity of the first certificate in a text.
fn read(text: &[u8]) -> Result<(Vec<String>, Timestamp, Timestamp), String> {
    let mut blocks = Pem::iter_from_buffer(text).filter_map(Result::ok);
    let block = blocks.find(|block| block.label == "CERTIFICATE");
    let block = block.ok_or(
        "there is no certificate in it: provide the certificate chain and the key in PEM format",
    )?;
    let certificate =
        block.parse_x509().map_err(|error| format!("its certificate cannot be parsed: {error}"))?;
    let names = certificate.subject_alternative_name().ok().flatten();
    let names = names.iter().flat_map(|names| &names.value.general_names).filter_map(host);
    let names: Vec<String> = names.collect();
    if names.is_empty() {
        return Err("its certificate names no host (subjectAltName)".to_owned());
    }
    let validity = certificate.validity();
    let [from, until] = [validity.not_before, validity.not_after].map(|it| {
        let seconds = u64::try_from(it.timestamp()).unwrap_or_default();
        Timestamp(seconds.saturating_mul(1_000_000_000))
    });
    Ok((names, from, until))
}

fn host(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
        GeneralName::IPAddress(bytes) => match bytes.len() {
            4 => {
                <[u8; 4]>::try_from(*bytes).ok().map(|it| std::net::Ipv4Addr::from(it).to_string())
            }
            _ => {
                <[u8; 16]>::try_from(*bytes).ok().map(|it| std::net::Ipv6Addr::from(it).to_string())
            }
        },
        _ => None,
    }
}

/// Checks that a text consists of certificates in PEM, as a bundle of trusted roots does.
pub(crate) fn check_ca_bundle(text: &str) -> Result<(), &'static str> {
    let mut blocks = Pem::iter_from_buffer(text.as_bytes()).peekable();
    let has_blocks = blocks.peek().is_some();
    if has_blocks
        && blocks.all(|it| it.is_ok_and(|it| it.label == "CERTIFICATE" && it.parse_x509().is_ok()))
    {
        return Ok(());
    }
    Err("expected one or more certificates in PEM format, and no private key")
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHAIN: &str = include_str!("shop.pem");

    #[test]
    fn names_and_validity_are_parsed() {
        let (names, from, until) = read(CHAIN.as_bytes()).unwrap();
        assert_eq!(names, ["shop.example.com", "*.a.test", "10.0.0.1"]);
        assert_eq!(from.brief(), "2026-12-21T10:42:39Z");
        assert_eq!(until.brief(), "2126-11-27T10:42:39Z");
        let site = ProxyCertificateInfo {
            secret: SecretId::default(),
            names,
            from,
            until,
            by_acme: false,
            server: None,
        };
        for (name, is_covered) in
            [("b.a.test", true), ("*.a.test", true), ("a.test", false), ("c.b.a.test", false)]
        {
            assert_eq!(site.covers(name), is_covered, "{name}");
        }
    }

    #[test]
    fn error_names_the_missing_pem_block() {
        let key = "-----BEGIN EC PRIVATE KEY-----\nAAAA\n-----END EC PRIVATE KEY-----\n";
        assert!(check_pem(format!("{key}{CHAIN}").as_bytes()).is_ok());
        assert!(check_pem(CHAIN.as_bytes()).unwrap_err().contains("no private key"));
        assert!(check_pem(key.as_bytes()).unwrap_err().contains("no certificate"));
        assert!(check_pem(b"").is_err());
    }
}
