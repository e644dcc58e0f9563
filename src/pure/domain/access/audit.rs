//! The audit log: who did what, from where, and with which result. Records form a hash chain, so a missing record can be
//! detected.

use std::collections::BTreeMap;

use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use crate::{NodeId, Timestamp};

/// The maximum length of a record's text, in bytes.
const MAX_AUDIT_TEXT_BYTES: usize = 4_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AuditRecord {
    /// The sequence number, starting at 1.
    pub number: u64,
    /// When the audit record was written, by the Raft leader's clock.
    pub at: Timestamp,
    /// The hash of the record before this one.
    pub before: [u8; 32],
    /// The [`AuditEvent`] as JSON. The text is never rewritten, even by later releases.
    pub text: String,
}

impl AuditRecord {
    /// The hash of this record, which covers all earlier records through the hash chain.
    pub fn hash(&self) -> [u8; 32] {
        let mut context = Context::new(&SHA256);
        context.update(&self.before);
        context.update(&self.number.to_le_bytes());
        context.update(&self.at.0.to_le_bytes());
        context.update(self.text.as_bytes());
        let mut hash = [0; 32];
        hash.copy_from_slice(context.finish().as_ref());
        hash
    }
}

/// An action recorded in the audit log. The log never stores the whole API request. An event holds only names, plus the
/// values of images, replica counts, ports and mounts.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuditEvent {
    /// The account that performed the audited action; on a socket, the host user, `service NAME` or `container NAME`.
    pub who: String,
    /// The ID of the key with which the caller authenticated.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key: String,
    /// The address from which the call came, `socket`, or `container ID on NODE`.
    pub from: String,
    /// The host name of the manager that handled the audited API call.
    pub manager: String,
    /// The action: `create`, `update`, `remove`, `exec`, `login`, …
    pub action: String,
    /// The kind of object: `service`, `node`, `user`, …
    pub what: String,
    /// The name of the object that the audited action applied to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// The stack of the object that the audited action applied to.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub stack: String,
    /// The names of the changed fields. Added fields are prefixed with `+`, removed ones with `-`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub changed: Vec<String>,
    /// The values of the image, replica count, ports and mounts, for each of these fields that the action changed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, String>,
    /// The outcome of the action: `done`, `failed`, `refused`, or `begun` if the outcome is unknown. `lost` reports lost records.
    pub result: String,
}

/// The container at the other end of a mounted socket, as the kernel and the engine of its node know it.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct CallingContainer {
    /// The container's node; `None` outside a cluster.
    pub node: Option<NodeId>,
    /// The container's ID; empty if the calling process is in no container, or the relay process has not named it.
    pub id: String,
    /// The container's name; empty if the engine has not responded.
    pub name: String,
}

impl CallingContainer {
    /// The ID as `docker ps` shows it.
    pub fn short_id(&self) -> &str {
        self.id.get(..12).unwrap_or(&self.id)
    }
}

/// The `result` value of an audit event which reports that other audit records were lost.
const LOST: &str = "lost";

impl AuditEvent {
    /// Returns the event by which a manager reports that it has lost audit records.
    pub fn loss(manager: String) -> Self {
        let [who, action, what, result] = ["swarm", "record", "audit", LOST].map(str::to_owned);
        Self { who, manager, action, what, result, ..Self::default() }
    }

    pub fn is_loss(&self) -> bool {
        self.result == LOST
    }

    /// Serializes the event, truncated so that no request can fill the log.
    pub fn to_text(&self) -> String {
        let text = |event: &Self| serde_json::to_string(event).unwrap_or_default();
        let whole = text(self);
        if whole.len() <= MAX_AUDIT_TEXT_BYTES {
            return whole;
        }
        let short = |it: &String| it.chars().take(200).collect::<String>();
        let changed = vec![format!("{} members", self.changed.len())];
        let [name, stack] = [&self.name, &self.stack].map(short);
        text(&Self { name, stack, changed, values: BTreeMap::new(), ..self.clone() })
    }

    /// Parses the text of a record, ignoring fields added by newer releases.
    pub fn read(text: &str) -> Self {
        serde_json::from_str(text).unwrap_or_default()
    }
}

/// The retention limits of the audit log on each manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct AuditLimits {
    pub days: u32,
    /// The maximum size of the audit log in megabytes. The size is limited because a full disk would stop the manager.
    pub megabytes: u32,
}

impl Default for AuditLimits {
    fn default() -> Self {
        Self { days: 400, megabytes: 256 }
    }
}

impl AuditLimits {
    /// Validates the limits. Very small limits would effectively disable the log.
    pub fn check(self) -> Result<(), String> {
        if !(90..=3_660).contains(&self.days) {
            return Err("Days: the audit log retention must be 90 to 3660 days".to_owned());
        }
        if !(64..=65_536).contains(&self.megabytes) {
            return Err("Megabytes: the audit log size limit must be 64 to 65536 MB".to_owned());
        }
        Ok(())
    }
}
