//! The routes below `/x/v1/audit`.

use swarm_api_types::audit::{AuditLogVerificationResponse, AuditRecordResponse};
use swarm_domain::access::audit::AuditLimits;

use crate::{ApiPath, Client};

/// A search of the audit log. A record must match every filter that is set.
#[derive(Clone, Debug)]
pub struct AuditQuery {
    pub who: Option<String>,
    pub what: Option<String>,
    pub name: Option<String>,
    pub stack: Option<String>,
    pub action: Option<String>,
    pub result: Option<String>,
    /// Only audit records from this time onwards match. The time is in Unix seconds.
    pub since: Option<String>,
    /// Only audit records up to this time match. The time is in Unix seconds.
    pub until: Option<String>,
    /// Only audit records whose sequence number is higher than this value match.
    pub after: Option<u64>,
    /// The maximum number of records; the newest are returned.
    pub limit: u32,
}

fn audit_path() -> ApiPath {
    ApiPath::new(["x", "v1", "audit"])
}

#[doc(hidden)]
impl Client {
    /// Returns the newest matching audit records, oldest first.
    pub async fn search_audit_log(
        &self,
        query: &AuditQuery,
    ) -> anyhow::Result<Vec<AuditRecordResponse>> {
        let (after, limit) = (query.after.map(|it| it.to_string()), query.limit.to_string());
        let path = audit_path().optional_queries(&[
            ("action", query.action.as_deref()),
            ("after", after.as_deref()),
            ("limit", Some(&limit)),
            ("name", query.name.as_deref()),
            ("result", query.result.as_deref()),
            ("since", query.since.as_deref()),
            ("stack", query.stack.as_deref()),
            ("until", query.until.as_deref()),
            ("what", query.what.as_deref()),
            ("who", query.who.as_deref()),
        ]);
        self.get(&path).await
    }

    /// Checks the integrity of each manager's copy of the audit log.
    pub async fn verify_audit_log(&self) -> anyhow::Result<Vec<AuditLogVerificationResponse>> {
        self.get(&audit_path().join(["verify"])).await
    }

    /// Returns the retention limits of the audit log.
    pub async fn audit_limits(&self) -> anyhow::Result<AuditLimits> {
        self.get(&audit_path().join(["limits"])).await
    }

    /// Sets the retention limits of the audit log.
    pub async fn set_audit_limits(&self, limits: AuditLimits) -> anyhow::Result<()> {
        self.post(&audit_path().join(["limits"]), &limits).await
    }
}
