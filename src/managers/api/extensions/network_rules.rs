//! `/x/v1/network/…` and `/x/v1/services/{id}/rules`: the network policy.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use http::StatusCode;
use swarm_api_types::network_rules::{
    AddRuleRequest, ApiNetworkPolicyRule, DeniedConnection, DeniedConnectionsResponse,
    NetworkPolicyRulesResponse, PolicyTestResponse,
};
use swarm_app::networks::rules;
use swarm_domain::Service;
use swarm_domain::network::rule::{NetworkRule, RulePeer, parse_destination};
use swarm_domain::node::usage::{UsageQuery, UsageReportKind};
use swarm_health::name_of;

use crate::context::HandlerContext;
use crate::error::Error;
use crate::protocol::extract::{self, ApiRequest};
use crate::protocol::json_response::SnapshotResponse as _;
use crate::protocol::schemas;

/// `GET /x/v1/network/rules`: lists all network policy rules with the services that own them.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let of = |service: &Arc<Service>| {
        let rules = read.view.own_rules(service).into_iter();
        let admin_rules = read.view.admin_rules_of(service);
        let shown = rules.map(|rule| {
            let source = if service.rules.contains(&rule) { "command" } else { "stack file" };
            ApiNetworkPolicyRule {
                service: service.name.clone(),
                rule: rule.to_string(),
                source: source.to_owned(),
                admin_only: admin_rules.contains(&rule),
            }
        });
        shown.collect::<Vec<_>>()
    };
    let services = read.view.user_services();
    let visible = services.filter(|it| req.by.caller.sees_service(&read.view, it.id));
    let rules = visible.flat_map(of).collect();
    Ok(read.json(&NetworkPolicyRulesResponse { rules }))
}

/// `GET /x/v1/network/test?from=web&to=db:5432`: checks whether the network policy allows a connection, and gives the
/// reason.
pub(crate) async fn test(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let part = |name: &str| req.params.get(name).unwrap_or_default();
    let from: RulePeer = part("from").parse().map_err(Error::bad_request)?;
    let (to, port) = parse_destination(part("to")).map_err(Error::bad_request)?;
    for peer in [&from, &to] {
        if let RulePeer::Service(name) = peer
            && let Some(service) = read.view.service_named(name)
        {
            req.by.caller.authorize_read(&read.view, service.id)?;
        }
    }
    let verdict = read.view.check_connection(&from, &to, port, &ctx.deps.guarded);
    let verdict = verdict.map_err(Error::bad_request)?;
    Ok(read.json(&PolicyTestResponse { permitted: verdict.is_permitted, reason: verdict.reason }))
}

/// `GET /x/v1/network/refused`: lists the traffic that the nodes have denied in the last hour.
pub(crate) async fn refused(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let query = UsageQuery { about: UsageReportKind::Refusals, ..UsageQuery::default() };
    let mut all = Vec::new();
    for reading in ctx.deps.usage.usage(&query).await {
        let node = read.view.node(reading.node).map(|node| name_of(node)).unwrap_or_default();
        all.extend(reading.refused.iter().map(|((from, to), count)| DeniedConnection {
            from: from.clone(),
            to: to.clone(),
            packets: *count,
            node: node.clone(),
        }));
    }
    all.retain(|it| req.by.caller.sees_service_named(&read.view, &it.from));
    Ok(read.json(&DeniedConnectionsResponse { refused: all }))
}

/// `POST /x/v1/services/{id}/rules`: adds a network policy rule to a service. An allow rule replaces the matching deny
/// rule, and vice versa.
pub(crate) async fn add(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
    body: Bytes,
) -> Result<Response, Error> {
    let body = extract::json(&body, schemas::NETWORK_RULE)?;
    // A body without a rule is rejected like an empty rule, whose error message explains the syntax.
    let request: AddRuleRequest = extract::typed(body).unwrap_or_default();
    let rule = read_rule(&request.rule)?;
    rules::add(&ctx.app, &req.by, &text, rule).await?;
    Ok(StatusCode::OK.into_response())
}

/// `DELETE /x/v1/services/{id}/rules?rule=…`: removes a rule.
pub(crate) async fn remove(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let rule = read_rule(req.params.get("rule").unwrap_or_default())?;
    rules::remove(&ctx.app, &req.by, &text, rule).await?;
    Ok(StatusCode::OK.into_response())
}

fn read_rule(text: &str) -> Result<NetworkRule, Error> {
    text.parse().map_err(|error| Error::bad_request(format!("invalid rule: {error}")))
}
