//! The namespaces of Traefik's routers, pools and middlewares. Each stack has its own, and a reference resolves there
//! first. Only what admins wrote is visible across stacks.

use std::collections::BTreeMap;

use super::SUFFIX;
use crate::route::claims::RouteLabelAuthorRole;
use crate::route::labels::RoutingLabelGroup;
use crate::route::services::RoutedService;
use crate::route::{BackendScheme, PoolMember};

/// The definition of a named router, pool or middleware by the services of one namespace.
#[derive(Clone, Debug)]
pub(super) struct TraefikObjectDefinition<'a> {
    pub(super) name: String,
    pub(super) settings: RoutingLabelGroup,
    /// The first service that has this Traefik definition. References in the definition are resolved relative to this
    /// service.
    pub(super) service: &'a RoutedService<'a>,
    pub(super) services: Vec<&'a RoutedService<'a>>,
    /// Whether the services define this router, pool or middleware differently, in which case it is not used.
    pub(super) conflicts: bool,
    /// The services whose tasks make up the backend pool, if this Traefik definition is a pool.
    pub(super) members: Vec<(PoolMember, BackendScheme)>,
}

impl TraefikObjectDefinition<'_> {
    fn is_by_admins(&self) -> bool {
        self.services.iter().all(|it| it.is_by_admin())
    }

    fn is_unrecorded(&self) -> bool {
        self.services.iter().any(|it| it.origin.claims.author == RouteLabelAuthorRole::Unrecorded)
    }

    /// Whether this Traefik router or pool is merged with the one of the same name in another stack. Admins must have
    /// defined both. The label `swarm.route.share` is also required, unless both were defined before Traefik names were
    /// isolated per stack.
    pub(super) fn is_merged_with(&self, other: &Self) -> bool {
        let shares =
            |one: &Self, other: &Self| one.services.iter().any(|it| it.shares_with(other.service));
        self.is_by_admins()
            && other.is_by_admins()
            && !(self.conflicts || other.conflicts)
            && self.settings == other.settings
            && (self.is_unrecorded() && other.is_unrecorded()
                || shares(self, other)
                || shares(other, self))
    }

    pub(super) fn conflict_message(&self) -> String {
        let names: Vec<_> = self.services.iter().map(|it| it.name).collect();
        format!("{} define it differently, so it is ignored", names.join(" and "))
    }
}

/// All Traefik routers, all pools or all middlewares, by name. Each name has at most one definition per namespace
/// (usually a stack).
#[derive(Debug, Default)]
pub(super) struct TraefikDefinitionsByName<'a>(BTreeMap<String, Vec<TraefikObjectDefinition<'a>>>);

