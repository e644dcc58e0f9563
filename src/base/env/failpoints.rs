//! Failpoints: places in the code at which a test can kill or pause a real process.
//!
//! A failpoint is placed where the order of two effects matters: an entry is written and not yet durable, or a container
//! exists and is not yet reported. The fault campaign and the tests of `tests/e2e` activate failpoints by an environment
//! variable of a daemon:
//!
//! ```text
//!   agent.after_create=abort@3;raft.before_barrier=pause:2s
//!   └ point            │    │                      └ pauses at every hit
//!                      │    └ at the third hit; without a number an abort happens at the first hit
//!                      └ kills the process at once
//! ```
//!
//! A daemon without the variable has no table of failpoints, so each failpoint costs one check of
//! an `Option`.

use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use super::Clock;

/// Maximum duration of a failpoint's pause; a longer pause would look like a test that hangs.
const MAX_PAUSE: Duration = Duration::from_secs(60);

macro_rules! points {
    ($($(#[$doc:meta])* $point:ident = $name:literal),+ $(,)?) => {
        /// A named point in the code at which a test can kill or pause the process.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Failpoint {
            $($(#[$doc])* $point),+
        }

        impl Failpoint {
            pub const ALL: &[Self] = &[$(Self::$point),+];

            /// Returns the name by which the failpoint is selected in the environment variable that configures
            /// failpoints.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$point => $name),+
                }
            }
        }
    };
}

points! {
    /// Raft log entries have arrived, and none of them is written yet.
    RaftBeforeAppend = "raft.before_append",
    /// The failpoint at which Raft log entries are written, but not yet synced to disk.
    RaftAfterAppend = "raft.after_append",
    /// A Raft vote is written, but not synced to disk.
    RaftVote = "raft.vote",
    /// Raft log records are written; the disk sync that makes them durable has not begun.
    RaftBeforeBarrier = "raft.before_barrier",
    /// The Raft log is durable; the separately stored index of the last durable entry (`raft/log/floor`) is not updated yet.
    RaftBeforeFloor = "raft.before_floor",
    /// The separately stored index of the last durable entry (`raft/log/floor`) covers the new entries; they are not
    /// acknowledged yet.
    RaftAfterFloor = "raft.after_floor",
    /// The separately stored index of the last durable entry (`raft/log/floor`) is lowered; the Raft log is not truncated
    /// yet.
    RaftTruncate = "raft.truncate",
    /// The index up to which the Raft log is purged is saved on disk; the purged entries are not deleted yet.
    RaftPurge = "raft.purge",
    /// The failpoint at which a Raft snapshot is encoded, but not yet written to disk.
    RaftSnapshot = "raft.snapshot",
    /// A Raft snapshot from the leader is written to disk, but not loaded into the state machine yet.
    RaftInstall = "raft.install",
    /// The failpoint at which the leader has created a Raft log entry, but not yet passed it to openraft.
    ProposerBefore = "proposer.before_write",
    /// The failpoint at which a Raft log entry is committed and applied, but the caller that proposed it has no response
    /// yet.
    ProposerAfter = "proposer.after_commit",
    /// The failpoint at which a manager has received status reports from agents, but not yet proposed them to Raft.
    DispatcherCommit = "dispatcher.commit",
    /// The failpoint at which a joining node is stored in the cluster state, but its certificate is not yet sent to it.
    CaIssue = "ca.issue",
    /// The agent has saved new task assignments to its journal on disk, and has not acted on them yet.
    AgentAfterLedger = "agent.after_ledger",
    /// The failpoint at which the agent has written a task's files to disk, but not yet created its container.
    AgentBeforeCreate = "agent.before_create",
    /// The failpoint at which the agent has created a task's container, but not yet reported that to the managers.
    AgentAfterCreate = "agent.after_create",
    /// The failpoint at which the agent has started a task's container, but not yet reported that to the managers.
    AgentAfterStart = "agent.after_start",
    /// A restarted agent has found an existing container, but has not resumed managing it yet.
    AgentAdopt = "agent.adopt",
    /// The failpoint at which the agent has removed a task's container, but not yet the task's files.
    AgentAfterRemove = "agent.after_remove",
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FailpointEffect {
    Abort,
    Pause(Duration),
}

/// Active failpoints with the number of their hits.
#[derive(Debug)]
pub struct Failpoints {
    rules: Vec<FailpointRule>,
}

#[derive(Debug)]
struct FailpointRule {
    point: Failpoint,
    effect: FailpointEffect,
    /// The number of the hit (pass through the failpoint) at which the effect happens; `None` for every hit.
    nth: Option<u32>,
    hits: AtomicU32,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{item:?} is not a failpoint: {reason}")]
pub struct ParseFailpointError {
    item: String,
    reason: String,
}

impl Failpoints {
    /// Parses a list of failpoints, separated by semicolons. Each has the form `POINT=EFFECT[@N]`, where `@N` limits the
    /// effect to the Nth time that the point is reached.
    pub fn parse(text: &str) -> Result<Self, ParseFailpointError> {
        let items = text.split(';').map(str::trim).filter(|item| !item.is_empty());
        let rules = items
            .map(|item| {
                parse_rule(item)
                    .map_err(|reason| ParseFailpointError { item: item.to_owned(), reason })
            })
            .collect::<Result<Vec<_>, _>>()?;
        if rules.is_empty() {
            let reason = "the list of failpoints is empty; unset the variable instead".to_owned();
            return Err(ParseFailpointError { item: text.to_owned(), reason });
        }
        Ok(Self { rules })
    }

    /// Counts a hit of a failpoint and returns the effect for this hit.
    fn trigger(&self, point: Failpoint) -> Option<FailpointEffect> {
        let mut struck = None;
        for rule in self.rules.iter().filter(|rule| rule.point == point) {
            let hit = rule.hits.fetch_add(1, Ordering::Relaxed).saturating_add(1);
            if rule.nth.is_none_or(|nth| nth == hit) {
                struck = struck.or(Some(rule.effect));
            }
        }
        if let Some(effect) = struck {
            tracing::warn!(point = point.name(), ?effect, "a failpoint was triggered");
        }
        struck
    }

    /// Runs the effect of a failpoint in blocking code.
    pub(super) fn hit(&self, point: Failpoint) {
        match self.trigger(point) {
            Some(FailpointEffect::Abort) => die(),
            Some(FailpointEffect::Pause(pause)) => std::thread::sleep(pause),
            None => {}
        }
    }

    /// Runs the effect of a failpoint in async code.
    pub(super) async fn hit_async(&self, point: Failpoint, clock: &dyn Clock) {
        match self.trigger(point) {
            Some(FailpointEffect::Abort) => die(),
            Some(FailpointEffect::Pause(pause)) => clock.sleep(pause).await,
            None => {}
        }
    }
}

impl fmt::Display for Failpoints {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, rule) in self.rules.iter().enumerate() {
            let separator = if number == 0 { "" } else { ";" };
            write!(f, "{separator}{}=", rule.point.name())?;
            match rule.effect {
                FailpointEffect::Abort => f.write_str("abort")?,
                FailpointEffect::Pause(pause) => write!(f, "pause:{}ms", pause.as_millis())?,
            }
            rule.nth.map_or(Ok(()), |nth| write!(f, "@{nth}"))?;
        }
        Ok(())
    }
}

fn parse_rule(item: &str) -> Result<FailpointRule, String> {
    let (name, effect) = item.split_once('=').ok_or("write POINT=EFFECT")?;
    let point =
        Failpoint::ALL.iter().copied().find(|point| point.name() == name).ok_or_else(|| {
            let known: Vec<_> = Failpoint::ALL.iter().map(|point| point.name()).collect();
            format!("unknown failpoint {name:?}: expected one of {}", known.join(", "))
        })?;
    let (effect, nth) = match effect.split_once('@') {
        None => (effect, None),
        Some((effect, nth)) => {
            let nth: u32 = nth.parse().ok().filter(|nth| *nth > 0).ok_or_else(|| {
                format!("{nth:?} is not a valid hit number; it must be 1 or greater")
            })?;
            (effect, Some(nth))
        }
    };
    let (effect, nth) = match effect.split_once(':') {
        None if effect == "abort" => (FailpointEffect::Abort, nth.or(Some(1))),
        Some(("pause", text)) => (FailpointEffect::Pause(parse_pause(text)?), nth),
        Some(_) | None => {
            return Err(format!(
                "{effect:?} is not a valid effect; write abort or pause:TIME (200ms, 2s)"
            ));
        }
    };
    Ok(FailpointRule { point, effect, nth, hits: AtomicU32::new(0) })
}

fn parse_pause(text: &str) -> Result<Duration, String> {
    let wrong = || format!("{text:?} is not a time; write it like 200ms or 2s");
    let pause = match text.strip_suffix("ms") {
        Some(digits) => Duration::from_millis(digits.parse().map_err(|_| wrong())?),
        None => {
            let digits = text.strip_suffix('s').ok_or_else(wrong)?;
            Duration::from_secs(digits.parse().map_err(|_| wrong())?)
        }
    };
    if pause > MAX_PAUSE {
        return Err(format!(
            "{text} is too long: a pause must be at most {} s",
            MAX_PAUSE.as_secs()
        ));
    }
    Ok(pause)
}

/// Ends the process as `kill -9` does: nothing is flushed, and no connection is closed in an
/// orderly way.
fn die() -> ! {
    let me = nix::unistd::Pid::this();
    if nix::sys::signal::kill(me, nix::sys::signal::Signal::SIGKILL).is_ok() {
        // The signal may arrive a little later; this thread must not run any further code until
        // then.
        std::thread::sleep(MAX_PAUSE);
    }
    std::process::abort()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refused(text: &str) -> String {
        Failpoints::parse(text).unwrap_err().to_string()
    }

    #[test]
    fn every_point_can_be_armed_by_its_name() {
        for point in Failpoint::ALL {
            let text = format!("{}=abort@2", point.name());
            let armed = Failpoints::parse(&text).unwrap();
            assert_eq!(armed.to_string(), text);
            assert_eq!(armed.trigger(*point), None);
            assert_eq!(armed.trigger(*point), Some(FailpointEffect::Abort));
            assert_eq!(armed.trigger(*point), None, "once");
        }
        let mut names: Vec<_> = Failpoint::ALL.iter().map(|point| point.name()).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), Failpoint::ALL.len(), "no name stands for two");
    }

    #[test]
    fn abort_triggers_once_and_pause_every_time() {
        let armed = Failpoints::parse("raft.vote=abort; agent.adopt=pause:200ms").unwrap();
        assert_eq!(armed.to_string(), "raft.vote=abort@1;agent.adopt=pause:200ms");
        let pause = Some(FailpointEffect::Pause(Duration::from_millis(200)));
        assert_eq!(armed.trigger(Failpoint::AgentAdopt), pause);
        assert_eq!(armed.trigger(Failpoint::AgentAdopt), pause);
        assert_eq!(armed.trigger(Failpoint::RaftPurge), None);
        assert_eq!(armed.trigger(Failpoint::RaftVote), Some(FailpointEffect::Abort));
    }

    #[test]
    fn invalid_input_is_refused_with_clear_message() {
        assert!(refused("").contains("the list of failpoints is empty"));
        assert!(refused("raft.vote").contains("write POINT=EFFECT"));
        assert!(refused("raft.veto=abort").contains("one of raft.before_append, "));
        assert!(refused("raft.vote=explode").contains("write abort or pause:TIME"));
        assert!(refused("raft.vote=abort@0").contains("must be 1 or greater"));
        assert!(refused("raft.vote=pause:2").contains("like 200ms or 2s"));
        assert!(refused("raft.vote=pause:2h").contains("like 200ms or 2s"));
        assert!(refused("raft.vote=pause:61s").contains("must be at most 60 s"));
        assert!(refused("raft.vote=abort;x").starts_with("\"x\" is not a failpoint"));
    }
}
