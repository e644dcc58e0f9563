//! `swarm audit`: searches and verifies the audit log, and sets its retention.

use std::time::Duration;

use anyhow::bail;
use clap::{Args, Subcommand};
use serde_json::json;
use swarm_api_types::audit::{AuditLogVerificationResponse, AuditRecordResponse};
use swarm_client::extensions::audit::AuditQuery;
use swarm_domain::access::audit::AuditLimits;
use swarm_values::UsageError;

use crate::command_context::CommandContext;
use crate::monitoring::events::unix_time;
use crate::os;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition, ListQuery};
use crate::text::report::ReportArgs;
use crate::text::rows::{OutputRow, TableLayout};

/// The interval at which `swarm audit --follow` polls for new audit records.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of new audit records that one poll of `swarm audit --follow` fetches.
const MAX_RECORDS_PER_POLL: u32 = 100_000;

/// The arguments of `swarm audit`, which searches the audit log, verifies it, or sets its retention.
#[derive(Args, Clone, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    // `-f` is `--follow` here.
    mut_arg("filters", |arg| arg.short(None)),
    after_help = "Examples:
  swarm audit                                           show the most recent records
  swarm audit --who anna --since 2d --what service --stack shop
  swarm audit --action exec -f                          follow exec sessions in containers
  swarm audit --since 30d --format json > audit.json
  swarm audit verify                                    check for missing or modified records

The log records changes, logins, denied requests, exec sessions, port-forwards, engine requests,
and reads of logs and keys."
)]
pub(crate) struct AuditArgs {
    #[command(subcommand)]
    command: Option<AuditCommand>,
    #[command(flatten)]
    search: AuditSearchArgs,
}

#[derive(Clone, Debug, Subcommand)]
enum AuditCommand {
    /// Verify on all managers that no audit record is missing or modified
    #[command(after_help = "Examples:
  swarm audit verify")]
    Verify(ReportArgs),
    /// Show or change the retention of the audit log
    #[command(after_help = "Examples:
  swarm audit keep
  swarm audit keep --days 730 --megabytes 1024

Each manager stores a copy of the log. At the size limit, the oldest records are deleted.")]
    Keep(AuditRetentionArgs),
}

#[derive(Args, Clone, Debug)]
struct AuditRetentionArgs {
    /// Retention period in days (90 to 3660)
    #[arg(long)]
    days: Option<u32>,
    /// Maximum size of the log on each manager, in megabytes (64 to 65536)
    #[arg(long, value_name = "MB")]
    megabytes: Option<u32>,
    #[command(flatten)]
    report: ReportArgs,
}

#[derive(Args, Clone, Debug)]
struct AuditSearchArgs {
    /// Filter by account, or by a manager's local user such as root
    #[arg(long, value_name = "NAME")]
    who: Option<String>,
    /// Filter by object type: service, secret, config, network, node, user, container, engine, swarm, ...
    #[arg(long, value_name = "KIND")]
    what: Option<String>,
    /// Filter by object name
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Filter by stack
    #[arg(long, value_name = "STACK")]
    stack: Option<String>,
    /// Filter by action: create, update, remove, login, exec, port-forward, logs, copy, ask, see, ...
    #[arg(long, value_name = "WORD")]
    action: Option<String>,
    /// Filter by result: done, begun, failed, refused, lost
    #[arg(long, value_name = "WORD")]
    result: Option<String>,
    /// Show records since this time, absolute or relative: 2026-01-31, 2d, 10m
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show records until this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Show at most this many of the most recent records
    #[arg(short = 'n', long, value_name = "NUMBER", default_value_t = 1_000)]
    limit: u32,
    /// Follow new records until Ctrl-C
    #[arg(short, long, conflicts_with = "until")]
    follow: bool,
    #[command(flatten)]
    list: ListArgs,
}

const RECORDS: TableLayout = TableLayout {
    template: "{{.At}}\t{{.Who}}\t{{.From}}\t{{.Action}}\t{{.What}}\t{{.Name}}\t{{.Result}}\t{{.Details}}",
    headings: &[
        ("Number", "NUMBER"),
        ("At", "TIME"),
        ("Who", "WHO"),
        ("Key", "KEY"),
        ("From", "FROM"),
        ("Manager", "MANAGER"),
        ("Action", "ACTION"),
        ("What", "WHAT"),
        ("Name", "NAME"),
        ("Stack", "STACK"),
        ("Result", "RESULT"),
        ("Details", "DETAILS"),
    ],
};

const RECORD_LIST: ListDefinition = ListDefinition {
    table: RECORDS,
    identifier: "{{.Number}}",
    filters: &[
        ("action", FilterMatch::Daemon),
        ("name", FilterMatch::Daemon),
        ("result", FilterMatch::Daemon),
        ("stack", FilterMatch::Daemon),
        ("what", FilterMatch::Daemon),
        ("who", FilterMatch::Daemon),
    ],
};

fn row(record: AuditRecordResponse) -> OutputRow {
    let AuditRecordResponse { number, at, event, .. } = record;
    // A changed field that is listed with its value is not listed again by name.
    let is_shown = |it: &&String| event.values.contains_key(it.trim_start_matches(['+', '-']));
    let named = event.changed.iter().filter(|it| !is_shown(it));
    let values = event.values.iter().map(|(name, value)| format!("{name}={value}"));
    let details: Vec<String> = values.chain(named.cloned()).collect();
    OutputRow::default()
        .with("Number", number)
        .with("At", at.split('.').next().unwrap_or_default().trim_end_matches('Z'))
        .with("Who", if event.who.is_empty() { "?" } else { event.who.as_str() })
        .with("Key", event.key)
        .with("From", event.from)
        .with("Manager", event.manager)
        .with("Action", event.action)
        .with("What", event.what)
        .with("Name", event.name)
        .with("Stack", event.stack)
        .with("Result", event.result)
        .with("Details", details.join(", "))
}

