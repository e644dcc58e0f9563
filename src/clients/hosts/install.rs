//! Prints and carries out the installation plans of hosts that become nodes.

use anyhow::{Context as _, bail};
use futures::{StreamExt as _, stream};
use swarm_client::address::ssh_options;
use swarm_client::combine_failures;
use swarm_console::command_context::OutputStreams;

use super::advertise::{self, AddressRequest, AdvertisedAddress, ManagerRoute};
use super::facts::EngineFacts;
use super::plan::{HostMembership, InstallPlan, InstallStep, NodeGoal};
use super::program::{NodePrograms, NodeSetupOptions};
use super::survey::SurveyedHost;
use super::upload::{ProgramUpload, upload_all};
use super::{MAX_CONCURRENT_HOSTS, READY_TIMEOUT, retry_until};

const PACKAGE_UNIT: &str = include_str!("../../../scripts/package/swarm.service");
/// The path of the program in [`PACKAGE_UNIT`].
const PACKAGE_PROGRAM_PATH: &str = "/usr/bin/swarm";

pub(crate) struct PlannedHost {
    pub(crate) host: SurveyedHost,
    pub(crate) membership: HostMembership,
    pub(crate) plan: InstallPlan,
    /// The address that the host will advertise; `None` if it is a node already, or has no usable address.
    pub(crate) address: Option<AdvertisedAddress>,
    pub(crate) goal: NodeGoal,
}

impl PlannedHost {
    /// Plans the installation of a host, which has no address yet.
    pub(crate) fn new(
        host: SurveyedHost,
        membership: HostMembership,
        programs: &NodePrograms,
        goal: NodeGoal,
    ) -> Self {
        let plan = InstallPlan::new(
            &host.facts,
            &membership,
            programs.get(&host.facts.architecture),
            goal,
        );
        Self { host, membership, plan, address: None, goal }
    }

    /// Chooses the address of a host that is no node yet. A failure becomes an obstacle.
    pub(crate) fn choose_address(
        &mut self,
        request: AddressRequest<'_>,
        route: Option<ManagerRoute>,
    ) {
        match advertise::choose(&self.host.facts.network, request, route) {
            Ok(address) => {
                self.host.facts.network.node_address = Some(address.local.unwrap_or(address.ip));
                self.address = Some(address);
            }
            Err(reason) => self.plan.obstacles.push(reason),
        }
    }

    /// Returns the path of the program that the host will run, once it is uploaded and before it is installed.
    pub(crate) fn staged_program(&self, programs: &NodePrograms) -> String {
        self.upload(programs)
            .map_or_else(|| self.host.facts.installation.program.clone(), ProgramUpload::path)
    }

    /// Returns the plan's obstacles, each with the host's name.
    pub(crate) fn obstacles(&self) -> impl Iterator<Item = String> {
        self.plan.obstacles.iter().map(|obstacle| format!("{}: {obstacle}", self.host.name()))
    }

    /// Prints the host's system, its steps followed by `last_step`, and its warnings.
    pub(crate) fn print(
        &self,
        out: &mut OutputStreams,
        options: &NodeSetupOptions,
        last_step: &str,
    ) -> anyhow::Result<()> {
        let (name, facts) = (self.host.name(), &self.host.facts);
        let system = if facts.distribution_name.is_empty() {
            &facts.system
        } else {
            &facts.distribution_name
        };
        let engine = match &facts.engine {
            EngineFacts::Running { version, .. } => format!(", Docker Engine {version}"),
            EngineFacts::Missing | EngineFacts::Stopped => String::new(),
        };
        out.line(format_args!("{name}: {system}, {}{engine}", facts.architecture))?;
        let firewall = self.host.missing_firewall_rules(self.goal);
        if let Some(change) = firewall.as_ref().filter(|_| options.open_ports) {
            out.line(format_args!("  - open {}:{change}", change.program()))?;
        }
        for step in &self.plan.steps {
            out.line(format_args!("  - {step}"))?;
        }
        out.line(format_args!("  - {last_step}"))?;
        for warning in &self.plan.warnings {
            out.note(format_args!("  WARNING: {name}: {warning}"))?;
        }
        if let Some(change) = firewall.filter(|_| !options.open_ports) {
            out.note(format_args!("  WARNING: {name}: {} may block other nodes: pass --open-ports, or run there:{change}", change.program()))?;
        }
        Ok(())
    }

