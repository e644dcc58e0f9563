//! Reads the lines of one container's log that a reader's filter selects.

use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::task::log_filter::{DAEMON_RETAINED_BYTES, LogFilter, LogLineSelector};
use swarm_domain::task::log_lines::ContainerLogLine;
use swarm_runtime::{Error, LogLine};
use tokio::sync::mpsc;

/// Reading a container's log stops at the first line whose timestamp is this much later than the filter's end time. The
/// margin is needed because lines of standard output and standard error may be stored slightly out of order.
const REORDERING_TOLERANCE: Duration = Duration::from_secs(5);

/// The log of one container, reduced to the lines that a filter selects.
#[derive(Debug)]
pub(super) struct FilteredContainerLog {
    /// The stream of the container's log lines from the engine; `None` once it has ended.
    lines: Option<mpsc::Receiver<Result<LogLine, Error>>>,
    selector: LogLineSelector<()>,
    /// Reading the container's log stops once the lines' timestamps reach this time.
    stop_at: Option<Timestamp>,
    /// The error that ended the engine's log stream; it is returned after the lines that match the filter.
    error: Option<Error>,
}

impl FilteredContainerLog {
    /// Wraps a container's log stream in a line filter. The caller must already have checked that the filter selects this
    /// container's name.
    pub(super) fn new(lines: mpsc::Receiver<Result<LogLine, Error>>, filter: &LogFilter) -> Self {
        let selector = LogLineSelector::new(
            LogFilter { container: None, ..filter.clone() },
            DAEMON_RETAINED_BYTES,
        );
        let stop_at = filter.until.map(|until| until.after(REORDERING_TOLERANCE));
        Self { lines: Some(lines), selector, stop_at, error: None }
    }

    /// Returns the next log line that matches the filter; `None` at the end of the container's log.
    pub(super) async fn recv(&mut self) -> Option<Result<LogLine, Error>> {
        loop {
            if let Some(ContainerLogLine { is_stderr, at, data, .. }) = self.selector.pop() {
                return Some(Ok(LogLine { stderr: is_stderr, at: (at.0 > 0).then_some(at), data }));
            }
            let Some(lines) = &mut self.lines else { return self.error.take().map(Err) };
            match lines.recv().await {
                Some(Ok(LogLine { stderr, at, data }))
                    if self.stop_at.is_none_or(|stop| at <= Some(stop)) =>
                {
                    let (container, at) = (String::new(), at.unwrap_or_default());
                    self.selector.push(ContainerLogLine {
                        task: (),
                        container,
                        is_stderr: stderr,
                        at,
                        data,
                    });
                }
                end => {
                    (self.lines, self.error) = (None, end.and_then(Result::err));
                    self.selector.finish(|()| true);
                }
            }
        }
    }
}
