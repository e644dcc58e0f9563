//! `swarm secret` and `swarm config`, which share their subcommands.

mod set;

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use serde_json::json;
use swarm_client::engine_api::secrets_and_configs::SecretOrConfigKind;
use swarm_client::{ApiError, reply};
use swarm_domain::collections::DynSort as _;
use swarm_domain::secret::{MAX_CONFIG_BYTES, MAX_SECRET_BYTES};
use swarm_domain::text::base64;
use swarm_values::env::pairs;

use super::command_context::CommandContext;
use super::inspect::InspectResults;
use super::os;
use super::text::list::{FilterMatch, ListArgs, ListDefinition};
use super::text::rows::{OutputRow, TableLayout};
use super::text::units;

const fn max_bytes(kind: SecretOrConfigKind) -> usize {
    match kind {
        SecretOrConfigKind::Secret => MAX_SECRET_BYTES,
        SecretOrConfigKind::Config => MAX_CONFIG_BYTES,
    }
}

const fn listing(kind: SecretOrConfigKind) -> ListDefinition {
    let table = match kind {
        SecretOrConfigKind::Secret => SECRETS,
        SecretOrConfigKind::Config => CONFIGS,
    };
    let filters = &[
        ("id", FilterMatch::Daemon),
        ("label", FilterMatch::Daemon),
        ("name", FilterMatch::Daemon),
        ("names", FilterMatch::Daemon),
    ];
    ListDefinition { table, identifier: "{{.ID}}", filters }
}

/// The subcommands of `swarm secret` and `swarm config`, which manage secrets and configs.
#[derive(Clone, Debug, Subcommand)]
pub(crate) enum SecretOrConfigCommand {
    /// Create a secret or config from a file, or from standard input
    #[command(after_help = "Examples:
  swarm secret create db_password ./password.txt
  openssl rand -hex 16 | swarm secret create db_password -
  swarm config create -l env=prod nginx.conf ./nginx.conf")]
    Create(SecretOrConfigCreateArgs),
    /// Display detailed information on one or more secrets or configs
    #[command(after_help = "Examples:
  swarm secret inspect db_password
  swarm config inspect --pretty nginx.conf")]
    Inspect(SecretOrConfigInspectArgs),
    /// List secrets or configs
    #[command(
        visible_alias = "list",
        after_help = "Examples:
  swarm secret ls
  swarm config ls --filter label=env=prod --format '{{.Name}}'"
    )]
    Ls(ListArgs),
    /// Remove one or more unused secrets or configs
    #[command(
        visible_alias = "remove",
        after_help = "Examples:
  swarm secret rm db_password"
    )]
    Rm(SecretOrConfigRemoveArgs),
    /// Create a secret or config or replace its value, and restart the services that use it
    #[command(after_help = "Examples:
  swarm secret set --stack shop api-key ./key.txt
  swarm secret set --stack shop session-key --generate
  swarm config set nginx.conf ./nginx.conf")]
    Set(set::SetValueArgs),
}

/// The arguments of `swarm secret rm` and `swarm config rm`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SecretOrConfigRemoveArgs {
    /// Names or IDs
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Remove it even if backups, routes or ACME orders use it; has no effect if a service's containers use it
    #[arg(short, long)]
    force: bool,
}

/// The arguments of `swarm secret create` and `swarm config create`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SecretOrConfigCreateArgs {
    /// Name of the secret or config
    name: String,
    /// File to read the content from, or "-" for standard input
    #[arg(value_name = "FILE|-")]
    file: String,
    /// Labels (key=value)
    #[arg(short, long = "label", value_name = "KEY=VALUE")]
    labels: Vec<String>,
    /// Template driver: golang expands placeholders such as {{.Node.Hostname}} and {{env "NAME"}} for each task
    #[arg(long, value_name = "DRIVER")]
    template_driver: Option<String>,
}

/// The arguments of `swarm secret inspect` and `swarm config inspect`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SecretOrConfigInspectArgs {
    /// Names or IDs
    #[arg(value_name = "NAME", required = true)]
    names: Vec<String>,
    /// Output format: 'json', or a Go template such as '{{.Spec.Name}}'
    #[arg(short, long, value_name = "FORMAT")]
    format: Option<String>,
    /// Print the information in a human friendly format
    #[arg(long, conflicts_with = "format")]
    pretty: bool,
}

const SECRETS: TableLayout = TableLayout {
    template: "{{.ID}}\t{{.Name}}\t{{.Driver}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    headings: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("Driver", "DRIVER"),
        ("CreatedAt", "CREATED"),
        ("UpdatedAt", "UPDATED"),
        ("Labels", "LABELS"),
    ],
};

const CONFIGS: TableLayout = TableLayout {
    template: "{{.ID}}\t{{.Name}}\t{{.CreatedAt}}\t{{.UpdatedAt}}",
    headings: &[
        ("ID", "ID"),
        ("Name", "NAME"),
        ("CreatedAt", "CREATED"),
        ("UpdatedAt", "UPDATED"),
        ("Labels", "LABELS"),
    ],
};

