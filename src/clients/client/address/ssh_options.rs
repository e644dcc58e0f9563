//! The options with which every `ssh` process is started.
//!
//! All processes for one host share a connection (`ControlMaster`), which outlives the command. A firewall that limits the
//! rate of logins, such as `ufw limit ssh`, then sees one, and a hardware key asks once.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use swarm_domain::cluster_image::ContentDigest;

use crate::address::SshTarget;
use crate::os;

/// For how many seconds a shared connection stays open after its last use.
const IDLE_SECONDS: u32 = 300;
/// The longest path of a control socket. A Unix socket's path has at most 103 bytes on macOS, and `ssh` appends 17 while it
/// creates the socket.
const MAX_SOCKET_PATH_BYTES: usize = 86;

/// The user's configuration of `ssh` for one host, as `ssh -G` prints it.
#[derive(Debug)]
pub struct SshConfig(String);

impl SshConfig {
    /// Reads the configuration, without connecting. It is empty if `ssh` cannot be run.
    pub fn read(target: &SshTarget) -> Self {
        let output = Command::new("ssh")
            .arg("-G")
            .args(target.login_arguments())
            .stdin(Stdio::null())
            .output();
        Self(output.map(|it| String::from_utf8_lossy(&it.stdout).into_owned()).unwrap_or_default())
    }

    /// Returns the value of a keyword, which is written in lower case.
    pub fn value(&self, keyword: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(keyword)?.strip_prefix(' '))
    }

    /// Whether the configuration shares a connection by itself: one that is open, or one that it will keep open.
    fn shares_connection(&self) -> bool {
        let persists = self.value("controlmaster").is_some_and(|it| it.starts_with("auto"))
            && self.value("controlpersist").is_some_and(|it| it != "no");
        self.value("controlpath").is_some_and(|path| persists || Path::new(path).exists())
    }
}

/// Returns the arguments that set the timeouts of a connection to a host, and share it where that is possible.
pub fn connection_options(target: &SshTarget, connect_timeout_seconds: u32) -> Vec<String> {
    let mut options = Vec::new();
    // OpenSSH for Windows before 8.5 waits for the whole timeout, even if the host responds.
    if !cfg!(windows) {
        options.push(format!("ConnectTimeout={connect_timeout_seconds}"));
    }
    let is_usable = |socket: &PathBuf| {
        socket.exists()
            || !SshConfig::read(target).shares_connection() && os::can_create_socket(socket)
    };
    if let Some(socket) = control_socket(target).filter(is_usable) {
        // Without keepalives, commands would wait for ever on the shared connection to a lost host.
        options.extend(["ControlMaster=auto", "ServerAliveInterval=5"].map(str::to_owned));
        options.push(format!("ControlPersist={IDLE_SECONDS}"));
        options.push(format!("ControlPath={}", socket.display()));
    }
    options.into_iter().flat_map(|option| ["-o".to_owned(), option]).collect()
}

/// Whether the `ssh` processes for a host share a connection, after one has logged in.
pub fn is_shared(target: &SshTarget) -> bool {
    control_socket(target).is_some_and(|it| it.exists())
        || SshConfig::read(target).shares_connection()
}

/// Whether a shared connection to a host is open now.
pub(crate) fn is_open(target: &SshTarget) -> bool {
    let is_configured =
        || SshConfig::read(target).value("controlpath").is_some_and(|it| Path::new(it).exists());
    !cfg!(windows) && (control_socket(target).is_some_and(|it| it.exists()) || is_configured())
}

/// Whether a line from `ssh` only says that it logs in by itself, because the shared connection has as many sessions as `sshd`
/// allows (`MaxSessions`).
pub(crate) fn is_fallback_notice(line: &[u8]) -> bool {
    line.starts_with(b"mux_client_request_session: session request failed")
        || line.trim_ascii_end().ends_with(b"already exists, disabling multiplexing")
}

/// Makes the next `ssh` process for a host log in anew, as it must for a change of the user's groups to apply. Running
/// processes keep the old connection.
pub fn stop_sharing(target: &SshTarget) {
    if let Some(socket) = control_socket(target).filter(|it| it.exists()) {
        let mut stop = Command::new("ssh");
        stop.args(["-O", "stop", "-S"]).arg(socket).args(target.login_arguments());
        // A connection that does not respond has closed already.
        stop.stdin(Stdio::null()).output().ok();
    }
}

/// Returns the path of the control socket of a host's connection, in a directory that only the user can write to.
fn control_socket(target: &SshTarget) -> Option<PathBuf> {
    let directory = |variable| {
        std::env::var_os(variable).map(PathBuf::from).filter(|it| it.is_absolute() && it.is_dir())
    };
    let base = directory("XDG_RUNTIME_DIR").or_else(|| Some(directory("HOME")?.join(".cache")))?;
    socket_below(&base, target)
}

fn socket_below(base: &Path, target: &SshTarget) -> Option<PathBuf> {
    let login = ContentDigest::of(target.login_command().as_bytes()).hex();
    let path = base.join("swarm-ssh").join(&login[..16]);
    let text = path.to_str()?;
    // `ssh` expands or splits a path with other characters.
    let is_plain = text.chars().all(|c| c.is_ascii_alphanumeric() || "/._-".contains(c));
    (is_plain && text.len() <= MAX_SOCKET_PATH_BYTES).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_login_has_its_own_socket_with_a_path_that_ssh_can_use() {
        let socket =
            |base: &str, target| socket_below(Path::new(base), &SshTarget::parse(target).unwrap());
        let root = socket("/run/user/0", "root@a").unwrap();
        assert_eq!(socket("/run/user/0", "root@a/run/other.sock").unwrap(), root);
        for other in ["ops@a", "root@b", "root@a:2222"] {
            assert_ne!(socket("/run/user/0", other).unwrap(), root);
        }
        for base in ["/Users/a b", "/home/%h", &"/long".repeat(13)] {
            assert_eq!(socket(base, "root@a"), None, "{base}");
        }
    }

    #[test]
    fn configuration_of_the_user_is_kept_if_it_shares_a_connection() {
        let shares = |text: &str| SshConfig(text.to_owned()).shares_connection();
        assert!(shares("controlmaster auto\ncontrolpath /nowhere\ncontrolpersist 600\n"));
        assert!(shares("controlmaster false\ncontrolpath /\ncontrolpersist no\n"));
        assert!(!shares("controlmaster auto\ncontrolpath /nowhere\ncontrolpersist no\n"));
        assert!(!shares("controlmaster auto\ncontrolpersist 600\n") && !shares(""));
    }
}
