//! The forward proxy for requests that leave the cluster, as `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` configure it. The
//! variables have the same meaning as in Go, and therefore as for the Docker Engine.
//!
//! Traffic between nodes, probes, the reverse proxy, the command line and requests to loopback never use it.

use std::fmt;
use std::net::IpAddr;

use http::Uri;
use ipnet::IpNet;
use swarm_domain::text::{base64, url};

const HTTPS_PROXY: &str = "HTTPS_PROXY";
const HTTP_PROXY: &str = "HTTP_PROXY";
const NO_PROXY: &str = "NO_PROXY";

/// The host and port of an HTTP server, and whether it uses TLS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpOrigin {
    /// The host name or IP address, without the brackets that an IPv6 address has in a URL.
    pub host: String,
    pub port: u16,
    /// Whether the URL's scheme is `https`.
    pub is_https: bool,
}

impl HttpOrigin {
    /// The server that a URL names.
    pub fn of(uri: &Uri) -> Self {
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        let is_https = uri.scheme_str() == Some("https");
        Self { host, port: uri.port_u16().unwrap_or(if is_https { 443 } else { 80 }), is_https }
    }

    fn ip(&self) -> Option<IpAddr> {
        self.host.parse::<IpAddr>().ok().map(|ip| ip.to_canonical())
    }
}

/// Formats the server as `host:port`.
impl fmt::Display for HttpOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("ForwardProxy({origin:?})")]
pub struct ForwardProxy {
    /// The address of the proxy.
    pub origin: HttpOrigin,
    /// The value of the header `Proxy-Authorization`, if the proxy's URL has credentials.
    pub authorization: Option<String>,
}

impl ForwardProxy {
    /// Parses `[http://|https://][USER[:PASSWORD]@]HOST[:PORT]`.
    fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let scheme = scheme.to_ascii_lowercase();
        let (credentials, address) = rest.rsplit_once('@').unwrap_or(("", rest));
        let uri: Uri = format!("{scheme}://{address}").parse().ok()?;
        let has_invalid_port =
            uri.port_u16().is_none() && uri.authority()?.as_str() != uri.host()?;
        if !["http", "https"].contains(&scheme.as_str()) || has_invalid_port {
            return None;
        }
        let authorization = (!credentials.is_empty()).then(|| {
            // A plus sign means a space only in a query.
            let escaped = credentials.replace('+', "%2B");
            let (user, password) = escaped.split_once(':').unwrap_or((&escaped, ""));
            let pair = [user, password].map(url::unescape).join(":");
            format!("Basic {}", base64::encode(pair.as_bytes()))
        });
        Some(Self { origin: HttpOrigin::of(&uri), authorization })
    }
}

/// The values of the proxy variables. The default has no proxy.
#[derive(Clone, Default)]
pub struct ForwardProxySettings {
    https_proxy: String,
    http_proxy: String,
    no_proxy: String,
}

/// Omits the URLs of the proxies, which may contain passwords.
impl fmt::Debug for ForwardProxySettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("ForwardProxySettings");
        fields.field("no_proxy", &self.no_proxy).finish_non_exhaustive()
    }
}

impl ForwardProxySettings {
    /// Reads the settings with a function that looks up a variable. A name in upper case takes precedence over the same name
    /// in lower case.
    pub fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Self {
        let [https_proxy, http_proxy, no_proxy] = [HTTPS_PROXY, HTTP_PROXY, NO_PROXY].map(|name| {
            let values = [lookup(name), lookup(&name.to_ascii_lowercase())].into_iter().flatten();
            values.map(|it| it.trim().to_owned()).find(|it| !it.is_empty()).unwrap_or_default()
        });
        Self { https_proxy, http_proxy, no_proxy }
    }

    /// The variables that pass these settings to another program, in both upper and lower case.
    pub fn variables(&self) -> Vec<(String, String)> {
        let values = [&self.https_proxy, &self.http_proxy, &self.no_proxy];
        let all = [HTTPS_PROXY, HTTP_PROXY, NO_PROXY].into_iter().zip(values);
        let in_both_cases = |(name, value): (&str, &String)| {
            [name.to_owned(), name.to_ascii_lowercase()].map(|name| (name, value.clone()))
        };
        all.filter(|(_, value)| !value.is_empty()).flat_map(in_both_cases).collect()
    }

