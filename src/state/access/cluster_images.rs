//! Authorization for cluster images. A repository below a stack's name belongs to that stack. A repository without a
//! namespace is shared: only cluster-wide deployers push to it, and every deployer may run its images.

use super::{AuthorizationResult, Authorizer};
use crate::domain::ServiceSpec;
use crate::domain::access::{Account, Permission};
use crate::domain::cluster_image::{ClusterImageReference, ImageRepository};

impl Account {
    /// Checks that the account has a permission for the images of a repository.
    ///
    /// # Errors
    /// Names the repository and the missing grant.
    pub fn may_in_repository(
        &self,
        permission: Permission,
        repository: &ImageRepository,
    ) -> AuthorizationResult {
        let Err(cluster_wide) = self.may(permission, None, None) else { return Ok(()) };
        let Some(namespace) = repository.namespace() else {
            if permission <= Permission::See && self.may_somewhere(permission).is_ok() {
                return Ok(());
            }
            return Err(format!(
                "the repository {repository} is shared by all stacks, so use a name below your stack's, such as STACK/{repository}; {cluster_wide}"
            ));
        };
        let mut stacks = self.grants.iter().filter_map(|grant| grant.stack.as_deref());
        if stacks.any(|stack| {
            repository.is_in_stack(stack) && self.may_in_stack(permission, stack).is_ok()
        }) {
            return Ok(());
        }
        let denied = self.may_in_stack(permission, namespace).err().unwrap_or(cluster_wide);
        Err(format!("the repository {repository} belongs to the stack {namespace}; {denied}"))
    }
}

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
