//! `swarm stack limit`: shows and sets the quota, the domains, the backup locations and the git repositories of stacks.

use clap::Args;
use swarm_console::os::StdoutKind;
use swarm_domain::cluster::stack_limits::StackLimits;
use swarm_domain::container::device_request::DeviceKind;
use swarm_values::{UsageError, number, units};

use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};

/// The arguments of `swarm stack limit`, which shows or sets a stack's resource quota, allowed domains and allowed backup
/// locations.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack limit shop --cpus 4 --memory 8G --tasks 30
  swarm stack limit shop --device gpu=2                 let its deployers use two GPUs
  swarm stack limit shop --domain shop.example.com --backup-location s3://backups/shop
  swarm stack limit shop --tasks none --domain none     remove two of the limits
  swarm stack limit                                     list the limits of all stacks

An option that is left out keeps its value. The stack need not exist yet.")]
pub(crate) struct StackLimitArgs {
    /// Stack name
    stack: Option<String>,
    /// The most CPUs that the stack's tasks may reserve, or 'none'
    #[arg(long, value_name = "CPUS", requires = "stack", value_parser = cpus)]
    cpus: Option<StackQuotaArg>,
    /// The most memory that the stack's tasks may reserve, or 'none'
    #[arg(long, value_name = "BYTES", requires = "stack", value_parser = memory)]
    memory: Option<StackQuotaArg>,
    /// The most tasks that the stack may run at a time, or 'none'
    #[arg(long, value_name = "COUNT", requires = "stack", value_parser = tasks)]
    tasks: Option<StackQuotaArg>,
    /// The most devices of a kind that the stack may hold, such as gpu=2, or KIND=none (repeatable)
    #[arg(long = "device", value_name = "KIND=COUNT", requires = "stack", value_parser = devices)]
    devices: Vec<(DeviceKind, StackQuotaArg)>,
    /// Allow routes only in this domain and its subdomains (repeatable; replaces the list), or 'none'
    #[arg(long = "domain", value_name = "DOMAIN", requires = "stack")]
    domains: Vec<String>,
    /// Allow deployers to back up to this directory or bucket (repeatable; replaces the list), or 'none'
    #[arg(long = "backup-location", value_name = "LOCATION", requires = "stack")]
    backup_locations: Vec<String>,
    /// Allow deployers to set an admin-only backup label to this value (repeatable; replaces the list), or 'none'
    #[arg(long = "backup-label", value_name = "KEY=VALUE", requires = "stack")]
    backup_labels: Vec<String>,
    /// Build commits with BuildKit, which has no resource limits and can reach the build node's network, images and cache
    #[arg(long, value_name = "BOOL", requires = "stack", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    buildkit: Option<bool>,
    /// Allow deployers to follow this git repository, or those below this URL (repeatable; replaces the list), or 'none'
    #[arg(long = "git-repository", value_name = "URL", requires = "stack")]
    git_repositories: Vec<String>,
    #[command(flatten)]
    list: ListArgs,
}

/// The option value that removes a limit.
const NO_LIMIT: &str = "none";

/// The value of a quota option of `swarm stack limit`, such as `--cpus`; `None` removes the quota.
#[derive(Clone, Copy, Debug)]
struct StackQuotaArg(Option<u64>);

fn quota(text: &str, parse: fn(&str) -> Result<i64, String>) -> Result<StackQuotaArg, String> {
    if text == NO_LIMIT {
        return Ok(StackQuotaArg(None));
    }
    let amount = u64::try_from(parse(text)?).map_err(|_| "the quota must not be negative")?;
    Ok(StackQuotaArg(Some(amount)))
}

fn cpus(text: &str) -> Result<StackQuotaArg, String> {
    quota(text, number::cpus)
}

fn memory(text: &str) -> Result<StackQuotaArg, String> {
    quota(text, number::bytes)
}

fn tasks(text: &str) -> Result<StackQuotaArg, String> {
    quota(text, |text| text.parse().map_err(|_| "expected a whole number, or 'none'".to_owned()))
}

fn devices(text: &str) -> Result<(DeviceKind, StackQuotaArg), String> {
    let (kind, count) = text.split_once('=').ok_or("expected KIND=COUNT, such as gpu=2")?;
    Ok((kind.parse()?, tasks(count)?))
}

const LIMIT_TABLE: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.CPUs}}\t{{.Memory}}\t{{.Tasks}}\t{{.Devices}}\t{{.Domains}}\t{{.BackupLocations}}\t{{.GitRepositories}}\t{{.Builder}}\t{{.BackupLabels}}",
    headings: &[
        ("Name", "STACK"),
        ("CPUs", "CPUS"),
        ("Memory", "MEMORY"),
        ("Tasks", "TASKS"),
        ("Devices", "DEVICES"),
        ("Domains", "DOMAINS"),
        ("BackupLocations", "BACKUP LOCATIONS"),
        ("GitRepositories", "GIT REPOSITORIES"),
        ("Builder", "BUILDER"),
        ("BackupLabels", "BACKUP LABELS"),
    ],
};

