//! The daemon's settings: flags, then `/etc/swarm/config.toml`, then defaults; validated once at
//! the start.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::builder::Resettable;
use clap::{Args, CommandFactory as _, Parser};
use serde::Deserialize;
use swarm_domain::SpecPolicy;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::cluster_volume::csi::{CsiService, CsiSockets};
use swarm_domain::cluster_volume::plugin_name;
use swarm_domain::network::rule::ProtectedDestinations;
use swarm_domain::text::duration::DurationSyntax;
use swarm_env::disk::LogStorageFormat;
use swarm_node::BackupSchedule;

use super::guarded;

/// The port of the remote API: Docker's port for TLS.
const API_PORT: u16 = 2376;
/// The port of the DNS server; port 53 of the node's gateways is redirected to it.
const DNS_PORT: u16 = 10_053;

/// How many scheduled backups are kept by default.
const DEFAULT_BACKUP_RETENTION: usize = 14;
/// The shortest allowed interval between scheduled backups. There is a minimum because each backup reads, encrypts and
/// verifies the whole cluster state.
const MIN_BACKUP_INTERVAL: Duration = Duration::from_secs(10);

/// Flags of `swarm daemon`.
#[derive(Args, Clone, Debug, Default)]
pub struct DaemonArgs {
    /// Directory for the node's certificates, Raft log and task assignments [default: /var/lib/swarm]
    #[arg(long, env = "SWARM_STATE_DIR", value_name = "DIR")]
    pub state_dir: Option<PathBuf>,
    /// Directory for sockets and the files of running tasks; must be a tmpfs [default: /run/swarm]
    #[arg(long, env = "SWARM_RUN_DIR", value_name = "DIR")]
    pub run_dir: Option<PathBuf>,
    /// Path of the API socket [default: /run/swarm/swarm.sock]
    #[arg(long, env = "SWARM_SOCKET", value_name = "PATH")]
    pub socket: Option<PathBuf>,
    /// Group that may use the API socket in addition to root [default: swarm, if that group exists]
    #[arg(long, env = "SWARM_GROUP", value_name = "NAME")]
    pub group: Option<String>,
    /// Path of the Docker Engine's socket [default: /var/run/docker.sock]
    #[arg(long, env = "SWARM_ENGINE", value_name = "PATH")]
    pub engine: Option<PathBuf>,
    /// Port of the DNS server for this node's tasks [default: 10053]
    #[arg(long, env = "SWARM_DNS_PORT", value_name = "PORT")]
    pub dns_port: Option<u16>,
    /// Storage backend for a new Raft log: sled or segments; an existing log keeps its backend [default: sled]
    #[arg(long, env = "SWARM_RAFT_LOG", value_name = "KIND")]
    pub raft_log: Option<LogStorageFormat>,
    /// Also serve /metrics, /healthz and /readyz on this TCP address, without authentication [default: disabled]
    #[arg(long, env = "SWARM_METRICS_ADDR", value_name = "IP:PORT")]
    pub metrics_addr: Option<SocketAddr>,
    /// Port of the remote API, open only while an account can sign in; 0 disables it [default: 2376]
    #[arg(long, env = "SWARM_API_PORT", value_name = "PORT")]
    pub api_port: Option<u16>,
    /// Settings file [default: /etc/swarm/config.toml, if it exists]
    #[arg(long, env = "SWARM_CONFIG", value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Log filter: a level, or directives like `info,swarm::raft=debug`
    #[arg(long, env = "SWARM_LOG", value_name = "FILTER")]
    pub log: Option<String>,
    /// Write log lines as JSON
    #[arg(long)]
    pub log_json: bool,
    /// Run in the background, restart on failure, and log to a file in the state directory
    #[arg(long, conflicts_with = "supervise")]
    pub background: bool,
    /// Run the daemon as a child and restart it when it fails (what --background starts)
    #[arg(long, hide = true)]
    pub supervise: bool,
    /// For tests: the points at which the daemon crashes or hangs (`env::Failpoints`)
    #[arg(long, env = "SWARM_FAILPOINTS", hide = true, value_name = "POINT=EFFECT;…")]
    pub failpoints: Option<String>,
}

#[derive(Parser)]
#[command(
    name = "swarm daemon",
    bin_name = "swarm daemon",
    about = "Run the daemon of this node: agent, DNS server and, on manager nodes, the manager",
    long_about = None,
    version
)]
struct DaemonCommand {
    #[command(flatten)]
    args: DaemonArgs,
}

