//! Backup storage: a directory of the node, or a prefix in an [object store](self::bucket). Both support the same
//! operations.

mod bucket;
pub(crate) mod side_files;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use swarm_domain::backup::name::{BackupName, UNVERIFIED};
use swarm_domain::backup::plan::is_bucket;
use swarm_domain::backup::restore_test::last_passed;
use swarm_domain::backup::retention::{RetentionPolicy, expired_beside_extras};
use swarm_env::{AsyncTaskScope, Env, files};

use self::bucket::ObjectStore;
use self::side_files::{BY_DEPLOYER, FAILED, PASSED, marked, side_files};
use super::pack::BackupDigestAndSize;
use crate::error::VolumeError;

/// A reader of the raw bytes of a stored backup.
pub(crate) type BackupReader = Box<dyn Read + Send>;

/// A directory or an object store prefix that holds backups.
#[derive(Clone, Debug)]
pub(crate) struct BackupStorage {
    scope: AsyncTaskScope,
    backend: BackupStorageBackend,
}

#[derive(Clone, Debug)]
enum BackupStorageBackend {
    Directory(PathBuf),
    Bucket(Box<ObjectStore>),
}

/// The name and size of a stored file or object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct StoredBackupFile {
    pub(crate) name: String,
    pub(crate) bytes: u64,
}

/// Runs a function on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    scope: &AsyncTaskScope,
    work: impl FnOnce() -> Result<T, VolumeError> + Send + 'static,
) -> Result<T, VolumeError> {
    scope
        .blocking(work)
        .await
        .unwrap_or_else(|| Err(VolumeError::Interrupted("the daemon is stopping")))
}

impl BackupStorage {
    /// The storage at a directory or at `s3://BUCKET/PREFIX`.
    pub(crate) fn new(
        env: &Env,
        scope: &AsyncTaskScope,
        location: &str,
        credentials: &[u8],
    ) -> Result<Self, VolumeError> {
        let backend = match is_bucket(location) {
            true => BackupStorageBackend::Bucket(Box::new(ObjectStore::new(
                env,
                location,
                credentials,
            )?)),
            false if location.starts_with('/') => BackupStorageBackend::Directory(location.into()),
            false => {
                return Err(VolumeError::Refused(format!(
                    "{location}: expected an absolute path of the node, or s3://BUCKET/PREFIX"
                )));
            }
        };
        Ok(Self { scope: scope.clone(), backend })
    }

    pub(crate) fn display_path(&self, name: &str) -> String {
        match &self.backend {
            BackupStorageBackend::Directory(directory) => {
                directory.join(name).display().to_string()
            }
            BackupStorageBackend::Bucket(store) => store.display_path(name),
        }
    }

    /// Checks that a backup file can be written to this directory or S3 prefix, read and removed. This is done before a
    /// service is paused for a backup.
    pub(crate) async fn check_writable(&self, name: &BackupName) -> Result<(), VolumeError> {
        let draft = format!("{name}{UNVERIFIED}");
        match self.backend.clone() {
            BackupStorageBackend::Bucket(store) => store.check_writable(&draft).await,
            BackupStorageBackend::Directory(directory) => {
                blocking(&self.scope, move || check_directory(&directory, &draft)).await
            }
        }
    }

    /// Writes a backup of at most about `size` bytes. The backup is valid once `verify` has accepted the data that is
    /// read back.
    pub(crate) async fn write<P, V>(
        &self,
        name: &BackupName,
        size: u64,
        pack: P,
        verify: V,
    ) -> Result<BackupDigestAndSize, VolumeError>
    where
        P: FnOnce(&mut dyn Write) -> Result<BackupDigestAndSize, VolumeError> + Send + 'static,
        V: FnOnce(BackupReader, BackupDigestAndSize) -> Result<(), VolumeError> + Send + 'static,
    {
        let name = name.to_string();
        match self.backend.clone() {
            BackupStorageBackend::Bucket(store) => {
                store.store(&self.scope, &name, size, pack, verify).await
            }
            BackupStorageBackend::Directory(directory) => {
                blocking(&self.scope, move || write_file(&directory, &name, pack, verify)).await
            }
        }
    }

