//! Lists the named volumes of this node's engine for the node's description, so that the managers schedule tasks where
//! their data is.
//!
//! A volume that disappears while the engine runs was removed by a user. If one is gone after the engine, the machine or this
//! process has restarted, its disk may not be mounted or the engine was reinstalled: then it is reported as missing, and no task
//! starts with an empty volume. A file keeps the names for that comparison.

mod last_use;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::Timestamp;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::MountKind;
use swarm_domain::volume::data_set::TaskVolume;
use swarm_domain::volume::lineage::VolumeLineage;
use swarm_domain::volume::{
    MAX_VOLUMES, ReportedVolume, is_anonymous_name, options_digest, volume_name,
};
use swarm_env::{AsyncTaskScope, Env};
use swarm_runtime::{EngineObjectKind, EngineVolume, Runtime};

use self::last_use::{VolumeUseByTasks, last_change};
use super::lineage;
use super::state::{VolumeInputs, VolumeState};

/// Interval between two listings of the engine's volumes, which find changes of their content.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
/// Delay between a container's start and the next listing of the volumes, so that one listing covers several containers
/// that start together.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(500);
/// Name of the file in the data directory that stores the names of this node's volumes.
const VOLUME_NAMES_FILE: &str = "volumes";
/// Name of the file in the data directory that stores when a task last used each volume.
const LAST_USE_FILE: &str = "volume-use";

/// Whether the engine has run without interruption since its volumes were last listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum EngineRestartSinceVolumeListing {
    Uninterrupted,
    Restarted,
}

/// The named volumes that this node's running tasks mount.
#[derive(Debug, Default)]
struct MountedVolumes {
    names: BTreeSet<String>,
    /// Those whose data the cluster tracks, except for the volumes of tasks that are being stopped.
    tracked: Vec<TaskVolume>,
}

/// Lists the volumes of the engine.
#[derive(Debug)]
pub struct VolumeMonitor {
    pub env: Env,
    pub inputs: VolumeInputs,
    pub state: Arc<VolumeState>,
    pub runtime: Arc<dyn Runtime>,
    pub data_dir: PathBuf,
    pub scope: AsyncTaskScope,
}

impl VolumeMonitor {
    /// Keeps the list of this node's volumes up to date for as long as the agent runs.
    pub async fn run(self) {
        let path = self.data_dir.join(VOLUME_NAMES_FILE);
        let mut known: BTreeSet<_> = self.read(&path).await.lines().map(str::to_owned).collect();
        let saved = self.read(&self.data_dir.join(LAST_USE_FILE)).await;
        let mut usage = VolumeUseByTasks::from_saved(saved);
        let mut missing = BTreeSet::new();
        let (mut engine, mut started) =
            (self.inputs.engine.subscribe(), self.inputs.started.subscribe());
        let (mut backups, mut copies) =
            (self.state.backups.subscribe(), self.state.changes.subscribe());
        let mut tests = self.state.restore_tests.history.subscribe();
        let mut checks = self.state.checks.subscribe();
        let mut events = Arc::clone(&self.runtime).watch_objects(EngineObjectKind::Volume);
        // The first list follows a start of this process, perhaps of the whole machine.
        let mut engine_run = EngineRestartSinceVolumeListing::Restarted;
        loop {
            // A restart during the listing may already show in it.
            let listed = self.list(&mut usage).await;
            if engine.has_changed().unwrap_or_default() {
                engine_run = EngineRestartSinceVolumeListing::Restarted;
            }
            if let Some(found) = listed {
                let names: BTreeSet<String> = found.iter().map(|it| it.name.clone()).collect();
                self.state.digests.retain(|volume| names.contains(volume));
                missing = vanished(&known, &names, &missing, engine_run);
                engine_run = EngineRestartSinceVolumeListing::Uninterrupted;
                let all: BTreeSet<String> = names.union(&missing).cloned().collect();
                if all != known {
                    known = all;
                    self.write(&path, known.iter().fold(String::new(), |all, it| all + it + "\n"))
                        .await;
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
                changed = backups.changed() => if changed.is_err() { return },
                changed = tests.changed() => if changed.is_err() { return },
                changed = copies.changed() => if changed.is_err() { return },
                Some(()) = events.recv() => self.env.clock.sleep(DEBOUNCE_DELAY).await,
                changed = checks.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    self.env.clock.sleep(DEBOUNCE_DELAY).await;
                    checks.mark_unchanged();
                }
                () = self.await_change_of_use(&mut usage) => {}
                () = self.env.clock.sleep(POLL_INTERVAL) => {}
            }
        }
    }

    /// Describes the engine's volumes; `None` if it does not respond.
    async fn list(&self, usage: &mut VolumeUseByTasks) -> Option<Vec<ReportedVolume>> {
        let volumes = self.runtime.volumes().await.ok();
        let MountedVolumes { names: in_use, tracked } = self.mounted_volumes();
        usage.observe(in_use.clone(), self.env.clock.now());
        let volumes = volumes?;
        let described = self.scope.blocking(move || {
            record_lineage(&volumes, &tracked);
            describe_volumes(volumes, &in_use)
        });
        let (mut found, now) = (described.await.unwrap_or_default(), self.env.clock.now());
        for volume in &mut found {
            volume.last_use = usage.time_to_report(volume, now);
        }
        if let Some(last) = usage.take_unsaved(&found) {
            self.write(&self.data_dir.join(LAST_USE_FILE), last).await;
        }
        Some(found)
    }

