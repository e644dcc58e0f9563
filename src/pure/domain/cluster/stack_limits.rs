//! The limits that an admin sets for a stack: its resource quota, its domains, and what its deployers may use.

mod permission;

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

pub use self::permission::{StackPermission, is_same_location};
use super::ClusterSpec;
use crate::ServiceSpec;
use crate::access::stack_of;
use crate::collections::DynSort as _;
use crate::container::device_request::DeviceKind;
use crate::git_source::GitUrl;
use crate::text::shell;

/// The limits of one stack. An absent quota or an empty list of domains means no limit.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct StackLimits {
    /// The name of the stack, which need not exist yet.
    pub name: String,
    /// The most CPU time that the stack's tasks may reserve in total, in billionths of a CPU.
    #[serde(rename = "NanoCPUs", skip_serializing_if = "Option::is_none")]
    pub nano_cpus: Option<u64>,
    /// The most memory that the stack's tasks may reserve in total.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_bytes: Option<u64>,
    /// The most tasks that the stack's services may run at a time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tasks: Option<u64>,
    /// The most CDI devices of each kind that the stack's tasks may hold in total. Deployers may request only these kinds.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub devices: BTreeMap<DeviceKind, u64>,
    /// The domains in which the stack's routes must be, in lower case. A domain includes its subdomains.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
    /// The directories and buckets to which the stack's deployers may back up its volumes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_locations: Vec<String>,
    /// The git repositories, or servers and directories of repositories, that the stack's deployers may follow.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub git_repositories: Vec<GitUrl>,
    /// The admin-only backup labels that the stack's deployers may set, each as `KEY=VALUE`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub backup_labels: Vec<String>,
    /// Whether deployments from git build with BuildKit, which is less confined than the classic builder.
    #[serde(rename = "BuildKit", skip_serializing_if = "std::ops::Not::not")]
    pub buildkit: bool,
}

/// Returns the flags of `swarm stack limit` that add an entry to a list. They repeat the list, which the command replaces.
#[doc(hidden)]
pub fn flags_to_add(flag: &str, present: &[impl ToString], new: &str) -> String {
    let entries = present.iter().map(ToString::to_string).chain([new.to_owned()]);
    shell::join(entries.flat_map(|entry| [flag.to_owned(), entry]))
}

impl StackLimits {
    fn empty(stack: &str) -> Self {
        Self { name: stack.to_owned(), ..Self::default() }
    }

    /// Whether the stack has a quota for CPUs, memory, tasks or devices.
    pub fn has_quota(&self) -> bool {
        self.nano_cpus.is_some()
            || self.memory_bytes.is_some()
            || self.tasks.is_some()
            || !self.devices.is_empty()
    }

    fn check(&self) -> Result<(), String> {
        let name = &self.name;
        if name.is_empty() || name.chars().any(|it| it.is_whitespace() || it.is_control()) {
            return Err(format!("{name:?} is not the name of a stack"));
        }
        if let Some(domain) = self.domains.iter().find(|it| !is_domain(it)) {
            return Err(format!(
                "{domain:?} is not a domain: write it in lower case, such as shop.example.com; it \
                 includes its subdomains"
            ));
        }
        let locations = self.backup_locations.iter().cloned().map(StackPermission::BackupLocation);
        let labels = self.backup_labels.iter().cloned().map(StackPermission::BackupLabel);
        locations.chain(labels).try_for_each(|it| it.check())
    }
}

fn is_domain(text: &str) -> bool {
    let is_allowed = |it: u8| it.is_ascii_lowercase() || it.is_ascii_digit() || it == b'-';
    let is_label = |label: &str| (1..=63).contains(&label.len()) && label.bytes().all(is_allowed);
    text.len() <= 253 && text.split('.').all(is_label)
}

impl ClusterSpec {
    pub fn limits_of_stack(&self, stack: &str) -> Option<&StackLimits> {
        self.stacks.iter().flatten().find(|it| it.name == stack)
    }

    /// Returns the limits of a stack, which are empty if no admin has set any.
    pub fn limits_or_default(&self, stack: &str) -> StackLimits {
        self.limits_of_stack(stack).cloned().unwrap_or_else(|| StackLimits::empty(stack))
    }

    /// Replaces the limits of a stack. Empty limits are not stored.
    pub fn set_stack_limits(&mut self, limits: StackLimits) {
        let all = self.stacks.get_or_insert_default();
        all.retain(|it| it.name != limits.name);
        all.extend(Some(limits).filter(|it| *it != StackLimits::empty(&it.name)));
        all.dyn_sort_by(|one, other| one.name.cmp(&other.name));
    }

    /// Returns a service spec without its requests for the kinds of devices that an admin has given its stack a quota
    /// for. The requests that remain are host access, which is reserved for admins.
    pub fn without_granted_devices<'a>(&self, spec: &'a ServiceSpec) -> Cow<'a, ServiceSpec> {
        let limits = self.limits_of_stack(stack_of(&spec.labels));
        let Some(limits) = limits.filter(|it| !it.devices.is_empty()) else {
            return Cow::Borrowed(spec);
        };
        let mut spec = spec.clone();
        let template = &mut spec.task_template;
        let auxiliaries = template.companions.iter_mut().flat_map(|it| &mut it.resources);
        let resources = template.resources.iter_mut().chain(auxiliaries);
        for reserved in resources.flat_map(|it| &mut it.reservations) {
            let granted = || limits.devices.keys();
            reserved.devices.retain(|it| !granted().any(|kind| kind.includes(it.kind.as_str())));
        }
        Cow::Owned(spec)
    }

    pub fn check_stack_limits(&self) -> Result<(), String> {
        let mut names = std::collections::BTreeSet::new();
        for limits in self.stacks.iter().flatten() {
            limits.check()?;
            if !names.insert(&limits.name) {
                return Err(format!("the stack {} must be listed only once", limits.name));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn invalid_limits_are_rejected_with_their_value() {
        let check = |stacks: Value| {
            let spec: ClusterSpec = serde_json::from_value(json!({ "Stacks": stacks })).unwrap();
            spec.check_stack_limits()
        };
        let valid = json!({"Name": "shop", "Domains": ["shop.test"], "BackupLocations": ["/b"]});
        assert_eq!(check(json!([valid])), Ok(()));
        for (stacks, expected) in [
            (json!([valid, valid]), "only once"),
            (json!([{"Name": ""}]), "not the name of a stack"),
            (json!([{"Name": "a", "Domains": ["*.a.test"]}]), "\"*.a.test\" is not a domain"),
            (json!([{"Name": "a", "BackupLocations": ["/b/../etc"]}]), "absolute path"),
            (json!([{"Name": "a", "BackupLabels": ["dump=true"]}]), "swarm.backup.KEY=VALUE"),
        ] {
            let error = check(stacks).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
