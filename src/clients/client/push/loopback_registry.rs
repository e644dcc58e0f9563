//! A registry on the loopback address, to which the local engine pushes only the blobs that the cluster lacks.
//!
//! `docker save` cannot leave out a layer, and the containerd image store exports one at about 60 MB/s. A push asks for each blob
//! first. This registry implements the part of the OCI distribution protocol that containerd's client uses. Other users of the
//! machine can reach it, but can read nothing, and the image's ID decides which of the received blobs are used.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};

use bytes::Bytes;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http::{Method, Request, Response, StatusCode, header};
use http_body_util::{BodyExt as _, Empty};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use swarm_domain::cluster_image::{ContentDigest, ImageLayer};
use tokio::net::TcpListener;

use super::spool::{SpoolFile, SpooledBlob};

/// The repository to which images are pushed. It is constant, because the engine adds each name to a label of every blob.
const REPOSITORY: &str = "swarm-push";
const DIGEST_HEADER: &str = "docker-content-digest";

/// A registry that claims to have the cluster's layers, and keeps what it receives in temporary files.
#[derive(Debug)]
pub(super) struct LoopbackRegistry {
    listener: TcpListener,
    address: SocketAddr,
    known: Vec<ImageLayer>,
    /// The received manifests, followed by the configs and layers.
    received: Mutex<Vec<SpooledBlob>>,
}

impl LoopbackRegistry {
    /// Listens on a free port.
    pub(super) async fn bind(known: Vec<ImageLayer>) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        Ok(Self { address: listener.local_addr()?, listener, known, received: Mutex::default() })
    }

    pub(super) fn image_name(&self) -> String {
        format!("{}/{REPOSITORY}", self.address)
    }

    /// Serves connections until the listener fails.
    pub(super) async fn serve(&self) -> io::Error {
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, _)) => {
                        let service = service_fn(|request| async { Ok::<_, !>(self.respond(request).await) });
                        connections.push(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
                    }
                    Err(error) => return error,
                },
                // The engine's first connection fails, because it tries TLS.
                Some(_) = connections.next() => {}
            }
        }
    }

    /// Returns the received blobs, each once, the manifests first.
    pub(super) fn into_blobs(self) -> Vec<SpooledBlob> {
        let (mut blobs, mut seen) = (self.received.into_inner(), BTreeSet::new());
        blobs.retain(|blob| seen.insert(blob.descriptor.digest));
        blobs
    }

    async fn respond(&self, request: Request<Incoming>) -> Response<Empty<Bytes>> {
        let (method, path) = (request.method().clone(), request.uri().path().to_owned());
        let resource =
            path.strip_prefix(&format!("/v2/{REPOSITORY}/")).and_then(|it| it.split_once('/'));
        let response = match (method, resource) {
            (Method::GET, None) if path == "/v2/" => Response::builder(),
            (Method::HEAD, Some(("blobs", name))) => self.describe_blob(name),
            (Method::POST, Some(("blobs", "uploads/"))) => Response::builder()
                .status(StatusCode::ACCEPTED)
                .header(header::LOCATION, format!("{path}new")),
            (Method::PUT, Some((kind @ ("blobs" | "manifests"), _))) => {
                match receive(request.into_body()).await {
                    Ok(blob) => {
                        let digest = blob.descriptor.digest.to_string();
                        let mut received = self.received.lock();
                        let position = if kind == "manifests" { 0 } else { received.len() };
                        received.insert(position, blob);
                        Response::builder()
                            .status(StatusCode::CREATED)
                            .header(DIGEST_HEADER, digest)
                    }
                    Err(_) => Response::builder().status(StatusCode::BAD_REQUEST),
                }
            }
            _ => Response::builder().status(StatusCode::NOT_FOUND),
        };
        response.body(Empty::new()).unwrap_or_default()
    }

    /// Responds to the question whether the registry has a blob: a layer of the cluster, compressed as there or not at all.
    fn describe_blob(&self, name: &str) -> http::response::Builder {
        let digest = name.parse::<ContentDigest>().ok();
        if self.known.iter().any(|it| [Some(it.blob.digest), Some(it.diff_id)].contains(&digest)) {
            Response::builder().header(DIGEST_HEADER, name)
        } else {
            Response::builder().status(StatusCode::NOT_FOUND)
        }
    }
}

/// Writes a request's body to a temporary file.
async fn receive(mut body: Incoming) -> anyhow::Result<SpooledBlob> {
    let mut spool = SpoolFile::create()?;
    let mut writer = spool.append();
    while let Some(frame) = body.frame().await {
        writer.write_all(frame?.data_ref().map_or(&[], |data| &data[..]))?;
    }
    Ok(writer.finish())
}
