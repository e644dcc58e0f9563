//! `swarm status`: a summary of the cluster's health and its problems, in a few lines.

use clap::Args;
use swarm_api_types::status::{
    ClusterStatus, FormatUpgradeStatus, ManagerBlockingUpgrade, ManagerCounts, StatusAlarm,
    StatusAlarmKey, StatusProblem, StatusResponse, UnconvergedService,
};
use swarm_domain::text::advice::CommandHost::LeadingManager;
use swarm_domain::{Format, Timestamp};

use crate::command_context::CommandContext;
use crate::text::report::ReportArgs;
use crate::text::units;
use crate::{inspect, os};

/// The arguments of `swarm status`, which shows the health of the swarm and its problems, grouped by cause.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm status
  swarm status --format '{{range .Alarms}}{{.Name}} {{.Subject}}{{println}}{{end}}'
  until swarm status > /dev/null; do sleep 1; done     wait until the swarm is healthy

A manager reports on the whole swarm, a worker on itself. No quorum is needed. Exit status: 0 if
healthy, 1 if there is a problem or the daemon is unreachable.")]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    report: ReportArgs,
}

/// The error for an unhealthy cluster, whose problems the command has already printed.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the swarm is unhealthy")]
pub(crate) struct UnhealthyClusterError;

impl StatusArgs {
    /// Prints the health of the cluster.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let raw = ctx.client.status_raw().await?;
        let text = String::from_utf8_lossy(&raw).trim().to_owned();
        let reply: StatusResponse = serde_json::from_slice(text.as_bytes())?;
        if let Some(format) = self.report.format() {
            ctx.out.line(inspect::format_one(format, &text)?)?;
        } else {
            ctx.out.text(ctx.out.advice(&pretty(&reply, os::now())))?;
        }
        if reply.well { Ok(()) } else { Err(UnhealthyClusterError.into()) }
    }
}

fn pretty(reply: &StatusResponse, now: Timestamp) -> String {
    let mut lines = vec![format!("swarm:    {}", reply.verdict)];
    match &reply.cluster {
        Some(cluster) => push_cluster_lines(reply, cluster, &mut lines),
        None => push_node_lines(reply, &mut lines),
    }
    match reply.alarms.len() {
        0 => lines.push("alarms:   none".to_owned()),
        count => lines.push(format!("alarms:   {count}")),
    }
    match &reply.problems {
        Some(problems) => problems.iter().for_each(|it| push_problem_lines(it, now, &mut lines)),
        // An older daemon does not group its alarms.
        None => lines.extend(reply.alarms.iter().map(|alarm| alarm_line(alarm, now))),
    }
    if reply.omitted_problems > 0 {
        lines.push(format!("\nand {} more: `swarm service ls`", reply.omitted_problems));
    }
    lines.join("\n") + "\n"
}

fn push_problem_lines(problem: &StatusProblem, now: Timestamp, lines: &mut Vec<String>) {
    let lasted = problem.since.as_ref().map(|since| format!(" (for {})", age(since, now)));
    lines.push(format!("\n{}: {}{}", problem.severity, problem.title, lasted.unwrap_or_default()));
    for finding in &problem.findings {
        let alarm = finding
            .alarm
            .as_ref()
            .map(|StatusAlarmKey { name, subject }| format!(" [{}]", alarm_title(name, subject)));
        lines.push(format!("  - {}{}", finding.text, alarm.unwrap_or_default()));
    }
    if problem.omitted_services > 0 {
        lines.push(format!("  - and {} more: `swarm service ls`", problem.omitted_services));
    }
    for group in problem.remedies.chunk_by(|a, b| a.destructive == b.destructive) {
        let heading = match group.iter().any(|remedy| remedy.destructive) {
            true => "  destructive, only as a last resort:",
            false => "  what to do:",
        };
        lines.push(heading.to_owned());
        lines.extend(group.iter().map(|remedy| format!("    - {}", remedy.text)));
    }
}

