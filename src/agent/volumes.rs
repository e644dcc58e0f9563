//! Lists the named volumes of this node's engine for the node's description, so that the managers schedule tasks where
//! their data is.
//!
//! A volume that disappears while the engine runs was removed by a user. If all volumes are gone after the engine or the
//! machine has restarted, a disk is not mounted or the engine was reinstalled: then they are reported as missing, and no
//! task starts with an empty volume. A file keeps the names for that comparison.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::volume::{
    BackupState, ReportedVolume, VOLUMES_MAX, is_anonymous_name, options_digest,
};
use swarm_env::{AsyncTaskScope, Env};
use swarm_runtime::{EngineVolume, Runtime};

use super::shared_state::SharedState;

/// Interval between two listings of the engine's volumes, which find volumes that were created or removed directly in the
/// engine.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Delay between a container's start and the next listing of the volumes, so that one listing covers several containers
/// that start together.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(500);
/// Resolution of a volume's reported last-use time, in seconds. It is coarse because each change of that time causes an
/// entry in the Raft log.
const LAST_USE_RESOLUTION_SECS: u64 = 3600;
/// Maximum number of files per volume whose modification times are read.
const MAX_SAMPLED_FILES: usize = 1_000;
/// Name of the file in the data directory that stores the names of this node's volumes.
const VOLUME_NAMES_FILE: &str = "volumes";

/// Whether the engine has run without interruption since its volumes were last listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EngineRestartSinceVolumeListing {
    Uninterrupted,
    Restarted,
}

/// Lists the volumes of the engine.
pub(super) struct VolumeMonitor {
    pub(super) env: Env,
    pub(super) shared: Arc<SharedState>,
    pub(super) runtime: Arc<dyn Runtime>,
    pub(super) data_dir: PathBuf,
    pub(super) scope: AsyncTaskScope,
}

impl VolumeMonitor {
    /// Keeps the list of this node's volumes up to date for as long as the agent runs.
    pub(super) async fn run(self) {
        let path = self.data_dir.join(VOLUME_NAMES_FILE);
        let mut known = self.read(&path).await;
        let mut missing = BTreeSet::new();
        let (mut engine, mut started) =
            (self.shared.engine.subscribe(), self.shared.started.subscribe());
        let (mut backups, mut copies) =
            (self.shared.backups.subscribe(), self.shared.volume_changes.subscribe());
        let mut checks = self.shared.volume_checks.subscribe();
        // The first list follows a start of this process, perhaps of the whole machine.
        let mut engine_run = EngineRestartSinceVolumeListing::Restarted;
        loop {
            if let Ok(volumes) = self.runtime.volumes().await {
                let found = self
                    .scope
                    .blocking(move || describe_volumes(volumes))
                    .await
                    .unwrap_or_default();
                let names: BTreeSet<String> = found.iter().map(|it| it.name.clone()).collect();
                self.shared.volume_digests.retain(|volume| names.contains(volume));
                missing = vanished(&known, &names, &missing, engine_run);
                engine_run = EngineRestartSinceVolumeListing::Uninterrupted;
                let all: BTreeSet<String> = names.union(&missing).cloned().collect();
                if all != known {
                    known = all;
                    self.write(&path, &known).await;
                }
                self.publish(found, &missing);
            }
            tokio::select! {
                biased;
                changed = engine.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    engine_run = EngineRestartSinceVolumeListing::Restarted;
                }
                changed = started.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.env.clock.sleep(DEBOUNCE_DELAY).await;
                    started.mark_unchanged();
                }
                changed = backups.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                changed = copies.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
                changed = checks.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.env.clock.sleep(DEBOUNCE_DELAY).await;
                    checks.mark_unchanged();
                }
                () = self.env.clock.sleep(POLL_INTERVAL) => {}
            }
        }
    }

    fn publish(&self, mut volumes: Vec<ReportedVolume>, missing: &BTreeSet<String>) {
        let gone = |name: &String| ReportedVolume {
            name: name.clone(),
            missing: true,
            ..ReportedVolume::default()
        };
        volumes.extend(missing.iter().map(gone));
        volumes.sort_by(|a, b| a.name.cmp(&b.name));
        volumes.truncate(VOLUMES_MAX);
        let backups = self.shared.backups.borrow().clone();
        for volume in &mut volumes {
            volume.backup = backups.get(&volume.name).cloned().unwrap_or_default();
        }
        self.shared.volumes.send_if_modified(|known| {
            let is_news = **known != volumes;
            if is_news {
                *known = Arc::new(volumes);
            }
            is_news
        });
    }

    async fn read(&self, path: &Path) -> BTreeSet<String> {
        let (path, device) = (path.to_owned(), Arc::clone(&self.env.device));
        let read = self.scope.blocking(move || device.read(&path)).await;
        let content = read.and_then(Result::ok).flatten().unwrap_or_default();
        String::from_utf8_lossy(&content).lines().map(str::to_owned).collect()
    }

    async fn write(&self, path: &Path, names: &BTreeSet<String>) {
        let (path, device) = (path.to_owned(), Arc::clone(&self.env.device));
        let text = names.iter().fold(String::new(), |all, it| all + it + "\n");
        let write = move || device.replace(&path, &mut |file| file.write_all(text.as_bytes()));
        let written = self.scope.blocking(write).await;
        if let Some(Err(error)) = written {
            tracing::warn!(%error, "cannot write the list of volume names");
        }
    }
}

