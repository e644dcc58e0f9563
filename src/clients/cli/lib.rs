//! The command-line interface: a client of the daemon's Docker Engine API, with Docker's commands, flags and output.
//!
//! ```text
//! argv ─▶ clap ─▶ flags ─▶ spec (domain types) ─▶ HTTP on the daemon's socket ─▶ table, JSON, progress
//! ```
//!
//! The CLI contains no cluster logic. For [`ProgramMode::Daemon`] and [`ProgramMode::Verify`], `main` runs the daemon's own
//! code. Exit codes: 0 success, 1 failure, 2 usage error.

mod access;
mod container;
mod context;
mod dashboard;
mod exit_status;
#[cfg(any(test, feature = "test-util"))]
pub mod fixtures;
#[cfg(any(test, feature = "test-util"))]
pub mod fuzz;
mod hosts;
mod image;
mod inspect;
mod monitoring;
mod network;
mod node;
mod parsing;
mod route;
mod secrets_and_configs;
mod service;
mod stack;
mod swarm;
mod system;
mod task;
#[cfg(test)]
mod tests;
mod text;
mod volume;

use std::ffi::OsString;

use anyhow::{Context, bail};
use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand};
use monitoring::{events, info, status, top, usage};
use parsing::{complete, tips};

use access::audit::AuditArgs;
use access::{
    CheckPermissionArgs, GrantArgs, IdentityProviderCommand, TokenCommand, UserCommand, admission,
};
use container::ContainerCommand;
use context::ContextCommand;
pub use exit_status::{report, report_error};
use monitoring::alert::AlertCommand;
use parsing::describe::CompletionOrManPagesCommand;
use swarm_client::address::Address;
use swarm_client::context::{ContextStore, DaemonSelection};
use swarm_client::engine_api::secrets_and_configs::SecretOrConfigKind;
use swarm_client::{Client, combine_failures};
use swarm_console::advice::MessageReader;
use swarm_console::command_context::{CommandContext, DaemonPaths, OutputStreams};
use swarm_console::{command_context, os};
use swarm_domain::text::shell;
use swarm_values::UsageError;

use crate::secrets_and_configs::SecretOrConfigCommand;
use image::{ImageCommand, login};
use network::NetworkCommand;
use node::{NodeCommand, rebalance};
use parsing::command_groups::with_command_groups;
use parsing::flag_syntax::with_docker_flag_syntax;
use route::RouteCommand;
use service::ServiceCommand;
use stack::StackCommand;
use swarm::recovery::{BackupCommand, VerifyBackupArgs};
use system::SystemCommand;
use task::port_forward::PortForwardArgs;
use task::task_inspect::TaskCommand;
use volume::VolumeCommand;

/// The mode in which the program runs, as selected by its arguments.
#[derive(Debug)]
pub enum ProgramMode {
    /// A client command, such as `swarm service ls`, which [`run`] executes.
    Command(Box<ParsedCommand>),
    /// `swarm daemon`, with the program's name and the arguments that follow `daemon`.
    Daemon(Vec<OsString>),
    /// `swarm front`, which the daemon runs to start the reverse proxy process.
    ReverseProxy,
    /// `swarm dns-fallback front`, which the daemon runs to start the process that answers DNS queries while it does not.
    DnsFallback,
    /// `swarm stack-job`, which the daemon runs to deploy a git commit, or to plan and apply a change for a browser.
    StackJob,
    /// `swarm tunnel`, which the daemon runs to start the process that encrypts overlay networks.
    Tunnel,
    /// `swarm tunnel-relay`, which the daemon runs to start the relay for nodes behind NAT.
    TunnelRelay,
    /// `swarm port-proxy`, which the daemon runs to start the proxy that accepts IPv6 clients on published ports.
    PortProxy,
    /// `swarm pause-watchdog SOCKET CONTAINER RECORD`, which the daemon runs to pause a container for a volume copy.
    PauseWatchdog([OsString; 3]),
    /// `swarm lease-watchdog SOCKET RECORD`, which the daemon runs to enforce the leases of at-most-once tasks.
    LeaseWatchdog([OsString; 2]),
    /// `swarm port-check`, which `swarm node add` runs on hosts to test the ports between them.
    PortCheck,
    /// The internal command `swarm relay SOCKET`, which the daemon runs to start a helper process. That process keeps the
    /// API socket that containers mount open across daemon restarts, and forwards each connection to the running daemon.
    Relay(OsString),
    /// The command `swarm backup verify`, which runs without a daemon. The function [`report`] prints its result.
    Verify(Box<VerifyBackupArgs>),
    /// The commands `swarm completion` and `swarm man-pages`, which run without a daemon. The function [`report`] prints
    /// their output.
    Describe(CompletionOrManPagesCommand),
}

