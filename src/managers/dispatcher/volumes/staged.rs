//! Requests for standby copies that are updated in a staging directory, so that their last complete version stays intact, and for
//! the handover to them.

use swarm_domain::volume::data_set::VolumeDataSetId;
use swarm_domain::volume::fault::VolumeFault;
use swarm_domain::{NodeId, Task, TaskState, Timestamp};
use swarm_transport::TunnelError;
use swarm_wire::node::tunnel_request::Kind as Request;
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{TunnelRequest, VolumeAdoption, VolumeEnd, VolumePass, WriterStop};

use super::{TransferProgress, VolumeTransfer, encoded};
use crate::tunnels::NodeTunnels;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StandbyVersion {
    /// The point in time whose data the version has, in whole seconds.
    pub as_of: Timestamp,
    pub data_set: Option<VolumeDataSetId>,
}

/// When the containers that are paused for a pass continue. They also continue when the transfer ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ContainerResumption {
    /// The containers continue as soon as the volume is read.
    AfterReading,
    /// The containers continue on [`VolumeTransfer::resume_containers`].
    OnRequest,
}

impl NodeTunnels {
    /// Makes a version of a standby copy the content of its volume, if it is still in the staging directory.
    pub async fn install_standby(
        &self,
        node: NodeId,
        volume: &str,
        version: StandbyVersion,
    ) -> Result<(), TunnelError> {
        let wanted = VolumeAdoption {
            volume: volume.to_owned(),
            begin: false,
            as_of: version.as_of.0,
            data_set: version.data_set.map(String::from).unwrap_or_default(),
            ..VolumeAdoption::default()
        };
        self.open(node, TunnelRequest { kind: Some(Request::VolumeAdoption(wanted)) })
            .await
            .map(drop)
    }

    /// Has a node stop tasks because of a fault of their volume, even if it cannot take new assignments. It reports their end
    /// as usual.
    pub async fn stop_writers(
        &self,
        node: NodeId,
        tasks: &[&Task],
        fault: VolumeFault,
    ) -> Result<(), TunnelError> {
        let unacknowledged = tasks.iter().filter(|it| it.status.state <= TaskState::Assigned);
        let wanted = WriterStop {
            tasks: tasks.iter().map(|it| it.id.encode()).collect(),
            unacknowledged: unacknowledged.map(|it| it.id.encode()).collect(),
            kill: !fault.has_all_writes(),
        };
        self.open(node, TunnelRequest { kind: Some(Request::WriterStop(wanted)) }).await.map(drop)
    }
}

impl VolumeTransfer {
    /// Runs a pass while the volume's containers are paused. It has no bandwidth limit, which would prolong the pause.
    pub async fn paused_pass(
        &mut self,
        resumption: ContainerResumption,
        mut on_progress: impl FnMut(TransferProgress) + Send,
    ) -> Result<(), TunnelError> {
        let hold = resumption == ContainerResumption::OnRequest;
        let pass = VolumePass { freeze: true, hold, ..VolumePass::default() };
        let passed = self.run_pass(pass, &mut on_progress).await?;
        on_progress(passed.clone());
        passed.damaged.map_or(Ok(()), |path| {
            Err(TunnelError::Refused(format!(
                "{path}: the data read back from the standby node's disk differs from what was \
                 written: check the disk"
            )))
        })
    }

    /// Checks that the volume has not changed since the pass after which its containers have stayed paused.
    pub async fn verify_unchanged(&mut self) -> Result<(), TunnelError> {
        self.source.send(encoded(Frame::Verify(true))).await?;
        while !matches!(self.next().await?, Frame::Passed(_)) {}
        Ok(())
    }

    /// Lets the containers continue that have stayed paused after a pass.
    pub async fn resume_containers(&mut self) -> Result<(), TunnelError> {
        self.source.send(encoded(Frame::Resume(true))).await
    }

    /// Ends a transfer into a staging directory, which then has the complete version of the given time.
    pub async fn end_staged(self, as_of: Timestamp) -> Result<(), TunnelError> {
        self.send_end(VolumeEnd { usable: false, as_of: as_of.0 }).await
    }
}
