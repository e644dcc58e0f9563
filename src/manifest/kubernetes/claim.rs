//! PersistentVolumeClaims, and the PersistentVolumes that the manifests define.

use std::collections::BTreeMap;

use super::object::KubeObject;
use super::unused_fields;
use super::volume::{self, PodVolume};
use crate::domain::Labels;
use crate::manifest::fields::Fields;
use crate::manifest::tree::TreeNode;

/// A PersistentVolume in the manifests that is not yet bound to a PersistentVolumeClaim.
struct UnboundPersistentVolume {
    name: String,
    class: String,
    labels: Labels,
    /// The PersistentVolumeClaim for which the volume is reserved (`claimRef`).
    claim: Option<String>,
    volume: PodVolume,
}

/// Binds the PersistentVolumeClaims in the manifests to the PersistentVolumes in the manifests. A PersistentVolumeClaim
/// that matches no PersistentVolume is omitted from the result, and gets a swarm volume instead.
pub(super) fn read_all(
    objects: &[KubeObject<'_>],
    stack: &str,
) -> BTreeMap<(String, String), PodVolume> {
    let volumes = objects.iter().filter(|object| object.kind == "PersistentVolume");
    let mut unbound: Vec<UnboundPersistentVolume> =
        volumes.filter_map(|object| read_volume(object, stack)).collect();
    let mut claims = BTreeMap::new();
    for object in objects.iter().filter(|object| object.kind == "PersistentVolumeClaim") {
        let Some(spec) = object.fields.nested("spec") else { continue };
        let request = read_claim(&spec);
        unused_fields::reject_unknown(&object.fields);
        let fits = |volume: &UnboundPersistentVolume| match (&request.volume, &volume.claim) {
            (Some(name), _) => *name == volume.name,
            (None, Some(claim)) => *claim == object.name,
            (None, None) => {
                let labels = request.selector.iter();
                request.class == volume.class
                    && labels.into_iter().all(|(key, value)| volume.labels.get(key) == Some(value))
            }
        };
        if let Some(at) = unbound.iter().position(fits) {
            let key = (object.namespace.clone(), object.name.clone());
            claims.insert(key, unbound.remove(at).volume);
        }
    }
    claims
}

/// The requirements of a PersistentVolumeClaim, by which it is bound to a volume.
pub(super) struct VolumeClaimRequirements {
    volume: Option<String>,
    class: String,
    selector: Labels,
}

/// Reads the `spec` of a PersistentVolumeClaim. The requested size and storage class do not apply to the local volumes of
/// swarm nodes.
pub(super) fn read_claim(spec: &Fields<'_>) -> VolumeClaimRequirements {
    let request = VolumeClaimRequirements {
        volume: spec.text("volumeName").filter(|name| !name.is_empty()),
        class: spec.text("storageClassName").unwrap_or_default(),
        selector: spec.nested("selector").map(|it| it.pairs("matchLabels")).unwrap_or_default(),
    };
    unused_fields::skip(
        spec,
        &["accessModes", "resources", "volumeAttributesClassName", "volumeMode"],
    );
    unused_fields::report_ignored(spec, &["dataSource", "dataSourceRef"]);
    unused_fields::reject_unknown(spec);
    request
}

fn read_volume(object: &KubeObject<'_>, stack: &str) -> Option<UnboundPersistentVolume> {
    let spec = object.fields.nested("spec")?;
    unused_fields::reject_unknown(&object.fields);
    let volume = if let Some(host) = spec.nested("hostPath").or_else(|| spec.nested("local")) {
        let path = host.text("path").unwrap_or_default();
        unused_fields::skip(&host, &["fsType", "type"]);
        unused_fields::reject_unknown(&host);
        Some(PodVolume::Host(path))
    } else {
        spec.nested("nfs").map(|share| volume::nfs(&share, stack))
    };
    if volume.is_none() {
        let message = format!("{}: replaced by a swarm volume", object.display_name());
        spec.log.warn(object.fields.position, message);
    }
    let claim = spec.get("claimRef").and_then(|claim| claim.get("name")?.text());
    Some(UnboundPersistentVolume {
        name: object.name.clone(),
        class: spec.get("storageClassName").and_then(TreeNode::text).unwrap_or_default().to_owned(),
        labels: object.labels.clone(),
        claim: claim.map(str::to_owned),
        volume: volume?,
    })
}
