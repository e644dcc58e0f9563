//! Decodes the parameters of `GET /x/v1/logs`, and derives from them what the nodes are asked for.

use std::time::Duration;

use swarm_app::Caller;
use swarm_domain::task::log_filter::LogFilter;
use swarm_domain::text::pattern::SearchPattern;
use swarm_domain::{ServiceId, Task, TaskId, Timestamp};
use swarm_state::State;

use crate::docker::events::timestamp;
use crate::error::Error;
use crate::logs::source::{LogStream, ServiceLogOptions};
use crate::lookup;
use crate::protocol::extract::QueryParams;

/// The number of lines in the backlog of a request without `tail`.
const DEFAULT_TAIL: u64 = 1_000;
/// The largest value of `tail`.
const MAX_TAIL: u64 = 10_000;
/// The maximum length of the text in `search`, in bytes.
const MAX_SEARCH_BYTES: usize = 256;
/// How many lines at the end of each container's log a node examines for `search` and `until`.
pub(super) const SCAN_LIMIT_LINES: u64 = 200_000;
/// How many lines a container may write between the reading of its backlog and the start of following without a gap.
const CATCH_UP_LINES: u64 = 20_000;
/// Following starts this long before the request, because a node's clock may be behind the manager's.
const CLOCK_SKEW_TOLERANCE: Duration = Duration::from_secs(5);

/// The stack, service or task whose logs are requested.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum LogTarget {
    Stack(String),
    Service(ServiceId),
    Task(TaskId),
}

impl LogTarget {
    /// Resolves the parameter `stack`, `service` or `task`. Fails with 400 unless exactly one is given, 404 if it names
    /// nothing, and 403 if the caller may not see the service.
    pub(super) fn resolve(
        params: &QueryParams,
        state: &State,
        caller: &Caller,
    ) -> Result<Self, Error> {
        match ["stack", "service", "task"].map(|name| params.non_empty(name)) {
            [Some(stack), None, None] => {
                let mut services = visible_services_of_stack(state, caller, stack);
                services.next().ok_or_else(|| Error::not_found("stack", stack))?;
                Ok(Self::Stack(stack.to_owned()))
            }
            [None, Some(service), None] => {
                let service = lookup::service(state, service)?.id;
                caller.authorize_read(state, service)?;
                Ok(Self::Service(service))
            }
            [None, None, Some(task)] => {
                let task = lookup::task(state, task)?;
                caller.authorize_read(state, task.service)?;
                Ok(Self::Task(task.id))
            }
            _ => Err(Error::bad_request(
                "a request for logs needs exactly one of the parameters stack, service and task",
            )),
        }
    }

    /// Returns the tasks of the target that are assigned to a node, including those that have ended.
    pub(super) fn tasks<'a>(&'a self, state: &'a State, caller: &'a Caller) -> Vec<&'a Task> {
        let tasks: Vec<_> = match self {
            Self::Stack(stack) => visible_services_of_stack(state, caller, stack)
                .flat_map(|service| state.all_tasks_of(service))
                .collect(),
            Self::Service(service) => state.all_tasks_of(*service).collect(),
            Self::Task(task) => state.task(*task).into_iter().collect(),
        };
        tasks.into_iter().map(|task| &**task).filter(|task| task.node.is_some()).collect()
    }

    /// Returns why no new task can appear for the target; `None` while one can.
    pub(super) fn end_reason(&self, state: &State) -> Option<&'static str> {
        match self {
            Self::Stack(_) => None,
            Self::Service(service) => {
                state.service(*service).is_none().then_some("the service has been removed")
            }
            Self::Task(task) => state
                .task(*task)
                .is_none_or(|task| task.status.state.is_terminal())
                .then_some("the task has ended"),
        }
    }
}

/// Returns the services of a stack that the caller may see, including canaries.
fn visible_services_of_stack(
    state: &State,
    caller: &Caller,
    stack: &str,
) -> impl Iterator<Item = ServiceId> {
    let services = state.user_services().map(|service| service.id);
    services
        .filter(move |id| state.stack_of_service(*id) == stack && caller.sees_service(state, *id))
}

#[derive(Clone, Debug)]
pub(super) struct LogLineQuery {
    /// Whether new lines are sent after the backlog.
    pub(super) follow: bool,
    /// The maximum number of lines in the backlog, of all tasks together.
    pub(super) tail: u64,
    since: Option<Timestamp>,
    stream: Option<LogStream>,
    filter: LogFilter,
}

impl LogLineQuery {
    /// Decodes the parameters `follow`, `tail`, `since`, `until`, `stream` and `search`.
    pub(super) fn parse(params: &QueryParams) -> Result<Self, Error> {
        let invalid =
            |name: &str, reason: &str| Error::bad_request(format!("invalid {name}: {reason}"));
        let time = |name: &str| {
            let time = params.non_empty(name).map(timestamp).transpose();
            time.map_err(|_| invalid(name, "expected Unix seconds such as 1767225600.5"))
        };
        let (follow, since, until) = (params.flag("follow"), time("since")?, time("until")?);
        if follow && until.is_some() {
            return Err(invalid("until", "a followed log has no end: omit follow or until"));
        }
        if since.zip(until).is_some_and(|(since, until)| since > until) {
            return Err(invalid("until", "expected a time that is not earlier than since"));
        }
        let tail = params.non_empty("tail").map_or(Some(DEFAULT_TAIL), |text| text.parse().ok());
        let tail = tail.filter(|tail| *tail <= MAX_TAIL).ok_or_else(|| {
            invalid("tail", &format!("expected a number of lines from 0 to {MAX_TAIL}"))
        })?;
        let stream = match params.non_empty("stream") {
            None => None,
            Some("stdout") => Some(LogStream::Stdout),
            Some("stderr") => Some(LogStream::Stderr),
            Some(_) => return Err(invalid("stream", "expected stdout or stderr")),
        };
        let search = params.non_empty("search");
        if search.is_some_and(|text| text.len() > MAX_SEARCH_BYTES) {
            return Err(invalid("search", &format!("expected at most {MAX_SEARCH_BYTES} bytes")));
        }
        let pattern = search.map(SearchPattern::case_insensitive_literal).transpose();
        let pattern = pattern.map_err(|error| invalid("search", &error.to_string()))?;
        let filter = LogFilter { pattern, until, ..LogFilter::default() };
        Ok(Self { follow, tail, since, stream, filter })
    }

    /// Returns the options with which the nodes are asked for the backlog. Each container is asked for one line more than
    /// `tail`, which shows whether older lines exist.
    pub(super) fn backlog_options(&self) -> ServiceLogOptions {
        let (lines, mut filter) = (self.tail + 1, self.filter.clone());
        // The engine counts its `tail` before any filter.
        let is_filtered = filter != LogFilter::default();
        filter.last = is_filtered.then_some(lines);
        let tail = Some(if is_filtered { SCAN_LIMIT_LINES } else { lines });
        ServiceLogOptions { follow: false, tail, since: self.since, only: self.stream, filter }
    }

    /// Returns the options with which the nodes are asked for the lines after a backlog that was requested at the given
    /// time. The two overlap, so that no line is lost between them.
    pub(super) fn follow_options(&self, requested_at: Timestamp) -> ServiceLogOptions {
        let tolerance = Timestamp(0).after(CLOCK_SKEW_TOLERANCE).0;
        let overlap_start = Timestamp(requested_at.0.saturating_sub(tolerance));
        ServiceLogOptions {
            follow: true,
            tail: Some(CATCH_UP_LINES),
            since: self.since.max(Some(overlap_start)),
            only: self.stream,
            filter: self.filter.clone(),
        }
    }
}
