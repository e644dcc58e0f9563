//! External services: services that run outside of the cluster, at registered addresses
//! (instances).
//!
//! An external service has no tasks. Its name and virtual IP resolve to its healthy instances.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddrV4, SocketAddrV6};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::mode::Mode;
use super::versions::ServiceVersionHealth;
use crate::container::{Healthcheck, null_default};
use crate::network::NetworkAttachmentSpec;
use crate::validate::InvalidField;
use crate::{Extra, Labels, Nanos, Service, ServiceId, ServiceSpec, SpecVersion, Timestamp};

pub const MAX_INSTANCES: usize = 100;
#[doc(hidden)]
#[deprecated(note = "use `MAX_INSTANCES`")]
pub const INSTANCES_MAX: usize = MAX_INSTANCES;
/// Largest registration, in bytes of JSON.
const MAX_BYTES: usize = 8 * 1024;
/// The image name in the spec of an external service, which has no image.
pub const IMAGE: &str = "external";
/// The minimum time to live (TTL) of a registered instance.
const TTL_MIN: Nanos = Nanos::from_secs(5);
/// An instance expires this fraction of its TTL late. Renewals within that grace period need not be stored, which limits the
/// writes that a client causes.
const TTL_GRACE_DIVISOR: u32 = 10;

/// A client's request to register an instance of an external service: an address outside the cluster.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Registration {
    /// The service's name.
    pub name: String,
    /// The instance's address, such as `192.0.2.5:5432`.
    pub address: String,
    /// The version of the program that serves at the address.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Labels of the service.
    #[serde(skip_serializing_if = "Labels::is_empty", deserialize_with = "null_default")]
    pub labels: Labels,
    /// Networks whose tasks can reach the instance; the cluster's default network if empty.
    #[serde(skip_serializing_if = "Vec::is_empty", deserialize_with = "null_default")]
    pub networks: Vec<String>,
    /// The health check of the instance; without one, the instance counts as healthy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthcheck: Option<Healthcheck>,
    /// Time after which the instance is removed unless a client registers it again.
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    pub ttl: Option<Nanos>,
    /// Unknown fields, which [`Self::read`] rejects.
    #[serde(flatten)]
    pub extra: Extra,
}

/// A registered instance of an external service: an address outside the cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct ExternalInstance {
    pub at: SocketAddrV4,
    pub registration: Registration,
    /// The ID and the URL under which the client has registered the instance.
    pub alias: ExternalInstanceIdAndUrl,
    /// When the instance expires and is removed. The value is zero if the instance has no time to live (TTL), or if a new
    /// TTL has not started yet.
    pub expires_at: Timestamp,
    pub health: InstanceHealth,
    /// When the instance's health status last changed.
    pub since: Timestamp,
    /// The error of the health check that last made the instance unhealthy.
    pub message: String,
}

/// The names that a client has given an instance of an external service, in addition to its address.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct ExternalInstanceIdAndUrl {
    /// The instance's ID, which is unique in the cluster; empty if the client gave none.
    pub id: String,
    /// The URL of the instance, such as `http://192.0.2.7:8080`; empty if the client gave only an address.
    pub endpoint: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum InstanceHealth {
    /// The instance passes its check, or has none.
    #[default]
    Healthy,
    /// The instance was not checked yet.
    Starting,
    /// The instance fails its check.
    Unhealthy,
}

impl InstanceHealth {
    /// Docker's word for the health.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Starting => "starting",
            Self::Unhealthy => "unhealthy",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExternalInstanceHealthCheck {
    /// The action that must succeed.
    pub test: CheckAction,
    /// Time between two checks.
    pub interval: Duration,
    /// Time after which an unfinished check has failed.
    pub timeout: Duration,
    /// Number of consecutive failures that make the instance unhealthy.
    pub retries: u32,
}

/// The action that checks the health of an external service's instance: a TCP connection, an HTTP request or a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckAction {
    Tcp,
    /// Sends an HTTP request for a path; status 200 to 399 is a success.
    Http(String),
    /// Runs a command on the leading manager; exit status 0 is a success.
    Command(Vec<String>),
}

