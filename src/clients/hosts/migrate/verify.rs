//! Checks that all that answered in Docker Swarm answers after a migration, or after the way back.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::bail;
use swarm_client::Client;
use swarm_console::command_context::OutputStreams;
use swarm_console::os;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::service::import::ImportedReplicaState;

use super::cluster_hosts::ClusterHosts;
use super::either_cluster::{CompletedTasks, TaskCensus, wait_for_no_problems};
use super::record::{MigrationRecord, RecordedService};

/// How long ports and names may take to answer once the tasks run.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);
/// How long no task may fail.
const STABLE_TIME: Duration = Duration::from_secs(5);

pub(super) fn imported_completions(record: &MigrationRecord) -> CompletedTasks {
    let count = |it: &RecordedService| {
        it.replicas.iter().filter(|it| it.state == ImportedReplicaState::Complete).count()
    };
    record.services.iter().map(|it| (it.name.clone(), count(it))).collect_map()
}

/// Waits until tasks, ports and names work as before, and returns what does not.
pub(super) async fn compare(
    cluster: &Client,
    hosts: &ClusterHosts,
    first: &TaskCensus,
    earlier: &CompletedTasks,
    out: &mut OutputStreams,
) -> anyhow::Result<Vec<String>> {
    let record = &hosts.record;
    out.line("Checking the tasks, ports and names")?;
    let check = async || {
        let before = TaskCensus::read(cluster, record, earlier).await?;
        let answers = record.expected.regressions(hosts, &before.running);
        let (regressions, ()) = tokio::join!(answers, os::sleep(STABLE_TIME));
        let after = TaskCensus::read(cluster, record, earlier).await?;
        let failed = after.failed.into_iter().filter(|(id, _)| !before.failed.contains_key(id));
        let tasks: BTreeSet<_> =
            after.missing.into_values().chain(failed.map(|(_, text)| text)).collect();
        Ok(tasks.into_iter().chain(regressions?).collect())
    };
    // The tasks have had their time.
    let timeout = if first.missing.is_empty() { ANSWER_TIMEOUT } else { Duration::ZERO };
    wait_for_no_problems(timeout, out, check).await
}

/// Fails with what does not work as it did, if there is anything.
pub(super) fn refuse_regressions(hosts: &ClusterHosts, problems: &[String]) -> anyhow::Result<()> {
    if problems.is_empty() {
        return Ok(());
    }
    bail!(
        "the hosts have left Docker Swarm, but not everything works as before:\n  {}\nGo back with `{command} --undo`. Or find the \
         cause with `swarm status`, and check again with `{command}`.",
        problems.join("\n  "),
        command = hosts.command()
    )
}
