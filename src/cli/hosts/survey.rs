//! Logs in to hosts, gets root privileges there, and observes them without changing anything.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::Context as _;
use futures::{StreamExt as _, stream};
use swarm_client::Client;
use swarm_client::address::SshTarget;
use swarm_client::reply::SwarmInfo;

use super::MAX_CONCURRENT_HOSTS;
use super::facts::{DaemonSupervisor, FactLines, HostFacts, LoginPrivilege};
use super::session::{HostSession, PrivilegeEscalation, SshLoginError, SshPrompts};
use crate::os;
use crate::shell::OutputStreams;

/// An address that is reserved for documentation (RFC 5737), so that only a default route leads to it.
const UNROUTED_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 1));

/// A host to which this command is logged in, with its observed state.
pub(super) struct SurveyedHost {
    pub(super) session: HostSession,
    pub(super) facts: HostFacts,
    /// A client of the host's daemon, with root privileges.
    pub(super) client: Client,
    /// The daemon's report on its membership; `None` if no daemon runs.
    pub(super) membership: Option<SwarmInfo>,
}

impl SurveyedHost {
    /// Returns the host's name in messages, which is the one in its SSH address.
    pub(super) fn name(&self) -> &str {
        self.session.target.host()
    }

    /// Returns the path of a file in the directory of the host's program.
    pub(super) fn beside_program(&self, name: &str) -> String {
        let (directory, _) = self.facts.installation.program.rsplit_once('/').unwrap_or_default();
        format!("{directory}/{name}")
    }

    /// Returns a message with the last lines of the daemon's log, for an error about a daemon that does not work.
    pub(super) async fn daemon_log(&self, supervisor: DaemonSupervisor) -> String {
        let log = self.session.call(&["daemon_log", supervisor.as_str()]).await.unwrap_or_default();
        if log.is_empty() {
            return "the daemon's log is empty or cannot be read".to_owned();
        }
        format!("the daemon's log ends with:\n    {}", log.replace('\n', "\n    "))
    }
}

/// A session whose login has succeeded, with the output of `observe_login`.
struct HostLogin {
    session: HostSession,
    output: String,
}

/// Surveys hosts in parallel, and returns the results in the order of the targets. Prompts appear one at a time.
pub(super) async fn survey(
    targets: &[SshTarget],
    manager: Option<IpAddr>,
    out: &mut OutputStreams,
) -> anyhow::Result<Vec<anyhow::Result<SurveyedHost>>> {
    let attempts = stream::iter(targets).map(|target| log_in(target, SshPrompts::Forbidden));
    let mut logins: Vec<_> = attempts.buffered(MAX_CONCURRENT_HOSTS).collect().await;
    for (target, login) in targets.iter().zip(&mut logins) {
        let error = login.as_ref().err().and_then(|error| error.downcast_ref::<SshLoginError>());
        if error.is_some_and(|error| error.needs_prompt) && os::is_interactive() {
            *login = log_in(target, SshPrompts::Allowed).await;
        }
    }
    let password = ask_for_sudo_password(&logins, out).await?;
    let destination = manager.unwrap_or(UNROUTED_ADDRESS).to_string();
    let (password, destination) = (password.as_deref(), destination.as_str());
    let surveys = stream::iter(logins)
        .map(|login| async move { observe(login?, password, destination).await });
    Ok(surveys.buffered(MAX_CONCURRENT_HOSTS).collect().await)
}

async fn log_in(target: &SshTarget, prompts: SshPrompts) -> anyhow::Result<HostLogin> {
    let mut session = HostSession::new(target.clone());
    session.prompts = prompts;
    let output = session.call(&["observe_login"]).await?;
    Ok(HostLogin { session, output })
}

/// Asks once for the `sudo` password of all hosts that want one. Returns `None` if none does, or there is no terminal.
async fn ask_for_sudo_password(
    logins: &[anyhow::Result<HostLogin>],
    out: &mut OutputStreams,
) -> anyhow::Result<Option<String>> {
    let asking =
        logins.iter().flatten().filter(|it| FactLines(&it.output).text("sudo") == "password");
    let names: Vec<_> = asking.map(|it| it.session.target.to_string()).collect();
    if names.is_empty() || !os::is_interactive() {
        return Ok(None);
    }
    out.error_bytes(format!("Password for sudo on {}: ", names.join(", ")).as_bytes())?;
    let line = os::secret_line().await.context("cannot read the password")?;
    out.note("")?;
    Ok(Some(line.trim_end_matches(['\r', '\n']).to_owned()))
}

/// Makes the session's later calls run as root, if that is possible.
async fn escalate(login: &mut HostLogin, password: Option<&str>) -> LoginPrivilege {
    let (lines, session) = (FactLines(&login.output), &mut login.session);
    match (lines.text("uid"), lines.text("sudo"), password) {
        ("0", _, _) => LoginPrivilege::Root,
        (_, "passwordless", _) => {
            session.escalation = PrivilegeEscalation::PasswordlessSudo;
            LoginPrivilege::Sudo
        }
        (_, "password", None) => LoginPrivilege::SudoPasswordUnavailable,
        (_, "password", Some(password)) => {
            session.escalation = PrivilegeEscalation::SudoWithPassword(password.to_owned());
            if session.check_sudo_password().await.is_ok() {
                return LoginPrivilege::Sudo;
            }
            session.escalation = PrivilegeEscalation::None;
            LoginPrivilege::SudoRefused
        }
        _ => LoginPrivilege::Unprivileged,
    }
}

async fn observe(
    mut login: HostLogin,
    password: Option<&str>,
    destination: &str,
) -> anyhow::Result<SurveyedHost> {
    let privilege = escalate(&mut login, password).await;
    let HostLogin { session, output } = login;
    let unix_time = || i64::try_from(os::now().0 / 1_000_000_000).unwrap_or(i64::MAX);
    let before = unix_time();
    let observed = session.call(&["observe", FactLines(&output).text("user"), destination]).await?;
    let facts = HostFacts::parse(
        FactLines(&format!("{output}\n{observed}")),
        privilege,
        [before, unix_time()],
    );
    let client = session.client(&facts.installation.program);
    let mut membership = None;
    if facts.installation.daemon.is_some() {
        let info =
            client.system_info().await.context("the swarm daemon runs, but does not respond")?;
        membership = Some(info.swarm);
    }
    Ok(SurveyedHost { session, facts, client, membership })
}
