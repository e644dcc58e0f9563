//! Tests the ports between new hosts and the other nodes, in both directions, with `swarm port-check` on each host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use anyhow::Context as _;
use futures::future::join_all;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::Role;
use swarm_domain::node::connectivity::{OverlayTransport, abbreviated_list};
use swarm_domain::node::port_check::{PortCheckRequest, PortProbe, PortProtocol};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _};
use tokio::process::Child;

use super::session::{HostSession, HostStream};
use swarm_console::os;

/// How long a host may take for one step of the check.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// A host between which and the other hosts ports are tested.
#[derive(Clone, Debug)]
pub(crate) struct PortCheckHost {
    pub(crate) name: String,
    pub(crate) role: Role,
    /// The address at which the host accepts connections from other nodes.
    pub(crate) control: SocketAddr,
    /// The address at which the host receives the packets of overlay networks.
    pub(crate) data_path: IpAddr,
    pub(crate) standing: PortCheckStanding,
    pub(crate) is_behind_nat: bool,
    /// The end of the last message about a closed port of the host, with what else may open it.
    pub(crate) remedy: String,
}

/// A host's relation to the cluster and to the command that tests ports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PortCheckStanding {
    /// The command adds the host to the cluster.
    Joining,
    /// The command names the host, which was a node already.
    NamedNode,
    /// The host is a node that the command does not name.
    OtherNode,
}

/// The time of a port check. Nodes drop VXLAN packets from hosts that are no nodes, so these paths are tested after the join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PortCheckStage {
    BeforeJoin,
    AfterJoin,
}

impl PortCheckStage {
    /// Returns the seconds to wait before each further test of the paths that seem closed. A datagram may be lost, and a busy
    /// node takes a while to admit a new one.
    const fn retry_delays(self) -> &'static [u64] {
        match self {
            Self::BeforeJoin => &[0],
            Self::AfterJoin => &[0, 2, 6, 12],
        }
    }
}

/// The hosts of a port check, and the cluster's settings that decide which ports are needed.
#[derive(Clone, Debug)]
pub(crate) struct PortCheck {
    pub(crate) hosts: Vec<PortCheckHost>,
    pub(crate) data_path_port: u16,
    pub(crate) is_encrypted: bool,
}

/// One direction of one port between two hosts, which are given by their index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CheckedPath {
    pub(crate) from: usize,
    pub(crate) to: usize,
    /// The overlay protocol that uses the UDP port; `None` for the TCP port of the control plane.
    pub(crate) transport: Option<OverlayTransport>,
}

/// The closed ports that a check has found, as messages.
#[derive(Debug, Default)]
pub(crate) struct PortCheckFindings {
    /// The closed ports without which the cluster does not work.
    pub(crate) obstacles: Vec<String>,
    /// The closed ports that only optional features need, and the hosts that could not be tested.
    pub(crate) warnings: Vec<String>,
}

impl PortCheck {
    /// Returns the paths that a stage tests. `can_probe` tells whether a host runs `swarm port-check`.
    pub(crate) fn paths(
        &self,
        stage: PortCheckStage,
        can_probe: impl Fn(usize) -> bool,
    ) -> Vec<CheckedPath> {
        let mut paths = Vec::new();
        let pairs =
            (0..self.hosts.len()).flat_map(|from| (0..self.hosts.len()).map(move |to| (from, to)));
        for (from, to) in pairs.filter(|(from, to)| from != to && can_probe(*from)) {
            let (source, target) = (&self.hosts[from], &self.hosts[to]);
            if target.is_behind_nat
                || [source.standing, target.standing] == [PortCheckStanding::OtherNode; 2]
            {
                continue;
            }
            let is_node = target.standing != PortCheckStanding::Joining;
            for transport in
                [None, Some(OverlayTransport::Vxlan), Some(OverlayTransport::WireGuard)]
            {
                let is_vxlan = transport == Some(OverlayTransport::Vxlan);
                let has_receiver = can_probe(to)
                    || (transport.is_none() && is_node && target.role == Role::Manager);
                let needs_join =
                    is_vxlan && is_node && source.standing == PortCheckStanding::Joining;
                if has_receiver
                    && !(is_vxlan && source.is_behind_nat)
                    && needs_join == (stage == PortCheckStage::AfterJoin)
                {
                    paths.push(CheckedPath { from, to, transport });
                }
            }
        }
        paths
    }

    fn probe(&self, id: usize, path: CheckedPath) -> PortProbe {
        let target = &self.hosts[path.to];
        let (protocol, destination) = match path.transport {
            None => (PortProtocol::Tcp, target.control),
            Some(it) => (
                PortProtocol::Udp,
                SocketAddr::new(target.data_path, it.udp_port(self.data_path_port)),
            ),
        };
        PortProbe { id, protocol, destination }
    }

