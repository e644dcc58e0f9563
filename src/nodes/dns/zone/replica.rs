//! The copy of a zone that the fallback process keeps, and the updates that keep it current. This module does no I/O.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use swarm_domain::network::endpoint::{EndpointSet, EndpointsChange};
use swarm_domain::{AssignmentSet, NetworkId, ServiceId, Table};

use super::Zone;

/// The data of a zone without the indexes of its names, which are built only when queries must be answered.
#[derive(Debug, Default)]
pub(crate) struct ZoneReplica {
    without_services: Zone,
    endpoints: Table<(NetworkId, ServiceId), EndpointSet>,
}

/// The difference between two zones. Its size follows that of the change, not that of the cluster.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ZoneUpdate {
    /// The networks and the local tasks, if they have changed.
    without_services: Option<Zone>,
    put: Vec<Arc<EndpointSet>>,
    change: Vec<EndpointsChange>,
    remove: Vec<(NetworkId, ServiceId)>,
}

impl ZoneReplica {
    pub(crate) fn apply(&mut self, update: ZoneUpdate) {
        if let Some(zone) = update.without_services {
            self.without_services = zone;
        }
        for set in update.put {
            self.endpoints.insert((set.network, set.service), set);
        }
        for change in &update.change {
            let key = (change.network, change.service);
            if let Some(mut set) = self.endpoints.remove(&key) {
                Arc::make_mut(&mut set).apply(change);
                self.endpoints.insert(key, set);
            }
        }
        for key in &update.remove {
            self.endpoints.remove(key);
        }
    }

    pub(crate) fn zone(&self) -> Zone {
        self.without_services.clone().with_services(&self.endpoints)
    }
}

impl ZoneUpdate {
    pub(crate) fn between(before: &Zone, after: &Zone) -> Self {
        let changed = Some(without_services(after)).filter(|it| *it != without_services(before));
        let mut update = Self { without_services: changed, ..Self::default() };
        let (before, after) = (&before.source.endpoints, &after.source.endpoints);
        for key in after.differences(before) {
            let Some(set) = after.get(key) else {
                update.remove.push(*key);
                continue;
            };
            match before.get(key).and_then(|known| known.change(set)) {
                Some(change) => update.change.push(change),
                None => update.put.push(Arc::clone(set)),
            }
        }
        update
    }
}

fn without_services(zone: &Zone) -> Zone {
    let mut zone = Zone { source: AssignmentSet::default(), ..zone.clone() };
    for names in zone.networks.values_mut() {
        (names.services, names.aliases, names.hostnames) = Default::default();
    }
    zone
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use swarm_domain::node::assignment::AssignmentItem;

    use super::super::fixtures::{ME, set, task};
    use super::*;

    fn with_web(edit: fn(&mut EndpointSet)) -> Zone {
        let mut set = set();
        let mut web = EndpointSet::clone(set.endpoints.values().next().unwrap());
        edit(&mut web);
        set.insert(AssignmentItem::Endpoints(Arc::new(web)));
        Zone::of(&set, ME)
    }

    #[test]
    fn replica_has_the_records_of_the_zone_after_any_change() {
        let zones = [
            Zone::default(),
            Zone::default().next(&set(), ME, &BTreeMap::from([(task(11), false)])),
            with_web(|web| web.endpoints.truncate(2)),
            with_web(|web| web.endpoints[0].hostname = Some("mq".into())),
            with_web(|web| web.name = "shop".to_owned()),
        ];
        let (mut replica, mut sent) = (ZoneReplica::default(), &zones[0]);
        for zone in zones.iter().flat_map(|one| zones.iter().flat_map(move |other| [one, other])) {
            let line = serde_json::to_string(&ZoneUpdate::between(sent, zone)).unwrap();
            replica.apply(serde_json::from_str(&line).unwrap());
            assert_eq!(replica.zone(), Zone { source: AssignmentSet::default(), ..zone.clone() });
            sent = zone;
        }
    }

    #[test]
    fn update_contains_only_the_task_that_has_changed() {
        let after = with_web(|web| web.endpoints[0].serving = false);
        let update = ZoneUpdate::between(&Zone::of(&set(), ME), &after);
        assert!(update.without_services.is_none() && update.put.is_empty());
        let tasks: Vec<_> = update.change.iter().flat_map(|it| &it.put).map(|it| it.task).collect();
        assert_eq!(tasks, [task(11)]);
    }
}
