//! Installs swarm on hosts that are still nodes of Docker Swarm, with the addresses that they have there.

use std::net::SocketAddr;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde::Deserialize;
use swarm_console::command_context::OutputStreams;

use super::record::{MigrationRecord, RecordedNode};
use crate::advertise::{self, AddressRequest};
use crate::facts::{EngineFacts, FactLines, HostFacts};
use crate::install::{self, PlannedHost};
use crate::plan::{HTTP_PORTS, HostMembership, NodeGoal};
use crate::port_check::{PortCheck, PortCheckHost, PortCheckStage, PortCheckStanding};
use crate::program::{NodePrograms, NodeSetupOptions};
use crate::survey::SurveyedHost;
use crate::{MAX_CONCURRENT_HOSTS, refuse_obstacles};

/// The maximum number of hosts, managers first, between all of which the ports are tested.
const MAX_TESTED_HOSTS: usize = 50;

/// The addresses in an engine's `docker-state.json`; those that the user has not chosen are empty.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct DockerNodeAddresses {
    #[serde(rename = "ListenAddr")]
    listen: String,
    #[serde(rename = "AdvertiseAddr")]
    advertise: String,
    #[serde(rename = "DataPathAddr")]
    data_path: String,
}

pub(super) struct Installation {
    hosts: Vec<PlannedHost>,
    programs: NodePrograms,
    ports: PortCheck,
}

impl Installation {
    /// Plans the installation, and writes the hosts' addresses into the record.
    pub(super) async fn plan(
        hosts: Vec<SurveyedHost>,
        record: &mut MigrationRecord,
        options: &NodeSetupOptions,
        out: &mut OutputStreams,
    ) -> anyhow::Result<Self> {
        let architectures: Vec<_> = hosts.iter().map(|it| it.facts.architecture.as_str()).collect();
        let programs = NodePrograms::find(&options.program, architectures, out).await;
        let ports = PortCheck {
            hosts: Vec::new(),
            data_path_port: record.data_path_port,
            is_encrypted: false,
        };
        let mut installation = Self { hosts: Vec::new(), programs, ports };
        for host in hosts {
            if let Some(node) =
                record.nodes.iter_mut().find(|it| it.hostname == host.facts.hostname)
            {
                installation.add(host, node).await?;
            }
        }
        Ok(installation)
    }

    async fn add(&mut self, mut host: SurveyedHost, node: &mut RecordedNode) -> anyhow::Result<()> {
        let mut observed = String::new();
        if let EngineFacts::Running { root, is_in_swarm_mode: true, .. } = &host.facts.engine {
            observed = host.session.call(&["observe_docker_swarm", root]).await?;
            node.engine_root.clone_from(root);
        }
        let lines = FactLines(&observed);
        let chosen: DockerNodeAddresses =
            serde_json::from_slice(lines.text("state").as_bytes()).unwrap_or_default();
        let or =
            |chosen: String, known: &str| if chosen.is_empty() { known.to_owned() } else { chosen };
        let (advertise, listen) =
            (or(chosen.advertise, &node.advertise_addr), or(chosen.listen, &node.listen_addr));
        let request = AddressRequest { advertise: &advertise, listen: &listen };
        let goal = NodeGoal {
            role: node.spec.role,
            listen_port: request.listen_port(),
            data_path_port: self.ports.data_path_port,
            is_behind_nat: false,
        };
        assume_departure(&mut host.facts, goal);
        let membership =
            HostMembership::of(&host.facts, host.membership.as_ref(), |_| node.is_left_out);
        let mut planned = PlannedHost::new(host, membership, &self.programs, goal);
        planned.choose_address(request, None);
        [node.advertise_addr, node.listen_addr] = request.complete(planned.address.as_ref());
        node.data_path_addr = or(chosen.data_path, &node.data_path_addr);
        let obstacles = [
            (
                node.engine_root.is_empty(),
                "the engine is not in Docker Swarm, or the program docker is missing: check `docker info`",
            ),
            (
                node.is_manager() && lines.has("run_on_disk"),
                "/run is on a disk, which secrets must not reach: mount a tmpfs there",
            ),
            (
                lines.has("state_mounted"),
                "the engine's directory swarm is a mount, and cannot be kept: move it into the engine's root",
            ),
        ];
        planned
            .plan
            .obstacles
            .extend(obstacles.into_iter().filter(|it| it.0).map(|it| it.1.to_owned()));
        if lines.has("no_restart") {
            planned.plan.warnings.push(
                "--undo must restart the engine, and needs systemd or the program service"
                    .to_owned(),
            );
        }
        self.ports.hosts.extend(planned.address.as_ref().map(|address| PortCheckHost {
            name: node.hostname.clone(),
            role: goal.role,
            control: SocketAddr::new(
                address.ip,
                advertise::port_of(&advertise).unwrap_or(goal.listen_port),
            ),
            data_path: node.data_path_addr.parse().unwrap_or(address.ip),
            standing: PortCheckStanding::Joining,
            is_behind_nat: false,
            remedy: planned.host.firewall_remedy(goal),
        }));
        self.hosts.push(planned);
        Ok(())
    }

