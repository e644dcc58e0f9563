//! Installs the first manager of a cluster over SSH, for `swarm init` and `swarm backup restore`.

use anyhow::Context as _;
use swarm_client::Client;
use swarm_client::address::{Address, SshTarget};
use swarm_client::context::ContextStore;
use swarm_client::reply::SwarmInfo;
use swarm_console::command_context::OutputStreams;
use swarm_domain::node::Role;

use super::advertise::AddressRequest;
use super::install::{self, PlannedHost};
use super::plan::{HostMembership, NodeGoal};
use super::program::{NodePrograms, NodeSetupOptions};
use super::survey::{self, SurveyedHost};
use super::{
    READY_TIMEOUT, check_node_ready, contexts, record_address, refuse_obstacles, retry_until,
};

const CONTEXT_OVERRIDES: [&str; 3] = ["SWARM_HOST", "SWARM_SOCKET", "SWARM_CONTEXT"];

/// A host that has passed its checks as the first manager.
pub(crate) struct FirstManager<'a> {
    pub(crate) planned: PlannedHost,
    pub(crate) programs: NodePrograms,
    options: &'a NodeSetupOptions,
}

/// What the user has asked of the first manager.
#[derive(Clone, Copy)]
pub(crate) struct FirstManagerRequest<'a> {
    pub(crate) options: &'a NodeSetupOptions,
    pub(crate) address: AddressRequest<'a>,
    pub(crate) data_path_port: u16,
}

/// Surveys one host, after checking that its context can be stored.
pub(crate) async fn survey_host(
    target: &SshTarget,
    out: &mut OutputStreams,
) -> anyhow::Result<SurveyedHost> {
    let store = ContextStore::for_current_user();
    store.file()?;
    store.read()?;
    out.line(format_args!("Checking {target}"))?;
    let surveyed = survey::survey(std::slice::from_ref(target), out).await?.pop();
    surveyed.context("the host was not checked")?.with_context(|| target.host().to_owned())
}

impl<'a> FirstManager<'a> {
    /// Plans the installation, and fails with its obstacles. `is_own` tells whether a host that is a node already may stay one.
    pub(crate) async fn plan(
        host: SurveyedHost,
        request: FirstManagerRequest<'a>,
        is_own: impl Fn(&SwarmInfo) -> bool,
        out: &mut OutputStreams,
    ) -> anyhow::Result<Self> {
        let FirstManagerRequest { options, address, data_path_port } = request;
        let goal = NodeGoal {
            role: Role::Manager,
            listen_port: address.listen_port(),
            data_path_port,
            is_behind_nat: false,
        };
        let programs =
            NodePrograms::find(&options.program, [host.facts.architecture.as_str()], out).await;
        let membership = HostMembership::of(&host.facts, host.membership.as_ref(), is_own);
        let mut planned = PlannedHost::new(host, membership, &programs, goal);
        if planned.membership == HostMembership::Outside {
            planned.choose_address(address, None);
        }
        refuse_obstacles(&planned.obstacles().collect::<Vec<_>>())?;
        Ok(Self { planned, programs, options })
    }

    /// Uploads the program, which changes nothing that runs.
    pub(crate) async fn upload(&self, out: &mut OutputStreams) -> anyhow::Result<()> {
        install::upload_programs(std::slice::from_ref(&self.planned), &self.programs, out).await
    }

    /// Carries out the plan after the upload, and returns a client of the host's daemon.
    pub(crate) async fn install(&mut self, out: &mut OutputStreams) -> anyhow::Result<Client> {
        if self.options.open_ports {
            self.planned.host.open_firewall(self.planned.goal, out).await?;
        }
        install::install_all(std::slice::from_ref(&self.planned), &self.programs, out).await?;
        Ok(self.planned.host.client.clone())
    }

    /// Records the SSH address of the manager's node, and waits until it is ready.
    pub(crate) async fn wait_until_ready(&self, node: &str) -> anyhow::Result<()> {
        let host = &self.planned.host;
        record_address(&host.client, node, &host.session.target, |_| {}).await?;
        let ready =
            retry_until(READY_TIMEOUT, async || check_node_ready(&host.client, node).await).await;
        ready.with_context(|| format!("{} did not become ready", host.name()))
    }

    /// Makes the manager the current context, and checks that the login user can use it.
    pub(crate) async fn use_context(&self, out: &mut OutputStreams) -> anyhow::Result<()> {
        let (target, mut name) = (&self.planned.host.session.target, String::new());
        ContextStore::for_current_user().change(|known| {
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
}
