//! `swarm backup` and `swarm recover`.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use clap::{Args, Subcommand};
use swarm_api_types::cluster_backups::ClusterRecoveryResponse;
use swarm_client::address::SshTarget;
use swarm_client::extensions::cluster_backups::ManagerAddresses;
use swarm_domain::access::AccountSuspensionAfterRestore;
use swarm_domain::node::Availability;
use swarm_domain::text::shell;
use swarm_hosts::{AddressRequest, ClusterBackup, RestoreHost};
use swarm_values::UsageError;

use super::access_review::print_access_review;
use super::admin::{self, JoinRole};
use super::backups::BackupListArgs;
use super::start;
use crate::command_context::CommandContext;
use crate::hosts::{NodeSetupFlags, parse_availability};
use crate::os;
use crate::text::report::ReportArgs;

/// The maximum size of a backup file, in bytes.
const MAX_BACKUP_BYTES: usize = 256 << 20;
/// The maximum size of a passphrase file, in bytes.
const MAX_PASSPHRASE_BYTES: usize = 64 << 10;

/// The subcommands of `swarm backup`, which create, list, verify and restore backups of the cluster state.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Write a backup of the swarm's state to a file, encrypted with a passphrase
    Create(BackupCreateArgs),
    /// List the scheduled backups that this manager has written
    Ls(BackupListArgs),
    /// Verify a backup file; no daemon is needed
    Verify(VerifyBackupArgs),
    /// Restore a swarm from a backup, with this host as its only manager
    Restore(BackupRestoreArgs),
}

/// The flags that supply a backup's passphrase.
#[derive(Args, Clone, Debug)]
pub(crate) struct PassphraseSource {
    /// Read the passphrase from this file, or from standard input if '-'; a trailing newline is ignored
    #[arg(long, value_name = "FILE")]
    passphrase_file: Option<String>,
    /// Passphrase of the backup
    #[arg(
        long,
        value_name = "TEXT",
        env = "SWARM_BACKUP_PASSPHRASE",
        hide_env_values = true,
        hide = true
    )]
    passphrase: Option<String>,
}

/// The arguments of `swarm backup create`, which writes an encrypted backup of the cluster state to a file.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm backup create --passphrase-file /root/backup.key /backup/swarm-$(date +%F).swarm
  swarm unlock-key -q | swarm backup create --passphrase-file - /backup/today.swarm

The file contains the whole Raft state: services, secrets, configs, nodes and the root CA key. It
contains no volume data. The passphrase can also be set in SWARM_BACKUP_PASSPHRASE.")]
pub(crate) struct BackupCreateArgs {
    /// File to write; it must not exist
    file: PathBuf,
    #[command(flatten)]
    secret: PassphraseSource,
    /// Back up this manager's local state, even if it is stale (for a swarm without a quorum)
    #[arg(long)]
    stale: bool,
}

/// The arguments of `swarm backup verify`, which verifies a backup file of the cluster state without a daemon.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm backup verify --passphrase-file /root/backup.key /backup/swarm-2026-01-31.swarm
  swarm backup verify /backup/swarm-2026-01-31.swarm        verify only the checksum")]
pub struct VerifyBackupArgs {
    /// Backup file
    file: String,
    #[command(flatten)]
    secret: PassphraseSource,
    #[command(flatten)]
    report: ReportArgs,
}

/// The arguments of `swarm backup restore`, which restores a swarm from a backup, with this host as its only manager.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm backup restore --passphrase-file backup.key today.swarm ssh://root@host-1
  swarm backup restore --passphrase-file backup.key --advertise-addr 10.0.0.1 today.swarm
  swarm backup restore --passphrase-file backup.key --availability drain today.swarm    as a test

The host must not be part of a swarm. Over SSH, swarm is installed there first, as by `swarm init`.
If it has the address of an old manager, the workers reconnect automatically; otherwise they must
join again. The old managers are no longer members.

This host starts the backup's services immediately, even if they still run elsewhere. With
--availability drain it runs no tasks.

