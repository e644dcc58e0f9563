//! Backups in an S3-compatible object store: Amazon S3, Garage, `MinIO`, Backblaze and others.
//!
//! ```text
//!   NAME.unverified, empty ─▶ parts ─▶ NAME ─▶ read back, compared ─▶ NAME.unverified removed
//! ```
//!
//! An object is visible under its name as soon as it is complete, and renaming would copy it, so a marker object shows
//! that it is not verified yet. Only a few parts are in memory, however large a backup is.

mod request;

use std::fmt;
use std::io::{self, Write};

use bytes::{Bytes, BytesMut};
use http::header;
use rusty_s3::{Bucket, Credentials, Method, UrlStyle};
use swarm_chunk_channel::{ChunkReader, ChunkWriter};
use swarm_domain::backup::name::UNVERIFIED;
use swarm_env::{AsyncTaskScope, Env};
use tokio::sync::mpsc;

use self::request::{
    IDLE_TIMEOUT, MAX_ATTEMPTS, S3RequestBody, element_texts, elements, error_message,
};
use super::{BackupReader, StoredBackupFile, blocking};
use crate::backup::pack::BackupDigestAndSize;
use crate::error::VolumeError;

/// Minimum part size of an S3 multipart upload. The part limits are chosen to suit all common S3 servers: not all accept
/// parts of different sizes, and some allow only 1,000 parts, others 10,000.
const MIN_PART_SIZE: u64 = 16 << 20;
const PREFERRED_MAX_PART_SIZE: u64 = 64 << 20;
const PREFERRED_MAX_PARTS: u64 = 900;
const MAX_PARTS: u16 = 10_000;
/// Capacity of the queue of data chunks between the S3 connection and the thread that compresses or decompresses a
/// backup.
const QUEUE_CAPACITY: usize = 2;

/// A backup destination in an object store: a bucket and a key prefix.
#[derive(Clone)]
pub(crate) struct ObjectStore {
    env: Env,
    bucket: Bucket,
    credentials: Credentials,
    /// The key prefix of the backups: empty, or ending with a slash.
    prefix: String,
}

impl fmt::Debug for ObjectStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectStore")
            .field("location", &self.display_path(""))
            .finish_non_exhaustive()
    }
}

