//! The volumes of the container engine.

use std::fmt::Debug;

use swarm_domain::Labels;

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct EngineVolume {
    pub name: String,
    pub driver: String,
    pub options: Labels,
    /// Whether the driver provides the same data on every node.
    pub is_global: bool,
    /// The volume's directory on the host.
    pub mountpoint: std::path::PathBuf,
}

impl EngineVolume {
    /// Whether the volume mounts a device, a share or a directory of the host.
    pub fn has_device(&self) -> bool {
        self.options.get("device").is_some_and(|device| !device.is_empty())
    }
}