/// The outcome of an external instance's health check. The error holds the reason why the check failed.
pub type CheckResult = Result<(), String>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceHealthCheckReport {
    /// The check that was run. The instance's registration may have changed since.
    pub check: ExternalInstanceHealthCheck,
    pub outcome: CheckResult,
}

fn invalid_field(field: &str, reason: impl Into<String>) -> InvalidField {
    InvalidField { field: field.to_owned(), reason: reason.into() }
}

#[doc(hidden)]
impl Registration {
    /// Validates the registration, and returns the instance's address and health check.
    pub fn read(
        &self,
    ) -> Result<(SocketAddrV4, Option<ExternalInstanceHealthCheck>), InvalidField> {
        if let Some(member) = self.extra.keys().next() {
            let known = "Name, Address, Version, Labels, Networks, Healthcheck, TTL";
            return Err(invalid_field(member, format!("unknown field: expected one of {known}")));
        }
        let at = parse_address(&self.address)?;
        if self.ttl.is_some_and(|ttl| ttl < TTL_MIN) {
            return Err(invalid_field(
                "TTL",
                "less than 5 seconds (5000000000) is too short to be renewed",
            ));
        }
        if self.version.chars().any(char::is_control) {
            return Err(invalid_field("Version", "control characters are not allowed"));
        }
        if serde_json::to_vec(self).map_or(0, |json| json.len()) > MAX_BYTES {
            return Err(invalid_field("Labels", "a registration must not exceed 8 KiB"));
        }
        let check = self.healthcheck.as_ref().map(ExternalInstanceHealthCheck::read).transpose()?;
        Ok((at, check.flatten()))
    }
}

/// Parses an instance address, which must be routable from every node.
fn parse_address(text: &str) -> Result<SocketAddrV4, InvalidField> {
    let at: SocketAddrV4 = text.parse().map_err(|_| {
        let is_v6 = text.parse::<SocketAddrV6>().is_ok() || text.parse::<Ipv6Addr>().is_ok();
        let why = if is_v6 {
            "IPv6 instances are not supported"
        } else {
            "host names are not supported, since their addresses can change"
        };
        let reason =
            format!("{text:?} is not an IPv4 address with a port, such as 192.0.2.5:5432; {why}");
        invalid_field("Address", reason)
    })?;
    let ip = at.ip();
    let reason = if at.port() == 0 {
        "the port must be 1 to 65535"
    } else if ip.is_loopback() {
        "127.0.0.0/8 is a loopback range: use an address that all nodes can reach"
    } else if ip.is_unspecified() || ip.is_multicast() || *ip == Ipv4Addr::BROADCAST {
        "the address must be a unicast address"
    } else if ip.is_link_local() {
        "link-local addresses (169.254.0.0/16) are not routable"
    } else {
        return Ok(at);
    };
    Err(invalid_field("Address", reason))
}

impl ExternalInstanceHealthCheck {
    const DEFAULT_INTERVAL: Duration = Duration::from_secs(5);
    const DEFAULT_TIMEOUT: Duration = Duration::from_secs(3);
    const DEFAULT_RETRIES: u32 = 2;

