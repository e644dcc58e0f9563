//! `swarm top` and `swarm service stats`: the resource usage of nodes, services and tasks, as `docker stats` shows it.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use swarm_api_types::usage::{
    NodeUsageReadings, ResourceUsageValues, TaskUsageReadings, UsageReading, UsageResponse,
};
use swarm_domain::collections::DynSort as _;
use swarm_domain::service::autoscale::ServiceUsage;

use crate::command_context::CommandContext;
use crate::os::StdoutKind;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::report::ReportArgs;
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;
use crate::{os, route};

/// The interval between two refreshes of the resource usage display of `swarm top` and `swarm service stats`.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// The number of tasks that `top` shows: those with the highest usage.
const TOP_TASK_COUNT: usize = 10;
/// The escape sequence that moves the cursor to the top left and clears the screen below, which avoids flicker.
const CLEAR_SCREEN: &str = "\u{1b}[H\u{1b}[J";

/// The arguments of `swarm top`, which displays the live resource usage of nodes, services and tasks.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm top
  swarm top --no-stream

CPU % is relative to all CPUs for a node, and to one CPU for services and tasks (as `docker stats`).")]
pub(crate) struct TopArgs {
    /// Print one snapshot and exit (the default if the output is not a terminal)
    #[arg(long)]
    no_stream: bool,
    #[command(flatten)]
    report: ReportArgs,
}

/// The arguments of `swarm service stats`, which displays the live resource usage of services' tasks.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm service stats
  swarm service stats --no-stream web api
  swarm service stats --format '{{.Name}} {{.CPUPerc}} {{.MemUsage}}' web")]
pub(crate) struct ServiceStatsArgs {
    /// Service names or IDs [default: all services]
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Print one snapshot and exit (the default if the output is not a terminal)
    #[arg(long)]
    no_stream: bool,
    #[command(flatten)]
    list: ListArgs,
    /// Do not truncate output
    #[arg(long)]
    no_trunc: bool,
}

const TASKS: TableLayout = TableLayout {
    template: "{{.ID}}\t{{.Name}}\t{{.Node}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t\
               {{.BlockIO}}\t{{.PIDs}}",
    headings: &[
        ("ID", "TASK ID"),
        ("Name", "NAME"),
        ("Service", "SERVICE"),
        ("Node", "NODE"),
        ("Container", "CONTAINER ID"),
        ("CPUPerc", "CPU %"),
        ("MemUsage", "MEM USAGE / LIMIT"),
        ("MemPerc", "MEM %"),
        ("NetIO", "NET I/O"),
        ("BlockIO", "BLOCK I/O"),
        ("PIDs", "PIDS"),
    ],
};

const TASK_LIST: ListDefinition = ListDefinition {
    table: TASKS,
    identifier: "{{.ID}}",
    filters: &[
        ("id", FilterMatch::Prefix("ID")),
        ("name", FilterMatch::Prefix("Name")),
        ("node", FilterMatch::Exact("Node")),
        ("service", FilterMatch::Exact("Service")),
    ],
};

const NODES: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.CPUs}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.MemPerc}}\t{{.NetIO}}\t{{.BlockIO}}\t\
               {{.Tasks}}",
    headings: &[
        ("Name", "NODE"),
        ("CPUs", "CPUS"),
        ("CPUPerc", "CPU %"),
        ("MemUsage", "MEM USAGE / TOTAL"),
        ("MemPerc", "MEM %"),
        ("NetIO", "NET I/O"),
        ("BlockIO", "BLOCK I/O"),
        ("Tasks", "TASKS"),
    ],
};

const SERVICES: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.Tasks}}\t{{.Requests}}\t{{.CPUPerc}}\t{{.MemUsage}}\t{{.NetIO}}\t{{.BlockIO}}",
    headings: &[
        ("Name", "SERVICE"),
        ("Tasks", "TASKS"),
        ("Requests", "REQUESTS/S"),
        ("CPUPerc", "CPU %"),
        ("MemUsage", "MEM USAGE"),
        ("NetIO", "NET I/O"),
        ("BlockIO", "BLOCK I/O"),
    ],
};

