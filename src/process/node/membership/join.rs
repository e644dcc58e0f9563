//! Joins this node to a cluster: from the API request to a membership record and credentials.

use std::net::SocketAddr;
use std::time::Duration;

use swarm_api::{JoinRequest, NodeControlError};
use swarm_domain::{Autolock, NodeId};
use swarm_identity::NodeIdentity;
use swarm_raft::Store;
use swarm_transport::{EnrollError, EnrollRequest, InboundReachability, enroll};

use super::NodeHandle;
use super::record::MembershipRecord;
use crate::address::{self, AdvertisedAddress};
use crate::manager::ManagerStartMode;
use crate::worker::RunningWorker;

/// How long `join` waits for the first agent session before it responds that the join continues in the background.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long `init` waits for its own agent's first report, which contains the host name.
const HOSTNAME_TIMEOUT: Duration = Duration::from_secs(5);

impl NodeHandle {
    /// Joins a cluster: requests a node certificate and starts the node. If that fails, removes all files that it has
    /// written.
    pub(crate) async fn join_cluster(&self, request: JoinRequest) -> Result<(), NodeControlError> {
        let host = address::host_addresses().map_err(invalid)?;
        let listen = address::listen(&request.listen_addr, &host).map_err(invalid)?;
        let mut remotes = Vec::new();
        for text in &request.remote_addrs {
            remotes.extend(
                swarm_transport::resolve(text)
                    .await
                    .map_err(|error| enroll_error_to_control_error(&error))?,
            );
        }
        if remotes.is_empty() {
            let text = "at least one manager address is required".to_owned();
            return Err(NodeControlError::Invalid(text));
        }
        let requested_advertise = (!request.advertise_addr.is_empty())
            .then(|| address::advertise(&request.advertise_addr, &host, listen).map_err(invalid))
            .transpose()?;
        let data_path = address::data_path(&request.data_path_addr, &host).map_err(invalid)?;
        let inbound = match requested_advertise {
            _ if request.behind_nat => InboundReachability::BehindNat,
            Some(_) => InboundReachability::Declared,
            None => {
                let mut sources = Vec::new();
                for remote in &remotes {
                    sources.extend(address::source_address_for(*remote).await.ok());
                }
                InboundReachability::AtSourceAddress(sources)
            }
        };
        let enrollment = EnrollRequest {
            inbound,
            token: request.token,
            managers: remotes.clone(),
            availability: request.availability,
        };
        let enrolled = enroll(&self.inner.env, &enrollment)
            .await
            .map_err(|error| enroll_error_to_control_error(&error))?;
        let advertise = match requested_advertise {
            Some(requested_advertise) => requested_advertise,
            // The address that this host reached the manager from is one that the manager can
            // reach.
            None => {
                let source_ip = address::source_address_for(enrolled.via).await.map_err(invalid)?;
                AdvertisedAddress { addr: SocketAddr::new(source_ip, listen.port()), local: None }
            }
        };
        let NodeIdentity { cluster, node, .. } = enrolled.identity;
        let mut record = MembershipRecord::new(cluster, node, advertise, listen);
        record.data_path = data_path;
        record.behind_nat = request.behind_nat;
        record.managers = remotes;
        for addr in enrolled.managers {
            if !record.managers.contains(&addr) {
                record.managers.push(addr);
            }
        }
        // A manager gets the autolock setting later, with its membership of the Raft group.
        let lock = Autolock::default();
        self.persist_and_start(record, &enrolled.credentials, ManagerStartMode::Resume, lock).await
    }

    /// Waits until the agent has a session with a manager.
    pub(crate) async fn wait_connected(&self) -> Result<(), NodeControlError> {
        let connected = {
            let slot = self.inner.running.lock().await;
            slot.as_ref().and_then(|running| running.worker.as_ref()).map(RunningWorker::connected)
        };
        let Some(mut connected) = connected else { return Ok(()) };
        let waited = connected.wait_for(Option::is_some);
        match self.inner.env.clock.timeout(JOIN_TIMEOUT, waited).await {
            Ok(_) => Ok(()),
            Err(_) => Err(NodeControlError::JoinTimeout),
        }
    }

    /// Waits until this node's host name is in the cluster state, because users refer to the node by that name right
    /// away.
    pub(crate) async fn wait_for_hostname(&self, node: NodeId) {
        let views = self.store().borrow().as_ref().map(Store::watch);
        let Some(mut views) = views else { return };
        let named =
            views.wait_for(|view| view.node(node).is_some_and(|it| it.description.is_some()));
        if self.inner.env.clock.timeout(HOSTNAME_TIMEOUT, named).await.is_err() {
            tracing::debug!("this node's host name is not in the cluster state yet");
        }
    }
}

fn invalid(error: impl std::fmt::Display) -> NodeControlError {
    NodeControlError::Invalid(error.to_string())
}

fn enroll_error_to_control_error(error: &EnrollError) -> NodeControlError {
    match error {
        EnrollError::Token(_) | EnrollError::NoAddress | EnrollError::Address { .. } => {
            NodeControlError::Invalid(error.to_string())
        }
        EnrollError::Unreachable(_)
        | EnrollError::Unable(_)
        | EnrollError::Refused { .. }
        | EnrollError::Certificate { .. }
        | EnrollError::ClockSkew { .. }
        | EnrollError::Identity(_) => NodeControlError::Unavailable(error.to_string()),
    }
}