    /// Reads a health check in Docker's form; `None` if the check is switched off.
    fn read(spec: &Healthcheck) -> Result<Option<Self>, InvalidField> {
        let words: Vec<&str> = spec.test.iter().map(String::as_str).collect();
        let test = match words.as_slice() {
            ["NONE"] => return Ok(None),
            ["TCP"] => CheckAction::Tcp,
            ["HTTP", path]
                if path.starts_with('/') && path.bytes().all(|it| it.is_ascii_graphic()) =>
            {
                CheckAction::Http((*path).to_owned())
            }
            ["CMD-SHELL", command] if !command.trim().is_empty() => {
                CheckAction::Command(["/bin/sh", "-c", command].map(str::to_owned).to_vec())
            }
            ["CMD", program, ..] if !program.is_empty() => {
                CheckAction::Command(spec.test[1..].to_vec())
            }
            _ => {
                let known = r#"["TCP"], ["HTTP", "/path"], ["CMD-SHELL", "command"], ["CMD", "program", …] or ["NONE"]"#;
                return Err(invalid_field("Healthcheck.Test", format!("{known} is expected")));
            }
        };
        if spec.start_period.is_some() || spec.start_interval.is_some() {
            let reason = "not supported, since a new instance gets no traffic until it passes its check: \
                 omit it";
            return Err(invalid_field("Healthcheck.StartPeriod", reason));
        }
        let time = |field: &str, given: Option<Nanos>, default: Duration| {
            let time = given.filter(|it| it.0 != 0).map_or(default, Nanos::duration);
            let is_sane = (Duration::from_secs(1)..=Duration::from_secs(3600)).contains(&time);
            let field = format!("Healthcheck.{field}");
            if is_sane {
                Ok(time)
            } else {
                Err(invalid_field(&field, "the duration must be from 1 second to 1 hour"))
            }
        };
        let retries = spec.retries.filter(|it| *it != 0);
        let retries = retries.map_or(Ok(Self::DEFAULT_RETRIES), u32::try_from);
        Ok(Some(Self {
            test,
            interval: time("Interval", spec.interval, Self::DEFAULT_INTERVAL)?,
            timeout: time("Timeout", spec.timeout, Self::DEFAULT_TIMEOUT)?,
            retries: retries
                .map_err(|_| invalid_field("Healthcheck.Retries", "it must not be negative"))?,
        }))
    }
}

impl ExternalInstance {
    /// A new instance. An instance with a check is not healthy before it has passed the check.
    pub fn new(at: SocketAddrV4, registration: Registration, now: Timestamp) -> Self {
        let is_checked = registration.read().is_ok_and(|(_, check)| check.is_some());
        Self {
            at,
            registration,
            alias: ExternalInstanceIdAndUrl::default(),
            expires_at: Timestamp(0),
            health: if is_checked { InstanceHealth::Starting } else { InstanceHealth::Healthy },
            since: now,
            message: String::new(),
        }
    }

    /// The time from a stored renewal to the expiry: the TTL and a grace period. `None` if the instance does not expire.
    pub fn lifetime(&self) -> Option<Duration> {
        let ttl = self.registration.ttl?.duration();
        Some(ttl.saturating_add(ttl / TTL_GRACE_DIVISOR))
    }

    /// Whether the external instance's whole time to live is left, so that a renewal of its registration need not be stored.
    pub fn is_fresh(&self, now: Timestamp) -> bool {
        let Some((ttl, lifetime)) = self.registration.ttl.zip(self.lifetime()) else { return true };
        let left = self.expires_at.since(now);
        // If more than the lifetime is left, the caller's clock is behind, so the renewal is stored.
        self.expires_at == Timestamp(0) || (ttl.duration()..=lifetime).contains(&left)
    }

    /// Records the result of a check. A different error message with unchanged health is ignored.
    pub fn record_check(&mut self, found: &InstanceHealthCheckReport, now: Timestamp) {
        let health =
            if found.outcome.is_ok() { InstanceHealth::Healthy } else { InstanceHealth::Unhealthy };
        let is_wanted =
            self.registration.read().is_ok_and(|(_, it)| it.as_ref() == Some(&found.check));
        if is_wanted && self.health != health {
            (self.health, self.since) = (health, now);
            self.message = found.outcome.clone().err().unwrap_or_default();
        }
    }
}

impl Service {
    /// Whether the service runs outside of the cluster.
    pub fn is_external(&self) -> bool {
        !self.instances.is_empty()
    }

    /// The instances to which new connections may go.
    pub fn healthy(&self) -> impl Iterator<Item = &ExternalInstance> {
        self.instances.iter().filter(|it| it.health == InstanceHealth::Healthy && !self.removing)
    }