    /// The proxy for requests to a server; `None` if they are sent directly. Fails if the variable that applies is invalid. The
    /// message does not contain its value.
    pub fn proxy_for(&self, server: &HttpOrigin) -> Result<Option<ForwardProxy>, String> {
        let (variable, value) = match server.is_https {
            true => (HTTPS_PROXY, &self.https_proxy),
            false => (HTTP_PROXY, &self.http_proxy),
        };
        let is_loopback = server.host.eq_ignore_ascii_case("localhost")
            || server.ip().is_some_and(|ip| ip.is_loopback());
        let is_exempt = self.no_proxy.split(',').any(|entry| exempts(entry.trim(), server));
        if value.is_empty() || is_loopback || is_exempt {
            return Ok(None);
        }
        ForwardProxy::parse(value).map(Some).ok_or_else(|| {
            format!(
                "the daemon's variable {variable} is not the URL of an HTTP proxy: set it to \
                 http://[USER:PASSWORD@]HOST:PORT and restart the daemon"
            )
        })
    }
}

/// Whether an entry of `NO_PROXY` matches a server. Names are not resolved, so addresses match only addresses.
fn exempts(entry: &str, server: &HttpOrigin) -> bool {
    if entry == "*" {
        return true;
    }
    if let Ok(network) = entry.parse::<IpNet>() {
        return server.ip().is_some_and(|ip| network.contains(&ip));
    }
    let with_port =
        entry.rsplit_once(':').filter(|(host, _)| !host.contains(':') || host.ends_with(']'));
    let (host, port) = with_port.unwrap_or((entry, ""));
    if host.is_empty() || !port.is_empty() && port.parse() != Ok(server.port) {
        return false;
    }
    if let Some(ip) = server.ip() {
        return host
            .trim_matches(['[', ']'])
            .parse()
            .is_ok_and(|it: IpAddr| it.to_canonical() == ip);
    }
    let (name, domain) = (server.host.to_ascii_lowercase(), host.to_ascii_lowercase());
    match domain.strip_prefix("*.").or_else(|| domain.strip_prefix('.')) {
        Some(parent) => name.ends_with(&format!(".{parent}")),
        None => name == domain || name.ends_with(&format!(".{domain}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(variables: &[(&str, &str)]) -> ForwardProxySettings {
        ForwardProxySettings::from_variables(|name| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, it)| (*it).to_owned())
        })
    }

    fn proxy(settings: &ForwardProxySettings, url: &str) -> Result<Option<ForwardProxy>, String> {
        settings.proxy_for(&HttpOrigin::of(&url.parse().unwrap()))
    }

    #[test]
    fn scheme_selects_the_variable_and_upper_case_takes_precedence() {
        let both = settings(&[
            ("HTTPS_PROXY", "https://upper.test"),
            ("https_proxy", "lower.test:1"),
            ("HTTP_PROXY", ""),
            ("http_proxy", "[2001:db8::1]:3128"),
        ]);
        let address = |url| proxy(&both, url).unwrap().unwrap().origin.to_string();
        assert_eq!(address("https://a.test"), "upper.test:443");
        assert_eq!(address("http://a.test"), "[2001:db8::1]:3128");
        assert_eq!(both.variables().len(), 4);
        assert_eq!(proxy(&settings(&[("HTTP_PROXY", "p.test")]), "https://a.test"), Ok(None));
    }

    #[test]
    fn no_proxy_and_loopback_are_exempt() {
        let list = "Corp.test, .sub.test,*.star.test,,port.test:8443,192.0.2.0/25,198.51.100.7:443,2001:db8::1,[2001:db8::2]:444";
        let listed = settings(&[("HTTPS_PROXY", "p.test"), ("no_proxy", list)]);
        let is_direct = |host: &str| proxy(&listed, &format!("https://{host}/")) == Ok(None);
        let direct = "localhost:1 127.0.0.9 [::1] corp.test a.CORP.test a.sub.test a.star.test port.test:8443 \
                      192.0.2.127 198.51.100.7 [2001:db8::1] [2001:db8::2]:444";
        direct.split(' ').for_each(|host| assert!(is_direct(host), "{host}"));
        let proxied =
            "mycorp.test sub.test star.test port.test 192.0.2.128 198.51.100.7:8 [2001:db8::2]";
        proxied.split(' ').for_each(|host| assert!(!is_direct(host), "{host}"));
        let all = settings(&[("HTTPS_PROXY", "p.test"), ("NO_PROXY", "*")]);
        assert_eq!(proxy(&all, "https://a.test"), Ok(None));
    }

    #[test]
    fn credentials_are_decoded_and_never_shown() {
        let valid = settings(&[("HTTPS_PROXY", "http://me:p%40ss+word@p.test:3128/")]);
        let found = proxy(&valid, "https://a.test").unwrap().unwrap();
        assert_eq!(found.authorization, Some(format!("Basic {}", base64::encode(b"me:p@ss+word"))));
        assert!(!format!("{valid:?} {found:?}").contains("word"));
        for value in ["socks5://me:word@p.test", "http://me:word@p.test:99999", "http://me:word@"] {
            let error = proxy(&settings(&[("HTTPS_PROXY", value)]), "https://a.test").unwrap_err();
            assert!(error.contains("HTTPS_PROXY") && !error.contains("word"), "{error}");
        }
    }
}
