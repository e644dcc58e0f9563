//! `swarm backup restore` over SSH: installs swarm on a host, as `swarm init` does, and restores a backup there.

use anyhow::{Context as _, bail};
use swarm_client::address::{Address, SshTarget};
use swarm_console::command_context::CommandContext;
use swarm_domain::cluster::DATA_PATH_PORT;
use swarm_domain::text::base64;

use super::first_manager::{FirstManager, FirstManagerRequest, survey_host};
use super::parse_host;
use super::survey::SurveyedHost;
use crate::{AddressRequest, NodeSetupOptions};

/// The content of a backup file, with its passphrase.
#[expect(missing_debug_implementations, reason = "it holds a passphrase")]
pub struct ClusterBackup {
    /// The encrypted backup.
    pub content: Vec<u8>,
    /// The passphrase that decrypts it.
    pub passphrase: Vec<u8>,
}

#[expect(missing_debug_implementations, reason = "its session may hold a password")]
pub struct RestoreHost(SurveyedHost);

impl RestoreHost {
    /// Returns the host that the user has named, or else that of the SSH context in use if it has no daemon and the user can
    /// install one. `None` if the restore goes to a daemon that is there already.
    pub async fn find(
        named: Option<&SshTarget>,
        ctx: &mut CommandContext,
    ) -> anyhow::Result<Option<Self>> {
        if let Some(target) = named {
            return Ok(Some(Self(survey_host(target, &mut ctx.out).await?)));
        }
        let Address::Ssh(endpoint) = ctx.client.address() else { return Ok(None) };
        let Ok(target) = parse_host(&endpoint.to_string()) else { return Ok(None) };
        // A key may be restricted to the daemon's API, so a failed survey is no error.
        let host = survey_host(&target, &mut ctx.out).await.ok();
        let lacks_daemon =
            |it: &SurveyedHost| it.membership.is_none() && it.facts.missing_root_reason().is_none();
        Ok(host.filter(lacks_daemon).map(Self))
    }

    /// Installs swarm, restores the backup, and makes the host the current context. `restore` sends the backup to the new
    /// daemon, with an advertise and a listen address, and returns the ID of its node.
    pub async fn restore(
        self,
        options: &NodeSetupOptions,
        address: AddressRequest<'_>,
        backup: ClusterBackup,
        ctx: &mut CommandContext,
        restore: impl AsyncFnOnce(
            ClusterBackup,
            [String; 2],
            &mut CommandContext,
        ) -> anyhow::Result<String>,
    ) -> anyhow::Result<()> {
        if self.0.membership.as_ref().is_some_and(|it| it.local_node_state != "inactive") {
            bail!(
                "{} is a node already: restore on another host, or run `swarm leave --force` there",
                self.0.name()
            );
        }
        let request = FirstManagerRequest { options, address, data_path_port: DATA_PATH_PORT };
        let mut manager = FirstManager::plan(self.0, request, |_| false, &mut ctx.out).await?;
        let planned = &manager.planned;
        let chosen = planned.address.clone().context("the host has no address")?;
        planned.print(&mut ctx.out, options, &format!("restore the swarm at {chosen}"))?;
        if options.program.dry_run {
            return Ok(ctx
                .out
                .line("Dry run: nothing was changed, and the backup was not verified.")?);
        }
        manager.upload(&mut ctx.out).await?;
        let call = [
            "verify_backup",
            &planned.staged_program(&manager.programs),
            &base64::encode(&backup.passphrase),
        ];
        let verified = planned.host.session.call_with_input(&call, &backup.content).await;
        verified.context("the backup cannot be restored, so nothing was installed")?;
        ctx.client = manager.install(&mut ctx.out).await?;
        let id = restore(backup, address.complete(Some(&chosen)), ctx).await?;
        manager.wait_until_ready(&id).await?;
        manager.use_context(&mut ctx.out).await
    }
}
