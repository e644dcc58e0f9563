//! Authorization of commands that an account runs inside the containers of tasks.

use swarm_domain::access::Account;
use swarm_domain::task::Slot;
use swarm_domain::volume::volume_name;
use swarm_domain::{NodeId, ServiceSpec, SpecVersion, Task};

use super::{AuthorizationResult, Authorizer};
use crate::State;

impl State {
    /// Checks that an account may run commands in the containers of a task. It needs a grant with the exec option for
    /// the task's service, and the task must have no access to its host or to the cluster's own secrets.
    pub fn authorize_exec(&self, account: &Account, task: &Task) -> AuthorizationResult {
        if account.is_admin() {
            return Ok(());
        }
        account.may_exec(Some(self.labels_of_service(task.service)))?;
        // During an update, the task may still run a version that had more privileges than the current one.
        let Some(version) = self.spec(task.service, task.spec) else {
            return Err("the task's service was removed: see `swarm service ls`".to_owned());
        };
        self.check_no_host_access(account, version, task.slot, task.node)
    }

    /// Checks that an account may run a one-off task, which is a temporary copy of a service's replica. The account needs
    /// the same permissions as for `exec` in that replica's containers.
    pub fn authorize_one_off(
        &self,
        account: &Account,
        version: &SpecVersion,
        slot: Slot,
    ) -> AuthorizationResult {
        if account.is_admin() {
            return Ok(());
        }
        account.may_exec(Some(&version.spec.labels))?;
        self.check_no_host_access(account, version, slot, None)
    }

    /// Checks that the containers of a service replica (slot) give access neither to their host nor to the cluster's own
    /// secrets. If no node is given, the volumes of all nodes are checked.
    pub fn check_no_host_access(
        &self,
        account: &Account,
        version: &SpecVersion,
        slot: Slot,
        node: Option<NodeId>,
    ) -> AuthorizationResult {
        let authorizer = Authorizer { state: self, account, changes: &[] };
        if authorizer.check_mounted_secrets(&version.spec, Some(&version.spec)).is_err() {
            return Err(format!(
                "only an admin may run commands in the containers of service {}, because they \
                 mount a certificate or an ACME secret",
                version.spec.name
            ));
        }
        let mut settings = self.without_granted_devices(&version.spec).host_access().into_iter();
        match settings.next().or_else(|| self.volume_with_host_access(&version.spec, slot, node)) {
            None => Ok(()),
            Some(setting) => Err(format!(
                "only an admin may run commands in the containers of service {}, because they have \
                 access to their host: {setting}",
                version.spec.name
            )),
        }
    }

    /// Describes a named volume that a replica (slot) mounts and that has driver options, which can give access to the
    /// host. Looks at the given node, or at all nodes if none is given.
    fn volume_with_host_access(
        &self,
        spec: &ServiceSpec,
        slot: Slot,
        node: Option<NodeId>,
    ) -> Option<String> {
        let nodes = self.nodes.values().filter(|it| node.is_none_or(|id| id == it.id));
        let reported: Vec<_> = nodes.flat_map(|it| it.volumes()).collect();
        let mounts = spec.task_template.containers().flat_map(|it| &it.mounts);
        let mut names = mounts
            .filter(|mount| mount.is_persistent_volume())
            .filter_map(|mount| volume_name(&mount.source, &spec.name, slot));
        let name = names
            .find(|name| reported.iter().any(|it| it.name == *name && it.has_driver_options()))?;
        Some(format!("the volume {name} with driver options"))
    }
}
