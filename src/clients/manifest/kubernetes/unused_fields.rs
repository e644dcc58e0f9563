//! Refuses the fields of manifests that are neither converted nor declared in [`crate::unconverted`].

use crate::fields::YamlMappingReader;

/// Reports an error for each field of a manifest that Kubernetes does not define, as `kubectl` does. These are the fields
/// that the conversion has not read.
pub(super) fn reject_unknown(fields: &YamlMappingReader<'_>) {
    for (key, position, near) in fields.unknown() {
        let near = near.map(|known| format!(": did you mean {known}?")).unwrap_or_default();
        fields.log.error(position, format!("{key}: there is no such field{near}"));
    }
}
