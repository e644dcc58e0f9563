//! The requests that are the same for Docker Swarm and for the new cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;
use swarm_client::Client;
use swarm_client::engine_api::objects::ObjectKind;
use swarm_client::filters::FilterArgs;
use swarm_client::reply::ApiTask;
use swarm_console::command_context::OutputStreams;
use swarm_console::os::{self, MonotonicInstant};
use swarm_domain::collections::CollectMap as _;
use swarm_domain::node::Availability;
use swarm_domain::text::units::parse_time;

use super::record::{MigrationRecord, RecordedService};
use crate::session::printable;
use crate::{POLL_INTERVAL, retry_until};

/// How long an update is repeated that conflicts with the cluster's own changes to the object.
pub(super) const UPDATE_TIMEOUT: Duration = Duration::from_secs(20);
/// How long the tasks that ran before may take to run again.
const START_TIMEOUT: Duration = Duration::from_secs(300);
/// The least time between two notes about what a command waits for.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of problems in such a note.
const MAX_NOTES: usize = 5;

/// Sets the availability of a node, unless the user has removed it.
pub(super) async fn set_availability(
    cluster: &Client,
    node: &str,
    to: Availability,
) -> anyhow::Result<()> {
    let update = async || {
        let mut node = match cluster.inspect_node(node).await {
            Err(error) if swarm_client::is_not_found(&error) => return Ok(()),
            found => found?,
        };
        if std::mem::replace(&mut node.spec.availability, to) == to {
            Ok(())
        } else {
            cluster.update_node(&node).await
        }
    };
    retry_until(UPDATE_TIMEOUT, update)
        .await
        .with_context(|| format!("cannot update the node {node}"))
}

/// Returns the IDs of all objects of a kind, by name.
pub(super) async fn object_ids(
    cluster: &Client,
    kind: ObjectKind,
) -> anyhow::Result<BTreeMap<String, String>> {
    let all: Vec<Value> = cluster.list_objects(kind, &FilterArgs::default()).await?;
    let entry = |it: &Value| {
        let (name, id) = (
            it.get("Spec").unwrap_or(it)["Name"].as_str()?,
            it.get("ID").or_else(|| it.get("Id"))?.as_str()?,
        );
        (it["Scope"] != "local").then(|| (name.to_owned(), id.to_owned()))
    };
    Ok(all.iter().filter_map(entry).collect_map())
}

/// The tasks of a cluster, compared with those that ran before the migration.
#[derive(Debug, Default)]
pub(super) struct TaskCensus {
    /// A message for each service that lacks tasks, by its name.
    pub(super) missing: BTreeMap<String, String>,
    pub(super) running: BTreeSet<String>,
    pub(super) completed: CompletedTasks,
    /// A message for each failed task of a service that ran before, by the task's ID.
    pub(super) failed: BTreeMap<String, String>,
}

pub(super) type CompletedTasks = BTreeMap<String, usize>;

impl TaskCensus {
    /// Reads the tasks. One that has completed counts as running, beyond the `earlier` ones.
    pub(super) async fn read(
        cluster: &Client,
        record: &MigrationRecord,
        earlier: &CompletedTasks,
    ) -> anyhow::Result<Self> {
        let ids = object_ids(cluster, ObjectKind::Service).await?;
        let mut by_service = BTreeMap::<String, Vec<ApiTask>>::new();
        for task in cluster.list_tasks(&FilterArgs::default()).await? {
            by_service.entry(task.service_id.clone()).or_default().push(task);
        }
        let mut census = Self::default();
        for service in record.services.iter().filter(|it| !it.is_idle && it.running > 0) {
            if let Some(id) = ids.get(&service.name) {
                let earlier = earlier.get(&service.name).copied().unwrap_or_default();
                census.add(service, &by_service.remove(id).unwrap_or_default(), earlier);
            }
        }
        Ok(census)
    }

    pub(super) fn add(&mut self, service: &RecordedService, tasks: &[ApiTask], earlier: usize) {
        let name = &service.name;
        let running = tasks
            .iter()
            .filter(|it| it.status.state == "running" && it.desired_state == "running")
            .count();
        // A program that is meant to keep running may also exit with 0 when it fails.
        let completed =
            tasks.iter().filter(|it| it.status.state == "complete" && service.may_end).count();
        if ((running + completed.saturating_sub(earlier)) as u64) < service.running {
            let explained = tasks.iter().filter(|it| !it.status.reason().is_empty());
            let reason = explained
                .max_by_key(|it| parse_time(&it.created_at))
                .map_or("", |it| it.status.reason());
            let text = format!(
                "service {name}: only {running} of {} tasks run. {reason}",
                service.running
            );
            self.missing.insert(name.clone(), text.trim_end().to_owned());
        }
        self.running.extend((running > 0).then(|| name.clone()));
        self.completed.insert(name.clone(), completed);
        let failed =
            tasks.iter().filter(|it| matches!(it.status.state.as_str(), "failed" | "rejected"));
        self.failed.extend(failed.map(|it| {
            (it.id.clone(), format!("service {name}: its tasks fail. {}", it.status.reason()))
        }));
    }
}

/// Repeats a check until it finds no problem or the time is up, and returns its last problems. Meanwhile, tells the user what is
/// waited for.
pub(super) async fn wait_for_no_problems(
    timeout: Duration,
    out: &mut OutputStreams,
    mut check: impl AsyncFnMut() -> anyhow::Result<Vec<String>>,
) -> anyhow::Result<Vec<String>> {
    let (began, mut next_note, mut noted) = (MonotonicInstant::now(), NOTE_INTERVAL, Vec::new());
    loop {
        let problems = check().await;
        if began.elapsed() >= timeout || problems.as_ref().is_ok_and(Vec::is_empty) {
            return problems;
        }
        let problems = problems.unwrap_or_else(|error| vec![format!("{error:#}")]);
        if began.elapsed() >= next_note && problems != noted {
            let left = timeout.saturating_sub(began.elapsed()).as_secs();
            out.note(format_args!("  waiting up to {left} s more, because:"))?;
            problems
                .iter()
                .take(MAX_NOTES)
                .try_for_each(|it| out.note(format_args!("    {}", printable(it))))?;
            if problems.len() > MAX_NOTES {
                out.note(format_args!("    and {} more", problems.len() - MAX_NOTES))?;
            }
            (next_note, noted) = (began.elapsed() + NOTE_INTERVAL, problems);
        }
        os::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until each service runs as many tasks as it did before the migration, and returns the last census.
pub(super) async fn wait_until_running(
    cluster: &Client,
    record: &MigrationRecord,
    earlier: &CompletedTasks,
    out: &mut OutputStreams,
) -> anyhow::Result<TaskCensus> {
    let mut census = TaskCensus::default();
    let check = async || {
        census = TaskCensus::read(cluster, record, earlier).await?;
        Ok(census.missing.values().cloned().collect())
    };
    wait_for_no_problems(START_TIMEOUT, out, check).await?;
    Ok(census)
}
