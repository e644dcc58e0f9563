//! Calls the functions of `host.sh` on a host, through the user's `ssh` program.

use std::process::{Output, Stdio};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail};
use swarm_client::Client;
use swarm_client::address::ssh_endpoint::{SshEndpoint, SshInvocation};
use swarm_client::address::ssh_options::connection_options;
use swarm_client::address::{Address, SshTarget};
use swarm_console::os;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Join};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

const HOST_SCRIPT: &str = concat!(include_str!("host.sh"), include_str!("migrate.sh"));
/// The command that the host's login shell runs. It reads the script from one line of standard input, and skips a password
/// that `sudo` did not ask for. Its quoting means the same in sh, csh and fish.
const BOOTSTRAP_COMMAND: &str = r#"sh -c 'while IFS= read -r l; do case $l in swarm-script:*) eval "$(printf %b "${l#*:}")"; exit;; esac; done; exit 1'"#;
/// The line that separates the output of login scripts from that of `host.sh`.
const OUTPUT_MARKER: &str = "swarm-output-begins";
/// The timeout of a call, which may install packages.
const CALL_TIMEOUT: Duration = Duration::from_secs(20 * 60);
/// The exit status with which `ssh` reports its own errors.
const SSH_ERROR_STATUS: i32 = 255;
const CONNECT_TIMEOUT_SECONDS: u32 = 15;
/// How long a function whose output is a stream may take to start.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);
/// The number of lines from the end of a failed call's standard error that its error message quotes.
const ERROR_TAIL_LINES: usize = 6;

/// The standard output and input of a function of `host.sh`.
pub(crate) type HostStream = Join<BufReader<ChildStdout>, ChildStdin>;

/// The way in which a call gets root privileges on a host.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum PrivilegeEscalation {
    /// The call runs as the login user.
    None,
    PasswordlessSudo,
    SudoWithPassword(String),
}

/// Whether `ssh` may ask the user for a password or about an unknown host key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SshPrompts {
    Allowed,
    Forbidden,
}

/// The error for a failure of `ssh` itself, as opposed to one of the remote command.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct SshLoginError {
    message: String,
    /// Whether the login may succeed if `ssh` is allowed to prompt the user.
    pub(crate) needs_prompt: bool,
}

impl SshLoginError {
    /// Explains the standard error of a failed `ssh`.
    pub(crate) fn new(target: &SshTarget, stderr: &str) -> Self {
        let ssh = target.login_command();
        let (message, needs_prompt) = if stderr.contains("IDENTIFICATION HAS CHANGED") {
            let host = target.known_hosts_name();
            (
                format!(
                    "the host key has changed: if the host was reinstalled, run `ssh-keygen -R {host}`"
                ),
                false,
            )
        } else if stderr.contains("Host key verification failed") {
            (format!("the host key is unknown: run `{ssh}` once and verify its fingerprint"), true)
        } else if stderr.contains("Permission denied") {
            (
                format!(
                    "the host refused the login: add your key with ssh-add or ssh-copy-id, until `{ssh}` works"
                ),
                true,
            )
        } else {
            let reason = stderr.lines().rfind(|line| !line.trim().is_empty());
            let reason = printable(reason.unwrap_or("the connection was lost"));
            (format!("{reason}: check that `{ssh}` works"), false)
        };
        Self { message, needs_prompt }
    }
}

/// An SSH connection to a host, which all calls share where `ssh` supports that.
pub(crate) struct HostSession {
    pub(crate) target: SshTarget,
    pub(crate) escalation: PrivilegeEscalation,
    pub(crate) prompts: SshPrompts,
    /// The arguments of `ssh` that set the connection's timeouts and share it.
    connection_options: Vec<String>,
}

impl HostSession {
    /// Creates a session, which connects with its first call.
    pub(crate) fn new(target: SshTarget) -> Self {
        Self {
            connection_options: connection_options(&target, CONNECT_TIMEOUT_SECONDS),
            target,
            escalation: PrivilegeEscalation::None,
            prompts: SshPrompts::Forbidden,
        }
    }

    /// Calls a function of `host.sh`, and returns its output.
    pub(crate) async fn call(&self, words: &[&str]) -> anyhow::Result<String> {
        self.call_with_input(words, &[]).await
    }

    /// Calls a function of `host.sh` that reads standard input, and returns its output.
    pub(crate) async fn call_with_input(
        &self,
        words: &[&str],
        content: &[u8],
    ) -> anyhow::Result<String> {
        self.call_within(words, content, CALL_TIMEOUT).await
    }

