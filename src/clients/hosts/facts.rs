//! What `host.sh` observes on a host, parsed from its lines of the form `key=value`.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use ipnet::IpNet;
use swarm_domain::Format;
use swarm_domain::cluster_image::ContentDigest;

use super::firewall::HostFirewall;

/// The output of an observing function of `host.sh`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FactLines<'a>(pub(super) &'a str);

impl<'a> FactLines<'a> {
    /// Returns all values of a key.
    pub(crate) fn all(self, key: &'static str) -> impl Iterator<Item = &'a str> {
        self.0.lines().filter_map(move |line| line.strip_prefix(key)?.strip_prefix('='))
    }

    /// Returns the value of a key, or an empty text if the key is absent.
    pub(crate) fn text(self, key: &'static str) -> &'a str {
        self.all(key).next().unwrap_or_default()
    }

    pub(crate) fn has(self, key: &'static str) -> bool {
        !self.text(key).is_empty()
    }

    fn ports(self, key: &'static str) -> BTreeSet<u16> {
        self.all(key).filter_map(|hex| u16::from_str_radix(hex, 16).ok()).collect()
    }

    fn kibibytes(self, key: &'static str) -> Option<u64> {
        self.text(key).parse::<u64>().ok().map(|kibibytes| kibibytes.saturating_mul(1024))
    }
}

/// The state of a host before it is changed.
#[derive(Clone, Debug)]
pub(crate) struct HostFacts {
    pub(crate) login: LoginFacts,
    /// The output of `uname -s`.
    pub(crate) system: String,
    /// The output of `uname -m`.
    pub(crate) architecture: String,
    pub(crate) kernel: String,
    /// The kernel modules that nodes need, and that the host lacks.
    pub(crate) missing_modules: Vec<String>,
    pub(crate) hostname: String,
    /// The `ID` in `/etc/os-release`.
    pub(crate) distribution: String,
    /// The `PRETTY_NAME` in `/etc/os-release`.
    pub(crate) distribution_name: String,
    /// The number of seconds by which the host's clock is at least ahead of this machine's; negative if it is behind.
    pub(crate) clock_offset: i64,
    pub(crate) has_systemd: bool,
    /// The installed programs among `apt-get`, `dnf`, `nft` and `git`.
    pub(crate) tools: BTreeSet<String>,
    /// The free bytes on the file system of the daemon's state directory.
    pub(crate) free_state_bytes: Option<u64>,
    pub(crate) network: NetworkFacts,
    pub(crate) firewall: Option<HostFirewall>,
    pub(crate) engine: EngineFacts,
    pub(crate) installation: InstallationFacts,
}

/// The user as whom `ssh` logs in to a host.
#[derive(Clone, Debug)]
pub(crate) struct LoginFacts {
    pub(crate) user: String,
    pub(crate) privilege: LoginPrivilege,
    /// Whether the user belongs to the group that may use the daemon's socket.
    pub(crate) is_in_socket_group: bool,
}

/// Whether and how the login user of a host can act as root.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoginPrivilege {
    Root,
    Sudo,
    /// `sudo` wants a password, and there is no terminal on which to ask for it.
    SudoPasswordUnavailable,
    /// `sudo` refused the password, or does not permit the user.
    SudoRefused,
    /// The user is not root, and `sudo` is not installed.
    Unprivileged,
}

/// The addresses and the used ports of a host.
#[derive(Clone, Debug)]
pub(crate) struct NetworkFacts {
    /// The host's global addresses, each with the name of its interface.
    pub(crate) addresses: Vec<(String, IpNet)>,
    pub(crate) ssh_address: Option<IpAddr>,
    pub(crate) ssh_port: Option<u16>,
    /// This machine's address in the SSH connection, as the host sees it.
    pub(crate) ssh_client: Option<IpAddr>,
    /// The host's own address at which the other nodes reach it, once that is known.
    pub(crate) node_address: Option<IpAddr>,
    /// The address to which `ssh` connects, if the host does not have it: NAT maps it to `ssh_address`.
    pub(crate) translated_address: Option<IpAddr>,
    pub(crate) route_source: Option<IpAddr>,
    pub(crate) tcp_ports: BTreeSet<u16>,
    pub(crate) udp_ports: BTreeSet<u16>,
    /// The port on which the daemon will serve DNS to tasks.
    pub(crate) dns_port: Option<u16>,
}

impl NetworkFacts {
    pub(crate) fn has_address(&self, ip: IpAddr) -> bool {
        self.interface_of(ip).is_some()
    }

