//! `swarm usage`: reports the resources that services used in a period, for billing.

use std::collections::BTreeMap;

use clap::Args;
use swarm_api_types::usage::CumulativeUsageRow;

use super::events::unix_time;
use crate::command_context::CommandContext;
use crate::os;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};
use crate::text::units;

/// The arguments of `swarm usage`, which reports the past resource usage of services, for billing.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm usage
  swarm usage --since 30d --by label=team
  swarm usage --since 2026-11-01 --by node --format csv > november.csv

--format also takes 'csv'.
Nodes keep hourly usage records for 100 days, with the labels that each service had at the time.")]
pub(crate) struct UsageReportArgs {
    /// Start of the period: a date, or a relative time such as 30d or 12h
    #[arg(long, value_name = "TIME", default_value = "30d")]
    since: String,
    /// Group by service, node, or label=KEY
    #[arg(long, value_name = "WHAT", default_value = "service", value_parser = UsageGroupBy::parse)]
    by: UsageGroupBy,
    #[command(flatten)]
    list: ListArgs,
}

/// The key by which `swarm usage` groups resource usage: service, node or label. The report has one row for each value.
#[derive(Clone, Debug, PartialEq, Eq)]
enum UsageGroupBy {
    Service,
    Node,
    Label(String),
}

impl UsageGroupBy {
    fn parse(text: &str) -> Result<Self, String> {
        match text.split_once('=') {
            None if text == "service" => Ok(Self::Service),
            None if text == "node" => Ok(Self::Node),
            Some(("label", key)) if !key.is_empty() => Ok(Self::Label(key.to_owned())),
            _ => Err("expected service, node, or label=KEY such as label=team".to_owned()),
        }
    }

    fn name(&self, bill: &CumulativeUsageRow) -> String {
        match self {
            Self::Service => bill.service.clone(),
            Self::Node => bill.node.clone(),
            Self::Label(key) => bill.labels.get(key).cloned().unwrap_or_default(),
        }
    }

    fn heading(&self) -> &str {
        match self {
            Self::Service => "service",
            Self::Node => "node",
            Self::Label(key) => key,
        }
    }
}

const USAGE_TABLE: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.CoreHours}}\t{{.GBHours}}\t{{.Received}}\t{{.Sent}}",
    headings: &[
        ("Name", "NAME"),
        ("CoreHours", "CORE-HOURS"),
        ("GBHours", "GB-HOURS"),
        ("Received", "RECEIVED"),
        ("Sent", "SENT"),
        ("ReceivedBytes", "RECEIVED BYTES"),
        ("SentBytes", "SENT BYTES"),
    ],
};

const USAGE_LIST: ListDefinition = ListDefinition {
    table: USAGE_TABLE,
    identifier: "{{.Name}}",
    filters: &[("name", FilterMatch::Prefix("Name"))],
};

/// The summed resource usage in one row of the `swarm usage` report, in the units of the daemon's response.
#[derive(Clone, Copy, Debug, Default)]
struct UsageTotals {
    cpu: u128,
    memory: u128,
    received: u64,
    sent: u64,
}

impl UsageTotals {
    fn core_hours(&self) -> String {
        thousandths(self.cpu * 1_000 / 3_600_000_000_000)
    }

    /// Formats the memory usage in gigabyte-hours: 1,000,000,000 bytes used for one hour.
    fn gb_hours(&self) -> String {
        thousandths(self.memory * 1_024 * 1_000 / 3_600_000_000_000)
    }
}

fn thousandths(count: u128) -> String {
    format!("{}.{:03}", count / 1_000, count % 1_000)
}

fn sums(bills: &[CumulativeUsageRow], by: &UsageGroupBy) -> BTreeMap<String, UsageTotals> {
    let mut sums: BTreeMap<String, UsageTotals> = BTreeMap::new();
    for bill in bills {
        let sum = sums.entry(by.name(bill)).or_default();
        sum.cpu += u128::from(bill.cpu_nanoseconds);
        sum.memory += u128::from(bill.memory_kib_seconds);
        sum.received = sum.received.saturating_add(bill.received_bytes);
        sum.sent = sum.sent.saturating_add(bill.sent_bytes);
    }
    sums
}

