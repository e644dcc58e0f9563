//! `swarm user`, `token`, `provider`, `grant`, `revoke` and `can`: authentication and role-based access control (RBAC)
//! for the remote API.

pub(crate) mod admission;
pub(crate) mod audit;
mod bundle;
mod can;
mod list;
mod provider;

use std::fmt;
use std::path::Path;

use anyhow::Context;
use clap::{Args, Subcommand};

pub(super) use bundle::ContextArchive;
pub(crate) use can::CheckPermissionArgs;
pub(crate) use provider::IdentityProviderCommand;

use swarm_api_types::accounts::{
    CreateAccountRequest, IssueKeyRequest, RemoteApiAccessDetails, RemoteApiPortStatus,
    UpdateAccountRequest,
};
use swarm_domain::access::{AccessRole, Entitlement, KeyKind, RoleGrant};
use swarm_domain::text::duration::DurationSyntax;
use swarm_domain::text::shell;
use swarm_values::UsageError;

use self::list::{ListAccountCredentialsArgs, ListUsersArgs};
use super::command_context::CommandContext;
use super::os;

/// The subcommands of `swarm user`, which manage user and service accounts.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Create an account; for a person, also write a file for `docker context import`
    Add(AddUserArgs),
    /// List accounts and their roles
    #[command(visible_alias = "list")]
    Ls(ListUsersArgs),
    /// Issue a new client certificate and Docker context file for an account
    Renew(RenewUserArgs),
    /// Disable one or more accounts
    #[command(after_help = "Examples:\n  swarm user disable anna")]
    Disable(AccountNamesArgs),
    /// Enable one or more disabled or suspended accounts
    #[command(after_help = "Examples:\n  swarm user enable anna")]
    Enable(AccountNamesArgs),
    /// Remove one or more accounts and revoke their tokens and certificates
    #[command(visible_alias = "remove", after_help = "Examples:\n  swarm user rm anna")]
    Rm(AccountNamesArgs),
}

/// The subcommands of `swarm token`, which create API tokens, and list and revoke API tokens and client certificates.
#[derive(Debug, Subcommand)]
pub(crate) enum TokenCommand {
    /// Create an API token for an account; the token is shown only once
    Create(CreateTokenArgs),
    /// List the keys (API tokens and client certificates) of accounts
    #[command(visible_alias = "list")]
    Ls(ListAccountCredentialsArgs),
    /// Revoke one or more keys (API tokens or client certificates)
    #[command(visible_alias = "remove")]
    Rm(RevokeAccountCredentialsArgs),
}

/// The arguments of `swarm user add`, which creates a user or service account.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm user add anna                                   write anna.dockercontext; import it with
                                                        docker context import anna FILE
  swarm user add ci --program                           a service account: see `swarm token create`
  swarm user add anna --address swarm.example.org       use one DNS name for all managers

A new account has no permissions: see `swarm grant`.")]
pub(crate) struct AddUserArgs {
    /// Account name
    name: String,
    /// Create a service account, which authenticates with an API token
    #[arg(long, conflicts_with_all = ["address", "expires"])]
    program: bool,
    #[command(flatten)]
    bundle: ContextFileArgs,
}

/// The arguments of `swarm user renew`, which issues a new client certificate for an account.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm user renew anna

Existing keys stay valid until they expire: see `swarm token ls anna` and `swarm token rm`.")]
pub(crate) struct RenewUserArgs {
    /// Account name
    name: String,
    #[command(flatten)]
    bundle: ContextFileArgs,
}

/// Options for the Docker context file that `swarm user add` and `swarm user renew` write.
#[derive(Args, Clone, Debug)]
struct ContextFileArgs {
    /// Hostname or IP address that clients use to reach the managers [default: write one file per manager address]
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Lifetime of the client certificate, such as 12h or 90d; at most 366d [default: 90d]
    #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
    expires: Option<u64>,
}

/// The account names that `swarm user disable`, `enable` and `rm` operate on.
#[derive(Args, Clone, Debug)]
pub(crate) struct AccountNamesArgs {
    /// Account names
    #[arg(required = true, value_name = "NAME")]
    names: Vec<String>,
}

/// The arguments of `swarm token create`, which creates an API token for an account.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm token create ci --expires 90d