/// A parsed command line of a client command, ready to be passed to [`run`].
#[derive(Debug)]
pub struct ParsedCommand(Cli);

/// Parses the program's arguments, the first of which is the program name. Fails on a usage error. Also returns an error for
/// `--help` and `--version`, which clap prints before exiting with status 0.
pub fn parse(mut arguments: Vec<OsString>) -> Result<ProgramMode, clap::Error> {
    if arguments.len() == 3 && arguments[1] == "help" && arguments[2] == "daemon" {
        arguments.splice(1.., ["daemon".into(), "--help".into()]);
    }
    if arguments.get(1).is_some_and(|word| word == "daemon") {
        let rest = arguments.into_iter().enumerate().filter(|(index, _)| *index != 1);
        return Ok(ProgramMode::Daemon(rest.map(|(_, word)| word).collect()));
    }
    match (arguments.get(1).and_then(|word| word.to_str()), arguments.get(2..)) {
        (Some("front"), Some([])) => return Ok(ProgramMode::ReverseProxy),
        (Some("dns-fallback"), Some([])) => return Ok(ProgramMode::DnsFallback),
        (Some("stack-job"), Some([])) => return Ok(ProgramMode::StackJob),
        (Some("tunnel"), Some([])) => return Ok(ProgramMode::Tunnel),
        (Some("tunnel-relay"), Some([])) => return Ok(ProgramMode::TunnelRelay),
        (Some("port-proxy"), Some([])) => return Ok(ProgramMode::PortProxy),
        (Some("pause-watchdog"), Some([socket, container, record])) => {
            return Ok(ProgramMode::PauseWatchdog([socket, container, record].map(Clone::clone)));
        }
        (Some("lease-watchdog"), Some([socket, record])) => {
            return Ok(ProgramMode::LeaseWatchdog([socket, record].map(Clone::clone)));
        }
        (Some("port-check"), Some([])) => return Ok(ProgramMode::PortCheck),
        (Some("relay"), Some([socket])) => return Ok(ProgramMode::Relay(socket.clone())),
        _ => {}
    }
    let matches = matches(&arguments).map_err(tips::add)?;
    let mut cli = Cli::from_arg_matches(&matches)?;
    cli.prefer_flags(&matches)?;
    Ok(match cli.action {
        CliAction::Backup(BackupCommand::Verify(verify)) => ProgramMode::Verify(Box::new(verify)),
        CliAction::Describe(description) => ProgramMode::Describe(description),
        _ => ProgramMode::Command(Box::new(ParsedCommand(cli))),
    })
}

fn matches(arguments: &[OsString]) -> Result<ArgMatches, clap::Error> {
    let is_help = |error: &clap::Error| {
        matches!(
            error.kind(),
            ErrorKind::DisplayHelp | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand
        )
    };
    let help = match with_docker_flag_syntax(Cli::command()).try_get_matches_from(arguments) {
        Err(error) if is_help(&error) => error,
        read => return read,
    };
    // Help is rendered without the `[=<BOOL>]` suffix on boolean flags, which only scripts need.
    let plain = with_command_groups(Cli::command()).try_get_matches_from(arguments).err();
    Err(plain.filter(is_help).unwrap_or(help))
}

/// Runs a command and returns the exit code of the program.
pub fn run(command: ParsedCommand) -> u8 {
    let [out, errors] =
        [(); 2].map(|()| OutputStreams::system().with_reader(command.0.reader.clone()));
    let outcome = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("cannot start the async runtime")
        .and_then(|executor| executor.block_on(command.0.run(out)));
    exit_status::of_command(outcome, errors)
}