impl DaemonArgs {
    /// Parses the daemon's command-line arguments; the first one is the program's name. Fails on wrong usage, and for `--help`,
    /// which clap prints and ends with status 0.
    pub fn read(arguments: Vec<OsString>) -> Result<Self, clap::Error> {
        DaemonCommand::try_parse_from(arguments).map(|program| program.args)
    }

    /// Returns the clap definition of `swarm daemon`, for the help and the shell completions of the whole program.
    pub fn command() -> clap::Command {
        DaemonCommand::command().name("daemon").bin_name(Resettable::Reset)
    }
}

/// The content of the settings file. Flags override it.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct SettingsFile {
    state_dir: Option<PathBuf>,
    run_dir: Option<PathBuf>,
    socket: Option<PathBuf>,
    group: Option<String>,
    engine: Option<PathBuf>,
    dns_port: Option<u16>,
    upstream_dns: Option<Vec<SocketAddr>>,
    guarded_addresses: Option<Vec<String>>,
    raft_log: Option<String>,
    metrics_addr: Option<SocketAddr>,
    api_port: Option<u16>,
    log: Option<String>,
    policy: PolicySection,
    format_hold: Option<DurationSetting>,
    backup: Option<BackupSettingsSection>,
    csi_plugins: BTreeMap<String, CsiSockets>,
}

/// The `[policy]` section of the settings file: the privileged container options that this node refuses even if the
/// cluster permits them. For a missing key, only the cluster's policy applies.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
struct PolicySection {
    docker_socket: Option<bool>,
    host_network: Option<bool>,
    unconfined: Option<bool>,
    bind_mounts: Option<Vec<String>>,
    capabilities: Option<Vec<String>>,
    sysctls: Option<Vec<String>>,
    devices: Option<Vec<String>>,
}

impl PolicySection {
    fn policy(self) -> anyhow::Result<SpecPolicy> {
        let open = SpecPolicy::everything();
        let is_left_out = self.devices.is_none();
        let mut policy = SpecPolicy {
            docker_socket: self.docker_socket.unwrap_or(open.docker_socket),
            host_network: self.host_network.unwrap_or(open.host_network),
            unconfined: self.unconfined.unwrap_or(open.unconfined),
            bind_mounts: self.bind_mounts.unwrap_or(open.bind_mounts),
            capabilities: self.capabilities.unwrap_or(open.capabilities),
            sysctls: self.sysctls.unwrap_or(open.sysctls),
            devices: self.devices,
            extra: open.extra,
        };
        if is_left_out && policy.permitted_devices().is_empty() {
            policy.devices = Some(vec!["/".to_owned()]);
        }
        policy.validate().context("invalid [policy] section in the settings file")?;
        Ok(policy)
    }
}

/// The section `[backup]` of the settings file.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
struct BackupSettingsSection {
    every: DurationSetting,
    directory: PathBuf,
    passphrase_file: PathBuf,
    #[serde(default = "BackupSettingsSection::keep")]
    keep: usize,
}

impl BackupSettingsSection {
    const fn keep() -> usize {
        DEFAULT_BACKUP_RETENTION
    }

    fn validate(self) -> anyhow::Result<BackupSchedule> {
        let Self { every: DurationSetting(every), directory, passphrase_file, keep } = self;
        if every < MIN_BACKUP_INTERVAL {
            bail!("backup.every: must be at least {} s", MIN_BACKUP_INTERVAL.as_secs());
        }
        if keep == 0 {
            bail!("backup.keep: must be at least 1");
        }
        for (name, path) in
            [("backup.directory", &directory), ("backup.passphrase-file", &passphrase_file)]
        {
            if !path.is_absolute() {
                bail!("{name}: {} is not an absolute path", path.display());
            }
        }
        Ok(BackupSchedule { every, directory, passphrase_file, keep })
    }
}

/// A duration as users write it: `90s`, `15m`, `6h`, `1d`.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(try_from = "String")]
struct DurationSetting(Duration);

impl TryFrom<String> for DurationSetting {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let wrong = || {
            format!("{text:?} is not a valid duration: expected a value like 90s, 15m, 6h or 1d")
        };
        DurationSyntax::Extended.parse(&text).map(Self).map_err(|_| wrong())
    }
}

