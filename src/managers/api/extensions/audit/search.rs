//! `/x/v1/audit`: searches the audit log, verifies its integrity, and manages its retention limits.

use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use serde_json::Map;
use swarm_api_types::audit::{AuditLogVerificationResponse, AuditRecordResponse};
use swarm_app::access::accounts;
use swarm_dispatcher::AuditVerification;
use swarm_domain::Timestamp;
use swarm_domain::access::audit::{AuditEvent, AuditLimits, AuditRecord};

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;

/// The default number of records in the response to an audit log query. A query may request up to `MAX_LIMIT`.
const DEFAULT_LIMIT: usize = 1_000;
const MAX_LIMIT: usize = 100_000;

/// The filter of an audit log query. An empty string matches everything.
#[derive(Clone, Debug, Default)]
struct AuditFilter {
    who: String,
    what: String,
    name: String,
    stack: String,
    action: String,
    result: String,
    since: u64,
    until: u64,
    after: u64,
    before: u64,
    limit: usize,
}

impl AuditFilter {
    fn of(req: &ApiRequest) -> Result<Self, Error> {
        const KNOWN: [&str; 11] = [
            "who", "what", "name", "stack", "action", "result", "since", "until", "after",
            "before", "limit",
        ];
        if let Some(unknown) = req.params.names().find(|it| !KNOWN.contains(it) && *it != "stale") {
            let text = format!("{unknown}: no such filter; valid filters are {}", KNOWN.join(", "));
            return Err(Error::bad_request(text));
        }
        let text = |name: &str| req.params.get(name).unwrap_or_default().to_owned();
        let number = |name: &str, default: u64| match req.params.get(name) {
            None | Some("") => Ok(default),
            Some(text) => text.parse().map_err(|_| {
                Error::bad_request(format!("{name}: {text:?} is not a non-negative integer"))
            }),
        };
        let limit = usize::try_from(number("limit", DEFAULT_LIMIT as u64)?).unwrap_or(MAX_LIMIT);
        Ok(Self {
            who: text("who"),
            what: text("what"),
            name: text("name"),
            stack: text("stack"),
            action: text("action"),
            result: text("result"),
            since: number("since", 0)?,
            until: number("until", u64::MAX)?,
            after: number("after", 0)?,
            before: number("before", u64::MAX)?,
            limit: limit.min(MAX_LIMIT),
        })
    }

    fn matches(&self, at: Timestamp, event: &AuditEvent) -> bool {
        let seconds = at.0 / 1_000_000_000;
        let is = |wanted: &str, found: &str| wanted.is_empty() || wanted == found;
        (self.since..=self.until).contains(&seconds)
            && is(&self.who, &event.who)
            && is(&self.what, &event.what)
            && is(&self.name, &event.name)
            && is(&self.stack, &event.stack)
            && is(&self.action, &event.action)
            && is(&self.result, &event.result)
    }

    /// Adds an audit record to the results if it matches the filter. Returns whether the search should continue with
    /// older records.
    fn take(&self, found: &mut Vec<AuditRecordResponse>, record: &AuditRecord) -> bool {
        let is_older = record.number <= self.after || record.at.0 / 1_000_000_000 < self.since;
        if is_older || found.len() >= self.limit {
            return false;
        }
        if record.number >= self.before {
            return true;
        }
        let event = AuditEvent::read(&record.text);
        if self.matches(record.at, &event) {
            found.push(AuditRecordResponse {
                number: record.number,
                at: record.at.to_string(),
                event,
                unknown_fields: Map::new(),
            });
        }
        true
    }
}

/// `GET /x/v1/audit`: returns the most recent audit records that match the query, in chronological order.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let filter = AuditFilter::of(&req)?;
    let read = ctx.read(&req).await?;
    let log = ctx.app.dispatcher()?.audit();
    let take = move |found: &mut Vec<AuditRecordResponse>, record: &AuditRecord| {
        filter.take(found, record)
    };
    let found = log.search(read.view.clone(), Vec::new(), take).await;
    let mut found = found.map_err(|error| unreadable(&error))?;
    found.reverse();
    Ok(read.json(&found))
}

pub(super) fn unreadable(error: &std::io::Error) -> Error {
    Error::internal(format!("the audit log of this manager cannot be read: {error}"))
}

/// `GET /x/v1/audit/verify`: checks the integrity of each manager's copy of the audit log.
pub(crate) async fn verify(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let log = ctx.app.dispatcher()?.audit();
    let began = ctx.deps.env.clock.now();
    let (own, others) = futures::future::join(log.check(), log.check_others()).await;
    let own = own.map_err(|error| error.to_string());
    let state = ctx.deps.control.state();
    let own_name = state.node.and_then(|node| read.view.node(node)).map(|it| it.title());
    let name = |addr| {
        let is_it = |part: swarm_domain::node::ManagerStatus| part.addr == addr;
        let node = read.view.nodes.values().find(|node| node.manager.is_some_and(is_it));
        node.map_or_else(|| addr.to_string(), |node| node.title())
    };
    let shown = |manager: String, check: Result<AuditVerification, String>| match check {
        Ok(AuditVerification { first, last, mut flaws }) => {
            flaws.extend(read.view.overdue_audit_records(last, began).map(|numbers| {
                let (from, to) = numbers.into_inner();
                format!(
                    "records {from} to {to} are not on this manager's disk: check its free space"
                )
            }));
            AuditLogVerificationResponse::Checked { manager, first, last, flaws }
        }
        Err(error) => AuditLogVerificationResponse::Failed { manager, error },
    };
    let others = others.into_iter().map(|(addr, check)| shown(name(addr), check));
    let all: Vec<_> =
        std::iter::once(shown(own_name.unwrap_or_default(), own)).chain(others).collect();
    Ok(read.json(&all))
}

/// `GET /x/v1/audit/limits`: returns the retention limits of the audit log.
pub(crate) async fn limits(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let access = read.view.cluster.as_ref().and_then(|it| it.spec.access.clone());
    let limits = access.and_then(|it| it.audit).unwrap_or_default();
    Ok(read.json(&limits))
}

/// `POST /x/v1/audit/limits`: sets how long audit records are kept.
pub(crate) async fn set_limits(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let limits: AuditLimits = extract::typed(extract::json(&body, &[])?)?;
    accounts::set_audit_limits(&ctx.app, &req.by, limits).await?;
    Ok(StatusCode::OK.into_response())
}
