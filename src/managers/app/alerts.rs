//! Sets and removes alerts, checks changed ones, and tests their addresses.

use std::sync::Arc;

use swarm_domain::Cluster;
use swarm_domain::cluster::alert::Alert;
use swarm_domain::cluster::notification::{AlertChannel, AlertPayload};
use swarm_health::notifications::test_notification;
use swarm_state::{Change, Object, Precondition};

use super::cluster::check_changed_alerts;
use super::{
    App, ChangeOrigin, Error, RequestStateSnapshot, cluster, lookup, retry_write_conflicts,
    services,
};

/// Adds an alert, or replaces the one with its name.
pub async fn set(app: &App, by: &ChangeOrigin, alert: &Alert) -> Result<(), Error> {
    edit(app, by, &|read, alerts| {
        let mut alert = alert.clone();
        if !alert.node.is_empty() {
            lookup::node(&read.view, &alert.node)?;
        }
        if !alert.service.is_empty() {
            let spec =
                &services::current_version(read, lookup::service(&read.view, &alert.service)?)?
                    .spec;
            alert.check_service(spec).map_err(Error::invalid)?;
            alert.service.clone_from(&spec.name);
        }
        match alerts.iter_mut().find(|it| it.name == alert.name) {
            Some(known) => *known = alert,
            None => alerts.push(alert),
        }
        Ok(())
    })
    .await
}

/// Removes an alert that a user has set.
pub async fn remove(app: &App, by: &ChangeOrigin, name: &str) -> Result<(), Error> {
    edit(app, by, &|_, alerts| {
        let index = alerts.iter().position(|it| it.name == name);
        alerts.remove(index.ok_or_else(|| Error::not_found("alert", name))?);
        Ok(())
    })
    .await
}

type AlertsEdit<'a> =
    &'a (dyn Fn(&RequestStateSnapshot, &mut Vec<Alert>) -> Result<(), Error> + Sync);

/// Changes the alerts by an update of the cluster's settings, as the command line does.
async fn edit(app: &App, by: &ChangeOrigin, edit: AlertsEdit<'_>) -> Result<(), Error> {
    retry_write_conflicts(|| async move {
        let read = app.read_to_change().await?;
        let stored = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
        let mut spec = stored.spec.clone();
        // An update takes any other period than the shown one for the user's choice.
        spec.dispatcher.heartbeat_period = spec.dispatcher.shown_period(read.view.nodes.len());
        edit(&read, spec.alerts.get_or_insert_default())?;
        spec.restore_alert_addresses(&stored.spec);
        // The update would word these errors as Docker's RPC errors.
        check_changed_alerts(&spec, &stored.spec)?;
        cluster::update(app, by, spec, stored.meta.spec_revision, &[]).await
    })
    .await
}

/// Sends a test message and a heartbeat to the addresses that an alert has. Records and returns the outcomes.
pub async fn test<F: Future<Output = Result<(), String>>>(
    app: &App,
    name: &str,
    deliver: impl Fn(String, AlertPayload) -> F,
) -> Result<Vec<(AlertChannel, Result<(), String>)>, Error> {
    let view = app.read_to_change().await?.view;
    let alerts = view.cluster.as_ref().ok_or_else(Error::no_leader)?.spec.all_alerts();
    let alert =
        alerts.iter().find(|it| it.name == name).ok_or_else(|| Error::not_found("alert", name))?;
    let mut outcomes = Vec::new();
    for channel in AlertChannel::ALL {
        let Some(address) = alert.address(channel) else { continue };
        let payload = match channel {
            AlertChannel::Messages => {
                AlertPayload::Message(test_notification(&view, alert, app.env.clock.now()))
            }
            AlertChannel::Heartbeat => AlertPayload::Heartbeat,
        };
        outcomes.push((channel, deliver(address.to_owned(), payload).await));
    }
    if outcomes.is_empty() {
        return Err(Error::invalid(format!(
            "the alert {name} has no address: set it again with --to URL"
        )));
    }
    let record = |read: &RequestStateSnapshot| {
        let cluster = read.view.cluster.as_ref().ok_or_else(Error::no_leader)?;
        let mut changed = Cluster::clone(cluster);
        for (channel, outcome) in &outcomes {
            changed.record_delivery(alert, *channel, outcome, app.env.clock.now());
        }
        let expect = Precondition::At(cluster.meta.revision);
        Ok(vec![Change::Put { object: Object::Cluster(Arc::new(changed)), expect }])
    };
    app.change(&ChangeOrigin::daemon(), record).await?;
    Ok(outcomes)
}
