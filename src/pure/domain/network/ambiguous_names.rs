//! Finds the DNS names that may lead a service to the wrong stack, although [its own stack wins](super::names).

use std::collections::{BTreeMap, BTreeSet};

use super::names::{NameKind, NameOwner, hostname_pattern, retain_preferred};
use crate::ServiceSpec;
use crate::access::stack_of;
use crate::collections::CollectMap as _;
use crate::route::{TraefikLabelOwner, has_routing_labels};
use crate::validate::ENGINE_NETWORKS;

/// A service with its DNS names, in lower case, by network.
#[derive(Debug)]
struct NamedService<'a> {
    spec: &'a ServiceSpec,
    stack: &'a str,
    networks: BTreeMap<&'a str, Vec<(String, NameKind)>>,
}

type Owner<'a> = NameOwner<'a, (&'a ServiceSpec, &'a str)>;

/// The names that services of several stacks have.
#[derive(Debug)]
pub struct SharedNames<'a> {
    services: Vec<NamedService<'a>>,
    owners: BTreeMap<String, Vec<Owner<'a>>>,
}

/// A name that resolves to several other stacks for a client, or to another stack although the client's own has it too.
#[derive(Debug)]
pub struct AmbiguousName<'a> {
    /// The DNS name, in lower case.
    pub name: &'a str,
    /// The service whose tasks would look the name up.
    pub client: &'a ServiceSpec,
    /// The services that the name resolves to, in the order of their names.
    pub targets: Vec<&'a ServiceSpec>,
    /// A service of the client's stack that has the name, but in none of the client's networks.
    pub unreachable: Option<&'a ServiceSpec>,
    /// Whether the client's spec has the name as that of a host.
    pub is_used: bool,
}

impl<'a> NamedService<'a> {
    fn new(spec: &'a ServiceSpec, network_name: &dyn Fn(&'a str) -> &'a str) -> Self {
        let mut common = vec![(spec.name.to_ascii_lowercase(), NameKind::Service)];
        common.extend(hostname_pattern(spec).map(|it| (it, NameKind::Hostname)));
        let template = &spec.task_template.networks;
        let attachments = if template.is_empty() { &spec.networks } else { template };
        let overlays =
            attachments.iter().filter(|it| !ENGINE_NETWORKS.contains(&it.target.as_str()));
        let networks = overlays.map(|it| {
            let aliases = it.aliases.iter().map(|it| (it.to_ascii_lowercase(), NameKind::Alias));
            (network_name(&it.target), aliases.chain(common.clone()).collect())
        });
        let default = attachments.is_empty().then(|| (super::DEFAULT_NETWORK, common.clone()));
        Self {
            spec,
            stack: stack_of(&spec.labels),
            networks: networks.chain(default).collect_map(),
        }
    }
}

impl<'a> SharedNames<'a> {
    /// Indexes the names of all services. `network_name` returns the name of the network that a spec refers to.
    pub fn new(
        specs: impl Iterator<Item = &'a ServiceSpec>,
        network_name: &dyn Fn(&'a str) -> &'a str,
    ) -> Self {
        let originals = specs.filter(|it| !it.is_one_off() && it.managed_canary_of().is_none());
        let services: Vec<_> = originals.map(|it| NamedService::new(it, network_name)).collect();
        let mut owners = BTreeMap::<_, Vec<Owner<'a>>>::new();
        for NamedService { spec, stack, networks } in &services {
            for (network, names) in networks {
                for (name, kind) in names {
                    let owner = NameOwner { stack, kind: *kind, service: (*spec, *network) };
                    owners.entry(name.clone()).or_default().push(owner);
                }
            }
        }
        owners.retain(|_, owners| spans_stacks(owners));
        Self { services, owners }
    }

    /// The ambiguous names of all clients.
    pub fn all(&self) -> impl Iterator<Item = AmbiguousName<'_>> {
        self.services.iter().flat_map(|client| self.of(client))
    }

    pub fn for_client(&self, service: &str) -> Vec<AmbiguousName<'_>> {
        self.services
            .iter()
            .filter(|it| it.spec.name == service)
            .flat_map(|it| self.of(it))
            .collect()
    }

    /// The names of a service that are ambiguous for other services.
    pub fn for_target(&self, service: &str) -> Vec<AmbiguousName<'_>> {
        let Some(target) = self.services.iter().find(|it| it.spec.name == service) else {
            return Vec::new();
        };
        let names: BTreeSet<_> =
            target.networks.values().flatten().map(|it| it.0.as_str()).collect();
        let clients = self
            .services
            .iter()
            .filter(|client| client.networks.keys().any(|it| target.networks.contains_key(it)));
        let found = clients
            .flat_map(|client| names.iter().filter_map(move |name| self.check(client, name)));
        found.filter(|it| it.targets.iter().any(|it| it.name == service)).collect()
    }

    fn of<'s>(&'s self, client: &'s NamedService<'a>) -> Vec<AmbiguousName<'s>> {
        self.owners.keys().filter_map(|name| self.check(client, name)).collect()
    }

    fn check(&self, client: &NamedService<'a>, name: &str) -> Option<AmbiguousName<'_>> {
        let (name, owners) =
            self.owners.get_key_value(name).filter(|_| !client.spec.is_attachment())?;
        let is_own = |it: &&Owner<'_>| !it.stack.is_empty() && it.stack == client.stack;
        let mut found: Vec<_> = owners
            .iter()
            .filter(|it| client.networks.contains_key(it.service.1))
            .copied()
            .collect();
        retain_preferred(&mut found, client.stack);
        let unreachable = owners.iter().find(is_own).map(|it| it.service.0);
        if is_own(&found.first()?) || unreachable.is_none() && !spans_stacks(&found) {
            return None;
        }
        // Services with routes share a network so that a proxy reaches them, and Traefik connects to addresses.
        let is_for_proxy = TraefikLabelOwner::is_traefik(&client.spec.task_template.container_spec)
            || found.iter().all(|it| has_routing_labels(&it.service.0.labels));
        let is_used = uses_host(client.spec, name);
        (is_used || !is_for_proxy).then(|| {
            let targets = found.iter().map(|it| (&it.service.0.name, it.service.0)).collect_map();
            let targets = targets.into_values().collect();
            AmbiguousName { name, client: client.spec, targets, unreachable, is_used }
        })
    }
}

fn spans_stacks(owners: &[Owner<'_>]) -> bool {
    owners.iter().any(|it| it.stack != owners[0].stack)
}

/// Whether a variable, an argument or a label has a name in the place of a host: in a URL, before a port, or as the value of a
/// setting such as `DB_HOST`.
fn uses_host(spec: &ServiceSpec, name: &str) -> bool {
    let texts = spec
        .task_template
        .containers()
        .flat_map(|it| it.env.iter().chain(&it.command).chain(&it.args));
    let labels = spec.labels.values().filter(|it| it.contains("://"));
    let is_in_name = |it: char| it.is_ascii_alphanumeric() || "-_.".contains(it);
    texts.chain(labels).any(|text| {
        text.match_indices(name).any(|(at, _)| {
            let (before, after) = (
                text[..at].trim_end_matches("tasks.").to_ascii_lowercase(),
                &text[at + name.len()..],
            );
            let has_port = after
                .strip_prefix(':')
                .is_some_and(|it| it.starts_with(|it: char| it.is_ascii_digit()));
            let starts = ["//", "@", "host=", "hostname=", "addr=", "address=", "server="];
            !before.ends_with(is_in_name)
                && !after.starts_with(is_in_name)
                && (has_port || starts.iter().any(|it| before.ends_with(it)))
        })
    })
}
