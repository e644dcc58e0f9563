//! Small IDs, specs, tasks and devices for tests.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::sync::Arc;

use crate::admission::{AllowedMountPaths, VolumeLimits};
use crate::node::device::{Device, DeviceSource};
use crate::service::VersionNumber;
use crate::task::{CrashLoopState, Slot};
use crate::{
    ConfigId, Meta, NetworkId, NodeId, SecretId, ServiceId, ServiceSpec, SpecVersion, Task, TaskId,
    TaskState, TaskStatus, Timestamp,
};

macro_rules! ids {
    ($($name:ident => $id:ident),*) => {$(
        /// Returns the ID whose last byte is `number` and whose other bytes are zero.
        pub fn $name(number: u8) -> $id {
            let mut bytes = [0; 16];
            bytes[15] = number;
            $id::from_bytes(bytes)
        }
    )*};
}

ids! {
    node_id => NodeId, service_id => ServiceId, task_id => TaskId, network_id => NetworkId,
    secret_id => SecretId, config_id => ConfigId
}

/// Builds a spec version of the test service with the number `service`.
pub fn version(service: u8, number: VersionNumber, spec: ServiceSpec) -> SpecVersion {
    let (service, spec) = (service_id(service), Arc::new(spec));
    SpecVersion {
        service,
        number,
        spec,
        mount_scope: AllowedMountPaths::default(),
        volume_limits: VolumeLimits::new(),
        restricted_images: [].into(),
        route_claims: crate::route::RouteHostOwnership::default(),
        unmounted: Vec::new(),
    }
}

/// Builds a task of the first spec version in slot `number`. It should run, and has no node yet.
pub fn task(number: u8, service: u8) -> Task {
    Task {
        id: task_id(number),
        meta: Meta::default(),
        service: service_id(service),
        spec: 1,
        slot: Slot::Number(u32::from(number)),
        node: None,
        addresses: Vec::new(),
        desired: TaskState::Running,
        not_before: Timestamp(0),
        paused: false,
        eviction: None,
        devices: Vec::new(),
        cluster_volumes: Vec::new(),
        is_fencing_exempt: false,
        is_retained: false,
        run: 0,
        volumes: Vec::new(),
        restarts: CrashLoopState::default(),
        status: TaskStatus::default(),
    }
}

impl Device {
    pub fn cdi(qualified_name: &str, host_paths: &[&str]) -> Self {
        let (kind, name) = qualified_name.split_once('=').unwrap();
        let host_paths = host_paths.iter().map(|it| (*it).to_owned()).collect();
        Self { source: DeviceSource::Cdi, kind: kind.to_owned(), name: name.to_owned(), host_paths }
    }

    /// Creates the names that NVIDIA's toolkit gives to a number of GPUs: an index and a UUID for each, and `all`.
    pub fn nvidia_gpus(count: usize) -> Vec<Self> {
        let paths: Vec<_> = (0..count).map(|index| format!("/dev/nvidia{index}")).collect();
        let paths: Vec<_> = paths.iter().map(String::as_str).collect();
        let names = paths.iter().enumerate().flat_map(|(index, path)| {
            ["", "GPU-f"]
                .map(|prefix| Self::cdi(&format!("nvidia.com/gpu={prefix}{index}"), &[*path]))
        });
        names.chain([Self::cdi("nvidia.com/gpu=all", &paths)]).collect()
    }
}
