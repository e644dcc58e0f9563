//! Authorizes a deployer's changes to the backup labels of volumes.
//!
//! A schedule writes and prunes only files with its volume's name. It therefore leaves other stacks' backups alone, even in a
//! shared location, as long as the volume is the stack's own.

use swarm_domain::ServiceSpec;
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::cluster::stack_limits::{StackLimits, StackPermission};
use swarm_domain::task::Slot;
use swarm_domain::volume::volume_name;

use super::{AuthorizationResult, Authorizer, VolumeOperation};
use crate::State;

impl State {
    /// Returns the limits of a stack, which are empty if no admin has set any.
    pub fn stack_limits(&self, stack: &str) -> StackLimits {
        self.cluster.as_ref().map(|it| it.spec.limits_or_default(stack)).unwrap_or_default()
    }

    /// Returns the locations of the schedules that any service gives a volume. The node follows only one of these schedules.
    fn scheduled_locations(&self, volume: &str) -> Vec<StackPermission> {
        let services = self.services_mounting(volume).into_iter();
        let specs = services.filter_map(|(id, _)| self.current_spec(self.service(id)?));
        let plans = specs.flat_map(|spec| {
            BackupPlan::all(spec)
                .filter(move |(source, _)| source.contains("{{") || *source == volume)
        });
        plans.map(|(_, plan)| StackPermission::BackupLocation(plan.to)).collect()
    }
}

impl Authorizer<'_> {
    /// Authorizes the backup labels in which a spec differs from the `known` one.
    pub(super) fn check_backup_labels(
        &self,
        spec: &ServiceSpec,
        known: Option<&ServiceSpec>,
        limits: &StackLimits,
    ) -> AuthorizationResult {
        let (state, name, stack) = (self.state, &spec.name, limits.name.as_str());
        let mut missing = spec.missing_backup_permissions(known, limits);
        for source in spec.volumes_with_changed_backups(known) {
            let volume = volume_name(source, name, Slot::Number(1)).unwrap_or_default();
            if !self.account.deploys_stack(stack)
                || state.stack_of_name(&volume, Some(self.account)) != Some(stack)
            {
                return Err(format!(
                    "only an admin may change the backup labels of volume {source} in service {name}: others need a role for \
                     the service's stack, and the volume's name must begin with that stack's"
                ));
            }
            state.authorize_volume_operation(self.account, VolumeOperation::Snapshot, &volume)?;
            state.authorize_retentions_of(spec, source)?;
            missing.extend(
                state.scheduled_locations(&volume).into_iter().filter(|it| !limits.allows(it)),
            );
        }
        if missing.is_empty() {
            return Ok(());
        }
        missing.iter().try_for_each(StackPermission::check)?;
        let actions: Vec<_> = missing.iter().map(ToString::to_string).collect();
        Err(format!(
            "for the backup labels of service {name}, stack {stack} needs permission to {}: {}",
            actions.join(", and to "),
            limits.advice_to_allow(&missing)
        ))
    }
}
