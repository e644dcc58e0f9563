//! The health of this node and its cluster: `/healthz` and `/readyz` for probes, `/x/v1/status` for `swarm status`. None
//! of them contacts other nodes: they respond without a quorum, while the manager is locked, and before a cluster exists.

use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{StatusCode, header};
use swarm_api_types::status::{
    AppliedLogPosition, ClusterStatus, ClusterStatusHint, FormatUpgradeStatus,
    ManagerBlockingUpgrade, ManagerCounts, NodeCounts, RaftStatus, SelfFencingStatus,
    ServiceCounts, StatusAlarm, StatusAlarmKey, StatusFinding, StatusProblem, StatusRemedy,
    StatusResponse, TaskCounts, UnconvergedService,
};
use swarm_health::problems::{Problem, Risk};
use swarm_health::report::{DataFormatUpgrade, DataFormatUpgradeBlocker, member_name};
use swarm_health::{ClusterSummary, NodeLifecyclePhase, REMOVED, RaisedAlarm, Severity};
use swarm_raft::Store;
use swarm_state::View;

use super::alarms::{self, AlarmCheckResult};
use crate::context::{HandlerContext, json};
use crate::protocol::extract::ApiRequest;

fn plain(status: StatusCode, text: impl Into<String>) -> Response {
    let mut text = text.into();
    text.push('\n');
    (status, [(header::CONTENT_TYPE, "text/plain; charset=utf-8")], text).into_response()
}

/// `GET /healthz`: the liveness probe, which succeeds whenever the process serves requests. Other problems do not count,
/// because a restart would not solve them.
pub(crate) async fn healthz() -> Response {
    plain(StatusCode::OK, "ok")
}

/// `GET /readyz`: the readiness probe, which reports that the node is working as a manager or worker, or the reason why
/// it is not.
pub(crate) async fn readyz(State(ctx): State<HandlerContext>) -> Response {
    match readiness(&alarms::check(&ctx)) {
        Ok(text) => plain(StatusCode::OK, text),
        Err(text) => plain(StatusCode::SERVICE_UNAVAILABLE, text),
    }
}

/// Returns the node's role if it is ready, otherwise the reason why not.
fn readiness(check: &AlarmCheckResult) -> Result<&'static str, String> {
    let local = &check.diagnostics.local;
    let word = match local.phase {
        NodeLifecyclePhase::Outside => return Ok("ok: not in a swarm"),
        NodeLifecyclePhase::Starting => return Err("the daemon is starting".to_owned()),
        NodeLifecyclePhase::Joining => return Err("the node is joining a swarm".to_owned()),
        NodeLifecyclePhase::Locked => {
            return Err("the manager is locked: docker swarm unlock".to_owned());
        }
        NodeLifecyclePhase::Broken => return Err(local.error.clone()),
        NodeLifecyclePhase::Manager if check.view.is_none() => {
            return Err("the manager is starting".to_owned());
        }
        NodeLifecyclePhase::Manager if local.has_leader != Some(true) => {
            return Err("the swarm does not have a leader".to_owned());
        }
        NodeLifecyclePhase::Manager => "ok: manager",
        NodeLifecyclePhase::Worker => "ok: worker",
    };
    if let Some(lack) = local.log_disk.as_ref().and_then(|room| room.write_error.as_ref()) {
        return Err(format!("the manager's disk is full: {lack}"));
    }
    if local.is_removed {
        return Err(REMOVED.to_owned());
    }
    if local.is_connected == Some(false) {
        return Err("the node has no session with a manager".to_owned());
    }
    if !local.degraded.is_empty() {
        return Err(format!("the node {}", local.degraded));
    }
    Ok(word)
}

/// `GET /x/v1/status`: the condition of this node and its cluster.
pub(crate) async fn status(State(ctx): State<HandlerContext>, req: ApiRequest) -> Response {
    let (mut check, caller) = (alarms::check(&ctx), &req.by.caller);
    let report = check.restrict_to(caller);
    let state = ctx.deps.control.state();
    let store = ctx.deps.store.borrow().clone();
    let engine = ctx.engine.is_available().await;
    let ready = readiness(&check);
    let managers: Vec<String> = state.managers.iter().map(|(_, addr)| addr.to_string()).collect();
    let shown = StatusResponse {
        version: crate::docker::system::RELEASE.to_owned(),
        node_id: state.node.map(|node| node.to_string()),
        name: check.diagnostics.local.name.clone(),
        state: state.participation.as_str().to_owned(),
        role: if state.is_manager { "manager" } else { "worker" }.to_owned(),
        error: state.problem().to_owned(),
        engine,
        ready: ready.is_ok(),
        not_ready: ready.err(),
        connected: check.diagnostics.local.is_connected,
        known_managers: managers,
        well: report.is_healthy,
        verdict: report.verdict,
        raft: store.as_ref().map(raft),
        backups: state
            .backups
            .as_ref()
            .filter(|_| caller.sees_everything())
            .map(crate::extensions::backups::schedule),
        cluster: report.cluster.as_ref().map(|summary| cluster(&check, summary, store.as_ref())),
        upgrade: report.upgrade.as_ref().map(upgrade),
        alarms: check.raised.iter().map(|it| alarm(it, check.view.as_ref())).collect(),
        problems: Some(report.problems.into_iter().map(problem).collect()),
        omitted_problems: report.omitted_problems,
    };
    json(StatusCode::OK, &shown)
}

