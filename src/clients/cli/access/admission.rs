//! `swarm admission`: manages admission webhooks, which may refuse or change the spec of a service before it is stored.

use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use swarm_api_types::admission_webhooks::{AdmissionWebhookResponse, SetAdmissionWebhookRequest};
use swarm_domain::Nanos;
use swarm_domain::cluster::admission_webhook::{
    AdmissionWebhookKind, MAX_CA_BYTES, MAX_SECRET_BYTES, WebhookFailurePolicy,
};
use swarm_domain::text::{duration, units};

use crate::command_context::CommandContext;
use crate::os;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};

/// The subcommands of `swarm admission`, which manage admission webhooks.
#[derive(Debug, Subcommand)]
pub(crate) enum AdmissionCommand {
    /// Add an admission webhook, or replace all its settings
    Set(SetAdmissionWebhookArgs),
    /// List admission webhooks
    #[command(visible_alias = "list", after_help = "Examples:\n  swarm admission ls")]
    Ls(ListArgs),
    /// Remove one or more admission webhooks
    #[command(visible_alias = "remove", after_help = "Examples:\n  swarm admission rm images")]
    Rm {
        /// Webhook names
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// The arguments of `swarm admission set`, which adds or replaces an admission webhook.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm admission set images --url https://policy.example.com/images --secret webhook.key
  swarm admission set defaults --url https://10.0.0.5:8443 --ca ca.pem --mutating

The managers post each new spec of a service to the URL before they store it. Services that already
run are not reviewed until they change.")]
pub(crate) struct SetAdmissionWebhookArgs {
    /// Webhook name; mutating webhooks are called in the order of their names
    name: String,
    /// HTTPS URL of the webhook, which every manager must be able to reach
    #[arg(long, value_name = "URL")]
    url: String,
    /// Let the webhook change specs, in addition to refusing them
    #[arg(long)]
    mutating: bool,
    /// Time limit of one call, from 1s to 30s (default 10s)
    #[arg(long, value_name = "DURATION", value_parser = duration::parse_extended)]
    timeout: Option<Nanos>,
    /// What happens if the webhook gives no valid response: "fail" refuses the spec, "ignore" skips the webhook
    #[arg(long, value_name = "POLICY", default_value = "fail", value_parser = parse_failure_policy)]
    failure_policy: WebhookFailurePolicy,
    /// Trust the CA certificates in this file instead of those of the managers' hosts
    #[arg(long, value_name = "FILE")]
    ca: Option<String>,
    /// Sign requests with the key in this file, or from standard input if "-"
    #[arg(long, value_name = "FILE")]
    secret: Option<String>,
    /// Stack that admins may change without a review, such as the one that runs the webhook
    #[arg(long, value_name = "STACK")]
    exempt_stack: Option<String>,
}

fn parse_failure_policy(text: &str) -> Result<WebhookFailurePolicy, String> {
    let mut all = [WebhookFailurePolicy::Fail, WebhookFailurePolicy::Ignore].into_iter();
    all.find(|it| it.as_str() == text).ok_or_else(|| "expected fail or ignore".to_owned())
}

const WEBHOOK_LIST: ListDefinition = ListDefinition {
    table: TableLayout {
        template: "{{.Name}}\t{{.Kind}}\t{{.URL}}\t{{.Timeout}}\t{{.FailurePolicy}}\t{{.Signed}}\t{{.ExemptStack}}",
        headings: &[
            ("Name", "NAME"),
            ("Kind", "KIND"),
            ("URL", "URL"),
            ("Timeout", "TIMEOUT"),
            ("FailurePolicy", "FAILURE POLICY"),
            ("Signed", "SIGNED"),
            ("ExemptStack", "EXEMPT STACK"),
        ],
    },
    identifier: "{{.Name}}",
    filters: &[
        ("kind", FilterMatch::OneOf("Kind", &["mutating", "validating"])),
        ("name", FilterMatch::Prefix("Name")),
    ],
};

impl AdmissionCommand {
    /// Runs a `swarm admission` subcommand.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Set(args) => {
                let request = args.into_request()?;
                ctx.client.set_admission_webhook(&request).await?;
                Ok(ctx.out.changed(
                    &request.name,
                    format_args!("Saved admission webhook {}", request.name),
                )?)
            }
            Self::Ls(list) => {
                let query = list.query(WEBHOOK_LIST)?;
                let webhooks = ctx.client.list_admission_webhooks().await?;
                query.print(&mut ctx.out, webhooks.iter().map(row))
            }
            Self::Rm { names } => {
                for name in &names {
                    ctx.client.remove_admission_webhook(name).await?;
                    ctx.out.changed(name, format_args!("Removed admission webhook {name}"))?;
                }
                Ok(())
            }
        }
    }
}

impl SetAdmissionWebhookArgs {
    fn into_request(self) -> anyhow::Result<SetAdmissionWebhookRequest> {
        let kind = if self.mutating {
            AdmissionWebhookKind::Mutating
        } else {
            AdmissionWebhookKind::Validating
        };
        Ok(SetAdmissionWebhookRequest {
            ca: read_text("--ca", self.ca.as_deref(), MAX_CA_BYTES)?,
            secret: read_text("--secret", self.secret.as_deref(), MAX_SECRET_BYTES)?,
            name: self.name,
            url: self.url,
            kind,
            timeout: self.timeout,
            failure_policy: self.failure_policy,
            exempt_stack: self.exempt_stack.unwrap_or_default(),
        })
    }
}

/// Reads the file that a flag names, without leading and trailing white space. Returns "" if the flag is absent.
fn read_text(flag: &str, file: Option<&str>, limit: usize) -> anyhow::Result<String> {
    let Some(file) = file else { return Ok(String::new()) };
    let bytes =
        os::read_input(file, limit).with_context(|| format!("{flag}: cannot read {file}"))?;
    ensure!(bytes.len() <= limit, "{flag}: {file} is larger than the limit of {limit} bytes");
    let text =
        String::from_utf8(bytes).with_context(|| format!("{flag}: {file} is not a text file"))?;
    ensure!(!text.trim().is_empty(), "{flag}: {file} is empty");
    Ok(text.trim().to_owned())
}

fn row(webhook: &AdmissionWebhookResponse) -> OutputRow {
    OutputRow::default()
        .with("Name", webhook.name.as_str())
        .with("Kind", webhook.kind.as_str())
        .with("URL", webhook.url.as_str())
        .with("Timeout", units::go_duration(webhook.timeout.0))
        .with("FailurePolicy", webhook.failure_policy.as_str())
        .with("Signed", if webhook.signed { "yes" } else { "no" })
        .with("ExemptStack", webhook.exempt_stack.as_str())
}