    pub(super) fn obstacles(&self) -> impl Iterator<Item = String> {
        self.hosts.iter().flat_map(PlannedHost::obstacles)
    }

    pub(super) fn print(
        &self,
        options: &NodeSetupOptions,
        out: &mut OutputStreams,
    ) -> anyhow::Result<()> {
        self.hosts.iter().try_for_each(|planned| {
            let at =
                planned.address.as_ref().map(|it| format!(" at {}", it.ip)).unwrap_or_default();
            planned.print(
                out,
                options,
                &format!("leave Docker Swarm, and become a {}{at}", planned.goal.role.as_str()),
            )
        })
    }

    /// Also tests the port of WireGuard, which encrypted networks need.
    pub(super) const fn require_encryption(&mut self) {
        self.ports.is_encrypted = true;
    }

    /// Uploads the program, tests the ports and starts the daemons, none of which disturbs Docker Swarm. Returns the hosts.
    pub(super) async fn run(
        mut self,
        options: &NodeSetupOptions,
        out: &mut OutputStreams,
    ) -> anyhow::Result<Vec<SurveyedHost>> {
        install::upload_programs(&self.hosts, &self.programs, out).await?;
        for planned in self.hosts.iter_mut().filter(|_| options.open_ports) {
            planned.host.open_firewall(planned.goal, out).await?;
        }
        out.line("Testing the ports between the nodes")?;
        self.ports.hosts.truncate(MAX_TESTED_HOSTS);
        let runners =
            self.hosts.iter().map(|it| Some((&it.host.session, it.staged_program(&self.programs))));
        let runners: Vec<_> = runners.take(MAX_TESTED_HOSTS).collect();
        for is_encrypted in [false, true].into_iter().filter(|it| self.ports.is_encrypted || !it) {
            let check = PortCheck { is_encrypted, ..self.ports.clone() };
            refuse_obstacles(&check.run(PortCheckStage::BeforeJoin, &runners).await?.obstacles)?;
        }
        let shared = self.hosts.iter().map(|it| it.host.session.call(&["share_socket_group"]));
        stream::iter(shared).buffered(MAX_CONCURRENT_HOSTS).try_collect::<Vec<_>>().await?;
        install::install_all(&self.hosts, &self.programs, out).await?;
        Ok(self.hosts.into_iter().map(|it| it.host).collect())
    }
}

/// Changes a host's facts to what they will be once its engine has left Docker Swarm.
fn assume_departure(facts: &mut HostFacts, goal: NodeGoal) {
    if let EngineFacts::Running { is_in_swarm_mode: is_in @ true, lacks_live_restore, .. } =
        &mut facts.engine
    {
        // Docker Swarm does not start with live-restore, which must therefore stay off until the migration is finished.
        (*is_in, *lacks_live_restore) = (false, false);
        facts
            .network
            .tcp_ports
            .retain(|port| *port != goal.listen_port && !HTTP_PORTS.contains(port));
        facts.network.udp_ports.remove(&goal.data_path_port);
    }
}
