//! The channels through which the agent's async tasks exchange values, grouped by subject. Each part of the agent gets only the
//! groups that the table at the end of this file lists for it. This module makes no decisions.

mod groups;
mod mtu;
mod networks;
mod tasks;

use std::net::SocketAddr;
use std::sync::Arc;

use swarm_domain::NodeId;
use swarm_env::AsyncTaskScope;
use swarm_volumes::VolumeState;
use tokio::sync::watch;

use self::groups::{
    AddressChannels, AssignmentChannels, FencingChannels, ProxyChannels, ReportChannels,
    SessionChannels,
};
pub(super) use self::groups::{
    ClusterLeaveProgress, CsiReport, NetworkChannels, publish_if_changed,
};
pub(super) use self::mtu::MtuLimits;
pub(super) use self::networks::{NetworkStatus, UnusableNetwork};
pub(super) use self::tasks::TaskChannels;
use super::AgentSettings;
use super::journal::AssignmentJournal;

/// All groups. Only the agent's handle has them.
#[derive(Debug)]
pub(super) struct AgentChannels {
    pub(super) assignments: Arc<AssignmentChannels>,
    pub(super) address: Arc<AddressChannels>,
    pub(super) session: Arc<SessionChannels>,
    pub(super) tasks: Arc<TaskChannels>,
    pub(super) fencing: Arc<FencingChannels>,
    pub(super) network: Arc<NetworkChannels>,
    pub(super) proxy: Arc<ProxyChannels>,
    pub(super) reports: Arc<ReportChannels>,
    pub(super) volumes: Arc<VolumeState>,
}

impl AgentChannels {
    /// Creates the channels with the content of the journal, and starts the journal's writer.
    pub(super) fn new(
        journal: AssignmentJournal,
        settings: &AgentSettings,
        scope: &AsyncTaskScope,
    ) -> Self {
        let assignments = AssignmentChannels::default();
        assignments.are_certificates_pending.send_replace(journal.has_lost_certificates());
        assignments.publish(Arc::new(journal.content().set.clone()));
        let managers = with_configured_managers(&journal.content().managers, &settings.managers);
        Self {
            assignments: Arc::new(assignments),
            address: Arc::new(AddressChannels {
                advertised: watch::Sender::new(settings.addr),
                local: watch::Sender::new(settings.local_addr),
                committed: watch::Sender::default(),
            }),
            session: Arc::new(SessionChannels {
                managers: watch::Sender::new(managers),
                ..Default::default()
            }),
            tasks: Arc::new(TaskChannels::new(journal, scope)),
            fencing: Arc::default(),
            network: Arc::default(),
            proxy: Arc::default(),
            reports: Arc::default(),
            volumes: Arc::default(),
        }
    }
}

/// Adds the managers' addresses from the settings. They have no node ID yet; the first manager list that arrives replaces them.
fn with_configured_managers(
    known: &[(NodeId, SocketAddr)],
    configured: &[SocketAddr],
) -> Vec<(NodeId, SocketAddr)> {
    let new = configured.iter().filter(|addr| known.iter().all(|(_, known)| known != *addr));
    known.iter().copied().chain(new.map(|addr| (NodeId::default(), *addr))).collect()
}

macro_rules! inputs {
    ($($part:ident: $($group:ident)*;)*) => {$(
        #[derive(Debug)]
        pub(super) struct $part {
            $(pub(super) $group: Arc<inputs!($group)>,)*
        }

        impl $part {
            pub(super) fn of(all: &AgentChannels) -> Arc<Self> {
                Arc::new(Self { $($group: Arc::clone(&all.$group),)* })
            }
        }
    )*};
    (assignments) => { AssignmentChannels };
    (address) => { AddressChannels };
    (session) => { SessionChannels };
    (tasks) => { TaskChannels };
    (fencing) => { FencingChannels };
    (network) => { NetworkChannels };
    (proxy) => { ProxyChannels };
    (reports) => { ReportChannels };
    (volumes) => { VolumeState };
}

inputs! {
    BlobInputs: assignments address session reports;
    ConnectivityInputs: assignments session tasks network proxy;
    CsiInputs: assignments tasks reports;
    DescriptionInputs: address tasks fencing network reports volumes;
    FencingInputs: assignments fencing;
    ImageInputs: assignments tasks reports;
    LogInputs: assignments tasks;
    NetworkInputs: assignments address tasks network;
    RunnerInputs: assignments session tasks fencing network reports volumes;
    SessionInputs: assignments address session tasks fencing network proxy reports;
    TunnelInputs: assignments tasks fencing network;
    UsageInputs: assignments tasks proxy reports;
}
