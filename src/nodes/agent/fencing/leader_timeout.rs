//! Self-fencing: a node that is partitioned from the cluster stops its at-most-once tasks, unless their volumes have leases
//! of their own (`supervisor`).
//!
//! The timeout counts from the send time of the last heartbeat that the leader acknowledged, so it never expires later
//! than the leader's own timeout. That time is stored in the run directory as host uptime, so that restarting the agent
//! does not extend the timeout. A rebooted host runs no containers.
//!
//! This stops the tasks gracefully. Safety does not depend on it: `watchdog` kills what is left after the grace period.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::AssignmentSet;
use swarm_env::{Env, Instant};

use super::status::LeaderContact;
use crate::AgentSettings;
use crate::channels::FencingInputs;

/// Name of the file in the run directory that stores the time of the last acknowledged heartbeat.
const HEARTBEAT_FILE: &str = "heard";
/// Minimum interval between writes of the file with the last acknowledged heartbeat time. A stale time only makes a
/// restarted agent stop its tasks sooner.
const PERSIST_INTERVAL: Duration = Duration::from_secs(1);

/// Whether this node is assigned an at-most-once task: one that must never run at the same time as its replacement, even
/// during a network partition.
pub(crate) fn has_at_most_once_task(set: &AssignmentSet) -> bool {
    set.tasks().any(|task| {
        task.has_self_fencing_volume()
            || set.spec(task.service, task.spec).is_some_and(|it| it.spec.is_once())
    })
}

/// Converts an instant to the milliseconds that heartbeats carry; never zero.
pub(crate) fn millis(at: Instant) -> u64 {
    u64::try_from(at.0.as_millis()).unwrap_or(u64::MAX).max(1)
}

/// Detects when the node is partitioned from the leader.
#[derive(Debug)]
pub(super) struct FencingMonitor {
    env: Env,
    channels: Arc<FencingInputs>,
    /// How long at-most-once tasks keep running after the last acknowledged heartbeat.
    timeout: Duration,
    heartbeat_file: PathBuf,
    /// The time at which this node stops its at-most-once tasks, unless the leader acknowledges another heartbeat first.
    deadline: Instant,
    /// The time of the last acknowledged heartbeat that this agent has written to disk.
    persisted: Option<Instant>,
}

impl FencingMonitor {
    /// Creates the monitor that detects a network partition from the leader. Also computes how long the at-most-once
    /// tasks that a previous agent process started may keep running without a new acknowledged heartbeat.
    pub(super) fn new(env: Env, channels: Arc<FencingInputs>, settings: &AgentSettings) -> Self {
        let timeout = settings.timing.fence_timeout;
        let heartbeat_file = settings.run_dir.join(HEARTBEAT_FILE);
        let silence = time_since_last_ack(&env, settings);
        let now = env.clock.instant();
        let deadline = now.after(timeout.saturating_sub(silence));
        let watch = Self { env, channels, timeout, heartbeat_file, deadline, persisted: None };
        if deadline <= now {
            watch.fence();
        }
        watch
    }

    fn fence(&self) {
        let stops_tasks = !self.channels.fencing.volume_leases.borrow().is_suspended;
        if stops_tasks && has_at_most_once_task(&self.channels.assignments.set.borrow()) {
            tracing::warn!(
                "this node cannot reach any manager: stopping the at-most-once tasks that another node could replace"
            );
        }
        self.channels.fencing.contact.send_modify(|known| {
            let fence_count = known.fence_count + u64::from(stops_tasks);
            *known = LeaderContact { is_connected: false, fence_count };
        });
    }

    /// Monitors the node's connectivity to the leader for as long as the agent runs, and signals at-most-once tasks to
    /// stop during a partition.
    pub(super) async fn run(mut self) {
        let mut heard = self.channels.fencing.acked_heartbeat.subscribe();
        let mut is_cut = self.channels.fencing.contact.borrow().fence_count > 0;
        loop {
            let now = self.env.clock.instant();
            let sent = *heard.borrow_and_update();
            let is_heard = sent > Instant::default() && now < sent.after(self.timeout);
            if is_heard {
                self.deadline = self.deadline.max(sent.after(self.timeout));
                is_cut = false;
                self.write(sent);
                self.channels
                    .fencing
                    .contact
                    .send_if_modified(|it| !std::mem::replace(&mut it.is_connected, true));
            } else if !is_cut && now >= self.deadline {
                is_cut = true;
                self.fence();
            }
            tokio::select! {
                biased;
                // The shared state outlives this loop.
                _ = heard.changed() => {}
                () = self.env.clock.sleep(self.deadline.since(now)), if !is_cut => {}
            }
        }
    }

    /// Persists the send time of the last heartbeat that the leader acknowledged. A restarted agent uses it to resume the
    /// timeout after which a partitioned node stops its at-most-once tasks.
    fn write(&mut self, sent: Instant) {
        if self.persisted.is_some_and(|persisted| sent.since(persisted) < PERSIST_INTERVAL) {
            return;
        }
        let Some(uptime) = uptime(&self.env) else { return };
        let at = uptime.saturating_sub(self.env.clock.instant().since(sent));
        let heartbeat_file = self.heartbeat_file.clone();
        let text = at.as_millis().to_string();
        let next = heartbeat_file.with_extension("tmp");
        // The directory is in memory, so this takes no time.
        match std::fs::write(&next, text).and_then(|()| std::fs::rename(&next, &heartbeat_file)) {
            Ok(()) => self.persisted = Some(sent),
            Err(error) => {
                tracing::debug!(%error, "cannot store the last heartbeat time: restarting the agent will reset the \
                 fencing timeout")
            }
        }
    }
}

/// Time since the last acknowledged heartbeat, according to the file of a previous agent process; zero if none was
/// written since the host booted.
pub(super) fn time_since_last_ack(env: &Env, settings: &AgentSettings) -> Duration {
    let read = || {
        let text = std::fs::read_to_string(settings.run_dir.join(HEARTBEAT_FILE)).ok()?;
        uptime(env)?.checked_sub(Duration::from_millis(text.trim().parse().ok()?))
    };
    read().unwrap_or_default()
}

/// The time since the host booted, including the time for which it was suspended.
pub(super) fn uptime(env: &Env) -> Option<Duration> {
    let text = env.machine.kernel_file("/proc/uptime")?;
    Duration::try_from_secs_f64(text.split_whitespace().next()?.parse().ok()?).ok()
}
