//! Cron jobs: the flags that write their labels, `swarm service run` and `swarm service runs`.

use anyhow::bail;
use clap::Args;
use swarm_client::reply::{ApiCronJobRun, ApiService};
use swarm_client::service_actions;
use swarm_domain::service::job::{
    JobLabelSetting, LABEL_DEADLINE, LABEL_OVERLAP, LABEL_SCHEDULE, LABEL_TIMEOUT, LABEL_TIMEZONE,
    remove_schedule,
};
use swarm_domain::service::mode::Mode;
use swarm_domain::{Labels, Timestamp};

use super::follow::{self, SubmitAndWaitFlags, next_run, no_next_run_reason};
use crate::command_context::CommandContext;
use crate::os;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

/// The cron job flags of `service create` and `service update`.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct CronJobFlags {
    /// Cron schedule of the job (minute, hour, day, month, weekday), such as '30 2 * * *' or '@every 90m'; '' removes it
    #[arg(long, value_name = "CRON")]
    schedule: Option<String>,
    /// Time zone of the schedule, such as Europe/Berlin (default UTC)
    #[arg(long, value_name = "ZONE")]
    timezone: Option<String>,
    /// Concurrency policy if a run is due while the previous one is still running: skip, queue or allow (default skip)
    #[arg(long, value_name = "WORD")]
    overlap: Option<String>,
    /// Skip a run that cannot start within this time after it is due, such as 1h
    #[arg(long, value_name = "DURATION")]
    deadline: Option<String>,
    /// Suspend scheduled runs; resume them with --suspended=false
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
          default_missing_value = "true")]
    suspended: Option<bool>,
    /// Maximum run time of each task of the job, such as 30m
    #[arg(long, value_name = "DURATION")]
    time_limit: Option<String>,
}

impl CronJobFlags {
    /// Returns the mode of a new service. `--schedule` turns a replicated or global service into a replicated or global
    /// job.
    pub(super) fn mode(&self, mode: Mode) -> Mode {
        match mode {
            Mode::Replicated { .. } if self.schedule.is_some() => {
                Mode::ReplicatedJob { max_concurrent: None, total_completions: Some(1) }
            }
            Mode::Global {} if self.schedule.is_some() => Mode::GlobalJob {},
            mode => mode,
        }
    }

    /// Writes the cron job flags into the service's labels. A flag with an empty value removes its label.
    pub(super) fn apply(&self, labels: &mut Labels) {
        if let Some(suspended) = self.suspended {
            JobLabelSetting::Suspended(suspended).write(labels);
        }
        for (name, value) in [
            (LABEL_TIMEZONE, &self.timezone),
            (LABEL_OVERLAP, &self.overlap),
            (LABEL_DEADLINE, &self.deadline),
            (LABEL_TIMEOUT, &self.time_limit),
            (LABEL_SCHEDULE, &self.schedule),
        ] {
            match value.as_deref() {
                None => {}
                Some("") if name == LABEL_SCHEDULE => remove_schedule(labels),
                Some("") => drop(labels.remove(name)),
                Some(value) => drop(labels.insert(name.to_owned(), value.to_owned())),
            }
        }
    }
}

/// The arguments of `swarm service run`, which starts a run of a job immediately.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service run backup
  swarm service run --detach backup

Waits until the run finishes. If another run is in progress, this one starts after it, unless runs
may overlap.")]
pub(crate) struct RunJobArgs {
    /// Job name or ID
    service: String,
    #[command(flatten)]
    follow: SubmitAndWaitFlags,
}

impl RunJobArgs {
    /// Runs a job now.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let version = service_actions::run(&ctx.client, &self.service).await?;
        ctx.out.changed(&self.service, format_args!("Requested a run of job {}", self.service))?;
        follow::wait_for_convergence(ctx, version, &self.follow).await
    }
}

/// The arguments of `swarm service runs`, which lists the recent runs of a cron job.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service runs backup
  swarm service runs --format '{{.Run}} {{.Result}}' backup")]
pub(crate) struct ListJobRunsArgs {
    /// Job name or ID
    service: String,
    #[command(flatten)]
    list: ListArgs,
}

const JOB_RUN_TABLE: TableLayout = TableLayout {
    template: "{{.Run}}\t{{.Began}}\t{{.Cause}}\t{{.Duration}}\t{{.Result}}",
    headings: &[
        ("Run", "RUN"),
        ("Began", "BEGAN"),
        ("Cause", "CAUSE"),
        ("Duration", "DURATION"),
        ("Result", "RESULT"),
    ],
};

