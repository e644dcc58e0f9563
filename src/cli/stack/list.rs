//! `swarm stack ls`, `ps`, `services` and `logs`.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Args;

use crate::cli::service;
use crate::cli::service::logs::LogFlags;
use crate::cli::shell::Shell;
use crate::cli::tasks::{self, PsArgs};
use crate::cli::text::rows::{ListArgs, Row, TableLayout};
use crate::client::filters::FilterArgs;
use crate::client::reply;
use crate::client::stack::list_with_canaries;
use crate::manifest::NAMESPACE;

const STACKS: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.Services}}",
    headings: &[("Name", "NAME"), ("Services", "SERVICES")],
};

/// The arguments of `swarm stack ls`, which lists the stacks.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack ls
  swarm stack ls --format '{{.Name}}'")]
pub(crate) struct StackListArgs {
    /// Output format: 'table', 'table TEMPLATE', 'json', or a Go template such as '{{.Name}}'
    #[arg(long, value_name = "FORMAT")]
    format: Option<String>,
}

/// The arguments of `swarm stack ps`, which lists the tasks of a stack.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack ps shop
  swarm stack ps --no-trunc --filter desired-state=running shop")]
pub(crate) struct StackPsArgs {
    /// Stack name
    stack: String,
    #[command(flatten)]
    args: PsArgs,
}

/// The arguments of `swarm stack services`, which lists the services of a stack.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack services shop
  swarm stack services --format '{{.Name}} {{.Replicas}}' shop")]
pub(crate) struct StackServicesArgs {
    /// Stack name
    stack: String,
    #[command(flatten)]
    args: ListArgs,
}

/// The arguments of `swarm stack logs`, which prints the logs of a stack's services.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack logs shop
  swarm stack logs --follow --tail 20 shop")]
pub(crate) struct StackLogsArgs {
    /// Stack name
    stack: String,
    #[command(flatten)]
    flags: LogFlags,
}

impl StackLogsArgs {
    /// Prints the log lines of all services of a stack.
    pub(crate) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        let services = services(shell, &self.stack).await?;
        let ids: Vec<String> = services.into_iter().map(|service| service.id).collect();
        self.flags.print(shell, &ids).await
    }
}

/// Returns the services of a stack.
///
/// # Errors
/// Fails if the stack has no services.
pub(super) async fn services(shell: &Shell, stack: &str) -> anyhow::Result<Vec<reply::ApiService>> {
    let services = list_with_canaries(&shell.client, stack).await?;
    if services.is_empty() {
        bail!("nothing found in stack: {stack}");
    }
    Ok(services)
}

impl StackListArgs {
    /// Lists stacks.
    pub(crate) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        let filters = FilterArgs::default().with("label", NAMESPACE);
        let services = shell.client.list_services(&filters).await?;
        let mut stacks: BTreeMap<&str, u64> = BTreeMap::new();
        for name in services.iter().filter_map(|service| service.spec.labels.get(NAMESPACE)) {
            *stacks.entry(name).or_default() += 1;
        }
        let row = |(name, count): (&str, u64)| {
            Row::default().with("Name", name).with("Services", count.to_string())
        };
        STACKS.print(&mut shell.out, self.format.as_deref(), stacks.into_iter().map(row).collect())
    }
}

impl StackPsArgs {
    /// Lists the tasks of a stack.
    pub(crate) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        let mine = format!("{NAMESPACE}={}", self.stack);
        let filters = self.args.filters(&shell.client).await?.with("label", &mine);
        let found = shell.client.list_tasks(&filters).await?;
        if found.is_empty() {
            bail!("nothing found in stack: {}", self.stack);
        }
        tasks::print(shell, found, &self.args).await
    }
}

impl StackServicesArgs {
    /// Lists the services of a stack.
    pub(crate) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        services(shell, &self.stack).await?;
        let mut args = self.args;
        args.filters.push(format!("label={NAMESPACE}={}", self.stack));
        service::list(shell, &args).await
    }
}
