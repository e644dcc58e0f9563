//! The settings of a git source that a user chooses, and their validation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{GitBranch, GitTransport, GitUrl};
use crate::Nanos;
use crate::container::RegistryAuth;
use crate::container::registry::{display_name, registry_named};
use crate::stack::variables;

/// The interval between two polls of a git repository, unless the user chooses another.
pub const DEFAULT_POLL_INTERVAL: Nanos = Nanos::from_secs(60);
const POLL_INTERVALS: std::ops::RangeInclusive<Nanos> =
    Nanos::from_secs(5)..=Nanos::from_secs(24 * 3600);
/// The maximum size of a spec as JSON, in bytes.
const MAX_SPEC_BYTES: usize = 64 << 10;

/// The repository that a stack follows, and the options with which its commits are deployed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
pub struct GitSourceSpec {
    pub url: GitUrl,
    /// The branch to follow; the repository's default branch if absent.
    pub branch: Option<GitBranch>,
    /// The paths of the stack's files in the repository; the Compose file at its root if empty.
    #[serde(default)]
    pub files: Vec<String>,
    #[serde(default)]
    pub profiles: Vec<String>,
    /// The variables for interpolation, which take precedence over the stack's stored variables and the repository's `.env`.
    #[serde(default)]
    pub variables: BTreeMap<String, String>,
    /// The interval between two polls of the repository.
    #[serde(default = "default_poll_interval")]
    pub interval: Nanos,
    /// Whether services that are no longer in the files are removed.
    #[serde(default)]
    pub prune: bool,
    /// Whether images keep their tags instead of being resolved to digests in their registries.
    #[serde(default)]
    pub keep_image_tags: bool,
    /// Whether services that have both `image` and `build` are built.
    #[serde(default)]
    pub build_all: bool,
    /// The name of the secret with the access token or the SSH private key.
    pub credentials: Option<String>,
    /// The SSH host keys of the server, in the format of `known_hosts`.
    pub known_hosts: Option<String>,
    /// The CA certificates, in PEM, that replace the system's for this HTTPS server.
    pub ca_certificates: Option<String>,
    /// Whether the URL may use a protocol that does not authenticate the server.
    #[serde(default)]
    pub insecure: bool,
    /// The credentials for base images and for the services' images, by the registry's host. Each is an `X-Registry-Auth` header.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub registry_auth: BTreeMap<String, RegistryAuth>,
}

const fn default_poll_interval() -> Nanos {
    DEFAULT_POLL_INTERVAL
}

impl GitSourceSpec {
    /// Validates the settings.
    pub fn check(&self) -> Result<(), String> {
        self.check_transport()?;
        if !POLL_INTERVALS.contains(&self.interval) {
            return Err("the poll interval must be between 5s and 24h".to_owned());
        }
        let leaves_repository = |path: &&String| {
            matches!(path.as_str(), "" | "-")
                || path.starts_with('/')
                || path.split('/').any(|it| it == "..")
        };
        if let Some(path) = self.files.iter().find(leaves_repository) {
            return Err(format!(
                "the file {path:?} must be a path relative to the root of the repository, without `..`"
            ));
        }
        self.variables.keys().try_for_each(|name| variables::check_name(name))?;
        for (host, auth) in &self.registry_auth {
            if auth.registry().is_none_or(|it| display_name(&it) != host) {
                return Err(format!(
                    "RegistryAuth: the entry {host:?} must be an X-Registry-Auth header with that host as its `serveraddress`"
                ));
            }
        }
        if serde_json::to_vec(self).map_err(|error| error.to_string())?.len() > MAX_SPEC_BYTES {
            return Err(
                "the variables, host keys and certificates exceed 64 KiB in total".to_owned()
            );
        }
        Ok(())
    }

    /// Returns the credentials for a registry, given by any of its names, as the Engine API's `AuthConfig`.
    pub fn registry_credentials(&self, registry: &str) -> Option<serde_json::Value> {
        self.registry_auth.get(display_name(registry_named(registry)))?.value()
    }

    fn check_transport(&self) -> Result<(), &'static str> {
        match self.url.transport() {
            GitTransport::Http | GitTransport::Git if !self.insecure => Err(
                "with http:// and git://, anybody on the network can choose what is deployed: use https or ssh, or add --insecure",
            ),
            GitTransport::Git if self.credentials.is_some() => {
                Err("git:// has no authentication: use https or ssh, or leave out --credentials")
            }
            GitTransport::Ssh
                if self.known_hosts.as_ref().is_none_or(|it| it.trim().is_empty()) =>
            {
                Err(
                    "an ssh repository needs its host keys: save the output of `ssh-keyscan HOST`, verify it, and name the file with --known-hosts",
                )
            }
            GitTransport::Ssh if self.credentials.is_none() => Err(
                "an ssh repository needs a private key: store the key in a secret, and name the secret with --credentials",
            ),
            GitTransport::Https | GitTransport::Ssh | GitTransport::Http | GitTransport::Git => {
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn spec(fields: Value) -> GitSourceSpec {
        serde_json::from_value(fields).unwrap()
    }

    #[test]
    fn invalid_settings_are_named() {
        let https = "https://a.test/shop";
        assert_eq!(spec(json!({"Url": https, "Files": ["deploy/a.yml"]})).check(), Ok(()));
        for (fields, expected) in [
            (json!({"Url": "http://a.test/shop"}), "--insecure"),
            (json!({"Url": "git@a.test:shop", "Credentials": "key"}), "--known-hosts"),
            (json!({"Url": "git@a.test:shop", "KnownHosts": "a.test key"}), "--credentials"),
            (json!({"Url": https, "Interval": 1}), "between 5s and 24h"),
            (json!({"Url": https, "Files": ["../a.yml"]}), "relative to the root"),
            (json!({"Url": https, "Variables": {"A B": ""}}), "variable name"),
            (json!({"Url": https, "RegistryAuth": {"r.test": "e30="}}), "serveraddress"),
            (json!({"Url": https, "Variables": {"A": "x".repeat(70_000)}}), "64 KiB"),
        ] {
            let error = spec(fields).check().unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