/// Returns the volumes that have disappeared from this node's Docker Engine although no user has removed them.
fn vanished(
    known: &BTreeSet<String>,
    found: &BTreeSet<String>,
    missing: &BTreeSet<String>,
    engine_run: EngineRestartSinceVolumeListing,
) -> BTreeSet<String> {
    if engine_run == EngineRestartSinceVolumeListing::Restarted && found.is_disjoint(known) {
        return known.clone();
    }
    missing.difference(found).cloned().collect()
}

/// Builds the report of this node's named volumes for the managers, using the content of the volumes' directories.
fn describe_volumes(volumes: Vec<EngineVolume>) -> Vec<ReportedVolume> {
    let named = volumes.into_iter().filter(|volume| !is_anonymous_name(&volume.name));
    named.map(|volume| describe_volume(&volume)).collect()
}

fn describe_volume(volume: &EngineVolume) -> ReportedVolume {
    let share = volume.is_global || volume.has_device();
    // The directory of a network share may hang, and that of a plugin has no useful content.
    let is_local = !share && volume.driver == "local";
    let (empty, last_use) = match is_local {
        true => inspect_directory(&volume.mountpoint),
        false => (false, Timestamp::default()),
    };
    ReportedVolume {
        name: volume.name.clone(),
        last_use,
        options: options_digest(&volume.driver, &volume.options),
        empty,
        share,
        missing: false,
        marker: is_local.then(|| super::volume::marker::read(&volume.mountpoint)).flatten(),
        backup: BackupState::default(),
    }
}

/// Whether a directory is empty, and roughly when something in it last changed.
fn inspect_directory(path: &Path) -> (bool, Timestamp) {
    let Ok(entries) = std::fs::read_dir(path) else { return (false, Timestamp::default()) };
    let (mut empty, mut newest) = (true, 0);
    for entry in entries.take(MAX_SAMPLED_FILES).flatten() {
        empty = false;
        newest = newest.max(entry.metadata().map_or(0, |it| it.mtime()));
    }
    let seconds = u64::try_from(newest).unwrap_or_default();
    (empty, Timestamp((seconds - seconds % LAST_USE_RESOLUTION_SECS).saturating_mul(1_000_000_000)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_are_missing_only_if_all_vanish_after_a_restart() {
        let set = |names: &[&str]| names.iter().map(|it| (*it).to_owned()).collect::<BTreeSet<_>>();
        let none = set(&[]);
        assert_eq!(
            vanished(
                &set(&["a", "b"]),
                &set(&["a"]),
                &none,
                EngineRestartSinceVolumeListing::Restarted
            ),
            none,
            "removed"
        );
        assert_eq!(
            vanished(&set(&["a"]), &none, &none, EngineRestartSinceVolumeListing::Uninterrupted),
            none,
            "removed"
        );
        let gone =
            vanished(&set(&["a", "b"]), &none, &none, EngineRestartSinceVolumeListing::Restarted);
        assert_eq!(gone, set(&["a", "b"]));
        assert_eq!(
            vanished(&gone, &none, &gone, EngineRestartSinceVolumeListing::Uninterrupted),
            gone,
            "they stay missing"
        );
        assert_eq!(
            vanished(&gone, &set(&["a", "b"]), &gone, EngineRestartSinceVolumeListing::Restarted),
            none,
            "the disk is mounted"
        );
    }

    #[test]
    fn directory_content_shows_last_use() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(inspect_directory(dir.path()), (true, Timestamp::default()));
        std::fs::write(dir.path().join("a"), "x").unwrap();
        let (empty, used) = inspect_directory(dir.path());
        assert!(!empty && used > Timestamp::default());
        assert_eq!(used.0 % (LAST_USE_RESOLUTION_SECS * 1_000_000_000), 0);
    }
}
