//! `swarm stack git ls` and `inspect`.

use clap::Args;
use swarm_api_types::stacks::git_sources::ApiGitSource;
use swarm_domain::git_source::{GitBranch, GitCommit};
use swarm_values::units;

use crate::command_context::CommandContext;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::report::ReportArgs;
use crate::text::rows::{OutputRow, TableLayout};

const GIT_SOURCE_LIST: ListDefinition = ListDefinition {
    table: TableLayout {
        template: "{{.Name}}\t{{.Repository}}\t{{.Branch}}\t{{.Commit}}\t{{.State}}",
        headings: &[
            ("Name", "STACK"),
            ("Repository", "REPOSITORY"),
            ("Branch", "BRANCH"),
            ("Commit", "DEPLOYED"),
            ("State", "STATE"),
        ],
    },
    identifier: "{{.Name}}",
    filters: &[("name", FilterMatch::Prefix("Name")), ("state", FilterMatch::Prefix("State"))],
};

/// The arguments of `swarm stack git ls`, which lists the stacks that follow a git repository.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack git ls
  swarm stack git ls --filter state=failed")]
pub(crate) struct GitListArgs {
    #[command(flatten)]
    list: ListArgs,
}

/// The arguments of `swarm stack git inspect`, which shows the git source of a stack.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm stack git inspect shop
  swarm stack git inspect --format '{{.Status.Deployed}}' shop")]
pub(crate) struct GitInspectArgs {
    /// Stack name
    stack: String,
    #[command(flatten)]
    report: ReportArgs,
}

impl GitListArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let query = self.list.query(GIT_SOURCE_LIST)?;
        let row = |source: &ApiGitSource| {
            OutputRow::default()
                .with("Name", source.stack.as_str())
                .with("Repository", source.spec.url.as_str())
                .with("Branch", branch(source))
                .with("Commit", source.status.deployed.as_ref().map_or("", GitCommit::short))
                .with("State", source.state.clone())
        };
        let sources = ctx.client.list_git_sources().await?;
        query.print(&mut ctx.out, sources.iter().map(row))
    }
}

impl GitInspectArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let source = ctx.client.inspect_git_source(&self.stack).await?;
        self.report.print(&mut ctx.out, &source, || describe(&source))
    }
}

fn branch(source: &ApiGitSource) -> &str {
    source.spec.branch.as_ref().map_or("(default)", GitBranch::as_str)
}

fn describe(source: &ApiGitSource) -> String {
    let ApiGitSource { spec, status, .. } = source;
    let finished = status.finished.as_ref();
    let last_error = finished.and_then(|it| it.error.as_ref());
    let error = source.denial.as_ref().or(status.fetch_error.as_ref()).or(last_error);
    let enabled = |is_enabled| if is_enabled { "enabled" } else { "disabled" }.to_owned();
    let missing: Vec<_> = finished
        .iter()
        .flat_map(|it| &it.missing_permissions)
        .map(|it| format!("permission to {it}"))
        .collect();
    let fields = [
        ("Repository", spec.url.to_string()),
        ("Branch", branch(source).to_owned()),
        ("Files", spec.files.join(", ")),
        ("Profiles", spec.profiles.join(", ")),
        ("Variables", spec.variables.keys().cloned().collect::<Vec<_>>().join(", ")),
        ("Credentials", spec.credentials.clone().unwrap_or_default()),
        ("Registries", spec.registry_auth.keys().cloned().collect::<Vec<_>>().join(", ")),
        ("Interval", units::go_duration(spec.interval.0)),
        ("Pruning", enabled(spec.prune)),
        ("Webhook", enabled(source.webhook)),
        ("Owner", source.owner.clone().unwrap_or_default()),
        ("Deployed", status.deployed.as_ref().map(GitCommit::to_string).unwrap_or_default()),
        ("State", source.state.clone()),
        ("Error", error.cloned().unwrap_or_default()),
        ("Needs", missing.join("; ")),
    ];
    let lines = fields.iter().filter(|(_, value)| !value.is_empty());
    let lines = lines.map(|(name, value)| format!("{:13}{value}\n", format!("{name}:")));
    let output = finished.filter(|it| !it.output.is_empty()).map(|it| {
        format!("\nOutput of commit {} ({}):\n{}", it.commit.short(), it.at.brief(), it.output)
    });
    lines.chain(output).collect()
}
