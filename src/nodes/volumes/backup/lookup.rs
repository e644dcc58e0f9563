//! Lists the stored backups of a volume, and finds the one to restore.

use std::cell::Cell;
use std::io::{self, Read};
use std::path::Path;
use std::rc::Rc;

use bytes::Bytes;
use prost::Message as _;
use swarm_domain::admission::MountAccess;
use swarm_domain::backup::choice::backup_to_restore;
use swarm_domain::backup::name::{BackupKind, BackupName, UNVERIFIED};
use swarm_domain::backup::plan::is_bucket;
use swarm_transport::{Tunnel, TunnelError};
use swarm_wire::node::{BackupListing, BackupPage, VolumeArchive, VolumeRestore};

use super::pack::BackupDecoder;
use super::storage::{BackupReader, BackupStorage, backups_among, blocking, failed_at};
use crate::VolumeManager;
use crate::archive::unreadable;
use crate::error::VolumeError;

/// Maximum number of backups that are listed in one response message to the manager.
const PAGE_SIZE: usize = 1_000;
/// How many bytes of a dump tell which preset has made it.
const BEGINNING_BYTES: u64 = 64;

#[derive(Debug)]
pub(crate) struct StoredBackup {
    storage: BackupStorage,
    name: String,
    passphrase: Bytes,
}

/// A dump whose checksums and authentication tags are correct.
#[derive(Debug)]
pub(crate) struct CheckedDump {
    pub(crate) size: u64,
    pub(crate) beginning: Vec<u8>,
}

/// Tells the errors of a location from those in a backup's content, which the decoders report alike.
struct WatchedReader {
    source: BackupReader,
    has_failed: Rc<Cell<bool>>,
}

impl Read for WatchedReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.source.read(buffer).inspect_err(|_| self.has_failed.set(true))
    }
}

fn read_beginning(content: &mut BackupDecoder) -> io::Result<Vec<u8>> {
    let mut beginning = Vec::new();
    content.take(BEGINNING_BYTES).read_to_end(&mut beginning).map(|_| beginning)
}

impl StoredBackup {
    pub(crate) const fn new(storage: BackupStorage, name: String, passphrase: Bytes) -> Self {
        Self { storage, name, passphrase }
    }

    pub(crate) const fn storage(&self) -> &BackupStorage {
        &self.storage
    }

    pub(crate) fn parsed_name(&self, volume: &str) -> Result<BackupName, VolumeError> {
        let other = || format!("{} is not named like a backup of {volume}", self.display_path());
        Ok(BackupName::parse(volume, &self.name).ok_or_else(other)?)
    }

    pub(crate) async fn beginning(&self) -> Result<Vec<u8>, VolumeError> {
        self.read(|mut content| read_beginning(&mut content).map_err(unreadable)).await
    }

    /// Reads a whole dump. The inner error says that it is certainly damaged; the outer one may be that of its location or
    /// its passphrase.
    pub(crate) async fn check_dump(&self) -> Result<Result<CheckedDump, String>, VolumeError> {
        let passphrase = self.passphrase.clone();
        let check = move |source| {
            let has_failed = Rc::new(Cell::new(false));
            let source = WatchedReader { source, has_failed: Rc::clone(&has_failed) };
            let mut content = BackupDecoder::new(source, &passphrase).map_err(unreadable)?;
            let beginning = match read_beginning(&mut content) {
                Err(error) if !passphrase.is_empty() => return Err(unreadable(error)),
                other => other,
            };
            let read = beginning.and_then(|beginning| {
                let size = beginning.len() as u64 + io::copy(&mut content, &mut io::sink())?;
                Ok(CheckedDump { size, beginning })
            });
            match read.map_err(unreadable) {
                Ok(CheckedDump { size: 0, .. }) => Ok(Err("the backup is empty".to_owned())),
                Err(error) if has_failed.get() => Err(error),
                other => Ok(other.map_err(|it| it.to_string())),
            }
        };
        let checked = match self.storage.read(&self.name, check).await {
            Err(_) if self.storage.has_changed_since_test(&self.name).await => {
                Err("it is damaged: it has changed since it passed a restore test".to_owned())
            }
            other => other?,
        };
        Ok(checked.map_err(|damage| format!("{}: {damage}", self.display_path())))
    }

    pub(crate) fn display_path(&self) -> String {
        self.storage.display_path(&self.name)
    }

    /// Refuses to restore a database dump as volume files, or volume files as a dump. The backup's file name shows which
    /// it holds.
    pub(crate) fn check_kind(&self, wanted: BackupKind) -> Result<(), VolumeError> {
        let advice = match BackupKind::of_file(&self.name).filter(|kind| *kind != wanted) {
            None => return Ok(()),
            Some(BackupKind::Dump) => {
                "is a dump: pipe it to a command in the service's container with --exec, or \
                 write it to standard output with --stdout"
            }
            Some(BackupKind::Files) => {
                "has the volume's files, not a dump: restore it without --exec"
            }
        };
        Err(VolumeError::Refused(format!("{} {advice}", self.display_path())))
    }

