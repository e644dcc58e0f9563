//! The agents' part in volume leases: what they report, and until when the writers on a cut-off host run.

use std::collections::BTreeMap;

use swarm_domain::cluster::timing::Timing;
use swarm_domain::volume::lease::{ExpiredLease, FencingMode, VolumeLeaseReport};
use swarm_domain::{AssignmentSet, NodeId, Timestamp};
use swarm_state::View;
use swarm_state::assignment::{AssignmentIndex, for_node};

use super::hosts::{HOSTS, Host, World, host_id};

/// What an agent knows about volume leases.
#[derive(Debug, Default)]
pub(super) struct HostLeases {
    pub(super) report: VolumeLeaseReport,
    /// Whether the host reaches the other hosts while it is cut off from the managers.
    pub(super) reaches_peers: bool,
    /// The sources of the standby copies for which the agent renews leases, by volume.
    granted: BTreeMap<String, NodeId>,
    /// When the leases that a standby node has renewed were last renewed, by volume.
    renewed_at: BTreeMap<String, Timestamp>,
}

impl Host {
    /// When the agent stops the writers of a volume; `None` if it has no reason to.
    pub(super) fn lease_end(&self, mode: FencingMode, volume: &str) -> Option<Timestamp> {
        let (since, timing) = (self.off_since?, Timing::DEFAULT);
        match mode {
            FencingMode::Leader => Some(since.after(timing.fence_timeout)),
            FencingMode::Standby(_) => {
                let renewed_at = self.leases.renewed_at.get(volume).copied().unwrap_or_default();
                Some(since.max(renewed_at).after(timing.volume_lease))
            }
            FencingMode::NoSuccessor => None,
        }
    }
}

fn index_of(node: NodeId) -> usize {
    (0..HOSTS).find(|host| host_id(*host) == node).unwrap()
}

impl World {
    /// Lets the standby nodes renew the leases of the hosts that reach only them.
    pub(super) fn renew_leases(&mut self, now: Timestamp) {
        for host in 0..HOSTS {
            for (volume, mode) in self.hosts[host].leases.report.held.clone() {
                let FencingMode::Standby(standby) = mode else { continue };
                let (source, standby) = (&self.hosts[host], &self.hosts[index_of(standby)]);
                let is_reached = source.leases.reaches_peers
                    && (standby.off_since.is_none() || standby.leases.reaches_peers);
                if is_reached && standby.leases.granted.get(&volume) == Some(&host_id(host)) {
                    self.hosts[host].leases.renewed_at.insert(volume, now);
                }
            }
        }
    }

    /// Lets the connected agents follow the exemptions of their tasks from fencing.
    pub(super) fn follow_exemptions(&mut self, view: &View) {
        for (index, host) in self.hosts.iter_mut().enumerate().filter(|it| it.1.off_since.is_none())
        {
            let tasks = view.tasks_on(host_id(index)).filter(|it| it.is_fencing_exempt);
            let exempt = tasks.map(|it| it.id).collect();
            host.is_report_due |= host.leases.report.exempt != exempt;
            host.leases.report.exempt = exempt;
        }
    }

    /// Lets the connected agents follow the leases that they are assigned.
    pub(super) fn follow_leases(&mut self, view: &View) {
        let index = AssignmentIndex::new(view);
        for host in 0..HOSTS {
            if self.hosts[host].off_since.is_some() {
                continue;
            }
            let all = for_node(host_id(host), &index);
            let set =
                AssignmentSet::default().after(all.since(None, &all.shared().since(None))).unwrap();
            let (mut report, mut granted) = (VolumeLeaseReport::default(), BTreeMap::new());
            for lease in set.volume_leases() {
                if lease.source == host_id(host) {
                    report.held.insert(lease.volume.clone(), lease.mode());
                    continue;
                }
                granted.insert(lease.volume.clone(), lease.source);
                let source = &self.hosts[index_of(lease.source)].leases;
                if lease.is_source_down && !source.reaches_peers {
                    let renewed_at =
                        source.renewed_at.get(&lease.volume).copied().unwrap_or_default();
                    report.expired.insert(
                        lease.volume.clone(),
                        ExpiredLease { source: lease.source, renewed_at, age: None },
                    );
                }
            }
            report.has_watchdog = !report.held.is_empty();
            let host = &mut self.hosts[host];
            report.stopped_at = host.leases.report.stopped_at;
            report.exempt.clone_from(&host.leases.report.exempt);
            host.is_report_due |= host.leases.report != report;
            host.leases = HostLeases { report, granted, ..HostLeases::default() };
        }
    }
}
