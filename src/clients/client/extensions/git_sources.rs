//! The routes below `/x/v1/git-sources`.

use std::fs::File;
use std::io::Read as _;

use anyhow::Context as _;
use bytes::Bytes;
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use swarm_api_types::stacks::git_sources::{
    ApiGitSource, GitAllowRequest, GitCheckResponse, GitPauseRequest, GitSourcesResponse,
    GitWebhookSecretResponse,
};
use swarm_domain::git_source::{GitPauseReason, GitSourceSpec};
use swarm_manifest::BuildSpec;

use crate::{ApiError, ApiPath, Client, parse_error_response};

/// The number of bytes of a build context that are sent at a time.
const CONTEXT_CHUNK_BYTES: u64 = 256 << 10;

/// The parameters of a build on one of the cluster's build nodes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterBuildRequest<'a> {
    pub(crate) stack: &'a str,
    /// The processor architecture of the image, such as `amd64`.
    pub(crate) architecture: &'a str,
    pub(crate) dockerfile: &'a str,
    pub(crate) spec: &'a BuildSpec,
    pub(crate) builder: BuilderKind,
    /// Whether the stack's previous request has failed, so that another node must build.
    pub(crate) is_retry: bool,
}

/// The response to a build request that has not failed on a node.
#[derive(Debug)]
pub(crate) enum ClusterBuildResponse {
    Image(Incoming),
    /// No node is left that could build, for this reason.
    NoBuilder(String),
}

fn path(stack: &str) -> ApiPath {
    ApiPath::new(["x", "v1", "git-sources", stack])
}

#[doc(hidden)]
impl Client {
    /// Lists the git sources that the caller may see. A daemon of an earlier release has none: it does not know the route,
    /// or refuses unknown routes to accounts.
    pub async fn list_git_sources(&self) -> anyhow::Result<Vec<ApiGitSource>> {
        let is_unknown = |it: &ApiError| matches!(it.status, 403 | 404);
        match self.get::<GitSourcesResponse>(&ApiPath::new(["x", "v1", "git-sources"])).await {
            Err(error) if error.downcast_ref().is_some_and(is_unknown) => Ok(Vec::new()),
            response => Ok(response?.sources),
        }
    }

    /// Whether a stack follows a git repository.
    pub async fn has_git_source(&self, stack: &str) -> anyhow::Result<bool> {
        Ok(self.list_git_sources().await?.iter().any(|it| it.stack == stack))
    }

    /// Returns the git source of a stack.
    pub async fn inspect_git_source(&self, stack: &str) -> anyhow::Result<ApiGitSource> {
        self.get(&path(stack)).await
    }

    /// Makes a stack follow a repository.
    pub async fn follow_git_source(
        &self,
        stack: &str,
        spec: &GitSourceSpec,
    ) -> anyhow::Result<GitCheckResponse> {
        self.post_for(&path(stack), spec, None).await
    }

    /// Makes a stack stop following its repository.
    pub async fn remove_git_source(&self, stack: &str) -> anyhow::Result<()> {
        self.delete(&path(stack)).await
    }

    /// Stops deploying the new commits of a stack's repository.
    pub async fn pause_git_source(
        &self,
        stack: &str,
        reason: GitPauseReason,
    ) -> anyhow::Result<()> {
        self.post(&path(stack).join(["pause"]), &GitPauseRequest { reason }).await
    }

    /// Ends the pause of a stack's git source.
    pub async fn resume_git_source(&self, stack: &str) -> anyhow::Result<GitCheckResponse> {
        self.post_empty_for(&path(stack).join(["resume"])).await
    }

    /// Makes the leader look for a new commit at once.
    pub async fn check_git_source(&self, stack: &str) -> anyhow::Result<GitCheckResponse> {
        self.post_empty_for(&path(stack).join(["check"])).await
    }

    /// Makes the leader deploy the branch's commit at once, even if that commit was tried before.
    pub async fn redeploy_git_source(&self, stack: &str) -> anyhow::Result<GitCheckResponse> {
        self.post_empty_for(&path(stack).join(["check"]).query("force", "1")).await
    }

    /// Gives a stack permissions, and makes the leader deploy the branch's commit again.
    pub async fn allow_git_source(
        &self,
        stack: &str,
        request: &GitAllowRequest,
    ) -> anyhow::Result<GitCheckResponse> {
        self.post_for(&path(stack).join(["allow"]), request, None).await
    }

    /// Fails unless a node can build images for a processor architecture.
    pub(crate) async fn check_build_node(
        &self,
        stack: &str,
        architecture: &str,
    ) -> anyhow::Result<()> {
        let route = path(stack).join(["build"]).query("architecture", architecture);
        self.post(&route.query("dry-run", "1"), &()).await
    }

    /// Builds an image from the archive of its context, and returns the archive of the image. The manager limits the time.
    pub(crate) async fn build_in_cluster(
        &self,
        build: ClusterBuildRequest<'_>,
        context: File,
    ) -> anyhow::Result<ClusterBuildResponse> {
        let route = path(build.stack)
            .join(["build"])
            .query("architecture", build.architecture)
            .query("dockerfile", build.dockerfile)
            .query("buildargs", &serde_json::to_string(&build.spec.args)?)
            .query("labels", &serde_json::to_string(&build.spec.labels)?)
            .optional_query("buildkit", (build.builder == BuilderKind::BuildKit).then_some("1"))
            .optional_query("nocache", build.spec.no_cache.then_some("1"))
            .optional_query("retry", build.is_retry.then_some("1"))
            .optional_query("target", build.spec.target.as_deref());
        let chunks = std::iter::from_fn(move || {
            let mut chunk = Vec::new();
            match (&context).take(CONTEXT_CHUNK_BYTES).read_to_end(&mut chunk) {
                Ok(0) => None,
                read => Some(read.map(|_| Frame::data(Bytes::from(chunk)))),
            }
        });
        let request = self
            .request_builder(http::Method::POST, &self.versioned(&route))
            .body(StreamBody::new(futures::stream::iter(chunks)))
            .context("cannot build the request")?;
        let (head, body) = self.pool.send_streaming(request).await?.into_parts();
        if head.status.is_success() {
            return Ok(ClusterBuildResponse::Image(body));
        }
        let body = body.collect().await.context("the connection to the daemon was lost")?;
        let message = parse_error_response(head.status, &body.to_bytes()).message;
        anyhow::ensure!(head.status == http::StatusCode::CONFLICT, message);
        Ok(ClusterBuildResponse::NoBuilder(message))
    }

    /// Enables the webhook of a stack's git source with a new secret.
    pub async fn enable_git_webhook(
        &self,
        stack: &str,
    ) -> anyhow::Result<GitWebhookSecretResponse> {
        self.post_empty_for(&path(stack).join(["webhook-secret"])).await
    }

    /// Disables the webhook of a stack's git source.
    pub async fn disable_git_webhook(&self, stack: &str) -> anyhow::Result<()> {
        self.delete(&path(stack).join(["webhook-secret"])).await
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BuilderKind {
    /// The builder that obeys resource limits, and that every stack may use.
    Classic,
    /// The builder with a cache and the current Dockerfile syntax, which an admin must allow.
    BuildKit,
}
