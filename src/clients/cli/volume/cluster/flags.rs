//! The flags of `swarm volume create` that make it create a cluster volume.

use clap::Args;
use swarm_domain::cluster_volume::SnapshotReference;
use swarm_domain::cluster_volume::csi::ProvisionedVolume;
use swarm_domain::cluster_volume::spec::{
    CapacityRange, ClusterVolumeOptions, FileSystemOptions, Topology, TopologyRequirement,
    VolumeAccessMode, VolumeAvailability, VolumeScope, VolumeSecret, VolumeSharing,
};
use swarm_values::env::pairs;
use swarm_values::number;

/// The settings of a new cluster volume.
#[derive(Args, Clone, Debug, Default, PartialEq, Eq)]
#[command(next_help_heading = "Cluster volumes")]
pub(crate) struct ClusterVolumeFlags {
    /// Storage class, which sets the driver and its options
    #[arg(long, value_name = "CLASS")]
    pub(super) class: Option<String>,
    /// Nodes that may use the volume at a time: single or multi [default: single]
    #[arg(long, value_name = "SCOPE")]
    scope: Option<VolumeScope>,
    /// Tasks that may share the volume: none, readonly, onewriter or all [default: none]
    #[arg(long, value_name = "SHARING")]
    sharing: Option<VolumeSharing>,
    /// Whether tasks may use the volume: active, pause or drain [default: active]
    #[arg(long, value_name = "AVAILABILITY")]
    availability: Option<VolumeAvailability>,
    /// Access type; only mount is supported
    #[arg(long = "type", value_name = "TYPE", value_parser = ["mount", "block"], hide_possible_values = true)]
    access_type: Option<String>,
    /// Group of interchangeable volumes, which services mount as group:NAME
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// Minimum size of the volume, such as 10G
    #[arg(long, value_name = "SIZE", value_parser = number::bytes)]
    required_bytes: Option<i64>,
    /// Maximum size of the volume
    #[arg(long, value_name = "SIZE", value_parser = number::bytes)]
    limit_bytes: Option<i64>,
    /// Secret that the plugin gets under the given key
    #[arg(long = "secret", value_name = "KEY=SECRET")]
    secrets: Vec<String>,
    /// Topology from which the volume must be accessible; repeat for alternatives
    #[arg(long, value_name = "KEY=VALUE,...")]
    topology_required: Vec<String>,
    /// Topology in which the plugin should create the volume
    #[arg(long, value_name = "KEY=VALUE,...")]
    topology_preferred: Vec<String>,
    /// Create the volume with the data of a snapshot
    #[arg(long, value_name = "VOLUME@SNAPSHOT")]
    pub(super) from_snapshot: Option<SnapshotReference>,
    /// Adopt the plugin's existing volume with this ID instead of creating one
    #[arg(long, value_name = "ID", conflicts_with_all = ["from_snapshot", "topology_preferred"])]
    adopt: Option<String>,
    /// Value that the plugin needs to attach and mount the adopted volume
    #[arg(long, value_name = "KEY=VALUE", requires = "adopt")]
    volume_context: Vec<String>,
    /// Adopt the volume without checking its ID and topology
    #[arg(long, requires = "adopt")]
    pub(super) skip_validation: bool,
}

/// Reads the values of `--secret KEY=SECRET`.
pub(super) fn secrets(flags: &[String]) -> Vec<VolumeSecret> {
    pairs(flags).into_iter().map(|(key, secret)| VolumeSecret { key, secret }).collect()
}

impl ClusterVolumeFlags {
    /// Whether any flag is given.
    pub(crate) fn is_set(&self) -> bool {
        *self != Self::default()
    }

    /// Returns the description of the existing volume that is to be adopted.
    pub(super) fn adopted_volume(&self) -> Option<ProvisionedVolume> {
        Some(ProvisionedVolume {
            volume_id: self.adopt.clone()?,
            capacity_bytes: self.required_bytes.unwrap_or_default(),
            volume_context: pairs(&self.volume_context),
            accessible_topology: self.options().accessibility_requirements.requisite,
        })
    }

    pub(super) fn options(&self) -> ClusterVolumeOptions {
        let topology = |text: &String| {
            let segments: Vec<String> = text.split(',').map(str::to_owned).collect();
            Topology { segments: pairs(&segments) }
        };
        ClusterVolumeOptions {
            group: self.group.clone().unwrap_or_default(),
            access_mode: VolumeAccessMode {
                scope: self.scope.unwrap_or_default(),
                sharing: self.sharing.unwrap_or_default(),
                mount_volume: FileSystemOptions::default(),
                block_volume: (self.access_type.as_deref() == Some("block")).then(Default::default),
            },
            accessibility_requirements: TopologyRequirement {
                requisite: self.topology_required.iter().map(topology).collect(),
                preferred: self.topology_preferred.iter().map(topology).collect(),
            },
            capacity_range: CapacityRange {
                required_bytes: self.required_bytes.unwrap_or_default(),
                limit_bytes: self.limit_bytes.unwrap_or_default(),
            },
            secrets: secrets(&self.secrets),
            availability: self.availability.unwrap_or_default(),
        }
    }
}
