//! Formats the entries of the access log.

use std::time::Duration;

use swarm_domain::Timestamp;

use super::pools::Backend;
use crate::protocol::ProxyReport;

/// The fields of an access log entry that are collected before the response body is sent.
#[derive(Debug)]
pub(super) struct AccessLogEntry {
    pub(super) at: Timestamp,
    pub(super) client: String,
    pub(super) method: String,
    pub(super) scheme: &'static str,
    pub(super) host: String,
    pub(super) path: String,
    pub(super) protocol: &'static str,
    pub(super) agent: String,
    pub(super) referrer: String,
    pub(super) route: String,
    pub(super) status: u16,
}

impl AccessLogEntry {
    /// Builds the log line once the response has finished.
    pub(super) fn finish(
        &self,
        task: Option<&Backend>,
        bytes: (u64, u64),
        took: Duration,
    ) -> ProxyReport {
        let line = serde_json::json!({
            "time": self.at.to_string(),
            "client": self.client,
            "method": self.method,
            "scheme": self.scheme,
            "host": self.host,
            "path": self.path,
            "protocol": self.protocol,
            "status": self.status,
            "ms": u64::try_from(took.as_millis()).unwrap_or(u64::MAX),
            "received": bytes.0,
            "sent": bytes.1,
            "route": self.route,
            "service": task.map(|it| &it.service),
            "task": task.map(|it| &it.task),
            "agent": self.agent,
            "referrer": self.referrer,
        });
        ProxyReport::Access(line.to_string())
    }
}