    /// Returns when a volume has got its first running task or has lost its last one.
    async fn await_change_of_use(&self, usage: &mut VolumeUseByTasks) {
        let mut changes = self.inputs.task_changes.subscribe();
        let mut names = self.mounted_volumes().names;
        while names == usage.current && changes.changed().await.is_ok() {
            names = self.mounted_volumes().names;
        }
        usage.observe(names, self.env.clock.now());
        self.env.clock.sleep(DEBOUNCE_DELAY).await;
    }

    fn mounted_volumes(&self) -> MountedVolumes {
        let (set, running) =
            (self.inputs.assignments.borrow().clone(), self.inputs.host.running_tasks());
        let mut found = MountedVolumes::default();
        for task in set.tasks().filter(|it| running.contains(&it.id)) {
            found.tracked.extend(task.volumes.iter().filter(|_| task.is_live()).cloned());
            let Some(version) = set.spec(task.service, task.spec) else { continue };
            let mounts = version.spec.task_template.containers().flat_map(|it| &it.mounts);
            let sources = mounts.filter(|it| it.kind == MountKind::Volume).map(|it| &it.source);
            found
                .names
                .extend(sources.filter_map(|it| volume_name(it, &version.spec.name, task.slot)));
        }
        found
    }

    fn publish(&self, mut volumes: Vec<ReportedVolume>, missing: &BTreeSet<String>) {
        let gone = |name: &String| ReportedVolume {
            name: name.clone(),
            missing: true,
            ..ReportedVolume::default()
        };
        volumes.extend(missing.iter().map(gone));
        volumes.dyn_sort_by(|a, b| a.name.cmp(&b.name));
        volumes.truncate(MAX_VOLUMES);
        let backups = self.state.backups.borrow().clone();
        for volume in &mut volumes {
            volume.backup = backups.get(&volume.name).cloned().unwrap_or_default();
            volume.restore_tests = self.state.restore_tests.status(&volume.name);
        }
        self.state.list.send_if_modified(|known| {
            let is_news = known.as_deref() != Some(&volumes);
            if is_news {
                *known = Some(Arc::new(volumes));
            }
            is_news
        });
    }

    async fn read(&self, path: &Path) -> String {
        let (path, device) = (path.to_owned(), Arc::clone(&self.env.device));
        let read = self.scope.blocking(move || device.read(&path)).await;
        let content = read.and_then(Result::ok).flatten().unwrap_or_default();
        String::from_utf8_lossy(&content).into_owned()
    }

    async fn write(&self, path: &Path, text: String) {
        let (path, device) = (path.to_owned(), Arc::clone(&self.env.device));
        let write = move || device.replace(&path, &mut |file| file.write_all(text.as_bytes()));
        let written = self.scope.blocking(write).await;
        if let Some(Err(error)) = written {
            tracing::warn!(%error, "cannot write a state file about volumes");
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
    let expected = match engine_run {
        EngineRestartSinceVolumeListing::Restarted => known,
        EngineRestartSinceVolumeListing::Uninterrupted => missing,
    };
    expected.difference(found).cloned().collect()
}

/// Records the lineage that volumes have got after their tasks started, as by `volume use` or an upgrade.
fn record_lineage(volumes: &[EngineVolume], in_use: &[TaskVolume]) {
    for TaskVolume { name, lineage, .. } in in_use.iter().filter(|it| !it.lineage.is_empty()) {
        if let Some(volume) = volumes.iter().find(|it| it.name == *name && is_local(it)) {
            lineage::advance(name, &volume.mountpoint, lineage);
        }
    }
}

/// Whether a volume's directory can be read. That of a network share may hang, and that of a plugin has no useful content.
fn is_local(volume: &EngineVolume) -> bool {
    !volume.is_global && !volume.has_device() && volume.driver == "local"
}

/// Builds the report of this node's named volumes for the managers, using the content of the volumes' directories.
fn describe_volumes(volumes: Vec<EngineVolume>, in_use: &BTreeSet<String>) -> Vec<ReportedVolume> {
    let named = volumes.into_iter().filter(|volume| !is_anonymous_name(&volume.name));
    named.map(|volume| describe_volume(&volume, in_use)).collect()
}

fn describe_volume(volume: &EngineVolume, in_use: &BTreeSet<String>) -> ReportedVolume {
    let share = volume.is_global || volume.has_device();
    let is_local = is_local(volume);
    let empty = is_local && is_empty(&volume.mountpoint);
    let last_use = match is_local && !in_use.contains(&volume.name) {
        true => last_change(&volume.mountpoint),
        false => Timestamp::default(),
    };
    ReportedVolume {
        name: volume.name.clone(),
        last_use,
        options: options_digest(&volume.driver, &volume.options),
        empty,
        share,
        missing: false,
        marker: is_local.then(|| super::marker::read(&volume.mountpoint)).flatten(),
        lineage: if is_local {
            lineage::read(&volume.mountpoint)
        } else {
            VolumeLineage::default()
        },
        ..ReportedVolume::default()
    }
}

fn is_empty(directory: &Path) -> bool {
    std::fs::read_dir(directory).is_ok_and(|mut entries| entries.next().is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn volumes_are_missing_only_if_they_vanish_during_a_restart() {
        let set = |names: &[&str]| names.iter().map(|it| (*it).to_owned()).collect::<BTreeSet<_>>();
        let none = set(&[]);
        assert_eq!(
            vanished(
                &set(&["a", "b"]),
                &set(&["a"]),
                &none,
                EngineRestartSinceVolumeListing::Restarted
            ),
            set(&["b"]),
            "it may have a disk of its own"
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
}
