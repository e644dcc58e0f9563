//! `swarm provider`: manages OIDC identity providers, such as GitLab for its CI pipelines.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use swarm_api_types::accounts::{CreateIdentityProviderRequest, UpdateIdentityProviderRequest};
use swarm_domain::access::{ClaimGrant, Entitlement};

use super::{RoleGrantAction, dashboard_url, warn_if_remote_api_closed, warn_of_port_error};
use crate::command_context::CommandContext;
use crate::os;
use crate::text::list::{FilterMatch, ListArgs, ListDefinition};
use crate::text::rows::{OutputRow, TableLayout};

/// The maximum size of an OIDC client secret, in bytes.
const MAX_CLIENT_SECRET_BYTES: usize = 4_096;

/// The subcommands of `swarm provider`, which manage OIDC identity providers.
#[derive(Debug, Subcommand)]
pub(crate) enum IdentityProviderCommand {
    /// Add an OIDC identity provider for CI pipelines or single sign-on
    Add(AddProviderArgs),
    /// List identity providers and the roles granted to their logins
    #[command(visible_alias = "list")]
    Ls(ListProvidersArgs),
    /// Update the audience, client ID, client secret or scopes of an identity provider
    Update(UpdateProviderArgs),
    /// Link an OIDC identity to an account
    Link(LinkOidcIdentityArgs),
    /// Unlink an OIDC identity from an account
    Unlink(LinkOidcIdentityArgs),
    /// Enable one or more identity providers that a restore or recovery has suspended
    #[command(after_help = "Examples:\n  swarm provider enable gitlab")]
    Enable(IdentityProviderNameArgs),
    /// Remove one or more identity providers and revoke their logins
    #[command(visible_alias = "remove", after_help = "Examples:\n  swarm provider rm gitlab")]
    Rm(IdentityProviderNameArgs),
}

/// The arguments of `swarm provider add`, which adds an OIDC identity provider.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm provider add gitlab --issuer https://gitlab.example.com --audience swarm-prod --ca ca.pem
  swarm grant gitlab deployer --stack shop --claim project_id=42 --claim ref_protected=true

  swarm provider add github --audience swarm-prod \\
      --issuer https://token.actions.githubusercontent.com
  swarm grant github deployer --stack shop --claim repository_id=42 --claim ref=refs/heads/main

  swarm provider add corp --issuer https://login.example.com --client-id swarm --client-secret FILE
  swarm grant corp viewer --claim groups=developers

CI pipelines send their ID token in the header `Authorization: Bearer TOKEN` to port 2376 of a
manager. For single sign-on to the dashboard, register https://MANAGER:2376/x/v1/login/NAME/done as
the redirect URI at the provider. Logins from a new provider have no permissions.")]
pub(crate) struct AddProviderArgs {
    /// Provider name
    name: String,
    /// Issuer URL, exactly as in the `iss` claim of the provider's tokens
    #[arg(long, value_name = "URL")]
    issuer: String,
    #[command(flatten)]
    settings: IdentityProviderFlags,
    /// Hostname or IP address that clients use to reach the managers, if it is not one of the managers' own
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Write the CA certificate that clients must trust to this file
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
}

/// The settings of an identity provider that `swarm provider update` can change.
#[derive(Args, Clone, Debug)]
struct IdentityProviderFlags {
    /// Audience (`aud` claim) that the ID tokens of CI pipelines must have
    #[arg(long, value_name = "TEXT")]
    audience: Option<String>,
    /// OIDC client ID for single sign-on to the dashboard
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
    /// Read the OIDC client secret from this file, or from standard input if "-"
    #[arg(long, value_name = "FILE")]
    client_secret: Option<String>,
    /// Scopes that single sign-on requests in addition to openid, separated by commas; "" restores the default: those of
    /// email, profile and groups that the provider accepts
    #[arg(long, value_name = "LIST")]
    scopes: Option<String>,
}

/// Splits the value of `--scopes` at commas and spaces.
fn split_scopes(list: &str) -> Vec<String> {
    list.split([',', ' ']).filter(|scope| !scope.is_empty()).map(str::to_owned).collect()
}

