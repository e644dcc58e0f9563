//! The bodies of the routes below `/x/v1/audit`. The body of `/x/v1/audit/limits` is the domain's `AuditLimits`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use swarm_domain::access::audit::AuditEvent;

/// An audit record in the response to `GET /x/v1/audit`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuditRecordResponse {
    /// The sequence number of the record in the audit log, starting at 1.
    pub number: u64,
    /// The time of the record, in RFC 3339 format.
    pub at: String,
    #[serde(flatten)]
    pub event: AuditEvent,
    /// The fields of the audit record that only a newer daemon defines. They are kept so that an export of the audit log
    /// is complete.
    #[serde(flatten)]
    pub unknown_fields: Map<String, Value>,
}

/// The response to `GET /x/v1/audit/keys`: the last use of each token and client certificate, according to the audit log.
/// Reads are recorded as a login at most every 12 hours, so a key may have been used that much later.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct KeyUsageResponse {
    /// The last recorded use of each key that has one, by the key's ID.
    pub keys: BTreeMap<String, RecordedKeyUse>,
    /// The time of the oldest audit record that was searched, if the search ended at its limit. A key without a recorded
    /// use may have been used before this time.
    pub searched_since: Option<String>,
}

/// The newest audit record of a request that was authenticated with a given token or client certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct RecordedKeyUse {
    /// The time of the request, in RFC 3339 format.
    pub at: String,
    /// The address from which the request came.
    pub from: String,
}

/// The result for one manager in the response to `GET /x/v1/audit/verify`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, rename_all_fields = "PascalCase")]
pub enum AuditLogVerificationResponse {
    /// The manager has checked the integrity of its audit records with the sequence numbers `first` to `last`.
    Checked { manager: String, first: u64, last: u64, flaws: Vec<String> },
    /// The manager's audit log could not be verified, because the manager is unreachable or cannot read it.
    Failed { manager: String, error: String },
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn record_keeps_the_fields_of_a_newer_daemon() {
        let sent = json!({
            "Number": 7, "At": "2026-01-31T03:00:00Z", "Who": "anna", "From": "socket", "Manager": "a",
            "Action": "create", "What": "service", "Result": "done", "Reason": "new",
        });
        let record: AuditRecordResponse = serde_json::from_value(sent.clone()).unwrap();
        assert_eq!(record.event.who, "anna");
        assert_eq!(json!(record), sent);
    }
}