Accounts and identity providers are suspended, because the backup lacks later revocations. Review
them, then run `swarm user enable` and `swarm provider enable`.")]
pub(crate) struct BackupRestoreArgs {
    /// Backup file
    file: String,
    /// Host on which to install swarm and restore the backup [default: the current context]
    #[arg(value_name = "ssh://[USER@]HOST[:PORT]", value_parser = swarm_hosts::parse_host)]
    target: Option<SshTarget>,
    #[command(flatten)]
    pub(crate) setup: NodeSetupFlags,
    #[command(flatten)]
    secret: PassphraseSource,
    #[command(flatten)]
    places: RecoveryAddressFlags,
    /// Availability of this node: active, pause or drain
    #[arg(long, value_name = "WORD", default_value = "active", value_parser = parse_availability)]
    availability: Availability,
    #[command(flatten)]
    access: KeepAccessFlag,
}

/// The arguments of `swarm recover`, which recovers from a loss of quorum, or gives this node a manager's new address.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm recover              preview the recovery on each remaining manager; changes nothing
  swarm recover --force      make this node the only manager
  swarm recover --manager 10.0.7.2      give this node a manager's new address

Use this when a majority of the managers is permanently lost. `swarm init --force-new-cluster` does
the same without a preview. If the managers have only changed their addresses, --manager is
enough: no state is lost, and no container is restarted.

On an only manager that was put back to a snapshot, --force accepts the old state.")]
pub(crate) struct RecoverQuorumArgs {
    /// Make this node the only manager; without this flag, only show a preview
    #[arg(short, long)]
    force: bool,
    /// New address of a manager that this node can no longer reach; may be repeated
    #[arg(long = "manager", value_name = "ADDR", conflicts_with = "force")]
    managers: Vec<String>,
    #[command(flatten)]
    places: RecoveryAddressFlags,
    #[command(flatten)]
    access: KeepAccessFlag,
}

/// The `--keep-access` flag, which decides whether accounts and identity providers stay enabled or are suspended after a
/// restore or recovery.
#[derive(Args, Clone, Copy, Debug)]
struct KeepAccessFlag {
    /// Do not suspend accounts and identity providers; access that was revoked in the lost changes is valid again
    #[arg(long)]
    keep_access: bool,
}

impl KeepAccessFlag {
    const fn choice(self) -> AccountSuspensionAfterRestore {
        if self.keep_access {
            AccountSuspensionAfterRestore::Keep
        } else {
            AccountSuspensionAfterRestore::Suspend
        }
    }
}

/// The advertise and listen addresses of the manager after a restore or recovery.
#[derive(Args, Clone, Debug)]
pub(crate) struct RecoveryAddressFlags {
    /// The address at which other nodes reach this node.
    #[arg(
        long,
        value_name = "ADDR",
        default_value = "",
        hide_default_value = true,
        help = "Advertised address (format: <ip|interface>[:port]); defaults to the previous \
             address, else detected automatically"
    )]
    advertise_addr: String,
    /// The address on which this node listens for other nodes.
    #[arg(
        long,
        value_name = "ADDR",
        default_value = "",
        hide_default_value = true,
        help = "Listen address (format: <ip|interface>[:port]); defaults to the previous address, \
             else all interfaces"
    )]
    listen_addr: String,
}

impl RecoveryAddressFlags {
    fn addresses(&self) -> ManagerAddresses<'_> {
        ManagerAddresses { advertise: &self.advertise_addr, listen: &self.listen_addr }
    }
}

impl PassphraseSource {
    /// Reads the passphrase of a cluster backup, if the user has given one.
    pub(crate) fn read(&self) -> anyhow::Result<Option<Vec<u8>>> {
        let bytes = match (&self.passphrase_file, &self.passphrase) {
            (Some(file), _) => os::read_input(file, MAX_PASSPHRASE_BYTES)
                .with_context(|| format!("cannot read the passphrase from {file}"))?,
            (None, Some(text)) => text.clone().into_bytes(),
            (None, None) => return Ok(None),
        };
        let text = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        if text.is_empty() {
            bail!("the passphrase is empty");
        }
        Ok(Some(text.to_vec()))
    }

    fn read_required(&self) -> anyhow::Result<Vec<u8>> {
        match self.read()? {
            Some(secret) => Ok(secret),
            None => {
                let text = "a passphrase is required: use --passphrase-file FILE, or '-' to read it \
                     from standard input";
                bail!(UsageError(text.to_owned()))
            }
        }
    }
}

