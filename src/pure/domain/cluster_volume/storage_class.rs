//! Storage classes: named plugin settings that an admin defines, and that anyone who may create a volume can choose.

use serde::{Deserialize, Serialize};

use super::plugin_name;
use super::spec::{ClusterVolumeSpec, FileSystemOptions, VolumeSecret};
use crate::Labels;

/// The plugin and the plugin settings for new cluster volumes. A volume copies them when it is created.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StorageClass {
    /// The name by which volumes and manifests choose the class.
    pub name: String,
    /// The name of the CSI plugin.
    pub driver: String,
    /// The plugin's parameters.
    pub driver_opts: Labels,
    pub secrets: Vec<VolumeSecret>,
    pub mount_volume: FileSystemOptions,
}

impl StorageClass {
    /// Replaces the driver and the plugin settings of a volume with those of the class.
    pub fn apply_to(&self, volume: &mut ClusterVolumeSpec) {
        volume.driver.clone_from(&self.driver);
        volume.driver_opts.clone_from(&self.driver_opts);
        volume.options.secrets.clone_from(&self.secrets);
        volume.options.access_mode.mount_volume.clone_from(&self.mount_volume);
    }

    /// Checks the settings that do not depend on the cluster's state.
    pub fn validate(&self) -> Result<(), String> {
        plugin_name::check("Driver", &self.driver)?;
        let mut volume = ClusterVolumeSpec { name: self.name.clone(), ..Default::default() };
        self.apply_to(&mut volume);
        volume.validate()
    }
}
