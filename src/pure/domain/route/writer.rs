//! Writes the native routing labels, which `native` and `extras` parse.

use std::collections::BTreeMap;

use super::native::{ROUTE, ROUTE_PORT, addresses};
use super::{BackendScheme, RouteAddress};
use crate::Labels;
use crate::collections::CollectMap as _;
use crate::labels::ROUTE_PREFIX;

/// The value of a route setting: a typed value, or the user's own text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RouteSettingValue<T> {
    /// A value that the writer formats.
    Typed(T),
    /// Text that is written exactly as the user gave it.
    Verbatim(String),
}

impl RouteSettingValue<BackendScheme> {
    pub fn text(&self) -> &str {
        match self {
            Self::Typed(BackendScheme::Http | BackendScheme::ManagerApi) => "http",
            Self::Typed(BackendScheme::Https) => "https",
            Self::Typed(BackendScheme::H2c) => "h2c",
            Self::Verbatim(text) => text,
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteSettings {
    /// The client addresses and subnets that have access.
    pub allow: Option<Vec<String>>,
    /// The `name:hash` entries for basic authentication, separated by commas.
    pub password: Option<String>,
    /// A host name whose requests are redirected to the service's first route address.
    pub redirect: Option<String>,
    /// The headers that are set in requests, by name.
    pub request_headers: BTreeMap<String, String>,
    /// The protocol that the reverse proxy uses to connect to the service's tasks.
    pub scheme: Option<RouteSettingValue<BackendScheme>>,
    pub sticky: Option<RouteSettingValue<bool>>,
}

impl RouteSettings {
    fn to_labels(&self) -> Labels {
        let sticky = self.sticky.as_ref().map(|it| match it {
            RouteSettingValue::Typed(is_sticky) => is_sticky.to_string(),
            RouteSettingValue::Verbatim(text) => text.clone(),
        });
        let settings = [
            ("allow", self.allow.as_ref().map(|ranges| ranges.join(" "))),
            ("password", self.password.clone()),
            ("redirect", self.redirect.clone()),
            ("scheme", self.scheme.as_ref().map(|it| it.text().to_owned())),
            ("sticky", sticky),
        ];
        let settings = settings
            .into_iter()
            .filter_map(|(name, value)| Some((format!("{ROUTE_PREFIX}{name}"), value?)));
        let headers = self
            .request_headers
            .iter()
            .map(|(name, value)| (format!("{ROUTE_PREFIX}request-header.{name}"), value.clone()));
        settings.chain(headers).collect_map()
    }

    /// Writes the labels of the settings. Labels that are already set keep their values.
    pub fn write_missing(&self, labels: &mut Labels) {
        for (name, value) in self.to_labels() {
            labels.entry(name).or_insert(value);
        }
    }

    /// Whether a route with these settings and this container port can be added to a service's labels. It can if the
    /// labels have no route port yet, or have the same port and the same settings.
    pub fn fits(&self, labels: &Labels, port: u16) -> bool {
        let Some(known_port) = labels.get(ROUTE_PORT) else { return true };
        let known = labels
            .iter()
            .filter(|(name, _)| name.starts_with(ROUTE_PREFIX) && name.as_str() != ROUTE_PORT);
        *known_port == port.to_string() && known.eq(&self.to_labels())
    }
}

/// Writes the label with the container port that receives the requests.
pub fn write_route_port(labels: &mut Labels, port: u16) {
    labels.insert(ROUTE_PORT.to_owned(), port.to_string());
}

/// Appends a route address to a service's `swarm.route` label, unless the label already lists exactly this text. The
/// other addresses in the label keep their spelling and their separators.
pub fn append_route(labels: &mut Labels, route: &RouteAddress) {
    let text = route.to_string();
    let routes = labels.entry(ROUTE.to_owned()).or_default();
    if !routes.split(' ').any(|known| known == text) {
        *routes = format!("{routes} {text}").trim().to_owned();
    }
}

/// Whether a service's labels contain the given route address, even if it is spelled differently.
pub fn has_route(labels: &Labels, route: &RouteAddress) -> bool {
    route_texts(labels).any(|text| is_same_route(text, route))
}

/// Removes and adds route addresses in a service's labels; equivalent spellings count as the same address. The port label
/// is removed with the last route.
pub fn edit_routes(labels: &mut Labels, add: &[RouteAddress], remove: &[RouteAddress]) {
    if add.is_empty() && remove.is_empty() {
        return;
    }
    let mut routes: Vec<String> = route_texts(labels).map(str::to_owned).collect();
    routes.retain(|text| !remove.iter().any(|route| is_same_route(text, route)));
    for route in add {
        if !routes.iter().any(|text| is_same_route(text, route)) {
            routes.push(route.to_string());
        }
    }
    if routes.is_empty() {
        labels.remove(ROUTE);
        labels.remove(ROUTE_PORT);
    } else {
        labels.insert(ROUTE.to_owned(), routes.join(" "));
    }
}

fn route_texts(labels: &Labels) -> impl Iterator<Item = &str> {
    addresses(labels.get(ROUTE).map_or("", String::as_str))
}

fn is_same_route(text: &str, route: &RouteAddress) -> bool {
    RouteAddress::parse(text).is_ok_and(|known| known == *route)
}
