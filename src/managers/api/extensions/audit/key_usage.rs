//! `GET /x/v1/audit/keys`: the last use of each token and client certificate. It is read from the audit log, so that a
//! request need not write to the cluster state.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::response::Response;
use swarm_api_types::audit::{KeyUsageResponse, RecordedKeyUse};
use swarm_app::access::accounts::access;
use swarm_domain::Timestamp;
use swarm_domain::access::audit::{AuditEvent, AuditRecord};
use swarm_domain::collections::CollectMap as _;

use super::search::unreadable;
use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

const MAX_SEARCHED_RECORDS: usize = 100_000;

/// The progress of a search of the audit log for the last use of keys, from the newest record to the oldest.
#[derive(Debug, Default)]
struct KeyUsageSearch {
    /// The creation times of the keys for which no use has been found yet, by their IDs.
    wanted: BTreeMap<String, Timestamp>,
    searched: usize,
    found: KeyUsageResponse,
}

impl KeyUsageSearch {
    /// Notes the use of a key in an audit record. Returns whether the search should continue with older records.
    fn visit(&mut self, record: &AuditRecord) -> bool {
        if self.wanted.values().all(|created| record.at < *created) {
            return false;
        }
        let event = AuditEvent::read(&record.text);
        // A record without an account is a failed login.
        if !event.who.is_empty() && self.wanted.remove(&event.key).is_some() {
            let used = RecordedKeyUse { at: record.at.to_string(), from: event.from };
            self.found.keys.insert(event.key, used);
        }
        self.searched += 1;
        let is_at_limit = self.searched >= MAX_SEARCHED_RECORDS;
        self.found.searched_since = is_at_limit.then(|| record.at.to_string());
        !is_at_limit
    }
}

/// `GET /x/v1/audit/keys`: returns the last recorded use of the keys of all accounts.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let keys = access(&read.view).accounts.into_iter().flat_map(|account| account.keys);
    let wanted = keys.map(|key| (key.id().to_owned(), key.from)).collect_map();
    let search = KeyUsageSearch { wanted, ..KeyUsageSearch::default() };
    let log = ctx.app.dispatcher()?.audit();
    let done = log.search(read.view.clone(), search, KeyUsageSearch::visit).await;
    Ok(read.json(&done.map_err(|error| unreadable(&error))?.found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_finds_the_newest_successful_use_and_ends_before_the_oldest_key() {
        let wanted = [("used".to_owned(), Timestamp(1)), ("idle".to_owned(), Timestamp(5))].into();
        let mut search = KeyUsageSearch { wanted, ..KeyUsageSearch::default() };
        let mut visit = |at: u64, who: &str| {
            let [who, key, from] = [who.to_owned(), "used".to_owned(), format!("192.0.2.{at}")];
            let text = AuditEvent { who, key, from, ..AuditEvent::default() }.to_text();
            search.visit(&AuditRecord { number: at, at: Timestamp(at), before: [0; 32], text })
        };
        let continues = [visit(9, ""), visit(8, "anna"), visit(7, "anna"), visit(4, "anna")];
        assert_eq!(continues, [true, true, true, false]);
        assert_eq!(search.found.keys.keys().collect::<Vec<_>>(), ["used"]);
        assert_eq!(search.found.keys["used"].from, "192.0.2.8");
    }
}