fn push_cluster_lines(reply: &StatusResponse, cluster: &ClusterStatus, lines: &mut Vec<String>) {
    let ManagerCounts { total, reachable, quorum } = cluster.managers;
    let addr = reply.raft.as_ref().and_then(|raft| raft.leader.as_ref());
    let leader = match cluster.leader.as_ref().or(addr) {
        Some(leader) => format!("leader: {leader}"),
        None => "no leader".to_owned(),
    };
    // Without a leader the states of nodes are not updated.
    let last = if reply.raft.is_some() && addr.is_none() { " (last known)" } else { "" };
    lines.push(format!(
        "managers: {reachable} of {total} reachable{last}, {quorum} needed; {leader}"
    ));
    lines.extend(reply.upgrade.as_ref().map(format_upgrade_line));
    let nodes = &cluster.nodes;
    let mut line = format!("nodes:    {} of {} ready{last}", nodes.ready, nodes.total);
    for (count, word) in
        [(nodes.down, "down"), (nodes.degraded, "degraded"), (nodes.drained, "drained or paused")]
    {
        if count > 0 {
            line.push_str(&format!(", {count} {word}"));
        }
    }
    lines.push(line);
    lines.extend(cluster.encryption.as_ref().map(|text| format!("networks: {text}")));
    let (services, tasks) = (&cluster.services, &cluster.tasks);
    let fencing = cluster.self_fencing.as_ref().filter(|it| !last.is_empty() && it.running > 0);
    let stopped =
        fencing.map(|it| format!(", of which nodes stop {} without a leader", it.running));
    lines.push(format!(
        "services: {} of {} converged, {} of {} tasks running{last}{}",
        services.total.saturating_sub(services.behind),
        services.total,
        tasks.running,
        tasks.wanted,
        stopped.unwrap_or_default()
    ));
    if reply.problems.is_none() {
        push_unconverged_services(cluster, lines);
    }
    lines.extend(cluster.hints.iter().map(|it| format!("  hint: {}: {}", it.service, it.text)));
    lines.extend(
        cluster
            .omitted_hints
            .map(|count| format!("  and {count} more similar hints about services")),
    );
}

/// Lists the services that have not converged, for an older daemon, which reports no problems.
fn push_unconverged_services(cluster: &ClusterStatus, lines: &mut Vec<String>) {
    for behind in &cluster.behind {
        let reason = Some(behind.reason.as_str()).filter(|reason| !reason.is_empty());
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        let UnconvergedService { service, running, wanted, progress, .. } = behind;
        let progress = progress.clone().unwrap_or_else(|| format!("{running}/{wanted}"));
        lines.push(format!("  {service} {progress}{reason}"));
    }
    let (all, named) = (cluster.services.behind, cluster.behind.len());
    if all > named {
        lines.push(format!("  and {} more: `swarm service ls`", all - named));
    }
}

/// Describes a pending upgrade of the data format version (the schema version of the replicated cluster state), and the
/// managers that block the upgrade.
fn format_upgrade_line(upgrade: &FormatUpgradeStatus) -> String {
    let FormatUpgradeStatus { used, known, waits_for } = upgrade;
    if let Err(skipped) = Format(*used).check_supported() {
        return format!("version:  {} in use, but {skipped}", Format(*used).version());
    }
    let [used, known] = [used, known].map(|it| Format(*it).version());
    let begin = format!("version:  {used} in use, upgrade to {known} pending:");
    match waits_for.as_deref() {
        None => {
            format!("{begin} run `swarm status` {LeadingManager} to see which managers block it")
        }
        Some([]) => {
            format!("{begin} all managers support it, so it will be enabled within minutes")
        }
        Some(holds) => {
            let hold = |it: &ManagerBlockingUpgrade| match it.knows {
                Some(format) => {
                    format!("{} (runs {}: upgrade it)", it.node, Format(format).version())
                }
                None => format!(
                    "{} (unreachable: start it, or if it is permanently lost, run `swarm node \
                     replace {}`)",
                    it.node, it.id
                ),
            };
            let all: Vec<_> = holds.iter().map(hold).collect();
            format!("{begin} waiting for {}", all.join(", "))
        }
    }
}

fn push_node_lines(reply: &StatusResponse, lines: &mut Vec<String>) {
    let engine = if reply.engine { "engine reachable" } else { "engine unreachable" };
    let what = match reply.state.as_str() {
        "inactive" => "not part of a swarm: run `swarm init` or `swarm join`".to_owned(),
        "active" => reply.role.clone(),
        // The node is starting or joining, so its role is not known yet.
        "pending" => reply.state.clone(),
        state => format!("{}, {state}", reply.role),
    };
    lines.push(format!("node:     {}, {what}, {engine}", reply.name));
    if !reply.error.is_empty() {
        lines.push(format!("error:    {}", reply.error));
    } else if let Some(reason) = &reply.not_ready {
        lines.push(format!("error:    {}", reason.replace("docker swarm ", "swarm ")));
    }
    let known = reply.known_managers.join(", ");
    match reply.connected {
        Some(true) => lines.push(format!("manager:  connected; known managers: {known}")),
        Some(false) => lines.push(format!("manager:  not connected; known managers: {known}")),
        None => {}
    }
}