    /// Calls a function of `host.sh` that may first wait for some time, and returns its output.
    pub(crate) async fn call_waiting(
        &self,
        words: &[&str],
        wait: Duration,
    ) -> anyhow::Result<String> {
        self.call_within(words, &[], CALL_TIMEOUT.saturating_add(wait)).await
    }

    async fn call_within(
        &self,
        words: &[&str],
        content: &[u8],
        timeout: Duration,
    ) -> anyhow::Result<String> {
        let (child, mut input) = self.start(words).await?;
        // The function's own error explains a broken pipe.
        let write = async move { input.write_all(content).await.and(input.flush().await).ok() };
        let output =
            os::timeout(timeout, async { tokio::join!(write, self.finish(child)).1 }).await;
        output.with_context(|| format!("the host did not finish within {} s", timeout.as_secs()))?
    }

    /// Starts a function of `host.sh`, and returns the `ssh` process with the function's standard input.
    pub(crate) async fn start(&self, words: &[&str]) -> anyhow::Result<(Child, ChildStdin)> {
        self.spawn(self.invocation(words)).await
    }

    /// Starts a function of `host.sh`, and returns the `ssh` process with a stream to and from the function.
    pub(crate) async fn connect(&self, words: &[&str]) -> anyhow::Result<(Child, HostStream)> {
        let (mut child, input) = self.start(words).await?;
        let mut output = BufReader::new(child.stdout.take().context("ssh has no standard output")?);
        let mut line = Vec::new();
        while line.trim_ascii_end() != OUTPUT_MARKER.as_bytes() {
            line.clear();
            let read = os::timeout(CONNECT_TIMEOUT, output.read_until(b'\n', &mut line)).await;
            if read.context("the host does not respond")?? == 0 {
                bail!("the connection to the host was lost");
            }
        }
        Ok((child, tokio::io::join(output, input)))
    }

    /// Checks whether `sudo` accepts the session's password. Nothing else is sent, because `sudo` would take any further
    /// line for another attempt.
    pub(crate) async fn check_sudo_password(&self) -> anyhow::Result<()> {
        let invocation = SshInvocation { input: self.password_line(), ..self.invocation(&[]) };
        let mut arguments = invocation.arguments;
        arguments.pop();
        arguments.push("true".to_owned());
        let (child, input) = self.spawn(SshInvocation { arguments, ..invocation }).await?;
        drop(input);
        self.check_status(&child.wait_with_output().await?)
    }

    /// Waits for a function that [`Self::start`] has started, and returns its output.
    pub(crate) async fn finish(&self, child: Child) -> anyhow::Result<String> {
        let output = child.wait_with_output().await.context("cannot wait for ssh")?;
        self.check_status(&output)?;
        let text = String::from_utf8_lossy(&output.stdout);
        let (_, own) = text.split_once(OUTPUT_MARKER).with_context(|| {
            format!("the login ran another command than sh, which printed: {}", last_lines(&text))
        })?;
        Ok(own.trim().lines().map(printable).collect::<Vec<_>>().join("\n"))
    }

    /// Returns a client of the host's daemon that has this session's privileges.
    pub(crate) fn client(&self, program: &str) -> Client {
        Client::new(self.address(&["serve_api", program]))
    }

    pub(crate) fn engine_client(&self) -> Client {
        Client::of_docker_engine(self.address(&["serve_engine"]))
    }

    fn address(&self, words: &[&str]) -> Address {
        Address::Ssh(SshEndpoint::with_invocation(self.target.clone(), self.invocation(words)))
    }

    async fn spawn(&self, invocation: SshInvocation) -> anyhow::Result<(Child, ChildStdin)> {
        let mut child = Command::new("ssh")
            .args(invocation.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| anyhow!("cannot run ssh ({error}): install an OpenSSH client"))?;
        let mut input = child.stdin.take().context("ssh has no standard input")?;
        // If `ssh` has already exited, its exit status and standard error give the reason.
        input.write_all(&invocation.input).await.ok();
        input.flush().await.ok();
        Ok((child, input))
    }

