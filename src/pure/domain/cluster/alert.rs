//! Alert rules for nodes and services that use too many resources or are unhealthy, and the alerts that are currently
//! firing.

use serde::{Deserialize, Serialize};

use super::ClusterSpec;
use super::alert_address::{AlertAddress, AlertProtocol, placeholder};
use super::notification::AlertChannel;
use crate::collections::DynSort as _;
use crate::service::ServiceSpec;
use crate::{Extra, Nanos, Timestamp};

const MAX_ALERTS: usize = 100;
/// Longest name of an alert, in bytes.
const MAX_NAME: usize = 64;

/// An alert rule that watches the resource usage or health of nodes or services. Without a condition, it reports every
/// problem and failed deployment.
#[derive(Clone, Debug, PartialEq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Alert {
    pub name: String,
    /// CPU time in percent above which the alert fires.
    #[serde(rename = "CPU", skip_serializing_if = "Option::is_none")]
    pub cpu: Option<u32>,
    /// Memory usage in percent above which the alert fires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory: Option<u32>,
    /// Usage of the fullest file system in percent above which the alert fires.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<u32>,
    /// Whether the alert fires for nodes that are not ready and services that lack tasks.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unhealthy: bool,
    /// How long the condition must hold before the alert fires, and be absent before the alert resolves.
    #[serde(rename = "For")]
    pub lasting: Nanos,
    /// The only node that the alert watches, by name or id.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// The only service that the alert watches, by name or id.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub service: String,
    /// The only stack whose problems an alert without a condition reports.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stack: String,
    /// The URL of an outside monitor, which the leader requests regularly.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub heartbeat: String,
    /// The [`AlertAddress`] to which messages are sent.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub webhook: String,
    /// Unknown JSON fields, preserved for forward compatibility.
    #[serde(flatten)]
    pub extra: Extra,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertMetric {
    Cpu,
    Memory,
    /// Usage of the fullest file system.
    Disk,
    /// Whether a node is ready, or a service has all its tasks.
    Health,
}

/// The kind of object that an alert watches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AlertSubject {
    Node,
    Service,
}

impl AlertSubject {
    /// The lowercase name of the object kind.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Service => "service",
        }
    }
}

/// The key that identifies a firing alert: the alert rule, the metric, and the node or service. At most one alert fires
/// for each key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AlertKey {
    /// The alert's name.
    pub alert: String,
    /// The metric that the alert watches.
    pub measure: AlertMetric,
    pub kind: AlertSubject,
    /// The id of the node or service.
    #[serde(rename = "ID")]
    pub id: String,
}

/// An alert that is firing, or that has resolved but whose webhook has not been notified yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct FiringAlert {
    /// The rule, metric and object of the alert.
    #[serde(flatten)]
    pub cause: AlertKey,
    /// The name of the node or service.
    pub name: String,
    /// A human-readable description of the condition, with the measured value.
    pub text: String,
    /// When the alert began to fire.
    pub since: Timestamp,
    /// When the alert resolved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ended: Option<Timestamp>,
    /// Whether the webhook was notified that the alert is firing.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub posted: bool,
}

impl Alert {
    /// Default time for which a condition must hold.
    pub const LASTING: Nanos = Nanos::from_secs(300);
    /// Default time for which a problem must last before an alert without a condition reports it.
    pub const PROBLEM_LASTING: Nanos = Nanos::from_secs(30);

    /// Whether the alert has a threshold, or watches health.
    pub const fn has_condition(&self) -> bool {
        self.cpu.is_some() || self.memory.is_some() || self.disk.is_some() || self.unhealthy
    }

    /// The time for which the alert waits unless a user sets one.
    pub const fn default_lasting(&self) -> Nanos {
        if self.has_condition() { Self::LASTING } else { Self::PROBLEM_LASTING }
    }

    /// Whether the alert reports every problem and failed deployment.
    pub const fn reports_incidents(&self) -> bool {
        !self.has_condition() && !self.webhook.is_empty()
    }

    /// One of the alert's addresses, if it has it.
    pub fn address(&self, channel: AlertChannel) -> Option<&str> {
        let address = match channel {
            AlertChannel::Messages => &self.webhook,
            AlertChannel::Heartbeat => &self.heartbeat,
        };
        Some(address.as_str()).filter(|it| !it.is_empty())
    }

