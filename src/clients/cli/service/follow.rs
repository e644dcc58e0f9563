//! Waits until a service has converged, with Docker's progress display.
//!
//! On a terminal the progress is redrawn in place; otherwise a line is printed only when it changes. Ctrl-C stops
//! waiting, but does not affect the service.

use std::collections::BTreeMap;
use std::fmt::Arguments;
use std::io;
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use futures::future::BoxFuture;
use swarm_client::auth;
use swarm_client::awaited_version::AwaitedVersion;
use swarm_client::follow::progress::{self, ServiceProgress};
use swarm_client::follow::task_output::TaskOutput;
use swarm_client::follow::{
    AwaitedServiceChange, ObservedServiceState, POLL_INTERVAL, ServiceWait, describe_failure,
};
use swarm_client::observer::{ByteProgress, Observer};
use swarm_client::reply::ApiService;
use swarm_console::transfer_progress::ERASE_LINE;
use swarm_domain::service::Mode;
use swarm_domain::service::job::{JobSchedule, LABEL_SCHEDULE};
use swarm_domain::service::time_zone::TimeZoneDatabase;
use swarm_domain::service::verdict::{Convergence, Verdict, VerdictCause, VerdictState};
use swarm_domain::service::versions::is_one_version;
use swarm_domain::text::duration;
use swarm_domain::{Nanos, ServiceSpec, Timestamp};

use crate::command_context::{CommandContext, OutputStreams};
use crate::os::{self, MonotonicInstant, StdoutKind};
use crate::text::units;

/// The update status message that the daemon reports for a rolling update when it has no further details.
const GENERIC_UPDATE_MESSAGE: &str = "update in progress";

/// The flags that control how a service change is submitted and awaited.
#[derive(Args, Clone, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "one per flag")]
pub(crate) struct SubmitAndWaitFlags {
    /// Exit immediately instead of waiting for the service to converge
    #[arg(short, long)]
    detach: bool,
    /// Maximum time to wait for the service to converge, such as 10m (default: as long as it makes progress)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    timeout: Option<Nanos>,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
    /// Send registry authentication details (from Docker's config.json) with the request
    #[arg(long)]
    with_registry_auth: bool,
    /// Do not query the registry to resolve image digest and supported platforms
    #[arg(long)]
    pub(super) no_resolve_image: bool,
}

impl SubmitAndWaitFlags {
    /// The flags of a command that only waits.
    pub(crate) fn with_timeout(timeout: Option<Nanos>) -> Self {
        Self { timeout, ..Self::default() }
    }

    /// Returns a copy of the flags with `--detach` cleared, for a command that must wait for the service to converge.
    pub(super) fn attached(&self) -> Self {
        Self { detach: false, ..self.clone() }
    }

    /// Returns the registry credentials header if `--with-registry-auth` was given.
    pub(super) async fn registry_auth(&self, spec: &ServiceSpec) -> anyhow::Result<Option<String>> {
        if self.with_registry_auth { auth::header_of_service(spec).await } else { Ok(None) }
    }
}

/// Waits until the service has converged, unless the user has given `--detach`. Fails if the update was paused, rolled back or
/// superseded, tasks keep failing, no further task will be started, or the daemon is unreachable.
pub(crate) async fn wait_for_convergence(
    ctx: &mut CommandContext,
    mut version: AwaitedVersion,
    flags: &SubmitAndWaitFlags,
) -> anyhow::Result<()> {
    if flags.detach {
        return Ok(());
    }
    let mut display = ProgressDisplay::new(if flags.quiet { None } else { Some(ctx.out.screen()) });
    let (id, options) = (version.id.clone(), version.change);
    let mut wait = ServiceWait::new(options);
    let begun = MonotonicInstant::now();
    // One signal listener serves the whole loop, since a Ctrl-C between two listeners would be lost.
    let mut interrupted = std::pin::pin!(os::interrupted());
    let mut pause = Duration::ZERO;
    loop {
        let next = async {
            os::sleep(pause).await;
            version.poll(&ctx.client).await
        };
        let step = tokio::select! {
            biased;
            () = &mut interrupted => {
                display.finish(&mut ctx.out)?;
                ctx.out.note("Operation continuing in background.")?;
                let hint = format!("Use `swarm service ps {id}` to check progress.");
                return Ok(ctx.out.note(hint)?);
            }
            step = next => step?,
        };
        if pause.is_zero()
            && !matches!(options, AwaitedServiceChange::JobRun { .. })
            && step.service.is_cron_job_without_manual_run()
        {
            return Ok(ctx.out.note(describe_next_run(&step.service, os::now()))?);
        }
        let verdict = wait.verdict(&step);
        // The last state is drawn even after a failure, so that the user sees the tasks' errors.
        display.draw(&mut ctx.out, &progress_lines(&wait, &verdict, &step))?;
        if verdict.state == VerdictState::Succeeded {
            display.finish(&mut ctx.out)?;
            if verdict.cause == Some(VerdictCause::ServerErrors) {
                ctx.out.warn(&verdict.message)?;
            }
            return Ok(step.service.warnings.iter().try_for_each(|it| ctx.out.warn(it))?);
        }
        let expired = flags.timeout.filter(|limit| begun.elapsed() >= limit.duration());
        if !verdict.is_failure() && expired.is_none() {
            pause = POLL_INTERVAL;
            continue;
        }
        let output = TaskOutput::read(&ctx.client, &step, &verdict).await;
        output.note().into_iter().try_for_each(|note| ctx.out.note(note))?;
        if let Some(limit) = expired.filter(|_| !verdict.is_failure()) {
            bail!(step.timeout_message(limit.duration()));
        }
        let failure = describe_failure(&verdict, &step.service, &output);
        bail!("{failure}{}", next_step(&verdict, &step, options));
    }
}

