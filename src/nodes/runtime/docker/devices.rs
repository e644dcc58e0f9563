//! Finds the devices that the engine can give to containers, and checks that a task's devices are not in use.

use bollard::models::{ContainerSummary, SystemInfo};
use swarm_domain::Task;
use swarm_domain::labels::DEVICES;
use swarm_domain::node::device::{Device, MAX_NODE_DEVICES};

use super::DockerRuntime;
use crate::{Error, cdi, spec};

/// The API version of Docker Engine 28.2, the first that lists the CDI devices which it has accepted.
const DISCOVERED_DEVICES_MIN_API_VERSION: (usize, usize) = (1, 50);
/// The maximum size of the devices in a node's description, in bytes of JSON. Managers refuse a description above 256 KiB.
const MAX_DEVICE_LIST_BYTES: usize = 96 << 10;

impl DockerRuntime {
    /// Returns the CDI devices that the engine can add to containers. An engine without CDI reports no spec directories.
    pub(super) async fn cdi_devices(&self, info: &SystemInfo) -> Result<Vec<Device>, Error> {
        let directories = info.cdi_spec_dirs.clone().unwrap_or_default();
        if directories.is_empty() {
            return Ok(Vec::new());
        }
        let read = self.scope.blocking(move || cdi::read_devices(&directories)).await;
        let mut devices = read.unwrap_or_default();
        let version = self.client().await?.client_version();
        if (version.major_version, version.minor_version) >= DISCOVERED_DEVICES_MIN_API_VERSION {
            let accepted =
                || info.discovered_devices.iter().flatten().filter_map(|it| it.id.as_ref());
            devices.retain(|device| {
                let name = device.to_string();
                accepted().any(|it| *it == name)
            });
        }
        Ok(devices)
    }

    /// Checks that no running container of another task has one of a task's devices.
    ///
    /// The managers release the devices of a task on a lost node when they forget the task, but its container runs until
    /// the node has returned and stopped it.
    pub(super) async fn check_devices_are_unused(&self, task: &Task) -> Result<(), Error> {
        if task.devices.is_empty() {
            return Ok(());
        }
        let running = ["running", "paused", "restarting"].map(str::to_owned).to_vec();
        let containers =
            self.containers([("label", vec![DEVICES.to_owned()]), ("status", running)]).await?;
        let conflict = containers.iter().find_map(|it| conflict(it, task));
        conflict.map_or(Ok(()), |text| Err(Error::DeviceInUse(text)))
    }
}

/// Drops the devices beyond the limits of a node's description.
pub(super) fn truncate(devices: &mut Vec<Device>) {
    let mut bytes = 0;
    devices.truncate(MAX_NODE_DEVICES);
    devices.retain(|device| {
        bytes += serde_json::to_vec(device).map_or(0, |json| json.len());
        bytes <= MAX_DEVICE_LIST_BYTES
    });
}

/// Describes the device that a container of another task shares with a task; `None` if there is none.
fn conflict(container: &ContainerSummary, task: &Task) -> Option<String> {
    let labels = container.labels.as_ref()?;
    let other = spec::task_of(labels.iter()).filter(|id| *id != task.id)?;
    let held = spec::devices_of_label(labels.get(DEVICES)?);
    let mut wanted = task.devices.iter().map(|it| &it.device);
    let device = wanted.find(|device| held.iter().any(|it| it.conflicts_with(device)))?;
    Some(format!("waiting for task {other} to stop: its container still uses the device {device}"))
}