    pub fn external(id: ServiceId, first: ExternalInstance) -> (Self, SpecVersion) {
        let registration = &first.registration;
        let mut spec = ServiceSpec {
            name: registration.name.clone(),
            labels: registration.labels.clone(),
            mode: Mode::Replicated { replicas: Some(0) },
            ..ServiceSpec::default()
        };
        let networks = registration.networks.iter().cloned();
        let networks =
            networks.map(|target| NetworkAttachmentSpec { target, ..Default::default() });
        spec.task_template.networks = networks.collect();
        IMAGE.clone_into(&mut spec.task_template.container_spec.image);
        let (service, version) = Self::create(id, spec);
        (Self { instances: vec![first], trial: ServiceVersionHealth::Passed, ..service }, version)
    }
}

/// An earlier name of [`ExternalInstanceHealthCheck`].
#[deprecated(note = "use `InstanceCheck`")]
pub type Check = ExternalInstanceHealthCheck;

/// An earlier name of [`CheckAction`].
#[deprecated(note = "use `CheckAction`")]
pub type Test = CheckAction;

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<(SocketAddrV4, Option<ExternalInstanceHealthCheck>), String> {
        let registration: Registration = serde_json::from_str(text).unwrap();
        registration.read().map_err(|error| error.to_string())
    }

    #[test]
    fn invalid_registration_names_the_field() {
        for (text, told) in [
            (
                r#"{"Address": "db.example.com:5432"}"#,
                "invalid Address: \"db.example.com:5432\" is not",
            ),
            (
                r#"{"Address": "[2001:db8::5]:80"}"#,
                "invalid Address: \"[2001:db8::5]:80\" is not an IPv4 address with a port, such \
                 as 192.0.2.5:5432; IPv6 instances are not supported",
            ),
            (r#"{"Address": "127.0.0.1:1"}"#, "invalid Address: 127.0.0.0/8 is a loopback range"),
            (r#"{"Address": "169.254.1.1:80"}"#, "invalid Address: link-local addresses"),
            (r#"{"Address": "192.0.2.5:0"}"#, "invalid Address: the port must be 1 to 65535"),
            (r#"{"Address": "192.0.2.5:1", "TTL": 30}"#, "invalid TTL: less than 5 seconds"),
            (r#"{"Address": "192.0.2.5:1", "Port": 30}"#, "invalid Port: unknown field"),
            (
                r#"{"Address": "192.0.2.5:1", "Healthcheck": {"Test": ["HTTP", "health"]}}"#,
                "invalid Healthcheck.Test: [\"TCP\"]",
            ),
            (
                r#"{"Address": "192.0.2.5:1", "Healthcheck": {"Test": ["TCP"], "Interval": 5}}"#,
                "invalid Healthcheck.Interval: the duration must be from 1 second",
            ),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.starts_with(told), "{text}: {error}");
        }
        let check = r#"{"Test": ["CMD-SHELL", "exit 0"], "Retries": 5}"#;
        let check = format!(r#"{{"Address": "192.0.2.5:80", "Healthcheck": {check}}}"#);
        let (at, check) = read(&check).unwrap();
        let check = check.unwrap();
        assert_eq!(
            (at.port(), check.retries, check.interval),
            (80, 5, ExternalInstanceHealthCheck::DEFAULT_INTERVAL)
        );
        assert_eq!(
            check.test,
            CheckAction::Command(vec!["/bin/sh".into(), "-c".into(), "exit 0".into()])
        );
    }

    #[test]
    fn a_renewal_is_written_unless_the_whole_ttl_is_left() {
        let ttl = Some(Nanos::from_secs(30));
        let registration =
            Registration { address: "192.0.2.5:80".into(), ttl, ..Registration::default() };
        let second = |count: u64| Timestamp(1_000_000_000 * count);
        let mut it =
            ExternalInstance::new("192.0.2.5:80".parse().unwrap(), registration, second(100));
        assert!(it.is_fresh(second(100)) && it.health == InstanceHealth::Healthy);
        it.expires_at = second(100).after(it.lifetime().unwrap());
        assert!(it.is_fresh(second(103)) && !it.is_fresh(second(104)) && !it.is_fresh(second(140)));
        assert!(!it.is_fresh(second(50)), "a clock that is behind writes rather than forgets");
    }
}
