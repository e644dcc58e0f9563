//! Enforces the container label `swarm.non-root`, which stands for `runAsNonRoot` of Kubernetes.

use swarm_domain::container::ContainerSpec;
use swarm_domain::container::security::{check_non_root, requires_non_root};

use super::DockerRuntime;
use crate::Error;

impl DockerRuntime {
    /// Enforces `runAsNonRoot`: fails if the container requires a non-root user, but its user is root or cannot be shown
    /// not to be root.
    pub(super) async fn check_non_root(&self, spec: &ContainerSpec) -> Result<(), Error> {
        if !requires_non_root(spec) {
            return Ok(());
        }
        let user = if spec.user.is_empty() {
            self.image_user(&spec.image).await?
        } else {
            spec.user.clone()
        };
        check_non_root(&spec.image, &user).map_err(Error::Permanent)
    }
}