impl VerifyBackupArgs {
    /// Reads the cluster backup file, and its passphrase if the user has given one.
    pub fn input(&self) -> anyhow::Result<(Vec<u8>, Option<Vec<u8>>)> {
        Ok((read_backup(&self.file)?, self.secret.read()?))
    }

    /// Returns the result of `swarm backup verify` in the output format that the user has requested, without a final
    /// newline.
    pub fn output(&self, result: &(impl serde::Serialize + ToString)) -> anyhow::Result<String> {
        let text = self.report.text(result, || result.to_string())?;
        Ok(text.strip_suffix('\n').unwrap_or(&text).to_owned())
    }
}

fn read_backup(file: &str) -> anyhow::Result<Vec<u8>> {
    let content = os::read_input(file, MAX_BACKUP_BYTES)
        .with_context(|| format!("cannot read the backup {file}"))?;
    if content.len() > MAX_BACKUP_BYTES {
        bail!("{file} is too large to be a backup");
    }
    Ok(content)
}

impl BackupCommand {
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        match self {
            Self::Create(command) => command.run(ctx).await,
            Self::Ls(command) => command.run(ctx).await,
            Self::Restore(command) => command.run(ctx).await,
            // `parse` handles this command, which needs no daemon.
            Self::Verify(_) => bail!("internal error: `swarm backup verify` does not use a daemon"),
        }
    }
}

impl BackupCreateArgs {
    async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let secret = self.secret.read_required()?;
        let file = ctx.client.back_up_cluster(&secret, self.stale).await?;
        write(&self.file, &file)?;
        let kilobytes = file.len().div_ceil(1024);
        let key = self.secret.passphrase_file.as_deref().filter(|it| *it != "-");
        let flags = key.into_iter().flat_map(|it| ["--passphrase-file", it]);
        let arguments = shell::join(flags.chain([&*self.file.to_string_lossy()]));
        ctx.out.line(format_args!(
            "Wrote {} ({kilobytes} KiB). Check it with `swarm backup verify {arguments}`. It cannot be \
             restored without the passphrase.",
            self.file.display()
        ))?;
        Ok(())
    }
}

/// Writes a backup to a new file; an existing file is not replaced.
fn write(file: &Path, content: &[u8]) -> anyhow::Result<()> {
    match os::write_private(file, content) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            bail!("{} already exists: choose another name, or remove it", file.display())
        }
        written => written.with_context(|| format!("cannot write {}", file.display())),
    }
}

impl BackupRestoreArgs {
    async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let backup = ClusterBackup {
            content: read_backup(&self.file)?,
            passphrase: self.secret.read_required()?,
        };
        if let Some(host) = RestoreHost::find(self.target.as_ref(), ctx).await? {
            let restore = async |backup, [advertise, listen]: [String; 2], ctx: &mut _| {
                self.restore(backup, &advertise, &listen, ctx).await
            };
            let setup = self.setup.options();
            return host.restore(&setup, self.address_request(), backup, ctx, restore).await;
        }
        self.setup.refuse_without_host("swarm backup restore FILE")?;
        start::ensure_daemon_running(ctx).await?;
        self.restore(backup, &self.places.advertise_addr, &self.places.listen_addr, ctx)
            .await
            .map(drop)
    }

    /// Returns the addresses that the user has asked for.
    fn address_request(&self) -> AddressRequest<'_> {
        AddressRequest { advertise: &self.places.advertise_addr, listen: &self.places.listen_addr }
    }

    /// Asks a running daemon to restore the backup, with an advertise and a listen address. Returns the ID of its node.
    async fn restore(
        &self,
        backup: ClusterBackup,
        advertise: &str,
        listen: &str,
        ctx: &mut CommandContext,
    ) -> anyhow::Result<String> {
        let (addresses, access) = (ManagerAddresses { advertise, listen }, self.access.choice());
        let id = ctx
            .client
            .restore_cluster(
                (backup.content, &backup.passphrase),
                addresses,
                self.availability,
                access,
            )
            .await?;
        ctx.out.text(format_args!(
            "Swarm restored: current node ({id}) is its only manager.\n\n\
             The old managers are no longer members: run `swarm leave --force` on each but this host, \
             then join it again.\n\n"
        ))?;
        admin::print_join_command(ctx, &id, JoinRole::Manager).await?;
        print_access_review(ctx).await?;
        Ok(id)
    }
}

