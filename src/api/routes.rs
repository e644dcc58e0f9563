//! `GET /x/v1/routes`: the routes of the reverse proxy, with their backends, certificates and request metrics.

use std::collections::BTreeMap;

use axum::extract::State;
use axum::response::Response;
use serde_json::{Value, json};

use super::context::Ctx;
use super::error::Error;
use super::extract::ApiRequest;
use crate::domain::certificate::{CertificateProgress, CertificateState};
use crate::domain::node::usage::{RouteTraffic, UsageKind, UsageQuery};
use crate::health::routes::{RouteStatus, routes};

/// `GET /x/v1/routes`.
pub(super) async fn list(State(ctx): State<Ctx>, req: ApiRequest) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let query = UsageQuery { about: UsageKind::Routes, ..UsageQuery::default() };
    let mut traffic = TrafficByRoute::new();
    for reading in ctx.deps.usage.usage(&query).await {
        for (key, more) in &reading.routes {
            traffic.entry(key.clone()).or_default().add(more);
        }
    }
    let (rows, notes) = routes(&read.view, ctx.deps.env.clock.now());
    let rows: Vec<Value> = rows.iter().map(|row| route_json(row, &traffic)).collect();
    let notes = notes.iter().map(|note| {
        json!({
            "Service": note.service,
            "Label": note.label,
            "Text": note.text,
            "DropsRoute": note.drops_route,
        })
    });
    let notes: Vec<Value> = notes.collect();
    Ok(read.json(&json!({ "Routes": rows, "Notes": notes })))
}

/// The requests of the last minute by route and service.
type TrafficByRoute = BTreeMap<(String, String), RouteTraffic>;

fn route_json(row: &RouteStatus, traffic: &TrafficByRoute) -> Value {
    let route = &row.route;
    let members = row.members.iter().map(|member| {
        let key = (route.name.clone(), member.service.clone());
        let traffic = traffic.get(&key).copied().unwrap_or_default();
        json!({
            "Name": member.service,
            "Tasks": member.tasks,
            "Share": member.share,
            "LastMinute": last_minute(&traffic),
        })
    });
    // Requests to which no task has responded.
    let unanswered = traffic.get(&(route.name.clone(), String::new())).copied();
    json!({
        "Name": route.name,
        "Service": route.service,
        "Addresses": route.display_addresses(),
        "HTTP": route.http,
        "HTTPS": route.https,
        "Services": members.collect::<Vec<_>>(),
        "Certificate": row.certificate.as_ref().map(certificate),
        "Unanswered": last_minute(&unanswered.unwrap_or_default()),
    })
}

fn last_minute(traffic: &RouteTraffic) -> Value {
    let requests = traffic.requests();
    let mean = traffic.total_us.checked_div(requests).unwrap_or_default();
    json!({
        "Requests": requests,
        "Statuses": traffic.statuses,
        "Times": traffic.times,
        "MeanMicroseconds": mean,
        "ReceivedBytes": traffic.received,
        "SentBytes": traffic.sent,
    })
}

fn certificate(it: &CertificateState) -> Value {
    let (state, error, again) = match &it.progress {
        CertificateProgress::Done => ("valid", "", None),
        CertificateProgress::Ordering => ("ordering", "", None),
        CertificateProgress::Declined(reason) => ("not ordered", reason.as_str(), None),
        CertificateProgress::Failed { error, again } => ("failed", error.as_str(), Some(*again)),
    };
    json!({
        "Names": it.names,
        "Until": it.until.map(|at| at.to_string()),
        "State": state,
        "Error": error,
        "NextTry": again.map(|at| at.to_string()),
    })
}