    /// Returns the interface that has an address, and the address with its prefix.
    pub(crate) fn interface_of(&self, ip: IpAddr) -> Option<(&str, IpNet)> {
        self.addresses.iter().find(|it| it.1.addr() == ip).map(|it| (it.0.as_str(), it.1))
    }

    /// Returns the interface and the address at which packets of other nodes arrive. NAT sends them to those of the default
    /// route.
    pub(crate) fn node_interface(&self) -> (&str, IpNet) {
        let mut known = [self.node_address, self.route_source].into_iter().flatten();
        let unknown = ("", IpAddr::from([0; 4]).into());
        known.find_map(|ip| self.interface_of(ip)).unwrap_or(unknown)
    }

    /// Notes the addresses to which the host's name in its SSH address resolves on this machine.
    pub(crate) fn set_resolved_addresses(&mut self, resolved: &[IpAddr]) {
        let is_own =
            |ip: &IpAddr| ip.is_ipv4() && (self.has_address(*ip) || Some(*ip) == self.ssh_address);
        let is_translated = !self.addresses.is_empty() && !resolved.iter().any(is_own);
        // A loopback address belongs to a forwarded port of this machine.
        let outside = resolved.iter().find(|ip| ip.is_ipv4() && !ip.is_loopback());
        self.translated_address = outside.copied().filter(|_| is_translated);
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EngineFacts {
    Missing,
    /// The engine is installed, but does not respond.
    Stopped,
    Running {
        version: String,
        is_in_swarm_mode: bool,
        uses_selinux: bool,
        lacks_live_restore: bool,
        root: String,
    },
}

impl EngineFacts {
    pub(crate) fn root(&self) -> Option<&String> {
        match self {
            Self::Running { root, .. } => Some(root),
            Self::Missing | Self::Stopped => None,
        }
    }
}

/// The state of swarm's own program and daemon on a host.
#[derive(Clone, Debug)]
pub(crate) struct InstallationFacts {
    /// The path at which the program is installed, or will be.
    pub(crate) program: String,
    pub(crate) origin: ProgramOrigin,
    /// The free bytes on the file system of the program.
    pub(crate) free_bytes: Option<u64>,
    pub(crate) has_unit: bool,
    /// Whether the group that may use the daemon's socket exists.
    pub(crate) has_socket_group: bool,
    /// Whether the state directory belongs to a member of a cluster.
    pub(crate) has_membership_record: bool,
    pub(crate) daemon: Option<RunningDaemonFacts>,
}

/// How the program of a host was installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProgramOrigin {
    Missing,
    Package,
    /// The program is a file with this digest, which no package manages.
    File(ContentDigest),
}

/// The daemon that runs on a host.
#[derive(Clone, Debug)]
pub(crate) struct RunningDaemonFacts {
    /// The digest of the running program, which differs from that of the installed file until the daemon restarts.
    pub(crate) digest: ContentDigest,
    pub(crate) release: ProgramRelease,
    /// What restarts the daemon; `None` if that is neither systemd nor `swarm daemon --background`.
    pub(crate) supervisor: Option<DaemonSupervisor>,
}

/// The process that starts and restarts a daemon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DaemonSupervisor {
    Systemd,
    /// The supervisor of `swarm daemon --background`.
    Background,
}

impl DaemonSupervisor {
    /// Returns the supervisor's name in `host.sh`.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Systemd => "systemd",
            Self::Background => "background",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProgramRelease {
    version: String,
    /// The newest data format that the program supports; `None` for releases before format 5, which do not print it.
    format: Option<Format>,
}

impl ProgramRelease {
    /// Parses a version that may be followed by a space and a data format.
    pub(crate) fn parse(text: &str) -> Self {
        let (version, format) = text.split_once(' ').unwrap_or((text, ""));
        Self { version: version.to_owned(), format: format.trim().parse().ok().map(Format) }
    }

    /// Whether this release has a lower version or a lower data format than another.
    pub(crate) fn is_older_than(&self, other: &Self) -> bool {
        self.format < other.format
            || version_numbers(&self.version) < version_numbers(&other.version)
    }
}

impl fmt::Display for ProgramRelease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.format {
            // All releases before 0.7 print the same version.
            Some(format) if self.version == "0.1.0" => f.write_str(&format.version()),
            Some(_) => f.write_str(&self.version),
            None => f.write_str("0.4 or older"),
        }
    }
}

/// Returns the first three numbers of a version such as `20.10.24+dfsg1`; missing ones are 0.
pub(crate) fn version_numbers(version: &str) -> [u32; 3] {
    let mut numbers = version.split(|c: char| !c.is_ascii_digit()).map_while(|it| it.parse().ok());
    [(); 3].map(|()| numbers.next().unwrap_or_default())
}