/// Returns a line that says in which state a failure leaves the service, and what to do next; empty if there is nothing to do.
fn next_step(
    verdict: &Verdict,
    snapshot: &ObservedServiceState,
    change: AwaitedServiceChange,
) -> String {
    let state = match verdict.cause {
        _ if change == AwaitedServiceChange::NewValue => return String::new(),
        Some(VerdictCause::CrashLoop) => "the swarm keeps restarting the tasks:",
        Some(VerdictCause::Obstacle) => {
            "the change stays in place, and continues once the cause is removed; otherwise"
        }
        Some(VerdictCause::UpdatePaused | VerdictCause::ServerErrors) => {
            "the change stays in place:"
        }
        _ => return String::new(),
    };
    let (service, name) = (&snapshot.service, &snapshot.service.spec.name);
    let other = match &service.previous_spec {
        _ if change != AwaitedServiceChange::Update => String::new(),
        None => format!(", or remove it with `swarm service rm {name}`"),
        // Scaling starts no rolling update. A rollback would keep the count, and undo an earlier change instead.
        Some(previous)
            if verdict.cause == Some(VerdictCause::UpdatePaused)
                || service.update_status.is_some() && !is_one_version(previous, &service.spec) =>
        {
            format!(", or revert it with `swarm service rollback {name}`")
        }
        Some(_) => String::new(),
    };
    format!("\n{state} fix the service with `swarm service update`{other}")
}

/// Returns the lines that show a service's progress while a command waits for the service to converge. Each line has
/// a key that identifies the line from one poll of the service to the next.
fn progress_lines(
    wait: &ServiceWait,
    verdict: &Verdict,
    snapshot: &ObservedServiceState,
) -> Vec<(String, ProgressLine)> {
    let ServiceProgress { running, wanted, slots, .. } = &snapshot.progress;
    let status = snapshot.service.update_status.as_ref();
    let rolls_back = status.filter(|it| it.state == "rollback_started");
    let rollback = if rolls_back.is_some() { "rolling back update: " } else { "" };
    let mut lines = Vec::new();
    if let Some(message) = rolls_back.map(|it| &it.message).filter(|it| !it.is_empty()) {
        lines.push(("rollback".to_owned(), ProgressLine::Text(format!("rollback: {message}"))));
    }
    let news = status.filter(|it| it.state == "updating");
    if let Some(status) = news.filter(|it| it.message != GENERIC_UPDATE_MESSAGE) {
        lines
            .push(("update".to_owned(), ProgressLine::Text(format!("update: {}", status.message))));
    }
    let overall = match snapshot.service.spec.mode {
        Mode::GlobalJob {} if *wanted == 0 => "job progress: no eligible node".to_owned(),
        Mode::ReplicatedJob { .. } | Mode::GlobalJob {} => {
            format!("job progress: {running} out of {wanted} complete")
        }
        Mode::Global {} if *wanted == 0 => {
            "overall progress: no eligible node; a task starts on each node that becomes \
             eligible"
                .to_owned()
        }
        Mode::Replicated { .. } | Mode::Global {} => {
            format!("overall progress: {rollback}{running} out of {wanted} tasks")
        }
    };
    lines.push(("overall".to_owned(), ProgressLine::Text(overall)));
    for slot in slots {
        lines.push((slot.label.clone(), ProgressLine::Slot(slot.clone())));
    }
    if let Some(reason) = wait.waiting_reason(snapshot) {
        lines.push((
            "waiting".to_owned(),
            ProgressLine::Text(swarm_client::follow::waiting_text(&reason)),
        ));
    }
    lines.extend(
        verify_line(verdict, snapshot).map(|text| ("verify".to_owned(), ProgressLine::Text(text))),
    );
    if verdict.cause == Some(VerdictCause::NoRequests) {
        lines.push((
            "requests".to_owned(),
            ProgressLine::Text(format!("verify: {}", verdict.message)),
        ));
    }
    lines
}

