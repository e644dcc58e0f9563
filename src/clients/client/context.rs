//! Selects the daemon that a client connects to: the one given by the caller, or that of the current context.
//!
//! Contexts are kept in `~/.config/swarm/contexts.toml`, which users can read and edit, and the TLS files of imported
//! contexts in `~/.config/swarm/tls`. Docker's TLS contexts can be used too. On a machine that is not a node, the daemon
//! that Docker's client would use is the default.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};
use swarm_values::local_path::HOME_VARIABLE;

use super::address::{Address, DEFAULT_SOCKET};
use super::docker_config::DockerConfig;

pub const DEFAULT_STATE_DIR: &str = "/var/lib/swarm";

/// The name of the built-in context, which uses the address in the environment or else the local daemon.
pub const DEFAULT_CONTEXT: &str = "default";

/// The options that select a daemon, in order of precedence.
#[derive(Clone, Debug, Default)]
pub struct DaemonSelection {
    pub host: Option<String>,
    pub socket: Option<PathBuf>,
    pub context: Option<String>,
}

impl DaemonSelection {
    /// Returns the selected daemon's address, or `None` for the default.
    pub fn address(&self, store: &ContextStore) -> anyhow::Result<Option<Address>> {
        if let Some(host) = &self.host {
            return Address::resolve(host, None, &store.docker).map(Some);
        }
        if let Some(socket) = &self.socket {
            return Ok(Some(Address::Socket(socket.clone())));
        }
        let known = store.read()?;
        let (host, tls_directory) = match self.context(&known) {
            DEFAULT_CONTEXT => (self.docker_host(store), None),
            name => {
                let entry = known.entry(name)?;
                (Some(entry.host.as_str()), entry.tls_directory.as_deref())
            }
        };
        host.map(|host| Address::resolve(host, tls_directory, &store.docker)).transpose()
    }

    pub fn default_address(&self, store: &ContextStore) -> String {
        let socket = || self.socket.clone().map(|path| Address::Socket(path).to_string());
        let docker_host = || self.docker_host(store).map(str::to_owned);
        let given = self.host.clone().or_else(socket).or_else(docker_host);
        given.unwrap_or_else(|| Address::default().to_string())
    }

    fn docker_host<'a>(&self, store: &'a ContextStore) -> Option<&'a str> {
        store.docker.host().filter(|_| store.follows_docker && self.context.is_none())
    }

    /// Returns the name of the context in use.
    pub fn context<'a>(&'a self, known: &'a StoredContexts) -> &'a str {
        if self.host.is_some() || self.socket.is_some() {
            return DEFAULT_CONTEXT;
        }
        self.context.as_deref().unwrap_or_else(|| known.current())
    }
}

/// The content of `contexts.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoredContexts {
    /// The name of the current context; `None` for the default context.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub current: Option<String>,
    /// The contexts by name.
    pub contexts: BTreeMap<String, StoredContext>,
    /// Docker's TLS contexts by name. A context of the same name in `contexts` takes precedence.
    #[serde(skip)]
    pub docker_contexts: BTreeMap<String, StoredContext>,
    /// The name of Docker's current context, which the `swarm` CLI falls back to if it has no current context of its own.
    /// `None` if there is no such fallback.
    #[serde(skip)]
    docker_current: Option<String>,
}

/// A named daemon address that is stored in `contexts.toml`, like a Docker context.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct StoredContext {
    /// The daemon's address.
    pub host: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    #[serde(skip)]
    tls_directory: Option<PathBuf>,
}

impl StoredContext {
    /// Creates a context for an address.
    pub const fn new(host: String, description: String) -> Self {
        Self { host, description, tls_directory: None }
    }
}

impl StoredContexts {
    /// Returns the name of the current context, which applies unless an option overrides it.
    pub fn current(&self) -> &str {
        self.current.as_deref().or(self.docker_current.as_deref()).unwrap_or(DEFAULT_CONTEXT)
    }

    pub fn entry(&self, name: &str) -> anyhow::Result<&StoredContext> {
        let Some(entry) = self.contexts.get(name).or_else(|| self.docker_contexts.get(name)) else {
            bail!("context {name:?} does not exist; see `swarm context ls`");
        };
        Ok(entry)
    }
}

