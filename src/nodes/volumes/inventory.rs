//! Measures the disk usage of this node's volumes, and removes volumes on request.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use swarm_env::{Clock, Instant};
use swarm_runtime::EngineVolume;
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{CountedVolume, CountedVolumes, VolumeCount, VolumeRemoval};

use super::{VolumeManager, encoded, refused};

/// Timeout for measuring the volumes, since a user is waiting for the result.
const DISK_USAGE_TIMEOUT: Duration = Duration::from_secs(25);
/// Maximum number of retries, `REMOVAL_RETRY_DELAY` apart, to remove a volume that no running container uses.
const MAX_REMOVAL_RETRIES: u32 = 20;
const REMOVAL_RETRY_DELAY: Duration = Duration::from_millis(250);

impl VolumeManager {
    pub async fn report_disk_usage(
        &self,
        wanted: VolumeCount,
        tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        tunnel.to.send(Bytes::new()).await?;
        // A manager measures a volume that it has just created, and then waits for this node to report it.
        self.state.changes.send_modify(|count| *count += 1);
        let idle = self.runtime.idle_volumes().await.map_err(refused)?;
        let mut found = self.runtime.volumes().await.map_err(refused)?;
        found.retain(|it| wanted.volume.is_empty() || it.name == wanted.volume);
        let clock = Arc::clone(&self.env.clock);
        let timeout = if wanted.without_sizes { Duration::ZERO } else { DISK_USAGE_TIMEOUT };
        let counted =
            self.scope.blocking(move || measure_volumes(&found, &idle, &*clock, timeout)).await;
        let frame = Frame::Counted(CountedVolumes { volumes: counted.unwrap_or_default() });
        tunnel.to.send(encoded(frame)).await?;
        tunnel.to.end().await
    }

    pub async fn remove_volume(
        &self,
        wanted: VolumeRemoval,
        tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        // A large volume takes the engine a while.
        tunnel.to.send(Bytes::new()).await?;
        let mut retries = 0;
        while let Err(error) = self.runtime.remove_volume(&wanted.volume).await {
            // The container of a task that has just stopped holds the volume until the engine has removed that container.
            let users = self.runtime.volume_users(&wanted.volume).await;
            if retries == MAX_REMOVAL_RETRIES || !users.is_ok_and(|users| users.is_empty()) {
                return Err(refused(error));
            }
            retries += 1;
            self.env.clock.sleep(REMOVAL_RETRY_DELAY).await;
        }
        tracing::info!(volume = wanted.volume, "removed a volume at a manager's request");
        self.state.changes.send_modify(|count| *count += 1);
        tunnel.to.end().await
    }
}

fn measure_volumes(
    volumes: &[EngineVolume],
    idle: &BTreeSet<String>,
    clock: &dyn Clock,
    timeout: Duration,
) -> Vec<CountedVolume> {
    let until = clock.instant().after(timeout);
    let counted = volumes.iter().map(|volume| {
        let is_here = volume.driver == "local" && !volume.has_device();
        let bytes = is_here.then(|| disk_usage(&volume.mountpoint, Some((clock, until))));
        let bytes = bytes.and_then(Result::ok);
        CountedVolume {
            name: volume.name.clone(),
            bytes: bytes.unwrap_or_default(),
            known: bytes.is_some(),
            idle: idle.contains(&volume.name),
        }
    });
    counted.collect()
}

/// The disk usage of a directory in bytes; hard-linked files count once.
pub(super) fn disk_usage(root: &Path, until: Option<(&dyn Clock, Instant)>) -> io::Result<u64> {
    let (mut folders, mut seen, mut bytes) = (vec![root.to_owned()], BTreeSet::new(), 0);
    while let Some(folder) = folders.pop() {
        if until.is_some_and(|(clock, until)| clock.instant() >= until) {
            return Err(io::ErrorKind::TimedOut.into());
        }
        let entries = match std::fs::read_dir(&folder) {
            // Containers may remove it meanwhile.
            Err(error) if error.kind() == io::ErrorKind::NotFound && folder != root => continue,
            other => other?,
        };
        for entry in entries.flatten() {
            let Ok(data) = entry.metadata() else { continue };
            if data.is_dir() {
                folders.push(entry.path());
            }
            if data.is_dir() || data.nlink() < 2 || seen.insert(data.ino()) {
                bytes += data.blocks() * 512;
            }
        }
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hard_linked_file_counts_once() {
        let dir = tempfile::tempdir().unwrap();
        let empty = disk_usage(dir.path(), None).unwrap();
        std::fs::write(dir.path().join("a"), vec![1; 1 << 20]).unwrap();
        std::fs::hard_link(dir.path().join("a"), dir.path().join("b")).unwrap();
        let file = std::fs::File::open(dir.path().join("a")).unwrap();
        file.sync_all().unwrap();
        let full = disk_usage(dir.path(), None).unwrap() - empty;
        assert!((1 << 20..2 << 20).contains(&full), "{full}");
        assert!(disk_usage(&dir.path().join("none"), None).is_err());
    }
}
