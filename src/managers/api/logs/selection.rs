//! Selects the tasks and lines of a request for logs: the parameters `grep`, `until`, `container`, `last` and `previous`.

use std::collections::{BTreeMap, BTreeSet};

use http::StatusCode;
use swarm_domain::collections::DynSort as _;
use swarm_domain::task::log_filter::{self, LogFilter};
use swarm_domain::task::{Slot, log_history};
use swarm_domain::text::pattern::SearchPattern;
use swarm_domain::{ServiceId, Task, TaskId};
use swarm_state::State;

use crate::docker::events::timestamp;
use crate::error::Error;
use crate::protocol::extract::QueryParams;

/// Reads the filter of a request for the logs of a service's tasks.
pub(crate) fn filter(
    params: &QueryParams,
    state: &State,
    service: ServiceId,
) -> Result<LogFilter, Error> {
    let invalid =
        |name: &str, reason: String| Error::bad_request(format!("invalid {name}: {reason}"));
    let pattern = params.non_empty("grep").map(str::parse::<SearchPattern>).transpose();
    let pattern = pattern.map_err(|error| invalid("grep", error.to_string()))?;
    let until = params.non_empty("until").map(timestamp).transpose()?.filter(|until| until.0 > 0);
    let last = params.non_empty("last").map(str::parse::<u64>).transpose();
    let last = last.map_err(|_| invalid("last", "expected a number of lines".to_owned()))?;
    if last.is_some() && params.flag("follow") {
        let reason = "a followed log has no last lines: read them first, then follow with since";
        return Err(invalid("last", reason.to_owned()));
    }
    let container = params.non_empty("container").map(|name| {
        let versions = state.specs.range((service, 0)..=(service, u64::MAX));
        let mut auxiliaries: Vec<_> =
            versions.flat_map(|(_, it)| it.spec.task_template.companions.clone()).collect();
        auxiliaries.dyn_sort_by(|a, b| a.name.cmp(&b.name));
        auxiliaries.dedup_by(|a, b| a.name == b.name);
        log_filter::container_named(name, &auxiliaries)
            .map_err(|reason| invalid("container", reason))
    });
    Ok(LogFilter { pattern, until, container: container.transpose()?, last })
}

/// Returns the tasks of each replica of a service, oldest first.
fn histories(state: &State, service: ServiceId) -> BTreeMap<Slot, Vec<&Task>> {
    let mut tasks: Vec<&Task> = state.all_tasks_of(service).map(AsRef::as_ref).collect();
    tasks.dyn_sort_by_key(|task| (task.meta.created_at, task.is_live(), task.id));
    let mut histories: BTreeMap<Slot, Vec<&Task>> = BTreeMap::new();
    tasks.into_iter().for_each(|task| histories.entry(task.slot).or_default().push(task));
    histories
}

fn no_previous_task(name: &str) -> Error {
    let text = format!(
        "{name} has no previous task: none has run before, or the task history no longer has it"
    );
    Error::new(StatusCode::NOT_FOUND, text)
}

/// Returns the previous task of each replica of a service.
pub(crate) fn previous_tasks(state: &State, service: ServiceId) -> Result<BTreeSet<TaskId>, Error> {
    let histories = histories(state, service);
    let found: BTreeSet<TaskId> =
        histories.values().filter_map(|it| log_history::previous(it)).map(|it| it.id).collect();
    if found.is_empty() {
        return Err(no_previous_task(state.service(service).map_or("the service", |it| &it.name)));
    }
    Ok(found)
}

/// Returns the tasks whose logs a request asks for. `reference` is the task ID or replica name in the request, and `task`
/// is the task that it resolved to. A task ID selects only that task. A replica name such as `web.1` selects the
/// replica's tasks with the latest output.
pub(crate) fn referenced_tasks(
    state: &State,
    task: &Task,
    reference: &str,
    params: &QueryParams,
) -> Result<BTreeSet<TaskId>, Error> {
    let mut history = histories(state, task.service).remove(&task.slot).unwrap_or_default();
    let names_replica = reference.contains('.') && !reference.ends_with(&task.id.to_string());
    if !names_replica {
        history.truncate(history.iter().position(|it| it.id == task.id).map_or(0, |at| at + 1));
    }
    if params.flag("previous") {
        let previous =
            log_history::previous(&history).ok_or_else(|| no_previous_task(reference))?;
        return Ok(BTreeSet::from([previous.id]));
    }
    let tasks = if names_replica { log_history::latest(&history) } else { vec![task] };
    Ok(tasks.into_iter().map(|it| it.id).collect())
}
