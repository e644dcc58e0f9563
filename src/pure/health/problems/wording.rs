//! The sentences of problems: titles, findings and remedies.

use swarm_domain::node::Reachability;
use swarm_domain::service::progress::ReplicaCounts;
use swarm_domain::text::advice::CommandHost::ThatNode;
use swarm_domain::{Node, TaskState};
use swarm_state::State;
use swarm_state::references::removal_command;

use super::{Cause, Finding, NodeFault, Problem, Remedy, Risk};
use crate::alarm::{Alarm, AlarmName, Severity};
use crate::nodes::in_parentheses;
use crate::report::ClusterSummary;
use crate::services::ServiceHealth;
use crate::services::reasons::ReasonKind;
use crate::volumes::data::unavailable::UnavailableVolume;

pub(super) const NO_CHANGES: &str =
    "nothing can be changed, and failed tasks and nodes are not replaced";

/// Returns the title of a problem. `health` is that of the service that is the cause, if it is not in its desired state.
pub(crate) fn title(
    state: Option<&State>,
    problem: &Problem,
    health: Option<&ServiceHealth>,
) -> String {
    match &problem.cause {
        Cause::NoLeader => "the swarm does not have a leader".to_owned(),
        Cause::Node(NodeFault::Down, node) => format!("{node} is down"),
        Cause::Node(NodeFault::Removed, node) => format!("{node} was removed from the swarm"),
        Cause::Node(NodeFault::Unresponsive, node) => format!("{node} does not respond"),
        Cause::Node(NodeFault::DiskFull, node) => format!("{node} has a full disk"),
        Cause::Node(NodeFault::Degraded, node) => format!("{node} is degraded"),
        Cause::Node(NodeFault::Drained, node) => format!("{node} is drained"),
        Cause::Node(NodeFault::Paused, node) => format!("{node} is paused"),
        Cause::Alarm(name, subject) => title_of_alarm(*name, subject),
        Cause::Service(name) => title_of_service(state, name, &problem.findings, health),
    }
}

/// Names the worst that is wrong with a service.
fn title_of_service(
    state: Option<&State>,
    name: &str,
    findings: &[Finding],
    health: Option<&ServiceHealth>,
) -> String {
    let alarms = || findings.iter().filter_map(|it| it.alarm.as_ref());
    let of_alarm = |alarm: &Alarm| title_of_alarm(alarm.name, &alarm.subject);
    if let Some(job) = alarms().find(|it| it.name == AlarmName::JobFailed) {
        return of_alarm(job);
    }
    if let Some(health) = health.filter(|it| it.lacks_tasks()) {
        return condition(state, health);
    }
    let reason = health.and_then(|it| it.reasons.first());
    let alarm = alarms().min_by_key(|it| it.name);
    match (alarm.filter(|it| reason.is_none() || it.name.severity() == Severity::Critical), reason)
    {
        (Some(alarm), _) => of_alarm(alarm),
        (None, Some(reason)) => title_of_reason(reason.kind, name),
        (None, None) => format!("{name} needs attention"),
    }
}

fn title_of_reason(kind: ReasonKind, service: &str) -> String {
    match kind {
        ReasonKind::MissingTasks => format!("{service} lacks tasks"),
        ReasonKind::Update => format!("the update of {service} is stuck"),
        ReasonKind::Drain => format!("{service} cannot leave a drained node"),
        ReasonKind::CrashLoop => format!("{service} is in a crash loop"),
        ReasonKind::Job => format!("the job {service} has failed"),
        ReasonKind::Route | ReasonKind::FailedCheck => format!("requests to {service} fail"),
    }
}

