//! `/x/v1/alerts`: lists, sets, removes and tests alerts, which are settings of the cluster.

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse as _, Response};
use http::StatusCode;
use swarm_api_types::alerts::{AlertDeliveries, AlertDelivery, AlertSettings, AlertStatusResponse};
use swarm_domain::cluster::alert::Alert;
use swarm_domain::cluster::alert_address::placeholder;
use swarm_domain::cluster::notification::{AlertChannel, AlertPayload};

use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;

/// `GET /x/v1/alerts`: returns the settings, the open incidents and the last deliveries of each alert.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
    let statuses = cluster.spec.all_alerts().into_iter().map(|alert| {
        let open = cluster
            .notifications
            .incidents
            .iter()
            .filter(|it| it.alert == alert.name && it.ended.is_none());
        let incidents = open.map(|it| it.title.clone()).collect();
        let deliveries = deliveries(|channel| {
            let last = cluster.last_delivery(&alert, channel)?;
            Some(AlertDelivery { at: last.at.brief(), error: last.error.clone() })
        });
        let is_built_in = cluster.spec.alert_named(&alert.name).is_none();
        AlertStatusResponse {
            name: alert.name.clone(),
            settings: settings(alert),
            is_built_in,
            incidents,
            deliveries,
        }
    });
    Ok(read.json(&Vec::from_iter(statuses)))
}

fn settings(alert: Alert) -> AlertSettings {
    AlertSettings {
        name: alert.name,
        webhook: placeholder(&alert.webhook),
        heartbeat: placeholder(&alert.heartbeat),
        stack: alert.stack,
        cpu: alert.cpu,
        memory: alert.memory,
        disk: alert.disk,
        unhealthy: alert.unhealthy,
        node: alert.node,
        service: alert.service,
        lasting: Some(alert.lasting),
    }
}

/// `POST /x/v1/alerts`: adds an alert, or replaces the one with its name.
pub(crate) async fn set(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let sent: AlertSettings = extract::decode_named(&body, "alert")?;
    let mut alert = Alert {
        name: sent.name,
        webhook: sent.webhook,
        heartbeat: sent.heartbeat,
        stack: sent.stack,
        cpu: sent.cpu,
        memory: sent.memory,
        disk: sent.disk,
        unhealthy: sent.unhealthy,
        node: sent.node,
        service: sent.service,
        ..Alert::default()
    };
    alert.lasting = sent.lasting.unwrap_or_else(|| alert.default_lasting());
    swarm_app::alerts::set(&ctx.app, &req.by, &alert).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `DELETE /x/v1/alerts/{name}`: removes an alert.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    swarm_app::alerts::remove(&ctx.app, &req.by, &name).await?;
    Ok(StatusCode::NO_CONTENT.into_response())
}

/// `POST /x/v1/alerts/{name}/test`: sends a test message and a heartbeat from this manager, and returns the outcomes.
pub(crate) async fn test(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
) -> Result<Response, Error> {
    let control = &ctx.deps.control;
    let deliver = |address: String, payload: AlertPayload| async move {
        control.deliver_alert(&address, &payload).await
    };
    let outcomes = swarm_app::alerts::test(&ctx.app, &name, deliver).await?;
    let tested = deliveries(|channel| {
        let (_, outcome) = outcomes.iter().find(|it| it.0 == channel)?;
        Some(AlertDelivery { at: ctx.deps.env.clock.now().brief(), error: outcome.clone().err() })
    });
    Ok(json(StatusCode::OK, &tested))
}

fn deliveries(of: impl Fn(AlertChannel) -> Option<AlertDelivery>) -> AlertDeliveries {
    AlertDeliveries { message: of(AlertChannel::Messages), heartbeat: of(AlertChannel::Heartbeat) }
}