/// Simple, fast and robust container orchestration, compatible with Docker Swarm
#[derive(Debug, Parser)]
#[command(
    name = "swarm",
    version,
    max_term_width = 100,
    args_override_self = true,
    after_help = "Examples:
  swarm init ssh://root@host-1                         install swarm on a host, create a cluster
  swarm stack deploy shop                              deploy compose.yaml as the stack shop
  swarm service create --name web --replicas 3 nginx   run a single service
  swarm status                                         see what is wrong, and what to do
  swarm node add ssh://root@host-2                     add a host to the cluster

Run `swarm COMMAND --help` for more information on a command.
`docker -H unix:///run/swarm/swarm.sock` also works. Exit status: 0 success, 1 error, 2 usage error."
)]
struct Cli {
    /// Daemon address: unix://PATH, ssh://USER@HOST:PORT or tcp://HOST:PORT[,HOST:PORT...]
    #[arg(short = 'H', long = "host", value_name = "ADDRESS", env = "SWARM_HOST")]
    endpoint: Option<String>,
    /// Name of the context to use (see `swarm context`); overrides SWARM_HOST
    #[arg(short, long, value_name = "CONTEXT", env = "SWARM_CONTEXT")]
    context: Option<String>,
    #[command(flatten)]
    places: DaemonPaths,
    #[command(subcommand)]
    action: CliAction,
    #[arg(skip)]
    reader: MessageReader,
}

#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a process parses one command")]
enum CliAction {
    /// Create a cluster, on a host over SSH or on this machine
    Init(swarm::membership::InitArgs),
    /// Join this machine to a cluster, as a worker or a manager
    Join(swarm::membership::JoinArgs),
    /// Remove this machine from its cluster
    Leave(swarm::membership::LeaveArgs),
    /// Manage join tokens
    JoinToken(swarm::admin::JoinTokenArgs),
    /// Display and rotate the root CA
    Ca(self::swarm::ca::CaArgs),
    /// Unlock this manager
    Unlock(swarm::admin::UnlockArgs),
    /// Manage the unlock key
    UnlockKey(swarm::admin::UnlockKeyArgs),
    /// Create, verify and restore backups of the cluster's state
    #[command(subcommand)]
    Backup(BackupCommand),
    /// Recover from a loss of quorum by making this node the only manager
    Recover(swarm::recovery::RecoverQuorumArgs),
    /// Change the cluster's settings
    Update(swarm::admin::SwarmUpdateArgs),
    /// Upgrade swarm on all nodes over SSH
    Upgrade(hosts::UpgradeArgs),
    /// Take over a running Docker Swarm over SSH, or return to it
    Migrate(hosts::MigrateArgs),
    /// Manage the security policy for host mounts, devices and other privileged options
    #[command(subcommand)]
    Policy(swarm::policy::SecurityPolicyCommand),
    /// Manage admission webhooks, which may refuse or change the specs of services
    #[command(subcommand)]
    Admission(admission::AdmissionCommand),
    /// Manage user and service accounts for the remote API
    #[command(subcommand)]
    User(UserCommand),
    /// Manage API tokens
    #[command(subcommand)]
    Token(TokenCommand),
    /// Manage OIDC identity providers, such as GitLab, GitHub or single sign-on
    #[command(subcommand, visible_alias = "oidc")]
    Provider(IdentityProviderCommand),
    /// Grant a role to an account
    Grant(GrantArgs),
    /// Revoke a role from an account
    Revoke(GrantArgs),
    /// Check whether an account is authorized to run a command
    Can(CheckPermissionArgs),
    /// Search and verify the audit log
    Audit(AuditArgs),
    /// Show the cluster's health, its problems and what to do about them
    Status(status::StatusArgs),
    /// Manage alerts, which report problems by chat or mail
    #[command(subcommand)]
    Alert(AlertCommand),
    /// Serve the web dashboard on this machine, or publish it at a host name
    Dashboard(dashboard::DashboardArgs),
    /// Move tasks to less loaded nodes
    Rebalance(rebalance::RebalanceArgs),
    /// Display the live resource usage of nodes, services and tasks
    Top(top::TopArgs),
    /// Report the past resource usage of services, for billing
    Usage(usage::UsageReportArgs),
    /// Display information about this node and its cluster
    Info(info::InfoArgs),
    /// Show the client and daemon versions
    Version(info::VersionArgs),
    /// Manage contexts (named daemon addresses)
    #[command(subcommand)]
    Context(ContextCommand),
    /// Internal commands that remote clients run over SSH
    #[command(subcommand, hide = true)]
    System(SystemCommand),
    /// Print the cluster's events as they happen
    Events(events::EventsArgs),
    /// Add, list, drain and remove nodes
    #[command(subcommand)]
    Node(NodeCommand),
    /// Create, scale and update services, and read their logs
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Inspect the tasks of services
    #[command(subcommand)]
    Task(TaskCommand),
    /// Deploy and manage applications from Compose files or Kubernetes manifests
    #[command(subcommand)]
    Stack(StackCommand),
    #[command(flatten)]
    Container(ContainerCommand),
    /// Forward a local port to a task, without publishing the port
    PortForward(PortForwardArgs),
    /// Manage the reverse proxy's HTTP and HTTPS routes to services
    #[command(subcommand)]
    Route(RouteCommand),
    /// Manage images on all nodes
    #[command(subcommand)]
    Image(ImageCommand),
    /// Manage networks and network policy
    #[command(subcommand)]
    Network(NetworkCommand),
    /// List, move, back up and restore volumes
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Update the registry credentials that services use to pull images
    Login(login::LoginArgs),
    /// Manage secrets, such as passwords and keys
    #[command(subcommand)]
    Secret(SecretOrConfigCommand),
    /// Manage configs: files for containers that are not confidential
    #[command(subcommand)]
    Config(SecretOrConfigCommand),
    #[command(flatten)]
    Describe(CompletionOrManPagesCommand),
    /// Print completion candidates for a command line (used by the completion scripts)
    #[command(hide = true)]
    Complete(complete::ShellCompletionArgs),
    /// Run the node daemon, as a worker or a manager (see `swarm daemon --help`)
    Daemon,
}

