//! Parses the labels of Traefik 2 and 3. Any service can define routers, pools and middlewares for its stack to use.

mod defaults;
mod definitions;
mod names;

use std::collections::{BTreeMap, BTreeSet};

use self::defaults::{fill_defaults, is_redirect, to_https};
use self::definitions::{TraefikDefinitionsByName, TraefikObjectDefinition};
pub(super) use self::names::{TraefikNames, TraefikObjectKind, rule_label, rules};
use super::health_check::health_check;
use super::labels::{LabelDiagnostics, RoutingLabelGroup, is_on};
use super::native::may_have_certificate;
use super::pause::PausedHosts;
use super::services::{RoutedService, RoutedServices};
use super::settings::{RouterTls, entry_points, member, sticky};
use super::{
    Middleware, Route, RouteBackendPool, RouteDiagnostic, RouteTable, middleware, rule, traefik_v1,
};
use crate::Labels;
use crate::collections::CollectMap as _;

/// The suffix of the names of Traefik routers and backend pools in the route table.
const SUFFIX: &str = "@traefik";
/// The maximum nesting depth of `chain` middlewares.
const MAX_CHAIN: usize = 8;
/// The maximum number of middlewares that one name may expand to, which bounds nested chains.
const MAX_MIDDLEWARES: usize = 64;

/// The Traefik routers, pools and middlewares that all services define.
#[derive(Debug)]
pub(super) struct TraefikDefinitions<'a> {
    /// All services with routing labels.
    all: &'a RoutedServices<'a>,
    routers: TraefikDefinitionsByName<'a>,
    pools: TraefikDefinitionsByName<'a>,
    /// The Traefik middleware definitions, by name. Middlewares of Traefik's file provider (`auth@file`) are also keyed
    /// by the service that defines them, so each service can have its own.
    middlewares: TraefikDefinitionsByName<'a>,
    /// The named sets of TLS options, each with its service and whether it accepts clients without a certificate.
    tls: Vec<(&'a RoutedService<'a>, String, bool)>,
    /// A cache of the middlewares that routers have referenced, or the errors from building them, by name and service.
    built_middlewares: BTreeMap<(String, &'a str), Result<Vec<Middleware>, String>>,
}

/// The Traefik routers, pools and middlewares that one service defines.
#[derive(Debug, Default)]
pub(super) struct ServiceTraefikDefinitions {
    pub(super) routers: BTreeMap<String, RoutingLabelGroup>,
    pub(super) pools: BTreeMap<String, RoutingLabelGroup>,
    pub(super) middlewares: BTreeMap<String, RoutingLabelGroup>,
    /// The named sets of Traefik TLS options.
    tls: BTreeMap<String, RoutingLabelGroup>,
    /// The Traefik 1 labels, keyed by Traefik 1 segment name (a part of a service with its own port).
    pub(super) v1_segments: BTreeMap<String, RoutingLabelGroup>,
}

/// The part of a label's key after `traefik.`.
pub(super) fn key(label: &str) -> Option<&str> {
    let is_mine = label.get(..8)?.eq_ignore_ascii_case("traefik.");
    if is_mine { label.get(8..) } else { None }
}

pub(super) fn is_enabled(labels: &Labels) -> bool {
    let enable = labels.iter().find(|(label, _)| label.eq_ignore_ascii_case("traefik.enable"));
    enable.is_none_or(|(_, value)| is_on(value))
}

impl<'a> TraefikDefinitions<'a> {
    /// Creates an empty set of Traefik definitions. `all` holds all services with routing labels.
    pub(super) fn new(all: &'a RoutedServices<'a>) -> Self {
        Self {
            all,
            routers: TraefikDefinitionsByName::default(),
            pools: TraefikDefinitionsByName::default(),
            middlewares: TraefikDefinitionsByName::default(),
            tls: Vec::new(),
            built_middlewares: BTreeMap::new(),
        }
    }

    /// Reads the Traefik labels of a service. `port` is the port on which its tasks are known to listen.
    pub(super) fn read(
        &mut self,
        service: &'a RoutedService<'a>,
        port: Option<u16>,
        all: &mut Vec<RouteDiagnostic>,
    ) {
        let Some(own) = ServiceTraefikDefinitions::read(service.name, service.labels, all) else {
            return;
        };
        let mut notes = LabelDiagnostics { all, service: service.name, label: "" };
        for (name, mut settings) in own.pools {
            let member = member(&mut settings, service.name, port, &mut notes, &name);
            self.pools.add(service, name, &settings).members.push(member);
        }
        for (name, settings) in own.routers {
            self.routers.add(service, name, &settings);
        }
        for (name, settings) in own.middlewares {
            if split(&name).1.is_some() {
                self.middlewares.add(service, defined_at(&name, service.name), &settings);
            }
            self.middlewares.add(service, name, &settings);
        }
        for (name, options) in own.tls {
            let is_open = !options.0.keys().any(|setting| setting.starts_with("clientauth"));
            self.tls.push((service, name, is_open));
        }
    }

