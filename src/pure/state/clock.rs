//! Cluster time at the start of a term, and setting it back (docs/contributing/decisions.md#cluster-time).
//!
//! The dates that were recorded while cluster time was ahead are set back with it, except those of audit records. Timers keep
//! the time that they had left. After a step back of up to three hours, cron jobs do not run a second time. After a larger
//! one, they follow the new time at once.
//!
//! With volume failover, an idle leader writes an entry in each interval of the standby copies' updates, and at least every 20 s.
//! That also reveals a disk that hangs. A longer gap in the log does not age the standby copy of a node that no leader has heard
//! since: no leader can have renewed its lease in the gap, and the standby node records its own renewals on disk.
//!
//! Setting the time back is one change in the log. The control loop then starts anew, as after an election, so no fence gets
//! shorter.

use std::sync::Arc;
use std::time::Duration;

use swarm_domain::{Cluster, Format, Nanos, Service, Timestamp, VolumeClaim};

use super::{Object, State};

/// The difference up to which a clock agrees with cluster time.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);
/// The longest time for which a leader of a cluster without volume failover writes no entry.
const MAX_IDLE_TIME: Duration = Duration::from_secs(24 * 3600);
/// The same with volume failover. Only a write shows whether the managers could still decide on one.
const MAX_IDLE_TIME_WITH_FAILOVER: Duration = Duration::from_secs(20);
/// How late a leader may be with an entry that is due.
const ENTRY_DELAY: Duration = Duration::from_secs(5);
/// The longest gap since the last entry that a new leader accepts on the word of its own clock.
pub const MAX_PLAUSIBLE_OUTAGE: Duration = Duration::from_secs(30 * 24 * 3600);
/// The largest correction after which cron jobs do not run again for the same times, as in cron(8).
const MAX_UNREPEATED_SCHEDULE: Duration = Duration::from_secs(3 * 3600);

/// A step back of cluster time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockCorrection {
    /// The size of the step.
    pub by: Nanos,
    /// The earliest timestamp that moves with the clock. Later ones keep their age, and earlier ones get younger, so no timer
    /// ends sooner than it would have.
    pub since: Timestamp,
}

impl State {
    /// The time at which a leader writes an entry even if nothing has changed, so that only an outage leaves a longer gap. That
    /// gap does not age a standby copy, so its start must be known as precisely as the copy's time.
    pub fn next_entry_due(&self) -> Timestamp {
        let standbys = self.claims.values().filter_map(|it| it.standby.as_ref());
        let shortest = standbys.filter(|it| it.is_for_failover).map(|it| it.every).min();
        let with_failover = |every| Duration::from_secs(every).min(MAX_IDLE_TIME_WITH_FAILOVER);
        self.clock.after(shortest.map_or(MAX_IDLE_TIME, with_failover))
    }

    /// At the start of a term at `now`, the time by which the last leader had ended; `None` if that may be just now.
    pub fn outage_start(&self, now: Timestamp) -> Option<Timestamp> {
        let end = self.next_entry_due().after(ENTRY_DELAY);
        (end < now && self.format().has(Format::OUTAGE_TIMES)).then_some(end)
    }

    /// Returns cluster time for a new leader whose wall clock shows `wall`.
    pub fn time_of_new_term(&self, wall: Timestamp) -> Timestamp {
        // The stored time proves nothing before the cluster is created, nor in an outdated format, whose idle leaders may
        // not have written.
        let is_kept_current = self.format().check_supported().is_ok();
        let is_doubtful = is_kept_current && wall.since(self.clock) > MAX_PLAUSIBLE_OUTAGE;
        if is_doubtful { self.clock } else { wall.max(self.clock) }
    }