/// The validated settings of a daemon.
#[derive(Clone, Debug, PartialEq)]
pub struct Settings {
    /// The directory of the node's identity, Raft log and assignment journal.
    pub state_dir: PathBuf,
    /// The directory of sockets and of running tasks' files.
    pub run_dir: PathBuf,
    /// The path of the API's socket.
    pub socket: PathBuf,
    /// The group that may use the API socket in addition to root.
    pub group: Option<String>,
    /// The path of the Docker Engine's socket.
    pub engine: PathBuf,
    /// The port of the DNS server.
    pub dns_port: u16,
    /// The name servers for names outside the cluster; those of the host's resolv.conf if absent.
    pub upstream_dns: Option<Vec<SocketAddr>>,
    /// The destinations that tasks can reach only if a network policy rule allows them explicitly.
    pub guarded: ProtectedDestinations,
    pub raft_log: LogStorageFormat,
    /// The address that serves metrics and health over TCP; none if absent.
    pub metrics_addr: Option<SocketAddr>,
    /// The port of the remote API; 0 if it is disabled.
    pub api_port: u16,
    /// The log filter: a level, or `tracing` directives.
    pub log: String,
    /// The privileged options that this node permits services to use.
    pub policy: SpecPolicy,
    /// The delay before this node, as the leader, upgrades the cluster to a newer version of the replicated data format.
    /// The delay starts once all managers support that version.
    pub format_hold: Duration,
    /// The schedule of the backups that this node writes while it is a manager.
    pub backup: Option<BackupSchedule>,
    /// The sockets of the CSI plugins on this node, by the plugins' names.
    pub csi_plugins: BTreeMap<String, CsiSockets>,
}

impl Settings {
    /// Combines flags, settings file and defaults.
    pub fn load(args: &DaemonArgs) -> anyhow::Result<Self> {
        let file = read_file(args.config.as_deref())?;
        let logs = file.raft_log.as_deref().map(str::parse::<LogStorageFormat>).transpose();
        let logs = logs.context("invalid raft-log in the settings file")?;
        let run_dir = pick(&args.run_dir, file.run_dir, "/run/swarm");
        let socket = args.socket.clone().or(file.socket);
        let api_port = args.api_port.or(file.api_port).unwrap_or(API_PORT);
        let settings = Self {
            guarded: guarded::destinations(file.guarded_addresses.as_deref(), api_port)?,
            state_dir: pick(&args.state_dir, file.state_dir, "/var/lib/swarm"),
            socket: socket.unwrap_or_else(|| run_dir.join("swarm.sock")),
            run_dir,
            group: args.group.clone().or(file.group).or_else(default_group),
            engine: pick(&args.engine, file.engine, "/var/run/docker.sock"),
            dns_port: args.dns_port.or(file.dns_port).unwrap_or(DNS_PORT),
            upstream_dns: file.upstream_dns,
            raft_log: args.raft_log.or(logs).unwrap_or_default(),
            metrics_addr: args.metrics_addr.or(file.metrics_addr),
            api_port,
            log: args.log.clone().or(file.log).unwrap_or_else(|| "info".to_owned()),
            policy: file.policy.policy()?,
            format_hold: file.format_hold.map_or(Timing::DEFAULT.format_hold, |hold| hold.0),
            backup: file.backup.map(BackupSettingsSection::validate).transpose()?,
            csi_plugins: validate_csi_plugins(file.csi_plugins)?,
        };
        for (name, path) in [
            ("state-dir", &settings.state_dir),
            ("run-dir", &settings.run_dir),
            ("socket", &settings.socket),
            ("engine", &settings.engine),
        ] {
            if !path.is_absolute() {
                bail!("{name}: {} is not an absolute path", path.display());
            }
        }
        Ok(settings)
    }

    /// Returns the settings that the node's components use.
    pub(super) fn for_node(&self) -> swarm_node::NodeSettings {
        swarm_node::NodeSettings {
            state_dir: self.state_dir.clone(),
            run_dir: self.run_dir.clone(),
            socket: self.socket.clone(),
            engine: self.engine.clone(),
            dns_port: self.dns_port,
            upstream_dns: self.upstream_dns.clone(),
            guarded: self.guarded.clone(),
            api_port: self.api_port,
            policy: self.policy.clone(),
            format_hold: self.format_hold,
            backup: self.backup.clone(),
            csi_plugins: self.csi_plugins.clone(),
        }
    }
}

