//! Converts the copies of volumes to their JSON representation.

use std::collections::BTreeMap;

use swarm_api_types::volumes::{
    ApiVolume, FailoverStatus, LastFailover, StandbyCopyStatus, VolumeBackupSchedule,
    VolumeBackupStatus,
};
use swarm_app::Caller;
use swarm_app::volumes::space::VolumeUsageByNode;
use swarm_domain::Timestamp;
use swarm_domain::backup::name::BackupKind;
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::volume::BackupState;
use swarm_health::volumes::{VolumeCopyStatus, VolumeRow, backup_schedules};
use swarm_health::{RaisedAlarm, name_of, why_no_commits};
use swarm_state::View;
use swarm_state::volumes::failover::FailoverGroup;

use crate::context::HandlerContext;
use crate::monitoring::{alarms, status};

/// Converts volumes to JSON, using the data that all volumes in a response share.
pub(super) struct VolumeConverter<'a> {
    view: &'a View,
    /// The raised alarms that the caller may see.
    alarms: Vec<RaisedAlarm>,
    /// The backup schedules, by the name of the volume.
    schedules: BTreeMap<String, BackupPlan>,
    failover_groups: Vec<FailoverGroup<'a>>,
    /// Why the managers could not decide on any failover.
    commit_obstacle: Option<String>,
    now: Timestamp,
    time_zones: TimeZoneDatabase,
}

impl<'a> VolumeConverter<'a> {
    pub(super) fn new(ctx: &HandlerContext, view: &'a View, caller: &Caller) -> Self {
        let mut check = alarms::check(ctx);
        check.keep_visible_alarms(caller);
        Self {
            view,
            commit_obstacle: why_no_commits(&check.inputs()),
            alarms: check.raised,
            schedules: backup_schedules(view),
            failover_groups: FailoverGroup::all(view),
            now: ctx.deps.env.clock.now(),
            time_zones: ctx.deps.env.time_zones.database(),
        }
    }

    pub(super) fn volume(&self, row: &VolumeRow, spaces: Option<&VolumeUsageByNode>) -> ApiVolume {
        let view = self.view;
        let alarms = self.alarms.iter().filter(|it| row.is_subject_of(view, &it.alarm));
        let time_if_set = |at: Timestamp| (at != Timestamp::default()).then(|| at.to_string());
        let as_of = match row.standing {
            Some(VolumeCopyStatus::Other(_, as_of)) => as_of,
            _ => None,
        };
        let other = || view.data().other_copy(row.node, &row.name)?.data_set;
        let current = view.data().claimed_copy(row.node, &row.name).and_then(|it| it.data_set());
        let held =
            view.node(row.node).and_then(|it| it.volumes().iter().find(|it| it.name == row.name));
        let last_use = view.node(row.node).and_then(|node| held?.last_use_on(node, self.now));
        let backup = held.map(|it| &it.backup).filter(|it| **it != BackupState::default());
        let copy = view.claims_on(row.node, &row.name).find_map(|claim| claim.standby.as_ref());
        ApiVolume {
            node: row.node.to_string(),
            hostname: row.host.clone(),
            name: row.name.clone(),
            services: row.owners.clone(),
            last_use: last_use.map(|at| at.to_string()),
            state: row.state.as_str().to_owned(),
            standing: row.standing.map(|it| it.as_str().to_owned()),
            tied: row.tied.clone(),
            as_of: as_of.map(|at| at.to_string()),
            data_set: current.or_else(other).map(|it| it.to_string()),
            backup: backup.map(|it| VolumeBackupStatus {
                last: time_if_set(it.last),
                error: it.error.clone(),
            }),
            restore_tests: held.map(|it| it.restore_tests.clone()).unwrap_or_default(),
            copy: copy.map(|it| StandbyCopyStatus {
                node: view.node(it.node).map(|node| name_of(node)),
                every: it.every,
                of: time_if_set(it.copied),
                error: it.error.clone(),
            }),
            failover: self.failover(row),
            last_failover: self.last_failover(row),
            size: spaces.map(|all| all.get(&(row.node, row.name.clone())).and_then(|it| it.bytes)),
            backup_schedule: self.schedules.get(&row.name).map(|plan| self.schedule(plan)),
            alarms: alarms.map(|it| status::alarm(it, Some(view))).collect(),
        }
    }

    fn failover(&self, row: &VolumeRow) -> Option<FailoverStatus> {
        let mut groups = self.failover_groups.iter();
        let group =
            groups.find(|it| it.node == row.node && it.volumes().contains(row.name.as_str()))?;
        let obstacle = || group.readiness(self.now).err().map(|it| it.to_string());
        let reason = self.commit_obstacle.clone().or_else(obstacle);
        let max_age = group.policy()?.max_age.as_secs();
        Some(FailoverStatus {
            max_age,
            max_missing_seconds: group.fencing_seconds().map(|it| it.saturating_add(max_age)),
            ready: reason.is_none(),
            reason,
        })
    }

    fn last_failover(&self, row: &VolumeRow) -> Option<LastFailover> {
        let mut claims = self.view.claims_on(row.node, &row.name);
        claims.find_map(|it| it.last_failover.as_ref()).map(|record| LastFailover {
            at: record.at.to_string(),
            from: record.from_host.clone(),
            as_of: record.copied.to_string(),
            missing_seconds: record.missing_seconds(),
            copy_age_seconds: record.copy_age_seconds(),
        })
    }

    fn schedule(&self, plan: &BackupPlan) -> VolumeBackupSchedule {
        let next = plan.recurrence().ok().and_then(|it| it.next(self.now, &self.time_zones));
        VolumeBackupSchedule {
            schedule: plan.schedule.clone(),
            time_zone: plan.timezone.clone(),
            next: next.map(|at| at.to_string()),
            destination: plan.to.clone(),
            keep: plan.keep.clone(),
            kind: if plan.dump.is_empty() { BackupKind::Files } else { BackupKind::Dump },
            encrypted: !plan.passphrase_file.is_empty(),
        }
    }
}
