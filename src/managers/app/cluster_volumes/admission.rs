//! Refuses a service spec whose tasks could never get their cluster volumes.

use swarm_domain::ServiceSpec;
use swarm_domain::cluster_volume::mount::{ClusterVolumeRequest, ClusterVolumeSelector};
use swarm_domain::cluster_volume::spec::{VolumeSharing, VolumeUsage};
use swarm_domain::task::Slot;
use swarm_state::State;

use crate::Error;
use crate::error::GrpcStatusCode;

/// Checks the mounts of a service spec against the cluster volumes. Mounts that the service already has are not checked.
pub(crate) fn check(
    state: &State,
    spec: &ServiceSpec,
    current: Option<&ServiceSpec>,
) -> Result<(), Error> {
    let known = current.map(|it| it.cluster_volume_requests(Slot::Number(1))).unwrap_or_default();
    let requests = spec.cluster_volume_requests(Slot::Number(1));
    let mut added = requests.iter().filter(|it| !known.contains(it));
    let problem = added.find_map(|it| unsatisfiable(state, spec, it));
    problem
        .or_else(|| local_mount_of_cluster_volume(state, spec, current))
        .map_or(Ok(()), |text| Err(Error::control(GrpcStatusCode::FailedPrecondition, text)))
}

fn unsatisfiable(
    state: &State,
    spec: &ServiceSpec,
    request: &ClusterVolumeRequest,
) -> Option<String> {
    let ClusterVolumeSelector::Name(name) = &request.selector else { return None };
    let Some(volume) = state.cluster_volume_named(name).filter(|it| !it.status.removing) else {
        return Some(format!(
            "cluster volume {name} not found: create it with `swarm volume create --driver PLUGIN {name}`; an image can be \
             mounted only after `swarm image push`"
        ));
    };
    let has_one_user = match (volume.spec.options.access_mode.sharing, request.usage) {
        (VolumeSharing::ReadOnly, VolumeUsage::ReadWrite) => {
            return Some(format!("cluster volume {name} is read-only: mount it with `readonly`"));
        }
        (VolumeSharing::None, _) | (VolumeSharing::OneWriter, VolumeUsage::ReadWrite) => true,
        _ => false,
    };
    let is_wanted_by_primary = || {
        let primary =
            state.primary_of(spec).map(|it| it.spec.cluster_volume_requests(Slot::Number(1)));
        primary.is_some_and(|it| it.contains(request))
    };
    (has_one_user && is_wanted_by_primary()).then(|| {
        format!("cluster volume {name} cannot be shared with a canary: update the service without --canary")
    })
}

/// Describes a new mount of the type `volume` that names a cluster volume, for which a node would create an empty one.
fn local_mount_of_cluster_volume(
    state: &State,
    spec: &ServiceSpec,
    current: Option<&ServiceSpec>,
) -> Option<String> {
    let local_sources = |spec: &ServiceSpec| -> Vec<String> {
        let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
        mounts.filter(|it| it.is_persistent_volume()).map(|it| it.source.clone()).collect()
    };
    let known = current.map(local_sources).unwrap_or_default();
    let mut added = local_sources(spec).into_iter().filter(|it| !known.contains(it));
    let name = added.find(|it| state.cluster_volume_named(it).is_some())?;
    Some(format!("{name} is a cluster volume: mount it with `type=cluster`"))
}