fn alarm_line(alarm: &StatusAlarm, now: Timestamp) -> String {
    let StatusAlarm { name, subject, severity, since, text, .. } = alarm;
    format!("  {severity}: {} for {}: {text}", alarm_title(name, subject), age(since, now))
}

fn alarm_title(name: &str, subject: &str) -> String {
    if subject.is_empty() { name.to_owned() } else { format!("{name} of {subject}") }
}

fn age(since: &str, now: Timestamp) -> String {
    let since = units::parse_time(since).unwrap_or(now);
    units::human_duration(now.since(since)).to_lowercase()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn shown(reply: serde_json::Value) -> String {
        let now = units::parse_time("2026-01-31T12:05:00Z").unwrap();
        pretty(&serde_json::from_value(reply).unwrap(), now)
    }

    fn node() -> serde_json::Value {
        json!({
            "Version": "1.0.0", "Ready": true,
            "Name": "host-4", "State": "active", "Role": "worker", "Error": "", "Engine": true,
            "NotReady": null, "Connected": true, "KnownManagers": ["10.0.0.1:2377"],
            "Well": true, "Verdict": "all is well", "Raft": null, "Cluster": null, "Alarms": [],
        })
    }

    fn manager() -> serde_json::Value {
        let mut reply = node();
        reply["Raft"] = json!({
            "Term": 2, "Leader": "10.0.0.1:2377", "IsLeader": true, "Format": 4,
            "Applied": {"Term": 2, "Index": 12},
        });
        reply["Cluster"] = json!({
            "Leader": "host-1",
            "Managers": {"Total": 3, "Reachable": 3, "Quorum": 2},
            "Nodes": {"Total": 4, "Ready": 4, "Down": 0, "Degraded": 0, "Drained": 0},
            "Services": {"Total": 2, "Behind": 0},
            "Tasks": {"Wanted": 6, "Running": 6},
            "Behind": [],
        });
        reply
    }

    #[test]
    fn a_manager_shows_five_lines() {
        expect_test::expect![[r#"
            swarm:    all is well
            managers: 3 of 3 reachable, 2 needed; leader: host-1
            nodes:    4 of 4 ready
            services: 2 of 2 converged, 6 of 6 tasks running
            alarms:   none
        "#]]
        .assert_eq(&shown(manager()));
    }

    #[test]
    fn problems_are_shown_by_cause_with_destructive_remedies_last() {
        let mut reply = manager();
        reply["Verdict"] = json!("1 alarm, 14 services are not in their desired state");
        reply["Cluster"]["Behind"] =
            json!([{"Service": "db", "Wanted": 1, "Running": 0, "Reason": ""}]);
        reply["Cluster"]["SelfFencing"] = json!({"Services": ["db"], "Running": 1, "Text": ""});
        reply["Alarms"] = json!([
            {"Name": "data-away", "Subject": "db", "Severity": "critical",
             "Since": "2026-01-31T12:00:00Z", "Text": "abandon it"},
        ]);
        reply["Problems"] = json!([
            {"Cause": "node-down", "Subject": "host-2", "Title": "host-2 is down", "Severity": "critical",
             "Since": "2026-01-31T12:00:00Z", "OmittedServices": 2,
             "Findings": [{"Text": "db waits", "Alarm": {"Name": "data-away", "Subject": "db"}}],
             "Remedies": [{"Text": "start host-2", "Destructive": false}, {"Text": "abandon it", "Destructive": true}]},
            {"Cause": "service", "Subject": "web", "Title": "web runs 1 of 2 tasks", "Severity": "info",
             "OmittedServices": 0, "Findings": [{"Text": "preparing"}], "Remedies": []},
        ]);
        reply["OmittedProblems"] = json!(10);
        expect_test::expect![[r#"
            swarm:    1 alarm, 14 services are not in their desired state
            managers: 3 of 3 reachable, 2 needed; leader: host-1
            nodes:    4 of 4 ready
            services: 2 of 2 converged, 6 of 6 tasks running
            alarms:   1

            critical: host-2 is down (for 5 minutes)
              - db waits [data-away of db]
              - and 2 more: `swarm service ls`
              what to do:
                - start host-2
              destructive, only as a last resort:
                - abandon it

            info: web runs 1 of 2 tasks
              - preparing

            and 10 more: `swarm service ls`
        "#]]
        .assert_eq(&shown(reply.clone()));
        reply["Raft"]["Leader"] = json!(null);
        let counts = "6 of 6 tasks running (last known), of which nodes stop 1 without a leader\n";
        assert!(shown(reply).contains(counts));
    }

    #[test]
    fn alarms_and_services_of_an_older_daemon_are_listed_one_by_one() {
        let mut reply = manager();
        reply["Verdict"] = json!("1 alarm, 11 services are not as wanted");
        reply["Cluster"]["Leader"] = json!(null);
        reply["Raft"]["Leader"] = json!(null);
        reply["Cluster"]["Nodes"] =
            json!({"Total": 4, "Ready": 1, "Down": 2, "Degraded": 1, "Drained": 1});
        reply["Cluster"]["Services"] = json!({"Total": 12, "Behind": 11});
        reply["Cluster"]["Behind"] = json!([
            {"Service": "web", "Wanted": 3, "Running": 1, "Reason": "no suitable node"},
            {"Service": "db", "Wanted": 1, "Running": 0, "Reason": ""},
            {"Service": "job", "Wanted": 1, "Running": 0, "Progress": "0/1 (3/4 completed)", "Reason": ""},
        ]);
        reply["Alarms"] = json!([
            {"Name": "node-down", "Subject": "host-4", "Severity": "warning",
             "Since": "2026-01-31T12:00:00Z", "Text": "look at it"},
            {"Name": "even-managers", "Subject": "", "Severity": "warning",
             "Since": "2026-01-31T12:04:50Z", "Text": "add one"},
        ]);
        expect_test::expect![[r#"
            swarm:    1 alarm, 11 services are not as wanted
            managers: 3 of 3 reachable (last known), 2 needed; no leader
            nodes:    1 of 4 ready (last known), 2 down, 1 degraded, 1 drained or paused
            services: 1 of 12 converged, 6 of 6 tasks running (last known)
              web 1/3: no suitable node
              db 0/1
              job 0/1 (3/4 completed)
              and 8 more: `swarm service ls`
            alarms:   2
              warning: node-down of host-4 for 5 minutes: look at it
              warning: even-managers for 10 seconds: add one
        "#]]
        .assert_eq(&shown(reply));
    }

    #[test]
    fn managers_blocking_a_format_upgrade_are_listed() {
        let line = |waits: serde_json::Value| {
            let mut reply = manager();
            reply["Upgrade"] = json!({"Used": 8, "Known": 9, "WaitsFor": waits});
            shown(reply).lines().nth(2).unwrap_or_default().to_owned()
        };
        expect_test::expect!["version:  0.8 in use, upgrade to 0.9 pending: run `swarm status` on the leader to see which managers block it"]
        .assert_eq(&line(json!(null)));
        expect_test::expect!["version:  0.8 in use, upgrade to 0.9 pending: all managers support it, so it will be enabled within minutes"]
        .assert_eq(&line(json!([])));
        let waits = json!([
            {"Node": "host-2", "ID": "x2", "Knows": 8},
            {"Node": "host-3", "ID": "x3", "Knows": null},
        ]);
        expect_test::expect!["version:  0.8 in use, upgrade to 0.9 pending: waiting for host-2 (runs 0.8: upgrade it), host-3 (unreachable: start it, or if it is permanently lost, run `swarm node replace x3`)"]
        .assert_eq(&line(waits));
    }

    #[test]
    fn node_without_cluster_state_shows_its_own_status() {
        expect_test::expect![[r#"
            swarm:    all is well
            node:     host-4, worker, engine reachable
            manager:  connected; known managers: 10.0.0.1:2377
            alarms:   none
        "#]]
        .assert_eq(&shown(node()));
        let mut locked = node();
        locked["State"] = json!("locked");
        locked["Role"] = json!("manager");
        locked["Verdict"] = json!("this manager is locked");
        locked["NotReady"] = json!("the manager is locked: docker swarm unlock");
        locked["Connected"] = json!(false);
        expect_test::expect![[r#"
            swarm:    this manager is locked
            node:     host-4, manager, locked, engine reachable
            error:    the manager is locked: swarm unlock
            manager:  not connected; known managers: 10.0.0.1:2377
            alarms:   none
        "#]]
        .assert_eq(&shown(locked));
        let mut outside = node();
        outside["State"] = json!("inactive");
        outside["Verdict"] = json!("this node is in no swarm");
        outside["Connected"] = json!(null);
        outside["Engine"] = json!(false);
        expect_test::expect![[r#"
            swarm:    this node is in no swarm
            node:     host-4, not part of a swarm: run `swarm init` or `swarm join`, engine unreachable
            alarms:   none
        "#]]
        .assert_eq(&shown(outside));
    }
}