/// The group `swarm`, if the host has one.
fn default_group() -> Option<String> {
    const NAME: &str = "swarm";
    let found = nix::unistd::Group::from_name(NAME);
    matches!(found, Ok(Some(_))).then(|| NAME.to_owned())
}

fn pick(flag: &Option<PathBuf>, file: Option<PathBuf>, default: &str) -> PathBuf {
    flag.clone().or(file).unwrap_or_else(|| PathBuf::from(default))
}

fn read_file(path: Option<&Path>) -> anyhow::Result<SettingsFile> {
    const DEFAULT: &str = "/etc/swarm/config.toml";
    let (path, required) = path.map_or_else(|| (Path::new(DEFAULT), false), |path| (path, true));
    match std::fs::read_to_string(path) {
        Ok(text) => {
            toml::from_str(&text).with_context(|| format!("settings file {}", path.display()))
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound && !required => {
            Ok(SettingsFile::default())
        }
        Err(error) => Err(error).with_context(|| format!("settings file {}", path.display())),
    }
}

/// Checks the section `[csi-plugins]`, and normalizes its names.
fn validate_csi_plugins(
    written: BTreeMap<String, CsiSockets>,
) -> anyhow::Result<BTreeMap<String, CsiSockets>> {
    let mut plugins = BTreeMap::new();
    for (name, sockets) in written {
        plugin_name::check("csi-plugins", &name).map_err(anyhow::Error::msg)?;
        let name = plugin_name::normalize(&name);
        let paths = [CsiService::Node, CsiService::Controller].map(|it| sockets.of(it));
        if name == "local" || !paths.iter().all(|it| it.is_absolute()) {
            bail!(
                "csi-plugins.{name}: expected a name other than local, and the absolute path of a socket"
            );
        }
        if plugins.insert(name.to_owned(), sockets).is_some() {
            bail!("csi-plugins.{name}: two entries name this plugin: remove one");
        }
    }
    Ok(plugins)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_follow_the_file_system_standard() {
        let args = DaemonArgs { config: Some("/dev/null".into()), ..DaemonArgs::default() };
        let settings = Settings::load(&args).unwrap();
        assert_eq!(settings.state_dir, Path::new("/var/lib/swarm"));
        assert_eq!(settings.socket, Path::new("/run/swarm/swarm.sock"));
    }

    #[test]
    fn flags_override_the_file_and_unknown_keys_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.toml");
        std::fs::write(
            &path,
            "dns-port = 5301\nrun-dir = \"/run/a\"\nmetrics-addr = \"[::1]:9323\"\n",
        )
        .unwrap();
        let args = DaemonArgs {
            config: Some(path.clone()),
            dns_port: Some(5302),
            ..DaemonArgs::default()
        };
        let settings = Settings::load(&args).unwrap();
        assert_eq!(settings.dns_port, 5302);
        assert_eq!(settings.metrics_addr, Some("[::1]:9323".parse().unwrap()));
        assert_eq!(settings.socket, Path::new("/run/a/swarm.sock"));
        assert_eq!(settings.raft_log, LogStorageFormat::Sled);
        std::fs::write(&path, "raft-log = \"segments\"\n").unwrap();
        assert_eq!(Settings::load(&args).unwrap().raft_log, LogStorageFormat::Segments);
        std::fs::write(&path, "raft-log = \"rocks\"\n").unwrap();
        let error = format!("{:#}", Settings::load(&args).unwrap_err());
        assert!(error.contains("expected sled or segments"), "{error}");
        std::fs::write(&path, "dns-prot = 1\n").unwrap();
        let error = format!("{:#}", Settings::load(&args).unwrap_err());
        assert!(error.contains("dns-prot"), "{error}");
    }

    #[test]
    fn the_documented_file_changes_nothing_and_its_examples_can_be_read() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.toml");
        let load = |text: &str| {
            std::fs::write(&path, text).unwrap();
            let args = DaemonArgs { config: Some(path.clone()), ..DaemonArgs::default() };
            Settings::load(&args).unwrap()
        };
        let document = include_str!("../../../docs/reference/configuration.md");
        let (_, rest) = document.split_once("```toml\n").unwrap();
        let (file, _) = rest.split_once("```").unwrap();
        assert_eq!(load(file), load(""));
        // In the example file, a disabled setting has no space after its `#`, a comment has one.
        let example = |line: &str| match line.strip_prefix('#') {
            Some(example) if !example.starts_with(' ') => format!("{example}\n"),
            _ => format!("{line}\n"),
        };
        let all: String = file.lines().map(example).collect();
        let settings = load(&all);
        assert!(settings.backup.is_some() && settings.metrics_addr.is_some());
    }

    #[test]
    fn a_csi_plugin_has_one_socket_or_one_for_each_service() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.toml");
        let load = |sockets: &str| {
            std::fs::write(&path, format!("[csi-plugins]\nebs = {sockets}")).unwrap();
            let args = DaemonArgs { config: Some(path.clone()), ..DaemonArgs::default() };
            let settings = Settings::load(&args).map_err(|error| format!("{error:#}"))?;
            Ok::<_, String>(settings.csi_plugins["ebs"].of(CsiService::Controller).clone())
        };
        assert_eq!(load("'/a'"), Ok("/a".into()));
        assert!(load("'/a'\n'hetznercloud/hcloud-csi-driver:swarm' = '/b'").is_ok());
        assert!(load("'/a'\n'ebs:latest' = '/b'").unwrap_err().contains("two entries"));
        assert_eq!(load("{node = '/a', controller = '/b'}"), Ok("/b".into()));
        assert!(load("{node = '/a', controller = 'b'}").unwrap_err().contains("absolute"));
        assert!(load("{node = '/a', control = '/b'}").unwrap_err().contains("controller = PATH"));
    }

    #[test]
    fn the_nodes_policy_is_read_and_checked() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.toml");
        let load = |text: &str| {
            std::fs::write(&path, text).unwrap();
            Settings::load(&DaemonArgs { config: Some(path.clone()), ..DaemonArgs::default() })
        };
        assert_eq!(load("").unwrap().policy, SpecPolicy::everything());
        let text = "[policy]\nhost-network = false\nbind-mounts = [\"/srv\"]\n";
        let policy = load(text).unwrap().policy;
        assert!(!policy.host_network && policy.docker_socket);
        assert_eq!(policy.bind_mounts, ["/srv"]);
        let error = format!("{:#}", load("[policy]\nbind-mounts = [\"srv\"]\n").unwrap_err());
        assert!(error.contains("[policy]") && error.contains("\"srv\""), "{error}");
        assert!(load("[policy]\nprivileged = true\n").is_err());
    }

    #[test]
    fn backup_settings_and_durations_are_validated() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.toml");
        let args = DaemonArgs { config: Some(path.clone()), ..DaemonArgs::default() };
        let load = |text: &str| {
            std::fs::write(&path, text).unwrap();
            Settings::load(&args).map_err(|error| format!("{error:#}"))
        };
        let whole = "format-hold = \"90s\"\n[backup]\nevery = \"6h\"\ndirectory = \"/b\"\n\
                     passphrase-file = \"/k\"\n";
        let settings = load(whole).unwrap();
        assert_eq!(settings.format_hold, Duration::from_secs(90));
        let backup = settings.backup.unwrap();
        assert_eq!((backup.every.as_secs(), backup.keep), (6 * 3_600, DEFAULT_BACKUP_RETENTION));
        assert_eq!(load("").unwrap().backup, None);
        for (from, to, told) in [
            ("6h", "6x", "expected a value like 90s, 15m, 6h or 1d"),
            ("6h", "1s", "backup.every: must be at least 10 s"),
            ("6h", "99999999999999999999d", "is not a valid duration"),
            ("\"/b\"", "\"b\"", "backup.directory: b is not an absolute path"),
            ("passphrase-file", "passphrase", "passphrase"),
            ("[backup]", "[backup]\nkeep = 0", "backup.keep: must be at least 1"),
        ] {
            let error = load(&whole.replace(from, to)).unwrap_err();
            assert!(error.contains(told), "{to}: {error}");
        }
    }

    #[test]
    fn relative_paths_are_refused() {
        let args = DaemonArgs {
            config: Some("/dev/null".into()),
            state_dir: Some("here".into()),
            ..DaemonArgs::default()
        };
        assert!(Settings::load(&args).unwrap_err().to_string().contains("absolute"));
    }
}
