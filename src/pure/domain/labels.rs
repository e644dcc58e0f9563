//! The table of all `swarm.*` labels.
//!
//! `table` declares every label in its [`LabelFamily`]. `rules` has one exhaustive match for each
//! rule, so a new family does not compile until every rule covers it. The syntax of a label's value
//! is in the module of its feature.
//!
//! Authorization, admission, updates and scheduling all use these rules, and `docs/reference/labels.md` is generated from them. A
//! feature's module has both the reader and the writer of its values; callers pass typed values, or the user's own text
//! unchanged. A writer's text must stay the same between releases, or deploying an unchanged file would update its services.

pub mod extensions;
mod rules;
mod table;
mod target;
mod warnings;

pub use rules::{LabelPermission, TaskReplacementOnLabelChange};
pub use table::*;
pub use target::LabelTarget;
pub use warnings::suggestion;

use super::{Labels, ServiceSpec};

/// The key and description of one `swarm.*` label in the label table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LabelDefinition {
    /// The label's key. In it, the placeholder `KIND` stands for a kind of probe, and a final `NAME` for any name.
    pub key: &'static str,
    /// What the label does, in one line.
    pub description: &'static str,
}

impl LabelFamily {
    /// Finds the label family (a group of labels with a common prefix) to which a key belongs. The family with the
    /// longest name that equals the key or is a dot-separated prefix of it is chosen.
    pub fn of(key: &str) -> Option<Self> {
        if !key.starts_with(NAMESPACE_PREFIX) {
            return None;
        }
        let contains_key = |family: &Self| {
            let rest = key.strip_prefix(family.name());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        Self::all().filter(contains_key).max_by_key(|family| family.name().len())
    }

    /// The label families (groups of labels with a common prefix) that a service uses. A family is returned once for each
    /// of the service's labels in it.
    pub fn used_by(spec: &ServiceSpec) -> impl Iterator<Item = Self> {
        reserved_keys(&spec.labels).filter_map(Self::of)
    }
}

/// The label keys that begin with the reserved prefix `swarm.`.
fn reserved_keys(labels: &Labels) -> impl Iterator<Item = &str> {
    labels.keys().map(String::as_str).filter(|key| key.starts_with(NAMESPACE_PREFIX))
}

/// Whether deployers and operators may set a label on this kind of object. They may set no unknown
/// `swarm.*` label, because a later release could give it a privileged meaning.
pub fn deployer_may_set(key: &str, target: LabelTarget) -> bool {
    let is_permitted = |family: LabelFamily| {
        family.permission() == LabelPermission::Deployer && family.targets().contains(&target)
    };
    !key.starts_with(NAMESPACE_PREFIX) || LabelFamily::of(key).is_some_and(is_permitted)
}

#[cfg(test)]
mod reference_tests;
#[cfg(test)]
mod round_trip_tests;
#[cfg(test)]
mod tests;
