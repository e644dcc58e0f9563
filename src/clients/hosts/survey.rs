//! Logs in to hosts, gets root privileges there, and observes them without changing anything.

use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use anyhow::Context as _;
use futures::{StreamExt as _, stream};
use swarm_client::Client;
use swarm_client::address::SshTarget;
use swarm_client::address::ssh_options::{self, SshConfig};
use swarm_client::reply::SwarmInfo;
use swarm_console::command_context::OutputStreams;
use swarm_console::os;

use super::MAX_CONCURRENT_HOSTS;
use super::facts::{DaemonSupervisor, FactLines, HostFacts, LoginPrivilege};
use super::firewall::{FirewallChange, HostFirewall};
use super::plan::NodeGoal;
use super::session::{HostSession, PrivilegeEscalation, SshLoginError, SshPrompts};

/// The time after which the user is told what a login may be waiting for.
const SLOW_LOGIN: Duration = Duration::from_secs(8);

/// A host to which this command is logged in, with its observed state.
pub(crate) struct SurveyedHost {
    pub(crate) session: HostSession,
    pub(crate) facts: HostFacts,
    /// A client of the host's daemon, with root privileges.
    pub(crate) client: Client,
    /// The daemon's report on its membership; `None` if no daemon runs.
    pub(crate) membership: Option<SwarmInfo>,
}

impl SurveyedHost {
    /// Returns the host's name in messages, which is the one in its SSH address.
    pub(crate) fn name(&self) -> &str {
        self.session.target.host()
    }

    /// Returns the ID of the node that the host is, if its daemon runs.
    pub(crate) fn node_id(&self) -> Option<&String> {
        self.membership.as_ref().map(|it| &it.node_id)
    }

    /// Returns the end of a message that tells how to open the host's firewall; empty if it has none.
    pub(crate) fn firewall_remedy(&self, goal: NodeGoal) -> String {
        let Some(firewall) = &self.facts.firewall else { return String::new() };
        let (flag, change) = match firewall.missing(&self.facts.network, goal) {
            Some(missing) => ("pass --open-ports, or ", Some(missing)),
            None => {
                ("if its rules name other sources, ", firewall.complete(&self.facts.network, goal))
            }
        };
        change
            .map(|it| format!("; {} has {}: {flag}run there:{it}", self.name(), it.program()))
            .unwrap_or_default()
    }

    pub(crate) async fn open_firewall(
        &mut self,
        goal: NodeGoal,
        out: &mut OutputStreams,
    ) -> anyhow::Result<()> {
        let Some(change) = self.missing_firewall_rules(goal) else { return Ok(()) };
        change.apply(&self.session).await?;
        self.facts.firewall =
            HostFirewall::parse(FactLines(&self.session.call(&["observe_firewall"]).await?));
        Ok(out.line(format_args!("Opened {} on {}", change.program(), self.name()))?)
    }

    /// Returns the commands that the host's firewall needs for a node, if any.
    pub(crate) fn missing_firewall_rules(&self, goal: NodeGoal) -> Option<FirewallChange> {
        self.facts.firewall.as_ref()?.missing(&self.facts.network, goal)
    }

    /// Returns the path of a file in the directory of the host's program.
    pub(crate) fn beside_program(&self, name: &str) -> String {
        let (directory, _) = self.facts.installation.program.rsplit_once('/').unwrap_or_default();
        format!("{directory}/{name}")
    }

    /// Returns a message with the last lines of the daemon's log, for an error about a daemon that does not work.
    pub(crate) async fn daemon_log(&self, supervisor: DaemonSupervisor) -> String {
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
pub(crate) async fn survey(
    targets: &[SshTarget],
    out: &mut OutputStreams,
) -> anyhow::Result<Vec<anyhow::Result<SurveyedHost>>> {
    let mut logins = log_in_to_all(targets, out).await?;
    for (target, login) in targets.iter().zip(&mut logins) {
        let error = login.as_ref().err().and_then(|error| error.downcast_ref::<SshLoginError>());
        if error.is_some_and(|error| error.needs_prompt) && os::is_interactive() {
            *login = log_in(target, SshPrompts::Allowed).await;
        }
    }
    let password = ask_for_sudo_password(&logins, out).await?;
    let password = password.as_deref();
    let surveys = stream::iter(logins).map(|login| async move { observe(login?, password).await });
    Ok(surveys.buffered(MAX_CONCURRENT_HOSTS).collect().await)
}

/// Logs in to hosts without prompts. Tailscale SSH can wait for a confirmation in a browser, at a URL that only an interactive
/// login shows.
async fn log_in_to_all(
    targets: &[SshTarget],
    out: &mut OutputStreams,
) -> anyhow::Result<Vec<anyhow::Result<HostLogin>>> {
    let attempts = stream::iter(targets).map(|target| log_in(target, SshPrompts::Forbidden));
    let mut attempts = pin!(attempts.buffered(MAX_CONCURRENT_HOSTS));
    let mut logins = Vec::new();
    for target in targets {
        let login = match os::timeout(SLOW_LOGIN, attempts.next()).await {
            Some(login) => login,
            None => {
                out.note(format_args!(
                    "Still logging in to {}. If it waits for a hardware key, touch that; if for a confirmation, run `{}` once.",
                    target.host(),
                    target.login_command()
                ))?;
                attempts.next().await
            }
        };
        logins.extend(login);
    }
    Ok(logins)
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

async fn observe(mut login: HostLogin, password: Option<&str>) -> anyhow::Result<SurveyedHost> {
    let privilege = escalate(&mut login, password).await;
    let HostLogin { session, output } = login;
    let unix_time = || i64::try_from(os::now().0 / 1_000_000_000).unwrap_or(i64::MAX);
    let before = unix_time();
    let observed = session.call(&["observe", FactLines(&output).text("user")]).await?;
    let mut facts = HostFacts::parse(
        FactLines(&format!("{output}\n{observed}")),
        privilege,
        before,
        unix_time(),
    );
    let limit = facts.firewall.as_ref().and_then(|it| it.login_limit_remedy(&facts.network));
    if let Some(remedy) = limit.filter(|_| !ssh_options::is_shared(&session.target)) {
        anyhow::bail!(
            "ufw limits the rate of SSH logins, and `ssh` cannot share a connection here, so this command would lock you out: \
             use WSL instead of Windows, or run there: {remedy}"
        );
    }
    facts.network.set_resolved_addresses(&resolve(&session.target).await);
    let client = session.client(&facts.installation.program);
    let mut membership = None;
    if facts.installation.daemon.is_some() {
        let info =
            client.system_info().await.context("the swarm daemon runs, but does not respond")?;
        facts.network.node_address = info.swarm.node_addr.parse().ok();
        membership = Some(info.swarm);
    }
    Ok(SurveyedHost { session, facts, client, membership })
}

/// Returns the addresses of the host name to which `ssh` connects; none if only a jump host or a proxy can resolve it.
async fn resolve(target: &SshTarget) -> Vec<IpAddr> {
    let config = SshConfig::read(target);
    let found =
        tokio::net::lookup_host((config.value("hostname").unwrap_or_else(|| target.host()), 0))
            .await;
    found.into_iter().flatten().map(|it| it.ip()).collect()
}
