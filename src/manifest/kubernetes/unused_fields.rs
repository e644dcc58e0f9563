//! Handles the fields of manifests that the conversion does not use.

use crate::manifest::fields::Fields;

/// Accepts the named manifest fields without a warning, although they are not converted, because users would not notice
/// that they have no effect.
pub(super) fn skip(fields: &Fields<'_>, names: &[&'static str]) {
    for name in names {
        fields.get(name);
    }
}

/// Reports fields that have no effect in a swarm.
pub(super) fn report_ignored(fields: &Fields<'_>, names: &[&'static str]) {
    for name in names {
        if fields.get(name).is_some() {
            fields.log.ignored(fields.position_of(name), name);
        }
    }
}

/// Reports an error for each unread field of a manifest, that is, each field that Kubernetes does not define, as
/// `kubectl` does.
pub(super) fn reject_unknown(fields: &Fields<'_>) {
    for (key, position, near) in fields.unknown() {
        let near = near.map(|known| format!(": did you mean {known}?")).unwrap_or_default();
        fields.log.error(position, format!("{key}: there is no such field{near}"));
    }
}