impl ObjectStore {
    /// Creates the client for a URL `s3://BUCKET/PREFIX`. `credentials` has the lines of an environment file; if it is
    /// empty, the daemon's own environment is used.
    pub(crate) fn new(env: &Env, location: &str, credentials: &[u8]) -> Result<Self, VolumeError> {
        let text = String::from_utf8_lossy(credentials);
        let given = |name: &str| match text.trim() {
            "" => std::env::var(name).ok(),
            text => env_file_variable(text, name),
        };
        let given =
            |names: [&str; 2]| names.into_iter().filter_map(given).find(|value| !value.is_empty());
        let needed = |name: &str| {
            given([name, name]).ok_or_else(|| {
                format!(
                    "{location} needs {name}: make a secret with the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=… and name it (--credentials, or the label swarm.backup.credentials), or set them in the environment of the node's daemon"
                )
            })
        };
        let (key, secret) = (needed("AWS_ACCESS_KEY_ID")?, needed("AWS_SECRET_ACCESS_KEY")?);
        let credentials = match given(["AWS_SESSION_TOKEN"; 2]) {
            Some(token) => Credentials::new_with_token(key, secret, token),
            None => Credentials::new(key, secret),
        };
        let region = given(["AWS_REGION", "AWS_DEFAULT_REGION"]);
        let region = region.unwrap_or_else(|| "us-east-1".to_owned());
        let endpoint = given(["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]);
        let endpoint = endpoint.unwrap_or_else(|| format!("https://s3.{region}.amazonaws.com"));
        let path = location.strip_prefix("s3://").unwrap_or_default();
        let (name, prefix) = path.split_once('/').unwrap_or((path, ""));
        if name.is_empty() {
            return Err(VolumeError::ObjectStore(format!(
                "{location:?} names no bucket: expected s3://BUCKET/PREFIX"
            )));
        }
        let wrong = |reason: &dyn fmt::Display| {
            format!(
                "AWS_ENDPOINT_URL: {endpoint:?}: {reason}: expected something like https://s3.example.com"
            )
        };
        let address = endpoint.parse().map_err(|error| wrong(&error))?;
        let bucket = Bucket::new(address, UrlStyle::Path, name.to_owned(), region);
        let prefix = prefix.trim_matches('/');
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        let bucket = bucket.map_err(|error| wrong(&error))?;
        Ok(Self { env: env.clone(), bucket, credentials, prefix })
    }

    /// The URL of a backup, as it is shown to users.
    pub(crate) fn display_path(&self, name: &str) -> String {
        format!("s3://{}/{}{name}", self.bucket.name(), self.prefix)
    }

    /// Checks that the object store is writable, by writing, reading and removing an empty object.
    pub(crate) async fn check_writable(&self, name: &str) -> Result<(), VolumeError> {
        self.put(name, Bytes::new()).await?;
        let read = self.send(Method::Get, name, &[], S3RequestBody::None).await.map(drop);
        read.and(self.remove(name).await)
    }

    /// Writes a backup of at most about `size` bytes, then reads it back and verifies it.
    pub(crate) async fn store<P, C>(
        &self,
        scope: &AsyncTaskScope,
        name: &str,
        size: u64,
        pack: P,
        compare: C,
    ) -> Result<BackupDigestAndSize, VolumeError>
    where
        P: FnOnce(&mut dyn Write) -> Result<BackupDigestAndSize, VolumeError> + Send + 'static,
        C: FnOnce(BackupReader, BackupDigestAndSize) -> Result<(), VolumeError> + Send + 'static,
    {
        let mark = format!("{name}{UNVERIFIED}");
        self.put(&mark, Bytes::new()).await?;
        let stored = async {
            let packed = self.upload(scope, name, size, pack).await?;
            self.read(scope, name, move |reader| compare(reader, packed)).await?;
            Ok(packed)
        };
        let stored = stored.await;
        if stored.is_err() {
            // The marker stays if the object that it marks cannot be removed.
            self.remove(name).await?;
        }
        self.remove(&mark).await?;
        stored
    }

    async fn upload<P>(
        &self,
        scope: &AsyncTaskScope,
        name: &str,
        size: u64,
        pack: P,
    ) -> Result<BackupDigestAndSize, VolumeError>
    where
        P: FnOnce(&mut dyn Write) -> Result<BackupDigestAndSize, VolumeError> + Send + 'static,
    {
        let begun = self.send(Method::Post, name, &[("uploads", "")], S3RequestBody::None).await?;
        let begun = self.text(begun).await?;
        let id = element_texts(&begun, "UploadId").next();
        let id = id.ok_or_else(|| {
            VolumeError::ObjectStore(format!(
                "{}: the server returned no upload ID",
                self.display_path(name)
            ))
        })?;
        let (writer, chunks) = mpsc::channel(QUEUE_CAPACITY);
        let packing = scope.blocking(move || pack(&mut ChunkWriter(writer)));
        let (packed, sent) =
            tokio::join!(packing, self.send_parts(scope, name, &id, part_size(size), chunks));
        // If the server refuses a part, the packer sees only a closed channel.
        let done = match sent {
            Ok(parts) => {
                match packed.unwrap_or(Err(VolumeError::Interrupted("the backup was stopped"))) {
                    Ok(packed) => self.complete(name, &id, &parts).await.map(|()| packed),
                    Err(error) => Err(error),
                }
            }
            Err(error) => Err(error),
        };
        if done.is_err() {
            let aborted =
                self.send(Method::Delete, name, &[("uploadId", &id)], S3RequestBody::None).await;
            if let Err(error) = aborted {
                tracing::warn!(
                    %error,
                    "cannot abort a multipart upload: its parts remain in the object store"
                );
            }
        }
        done
    }

    /// Uploads a backup as the parts of an S3 multipart upload. Returns the `ETag` of each part.
    async fn send_parts(
        &self,
        scope: &AsyncTaskScope,
        name: &str,
        id: &str,
        size: usize,
        mut chunks: mpsc::Receiver<io::Result<Bytes>>,
    ) -> Result<Vec<String>, VolumeError> {
        let (mut tags, mut part, mut is_open) = (Vec::new(), BytesMut::new(), true);
        while is_open {
            while part.len() < size && is_open {
                match chunks.recv().await {
                    Some(chunk) => part.extend_from_slice(
                        &chunk.map_err(|it| VolumeError::io(self.display_path(name), it))?,
                    ),
                    None => is_open = false,
                }
            }
            let body = part.split_to(part.len().min(size)).freeze();
            if body.is_empty() && !tags.is_empty() {
                break;
            }
            // What is left after the end is smaller than a part.
            is_open |= !part.is_empty();
            let number = u16::try_from(tags.len() + 1).ok().filter(|it| *it <= MAX_PARTS);
            let number = number.ok_or_else(|| VolumeError::ObjectStore("the backup is too large for the object store: it exceeds the maximum number of \
                 parts of a multipart upload".to_owned()))?;
            let query = [("partNumber", &*number.to_string()), ("uploadId", id)];
            let body = blocking(scope, move || Ok(S3RequestBody::new(body))).await?;
            let response = self.send(Method::Put, name, &query, body).await?;
            let tag = response.headers.get(header::ETAG).and_then(|tag| tag.to_str().ok());
            let tag = tag.ok_or_else(|| {
                VolumeError::ObjectStore(format!(
                    "{}: the server returned no ETag for a part",
                    self.display_path(name)
                ))
            })?;
            tags.push(tag.to_owned());
        }
        Ok(tags)
    }

    async fn complete(&self, name: &str, id: &str, parts: &[String]) -> Result<(), VolumeError> {
        let part = |(number, tag): (usize, &String)| {
            let tag = tag.replace('&', "&amp;").replace('<', "&lt;");
            format!("<Part><PartNumber>{}</PartNumber><ETag>{tag}</ETag></Part>", number + 1)
        };
        let parts: String = parts.iter().enumerate().map(part).collect();
        let body = format!("<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>");
        let response = self
            .send(Method::Post, name, &[("uploadId", id)], S3RequestBody::new(body.into()))
            .await?;
        // The server sends the status code before it has finished, so an error may be in the body.
        let text = self.text(response).await?;
        match element_texts(&text, "Code").next() {
            Some(code) => Err(VolumeError::ObjectStore(format!(
                "{}: {}",
                self.display_path(name),
                error_message(&code, &text)
            ))),
            None => Ok(()),
        }
    }

    /// Reads a backup. Resumes the download if the connection breaks.
    pub(crate) async fn read<T, W>(
        &self,
        scope: &AsyncTaskScope,
        name: &str,
        work: W,
    ) -> Result<T, VolumeError>
    where
        T: Send + 'static,
        W: FnOnce(BackupReader) -> Result<T, VolumeError> + Send + 'static,
    {
        let mut response = self.send(Method::Get, name, &[], S3RequestBody::None).await?;
        let (to, chunks) = mpsc::channel(QUEUE_CAPACITY);
        let reader = Box::new(ChunkReader::new(chunks));
        let working = scope.blocking(move || work(reader));
        let feeding = async move {
            let (mut at, mut began, mut failures) = (0, 0, 0);
            loop {
                let next = self.env.clock.timeout(IDLE_TIMEOUT, response.next()).await;
                match next.unwrap_or_else(|late| Err(late.to_string())) {
                    Ok(chunk) => {
                        let is_end = chunk.is_none();
                        at += chunk.as_ref().map_or(0, Bytes::len);
                        // The reader may have stopped early.
                        if to.send(Ok(chunk)).await.is_err() || is_end {
                            return;
                        }
                    }
                    Err(error) => {
                        failures = if at > began { 1 } else { failures + 1 };
                        began = at;
                        let again = match failures {
                            0..MAX_ATTEMPTS => {
                                self.send(Method::Get, name, &[], S3RequestBody::ResumeAt(at)).await
                            }
                            _ => Err(VolumeError::ObjectStore(format!(
                                "{}: {error}",
                                self.display_path(name)
                            ))),
                        };
                        match again {
                            Ok(next) => response = next,
                            Err(error) => {
                                to.send(Err(io::Error::other(error))).await.ok();
                                return;
                            }
                        }
                    }
                }
            }
        };
        let (worked, ()) = tokio::join!(working, feeding);
        worked.unwrap_or_else(|| Err(VolumeError::Interrupted("reading the backup was cancelled")))
    }

    /// Lists the objects whose names start with a prefix.
    pub(crate) async fn list(&self, begin: &str) -> Result<Vec<StoredBackupFile>, VolumeError> {
        let prefix = format!("{}{begin}", self.prefix);
        let (mut files, mut next) = (Vec::new(), None::<String>);
        let file = |object: &str| {
            let name = element_texts(object, "Key").next()?.strip_prefix(&self.prefix)?.to_owned();
            let bytes = element_texts(object, "Size").next().and_then(|size| size.parse().ok());
            Some(StoredBackupFile { name, bytes: bytes.unwrap_or_default() })
        };
        loop {
            let mut query = vec![("list-type", "2"), ("prefix", &*prefix)];
            if let Some(next) = &next {
                query.insert(0, ("continuation-token", next));
            }
            let page =
                self.text(self.send(Method::Get, "", &query, S3RequestBody::None).await?).await?;
            files.extend(elements(&page, "Contents").filter_map(file));
            next = element_texts(&page, "NextContinuationToken").next().filter(|it| !it.is_empty());
            if next.is_none() {
                return Ok(files);
            }
        }
    }

    pub(crate) async fn put(&self, name: &str, content: Bytes) -> Result<(), VolumeError> {
        self.send(Method::Put, name, &[], S3RequestBody::new(content)).await.map(drop)
    }

    pub(crate) async fn remove(&self, name: &str) -> Result<(), VolumeError> {
        self.send(Method::Delete, name, &[], S3RequestBody::None).await.map(drop)
    }
}

/// Chooses the part size for the multipart upload of a backup that has at most about `size` bytes.
fn part_size(size: u64) -> usize {
    let few = (size / PREFERRED_MAX_PARTS).clamp(MIN_PART_SIZE, PREFERRED_MAX_PART_SIZE);
    usize::try_from(few.max(size / (u64::from(MAX_PARTS) - 500))).unwrap_or(usize::MAX)
}

/// Returns the value of the variable `name` in the text of an environment file.
fn env_file_variable(text: &str, name: &str) -> Option<String> {
    let lines = text.lines().map(|line| line.trim().trim_start_matches("export "));
    let mut found = lines.filter_map(|line| line.split_once('='));
    let (_, value) = found.find(|(key, _)| key.trim().eq_ignore_ascii_case(name))?;
    let value = value.split_once(" #").map_or(value, |(value, _comment)| value);
    Some(value.trim().trim_matches(['"', '\'']).to_owned())
}

#[cfg(test)]
mod tests;
