//! Selects the daemon that a client connects to: the one given by the caller, or that of the current context.
//!
//! Contexts are kept in `~/.config/swarm/contexts.toml`, which users can read and edit.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use serde::{Deserialize, Serialize};

use super::address::Address;

/// The name of the built-in context, which uses the address in the environment or else the local daemon.
pub(crate) const DEFAULT_CONTEXT: &str = "default";

/// The options that select a daemon, in order of precedence.
#[derive(Clone, Debug, Default)]
pub(crate) struct DaemonSelection {
    /// The value of `--host`.
    pub(crate) host: Option<String>,
    /// The value of `--socket`.
    pub(crate) socket: Option<PathBuf>,
    /// The value of `--context`.
    pub(crate) context: Option<String>,
}

impl DaemonSelection {
    /// Returns the selected daemon's address, or `None` for the default.
    ///
    /// # Errors
    /// Fails if the address is invalid or the context does not exist.
    pub(crate) fn address(&self, store: &ContextStore) -> anyhow::Result<Option<Address>> {
        if let Some(address) = self.explicit_address()? {
            return Ok(Some(address));
        }
        let known = store.read()?;
        match self.context.as_deref().unwrap_or_else(|| known.current()) {
            DEFAULT_CONTEXT => Ok(None),
            name => Ok(Some(known.entry(name)?.host.parse()?)),
        }
    }

    /// Returns the address from `--host` or `--socket`, which override any context.
    pub(crate) fn explicit_address(&self) -> anyhow::Result<Option<Address>> {
        let socket = || self.socket.clone().map(Address::Socket);
        Ok(self.host.as_deref().map(str::parse).transpose()?.or_else(socket))
    }

    /// Returns the name of the context in use.
    pub(crate) fn context<'a>(&'a self, known: &'a StoredContexts) -> &'a str {
        if self.host.is_some() || self.socket.is_some() {
            return DEFAULT_CONTEXT;
        }
        self.context.as_deref().unwrap_or_else(|| known.current())
    }
}

/// The content of `contexts.toml`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct StoredContexts {
    /// The name of the current context; `None` for the default context.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    /// The contexts by name.
    pub(crate) contexts: BTreeMap<String, StoredContext>,
}

/// A named daemon address that is stored in `contexts.toml`, like a Docker context.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct StoredContext {
    /// The daemon's address.
    pub(crate) host: String,
    /// The user's description of the context.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) description: String,
}

impl StoredContexts {
    /// Returns the name of the current context, which applies unless an option overrides it.
    pub(crate) fn current(&self) -> &str {
        self.current.as_deref().unwrap_or(DEFAULT_CONTEXT)
    }

    /// Returns the stored context with this name.
    ///
    /// # Errors
    /// Fails if the context does not exist.
    pub(crate) fn entry(&self, name: &str) -> anyhow::Result<&StoredContext> {
        let Some(entry) = self.contexts.get(name) else {
            bail!("context {name:?} does not exist; see `swarm context ls`");
        };
        Ok(entry)
    }
}

/// The file that stores the user's contexts. The path is `None` if the user has no home directory.
#[derive(Clone, Debug)]
pub(crate) struct ContextStore(Option<PathBuf>);

impl ContextStore {
    /// Returns the store of the current user.
    pub(crate) fn for_current_user() -> Self {
        let folder = |name| std::env::var_os(name).map(PathBuf::from).filter(|it| it.is_absolute());
        let config = folder("XDG_CONFIG_HOME").or_else(|| Some(folder("HOME")?.join(".config")));
        Self(config.map(|config| config.join("swarm/contexts.toml")))
    }

    /// Returns a store at the given path, for tests.
    #[cfg(test)]
    pub(crate) fn at(file: PathBuf) -> Self {
        Self(Some(file))
    }

    /// Returns the path of the contexts file.
    ///
    /// # Errors
    /// Fails if the user has no home directory.
    pub(crate) fn file(&self) -> anyhow::Result<&Path> {
        self.0.as_deref().context("cannot locate the contexts file: set HOME")
    }

    /// Reads the stored contexts. A missing file counts as empty.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed.
    pub(crate) fn read(&self) -> anyhow::Result<StoredContexts> {
        let Some(file) = &self.0 else { return Ok(StoredContexts::default()) };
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
    ///
    /// # Errors
    /// Fails if the change fails or the file cannot be written.
    pub(crate) fn change(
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