const ACCESS_SUSPENDED: &str =
    " Suspended until reviewed: all accounts and identity providers (see --keep-access)";

impl RecoverQuorumArgs {
    /// Prints the result or the preview for an only manager whose nodes have seen a later state.
    async fn print_acceptance(
        &self,
        recovery: &ClusterRecoveryResponse,
        ctx: &mut CommandContext,
    ) -> anyhow::Result<()> {
        let verb = if self.force { "goes" } else { "would go" };
        ctx.out.line(format_args!(
            "The swarm {verb} on with this manager's old state.\n Kept: {} services, {} nodes\n \
             Lost: all later changes; the nodes stop the tasks that were created since",
            recovery.services, recovery.nodes
        ))?;
        if self.force {
            return print_access_review(ctx).await;
        }
        if !self.access.keep_access {
            ctx.out.line(ACCESS_SUSPENDED)?;
        }
        Ok(ctx
            .out
            .line("\nNothing was changed. To accept this state, run `swarm recover --force`.")?)
    }

    /// Runs `swarm recover`. With `--manager`, it gives this node the new addresses of managers. Otherwise it makes this
    /// node the only manager, or only previews that recovery unless `--force` is given.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        if !self.managers.is_empty() {
            ctx.client.set_manager_addresses(&self.managers).await?;
            let text =
                "Manager addresses updated. Use `swarm status` to check that this node reconnects.";
            return Ok(ctx.out.line(text)?);
        }
        let (addresses, access) = (self.places.addresses(), self.access.choice());
        let recovery = ctx.client.recover_cluster(addresses, access, !self.force).await?;
        if recovery.outdated {
            return self.print_acceptance(&recovery, ctx).await;
        }
        let ClusterRecoveryResponse { node, addr, last_index, last_term, committed_index, .. } =
            &recovery;
        let verb = if self.force { "is" } else { "would be" };
        let mut lines = vec![
            format!("This node ({node} at {addr}) {verb} the only manager of the swarm."),
            format!(
                " Last change here: {} (term {last_term}, entry {last_index})",
                recovery.last_change
            ),
            format!(" May be lost: changes that other managers committed after entry {last_index}"),
        ];
        if committed_index < last_index {
            lines.push(format!(
                " Possibly uncommitted, kept: entries {} to {last_index}",
                committed_index + 1
            ));
        }
        lines.push(format!(
            " Kept: {} services, {} tasks, {} of {} nodes",
            recovery.services,
            recovery.tasks,
            recovery.nodes.saturating_sub(recovery.removed_managers.len()),
            recovery.nodes
        ));
        for manager in &recovery.removed_managers {
            lines.push(format!(
                " No longer a member: manager {} ({})",
                manager.hostname, manager.id
            ));
        }
        let may_lose_changes = !recovery.removed_managers.is_empty();
        if may_lose_changes && access == AccountSuspensionAfterRestore::Suspend && !self.force {
            lines.push(ACCESS_SUSPENDED.to_owned());
        }
        ctx.out.line(lines.join("\n"))?;
        if self.force {
            ctx.out.text(
                "\nRejoin the removed managers one at a time: start the daemon, run `swarm \
                 leave --force`, then join. If a quorum of them starts together, they form the \
                 old swarm again, separate from this one (split brain).\n\n",
            )?;
            admin::print_join_command(ctx, node, JoinRole::Manager).await?;
            return if may_lose_changes { print_access_review(ctx).await } else { Ok(()) };
        }
        ctx.out.text(
            "\nNothing was changed. Run this on each remaining manager; choose the one with the highest term, \
             then the highest entry. Stop the daemons of all others, and run there:\n\n    \
             swarm recover --force\n\n",
        )?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backup_does_not_overwrite_an_existing_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("today.swarm");
        write(&file, b"first").unwrap();
        let error = write(&file, b"second").unwrap_err().to_string();
        assert!(error.ends_with("already exists: choose another name, or remove it"), "{error}");
        assert_eq!(std::fs::read(&file).unwrap(), b"first");
    }
}