    /// Passes a stored backup to a blocking function.
    pub(crate) async fn read<T, W>(&self, name: &str, work: W) -> Result<T, VolumeError>
    where
        T: Send + 'static,
        W: FnOnce(BackupReader) -> Result<T, VolumeError> + Send + 'static,
    {
        let display_path = self.display_path(name);
        let named = move |source| work(source).map_err(|error| error.context(display_path));
        match &self.backend {
            BackupStorageBackend::Bucket(store) => store.read(&self.scope, name, named).await,
            BackupStorageBackend::Directory(directory) => {
                let path = directory.join(name);
                let read = move || named(Box::new(File::open(&path).map_err(failed_at(&path))?));
                blocking(&self.scope, read).await
            }
        }
    }

    /// The verified backups of a volume, with their sizes.
    pub(crate) async fn backups(
        &self,
        volume: &str,
    ) -> Result<Vec<(BackupName, u64)>, VolumeError> {
        Ok(backups_among(volume, &self.files(volume).await?))
    }

    /// Removes the backups that the retention policy `keep` no longer retains, now that the backup `made` is stored. It spares
    /// the last one that has passed a restore test, and those `in_use`.
    pub(crate) async fn remove_expired(
        &self,
        made: &BackupName,
        keep: &RetentionPolicy,
        in_use: &BTreeSet<BackupName>,
    ) -> Result<(), VolumeError> {
        if *keep == RetentionPolicy::default() {
            return Ok(());
        }
        let files = self.files(&made.volume).await?;
        let stored: Vec<_> =
            backups_among(&made.volume, &files).into_iter().map(|(name, _)| name).collect();
        let mut passed = marked(&made.volume, &files, PASSED);
        // A user may have removed a backup without its result.
        passed.retain(|it| stored.contains(it));
        let by_deployers = marked(&made.volume, &files, BY_DEPLOYER);
        let mut expired = expired_beside_extras(made, &stored, &by_deployers, keep);
        let spared = last_passed(made, &expired, &passed);
        expired.retain(|it| Some(it) != spared && !in_use.contains(it));
        let beside = side_files(&made.volume, &files, &[PASSED, FAILED, BY_DEPLOYER]);
        for backup in expired {
            self.remove(&backup.to_string()).await?;
            for (owner, file) in &beside {
                if *owner == backup {
                    self.remove(file).await?;
                }
            }
            tracing::info!(
                file = self.display_path(&backup.to_string()),
                "removed an expired backup"
            );
        }
        Ok(())
    }

    /// Removes the partial backup files that crashes of this node left behind. Only files for the same volume data as the
    /// backup that is about to be written (`next`) are removed. Partial backups of other nodes are kept, since they may
    /// still be in progress.
    pub(crate) async fn remove_unfinished(&self, next: &BackupName) -> Result<(), VolumeError> {
        for StoredBackupFile { name: draft, .. } in self.files(&next.volume).await? {
            let Some(name) = draft.strip_suffix(UNVERIFIED) else { continue };
            let parsed = BackupName::parse(&next.volume, name);
            if !parsed.is_some_and(|it| it.node == next.node && it.has_same_data(next)) {
                continue;
            }
            if matches!(self.backend, BackupStorageBackend::Bucket(_)) {
                self.remove(name).await?;
            }
            self.remove(&draft).await?;
            tracing::info!(file = self.display_path(&draft), "removed an unfinished backup");
        }
        Ok(())
    }

    pub(crate) async fn files(&self, prefix: &str) -> Result<Vec<StoredBackupFile>, VolumeError> {
        match self.backend.clone() {
            BackupStorageBackend::Bucket(store) => store.list(prefix).await,
            BackupStorageBackend::Directory(directory) => {
                let prefix = prefix.to_owned();
                blocking(&self.scope, move || list_directory(&directory, &prefix)).await
            }
        }
    }

