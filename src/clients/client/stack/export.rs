//! Reads a running stack for `swarm stack export`.
//!
//! The file has the images' digests and the content of the stack's configs that are text. If a service runs an image without a
//! digest, the next deployment looks one up, unless it has `--resolve-image never`.

use anyhow::ensure;
use serde_json::{Value, json};
use swarm_domain::collections::DynSort as _;
use swarm_domain::secret::masking::HIDDEN;
use swarm_manifest::export::RunningStack;

use super::plan::ObjectKind;
use super::stack_filter;
use crate::filters::FilterArgs;
use crate::{Client, reply};

/// Reads the services of a stack, without their canaries, and the objects that they use.
pub async fn read_running_stack(client: &Client, name: &str) -> anyhow::Result<RunningStack> {
    let mut services = client.list_services(&stack_filter(name)).await?;
    services.retain(|it| !it.spec.is_one_off());
    services.dyn_sort_by(|a, b| a.spec.name.cmp(&b.spec.name));
    ensure!(!services.is_empty(), "nothing found in stack: {name}: see `swarm stack ls`");
    let is_masked = |it: &reply::ApiService| json!(it.spec).to_string().contains(HIDDEN);
    ensure!(
        !services.iter().any(is_masked) || client.is_admin().await?,
        "your role hides settings of stack {name}, which the file needs: export it as its deployer or as an admin"
    );
    let networks: Vec<Value> =
        client.list_objects(ObjectKind::Network, &FilterArgs::default()).await?;
    for attachment in services.iter_mut().flat_map(|it| &mut it.spec.task_template.networks) {
        let network = networks.iter().find(|it| it["Id"] == attachment.target);
        if let Some(name) = network.and_then(|it| it["Name"].as_str()) {
            name.clone_into(&mut attachment.target);
        }
    }
    let configs: Vec<reply::ApiSecretOrConfig> =
        client.list_objects(ObjectKind::Config, &stack_filter(name)).await?;
    Ok(RunningStack {
        name: name.to_owned(),
        services: services.into_iter().map(|it| (it.spec, it.autoscale)).collect(),
        networks,
        configs: configs.into_iter().map(|it| it.spec).collect(),
    })
}
