//! Decides whether a deployer may change a service's routing labels. The route table keeps stacks apart in any case; this
//! check turns a route that would wait, or a site that would go offline, into an error before anything is stored.

use std::collections::{BTreeMap, BTreeSet};

use super::claims::RouteOwnershipMetadata;
use super::host_owners::{
    ANY_HOST, HostNameOwners, claimed_hosts, owned_host_message, parent_wildcard,
};
use super::services::{RoutedService, RoutedServices};
use super::traefik::{TraefikNames, TraefikObjectKind};
use super::{RouteConflictKind, RouteDiagnostic, RouteTable, TraefikLabelOwner};
use crate::Labels;

/// A deployer's change to the routing labels of one service. Each label set includes the [`RouteOwnershipMetadata`] that
/// managers add.
#[derive(Clone, Copy, Debug)]
pub struct RouteChangeByDeployer<'a> {
    pub service: &'a str,
    /// The service's routing labels after the change.
    pub labels: &'a Labels,
    /// The routing labels of all services before the change, by name.
    pub present: &'a BTreeMap<String, Labels>,
    /// Whether the built-in reverse proxy or a Traefik service in the cluster handles Traefik labels.
    pub traefik: TraefikLabelOwner,
}

impl RouteChangeByDeployer<'_> {
    /// Validates a deployer's change to a service's routing labels. Problems that the service already had are accepted,
    /// so that it can still be updated.
    pub fn check(&self) -> Result<(), String> {
        let new = RoutedService::new(self.service, self.labels);
        let present = RoutedServices::new(self.present.iter().map(|(name, it)| (&**name, it)));
        self.check_new_hosts(&new, &present)?;
        let before = self.table(self.present.get(self.service));
        let after = self.table(Some(self.labels));
        let mut conflicts = after.conflicts.iter().filter(|it| !before.conflicts.contains(it));
        let refused = conflicts
            .find(|it| it.service == self.service && it.kind != RouteConflictKind::AddressServed);
        if let Some(conflict) = refused {
            return Err(conflict.text.clone());
        }
        match self.traefik {
            TraefikLabelOwner::BuiltInProxy => self.check_references(&new, &before, &after),
            TraefikLabelOwner::TraefikService => check_for_traefik_service(&new, &present),
        }
    }

    /// Computes the route table that would result if the service had the given labels.
    fn table(&self, labels: Option<&Labels>) -> RouteTable {
        let others = self.present.iter().filter(|(name, _)| *name != self.service);
        let all = others.map(|(name, it)| (&**name, it)).chain(labels.map(|it| (self.service, it)));
        RouteTable::of(all.map(|(name, labels)| (name, labels, Vec::new())), true)
    }

    /// Checks that no other stack owns a host name that this change of routing labels adds, including the host names of
    /// disabled routes. A stack that owns a wildcard also owns the names below it, unless an admin has assigned their
    /// domain to the stack that is being changed.
    fn check_new_hosts(
        &self,
        new: &RoutedService<'_>,
        present: &RoutedServices<'_>,
    ) -> Result<(), String> {
        let owners = HostNameOwners::of(present);
        let had = present.get(self.service).map(|it| claimed_hosts(it.name, it.labels));
        for host in &claimed_hosts(self.service, self.labels) - &had.unwrap_or_default() {
            if host == ANY_HOST || owners.is_claimed_by_namespace(new, &host) {
                continue;
            }
            let wildcard = parent_wildcard(&host).filter(|_| new.origin.domains.is_empty());
            let name = wildcard.filter(|_| !owners.is_claimed(&host)).unwrap_or(host);
            if let Some(owner) = owners.other_owner(new, &name) {
                return Err(owned_host_message(&name, owner, new));
            }
        }
        Ok(())
    }

    /// Checks that no route breaks when a deployer edits routing labels that an admin wrote. After such an edit, the
    /// labels can no longer refer to other stacks, and other stacks can no longer refer to them.
    fn check_references(
        &self,
        new: &RoutedService<'_>,
        before: &RouteTable,
        after: &RouteTable,
    ) -> Result<(), String> {
        let Some(mut unchanged) = self.present.get(self.service).cloned() else { return Ok(()) };
        let mut origin = RouteOwnershipMetadata::from_labels(&unchanged);
        if !origin.claims.author.is_admin() {
            return Ok(());
        }
        origin.claims.author = new.origin.claims.author;
        origin.write(&mut unchanged);
        let confined = self.table(Some(&unchanged));
        let is_caused = |it: &&RouteDiagnostic| {
            it.drops_route && confined.notes.contains(it) && !before.notes.contains(it)
        };
        after.notes.iter().find(is_caused).map_or(Ok(()), |note| {
            Err(format!(
                "a deployer's labels resolve only inside the stack, so the change would disable a \
                 route of service {} ({}: {}); ask an admin to make the change",
                note.service, note.label, note.text
            ))
        })
    }
}

/// Checks routing labels that a Traefik service will read. Traefik does not isolate stacks, so the change must add
/// neither a name that another stack defines nor a rule that matches every host.
fn check_for_traefik_service(
    new: &RoutedService<'_>,
    present: &RoutedServices<'_>,
) -> Result<(), String> {
    let names = TraefikNames::of(new.name, new.labels);
    let had = present.get(new.name).map(|it| TraefikNames::of(it.name, it.labels));
    let had = had.unwrap_or_default();
    if names.matches_any_host && !had.matches_any_host {
        return Err("Traefik would apply a rule without Host(`…`) to the hosts of other stacks: \
                    name the host in the rule"
            .to_owned());
    }
    let (defined, used) = (&names.defined - &had.defined, &names.used - &had.used);
    for other in present.iter().filter(|it| it.namespace() != new.namespace()) {
        let theirs: BTreeSet<_> = TraefikNames::of(other.name, other.labels).defined;
        let used = used
            .iter()
            .filter(|(kind, _)| *kind != TraefikObjectKind::Middleware || !new.may_use(other));
        if let Some((kind, name)) = defined.iter().chain(used).find(|it| theirs.contains(it)) {
            return Err(format!(
                "the Traefik {} {name} belongs to {}: use another name",
                kind.as_str(),
                other.description()
            ));
        }
    }
    Ok(())
}
