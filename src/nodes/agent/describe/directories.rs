//! The data directories of a node, whose disk space the daemon measures and the agent reports with its resource usage.

use std::collections::BTreeMap;
use std::path::Path;

use swarm_domain::node::usage::DirectoryDiskSpace;
use swarm_domain::volume::fault::DiskFault;
use swarm_runtime::DataDirectory;

use crate::AgentHandle;
use crate::channels::publish_if_changed;

/// The size from which a log without rotation is reported.
const LARGE_LOG_BYTES: u64 = 100 << 20;

impl AgentHandle {
    /// The directories in which the engine keeps images, containers and volumes; none if the engine does not respond.
    pub async fn engine_directories(&self) -> Vec<DataDirectory> {
        self.deps.runtime.data_directories().await.unwrap_or_default()
    }

    /// Sets the disk space of the node's data directories, which the agent reports with its current resource usage.
    pub fn set_directory_disk_space(&self, directories: Vec<DirectoryDiskSpace>) {
        self.channels.reports.directories.send_replace(directories);
    }

    /// Sets the message about the resource that this host is short of; empty if it lacks none.
    pub fn set_shortage(&self, reason: String) {
        publish_if_changed(&self.channels.reports.shortage, reason);
    }

    /// Sets why this manager's Raft log takes no entries.
    pub fn set_raft_log_fault(&self, fault: Option<DiskFault>) {
        let report = &self.channels.fencing.volume_faults;
        report.send_if_modified(|it| std::mem::replace(&mut it.raft_log, fault) != fault);
    }

    /// Returns the bytes in the large logs of running tasks that are not rotated, by the name of the service.
    pub async fn large_logs(&self, engine_root: &Path) -> BTreeMap<String, u64> {
        let mut auxiliaries = self.channels.tasks.auxiliary_containers();
        let mut files = Vec::new();
        for (task, main) in self.channels.tasks.containers() {
            for id in auxiliaries.remove(&task).into_iter().flatten().chain([main.id]) {
                files.push((engine_root.join(format!("containers/{id}/{id}-json.log")), task, id));
            }
        }
        let sizes = self.scope.blocking(move || {
            let sizes = files
                .into_iter()
                .filter_map(|(file, task, id)| Some((file.metadata().ok()?.len(), task, id)));
            sizes.filter(|(bytes, ..)| *bytes >= LARGE_LOG_BYTES).collect::<Vec<_>>()
        });
        let (set, mut logs) = (self.channels.assignments.set.borrow().clone(), BTreeMap::new());
        for (bytes, task, id) in sizes.await.unwrap_or_default() {
            let version = set.task(task).and_then(|it| set.spec(it.service, it.spec));
            if let Some(version) = version
                && self.deps.runtime.has_unlimited_log(&id).await == Ok(true)
            {
                *logs.entry(version.spec.name.clone()).or_default() += bytes;
            }
        }
        logs
    }
}