    /// Passes the backup's content to a blocking function.
    pub(crate) async fn read<T, W>(&self, work: W) -> Result<T, VolumeError>
    where
        T: Send + 'static,
        W: FnOnce(BackupDecoder) -> Result<T, VolumeError> + Send + 'static,
    {
        let passphrase = self.passphrase.clone();
        let open = move |stored| BackupDecoder::new(stored, &passphrase).map_err(unreadable);
        self.storage.read(&self.name, move |stored| work(open(stored)?)).await
    }
}

impl VolumeManager {
    /// Responds to a manager's request with the list of a volume's backups in a directory or under an S3 key prefix.
    pub async fn list_backups(
        &self,
        wanted: BackupListing,
        tunnel: Tunnel,
    ) -> Result<(), TunnelError> {
        self.check_location(&wanted.location, MountAccess::Read).await?;
        tunnel.to.send(Bytes::new()).await?;
        for page in self.backup_pages(&wanted).await? {
            tunnel.to.send(page.encode_to_vec().into()).await?;
        }
        tunnel.to.end().await
    }

    async fn backup_pages(&self, wanted: &BackupListing) -> Result<Vec<BackupPage>, VolumeError> {
        let storage = self.storage(&wanted.location, &wanted.credentials)?;
        if self.is_file(&wanted.location).await? {
            return Ok(vec![BackupPage { is_file: true, ..BackupPage::default() }]);
        }
        let files = storage.files(&wanted.volume).await?;
        let results = storage.test_results(&wanted.volume, &files).await;
        let page = |backups: &[(BackupName, u64)]| {
            let mut page = BackupPage::default();
            for (name, bytes) in backups {
                let result = results.get(name).and_then(|it| serde_json::to_string(it).ok());
                page.restore_tests_json.extend(result.map(|it| (name.to_string(), it)));
                page.backups.push(VolumeArchive { file: name.to_string(), bytes: *bytes });
            }
            page
        };
        Ok(backups_among(&wanted.volume, &files).chunks(PAGE_SIZE).map(page).collect())
    }

    /// Whether a backup location names a single backup file, rather than a directory or an S3 prefix.
    async fn is_file(&self, location: &str) -> Result<bool, VolumeError> {
        if is_bucket(location) {
            return Ok(location.trim_end_matches(UNVERIFIED).ends_with(".zst"));
        }
        let path = Path::new(location).to_owned();
        blocking(&self.scope, move || Ok(!path.metadata().map_err(failed_at(&path))?.is_dir()))
            .await
    }

    /// Finds the backup file that a restore request names. Managers of earlier releases name only a directory; in that
    /// case this node chooses one of the backups in the directory.
    pub(crate) async fn find_backup(
        &self,
        wanted: &VolumeRestore,
        kind: BackupKind,
    ) -> Result<StoredBackup, VolumeError> {
        let VolumeRestore { volume, file, credentials, .. } = wanted;
        let passphrase = self.restore_passphrase(wanted).await;
        if self.is_file(file).await? {
            if file.ends_with(UNVERIFIED) {
                return Err(VolumeError::Refused(format!(
                    "{file} is an unfinished backup: choose another one"
                )));
            }
            let (parent, name) = file.split_at(file.rfind('/').map_or(0, |slash| slash + 1));
            let storage = self.storage(parent, credentials)?;
            return Ok(StoredBackup { storage, name: name.to_owned(), passphrase });
        }
        let storage = self.storage(file, credentials)?;
        let backups: Vec<_> = storage.backups(volume).await?.into_iter().map(|it| it.0).collect();
        let chosen = backup_to_restore(&backups, kind, &[]);
        let chosen = chosen.map_err(|refusal| refusal.message(volume, file, |_| String::new()))?;
        Ok(StoredBackup { storage, name: chosen.to_string(), passphrase })
    }

    /// The passphrase for decrypting a backup: the one that the user gave, or else the one of the volume's backup
    /// schedule. An unencrypted backup needs neither.
    async fn restore_passphrase(&self, wanted: &VolumeRestore) -> Bytes {
        if let Some(given) = self.given_passphrase(wanted) {
            return given;
        }
        self.read_passphrase(&wanted.passphrase_file).await.unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the passphrase of a volume's scheduled backups");
            Bytes::new()
        })
    }

    /// Reads a passphrase from a file on this node, in the same way as the CLI does. Returns an empty passphrase if the
    /// path is empty.
    pub(crate) async fn read_passphrase(&self, file: &str) -> Result<Bytes, VolumeError> {
        if file.is_empty() {
            return Ok(Bytes::new());
        }
        self.check_location(file, MountAccess::Read).await?;
        let file = file.to_owned();
        let read = move || {
            let bytes = std::fs::read(&file).map_err(|it| {
                VolumeError::io(format!("cannot read the passphrase file {file}"), it)
            })?;
            if bytes.trim_ascii_end().is_empty() {
                return Err(VolumeError::Refused(format!(
                    "the passphrase file {file} is empty: write a passphrase into it"
                )));
            }
            let line = bytes.strip_suffix(b"\n").unwrap_or(&bytes);
            Ok(Bytes::copy_from_slice(line.strip_suffix(b"\r").unwrap_or(line)))
        };
        blocking(&self.scope, read).await
    }
}
