//! PersistentVolumeClaims, and the PersistentVolumes that the manifests define.
//!
//! A workload with a claim stops its old task before it starts the new one. A new volume starts with the image's files at its
//! mount path. The `nodeAffinity` of a volume may have one term: `NotIn`, or `In` with one value.

use std::collections::BTreeMap;

use swarm_domain::Labels;
use swarm_domain::cluster_volume::spec::{
    CapacityRange, ClusterVolumeSpec, VolumeScope, VolumeSharing,
};

use super::object::KubeObject;
use super::selector::LabelSelector;
use super::volume::{self, PodVolume};
use super::{placement, quantity, unused_fields};
use crate::diagnostics::SourcePosition;
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

struct UnboundPersistentVolume {
    name: String,
    position: SourcePosition,
    class: String,
    labels: Labels,
    /// The PersistentVolumeClaim for which the volume is reserved (`claimRef`).
    claim: Option<String>,
    volume: PodVolume,
}

/// The volumes of the claims that are bound to a PersistentVolume, by the claim's namespace and name.
type BoundClaims = BTreeMap<(String, String), PodVolume>;

/// Binds the PersistentVolumeClaims in the manifests to the PersistentVolumes in the manifests. A PersistentVolumeClaim
/// that matches no PersistentVolume is omitted from the result, and gets a swarm volume instead.
/// Those of them that name a storage class are returned separately.
pub(super) fn read_all<'o, 'a>(
    objects: &'o [KubeObject<'a>],
    stack: &str,
) -> (BoundClaims, Vec<(&'o KubeObject<'a>, ClusterVolumeSpec)>) {
    let volumes = objects.iter().filter(|object| object.kind == "PersistentVolume");
    let mut unbound: Vec<UnboundPersistentVolume> =
        volumes.filter_map(|object| read_volume(object, stack)).collect();
    let (mut claims, mut with_class) = (BTreeMap::new(), Vec::new());
    for object in objects.iter().filter(|object| object.kind == "PersistentVolumeClaim") {
        let Some(spec) = object.fields.nested("spec") else { continue };
        let request = read_claim(&spec);
        unused_fields::reject_unknown(&object.fields);
        let fits = |volume: &UnboundPersistentVolume| match (&request.volume, &volume.claim) {
            (Some(name), _) => *name == volume.name,
            (None, Some(claim)) => *claim == object.name,
            (None, None) => {
                request.class == volume.class && request.selector.matches(&volume.labels)
            }
        };
        if let Some(at) = unbound.iter().position(fits) {
            let key = (object.namespace.clone(), object.name.clone());
            claims.insert(key, unbound.remove(at).volume);
            continue;
        }
        let unless = request.cluster_volume.as_ref().map(|it| {
            format!(" unless an admin has defined the storage class {}", it.storage_class)
        });
        with_class.extend(request.cluster_volume.map(|spec| (object, spec)));
        if request.is_shared_between_nodes {
            let message = format!(
                "{}: ReadWriteMany has no effect{}: replicas on different nodes get separate volumes. To share \
                 files between nodes, add a PersistentVolume with `nfs`",
                object.display_name(),
                unless.unwrap_or_default()
            );
            spec.log.warn(spec.position_of("accessModes"), message);
        }
    }
    if let Some(object) = objects.first() {
        for volume in unbound {
            let message = format!(
                "PersistentVolume {} is not used: no PersistentVolumeClaim in these files is bound to it, \
                 and volumeClaimTemplates always get swarm volumes",
                volume.name
            );
            object.fields.log.warn(volume.position, message);
        }
    }
    (claims, with_class)
}

/// The requirements of a PersistentVolumeClaim, by which it is bound to a volume.
pub(super) struct VolumeClaimRequirements {
    volume: Option<String>,
    class: String,
    selector: LabelSelector,
    /// Whether the PersistentVolumeClaim requests the access mode `ReadWriteMany`.
    is_shared_between_nodes: bool,
    /// The cluster volume that the claim becomes if its storage class is defined; `None` if it names no class.
    pub(super) cluster_volume: Option<ClusterVolumeSpec>,
}

