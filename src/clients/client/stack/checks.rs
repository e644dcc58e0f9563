//! Validation that rejects a stack before anything is created. It makes no requests to the daemon.

use std::collections::BTreeMap;

use swarm_domain::labels::SHARED;
use swarm_domain::route::check_route_labels;
use swarm_domain::text::shell;
use swarm_domain::{ServiceSpec, SpecPolicy};
use swarm_manifest::Stack;

use super::external_values::ExternalValues;
use super::plan::{DeployedStackState, DesiredStackObject, PlanAction, StackPlan};

/// The error for external objects that do not exist, with the names of the secrets and configs among them.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(super) struct MissingExternalObjects {
    message: String,
    pub(super) secrets: Vec<String>,
    pub(super) configs: Vec<String>,
}

/// Rejects a stack that refers to objects declared as `external` in its files, if those objects do not exist in the
/// cluster.
pub(super) fn check_external_objects(
    stack: &Stack,
    present: &DeployedStackState,
) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for name in external(&stack.networks) {
        if matches!(name, "host" | "none" | "bridge") {
            continue;
        }
        match present.networks.iter().find(|network| network.name == name) {
            None => missing.push(format!(
                "network {name:?} is declared as external, but could not be found: create it \
                 with `swarm network create {name}`"
            )),
            Some(network) if network.scope != "swarm" => missing.push(format!(
                "network {name:?} is declared as external, but it is local to this host: create \
                 an overlay network"
            )),
            Some(_) => {}
        }
    }
    if !missing.is_empty() {
        missing.push(format!("for an account that is limited to stacks, an admin creates networks with `--label {SHARED}`"));
    }
    let secrets = ExternalValues::secrets(stack, present);
    let configs = ExternalValues::configs(stack, present);
    missing.extend(secrets.missing.into_iter().chain(configs.missing));
    if missing.is_empty() {
        return Ok(());
    }
    let (secrets, configs) = (secrets.missing_names, configs.missing_names);
    Err(MissingExternalObjects { message: missing.join("\n"), secrets, configs }.into())
}

fn external<T>(objects: &BTreeMap<String, Option<T>>) -> Box<dyn Iterator<Item = &str> + '_> {
    Box::new(objects.iter().filter(|(_, own)| own.is_none()).map(|(name, _)| name.as_str()))
}

/// Rejects a stack that introduces errors in its reverse proxy labels.
pub(super) fn check_routes(stack: &Stack, present: &DeployedStackState) -> anyhow::Result<()> {
    let wrong = stack.services.iter().filter_map(|(key, service)| {
        let before = present.services.iter().find(|it| it.spec.name == service.spec.name);
        let checked = check_route_labels(&service.spec.labels, before.map(|it| &it.spec.labels));
        checked.err().map(|text| format!("service {key}: {text}"))
    });
    let wrong: Vec<String> = wrong.collect();
    if wrong.is_empty() { Ok(()) } else { anyhow::bail!("{}", wrong.join("\n")) }
}

/// Checks the service specs that a stack deployment would apply against the swarm's security policy for privileged
/// options. The error lists all permissions that the stack needs, and the command that grants them.
pub(crate) fn check_policy(plan: &StackPlan, policy: &SpecPolicy) -> anyhow::Result<()> {
    let asking = plan.changing_steps().filter_map(|step| match &step.wanted {
        DesiredStackObject::Service(spec) if step.action != PlanAction::Update => {
            Some((&step.name, plan.mutated_specs.get(&step.name).unwrap_or(&**spec)))
        }
        DesiredStackObject::Service(_)
        | DesiredStackObject::Body(_)
        | DesiredStackObject::PreviousSpec { .. }
        | DesiredStackObject::Nothing => None,
    });
    let asking: Vec<(&String, &ServiceSpec)> = asking.collect();
    let refused = asking.iter().flat_map(|(name, spec)| {
        let violations = policy.violations(spec).into_iter();
        violations.map(move |violation| format!("service {name}: {violation}"))
    });
    let refused: Vec<String> = refused.map(|it| plan.format.rename_fields(&it)).collect();
    if refused.is_empty() {
        return Ok(());
    }
    let grants = policy.lacks(asking.into_iter().map(|(_, spec)| spec));
    let way = match shell::join(grants.iter().map(ToString::to_string)) {
        none if none.is_empty() => String::new(),
        grants => {
            format!("\nan administrator can allow this with `swarm policy allow {grants}`")
        }
    };
    anyhow::bail!("the stack violates the policy of this swarm:\n{}{way}", refused.join("\n"))
}
