//! Docker's templates in environment, host name, mounts, secrets and configs, such as
//! `{{.Task.Slot}}`.

use std::borrow::Cow;
use std::sync::Arc;

use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::task::expansion::{IncludedFile, InvalidTemplate, TemplateExpander};
use swarm_domain::task::template::{TemplateNode, template_values};
use swarm_domain::{Config, Secret};

use super::ContainerCreationInput;

/// The secrets and configs that the templates of a task can read.
#[derive(Clone, Copy, Debug)]
pub struct SecretsAndConfigs<'a> {
    /// The secrets that the task's node has received.
    pub secrets: &'a [Arc<Secret>],
    /// The configs that the task's node has received.
    pub configs: &'a [Arc<Config>],
}

/// Expands the templates in a text with the values of a task.
pub fn expand(text: &str, plan: &ContainerCreationInput) -> Result<String, InvalidTemplate> {
    if !text.contains("{{") {
        return Ok(text.to_owned());
    }
    expander(plan).field(text)
}

/// Expands the templates in a value that users with the viewer role may not read, such as an environment variable's
/// value. Errors show `name` instead of the value.
pub fn expand_confidential(
    name: &str,
    value: &str,
    plan: &ContainerCreationInput,
) -> Result<String, InvalidTemplate> {
    expand(value, plan).map_err(|error| error.redacted(name))
}

/// The content of a task's secret or config file: the data, expanded if the data is a template.
pub fn content<'d>(
    spec: &SecretOrConfigSpec,
    data: &'d [u8],
    plan: &ContainerCreationInput,
    secrets_and_configs: SecretsAndConfigs<'_>,
) -> Result<Cow<'d, [u8]>, InvalidTemplate> {
    if !spec.is_template() {
        return Ok(data.into());
    }
    let SecretsAndConfigs { secrets, configs } = secrets_and_configs;
    let read = |file| match file {
        IncludedFile::Secret(id) => {
            secrets.iter().find(|it| it.id == id).map(|it| it.data.expose())
        }
        IncludedFile::Config(id) => configs.iter().find(|it| it.id == id).map(|it| &*it.data),
    };
    let expanded = expander(plan).file(data, &plan.spec.task_template.container_spec, &read);
    Ok(expanded.map_err(|error| error.redacted(&spec.name))?.into_bytes().into())
}

fn expander(plan: &ContainerCreationInput) -> TemplateExpander {
    let ContainerCreationInput { task, spec, node, .. } = plan;
    let node = TemplateNode {
        id: node.id,
        hostname: &node.hostname,
        platform: &node.platform,
        resources: &node.resources,
        gateway: plan.networks.first().map(|it| it.gateway),
    };
    TemplateExpander::new(template_values(task, spec, node))
}

#[cfg(test)]
mod tests {
    use swarm_domain::ServiceSpec;

    use super::*;

    #[test]
    fn node_resources_are_divided_and_rounded_up() {
        let mut plan = crate::spec::fixtures::plan_of(ServiceSpec::default());
        plan.node.resources.memory_bytes = (8 << 30) + 1;
        assert_eq!(
            expand("{{divCeil .Node.Resources.MemoryBytes 1048576}}", &plan).unwrap(),
            "8193"
        );
        assert!(expand("{{divCeil .Node.Resources.NanoCPUs 0}}", &plan).is_err());
    }
}