    fn check_status(&self, output: &Output) -> anyhow::Result<()> {
        let stderr = String::from_utf8_lossy(&output.stderr);
        match output.status.code() {
            Some(0) => Ok(()),
            Some(SSH_ERROR_STATUS) => Err(SshLoginError::new(&self.target, &stderr).into()),
            Some(_) | None if stderr.trim().is_empty() => {
                let stdout = String::from_utf8_lossy(&output.stdout).replace(OUTPUT_MARKER, "");
                bail!("a command on the host failed ({}) {}", output.status, last_lines(&stdout))
            }
            Some(_) | None => bail!("{}", last_lines(&stderr)),
        }
    }

    fn invocation(&self, words: &[&str]) -> SshInvocation {
        let mut arguments = self.connection_options.clone();
        arguments
            .extend(["-o", "LogLevel=ERROR", "-o", "ServerAliveInterval=10"].map(str::to_owned));
        if self.prompts == SshPrompts::Forbidden {
            arguments.extend(["-o", "BatchMode=yes"].map(str::to_owned));
        }
        arguments.extend(self.target.login_arguments());
        match self.escalation {
            PrivilegeEscalation::None => {}
            PrivilegeEscalation::PasswordlessSudo => arguments.push("sudo -n".to_owned()),
            PrivilegeEscalation::SudoWithPassword(_) => arguments.push("sudo -S -p ''".to_owned()),
        }
        arguments.push(BOOTSTRAP_COMMAND.to_owned());
        SshInvocation {
            arguments,
            input: [self.password_line(), script_line(words).into_bytes()].concat(),
        }
    }

    fn password_line(&self) -> Vec<u8> {
        match &self.escalation {
            PrivilegeEscalation::SudoWithPassword(password) => format!("{password}\n").into_bytes(),
            PrivilegeEscalation::None | PrivilegeEscalation::PasswordlessSudo => Vec::new(),
        }
    }
}

/// Encodes `host.sh` and the call of one of its functions as the line that [`BOOTSTRAP_COMMAND`] reads.
fn script_line(words: &[&str]) -> String {
    let call: Vec<_> =
        words.iter().map(|word| format!("'{}'", word.replace('\'', r"'\''"))).collect();
    // `lines` also removes the carriage returns of a checkout on Windows.
    let functions: Vec<_> =
        HOST_SCRIPT.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
    let script =
        format!("{}\necho; echo {OUTPUT_MARKER}\n{}", functions.join("\n"), call.join(" "));
    format!("swarm-script:{}\n", script.replace('\\', r"\\").replace('\n', r"\n"))
}

/// Removes the control characters with which a host's output could manipulate the user's terminal.
pub(crate) fn printable(line: &str) -> String {
    line.chars().filter(|c| !c.is_control()).collect()
}

fn last_lines(text: &str) -> String {
    let lines: Vec<_> =
        text.lines().filter(|line| !line.trim().is_empty()).map(printable).collect();
    lines[lines.len().saturating_sub(ERROR_TAIL_LINES)..].join("\n    ")
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    /// Runs a function of `host.sh` on this machine, and returns its output.
    fn run(words: &[&str], input: &str) -> String {
        let mut ctx = std::process::Command::new("sh")
            .args(["-c", BOOTSTRAP_COMMAND])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        write!(ctx.stdin.take().unwrap(), "echo password\n{}{input}", script_line(words)).unwrap();
        let output = String::from_utf8(ctx.wait_with_output().unwrap().stdout).unwrap();
        output.strip_prefix(&format!("\n{OUTPUT_MARKER}\n")).unwrap().to_owned()
    }

    #[test]
    fn command_of_the_engines_unit_loses_only_selinux() {
        for (start, expected) in [
            (
                "/usr/bin/dockerd \\\n  -H fd:// \\\n  --selinux-enabled \\\n  --init-path /usr/bin/tini-static",
                "/usr/bin/dockerd -H fd:// --init-path /usr/bin/tini-static\n",
            ),
            ("/usr/bin/dockerd --host=fd:// \\\n\t$OPTIONS", "/usr/bin/dockerd --host=fd://\n"),
        ] {
            let unit = format!(
                "# docker.service\n[Service]\nExecStart={start}\nExecReload=/bin/kill $MAINPID\n"
            );
            assert_eq!(run(&["engine_command"], &unit), expected);
        }
    }

    #[test]
    fn arguments_and_input_reach_the_function_unchanged_after_an_unread_password() {
        let argument = "it's $(a) `b` \\n \\\\ \"c\" %s\nsecond line";
        let output = run(&["sh", "-c", "printf '%s|' \"$0\"; cat", argument], "payload");
        assert_eq!(output, format!("{argument}|payload"));
    }
}