pub(crate) fn problem(problem: Problem) -> StatusProblem {
    let findings = problem.findings.into_iter().map(|it| StatusFinding {
        text: it.text,
        service: it.service,
        alarm: it
            .alarm
            .map(|it| StatusAlarmKey { name: it.name.as_str().to_owned(), subject: it.subject }),
    });
    let remedies = problem.remedies.into_iter();
    let remedies =
        remedies.map(|it| StatusRemedy { text: it.text, destructive: it.risk != Risk::Safe });
    StatusProblem {
        cause: problem.cause.kind().to_owned(),
        subject: problem.cause.subject().to_owned(),
        node_id: problem.node.map(|node| node.to_string()),
        title: problem.title,
        severity: problem.severity.map_or("info", Severity::as_str).to_owned(),
        since: problem.since.map(|since| since.to_string()),
        findings: findings.collect(),
        omitted_services: problem.omitted_services,
        remedies: remedies.collect(),
    }
}

fn raft(store: &Store) -> RaftStatus {
    let (view, leadership) = (store.view(), *store.leadership().borrow());
    RaftStatus {
        term: leadership.term,
        leader: leadership.leader.map(|(_, addr)| addr.to_string()),
        is_leader: leadership.is_self,
        format: view.format().0,
        applied: AppliedLogPosition { term: view.position.term, index: view.position.index },
    }
}

/// Converts a pending upgrade of the cluster's data format version to JSON, with the managers that block the upgrade.
fn upgrade(upgrade: &DataFormatUpgrade) -> FormatUpgradeStatus {
    let DataFormatUpgrade { used, known, blockers } = upgrade;
    let blocker = |it: &DataFormatUpgradeBlocker| {
        let supported = it.supported.map(|format| format.0);
        ManagerBlockingUpgrade { node: it.node.clone(), id: it.id.to_string(), knows: supported }
    };
    let waits = blockers.as_ref().map(|blockers| blockers.iter().map(blocker).collect::<Vec<_>>());
    FormatUpgradeStatus { used: used.0, known: known.0, waits_for: waits }
}

pub(crate) fn cluster(
    check: &AlarmCheckResult,
    summary: &ClusterSummary,
    store: Option<&Store>,
) -> ClusterStatus {
    let leader = store.and_then(|store| store.leadership().borrow().leader);
    let name = leader.zip(check.view.as_ref()).and_then(|((id, _), view)| member_name(view, id));
    let behind = summary.behind.iter().map(|it| UnconvergedService {
        service: it.service.clone(),
        wanted: it.progress.wanted,
        running: it.progress.running,
        progress: Some(it.progress.to_string()),
        reason: it.reason.clone(),
        failing: it.is_failing,
    });
    let hints = summary
        .hints
        .iter()
        .map(|it| ClusterStatusHint { service: it.service.clone(), text: it.text.clone() });
    let fencing = Some(&summary.self_fencing).filter(|it| !it.services.is_empty());
    let self_fencing = fencing.map(|it| SelfFencingStatus {
        services: it.services.iter().cloned().collect(),
        running: it.running,
        text: it.outlook(),
    });
    ClusterStatus {
        leader: name,
        managers: ManagerCounts {
            total: summary.managers,
            reachable: summary.managers_reachable,
            quorum: summary.quorum,
        },
        nodes: NodeCounts {
            total: summary.nodes,
            ready: summary.ready,
            down: summary.down,
            degraded: summary.degraded,
            drained: summary.drained,
        },
        services: ServiceCounts { total: summary.services, behind: summary.behind_count },
        tasks: TaskCounts { wanted: summary.wanted, running: summary.running },
        encryption: summary.encryption.clone(),
        self_fencing,
        behind: behind.collect(),
        hints: hints.collect(),
        omitted_hints: Some(summary.omitted_hints).filter(|count| *count > 0),
    }
}

pub(crate) fn alarm(raised: &RaisedAlarm, view: Option<&View>) -> StatusAlarm {
    let RaisedAlarm { alarm, since } = raised;
    let service = view.and_then(|view| view.service(alarm.service(view)?));
    StatusAlarm {
        name: alarm.name.as_str().to_owned(),
        subject: alarm.subject.clone(),
        severity: alarm.name.severity().as_str().to_owned(),
        since: since.to_string(),
        text: alarm.text.clone(),
        service: service.map(|it| it.name.clone()),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use swarm_domain::{Format, NodeId};

    use super::*;

    #[test]
    fn pending_format_upgrade_lists_the_blocking_managers() {
        let id = NodeId::from_bytes([7; 16]);
        let blocker = |supported| DataFormatUpgradeBlocker { node: "n1".to_owned(), id, supported };
        let blockers = Some(vec![blocker(None), blocker(Some(Format(1)))]);
        let known = DataFormatUpgrade { used: Format(1), known: Format(2), blockers };
        let id = id.to_string();
        let waits = json!([
            {"Node": "n1", "ID": id, "Knows": null},
            {"Node": "n1", "ID": id, "Knows": 1},
        ]);
        assert_eq!(json!(upgrade(&known)), json!({"Used": 1, "Known": 2, "WaitsFor": waits}));
        let unknown = json!(upgrade(&DataFormatUpgrade { blockers: None, ..known }));
        assert_eq!(unknown["WaitsFor"], Value::Null);
    }
}
