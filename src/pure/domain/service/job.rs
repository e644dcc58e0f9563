//! Cron jobs: the labels that configure a job's schedule, and the history of its runs.
//!
//! A scheduled run uses the service's spec at that time and needs no spec version of its own. Its tasks carry the run's
//! number, so several runs can have tasks at once. The planner starts and ends the runs.

use super::JobRun;
use super::job_times::CronJobTimes;
use super::policy::{RestartCondition, RestartPolicy};
use super::time_zone::TimeZoneDatabase;
use super::versions::TaskSpecDifference;
use crate::text::duration::DurationSyntax;
use crate::volume::mount::VolumeAffinity;
use crate::{Labels, Nanos, Service, ServiceSpec, Task, Timestamp};

/// The label with the times at which a job runs: a cron expression.
pub const LABEL_SCHEDULE: &str = crate::labels::SCHEDULE;
pub const LABEL_TIMEZONE: &str = crate::labels::SCHEDULE_TIMEZONE;
/// The label with the concurrency policy for a run that is due while another is in progress.
pub const LABEL_OVERLAP: &str = crate::labels::SCHEDULE_OVERLAP;
/// The label with the starting deadline, after which a run that could not start is skipped.
pub const LABEL_DEADLINE: &str = crate::labels::SCHEDULE_DEADLINE;
pub const LABEL_SUSPENDED: &str = crate::labels::SCHEDULE_SUSPENDED;
/// The label with the maximum run time of a job's task.
pub const LABEL_TIMEOUT: &str = crate::labels::TIMEOUT;
/// All schedule labels, starting with the cron expression.
const LABELS: [&str; 5] =
    [LABEL_SCHEDULE, LABEL_TIMEZONE, LABEL_OVERLAP, LABEL_DEADLINE, LABEL_SUSPENDED];

/// The default retry limit for a failed task of a cron job, so that every run ends.
const DEFAULT_CRON_RETRIES: u64 = 3;

/// The schedule of a cron job, parsed from its labels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobSchedule {
    pub times: CronJobTimes,
    /// The cron expression and its time zone, for display.
    pub text: String,
    /// The policy for a run that is due while another is in progress.
    pub overlap: OverlapPolicy,
    /// A run that would start later than this after its due time is skipped.
    pub deadline: Option<Nanos>,
    pub suspended: bool,
}

/// The concurrency policy of a cron job: how to handle a run that is due while another is in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub enum OverlapPolicy {
    /// The new run is skipped.
    #[default]
    Skip,
    /// The new run starts when the previous one has ended.
    Queue,
    /// The runs proceed concurrently.
    Allow,
}

impl OverlapPolicy {
    /// The policy's value in the label.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Queue => "queue",
            Self::Allow => "allow",
        }
    }
}

/// The run history of a cron job; empty for other services.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct CronJobHistory {
    /// The text of the cron schedule that was in effect when the job's latest scheduled time was recorded; empty while
    /// the schedule is suspended.
    pub schedule: String,
    /// The latest scheduled time whose run was started or skipped.
    pub last_scheduled: Timestamp,
    /// The most recent runs, oldest first.
    pub runs: Vec<CronJobRun>,
}

#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct CronJobRun {
    /// The number of the run: 1, 2, 3, …
    pub number: u64,
    /// The scheduled time; zero if a user started the run manually.
    pub due: Timestamp,
    pub began: Timestamp,
    /// When the run ended; zero while it is in progress.
    pub ended: Timestamp,
    /// Why the run failed; empty if it did not.
    pub error: String,
    /// How many runs were skipped since this one began.
    pub skipped: u32,
}

impl CronJobRun {
    pub const fn is_active(&self) -> bool {
        self.ended.0 == 0
    }
}

impl CronJobHistory {
    pub fn active_runs(&self) -> impl Iterator<Item = &CronJobRun> {
        self.runs.iter().filter(|run| run.is_active())
    }
}

