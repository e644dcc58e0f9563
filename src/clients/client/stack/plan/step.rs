//! The steps of which the plan of a deployment consists.

use std::collections::BTreeMap;

use serde_json::Value;

pub(crate) use crate::engine_api::objects::ObjectKind;
use swarm_domain::ServiceSpec;
use swarm_domain::service::changes::{FieldChange, changes};
use swarm_domain::service::versions::TaskSpecDifference;

use crate::stack::scaling::AutoscalePolicyChange;

/// The change that a step of a deployment plan makes to a network, secret, config or service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlanAction {
    Create,
    /// The service is updated without a restart of its tasks.
    Update,
    /// The service's tasks are replaced according to its update policy.
    Restart,
    Remove,
    Keep,
}

impl PlanAction {
    pub(in crate::stack) const fn as_str(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Restart => "restart",
            Self::Remove => "remove",
            Self::Keep => "keep",
        }
    }
}

/// A step of a plan: an object and the change that is made to it.
#[derive(Clone, Debug)]
pub struct PlanStep {
    pub kind: ObjectKind,
    pub name: String,
    pub action: PlanAction,
    pub changes: Vec<FieldChange>,
    /// The notes that are shown to the user with this step of the deployment plan.
    pub notes: Vec<String>,
    /// The ID and version of the object that this step of the deployment plan applies to; `None` if the object does not
    /// exist yet.
    pub present: Option<(String, u64)>,
    pub wanted: DesiredStackObject,
    /// The change of a service's autoscaling policy.
    pub scaling: Option<AutoscalePolicyChange>,
}

impl PlanStep {
    /// Creates a step without a desired state, changes or notes.
    pub(crate) fn new(kind: ObjectKind, name: &str, action: PlanAction) -> Self {
        let (name, wanted) = (name.to_owned(), DesiredStackObject::Nothing);
        Self {
            kind,
            name,
            action,
            changes: Vec::new(),
            notes: Vec::new(),
            present: None,
            wanted,
            scaling: None,
        }
    }

    /// Sets the changes and the action of the step of an existing service, from its current and its next spec. `networks`
    /// maps network IDs to names.
    pub(in crate::stack) fn compare(
        &mut self,
        current: &ServiceSpec,
        next: &ServiceSpec,
        networks: &BTreeMap<&str, &str>,
    ) {
        self.changes = changes(current, next, networks);
        self.changes.extend(self.scaling.iter().map(AutoscalePolicyChange::to_field_change));
        if self.changes.is_empty() {
            self.action = PlanAction::Keep;
            return;
        }
        self.action = match TaskSpecDifference::after_update(current, next) {
            TaskSpecDifference::Different => PlanAction::Restart,
            TaskSpecDifference::Same
            | TaskSpecDifference::Credentials
            | TaskSpecDifference::Placement => PlanAction::Update,
        };
    }

    /// Whether the step has the daemon restore a service's previous spec.
    pub(in crate::stack) const fn is_rollback(&self) -> bool {
        matches!(self.wanted, DesiredStackObject::PreviousSpec { .. })
    }

    /// Whether the step is a rollback that leaves the service's canary running.
    pub(in crate::stack) const fn keeps_canary(&self) -> bool {
        matches!(self.wanted, DesiredStackObject::PreviousSpec { keeps_canary: true, .. })
    }

    /// Returns the desired service spec of this deployment plan step; `None` if the step is not about a service, or has
    /// no spec to apply, as for a removal.
    pub fn spec(&self) -> Option<&ServiceSpec> {
        match &self.wanted {
            DesiredStackObject::Service(spec) => Some(spec),
            DesiredStackObject::Nothing
            | DesiredStackObject::Body(_)
            | DesiredStackObject::PreviousSpec { .. } => None,
        }
    }
}

/// The desired state of a network, secret, config or service after a step of a deployment plan.
#[derive(Clone, Debug)]
pub enum DesiredStackObject {
    Nothing,
    /// The desired network, secret or config, as the body of the API request that creates or updates it.
    Body(Value),
    /// The desired spec of a service. Its references to secrets and configs that do not exist yet have no ID.
    Service(Box<ServiceSpec>),
    /// The previous spec of a service, which the daemon restores. The request for that carries the current spec.
    PreviousSpec {
        current: Box<ServiceSpec>,
        /// Whether the service's canary stays, because it is older than the change that is undone.
        keeps_canary: bool,
    },
}
