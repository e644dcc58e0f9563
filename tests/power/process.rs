//! Starts the processes, reads their output, and kills them.

use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::sys::signal::Signal;
use swarm_env::disk::LogStorageFormat;

use crate::child;

/// The timeout of every wait.
const WAIT_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The role and the options of a process to start.
#[derive(Clone, Debug)]
pub(crate) struct Role<'a> {
    pub(crate) name: &'static str,
    pub(crate) kind: LogStorageFormat,
    pub(crate) dir: &'a Path,
    pub(crate) seed: u64,
    pub(crate) first: u64,
    pub(crate) count: Option<u64>,
    pub(crate) bug: Option<&'static str>,
}

impl<'a> Role<'a> {
    pub(crate) const fn new(name: &'static str, kind: LogStorageFormat, dir: &'a Path) -> Self {
        Self { name, kind, dir, seed: 0, first: 1, count: None, bug: None }
    }
}

/// A running process.
pub(crate) struct Process {
    child: Child,
    lines: Arc<Mutex<Vec<String>>>,
    reader: Option<JoinHandle<()>>,
}

/// How a process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    InOrder,
    /// The process ended itself with a signal, as after a disk failure.
    Aborted,
    Failed,
}

impl Process {
    pub(crate) fn start(role: &Role<'_>) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["child::a_process", "--exact", "--nocapture"])
            .env(child::ROLE, role.name)
            .env(child::KIND, role.kind.to_string())
            .env(child::DIR, role.dir)
            .env(child::SEED, role.seed.to_string())
            .env(child::FIRST, role.first.to_string())
            .stdout(Stdio::piped())
            .stderr(Stdio::null());
        if let Some(count) = role.count {
            command.env(child::COUNT, count.to_string());
        }
        if let Some(bug) = role.bug {
            command.env(child::CANARY, bug);
        }
        let mut child = command.spawn().unwrap();
        let out = BufReader::new(child.stdout.take().unwrap());
        let lines = Arc::new(Mutex::new(Vec::new()));
        let heard = Arc::clone(&lines);
        let reader = std::thread::spawn(move || {
            for line in out.lines().map_while(Result::ok) {
                if let Some(line) = line.strip_prefix("@ ") {
                    heard.lock().unwrap().push(line.to_owned());
                }
            }
        });
        Self { child, lines, reader: Some(reader) }
    }

    pub(crate) fn has_reported(&self, word: &str) -> bool {
        self.lines.lock().unwrap().iter().any(|line| line.starts_with(word))
    }

    /// The number of lines that begin with a word.
    pub(crate) fn count(&self, word: &str) -> usize {
        self.lines.lock().unwrap().iter().filter(|line| line.starts_with(word)).count()
    }

    /// The numbers that the process has printed after a word.
    pub(crate) fn numbers(&self, word: &str) -> Vec<u64> {
        let lines = self.lines.lock().unwrap();
        all_reports(&lines, word).map(|number| number.parse().unwrap()).collect()
    }

    pub(crate) fn has_ended(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    /// Waits until a condition is true; panics after the time limit.
    pub(crate) fn wait(&mut self, what: &str, mut is_so: impl FnMut(&mut Self) -> bool) {
        let mut waited = Duration::ZERO;
        while !is_so(self) {
            std::thread::sleep(POLL_INTERVAL);
            waited += POLL_INTERVAL;
            if waited > WAIT_TIMEOUT {
                let lines = self.lines.lock().unwrap().join("\n");
                self.child.kill().ok();
                panic!("{what} takes too long; it said:\n{lines}");
            }
        }
    }

    /// Suspends or resumes the process.
    pub(crate) fn signal(&self, signal: Signal) {
        let id = i32::try_from(self.child.id()).unwrap();
        nix::sys::signal::kill(nix::unistd::Pid::from_raw(id), signal).unwrap();
    }

    pub(crate) fn kill(&mut self) {
        self.child.kill().ok();
    }

    /// Waits for the end of the process; returns how it ended, and its output.
    pub(crate) fn end(mut self) -> (End, Vec<String>) {
        let status = self.child.wait().unwrap();
        self.reader.take().unwrap().join().unwrap();
        let end = match status.signal() {
            Some(6) => End::Aborted,
            Some(_) => End::Failed,
            None if status.success() => End::InOrder,
            None => End::Failed,
        };
        let lines = std::mem::take(&mut *self.lines.lock().unwrap());
        (end, lines)
    }

    /// Runs a process to its end; the result is `None` if the process had to be killed.
    pub(crate) fn run(role: &Role<'_>) -> (Option<End>, Vec<String>) {
        let mut process = Self::start(role);
        let mut waited = Duration::ZERO;
        while !process.has_ended() && waited < WAIT_TIMEOUT {
            std::thread::sleep(POLL_INTERVAL);
            waited += POLL_INTERVAL;
        }
        let is_hung = !process.has_ended();
        process.kill();
        let (end, lines) = process.end();
        ((!is_hung).then_some(end), lines)
    }
}

/// The rest of the first line that begins with a word.
pub(crate) fn first_report<'a>(lines: &'a [String], word: &str) -> Option<&'a str> {
    let line = lines.iter().find(|line| line.split(' ').next() == Some(word))?;
    Some(line.split_once(' ').map_or("", |(_, rest)| rest))
}

/// The rest of every line that begins with a word.
pub(crate) fn all_reports<'a>(lines: &'a [String], word: &'a str) -> impl Iterator<Item = &'a str> {
    lines.iter().filter_map(move |line| line.strip_prefix(word)?.strip_prefix(' '))
}
