//! What simulated agents do with their volumes when a manager asks: they speak the real protocol, with the number of
//! writes in the place of files.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::backup::name::{BackupKind, BackupName};
use swarm_domain::backup::retention::expired_backups;
use swarm_domain::volume::copy::{
    ExistingVolumeCopy, ExistingVolumeCopyAction, InactiveVolumeCopyKind, NonCurrentCopyMarker,
};
use swarm_domain::volume::fault::NumberedStandbyVersion;
use swarm_domain::volume::lineage::VolumeLineage;
use swarm_domain::{TaskId, Timestamp};
use swarm_env::Env;
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::tunnel_request::Kind as Request;
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{
    BackupPage, CountedVolume, CountedVolumes, VolumeAdoption, VolumeArchive, VolumeBackup,
    VolumeFrame, VolumeProgress, VolumeRestore, VolumeSource, VolumeSupersession, VolumeTarget,
    WriterStop,
};

use super::hosts::{HostDefect, Phase, Volume, World, host_name};
use super::oracle::{Content, Standing};

/// How long each piece of work takes, so that other things happen meanwhile.
const WORK_TIME: Duration = Duration::from_millis(60);
/// How long a restore takes to keep the former data in a new volume: the leader's controllers run meanwhile.
const KEEP_TIME: Duration = Duration::from_millis(1500);
/// How long the last pass waits for containers to stop using a volume, as in the real agent.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The agent of one host.
#[derive(Clone)]
pub(super) struct VolumeAgent {
    pub(super) host: usize,
    pub(super) env: Env,
    pub(super) world: Arc<Mutex<World>>,
    /// Tells the cluster that a host has changed.
    pub(super) changed: Arc<tokio::sync::Notify>,
}

type Served = Result<(), TunnelError>;

fn refused(text: &str) -> TunnelError {
    TunnelError::Refused(text.to_owned())
}

async fn send(line: &mut Tunnel, frame: Frame) -> Served {
    let frame = VolumeFrame { kind: Some(frame), ..VolumeFrame::default() };
    line.to.send(frame.encode_to_vec().into()).await
}

async fn receive(line: &mut Tunnel) -> Result<Frame, TunnelError> {
    let data = line.from.next().await?.ok_or_else(|| TunnelError::Broken("ended".to_owned()))?;
    Ok(VolumeFrame::decode(data).unwrap().kind.unwrap())
}

fn parse_content(text: &str) -> Content {
    let (history, writes) = text.split_once(' ').unwrap();
    Content { history: history.parse().unwrap(), writes: writes.parse().unwrap() }
}

fn standby_version(as_of: u64, data_set: &str) -> NonCurrentCopyMarker {
    let (kind, as_of) = (InactiveVolumeCopyKind::Standby, Timestamp(as_of));
    NonCurrentCopyMarker { kind, as_of, data_set: data_set.parse().ok() }
}

impl VolumeAgent {
    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    fn volume(&self, name: &str) -> Option<Volume> {
        self.world().hosts[self.host].volumes.get(name).copied()
    }

    fn is_in_use(&self, name: &str) -> bool {
        self.world().hosts[self.host].is_in_use(name)
    }

    fn stages(&self) -> bool {
        !self.world().hosts[self.host].ignores_staging
    }

    fn edit(&self, name: &str, edit: impl FnOnce(&mut Volume)) {
        edit(self.world().create_volume(self.host, name));
        self.changed.notify_one();
    }

    async fn work(&self) {
        self.env.clock.sleep(WORK_TIME).await;
        self.world().write();
    }

    async fn await_idle(&self, name: &str) {
        while self.is_in_use(name) {
            self.env.clock.sleep(Duration::from_millis(500)).await;
        }
    }

