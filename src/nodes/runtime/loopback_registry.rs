//! A read-only registry on the loopback interface, from which the engine pulls one cluster image.
//!
//! Engines accept plain HTTP from loopback, and use no proxy for it. The repository has a random name, because containers
//! in the host's network can reach the port. The registry implements the pull part of the OCI distribution specification.
//!
//! The engine requests only the blobs that it lacks. `agent/blobs` gets each through its manager, which selects a holder or a
//! node with a cached copy (`dispatcher/blobs`).
//!
//! The engine pulls because `docker load` with missing layers behaves differently in the two image stores.

use std::fmt::Debug;
use std::fs::File;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, FuturesUnordered, StreamExt as _, TryStreamExt as _};
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use swarm_domain::cluster_image::content::{INDEX_MEDIA_TYPE, MANIFEST_MEDIA_TYPE};
use swarm_domain::cluster_image::reference::LOOPBACK_REPOSITORY_PREFIX;
use swarm_domain::cluster_image::{BlobDescriptor, ContentDigest, ImageContent, PlatformImage};
use swarm_env::{AsyncTaskScope, Env};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;

use super::Error;

/// The maximum number of open connections. An engine uses one for each concurrent download.
const MAX_CONNECTIONS: usize = 256;
/// The number of bytes of a blob that are read at a time.
const CHUNK_BYTES: usize = 256 << 10;
/// The first byte of a TLS handshake.
const TLS_HANDSHAKE: u8 = 0x16;

type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Provides the content and the blobs of a cluster image for a pull.
pub trait ClusterImageSource: Send + Sync + Debug {
    /// Returns the configs and layers of the image.
    fn content(&self) -> &ImageContent;

    /// Opens a verified blob of the image. Only the blobs that the engine lacks are requested.
    fn open_blob(&self, blob: BlobDescriptor) -> BoxFuture<'_, Result<File, Error>>;
}

/// A listener on a free loopback port that serves one image.
#[derive(Debug)]
pub(super) struct LoopbackRegistry {
    listener: TcpListener,
    repository: String,
    source: Arc<dyn ClusterImageSource>,
    scope: AsyncTaskScope,
}

impl LoopbackRegistry {
    pub(super) async fn bind(
        env: &Env,
        scope: &AsyncTaskScope,
        source: Arc<dyn ClusterImageSource>,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let repository =
            format!("{LOOPBACK_REPOSITORY_PREFIX}{:032x}", u128::from_be_bytes(env.entropy.id()));
        Ok(Self { listener, repository, source, scope: scope.clone() })
    }

    /// Returns the reference by which the engine pulls the image.
    pub(super) fn reference(&self) -> io::Result<String> {
        let digest = self.source.content().digest();
        Ok(format!("{}/{}@{digest}", self.listener.local_addr()?, self.repository))
    }

