//! The active health check of a backend pool, and the Traefik settings that define it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::labels::RoutingLabelGroup;
use super::middleware::is_valid_header;
use super::{BackendScheme, native};

/// The prefix of the health check settings among the Traefik labels of a backend pool.
const PREFIX: &str = "loadbalancer.healthcheck.";

/// An active HTTP health check of a backend pool.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PoolHealthCheck {
    pub path: String,
    /// The interval between checks, in seconds.
    pub interval: u32,
    /// The response timeout, in seconds.
    pub timeout: u32,
    /// The request method, in upper case.
    pub method: String,
    /// The port to connect to; the port that receives the pool's requests if absent.
    pub port: Option<u16>,
    /// The protocol to connect with; that of the pool if absent.
    pub scheme: Option<BackendScheme>,
    /// The request's host; the task's address if absent.
    pub host: Option<String>,
    pub headers: BTreeMap<String, String>,
    /// The status of a healthy task; any from 200 to 399 if absent.
    pub status: Option<u16>,
}

impl PoolHealthCheck {
    /// Whether a task that responds with this status is healthy.
    pub fn accepts(&self, status: u16) -> bool {
        self.status.map_or_else(|| (200..400).contains(&status), |expected| status == expected)
    }
}

/// Parses the health check in a backend pool's label settings, and removes the settings that it has used. Settings that
/// have no effect are left for later reporting. Fails if the check is invalid or unsupported. The pool then has no check,
/// because no task might pass a different one.
pub(super) fn health_check(
    pool: &mut RoutingLabelGroup,
) -> Result<Option<PoolHealthCheck>, String> {
    let Some(path) = pool.take(&format!("{PREFIX}path")) else { return Ok(None) };
    let mut settings = RoutingLabelGroup(pool.take_prefixed(PREFIX));
    let check = parse(&path, &mut settings)
        .map_err(|error| format!("{error}; the tasks receive requests without a health check"))?;
    pool.0.extend(settings.0.into_iter().map(|(name, value)| (format!("{PREFIX}{name}"), value)));
    Ok(Some(check))
}

fn parse(path: &str, settings: &mut RoutingLabelGroup) -> Result<PoolHealthCheck, String> {
    let mut seconds = |name: &str, default: u64| {
        let millis = settings.take_millis(name)?.unwrap_or(default * 1000);
        Ok::<_, String>(u32::try_from(millis.div_ceil(1000).max(1)).unwrap_or(u32::MAX))
    };
    let (interval, timeout) = (seconds("interval", 30)?, seconds("timeout", 5)?);
    let port = settings.take_number("port")?.filter(|port| *port != 0);
    let status = settings.take_number("status")?.filter(|status| *status != 0);
    let mut headers = settings.take_prefixed("headers.");
    let mut text = |name: &str| settings.take(name).filter(|text| !text.is_empty());
    if let Some(mode) = text("mode").filter(|mode| mode != "http") {
        return Err(format!("the mode {mode} is not supported: use swarm.probe.readiness"));
    }
    let scheme = text("scheme").map(|name| {
        native::scheme(&name).ok_or_else(|| format!("the scheme {name} is not http, https or h2c"))
    });
    let method = text("method").map_or_else(|| "GET".to_owned(), |it| it.to_ascii_uppercase());
    let host_header = headers.remove("host");
    let host = text("hostname").or(host_header);
    let path = format!("/{}", path.trim_start_matches('/'));
    let words: Vec<_> = [&path, &method].into_iter().chain(&host).collect();
    if let Some(word) =
        words.iter().find(|it| it.contains(|c: char| c.is_whitespace() || c.is_control()))
    {
        return Err(format!("{word:?} must not contain spaces"));
    }
    if let Some((name, _)) = headers.iter().find(|(name, value)| !is_valid_header(name, value)) {
        return Err(format!("the header {name} is invalid"));
    }
    let scheme = scheme.transpose()?;
    Ok(PoolHealthCheck { path, interval, timeout, method, port, scheme, host, headers, status })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(settings: &[(&str, &str)]) -> (Result<Option<PoolHealthCheck>, String>, Vec<String>) {
        let settings = settings.iter().chain(&[("path", "up")]);
        let settings =
            settings.map(|(name, value)| (format!("{PREFIX}{name}"), (*value).to_owned()));
        let mut pool = RoutingLabelGroup(settings.collect());
        (health_check(&mut pool), pool.0.into_keys().collect())
    }

    #[test]
    fn traefiks_settings_are_read() {
        let (check, unused) = read(&[
            ("port", "9000"),
            ("scheme", "https"),
            ("method", "head"),
            ("hostname", "shop.test"),
            ("headers.x-token", "1"),
            ("status", "401"),
            ("followredirects", "true"),
        ]);
        let check = check.unwrap().unwrap();
        let expected = PoolHealthCheck {
            path: "/up".to_owned(),
            interval: 30,
            timeout: 5,
            method: "HEAD".to_owned(),
            port: Some(9000),
            scheme: Some(BackendScheme::Https),
            host: Some("shop.test".to_owned()),
            headers: [("x-token".to_owned(), "1".to_owned())].into(),
            status: Some(401),
        };
        assert_eq!(check, expected);
        assert!(check.accepts(401) && !check.accepts(200));
        assert_eq!(unused, [format!("{PREFIX}followredirects")]);
    }

    #[test]
    fn a_check_that_cannot_run_as_written_is_dropped() {
        for setting in [("port", "x"), ("mode", "grpc"), ("scheme", "ftp"), ("headers.a b", "c")] {
            let error = read(&[setting]).0.unwrap_err();
            assert!(error.ends_with("without a health check"), "{error}");
        }
    }
}
