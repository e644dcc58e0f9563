//! `swarm service explain`: shows on which nodes a service's tasks run or could run, and why other nodes are unsuitable.

use clap::Args;
use swarm_api_types::services::{EvictedTaskRow, PendingTaskRow, PlacementExplanationResponse};

use crate::command_context::CommandContext;
use crate::os;
use crate::text::report::ReportArgs;
use crate::text::table::align;
use crate::text::units;

/// The arguments of `swarm service explain`, which shows on which nodes a service's tasks can be scheduled, and why not
/// on others.
#[derive(Args, Clone, Debug)]
pub(crate) struct ExplainSchedulingArgs {
    /// Service name or ID
    service: String,
    #[command(flatten)]
    report: ReportArgs,
}

impl ExplainSchedulingArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let response = ctx.client.explain_service(&self.service).await?;
        let text = ctx.out.advice(&render(&response));
        self.report.print(&mut ctx.out, &response, || text)
    }
}

fn render(response: &PlacementExplanationResponse) -> String {
    let mut table = "NODE\tRUNS\tROOM FOR\tWHY\n".to_owned();
    for row in &response.nodes {
        let data = row.data.join(", ");
        let data = (!data.is_empty()).then(|| format!("has the data of {data}"));
        let why: Vec<String> = data.into_iter().chain(row.reasons.iter().cloned()).collect();
        let (runs, why) = (row.tasks.join(", "), why.join("; "));
        table.push_str(&format!("{}\t{runs}\t{} more\t{why}\n", row.node, row.room));
    }
    let mut text = align(&table);
    if let Some(budget) = &response.disruption_budget {
        text.push_str(&format!("\nDisruption budget: {}\n", budget.describe()));
    }
    if !response.waiting.is_empty() || !response.evictions.is_empty() {
        text.push('\n');
    }
    for EvictedTaskRow { task, node, time, reason } in &response.evictions {
        let ago = units::ago(time, os::now()).to_lowercase();
        text.push_str(&format!("{task} was evicted from {node} {ago}: {reason}\n"));
    }
    for PendingTaskRow { task, reason } in &response.waiting {
        text.push_str(&format!("{task} is pending: {reason}\n"));
    }
    let is_full = response.nodes.iter().all(|row| row.room == 0);
    if (is_full || !response.waiting.is_empty()) && !response.ways.is_empty() {
        text.push_str("\nSuggestions:\n");
        response.ways.iter().for_each(|way| text.push_str(&format!("  {way}\n")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_lists_reasons_per_node_and_suggestions_only_when_needed() {
        let mut response: PlacementExplanationResponse =
            serde_json::from_value(serde_json::json!({
                "Service": "web",
                "Waiting": [],
                "Nodes": [
                    {"Node": "n1", "Tasks": ["web.1"], "Room": 2, "Reasons": [], "Data": ["web.1"]},
                    {"Node": "n2", "Tasks": [], "Room": 0, "Data": [],
                     "Reasons": ["drained", "node.labels.ssd is not true"]},
                ],
                "Ways": ["swarm node update --availability active n2"],
            }))
            .unwrap();
        let table = "NODE      RUNS      ROOM FOR   WHY\n\
                     n1        web.1     2 more     has the data of web.1\n\
                     n2                  0 more     drained; node.labels.ssd is not true\n";
        assert_eq!(render(&response), table);
        response.waiting = vec![PendingTaskRow { task: "web.2".into(), reason: "no room".into() }];
        let rest = "\nweb.2 is pending: no room\n\nSuggestions:\n  \
                    swarm node update --availability active n2\n";
        assert_eq!(render(&response), format!("{table}{rest}"));
    }
}