Clients send the token to port 2376 of a manager, in the header `Authorization: Bearer TOKEN` or as
a basic authentication password. They must trust the CA certificate that --ca writes.")]
pub(crate) struct CreateTokenArgs {
    /// Account name
    name: String,
    /// Lifetime of the token, such as 12h or 90d; at most 366d [default: 90d]
    #[arg(long, value_name = "TIME", value_parser = parse_lifetime)]
    expires: Option<u64>,
    /// Hostname or IP address that clients use to reach the managers, if it is not one of the managers' own
    #[arg(long, value_name = "HOST")]
    address: Option<String>,
    /// Write the CA certificate that clients must trust to this file
    #[arg(long, value_name = "FILE")]
    ca: Option<std::path::PathBuf>,
}

/// The arguments of `swarm token rm`, which revokes an account's API tokens or client certificates.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm token rm ci 5f0c3a9be712")]
pub(crate) struct RevokeAccountCredentialsArgs {
    /// Account name
    name: String,
    /// Key IDs, as shown by `swarm token ls`
    #[arg(required = true, value_name = "KEY")]
    keys: Vec<String>,
}

/// The arguments of `swarm grant` and `swarm revoke`, which grant or revoke a role for an account or for an identity
/// provider's logins.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm grant anna viewer                    read everything except secrets
  swarm grant anna deployer --stack shop     deploy the stack shop, without access to hosts
  swarm grant anna deployer --label team=a   change objects with this label, in any stack
  swarm grant anna deployer --stack shop --exec
                                             also run commands in the stack's containers
  swarm revoke anna viewer
  swarm grant gitlab deployer --stack shop --claim project_id=42 --claim ref_protected=true
                                             for a project's CI jobs: see `swarm provider add`

Roles are additive: viewer, deployer, operator (can also change nodes), admin (full access).")]
pub(crate) struct GrantArgs {
    /// Account name, or the name of an identity provider if --claim is given
    name: String,
    /// Role: viewer, deployer, operator or admin
    role: AccessRole,
    /// Limit the role to this stack
    #[arg(long, value_name = "STACK")]
    stack: Vec<String>,
    /// Limit the role to services, secrets, configs and networks with this label
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "stack")]
    label: Vec<String>,
    /// Also allow `swarm exec` in containers that have no access to their host
    #[arg(long)]
    exec: bool,
    /// Apply to OIDC logins whose token has this claim; if repeated, all claims must match
    #[arg(long = "claim", value_name = "NAME=VALUE", value_parser = provider::parse_claim)]
    claims: Vec<(String, String)>,
}

/// Parses a lifetime in hours or days, such as `12h` or `90d`, and returns it in seconds.
fn parse_lifetime(text: &str) -> Result<u64, String> {
    let wrong = || format!("invalid duration {text:?}: expected hours or days, such as 12h or 90d");
    let seconds = DurationSyntax::Extended.parse(text).ok().map(|duration| duration.as_secs());
    seconds.filter(|seconds| *seconds > 0).ok_or_else(wrong)
}

/// Returns the dashboard's URL: at its host name if it is published, or else at the remote API port, unless that is disabled.
fn dashboard_url(connection: &RemoteApiAccessDetails, address: Option<&str>) -> Option<String> {
    if let Some(host) = &connection.dashboard_host {
        return Some(format!("https://{host}/"));
    }
    let host = address.or_else(|| connection.managers.first().map(String::as_str))?;
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    (connection.port != 0).then(|| format!("https://{host}:{}/", connection.port))
}

/// Whether a command grants a role or revokes it.
#[derive(Clone, Copy, Debug)]
enum RoleGrantAction {
    Grant,
    Revoke,
}

impl RoleGrantAction {
    fn sentence(self, what: impl fmt::Display, holder: &str) -> String {
        match self {
            Self::Grant => format!("Granted {what} to {holder}"),
            Self::Revoke => format!("Revoked {what} from {holder}"),
        }
    }

    /// Returns the `grant` and `revoke` fields of an API request that changes roles. The given value goes into the field
    /// for this action (grant or revoke); the other field is `None`.
    const fn fields<T>(self, grant: T) -> (Option<T>, Option<T>) {
        match self {
            Self::Grant => (Some(grant), None),
            Self::Revoke => (None, Some(grant)),
        }
    }
}