/// Reads the `spec` of a PersistentVolumeClaim. The requested size does not apply to the local volumes of swarm nodes.
pub(super) fn read_claim(spec: &YamlMappingReader<'_>) -> VolumeClaimRequirements {
    let selector = spec.nested("selector").map(|it| LabelSelector::read(&it));
    let (class, modes) =
        (spec.text("storageClassName").unwrap_or_default(), spec.texts("accessModes"));
    let request = VolumeClaimRequirements {
        cluster_volume: (!class.is_empty()).then(|| cluster_volume(spec, &class, &modes)),
        volume: spec.text("volumeName").filter(|name| !name.is_empty()),
        class,
        selector: selector.unwrap_or_default(),
        is_shared_between_nodes: modes.iter().any(|it| it == "ReadWriteMany"),
    };
    spec.report_unconverted(unconverted::CLAIM);
    unused_fields::reject_unknown(spec);
    request
}

/// Converts a claim with a storage class to the settings of a cluster volume, without a name.
fn cluster_volume(
    spec: &YamlMappingReader<'_>,
    class: &str,
    modes: &[String],
) -> ClusterVolumeSpec {
    let mut volume = ClusterVolumeSpec { storage_class: class.to_owned(), ..Default::default() };
    let (has, access) =
        (|mode: &str| modes.iter().any(|it| it == mode), &mut volume.options.access_mode);
    (access.scope, access.sharing) = if has("ReadWriteMany") {
        (VolumeScope::Multi, VolumeSharing::All)
    } else if has("ReadWriteOncePod") {
        (VolumeScope::Single, VolumeSharing::None)
    } else if has("ReadOnlyMany") && !has("ReadWriteOnce") {
        (VolumeScope::Multi, VolumeSharing::ReadOnly)
    } else {
        (VolumeScope::Single, VolumeSharing::All)
    };
    if let Some(resources) = spec.nested("resources") {
        let size = |name| {
            let bounds = resources.nested(name)?;
            let bytes = bounds.parsed("storage", quantity::bytes);
            bounds.ignore_unknown();
            bytes
        };
        volume.options.capacity_range = CapacityRange {
            required_bytes: size("requests").unwrap_or_default(),
            limit_bytes: size("limits").unwrap_or_default(),
        };
        resources.ignore_unknown();
    }
    volume
}

fn read_volume(object: &KubeObject<'_>, stack: &str) -> Option<UnboundPersistentVolume> {
    let spec = object.fields.nested("spec")?;
    unused_fields::reject_unknown(&object.fields);
    let mount_options = spec.texts("mountOptions");
    let source = if let Some(host) = spec.nested("hostPath").or_else(|| spec.nested("local")) {
        host.report_unconverted(unconverted::LOCAL_VOLUME);
        if !mount_options.is_empty() {
            spec.log.ignored(spec.position_of("mountOptions"), "mountOptions of a host path");
        }
        Some(volume::host_path(&host))
    } else {
        spec.nested("nfs").map(|share| volume::nfs(&share, stack, &mount_options))
    };
    let volume = source.map(|source| PodVolume {
        node_constraints: node_constraints(&spec),
        ..PodVolume::new(source)
    });
    let Some(volume) = volume else {
        let message = format!("{}: replaced by a swarm volume", object.display_name());
        spec.log.warn(object.fields.position, message);
        return None;
    };
    let claim = spec.nested("claimRef").and_then(|reference| {
        let name = reference.text("name");
        reference.report_unread(unconverted::CLAIM_REF);
        name
    });
    let class = spec.text("storageClassName").unwrap_or_default();
    spec.report_unread(unconverted::PERSISTENT_VOLUME);
    Some(UnboundPersistentVolume {
        name: object.name.clone(),
        position: object.fields.position,
        class,
        labels: object.labels.clone(),
        claim,
        volume,
    })
}

/// Converts the `nodeAffinity` of a PersistentVolume to placement constraints. A rule that constraints cannot express is an
/// error, because a task on the wrong node would not see the data.
fn node_constraints(spec: &YamlMappingReader<'_>) -> Vec<String> {
    let Some(affinity) = spec.nested("nodeAffinity") else { return Vec::new() };
    let required = affinity.nested("required");
    unused_fields::reject_unknown(&affinity);
    let Some(required) = required else { return Vec::new() };
    let selector = placement::NodeSelector::read(&required);
    if !selector.is_complete {
        spec.error("nodeAffinity", "only one term with NotIn, or In with one value, is supported: give the nodes a common label");
    }
    selector.constraints
}