    pub(super) async fn serve(self, request: Request, mut line: Tunnel) {
        if matches!(request, Request::Blobs(_)) {
            return self.serve_blobs(line).await;
        }
        if let Request::CsiPlugin(it) = &request {
            return self.serve_csi(&it.request_json, line).await;
        }
        self.work().await;
        let served = match request {
            Request::VolumeSource(it) => self.give(&it, &mut line).await,
            Request::WriterStop(it) => self.stop_writers(&it, &mut line).await,
            Request::VolumeTarget(it) => self.take(&it, &mut line).await,
            Request::VolumeAdoption(it) => self.adopt(&it, &mut line).await,
            Request::VolumeSupersession(it) => self.supersede(&it, &mut line).await,
            Request::VolumeRemoval(it) => self.remove(&it.volume, &mut line).await,
            Request::VolumeCount(_) => self.count(&mut line).await,
            Request::BackupListing(it) if it.location == "/mnt/missing" => {
                Err(refused("no such file"))
            }
            Request::BackupListing(it) => self.list_backups(&it.volume, &mut line).await,
            Request::VolumeBackup(it) | Request::StrictVolumeBackup(it) => {
                self.back_up(&it, &mut line).await
            }
            Request::VolumeRestore(it) => self.restore(&it, &mut line).await,
            Request::DumpRestore(it) => self.load(&it.backup.unwrap(), &mut line).await,
            Request::BackupVerification(it) => {
                line.to.send(Bytes::new()).await.ok();
                self.test_backup(&it.backup.unwrap().file, &mut line).await
            }
            Request::VolumeSnapshot(_) => self.snapshot(&mut line).await,
            other => panic!("the operator gives no command that needs {other:?}"),
        };
        match served {
            Ok(()) => line.to.end().await.ok(),
            Err(TunnelError::Refused(text)) => line.to.fail(text).await.ok(),
            Err(_) => None,
        };
    }

    async fn stop_writers(&self, wanted: &WriterStop, line: &mut Tunnel) -> Served {
        for task in wanted.tasks.iter().filter_map(|it| TaskId::from_slice(it)) {
            self.world().hosts[self.host]
                .containers
                .entry(task)
                .and_modify(|it| it.phase = Phase::Killed);
        }
        self.changed.notify_one();
        line.to.send(Bytes::new()).await
    }

    async fn give(&self, wanted: &VolumeSource, line: &mut Tunnel) -> Served {
        let name = &wanted.volume;
        let readable = self.world().hosts[self.host].check_readable(name, wanted.serial);
        self.changed.notify_one();
        readable.map_err(refused)?;
        let volume = self.volume(name).ok_or_else(|| refused("there is no such volume"))?;
        if volume.marker.is_some_and(|it| it.kind != InactiveVolumeCopyKind::Standby) {
            return Err(refused("its volume is not the current copy"));
        }
        line.to.send(Bytes::new()).await?;
        loop {
            match receive(line).await? {
                Frame::Pass(pass) => {
                    if pass.last {
                        let idle =
                            self.env.clock.timeout(IDLE_TIMEOUT, self.await_idle(name)).await;
                        idle.map_err(|_| refused("a container uses the volume"))?;
                    }
                    let volume = self.volume(name).ok_or_else(|| refused("the volume is gone"))?;
                    let Content { history, writes } = volume.content;
                    self.work().await;
                    if pass.freeze && wanted.next_serial > 0 {
                        self.store_serial(name, wanted.next_serial);
                    }
                    send(line, Frame::Door(format!("{history} {writes}"))).await?;
                }
                Frame::Resume(_) => {}
                _ => send(line, Frame::Passed(VolumeProgress::default())).await?,
            }
        }
    }

    async fn take(&self, wanted: &VolumeTarget, line: &mut Tunnel) -> Served {
        let name = &wanted.volume;
        let _lock = self.lock(name)?;
        if self.is_in_use(name) {
            return Err(refused("a container uses its volume"));
        }
        let defect = self.world().hosts[self.host].defect;
        match defect {
            Some(HostDefect::DiskFull) => return Err(refused("its disk is full")),
            Some(HostDefect::CannotPull) if !wanted.images.is_empty() => {
                return Err(refused("No such image"));
            }
            Some(HostDefect::CannotPull) | None => {}
        }
        let data_set = wanted.data_set.parse().ok();
        let present = self.volume(name);
        if let Some(version) = self.unrecorded_version(wanted) {
            line.to.send(Bytes::new()).await?;
            return send(line, Frame::Unrecorded(version.into())).await;
        }
        let lineage = VolumeLineage::from(wanted.lineage.clone());
        let known = present.and_then(|_| self.world().hosts[self.host].lineages.get(name).cloned());
        if known.is_some_and(|it| it.succeeded(&lineage).is_some()) {
            return Err(refused("its copy is newer"));
        }
        let existing = match present {
            Some(Volume { marker: Some(marker), .. }) => ExistingVolumeCopy::Marked(marker),
            Some(volume) if volume.content.writes > 0 && wanted.superseded => {
                ExistingVolumeCopy::Superseded
            }
            Some(volume) if volume.content.writes > 0 => ExistingVolumeCopy::Unknown,
            _ => ExistingVolumeCopy::Nothing,
        };
        let existing =
            if wanted.keep_superseded { existing.keeping_superseded() } else { existing };
        match existing.action(data_set) {
            ExistingVolumeCopyAction::Update => {}
            ExistingVolumeCopyAction::KeepAside => {
                self.world().hosts[self.host].kept.extend(present.map(|it| it.content));
                self.edit(name, |volume| volume.marker = None);
            }
            ExistingVolumeCopyAction::Refuse => return Err(refused("it has data of its own")),
        }
        self.world().create_volume(self.host, name);
        self.world().hosts[self.host].lineages.insert(name.clone(), lineage);
        if wanted.staged && self.stages() {
            self.install(name, standby_version(wanted.committed, &wanted.data_set));
            return self.stage(wanted, line).await;
        }
        self.overwrite(wanted, line).await
    }

