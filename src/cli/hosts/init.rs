//! `swarm init ssh://HOST`: installs swarm on a host, creates a cluster there, and makes it the current context.

use anyhow::Context as _;
use swarm_client::Client;
use swarm_client::address::{Address, SshTarget};
use swarm_client::context::ContextStore;
use swarm_domain::node::Role;
use swarm_values::UsageError;

use super::install::{self, PlannedHost};
use super::plan::{HostMembership, InstallPlan, NodeGoal};
use super::program::NodePrograms;
use super::{
    READY_TIMEOUT, advertise, check_node_ready, contexts, record_address, refuse_obstacles,
    retry_until, survey,
};
use crate::shell::{CommandContext, OutputStreams};
use crate::swarm::membership::{InitArgs, NODE_PORT};

/// The environment variables that override the current context.
const CONTEXT_OVERRIDES: [&str; 3] = ["SWARM_HOST", "SWARM_SOCKET", "SWARM_CONTEXT"];

/// Runs `swarm init` for a host that is reached over SSH.
pub(crate) async fn init_over_ssh(
    mut args: InitArgs,
    target: &SshTarget,
    shell: &mut CommandContext,
) -> anyhow::Result<()> {
    let store = ContextStore::for_current_user();
    store.file()?;
    store.read()?;
    let (planned, programs) = plan(&args, target, &mut shell.out).await?;
    let existing = match &planned.membership {
        HostMembership::Member(id) if !args.force_new_cluster => Some(id.clone()),
        HostMembership::Member(_) | HostMembership::Outside | HostMembership::Unusable(_) => None,
    };
    let last_step = match (&existing, &planned.address) {
        (Some(_), _) => {
            "keep the swarm that the host already manages, with its settings".to_owned()
        }
        (None, Some(address)) => format!("create a swarm at {address}"),
        (None, None) => "make the host the only manager of its swarm".to_owned(),
    };
    planned.print(&mut shell.out, &last_step)?;
    if args.setup.dry_run {
        return Ok(shell.out.line("Dry run: nothing was changed.")?);
    }
    let hosts = std::slice::from_ref(&planned);
    install::upload_programs(hosts, &programs, &mut shell.out).await?;
    install::install_all(hosts, &programs, &mut shell.out).await?;
    shell.client = planned.host.client.clone();
    args.address.advertise_addr = planned.advertise_value(&args.address.advertise_addr);
    let id = match existing {
        Some(id) => id,
        None => args.create_cluster(shell).await?,
    };
    args.print_follow_up(shell).await?;
    record_address(&shell.client, (&id, target), |_| {}).await?;
    let ready =
        retry_until(READY_TIMEOUT, async || check_node_ready(&shell.client, &id).await).await;
    ready.with_context(|| format!("{} did not become ready", target.host()))?;
    shell.out.line(format_args!("Swarm initialized: {} ({id}) is a manager.", target.host()))?;
    use_context(&store, target, &mut shell.out).await?;
    let is_encrypted = shell.client.inspect_swarm().await?.spec.encrypt_networks == Some(true);
    if !is_encrypted && planned.address.as_ref().is_some_and(|it| advertise::is_public(it.ip)) {
        shell.out.note("The address is public: encrypt the traffic between nodes with `swarm update --encrypt`.")?;
    }
    Ok(shell.out.line(
        "\nNext:\n  swarm node add --manager ssh://USER@HOST ...   add hosts; three managers survive the loss of one\n  \
         swarm stack deploy NAME                        deploy the Compose file in this directory",
    )?)
}

async fn plan(
    args: &InitArgs,
    target: &SshTarget,
    out: &mut OutputStreams,
) -> anyhow::Result<(PlannedHost, NodePrograms)> {
    let data_path_port = u16::try_from(args.data_path_port)
        .map_err(|_| UsageError("--data-path-port must be at most 65535".to_owned()))?;
    let listen_port = advertise::port_of(&args.address.listen_addr).unwrap_or(NODE_PORT);
    let goal = NodeGoal { role: Role::Manager, listen_port, data_path_port };
    out.line(format_args!("Checking {target}"))?;
    let surveyed = survey::survey(std::slice::from_ref(target), None, out).await?.pop();
    let host =
        surveyed.context("the host was not checked")?.with_context(|| target.host().to_owned())?;
    let programs = NodePrograms::find(&args.setup, [host.facts.architecture.as_str()], out).await;
    let membership =
        HostMembership::of(&host.facts, host.membership.as_ref(), |it| it.control_available);
    let plan =
        InstallPlan::new(&host.facts, &membership, programs.get(&host.facts.architecture), goal);
    let mut planned = PlannedHost { host, membership, plan, address: None };
    if planned.membership == HostMembership::Outside {
        planned.choose_address(&args.address.advertise_addr, None);
    }
    refuse_obstacles(&planned.obstacles().collect::<Vec<_>>())?;
    Ok((planned, programs))
}

/// Makes the manager the current context, and checks that the login user can use it.
async fn use_context(
    store: &ContextStore,
    target: &SshTarget,
    out: &mut OutputStreams,
) -> anyhow::Result<()> {
    let mut name = String::new();
    store.change(|known| {
        name = contexts::use_manager(known, target);
        Ok(())
    })?;
    Client::new(Address::Ssh(target.clone().into())).system_info().await.with_context(|| {
        format!(
            "the swarm runs, but its context {name:?} does not work: close shared SSH connections with `ssh -O exit`, and \
             check that `{} swarm info` works",
            target.login_command()
        )
    })?;
    out.line(format_args!(
        "The current context is now {name:?}: further commands go to this swarm."
    ))?;
    for variable in CONTEXT_OVERRIDES
        .into_iter()
        .filter(|it| std::env::var_os(it).is_some_and(|it| !it.is_empty()))
    {
        out.note(format_args!("WARNING: {variable} overrides the current context: unset it"))?;
    }
    Ok(())
}