impl JobSchedule {
    /// The schedule of a service, if its labels give one.
    pub fn of(spec: &ServiceSpec) -> Result<Option<Self>, String> {
        let labels = &spec.labels;
        let mut ours = labels.keys().filter(|name| name.starts_with(LABEL_SCHEDULE));
        if let Some(other) = ours.find(|name| !LABELS.contains(&name.as_str())) {
            return Err(format!("unknown label {other}: expected one of {}", LABELS.join(", ")));
        }
        let Some(cron) = labels.get(LABEL_SCHEDULE) else {
            let lonely = LABELS.iter().find(|name| labels.contains_key(**name));
            return lonely.map_or(Ok(None), |name| {
                Err(format!("the label {name} needs {LABEL_SCHEDULE}, such as \"30 2 * * *\""))
            });
        };
        if !spec.mode.is_job() {
            return Err(format!(
                "the label {LABEL_SCHEDULE} is for jobs: use the mode replicated-job or global-job"
            ));
        }
        let zone = labels.get(LABEL_TIMEZONE).map_or("UTC", String::as_str);
        let times = CronJobTimes::new(cron, zone)
            .map_err(|reason| format!("the label {LABEL_SCHEDULE} or its timezone: {reason}"))?;
        if !times.has_occurrences() {
            return Err(format!("the label {LABEL_SCHEDULE}: {cron:?} never matches any date"));
        }
        let overlap = match labels.get(LABEL_OVERLAP).map(String::as_str) {
            None | Some("skip") => OverlapPolicy::Skip,
            Some("queue") => OverlapPolicy::Queue,
            // `validate` rejects this combination, but a spec that is already stored must keep its schedule.
            Some("allow") if has_exclusive_volume(spec) => OverlapPolicy::Queue,
            Some("allow") => OverlapPolicy::Allow,
            Some(other) => {
                return Err(format!(
                    "the label {LABEL_OVERLAP} must be skip, queue or allow, not {other:?}"
                ));
            }
        };
        let suspended = match labels.get(LABEL_SUSPENDED).map(String::as_str) {
            None | Some("false") => false,
            Some("true") => true,
            Some(other) => {
                return Err(format!(
                    "the label {LABEL_SUSPENDED} must be true or false, not {other:?}"
                ));
            }
        };
        let deadline = duration_label(labels, LABEL_DEADLINE)?;
        Ok(Some(Self { times, text: format!("{cron} {zone}"), overlap, deadline, suspended }))
    }

    /// Checks the schedule of a spec that is created or updated.
    pub fn validate(spec: &ServiceSpec) -> Result<(), String> {
        Self::of(spec)?;
        if spec.labels.get(LABEL_OVERLAP).is_some_and(|it| it == "allow")
            && has_exclusive_volume(spec)
        {
            return Err(format!(
                "the label {LABEL_OVERLAP}: several runs would write to one volume at a time: use skip or queue"
            ));
        }
        Ok(())
    }

    /// When the first run after `last_scheduled` is due; `None` while the schedule is suspended.
    pub fn next(&self, last_scheduled: Timestamp, zones: &TimeZoneDatabase) -> Option<Timestamp> {
        self.times.next(last_scheduled, last_scheduled, zones).filter(|_| !self.suspended)
    }
}

/// Whether any container of a task writes to a volume that allows only one writer.
fn has_exclusive_volume(spec: &ServiceSpec) -> bool {
    let mut mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
    mounts.any(|it| VolumeAffinity::of(it, &spec.labels) == VolumeAffinity::Binds)
}

