//! `shm_size`: the size of a container's `/dev/shm`. A service spec has no such field, so it becomes a mount.

use serde_json::json;
use swarm_domain::container::auxiliary::AuxiliaryRole;
use swarm_domain::container::{ContainerSpec, Mount, MountKind};
use swarm_domain::service::TaskTemplate;
use swarm_values::number;

use crate::fields::YamlMappingReader;

/// The directory of POSIX shared memory.
const TARGET: &str = "/dev/shm";

fn is_shared_memory(mount: &Mount) -> bool {
    mount.target.trim_end_matches('/') == TARGET
}

/// Reads `shm_size` and adds its tmpfs to the mounts of a service. The size 0 stands for the engine's default.
pub(super) fn read(service: &YamlMappingReader<'_>, mounts: &mut Vec<Mount>) {
    let size = service.parsed("shm_size", |text| {
        number::bytes(text).map_err(|error| format!("{error}: use a size such as 256m or 1g"))
    });
    let Some(size) = size.filter(|size| *size > 0) else { return };
    if mounts.iter().any(is_shared_memory) {
        let message = format!(
            "{} has no effect, because a mount covers {TARGET}",
            service.path_of("shm_size")
        );
        service.log.warn(service.position_of("shm_size"), message);
        return;
    }
    let options = json!({"SizeBytes": size, "Mode": 0o1777});
    let extra = [("TmpfsOptions".to_owned(), options)].into();
    mounts.push(Mount {
        kind: MountKind::Tmpfs,
        target: TARGET.to_owned(),
        extra,
        ..Mount::default()
    });
}

/// If a task's main container has `shm_size`, shares its `/dev/shm` with each sidecar that has no `shm_size` of its own.
/// The containers of a task share that directory by default, but the tmpfs mount that implements `shm_size` would
/// otherwise belong to the main container only.
pub(super) fn share_with_sidecars(task: &mut TaskTemplate, size: i64) {
    let sidecars = task.companions.iter_mut().filter(|it| it.role == AuxiliaryRole::Beside);
    let sidecars = sidecars.map(|it| &mut it.container_spec);
    let sidecars: Vec<&mut ContainerSpec> =
        sidecars.filter(|it| !it.mounts.iter().any(is_shared_memory)).collect();
    let is_of_size = |it: &&mut Mount| {
        is_shared_memory(it)
            && it.extra.get("TmpfsOptions").is_some_and(|it| it["SizeBytes"] == size)
    };
    let own = task.container_spec.mounts.iter_mut().find(is_of_size);
    let Some(own) = own.filter(|_| !sidecars.is_empty()) else { return };
    *own = Mount::task_memory_volume("shm", TARGET, Some(size), None);
    for sidecar in sidecars {
        sidecar.mounts.push(own.clone());
    }
}