    pub(super) fn add_to(mut self, table: &mut RouteTable) {
        let routers = std::mem::take(&mut self.routers);
        for router in routers.iter() {
            let label = format!("traefik.http.routers.{}", router.name);
            let service = router.service.name;
            if router.conflicts {
                report_conflict(router, &label, &mut table.notes);
            } else if routers.merged(router).next().is_some_and(|it| it.service.name == service) {
                let mut notes = LabelDiagnostics { all: &mut table.notes, service, label: &label };
                let route = self.route(routers.table_name(router), router, &mut notes);
                table.routes.extend(route);
            }
        }
        let pools = self.pools.iter().map(|it| (self.pools.table_name(it), it)).collect_map();
        for route in &table.routes {
            let pages = route.middlewares.iter().filter_map(|it| match it {
                Middleware::ErrorPages { pool, .. } => Some(pool),
                _ => None,
            });
            for name in std::iter::once(&route.pool).chain(pages) {
                if !table.pools.contains_key(name) {
                    let pool = pools.get(name).map(|it| self.pool(it, &mut table.notes));
                    table.pools.insert(name.clone(), pool.unwrap_or_default());
                }
            }
        }
    }

    /// Whether each set of TLS options that a service may use accepts clients without a certificate.
    fn tls_options(&self, user: &RoutedService<'_>) -> BTreeMap<String, bool> {
        let mut options = BTreeMap::new();
        for (_, name, is_open) in self.tls.iter().filter(|(service, ..)| user.may_use(service)) {
            *options.entry(name.clone()).or_insert(true) &= *is_open;
        }
        options
    }

    fn route(
        &mut self,
        name: String,
        router: &TraefikObjectDefinition<'a>,
        notes: &mut LabelDiagnostics<'_>,
    ) -> Option<Route> {
        let (service, settings) = (router.service, &mut router.settings.clone());
        let text = settings.take("rule").unwrap_or_default();
        let length = text.len() as u64;
        let rule = rule::parse(&text).map_err(|error| notes.reject("rule", error)).ok()?;
        let pool = self.pool_name(&settings.take("service").unwrap_or_default(), service);
        let pool = pool.map_err(|error| notes.reject("service", error)).ok()?;
        let priority = match settings.take_number::<i64>("priority") {
            Ok(Some(0) | None) => length,
            Ok(Some(number)) => u64::try_from(number).unwrap_or(0),
            Err(error) => {
                notes.ignore("priority", error);
                length
            }
        };
        let mut middlewares = Vec::new();
        for reference in settings.take_list("middlewares") {
            match self.middleware(&reference, service, notes.all, 0) {
                Ok(found) => middlewares.extend(found),
                Err(error) => {
                    notes.reject("middlewares", format!("{reference}: {error}"));
                    return None;
                }
            }
        }
        let tls = RouterTls::take(settings, &self.tls_options(service), notes)?;
        let (http, https) = entry_points(settings, &tls, notes)?;
        settings.take("rulesyntax");
        for setting in settings.0.keys() {
            notes.ignore(setting, "this setting has no effect");
        }
        let mut names = tls.names;
        if names.is_empty() {
            let mut hosts = Vec::new();
            rule::hosts(&rule, &mut hosts);
            names = hosts.into_iter().map(str::to_owned).collect();
        }
        let mut seen = BTreeSet::new();
        names.retain(|name| https && may_have_certificate(name) && seen.insert(name.clone()));
        let (service, page) = (service.name.to_owned(), None);
        Some(Route {
            name,
            service,
            rule,
            priority,
            http,
            https,
            names,
            middlewares,
            pool,
            page,
            raw_path: false,
            paused: PausedHosts::new(),
        })
    }

    /// Resolves a router's pool reference to its name in the table.
    fn pool_name(&self, reference: &str, user: &RoutedService<'_>) -> Result<String, String> {
        let name = match split(reference) {
            (name, None) => name,
            ("noop", Some("internal")) => return Ok(reference.to_owned()),
            ("api" | "dashboard", Some("internal")) => {
                return Err(
                    "Traefik's dashboard is not available: use `swarm dashboard`".to_owned()
                );
            }
            (name, Some("internal")) => return Err(format!("{name}@internal is not supported")),
            (_, Some(provider)) => {
                return Err(unsupported_provider_message(provider, "define it by labels"));
            }
        };
        let pool = self.pools.find_pool(name, user)?.ok_or_else(|| {
            format!(
                "no service defines {name}: set \
                 traefik.http.services.{name}.loadbalancer.server.port{}",
                self.pools.hint_about_other_stacks(name)
            )
        })?;
        Ok(self.pools.table_name(pool))
    }

