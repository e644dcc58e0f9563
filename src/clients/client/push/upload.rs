//! Uploads blobs and commits images, and resumes after a lost connection.
//!
//! An uncommitted blob exists only on the manager that received it. Every attempt therefore begins by asking the manager
//! that is in use how much it has, and the blobs are kept until the images are committed.

use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::{Mutex, MutexGuard};
use swarm_api_types::cluster_images::{BlobUploadStatus, CommitImageRequest};
use swarm_domain::cluster_image::{ClusterImageReference, ContentDigest, ImageRepository};
use tokio::sync::{Semaphore, mpsc};

use super::spool::{FileRange, SpooledBlob};
use crate::connection::ConnectError;
use crate::extensions::cluster_images::BlobUploadRequest;
use crate::observer::{ByteProgress, Observer};
use crate::{ApiError, Client, os};

/// The size up to which a blob is sent on a pooled connection, which saves an SSH login or a TLS handshake.
const MAX_SMALL_BLOB_BYTES: u64 = 1 << 20;
/// The maximum number of larger blobs that are uploaded at the same time, each on its own connection.
const MAX_CONCURRENT_STREAMS: usize = 3;
/// The size of the pieces in which a larger blob is read and sent.
const CHUNK_BYTES: u64 = 128 << 10;
/// How long an upload may make no progress before it is retried.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The delay before the first retry, which doubles for each further one.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(250);
/// The maximum number of retries in a row that make no progress. Their delays add up to about 30 s.
const MAX_RETRIES: u32 = 7;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug)]
pub(super) struct BlobUploader<'a> {
    client: &'a Client,
    repository: &'a ImageRepository,
    /// Lets small blobs take turns on one pooled connection.
    pooled_connection: Semaphore,
    streams: Semaphore,
    progress: SharedUploadProgress,
}

/// The state of a push's uploads, which the request bodies update.
#[derive(Debug, Default)]
struct UploadProgress {
    blobs: Vec<SpooledBlob>,
    /// For each blob, the offset up to which it has been sent.
    offsets: BTreeMap<ContentDigest, u64>,
    /// The number of bytes that this process has sent, including those that it sent twice.
    sent_bytes: u64,
    /// The notes for the user that are not printed yet.
    notes: Vec<String>,
    phase: PushPhase,
}

/// What a push is waiting for.
#[derive(Clone, Copy, Debug, Default)]
enum PushPhase {
    /// More layers are being read, so the total size may still grow.
    Compressing,
    #[default]
    Uploading,
    /// The manager copies the uploaded blobs to other nodes.
    Committing,
}

impl PushPhase {
    const fn label(self) -> &'static str {
        match self {
            Self::Compressing => "Compressing and uploading",
            Self::Uploading => "Uploading",
            Self::Committing => "Storing",
        }
    }
}

#[derive(Clone, Debug, Default)]
struct SharedUploadProgress(Arc<Mutex<UploadProgress>>);

impl SharedUploadProgress {
    fn lock(&self) -> MutexGuard<'_, UploadProgress> {
        self.0.lock()
    }

    fn offset(&self, blob: ContentDigest) -> u64 {
        self.lock().offsets.get(&blob).copied().unwrap_or_default()
    }

    /// Reads the next bytes of a blob and counts them as sent.
    fn read(&self, blob: ContentDigest, rest: &mut FileRange, limit: u64) -> io::Result<Bytes> {
        let mut bytes = Vec::new();
        let length = rest.take(limit).read_to_end(&mut bytes)? as u64;
        let mut progress = self.lock();
        *progress.offsets.entry(blob).or_default() += length;
        progress.sent_bytes += length;
        Ok(bytes.into())
    }
}

impl<'a> BlobUploader<'a> {
    pub(super) fn new(client: &'a Client, repository: &'a ImageRepository) -> Self {
        Self {
            client,
            repository,
            pooled_connection: Semaphore::new(1),
            streams: Semaphore::new(MAX_CONCURRENT_STREAMS),
            progress: SharedUploadProgress::default(),
        }
    }

    pub(super) fn sent_bytes(&self) -> u64 {
        self.progress.lock().sent_bytes
    }

    /// Runs `work`, and meanwhile reports the progress of the uploads.
    pub(super) async fn show_progress<T>(
        &self,
        out: &mut dyn Observer,
        work: impl Future<Output = anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let mut work = pin!(work);
        loop {
            let result = os::timeout(PROGRESS_INTERVAL, &mut work).await;
            let (notes, done, total) = {
                let mut progress = self.progress.lock();
                let total = progress.blobs.iter().map(|it| it.descriptor.size).sum();
                (std::mem::take(&mut progress.notes), progress.offsets.values().sum(), total)
            };
            let label = format!("{} {}", self.progress.lock().phase.label(), self.repository);
            if result.is_some() || !notes.is_empty() {
                out.transfer_finished()?;
            }
            for note in notes {
                out.note(format_args!("{note}"))?;
            }
            match result {
                Some(result) => return result,
                None if total > 0 => out.transfer(ByteProgress { label: &label, done, total })?,
                None => {}
            }
        }
    }

    /// Uploads the blobs as they arrive, several at a time, until the channel closes.
    pub(super) async fn upload_all(
        &self,
        mut blobs: mpsc::Receiver<SpooledBlob>,
    ) -> anyhow::Result<()> {
        let mut running = FuturesUnordered::new();
        self.progress.lock().phase = PushPhase::Compressing;
        loop {
            tokio::select! {
                blob = blobs.recv() => match blob {
                    Some(blob) => running.push(self.add(blob)),
                    None => break,
                },
                Some(result) = running.next() => result?,
            }
        }
        self.progress.lock().phase = PushPhase::Uploading;
        while let Some(result) = running.next().await {
            result?;
        }
        Ok(())
    }

