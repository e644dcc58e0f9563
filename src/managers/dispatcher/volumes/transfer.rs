//! The passes and the end of a running volume transfer.

use swarm_transport::TunnelError;
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{VolumeEnd, VolumePass, VolumeProgress};

use super::{TransferProgress, VolumeCopyPassKind, VolumeCopyRole, VolumeTransfer, encoded};

impl VolumeTransfer {
    /// If the target node of a volume transfer already had an unrelated volume of the same name, it has moved that data
    /// to a new volume. Returns the name of that new volume, if there is one.
    pub fn kept(&self) -> Option<&str> {
        self.kept.as_deref()
    }

    pub(super) async fn run_pass(
        &mut self,
        pass: VolumePass,
        mut on_progress: impl FnMut(TransferProgress) + Send,
    ) -> Result<TransferProgress, TunnelError> {
        self.source.send(encoded(Frame::Pass(pass))).await?;
        loop {
            match self.next().await? {
                Frame::Progress(progress) => on_progress(progress.into()),
                Frame::Passed(progress) => return Ok(progress.into()),
                _ => {}
            }
        }
    }

    pub(super) async fn send_end(mut self, end: VolumeEnd) -> Result<(), TunnelError> {
        self.target.send(encoded(Frame::End(end))).await?;
        while !matches!(self.next().await?, Frame::End(_)) {}
        Ok(())
    }

    pub(super) async fn next(&mut self) -> Result<Frame, TunnelError> {
        let ended = || {
            Err(TunnelError::Broken(
                "one of the two nodes has ended the volume transfer early".to_owned(),
            ))
        };
        self.reports.recv().await.unwrap_or_else(ended)
    }

    /// Runs one round of an incremental volume transfer, which makes the files on the target node equal to those on the
    /// source node. `rate` limits the bytes per second; 0 means no limit. Fails when a node is lost, or its disk fails. What
    /// has arrived is kept.
    pub async fn pass(
        &mut self,
        kind: VolumeCopyPassKind,
        rate: u64,
        on_progress: impl FnMut(TransferProgress) + Send,
    ) -> Result<TransferProgress, TunnelError> {
        let (last, freeze) = (kind == VolumeCopyPassKind::Last, kind == VolumeCopyPassKind::Paused);
        self.run_pass(VolumePass { last, rate, freeze, stopped: last, hold: false }, on_progress)
            .await
    }

    /// Ends a volume transfer. The copy on the target node is either kept unused for failover (standby) or becomes the
    /// copy that containers use (active).
    pub async fn end(self, role: VolumeCopyRole) -> Result<(), TunnelError> {
        self.send_end(VolumeEnd { usable: role == VolumeCopyRole::Active, as_of: 0 }).await
    }
}

impl From<VolumeProgress> for TransferProgress {
    fn from(wire: VolumeProgress) -> Self {
        let VolumeProgress { done, total, sent, differing, example } = wire;
        let damaged = (differing > 0).then(|| String::from_utf8_lossy(&example).into_owned());
        Self { done, total, sent, damaged }
    }
}
