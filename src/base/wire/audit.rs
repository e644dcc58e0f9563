//! Converts audit log records to and from messages.

use swarm_domain::Timestamp;
use swarm_domain::access::audit::AuditRecord;

use super::parts::invalid_field;
use super::{DecodeError, types};

impl From<&AuditRecord> for types::AuditRecord {
    fn from(it: &AuditRecord) -> Self {
        Self {
            number: it.number,
            at: it.at.0,
            before: it.before.to_vec().into(),
            text: it.text.clone(),
        }
    }
}

impl TryFrom<types::AuditRecord> for AuditRecord {
    type Error = DecodeError;

    fn try_from(it: types::AuditRecord) -> Result<Self, DecodeError> {
        let before = (&*it.before).try_into();
        let before = before.map_err(|_| invalid_field("before", "a hash must have 32 bytes"))?;
        Ok(Self { number: it.number, at: Timestamp(it.at), before, text: it.text })
    }
}
