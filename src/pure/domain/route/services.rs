//! The services from which a route table is computed, and which of them may refer to each other.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::claims::{RouteLabelAuthorRole, RouteOwnershipMetadata};
use super::dashboard::DASHBOARD_SERVICE;
use super::native::addresses;
use super::short_names::resolve_service_name;
use crate::Labels;
use crate::collections::CollectMap as _;
use crate::labels::ROUTE_SHARE;

/// The isolation scope of routing labels, usually a stack. It owns host names, and the names of routers, pools and
/// middlewares resolve within it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RouteNamespace<'a> {
    /// A stack. The empty name stands for the services outside all stacks.
    Stack(&'a str),
    /// A routing namespace for a single service that belongs to no stack and whose routes were created by a deployer with
    /// a label-scoped role grant. The service is isolated because that deployer has no permissions on the other services
    /// without a stack.
    Service(&'a str),
}

impl fmt::Display for RouteNamespace<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Stack(stack) => f.write_str(stack),
            Self::Service(service) => write!(f, "service:{service}"),
        }
    }
}

#[derive(Debug)]
pub(super) struct RoutedService<'a> {
    pub(super) name: &'a str,
    pub(super) labels: &'a Labels,
    pub(super) origin: RouteOwnershipMetadata,
}

impl<'a> RoutedService<'a> {
    pub(super) fn new(name: &'a str, labels: &'a Labels) -> Self {
        Self { name, labels, origin: RouteOwnershipMetadata::from_labels(labels) }
    }

    pub(super) fn namespace(&self) -> RouteNamespace<'_> {
        let RouteOwnershipMetadata { stack, claims, .. } = &self.origin;
        let is_isolated =
            stack.is_empty() && claims.author == RouteLabelAuthorRole::LabelScopedDeployer;
        if is_isolated || self.is_dashboard() {
            RouteNamespace::Service(self.name)
        } else {
            RouteNamespace::Stack(stack)
        }
    }

    /// Whether these are the labels of the published dashboard, and not those of a real service.
    pub(super) fn is_dashboard(&self) -> bool {
        self.name == DASHBOARD_SERVICE
    }

    pub(super) const fn is_by_admin(&self) -> bool {
        self.origin.claims.author.is_admin()
    }

    /// Whether this service's labels may use the middlewares and TLS options of another one, or authenticate with it.
    pub(super) fn may_use(&self, other: &Self) -> bool {
        self.namespace() == other.namespace()
            || other.is_by_admin() && (self.is_by_admin() || other.origin.is_shared)
    }

    /// The name that another service must list in its `swarm.route.share` label to share host names with this service:
    /// the name of this service or of its stack.
    pub(super) fn share_name(&self) -> String {
        match self.origin.stack.as_str() {
            "" => RouteNamespace::Service(self.name).to_string(),
            stack => stack.to_owned(),
        }
    }

    /// Whether the service's label [`ROUTE_SHARE`] names another service or its stack.
    pub(super) fn shares_with(&self, other: &Self) -> bool {
        let named = self.labels.get(ROUTE_SHARE);
        named.is_some_and(|text| addresses(text).any(|it| it == other.share_name()))
    }

    /// The service and its stack, for messages.
    pub(super) fn description(&self) -> String {
        match self.origin.stack.as_str() {
            "" => format!("the service {}", self.name),
            stack => format!("the stack {stack} (service {})", self.name),
        }
    }
}

/// All services with routing labels, by name.
#[derive(Debug)]
pub(super) struct RoutedServices<'a>(BTreeMap<&'a str, RoutedService<'a>>);

impl<'a> RoutedServices<'a> {
    pub(super) fn new(services: impl IntoIterator<Item = (&'a str, &'a Labels)>) -> Self {
        let services = services.into_iter();
        Self(services.map(|(name, labels)| (name, RoutedService::new(name, labels))).collect_map())
    }

    pub(super) fn get(&self, name: &str) -> Option<&RoutedService<'a>> {
        self.0.get(name)
    }

    /// The services in the order of their names.
    pub(super) fn iter(&self) -> impl Iterator<Item = &RoutedService<'a>> {
        self.0.values()
    }

    /// Resolves the host of a URL in a routing label, such as a forward auth URL, to a service. `near` is the service
    /// that has the label, and only services that it is allowed to use are found. If an admin wrote the label, a service
    /// that a deployer created in another stack is found too, but only by its full name.
    pub(super) fn resolve(&self, near: &str, host: &str) -> Option<String> {
        let user = self.get(near);
        let usable = self.iter().filter(|it| user.is_none_or(|user| user.may_use(it)));
        let usable: BTreeSet<&str> = usable.map(|it| it.name).collect();
        resolve_service_name(&usable, near, host).or_else(|| {
            let named = self.get(host.strip_prefix("tasks.").unwrap_or(host))?;
            (user?.is_by_admin() && !named.origin.stack.is_empty()).then(|| named.name.to_owned())
        })
    }
}
