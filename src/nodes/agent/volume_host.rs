//! Connects the member `volumes` to the agent.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_domain::TaskId;
use swarm_domain::admission::MountAccess;
use swarm_volumes::{ContainerPauser, VolumeHost, VolumeInputs, VolumeManager, VolumeMonitor};
use swarm_wire::node::NeededImage;

use super::AgentHandle;

impl VolumeHost for AgentHandle {
    fn running_tasks(&self) -> BTreeSet<TaskId> {
        self.channels.tasks.running_tasks()
    }

    fn permits_backups(&self, path: &str, access: MountAccess) -> Result<(), String> {
        self.settings.node_policy.permits_backups(path, access)
    }

    fn pull_image(&self, image: NeededImage) -> BoxFuture<'_, Result<(), swarm_runtime::Error>> {
        Box::pin(self.images.pull_needed(image))
    }
}

impl AgentHandle {
    pub(super) fn volume_manager(&self) -> VolumeManager {
        VolumeManager {
            env: self.deps.env.clone(),
            runtime: Arc::clone(&self.deps.runtime),
            link: Arc::clone(&self.deps.link),
            inputs: self.volume_inputs(),
            state: Arc::clone(&self.channels.volumes),
            scope: self.scope.child("volumes"),
            pauser: self.container_pauser(),
            state_dir: self.settings.data_dir.clone(),
        }
    }

    pub(super) fn volume_monitor(&self) -> VolumeMonitor {
        VolumeMonitor {
            env: self.deps.env.clone(),
            inputs: self.volume_inputs(),
            state: Arc::clone(&self.channels.volumes),
            runtime: Arc::clone(&self.deps.runtime),
            data_dir: self.settings.data_dir.clone(),
            scope: self.work.clone(),
        }
    }

    pub(super) fn container_pauser(&self) -> ContainerPauser {
        ContainerPauser {
            env: self.deps.env.clone(),
            runtime: Arc::clone(&self.deps.runtime),
            pauses: Arc::clone(&self.channels.volumes.pauses),
            scope: self.scope.clone(),
            state_dir: self.settings.data_dir.clone(),
        }
    }

    fn volume_inputs(&self) -> VolumeInputs {
        let channels = &self.channels;
        VolumeInputs {
            assignments: channels.assignments.set.subscribe(),
            addr: channels.address.advertised.subscribe(),
            description: channels.reports.description.subscribe(),
            faults: channels.fencing.volume_faults.clone(),
            engine: channels.tasks.engine.clone(),
            started: channels.tasks.started.clone(),
            task_changes: channels.tasks.changes.clone(),
            host: Arc::new(self.clone()),
        }
    }
}