impl Cli {
    /// Ignores the environment variables that select a daemon if `--host`, `--socket` or `--context` selects one.
    fn prefer_flags(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let is_flag = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
        let [host, socket, context] = ["endpoint", "socket", "context"].map(is_flag);
        if context && (host || socket) {
            let words = "conflicting options: cannot specify both --host and --context";
            return Err(Self::command().error(ErrorKind::ArgumentConflict, words));
        }
        if host || socket || context {
            self.endpoint.take_if(|_| !host);
            self.places.socket.take_if(|_| !socket);
            self.context.take_if(|_| !context);
            let socket = self.places.socket.as_ref().map(|it| it.display().to_string());
            let flags =
                [("--host", &self.endpoint), ("--socket", &socket), ("--context", &self.context)];
            self.reader.daemon_flags = flags
                .into_iter()
                .find_map(|(flag, value)| Some(shell::join([flag, value.as_deref()?])));
        }
        Ok(())
    }

    async fn run(self, mut out: OutputStreams) -> anyhow::Result<()> {
        let Self { endpoint, context, places: mut paths, action, reader } = self;
        // An empty variable counts as unset, as in Docker.
        let said = |text: &String| !text.is_empty();
        let (host, context) = (endpoint.filter(said), context.filter(said));
        let choice = DaemonSelection { host, socket: paths.socket.take(), context };
        let mut store = ContextStore::for_current_user();
        if let CliAction::Context(command) = action {
            return command.run(&mut out, &choice, &store);
        }
        let local_command = action.socket_only_command();
        // These commands make this machine a node, whichever daemon Docker's client uses.
        store.follows_docker &= local_command.is_none();
        let address = choice.address(&store)?;
        if let (Some(command), Some(Address::Tls(endpoint))) = (local_command, &address) {
            bail!(
                "`swarm {command}` needs root on the node's Unix socket and cannot use {endpoint}: \
                 run it on that node, or with -H ssh://root@HOST"
            );
        }
        if let Some(Address::Socket(path)) = &address {
            paths.socket = Some(path.clone());
        }
        let client = Client::new(address.unwrap_or_default()).with_caller_role(reader.role);
        let mut ctx = CommandContext { client, out, paths };
        action.run(&mut ctx).await
    }
}