const JOB_RUN_LIST: ListDefinition = ListDefinition {
    table: JOB_RUN_TABLE,
    identifier: "{{.Run}}",
    filters: &[
        ("cause", FilterMatch::Prefix("Cause")),
        ("result", FilterMatch::Prefix("Result")),
        ("run", FilterMatch::Exact("Run")),
    ],
};

impl ListJobRunsArgs {
    /// Lists the recent runs of a job, newest first.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(JOB_RUN_LIST)?;
        let service = ctx.client.inspect_service(&self.service).await?;
        let Some(schedule) = &service.schedule else {
            let name = &self.service;
            bail!("{name} has no schedule: see `swarm service ps {name}`");
        };
        let now = os::now();
        let rows = schedule.runs.iter().rev().map(|run| row(run, now));
        query.print(&mut ctx.out, rows)
    }
}

fn row(run: &ApiCronJobRun, now: Timestamp) -> OutputRow {
    let began = run.began.as_deref().and_then(units::parse_time).unwrap_or_default();
    let ended = run.ended.as_deref().and_then(units::parse_time);
    let seconds = ended.unwrap_or(now).since(began).as_secs();
    let mut result = match (&run.ended, run.error.as_str()) {
        (None, _) => "running".to_owned(),
        (Some(_), "") => "complete".to_owned(),
        (Some(_), error) => format!("failed: {error}"),
    };
    if run.left_out > 0 {
        result.push_str(&format!(" ({} left out meanwhile)", run.left_out));
    }
    OutputRow::default()
        .with("Run", run.number)
        .with("Began", began.brief())
        .with("Cause", if run.due.is_some() { "schedule" } else { "by hand" })
        .with("Duration", units::go_duration(seconds * 1_000_000_000))
        .with("Result", result)
}

/// Summarizes a job's last and next run for listings, or returns `None` if it has no schedule.
pub(super) fn run_summary(service: &ApiService, now: Timestamp) -> Option<String> {
    let last = service.schedule.as_ref()?.runs.last();
    let last = match last.map(|run| (&run.ended, run.error.as_str())) {
        None => "not run yet".to_owned(),
        Some((None, _)) => format!("running {}", service.progress.as_deref().unwrap_or_default()),
        Some((Some(at), "")) => format!("complete {}", units::ago(at, now).to_lowercase()),
        Some((Some(at), _)) => format!("failed {}", units::ago(at, now).to_lowercase()),
    };
    let next = next_run(service, now).map_or_else(
        || no_next_run_reason(service).to_owned(),
        |next| format!("next in {}", units::human_duration(next.since(now)).to_lowercase()),
    );
    Some(format!("{last}, {next}"))
}

#[cfg(test)]
mod tests {
    use swarm_domain::service::job::LABEL_SUSPENDED;

    use super::*;

    #[test]
    fn summary_shows_last_and_next_run() {
        let service = |runs: serde_json::Value, suspended: &str| -> ApiService {
            let labels = serde_json::json!({LABEL_SCHEDULE: "@hourly", LABEL_SUSPENDED: suspended});
            serde_json::from_value(serde_json::json!({
                "Spec": {"Labels": labels, "Mode": {"GlobalJob": {}}},
                "Schedule": {"Next": null, "Runs": runs},
            }))
            .unwrap()
        };
        let now = units::parse_time("2026-12-21T14:30:00Z").unwrap();
        let run = |error: &str| {
            serde_json::json!([{"Number": 1, "Began": "2026-12-21T14:00:00Z",
                                "Ended": "2026-12-21T14:20:00Z", "Error": error}])
        };
        let reported = |runs, suspended| run_summary(&service(runs, suspended), now).unwrap();
        assert_eq!(reported(run(""), "false"), "complete 10 minutes ago, next in 30 minutes");
        assert_eq!(reported(run("exit 1"), "true"), "failed 10 minutes ago, suspended");
        assert_eq!(reported(serde_json::json!([]), "false"), "not run yet, next in 30 minutes");
    }

    #[test]
    fn an_empty_value_removes_a_label() {
        let mut labels: Labels = [(LABEL_SCHEDULE, "@daily"), (LABEL_TIMEZONE, "UTC"), ("a", "b")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into();
        let on = CronJobFlags { suspended: Some(true), ..CronJobFlags::default() };
        on.apply(&mut labels);
        assert_eq!(labels[LABEL_SUSPENDED], "true");
        let off = CronJobFlags { schedule: Some(String::new()), ..CronJobFlags::default() };
        off.apply(&mut labels);
        assert_eq!(labels.into_keys().collect::<Vec<_>>(), ["a"]);
    }
}