pub(crate) fn title_of_alarm(name: AlarmName, subject: &str) -> String {
    match name {
        AlarmName::NodeBroken => format!("{subject} cannot work in its role"),
        AlarmName::ManagerLocked => format!("{subject} is locked"),
        AlarmName::IdentityTwice => format!("two hosts claim to be {subject}"),
        AlarmName::StateOutdated => format!("the data of {subject} is out of date"),
        AlarmName::OverlayBlocked => format!("nodes do not reach each other on {subject}"),
        AlarmName::ProxyDown => format!("the reverse proxy on {subject} is down"),
        AlarmName::RouteFailing => format!("most requests to {subject} fail"),
        AlarmName::CertificateExpiring => format!("{subject} needs a new certificate"),
        AlarmName::LeaderUnfit => format!("{subject} is too unhealthy to lead"),
        AlarmName::ManagerWithoutVote => format!("the manager {subject} has no vote"),
        AlarmName::SocketStale => format!("containers on {subject} have lost a mounted socket"),
        AlarmName::ImageSingleCopy => "some images have only one copy".to_owned(),
        AlarmName::NoSession => format!("{subject} reaches no manager"),
        AlarmName::Alert => format!("the alert {subject} is firing"),
        AlarmName::AlertUndelivered => format!("the alert {subject} is not delivered"),
        AlarmName::VolumeBackup => format!("the volume {subject} is not backed up"),
        AlarmName::JobFailed => format!("the cron job {subject} has failed"),
        AlarmName::CopyOld => format!("the standby copy of {subject} is out of date"),
        AlarmName::FailedOver => format!("the volume {subject} has failed over"),
        AlarmName::FailoverUnready => format!("the volume {subject} cannot fail over"),
        AlarmName::CertificateMissing => format!("{subject} gets no certificate"),
        AlarmName::EvenManagers => "the number of managers is even".to_owned(),
        AlarmName::DiskLow => format!("{subject} is running out of disk space"),
        AlarmName::EngineSwarmMode => format!("the engine of {subject} is in a Docker Swarm"),
        AlarmName::LogLarge => format!("{subject} has large logs"),
        AlarmName::ClockStepped => format!("the clock of {subject} differs from the swarm's time"),
        AlarmName::BackupOverdue => format!("the cluster backup on {subject} is overdue"),
        AlarmName::GitDeployFailed => {
            format!("the newest commit of {subject} has failed to deploy")
        }
        AlarmName::GitUnreachable => format!("the repository of {subject} cannot be read"),
        AlarmName::GitSuspended => format!("{subject} does not follow its repository"),
        AlarmName::RegistryRefuses => format!("the registry {subject} rejects credentials"),
        AlarmName::AccessSuspended => "access to the cluster is suspended".to_owned(),
        AlarmName::RotationStuck => "the rotation of the root certificate is stuck".to_owned(),
        AlarmName::NoQuorum => "the swarm does not have a leader".to_owned(),
        AlarmName::DiskFull => format!("{subject} has a full disk"),
        AlarmName::ReplacementsHeld => "the tasks of lost nodes are not replaced yet".to_owned(),
        AlarmName::DataAway | AlarmName::DataDrained => format!("{subject} waits for its data"),
        AlarmName::DataMissing => format!("a volume of {subject} is missing"),
        AlarmName::DataBlocked => format!("{subject} cannot run where its data is"),
        AlarmName::DataUnmounted => format!("{subject} no longer mounts its data"),
        AlarmName::ImageMissing => format!("no node has the image of {subject}"),
        AlarmName::ImageVolume => format!("{subject} writes to a volume of its image"),
        AlarmName::IngressDown => "no ingress node is up".to_owned(),
        AlarmName::RouteUnreachable => format!("the reverse proxy does not reach {subject}"),
        AlarmName::RouteConflict => format!("a route of {subject} is not served"),
        AlarmName::ManagerUnreachable | AlarmName::NodeDown => {
            format!("{subject} does not respond")
        }
        AlarmName::ClusterVolumeStuck => format!("the cluster volume {subject} is stuck"),
        AlarmName::CsiPluginDown => format!("the CSI plugin {subject} does not respond"),
        AlarmName::NodeDegraded => format!("{subject} is degraded"),
        AlarmName::PortTaken => format!("there is a port conflict on {subject}"),
        AlarmName::VisitorsDropped => format!("the firewall of {subject} blocks published ports"),
        AlarmName::NetworkClosed => format!("a network does not work on {subject}"),
        AlarmName::RegistryClosed => format!("some nodes do not reach the registry {subject}"),
        AlarmName::NodeReturned => format!("{subject} has returned with an expired certificate"),
    }
}

/// Returns the remedy that removes the cause itself. `reference` selects the node that is the cause.
pub(super) fn first_remedy(cause: &Cause, reference: Option<&str>) -> Option<Remedy> {
    let Cause::Node(fault, node) = cause else { return None };
    let text = match fault {
        NodeFault::Down => format!(
            "start {node}; if its machine is up, check its daemon (`swarm status` {ThatNode}) and TCP \
             port 2377"
        ),
        NodeFault::DiskFull => format!("free space on {node}"),
        NodeFault::Degraded => {
            format!(
                "fix that on {node}; it then takes its share of tasks again, without a restart of its daemon"
            )
        }
        NodeFault::Drained | NodeFault::Paused => activate(node, reference.unwrap_or(node)),
        NodeFault::Removed | NodeFault::Unresponsive => return None,
    };
    Some(Remedy::safe(text))
}

