//! Decides from a host's facts what prevents it from becoming a node, and what must be installed on it.

use std::fmt;

use swarm_client::reply::SwarmInfo;
use swarm_domain::node::Role;
use swarm_domain::node::advice::{LEAVE_DOCKER_SWARM, MIGRATE_DOCKER_SWARM};

use super::facts::{
    DaemonSupervisor, EngineFacts, HostFacts, LoginPrivilege, ProgramOrigin, version_numbers,
};
use super::program::NodeProgram;
use swarm_values::units::human_size;

const OLDEST_KERNEL: [u32; 3] = [5, 2, 0];
const OLDEST_ENGINE: [u32; 3] = [20, 10, 0];
/// The largest accepted difference between a host's clock and this machine's, in seconds.
const MAX_CLOCK_OFFSET_SECONDS: u64 = 60;
/// The free space that a new node needs for its state and for packages.
const MIN_FREE_STATE_BYTES: u64 = 1_000_000_000;
pub(crate) const HTTP_PORTS: [u16; 2] = [80, 443];

/// What a host is to become.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeGoal {
    pub(crate) role: Role,
    pub(crate) listen_port: u16,
    /// The cluster's UDP port for overlay networks.
    pub(crate) data_path_port: u16,
    /// Whether the node accepts no inbound connections.
    pub(crate) is_behind_nat: bool,
}

/// A host's relation to the cluster that a command works on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum HostMembership {
    /// The host belongs to no cluster.
    Outside,
    /// The host is the node with this ID in the command's cluster.
    Member(String),
    /// The host cannot be used, for this reason.
    Unusable(String),
}

impl HostMembership {
    /// Classifies a host by its daemon's report. `is_own` tells whether an active node belongs to the command's cluster.
    pub(crate) fn of(
        facts: &HostFacts,
        report: Option<&SwarmInfo>,
        is_own: impl Fn(&SwarmInfo) -> bool,
    ) -> Self {
        let Some(report) = report else {
            if !facts.installation.has_membership_record {
                return Self::Outside;
            }
            let start = if facts.has_systemd {
                "systemctl start swarm"
            } else {
                "swarm daemon --background"
            };
            return Self::Unusable(format!(
                "the host is a node whose daemon is stopped: run `{start}` there"
            ));
        };
        Self::Unusable(match report.local_node_state.as_str() {
            "inactive" => return Self::Outside,
            "active" if is_own(report) => return Self::Member(report.node_id.clone()),
            "locked" => "the host is a locked manager: run `swarm unlock` there".to_owned(),
            "error" => format!("the host is a node that cannot start: {}", report.error),
            _ if report.control_available => "the host belongs to another swarm, or was removed from this one: run \
                `swarm leave --force` there, which deletes this manager's copy of the state".to_owned(),
            _ => "the host belongs to another swarm, or was removed from this one: run `swarm leave` there".to_owned(),
        })
    }
}

/// One change to a host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum InstallStep {
    /// Installs and starts the Docker Engine from the distribution's package.
    Engine {
        manager: &'static str,
        package: &'static str,
    },
    Packages {
        manager: &'static str,
        packages: Vec<&'static str>,
    },
    /// Moves the uploaded program to this path.
    Program(String),
    Unit,
    /// Adds this user to the group that may use the daemon's socket.
    AllowUser(String),
    StartDaemon(DaemonSupervisor),
    RestartDaemon(DaemonSupervisor),
}

impl fmt::Display for InstallStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Engine { manager, package } => {
                write!(
                    f,
                    "install Docker Engine ({manager} install {package}) with live-restore and log rotation"
                )
            }
            Self::Packages { packages, .. } => write!(f, "install {}", packages.join(" and ")),
            Self::Program(path) => write!(f, "install swarm as {path}"),
            Self::Unit => f.write_str("install the systemd unit"),
            Self::AllowUser(user) => {
                write!(
                    f,
                    "add {user} to the group of the daemon's socket, which is equivalent to root on all nodes"
                )
            }
            Self::StartDaemon(DaemonSupervisor::Systemd) => {
                f.write_str("start the daemon, now and at boot")
            }
            Self::StartDaemon(DaemonSupervisor::Background) => {
                f.write_str("start the daemon in the background")
            }
            Self::RestartDaemon(_) => f.write_str("restart the daemon; containers keep running"),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct InstallPlan {
    /// The problems that the user must solve first, each with the next step.
    pub(crate) obstacles: Vec<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) steps: Vec<InstallStep>,
}