/// Returns the last line of the progress display, once all replicas run the version.
fn verify_line(verdict: &Verdict, snapshot: &ObservedServiceState) -> Option<String> {
    let (spec, left) = (&snapshot.service.spec, verdict.monitor_left.duration());
    Some(match (verdict.state, verdict.cause) {
        (VerdictState::Succeeded, _) if spec.mode.is_job() => "job complete".to_owned(),
        (VerdictState::Succeeded, _) => format!("verify: Service {} converged", spec.name),
        (state, _) if state != VerdictState::Monitoring => return None,
        (_, Some(VerdictCause::ServerErrors)) => {
            format!("verify: Waiting longer, because {}", verdict.message)
        }
        _ if verdict.convergence == Convergence::Updating => {
            "verify: Waiting for the managers to finish the update...".to_owned()
        }
        (_, Some(VerdictCause::RouteUnreachable)) if left.is_zero() => {
            format!("verify: Waiting for the route: {}", verdict.message)
        }
        _ => {
            let seconds = left.as_millis().div_ceil(1_000).max(1);
            format!("verify: Waiting {seconds} seconds to verify that tasks are stable...")
        }
    })
}

/// A line of the progress display that is shown while a command waits for services to converge.
pub(crate) enum ProgressLine {
    Text(String),
    Slot(progress::SlotProgress),
}

/// The progress display: lines that are overwritten on a terminal and appended elsewhere.
pub(crate) struct ProgressDisplay {
    screen: Option<StdoutKind>,
    /// The number of terminal lines that the progress display last printed, which the next redraw overwrites.
    drawn: usize,
    /// The text that was last printed for each line of the progress display, by the line's key. It is used to avoid
    /// printing a line twice, so IP addresses and restart counts, which vary between repetitions, are removed.
    printed: BTreeMap<String, String>,
}

impl ProgressDisplay {
    pub(crate) const fn new(screen: Option<StdoutKind>) -> Self {
        Self { screen, drawn: 0, printed: BTreeMap::new() }
    }

    pub(crate) fn draw(
        &mut self,
        out: &mut OutputStreams,
        lines: &[(String, ProgressLine)],
    ) -> io::Result<()> {
        match self.screen {
            None => Ok(()),
            Some(StdoutKind::Terminal(columns)) => self.redraw(out, lines, columns),
            Some(StdoutKind::Plain) => self.append(out, lines),
        }
    }

    fn redraw(
        &mut self,
        out: &mut OutputStreams,
        lines: &[(String, ProgressLine)],
        columns: usize,
    ) -> io::Result<()> {
        let mut text = String::new();
        if self.drawn > 0 {
            text.push_str(&format!("\x1b[{}A", self.drawn));
        }
        for (_, line) in lines {
            let line = match line {
                // A wrapped line would make the number of lines above the cursor wrong.
                ProgressLine::Text(text) => {
                    units::ellipsis(&out.advice(text), columns.saturating_sub(1))
                }
                ProgressLine::Slot(slot) => progress::bar(slot, columns),
            };
            text.push_str(&format!("\r\x1b[2K{line}\n"));
        }
        // Clears lines of the previous drawing that the new drawing does not overwrite.
        text.push_str("\x1b[J");
        self.drawn = lines.len();
        out.text(text)
    }

    fn append(
        &mut self,
        out: &mut OutputStreams,
        lines: &[(String, ProgressLine)],
    ) -> io::Result<()> {
        for (key, line) in lines {
            let (text, gist) = match line {
                ProgressLine::Text(text) => (text.clone(), normalize_for_dedup(text)),
                // Progress bars are only for terminals; elsewhere a slot has a line only for its error.
                ProgressLine::Slot(slot) if slot.error.is_empty() => continue,
                ProgressLine::Slot(slot) => {
                    (format!("{}: {}", slot.label, slot.error), normalize_for_dedup(&slot.error))
                }
            };
            if self.printed.get(key) != Some(&gist) {
                out.line(out.advice(&text))?;
                self.printed.insert(key.clone(), gist);
            }
        }
        Ok(())
    }

