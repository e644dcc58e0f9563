//! Health checks for the runs of cron jobs.

use std::time::Duration;

use swarm_domain::service::job::JobSchedule;
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::{Service, Timestamp};
use swarm_state::State;

use super::reasons::join;
use crate::alarm::{Alarm, AlarmName};

/// The time after its scheduled start at which a cron job run that has not started counts as overdue.
const START_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) fn alarms(
    state: &State,
    now: Timestamp,
    zones: &TimeZoneDatabase,
) -> impl Iterator<Item = Alarm> {
    state.user_services().filter(|it| !it.removing).filter_map(move |service| {
        let text = problem(state, service, now, zones)?;
        Some(Alarm { name: AlarmName::JobFailed, subject: service.name.clone(), text })
    })
}

/// Describes the problems with a cron job's runs, and what to do; `None` if there is none or the service has no schedule.
pub(crate) fn problem(
    state: &State,
    service: &Service,
    now: Timestamp,
    zones: &TimeZoneDatabase,
) -> Option<String> {
    let spec = state.current_spec(service).filter(|it| it.has_schedule())?;
    let (log, name) = (&service.cron_history, &service.name);
    let hanging = log.active_runs().find(|run| run.skipped > 1).map(|run| {
        let (began, count) = (run.began.brief(), run.skipped);
        format!(
            "the run started at {began} is still active, and {count} later runs were skipped: \
             see `swarm service ps {name}`; --time-limit stops tasks that hang, --overlap queues \
             runs"
        )
    });
    let late =
        JobSchedule::of(spec).ok().flatten().and_then(|it| late_run(service, &it, now, zones));
    let last = log.runs.iter().rfind(|run| !run.is_active()).filter(|run| !run.error.is_empty());
    let failed = last.map(|last| {
        format!(
            "the run started at {} failed ({}): see `swarm service logs {name}`; to run it again: \
             `swarm service run {name}`",
            last.began.brief(),
            last.error
        )
    });
    join([hanging, late, failed])
}

fn late_run(
    service: &Service,
    schedule: &JobSchedule,
    now: Timestamp,
    zones: &TimeZoneDatabase,
) -> Option<String> {
    let log = &service.cron_history;
    if let Some(zone) = schedule.times.zone().filter(|zone| !zones.contains(zone)) {
        return Some(format!(
            "this manager has no rules for the time zone {zone}, and starts no runs while it is the \
             leader: update the package tzdata on all managers"
        ));
    }
    let next =
        schedule.next(log.last_scheduled, zones).filter(|_| log.active_runs().next().is_none());
    let due = next.filter(|due| log.last_scheduled.0 > 0 && now.since(*due) > START_TIMEOUT)?;
    Some(format!("the run scheduled for {} has not started: see `swarm status`", due.brief()))
}

#[cfg(test)]
mod tests {
    use swarm_domain::service::job::{CronJobHistory, CronJobRun, LABEL_SCHEDULE};
    use swarm_domain::service::mode::Mode;
    use swarm_domain::{Cluster, Format, ServiceId, ServiceSpec};
    use swarm_state::Precondition;
    use swarm_state::fixtures::{cluster, commit, create, put, small};

    use super::*;

    const MINUTE: u64 = 60_000_000_000;

    #[test]
    fn failed_hanging_or_overdue_run_is_reported() {
        let labels = [(LABEL_SCHEDULE.to_owned(), "@hourly".to_owned())].into();
        let spec = ServiceSpec {
            name: "backup".into(),
            mode: Mode::GlobalJob {},
            labels,
            ..Default::default()
        };
        let (service, version) = Service::create(ServiceId::from_bytes([1; 16]), spec);
        let told = |runs: Vec<CronJobRun>, minutes: u64| {
            let cron_history = CronJobHistory {
                last_scheduled: Timestamp(60 * MINUTE),
                runs,
                ..CronJobHistory::default()
            };
            let service = Service { cron_history, ..service.clone() };
            let mut state = small();
            let cluster = Cluster { format: Format::NEWEST, ..cluster() };
            let all = vec![
                put(cluster, Precondition::Any),
                create(version.clone()),
                create(service.clone()),
            ];
            commit(&mut state, all).0.unwrap();
            problem(&state, &service, Timestamp(minutes * MINUTE), &TimeZoneDatabase::default())
                .unwrap_or_default()
        };
        let done = CronJobRun { number: 1, ended: Timestamp(70 * MINUTE), ..CronJobRun::default() };
        assert_eq!(told(vec![done.clone()], 119), "");
        assert!(told(vec![done.clone()], 123).contains("02:00:00Z has not started"));
        let failed = CronJobRun { error: "exit 1".into(), ..done.clone() };
        assert!(told(vec![failed.clone()], 119).contains("failed (exit 1)"));
        let both = told(vec![failed.clone()], 123);
        assert!(both.contains("has not started") && both.contains("failed (exit 1)"), "{both}");
        let open = CronJobRun { number: 2, ..CronJobRun::default() };
        assert!(told(vec![failed, open.clone()], 119).contains("failed (exit 1)"));
        assert!(told(vec![done, CronJobRun { skipped: 2, ..open }], 300).contains("2 later runs"));
    }
}