/// Adds the network and block I/O columns to a row.
fn with_io_columns(usage: &ResourceUsageValues, row: OutputRow) -> OutputRow {
    let pair = |one, other| format!("{} / {}", units::human_size(one), units::human_size(other));
    row.with("NetIO", pair(usage.received_bytes, usage.sent_bytes))
        .with("BlockIO", pair(usage.read_bytes, usage.written_bytes))
}

const fn saturating_add(
    usage: ResourceUsageValues,
    other: &ResourceUsageValues,
) -> ResourceUsageValues {
    ResourceUsageValues {
        nano_cpus: usage.nano_cpus.saturating_add(other.nano_cpus),
        cpu_nanoseconds: usage.cpu_nanoseconds.saturating_add(other.cpu_nanoseconds),
        memory_bytes: usage.memory_bytes.saturating_add(other.memory_bytes),
        received_bytes: usage.received_bytes.saturating_add(other.received_bytes),
        sent_bytes: usage.sent_bytes.saturating_add(other.sent_bytes),
        read_bytes: usage.read_bytes.saturating_add(other.read_bytes),
        written_bytes: usage.written_bytes.saturating_add(other.written_bytes),
        pids: usage.pids.saturating_add(other.pids),
    }
}

/// Formats a ratio as a percentage such as `12.50%`, or as `--` if the denominator `whole` is 0, as Docker does.
fn percent(part: u64, whole: u64) -> String {
    #[expect(clippy::cast_precision_loss, reason = "two digits are shown")]
    let share = part as f64 * 100.0 / whole as f64;
    if whole == 0 { "--".to_owned() } else { format!("{share:.2}%") }
}

/// Returns the most recent sample of resource usage, or zeros if there is none.
fn latest(readings: &[UsageReading]) -> ResourceUsageValues {
    readings.last().map(|reading| reading.values).unwrap_or_default()
}

fn non_negative(amount: i64) -> u64 {
    u64::try_from(amount).unwrap_or_default()
}

fn bytes(count: u64) -> String {
    units::bytes_size(i64::try_from(count).unwrap_or(i64::MAX))
}

/// Returns the total usage of all tasks.
pub(crate) fn total_usage(response: &UsageResponse) -> ServiceUsage {
    let used = response.tasks.iter().filter_map(|task| task.usage.last()).map(|it| it.values);
    let requests =
        response.services.iter().flatten().map(|service| service.requests_per_second).sum::<f64>();
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "no rate is below zero"
    )]
    let none = ServiceUsage { requests: Some(requests as u64), ..ServiceUsage::default() };
    used.fold(none, |sum, usage| ServiceUsage {
        tasks: sum.tasks + 1,
        nano_cpus: sum.nano_cpus.saturating_add(usage.nano_cpus),
        memory: sum.memory.saturating_add(usage.memory_bytes),
        ..sum
    })
}

/// Returns the task's memory limit, or its node's memory if it has no limit.
fn limit_of(response: &UsageResponse, task: &TaskUsageReadings) -> u64 {
    if task.limit_memory_bytes > 0 {
        return non_negative(task.limit_memory_bytes);
    }
    let node = response.nodes.iter().find(|node| task.node.as_ref() == Some(&node.hostname));
    node.map_or(0, |node| non_negative(node.memory_bytes))
}

fn task_row(response: &UsageResponse, task: &TaskUsageReadings, ids: IdTruncation) -> OutputRow {
    let usage = latest(&task.usage);
    let limit = limit_of(response, task);
    let id = |id: &str| match ids {
        IdTruncation::Full => id.to_owned(),
        IdTruncation::Short => units::short_id(id).to_owned(),
    };
    let row = OutputRow::default()
        .with("ID", id(&task.id))
        .with("Name", task.name.as_str())
        .with("Service", task.service.as_str())
        .with("Node", task.node.as_deref().unwrap_or_default())
        .with("Container", id(task.container_id.as_deref().unwrap_or_default()))
        .with("CPUPerc", percent(usage.nano_cpus, 1_000_000_000))
        .with("MemUsage", format!("{} / {}", bytes(usage.memory_bytes), bytes(limit)))
        .with("MemPerc", percent(usage.memory_bytes, limit))
        .with("PIDs", usage.pids);
    with_io_columns(&usage, row)
}

