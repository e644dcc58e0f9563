//! Finds the settings of a valid spec with which no node can start a task.
//!
//! A rule belongs here only if the agent, or every engine from 20.10 to 29 with runc, refuses the setting on any host and with
//! any image. `tests/it/engine/specs.txt` compares the rules with a real engine. They are not part of
//! [`ServiceSpec::validate`], because stored and imported specs may break them and must stay usable.

mod logging;
mod mounts;
mod process;
mod sample_task;

use self::sample_task::SampleTask;
use super::{InvalidField, ValidationResult, ensure, wrong};
use crate::container::ContainerSpec;
use crate::container::hook::{HookAction, HookKind, Hooks};
use crate::container::resources::ResourceRequirements;
use crate::{Config, Secret, ServiceSpec};

/// The smallest memory limit that an engine accepts, in bytes.
const MIN_MEMORY_LIMIT: i64 = 6 << 20;

/// What the cluster has of the objects that a spec names.
#[derive(Debug, Default)]
pub struct ReferencedObjects<'a> {
    pub secrets: Vec<&'a Secret>,
    pub configs: Vec<&'a Config>,
    /// The names of volumes that exist on a node. The engine ignores the driver options in their mounts.
    pub volumes: Vec<&'a str>,
}

/// Returns the fields for which every node would reject or fail to start the tasks of a spec.
pub fn problems(spec: &ServiceSpec, objects: &ReferencedObjects<'_>) -> Vec<InvalidField> {
    let (template, sample) = (&spec.task_template, SampleTask::of(spec));
    let is_in = |network: &str| template.networks.iter().any(|it| it.target == network);
    let mut found = Vec::new();
    let mut add = |parent: &str, results: Vec<ValidationResult>| {
        let errors = results.into_iter().filter_map(Result::err);
        found.extend(errors.map(|it| wrong(format!("{parent}.{}", it.field), it.reason)));
    };
    let main = ("TaskTemplate".to_owned(), &template.container_spec, &template.resources);
    let auxiliaries = template.companions.iter().map(|it| {
        (format!("TaskTemplate.Companions.{}", it.name), &it.container_spec, &it.resources)
    });
    for (index, (parent, container, resources)) in [main].into_iter().chain(auxiliaries).enumerate()
    {
        let mut results = process::check(container, &sample);
        // The other containers get the host name of the main one.
        let hostname = sample.expand("Hostname", &container.hostname);
        results.push(
            hostname.and_then(|it| {
                it.filter(|_| index == 0).map_or(Ok(()), |it| process::hostname(&it))
            }),
        );
        results.extend(container.sysctls.keys().map(|name| process::sysctl(name, spec)));
        results.extend(mounts::check(container, &sample, &objects.volumes));
        results.extend(templated_files(container, &sample, objects));
        add(&format!("{parent}.ContainerSpec"), results);
        add(&parent, resources.iter().map(memory).collect());
    }
    if let Some(driver) = &template.log_driver {
        add("TaskTemplate.LogDriver", logging::check(&driver.name, &driver.options));
    }
    let sends_request =
        |hooks: Hooks| hooks.post_start.iter().any(|it| matches!(it, HookAction::Request(_)));
    if is_in("none") && Hooks::of(spec).is_ok_and(sends_request) {
        let label = HookKind::PostStart.label();
        found.push(wrong(
            "Labels",
            format!("{label}: a task without a network cannot get a request: use a command"),
        ));
    }
    found
}

fn templated_files(
    container: &ContainerSpec,
    sample: &SampleTask,
    objects: &ReferencedObjects<'_>,
) -> Vec<ValidationResult> {
    let secrets = objects
        .secrets
        .iter()
        .filter(|it| container.secrets.iter().any(|own| own.secret_id == it.id));
    let configs = objects
        .configs
        .iter()
        .filter(|it| container.configs.iter().any(|own| own.config_id == it.id));
    let secrets = secrets.map(|it| ("Secrets", &it.spec, it.data.expose()));
    let files = secrets.chain(configs.map(|it| ("Configs", &it.spec, &*it.data)));
    files
        .filter(|(_, spec, _)| spec.is_template())
        .map(|(field, spec, data)| sample.check_file(field, &spec.name, data, container))
        .collect()
}

fn memory(resources: &ResourceRequirements) -> ValidationResult {
    let limit = resources.limits.as_ref().map_or(0, |it| it.memory_bytes);
    let reason = "the engine needs a memory limit of at least 6MiB: raise or remove it";
    ensure!(limit <= 0 || limit >= MIN_MEMORY_LIMIT, "Resources.Limits.MemoryBytes", reason);
    let swap = resources.extra.get("SwapBytes").and_then(serde_json::Value::as_i64);
    let reason = "a swap limit needs a memory limit: set one, or remove the swap limit";
    ensure!(limit > 0 || swap.is_none_or(|it| it <= 0), "Resources.SwapBytes", reason);
    Ok(())
}