fn row((name, sum): (&String, &UsageTotals)) -> OutputRow {
    OutputRow::default()
        .with("Name", name.as_str())
        .with("CoreHours", sum.core_hours())
        .with("GBHours", sum.gb_hours())
        .with("Received", units::human_size(sum.received))
        .with("Sent", units::human_size(sum.sent))
        .with("ReceivedBytes", sum.received)
        .with("SentBytes", sum.sent)
}

/// Formats the rows of the resource usage report as CSV (RFC 4180).
fn csv(sums: &BTreeMap<String, UsageTotals>, by: &UsageGroupBy) -> String {
    let heading = cell(by.heading());
    let mut text = format!("{heading},core_hours,gb_hours,received_bytes,sent_bytes\r\n");
    for (name, sum) in sums {
        let (name, cores, memory) = (cell(name), sum.core_hours(), sum.gb_hours());
        text.push_str(&format!("{name},{cores},{memory},{},{}\r\n", sum.received, sum.sent));
    }
    text
}

/// Escapes a text as a CSV cell. A text that looks like a formula gets a leading apostrophe, so that spreadsheets do not
/// execute it.
fn cell(text: &str) -> String {
    let is_formula = text.starts_with(['=', '+', '-', '@', '\t', '\r', '\n']);
    let text = if is_formula { format!("'{text}") } else { text.to_owned() };
    if text.contains([',', '"', '\r', '\n']) {
        return format!("\"{}\"", text.replace('"', "\"\""));
    }
    text
}

impl UsageReportArgs {
    /// Prints the usage report.
    pub(crate) async fn run(mut self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let is_csv = self.list.take_format("csv");
        let query = self.list.query(USAGE_LIST)?;
        let since = unix_time(&self.since, os::now())?;
        let reply = ctx.client.usage_bills(&since).await?;
        let mut sums = sums(&reply.bills, &self.by);
        sums.retain(|name, sum| query.matches(&row((name, sum))));
        if is_csv && !query.is_quiet() {
            ctx.out.text(csv(&sums, &self.by))?;
        } else {
            query.print(&mut ctx.out, sums.iter().map(row))?;
        }
        if !reply.silent.is_empty() {
            let silent = reply.silent.join(", ");
            ctx.out.note(format_args!(
                "the report is incomplete, because these nodes did not respond: {silent}"
            ))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bill(service: &str, team: &str, hours: u64) -> CumulativeUsageRow {
        CumulativeUsageRow {
            service: service.to_owned(),
            labels: [("team".to_owned(), team.to_owned())].into(),
            cpu_nanoseconds: hours * 3_600_000_000_000,
            memory_kib_seconds: hours * 3_600 * 1_000_000,
            received_bytes: 1_500,
            ..CumulativeUsageRow::default()
        }
    }

    #[test]
    fn usage_grouped_by_label_sums_all_matching_services() {
        let bills = [bill("web", "red", 2), bill("api", "red", 1), bill("db", "blue", 4)];
        let by = UsageGroupBy::parse("label=team").unwrap();
        let rows = sums(&bills, &by).iter().map(row).collect();
        let text = USAGE_TABLE.text(None, rows).unwrap();
        let lines: Vec<_> =
            text.lines().map(|it| it.split_whitespace().collect::<Vec<_>>().join(" ")).collect();
        assert_eq!(
            lines,
            [
                "NAME CORE-HOURS GB-HOURS RECEIVED SENT",
                "blue 4.000 4.096 1.5kB 0B",
                "red 3.000 3.072 3kB 0B"
            ]
        );
        assert!(UsageGroupBy::parse("team").unwrap_err().contains("label=team"));
    }

    #[test]
    fn csv_cells_that_look_like_formulas_are_escaped() {
        let bills = [bill("web", "=HYPERLINK(\"http://192.0.2.1\",\"x\")", 1), bill("a", "-1", 1)];
        let by = UsageGroupBy::Label("team".to_owned());
        assert_eq!(
            csv(&sums(&bills, &by), &by),
            "team,core_hours,gb_hours,received_bytes,sent_bytes\r\n\
             '-1,1.000,1.024,1500,0\r\n\
             \"'=HYPERLINK(\"\"http://192.0.2.1\"\",\"\"x\"\")\",1.000,1.024,1500,0\r\n"
        );
    }
}
