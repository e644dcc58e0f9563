//! The steps of which the plan of a deployment consists.

use std::collections::BTreeMap;

use serde_json::Value;

pub(crate) use crate::client::engine_api::objects::ObjectKind;
use crate::client::stack::scaling::AutoscalePolicyChange;
use crate::domain::ServiceSpec;
use crate::domain::service::changes::{FieldChange, changes};
use crate::domain::service::versions::TaskSpecDifference;

/// The change that a step of a deployment plan makes to a network, secret, config or service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PlanAction {
    Create,
    /// The service is updated without a restart of its tasks.
    Update,
    /// The service's tasks are replaced according to its update policy.
    Restart,
    Remove,
    Keep,
}

impl PlanAction {
    pub(in crate::client::stack) const fn as_str(self) -> &'static str {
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
pub(crate) struct PlanStep {
    pub(crate) kind: ObjectKind,
    pub(crate) name: String,
    pub(crate) action: PlanAction,
    pub(crate) changes: Vec<FieldChange>,
    /// The notes that are shown to the user with this step of the deployment plan.
    pub(crate) notes: Vec<String>,
    /// The ID and version of the object that this step of the deployment plan applies to; `None` if the object does not
    /// exist yet.
    pub(crate) present: Option<(String, u64)>,
    pub(crate) wanted: DesiredStackObject,
    /// The change of a service's autoscaling policy.
    pub(crate) scaling: Option<AutoscalePolicyChange>,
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
    pub(in crate::client::stack) fn compare(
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

    /// Returns the desired service spec of this deployment plan step; `None` if the step is not about a service, or has
    /// no spec to apply, as for a removal.
    pub(crate) fn spec(&self) -> Option<&ServiceSpec> {
        match &self.wanted {
            DesiredStackObject::Service(spec) => Some(spec),
            DesiredStackObject::Nothing | DesiredStackObject::Body(_) => None,
        }
    }
}

/// The desired state of a network, secret, config or service after a step of a deployment plan.
#[derive(Clone, Debug)]
pub(crate) enum DesiredStackObject {
    Nothing,
    /// The desired network, secret or config, as the body of the API request that creates or updates it.
    Body(Value),
    /// The desired spec of a service. Its references to secrets and configs that do not exist yet have no ID.
    Service(Box<ServiceSpec>),
}