/// The arguments of `swarm provider update`, which changes the settings of an OIDC identity provider.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm provider update corp --client-secret FILE
  swarm provider update corp --scopes email,roles
  swarm provider update gitlab --audience swarm-test")]
pub(crate) struct UpdateProviderArgs {
    /// Provider name
    name: String,
    #[command(flatten)]
    settings: IdentityProviderFlags,
}

/// The arguments of `swarm provider link` and `unlink`, which link an OIDC identity to an account or remove that link.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm provider link corp anna --claim email=anna@example.com
  swarm provider unlink corp anna --claim email=anna@example.com")]
pub(crate) struct LinkOidcIdentityArgs {
    /// Provider name
    provider: String,
    /// Account name
    account: String,
    /// Claim that identifies the user; an email address matches only if the provider has verified it
    #[arg(long = "claim", value_name = "NAME=VALUE", required = true, value_parser = parse_claim)]
    claims: Vec<(String, String)>,
}

/// The arguments of `swarm provider ls`, which lists the OIDC identity providers.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm provider ls
  swarm provider ls --format '{{.Name}} {{.Issuer}}'")]
pub(crate) struct ListProvidersArgs {
    #[command(flatten)]
    list: ListArgs,
}

/// The provider names that `swarm provider enable` and `rm` operate on.
#[derive(Args, Clone, Debug)]
pub(crate) struct IdentityProviderNameArgs {
    /// Provider names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

/// Parses an OIDC token claim given as `NAME=VALUE`, such as `project_id=42`.
pub(super) fn parse_claim(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() && !value.is_empty() => {
            Ok((name.to_owned(), value.to_owned()))
        }
        _ => Err("expected a claim as NAME=VALUE, such as project_id=42".to_owned()),
    }
}

/// Grants or revokes a role, or a link to an account, for those OIDC logins of an identity provider whose token has the
/// given claims.
pub(super) async fn update_claim_grant(
    ctx: &mut CommandContext,
    change: RoleGrantAction,
    provider: &str,
    claims: Vec<(String, String)>,
    to: Entitlement,
) -> anyhow::Result<()> {
    let (grant, revoke) = change.fields(ClaimGrant { claims: BTreeMap::from_iter(claims), to });
    let request =
        UpdateIdentityProviderRequest { grant, revoke, ..UpdateIdentityProviderRequest::default() };
    let status = ctx.client.update_provider(provider, &request).await?;
    warn_of_port_error(ctx, &status)?;
    let logins = format!("the logins from {provider} with these claims");
    ctx.out.changed(provider, change.sentence("the access", &logins))?;
    Ok(())
}

const PROVIDERS: TableLayout = TableLayout {
    template: "{{.Name}}\t{{.Issuer}}\t{{.Audience}}\t{{.Client}}\t{{.Grants}}\t{{.Status}}",
    headings: &[
        ("Name", "NAME"),
        ("Issuer", "ISSUER"),
        ("Audience", "AUDIENCE"),
        ("Client", "CLIENT"),
        ("Scopes", "SCOPES"),
        ("Grants", "GRANTS"),
        ("Status", "STATUS"),
    ],
};

const PROVIDER_LIST: ListDefinition = ListDefinition {
    table: PROVIDERS,
    identifier: "{{.Name}}",
    filters: &[
        ("issuer", FilterMatch::Substring("Issuer")),
        ("name", FilterMatch::Prefix("Name")),
        ("status", FilterMatch::OneOf("Status", &["enabled", "suspended"])),
    ],
};

fn read_client_secret(file: Option<&str>) -> anyhow::Result<Option<String>> {
    let Some(file) = file else { return Ok(None) };
    let bytes = os::read_input(file, MAX_CLIENT_SECRET_BYTES)
        .with_context(|| format!("--client-secret: cannot read {file}"))?;
    ensure!(
        !bytes.is_empty() && bytes.len() <= MAX_CLIENT_SECRET_BYTES,
        "--client-secret: {file} is empty or too large"
    );
    let text = String::from_utf8(bytes).context("--client-secret: the file is not valid UTF-8")?;
    Ok(Some(text.trim().to_owned()))
}

