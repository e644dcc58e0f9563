//! Secrets and configs: small files for containers.
//!
//! `app` writes them, and `acme` the secrets with HTTPS certificates. `SecretOrConfig::sent_by` sets `is_unconfirmed`, and
//! `state/access/system_secrets` sets `protected_for` in each proposal.

pub mod database_password;
pub mod masking;
pub mod reference;
pub mod set_value;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use self::set_value::SetValue;
use super::access::stack_of;
use super::container::null_default;
use super::stack::labels::LABEL_VERSION_OF;
use super::{ConfigId, Extra, Labels, Meta, SecretId};

/// The size in bytes that a secret must stay below (Docker's limit).
pub const MAX_SECRET_BYTES: usize = 500 * 1024;
#[doc(hidden)]
#[deprecated(note = "use `MAX_SECRET_BYTES`")]
pub const SECRET_BYTES_MAX: usize = MAX_SECRET_BYTES;
/// The size in bytes that a config must stay below (Docker's limit).
pub const MAX_CONFIG_BYTES: usize = 1000 * 1024;
#[doc(hidden)]
#[deprecated(note = "use `MAX_CONFIG_BYTES`")]
pub const CONFIG_BYTES_MAX: usize = MAX_CONFIG_BYTES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretOrConfigKind {
    Secret,
    Config,
}

impl SecretOrConfigKind {
    /// The noun in the API's paths.
    pub const fn plural(self) -> &'static str {
        match self {
            Self::Secret => "secrets",
            Self::Config => "configs",
        }
    }

    /// The noun in messages and commands.
    pub const fn singular(self) -> &'static str {
        match self {
            Self::Secret => "secret",
            Self::Config => "config",
        }
    }
}

/// Bytes that must not be shown: `Debug` prints only their length.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Sensitive(Arc<[u8]>);

impl Sensitive {
    /// Wraps a copy of the bytes.
    pub fn new(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }

    /// Returns the sensitive bytes, for the few callers that need them.
    pub fn expose(&self) -> &[u8] {
        &self.0
    }
}

/// The maximum length of an environment variable's value, in bytes. The kernel allows 128 KiB including the name.
const MAX_VARIABLE_BYTES: usize = 127 * 1024;

pub fn env_value(content: &[u8]) -> Result<&str, &'static str> {
    if content.len() > MAX_VARIABLE_BYTES {
        return Err("is too long for a variable (127 KiB): use a file");
    }
    match std::str::from_utf8(content) {
        Ok(text) if !text.contains('\0') => Ok(text),
        Ok(_) | Err(_) => {
            Err("is binary data, which an environment variable cannot hold: use a file")
        }
    }
}

impl fmt::Debug for Sensitive {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sensitive({} bytes)", self.0.len())
    }
}

/// A secret: delivered only to nodes that run a task that uses it; never returned by the API.
#[derive(Clone, Debug, PartialEq)]
pub struct Secret {
    /// The id, unique in the cluster.
    pub id: SecretId,
    /// The timestamps and revisions of the secret's creation and last changes.
    pub meta: Meta,
    /// The secret's name and labels.
    pub spec: SecretOrConfigSpec,
    pub data: Sensitive,
    /// Present if `swarm secret set` or `x-generate` has given the secret its content.
    pub set_value: Option<SetValue>,
    /// Whether the content is a deployer's, which no admin has sent since. It reaches no service that needs an admin.
    pub is_unconfirmed: bool,
    /// What an admin has used the secret for. It stays closed to deployers after that use has ended.
    pub protected_for: BTreeSet<SystemSecretPurpose>,
}

/// The purpose for which the cluster itself uses a secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SystemSecretPurpose {
    Certificate,
    Acme,
    Backups,
    GitRepository,
}

impl fmt::Display for SystemSecretPurpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Certificate => "a certificate of the reverse proxy",
            Self::Acme => "credentials for ordering certificates",
            Self::Backups => "the credentials of a volume's backups",
            Self::GitRepository => "the credentials of a git repository",
        })
    }
}

/// A config: like a secret, but the API returns its content.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The id, unique in the cluster.
    pub id: ConfigId,
    /// The timestamps and revisions of the config's creation and last changes.
    pub meta: Meta,
    /// The config's name and labels.
    pub spec: SecretOrConfigSpec,
    pub data: Arc<[u8]>,
    /// Present if `swarm config set` has given the config its content.
    pub set_value: Option<SetValue>,
    /// As [`Secret::is_unconfirmed`].
    pub is_unconfirmed: bool,
}

/// The user's settings of a secret or config (Docker: `SecretSpec`, `ConfigSpec`, without `Data`).
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct SecretOrConfigSpec {
    /// The name, unique among secrets or among configs.
    pub name: String,
    #[serde(deserialize_with = "null_default")]
    pub labels: Labels,
    /// Other fields, such as `Templating`.
    #[serde(flatten)]
    pub extra: Extra,
}

#[doc(hidden)]
#[deprecated(note = "use `SecretOrConfigSpec`")]
pub type PayloadSpec = SecretOrConfigSpec;

impl SecretOrConfigSpec {
    /// The stack, and the name of the first version. All versions that deployments have made of an object have the same.
    pub fn version_family(&self) -> (&str, &str) {
        let stack = stack_of(&self.labels);
        (
            stack,
            self.labels.get(LABEL_VERSION_OF).filter(|_| !stack.is_empty()).unwrap_or(&self.name),
        )
    }

    /// Whether tasks get the data with its templates filled in (Docker: `template_driver: golang`).
    pub fn is_template(&self) -> bool {
        self.templating() == TEMPLATING
    }

    /// The name of the template driver; empty for content that is not a template.
    pub fn templating(&self) -> &str {
        let name = self.extra.get("Templating").and_then(|driver| driver.get("Name")?.as_str());
        name.unwrap_or_default()
    }
}

/// The only supported template driver: Go's templates.
pub const TEMPLATING: &str = "golang";