    fn pool(
        &self,
        definition: &TraefikObjectDefinition<'a>,
        all: &mut Vec<RouteDiagnostic>,
    ) -> RouteBackendPool {
        let TraefikObjectDefinition { name, service, .. } = definition;
        let label = format!("traefik.http.services.{name}");
        let mut notes = LabelDiagnostics { all, service: service.name, label: &label };
        let settings = &mut definition.settings.clone();
        let sticky = sticky(&format!("{name}{SUFFIX}"), settings);
        let check =
            health_check(settings).map_err(|error| notes.ignore("loadbalancer.healthcheck", error));
        if settings.take("loadbalancer.passhostheader").is_some_and(|text| !is_on(&text)) {
            notes.ignore(
                "loadbalancer.passhostheader",
                "the client's Host header is passed to tasks, unless a headers middleware replaces it",
            );
        }
        // Responses are always streamed, and task certificates are not verified.
        settings.take_prefixed("loadbalancer.responseforwarding");
        settings.take("loadbalancer.serverstransport");
        for setting in settings.0.keys() {
            notes.ignore(setting, "this setting has no effect");
        }
        let scheme = definition.members.first().map(|(_, scheme)| *scheme).unwrap_or_default();
        let members = self.pools.merged(definition).flat_map(|it| &it.members);
        let members = members.map(|(member, _)| member.clone()).collect();
        let check = check.ok().flatten();
        RouteBackendPool { members, scheme, sticky, check, ..RouteBackendPool::default() }
    }

    /// Resolves the name of a Traefik middleware that a service (`at`) refers to in its labels.
    fn middleware(
        &mut self,
        reference: &str,
        at: &RoutedService<'_>,
        all: &mut Vec<RouteDiagnostic>,
        depth: usize,
    ) -> Result<Vec<Middleware>, String> {
        let (name, provider) = split(reference);
        let own = defined_at(reference, at.name);
        let key = match provider {
            None => name,
            Some(_) if !self.middlewares.named(&own).is_empty() => &own,
            Some(_) => reference,
        };
        let definition = match (self.middlewares.find_middleware(key, at)?, provider) {
            (Some(definition), _) => definition,
            _ if is_redirect(name) => return Ok(vec![to_https()]),
            (None, Some(provider)) => {
                let text = "pass the file to `swarm stack deploy --traefik-file FILE`, or define it by \
                     labels (traefik.http.middlewares.";
                return Err(unsupported_provider_message(
                    provider,
                    &format!("{text}{reference}.…)"),
                ));
            }
            (None, None) => {
                let hint = self.middlewares.hint_about_other_stacks(name);
                return Err(format!(
                    "no service defines this middleware, which may restrict access{hint}"
                ));
            }
        };
        let (definer, service) = (definition.service, definition.service.name);
        let key = (key.to_owned(), service);
        if let Some(known) = self.built_middlewares.get(&key) {
            return known.clone();
        }
        let mut settings = definition.settings.clone();
        let is_chain = settings.0.contains_key("chain.middlewares");
        let label = format!("traefik.http.middlewares.{name}");
        let built = if is_chain && depth < MAX_CHAIN {
            self.built_middlewares.insert(key.clone(), Err("its chain includes itself".to_owned()));
            let mut all_parts = Vec::new();
            let parts = settings.take_list("chain.middlewares");
            let outcome = parts.iter().try_for_each(|part| {
                all_parts.extend(self.middleware(part, definer, all, depth + 1)?);
                let fits = all_parts.len() <= MAX_MIDDLEWARES;
                fits.then_some(()).ok_or_else(|| "its chain has too many middlewares".to_owned())
            });
            outcome.map(|()| all_parts)
        } else if is_chain {
            Err("its middleware chain is nested too deeply".to_owned())
        } else {
            let made = middleware::build(&mut settings);
            made.and_then(|made| {
                self.resolve_references(
                    made,
                    definer,
                    &mut LabelDiagnostics { all, service, label: &label },
                )
            })
        };
        if built.is_ok() {
            middleware::report_unused(
                &settings,
                &mut LabelDiagnostics { all, service, label: &label },
            );
        }
        self.built_middlewares.insert(key, built.clone());
        built
    }

