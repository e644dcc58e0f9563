//! The record of a migration, which all managers keep on disk until it is finished or undone. It has no secrets and no specs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context as _;
use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};
use swarm_domain::cluster_volume::spec::VolumeAvailability;
use swarm_domain::node::{NodeSpec, Role};
use swarm_domain::{ClusterId, ServiceSpec};

use super::expectations::Expectations;
use super::replicas::PlacedReplica;
use super::standalone::StandaloneContainer;
use crate::survey::SurveyedHost;

/// The part of a migration that may have begun.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum MigrationPhase {
    /// Docker Swarm runs, and its nodes take no new tasks.
    #[default]
    Pausing,
    /// The hosts leave Docker Swarm and form the new cluster.
    Switching,
    /// The new cluster has all objects.
    Migrated,
    /// The hosts leave the new cluster and return to Docker Swarm.
    Undoing,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct MigrationRecord {
    pub(super) phase: MigrationPhase,
    /// The ID of both clusters; `None` if version 0.7 has begun the migration, which gives everything new IDs.
    #[serde(default)]
    pub(super) cluster_id: Option<ClusterId>,
    /// The nodes, beginning with the manager that creates the new cluster.
    pub(super) nodes: Vec<RecordedNode>,
    pub(super) services: Vec<RecordedService>,
    pub(super) data_path_port: u16,
    /// The SHA-256 digest of Docker Swarm's unlock key, if it has autolock.
    pub(super) unlock_key_digest: Option<String>,
    /// The digest of each object of the new cluster right after the migration, by kind and name.
    pub(super) baseline: BTreeMap<String, String>,
    /// The subnets of Docker Swarm's overlay networks, by name.
    #[serde(default)]
    pub(super) subnets: BTreeMap<String, Vec<Ipv4Net>>,
    /// The standalone containers in overlay networks, as they were before the current phase.
    #[serde(default)]
    pub(super) containers: Vec<StandaloneContainer>,
    /// The longest time that a task of the new cluster may take to stop, when the return to Docker Swarm has begun.
    #[serde(default)]
    pub(super) stop_time: Duration,
    #[serde(default)]
    pub(super) expected: Expectations,
    /// Whether the new cluster has yet to answer as expected.
    #[serde(default)]
    pub(super) needs_check: bool,
    /// The availability of Docker Swarm's cluster volumes, by their IDs there.
    #[serde(default)]
    pub(super) cluster_volumes: BTreeMap<String, VolumeAvailability>,
    /// Whether the new cluster has yet to detach its cluster volumes for the return to Docker Swarm.
    #[serde(default)]
    pub(super) needs_volume_drain: bool,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RecordedNode {
    pub(super) id: String,
    pub(super) hostname: String,
    pub(super) ssh: String,
    /// The role, the labels, and the availability before the migration paused the node.
    pub(super) spec: NodeSpec,
    /// Whether the node was down, and so still belongs to Docker Swarm.
    pub(super) is_left_out: bool,
    pub(super) advertise_addr: String,
    pub(super) listen_addr: String,
    pub(super) data_path_addr: String,
    pub(super) engine_root: String,
}

/// A service of Docker Swarm, with what its restart there needs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RecordedService {
    pub(super) id: String,
    pub(super) name: String,
    /// The desired number of replicas; `None` for global services and jobs.
    pub(super) scale: Option<u64>,
    /// The number of tasks that were running.
    pub(super) running: u64,
    pub(super) constraints: Vec<String>,
    pub(super) replicas: Vec<PlacedReplica>,
    /// Whether a template gives each slot an identity or volumes of its own.
    pub(super) depends_on_slot: bool,
    /// The volumes to which the replicas write, as the node's ID and the volume's name.
    pub(super) volumes: BTreeSet<(String, String)>,
    /// The time that a task gets to stop.
    #[serde(default = "default_grace_period")]
    pub(super) grace_period: Duration,
    /// The virtual IPs, by the name of their network.
    #[serde(default)]
    pub(super) virtual_ips: BTreeMap<String, Ipv4Addr>,
    /// Whether a task that completes is not replaced at once.
    #[serde(default)]
    pub(super) may_end: bool,
    /// Whether the service had nothing to run when the return to Docker Swarm began, which then does not start it.
    #[serde(default)]
    pub(super) is_idle: bool,
}

pub(super) fn default_grace_period() -> Duration {
    ServiceSpec::default().stop_grace().duration()
}

impl MigrationRecord {
    pub(super) const fn keeps_ids(&self) -> bool {
        self.cluster_id.is_some()
    }

    pub(super) async fn read(host: &SurveyedHost) -> anyhow::Result<Option<Self>> {
        let text = host.session.call(&["read_migration"]).await?;
        let record = Some(text)
            .filter(|it| !it.is_empty())
            .map(|it| serde_json::from_slice::<Self>(it.as_bytes()));
        let record =
            record.transpose().ok().filter(|it| it.as_ref().is_none_or(|it| !it.nodes.is_empty()));
        record.with_context(|| {
            format!(
                "{}: /var/lib/swarm-migration/record.json is damaged: name another manager",
                host.name()
            )
        })
    }
}

impl RecordedNode {
    /// Gives a node of the new cluster the recorded name, role and labels.
    pub(super) fn restore(&self, spec: &mut NodeSpec) {
        spec.name.clone_from(&self.spec.name);
        spec.role = self.spec.role;
        spec.labels.extend(self.spec.labels.clone());
    }

    pub(super) fn is_manager(&self) -> bool {
        self.spec.role == Role::Manager
    }
}