    /// Receives a copy into the volume itself.
    async fn overwrite(&self, wanted: &VolumeTarget, line: &mut Tunnel) -> Served {
        let (name, data_set) = (&wanted.volume, wanted.data_set.parse().ok());
        self.world().hosts[self.host].staged.remove(name);
        self.edit(name, |volume| volume.marker = Some(NonCurrentCopyMarker::INCOMPLETE));
        line.to.send(Bytes::new()).await?;
        send(line, Frame::Ready(true)).await?;
        loop {
            match receive(line).await? {
                Frame::Door(text) => {
                    self.volume(name).ok_or_else(|| refused("the volume is gone"))?;
                    self.edit(name, |volume| volume.content = parse_content(&text));
                    send(line, Frame::Settled(true)).await?;
                }
                Frame::End(end) => {
                    let (kind, as_of) = (InactiveVolumeCopyKind::Standby, self.env.clock.now());
                    let marker =
                        (!end.usable).then_some(NonCurrentCopyMarker { kind, as_of, data_set });
                    self.volume(name).ok_or_else(|| refused("the volume is gone"))?;
                    self.edit(name, |volume| volume.marker = marker);
                    if !end.usable {
                        self.store_serial(name, 0);
                    }
                    return Ok(());
                }
                other => panic!("unexpected frame for the target of a copy: {other:?}"),
            }
        }
    }

    fn store_serial(&self, name: &str, serial: u64) {
        self.world().hosts[self.host].faults.serials.insert(name.to_owned(), serial);
    }

    fn unrecorded_version(&self, wanted: &VolumeTarget) -> Option<NumberedStandbyVersion> {
        let marker = self.volume(&wanted.volume)?.marker?;
        let serial = *self.world().hosts[self.host].faults.serials.get(&wanted.volume)?;
        let version = NumberedStandbyVersion { as_of: marker.as_of, serial };
        (marker == standby_version(marker.as_of.0, &wanted.data_set)
            && version.is_later_than(wanted.recorded?.into()))
        .then_some(version)
    }

    /// Receives a new version of a standby copy beside the volume.
    async fn stage(&self, wanted: &VolumeTarget, line: &mut Tunnel) -> Served {
        let name = &wanted.volume;
        self.edit(name, |it| it.marker = it.marker.or(Some(NonCurrentCopyMarker::INCOMPLETE)));
        self.world().hosts[self.host].staged.remove(name);
        line.to.send(Bytes::new()).await?;
        send(line, Frame::Ready(true)).await?;
        let mut content = None;
        loop {
            match receive(line).await? {
                Frame::Door(text) => {
                    content = Some(parse_content(&text));
                    send(line, Frame::Settled(true)).await?;
                }
                Frame::End(end) => {
                    let marker = Some(standby_version(end.as_of, &wanted.data_set));
                    let staged = Volume { content: content.unwrap(), marker };
                    self.world().hosts[self.host].staged.insert(name.clone(), staged);
                    self.store_serial(name, wanted.next_serial);
                    return Ok(());
                }
                other => panic!("unexpected frame for the target of a copy: {other:?}"),
            }
        }
    }

