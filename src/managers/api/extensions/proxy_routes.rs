//! The routes of the reverse proxy, with their backends, certificates and request metrics, and the dashboard's route.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use swarm_api_types::routes::{
    ListedRoute, PauseHostRequest, PauseHostResponse, PausedHost, PublishDashboardRequest,
    RequestMetrics, RouteBackendService, RouteCertificate, RouteLabelProblem, RoutesResponse,
};
use swarm_app::routes::{dashboard_route, pauses};
use swarm_domain::Labels;
use swarm_domain::access::STACK;
use swarm_domain::certificate::{CertificateProgress, CertificateState};
use swarm_domain::node::usage::series::RequestCounts;
use swarm_domain::node::usage::{RouteTraffic, UsageQuery, UsageReportKind};
use swarm_domain::route::Middleware;
use swarm_domain::route::pause::HostPause;
use swarm_health::routes::{RouteStatus, routes};

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::{SnapshotResponse as _, json};

/// `GET /x/v1/routes`: lists the routes of the reverse proxy, with their status and recent traffic.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let query = UsageQuery { about: UsageReportKind::Routes, ..UsageQuery::default() };
    let mut traffic = TrafficByRoute::new();
    for reading in ctx.deps.usage.usage(&query).await {
        for (key, more) in &reading.routes {
            traffic.entry(key.clone()).or_default().add(more);
        }
    }
    let (mut rows, mut notes) = routes(&read.view, ctx.deps.env.clock.now());
    let sees = |service: &str| req.by.caller.sees_service_named(&read.view, service);
    rows.retain(|row| sees(&row.route.service));
    rows.iter_mut().for_each(|row| row.members.retain(|member| sees(&member.service)));
    notes.retain(|note| sees(&note.service));
    let routes = rows.iter().map(|row| listed_route(row, &traffic)).collect();
    let notes = notes.iter().map(|note| RouteLabelProblem {
        service: note.service.clone(),
        label: note.label.clone(),
        text: note.text.clone(),
        drops_route: note.drops_route,
    });
    let stacks = read.view.stacks.values();
    let stacks = stacks
        .filter(|it| req.by.caller.sees(&Labels::from([(STACK.to_owned(), it.name.clone())])));
    let paused = stacks.flat_map(|stack| {
        stack.paused_hosts.iter().map(|(host, pause)| PausedHost {
            host: host.clone(),
            stack: stack.name.clone(),
            allow: pause.allow.clone(),
        })
    });
    Ok(read.json(&RoutesResponse { routes, notes: notes.collect(), paused: paused.collect() }))
}

/// `POST /x/v1/routes/{name}/pause`: pauses a host name, and responds when the nodes refuse its requests.
pub(crate) async fn pause(
    State(ctx): State<HandlerContext>,
    Path(host): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let PauseHostRequest { allow } = if body.is_empty() {
        PauseHostRequest::default()
    } else {
        extract::decode_named(&body, "request body")?
    };
    let warnings = pauses::pause(&ctx.app, &req.by, &host, &HostPause { allow }).await?;
    Ok(json(StatusCode::OK, &PauseHostResponse { warnings }))
}

/// `POST /x/v1/routes/{name}/resume`: ends the pause of a host name, and responds when the nodes serve it again.
pub(crate) async fn resume(
    State(ctx): State<HandlerContext>,
    Path(host): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let warnings = pauses::resume(&ctx.app, &req.by, &host).await?;
    Ok(json(StatusCode::OK, &PauseHostResponse { warnings }))
}

/// `POST /x/v1/dashboard`: publishes the dashboard at a host name, and responds when the nodes have its route.
pub(crate) async fn publish_dashboard(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let PublishDashboardRequest { host } = extract::typed(extract::json(&body, &[])?)?;
    dashboard_route::publish(&ctx.app, &req.by, &host).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `DELETE /x/v1/dashboard`: removes the dashboard's route.
pub(crate) async fn unpublish_dashboard(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    dashboard_route::unpublish(&ctx.app, &req.by).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// The reverse proxy's request statistics of the last minute, by route and service.
type TrafficByRoute = BTreeMap<(String, String), RouteTraffic>;

fn listed_route(row: &RouteStatus, traffic: &TrafficByRoute) -> ListedRoute {
    let route = &row.route;
    let members = row.members.iter().map(|member| {
        let key = (route.name.clone(), member.service.clone());
        let traffic = traffic.get(&key).copied().unwrap_or_default();
        RouteBackendService {
            name: member.service.clone(),
            tasks: member.tasks,
            share: member.share,
            last_minute: last_minute(&traffic),
        }
    });
    // Requests to which no task has responded.
    let unanswered = traffic.get(&(route.name.clone(), String::new())).copied();
    ListedRoute {
        name: route.name.clone(),
        service: route.service.clone(),
        addresses: route.display_addresses(),
        http: route.http,
        https: route.https,
        services: members.collect(),
        certificate: row.certificate.as_ref().map(certificate),
        unanswered: last_minute(&unanswered.unwrap_or_default()),
        has_password: route.middlewares.iter().any(|it| matches!(it, Middleware::BasicAuth { .. })),
        has_redirect: route
            .middlewares
            .iter()
            .any(|it| matches!(it, Middleware::RedirectRegex { .. })),
        paused_hosts: route.paused.keys().cloned().collect(),
    }
}

fn last_minute(traffic: &RouteTraffic) -> RequestMetrics {
    let requests = traffic.requests();
    let mean = traffic.total_us.checked_div(requests).unwrap_or_default();
    let p95 = RequestCounts::answered(traffic).latency_percentile(95).unwrap_or_default();
    RequestMetrics {
        requests,
        p95_microseconds: u64::try_from(p95.as_micros()).unwrap_or(u64::MAX),
        statuses: traffic.statuses,
        times: traffic.times,
        mean_microseconds: mean,
        received_bytes: traffic.received,
        sent_bytes: traffic.sent,
    }
}

fn certificate(it: &CertificateState) -> RouteCertificate {
    let (state, error, again) = match &it.progress {
        CertificateProgress::Done => ("valid", "", None),
        CertificateProgress::Ordering => ("ordering", "", None),
        CertificateProgress::Declined(reason) => ("not ordered", reason.as_str(), None),
        CertificateProgress::Failed { error, again } => ("failed", error.as_str(), Some(*again)),
    };
    RouteCertificate {
        names: it.names.clone(),
        until: it.until.map(|at| at.to_string()),
        state: state.to_owned(),
        error: error.to_owned(),
        next_try: again.map(|at| at.to_string()),
    }
}
