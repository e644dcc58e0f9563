//! Finds who has changed a stack without a deployment. The newest audit records are in the state, and are committed with the
//! changes that they describe, so every leader finds the same authors.
//!
//! A change has no author if the cluster has written 1,000 audit records before the history records it. A deployment from git
//! that a user has asked for has that user as its author.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::access::audit::AuditEvent;
use swarm_domain::stack::{DeployRecord, ServiceChanges};

use crate::State;

/// The author of the rollback that follows a failed update.
const UPDATE_POLICY: &str = "update policy";
/// The maximum number of authors that an entry of the history names.
const MAX_AUTHORS: usize = 8;

impl State {
    /// Returns who has made `changes` to a stack since the entry `previous` of its history, in the order of their changes and
    /// with commas. It is empty if the state no longer has their audit records.
    pub fn authors_of_changes(
        &self,
        stack: &str,
        changes: &ServiceChanges,
        previous: Option<&DeployRecord>,
    ) -> String {
        let changed: BTreeSet<_> =
            changes.created.iter().chain(&changes.updated).chain(&changes.removed).collect();
        let (mut later, mut last) = (BTreeMap::new(), BTreeMap::new());
        let records = self.audit.values().filter(|it| it.text.contains(stack));
        for record in records.filter(|it| previous.is_none_or(|known| it.at >= known.started_at)) {
            let event = AuditEvent::read(&record.text);
            let Some(author) = author_of_change(&event) else { continue };
            if event.stack != stack || !changed.contains(&event.name) {
                continue;
            }
            let is_recorded = previous.is_some_and(|known| match known.source.is_from_client() {
                true => {
                    author == known.author && known.finished_at.is_none_or(|end| record.at <= end)
                }
                false => record.at == known.started_at,
            });
            let found = (record.number, author.to_owned());
            if !is_recorded {
                later.entry(event.name.clone()).or_insert_with(Vec::new).push(found.clone());
            }
            last.insert(event.name, found);
        }
        // The author of a deployment may also have changed a service by hand while it ran.
        let own = last.into_iter().filter(|(name, _)| !later.contains_key(name)).map(|(_, it)| it);
        let in_order: BTreeSet<_> = own.chain(later.values().flatten().cloned()).collect();
        let mut authors = Vec::new();
        for (_, author) in in_order {
            if authors.len() < MAX_AUTHORS && !authors.contains(&author) {
                authors.push(author);
            }
        }
        authors.join(", ")
    }
}

/// Returns who has created, changed or removed a service; `None` for other events, also those about single replicas.
fn author_of_change(event: &AuditEvent) -> Option<&str> {
    if event.what != "service" || event.result != "done" {
        return None;
    }
    match event.action.as_str() {
        "rollback" if event.from.is_empty() => Some(UPDATE_POLICY),
        "create" | "remove" => Some(&event.who),
        "update" if event.changed.iter().any(|it| it != "Places") => Some(&event.who),
        _ => None,
    }
}
