//! Tests of the indicators that follow from a report, and of the precautions that the overview suggests.

use super::*;
use crate::indicators::HealthLevel::{Critical, Healthy, Inactive, Warning};
use crate::indicators::{HealthLevel, Indicators};
use crate::precautions::{services_without_alert, volumes_without_backup};

impl Fixture {
    pub(super) fn indicators(&self, more: &[(AlarmName, &str)]) -> Indicators {
        Indicators::new(&self.facts(), &self.raised(more), &self.report(more), &|_| true)
    }

    /// Returns the levels of `web2`, and of its stack, volume and route.
    fn levels(&self, more: &[(AlarmName, &str)]) -> [HealthLevel; 4] {
        let Indicators { services, stacks, volumes, routes, .. } = self.indicators(more);
        [
            services.get(&service_id(2)),
            stacks.get("shop"),
            volumes.values().next(),
            routes.values().next(),
        ]
        .map(|it| it.map_or(Inactive, |it| it.level))
    }
}

fn shop() -> Fixture {
    Fixture::with_database(
        &json!({"com.docker.stack.namespace": "shop", "swarm.route": "shop.test", "swarm.route.port": "80"}),
    )
}

#[test]
fn an_alarm_marks_only_what_it_concerns() {
    let mut fixture = shop();
    assert_eq!(fixture.levels(&[]), [Healthy; 4]);
    for (name, subject, expected) in [
        (AlarmName::JobFailed, "web2", [Warning, Warning, Healthy, Healthy]),
        (AlarmName::RouteConflict, "web2", [Warning, Warning, Healthy, Healthy]),
        (AlarmName::GitDeployFailed, "shop", [Healthy, Warning, Healthy, Healthy]),
        (AlarmName::VolumeBackup, "n2/db", [Warning, Warning, Warning, Healthy]),
        (AlarmName::CertificateMissing, "shop.test", [Warning, Warning, Healthy, Warning]),
        (AlarmName::RouteUnreachable, "web2", [Critical, Critical, Healthy, Critical]),
        (AlarmName::IngressDown, "", [Healthy, Healthy, Healthy, Critical]),
    ] {
        assert_eq!(fixture.levels(&[(name, subject)]), expected, "{name:?}");
    }
    fixture.lose(2);
    assert_eq!(fixture.levels(&[]), [Critical; 4]);
}

#[test]
fn a_crash_loop_is_critical_while_its_task_runs_and_beyond_the_listed_services() {
    let mut fixture = Fixture::new();
    (10..25).for_each(|number| fixture.crash(number, [1, 1]));
    assert_eq!(fixture.report(&[]).omitted_problems, 5);
    assert_eq!(
        fixture.indicators(&[]).services.values().filter(|it| it.level == Critical).count(),
        15
    );
}

#[test]
fn only_an_alert_that_would_send_a_message_covers_a_service() {
    let (mut state, to) = (shop().state, "https://chat.test");
    for (alert, uncovered) in [
        (json!({"Heartbeat": to}), 2),
        (json!({"Webhook": to, "CPU": 90}), 2),
        (json!({"Unhealthy": true}), 2),
        (json!({"Webhook": to, "Unhealthy": true, "Node": "n1"}), 2),
        (json!({"Webhook": to, "Unhealthy": true, "Service": "web1"}), 1),
        (json!({"Webhook": to, "Stack": "shop"}), 1),
        (json!({"Webhook": to}), 0),
    ] {
        Arc::make_mut(state.cluster.as_mut().unwrap()).spec.alerts =
            serde_json::from_value(json!([alert])).unwrap();
        assert_eq!(services_without_alert(&state).len(), uncovered, "{alert}");
    }
}

#[test]
fn a_detached_volume_needs_no_backup() {
    let mut fixture = shop();
    assert_eq!(volumes_without_backup(&fixture.state), [("db", service_id(2))].into());
    fixture.claim(|it| it.detached = true);
    assert!(volumes_without_backup(&fixture.state).is_empty());
}