impl AuditArgs {
    /// Runs `swarm audit` or one of its subcommands.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self.command {
            None => self.search.run(ctx).await,
            Some(AuditCommand::Verify(report)) => verify(ctx, &report).await,
            Some(AuditCommand::Keep(keep)) => keep.run(ctx).await,
        }
    }
}

/// Whether a table is printed with its header row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TableHeaderMode {
    Shown,
    Omitted,
}

impl AuditSearchArgs {
    async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let list = self.list.query(RECORD_LIST)?;
        let now = os::now();
        let second = |text: &String| -> anyhow::Result<String> {
            let time = unix_time(text, now)?;
            Ok(time.split('.').next().unwrap_or_default().to_owned())
        };
        let mut query = AuditQuery {
            who: condition(&list, "who", self.who.as_deref())?,
            what: condition(&list, "what", self.what.as_deref())?,
            name: condition(&list, "name", self.name.as_deref())?,
            stack: condition(&list, "stack", self.stack.as_deref())?,
            action: condition(&list, "action", self.action.as_deref())?,
            result: condition(&list, "result", self.result.as_deref())?,
            since: self.since.as_ref().map(second).transpose()?,
            until: self.until.as_ref().map(second).transpose()?,
            after: None,
            limit: self.limit,
        };
        let mut last = 0;
        let mut headings = TableHeaderMode::Shown;
        let mut interrupted = std::pin::pin!(os::interrupted());
        loop {
            let found = ctx.client.search_audit_log(&query).await?;
            let newest = found.last().map(|it| it.number);
            last = newest.unwrap_or(last).max(last);
            print_records(ctx, &list, found, headings)?;
            if !self.follow {
                return Ok(());
            }
            headings = TableHeaderMode::Omitted;
            query.after = Some(last);
            query.limit = MAX_RECORDS_PER_POLL;
            tokio::select! {
                () = &mut interrupted => return Ok(()),
                () = os::sleep(POLL_INTERVAL) => {}
            }
        }
    }
}

/// Returns the value of one audit log search condition, which the user gives either with a dedicated flag, such as
/// `--who`, or with `--filter`.
fn condition(list: &ListQuery, key: &str, flag: Option<&str>) -> anyhow::Result<Option<String>> {
    let filters = list.daemon_filters();
    let values: Vec<&str> = filters.values(key).chain(flag).collect();
    if values.len() > 1 {
        bail!(UsageError(format!(
            "the audit log can be searched for only one value of {key}: give --{key} or --filter \
             {key}=VALUE once"
        )));
    }
    Ok(values.first().map(|value| (*value).to_owned()))
}

fn print_records(
    ctx: &mut CommandContext,
    list: &ListQuery,
    records: Vec<AuditRecordResponse>,
    headings: TableHeaderMode,
) -> anyhow::Result<()> {
    if list.format() == Some("json") {
        return Ok(records.iter().try_for_each(|it| ctx.out.line(json!(it)))?);
    }
    let is_first = headings == TableHeaderMode::Shown;
    if records.is_empty() && !is_first {
        return Ok(());
    }
    let rows = records.into_iter().map(row);
    // With `--follow`, later batches are printed without the header row.
    if !is_first && (list.is_default_table() || list.format() == Some("table")) {
        return Ok(ctx.out.text(RECORDS.text(Some(RECORDS.template), rows.collect())?)?);
    }
    list.print(&mut ctx.out, rows)
}

async fn verify(ctx: &mut CommandContext, report: &ReportArgs) -> anyhow::Result<()> {
    let copies = ctx.client.verify_audit_log().await?;
    let (mut is_whole, mut text) = (true, String::new());
    for copy in copies.clone() {
        let (manager, first, last, flaws) = match copy {
            AuditLogVerificationResponse::Checked { manager, first, last, flaws } => {
                (manager, first, last, flaws)
            }
            AuditLogVerificationResponse::Failed { manager, error } => {
                (manager, 0, 0, vec![format!("the manager is unreachable: {error}")])
            }
        };
        is_whole &= flaws.is_empty();
        let found = if flaws.is_empty() { "intact".to_owned() } else { flaws.join("; ") };
        text.push_str(&format!("{manager}: records {first} to {last}: {found}\n"));
    }
    report.print(&mut ctx.out, &json!({"Intact": is_whole, "Managers": copies}), || text)?;
    if !is_whole {
        bail!("the audit log failed verification on at least one manager");
    }
    Ok(())
}

impl AuditRetentionArgs {
    async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let mut limits = ctx.client.audit_limits().await?;
        if self.days.is_some() || self.megabytes.is_some() {
            limits.days = self.days.unwrap_or(limits.days);
            limits.megabytes = self.megabytes.unwrap_or(limits.megabytes);
            ctx.client.set_audit_limits(limits).await?;
        }
        let AuditLimits { days, megabytes } = limits;
        self.report.print(&mut ctx.out, &limits, || {
            format!("audit log retention: {days} days, at most {megabytes} MB on each manager\n")
        })
    }
}
