//! Warnings about ambiguous DNS names, as far as the caller may see their services, and about a change of the primary network.
//!
//! If all services with a name have routes, or the client is Traefik, there is a warning only if the client's spec uses the name
//! as a host. An account that is limited to stacks is told only about names that its services have or use so, and not who else
//! has them.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::access::stack_of;
use swarm_domain::network::ambiguous_names::{AmbiguousName, SharedNames};
use swarm_domain::{ServiceId, ServiceSpec};
use swarm_state::State;

use crate::Caller;

/// The number of services that a warning lists.
const MAX_LISTED_SERVICES: usize = 4;

/// The warnings about ambiguous DNS names in one state, for one caller.
#[derive(Debug)]
pub struct AmbiguousNameWarnings<'a> {
    names: SharedNames<'a>,
    caller: &'a Caller,
}

impl<'a> AmbiguousNameWarnings<'a> {
    /// Prepares the warnings for the services with these names.
    pub fn new(state: &'a State, caller: &'a Caller, names: &[&str]) -> Self {
        let services = names.iter().filter_map(|it| Some(state.service_named(it)?.id)).collect();
        // Their neighbours may look them up, and find their own neighbours instead.
        Self::among(state, caller, &state.with_neighbours(&state.with_neighbours(&services)))
    }

    fn among(state: &'a State, caller: &'a Caller, services: &BTreeSet<ServiceId>) -> Self {
        let services =
            services.iter().filter_map(|id| state.service(*id)).filter(|it| !it.removing);
        let specs = services.filter_map(|it| state.current_spec(it)).map(|it| &**it);
        let network_name = |target: &'a str| {
            let network = state.network_by_target(target).and_then(|id| state.networks.get(&id));
            network.map_or(target, |it| it.name.as_str())
        };
        Self { names: SharedNames::new(specs, &network_name), caller }
    }

    pub fn of(&self, service: &str) -> Vec<String> {
        let mut warnings: Vec<_> =
            self.names.for_client(service).iter().filter_map(|it| self.for_client(it)).collect();
        let mut clients = BTreeMap::<_, Vec<_>>::new();
        for it in self.names.for_target(service).into_iter().filter(|it| it.client.name != service)
        {
            clients.entry(it.name).or_default().push(it.client);
        }
        warnings.extend(clients.into_iter().map(|(name, clients)| {
            format!(
                "{service} shares the name {name} with another stack's service, so {} may connect to the wrong one: rename it, \
                 or remove it from the shared network",
                self.list(&clients)
            )
        }));
        warnings
    }

    fn for_client(&self, found: &AmbiguousName<'_>) -> Option<String> {
        let sees = |it: &&ServiceSpec| self.caller.sees(&it.labels);
        let (name, client, targets) = (found.name, &found.client.name, self.list(&found.targets));
        if let Some(own) = found.unreachable.filter(sees) {
            return Some(format!(
                "for {client}, the name {name} resolves to {targets}, not to {}: give the two a common network in which it has \
                 that name",
                own.name
            ));
        }
        // Otherwise, the name itself would tell the caller something about other stacks.
        (found.is_used || found.targets.iter().any(sees)).then(|| {
            format!("for {client}, the name {name} is ambiguous, and resolves to {targets}: use a full name, STACK_SERVICE")
        })
    }

    fn list(&self, services: &[&ServiceSpec]) -> String {
        let visible = services.iter().filter(|it| self.caller.sees(&it.labels));
        let names: BTreeSet<_> = visible
            .clone()
            .map(|it| if it.is_attachment() { "a standalone container" } else { &it.name })
            .collect();
        let has_more = names.len() > MAX_LISTED_SERVICES || visible.count() < services.len();
        let listed = names.into_iter().take(MAX_LISTED_SERVICES);
        let all: Vec<_> = listed.chain(has_more.then_some("services of other stacks")).collect();
        match all.split_last() {
            Some((last, others)) if !others.is_empty() => {
                format!("{} and {last}", others.join(", "))
            }
            _ => all.concat(),
        }
    }
}

/// The warnings for a service that was just created or updated.
pub(crate) fn of_change(
    before: &State,
    after: &State,
    caller: &Caller,
    spec: &ServiceSpec,
) -> Vec<String> {
    let ambiguous = |state| AmbiguousNameWarnings::new(state, caller, &[&spec.name]).of(&spec.name);
    let Some(old) = before.service_named(&spec.name).and_then(|it| before.current_spec(it)) else {
        // The rest of a stack may not exist yet. Its deployment gets the warnings with the stack's list of services.
        return if stack_of(&spec.labels).is_empty() { ambiguous(after) } else { Vec::new() };
    };
    if old.task_template != spec.task_template {
        let mut warnings = ambiguous(after);
        if !warnings.is_empty() {
            let known = ambiguous(before);
            warnings.retain(|it| !known.contains(it));
        }
        return warnings;
    }
    let keeps_tasks = old.host_ports().eq(spec.host_ports());
    let changed = after
        .primary_network(spec)
        .filter(|it| keeps_tasks && Some(*it) != after.primary_network(old));
    Vec::from_iter(changed.and_then(|id| after.networks.get(&id)).map(|network| {
        format!(
            "{} is now the primary network of {}, but only for new tasks: if its server binds to its host name, force an update",
            network.name, spec.name
        )
    }))
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use swarm_domain::access::STACK;
    use swarm_domain::network::NetworkAttachmentSpec;
    use swarm_state::fixtures::{commit, create, network, service, small, version};

    use super::*;

    proptest! {
        #[test]
        fn the_neighbours_of_a_service_give_the_same_warnings_as_all_services(
            services in vec((0..6_usize, vec((2..9_u8, any::<bool>(), 0..2_u8), 0..3)), 1..12),
        ) {
            let mut state = small();
            let mut changes: Vec<_> = (2..9).map(|it| create(network(it))).collect();
            for (number, (stack, networks)) in (2..).zip(services) {
                let mut spec = ServiceSpec { name: service(number, 1).name, ..ServiceSpec::default() };
                spec.labels.insert(STACK.to_owned(), "s".repeat(stack));
                for (joined, is_by_id, alias) in networks {
                    let joined = network(joined);
                    spec.task_template.networks.push(NetworkAttachmentSpec {
                        target: if is_by_id { joined.id.to_string() } else { joined.name },
                        aliases: vec![format!("db{alias}")],
                        ..NetworkAttachmentSpec::default()
                    });
                }
                changes.extend([create(service(number, 1)), create(version(number, 1, spec))]);
            }
            commit(&mut state, changes).0.unwrap();
            let (caller, ids) = (Caller::Root, state.services.values().map(|it| it.id).collect());
            let all = AmbiguousNameWarnings::among(&state, &caller, &ids);
            for name in state.services.values().map(|it| it.name.as_str()) {
                prop_assert_eq!(AmbiguousNameWarnings::new(&state, &caller, &[name]).of(name), all.of(name));
            }
        }
    }
}
