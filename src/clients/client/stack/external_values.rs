//! Finds the secrets and configs that a stack's files declare as external, and plans the generation of missing secrets.
//!
//! The managers prefer a stack's own value too (`state/secrets/set_values`). Otherwise plans would show a change.
//!
//! A secret with `x-generate` and without `external` never resolves to the cluster's secret of that name. `stack rm` still
//! removes an object that an earlier file of the stack has defined, also if it is now declared as external.

use std::collections::BTreeMap;

use serde_json::json;
use swarm_domain::access::stack_of;
use swarm_domain::secret::set_value::{missing_value_advice, name_in_file, name_in_stack};
use swarm_manifest::{Stack, StackSecretOrConfig};

use super::plan::{
    DeployedStackState, DesiredStackObject, ObjectKind, PlanAction, PlanStep, deployed_version,
};
use super::wildcard;
use crate::reply::ApiSecretOrConfig;

/// What the external secrets, or the external configs, of a stack resolve to.
#[derive(Debug, Default)]
pub(super) struct ExternalValues {
    /// The names in the cluster by the names in the files.
    pub(super) names: BTreeMap<String, String>,
    pub(super) steps: Vec<PlanStep>,
    pub(super) missing: Vec<String>,
    /// The names within the stack under which the missing objects can be set. Wildcards are left out.
    pub(super) missing_names: Vec<String>,
}

impl ExternalValues {
    pub(super) fn secrets(stack: &Stack, present: &DeployedStackState) -> Self {
        Self::resolve(stack, present, ObjectKind::Secret, &stack.secrets, &present.secrets)
    }

    pub(super) fn configs(stack: &Stack, present: &DeployedStackState) -> Self {
        Self::resolve(stack, present, ObjectKind::Config, &stack.configs, &present.configs)
    }

    fn resolve(
        stack: &Stack,
        present: &DeployedStackState,
        kind: ObjectKind,
        declared: &BTreeMap<String, Option<StackSecretOrConfig>>,
        there: &[ApiSecretOrConfig],
    ) -> Self {
        let (mut values, word) = (Self::default(), kind.as_str());
        for name in declared.iter().filter(|(_, it)| it.is_none()).map(|(name, _)| name) {
            let short = name_in_file(&stack.name, name).unwrap_or(name);
            let own = name_in_stack(&stack.name, short);
            let candidates = there.iter().flat_map(|it| {
                [Some(it.spec.name.as_str()), name_in_file(&stack.name, &it.spec.name)]
            });
            let matching = candidates.flatten().filter(|it| wildcard::matches(name, it));
            let found: Vec<_> = matching
                .filter_map(|it| {
                    Some((it.to_owned(), find(there, &stack.name, it)?.spec.name.clone()))
                })
                .collect();
            // An earlier file of the stack may have defined the object.
            let versions =
                there.iter().filter(|it| it.spec.version_family() == (&stack.name, &own));
            let deployed = deployed_version(versions, present)
                .filter(|_| !declared.get(&own).is_some_and(Option::is_some));
            let generated =
                stack.generated_secrets.get(name).filter(|_| kind == ObjectKind::Secret);
            let is_deployed_own = generated.is_some() && *name == own && deployed.is_some();
            if !found.is_empty() && !is_deployed_own {
                values.names.extend(found);
            } else if let Some(deployed) = deployed {
                values.names.insert(name.clone(), deployed.spec.name.clone());
            } else if let Some(labels) = generated {
                values.steps.push(PlanStep {
                    notes: vec!["gets a random value".to_owned()],
                    wanted: DesiredStackObject::Body(
                        json!({"Name": own, "Labels": labels, "Generate": true}),
                    ),
                    ..PlanStep::new(kind, &own, PlanAction::Create)
                });
                values.names.insert(name.clone(), own);
            } else {
                values.missing_names.extend((!short.contains('*')).then(|| short.to_owned()));
                let advice = missing_value_advice(word, &stack.name, &short.replace('*', "KEY"));
                let name = name.replace('*', "KEY");
                values.missing.push(format!(
                    "{word} {name:?} is declared as external, but could not be found: {advice}"
                ));
            }
        }
        values
    }
}

/// Returns the object that a name means in the services of a stack.
pub(super) fn find<'a>(
    there: &'a [ApiSecretOrConfig],
    stack: &str,
    name: &str,
) -> Option<&'a ApiSecretOrConfig> {
    let named = |name: &str| there.iter().find(|it| it.spec.name == name);
    let is_own = |it: &&ApiSecretOrConfig| stack_of(&it.spec.labels) == stack;
    let set = named(&name_in_stack(stack, name)).filter(is_own).filter(|it| it.set_value.is_some());
    named(name).filter(is_own).or(set).or_else(|| named(name))
}

impl PlanStep {
    pub(super) fn generates_secret(&self) -> bool {
        matches!(&self.wanted, DesiredStackObject::Body(body) if body["Generate"] == true)
    }
}
