//! Keeps the variables that a deployer has stored from doing, in an admin's deployment, what the deployer may not do.
//!
//! The files are converted twice: with the stored variables, and with those that the admins have left. A service that differs
//! must pass a dry run with a deployer's role. What that cannot judge, because it depends on who deploys, must not differ.
//!
//! Those are mounts, builds, an image's repository, networks, secrets, `x-allow`, Traefik labels, profiles, and which files and
//! shell variables are read.

use std::collections::BTreeSet;

use anyhow::{anyhow, bail};
use serde_json::json;
use swarm_domain::ServiceSpec;
use swarm_domain::cluster::stack_limits::StackLimits;
use swarm_domain::service::image::ImageReference;
use swarm_domain::stack::variables::UnconfirmedVariables;
use swarm_manifest::{Stack, StackService};

use super::dry_run;
use super::plan::StackPlan;
use crate::{Client, without_grpc_status};

const MAX_NAMED_VARIABLES: usize = 20;

/// Notes in a stack which services differ from `confirmed`, its conversion without the deployers' changes. That conversion may
/// be incomplete, which only adds differences.
pub(super) fn compare(
    stack: &mut Stack,
    confirmed: &Stack,
    variables: &UnconfirmedVariables,
) -> anyhow::Result<()> {
    stack.unconfirmed_variables = variables.0.keys().cloned().collect();
    let objects = [
        ("which services are deployed", stack.services.keys().eq(confirmed.services.keys())),
        ("a network", stack.networks == confirmed.networks),
        ("a cluster volume", json!(stack.cluster_volumes) == json!(confirmed.cluster_volumes)),
        (
            "a secret",
            stack.secrets == confirmed.secrets
                && stack.generated_secrets == confirmed.generated_secrets,
        ),
        ("a config's name or labels", config_labels(stack).eq(config_labels(confirmed))),
    ];
    if let Some((what, _)) = objects.into_iter().find(|(_, is_same)| !is_same) {
        return Err(refusal(stack, what));
    }
    for (new, old) in stack.services.values().zip(confirmed.services.values()) {
        if let Some(setting) = changed_admin_setting(new, old) {
            return Err(refusal(stack, &format!("{setting} of service {}", new.spec.name)));
        }
        let has_same_configs = new
            .configs
            .iter()
            .all(|it| stack.configs.get(&it.source) == confirmed.configs.get(&it.source));
        let has_same_settings = (&new.spec, &new.secrets, &new.configs, &new.autoscale)
            == (&old.spec, &old.secrets, &old.configs, &old.autoscale);
        if !has_same_configs || !has_same_settings {
            stack.unconfirmed_services.insert(new.spec.name.clone());
        }
    }
    Ok(())
}

fn config_labels(stack: &Stack) -> impl Iterator<Item = (&String, Option<&swarm_domain::Labels>)> {
    stack.configs.iter().map(|(name, config)| (name, config.as_ref().map(|it| &it.labels)))
}

/// Names a changed setting that the cluster trusts more if an admin deploys it, or that runs on the admin's machine.
fn changed_admin_setting(new: &StackService, old: &StackService) -> Option<&'static str> {
    let pairs = || new.spec.task_template.containers().zip(old.spec.task_template.containers());
    let has_same_containers =
        new.spec.task_template.companions.len() == old.spec.task_template.companions.len();
    let settings = [
        ("the build", new.builds == old.builds),
        ("the containers", has_same_containers),
        ("the mounts", pairs().all(|(new, old)| new.mounts == old.mounts)),
        (
            "the image's repository",
            pairs().all(|(new, old)| repository(&new.image) == repository(&old.image)),
        ),
        ("the network policy", new.spec.label_rules() == old.spec.label_rules()),
        ("the Traefik labels", traefik_labels(&new.spec).eq(traefik_labels(&old.spec))),
        ("the admin's labels", !new.spec.omits_admin_labels(&old.spec, &StackLimits::default())),
    ];
    settings.into_iter().find(|(_, is_same)| !is_same).map(|(setting, _)| setting)
}

fn traefik_labels(spec: &ServiceSpec) -> impl Iterator<Item = (&String, &String)> {
    spec.labels.iter().filter(|(key, _)| key.to_ascii_lowercase().starts_with("traefik."))
}

fn repository(image: &str) -> &str {
    ImageReference::parse(image).repository
}

/// Checks that the deployers' changes make the conversion read nothing further of the admin's files and environment.
pub(super) fn check_inputs(
    stack: &Stack,
    read: &BTreeSet<String>,
    confirmed: &BTreeSet<String>,
) -> anyhow::Result<()> {
    read.difference(confirmed)
        .next()
        .map_or(Ok(()), |input| Err(refusal(stack, &format!("whether {input:?} is read"))))
}

/// Checks that a deployer could take the steps of a plan for the services that the deployers' variables affect.
pub(super) async fn check_plan(
    client: &Client,
    stack: &Stack,
    plan: &StackPlan,
) -> anyhow::Result<()> {
    let services = &stack.unconfirmed_services;
    let Some(first) = plan.changing_steps().find(|it| services.contains(&it.name)) else {
        return Ok(());
    };
    let mut request = dry_run::request(&stack.name, plan);
    request.as_deployer.clone_from(services);
    let Some(response) = client.check_deploy(&request).await? else {
        bail!(refusal(
            stack,
            &format!("service {}, which the cluster could not check", first.name)
        ));
    };
    response.rejections.first().map_or(Ok(()), |it| {
        let reason = plan.format.rename_fields(without_grpc_status(&it.message));
        Err(refusal(stack, &format!("service {}, for which a deployer gets: {reason}", it.name)))
    })
}

fn refusal(stack: &Stack, effect: &str) -> anyhow::Error {
    let (all, stack) = (&stack.unconfirmed_variables, &stack.name);
    let mut names = all[..all.len().min(MAX_NAMED_VARIABLES)].join(", ");
    names.extend((all.len() > MAX_NAMED_VARIABLES).then_some(" and more"));
    anyhow!(
        "stack {stack} cannot be deployed, and nothing was changed: a deployer has set or removed stored variables ({names}), \
         which affects {effect}\nThat needs an admin's confirmation. Read the values with `swarm stack env ls {stack}`, then set the \
         variable yourself with `swarm stack env set {stack} NAME=VALUE`, or remove it with `swarm stack env rm {stack} NAME`"
    )
}
