//! TLS certificates of the reverse proxy, and ACME state. Both are stored in labelled secrets, so they are encrypted,
//! backed up and restored like any secret, and users can supply their own certificates.

mod acme_spec;
mod inventory;
mod site;
mod tsig_key;

pub use acme_spec::{
    AcmeSecretKind, AcmeSpec, is_private_host_name, parse_eab_key, parse_env_vars,
};
pub use inventory::{
    AcmeOrderRecord, AcmeStep, CertificateInventory, CertificateProgress, CertificateState,
    NextAcmeStep,
};
pub(crate) use site::check_ca_bundle;
pub use site::{ProxyCertificateInfo, check_pem};
pub use tsig_key::TsigKey;

use super::Secret;

/// The label of secrets that hold a reverse proxy certificate: the chain and private key in PEM. Users may set any value;
/// [`BY_ACME`] means that the cluster manages the certificate.
pub const CERTIFICATE: &str = super::labels::CERTIFICATE;
/// The value of [`CERTIFICATE`] for certificates that the cluster ordered through ACME.
pub const BY_ACME: &str = "acme";
pub const BY_USER: &str = "own";
/// The label of secrets in which the leader stores ACME state. Its value is an [`StoredAcmeRecordKind`].
pub const ACME: &str = super::labels::ACME;

/// The label with an order's domain names, separated by commas.
pub const ACME_NAMES: &str = super::labels::ACME_NAMES;
/// The label with the ACME directory URL of the CA that an account, order or certificate belongs to.
pub const ACME_SERVER: &str = super::labels::ACME_SERVER;
pub const ACME_EMAIL: &str = super::labels::ACME_EMAIL;
/// The label with an order's URL at the CA; absent until the CA has created the order.
pub const ACME_URL: &str = super::labels::ACME_URL;
/// The label with the number of times that an order has failed.
pub const ACME_FAILURES: &str = super::labels::ACME_FAILURES;
/// The label with the CA's error message for a failed order; absent during a retry.
pub const ACME_ERROR: &str = super::labels::ACME_ERROR;
/// The label with a summary of the DNS provider and external account binding settings under which an ACME order failed.
/// The order is retried immediately when these settings change.
pub const ACME_CHALLENGE_SETTINGS: &str = super::labels::ACME_WAY;
/// The label with the DNS records that an order has created: `name value`, separated by commas.
pub const ACME_RECORDS: &str = super::labels::ACME_RECORDS;
/// The label with the key ID of an account's external account binding (EAB).
pub const ACME_KID: &str = super::labels::ACME_KID;

/// Whether the reverse proxy needs this secret on every node.
pub fn is_needed_by_proxy(secret: &Secret) -> bool {
    let is_challenge = || StoredAcmeRecordKind::of(secret) == Some(StoredAcmeRecordKind::Challenge);
    secret.spec.labels.contains_key(CERTIFICATE) || is_challenge()
}

/// The kind of ACME state that a secret with the label [`ACME`] holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredAcmeRecordKind {
    /// The ACME account: the credentials that `instant-acme` needs to reuse it, as JSON.
    Account,
    /// An order: the private key of the requested certificate, in PEM. Labels record the order's progress.
    Order,
    /// The HTTP-01 challenge responses that the reverse proxies serve: a JSON map from token to key authorization. It is
    /// sent to all nodes.
    Challenge,
    /// DNS records that could not be removed, listed in the label [`ACME_RECORDS`]. The secret's data holds the error.
    Leftover,
}

impl StoredAcmeRecordKind {
    /// The value of the secret label that marks this kind of ACME state.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Account => "account",
            Self::Order => "order",
            Self::Challenge => "challenge",
            Self::Leftover => "leftover",
        }
    }

    /// The kind of ACME state in a secret, or `None` if it holds none.
    pub fn of(secret: &Secret) -> Option<Self> {
        let value = secret.spec.labels.get(ACME)?;
        [Self::Account, Self::Order, Self::Challenge, Self::Leftover]
            .into_iter()
            .find(|it| it.as_str() == value)
    }
}
