//! Authorization for cluster images. A repository below a stack's name belongs to that stack. A repository without a
//! namespace is shared: only cluster-wide deployers push to it, and every deployer may run its images.

use super::{Account, Permission};
use crate::cluster_image::ImageRepository;

impl Account {
    /// Checks that the account has a permission for the images of a repository.
    pub fn may_in_repository(
        &self,
        permission: Permission,
        repository: &ImageRepository,
    ) -> Result<(), String> {
        let Err(cluster_wide) = self.may(permission, None, None) else { return Ok(()) };
        let Some(namespace) = repository.namespace() else {
            if permission <= Permission::Read && self.may_somewhere(permission).is_ok() {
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
