//! The autoscaling policies of a stack's services (`x-autoscale`): a deployment sets them, and a rollback restores the
//! previous ones.

use anyhow::Context;
use swarm_domain::ServiceSpec;
use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::service::changes::FieldChange;
use swarm_domain::stack::labels::{LABEL_AUTOSCALE, LABEL_PREVIOUS_AUTOSCALE};
use swarm_manifest::StackService;

use super::rollback::deploy_number;
use crate::extensions::services::ReplicasAfterAutoscaling;
use crate::{Client, reply};

/// A change of a service's autoscaling policy. `None` stands for no policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AutoscalePolicyChange {
    pub from: Option<Autoscale>,
    pub to: Option<Autoscale>,
}

impl AutoscalePolicyChange {
    /// Returns the change that a stack file makes to a service's autoscaling policy. If the file has no autoscaling
    /// policy, one that was set by other means is kept.
    pub(super) fn between(
        present: Option<&reply::ApiService>,
        service: &StackService,
    ) -> Option<Self> {
        let from = present.and_then(|it| it.autoscale.clone());
        let to = service.autoscale.clone();
        let is_of_file = present.is_some_and(|it| it.spec.labels.contains_key(LABEL_AUTOSCALE));
        (from != to && (to.is_some() || is_of_file)).then_some(Self { from, to })
    }

    /// Returns the change of the autoscaling policy that accompanies a service's rollback to its previous spec.
    pub(super) fn for_rollback(service: &reply::ApiService) -> anyhow::Result<Option<Self>> {
        let (now, Some(previous)) = (&service.spec, &service.previous_spec) else {
            return Ok(None);
        };
        // After a rollback, the previous spec is that of the last deployment, which a second rollback reapplies.
        let is_undone = deploy_number(now) < deploy_number(previous);
        let (deploy, label) =
            if is_undone { (previous, LABEL_AUTOSCALE) } else { (now, LABEL_PREVIOUS_AUTOSCALE) };
        if !deploy.labels.contains_key(LABEL_PREVIOUS_AUTOSCALE) {
            return Ok(None);
        }
        let policy = deploy.labels.get(label).filter(|text| !text.is_empty());
        let to = policy.map(|text| serde_json::from_str(text)).transpose();
        let to = to.with_context(|| format!("label {label} of {}", now.name))?;
        Ok(Some(Self { from: service.autoscale.clone(), to }))
    }

    pub(super) fn to_field_change(&self) -> FieldChange {
        FieldChange {
            field: "Autoscale".to_owned(),
            from: self.from.as_ref().map(text),
            to: self.to.as_ref().map(text),
        }
    }
}

/// Records the stack file's autoscaling policy in a service's labels, and also the previous policy if the file changes
/// it.
pub(super) fn record_in_labels(
    spec: &mut ServiceSpec,
    policy: Option<&Autoscale>,
    change: Option<&AutoscalePolicyChange>,
) {
    if let Some(policy) = policy {
        spec.labels.insert(LABEL_AUTOSCALE.to_owned(), text(policy));
    }
    if let Some(change) = change {
        let former = change.from.as_ref().map(text).unwrap_or_default();
        spec.labels.insert(LABEL_PREVIOUS_AUTOSCALE.to_owned(), former);
    }
}

fn text(policy: &Autoscale) -> String {
    serde_json::to_string(policy).unwrap_or_default()
}

/// Sets or removes a service's autoscaling policy. Without a policy, the service runs the replica count in its spec.
pub(super) async fn set(
    client: &Client,
    service: &str,
    policy: Option<&Autoscale>,
) -> anyhow::Result<()> {
    match policy {
        Some(policy) => client.enable_autoscaling(service, policy).await,
        None => client.disable_autoscaling(service, ReplicasAfterAutoscaling::FromSpec).await,
    }
}