impl IdentityProviderCommand {
    /// Runs a `swarm provider` subcommand.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Add(add) => add.run(ctx).await,
            Self::Ls(ListProvidersArgs { list }) => {
                let query = list.query(PROVIDER_LIST)?;
                let all = ctx.client.list_providers().await?;
                let rows = all.iter().map(|it| {
                    let grants: Vec<_> = it.grants.iter().map(ToString::to_string).collect();
                    OutputRow::default()
                        .with("Name", it.name.as_str())
                        .with("Issuer", it.issuer.as_str())
                        .with("Audience", it.audience.as_str())
                        .with("Client", it.client.as_str())
                        .with("Scopes", it.scopes.join(","))
                        .with("Grants", grants.join("; "))
                        .with("Status", if it.suspended { "suspended" } else { "enabled" })
                });
                query.print(&mut ctx.out, rows)
            }
            Self::Update(UpdateProviderArgs { name, settings }) => {
                let request = UpdateIdentityProviderRequest {
                    audience: settings.audience,
                    client: settings.client_id,
                    scopes: settings.scopes.as_deref().map(split_scopes),
                    secret: read_client_secret(settings.client_secret.as_deref())?,
                    ..UpdateIdentityProviderRequest::default()
                };
                let status = ctx.client.update_provider(&name, &request).await?;
                warn_of_port_error(ctx, &status)?;
                ctx.out.changed(&name, format_args!("Updated identity provider {name}"))?;
                Ok(())
            }
            Self::Link(LinkOidcIdentityArgs { provider, account, claims }) => {
                let to = Entitlement::Account(account);
                update_claim_grant(ctx, RoleGrantAction::Grant, &provider, claims, to).await
            }
            Self::Unlink(LinkOidcIdentityArgs { provider, account, claims }) => {
                let to = Entitlement::Account(account);
                update_claim_grant(ctx, RoleGrantAction::Revoke, &provider, claims, to).await
            }
            Self::Enable(IdentityProviderNameArgs { names }) => {
                let request = UpdateIdentityProviderRequest {
                    enable: true,
                    ..UpdateIdentityProviderRequest::default()
                };
                for name in &names {
                    let status = ctx.client.update_provider(name, &request).await?;
                    warn_of_port_error(ctx, &status)?;
                    ctx.out.changed(name, format_args!("Enabled identity provider {name}"))?;
                }
                Ok(())
            }
            Self::Rm(IdentityProviderNameArgs { names }) => {
                for name in &names {
                    ctx.client.remove_provider(name).await?;
                    ctx.out.changed(name, format_args!("Removed identity provider {name}"))?;
                }
                Ok(())
            }
        }
    }
}

impl AddProviderArgs {
    async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let Self { name, issuer, settings, address, ca } = self;
        let request = CreateIdentityProviderRequest {
            name: name.clone(),
            issuer,
            audience: settings.audience.unwrap_or_default(),
            client: settings.client_id.clone().unwrap_or_default(),
            secret: read_client_secret(settings.client_secret.as_deref())?.unwrap_or_default(),
            scopes: settings.scopes.as_deref().map(split_scopes).unwrap_or_default(),
            address: address.clone(),
        };
        let connection = ctx.client.create_provider(&request).await?.connection;
        warn_if_remote_api_closed(ctx, &connection)?;
        ctx.out.changed(&name, format_args!("Added identity provider {name}"))?;
        if let Some(file) = &ca {
            std::fs::write(file, &connection.root)
                .with_context(|| format!("cannot write {}", file.display()))?;
        }
        if let (Some(_), Some(page)) =
            (settings.client_id, dashboard_url(&connection, address.as_deref()))
        {
            ctx.out.note(format_args!(
                "Register this redirect URI at {name}: {page}x/v1/login/{name}/done"
            ))?;
        }
        ctx.out.note(format_args!(
            "Logins from this provider have no permissions yet. Grant a role, such as `swarm \
             grant {name} viewer --claim NAME=VALUE`; see `swarm grant --help`."
        ))?;
        Ok(())
    }
}
