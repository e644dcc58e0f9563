//! The health of routes, from that of their backends and certificates.

use std::collections::BTreeMap;

use swarm_domain::certificate::CertificateProgress;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::route::dashboard::DASHBOARD_SERVICE;
use swarm_domain::{ServiceId, Timestamp};
use swarm_state::State;

use super::HealthLevel::{Critical, Healthy, Inactive, Progressing};
use super::{HealthLevel, Indicator};
use crate::routes::{RouteStatus, routes};
use crate::{AlarmName, RaisedAlarm};

pub(super) fn of_routes(
    state: &State,
    now: Timestamp,
    raised: &[RaisedAlarm],
    services: &BTreeMap<ServiceId, Indicator>,
) -> BTreeMap<(String, String), Indicator> {
    let level_of = |name: &str| Some(services.get(&state.service_named(name)?.id)?.level);
    let indicators = routes(state, now).0.into_iter().map(|row| {
        let alarms = Vec::from_iter(raised.iter().filter(|it| is_about(state, it, &row)).cloned());
        let label = match row.certificate.as_ref().and_then(|it| it.until) {
            _ if alarms.iter().all(|it| it.alarm.name == AlarmName::RouteFailing) => "failing",
            _ if alarms.iter().any(|it| it.alarm.name != AlarmName::CertificateMissing) => {
                "unreachable"
            }
            Some(_) => "renewal fails",
            None => "no certificate",
        };
        let indicator = without_alarms(state, now, &row, &level_of).with_alarms(alarms, label);
        ((row.route.service, row.route.name), indicator)
    });
    indicators.collect_map()
}

fn is_about(state: &State, raised: &RaisedAlarm, row: &RouteStatus) -> bool {
    let subject = &raised.alarm.subject;
    match raised.alarm.name {
        AlarmName::IngressDown => true,
        AlarmName::RouteUnreachable => row.members.iter().any(|it| it.service == *subject),
        AlarmName::RouteFailing => state.service_named(subject).is_some_and(|service| {
            service.responses.failing_routes.iter().any(|it| it.responses.route == row.route.name)
        }),
        AlarmName::CertificateMissing => row.route.names.join(", ") == *subject,
        _ => false,
    }
}

fn without_alarms(
    state: &State,
    now: Timestamp,
    row: &RouteStatus,
    level_of: &dyn Fn(&str) -> Option<HealthLevel>,
) -> Indicator {
    let serves = |name: &str| {
        state
            .service_named(name)
            .is_none_or(|it| crate::services::progress::progress(state, it).running > 0)
    };
    if !row.members.iter().any(|it| serves(&it.service)) {
        let worst = row.members.iter().filter_map(|it| level_of(&it.service)).min();
        let level = worst.filter(|it| matches!(it, Critical | Progressing)).unwrap_or(Inactive);
        return Indicator {
            reason: "no task is ready to respond".to_owned(),
            ..Indicator::new(level, "no backend")
        };
    }
    // The report has an expired certificate as a failure of the route's service.
    let has_expired = || {
        level_of(&row.route.service) == Some(Critical)
            && row
                .route
                .names
                .iter()
                .any(|name| state.certificates().last_expiry(name).is_some_and(|at| at <= now))
    };
    let lacking = row.certificate.as_ref().filter(|it| it.until.is_none_or(|at| at <= now));
    let (level, label) = match lacking.map(|it| &it.progress) {
        Some(CertificateProgress::Declined(_)) if has_expired() => {
            (Critical, "certificate expired")
        }
        _ if !row.route.paused.is_empty() => (Inactive, "maintenance"),
        Some(CertificateProgress::Ordering) => (Progressing, "ordering a certificate"),
        Some(_) if row.route.service == DASHBOARD_SERVICE => (Inactive, "no certificate"),
        _ => (Healthy, "healthy"),
    };
    Indicator::new(level, label)
}