#[derive(Clone, Debug)]
pub struct ContextStore {
    /// The path of `contexts.toml`; `None` if the user has no home directory.
    file: Option<PathBuf>,
    docker: DockerConfig,
    /// Whether `DOCKER_HOST` and Docker's current context select the daemon when no option or context of the `swarm` CLI
    /// does. This is false on a cluster node, so that a command meant for the local daemon never reaches another cluster.
    pub follows_docker: bool,
}

impl ContextStore {
    /// Returns the store of the current user's contexts (named daemon addresses).
    pub fn for_current_user() -> Self {
        let folder = |name| std::env::var_os(name).map(PathBuf::from).filter(|it| it.is_absolute());
        let config =
            folder("XDG_CONFIG_HOME").or_else(|| Some(folder(HOME_VARIABLE)?.join(".config")));
        let is_node = [DEFAULT_SOCKET, DEFAULT_STATE_DIR].iter().any(|it| Path::new(it).exists());
        Self {
            file: config.map(|config| config.join("swarm").join("contexts.toml")),
            docker: DockerConfig::from_env(),
            follows_docker: !is_node,
        }
    }

    /// Returns a context store whose `contexts.toml` is at the given path, for tests.
    #[cfg(any(test, feature = "test-util"))]
    pub fn at(file: PathBuf, docker: DockerConfig) -> Self {
        Self { file: Some(file), docker, follows_docker: true }
    }

    pub fn file(&self) -> anyhow::Result<&Path> {
        self.file
            .as_deref()
            .with_context(|| format!("cannot locate the contexts file: set {HOME_VARIABLE}"))
    }

    pub fn tls_directory(&self, context: &str) -> anyhow::Result<PathBuf> {
        // The suffix keeps a name such as `..` in an edited file from selecting another directory.
        Ok(self.file()?.with_file_name("tls").join(format!("{}.d", context.replace('/', "_"))))
    }

    pub fn remove_tls_files(&self, context: &str) -> anyhow::Result<()> {
        let directory = self.tls_directory(context)?;
        match std::fs::remove_dir_all(&directory) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.with_context(|| format!("cannot remove {}", directory.display())),
        }
    }

    /// Reads the stored contexts and those of Docker. A missing file counts as empty.
    pub fn read(&self) -> anyhow::Result<StoredContexts> {
        let mut known = self.read_file()?;
        for (name, entry) in &mut known.contexts {
            entry.tls_directory = self.tls_directory(name).ok().filter(|it| it.exists());
        }
        for (meta, tls_directory) in self.docker.tls_contexts() {
            let Some(host) = meta.address() else { continue };
            let (description, tls_directory) = (meta.metadata.description, Some(tls_directory));
            known
                .docker_contexts
                .insert(meta.name, StoredContext { host, description, tls_directory });
        }
        let current = self.docker.current_context().filter(|_| self.follows_docker);
        known.docker_current = current.filter(|name| known.docker_contexts.contains_key(name));
        Ok(known)
    }

    fn read_file(&self) -> anyhow::Result<StoredContexts> {
        let Some(file) = &self.file else { return Ok(StoredContexts::default()) };
        let text = match std::fs::read_to_string(file) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Ok(StoredContexts::default());
            }
            text => text.with_context(|| format!("cannot read {}", file.display()))?,
        };
        toml::from_str(&text).with_context(|| {
            format!("cannot parse {}; fix or remove it, or pass --host", file.display())
        })
    }

    /// Changes the stored contexts atomically.
    pub fn change(
        &self,
        act: impl FnOnce(&mut StoredContexts) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut known = self.read()?;
        act(&mut known)?;
        let file = self.file()?;
        let aside = file.with_extension(format!("toml.{}", std::process::id()));
        let write = || {
            std::fs::create_dir_all(file.parent().unwrap_or_else(|| Path::new("/")))?;
            std::fs::write(&aside, toml::to_string(&known).map_err(io::Error::other)?)?;
            std::fs::rename(&aside, file)
        };
        write().with_context(|| format!("cannot write {}", file.display()))
    }
}
