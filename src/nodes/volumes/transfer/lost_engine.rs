//! Lets a volume be sent to its standby node while the engine does not respond, so that a failover for that reason loses no
//! write.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use swarm_domain::node::degradation::DegradationKind;

use crate::VolumeManager;
use crate::tree::VolumeTree;

/// Where the volumes with failover were when they were last sent, by name.
#[derive(Debug, Default)]
pub(crate) struct SentVolumes(Mutex<BTreeMap<String, VolumeTree>>);

impl SentVolumes {
    pub(crate) fn remember(&self, volume: &str, tree: &VolumeTree) {
        let mut known = self.0.lock();
        known.retain(|_, it| it.root.is_dir());
        known.insert(volume.to_owned(), tree.clone());
    }
}

impl VolumeManager {
    /// Returns the files of a volume that was sent before, if the engine does not respond and no process has it mounted.
    pub(crate) async fn idle_tree_without_engine(&self, volume: &str) -> Option<VolumeTree> {
        let kind = self.inputs.description.borrow().as_ref()?.degradation();
        if kind != Some(DegradationKind::NoEngine) || self.has_running_writer(volume) {
            return None;
        }
        let known = &self.state.sent.0;
        let tree = known.lock().get(volume)?.clone();
        let path = format!("/{volume}/{}", tree.root.file_name()?.to_str()?);
        self.scope
            .blocking(move || (tree.root.is_dir() && !is_mounted(&path)).then_some(tree))
            .await?
    }

    fn has_running_writer(&self, volume: &str) -> bool {
        let running = self.inputs.host.running_tasks();
        let set = self.inputs.assignments.borrow();
        set.tasks().any(|task| {
            running.contains(&task.id) && task.volumes.iter().any(|it| it.name == volume)
        })
    }
}

/// Whether a mount of some process has a path that contains `path`, or that is unknown.
fn is_mounted(path: &str) -> bool {
    let Ok(processes) = std::fs::read_dir("/proc") else { return true };
    let mut tables =
        processes.flatten().filter_map(|it| std::fs::read(it.path().join("mountinfo")).ok());
    tables.any(|it| String::from_utf8_lossy(&it).contains(path))
}
