//! `swarm policy`: the security policy that limits services' access to hosts.

use anyhow::bail;
use clap::{Args, Subcommand};
use swarm_client::filters::FilterArgs;
use swarm_domain::SpecPolicy;
use swarm_domain::admission::Grant;

use super::admin;
use crate::command_context::CommandContext;
use crate::text::report::ReportArgs;
use crate::text::table;

const GRANTS_HELP: &str = "WHAT is one of

  docker-socket        the engine's and this daemon's sockets, which give root on the host
  host-network         the host's network
  unconfined           a custom or disabled seccomp, AppArmor or SELinux profile
  bind-mount=PATH      a host path and everything below it; PATH:ro for read-only
  capability=NAME      a capability beyond the engine's default set; ALL for any
  sysctl=NAME          a kernel parameter; NAME* for all with that prefix
  device=PATH          a device, or all devices in a directory such as /dev/snd
  device=KIND          CDI devices of a kind such as nvidia.com/gpu; gpu for every vendor
  everything           all of the above, as in Docker Swarm; the default in a new swarm";

/// The subcommands of `swarm policy`, which manage the security policy for host mounts, devices and other privileged
/// options.
#[derive(Debug, Subcommand)]
pub(crate) enum SecurityPolicyCommand {
    /// Display the privileged options that services may use
    Show(PolicyShowArgs),
    /// Allow services to use privileged options
    Allow(PolicyAllowArgs),
    /// Stop allowing services to use privileged options
    Deny(PolicyDenyArgs),
    /// Refuse host mounts, devices and other privileged options
    // `reset` is this command's name in earlier releases, where it is the default policy of a new swarm.
    #[command(alias = "reset")]
    Restrict(PolicyRestrictArgs),
}

/// The arguments of `swarm policy show`, which displays the privileged options that the security policy allows.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm policy show")]
pub(crate) struct PolicyShowArgs {
    #[command(flatten)]
    report: ReportArgs,
}

/// The arguments of `swarm policy allow`, which allows services to use privileged options, such as host mounts.
#[derive(Args, Clone, Debug)]
#[command(after_help = format!("{GRANTS_HELP}

Examples:
  swarm policy allow bind-mount=/opt/app bind-mount=/etc/ssl/certs:ro
  swarm policy allow docker-socket             for Portainer, Traefik and similar tools
  swarm policy allow capability=NET_ADMIN host-network
  swarm policy allow everything"))]
pub(crate) struct PolicyAllowArgs {
    /// Privileged options to allow
    #[arg(required = true, value_name = "WHAT", value_parser = Grant::to_permit)]
    grants: Vec<Grant>,
}

/// The arguments of `swarm policy deny`, which stops allowing services to use privileged options, such as host mounts.
#[derive(Args, Clone, Debug)]
#[command(after_help = format!("{GRANTS_HELP}

Running services are not affected and can still be scaled. The policy is checked when a service is
created, when its container spec changes, and when it is rolled back manually.

Examples:
  swarm policy deny docker-socket
  swarm policy deny bind-mount=/mnt
  swarm policy deny everything"))]
pub(crate) struct PolicyDenyArgs {
    /// Privileged options to stop allowing
    #[arg(required = true, value_name = "WHAT")]
    grants: Vec<Grant>,
}

/// The arguments of `swarm policy restrict`, which makes the security policy refuse host mounts, devices and other
/// privileged options.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Use `swarm policy allow` to permit individual options. Running services are not affected.

Examples:
  swarm policy restrict
  swarm policy allow everything     undo the restriction"
)]
pub(crate) struct PolicyRestrictArgs {}

impl SecurityPolicyCommand {
    /// Shows or changes the security policy, which decides the privileged options that services may use.
    pub(crate) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let cluster = ctx.client.inspect_swarm().await?;
        let mut policy = cluster.spec.spec_policy();
        match self {
            Self::Show(PolicyShowArgs { report }) => {
                let shown = SpecPolicy { devices: Some(policy.permitted_devices()), ..policy };
                return report.print(&mut ctx.out, &shown, || table::align(&policy_table(&shown)));
            }
            Self::Allow(allow) => allow.grants.iter().for_each(|grant| policy.allow(grant)),
            Self::Deny(deny) => {
                for grant in &deny.grants {
                    if let Err(error) = policy.deny(grant) {
                        bail!("{error}; see `swarm policy show`");
                    }
                }
            }
            Self::Restrict(_) => policy = SpecPolicy::default(),
        }
        let mut spec = cluster.spec.clone();
        spec.policy = Some(policy.clone());
        admin::update(ctx, &cluster, &spec, None).await?;
        ctx.out.line("Policy updated.")?;
        list_violating_services(ctx, &policy).await
    }
}

fn policy_table(policy: &SpecPolicy) -> String {
    let yes = |permitted: bool| if permitted { "yes" } else { "no" };
    let list = |entries: &[String]| match entries {
        [] => "none".to_owned(),
        entries => entries.join(", "),
    };
    let rows = [
        ("docker-socket", yes(policy.docker_socket).to_owned()),
        ("host-network", yes(policy.host_network).to_owned()),
        ("unconfined", yes(policy.unconfined).to_owned()),
        ("bind-mount", list(&policy.bind_mounts)),
        ("capability", list(&policy.capabilities)),
        ("sysctl", list(&policy.sysctls)),
        ("device", list(&policy.permitted_devices())),
    ];
    rows.iter().map(|(name, value)| format!("{name}\t{value}\n")).collect()
}

/// Lists the services whose current spec violates the new security policy.
async fn list_violating_services(
    ctx: &mut CommandContext,
    policy: &SpecPolicy,
) -> anyhow::Result<()> {
    let services = ctx.client.list_services(&FilterArgs::default()).await?;
    let mut named = false;
    for service in services {
        let Some(violation) = policy.violations(&service.spec).into_iter().next() else { continue };
        if !named {
            ctx.out.note(
                "These services violate the new policy. They keep running, and the policy \
                 applies when they are changed:",
            )?;
            named = true;
        }
        ctx.out.note(format_args!("  {}: {violation}", service.spec.name))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policy_table_uses_the_names_of_grants() {
        assert_eq!(
            table::align(&policy_table(&SpecPolicy::default())),
            "docker-socket   no\n\
             host-network    no\n\
             unconfined      no\n\
             bind-mount      /srv, /data, /mnt, /media, /etc/localtime:ro, /etc/timezone:ro\n\
             capability      none\n\
             sysctl          net.*, kernel.shm_rmid_forced\n\
             device          none\n"
        );
    }
}
