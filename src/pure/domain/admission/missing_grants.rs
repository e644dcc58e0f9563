//! Computes all permissions that a service policy lacks for rejected services, so that one command can add them.

use super::device::includes_kind;
use super::paths::{covers, is_at_or_below};
use super::{Grant, MountAccess, SpecPolicy};
use crate::ServiceSpec;

impl SpecPolicy {
    /// Lists the permissions that the service policy lacks to accept the given services. Settings that no permission can
    /// allow are left out.
    pub fn lacks<'a>(&self, specs: impl IntoIterator<Item = &'a ServiceSpec>) -> Vec<Grant> {
        let (mut policy, mut lacks) = (self.clone(), Vec::new());
        for spec in specs {
            // Adding one permission may reveal that another is needed. For example, mounting a directory that contains
            // the engine's socket needs both `docker-socket` and a `bind-mount` permission.
            loop {
                let asked = policy.violations(spec).into_iter().filter_map(|it| it.grant);
                let Some(grant) = asked.into_iter().find(|it| !lacks.contains(it)) else { break };
                policy.allow(&grant);
                lacks.push(grant);
            }
        }
        let all = lacks.clone();
        lacks.retain(|grant| !all.iter().any(|other| other != grant && other.includes(grant)));
        lacks
    }
}

impl Grant {
    /// Whether this permission covers everything that another one permits.
    fn includes(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::BindMount(entry), Self::BindMount(path)) => match path.strip_suffix(":ro") {
                Some(path) => covers(entry, path, MountAccess::Read),
                None => covers(entry, path, MountAccess::Write),
            },
            (Self::Device(entry), Self::Device(path)) => {
                is_at_or_below(path, entry) || includes_kind(entry, path)
            }
            _ => false,
        }
    }
}