impl CliAction {
    /// Returns the command's name if it must use the node's Unix socket rather than the remote API, as `init`, `join` and
    /// `leave` must. Such commands change the node's own membership, which no account may do.
    const fn socket_only_command(&self) -> Option<&'static str> {
        match self {
            Self::Init(init) if init.target.is_none() => Some("init"),
            Self::Join(_) => Some("join"),
            Self::Leave(_) => Some("leave"),
            Self::Unlock(_) => Some("unlock"),
            Self::Recover(_) => Some("recover"),
            Self::Backup(BackupCommand::Restore(_)) => Some("backup restore"),
            _ => None,
        }
    }

    async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Init(command) => command.run(ctx).await,
            Self::Join(command) => command.run(ctx).await,
            Self::Leave(command) => command.run(ctx).await,
            Self::JoinToken(command) => command.run(ctx).await,
            Self::Ca(command) => command.run(ctx).await,
            Self::Unlock(command) => command.run(ctx).await,
            Self::UnlockKey(command) => command.run(ctx).await,
            Self::Backup(command) => command.run(ctx).await,
            Self::Recover(command) => command.run(ctx).await,
            Self::Update(command) => command.run(ctx).await,
            Self::Upgrade(command) => command.into_request().run(ctx).await,
            Self::Migrate(command) => Box::pin(command.into_request().run(ctx)).await,
            Self::Admission(command) => command.run(ctx).await,
            Self::Policy(command) => command.run(ctx).await,
            Self::User(command) => command.run(ctx).await,
            Self::Token(command) => command.run(ctx).await,
            Self::Provider(command) => command.run(ctx).await,
            Self::Grant(command) => command.grant(ctx).await,
            Self::Revoke(command) => command.revoke(ctx).await,
            Self::Can(command) => command.run(ctx).await,
            Self::Audit(command) => command.run(ctx).await,
            Self::Status(command) => command.run(ctx).await,
            Self::Alert(command) => command.run(ctx).await,
            Self::Dashboard(command) => command.run(ctx).await,
            Self::Rebalance(command) => command.run(ctx).await,
            Self::Top(command) => command.run(ctx).await,
            Self::Usage(command) => command.run(ctx).await,
            Self::Info(command) => command.run(ctx).await,
            Self::Version(command) => command.run(ctx).await,
            Self::System(command) => command.run(ctx).await,
            Self::Events(command) => command.run(ctx).await,
            Self::Node(command) => command.run(ctx).await,
            Self::Service(command) => command.run(ctx).await,
            Self::Task(command) => command.run(ctx).await,
            Self::Stack(command) => command.run(ctx).await,
            Self::Route(command) => command.run(ctx).await,
            Self::Container(command) => command.run(ctx).await,
            Self::PortForward(command) => command.run(ctx).await,
            Self::Image(command) => command.run(ctx).await,
            Self::Network(command) => command.run(ctx).await,
            Self::Volume(command) => command.run(ctx).await,
            Self::Login(command) => command.run(ctx).await,
            Self::Secret(command) => command.run(SecretOrConfigKind::Secret, ctx).await,
            Self::Config(command) => command.run(SecretOrConfigKind::Config, ctx).await,
            Self::Complete(command) => command.run(ctx).await,
            // These two commands are handled earlier; the variants exist so that the help lists them.
            Self::Context(_) => bail!("internal error: context commands do not use a daemon"),
            Self::Describe(_) => {
                bail!("internal error: completion and man-pages do not use a daemon")
            }
            Self::Daemon => {
                let text = "`daemon` must be the first argument: swarm daemon [OPTIONS]";
                bail!(UsageError(text.to_owned()))
            }
        }
    }
}