    /// Serves requests until a blob cannot be provided, and returns that error, which the engine would only obscure.
    pub(super) async fn serve(&self) -> Error {
        // Only the first failure is of interest.
        let (failures, mut failure) = mpsc::channel(1);
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(error) = failure.recv() => return error,
                Some(()) = connections.next() => {}
                accepted = self.listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                    Ok((stream, _)) => connections.push(self.serve_connection(stream, &failures)),
                    Err(error) => return Error::Transient(format!("cannot accept the engine's connection: {error}")),
                },
            }
        }
    }

    async fn serve_connection(&self, mut stream: TcpStream, failures: &mpsc::Sender<Error>) {
        stream.set_nodelay(true).ok();
        let mut first = [0];
        // Engines try TLS first, and fall back at once if they get an HTTP response.
        if stream.peek(&mut first).await.is_ok() && first == [TLS_HANDSHAKE] {
            let refusal = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n";
            stream.write_all(refusal).await.ok();
            // Closing with unread data would reset the connection, and the response could be lost.
            stream.shutdown().await.ok();
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.ok();
            return;
        }
        let service = hyper::service::service_fn(|request: Request<Incoming>| {
            let response = self.respond(&request, failures);
            std::future::ready(Ok::<_, !>(response))
        });
        let builder = hyper::server::conn::http1::Builder::new();
        if let Err(error) = builder.serve_connection(TokioIo::new(stream), service).await {
            tracing::debug!(%error, "a connection to the loopback registry ended");
        }
    }

    fn respond(
        &self,
        request: &Request<Incoming>,
        failures: &mpsc::Sender<Error>,
    ) -> Response<Body> {
        if !matches!(*request.method(), Method::GET | Method::HEAD) {
            return empty(StatusCode::METHOD_NOT_ALLOWED);
        }
        let content = self.source.content();
        let segments: Vec<&str> = request.uri().path().split('/').collect();
        let found = match segments[..] {
            ["", "v2", ""] => Some(empty(StatusCode::OK)),
            ["", "v2", repository, kind, digest] if repository == self.repository => {
                digest.parse().ok().and_then(|digest: ContentDigest| match kind {
                    "manifests" => manifest(content, digest),
                    "blobs" => {
                        let blob = content.blobs().into_iter().find(|it| it.digest == digest)?;
                        self.blob(request, blob, failures.clone())
                    }
                    _ => None,
                })
            }
            _ => None,
        };
        found.unwrap_or_else(|| empty(StatusCode::NOT_FOUND))
    }

    /// Responds with a blob. The headers are sent before the blob is fetched, because engines limit the wait for them. The
    /// body of a response to `HEAD` is never polled.
    fn blob(
        &self,
        request: &Request<Incoming>,
        blob: BlobDescriptor,
        failures: mpsc::Sender<Error>,
    ) -> Option<Response<Body>> {
        let mut response = described("application/octet-stream", blob.digest);
        let range = request.headers().get(header::RANGE).and_then(|it| it.to_str().ok());
        let (start, end) = match range.and_then(|range| parse_range(range, blob.size)) {
            None => (0, blob.size),
            Some((start, end)) if start >= end => {
                return Some(empty(StatusCode::RANGE_NOT_SATISFIABLE));
            }
            Some((start, end)) => {
                let range = format!("bytes {start}-{}/{}", end - 1, blob.size);
                response = response
                    .status(StatusCode::PARTIAL_CONTENT)
                    .header(header::CONTENT_RANGE, range);
                (start, end)
            }
        };
        let (source, scope) = (Arc::clone(&self.source), self.scope.clone());
        let open = async move {
            let file = Arc::new(source.open_blob(blob).await.map_err(|error| {
                failures.try_send(error.clone()).ok();
                io::Error::other(error)
            })?);
            let offsets = stream::iter((start..end).step_by(CHUNK_BYTES));
            let read = move |offset| read_chunk(scope.clone(), Arc::clone(&file), offset, end);
            Ok::<_, io::Error>(offsets.then(read))
        };
        let body = StreamBody::new(stream::once(open).try_flatten()).boxed_unsync();
        response.header(header::CONTENT_LENGTH, end - start).body(body).ok()
    }
}

async fn read_chunk(
    scope: AsyncTaskScope,
    file: Arc<File>,
    offset: u64,
    end: u64,
) -> io::Result<Frame<Bytes>> {
    let read = move || {
        let mut chunk =
            vec![0; usize::try_from(end - offset).unwrap_or(usize::MAX).min(CHUNK_BYTES)];
        file.read_exact_at(&mut chunk, offset).map(|()| Frame::data(Bytes::from(chunk)))
    };
    scope.blocking(read).await.unwrap_or_else(|| Err(io::ErrorKind::Interrupted.into()))
}

/// Responds with the index or the platform's manifest that has the digest.
fn manifest(content: &ImageContent, digest: ContentDigest) -> Option<Response<Body>> {
    let manifests = content.platforms.iter().map(PlatformImage::manifest);
    let documents = std::iter::once((INDEX_MEDIA_TYPE, content.index()));
    let mut documents = documents.chain(manifests.map(|json| (MANIFEST_MEDIA_TYPE, json)));
    let (media_type, json) = documents.find(|it| ContentDigest::of(it.1.as_bytes()) == digest)?;
    let response = described(media_type, digest).header(header::CONTENT_LENGTH, json.len());
    response.body(Full::from(json).map_err(|never| match never {}).boxed_unsync()).ok()
}

fn described(media_type: &str, digest: ContentDigest) -> http::response::Builder {
    Response::builder()
        .header(header::CONTENT_TYPE, media_type)
        .header(header::ACCEPT_RANGES, "bytes")
        .header("Docker-Content-Digest", digest.to_string())
}

fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::default());
    *response.status_mut() = status;
    response
}

/// Parses `bytes=FIRST-[LAST]` into a start and an exclusive end. Other forms are ignored, as RFC 9110 permits.
fn parse_range(header: &str, size: u64) -> Option<(u64, u64)> {
    let (first, last) = header.strip_prefix("bytes=")?.split_once('-')?;
    let end = if last.is_empty() { size } else { last.parse::<u64>().ok()?.saturating_add(1) };
    Some((first.parse().ok()?, end.min(size)))
}

#[cfg(test)]
mod tests;