    /// Returns the correction that sets cluster time back from `now` to `wall`. The timestamps before the last gap in which the
    /// clock may have jumped that far are taken to be right.
    pub fn clock_correction(&self, now: Timestamp, wall: Timestamp) -> ClockCorrection {
        let by = now.since(wall);
        let metas = self.objects().filter_map(|it| it.meta());
        let mut times: Vec<_> = metas.flat_map(|it| [it.created_at, it.updated_at]).collect();
        times.sort_unstable();
        let mut since = now;
        while let Some(earlier) = times.pop().filter(|it| since.since(*it) < by) {
            since = since.min(earlier);
        }
        // The times in an object are taken a moment before it is written.
        let margin = Nanos::from_secs(CLOCK_TOLERANCE.as_secs()).0;
        let by = Nanos(now.0.saturating_sub(wall.0));
        ClockCorrection { by, since: Timestamp(since.0.saturating_sub(margin)) }
    }
}

impl ClockCorrection {
    fn shift(self, time: &mut Timestamp) {
        if *time >= self.since {
            time.0 = time.0.saturating_sub(self.by.0);
        }
    }

    fn shift_all<'a>(self, times: impl IntoIterator<Item = &'a mut Timestamp>) {
        times.into_iter().for_each(|time| self.shift(time));
    }

    /// Returns an object with its timestamps moved. Those of nodes' clocks stay, as do those that identify something: a volume's
    /// copy or move, a restore and the audit records.
    pub(super) fn applied_to(self, object: &Object, now: Timestamp) -> Object {
        let Some(mut meta) = object.meta() else { return object.clone() };
        self.shift_all([&mut meta.created_at, &mut meta.updated_at]);
        let mut object = object.with_meta(meta);
        match &mut object {
            Object::Cluster(it) => self.shift_cluster(Arc::make_mut(it)),
            Object::Service(it) => self.shift_service(Arc::make_mut(it), now),
            Object::Claim(it) => self.shift_claim(Arc::make_mut(it)),
            Object::Node(it) => {
                let node = Arc::make_mut(it);
                self.shift_all([&mut node.returned, &mut node.status.since]);
                self.shift_all(node.status.hold.as_mut().map(|it| &mut it.until));
                self.shift_all(&mut node.status.unheard_since);
            }
            Object::Task(it) => {
                let task = Arc::make_mut(it);
                self.shift_all([&mut task.not_before, &mut task.restarts.since]);
            }
            Object::Stack(it) => Arc::make_mut(it).deploys.iter_mut().for_each(|it| {
                self.shift(&mut it.started_at);
                self.shift_all(it.finished_at.iter_mut().chain(&mut it.lease_expires_at));
            }),
            Object::GitSource(it) => {
                self.shift_all(Arc::make_mut(it).status.finished.as_mut().map(|it| &mut it.at));
            }
            Object::ClusterImage(it) => self.shift(&mut Arc::make_mut(it).pushed_at),
            Object::ClusterVolume(it) => {
                self.shift_all(
                    Arc::make_mut(it).status.snapshots.values_mut().map(|it| &mut it.created_at),
                );
            }
            Object::Network(_)
            | Object::NetworkNode(_)
            | Object::Secret(_)
            | Object::Config(_)
            | Object::SpecVersion(_)
            | Object::StackContent(_)
            | Object::Audit(_) => {}
        }
        object
    }

    fn shift_cluster(self, cluster: &mut Cluster) {
        for alert in &mut cluster.firing {
            self.shift_all([&mut alert.since].into_iter().chain(&mut alert.ended));
        }
        for incident in &mut cluster.notifications.incidents {
            self.shift_all([&mut incident.since].into_iter().chain(&mut incident.ended));
        }
        self.shift_all(cluster.notifications.deliveries.iter_mut().map(|it| &mut it.at));
        self.shift_all(cluster.volume_restores.iter_mut().map(|it| &mut it.began));
        let accounts = cluster.spec.access.iter_mut().flat_map(|it| &mut it.accounts);
        for key in accounts.flat_map(|it| &mut it.keys).filter(|it| it.from >= self.since) {
            self.shift_all([&mut key.from, &mut key.until]);
        }
    }

    fn shift_service(self, service: &mut Service, now: Timestamp) {
        if let Some(update) = &mut service.update {
            self.shift_all([&mut update.started_at].into_iter().chain(&mut update.completed_at));
        }
        self.shift_all(service.job.as_mut().map(|it| &mut it.started_at));
        self.shift_all(service.scaled.as_mut().map(|it| &mut it.at));
        self.shift_all(
            service.instances.iter_mut().flat_map(|it| [&mut it.expires_at, &mut it.since]),
        );
        let history = &mut service.cron_history;
        self.shift_all(
            history.runs.iter_mut().flat_map(|it| [&mut it.due, &mut it.began, &mut it.ended]),
        );
        if self.by.duration() > MAX_UNREPEATED_SCHEDULE {
            history.last_scheduled = history.last_scheduled.min(now);
        }
    }

    fn shift_claim(self, claim: &mut VolumeClaim) {
        self.shift(&mut claim.since);
        self.shift_all(claim.superseded.iter_mut().map(|it| &mut it.until));
        if let Some(it) = &mut claim.last_failover {
            self.shift_all(
                [&mut it.at, &mut it.copied, &mut it.lost_at].into_iter().chain(&mut it.fenced_at),
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_domain::{Position, Task, TaskState};

    use super::*;
    use crate::fixtures::{node, node_id, placed, put, service, small, task_id, version};
    use crate::{Change, Command, Precondition, apply};

    const YEAR: Duration = Duration::from_secs(365 * 24 * 3600);

    #[test]
    fn a_long_gap_is_doubted_only_in_a_cluster_that_keeps_its_clock_current() {
        let wall = Timestamp::default().after(YEAR * 57);
        let mut state = State::default();
        assert_eq!(state.time_of_new_term(wall), wall, "no cluster yet");
        for (format, expected) in [(Format::FIRST, wall), (Format::OLDEST, state.clock)] {
            let cluster = swarm_domain::Cluster { format, ..crate::fixtures::cluster() };
            state.cluster = Some(Arc::new(cluster));
            assert_eq!(state.time_of_new_term(wall), expected, "{format:?}");
        }
    }

    fn commit_at(state: &mut State, proposed_at: Timestamp, changes: Vec<Change>) {
        let position = Position { index: state.position.index + 1, ..state.position };
        apply(state, &Command { proposed_at, request: None, changes }, position).0.unwrap();
    }

    #[test]
    fn correction_moves_what_was_dated_ahead_and_keeps_the_rest_of_its_timers() {
        let mut state = small();
        let second = |it| Duration::from_secs(it);
        let right = state.clock.after(second(3600));
        let (wrong, old) = (right.after(YEAR), state.node(node_id(1)).unwrap().clone());
        let mut lost = node(9);
        lost.status.since = Timestamp(wrong.0 - 1);
        let task = placed(9, 9, 9, TaskState::Running);
        let task = Task { not_before: wrong.after(second(90)), addresses: Vec::new(), ..task };
        let mut job = service(9, 1);
        job.cron_history.last_scheduled = wrong;
        let any = Precondition::Any;
        let objects = vec![
            put(lost, any),
            put(job, any),
            put(version(9, 1, Default::default()), any),
            put(task, any),
        ];
        commit_at(&mut state, wrong, objects);

        let correction = state.clock_correction(wrong.after(second(60)), right.after(second(60)));
        commit_at(&mut state, wrong.after(second(60)), vec![Change::SetClockBack(correction)]);
        assert_eq!(state.clock, right.after(second(60)));
        assert_eq!(state.node(node_id(1)), Some(&old));
        assert_eq!(state.node(node_id(9)).unwrap().status.since, Timestamp(right.0 - 1));
        let task = state.task(task_id(9)).unwrap();
        assert_eq!((task.meta.created_at, task.not_before.since(state.clock)), (right, second(30)));
        assert_eq!(task.meta.revision.0, state.position.index);
        assert_eq!(state.service(task.service).unwrap().cron_history.last_scheduled, state.clock);
    }
}
