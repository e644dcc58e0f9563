//! Health checks of service instances outside of the cluster. The leader runs them, a bounded
//! number at a time.
//!
//! The results are kept in the leader's memory only. After a change of leader, the health in the replicated state stays
//! as it is until the new leader's checks give a different result.

mod probe;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::ServiceId;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::instance::{
    CheckResult, ExternalInstance, ExternalInstanceHealthCheck, InstanceHealthCheckReport,
};
use swarm_env::{AsyncTaskScope, Env, Instant};
use swarm_raft::{Store, while_leading};
use swarm_state::State;
use tokio::sync::Notify;

/// How often the leader looks for due health checks of service instances outside the cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of health checks of external service instances that run concurrently; further checks wait.
const MAX_CONCURRENT_CHECKS: usize = 64;

type InstanceKey = (ServiceId, SocketAddrV4);

/// The schedule and the latest result of the health check of one external service instance.
#[derive(Clone, Debug)]
struct InstanceHealthCheckState {
    check: ExternalInstanceHealthCheck,
    next: Instant,
    is_running: bool,
    failures: u32,
    last_result: Option<CheckResult>,
}

impl InstanceHealthCheckState {
    fn new(check: ExternalInstanceHealthCheck) -> Self {
        Self { check, next: Instant::default(), is_running: false, failures: 0, last_result: None }
    }
}

/// The health check state of all external service instances. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct ExternalInstanceHealthChecks {
    inner: Arc<HealthCheckTableState>,
}

#[derive(Debug, Default)]
struct HealthCheckTableState {
    /// The health check state of each external service instance, and the services with a new check result. The lock is
    /// held for map operations only.
    table: Mutex<(BTreeMap<InstanceKey, InstanceHealthCheckState>, BTreeSet<ServiceId>)>,
    changed: Notify,
}

/// Runs the health checks of external service instances while this manager is the leader, until the cluster state store
/// shuts down.
pub(super) async fn run(
    env: Env,
    store: Store,
    checks: ExternalInstanceHealthChecks,
    scope: AsyncTaskScope,
) {
    while_leading(&store, |_| start_due_checks(&env, &store, &checks, &scope)).await;
}

/// A guard that discards the health check results when this manager stops being the leader, so that it does not act on
/// stale results in a later Raft term.
struct ClearHealthChecksOnDrop<'a>(&'a ExternalInstanceHealthChecks);

impl Drop for ClearHealthChecksOnDrop<'_> {
    fn drop(&mut self) {
        self.0.clear();
    }
}

async fn start_due_checks(
    env: &Env,
    store: &Store,
    checks: &ExternalInstanceHealthChecks,
    scope: &AsyncTaskScope,
) {
    let _clear = ClearHealthChecksOnDrop(checks);
    let mut views = store.watch();
    loop {
        // While no instance has a check, the loop only waits for changes of the state.
        if views.wait_for(|view| checked(view).next().is_some()).await.is_err() {
            return;
        }
        for (key, check) in checks.begin(&store.view(), env.clock.instant()) {
            let (env, checks) = (env.clone(), checks.clone());
            scope.spawn("check", async move {
                let outcome = probe::run(&env, key.1, &check).await;
                checks.end(key, &check, outcome);
            });
        }
        env.clock.tick(POLL_INTERVAL).await;
    }
}

fn checked(state: &State) -> impl Iterator<Item = (ServiceId, &ExternalInstance)> {
    let wanted = state.services.values().filter(|service| !service.removing);
    let all = wanted.flat_map(|service| service.instances.iter().map(|it| (service.id, it)));
    all.filter(|(_, it)| it.registration.healthcheck.is_some())
}

impl ExternalInstanceHealthChecks {
    fn table(
        &self,
    ) -> MutexGuard<'_, (BTreeMap<InstanceKey, InstanceHealthCheckState>, BTreeSet<ServiceId>)>
    {
        // The maps are consistent after every operation, so a poisoned lock is harmless.
        self.inner.table.lock()
    }

