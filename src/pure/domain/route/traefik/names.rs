//! What the Traefik labels of one service name, read without regard to other services.

use std::collections::BTreeSet;

use super::{ServiceTraefikDefinitions, split};
use crate::Labels;
use crate::route::host_owners::{ANY_HOST, hosts_of_rule};
use crate::route::labels::list;
use crate::route::{RouteRule, rule};

/// The rules of a service's routers, except invalid ones.
pub(in crate::route) fn rules(service: &str, labels: &Labels) -> Vec<RouteRule> {
    let own = ServiceTraefikDefinitions::read(service, labels, &mut Vec::new());
    let routers = own.iter().flat_map(|it| it.routers.values());
    routers.filter_map(|settings| rule::parse(settings.0.get("rule")?).ok()).collect()
}

/// The label with the rule of a route; `None` if the route is not a Traefik router.
pub(in crate::route) fn rule_label(route: &str) -> Option<String> {
    let (router, _) = route.rsplit_once(super::SUFFIX)?;
    Some(format!("traefik.http.routers.{router}.rule"))
}

/// A kind of object that Traefik labels define.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::route) enum TraefikObjectKind {
    Router,
    Pool,
    Middleware,
}

impl TraefikObjectKind {
    /// Traefik's word for the kind.
    pub(in crate::route) const fn as_str(self) -> &'static str {
        match self {
            Self::Router => "router",
            Self::Pool => "service",
            Self::Middleware => "middleware",
        }
    }
}

/// The routers, pools and middlewares that a service's labels define and refer to.
#[derive(Debug, Default)]
pub(in crate::route) struct TraefikNames {
    pub(in crate::route) defined: BTreeSet<(TraefikObjectKind, String)>,
    pub(in crate::route) used: BTreeSet<(TraefikObjectKind, String)>,
    /// Whether a rule can match hosts that it does not name.
    pub(in crate::route) matches_any_host: bool,
}

impl TraefikNames {
    pub(in crate::route) fn of(service: &str, labels: &Labels) -> Self {
        let mut names = Self::default();
        let Some(own) = ServiceTraefikDefinitions::read(service, labels, &mut Vec::new()) else {
            return names;
        };
        let groups = [
            (TraefikObjectKind::Router, &own.routers),
            (TraefikObjectKind::Pool, &own.pools),
            (TraefikObjectKind::Middleware, &own.middlewares),
        ];
        for (kind, definitions) in groups {
            names.defined.extend(definitions.keys().map(|name| (kind, name.clone())));
            for (setting, value) in definitions.values().flat_map(|it| &it.0) {
                let kind = match setting.as_str() {
                    "service" | "errors.service" => TraefikObjectKind::Pool,
                    "middlewares" | "chain.middlewares" => TraefikObjectKind::Middleware,
                    _ => continue,
                };
                let references = list(value);
                let local = references.iter().map(|it| split(it)).filter(|it| it.1.is_none());
                names.used.extend(local.map(|(name, _)| (kind, name.to_owned())));
            }
        }
        let rules = rules(service, labels);
        names.matches_any_host = rules.iter().any(|it| hosts_of_rule(it).contains(ANY_HOST));
        names
    }
}