    /// Makes a staged version the content of a copy. Returns whether the copy has that version afterwards.
    fn install(&self, name: &str, version: NonCurrentCopyMarker) -> bool {
        let marker = || self.volume(name).and_then(|it| it.marker);
        let action = marker().map(|it| ExistingVolumeCopy::Marked(it).action(version.data_set));
        let staged = self.world().hosts[self.host].staged.get(name).copied();
        if let Some(staged) = staged.filter(|it| it.marker == Some(version))
            && action == Some(ExistingVolumeCopyAction::Update)
        {
            self.edit(name, |volume| *volume = staged);
        }
        marker() == Some(version)
    }

    /// Lets only one copy at a time be written into a volume.
    fn lock(&self, name: &str) -> Result<Arc<()>, TunnelError> {
        let (mut world, lock) = (self.world(), Arc::new(()));
        let known = world.hosts[self.host].locks.entry(name.to_owned()).or_default();
        if known.upgrade().is_some() {
            return Err(TunnelError::Unavailable(
                "another copy is written into its volume".to_owned(),
            ));
        }
        *known = Arc::downgrade(&lock);
        Ok(lock)
    }

    async fn adopt(&self, wanted: &VolumeAdoption, line: &mut Tunnel) -> Served {
        let version = standby_version(wanted.as_of, &wanted.data_set);
        if wanted.as_of > 0 && self.stages() && !self.install(&wanted.volume, version) {
            return Err(refused("it does not have that standby copy"));
        }
        let volume =
            self.volume(&wanted.volume).ok_or_else(|| refused("there is no such volume"))?;
        if volume.marker == Some(NonCurrentCopyMarker::INCOMPLETE) {
            return Err(refused("the copy is incomplete"));
        }
        if wanted.begin {
            let lineage = VolumeLineage::from(wanted.lineage.clone());
            self.world().hosts[self.host].advance_lineage(&wanted.volume, &lineage);
            self.edit(&wanted.volume, |volume| volume.marker = None);
        }
        line.to.send(Bytes::new()).await
    }

    async fn supersede(&self, wanted: &VolumeSupersession, line: &mut Tunnel) -> Served {
        let delay = self.world().hosts[self.host].marking_delay;
        self.env.clock.sleep(delay).await;
        if self.volume(&wanted.volume).is_some_and(|it| it.marker.is_none()) {
            let (as_of, data_set) = (Timestamp(wanted.until), wanted.data_set.parse().ok());
            let marker =
                NonCurrentCopyMarker { kind: InactiveVolumeCopyKind::Superseded, as_of, data_set };
            self.edit(&wanted.volume, |volume| volume.marker = Some(marker));
        }
        line.to.send(Bytes::new()).await
    }

    async fn remove(&self, name: &str, line: &mut Tunnel) -> Served {
        line.to.send(Bytes::new()).await?;
        let world = &mut *self.world();
        let host = &mut world.hosts[self.host];
        if host.is_referred_to(name) {
            return Err(refused("a container refers to the volume"));
        }
        if let Some(volume) = host.volumes.remove(name) {
            host.pruned.insert(name.to_owned(), volume.content.history);
            world.oracle.removed(volume.content);
        }
        host.is_report_due = true;
        self.changed.notify_one();
        Ok(())
    }

    async fn count(&self, line: &mut Tunnel) -> Served {
        line.to.send(Bytes::new()).await?;
        let volumes = {
            let host = &self.world().hosts[self.host];
            let counted = |name: &String| CountedVolume {
                name: name.clone(),
                idle: !host.is_referred_to(name),
                ..CountedVolume::default()
            };
            host.volumes.keys().map(counted).collect()
        };
        send(line, Frame::Counted(CountedVolumes { volumes })).await
    }

    async fn back_up(&self, wanted: &VolumeBackup, line: &mut Tunnel) -> Served {
        line.to.send(Bytes::new()).await?;
        let volume =
            self.volume(&wanted.volume).ok_or_else(|| refused("there is no such volume"))?;
        if volume.marker.is_some() {
            return Err(refused("the volume is not the current copy"));
        }
        let (now, data_set) = (self.env.clock.now(), wanted.data_set.parse().ok());
        let kind = if wanted.dump.is_empty() { BackupKind::Files } else { BackupKind::Dump };
        let made = BackupName::new(&wanted.volume, now, &host_name(self.host), data_set, kind);
        {
            let World { backups, oracle, .. } = &mut *self.world();
            backups.insert(made.clone(), volume.content);
            let stored: Vec<_> = backups.keys().cloned().collect();
            for old in expired_backups(&made, &stored, &wanted.keep.parse().unwrap()) {
                let Content { history, writes } = backups.remove(&old).unwrap();
                if writes > 0
                    && (history != volume.content.history || writes > volume.content.writes)
                {
                    oracle.report(format!("a backup displaces one with other data: {old}"));
                }
            }
        }
        let file = made.to_string();
        send(line, Frame::Archive(VolumeArchive { file, ..VolumeArchive::default() })).await?;
        self.test_backup(&made.to_string(), line).await
    }

