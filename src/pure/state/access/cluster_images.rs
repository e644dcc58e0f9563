//! Authorization for the cluster images that a spec names.

use swarm_domain::ServiceSpec;
use swarm_domain::access::Permission;
use swarm_domain::cluster_image::ClusterImageReference;

use super::{AuthorizationResult, Authorizer};

impl Authorizer<'_> {
    /// Checks that each cluster image that a spec adds to its service is shared, or in a repository to which the account
    /// may push.
    pub(super) fn check_cluster_images(
        &self,
        spec: &ServiceSpec,
        before: Option<&ServiceSpec>,
    ) -> AuthorizationResult {
        let known = before.map(|it| it.task_template.cluster_images()).unwrap_or_default();
        let needs_permission =
            |it: &ClusterImageReference| it.repository.namespace().is_some() && !known.contains(it);
        let mut added = spec.task_template.cluster_images().into_iter().filter(needs_permission);
        added.try_for_each(|it| self.account.may_in_repository(Permission::Deploy, &it.repository))
    }
}
