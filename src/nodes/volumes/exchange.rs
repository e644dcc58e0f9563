//! Replaces a volume's data with other files, and keeps the previous data as a separate volume.

use std::io;
use std::path::Path;

use prost::Message as _;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use swarm_domain::volume::copy::{InactiveVolumeCopyKind, NonCurrentCopyMarker};
use swarm_domain::{Labels, Timestamp};
use swarm_env::files;
use swarm_transport::{TunnelError, TunnelReceiver, TunnelSender};
use swarm_wire::node::VolumeFrame;
use swarm_wire::node::volume_frame::Kind as Frame;

use super::error::VolumeError;
use super::tree::MARKER_FILE;
use super::{VolumeManager, encoded, marker};

/// Exchanges two directories atomically and durably.
pub(super) fn swap(one: &Path, other: &Path) -> Result<(), VolumeError> {
    let swap = || -> io::Result<()> {
        renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?;
        [one, other].iter().filter_map(|it| it.parent()).try_for_each(files::sync_dir)
    };
    swap().map_err(|error| VolumeError::io(one.display(), error))
}

impl VolumeManager {
    /// Completes a volume restore by swapping the restored files with the volume's data. First waits until the manager
    /// confirms the swap and no container uses the volume.
    pub(super) async fn exchange(
        &self,
        volume: &str,
        root: &Path,
        restored: &Path,
        to: &TunnelSender,
        from: &mut TunnelReceiver,
    ) -> Result<(), TunnelError> {
        let given_up = || TunnelError::Refused("the restore was aborted".to_owned());
        loop {
            let data = from.next().await?.ok_or_else(given_up)?;
            if matches!(VolumeFrame::decode(data).ok().and_then(|it| it.kind), Some(Frame::End(_)))
            {
                break;
            }
        }
        // The marker keeps containers from starting on the volume meanwhile.
        let was_unmarked = marker::read(root).is_none();
        if was_unmarked {
            let marker = NonCurrentCopyMarker {
                kind: InactiveVolumeCopyKind::Superseded,
                as_of: Timestamp::default(),
                data_set: None,
            };
            marker::write(root, marker)?;
        }
        let idle = async {
            to.send(encoded(Frame::Settled(true))).await?;
            self.await_idle(volume, None).await
        };
        let idle = tokio::select! {
            biased;
            idle = idle => idle,
            // The manager's timeout has passed, or it has gone.
            _ = from.next() => Err(given_up()),
        };
        let exchanged = idle.and_then(|()| swap(root, restored).map_err(TunnelError::from));
        if exchanged.is_err() && was_unmarked {
            marker::remove(root)?;
        }
        exchanged
    }

    /// Moves the data in a directory into a new volume, and leaves the directory empty. Returns the volume's name; `None` if
    /// there was no data.
    pub(super) async fn move_to_new_volume(
        &self,
        volume: &str,
        directory: &Path,
    ) -> Result<Option<String>, VolumeError> {
        let entries = std::fs::read_dir(directory)
            .map_err(|error| VolumeError::io(directory.display(), error))?;
        if entries.flatten().all(|entry| entry.file_name() == MARKER_FILE) {
            return Ok(None);
        }
        let now = self.env.clock.now().to_string();
        let time: String = now.chars().take(19).filter(|it| *it != ':').collect();
        let (mut name, mut number) = (format!("{volume}-before-{time}Z"), 1);
        while self.runtime.volume_dir(&name).await?.is_some() {
            number += 1;
            name = format!("{volume}-before-{time}Z-{number}");
        }
        let root = self.runtime.create_volume(&name, &Labels::new()).await;
        let root = root?;
        let directory = directory.to_owned();
        super::backup::storage::blocking(&self.scope, move || {
            swap(&directory, &root)?;
            // Under its new name, the data is no longer a copy of another volume.
            if marker::read(&root).is_some_and(|it| it.kind != InactiveVolumeCopyKind::Incomplete) {
                marker::remove(&root)?;
            }
            Ok(Some(name))
        })
        .await
    }
}