    /// Resolves the services and pools that middlewares refer to.
    fn resolve_references(
        &self,
        made: Vec<Middleware>,
        definer: &RoutedService<'_>,
        notes: &mut LabelDiagnostics<'_>,
    ) -> Result<Vec<Middleware>, String> {
        let mut resolved = Vec::new();
        for mut middleware in made {
            match &mut middleware {
                Middleware::ForwardAuth(auth) => auth.resolve_service(self.all, notes.service)?,
                Middleware::ErrorPages { pool, .. } => match self.pool_name(pool, definer) {
                    Ok(name) => *pool = name,
                    Err(error) => {
                        notes.ignore("errors.service", error);
                        continue;
                    }
                },
                _ => {}
            }
            resolved.push(middleware);
        }
        Ok(resolved)
    }
}

impl ServiceTraefikDefinitions {
    /// Reads the definitions of a service, with Traefik's defaults; `None` if it has no Traefik labels or is disabled.
    fn read(service: &str, labels: &Labels, all: &mut Vec<RouteDiagnostic>) -> Option<Self> {
        if !is_enabled(labels) {
            return None;
        }
        let mut notes = LabelDiagnostics { all, service, label: "" };
        let mut own = Self::of(labels, &mut notes)?;
        if own.routers.is_empty() && own.pools.is_empty() {
            traefik_v1::add(&mut own, service, &mut notes);
        }
        fill_defaults(&mut own, service, &mut notes);
        Some(own)
    }

    /// Groups labels by the object that they define; `None` if there are no Traefik labels.
    fn of(labels: &Labels, notes: &mut LabelDiagnostics<'_>) -> Option<Self> {
        let mut own = Self::default();
        let (mut is_mine, mut is_stream) = (false, false);
        for (label, value) in labels {
            let Some(key) = key(label) else { continue };
            is_mine = true;
            let lower = key.to_ascii_lowercase();
            let kind = match lower.split('.').take(2).collect::<Vec<_>>()[..] {
                ["http", "routers"] => &mut own.routers,
                ["http", "services"] => &mut own.pools,
                ["http", "middlewares"] => &mut own.middlewares,
                ["http", _] => {
                    notes.ignore(label, "this label is not supported");
                    continue;
                }
                ["tcp" | "udp", _] => {
                    if !std::mem::replace(&mut is_stream, true) {
                        let text = "only HTTP can be routed by labels: publish the port instead";
                        notes.reject(label, text);
                    }
                    continue;
                }
                ["tls", "options"] => &mut own.tls,
                ["tls", _] => {
                    notes.ignore(
                        label,
                        "supply certificates as secrets with the label swarm.certificate=own",
                    );
                    continue;
                }
                _ => {
                    traefik_v1::collect(&mut own.v1_segments, &lower, value);
                    continue;
                }
            };
            let Some((name, setting)) = key.splitn(3, '.').nth(2).and_then(|it| it.split_once('.'))
            else {
                notes.ignore(
                    label,
                    "the label must end with a name and a setting, as in \
                     traefik.http.routers.NAME.rule",
                );
                continue;
            };
            let settings = kind.entry(name.to_owned()).or_default();
            settings.0.insert(setting.to_ascii_lowercase(), value.clone());
        }
        let is_bare = own.routers.is_empty() && own.pools.is_empty() && own.middlewares.is_empty();
        if is_bare
            && own.v1_segments.is_empty()
            && !is_stream
            && labels.contains_key("traefik.enable")
        {
            let text = "a host is missing: set it with traefik.http.routers.NAME.rule";
            notes.ignore("traefik.enable", text);
        }
        is_mine.then_some(own)
    }
}

fn report_conflict(
    definition: &TraefikObjectDefinition<'_>,
    label: &str,
    all: &mut Vec<RouteDiagnostic>,
) {
    for service in &definition.services {
        LabelDiagnostics { all, service: service.name, label }
            .reject("", definition.conflict_message());
    }
}

/// Splits a Traefik reference such as `auth@file` into name and provider. The provider is `None` if the reference is to
/// an object that service labels define.
pub(super) fn split(reference: &str) -> (&str, Option<&str>) {
    let (name, provider) = reference.split_once('@').unwrap_or((reference, "swarm"));
    let is_here = ["swarm", "docker", "traefik"].iter().any(|it| provider.eq_ignore_ascii_case(it));
    (name, (!is_here).then_some(provider))
}

fn unsupported_provider_message(provider: &str, remedy: &str) -> String {
    let what =
        if provider == "file" { "a Traefik file".to_owned() } else { format!("`{provider}`") };
    format!("the definition is in {what}, which swarm does not read: {remedy}")
}

/// The lookup key of a Traefik file provider middleware (`auth@file`) as one service defines it. The key is unambiguous
/// because names never contain a space.
fn defined_at(reference: &str, service: &str) -> String {
    format!("{reference} {service}")
}
