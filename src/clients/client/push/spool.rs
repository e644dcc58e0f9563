//! Temporary files for the blobs of a push.
//!
//! A file loses its name as soon as it is open, so that it disappears with the process, however that ends.

use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom, Write};
use std::sync::Arc;

use anyhow::Context as _;
use parking_lot::Mutex;
use swarm_domain::cluster_image::{BlobDescriptor, ContentDigest, ContentHasher};

use crate::os;

/// The number of names that are tried for a temporary file.
const MAX_NAME_ATTEMPTS: u32 = 100;

/// A private temporary file to which blobs are appended while earlier ones are read.
#[derive(Debug)]
pub(super) struct SpoolFile {
    file: Arc<Mutex<File>>,
    length: u64,
}

#[derive(Clone, Debug)]
pub(super) struct SpooledBlob {
    pub(super) descriptor: BlobDescriptor,
    /// The digest of the uncompressed layer; `None` if the blob is not a compressed layer.
    pub(super) diff_id: Option<ContentDigest>,
    pub(super) content: FileRange,
}

/// A reader of a part of a file. Each clone has its own position.
#[derive(Clone, Debug)]
pub(super) struct FileRange {
    file: Arc<Mutex<File>>,
    position: u64,
    end: u64,
}

/// Appends one blob to a [`SpoolFile`] and computes its digest.
#[derive(Debug)]
pub(super) struct SpoolWriter<'a> {
    spool: &'a mut SpoolFile,
    start: u64,
    hasher: ContentHasher,
}

impl SpoolFile {
    /// Creates an empty file in the system's directory for temporary files.
    pub(super) fn create() -> io::Result<Self> {
        let mut attempt = 0;
        loop {
            let name = format!("swarm-push-{}-{}-{attempt}", std::process::id(), os::now().0);
            let path = std::env::temp_dir().join(name);
            attempt += 1;
            match os::create_private_file(&path) {
                Ok(file) => {
                    std::fs::remove_file(&path).map_err(|error| describe_failure(&error))?;
                    return Ok(Self { file: Arc::new(Mutex::new(file)), length: 0 });
                }
                Err(error)
                    if error.kind() == io::ErrorKind::AlreadyExists
                        && attempt < MAX_NAME_ATTEMPTS => {}
                Err(error) => return Err(describe_failure(&error)),
            }
        }
    }

    /// Begins a new blob at the end of the file.
    pub(super) fn append(&mut self) -> SpoolWriter<'_> {
        SpoolWriter { start: self.length, spool: self, hasher: ContentHasher::default() }
    }

    pub(super) fn append_config(&mut self, config: &[u8]) -> io::Result<SpooledBlob> {
        let mut writer = self.append();
        writer.write_all(config)?;
        Ok(writer.finish())
    }
}

fn describe_failure(error: &io::Error) -> io::Error {
    io::Error::other(format!(
        "cannot write a temporary file in {}: {error}: free some space there, or set TMPDIR to \
         another directory",
        std::env::temp_dir().display()
    ))
}

impl SpoolWriter<'_> {
    /// Returns the blob that was written, without a diff ID.
    pub(super) fn finish(self) -> SpooledBlob {
        let (position, end) = (self.start, self.spool.length);
        SpooledBlob {
            descriptor: BlobDescriptor { digest: self.hasher.finish(), size: end - position },
            diff_id: None,
            content: FileRange { file: Arc::clone(&self.spool.file), position, end },
        }
    }
}

impl Write for SpoolWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut file = self.spool.file.lock();
        file.seek(SeekFrom::Start(self.spool.length))?;
        file.write_all(bytes).map_err(|error| describe_failure(&error))?;
        drop(file);
        self.hasher.update(bytes);
        self.spool.length += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl FileRange {
    /// Returns a reader of a whole regular file.
    pub(super) fn whole(file: File) -> io::Result<Self> {
        let end = file.metadata()?.len();
        Ok(Self { file: Arc::new(Mutex::new(file)), position: 0, end })
    }

    /// Returns a reader that begins `offset` bytes later.
    pub(super) fn after(&self, offset: u64) -> Self {
        Self { position: self.position.saturating_add(offset).min(self.end), ..self.clone() }
    }
}

impl Read for FileRange {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut file = self.file.lock();
        file.seek(SeekFrom::Start(self.position))?;
        let length = Read::take(&mut *file, self.end - self.position).read(buffer)?;
        self.position += length as u64;
        Ok(length)
    }
}

/// Runs blocking work on a detached thread, which does not delay the program's exit.
pub(super) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    let (sender, result) = tokio::sync::oneshot::channel();
    // The receiver is gone if the push has failed for another reason.
    std::thread::spawn(move || drop(sender.send(work())));
    result.await.context("the thread that reads the image has ended unexpectedly")?
}
