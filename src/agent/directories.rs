//! The data directories of a node, whose disk space the daemon measures and the agent reports with its resource usage.

use std::path::PathBuf;

use swarm_domain::node::usage::DirectoryDiskSpace;

use super::AgentHandle;

impl AgentHandle {
    /// The directory in which the engine keeps containers and volumes; `None` if the engine does not respond.
    pub async fn engine_data_root(&self) -> Option<PathBuf> {
        self.deps.runtime.data_root().await.ok().flatten()
    }

    /// Sets the disk space of the node's data directories, which the agent reports with its current resource usage.
    pub fn set_directory_disk_space(&self, directories: Vec<DirectoryDiskSpace>) {
        self.shared.directories.send_replace(directories);
    }
}
