//! The routes by which a client pushes images to the cluster.

use std::io;

use anyhow::Context as _;
use bytes::Bytes;
use futures::{Stream, TryStreamExt as _};
use http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use swarm_api_types::cluster_images::{
    BlobLookupRequest, BlobLookupResponse, BlobUploadStatus, CommitImageRequest,
    CommitImageResponse,
};
use swarm_domain::cluster_image::{BlobDescriptor, ContentDigest, ImageRepository};

use crate::{ApiPath, Client, parse, parse_error_response};

/// The parameters of a request that uploads a blob from an offset to its end.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlobUploadRequest<'a> {
    pub(crate) repository: &'a ImageRepository,
    pub(crate) blob: BlobDescriptor,
    /// The digest of the uncompressed layer; `None` if the blob is an image config.
    pub(crate) diff_id: Option<ContentDigest>,
    pub(crate) offset: u64,
}

fn upload_path(repository: &ImageRepository, digest: ContentDigest) -> ApiPath {
    ApiPath::new(["x", "v1", "repositories", "uploads", &digest.to_string()])
        .query("repository", repository.as_str())
}

impl BlobUploadRequest<'_> {
    fn path(&self) -> ApiPath {
        upload_path(self.repository, self.blob.digest)
            .query("size", &self.blob.size.to_string())
            .query("offset", &self.offset.to_string())
            .optional_query("diff-id", self.diff_id.map(String::from).as_deref())
    }

    fn with_body<B>(&self, client: &Client, body: B) -> anyhow::Result<Request<B>> {
        client
            .request_builder(Method::PUT, &client.versioned(&self.path()))
            .header(CONTENT_TYPE, "application/octet-stream")
            .header(CONTENT_LENGTH, self.blob.size.saturating_sub(self.offset))
            .body(body)
            .context("cannot build the request")
    }

    async fn read_response(
        &self,
        response: Response<Incoming>,
    ) -> anyhow::Result<BlobUploadStatus> {
        let status = response.status();
        let body = response.into_body().collect().await;
        let body = body.context("the connection to the daemon was lost")?.to_bytes();
        if status.is_success() {
            parse(&body, &self.path())
        } else {
            Err(parse_error_response(status, &body).into())
        }
    }
}

#[doc(hidden)]
impl Client {
    /// Returns which of the given layers and configs need no upload.
    pub(crate) async fn look_up_blobs(
        &self,
        request: &BlobLookupRequest,
    ) -> anyhow::Result<BlobLookupResponse> {
        self.post_for(&ApiPath::new(["x", "v1", "repositories", "lookup"]), request, None).await
    }

    /// Returns how much of a blob the manager has received.
    pub(crate) async fn blob_upload_status(
        &self,
        repository: &ImageRepository,
        digest: ContentDigest,
    ) -> anyhow::Result<BlobUploadStatus> {
        self.get(&upload_path(repository, digest)).await
    }

    /// Uploads the rest of a blob from memory, on a pooled connection. The caller sets the timeout.
    pub(crate) async fn upload_blob_bytes(
        &self,
        upload: BlobUploadRequest<'_>,
        rest: Bytes,
    ) -> anyhow::Result<BlobUploadStatus> {
        let request = upload.with_body(self, Full::new(rest))?;
        let (response, connection) = self.pool.send(request).await?;
        let status = upload.read_response(response).await?;
        self.pool.release(connection);
        Ok(status)
    }

    /// Uploads the rest of a blob from a stream, on a connection of its own. The caller sets the timeout.
    pub(crate) async fn upload_blob_stream(
        &self,
        upload: BlobUploadRequest<'_>,
        rest: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    ) -> anyhow::Result<BlobUploadStatus> {
        let request = upload.with_body(self, StreamBody::new(rest.map_ok(Frame::data)))?;
        let response = self.pool.send_streaming(request).await?;
        upload.read_response(response).await
    }

    /// Stores an image whose blobs the cluster has.
    pub(crate) async fn commit_image(
        &self,
        request: &CommitImageRequest,
    ) -> anyhow::Result<CommitImageResponse> {
        self.post_for(&ApiPath::new(["x", "v1", "repositories", "images"]), request, None).await
    }
}
