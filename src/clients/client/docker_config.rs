//! The settings of Docker's client that also apply to this one: its environment variables, its token and its contexts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use swarm_domain::collections::CollectMap as _;
use swarm_values::local_path::HOME_VARIABLE;

/// The scheme of the addresses of the managers' remote API.
pub const TCP_SCHEME: &str = "tcp://";

/// The settings of Docker's client for the current user.
#[derive(Clone, Default)]
pub struct DockerConfig {
    /// The configuration directory: `DOCKER_CONFIG`, or else `~/.docker`.
    directory: Option<PathBuf>,
    /// The environment variables that configure the client, such as `DOCKER_HOST`, by name. Unset and empty variables are
    /// omitted.
    variables: BTreeMap<&'static str, String>,
}

impl std::fmt::Debug for DockerConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // The variables may contain a token.
        f.debug_struct("DockerConfig").field("directory", &self.directory).finish_non_exhaustive()
    }
}

/// The fields of Docker's `config.json` that select a daemon or an account.
#[derive(Default, Deserialize)]
#[serde(default)]
struct DockerConfigFile {
    #[serde(rename = "currentContext")]
    current_context: String,
    #[serde(rename = "detachKeys")]
    detach_keys: String,
    #[serde(rename = "HttpHeaders")]
    http_headers: BTreeMap<String, String>,
}

/// The file `meta.json` of a Docker context.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DockerContextMeta {
    pub name: String,
    pub metadata: DockerContextMetadata,
    pub endpoints: BTreeMap<String, DockerContextEndpoint>,
}

/// The free-form `Metadata` object of a Docker context, in which Docker preserves unknown fields.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct DockerContextMetadata {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// The addresses of the swarm's other managers as `HOST:PORT`, which the `swarm` client tries when the Docker
    /// context's own address is unreachable.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub swarm_managers: Vec<String>,
}

/// The endpoint entry in a Docker context's `meta.json`, which holds the daemon's address.
#[derive(Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct DockerContextEndpoint {
    #[serde(rename = "Host")]
    pub host: String,
    #[serde(rename = "SkipTLSVerify")]
    pub skip_tls_verify: bool,
}

impl DockerContextMeta {
    /// Returns the Docker context's daemon address with the swarm's other managers appended, such as
    /// `tcp://a:2376,b:2376`; `None` if the context does not use TCP.
    pub fn address(&self) -> Option<String> {
        let host = self.endpoints.get("docker").filter(|it| it.host.starts_with(TCP_SCHEME))?;
        let others = self.metadata.swarm_managers.iter().map(String::as_str);
        Some(std::iter::once(host.host.as_str()).chain(others).collect::<Vec<_>>().join(","))
    }
}

impl DockerConfig {
    /// Returns the settings of Docker's client, as determined by the environment variables of this process.
    pub fn from_env() -> Self {
        Self::from_variables(|name| std::env::var(name).ok())
    }

