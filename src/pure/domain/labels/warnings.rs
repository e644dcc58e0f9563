//! Warnings about `swarm.*` labels that have no effect: unknown ones, and ones on the wrong kind of
//! object.

use std::collections::BTreeSet;

use super::{LabelFamily, LabelTarget, NAMESPACE_PREFIX, reserved_keys};
use crate::ServiceSpec;
use crate::container::probe::ProbeKind;
use crate::text::spelling::nearest;

/// The placeholder for a kind of probe in a key of the table.
const KIND_PLACEHOLDER: &str = "KIND";
/// The placeholder for any name at the end of a key of the table.
const NAME_PLACEHOLDER: &str = "NAME";

#[doc(hidden)]
impl ServiceSpec {
    /// A warning for each `swarm.*` label of the service, its containers and its volumes that has
    /// no effect.
    pub fn label_warnings(&self) -> BTreeSet<String> {
        let containers = || self.task_template.containers();
        let of_service = reserved_keys(&self.labels).map(|key| (key, LabelTarget::Service));
        let of_containers = containers().flat_map(|container| reserved_keys(&container.labels));
        let of_volumes = containers()
            .flat_map(|container| &container.mounts)
            .filter_map(|mount| mount.extra.get("VolumeOptions")?.get("Labels")?.as_object())
            .flat_map(|labels| labels.keys().map(String::as_str))
            .filter(|key| key.starts_with(NAMESPACE_PREFIX));
        of_service
            .chain(of_containers.map(|key| (key, LabelTarget::Container)))
            .chain(of_volumes.map(|key| (key, LabelTarget::Volume)))
            .filter_map(|(key, target)| warning(key, target))
            .map(|text| format!("service {}: {text}", self.name))
            .collect()
    }
}

fn warning(key: &str, target: LabelTarget) -> Option<String> {
    let Some(family) = family_declaring(key) else {
        let advice = match suggestion(key) {
            Some(known) => format!("did you mean {known}?"),
            // Other tools use the prefix too, as in `swarm.cronjob.enable`.
            None => format!("it is none of the settings of {}", LabelFamily::of(key)?.name()),
        };
        return Some(format!("the label {key} is unknown and has no effect: {advice}"));
    };
    let expected = family.targets().first().filter(|_| !family.targets().contains(&target))?;
    let in_stack_files = match expected {
        LabelTarget::Service => " (in a stack file, below deploy.labels)",
        _ => "",
    };
    let (target, expected) = (target.as_str(), expected.as_str());
    Some(format!(
        "the label {key} has no effect on a {target}: set it on the {expected}{in_stack_files}"
    ))
}

/// The known label that an unknown one is probably a misspelling of.
pub fn suggestion(key: &str) -> Option<String> {
    if !key.starts_with(NAMESPACE_PREFIX) || family_declaring(key).is_some() {
        return None;
    }
    let known: Vec<String> = LabelFamily::all().flat_map(expanded_keys).collect();
    nearest(known.iter().map(String::as_str), key).map(str::to_owned)
}

/// The group of labels to which a key belongs, if the label table declares exactly this key.
fn family_declaring(key: &str) -> Option<LabelFamily> {
    let matches = |known: String| match known.strip_suffix(NAME_PLACEHOLDER) {
        Some(prefix) => key.starts_with(prefix),
        None => key == known,
    };
    LabelFamily::of(key).filter(|family| expanded_keys(*family).any(matches))
}

/// The label keys of a group, with the `KIND` placeholder expanded to each kind of probe.
fn expanded_keys(family: LabelFamily) -> impl Iterator<Item = String> {
    family.labels().iter().flat_map(|label| {
        let count = if label.key.contains(KIND_PLACEHOLDER) { ProbeKind::ALL.len() } else { 1 };
        let kinds = ProbeKind::ALL.into_iter().take(count);
        kinds.map(|kind| label.key.replace(KIND_PLACEHOLDER, kind.as_str()))
    })
}
