//! The specs of canaries: which service a spec is a canary of, and whether the canary is managed.
//!
//! A *managed* canary is one that `service update --canary` creates. It is removed, stopped and scaled with its primary
//! service. Any other canary was declared by a user, who also decides about its size and its removal. Whether the primary
//! service accepts a canary depends on the cluster's state: see `state/canary`.
//!
//! A managed canary has at least one replica, unless it is scaled to 0 to pause it. With autoscaling, it is scaled by its own
//! load. It shares the `swarm.api`, priority and tolerations of its primary service, and is removed when a command rolls that
//! back.

use super::autoscale::Autoscale;
use super::{Mode, ServiceSpec};
use crate::access::stack_of;
use crate::labels::TRAFFIC_SPLIT;
use crate::route::ROUTE;
use crate::route::canary::Canary;

#[doc(hidden)]
impl ServiceSpec {
    /// The primary service and the share of its traffic that this spec asks for, if it is the spec of a canary.
    pub fn canary(&self) -> Option<Canary> {
        Canary::from_labels(&self.labels)
    }

    /// The name of the canary service that the cluster manages for this service.
    pub fn managed_canary_name(&self) -> String {
        managed_name(&self.name)
    }

    /// The name of the primary service, if this is the spec of a canary service that the cluster manages for it.
    pub fn managed_canary_of(&self) -> Option<String> {
        let of = self.canary()?.of;
        (self.name == managed_name(&of) && !self.is_from_stack_file()).then_some(of)
    }

    /// Whether a stack file declares this service, as opposed to a canary service that the cluster created itself. The
    /// two are told apart by their network aliases: a declared service has its name from the stack file as an alias,
    /// whereas such a canary only has copies of its primary service's aliases.
    fn is_from_stack_file(&self) -> bool {
        let key =
            self.name.strip_prefix(stack_of(&self.labels)).and_then(|it| it.strip_prefix('_'));
        let mut aliases = self.task_template.networks.iter().flat_map(|it| &it.aliases);
        key.is_some_and(|key| aliases.any(|alias| alias == key))
    }

    /// Returns this spec with the version of another one: its task template, but not its name, labels, mode or ports.
    pub fn with_version_of(&self, other: &Self) -> Self {
        Self { task_template: other.task_template.clone(), ..self.clone() }
    }

    /// Turns the spec of a service's new version into that of its managed canary, which gets `percent` of the traffic and
    /// of the service's `replicas`. The canary publishes no ports and has no routes or traffic split of its own.
    pub fn into_managed_canary(mut self, percent: u32, replicas: u64) -> Self {
        let name = self.managed_canary_name();
        let canary = Canary { of: std::mem::replace(&mut self.name, name), percent };
        self.labels.retain(|label, _| {
            !label.starts_with(ROUTE) && !label.to_ascii_lowercase().starts_with("traefik.")
        });
        self.labels.remove(TRAFFIC_SPLIT);
        canary.write(&mut self.labels);
        self.mode = Mode::Replicated { replicas: Some(canary.share_of(replicas)) };
        if let Some(endpoint) = &mut self.endpoint_spec {
            endpoint.ports.clear();
        }
        self
    }
}

fn managed_name(primary: &str) -> String {
    format!("{primary}-canary")
}

impl Canary {
    /// The canary's share of a number of replicas: rounded up, and at least one.
    pub fn share_of(&self, replicas: u64) -> u64 {
        replicas.saturating_mul(u64::from(self.percent)).div_ceil(100).max(1)
    }

    /// The autoscaling policy that a canary inherits from its primary service. The targets are the same, and each minimum
    /// replica count is scaled to the canary's share of the traffic. The maximum is not scaled, because a new version may
    /// need more tasks for the same traffic.
    pub fn inherited_policy(&self, primary: &Autoscale) -> Autoscale {
        let mut policy = Autoscale { min: self.share_of(primary.min), ..primary.clone() };
        for schedule in &mut policy.schedules {
            schedule.min = schedule.min.map(|min| self.share_of(min));
        }
        policy
    }
}