    /// The alerts that every cluster has. Users replace one by setting an alert of the same name.
    pub fn defaults() -> [Self; 2] {
        let about =
            |name: &str| Self { name: name.to_owned(), lasting: Self::LASTING, ..Self::default() };
        [Self { disk: Some(90), ..about("disk") }, Self { memory: Some(95), ..about("memory") }]
    }

    pub const fn has_nodes(&self) -> bool {
        self.service.is_empty()
    }

    /// Whether the alert rule applies to services. A rule that names no node or service checks only the health of
    /// services, not their resource usage, since each service may use as much as its own limits allow.
    pub const fn has_services(&self) -> bool {
        !self.service.is_empty() || self.node.is_empty() && self.unhealthy
    }

    /// Validates the alert rule.
    pub fn check(&self) -> Result<(), String> {
        let name = &self.name;
        let is_plain = |text: &str| !text.chars().any(|it| it.is_control() || it.is_whitespace());
        if name.is_empty() || name.len() > MAX_NAME || !is_plain(name) || name.contains('/') {
            return Err(format!(
                "{name:?} is not a valid alert name: use up to {MAX_NAME} characters, without \
                 spaces"
            ));
        }
        let limits = [self.cpu, self.memory, self.disk];
        self.check_scope().map_err(|wrong| format!("{name}: {wrong}"))?;
        if let Some(wrong) = limits.into_iter().flatten().find(|it| !(1..=10_000).contains(it)) {
            return Err(format!("{name}: {wrong} is not a valid percentage, such as 90"));
        }
        if !self.node.is_empty() && !self.service.is_empty() {
            return Err(format!(
                "{name}: an alert watches either a node or a service: set two alerts"
            ));
        }
        if !self.service.is_empty() && self.disk.is_some() {
            return Err(format!(
                "{name}: disk usage is measured per node, not per service: omit --service or \
                 --disk"
            ));
        }
        self.check_addresses(|_| Ok(()))
    }

    /// Validates an alert that is being set. Unlike stored ones, its addresses must have all that their formats need.
    pub fn check_new(&self) -> Result<(), String> {
        self.check()?;
        self.check_addresses(AlertAddress::check_complete)
    }

    fn check_scope(&self) -> Result<(), &'static str> {
        let is_in_name = |it: char| it.is_ascii_alphanumeric() || "_.-".contains(it);
        if self.has_condition() {
            return match self.stack.is_empty() && self.heartbeat.is_empty() {
                true => Ok(()),
                false => Err(
                    "--stack and --heartbeat are for alerts without a condition: set two alerts",
                ),
            };
        }
        if !self.node.is_empty() || !self.service.is_empty() {
            Err(
                "--node and --service need a condition: --cpu 90, --memory 90, --disk 90 or --unhealthy",
            )
        } else if self.webhook.is_empty() && (self.heartbeat.is_empty() || !self.stack.is_empty()) {
            Err(
                "specify --to URL to be told of every problem, or a condition: --cpu 90, --memory 90, --disk 90 or --unhealthy",
            )
        } else if !self.stack.chars().all(is_in_name) {
            Err("--stack takes the name of one stack")
        } else {
            Ok(())
        }
    }

    fn check_addresses(
        &self,
        check: fn(&AlertAddress) -> Result<(), &'static str>,
    ) -> Result<(), String> {
        for (channel, flag) in AlertChannel::ALL.into_iter().zip(["--to", "--heartbeat"]) {
            let Some(text) = self.address(channel) else { continue };
            let checked = AlertAddress::parse(text).and_then(|it| match (channel, it.protocol) {
                (AlertChannel::Heartbeat, AlertProtocol::Mail(_)) => {
                    Err("it must begin with http:// or https://")
                }
                _ => check(&it),
            });
            checked
                .map_err(|why| format!("{}: {flag} is not a valid address: {why}", self.name))?;
        }
        Ok(())
    }

    /// Checks that the alert rule can be applied to a service.
    pub fn check_service(&self, spec: &ServiceSpec) -> Result<(), String> {
        if self.memory.is_some() && crate::service::autoscale::memory_basis(spec).is_none() {
            return Err(format!(
                "{}: the memory threshold is a percentage of the limit or reservation, but \
                 service {} has neither",
                self.name, spec.name
            ));
        }
        Ok(())
    }
}

impl ClusterSpec {
    pub fn alert_named(&self, name: &str) -> Option<&Alert> {
        self.alerts.iter().flatten().find(|alert| alert.name == name)
    }