    /// Describes closed paths, with one message for each port of each host.
    pub(crate) fn describe(&self, closed: &[CheckedPath]) -> PortCheckFindings {
        let mut sources = BTreeMap::<_, Vec<String>>::new();
        for path in closed {
            let is_encrypted = self.is_encrypted || self.hosts[path.from].is_behind_nat;
            let is_required = match path.transport {
                None => self.hosts[path.to].role == Role::Manager,
                Some(transport) => is_encrypted == (transport == OverlayTransport::WireGuard),
            };
            sources
                .entry((path.to, path.transport, is_required))
                .or_default()
                .push(self.hosts[path.from].name.clone());
        }
        let mut findings = PortCheckFindings::default();
        let last_required = sources.keys().filter(|it| it.2).map(|it| (it.0, it.1)).collect_map();
        for ((to, transport, is_required), names) in sources {
            let is_last = is_required && last_required.get(&to) == Some(&transport);
            let address = self.probe(0, CheckedPath { from: to, to, transport }).destination;
            let (protocol, purpose) = match transport {
                None if is_required => ("TCP", "nodes need it to reach this manager"),
                None => ("TCP", "direct transfers and a later promotion need it"),
                Some(OverlayTransport::Vxlan) => {
                    ("UDP", "unencrypted traffic between tasks needs it")
                }
                Some(OverlayTransport::WireGuard) => {
                    ("UDP", "encrypted traffic between tasks needs it")
                }
            };
            let list = if is_required { &mut findings.obstacles } else { &mut findings.warnings };
            list.push(format!(
                "{}: {protocol} port {} at {} is closed to {}: open it in the firewall; {purpose}{}",
                self.hosts[to].name,
                address.port(),
                address.ip(),
                abbreviated_list(&names),
                if is_last { self.hosts[to].remedy.as_str() } else { "" }
            ));
        }
        findings
    }

    /// Runs a stage. `runners` has the session and the program's path of each host to which this command is logged in.
    pub(crate) async fn run(
        &self,
        stage: PortCheckStage,
        runners: &[Option<(&HostSession, String)>],
    ) -> anyhow::Result<PortCheckFindings> {
        let paths = self.paths(stage, |host| runners[host].is_some());
        let (mut closed, mut failed) = self.run_round(&paths, runners).await?;
        for seconds in stage.retry_delays() {
            if closed.is_empty() {
                break;
            }
            os::sleep(Duration::from_secs(*seconds)).await;
            (closed, _) = self.run_round(&closed, runners).await?;
        }
        let mut findings = self.describe(&closed);
        if stage == PortCheckStage::BeforeJoin {
            failed.extend((0..runners.len()).filter(|host| runners[*host].is_none()));
            let names: Vec<_> =
                failed.into_iter().map(|host| self.hosts[host].name.clone()).collect();
            findings.warnings.extend((!names.is_empty()).then(|| {
                format!("not all ports of {} were tested, which needs SSH access and this release there", abbreviated_list(&names))
            }));
        }
        Ok(findings)
    }

    /// Tests paths once. Returns those that are closed, and the hosts on which the check could not run.
    async fn run_round(
        &self,
        paths: &[CheckedPath],
        runners: &[Option<(&HostSession, String)>],
    ) -> anyhow::Result<(Vec<CheckedPath>, BTreeSet<usize>)> {
        let token = os::random_hex::<8>()?;
        let request = |host: usize| {
            let probes = |end: fn(&CheckedPath) -> usize| -> Vec<_> {
                paths
                    .iter()
                    .enumerate()
                    .filter(|(_, it)| end(it) == host)
                    .map(|(id, it)| self.probe(id, *it))
                    .collect()
            };
            PortCheckRequest {
                token: token.clone(),
                outgoing: probes(|it| it.from),
                incoming: probes(|it| it.to),
            }
        };
        let involved: BTreeSet<_> = paths.iter().flat_map(|it| [it.from, it.to]).collect();
        let involved: Vec<_> =
            involved.into_iter().filter_map(|host| Some((host, runners[host].as_ref()?))).collect();
        let starts = involved.iter().map(|(host, (session, program))| {
            PortCheckProcess::start(session, program, request(*host))
        });
        let listening = join_all(starts).await;
        let sent =
            join_all(listening.into_iter().map(|it| async move { it?.send_probes().await })).await;
        let reports = join_all(sent.into_iter().map(|it| async move { it?.report().await })).await;
        let (mut passed, mut failed) = (BTreeSet::new(), BTreeSet::new());
        for ((host, _), report) in involved.iter().zip(reports) {
            match report {
                Ok(ids) => passed.extend(ids),
                Err(_) => drop(failed.insert(*host)),
            }
        }
        let testable =
            |stage| self.paths(stage, |host| runners[host].is_some() && !failed.contains(&host));
        let testable =
            [testable(PortCheckStage::BeforeJoin), testable(PortCheckStage::AfterJoin)].concat();
        let closed = paths
            .iter()
            .enumerate()
            .filter(|(id, path)| !passed.contains(id) && testable.contains(path));
        Ok((closed.map(|(_, path)| *path).collect(), failed))
    }
}

/// A running `swarm port-check` on a host. The module `domain::node::port_check` describes its protocol.
struct PortCheckProcess {
    /// The `ssh` process, which is killed when this value is dropped.
    _ssh: Child,
    stream: HostStream,
}

impl PortCheckProcess {
    /// Starts the process, and waits until it listens.
    async fn start(
        session: &HostSession,
        program: &str,
        request: PortCheckRequest,
    ) -> anyhow::Result<Self> {
        let (ssh, stream) = session.connect(&["check_ports", program]).await?;
        let mut process = Self { _ssh: ssh, stream };
        process.exchange(&serde_json::to_string(&request)?).await?;
        Ok(process)
    }

    async fn send_probes(mut self) -> anyhow::Result<Self> {
        self.exchange("").await?;
        Ok(self)
    }

    async fn report(mut self) -> anyhow::Result<BTreeSet<usize>> {
        Ok(serde_json::from_str(&self.exchange("").await?)?)
    }

    async fn exchange(&mut self, line: &str) -> anyhow::Result<String> {
        self.stream.write_all(format!("{line}\n").as_bytes()).await?;
        self.stream.flush().await?;
        let mut response = String::new();
        let read = os::timeout(STEP_TIMEOUT, self.stream.read_line(&mut response)).await;
        anyhow::ensure!(
            read.context("the port check timed out")?? > 0,
            "the port check ended early"
        );
        Ok(response)
    }
}