/// Parses a label whose value is a duration of at least one second.
fn duration_label(labels: &Labels, name: &str) -> Result<Option<Nanos>, String> {
    let Some(text) = labels.get(name) else { return Ok(None) };
    let millis = DurationSyntax::Extended.parse_millis(text).filter(|millis| *millis >= 1_000);
    let nanos = millis.and_then(|it| it.checked_mul(1_000_000));
    let wrong = || {
        format!("the label {name}: {text:?} is not a duration of at least one second, such as 30m")
    };
    nanos.map(|nanos| Some(Nanos(nanos))).ok_or_else(wrong)
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobLabelSetting {
    /// The cron expression, as the user wrote it.
    Schedule(String),
    /// The name of the schedule's time zone.
    Timezone(String),
    /// The concurrency policy.
    Overlap(OverlapPolicy),
    /// The starting deadline.
    DeadlineSeconds(u64),
    /// Whether scheduled runs are suspended. A schedule that is not suspended has no label.
    Suspended(bool),
    /// The maximum run time of a task.
    TimeLimitSeconds(u64),
}

impl JobLabelSetting {
    pub fn write(self, labels: &mut Labels) {
        let (name, value) = match self {
            Self::Schedule(cron) => (LABEL_SCHEDULE, cron),
            Self::Timezone(zone) => (LABEL_TIMEZONE, zone),
            Self::Overlap(policy) => (LABEL_OVERLAP, policy.as_str().to_owned()),
            Self::DeadlineSeconds(seconds) => (LABEL_DEADLINE, format!("{seconds}s")),
            Self::Suspended(true) => (LABEL_SUSPENDED, "true".to_owned()),
            Self::Suspended(false) => return drop(labels.remove(LABEL_SUSPENDED)),
            Self::TimeLimitSeconds(seconds) => (LABEL_TIMEOUT, format!("{seconds}s")),
        };
        labels.insert(name.to_owned(), value);
    }
}

pub fn remove_schedule(labels: &mut Labels) {
    labels.retain(|label, _| !label.starts_with(LABEL_SCHEDULE));
}

#[doc(hidden)]
impl ServiceSpec {
    /// Whether the service is a cron job.
    pub fn has_schedule(&self) -> bool {
        self.mode.is_job() && self.labels.contains_key(LABEL_SCHEDULE)
    }

    /// Whether updating a job from this spec to `next` starts a run. A cron job runs only if the update is forced, and
    /// removing its schedule starts no run by itself.
    pub fn job_runs_on_update(&self, next: &Self) -> bool {
        if next.has_schedule() {
            return next.task_template.force_update != self.task_template.force_update;
        }
        let is_changed =
            TaskSpecDifference::after_update(self, next) == TaskSpecDifference::Different;
        self.mode.is_job() && (is_changed || next.mode != self.mode)
    }

    /// Whether rolling a job back from this spec to `previous` starts a run: not if either spec has a schedule.
    pub fn job_runs_on_rollback(&self, previous: &Self) -> bool {
        self.mode.is_job() && !self.has_schedule() && !previous.has_schedule()
    }

    /// The longest time that a task of a job may run.
    pub fn time_limit(&self) -> Result<Option<Nanos>, String> {
        let limit = duration_label(&self.labels, LABEL_TIMEOUT)?;
        if limit.is_some() && !self.mode.is_job() {
            return Err(format!(
                "the label {LABEL_TIMEOUT} is for jobs: use the mode replicated-job or global-job"
            ));
        }
        Ok(limit)
    }

    /// Applies a default retry limit to cron jobs that set none. Without one, a run that cannot succeed would block all
    /// later runs.
    pub(super) fn limit_retries(&self, policy: &mut RestartPolicy) {
        let unlimited = policy.max_attempts.unwrap_or_default() == 0;
        let retries = policy.condition != Some(RestartCondition::None);
        if unlimited && retries && self.labels.contains_key(LABEL_SCHEDULE) {
            policy.max_attempts = Some(DEFAULT_CRON_RETRIES);
        }
    }
}

impl JobRun {
    /// Whether a user has requested a run that has not started yet.
    pub const fn is_requested(&self) -> bool {
        self.started_at.0 == 0 && self.iteration > 0
    }
}

impl Service {
    /// The time at which the next run of a cron job is due; `None` if the job is suspended or has no schedule.
    pub fn next_cron_run(&self, spec: &ServiceSpec, zones: &TimeZoneDatabase) -> Option<Timestamp> {
        let decided = self.cron_history.last_scheduled;
        JobSchedule::of(spec).ok().flatten().filter(|_| decided.0 > 0)?.next(decided, zones)
    }

    /// Whether a task belongs to the job's current or most recent run. Always true for other services.
    pub fn is_in_current_run(&self, task: &Task) -> bool {
        match self.cron_history.runs.last() {
            Some(run) => task.run == run.number,
            None => task.spec >= self.job.map_or(0, |run| run.since),
        }
    }

    /// The job's iteration number in Docker's API. It includes a requested run that has not started yet.
    pub fn job_iteration(&self, spec: &ServiceSpec) -> u64 {
        let Some(run) = self.job else { return 0 };
        let last = self.cron_history.runs.last().filter(|_| self.is_cron_job(spec));
        last.map_or(run.iteration, |last| last.number + u64::from(run.is_requested()))
    }

    /// Whether the service is a cron job. After its schedule is removed, a cron job gets no further scheduled runs but
    /// still counts as a cron job. It becomes an ordinary job when a user runs it or changes its tasks.
    pub fn is_cron_job(&self, spec: &ServiceSpec) -> bool {
        let had_schedule = self.cron_history.last_scheduled.0 > 0;
        spec.has_schedule() || had_schedule && self.job.is_some_and(|run| !run.is_requested())
    }

    pub fn is_idle_cron_job(&self, spec: &ServiceSpec) -> bool {
        self.is_cron_job(spec) && self.cron_history.active_runs().next().is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::mode::Mode;

    fn job(labels: &[(&str, &str)]) -> ServiceSpec {
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        ServiceSpec { labels: labels.collect(), mode: Mode::GlobalJob {}, ..ServiceSpec::default() }
    }

    #[test]
    fn schedule_is_parsed_from_labels() {
        let spec = job(&[
            (LABEL_SCHEDULE, "30 2 * * *"),
            (LABEL_TIMEZONE, "Europe/Berlin"),
            (LABEL_OVERLAP, "queue"),
            (LABEL_DEADLINE, "1h30m"),
        ]);
        let found = JobSchedule::of(&spec).unwrap().unwrap();
        assert_eq!(found.text, "30 2 * * * Europe/Berlin");
        assert_eq!(
            (found.overlap, found.deadline),
            (OverlapPolicy::Queue, Some(Nanos::from_secs(5400)))
        );
        assert_eq!(JobSchedule::of(&job(&[])), Ok(None));
        assert_eq!(spec.restart_policy().max_attempts, Some(DEFAULT_CRON_RETRIES));
        assert_eq!(job(&[(LABEL_TIMEOUT, "90s")]).time_limit(), Ok(Some(Nanos::from_secs(90))));
    }

    #[test]
    fn runs_never_overlap_on_the_volume_of_a_sidecar() {
        let mut spec = job(&[(LABEL_SCHEDULE, "@daily"), (LABEL_OVERLAP, "allow")]);
        assert_eq!(JobSchedule::validate(&spec), Ok(()));
        let mount = serde_json::json!({"Type": "volume", "Source": "data", "Target": "/data"});
        let mut sidecar = crate::container::auxiliary::AuxiliarySpec::default();
        sidecar.container_spec.mounts.push(serde_json::from_value(mount).unwrap());
        spec.task_template.companions.push(sidecar);
        assert!(JobSchedule::validate(&spec).unwrap_err().contains("use skip or queue"));
        assert_eq!(JobSchedule::of(&spec).unwrap().unwrap().overlap, OverlapPolicy::Queue);
    }

    #[test]
    fn invalid_labels_are_rejected_with_advice() {
        let daily = (LABEL_SCHEDULE, "@daily");
        for (labels, part) in [
            (&[(LABEL_SCHEDULE, "30 2 * *")][..], "minute hour day month weekday"),
            (&[(LABEL_SCHEDULE, "0 0 30 2 *")], "never matches any date"),
            (&[daily, (LABEL_TIMEZONE, "Berlin")], "not a time zone, such as Europe/Berlin"),
            (&[daily, (LABEL_OVERLAP, "never")], "skip, queue or allow"),
            (&[daily, (LABEL_DEADLINE, "soon")], "such as 30m"),
            (&[daily, (LABEL_SUSPENDED, "yes")], "true or false"),
            (&[daily, ("swarm.schedule.timezon", "UTC")], "swarm.schedule.timezone"),
            (&[(LABEL_TIMEZONE, "UTC")], "needs swarm.schedule"),
        ] {
            let wrong = JobSchedule::of(&job(labels)).unwrap_err();
            assert!(wrong.contains(part), "{wrong}");
        }
        let service = ServiceSpec { mode: Mode::Global {}, ..job(&[daily]) };
        assert!(JobSchedule::of(&service).unwrap_err().contains("for jobs"));
    }
}
