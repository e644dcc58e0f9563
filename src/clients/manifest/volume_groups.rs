//! Adds a label to a stack's services that lists the volumes which must be on the same node, for cases in which the
//! scheduler would otherwise detect this too late.
//!
//! If a deployment waits for one service before it creates the next, the first service is scheduled before the other
//! services that share its volumes exist in the cluster.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::collections::CollectMap as _;

use super::StackService;

/// Adds the label `swarm.data.group` to each service that shares volumes with other services. When the service is first
/// scheduled, the label makes the scheduler also take the volumes of those other services into account.
pub fn label(services: &mut BTreeMap<String, StackService>) {
    if !services.values().flat_map(|it| it.depends_on.values()).any(|it| it.is_awaited()) {
        return;
    }
    let replicated = services.iter().filter(|(_, it)| !it.spec.mode.is_per_node());
    let mounted: BTreeMap<String, BTreeSet<String>> =
        replicated.map(|(name, it)| (name.clone(), it.spec.common_volumes())).collect_map();
    for (name, own) in &mounted {
        let of_others = volumes_of_others(&mounted, name);
        let Some(spec) = services.get_mut(name).map(|it| &mut it.spec) else { continue };
        let has_several_slots = spec.mode.slots().is_some_and(|count| count > 1);
        if !of_others.is_empty() && (has_several_slots || !of_others.is_subset(own)) {
            spec.set_default_volume_group(&of_others);
        }
    }
}

/// Returns the volumes of all other services that share a volume with `service`, directly or transitively.
fn volumes_of_others(
    mounted: &BTreeMap<String, BTreeSet<String>>,
    service: &str,
) -> BTreeSet<String> {
    let mut others: Vec<_> =
        mounted.iter().filter(|(name, _)| *name != service).map(|(_, it)| it).collect();
    let mut found = BTreeSet::new();
    while let Some(index) =
        others.iter().position(|it| !it.is_disjoint(&mounted[service]) || !it.is_disjoint(&found))
    {
        found.extend(others.swap_remove(index).iter().cloned());
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volume_groups_are_transitive() {
        let services = [("db", "a"), ("backup", "a b"), ("web", "b"), ("redis", "c")];
        let volumes = |names: &str| names.split(' ').map(str::to_owned).collect::<BTreeSet<_>>();
        let mounted =
            services.into_iter().map(|(name, it)| (name.to_owned(), volumes(it))).collect();
        assert_eq!(volumes_of_others(&mounted, "db"), volumes("a b"));
        assert_eq!(volumes_of_others(&mounted, "redis"), BTreeSet::new());
    }
}
