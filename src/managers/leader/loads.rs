//! The resources that the tasks of autoscaled services use, as reported to the leader about every
//! second.
//!
//! The reports are kept in the leader's memory only, so after a change of leader, autoscaling waits a little longer
//! before it scales a service down.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::usage::{NodeUsage, Usage};
use swarm_domain::service::autoscale::{Autoscale, ServiceUsage, scale_down_window as low_since};
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::{NodeId, ServiceId, Timestamp};
use swarm_env::Instant;
use swarm_state::State;
use tokio::sync::Notify;

use super::clock_check::distance;

/// The last measured load of an autoscaled service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ServiceLoadEntry {
    pub(super) load: ServiceUsage,
    /// If the service has more tasks than it needs: since when that has been so, and the highest number of tasks that it
    /// has needed in that time.
    pub(super) low: Option<(Instant, u64)>,
}

/// The measured loads of all autoscaled services. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct ServiceLoadTable {
    inner: Arc<ServiceLoadTableState>,
}

#[derive(Debug, Default)]
struct ServiceLoadTableState {
    /// The measured load of each autoscaled service, and the services whose replica count may have to change. The lock is
    /// held for map operations only.
    table: Mutex<(BTreeMap<ServiceId, ServiceLoadEntry>, BTreeSet<ServiceId>)>,
    hosts: Mutex<BTreeMap<NodeId, Usage>>,
    /// The distance of each node's clock from this manager's, at the same measurement.
    clock_offsets: Mutex<Vec<Duration>>,
    changed: Notify,
}

pub fn autoscaled_services(state: &State) -> impl Iterator<Item = (ServiceId, Autoscale)> {
    let wanted = state.services.values().filter(|service| !service.removing);
    wanted.filter_map(|service| Some((service.id, state.autoscaling_policy(service)?)))
}

impl ServiceLoadTable {
    fn table(
        &self,
    ) -> MutexGuard<'_, (BTreeMap<ServiceId, ServiceLoadEntry>, BTreeSet<ServiceId>)> {
        // The maps are consistent after every operation, so a poisoned lock is harmless.
        self.inner.table.lock()
    }

    /// Replaces the stored load of every autoscaled service with new measurements; services without autoscaling are
    /// dropped.
    pub fn record_loads(
        &self,
        state: &State,
        loads: &BTreeMap<ServiceId, ServiceUsage>,
        now: Instant,
        time: Timestamp,
        zones: &TimeZoneDatabase,
    ) {
        let mut table = self.table();
        let (entries, due) = &mut *table;
        let before = std::mem::take(entries);
        for (id, policy) in autoscaled_services(state) {
            let service = state.service(id);
            let spec = service.and_then(|service| state.current_spec(service));
            let (Some(load), Some(service), Some(spec)) = (loads.get(&id), service, spec) else {
                continue;
            };
            let Some(replicas) = service.replicas(spec) else { continue };
            let wanted = policy.at(time, zones).recommend(spec, replicas, load).wanted;
            let low = before.get(&id).and_then(|entry| entry.low);
            let low = low_since(low, replicas, wanted, now);
            if wanted != replicas {
                due.insert(id);
            }
            entries.insert(id, ServiceLoadEntry { load: *load, low });
        }
        if !due.is_empty() {
            self.inner.changed.notify_one();
        }
    }

    /// Replaces the resource usage and the clock readings of all hosts; nodes that did not report are dropped. `now` is this
    /// manager's wall clock.
    pub fn record_hosts(&self, readings: &[NodeUsage], now: Timestamp) {
        let by_node = readings.iter().map(|it| (it.node, it)).collect_map();
        *self.inner.hosts.lock() = by_node.iter().map(|(node, it)| (*node, it.host)).collect_map();
        *self.inner.clock_offsets.lock() =
            by_node.values().map(|it| distance(it.at, now)).collect();
    }

    pub(super) fn clock_offsets(&self) -> Vec<Duration> {
        self.inner.clock_offsets.lock().clone()
    }

    pub(super) fn hosts(&self) -> BTreeMap<NodeId, Usage> {
        self.inner.hosts.lock().clone()
    }

    /// Discards the measured loads of all autoscaled services. Called when this manager is not the leader.
    pub fn clear(&self) {
        *self.table() = (BTreeMap::new(), BTreeSet::new());
    }

    pub(super) fn snapshot(&self) -> BTreeMap<ServiceId, ServiceLoadEntry> {
        self.table().0.clone()
    }

    /// Waits until services may need a different number of tasks; returns these services.
    pub(super) async fn due(&self) -> BTreeSet<ServiceId> {
        self.inner.changed.notified().await;
        std::mem::take(&mut self.table().1)
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::{Service, ServiceSpec};
    use swarm_state::fixtures::{commit, create, service, service_id, small, version};

    use super::*;

    #[test]
    fn low_load_period_resets_when_more_tasks_are_needed() {
        let mut state = small();
        let policy = Autoscale { cpu: Some(100), ..Autoscale::up_to(9) };
        let mode = swarm_domain::service::Mode::Replicated { replicas: Some(4) };
        let spec = ServiceSpec { mode, ..ServiceSpec::default() };
        let scaled = Service { autoscale: Some(policy), ..service(2, 1) };
        commit(&mut state, vec![create(scaled), create(version(2, 1, spec))]).0.unwrap();
        let loads = ServiceLoadTable::default();
        let hear = |second, cpus: u64| {
            let load = ServiceUsage {
                tasks: 4,
                nano_cpus: cpus * 1_000_000_000,
                memory: 0,
                requests: None,
            };
            let now = (Instant(Duration::from_secs(second)), Timestamp(0));
            loads.record_loads(
                &state,
                &[(service_id(2), load)].into(),
                now.0,
                now.1,
                &TimeZoneDatabase::default(),
            );
            loads.snapshot()[&service_id(2)].low.map(|(since, enough)| (since.0.as_secs(), enough))
        };
        assert_eq!(hear(1, 4), None);
        assert_eq!(hear(2, 1), Some((2, 1)));
        assert_eq!(hear(3, 3), Some((2, 3)), "the most of that time");
        assert_eq!(hear(4, 1), Some((2, 3)));
        assert_eq!(hear(5, 6), None, "more are wanted");
        assert_eq!(hear(6, 2), Some((6, 2)));
    }
}
