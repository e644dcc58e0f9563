//! Authorization of operations on volumes: which volumes an account sees, and which it may create, snapshot, back up,
//! restore and remove.
//!
//! Volumes have no stack label. A volume belongs to the stack with whose name it begins, and to the services that write
//! to it. A snapshot with a default name belongs to the owner of its original.

use swarm_domain::access::{Account, Permission, stack_of, stack_owns_name};
use swarm_domain::backup::name::original_of_snapshot;
use swarm_domain::task::Slot;
use swarm_domain::volume::volume_name;
use swarm_domain::{ServiceId, ServiceSpec};

use super::AuthorizationResult;
use crate::State;

/// An operation on a volume that accounts other than admins may request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeOperation {
    Create,
    ListBackups,
    /// Copies the volume to a snapshot. This also covers writing or reading the snapshot itself.
    Snapshot,
    /// Writes a backup of the volume.
    BackUp,
    /// Restores or downloads a backup of the volume.
    Restore,
    Remove,
}

struct ServiceMountingVolume<'a> {
    id: ServiceId,
    spec: &'a ServiceSpec,
    is_writer: bool,
}

impl State {
    /// Whether an account may see a volume in lists.
    pub fn is_volume_visible(&self, account: &Account, volume: &str) -> bool {
        self.check_volume_owner(account, Permission::Read, volume).is_ok()
    }

    /// Returns the services that mount a volume, each with whether it may write to the volume.
    pub fn services_mounting(&self, volume: &str) -> Vec<(ServiceId, bool)> {
        self.mounting_services(volume).iter().map(|it| (it.id, it.is_writer)).collect()
    }

    /// Checks that an account may perform an operation on a volume. The location of a backup is checked separately.
    pub fn authorize_volume_operation(
        &self,
        account: &Account,
        operation: VolumeOperation,
        volume: &str,
    ) -> AuthorizationResult {
        if account.is_admin() {
            return Ok(());
        }
        if operation == VolumeOperation::ListBackups {
            return self.check_volume_owner(account, Permission::Read, volume);
        }
        self.check_volume_owner(account, Permission::Deploy, volume)?;
        let admin_only =
            |reason: &str| Err(format!("only an admin may do this with volume {volume}: {reason}"));
        let mut copies = self.nodes.values().flat_map(|node| node.volumes());
        if copies.any(|it| it.name == volume && it.has_driver_options()) {
            return admin_only("it has driver options, so its files may be those of a host");
        }
        for ServiceMountingVolume { spec, .. } in self.mounting_services(volume) {
            let name = &spec.name;
            if account.may(Permission::Deploy, Some(&spec.labels), None).is_err() {
                return admin_only("a service outside this account's grants also mounts it");
            }
            if !self.without_granted_devices(spec).host_access().is_empty() {
                return admin_only(&format!("service {name} mounts it and has access to its host"));
            }
            if operation == VolumeOperation::Remove {
                return admin_only(&format!("service {name} mounts it; remove the service first"));
            }
        }
        if operation == VolumeOperation::BackUp && self.backup_locations(volume).is_empty() {
            return Err(format!(
                "no backup location is set for volume {volume}: an admin sets one with `swarm stack \
                 limit STACK --backup-location PLACE`"
            ));
        }
        Ok(())
    }

    /// Checks that an account may run a dump, a hook or a restore command in the containers that mount a volume.
    pub fn authorize_volume_commands(
        &self,
        account: &Account,
        volume: &str,
    ) -> AuthorizationResult {
        if account.is_admin() {
            return Ok(());
        }
        let mounts_it = |spec: &ServiceSpec, slot: Slot| {
            let mut mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
            mounts.any(|it| volume_name(&it.source, &spec.name, slot).as_deref() == Some(volume))
        };
        let tasks = self.tasks.values().filter(|task| {
            let version = self.spec(task.service, task.spec);
            task.may_run() && version.is_some_and(|it| mounts_it(&it.spec, task.slot))
        });
        let mut tasks = tasks.peekable();
        if tasks.peek().is_none() {
            return Err(format!(
                "no running task mounts volume {volume}, so the command cannot run: start its service"
            ));
        }
        tasks.try_for_each(|task| self.authorize_exec(account, task))
    }

    pub fn backup_locations(&self, volume: &str) -> &[String] {
        let services = self.mounting_services(volume);
        let of_writer = || services.iter().find(|it| it.is_writer).map(|it| &it.spec.labels);
        let stack = self.stack_of_name(volume, None).or_else(|| of_writer().map(stack_of));
        let limits = stack.and_then(|stack| self.cluster.as_ref()?.spec.limits_of_stack(stack));
        limits.map(|it| it.backup_locations.as_slice()).unwrap_or_default()
    }

    /// Checks that the account has a permission for the volume's stack, or for a service that owns the volume.
    fn check_volume_owner(
        &self,
        account: &Account,
        permission: Permission,
        volume: &str,
    ) -> AuthorizationResult {
        if account.may(permission, None, None).is_ok() {
            return Ok(());
        }
        let stack = self.stack_of_name(volume, Some(account));
        let Err(denied) = account.may_in_stack(permission, stack.unwrap_or_default()) else {
            return Ok(());
        };
        let is_owner = |service: &ServiceMountingVolume<'_>| {
            let labels = &service.spec.labels;
            service.is_writer
                && stack.is_none_or(|stack| stack == stack_of(labels))
                && account.may(permission, Some(labels), None).is_ok()
        };
        let mut names = std::iter::once(volume).chain(original_of_snapshot(volume));
        if names.any(|name| self.mounting_services(name).iter().any(is_owner)) {
            return Ok(());
        }
        Err(format!("volume {volume}: {denied}"))
    }

    /// Returns the stack whose name is the prefix of a volume's name. A stack without objects still counts if a role
    /// grant or a stack limit names it, because its volumes outlive it.
    pub(super) fn stack_of_name<'a>(
        &'a self,
        name: &str,
        account: Option<&'a Account>,
    ) -> Option<&'a str> {
        let spec = self.cluster.as_ref().map(|cluster| &cluster.spec);
        let accounts =
            spec.and_then(|it| it.access.as_ref()).into_iter().flat_map(|it| &it.accounts);
        let granted = accounts.chain(account).flat_map(|it| &it.grants);
        let limited = spec.and_then(|it| it.stacks.as_ref()).into_iter().flatten();
        self.stacks()
            .chain(granted.filter_map(|it| it.stack.as_deref()))
            .chain(limited.map(|it| it.name.as_str()))
            .filter(|stack| !stack.is_empty() && stack_owns_name(stack, name, []))
            .max_by_key(|stack| stack.len())
    }

    /// Returns the services whose current spec mounts a volume in any slot.
    fn mounting_services(&self, volume: &str) -> Vec<ServiceMountingVolume<'_>> {
        let mut found = Vec::new();
        for service in self.user_services() {
            let Some(spec) = self.current_spec(service) else { continue };
            let names_it = |source: &str| {
                let claimed = self.claim_table.of_service(&spec.name).map(|claim| claim.slot);
                let mut slots = self.tasks_of(service.id).map(|task| task.slot).chain(claimed);
                let expands_to_it =
                    |slot| volume_name(source, &spec.name, slot).as_deref() == Some(volume);
                source == volume || (source.contains("{{") && slots.any(expands_to_it))
            };
            let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
            let mounts = mounts.filter(|it| it.is_persistent_volume() && names_it(&it.source));
            if let Some(is_writer) = mounts.map(|mount| !mount.read_only).max() {
                found.push(ServiceMountingVolume { id: service.id, spec, is_writer });
            }
        }
        found
    }
}