impl UserCommand {
    /// Runs a `swarm user` subcommand.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Add(add) => add.run(ctx).await,
            Self::Renew(renew) => renew.bundle.write(ctx, &renew.name, ExistingFile::Replace).await,
            Self::Ls(list) => list.run(ctx).await,
            Self::Disable(names) => names.set_disabled(ctx, true).await,
            Self::Enable(names) => names.set_disabled(ctx, false).await,
            Self::Rm(AccountNamesArgs { names }) => {
                for name in &names {
                    ctx.client.remove_account(name).await?;
                    ctx.out.changed(name, format_args!("Removed account {name}"))?;
                }
                Ok(())
            }
        }
    }
}

impl AccountNamesArgs {
    #[expect(clippy::fn_params_excessive_bools, reason = "a setter")]
    async fn set_disabled(&self, ctx: &mut CommandContext, disabled: bool) -> anyhow::Result<()> {
        let request =
            UpdateAccountRequest { disabled: Some(disabled), ..UpdateAccountRequest::default() };
        for name in &self.names {
            let status = ctx.client.update_account(name, &request).await?;
            warn_of_port_error(ctx, &status)?;
            let verb = if disabled { "Disabled" } else { "Enabled" };
            ctx.out.changed(name, format_args!("{verb} account {name}"))?;
        }
        Ok(())
    }
}

impl AddUserArgs {
    async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let Self { name, program, bundle } = self;
        ctx.client.create_account(&CreateAccountRequest { name: name.clone(), program }).await?;
        if program {
            ctx.out.changed(&name, format_args!("Created account {name}"))?;
            ctx.out.note(format_args!(
                "Next: `swarm grant {name} viewer`, then `swarm token create {name}`"
            ))?;
            return Ok(());
        }
        bundle.write(ctx, &name, ExistingFile::Keep).await?;
        ctx.out.note(format_args!(
            "{name} has no permissions yet. Grant a role, such as `swarm grant {name} viewer`; \
             see `swarm grant --help`."
        ))?;
        Ok(())
    }
}

/// What happens to a context file of the same name.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ExistingFile {
    Keep,
    Replace,
}

impl ContextFileArgs {
    /// Returns these options as shell words, each after a space.
    fn flags(&self) -> String {
        let address = self.address.iter().map(|it| format!(" --address {}", shell::quote(it)));
        address.chain(self.expires.map(|it| format!(" --expires {it}s"))).collect()
    }

    /// Issues a client certificate and writes it to files for `docker context import`.
    async fn write(
        &self,
        ctx: &mut CommandContext,
        name: &str,
        existing: ExistingFile,
    ) -> anyhow::Result<()> {
        let request = IssueKeyRequest {
            kind: KeyKind::Certificate,
            seconds: self.expires,
            address: self.address.clone(),
        };
        let made = ctx.client.issue_key(name, &request).await?;
        warn_if_remote_api_closed(ctx, &made.connection)?;
        let hosts = self
            .address
            .clone()
            .map_or_else(|| made.connection.managers.clone(), |host| vec![host]);
        for (index, host) in hosts.iter().enumerate() {
            let context =
                if index == 0 { name.to_owned() } else { format!("{name}-{}", index + 1) };
            let file = format!("{context}.dockercontext");
            let bytes = bundle::context_archive(&context, host, &hosts, &made)?;
            let write = match existing {
                ExistingFile::Keep => os::write_private,
                ExistingFile::Replace => os::replace_private,
            };
            write(Path::new(&file), &bytes).with_context(|| {
                format!(
                    "cannot write {file}; run `swarm user renew {name}{}` to write or replace it",
                    self.flags()
                )
            })?;
            ctx.out.line(&file)?;
        }
        let until = made.until.split('T').next().unwrap_or_default();
        ctx.out.note(format_args!(
            "The file contains a private key; send it to {name} securely (valid until {until}). \
             To use it: `docker context import {name} {name}.dockercontext && docker context use \
             {name}`; or the same with `swarm` instead of `docker`"
        ))?;
        if let Some(page) = dashboard_url(&made.connection, self.address.as_deref()) {
            ctx.out.note(format_args!(
                "Dashboard: {page} (log in with a token from `swarm token create {name}`)"
            ))?;
        }
        if hosts.len() > 1 {
            ctx.out.note(
                "With `docker`, each file connects to a different manager; `swarm` tries all managers \
                 with any of them. For a single file, pass a DNS name that resolves to all managers \
                 with --address.",
            )?;
        }
        Ok(())
    }
}

