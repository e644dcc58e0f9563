//! Secrets in a container's environment.

use swarm_domain::secret::env_value;
use swarm_domain::task::{LABEL_SECRET_VARIABLES, format_secret_variables};

use super::{ContainerCreationInput, Error};
use crate::template::{self, SecretsAndConfigs};

/// Returns the `NAME=content` entries for the secrets that a container gets as environment variables.
pub(super) fn of_secrets(plan: &ContainerCreationInput) -> Result<Vec<String>, Error> {
    let secrets_and_configs = SecretsAndConfigs { secrets: &plan.secrets, configs: &plan.configs };
    let mut lines = Vec::new();
    for reference in &plan.spec.task_template.container_spec.secrets {
        let Some(name) = &reference.env else { continue };
        let wrong = |reason: &dyn std::fmt::Display| {
            Error::Permanent(format!("the secret {} {reason}", reference.secret_name))
        };
        let secret = plan.secrets.iter().find(|secret| secret.id == reference.secret_id);
        let secret = secret.ok_or_else(|| wrong(&"is not on this node"))?;
        let content =
            template::content(&secret.spec, secret.data.expose(), plan, secrets_and_configs);
        let content = content.map_err(|error| wrong(&error))?;
        let value = env_value(&content).map_err(|reason| wrong(&reason))?;
        lines.push(format!("{name}={value}"));
    }
    Ok(lines)
}

/// The label that lists the environment variables which hold secrets and must not be shown.
pub(super) fn label(plan: &ContainerCreationInput) -> Option<(&'static str, String)> {
    let secrets = &plan.spec.task_template.container_spec.secrets;
    let names: Vec<_> = secrets.iter().filter_map(|it| it.env.as_deref()).collect();
    (!names.is_empty()).then(|| (LABEL_SECRET_VARIABLES, format_secret_variables(&names)))
}