    /// Writes a small file.
    pub(crate) async fn put(&self, name: &str, content: Vec<u8>) -> Result<(), VolumeError> {
        match &self.backend {
            BackupStorageBackend::Bucket(store) => store.put(name, content.into()).await,
            BackupStorageBackend::Directory(directory) => {
                let path = directory.join(name);
                blocking(&self.scope, move || {
                    files::replace(&path, &content).map_err(failed_at(&path))
                })
                .await
            }
        }
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), VolumeError> {
        match &self.backend {
            BackupStorageBackend::Bucket(store) => store.remove(name).await,
            BackupStorageBackend::Directory(directory) => {
                let path = directory.join(name);
                blocking(&self.scope, move || files::remove(&path).map_err(failed_at(&path))).await
            }
        }
    }
}

/// Returns the verified backups of a volume among the files of a location, with their sizes.
pub(crate) fn backups_among(volume: &str, files: &[StoredBackupFile]) -> Vec<(BackupName, u64)> {
    // An object is visible under its name before it is verified; until then it has a marker object.
    let unverified = marked(volume, files, UNVERIFIED);
    let parsed =
        files.iter().filter_map(|it| Some((BackupName::parse(volume, &it.name)?, it.bytes)));
    parsed.filter(|(name, _)| !unverified.contains(name)).collect()
}

/// Returns a function that converts an I/O error into an error message that names `path`.
pub(crate) fn failed_at(path: &Path) -> impl Fn(io::Error) -> VolumeError + use<> {
    let path = path.display().to_string();
    move |error| VolumeError::io(&path, error)
}

fn list_directory(directory: &Path, prefix: &str) -> Result<Vec<StoredBackupFile>, VolumeError> {
    let paths = files::list(directory, prefix).map_err(failed_at(directory))?;
    // A file may have expired meanwhile.
    let file = |path: &PathBuf| {
        let name = path.file_name()?.to_str()?.to_owned();
        Some(StoredBackupFile { name, bytes: path.metadata().ok()?.len() })
    };
    Ok(paths.iter().filter_map(file).collect())
}

fn create_private(path: &Path) -> io::Result<File> {
    files::remove(path)?;
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

fn check_directory(directory: &Path, draft: &str) -> Result<(), VolumeError> {
    if !directory.is_dir() {
        let display_path = directory.display();
        return Err(VolumeError::Refused(format!(
            "the backup directory {display_path} does not exist: create it (mkdir -m 700 {display_path}), or \
             mount it"
        )));
    }
    let draft = directory.join(draft);
    let written = create_private(&draft).and_then(|mut file| file.write_all(b"\n"));
    let removed = files::remove(&draft);
    written.and(removed).map_err(failed_at(&draft))
}

fn write_file(
    directory: &Path,
    name: &str,
    pack: impl FnOnce(&mut dyn Write) -> Result<BackupDigestAndSize, VolumeError>,
    verify: impl FnOnce(BackupReader, BackupDigestAndSize) -> Result<(), VolumeError>,
) -> Result<BackupDigestAndSize, VolumeError> {
    let draft = directory.join(format!("{name}{UNVERIFIED}"));
    let failed = failed_at(&draft);
    let write = || {
        let mut file = create_private(&draft).map_err(&failed)?;
        let packed = pack(&mut file)?;
        files::sync_and_drop_cache(&file).map_err(&failed)?;
        verify(Box::new(File::open(&draft).map_err(&failed)?), packed)?;
        std::fs::rename(&draft, directory.join(name)).map_err(&failed)?;
        files::sync_dir(directory).map_err(&failed)?;
        Ok(packed)
    };
    // The original error is more informative than an error of the cleanup.
    write().inspect_err(|_| drop(files::remove(&draft)))
}
