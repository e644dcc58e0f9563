//! The data directories of a node, whose disk space the daemon measures and the agent reports with its resource usage.

use swarm_domain::node::usage::DirectoryDiskSpace;
use swarm_runtime::DataDirectory;

use super::AgentHandle;

impl AgentHandle {
    /// The directories in which the engine keeps images, containers and volumes; none if the engine does not respond.
    pub async fn engine_directories(&self) -> Vec<DataDirectory> {
        self.deps.runtime.data_directories().await.unwrap_or_default()
    }

    /// Sets the disk space of the node's data directories, which the agent reports with its current resource usage.
    pub fn set_directory_disk_space(&self, directories: Vec<DirectoryDiskSpace>) {
        self.shared.directories.send_replace(directories);
    }
}
