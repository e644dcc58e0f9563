//! Alarms about automatic volume failover: volumes that could not fail over now, and volumes that just have.

use std::collections::BTreeSet;
use std::time::Duration;

use swarm_domain::{Timestamp, VolumeClaim};
use swarm_state::State;
use swarm_state::volumes::copies::CurrentVolumeCopy;
use swarm_state::volumes::failover::{FailoverGroup, FailoverObstacle};

use crate::alarm::{Alarm, AlarmName};

/// How long the alarm about a failover lasts. `volume ls` and the audit log show the failover afterwards, too.
const FAILED_OVER_ALARM_DURATION: Duration = Duration::from_secs(15 * 60);

/// Returns one alarm for each group of volumes that could not fail over, and one for each volume that recently has.
pub(crate) fn alarms(state: &State, now: Timestamp) -> Vec<Alarm> {
    let groups = FailoverGroup::all(state);
    let unready = groups.iter().filter_map(|group| unready(state, group, now));
    // Several slots may share a volume.
    let recent: BTreeSet<_> = state.claims.values().filter_map(|it| failed_over(it, now)).collect();
    unready.chain(recent).collect()
}

fn unready(state: &State, group: &FailoverGroup<'_>, now: Timestamp) -> Option<Alarm> {
    // The alarms about data cover a service that waits for its volume.
    let is_waiting = group.handover_cause().is_some() && group.writing_tasks().next().is_none();
    if group.is_lost() || is_waiting || group.is_in_transition() || group.is_initializing(now) {
        return None;
    }
    let obstacle = group.readiness(now).err().filter(|it| *it != FailoverObstacle::NotRequested)?;
    let first = group.copies().iter().min_by_key(|it| it.volume())?;
    let text = format!("the volume would not fail over now: {obstacle}{}", last_error(group));
    Some(Alarm {
        name: AlarmName::FailoverUnready,
        subject: format!("{}/{}", state.data().host(first), first.volume()),
        text,
    })
}

fn failed_over(claim: &VolumeClaim, now: Timestamp) -> Option<Alarm> {
    let record = claim.last_failover.as_ref().filter(|it| !claim.detached && !it.is_lossless())?;
    let breakdown = match record.copy_age_seconds() {
        age if age < record.missing_seconds() => format!(
            " ({age}s before the fault, and the rest until the service had certainly stopped)"
        ),
        _ => String::new(),
    };
    (now.since(record.at) < FAILED_OVER_ALARM_DURATION).then(|| Alarm {
        name: AlarmName::FailedOver,
        subject: format!("{}/{}", claim.host, claim.volume),
        text: format!(
            "the volume failed over from {0} to its standby copy of {1}: up to {2}s of writes are \
             missing{3}, which remain in the superseded copy on {0}",
            record.from_host,
            record.copied.brief(),
            record.missing_seconds(),
            breakdown
        ),
    })
}

/// Whether a volume on a lost node is going to fail over.
#[derive(Debug)]
pub(crate) struct FailoverOutlook {
    pub(crate) is_planned: bool,
    /// When the volume fails over, or why it does not.
    pub(crate) text: String,
}

impl FailoverOutlook {
    /// Returns `None` if failover is not enabled for the volume.
    pub(crate) fn of(state: &State, copy: &CurrentVolumeCopy) -> Option<Self> {
        let group = FailoverGroup::of(state, copy.node(), copy.volume())?;
        let plan = group.plan(state.clock);
        let text = match &plan {
            Err(FailoverObstacle::NotRequested) => return None,
            Err(obstacle) => format!("it does not fail over, because {obstacle}"),
            Ok(plan) => {
                let to = state.node(plan.to).map(|it| it.title()).unwrap_or_default();
                let when = match plan.not_before {
                    _ if plan.is_lossless => "with all its writes".to_owned(),
                    Some(at) => format!(
                        "at {}, when the old task has certainly stopped, and loses up to {}s of writes",
                        at.max(plan.lost_at).brief(),
                        plan.missing_seconds()
                    ),
                    None => {
                        "once the old task has stopped and the standby copy is ready".to_owned()
                    }
                };
                format!("it fails over to {to} {when}{}", last_error(&group))
            }
        };
        Some(Self { is_planned: plan.is_ok(), text })
    }

    /// Returns the outlook as the beginning of a sentence that goes on with the remedies.
    pub(crate) fn before_remedies(&self) -> String {
        format!("{}; {} ", self.text, if self.is_planned { "otherwise" } else { "to recover," })
    }
}

fn last_error(group: &FailoverGroup<'_>) -> String {
    let failed = group.standby().filter(|it| !it.error.is_empty());
    failed.map(|it| format!(" (last error: {})", it.error)).unwrap_or_default()
}
