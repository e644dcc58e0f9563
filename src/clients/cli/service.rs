//! `swarm service` and its subcommands.

mod autoscale;
mod canary;
mod capacity;
mod create;
mod explain;
mod flags;
pub(super) mod follow;
mod lifecycle;
mod list;
pub(super) mod logs;
mod once;
mod pretty;
mod probes;
mod references;
mod register;
mod route;
mod scale;
mod schedule;
mod update;

use clap::Subcommand;
#[cfg(any(test, feature = "test-util"))]
pub(super) use logs::messages;

pub(super) use list::list;

use super::command_context::CommandContext;
use super::task::tasks::PsArgs;
use super::text::list::ListArgs;
use crate::monitoring::top::ServiceStatsArgs;

/// The subcommands of `swarm service`, which manage services and their tasks.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum ServiceCommand {
    /// Scale a service automatically by CPU, memory or request rate
    Autoscale(autoscale::AutoscaleArgs),
    /// Create a new service
    Create(Box<create::ServiceCreateArgs>),
    /// Explain where a service's tasks can be scheduled, and why not elsewhere
    #[command(after_help = "Examples:
  swarm service explain web")]
    Explain(explain::ExplainSchedulingArgs),
    /// Deregister an external service
    Deregister(register::DeregisterExternalServiceArgs),
    /// Display detailed information on one or more services
    Inspect(list::ServiceInspectArgs),
    /// Fetch the logs of a service or task
    Logs(logs::ServiceLogsArgs),
    /// List services
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm service ls
  swarm service ls --filter mode=global -q
  swarm service ls --format '{{.Name}} {{.Replicas}}'"
    )]
    Ls(ListArgs),
    /// Pause individual tasks, or all tasks of a service
    #[command(after_help = "Examples:
  swarm service pause web.2
  swarm service unpause web.2")]
    Pause(lifecycle::TaskLifecycleArgs),
    /// List the tasks of one or more services
    #[command(after_help = "Examples:
  swarm service ps web
  swarm service ps --no-trunc --filter desired-state=running web
  swarm service ps --format '{{.Name}} {{.Node}} {{.CurrentState}}' web")]
    Ps {
        /// Service names or IDs
        #[arg(value_name = "SERVICE", required = true)]
        services: Vec<String>,
        #[command(flatten)]
        args: PsArgs,
    },
    /// Register an external service, so that tasks can discover it by name
    Register(Box<register::RegisterExternalServiceArgs>),
    /// Restart individual tasks, or all tasks of a service, by replacing them
    #[command(after_help = "Examples:
  swarm service restart web.2
  swarm service restart web")]
    Restart(lifecycle::TaskLifecycleArgs),
    /// Remove one or more services
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  swarm service rm web api"
    )]
    Rm {
        /// Service names or IDs
        #[arg(value_name = "SERVICE", required = true)]
        services: Vec<String>,
    },
    /// Revert changes to a service's configuration
    Rollback(scale::ServiceRollbackArgs),
    /// Run a job now
    Run(schedule::RunJobArgs),
    /// List the recent runs of a cron job
    Runs(schedule::ListJobRunsArgs),
    /// Scale one or multiple replicated services
    Scale(scale::ScaleArgs),
    /// Start stopped tasks, or all tasks of a service
    #[command(after_help = "Examples:
  swarm service start web.2
  swarm service start web")]
    Start(lifecycle::TaskLifecycleArgs),
    /// Display a live stream of the resource usage of services' tasks
    Stats(ServiceStatsArgs),
    /// Stop individual tasks, or all tasks of a service, until they are started again
    #[command(after_help = "Examples:
  swarm service stop web.2
  swarm service stop web")]
    Stop(lifecycle::TaskLifecycleArgs),
    /// Unpause individual tasks, or all tasks of a service
    #[command(after_help = "Examples:
  swarm service unpause web.2")]
    Unpause(lifecycle::TaskLifecycleArgs),
    /// Update a service
    Update(Box<update::ServiceUpdateArgs>),
}

impl ServiceCommand {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Autoscale(command) => command.run(ctx).await,
            Self::Create(command) => command.run(ctx).await,
            Self::Deregister(command) => command.run(ctx).await,
            Self::Explain(command) => command.run(ctx).await,
            Self::Inspect(command) => command.run(ctx).await,
            Self::Logs(command) => command.run(ctx).await,
            Self::Ls(args) => list::list(ctx, &args).await,
            Self::Pause(places) => places.run(ctx, "pause").await,
            Self::Ps { services, args } => list::ps(ctx, &services, &args).await,
            Self::Register(command) => command.run(ctx).await,
            Self::Restart(places) => places.run(ctx, "restart").await,
            Self::Rm { services } => remove(ctx, &services).await,
            Self::Rollback(command) => command.run(ctx).await,
            Self::Run(command) => command.run(ctx).await,
            Self::Runs(command) => command.run(ctx).await,
            Self::Scale(command) => command.run(ctx).await,
            Self::Start(places) => places.run(ctx, "start").await,
            Self::Stats(command) => command.run(ctx).await,
            Self::Stop(places) => places.run(ctx, "stop").await,
            Self::Unpause(places) => places.run(ctx, "unpause").await,
            Self::Update(command) => command.run(ctx).await,
        }
    }
}

async fn remove(ctx: &mut CommandContext, names: &[String]) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    for name in names {
        match ctx.client.remove_service(name).await {
            Ok(()) => ctx.out.changed(name, format_args!("Removed service {name}"))?,
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    super::combine_failures(&failures)
}
