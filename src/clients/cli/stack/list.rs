//! `swarm stack ls`, `ps`, `services` and `logs`.

use std::collections::BTreeMap;

use anyhow::bail;
use clap::Args;
use swarm_client::filters::FilterArgs;
use swarm_client::reply;
use swarm_client::stack::list_with_canaries;
use swarm_domain::collections::CollectMap as _;
use swarm_manifest::NAMESPACE;

use crate::command_context::CommandContext;
use crate::service;
use crate::service::logs::LogFlags;
use crate::task::tasks::{self, PsArgs};
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};

const STACKS: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.Services}}",
    headings: &[("Name", "NAME"), ("Services", "SERVICES"), ("Git", "GIT")],
};

const STACK_LIST: ListDefinition = ListDefinition {
    table: STACKS,
    identifier: "{{.Name}}",
    filters: &[("name", FilterMatch::Prefix("Name"))],
};

/// The arguments of `swarm stack ls`, which lists the stacks.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack ls
  swarm stack ls --format '{{.Name}}'")]
pub(crate) struct StackListArgs {
    #[command(flatten)]
    list: ListArgs,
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
  swarm stack logs --follow --tail 20 shop
  swarm stack logs --since 1h --grep request-4711 shop")]
pub(crate) struct StackLogsArgs {
    /// Stack name
    stack: String,
    #[command(flatten)]
    flags: LogFlags,
}

impl StackLogsArgs {
    /// Prints the log lines of all services of a stack.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let services = services(ctx, &self.stack).await?;
        let ids: Vec<String> = services.into_iter().map(|service| service.id).collect();
        self.flags.print(ctx, &ids).await
    }
}

/// Returns the services of a stack.
async fn services(ctx: &CommandContext, stack: &str) -> anyhow::Result<Vec<reply::ApiService>> {
    let services = list_with_canaries(&ctx.client, stack).await?;
    if services.is_empty() {
        bail!("nothing found in stack: {stack}");
    }
    Ok(services)
}

impl StackListArgs {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(STACK_LIST)?;
        let sources = ctx.client.list_git_sources().await?;
        // Docker's table has two columns, so the third appears only if a stack follows a repository.
        let table = TableLayout { template: "{{.Name}}\t{{.Services}}\t{{.Git}}", ..STACKS };
        let with_git = ListDefinition { table, ..STACK_LIST };
        let query = if sources.is_empty() { query } else { self.list.query(with_git)? };
        let filters = FilterArgs::default().with("label", NAMESPACE);
        let services = ctx.client.list_services(&filters).await?;
        let mut stacks: BTreeMap<&str, u64> =
            sources.iter().map(|it| (&*it.stack, 0)).collect_map();
        for name in services.iter().filter_map(|service| service.spec.labels.get(NAMESPACE)) {
            *stacks.entry(name).or_default() += 1;
        }
        let row = |(name, count): (&str, u64)| {
            let git = sources.iter().find(|it| it.stack == name).map(|it| it.state.clone());
            let row = OutputRow::default().with("Name", name).with("Services", count.to_string());
            row.with("Git", git.unwrap_or_default())
        };
        query.print(&mut ctx.out, stacks.into_iter().map(row))
    }
}

impl StackPsArgs {
    /// Lists the tasks of a stack.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let mine = format!("{NAMESPACE}={}", self.stack);
        let filters = self.args.filters(&ctx.client).await?.with("label", &mine);
        let found = ctx.client.list_tasks(&filters).await?;
        if found.is_empty() {
            // A stack that does not exist is an error, whereas one without matching tasks is an empty list.
            services(ctx, &self.stack).await?;
        }
        tasks::print(ctx, found, &self.args).await
    }
}

impl StackServicesArgs {
    /// Lists the services of a stack.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        services(ctx, &self.stack).await?;
        let mut args = self.args;
        args.filters.push(format!("label={NAMESPACE}={}", self.stack));
        service::list(ctx, &args).await
    }
}