    pub(crate) fn finish(&mut self, out: &mut OutputStreams) -> io::Result<()> {
        self.drawn = 0;
        out.text("")
    }
}

/// An [`Observer`] that prints a stack operation's output and progress.
pub(crate) struct ConsoleObserver<'a> {
    out: &'a mut OutputStreams,
    screen: Option<StdoutKind>,
    display: ProgressDisplay,
}

impl<'a> ConsoleObserver<'a> {
    /// Creates an observer that prints a stack operation's output to the console. If `screen` is `None`, progress is not
    /// shown.
    pub(crate) const fn new(out: &'a mut OutputStreams, screen: Option<StdoutKind>) -> Self {
        Self { out, screen, display: ProgressDisplay::new(screen) }
    }
}

impl Observer for ConsoleObserver<'_> {
    fn line(&mut self, what: Arguments<'_>) -> io::Result<()> {
        self.out.line(what)
    }

    fn note(&mut self, text: Arguments<'_>) -> io::Result<()> {
        self.out.note(text)
    }

    fn progress(&mut self, services: &[(String, String)]) -> io::Result<()> {
        let line =
            |(name, text): &(String, String)| (name.clone(), ProgressLine::Text(text.clone()));
        self.display.draw(self.out, &services.iter().map(line).collect::<Vec<_>>())
    }

    fn wait_finished(&mut self) -> io::Result<()> {
        self.display.finish(self.out)?;
        self.display = ProgressDisplay::new(self.screen);
        Ok(())
    }

    fn build_step(&mut self, step: Option<&str>) -> io::Result<()> {
        let Some(StdoutKind::Terminal(columns)) = self.screen else { return Ok(()) };
        let line = step.map(|step| format!("  {}", step.replace('\t', " "))).unwrap_or_default();
        self.out
            .text(format_args!("{ERASE_LINE}{}", units::ellipsis(&line, columns.saturating_sub(1))))
    }

    fn transfer(&mut self, progress: ByteProgress<'_>) -> io::Result<()> {
        self.screen.map_or(Ok(()), |_| self.out.transfer(progress))
    }

    fn transfer_finished(&mut self) -> io::Result<()> {
        self.out.transfer_finished()
    }

    fn interrupted(&self) -> BoxFuture<'static, ()> {
        Box::pin(os::interrupted())
    }
}

/// Strips addresses and the restart count from a text, so that a repeated error is printed only once. Connection errors
/// name a different port on each attempt (`read udp 10.0.0.2:41324->10.0.0.1:53`).
fn normalize_for_dedup(text: &str) -> String {
    let counted = text.split_once(" restarts in ").and_then(|(_, rest)| rest.split_once(": "));
    let text = counted.map_or(text, |(_, reason)| reason);
    let is_address = |word: &&str| {
        let is_part = |letter: char| letter.is_ascii_hexdigit() || ".:[]->%,".contains(letter);
        let has_host = word.matches('.').count() >= 3 || word.contains('[');
        word.contains(':') && has_host && word.chars().all(is_part)
    };
    text.split_whitespace().filter(|word| !is_address(word)).collect::<Vec<_>>().join(" ")
}

/// Describes a job's next run, such as `next run 2026-12-22T01:30:00Z (in 8 hours)`.
fn describe_next_run(service: &ApiService, now: Timestamp) -> String {
    match next_run(service, now) {
        Some(next) if next <= now => format!("next run due since {}", next.brief()),
        Some(next) => {
            let remaining = units::human_duration(next.since(now)).to_lowercase();
            format!("next run {} (in {remaining})", next.brief())
        }
        None => no_next_run_reason(service).to_owned(),
    }
}

/// Returns the time of a job's next run, or `None` if the job is suspended or has no schedule.
pub(super) fn next_run(service: &ApiService, now: Timestamp) -> Option<Timestamp> {
    let reported = service.schedule.as_ref()?.next.as_deref().and_then(units::parse_time);
    reported
        .or_else(|| JobSchedule::of(&service.spec).ok()??.next(now, &TimeZoneDatabase::default()))
}

/// Says why a cron job has no next run.
pub(super) fn no_next_run_reason(service: &ApiService) -> &'static str {
    if service.spec.labels.contains_key(LABEL_SCHEDULE) { "suspended" } else { "not scheduled" }
}

#[cfg(test)]
mod tests;