impl HostFacts {
    /// Parses the joined output of `observe_login` and `observe`. The latter ran between the two given Unix times of this
    /// machine.
    pub(crate) fn parse(
        lines: FactLines<'_>,
        privilege: LoginPrivilege,
        before: i64,
        after: i64,
    ) -> Self {
        let text = |key| lines.text(key).to_owned();
        let time: i64 = lines.text("time").parse().unwrap_or(before);
        let address = |line: &str| {
            let (interface, address) = line.split_once(' ')?;
            Some((interface.to_owned(), parse_network(address)?))
        };
        Self {
            login: LoginFacts {
                user: text("user"),
                privilege,
                is_in_socket_group: lines.has("in_socket_group"),
            },
            system: text("system"),
            architecture: text("architecture"),
            kernel: text("kernel"),
            missing_modules: lines.all("missing_module").map(str::to_owned).collect(),
            hostname: text("hostname"),
            distribution: text("distribution"),
            distribution_name: text("distribution_name"),
            clock_offset: time.saturating_sub(time.min(after).max(before)),
            has_systemd: lines.has("systemd"),
            tools: lines.all("tool").map(str::to_owned).collect(),
            free_state_bytes: lines.kibibytes("free_state_kib"),
            network: NetworkFacts {
                addresses: lines.all("address").filter_map(address).collect(),
                ssh_address: lines.text("ssh_address").parse().ok(),
                ssh_port: lines.text("ssh_port").parse().ok(),
                ssh_client: lines.text("ssh_client").parse().ok(),
                node_address: None,
                translated_address: None,
                route_source: lines.text("route_source").parse().ok(),
                tcp_ports: lines.ports("tcp_port"),
                udp_ports: lines.ports("udp_port"),
                dns_port: lines.text("dns_port").parse().ok(),
            },
            firewall: HostFirewall::parse(lines),
            engine: parse_engine(lines),
            installation: parse_installation(lines),
        }
    }

    /// Returns why commands cannot act as root on the host, or `None` if they can.
    pub(crate) fn missing_root_reason(&self) -> Option<String> {
        let user = &self.login.user;
        match self.login.privilege {
            LoginPrivilege::Root | LoginPrivilege::Sudo => None,
            LoginPrivilege::SudoPasswordUnavailable => Some(format!(
                "sudo wants a password from {user}: run the command in a terminal, log in as root, or allow {user} sudo with NOPASSWD"
            )),
            LoginPrivilege::SudoRefused => Some(format!(
                "sudo refused {user}: check the password and that {user} may use sudo, or log in as root"
            )),
            LoginPrivilege::Unprivileged => {
                Some(format!("{user} is not root, and sudo is not installed: log in as root"))
            }
        }
    }
}

/// Parses an address with or without a prefix length.
pub(crate) fn parse_network(text: &str) -> Option<IpNet> {
    text.parse().ok().or_else(|| text.parse::<IpAddr>().ok().map(IpNet::from))
}

fn parse_engine(lines: FactLines<'_>) -> EngineFacts {
    match lines.text("engine") {
        "" if lines.has("engine_installed") => EngineFacts::Stopped,
        "" => EngineFacts::Missing,
        version => EngineFacts::Running {
            version: version.to_owned(),
            is_in_swarm_mode: !matches!(lines.text("engine_swarm"), "" | "inactive"),
            uses_selinux: lines.all("engine_security").any(|option| option == "name=selinux"),
            lacks_live_restore: lines.text("live_restore") == "false",
            root: lines.text("engine_root").to_owned(),
        },
    }
}

fn parse_installation(lines: FactLines<'_>) -> InstallationFacts {
    let digest = |key| ContentDigest::from_hex(lines.text(key));
    let supervisors = [DaemonSupervisor::Systemd, DaemonSupervisor::Background];
    InstallationFacts {
        program: lines.text("program").to_owned(),
        origin: match digest("program_digest") {
            Some(_) if lines.has("packaged") => ProgramOrigin::Package,
            Some(digest) => ProgramOrigin::File(digest),
            None => ProgramOrigin::Missing,
        },
        free_bytes: lines.kibibytes("free_program_kib"),
        has_unit: lines.has("unit"),
        has_socket_group: lines.has("socket_group"),
        has_membership_record: lines.has("membership_record"),
        daemon: digest("running_digest").map(|digest| RunningDaemonFacts {
            digest,
            release: ProgramRelease::parse(lines.text("running_release")),
            supervisor: supervisors.into_iter().find(|it| it.as_str() == lines.text("supervisor")),
        }),
    }
}