impl<'a> TraefikDefinitionsByName<'a> {
    /// Adds a service's definition of a Traefik router, pool or middleware to the service's namespace (usually its
    /// stack).
    pub(super) fn add(
        &mut self,
        service: &'a RoutedService<'a>,
        name: String,
        settings: &RoutingLabelGroup,
    ) -> &mut TraefikObjectDefinition<'a> {
        let all = self.0.entry(name.clone()).or_default();
        let known = all.iter().position(|it| it.service.namespace() == service.namespace());
        let index = known.unwrap_or_else(|| {
            let (settings, services, members) = (settings.clone(), Vec::new(), Vec::new());
            all.push(TraefikObjectDefinition {
                name,
                settings,
                service,
                services,
                conflicts: false,
                members,
            });
            all.len() - 1
        });
        let definition = &mut all[index];
        definition.conflicts |= definition.settings != *settings;
        definition.services.push(service);
        definition
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &TraefikObjectDefinition<'a>> {
        self.0.values().flatten()
    }

    /// The Traefik routers, pools or middlewares with the given name, from all namespaces.
    pub(super) fn named(&self, name: &str) -> &[TraefikObjectDefinition<'a>] {
        self.0.get(name).map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns this Traefik router or pool definition together with the same-named definitions of other stacks that are
    /// merged with it.
    pub(super) fn merged<'d>(
        &'d self,
        definition: &'d TraefikObjectDefinition<'a>,
    ) -> impl Iterator<Item = &'d TraefikObjectDefinition<'a>> {
        let all = self.named(&definition.name).iter();
        all.filter(move |it| {
            it.service.name == definition.service.name || it.is_merged_with(definition)
        })
    }

    /// The unique name of a Traefik router or pool in the route table. Among the definitions with the same name, one that
    /// an admin wrote keeps the plain name, and the others get their namespace (usually the stack) as a suffix. This
    /// keeps a deployer from changing the name of another stack's route.
    pub(super) fn table_name(&self, definition: &TraefikObjectDefinition<'a>) -> String {
        let TraefikObjectDefinition { name, service, .. } = definition;
        let by_admins = self.named(name).iter().filter(|it| it.is_by_admins());
        let first = by_admins.min_by_key(|it| !it.is_unrecorded());
        if first.is_some_and(|it| it.service.name == service.name) {
            format!("{name}{SUFFIX}")
        } else {
            format!("{name}{SUFFIX}:{}", service.namespace())
        }
    }

    /// Resolves a reference to a pool. Only an admin's labels can use the pool of another stack.
    pub(super) fn find_pool(
        &self,
        name: &str,
        user: &RoutedService<'_>,
    ) -> Result<Option<&TraefikObjectDefinition<'a>>, String> {
        self.find(name, user, |_| user.is_by_admin(), TraefikObjectDefinition::is_merged_with)
    }

    /// Resolves a reference to a middleware.
    pub(super) fn find_middleware(
        &self,
        name: &str,
        user: &RoutedService<'_>,
    ) -> Result<Option<&TraefikObjectDefinition<'a>>, String> {
        let is_visible =
            |it: &TraefikObjectDefinition<'a>| it.services.iter().any(|it| user.may_use(it));
        self.find(name, user, is_visible, |one, other| one.settings == other.settings)
    }

    /// Looks up a Traefik router, pool or middleware by name. The namespace (usually the stack) of the referring service
    /// is searched first, then the definitions that admins wrote in other namespaces. Among those, a definition that is
    /// shared with all stacks takes precedence, and then one from before Traefik names were isolated per stack.
    fn find(
        &self,
        name: &str,
        user: &RoutedService<'_>,
        is_visible: impl Fn(&TraefikObjectDefinition<'a>) -> bool,
        is_equivalent: impl Fn(&TraefikObjectDefinition<'a>, &TraefikObjectDefinition<'a>) -> bool,
    ) -> Result<Option<&TraefikObjectDefinition<'a>>, String> {
        let is_own = |it: &TraefikObjectDefinition<'a>| it.service.namespace() == user.namespace();
        let precedence = |it: &TraefikObjectDefinition<'a>| {
            let is_shared = it.services.iter().any(|it| it.origin.is_shared);
            (is_own(it), is_shared, it.is_unrecorded())
        };
        let all = self.named(name).iter();
        let mut found: Vec<_> =
            all.filter(|it| is_own(it) || it.is_by_admins() && is_visible(it)).collect();
        let best = found.iter().map(|it| precedence(it)).max();
        found.retain(|it| Some(precedence(it)) == best);
        let Some((first, others)) = found.split_first() else { return Ok(None) };
        if let Some(conflicting) = found.iter().find(|it| it.conflicts) {
            return Err(conflicting.conflict_message());
        }
        match others.iter().find(|it| !is_equivalent(first, it)) {
            Some(other) => Err(format!(
                "{} and {} are in different stacks and have conflicting definitions of this \
                 name: rename one definition, or define the name in this stack",
                first.service.name, other.service.name
            )),
            None => Ok(Some(*first)),
        }
    }

    /// A hint to append to the error for an unresolved Traefik name, if the name exists in a stack that the service may
    /// not refer to.
    pub(super) fn hint_about_other_stacks(&self, name: &str) -> &'static str {
        if self.named(name).is_empty() {
            ""
        } else {
            "; another stack has this name, but a deployer's labels apply only inside their stack"
        }
    }
}