impl SecretOrConfigCommand {
    pub(crate) async fn run(
        self,
        kind: SecretOrConfigKind,
        ctx: &mut CommandContext,
    ) -> anyhow::Result<()> {
        match self {
            Self::Create(args) => create(kind, ctx, &args).await,
            Self::Inspect(args) => inspect(kind, ctx, &args).await,
            Self::Ls(args) => list(kind, ctx, &args).await,
            Self::Set(args) => args.run(kind, ctx).await,
            Self::Rm(args) => remove(kind, ctx, &args).await,
        }
    }
}

fn read_value(kind: SecretOrConfigKind, file: &str) -> anyhow::Result<Vec<u8>> {
    let bytes = os::read_input(file, max_bytes(kind))
        .with_context(|| format!("error reading content from {file:?}"))?;
    if bytes.is_empty() || bytes.len() >= max_bytes(kind) {
        let word = kind.singular();
        bail!("{word} data must be larger than 0 and less than {} bytes", max_bytes(kind));
    }
    Ok(bytes)
}

async fn create(
    kind: SecretOrConfigKind,
    ctx: &mut CommandContext,
    args: &SecretOrConfigCreateArgs,
) -> anyhow::Result<()> {
    let bytes = read_value(kind, &args.file)?;
    let templating = args.template_driver.as_ref().map(|name| json!({ "Name": name }));
    let body = json!({
        "Templating": templating,
        "Name": args.name,
        "Labels": pairs(&args.labels),
        "Data": base64::encode(&bytes),
    });
    match ctx.client.create_payload(kind, &body).await {
        Err(error) if error.downcast_ref::<ApiError>().is_some_and(|it| it.status == 409) => {
            let (word, name) = (kind.singular(), &args.name);
            bail!("{error}: replace its value with `swarm {word} set {name} FILE`")
        }
        created => {
            ctx.out.line(created?.id)?;
            Ok(ctx.out.note(format_args!("Created {} {}", kind.singular(), args.name))?)
        }
    }
}

async fn list(
    kind: SecretOrConfigKind,
    ctx: &mut CommandContext,
    args: &ListArgs,
) -> anyhow::Result<()> {
    let query = args.query(listing(kind))?;
    let mut found = ctx.client.list_payloads(kind, &query.daemon_filters()).await?;
    found.dyn_sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    let now = os::now();
    let rows = found.iter().map(|secret_or_config| {
        let row = OutputRow::default()
            .with("ID", secret_or_config.id.as_str())
            .with("Name", secret_or_config.spec.name.as_str())
            .with("CreatedAt", units::ago(&secret_or_config.created_at, now))
            .with("UpdatedAt", units::ago(&secret_or_config.updated_at, now))
            .with_labels(&secret_or_config.spec.labels);
        match kind {
            SecretOrConfigKind::Secret => row.with("Driver", ""),
            SecretOrConfigKind::Config => row,
        }
    });
    query.print(&mut ctx.out, rows)
}

async fn inspect(
    kind: SecretOrConfigKind,
    ctx: &mut CommandContext,
    args: &SecretOrConfigInspectArgs,
) -> anyhow::Result<()> {
    let mut found = InspectResults::default();
    for name in &args.names {
        found.add(ctx.client.inspect_payload_raw(kind, name).await)?;
    }
    if !args.pretty {
        found.print(&mut ctx.out, args.format.as_deref())?;
        return found.end();
    }
    for object in &found.objects {
        let secret_or_config: reply::ApiSecretOrConfig = serde_json::from_slice(object.as_bytes())?;
        ctx.out.text(pretty(kind, &secret_or_config))?;
    }
    found.end()
}

fn pretty(kind: SecretOrConfigKind, secret_or_config: &reply::ApiSecretOrConfig) -> String {
    let mut text =
        format!("ID:\t\t\t{}\nName:\t\t\t{}\n", secret_or_config.id, secret_or_config.spec.name);
    if !secret_or_config.spec.labels.is_empty() {
        text.push_str("Labels:\n");
        for (key, value) in &secret_or_config.spec.labels {
            text.push_str(&format!(" - {key}={value}\n"));
        }
    }
    text.push_str(&format!("Created at:            \t{}\n", secret_or_config.created_at));
    text.push_str(&format!("Updated at:            \t{}\n", secret_or_config.updated_at));
    let data = secret_or_config.spec.extra.get("Data").and_then(|data| data.as_str());
    if let (SecretOrConfigKind::Config, Some(bytes)) =
        (kind, data.and_then(|data| base64::decode(data).ok()))
    {
        text.push_str(&format!("Data:\n{}\n", String::from_utf8_lossy(&bytes)));
    }
    text
}

async fn remove(
    kind: SecretOrConfigKind,
    ctx: &mut CommandContext,
    args: &SecretOrConfigRemoveArgs,
) -> anyhow::Result<()> {
    let mut failures = Vec::new();
    for name in &args.names {
        match ctx.client.remove_payload(kind, name, args.force).await {
            Ok(()) => ctx.out.changed(name, format_args!("Removed {} {name}", kind.singular()))?,
            Err(error) => failures.push(format!("{error:#}")),
        }
    }
    super::combine_failures(&failures)
}