impl InstallPlan {
    /// Plans the installation of a host. `program` is the program for its architecture, or the reason why there is none.
    pub(crate) fn new(
        facts: &HostFacts,
        membership: &HostMembership,
        program: Result<&NodeProgram, &str>,
        goal: NodeGoal,
    ) -> Self {
        let mut plan = Self::default();
        if facts.system != "Linux" {
            plan.obstacles.push(format!("the host runs {}, but nodes need Linux", facts.system));
            return plan;
        }
        let missing_root = facts.missing_root_reason();
        let is_root = missing_root.is_none();
        plan.obstacles.extend(missing_root);
        match membership {
            HostMembership::Outside => {
                plan.check_system(facts);
                plan.check_ports(facts, goal);
                // Only root can query the engine.
                if is_root {
                    plan.plan_engine(facts);
                }
                plan.plan_packages(facts);
                plan.plan_program(facts, program);
            }
            HostMembership::Member(_) => {}
            HostMembership::Unusable(reason) => plan.obstacles.push(reason.clone()),
        }
        plan.plan_daemon(facts, goal.role);
        plan
    }

    pub(crate) fn installs_program(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, InstallStep::Program(_)))
    }

    fn check_system(&mut self, facts: &HostFacts) {
        if version_numbers(&facts.kernel) < OLDEST_KERNEL {
            self.obstacles.push(format!(
                "the kernel {} is too old: install Linux 5.2 or newer",
                facts.kernel
            ));
        }
        if !facts.missing_modules.is_empty() {
            let package = if facts.distribution == "ubuntu" {
                format!(", from linux-modules-extra-{}", facts.kernel)
            } else {
                String::new()
            };
            self.obstacles.push(format!(
                "the kernel lacks the modules {}: install them{package}",
                facts.missing_modules.join(", ")
            ));
        }
        let seconds = facts.clock_offset.unsigned_abs();
        if seconds > MAX_CLOCK_OFFSET_SECONDS {
            let direction = if facts.clock_offset > 0 { "ahead of" } else { "behind" };
            self.obstacles.push(format!(
                "the clock is {seconds} s {direction} this machine's: synchronise both, for example with `timedatectl set-ntp true`"
            ));
        }
        if let Some(free) = facts.free_state_bytes.filter(|free| *free < MIN_FREE_STATE_BYTES) {
            let (free, needed) = (human_size(free), human_size(MIN_FREE_STATE_BYTES));
            self.obstacles.push(format!(
                "the disk of the state directory has {free} free: a node needs {needed}"
            ));
        }
    }

    fn check_ports(&mut self, facts: &HostFacts, goal: NodeGoal) {
        let network = &facts.network;
        let tcp = [Some(goal.listen_port), network.dns_port]
            .map(|port| ("TCP", port, &network.tcp_ports));
        let udp = [Some(goal.data_path_port), network.dns_port]
            .map(|port| ("UDP", port, &network.udp_ports));
        // An engine in swarm mode uses these ports, and is reported once, as the cause.
        let is_engine = matches!(facts.engine, EngineFacts::Running { is_in_swarm_mode: true, .. });
        for (protocol, port, used) in tcp.into_iter().chain(udp).filter(|_| !is_engine) {
            if let Some(port) = port.filter(|port| used.contains(port)) {
                self.obstacles.push(format!(
                    "another program uses {protocol} port {port}: find it with `ss -tulpn`, and stop it"
                ));
            }
        }
        for port in HTTP_PORTS.into_iter().filter(|port| network.tcp_ports.contains(port)) {
            self.warnings.push(format!(
                "another program uses TCP port {port}, so the reverse proxy cannot serve routes on that port here"
            ));
        }
    }

    fn plan_engine(&mut self, facts: &HostFacts) {
        match &facts.engine {
            EngineFacts::Missing => match engine_package(facts).filter(|_| facts.has_systemd) {
                Some((manager, package)) => self.steps.push(InstallStep::Engine { manager, package }),
                None => self.obstacles.push(
                    "Docker Engine is missing, and cannot be installed automatically on this system: install and start it".to_owned(),
                ),
            },
            EngineFacts::Stopped => self.obstacles.push(
                "Docker Engine is installed, but does not respond: start it, for example with `systemctl enable --now docker`".to_owned(),
            ),
            EngineFacts::Running { version, is_in_swarm_mode, uses_selinux, lacks_live_restore, root } => {
                if root.starts_with("/var/snap/") {
                    self.obstacles.push(format!(
                        "Docker Engine is a snap, which cannot mount most paths of the host: stop it, copy {root} to /var/lib/docker, \
                         and replace it by a package. Without that copy, `snap remove docker` deletes all volumes and Docker Swarm's state"
                    ));
                }
                if version_numbers(version) < OLDEST_ENGINE {
                    self.obstacles.push(format!("Docker Engine {version} is too old: upgrade it to 20.10 or newer"));
                }
                if *is_in_swarm_mode {
                    self.obstacles.push(
                        format!("Docker Engine is in its own swarm mode: {MIGRATE_DOCKER_SWARM}, or end its tasks there with {LEAVE_DOCKER_SWARM}"),
                    );
                }
                if *uses_selinux {
                    self.obstacles.push(
                        "Docker Engine runs with selinux-enabled: remove that option and restart the engine".to_owned(),
                    );
                }
                if *lacks_live_restore {
                    self.warnings.push(
                        "a restart of Docker Engine stops all containers: set \"live-restore\": true in /etc/docker/daemon.json".to_owned(),
                    );
                }
            }
        }
    }

    fn plan_packages(&mut self, facts: &HostFacts) {
        let missing = [("nft", "nftables"), ("git", "git")]
            .into_iter()
            .filter(|it| !facts.tools.contains(it.0));
        let packages: Vec<_> = missing.map(|it| it.1).collect();
        match package_manager(facts) {
            _ if packages.is_empty() => {}
            Some(manager) => self.steps.push(InstallStep::Packages { manager, packages }),
            None if facts.tools.contains("nft") => {
                self.warnings.push(
                    "git is missing, which managers need for `swarm stack follow`".to_owned(),
                );
            }
            None => self
                .obstacles
                .push("the program nft is missing: install the package nftables".to_owned()),
        }
    }

    fn plan_program(&mut self, facts: &HostFacts, program: Result<&NodeProgram, &str>) {
        let installation = &facts.installation;
        match (installation.origin, program) {
            (ProgramOrigin::Package, _) => {
                self.warnings
                    .push("the program of the installed package swarm-node is used".to_owned());
            }
            (_, Err(reason)) => self.obstacles.push(reason.to_owned()),
            (origin, Ok(program)) if origin == ProgramOrigin::File(program.digest) => {}
            (_, Ok(program)) => {
                self.obstacles.extend(missing_space_reason(facts, program));
                self.steps.push(InstallStep::Program(installation.program.clone()));
            }
        }
    }

    fn plan_daemon(&mut self, facts: &HostFacts, role: Role) {
        let (login, installation) = (&facts.login, &facts.installation);
        let allows_user = role == Role::Manager
            && login.privilege == LoginPrivilege::Sudo
            && !login.is_in_socket_group;
        if allows_user {
            self.steps.push(InstallStep::AllowUser(login.user.clone()));
        }
        // The daemon gives its socket to the group only at startup.
        let needs_restart =
            self.installs_program() || (allows_user && !installation.has_socket_group);
        match installation.daemon.as_ref().map(|daemon| daemon.supervisor) {
            Some(_) if !needs_restart => {}
            Some(Some(supervisor)) => self.steps.push(InstallStep::RestartDaemon(supervisor)),
            Some(None) => self.obstacles.push(UNKNOWN_SUPERVISOR.to_owned()),
            None if facts.has_systemd => {
                self.steps.extend((!installation.has_unit).then_some(InstallStep::Unit));
                self.steps.push(InstallStep::StartDaemon(DaemonSupervisor::Systemd));
            }
            None => {
                self.steps.push(InstallStep::StartDaemon(DaemonSupervisor::Background));
                self.warnings.push(
                    "the host has no systemd, so the daemon will not start at boot: have its init system run `swarm daemon --background`".to_owned(),
                );
            }
        }
    }
}

