//! `swarm stack env`: the variables that the cluster stores for a stack.

use std::path::PathBuf;

use clap::Subcommand;
use swarm_api_types::stacks::stack_variables::{StoredVariable, UpdateStoredVariablesRequest};
use swarm_client::stack::files::read_env_file;
use swarm_domain::secret::masking::HIDDEN;
use swarm_domain::stack::Stack;
use swarm_values::{UsageError, env};

use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};

const VARIABLE_LIST: ListDefinition = ListDefinition {
    table: TableLayout {
        template: "{{.Name}}\t{{.EscapedValue}}",
        headings: &[("Name", "NAME"), ("Value", "VALUE"), ("EscapedValue", "VALUE")],
    },
    identifier: "{{.Name}}",
    filters: &[("name", FilterMatch::Prefix("Name"))],
};

/// The subcommands of `swarm stack env`.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum StackEnvCommand {
    /// Store variables for the next deployments of a stack
    #[command(after_help = "Examples:
  swarm stack env set shop DOMAIN=shop.example.com WORKERS=4
  swarm stack env set shop --env-file .env

Stored variables override .env, and stand in for a missing one. The shell overrides them.")]
    Set {
        /// Stack name; the stack need not be deployed yet
        #[arg(value_parser = stack_name)]
        stack: String,
        /// The variables; a NAME alone takes its value from the shell
        #[arg(value_name = "NAME=VALUE", required_unless_present = "env_file")]
        variables: Vec<String>,
        /// Store all variables of a file with the syntax of .env
        #[arg(long, value_name = "FILE")]
        env_file: Option<PathBuf>,
    },
    /// Remove stored variables of a stack
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  swarm stack env rm shop WORKERS"
    )]
    Rm {
        /// Stack name
        #[arg(value_parser = stack_name)]
        stack: String,
        /// The names of the variables
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// List the stored variables of a stack
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm stack env ls shop"
    )]
    Ls {
        /// Stack name
        #[arg(value_parser = stack_name)]
        stack: String,
        #[command(flatten)]
        list: ListArgs,
    },
}

impl StackEnvCommand {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Set { stack, variables, env_file } => {
                let mut set =
                    env_file.as_deref().map(read_env_file).transpose()?.unwrap_or_default().0;
                for argument in &variables {
                    set.extend([parse_variable(argument)?]);
                }
                update(ctx, &stack, &UpdateStoredVariablesRequest { set, remove: Vec::new() }).await
            }
            Self::Rm { stack, names: remove } => {
                update(ctx, &stack, &UpdateStoredVariablesRequest { remove, ..Default::default() })
                    .await
            }
            Self::Ls { stack, list } => {
                let query = list.query(VARIABLE_LIST)?;
                let variables = ctx.client.list_stack_variables(&stack).await?;
                query.print(&mut ctx.out, variables.into_iter().map(row))
            }
        }
    }
}

fn stack_name(name: &str) -> Result<String, String> {
    Stack::check_name(name).map(|()| name.to_owned())
}

/// Parses `NAME=VALUE`, or the name of a variable of the shell.
fn parse_variable(argument: &str) -> Result<(String, String), UsageError> {
    if let Some((name, value)) = argument.split_once('=') {
        return Ok((name.to_owned(), value.to_owned()));
    }
    let value = env::caller(argument).ok_or_else(|| {
        UsageError(format!(
            "the variable {argument} is not set: export it, or use {argument}=VALUE"
        ))
    })?;
    Ok((argument.to_owned(), value))
}

/// Changes the variables, and says when the change takes effect.
async fn update(
    ctx: &mut CommandContext,
    stack: &str,
    request: &UpdateStoredVariablesRequest,
) -> anyhow::Result<()> {
    let source = ctx.client.list_git_sources().await?.into_iter().find(|it| it.stack == stack);
    ctx.client.update_stack_variables(stack, request).await?;
    for name in request.set.keys() {
        ctx.out.changed(name, format_args!("Stored variable {name} of stack {stack}"))?;
    }
    for name in &request.remove {
        ctx.out.changed(name, format_args!("Removed variable {name} of stack {stack}"))?;
    }
    let Some(source) = source else {
        return Ok(ctx
            .out
            .note(format_args!("The next deployment of stack {stack} applies the change."))?);
    };
    for name in request.set.keys().filter(|it| source.spec.variables.contains_key(*it)) {
        ctx.out.note(format_args!(
            "Deployments from git override {name}: follow the repository again without --env {name}."
        ))?;
    }
    Ok(ctx.out.note(format_args!(
        "The next deployment applies the change: push a commit, or run `swarm stack git check --force {stack}`"
    ))?)
}

fn row(StoredVariable { name, value }: StoredVariable) -> OutputRow {
    let value = value.as_deref().unwrap_or(HIDDEN);
    let escaped =
        if value.contains(char::is_control) { format!("{value:?}") } else { value.to_owned() };
    OutputRow::default().with("Name", name).with("Value", value).with("EscapedValue", escaped)
}