    async fn list_backups(&self, volume: &str, line: &mut Tunnel) -> Served {
        line.to.send(Bytes::new()).await?;
        let listed = |name: &BackupName| VolumeArchive {
            file: name.to_string(),
            ..VolumeArchive::default()
        };
        let backups =
            self.world().backups.keys().filter(|it| it.volume == volume).map(listed).collect();
        let restore_tests_json = self.world().restore_tests.results_json();
        line.to
            .send(BackupPage { backups, restore_tests_json, is_file: false }.encode_to_vec().into())
            .await
    }

    /// The backup that a manager has chosen.
    fn chosen_backup(&self, wanted: &VolumeRestore) -> Content {
        if let Some(snapshot) = self.volume(&wanted.file) {
            return snapshot.content;
        }
        let file = wanted.file.rsplit('/').next().unwrap();
        let name = BackupName::parse(BackupName::volume_of(file).unwrap(), file).unwrap();
        let World { backups, oracle, .. } = &mut *self.world();
        let chosen = backups[&name];
        let is_better = |(other, content): (&BackupName, &Content)| {
            let is_given_up = oracle.standing(content.history) == Standing::GivenUp;
            other.volume == name.volume
                && content.history < chosen.history
                && content.writes > 0
                && is_given_up
        };
        if oracle.began_empty(chosen.history) && backups.iter().any(is_better) {
            oracle
                .report(format!("a restore takes the backup of a volume that began empty: {name}"));
        }
        chosen
    }

    fn has_finished(&self, wanted: &VolumeRestore) -> bool {
        !wanted.id.is_empty() && self.world().hosts[self.host].restores.contains(&wanted.id)
    }

    async fn snapshot(&self, line: &mut Tunnel) -> Served {
        line.to.send(Bytes::new()).await?;
        self.work().await;
        send(line, Frame::Archive(VolumeArchive::default())).await
    }

    async fn load(&self, wanted: &VolumeRestore, line: &mut Tunnel) -> Served {
        line.to.send(Bytes::new()).await?;
        if self.has_finished(wanted) {
            return Ok(());
        }
        if wanted.asks_outcome {
            return Err(refused("the restore has not finished"));
        }
        self.env.clock.sleep(KEEP_TIME).await;
        self.world().hosts[self.host].restores.push(wanted.id.clone());
        self.env.clock.sleep(KEEP_TIME).await;
        Ok(())
    }

    async fn restore(&self, wanted: &VolumeRestore, line: &mut Tunnel) -> Served {
        let name = &wanted.volume;
        line.to.send(Bytes::new()).await?;
        let backup = self.chosen_backup(wanted);
        self.work().await;
        send(line, Frame::Ready(true)).await?;
        receive(line).await?;
        send(line, Frame::Settled(true)).await?;
        let mut kept = VolumeArchive::default();
        if self.has_finished(wanted) {
            return send(line, Frame::Archive(kept)).await;
        }
        tokio::select! {
            biased;
            () = self.await_idle(name) => {}
            _ = line.from.next() => return Err(refused("the restore was given up")),
        }
        {
            let world = &mut *self.world();
            let content = world.oracle.begin(name, backup.writes, Standing::Offered);
            let former = std::mem::replace(
                world.create_volume(self.host, name),
                Volume { content, marker: None },
            );
            world.hosts[self.host].kept.push(former.content);
            world.hosts[self.host].restores.push(wanted.id.clone());
            if world.has_damaged_backups && wanted.file.contains('/') {
                world.damaged.insert(content.history);
                kept.file = format!("{name}-before");
                world.hosts[self.host].volumes.insert(kept.file.clone(), former);
            }
        }
        self.world().hosts[self.host].is_report_due = true;
        self.changed.notify_one();
        self.env.clock.sleep(KEEP_TIME).await;
        self.work().await;
        send(line, Frame::Archive(kept)).await
    }
}
