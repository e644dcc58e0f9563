//! The short form of a route: `shop.example.com/api`.

use std::net::IpAddr;

use super::RouteRule;

/// A route in its short form: `[http://|https://]HOST[/PATH]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteAddress {
    /// The host in lower case; may be `*.example.com` or `*`.
    pub host: String,
    /// The path without a trailing slash; empty for all paths.
    pub path: String,
    /// Whether the route uses HTTPS. Otherwise it is only served on port 80.
    pub https: bool,
}

impl RouteAddress {
    /// Parses a route address of the form `[http://|https://]HOST[/PATH]`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.contains(char::is_whitespace) || text.contains(',') {
            let text = "a route cannot contain spaces or commas; repeat --route for several routes: \
                 --route shop.example.com";
            return Err(text.to_owned());
        }
        let (scheme, rest) = text.split_once("://").unwrap_or(("https", text));
        let https = match scheme.to_ascii_lowercase().as_str() {
            "https" => true,
            "http" => false,
            other => return Err(format!("{other}:// is not supported: use http or https")),
        };
        let (host, path) = rest.find('/').map_or((rest, ""), |at| rest.split_at(at));
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        if let Some((name, port)) = host.rsplit_once(':') {
            return Err(port_error_message(name, port, path));
        }
        check_host(&host)?;
        if path.contains(['?', '#']) {
            return Err("a route cannot have a query (`?`) or fragment (`#`)".to_owned());
        }
        let path = path.strip_suffix("/*").unwrap_or(path).trim_end_matches('/');
        if path.contains('*') {
            return Err(format!(
                "a path already matches everything below it, so omit `*`: {host}/api"
            ));
        }
        Ok(Self { host, path: path.to_owned(), https })
    }

    pub fn rule(&self) -> RouteRule {
        let host = RouteRule::Host(self.host.clone());
        if self.path.is_empty() {
            return host;
        }
        RouteRule::All(vec![host, RouteRule::PathBelow(self.path.clone())])
    }

    /// The route's priority, on the same scale as Traefik's default priority, which is the length of the rule. An exact
    /// host takes precedence over wildcard hosts that include it, whatever their paths. Between routes with the same
    /// wildcard host, the longer path wins.
    pub(super) fn priority(&self) -> u64 {
        let length = match self.host.strip_prefix('*') {
            Some("") => 1,
            Some(_) => "Host(``)".len() + self.host.len() - 1,
            None if self.path.is_empty() => "Host(``)".len() + self.host.len(),
            None => "Host(``) && PathPrefix(``)".len() + self.host.len() + self.path.len(),
        };
        length as u64
    }
}

impl std::fmt::Display for RouteAddress {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let scheme = if self.https { "" } else { "http://" };
        write!(f, "{scheme}{}{}", self.host, self.path)
    }
}

fn port_error_message(name: &str, port: &str, path: &str) -> String {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if is_number(name) && is_number(port) {
        return format!(
            "a route must be a host such as shop.example.com; --publish {name}:{port} opens a port"
        );
    }
    if !is_number(port) || name.contains(':') {
        return "a route must be a host such as shop.example.com, with an optional path".to_owned();
    }
    format!(
        "write {name}{path}, since clients connect to ports 80 and 443; set the container's \
         port with --route-port {port}, or the label swarm.route.port"
    )
}

fn check_host(host: &str) -> Result<(), String> {
    let bare = if host == "*" { "any" } else { host.strip_prefix("*.").unwrap_or(host) };
    let is_part = |part: &str| {
        let letters = part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-' || b == b'_');
        letters && (1..=63).contains(&part.len()) && !part.starts_with('-') && !part.ends_with('-')
    };
    let text = if !host.is_ascii() {
        "a host must be written in ASCII (Punycode, xn--…)"
    } else if bare.contains('*') {
        "`*` is only allowed as the first label of a host: *.example.com"
    } else if bare.len() > 253 || !bare.split('.').all(is_part) {
        "a route must be a host such as shop.example.com, with an optional path"
    } else if bare.parse::<IpAddr>().is_err()
        && bare.bytes().all(|b| b.is_ascii_digit() || b == b'.')
    {
        "a route must be a host such as shop.example.com, not a number"
    } else {
        return Ok(());
    };
    Err(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read() {
        for (text, expected) in [
            ("Shop.Example.com", "shop.example.com"),
            ("https://shop.example.com/", "shop.example.com"),
            ("http://shop.example.com./api/", "http://shop.example.com/api"),
            ("*.example.com/API/*", "*.example.com/API"),
            ("*", "*"),
            ("localhost", "localhost"),
            ("192.0.2.1/x", "192.0.2.1/x"),
        ] {
            assert_eq!(RouteAddress::parse(text).unwrap().to_string(), expected, "{text}");
        }
    }

    #[test]
    fn invalid_addresses_report_the_expected_syntax() {
        for (text, expected) in [
            ("", "such as shop.example.com"),
            ("/api", "such as shop.example.com"),
            ("shop example", "cannot contain spaces"),
            ("80", "not a number"),
            ("80:80", "--publish 80:80"),
            ("https://shop.example.com:3000/x", "write shop.example.com/x, since"),
            ("[::1]:80", "such as shop.example.com"),
            ("ftp://shop.example.com", "use http or https"),
            ("a.*.example.com", "the first label"),
            ("shop.example.com/a*", "omit `*`"),
            ("shop.example.com/?a=1", "a query (`?`)"),
            ("käse.example.com", "xn--"),
            ("-a.example.com", "such as"),
            ("a..example.com", "such as"),
        ] {
            let error = RouteAddress::parse(text).unwrap_err();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