pub(crate) fn activate(node: &str, reference: &str) -> String {
    format!("let {node} take tasks again: `swarm node update --availability active {reference}`")
}

/// Returns the finding and the remedies of an alarm. For most alarms, the message has both. `managers` is `None` if the counts
/// are out of date.
pub(super) fn of_alarm(
    alarm: &Alarm,
    cause: &Cause,
    node: Option<&Node>,
    managers: Option<&ClusterSummary>,
) -> (String, Vec<Remedy>) {
    let node = node.filter(|node| node.status.reachability != Reachability::Unknown);
    let text = match (alarm.name, cause, node) {
        (AlarmName::NodeDown | AlarmName::ManagerUnreachable, _, Some(node)) => {
            return of_unreachable_node(node, managers);
        }
        (AlarmName::NoQuorum, Cause::NoLeader, _) => {
            "all counts and states are the last known ones, from when there was a leader"
        }
        (AlarmName::NoSession, Cause::NoLeader, _) => "this node starts no new tasks",
        _ => &alarm.text,
    };
    (text.to_owned(), Vec::new())
}

fn of_unreachable_node(node: &Node, managers: Option<&ClusterSummary>) -> (String, Vec<Remedy>) {
    let (name, id, reason) = (node.title(), node.id, in_parentheses(&node.status.message));
    let is_down = node.status.reachability == Reachability::Unreachable;
    let mut text = match is_down {
        true => format!("it is unreachable{reason}, so its tasks move to other nodes if they can"),
        false => "it runs its tasks, but does not respond as a manager".to_owned(),
    };
    if let Some(it) = managers.filter(|_| node.is_voter()) {
        let (reachable, total, quorum) = (it.managers_reachable, it.managers, it.quorum);
        text.push_str(&format!(
            "; {reachable} of {total} managers are left, and the swarm needs {quorum}"
        ));
    }
    let check = (!is_down).then(|| {
        Remedy::safe(format!(
            "check the daemon of {name} (`swarm status` {ThatNode}) and TCP port 2377"
        ))
    });
    let command = removal_command(node, &id.to_string());
    let removal = Remedy {
        risk: Risk::RemovesNode,
        text: format!("if {name} is permanently lost, remove it: `{command}`"),
    };
    (text, check.into_iter().chain([removal]).collect())
}

pub(super) fn of_volume(service: &str, volume: &UnavailableVolume) -> String {
    let UnavailableVolume { name, host, reason, failover, .. } = volume;
    let failover = failover.as_ref().map(|it| format!("; {it}")).unwrap_or_default();
    match reason {
        Some(_) => format!("{service} waits for its volume {name}, which is on {host}{failover}"),
        None => format!(
            "its volume {name} is missing on {host}, because it was removed or its disk is not \
             mounted"
        ),
    }
}

/// Describes the task counts of a service that is not in its desired state.
pub(super) fn condition(state: Option<&State>, health: &ServiceHealth) -> String {
    let (name, ReplicaCounts { running, wanted, completed, total, is_job, .. }) =
        (&health.service, &health.progress);
    let is_external =
        state.and_then(|it| it.service_named(name)).is_some_and(|it| it.is_external());
    let plural = if *wanted == 1 { "" } else { "s" };
    if !health.lacks_tasks() {
        format!("{name} is affected")
    } else if is_external {
        format!("{name} has {running} of {wanted} instance{plural} healthy")
    } else if *is_job {
        format!(
            "{name} runs {running} of {wanted} task{plural}, with {completed} of {total} completed"
        )
    } else {
        format!("{name} runs {running} of {wanted} task{plural}")
    }
}

/// Returns the command that tells more about a service's missing tasks.
pub(super) fn how_to_investigate(state: &State, name: &str) -> Option<Remedy> {
    let service = state.service_named(name).filter(|service| !service.is_external())?;
    let is_unplaced = state.tasks_of(service.id).any(|task| {
        task.is_live() && task.status.state <= TaskState::Pending && !task.status.error.is_empty()
    });
    Some(Remedy::safe(match is_unplaced {
        true => format!("see why no node takes its tasks: `swarm service explain {name}`"),
        false => format!("see the errors of its tasks: `swarm service ps --no-trunc {name}`"),
    }))
}