const LIMIT_LIST: ListDefinition = ListDefinition {
    table: LIMIT_TABLE,
    identifier: "{{.Name}}",
    filters: &[
        ("backup-location", FilterMatch::Prefix("BackupLocations")),
        ("domain", FilterMatch::Exact("Domains")),
        ("name", FilterMatch::Prefix("Name")),
    ],
};

impl StackLimitArgs {
    /// Changes the stack limits (quota, domains and backup locations) that the user gave options for, and prints the
    /// resulting limits.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(LIMIT_LIST)?;
        let cluster = ctx.client.inspect_swarm().await?;
        let mut spec = cluster.spec.clone();
        let Some(name) = &self.stack else {
            return query.print(&mut ctx.out, spec.stacks.iter().flatten().map(row));
        };
        let before = spec.limits_or_default(name);
        let limits = self.applied_to(before.clone())?;
        if limits != before {
            spec.set_stack_limits(limits.clone());
            spec.check_stack_limits().map_err(UsageError)?;
            ctx.client.check_cluster_version().await?;
            ctx.client.update_swarm(cluster.version, &spec, None).await?;
            ctx.out.note(format_args!("Updated the limits of stack {name}"))?;
        }
        if !query.is_default_table() || ctx.out.screen() == StdoutKind::Plain {
            return query.print(&mut ctx.out, [row(&limits)]);
        }
        // Most of the table's columns would be empty.
        let row = row(&limits);
        let values = LIMIT_TABLE.headings.iter().map(|(field, heading)| (heading, row.text(field)));
        for (heading, value) in values.filter(|(_, value)| !value.is_empty()) {
            ctx.out.line(format_args!("{heading:18}{value}"))?;
        }
        Ok(())
    }

    fn applied_to(&self, limits: StackLimits) -> Result<StackLimits, UsageError> {
        let list = |given: Vec<String>, before: Vec<String>| match given.is_empty() {
            true => before,
            false => given.into_iter().filter(|it| it != NO_LIMIT).collect(),
        };
        let domains = self.domains.iter().map(|it| it.trim_end_matches('.').to_ascii_lowercase());
        let allowed = limits.git_repositories.iter().map(ToString::to_string).collect();
        let repositories = list(self.git_repositories.clone(), allowed).into_iter();
        let repositories = repositories.map(|url| url.try_into().map_err(UsageError));
        let mut devices = limits.devices;
        for (kind, StackQuotaArg(count)) in &self.devices {
            devices.remove(kind);
            devices.extend(count.map(|count| (kind.clone(), count)));
        }
        Ok(StackLimits {
            name: limits.name,
            nano_cpus: self.cpus.map_or(limits.nano_cpus, |it| it.0),
            memory_bytes: self.memory.map_or(limits.memory_bytes, |it| it.0),
            tasks: self.tasks.map_or(limits.tasks, |it| it.0),
            devices,
            domains: list(domains.collect(), limits.domains),
            backup_locations: list(self.backup_locations.clone(), limits.backup_locations),
            backup_labels: list(self.backup_labels.clone(), limits.backup_labels),
            buildkit: self.buildkit.unwrap_or(limits.buildkit),
            git_repositories: repositories.collect::<Result<_, _>>()?,
        })
    }
}

fn row(limits: &StackLimits) -> OutputRow {
    let shown = |amount: Option<u64>, text: fn(i64) -> String| {
        amount.map(|it| text(i64::try_from(it).unwrap_or(i64::MAX))).unwrap_or_default()
    };
    let repositories: Vec<_> = limits.git_repositories.iter().map(ToString::to_string).collect();
    let devices: Vec<_> =
        limits.devices.iter().map(|(kind, count)| format!("{kind}={count}")).collect();
    OutputRow::default()
        .with("Name", limits.name.as_str())
        .with("CPUs", shown(limits.nano_cpus, units::cpus))
        .with("Memory", shown(limits.memory_bytes, units::bytes_size))
        .with("Tasks", shown(limits.tasks, |count| count.to_string()))
        .with("Devices", devices.join(", "))
        .with("Domains", limits.domains.join(", "))
        .with("BackupLocations", limits.backup_locations.join(", "))
        .with("GitRepositories", repositories.join(", "))
        .with("Builder", if limits.buildkit { "BuildKit" } else { "" })
        .with("BackupLabels", limits.backup_labels.join(", ").replace('\n', "\\n"))
}
