//! The table of fields that are valid in a stack file but are not converted.
//!
//! Every field is honoured, named as without effect, or refused. Readers ask only for the fields that they honour or
//! refuse, which `field_tests` verifies. This table declares all others, each with the values that need no warning.
//!
//! To add a field of a Compose file or manifest:
//!
//! 1. To honour or refuse it, read it through `YamlMappingReader`. Set it in a sample in `tests/manifests`, so that removing or
//!    changing it changes the stack or the messages. Samples with errors have `refused` in their names.
//! 2. Otherwise, declare it here: `ignored`, `ignored_unless` with its default, or `harmless` with a reason.
//! 3. End the reader of a new mapping with `reject_unknown`, or with `report_unread` if its schema is open.
//! 4. Run `cargo test -p swarm-manifest field_tests`. It names each line that reads a field without an effect in any sample, and
//!    each mapping that drops an unknown key. Ingress and hook annotations are checked only if a sample has them.

pub(super) mod annotations;
pub(super) mod compose;
pub(super) mod istio;
pub(super) mod kubernetes;
pub(super) mod routes;

use super::fields::{YamlMappingReader, flag};
use super::tree::{YamlNode, YamlValue};

/// A field that is valid in a stack file but is not converted.
#[derive(Clone, Copy, Debug)]
pub(super) struct UnconvertedField {
    /// The name under which warnings show the unconverted field. Its last dot-separated part is the YAML key; the parts
    /// before it give context for a generic key such as `type`.
    pub(super) name: &'static str,
    harmless_values: SilentlyIgnoredFieldValues,
}

/// The values of an unconverted stack file field that need no warning, because ignoring them does not change how the
/// stack behaves.
#[derive(Clone, Copy, Debug)]
enum SilentlyIgnoredFieldValues {
    All,
    /// The unconverted field needs no warning only if its value is empty or consists only of the listed scalars.
    Only(&'static [&'static str]),
}

/// Declares an unconverted stack file field that is ignored without a warning, whatever its value. `reason` documents for
/// maintainers why that is harmless.
const fn harmless(name: &'static str, reason: &'static str) -> UnconvertedField {
    assert!(!reason.is_empty(), "a harmless field needs a reason");
    UnconvertedField { name, harmless_values: SilentlyIgnoredFieldValues::All }
}

/// Declares an unconverted stack file field that gets a warning that it has no effect, unless its value is empty.
const fn ignored(name: &'static str) -> UnconvertedField {
    ignored_unless(name, &[])
}

/// Declares an unconverted stack file field that gets a warning that it has no effect, unless it is empty or has only the
/// given values. These values are the field's default and any values that describe what a swarm does anyway.
const fn ignored_unless(name: &'static str, values: &'static [&'static str]) -> UnconvertedField {
    UnconvertedField { name, harmless_values: SilentlyIgnoredFieldValues::Only(values) }
}

impl UnconvertedField {
    /// Whether the field needs no warning if it has this scalar value.
    pub(super) fn is_harmless_text(&self, text: &str) -> bool {
        let SilentlyIgnoredFieldValues::Only(values) = self.harmless_values else { return true };
        let is_equal = |value: &&str| match value.parse::<bool>() {
            Ok(value) => flag(text) == Ok(value),
            Err(_) => value.eq_ignore_ascii_case(text),
        };
        text.is_empty() || values.iter().any(is_equal)
    }

    fn is_harmless(&self, node: &YamlNode) -> bool {
        match &node.value {
            YamlValue::Null => true,
            YamlValue::Text { text, .. } => self.is_harmless_text(text),
            YamlValue::List(items) => items.iter().all(|item| self.is_harmless(item)),
            YamlValue::Map(map) => map.values().all(|entry| self.is_harmless(&entry.node)),
        }
    }
}

impl YamlMappingReader<'_> {
    /// Marks the unread fields that `section` lists as valid but unconverted, so that they are not reported as unknown.
    /// Warns that they have no effect, unless their values are harmless to ignore.
    pub(super) fn report_unconverted(&self, section: &[UnconvertedField]) {
        for field in section {
            let key = field.name.rsplit('.').next().unwrap_or(field.name);
            if let Some(entry) = self.take_unread(key)
                && !field.is_harmless(&entry.node)
            {
                self.log.ignored(entry.key, field.name);
            }
        }
    }

    /// Warns about the listed unconverted fields like [`Self::report_unconverted`], and also warns that all other unread
    /// fields have no effect. This suits mappings whose schema is open or changes often, such as those of Kubernetes
    /// custom resources.
    pub(super) fn report_unread(&self, section: &[UnconvertedField]) {
        self.report_unconverted(section);
        self.ignore_unknown();
    }
}