    /// Replaces the addresses of the alerts by placeholders.
    pub fn hide_alert_addresses(&mut self) {
        for alert in self.alerts.iter_mut().flatten() {
            alert.webhook = placeholder(&alert.webhook);
            alert.heartbeat = placeholder(&alert.heartbeat);
        }
    }

    /// Puts the stored addresses in place of the placeholders that a client has sent back.
    pub fn restore_alert_addresses(&mut self, stored: &Self) {
        for alert in self.alerts.iter_mut().flatten() {
            let Some(known) = stored.alert_named(&alert.name) else { continue };
            for (sent, known) in
                [(&mut alert.webhook, &known.webhook), (&mut alert.heartbeat, &known.heartbeat)]
            {
                if *sent == placeholder(known) {
                    sent.clone_from(known);
                }
            }
        }
    }

    /// All alerts, including the default ones.
    pub fn all_alerts(&self) -> Vec<Alert> {
        let own = self.alerts.iter().flatten();
        let is_replaced = |default: &Alert| own.clone().any(|alert| alert.name == default.name);
        let defaults = Alert::defaults().into_iter().filter(|it| !is_replaced(it));
        let mut all: Vec<Alert> = defaults.chain(own.clone().cloned()).collect();
        all.dyn_sort_by(|one, other| one.name.cmp(&other.name));
        all
    }

    pub(crate) fn check_alerts(&self) -> Result<(), String> {
        let alerts = self.alerts.as_deref().unwrap_or_default();
        if alerts.len() > MAX_ALERTS {
            return Err(format!(
                "{} alerts exceed the maximum of {MAX_ALERTS}: remove some",
                alerts.len()
            ));
        }
        for (index, alert) in alerts.iter().enumerate() {
            alert.check()?;
            if alerts.iter().take(index).any(|other| other.name == alert.name) {
                return Err(format!("two alerts are called {}", alert.name));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_alert_is_rejected_with_advice() {
        let busy = Alert { name: "busy".to_owned(), cpu: Some(90), ..Alert::default() };
        let hook = |url: &str| Alert { webhook: url.to_owned(), ..busy.clone() };
        assert_eq!(busy.check(), Ok(()));
        for url in ["http://127.0.0.1:9/x?a=b", "https://example.com", "http://[::1]:80/"] {
            assert_eq!(hook(url).check(), Ok(()));
        }
        for (wrong, part) in [
            (Alert { name: "a b".to_owned(), ..busy.clone() }, "not a valid alert name"),
            (Alert { cpu: None, ..busy.clone() }, "--unhealthy"),
            (Alert { cpu: Some(0), ..busy.clone() }, "percent"),
            (Alert { node: "a".into(), service: "b".into(), ..busy.clone() }, "two alerts"),
            (Alert { disk: Some(9), service: "b".into(), ..busy.clone() }, "omit --service"),
            (hook("example.com/x"), "--to is not a valid address"),
            (Alert { stack: "shop".into(), ..busy.clone() }, "without a condition"),
            (Alert { cpu: None, node: "a".into(), ..hook("http://a.test") }, "need a condition"),
            (
                Alert { cpu: None, heartbeat: "smtp://a.test".into(), ..busy.clone() },
                "--heartbeat is",
            ),
            (hook("ftp://example.com/x"), "begin with http://"),
            (hook("https://me:secret@example.com/x"), "not supported"),
        ] {
            let told = wrong.check().unwrap_err();
            assert!(told.contains(part), "{told}");
        }
    }

    #[test]
    fn default_alerts_apply_until_overridden_by_name() {
        let names = |spec: &ClusterSpec| -> Vec<(String, Option<u32>)> {
            spec.all_alerts().into_iter().map(|it| (it.name, it.disk)).collect()
        };
        let mut spec = ClusterSpec::default();
        assert_eq!(names(&spec), [("disk".to_owned(), Some(90)), ("memory".to_owned(), None)]);
        let disk = Alert { name: "disk".into(), disk: Some(99), ..Alert::default() };
        spec.alerts = Some(vec![disk.clone()]);
        assert_eq!(names(&spec), [("disk".to_owned(), Some(99)), ("memory".to_owned(), None)]);
        assert_eq!(spec.check_alerts(), Ok(()));
        spec.alerts = Some(vec![disk.clone(), disk]);
        assert!(spec.check_alerts().is_err());
    }
}
