//! Relays frames between a tunnel and the thread that reads or writes a volume.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use swarm_env::BufferPool;
use swarm_transport::{TunnelError, TunnelReceiver, TunnelSender};
use swarm_wire::node::VolumeFrame;
use swarm_wire::node::volume_frame::Kind as Frame;
use tokio::sync::{Mutex, Notify, mpsc};

use crate::pause::PausedContainers;
use crate::{IDLE_TIMEOUT, MIN_THROTTLE_DELAY, QUEUE_CAPACITY, VolumeManager, refused};

/// Relays the frames (protocol messages) of the sending or receiving side of a volume transfer, and limits their rate. A
/// transfer copies the changed files in several rounds; the relay pauses the volume's containers for the rounds that
/// require it.
#[derive(Debug)]
pub(crate) struct TransferFrameRelay<'a> {
    pub(crate) volume_manager: &'a VolumeManager,
    pub(crate) volume: &'a str,
    /// The bandwidth limit of the volume transfer in bytes per second; 0 means no limit.
    pub(crate) rate: AtomicU64,
    pub(crate) paused: Mutex<Option<PausedContainers>>,
    /// Whether the containers stay paused after the volume is read, until the manager resumes them.
    pub(crate) holds_pause: AtomicBool,
    /// Stops the reading side, and with it the worker thread, once the writing side has failed for this reason.
    pub(crate) pause_ended_early: Notify,
}

impl TransferFrameRelay<'_> {
    /// Sends the frames (protocol messages) that a volume transfer's worker thread produces. Once this function has
    /// returned, the worker thread cannot block on a full queue.
    pub(crate) async fn write(
        &self,
        manager: &TunnelSender,
        direct: Option<&TunnelSender>,
        mut outgoing: mpsc::Receiver<Frame>,
    ) -> Result<(), TunnelError> {
        let (mut owed, buffers) = (0_u64, BufferPool::new(2 * QUEUE_CAPACITY));
        while let Some(kind) = outgoing.recv().await {
            if matches!(kind, Frame::Over(_) | Frame::Passed(_)) {
                self.verify_pause().await?;
            }
            if matches!(kind, Frame::Over(_)) && !self.holds_pause.load(Ordering::Relaxed) {
                self.unpause().await;
            }
            let length = self.volume_manager.send_routed(manager, direct, &buffers, kind).await?;
            // Sleeping after each of many small files would take longer than sending them.
            owed = owed.saturating_add(length as u64);
            let pause =
                owed.saturating_mul(1_000_000).checked_div(self.rate.load(Ordering::Relaxed));
            let pause =
                pause.map(Duration::from_micros).filter(|pause| *pause >= MIN_THROTTLE_DELAY);
            if let Some(pause) = pause {
                self.volume_manager.env.clock.sleep(pause).await;
                owed = 0;
            }
        }
        Ok(())
    }

    /// Forwards incoming frames (protocol messages) to a volume transfer's worker thread. If an incremental copy pass
    /// requires the volume's containers to be stopped or paused, the frame that starts the pass is delayed until they
    /// are.
    pub(crate) async fn read(
        &self,
        mut first: Option<Bytes>,
        mut from: TunnelReceiver,
        frames: mpsc::Sender<Frame>,
    ) -> Result<(), TunnelError> {
        loop {
            let data = match first.take() {
                Some(data) => data,
                None => match from.next().await? {
                    Some(data) => data,
                    None => return Ok(()),
                },
            };
            let frame = VolumeFrame::decode(data);
            let frame = frame.map_err(|error| TunnelError::Refused(error.to_string()))?;
            let Some(kind) = frame.kind else { continue };
            if matches!(kind, Frame::Resume(_)) {
                self.unpause().await;
                continue;
            }
            if let Frame::Pass(pass) = &kind {
                self.holds_pause.store(pass.hold, Ordering::Relaxed);
                self.rate.store(pass.rate, Ordering::Relaxed);
                if pass.last {
                    self.volume_manager
                        .await_idle(self.volume, pass.stopped.then_some(IDLE_TIMEOUT))
                        .await?;
                }
                if pass.freeze {
                    let users = self.volume_manager.containers_using(self.volume).await?;
                    let paused = self.volume_manager.pauser.pause(users).await;
                    *self.paused.lock().await = Some(paused.map_err(refused)?);
                }
            }
            if frames.send(kind).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn verify_pause(&self) -> Result<(), TunnelError> {
        let Some(paused) = &*self.paused.lock().await else { return Ok(()) };
        let verified = paused.verify().await.map_err(TunnelError::from);
        verified.inspect_err(|_| self.pause_ended_early.notify_one())
    }

    pub(crate) async fn unpause(&self) {
        let paused = self.paused.lock().await.take();
        if let Some(paused) = paused {
            paused.resume().await;
        }
    }
}
