//! Describes the exit code of a container or a command in words.

/// The number that shells and container engines add to a signal's number to form the exit code.
const SIGNAL_OFFSET: i64 = 128;
pub const SIGKILL_EXIT_CODE: i64 = SIGNAL_OFFSET + 9;

/// The Linux signals that commonly end a process: number, name and usual cause.
const SIGNALS: [(i64, &str, &str); 11] = [
    (1, "SIGHUP", "hangup"),
    (2, "SIGINT", "interrupt"),
    (3, "SIGQUIT", "quit"),
    (4, "SIGILL", "illegal instruction; the image may be built for another CPU"),
    (6, "SIGABRT", "the program aborted itself"),
    (7, "SIGBUS", "bus error; /dev/shm may be full"),
    (8, "SIGFPE", "arithmetic error"),
    (9, "SIGKILL", "sent by force, or after the stop grace period"),
    (11, "SIGSEGV", "segmentation fault"),
    (13, "SIGPIPE", "write to a closed pipe"),
    (15, "SIGTERM", "a request to stop"),
];

/// Docker's error for a task whose container has exited with this code.
pub fn exit_error(code: i64) -> String {
    format!("task: non-zero exit ({code})")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProcessExit {
    pub code: i64,
    /// Whether the kernel has killed a process of the container for lack of memory.
    pub oom_killed: bool,
}

impl ProcessExit {
    /// Describes the exit as a phrase without a subject, such as `ended by SIGSEGV (segmentation fault)`.
    pub fn describe(self) -> String {
        let signal = self.code.saturating_sub(SIGNAL_OFFSET);
        match (self.code, SIGNALS.iter().find(|it| it.0 == signal)) {
            (0, _) => "exited normally".to_owned(),
            _ if self.oom_killed => "ran out of memory and was killed by the kernel".to_owned(),
            (126, _) => "could not execute a command (not executable)".to_owned(),
            (127, _) => "could not find a command".to_owned(),
            (_, Some((_, name, cause))) => format!("ended by {name} ({cause})"),
            _ if (1..=31).contains(&signal) => format!("ended by signal {signal}"),
            _ => "exited with an error".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_are_described_by_their_cause() {
        for (code, oom_killed, description) in [
            // The kernel may kill a child process without ending the container.
            (0, true, "exited normally"),
            (137, true, "ran out of memory and was killed by the kernel"),
            (139, false, "ended by SIGSEGV (segmentation fault)"),
            (138, false, "ended by signal 10"),
            (127, false, "could not find a command"),
            (128, false, "exited with an error"),
            (255, false, "exited with an error"),
        ] {
            assert_eq!(ProcessExit { code, oom_killed }.describe(), description);
        }
    }
}
