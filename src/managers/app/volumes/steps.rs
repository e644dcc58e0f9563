//! Long-running volume operations, which report their progress and continue if the client disconnects.

use std::time::Duration;

use swarm_dispatcher::{DumpOutputChunk, TransferProgress, VolumeCopyPassKind};
use swarm_domain::backup::restore_test::RestoreTest;
use tokio::sync::{mpsc, watch};

use crate::{App, Error};

/// The number of progress events that are buffered for a slow reader.
const CHANNEL_CAPACITY: usize = 64;

#[derive(Debug)]
pub enum ProgressEvent {
    /// A move has been validated: these volumes and services move to this node.
    Planned {
        host: String,
        volumes: Vec<String>,
        services: Vec<String>,
    },
    /// A warning for the user; the operation continues.
    Warning(String),
    /// A round of copying the volume's files to the destination node is in progress or has ended.
    Passing(VolumeCopyPassKind, TransferProgress),
    /// The volume operation was interrupted by the given error, but continues.
    Interrupted(Error),
    /// These services are being stopped, so that they can restart on the new copy of the volume.
    Switching(Vec<String>),
    /// The move has finished, after this much downtime.
    Moved(Duration),
    /// The volume is read for a backup or a snapshot.
    Reading,
    /// The volume's backup has been written to the given file.
    Stored {
        file: String,
        bytes: u64,
        restore_test: Option<RestoreTest>,
    },
    /// This backup is read back, and a dump is restored into a throwaway server.
    Verifying(String),
    /// The backup is intact, and has passed its restore test if it got one.
    Verified {
        file: String,
        restore_test: Option<RestoreTest>,
    },
    /// The volume's snapshot has been created.
    Copied,
    /// This backup was selected for the restore from a directory or an S3 prefix.
    Selected(String),
    /// A chunk of a database dump, or of the output of the command that loads the dump.
    Output(DumpOutputChunk),
    /// The data that a dump will replace is kept in the volume with this name.
    PreviousDataKept(String),
    /// The backup is a dump, and is being loaded into the running database.
    Loading,
    /// The backup is being unpacked next to the volume, whose data is not replaced yet.
    Unpacking,
    /// The backup has replaced the volume's data; the former data is in the volume with this name. The restore now waits for
    /// the services; a warning after this event names one that cannot start yet.
    Restored(String),
    /// The last event of an operation that succeeded.
    Done,
    Failed(Error),
}

/// The channel on which a client receives the progress events of a volume operation.
#[derive(Debug)]
pub struct ProgressReceiver {
    events: mpsc::Receiver<ProgressEvent>,
    /// Present for as long as a client waits for the operation.
    waiting: Option<watch::Receiver<()>>,
}

impl ProgressReceiver {
    /// Returns the next event; `None` after the last one, or if the manager stops.
    pub async fn recv(&mut self) -> Option<ProgressEvent> {
        self.events.recv().await
    }

    /// Signals that no client waits for the operation. Its remaining events can still be received.
    pub(super) fn abandon(&mut self) {
        drop(self.waiting.take());
    }
}

/// The channel on which a volume operation reports its progress.
#[derive(Clone, Debug)]
pub struct ProgressSender(pub(super) mpsc::Sender<ProgressEvent>, watch::Sender<()>);

impl ProgressSender {
    /// Creates the sender and the receiver for a volume operation's progress events. Dropping the receiver signals that
    /// no client waits for the operation.
    pub fn new() -> (Self, ProgressReceiver) {
        let (steps, events) = mpsc::channel(CHANNEL_CAPACITY);
        let (client, waiting) = watch::channel(());
        (Self(steps, client), ProgressReceiver { events, waiting: Some(waiting) })
    }

    /// Whether the client has stopped waiting for the operation.
    pub(super) fn is_abandoned(&self) -> bool {
        self.1.is_closed()
    }

    /// Returns when the client stops waiting for the operation.
    pub(super) async fn abandoned(&self) {
        self.1.closed().await;
    }

    /// Reports a progress event. A slow reader misses intermediate events, but never the last one.
    pub(super) fn report(&self, step: ProgressEvent) {
        if self.0.try_send(step).is_err() {
            tracing::trace!(
                "dropped a progress event of a volume operation: the client is slow or has \
                 disconnected"
            );
        }
    }
}

/// Starts an operation, which continues in the background if the client disconnects.
pub(super) fn begin<W, F>(app: &App, work: W) -> ProgressReceiver
where
    W: FnOnce(ProgressSender) -> F,
    F: Future<Output = Result<(), Error>> + Send + 'static,
{
    let (steps, receiver) = ProgressSender::new();
    let working = work(steps.clone());
    app.scope.spawn("volume", async move {
        let last = match working.await {
            Ok(()) => ProgressEvent::Done,
            Err(error) => {
                tracing::warn!(%error, "a volume operation failed");
                ProgressEvent::Failed(error)
            }
        };
        // The client may have disconnected.
        steps.0.send(last).await.ok();
    });
    receiver
}