fn warn_if_remote_api_closed(
    ctx: &mut CommandContext,
    connection: &RemoteApiAccessDetails,
) -> anyhow::Result<()> {
    if connection.port == 0 {
        ctx.out.note(
            "WARNING: the remote API is disabled on this manager (api-port is 0), so remote \
             clients cannot connect to it",
        )?;
    }
    warn_of_port_error(ctx, &connection.status)
}

/// Prints a warning if the serving manager cannot open its remote API port.
pub(super) fn warn_of_port_error(
    ctx: &mut CommandContext,
    status: &RemoteApiPortStatus,
) -> anyhow::Result<()> {
    if let Some(error) = &status.port_error {
        ctx.out.note(format_args!("WARNING: {error}"))?;
    }
    Ok(())
}

impl TokenCommand {
    /// Runs a `swarm token` subcommand.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Create(create) => create.run(ctx).await,
            Self::Ls(list) => list.run(ctx).await,
            Self::Rm(RevokeAccountCredentialsArgs { name, keys }) => {
                for key in &keys {
                    ctx.client.remove_key(&name, key).await?;
                    ctx.out.changed(key, format_args!("Revoked {key} of account {name}"))?;
                }
                Ok(())
            }
        }
    }
}

impl CreateTokenArgs {
    async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let request = IssueKeyRequest {
            kind: KeyKind::Token,
            seconds: self.expires,
            address: self.address.clone(),
        };
        let made = ctx.client.issue_key(&self.name, &request).await?;
        warn_if_remote_api_closed(ctx, &made.connection)?;
        ctx.out.line(&made.token)?;
        if let Some(file) = &self.ca {
            std::fs::write(file, &made.connection.root)
                .with_context(|| format!("cannot write {}", file.display()))?;
        }
        let until = made.until.split('T').next().unwrap_or_default();
        ctx.out.note(format_args!("The token is shown only once. It is valid until {until}."))?;
        if let Some(page) = dashboard_url(&made.connection, self.address.as_deref()) {
            ctx.out.note(format_args!("The token also logs in to the dashboard: {page}"))?;
        }
        Ok(())
    }
}

/// Refuses different values of a flag. If the last one counted, as for other flags, a revocation would succeed and leave a role.
fn only_scope(flag: &str, mut values: Vec<String>) -> Result<Option<String>, UsageError> {
    values.dedup();
    if values.len() > 1 {
        return Err(UsageError(format!("{flag} takes one value: run a command for each")));
    }
    Ok(values.pop())
}

impl GrantArgs {
    /// Grants a role to an account or to an identity provider's logins.
    pub(crate) async fn grant(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        self.send(ctx, RoleGrantAction::Grant).await
    }

    /// Revokes a role from an account or from an identity provider's logins.
    pub(crate) async fn revoke(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        self.send(ctx, RoleGrantAction::Revoke).await
    }

    async fn send(self, ctx: &mut CommandContext, change: RoleGrantAction) -> anyhow::Result<()> {
        let (stack, label) =
            (only_scope("--stack", self.stack)?, only_scope("--label", self.label)?);
        let grant = RoleGrant { role: self.role, stack, label, exec: self.exec };
        if !self.claims.is_empty() {
            let to = Entitlement::Role(grant);
            return provider::update_claim_grant(ctx, change, &self.name, self.claims, to).await;
        }
        let sentence = change.sentence(&grant, &self.name);
        let (grant, revoke) = change.fields(grant);
        let request = UpdateAccountRequest { disabled: None, grant, revoke };
        let status = ctx.client.update_account(&self.name, &request).await?;
        warn_of_port_error(ctx, &status)?;
        ctx.out.changed(&self.name, sentence)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lifetimes_are_parsed_in_hours_or_days() {
        assert_eq!((parse_lifetime("90d"), parse_lifetime("12h")), (Ok(7_776_000), Ok(43_200)));
        assert_eq!((parse_lifetime("1h30m"), parse_lifetime("90")), (Ok(5_400), Ok(90)));
        for wrong in ["", "0d", "-1d", "9ms", "99999999999999999999d"] {
            assert!(parse_lifetime(wrong).is_err(), "{wrong}");
        }
    }
}