    /// Uploads a blob, and keeps it in case another manager needs it for the commit.
    pub(super) async fn add(&self, blob: SpooledBlob) -> anyhow::Result<()> {
        self.progress.lock().blobs.push(blob.clone());
        self.upload(&blob).await
    }

    /// Stores an image whose blobs are uploaded, and returns its reference.
    pub(super) async fn commit(
        &self,
        request: CommitImageRequest,
    ) -> anyhow::Result<ClusterImageReference> {
        self.progress.lock().phase = PushPhase::Committing;
        let mut retries = 0;
        loop {
            let error = match self.client.commit_image(&request).await {
                Ok(response) => {
                    let CommitImageRequest { repository, tag, .. } = request;
                    let digest = Some(response.digest);
                    return Ok(ClusterImageReference { repository, tag, digest });
                }
                Err(error) => error,
            };
            self.wait_before_retry(error, &mut retries).await?;
            // After a failover, the manager in use may lack the blobs.
            let blobs = self.progress.lock().blobs.clone();
            for blob in &blobs {
                self.upload(blob).await?;
            }
        }
    }

    async fn upload(&self, blob: &SpooledBlob) -> anyhow::Result<()> {
        let is_small = blob.descriptor.size <= MAX_SMALL_BLOB_BYTES;
        let _turn =
            if is_small { &self.pooled_connection } else { &self.streams }.acquire().await?;
        let (digest, mut retries, mut furthest) = (blob.descriptor.digest, 0, 0);
        loop {
            let error = match self.client.blob_upload_status(self.repository, digest).await {
                Ok(BlobUploadStatus { complete: true, .. }) => break,
                Ok(BlobUploadStatus { offset, .. }) => {
                    if offset > furthest {
                        (furthest, retries) = (offset, 0);
                    }
                    match self.send_until_stalled(blob, offset).await {
                        Ok(()) => break,
                        Err(error) => error,
                    }
                }
                Err(error) => error,
            };
            self.wait_before_retry(error, &mut retries).await?;
        }
        self.progress.lock().offsets.insert(digest, blob.descriptor.size);
        Ok(())
    }

    async fn send_until_stalled(&self, blob: &SpooledBlob, offset: u64) -> anyhow::Result<()> {
        let digest = blob.descriptor.digest;
        self.progress.lock().offsets.insert(digest, offset);
        let mut request = pin!(self.send(blob, offset));
        loop {
            let before = self.progress.offset(digest);
            if let Some(status) = os::timeout(STALL_TIMEOUT, &mut request).await {
                ensure!(status?.complete, "the manager has received only a part of blob {digest}");
                return Ok(());
            }
            if self.progress.offset(digest) == before {
                bail!("the upload made no progress for {} s", STALL_TIMEOUT.as_secs());
            }
        }
    }

    async fn send(&self, blob: &SpooledBlob, offset: u64) -> anyhow::Result<BlobUploadStatus> {
        let SpooledBlob { descriptor, diff_id, .. } = *blob;
        let request =
            BlobUploadRequest { repository: self.repository, blob: descriptor, diff_id, offset };
        let (mut rest, progress) = (blob.content.after(offset), self.progress.clone());
        if descriptor.size <= MAX_SMALL_BLOB_BYTES {
            let bytes = progress.read(descriptor.digest, &mut rest, MAX_SMALL_BLOB_BYTES);
            let bytes = bytes.context("cannot read the temporary file")?;
            return self.client.upload_blob_bytes(request, bytes).await;
        }
        let chunks = std::iter::from_fn(move || {
            match progress.read(descriptor.digest, &mut rest, CHUNK_BYTES) {
                Ok(bytes) if bytes.is_empty() => None,
                chunk => Some(chunk),
            }
        });
        self.client.upload_blob_stream(request, futures::stream::iter(chunks)).await
    }

    /// Waits before the next attempt, or returns the error if a retry cannot help or none is left.
    async fn wait_before_retry(
        &self,
        error: anyhow::Error,
        retries: &mut u32,
    ) -> anyhow::Result<()> {
        if !is_transient(&error) {
            return Err(error);
        }
        if *retries == MAX_RETRIES {
            return Err(error.context(anyhow!(
                "the push to {} failed {MAX_RETRIES} times in a row; run the command again to \
                 resume the upload",
                self.repository
            )));
        }
        if *retries == 0 {
            let note = format!("retrying the push to {}: {error:#}", self.repository);
            self.progress.lock().notes.push(note);
        }
        // An idle connection may lead to another manager than a new connection does.
        self.client.pool.close_idle();
        let jitter = Duration::from_millis(os::now().0 / 1_000 % 100);
        os::sleep(FIRST_RETRY_DELAY * 2_u32.pow(*retries) + jitter).await;
        *retries += 1;
        Ok(())
    }
}

/// Whether repeating a request may help: the connection failed, the manager is unavailable, or it lacks bytes that
/// were sent.
fn is_transient(error: &anyhow::Error) -> bool {
    match (error.downcast_ref::<ApiError>(), error.downcast_ref::<ConnectError>()) {
        (Some(refusal), _) => matches!(refusal.status, 408 | 409 | 416 | 502..=504),
        (None, Some(ConnectError::Forbidden { .. } | ConnectError::SshNotStarted { .. })) => false,
        (None, _) => true,
    }
}