/// The obstacle of a daemon that must be restarted, but whose supervisor is unknown.
pub(crate) const UNKNOWN_SUPERVISOR: &str = "the daemon was started neither by systemd nor with --background, so it cannot be restarted: replace its program and restart it by hand";

/// Returns why a program does not fit on a host's disk, or `None` if it does.
pub(crate) fn missing_space_reason(facts: &HostFacts, program: &NodeProgram) -> Option<String> {
    let free = facts.installation.free_bytes.filter(|free| *free < program.size)?;
    let (path, free, size) =
        (&facts.installation.program, human_size(free), human_size(program.size));
    Some(format!("the disk of {path} has {free} free: the program needs {size}"))
}

fn package_manager(facts: &HostFacts) -> Option<&'static str> {
    ["apt-get", "dnf"].into_iter().find(|manager| facts.tools.contains(*manager))
}

/// Returns the package manager and the package of the distribution's own Docker Engine, if it has one.
fn engine_package(facts: &HostFacts) -> Option<(&'static str, &'static str)> {
    let manager = package_manager(facts)?;
    let package = match (manager, facts.distribution.as_str()) {
        ("apt-get", _) => "docker.io",
        (_, "fedora") => "moby-engine",
        (_, "amzn") => "docker",
        _ => return None,
    };
    Some((manager, package))
}