fn node_rows(response: &UsageResponse) -> Vec<OutputRow> {
    let row = |node: &NodeUsageReadings| {
        let usage = latest(&node.usage);
        let (nano_cpus, memory_bytes) =
            (non_negative(node.nano_cpus), non_negative(node.memory_bytes));
        let tasks =
            response.tasks.iter().filter(|task| task.node.as_ref() == Some(&node.hostname)).count();
        let memory = format!("{} / {}", bytes(usage.memory_bytes), bytes(memory_bytes));
        let row = OutputRow::default()
            .with("Name", node.hostname.as_str())
            .with("CPUs", nano_cpus / 1_000_000_000)
            .with("CPUPerc", percent(usage.nano_cpus.min(nano_cpus), nano_cpus))
            .with("MemUsage", memory)
            .with("MemPerc", percent(usage.memory_bytes, memory_bytes))
            .with("Tasks", tasks);
        with_io_columns(&usage, row)
    };
    let mut nodes: Vec<_> = response.nodes.iter().collect();
    nodes.dyn_sort_by(|a, b| a.hostname.cmp(&b.hostname));
    nodes.into_iter().map(row).collect()
}

fn service_rows(response: &UsageResponse) -> Vec<OutputRow> {
    let mut services: BTreeMap<&str, (usize, ResourceUsageValues)> = BTreeMap::new();
    for task in &response.tasks {
        let (count, sum) = services.entry(&task.service).or_default();
        *count += 1;
        *sum = saturating_add(*sum, &latest(&task.usage));
    }
    let mut services: Vec<_> = services.into_iter().collect();
    services.dyn_sort_by_key(|(_, (_, usage))| std::cmp::Reverse(usage.nano_cpus));
    let row = |(name, (count, usage)): (&str, (usize, ResourceUsageValues))| {
        let known = response.services.iter().flatten().find(|it| it.name == name);
        let rate = known.map_or(0.0, |it| it.requests_per_second);
        let row = OutputRow::default()
            .with("Name", name)
            .with("Tasks", count)
            .with("Requests", format!("{rate:.1}"))
            .with("CPUPerc", percent(usage.nano_cpus, 1_000_000_000))
            .with("MemUsage", bytes(usage.memory_bytes));
        with_io_columns(&usage, row)
    };
    services.into_iter().map(row).collect()
}

/// Renders the display of `top`: nodes, services, and the busiest tasks.
fn render(response: &UsageResponse) -> anyhow::Result<String> {
    let mut text = NODES.text(None, node_rows(response))?;
    if !response.tasks.is_empty() {
        let mut tasks: Vec<_> = response.tasks.iter().collect();
        let cpu = |task: &TaskUsageReadings| task.usage.last().map(|it| it.values.nano_cpus);
        tasks.dyn_sort_by_key(|task| std::cmp::Reverse(cpu(task)));
        tasks.truncate(TOP_TASK_COUNT);
        let rows =
            tasks.into_iter().map(|task| task_row(response, task, IdTruncation::Short)).collect();
        text = [text, SERVICES.text(None, service_rows(response))?, TASKS.text(None, rows)?]
            .join("\n");
    }
    if !response.silent.is_empty() {
        text.push_str(&format!("\nno response from: {}\n", response.silent.join(", ")));
    }
    Ok(text)
}

impl TopArgs {
    /// Runs `swarm top`: refreshes the display of resource usage until the user presses Ctrl-C.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let pace = if self.no_stream { RefreshMode::Once } else { RefreshMode::Live };
        loop {
            let usage = ctx.client.usage(None).await?;
            let tables = render(&usage)?;
            let frame = self.report.text(&usage, || tables)?;
            if !show(ctx, &frame, pace).await? {
                return Ok(());
            }
        }
    }
}

