//! Which releases can be nodes of a cluster with wide IDs (`domain::id`).

use swarm_domain::Format;

use super::State;

impl State {
    /// Checks that a node whose release supports `format` can read the IDs of all objects.
    ///
    /// # Errors
    /// A message for the node's admin.
    pub fn check_ids_readable(&self, format: Format) -> Result<(), String> {
        if format.has(Format::IMPORTED_IDS) || !self.has_wide_ids() {
            return Ok(());
        }
        Err(format!(
            "this swarm has kept the IDs of Docker Swarm, which this node cannot read: install version {} or later on it",
            Format::IMPORTED_IDS.version()
        ))
    }

    fn has_wide_ids(&self) -> bool {
        self.cluster.iter().any(|it| it.id.is_wide())
            || self.nodes.iter().any(|(id, _)| id.is_wide())
            || self.services.iter().any(|(id, _)| id.is_wide())
            || self.networks.iter().any(|(id, _)| id.is_wide())
            || self.secrets.iter().any(|(id, _)| id.is_wide())
            || self.configs.iter().any(|(id, _)| id.is_wide())
            || self.cluster_volumes.iter().any(|(id, _)| id.is_wide())
    }
}