    pub(crate) fn upload<'a>(&'a self, programs: &'a NodePrograms) -> Option<ProgramUpload<'a>> {
        let program = programs.get(&self.host.facts.architecture).ok()?;
        self.plan.installs_program().then_some(ProgramUpload { host: &self.host, program })
    }

    async fn install(&self, programs: &NodePrograms) -> anyhow::Result<()> {
        let program = self.host.facts.installation.program.as_str();
        let unit = PACKAGE_UNIT.replace('\r', "").replace(PACKAGE_PROGRAM_PATH, program);
        let upload = self.upload(programs).map(ProgramUpload::path).unwrap_or_default();
        for step in &self.plan.steps {
            let (call, supervisor): (Vec<&str>, _) = match step {
                InstallStep::Engine { manager, package } => {
                    (vec!["install_engine", *manager, *package], None)
                }
                InstallStep::Packages { manager, packages } => {
                    ([&["install_packages", *manager], &packages[..]].concat(), None)
                }
                InstallStep::Program(path) => {
                    (vec!["install_program", upload.as_str(), path.as_str()], None)
                }
                InstallStep::Unit => (vec!["install_unit", unit.as_str()], None),
                InstallStep::AllowUser(user) => (vec!["allow_user", user.as_str()], None),
                InstallStep::StartDaemon(supervisor) => {
                    (vec!["start_daemon", program], Some(*supervisor))
                }
                InstallStep::RestartDaemon(supervisor) => {
                    (vec!["restart_daemon", supervisor.as_str()], Some(*supervisor))
                }
            };
            let called =
                self.host.session.call(&call).await.with_context(|| format!("cannot {step}"));
            let Some(supervisor) = supervisor else {
                called?;
                if matches!(step, InstallStep::AllowUser(_)) {
                    ssh_options::stop_sharing(&self.host.session.target);
                }
                continue;
            };
            let started = match called {
                Ok(_) => {
                    retry_until(READY_TIMEOUT, async || {
                        self.host.client.system_info().await.map(drop)
                    })
                    .await
                }
                Err(error) => Err(error),
            };
            if let Err(error) = started {
                bail!("{error:#}; {}", self.host.daemon_log(supervisor).await);
            }
        }
        Ok(())
    }
}

pub(crate) async fn upload_programs(
    hosts: &[PlannedHost],
    programs: &NodePrograms,
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let uploads: Vec<_> = hosts.iter().filter_map(|host| host.upload(programs)).collect();
    upload_all(&uploads, out).await.map(drop)
}

/// Carries out the plans of all hosts in parallel, after their uploads. Fails with the errors of all hosts.
pub(crate) async fn install_all(
    hosts: &[PlannedHost],
    programs: &NodePrograms,
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let changed: Vec<_> = hosts.iter().filter(|it| !it.plan.steps.is_empty()).collect();
    if changed.is_empty() {
        return Ok(());
    }
    let names: Vec<_> = changed.iter().map(|it| it.host.name()).collect();
    out.line(format_args!("Installing on {}", names.join(", ")))?;
    let installs = stream::iter(changed).map(|it| async move {
        let installed = it.install(programs).await;
        installed.err().map(|error| format!("{}: {error:#}", it.host.name()))
    });
    let failures: Vec<_> = installs.buffered(MAX_CONCURRENT_HOSTS).collect().await;
    let mut failures: Vec<_> = failures.into_iter().flatten().collect();
    if !failures.is_empty() {
        failures.push(
            "Solve this and repeat the command, which continues where it stopped.".to_owned(),
        );
    }
    combine_failures(&failures)
}
