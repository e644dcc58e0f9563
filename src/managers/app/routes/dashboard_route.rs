//! Use cases that publish the dashboard at a host name of the reverse proxy, and remove that route again.

use std::sync::Arc;

use swarm_domain::certificate::CertificateProgress;
use swarm_domain::route::dashboard::parse_host;
use swarm_domain::{Cluster, Timestamp};
use swarm_state::{Change, Object, Precondition, State};

use super::pauses::wait_for_nodes;
use crate::error::{Error, GrpcStatusCode};
use crate::{App, ChangeOrigin, RequestStateSnapshot};

/// Publishes the dashboard at a host name, in place of an earlier one. Returns when all nodes that are up have the route.
pub async fn publish(app: &App, by: &ChangeOrigin, host: &str) -> Result<(), Error> {
    let host = parse_host(host).map_err(|text| Error::invalid(format!("invalid Host: {text}")))?;
    let decide =
        |read: &RequestStateSnapshot| match obstacle(&read.view, &host, app.env.clock.now()) {
            Some(text) => Err(Error::control(GrpcStatusCode::FailedPrecondition, text)),
            None => set_host(&read.view, Some(&host)),
        };
    app.change(by, decide).await?;
    let view = app.read_to_change().await?.view;
    wait_for_nodes(app, &view, &format!("the dashboard is published at {host}")).await
}

/// Removes the dashboard's route. Managers refuse and close its connections from then on, whatever the nodes have applied.
pub async fn unpublish(app: &App, by: &ChangeOrigin) -> Result<(), Error> {
    app.change(by, |read: &RequestStateSnapshot| set_host(&read.view, None)).await
}

/// Returns the host name at which the dashboard is published, according to this manager's copy of the state.
pub fn published_host(app: &App) -> Option<String> {
    app.store().ok()?.view().dashboard_host().map(str::to_owned)
}

/// Returns the changes that store the dashboard's host name, or remove it.
pub fn set_host(state: &State, host: Option<&str>) -> Result<Vec<Change>, Error> {
    let cluster = state.cluster.as_ref().ok_or_else(Error::no_leader)?;
    if state.dashboard_host() == host {
        return Ok(Vec::new());
    }
    let mut changed = Cluster::clone(cluster);
    changed.spec.dashboard_host = host.map(str::to_owned);
    let expect = Precondition::SpecAt(cluster.meta.spec_revision);
    Ok(vec![Change::Put { object: Object::Cluster(Arc::new(changed)), expect }])
}

/// Returns the reason why nobody could use the dashboard at a host name, or why it would take a site offline.
fn obstacle(state: &State, host: &str, now: Timestamp) -> Option<String> {
    let spec = &state.cluster.as_ref()?.spec;
    if let Some(service) = state.routes().service_at_host(host) {
        return Some(format!(
            "the service {service} has a route for {host}: remove that route, or choose another \
             host name"
        ));
    }
    if let Some(service) = state.service_at_port(443) {
        return Some(format!(
            "the service {} publishes port 443, so the reverse proxy gets no HTTPS requests: give \
             the service a route (--route-add) instead of the port (--publish-rm)",
            service.name
        ));
    }
    if !spec.access.as_ref().is_some_and(|access| access.is_used(now)) {
        let text = "no account could log in to the dashboard: create one and grant it a role first \
                    (`swarm user add --help`), or add an identity provider";
        return Some(text.to_owned());
    }
    // A trusted proxy in front of the nodes may terminate TLS with a certificate of its own.
    let is_behind_proxy = spec.front.as_ref().is_some_and(|it| !it.trusted_proxies.is_empty());
    let certificate = state.certificates().state(&[host.to_owned()], now);
    match certificate.progress {
        CertificateProgress::Declined(reason)
            if certificate.until.is_none() && !is_behind_proxy =>
        {
            Some(format!("{host} cannot get a certificate: {reason}"))
        }
        _ => None,
    }
}