    /// Returns the settings of Docker's client, as determined by the given environment variables.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Self {
        let given = |name: &str| variable(name).filter(|text| !text.is_empty());
        let home = || Some(Path::new(&given(HOME_VARIABLE)?).join(".docker"));
        let names = [
            "DOCKER_CERT_PATH",
            "DOCKER_CONTEXT",
            "DOCKER_CUSTOM_HEADERS",
            "DOCKER_HOST",
            "DOCKER_TLS_VERIFY",
            "SWARM_TOKEN",
        ];
        Self {
            directory: given("DOCKER_CONFIG").map(PathBuf::from).or_else(home),
            variables: names
                .into_iter()
                .filter_map(|name| Some((name, given(name)?)))
                .collect_map(),
        }
    }

    /// Returns the directory with the TLS files for a daemon address that was given directly rather than through a
    /// context.
    pub(super) fn certificate_directory(&self) -> PathBuf {
        let given = self.variables.get("DOCKER_CERT_PATH").map(PathBuf::from);
        given.or_else(|| self.directory.clone()).unwrap_or_else(|| ".docker".into())
    }

    /// Returns the `Authorization` header from `SWARM_TOKEN`, `DOCKER_CUSTOM_HEADERS` or `config.json`, in this order.
    pub(super) fn authorization(&self) -> Option<String> {
        if let Some(token) = self.variables.get("SWARM_TOKEN") {
            return Some(format!("Bearer {}", token.trim()));
        }
        let is_authorization = |name: &str| name.trim().eq_ignore_ascii_case("authorization");
        let custom = self.variables.get("DOCKER_CUSTOM_HEADERS").into_iter();
        let mut headers = custom
            .flat_map(|list| list.split(','))
            .filter_map(|header| header.trim().trim_matches('"').split_once('='));
        let custom = headers.find(|(name, _)| is_authorization(name));
        custom.map(|(_, value)| value.to_owned()).or_else(|| {
            let mut headers = self.config_file().http_headers.into_iter();
            headers.find(|(name, _)| is_authorization(name)).map(|(_, value)| value)
        })
    }

    /// Returns the key sequence that detaches from a container's terminal, if `config.json` sets one.
    pub fn detach_keys(&self) -> Option<String> {
        Some(self.config_file().detach_keys).filter(|keys| !keys.is_empty())
    }

    /// Returns `DOCKER_HOST`, if it is a TCP address with TLS. Any other address is taken to point to a Docker engine
    /// rather than to a swarm manager.
    pub(super) fn host(&self) -> Option<&str> {
        let host = self.variables.get("DOCKER_HOST").filter(|host| host.starts_with(TCP_SCHEME))?;
        self.variables.contains_key("DOCKER_TLS_VERIFY").then_some(host)
    }

    /// Returns the name of the context that Docker's client uses; `None` if `DOCKER_HOST` overrides it.
    pub(super) fn current_context(&self) -> Option<String> {
        let named = self.variables.get("DOCKER_CONTEXT").cloned();
        let name = named.unwrap_or_else(|| self.config_file().current_context);
        (!self.variables.contains_key("DOCKER_HOST")).then_some(name)
    }

    /// Returns Docker's contexts that have a CA certificate, each with the directory of its TLS files. Unreadable
    /// contexts are skipped, so that they do not break commands that do not use them.
    pub(super) fn tls_contexts(&self) -> Vec<(DockerContextMeta, PathBuf)> {
        let Some(root) = self.directory.as_ref().map(|it| it.join("contexts")) else {
            return Vec::new();
        };
        let entries = std::fs::read_dir(root.join("meta")).into_iter().flatten().flatten();
        let read = |entry: std::fs::DirEntry| {
            let meta = std::fs::read(entry.path().join("meta.json")).ok()?;
            let meta: DockerContextMeta = serde_json::from_slice(&meta).ok()?;
            let tls = root.join("tls").join(entry.file_name()).join("docker");
            tls.join("ca.pem").exists().then_some((meta, tls))
        };
        entries.filter_map(read).collect()
    }

    fn config_file(&self) -> DockerConfigFile {
        let bytes =
            self.directory.as_ref().and_then(|it| std::fs::read(it.join("config.json")).ok());
        bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(variables: &[(&str, &str)]) -> DockerConfig {
        DockerConfig::from_variables(|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned())
        })
    }

    #[test]
    fn token_comes_from_the_environment_before_the_config_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = r#"{"HttpHeaders": {"Authorization": "Bearer file"}}"#;
        std::fs::write(directory.path().join("config.json"), file).unwrap();
        let variables = [
            ("DOCKER_CONFIG", directory.path().to_str().unwrap()),
            ("DOCKER_CUSTOM_HEADERS", "X-Team=a,\"authorization=Basic eDp5==\""),
            ("SWARM_TOKEN", "swt_a\n"),
        ];
        let found = [0, 1, 2, 3].map(|count| config(&variables[..count]).authorization());
        let expected = [None, Some("Bearer file"), Some("Basic eDp5=="), Some("Bearer swt_a")];
        assert_eq!(found.each_ref().map(Option::as_deref), expected);
    }

    #[test]
    fn docker_host_counts_only_with_tls() {
        let (tcp, verify) = (("DOCKER_HOST", "tcp://a:2376"), ("DOCKER_TLS_VERIFY", "1"));
        assert_eq!(config(&[tcp, verify]).host(), Some("tcp://a:2376"));
        assert_eq!(config(&[tcp]).host(), None);
        assert_eq!(config(&[("DOCKER_HOST", "unix:///run/docker.sock"), verify]).host(), None);
    }
}