    /// Marks the health checks that are due as running and returns them. Also drops the state of external service
    /// instances that no longer exist.
    fn begin(
        &self,
        state: &State,
        now: Instant,
    ) -> Vec<(InstanceKey, ExternalInstanceHealthCheck)> {
        let mut table = self.table();
        let mut known = std::mem::take(&mut table.0);
        let mut room =
            MAX_CONCURRENT_CHECKS.saturating_sub(known.values().filter(|it| it.is_running).count());
        let mut due = Vec::new();
        for (service, instance) in checked(state) {
            let Ok((at, Some(check))) = instance.registration.read() else { continue };
            let entry = known.remove(&(service, at)).filter(|it| it.check == check);
            let mut entry = entry.unwrap_or_else(|| InstanceHealthCheckState::new(check.clone()));
            if !entry.is_running && entry.next <= now && room > 0 {
                room -= 1;
                (entry.is_running, entry.next) = (true, now.after(check.interval));
                due.push(((service, at), check));
            }
            table.0.insert((service, at), entry);
        }
        due
    }

    /// Records the result of an external service instance's health check. The instance counts as failing only after the
    /// check's configured number of consecutive failures (`retries`).
    fn end(&self, key: InstanceKey, check: &ExternalInstanceHealthCheck, outcome: CheckResult) {
        let mut table = self.table();
        // The instance may have been given a different check since this one began.
        let entry = table.0.get_mut(&key).filter(|it| it.check == *check);
        let Some(entry) = entry else { return };
        entry.is_running = false;
        entry.failures = if outcome.is_ok() { 0 } else { entry.failures.saturating_add(1) };
        let counts = outcome.is_ok() || entry.failures >= check.retries;
        let is_known = entry.last_result.as_ref().is_some_and(|it| it.is_ok() == outcome.is_ok());
        if counts && !is_known {
            entry.last_result = Some(outcome);
            table.1.insert(key.0);
            self.inner.changed.notify_one();
        }
    }

    fn clear(&self) {
        *self.table() = (BTreeMap::new(), BTreeSet::new());
    }

    pub(super) fn snapshot(&self) -> BTreeMap<InstanceKey, InstanceHealthCheckReport> {
        let verdict = |entry: &InstanceHealthCheckState| {
            let (check, outcome) = (entry.check.clone(), entry.last_result.clone()?);
            Some(InstanceHealthCheckReport { check, outcome })
        };
        let table = self.table();
        table.0.iter().filter_map(|(key, entry)| Some((*key, verdict(entry)?))).collect_map()
    }

    /// Waits until a health check of an external service instance has a new result, and returns the affected services.
    pub(super) async fn due(&self) -> BTreeSet<ServiceId> {
        self.inner.changed.notified().await;
        std::mem::take(&mut self.table().1)
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::container::Healthcheck;
    use swarm_domain::service::instance::Registration;
    use swarm_domain::{Service, Timestamp};
    use swarm_state::fixtures::{commit, create, service_id, small};

    use super::*;

    #[test]
    fn only_changes_are_reported_and_a_single_failure_is_ignored() {
        let mut state = small();
        let test = vec!["TCP".to_owned()];
        let said = Registration {
            name: "db".into(),
            address: "192.0.2.5:5432".into(),
            healthcheck: Some(Healthcheck { test, ..Healthcheck::default() }),
            ..Registration::default()
        };
        let (at, _) = said.read().unwrap();
        let first = ExternalInstance::new(at, said, Timestamp(1));
        let (service, version) = Service::external(service_id(2), first);
        commit(&mut state, vec![create(service), create(version)]).0.unwrap();

        let checks = ExternalInstanceHealthChecks::default();
        let second = |count| Instant(Duration::from_secs(count));
        let run = |now: u64, outcome: CheckResult| {
            let begun = checks.begin(&state, second(now));
            assert!(checks.begin(&state, second(now + 60)).is_empty(), "one at a time");
            let (key, check) = begun.into_iter().next().unwrap();
            checks.end(key, &check, outcome);
            std::mem::take(&mut checks.table().1).len()
        };
        assert_eq!(run(1, Ok(())), 1);
        assert_eq!(run(100, Ok(())), 0);
        assert_eq!(run(200, Err("refused".into())), 0, "once is chance");
        assert_eq!(run(300, Err("refused".into())), 1);
        assert_eq!(run(400, Err("timeout".into())), 0);
        let last_result = checks.snapshot()[&(service_id(2), at)].outcome.clone();
        assert_eq!(last_result, Err("refused".to_owned()));
        assert_eq!(run(500, Ok(())), 1);
    }
}
