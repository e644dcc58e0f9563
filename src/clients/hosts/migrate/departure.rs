//! Stops the tasks of Docker Swarm within their grace periods, and makes the hosts leave it.
//!
//! The containers of both clusters have the same node and service IDs in their labels, so a repeated command skips the hosts that
//! have joined the new one.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail};
use swarm_client::observer::note_if_slow;
use swarm_console::command_context::OutputStreams;
use swarm_domain::text::advice::CommandHost::ThatNode;

use super::cluster_hosts::{ClusterHosts, on_each};
use super::record::{MigrationRecord, RecordedNode, RecordedService, default_grace_period};
use super::standalone::{self, AttachmentStep};
use super::volume_handover;
use crate::facts::FactLines;
use crate::survey::SurveyedHost;
use crate::{READY_TIMEOUT, retry_until};

/// The services whose tasks a step stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopStage {
    /// Those that write to no volume. Their requests would hang if the databases stopped first, and delay their exit.
    Clients,
    All,
}

impl MigrationRecord {
    pub(super) fn longest_grace_period(&self) -> Duration {
        let periods = self.services.iter().map(|it| it.grace_period);
        periods.fold(default_grace_period(), Duration::max)
    }

    /// Returns the arguments of `stop_tasks` after the node. A task of a removed service gets the longest period.
    pub(super) fn stop_arguments(&self, stage: StopStage) -> Vec<String> {
        let seconds = |period: Duration| period.as_nanos().div_ceil(1_000_000_000).to_string();
        let period = |it: &RecordedService| match stage == StopStage::Clients && it.has_data() {
            true => format!("{}=later", it.id),
            false => format!("{}={}", it.id, seconds(it.grace_period)),
        };
        [seconds(self.longest_grace_period())]
            .into_iter()
            .chain(self.services.iter().map(period))
            .collect()
    }
}

/// Runs a step that stops tasks, and tells the user if it takes long.
pub(super) async fn with_grace_note<T>(
    longest: Duration,
    out: &mut OutputStreams,
    step: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let note = || {
        out.note(format_args!(
            "  waiting for tasks to exit; the longest grace period is {} s",
            longest.as_secs()
        ))
    };
    note_if_slow(step, note).await
}

/// Stops all tasks, and makes all hosts leave Docker Swarm.
pub(super) async fn stop_docker_swarm(
    hosts: &ClusterHosts,
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let record = &hosts.record;
    let stop = async {
        for stage in [StopStage::Clients, StopStage::All] {
            on_each(hosts.members(), async |node, host| {
                stop_tasks(record, node, host, stage).await
            })
            .await?;
        }
        Ok(())
    };
    with_grace_note(record.longest_grace_period(), out, stop).await?;
    volume_handover::wait_for_docker_swarm(hosts).await?;
    // The managers must still be there, or the saved state would keep the containers' addresses.
    let disconnect = async |node: &RecordedNode, host: &SurveyedHost| {
        standalone::run_step(record, node, host, AttachmentStep::LeaveOld).await
    };
    on_each(hosts.members(), disconnect).await?;
    // All hosts are asked while there is a quorum. Without one, a manager's engine takes 20 s for `/info`, and cannot
    // leave meanwhile.
    let remaining = on_each(hosts.members(), async |node, host| {
        Ok(is_outside(host).await?.then(|| node.id.clone()))
    });
    let remaining: BTreeSet<_> = remaining.await?.into_iter().flatten().collect();
    let leave = async |node: &RecordedNode, host: &SurveyedHost| {
        if remaining.contains(&node.id) {
            leave_engine_swarm(record, node, host).await
        } else {
            Ok(None)
        }
    };
    // An engine waits 5 s if its peers are gone before they have its gossip message, so one of them stays until the end.
    let (last, last_host) = hosts.first_manager()?;
    let others = hosts.members().filter(|(node, _)| node.id != last.id);
    let mut warnings = on_each(others, &leave).await?;
    warnings.push(leave(last, last_host).await.with_context(|| last.hostname.clone())?);
    Ok(warnings.iter().flatten().try_for_each(|it| out.note(format_args!("WARNING: {it}")))?)
}

pub(super) async fn stop_tasks(
    record: &MigrationRecord,
    node: &RecordedNode,
    host: &SurveyedHost,
    stage: StopStage,
) -> anyhow::Result<()> {
    if !is_outside(host).await? {
        return Ok(());
    }
    let periods = record.stop_arguments(stage);
    let words: Vec<_> =
        ["stop_tasks", &node.id].into_iter().chain(periods.iter().map(String::as_str)).collect();
    host.session.call_waiting(&words, record.longest_grace_period()).await.map(drop)
}

/// Makes a host whose tasks have stopped leave Docker Swarm. Returns a warning if the engine has kept networks.
pub(super) async fn leave(
    record: &MigrationRecord,
    node: &RecordedNode,
    host: &SurveyedHost,
) -> anyhow::Result<Option<String>> {
    if is_outside(host).await? { leave_engine_swarm(record, node, host).await } else { Ok(None) }
}

/// Like [`leave`], for a host that is known not to have joined the new cluster.
async fn leave_engine_swarm(
    record: &MigrationRecord,
    node: &RecordedNode,
    host: &SurveyedHost,
) -> anyhow::Result<Option<String>> {
    let words =
        ["leave_docker_swarm", &node.engine_root, &node.id, &record.data_path_port.to_string()];
    let output = host.session.call(&words).await.context("cannot leave Docker Swarm")?;
    let outcomes = [
        ("restarted_for", "so it was restarted"),
        ("kept_networks", "whose tasks cannot run there: restart it"),
    ];
    Ok(outcomes.into_iter().find_map(|(key, outcome)| {
        let networks = FactLines(&output).all(key).next()?;
        Some(format!("{}: the engine has kept the network {networks}, {outcome}", node.hostname))
    }))
}

/// Whether a host's daemon belongs to no cluster. Waits for the end of an earlier command's attempt to join.
pub(super) async fn is_outside(host: &SurveyedHost) -> anyhow::Result<bool> {
    let state = async || match host.client.system_info().await?.swarm.local_node_state.as_str() {
        "inactive" => Ok(true),
        "active" => Ok(false),
        other => bail!("the daemon is {other}: see `swarm info` {ThatNode}"),
    };
    retry_until(READY_TIMEOUT, state).await
}
