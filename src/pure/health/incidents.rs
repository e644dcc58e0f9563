//! Decides when the alerts without a condition report the beginning and the end of an incident.
//!
//! An incident is a problem of the health report, or a failed deployment. Incidents are replicated, so that a new leader
//! repeats none. Only the delays before a beginning or an end are in the leader's memory.
//!
//! A problem is reported after the alert's delay, and is over once it has been gone for as long. A failing route and a failed
//! deployment are reported at once. A failed deployment is over when the next one succeeds, or once the stack's services work. A
//! failed commit or an automatic rollback is over when the next one succeeds. A lost node's incident covers the services that it
//! affects.

mod deploy_effects;
mod deploys;
mod observation;
mod problems;

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::cluster::alert::Alert;
use swarm_domain::cluster::notification::{Incident, IncidentCause, NotificationLog};

use self::observation::Observation;
use super::facts::HealthInputs;

/// The number of incidents that the state holds. Each alert has an equal share, so an unreachable address blocks no other.
const MAX_INCIDENTS: usize = 300;

/// Tracks since when the cluster has differed from the stored incidents.
#[derive(Clone, Debug, Default)]
pub struct IncidentTracker {
    pending_since: BTreeMap<(String, IncidentCause, Transition), Timestamp>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Transition {
    Begin,
    End,
}

impl IncidentTracker {
    /// Returns the cluster's notification log with the incidents that have begun or ended, and without what belongs to no alert.
    pub fn evaluate(&mut self, facts: &HealthInputs<'_>) -> NotificationLog {
        let before = std::mem::take(self);
        let Some((state, cluster)) = facts.state.and_then(|it| Some((it, it.cluster.as_ref()?)))
        else {
            return NotificationLog::default();
        };
        let (stored, all) = (&cluster.notifications, cluster.spec.alerts.iter().flatten());
        let deliveries =
            stored.deliveries.iter().filter(|it| all.clone().any(|alert| it.belongs_to(alert)));
        let mut log =
            NotificationLog { incidents: Vec::new(), deliveries: deliveries.cloned().collect() };
        let alerts: Vec<&Alert> = all.filter(|it| it.reports_incidents()).collect();
        let Some(share) = MAX_INCIDENTS.checked_div(alerts.len()) else { return log };
        let conditions = super::alarms(facts);
        for alert in alerts {
            let mut seen = Observation::default();
            deploys::observe(state, alert, facts.now, &mut seen);
            problems::observe(facts, alert, &conditions, &mut seen);
            let own = stored.incidents.iter().filter(|it| it.alert == alert.name);
            let mut incidents: Vec<Incident> = own.cloned().collect();
            self.update(&before, alert, &seen, &mut incidents, facts.now);
            while incidents.len() > share {
                let oldest_ended = incidents.iter().position(|it| it.ended.is_some());
                incidents.remove(oldest_ended.unwrap_or(incidents.len() - 1));
            }
            log.incidents.extend(incidents);
        }
        log
    }

    fn update(
        &mut self,
        before: &Self,
        alert: &Alert,
        seen: &Observation,
        incidents: &mut Vec<Incident>,
        now: Timestamp,
    ) {
        // Returns since when a transition has been pending, once that is at least `delay` ago.
        let mut due_since = |cause: &IncidentCause, transition, delay: Duration| {
            let key = (alert.name.clone(), cause.clone(), transition);
            // The clock may have been set back.
            let since = before.pending_since.get(&key).map_or(now, |since| now.min(*since));
            self.pending_since.insert(key, since);
            (now.since(since) >= delay).then_some(since)
        };
        for open in
            incidents.iter_mut().filter(|it| it.ended.is_none() && !seen.may_last(&it.cause))
        {
            let delay =
                if open.attempt.is_empty() { alert.lasting.duration() } else { Duration::ZERO };
            open.ended = due_since(&open.cause, Transition::End, delay);
        }
        for (found, delay) in seen.reportable() {
            let is_same = |it: &Incident| {
                it.cause == found.cause && it.attempt == found.attempt && it.ended.is_none()
            };
            if !incidents.iter().any(is_same)
                && let Some(since) = due_since(&found.cause, Transition::Begin, delay)
            {
                incidents.retain(|it| it.cause != found.cause);
                let since = if found.since == Timestamp::default() { since } else { found.since };
                incidents.push(Incident { alert: alert.name.clone(), since, ..found.clone() });
            }
        }
    }
}
