//! Alarms about automatic volume failover: volumes that could not fail over now, and volumes that just have.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::{Timestamp, VolumeClaim};
use swarm_state::State;
use swarm_state::data::copies::CurrentVolumeCopy;
use swarm_state::data::failover::{FailoverGroup, FailoverObstacle};

use super::alarm::{Alarm, AlarmName};

/// How long the alarm about a failover lasts. `volume ls` and the audit log show the failover afterwards, too.
const FAILED_OVER_ALARM_DURATION: Duration = Duration::from_secs(15 * 60);

/// Returns one alarm for each group of volumes that could not fail over, and one for each volume that recently has.
pub(super) fn alarms(state: &State, now: Timestamp) -> Vec<Alarm> {
    let groups = FailoverGroup::all(state);
    let unready = groups.iter().filter_map(|group| unready(state, group, now));
    // Several slots may share a volume.
    let recent: BTreeSet<_> = state.claims.values().filter_map(|it| failed_over(it, now)).collect();
    unready.chain(recent).collect()
}

fn unready(state: &State, group: &FailoverGroup<'_>, now: Timestamp) -> Option<Alarm> {
    // The alarm `data-away` covers a lost node.
    if group.is_lost() || group.is_in_transition() {
        return None;
    }
    let obstacle = group.plan(now).err().filter(|it| *it != FailoverObstacle::NotRequested)?;
    let first = group.copies().iter().min_by_key(|it| it.volume())?;
    let text = format!("the volume would not fail over now: {obstacle}{}", last_error(group));
    Some(Alarm { name: AlarmName::FailoverUnready, subject: state.data().title(first), text })
}

fn failed_over(claim: &VolumeClaim, now: Timestamp) -> Option<Alarm> {
    let record = claim.last_failover.as_ref().filter(|_| !claim.detached)?;
    (now.since(record.at) < FAILED_OVER_ALARM_DURATION).then(|| Alarm {
        name: AlarmName::FailedOver,
        subject: format!("{}/{}", claim.host, claim.volume),
        text: format!(
            "the volume failed over from {0} to its standby copy of {1}: up to {2}s of writes are \
             missing ({3}s until the node was found to be down, and the rest until it had \
             certainly stopped writing), which remain in the superseded copy on {0}",
            record.from_host,
            record.copied.brief(),
            record.missing_seconds(),
            record.copy_age_seconds()
        ),
    })
}

/// Returns the text before the recovery options of a volume on a lost node, which tells whether the volume is going to fail
/// over. It is empty if failover is not enabled.
pub(super) fn outlook(state: &State, copy: &CurrentVolumeCopy) -> String {
    let Some(group) = FailoverGroup::of(state, copy.node(), copy.volume()) else {
        return String::new();
    };
    match group.plan(state.clock) {
        Err(FailoverObstacle::NotRequested) => String::new(),
        Err(obstacle) => format!("it does not fail over, because {obstacle}; to recover, "),
        Ok(plan) => format!(
            "it fails over to {} at {}, when the old task has certainly stopped, and loses up to \
             {}s of writes{}; otherwise ",
            state.node(plan.to).map(|it| it.title()).unwrap_or_default(),
            plan.fenced_at.brief(),
            plan.missing_seconds(),
            last_error(&group)
        ),
    }
}

fn last_error(group: &FailoverGroup<'_>) -> String {
    let failed = group.standby().filter(|it| !it.error.is_empty());
    failed.map(|it| format!(" (last error: {})", it.error)).unwrap_or_default()
}
