//! The address of the daemon: a local Unix socket, an `ssh://` URL as in Docker's clients, or a TLS endpoint.

pub mod ssh_endpoint;
pub mod ssh_options;
pub mod tls;

use std::fmt::{self, Display};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use self::ssh_endpoint::SshEndpoint;
use self::tls::{ManagerAddress, TlsEndpoint};
use super::docker_config::{DockerConfig, TCP_SCHEME};
use swarm_domain::text::shell;

pub const DEFAULT_SOCKET: &str = "/run/swarm/swarm.sock";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    Socket(PathBuf),
    /// A remote daemon or several managers, reached through `ssh`.
    Ssh(SshEndpoint),
    /// Remote managers, reached over TLS.
    Tls(TlsEndpoint),
}

/// The destination of an `ssh://` address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SshTarget {
    user: Option<String>,
    host: String,
    port: Option<u16>,
    /// The daemon's socket on the remote machine; `None` uses that machine's own settings.
    socket: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid host {text:?}: {reason}")]
pub struct InvalidAddress {
    text: String,
    reason: &'static str,
}

impl Default for Address {
    fn default() -> Self {
        Self::Socket(DEFAULT_SOCKET.into())
    }
}

impl Address {
    /// Parses a daemon address (`unix://`, `ssh://` or `tcp://`). A `tcp://` address uses the TLS files in
    /// `tls_directory`, or else the TLS files of Docker's client. It also uses the API token from the environment, if one
    /// is set.
    pub(crate) fn resolve(
        text: &str,
        tls_directory: Option<&Path>,
        docker: &DockerConfig,
    ) -> anyhow::Result<Self> {
        if !text.starts_with(TCP_SCHEME) {
            return Ok(text.parse()?);
        }
        let directory =
            tls_directory.map_or_else(|| docker.certificate_directory(), Path::to_owned);
        Ok(Self::Tls(TlsEndpoint::new(text, &directory, docker.authorization())?))
    }

    /// Checks the syntax of an address of any kind, without reading TLS files.
    pub fn validate(text: &str) -> anyhow::Result<()> {
        if text.starts_with(TCP_SCHEME) {
            return ManagerAddress::parse_list(text).map(drop);
        }
        Ok(text.parse::<Self>().map(drop)?)
    }
}

/// Parses the addresses that need no credentials: `unix://` and `ssh://`.
impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let read = match text.split_once("://") {
            Some(("unix", path)) if path.starts_with('/') => Ok(Self::Socket(path.into())),
            Some(("ssh", rest)) => SshEndpoint::parse(rest).map(Self::Ssh),
            _ => Err(
                "only unix:///absolute/path, ssh://[user@]host[:port] and tcp://host[:port] are supported",
            ),
        };
        read.map_err(|reason| InvalidAddress { text: text.to_owned(), reason })
    }
}

impl Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Socket(path) => write!(f, "unix://{}", path.display()),
            Self::Ssh(remote) => Display::fmt(remote, f),
            Self::Tls(host_port) => Display::fmt(host_port, f),
        }
    }
}

/// Parses `host[:port]`. An IPv6 address must be in brackets.
pub(super) fn host_and_port(host_port: &str) -> Result<(&str, Option<u16>), &'static str> {
    let (host, port) = match host_port.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, "")) => (host, None),
        Some((host, rest)) => (host, Some(rest.strip_prefix(':').ok_or("invalid port")?)),
        None => {
            host_port.split_once(':').map_or((host_port, None), |(host, port)| (host, Some(port)))
        }
    };
    if host.is_empty() {
        return Err("the hostname is missing");
    }
    Ok((host, port.map(str::parse).transpose().map_err(|_| "invalid port")?))
}

