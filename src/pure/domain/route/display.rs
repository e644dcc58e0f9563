//! Formats routing rules for display.

use std::fmt;

use super::{Route, RouteRule};

impl Route {
    /// The addresses that the route matches, such as `shop.example.com/api`, or its rule if that is not a plain address.
    pub fn display_addresses(&self) -> Vec<String> {
        rule_addresses(&self.rule).unwrap_or_else(|| vec![self.rule.to_string()])
    }
}

/// The addresses of a rule that consists only of hosts and path prefixes.
fn rule_addresses(rule: &RouteRule) -> Option<Vec<String>> {
    match rule {
        RouteRule::Host(host) => Some(vec![host.clone()]),
        RouteRule::PathPrefix(path) | RouteRule::PathBelow(path) => Some(vec![path.clone()]),
        RouteRule::Restricted(rule, allowed) => {
            let mut hosts = Vec::new();
            allowed.iter().for_each(|it| super::rule::hosts(it, &mut hosts));
            let is_allowed = |address: &String| {
                let host = address.split('/').next().unwrap_or_default();
                matches!(host, "" | "*") || hosts.contains(&host)
            };
            Some(rule_addresses(rule)?.into_iter().filter(is_allowed).collect())
        }
        RouteRule::Any(rules) => {
            let places: Option<Vec<_>> = rules.iter().map(rule_addresses).collect();
            places.map(|places| places.concat())
        }
        RouteRule::All(rules) => {
            let [one, other] = &**rules else { return None };
            let (one, other) = (rule_addresses(one)?, rule_addresses(other)?);
            let is_host = |address: &String| !address.starts_with('/');
            let (hosts, paths) = if one.iter().all(is_host) { (one, other) } else { (other, one) };
            if !hosts.iter().all(is_host) || paths.iter().any(is_host) {
                return None;
            }
            let join = |host: &String| paths.iter().map(|path| format!("{host}{path}")).collect();
            Some(hosts.iter().map(join).collect::<Vec<Vec<_>>>().concat())
        }
        _ => None,
    }
}

impl fmt::Display for RouteRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |f: &mut fmt::Formatter<'_>, rules: &[Self], word: &str| {
            let parts = rules.iter().map(|rule| match rule {
                Self::All(_) | Self::Any(_) => format!("({rule})"),
                rule => rule.to_string(),
            });
            f.write_str(&parts.collect::<Vec<_>>().join(word))
        };
        match self {
            Self::Host(it) => write!(f, "Host({it})"),
            Self::HostRegexp(it) => write!(f, "HostRegexp({it})"),
            Self::Path(it) => write!(f, "Path({it})"),
            Self::PathPrefix(it) | Self::PathBelow(it) => write!(f, "PathPrefix({it})"),
            Self::PathRegexp(it) => write!(f, "PathRegexp({it})"),
            Self::Header(name, it) => write!(f, "Header({name}, {it})"),
            Self::HeaderRegexp(name, it) => write!(f, "HeaderRegexp({name}, {it})"),
            Self::Query(name, it) => write!(f, "Query({name}, {it})"),
            Self::QueryRegexp(name, it) => write!(f, "QueryRegexp({name}, {it})"),
            Self::Method(it) => write!(f, "Method({it})"),
            Self::ClientIp(it) => write!(f, "ClientIP({it})"),
            Self::All(rules) => list(f, rules, " && "),
            Self::Any(rules) => list(f, rules, " || "),
            Self::Not(rule) => write!(f, "!({rule})"),
            Self::Restricted(rule, _) => rule.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_of_hosts_and_paths_read_as_addresses() {
        let host = |name: &str| RouteRule::Host(name.to_owned());
        let path = RouteRule::PathPrefix("/api".to_owned());
        let both = RouteRule::Any(vec![host("a.test"), host("b.test")]);
        let rule = RouteRule::All(vec![path.clone(), both.clone()]);
        assert_eq!(rule_addresses(&rule).unwrap(), ["a.test/api", "b.test/api"]);
        let odd = RouteRule::All(vec![both, RouteRule::Not(Box::new(path))]);
        assert_eq!(rule_addresses(&odd), None);
        assert_eq!(odd.to_string(), "(Host(a.test) || Host(b.test)) && !(PathPrefix(/api))");
    }
}
