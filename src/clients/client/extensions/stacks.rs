//! The routes that a deployment reads before its first change.

use swarm_api_types::stacks::{DeployCheckRequest, DeployCheckResponse, MAX_CHECK_BYTES};

use crate::{ApiError, ApiPath, Client};

#[doc(hidden)]
impl Client {
    /// Asks the daemon which steps of a deployment it would reject. Returns `None` if the daemon cannot tell: it
    /// is too old, the caller may not deploy at all, or the deployment is too large.
    pub(crate) async fn check_deploy(
        &self,
        request: &DeployCheckRequest,
    ) -> anyhow::Result<Option<DeployCheckResponse>> {
        if serde_json::to_vec(request)?.len() > MAX_CHECK_BYTES {
            return Ok(None);
        }
        let is_unavailable = |it: &ApiError| matches!(it.status, 403 | 404);
        match self.post_for(&ApiPath::new(["x", "v1", "stacks", "check"]), request, None).await {
            Err(error) if error.downcast_ref().is_some_and(is_unavailable) => Ok(None),
            response => response.map(Some),
        }
    }
}