impl SshTarget {
    /// Parses `[user@]host[:port][/socket]`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        if text.contains(['?', '#']) {
            return Err("an ssh address must not have a query or fragment");
        }
        let (authority, socket) = match text.find('/') {
            Some(at) => (&text[..at], Some(&text[at..]).filter(|path| *path != "/")),
            None => (text, None),
        };
        let (user, host_port) = match authority.rsplit_once('@') {
            Some((user, _)) if user.contains(':') => {
                return Err("an ssh address must not contain a password; ssh prompts for it");
            }
            Some(("", _)) => return Err("the username is missing"),
            Some((user, host_port)) => (Some(user), host_port),
            None => (None, authority),
        };
        let (host, port) = host_and_port(host_port)?;
        let (user, socket) = (user.map(ToOwned::to_owned), socket.map(ToOwned::to_owned));
        Ok(Self { user, host: host.to_owned(), port, socket })
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    /// Returns the address of another host, with the same user and port.
    #[must_use]
    pub fn with_host(&self, host: String) -> Self {
        Self { host, ..self.clone() }
    }

    /// Returns the login user, unless the user's SSH configuration chooses it.
    pub fn user(&self) -> Option<&str> {
        self.user.as_deref()
    }

    /// Returns the path of the daemon's socket, if the address has one.
    pub fn socket(&self) -> Option<&str> {
        self.socket.as_deref()
    }

    /// Returns the command with which a user logs in to the host, for messages.
    pub fn login_command(&self) -> String {
        let port = self.port.map(|port| format!("-p {port} ")).unwrap_or_default();
        let user = self.user.as_ref().map(|user| format!("{user}@")).unwrap_or_default();
        format!("ssh {port}{user}{}", self.host)
    }

    /// Returns the host's name in `known_hosts` as a shell word, for messages.
    pub fn known_hosts_name(&self) -> String {
        let port = self.port.filter(|port| *port != 22);
        port.map_or_else(|| self.host.clone(), |port| format!("'[{}]:{port}'", self.host))
    }

    /// Returns the arguments that make `ssh` log in without a terminal. The remote command follows them.
    pub fn login_arguments(&self) -> Vec<String> {
        let mut arguments = vec!["-T".to_owned()];
        if let Some(user) = &self.user {
            arguments.extend(["-l".to_owned(), user.clone()]);
        }
        if let Some(port) = self.port {
            arguments.extend(["-p".to_owned(), port.to_string()]);
        }
        arguments.extend(["--".to_owned(), self.host.clone()]);
        arguments
    }

    /// Returns the arguments that make `ssh` connect its standard input and output to the remote daemon.
    pub(super) fn dial_arguments(&self) -> Vec<String> {
        let mut arguments = self.login_arguments();
        arguments.push("swarm".to_owned());
        if let Some(socket) = &self.socket {
            // The remote shell reads this argument, so the path is quoted.
            arguments.extend(["--socket".to_owned(), shell::quote(socket)]);
        }
        arguments.extend(["system".to_owned(), "dial-stdio".to_owned()]);
        arguments
    }
}

impl Display for SshTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ssh://")?;
        if let Some(user) = &self.user {
            write!(f, "{user}@")?;
        }
        if self.host.contains(':') {
            write!(f, "[{}]", self.host)
        } else {
            f.write_str(&self.host)
        }?;
        if let Some(port) = self.port {
            write!(f, ":{port}")?;
        }
        f.write_str(self.socket.as_deref().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_use_docker_syntax() {
        let arguments = |text: &str| {
            let Address::Ssh(remote) = text.parse().unwrap() else { panic!("{text}") };
            assert_eq!(remote.to_string(), text);
            remote.targets()[0].dial_arguments().join(" ")
        };
        assert_eq!(arguments("ssh://far"), "-T -- far swarm system dial-stdio");
        assert_eq!(
            arguments("ssh://me@[fe80::1]:2222/run/o'n.sock"),
            r"-T -l me -p 2222 -- fe80::1 swarm --socket '/run/o'\''n.sock' system dial-stdio"
        );
        assert_eq!(arguments("ssh://a,ssh://me@b"), "-T -- a swarm system dial-stdio");
        assert_eq!("unix:///a b".parse(), Ok(Address::Socket("/a b".into())));
        assert_eq!(Address::default().to_string(), "unix:///run/swarm/swarm.sock");
    }

    #[test]
    fn invalid_addresses_are_rejected_with_a_reason() {
        for (text, reason) in [
            ("http://1.2.3.4", "only unix://"),
            ("unix://here", "only unix://"),
            ("far", "only unix://"),
            ("ssh://", "hostname is missing"),
            ("ssh:///run/x.sock", "hostname is missing"),
            ("ssh://me:secret@far", "must not contain a password"),
            ("ssh://@far", "username is missing"),
            ("ssh://far:ssh", "invalid port"),
            ("ssh://far:70000", "invalid port"),
            ("ssh://[::1]22", "invalid port"),
            ("ssh://far?a=b", "must not have a query"),
        ] {
            let error = text.parse::<Address>().unwrap_err().to_string();
            assert!(error.contains(reason) && error.contains("invalid host"), "{text}: {error}");
        }
    }
}
