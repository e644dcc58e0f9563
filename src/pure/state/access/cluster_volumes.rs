//! Authorization of cluster volumes. A volume belongs to the stack in its label, and its name and group must begin with
//! that stack's name, because services refer to it by these.

use swarm_domain::ServiceSpec;
use swarm_domain::access::{Permission, stack_of};
use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::task::Slot;

use super::{AuthorizationResult, Authorizer};

impl Authorizer<'_> {
    /// Authorizes the creation of a cluster volume, or a change of its availability or its snapshots.
    pub(super) fn cluster_volume(&self, new: &ClusterVolume) -> AuthorizationResult {
        let spec = &new.spec;
        let before = self.state.cluster_volumes.get(&new.id).map(|it| &it.spec.labels);
        self.check_labelled_object("cluster volume", &spec.name, before, &spec.labels)?;
        if before.is_some() {
            return Ok(());
        }
        let source = spec.from_snapshot.as_ref().and_then(|it| self.state.volume_snapshot(it));
        let (class, mut permitted) = (self.state.storage_class(&spec.storage_class), spec.clone());
        if let Some((source, _)) = source {
            self.require(Permission::Deploy, Some(&source.spec.labels), None)?;
            permitted.copy_plugin_settings(&source.spec);
        }
        if let Some(class) = class {
            class.apply_to(&mut permitted);
        }
        if spec.has_plugin_settings() && (source.is_none() && class.is_none() || permitted != *spec)
        {
            return Err(format!(
                "only an admin may give cluster volume {} driver options, secrets or mount options, because they could \
                 reach other data: remove them, or use a storage class",
                spec.name
            ));
        }
        let (stack, group) = (stack_of(&spec.labels), &spec.options.group);
        if group.is_empty() || self.account.may(Permission::Deploy, None, None).is_ok() {
            return Ok(());
        }
        if stack.is_empty() {
            return Err("Group: a label-scoped role cannot add a volume to a group".to_owned());
        }
        self.check_stack_prefix("volume group", group, stack)
    }

    /// Checks that a service of a stack mounts only cluster volumes and groups of that stack.
    pub(super) fn check_cluster_volume_mounts(
        &self,
        spec: &ServiceSpec,
        stack: &str,
    ) -> AuthorizationResult {
        for request in spec.cluster_volume_requests(Slot::Number(1)) {
            self.check_stack_prefix("cluster volume", request.selector.name(), stack)?;
            let is_foreign = |owner: &str| !owner.is_empty() && owner != stack;
            let volumes = self.state.cluster_volumes_for(&request);
            if volumes.map(|it| stack_of(&it.spec.labels)).any(is_foreign) {
                let name = &request.source;
                return Err(format!(
                    "the cluster volume {name} does not belong to the stack {stack}"
                ));
            }
        }
        Ok(())
    }
}
