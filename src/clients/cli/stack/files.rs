//! The stack files that a command reads, and `swarm stack config`.

use std::path::PathBuf;

use anyhow::bail;
use clap::Args;
use swarm_client::stack::files::{MergedStackFiles, StackFiles};
use swarm_manifest::{Stack, StackLoadOptions};
use swarm_values::UsageError;

use crate::command_context::CommandContext;
use crate::text::report::ReportArgs;

/// The flags that select a stack's files and control how they are loaded.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct StackFileFlags {
    /// Path to a Compose file, a Kubernetes manifest or a directory of manifests, or "-" for standard input. Later
    /// Compose files override earlier ones [default: compose.yaml or docker-compose.yml, and its override file]
    #[arg(short = 'c', long = "compose-file", value_name = "FILE", value_delimiter = ',')]
    files: Vec<PathBuf>,
    /// Read variables from this file [default: .env next to the first stack file]
    #[arg(long = "env-file", value_name = "FILE")]
    env_files: Vec<PathBuf>,
    /// Also include the services with this profile
    #[arg(long = "profile", value_name = "NAME")]
    profiles: Vec<String>,
    /// Traefik dynamic configuration (a YAML file or a directory) that defines the middlewares and TLS options that
    /// labels refer to as `name@file`
    #[arg(long, value_name = "FILE")]
    traefik_file: Vec<PathBuf>,
    /// Fail if the files contain unsupported options, instead of ignoring them
    #[arg(long)]
    strict: bool,
}

/// The arguments of `swarm stack config`, which prints a stack's files merged into one.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack config -c stack.yml -c production.yml > whole.yml
  swarm stack config -c compose.yml | docker stack deploy -c - shop")]
pub(crate) struct StackConfigArgs {
    #[command(flatten)]
    files: StackFileFlags,
    #[command(flatten)]
    report: ReportArgs,
}

impl StackConfigArgs {
    /// Prints the stack's files merged into one.
    pub(crate) fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let MergedStackFiles { yaml, json } =
            self.files.to_stack_files(ctx)?.merged(&mut ctx.out)?;
        match self.report.format() {
            None | Some("yaml") => Ok(ctx.out.text(yaml)?),
            Some(_) => self.report.print(&mut ctx.out, &json, String::new),
        }
    }
}

impl StackFileFlags {
    fn to_stack_files(&self, ctx: &mut CommandContext) -> anyhow::Result<StackFiles> {
        let Self { files, env_files, profiles, traefik_file, strict } = self.clone();
        let request =
            StackLoadOptions { files, env_files, profiles, ..StackLoadOptions::default() };
        let mut files =
            StackFiles { request, traefik_files: traefik_file, strict, ..StackFiles::default() };
        if !self.files.is_empty() {
            return Ok(files);
        }
        if !files.select_default_files()? {
            bail!(UsageError(format!(
                "there is no compose.yaml or docker-compose.yml in {} or above it: name the \
                 stack's file with -c FILE",
                std::env::current_dir()?.display()
            )));
        }
        let names: Vec<_> = files.request.files.iter().map(|it| it.display().to_string()).collect();
        ctx.out.note(format_args!("Using {}", names.join(" and ")))?;
        Ok(files)
    }

    /// Loads the stack under the given name, or else under the name in the files.
    pub(super) async fn stack(
        &self,
        ctx: &mut CommandContext,
        given: Option<&str>,
    ) -> anyhow::Result<Stack> {
        self.to_stack_files(ctx)?.stack(&mut ctx.session(), given).await
    }
}