impl ServiceStatsArgs {
    /// Runs `swarm service stats`: refreshes the display of resource usage until the user presses Ctrl-C.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let pace = if self.no_stream { RefreshMode::Once } else { RefreshMode::Live };
        let query = self.list.query(TASK_LIST)?;
        let ids = if self.no_trunc { IdTruncation::Full } else { IdTruncation::Short };
        loop {
            let (mut rows, mut shown) = (Vec::new(), Vec::new());
            let names: Vec<Option<&str>> = match self.services.as_slice() {
                [] => vec![None],
                some => some.iter().map(|name| Some(name.as_str())).collect(),
            };
            for name in names {
                let mut reply = ctx.client.usage(name).await?;
                reply.tasks.dyn_sort_by(|a, b| a.name.cmp(&b.name));
                for task in &reply.tasks {
                    let row = task_row(&reply, task, ids);
                    shown.extend(query.matches(&row).then(|| task.service.clone()));
                    rows.push(row);
                }
            }
            let mut frame = query.text(rows)?;
            if query.is_default_table() {
                let traffic = route::traffic(ctx, &shown).await?;
                frame.push_str(if traffic.is_empty() { "" } else { "\n" });
                frame.push_str(&traffic);
            }
            if !show(ctx, &frame, pace).await? {
                return Ok(());
            }
        }
    }
}

/// Whether IDs are shown in full or truncated.
#[derive(Clone, Copy)]
enum IdTruncation {
    Full,
    Short,
}

/// Whether the display is printed once or refreshed continuously.
#[derive(Clone, Copy, PartialEq)]
enum RefreshMode {
    Once,
    Live,
}

/// Prints one screen of resource usage over the previous one, and waits for the next refresh. Returns whether to
/// continue.
async fn show(ctx: &mut CommandContext, frame: &str, pace: RefreshMode) -> anyhow::Result<bool> {
    if pace == RefreshMode::Once || ctx.out.screen() == StdoutKind::Plain {
        ctx.out.text(frame)?;
        return Ok(false);
    }
    ctx.out.text(format_args!("{CLEAR_SCREEN}{frame}"))?;
    Ok(os::timeout(REFRESH_INTERVAL, os::interrupted()).await.is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn top_shows_nodes_services_and_the_busiest_tasks() {
        let readings = |values| [UsageReading { at: "2026-01-31T12:00:00Z".to_owned(), values }];
        let host = ResourceUsageValues {
            nano_cpus: 1_000_000_000,
            memory_bytes: 1 << 28,
            ..ResourceUsageValues::default()
        };
        let task = |name: &str, nano_cpus: u64| {
            let values = ResourceUsageValues {
                nano_cpus,
                memory_bytes: 1 << 20,
                received_bytes: 1500,
                pids: 2,
                ..ResourceUsageValues::default()
            };
            serde_json::json!({
                "ID": "k4x0wazur26nfs8sm441cyzbz", "Name": name, "Service": "web", "Node": "host-1",
                "ContainerID": "c0ffee", "LimitNanoCPUs": 0, "LimitMemoryBytes": 0,
                "Usage": readings(values),
            })
        };
        let reply: UsageResponse = serde_json::from_value(serde_json::json!({
            "Nodes": [{
                "Hostname": "host-1", "NanoCPUs": 4_000_000_000_u64, "MemoryBytes": 1 << 30,
                "ID": "n1", "Usage": readings(host),
            }],
            "Tasks": [task("web.1", 5_000_000), task("web.2", 1_250_000_000)],
            "Services": [{"Name": "web", "RequestsPerSecond": 12.34}],
            "Silent": ["host-2"],
        }))
        .unwrap();
        let frame = render(&reply).unwrap();
        let lines: Vec<_> = frame
            .lines()
            .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
            .collect();
        assert_eq!(
            lines,
            [
                "NODE CPUS CPU % MEM USAGE / TOTAL MEM % NET I/O BLOCK I/O TASKS",
                "host-1 4 25.00% 256MiB / 1GiB 25.00% 0B / 0B 0B / 0B 2",
                "",
                "SERVICE TASKS REQUESTS/S CPU % MEM USAGE NET I/O BLOCK I/O",
                "web 2 12.3 125.50% 2MiB 3kB / 0B 0B / 0B",
                "",
                "TASK ID NAME NODE CPU % MEM USAGE / LIMIT MEM % NET I/O BLOCK I/O PIDS",
                "k4x0wazur26n web.2 host-1 125.00% 1MiB / 1GiB 0.10% 1.5kB / 0B 0B / 0B 2",
                "k4x0wazur26n web.1 host-1 0.50% 1MiB / 1GiB 0.10% 1.5kB / 0B 0B / 0B 2",
                "",
                "no response from: host-2",
            ]
        );
    }
}
