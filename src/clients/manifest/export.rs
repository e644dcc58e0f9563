//! Writes a running stack as a Compose file whose deployment changes nothing.
//!
//! The file is read back, and whatever still differs from a running service becomes that service's `x-spec`.

mod objects;
mod service;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use anyhow::Context as _;
use serde_json::{Value, json};
use swarm_domain::ServiceSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::labels::extensions;
use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::service::DEPENDS_ON;
use swarm_domain::service::autoscale::Autoscale;
use swarm_domain::service::changes::changes;
use swarm_domain::stack::labels::{BOOKKEEPING_LABELS, LABEL_DEPENDENCY_CONDITIONS};

use self::objects::ObjectDeclarations;
use crate::compose::spec_patch;
use crate::{ClientEnvironment, Diagnostics, Stack, StackLoadOptions, load, render};

const FILE_NAME: &str = "exported.yml";

#[derive(Clone, Debug, Default)]
pub struct RunningStack {
    pub name: String,
    /// The specs of the services, with networks by name, and their autoscaling policies.
    pub services: Vec<(ServiceSpec, Option<Autoscale>)>,
    /// The cluster's networks as the Engine API lists them.
    pub networks: Vec<Value>,
    pub configs: Vec<SecretOrConfigSpec>,
}

impl RunningStack {
    /// Returns the Compose file. It names secrets as external ones.
    pub fn to_compose(&self) -> anyhow::Result<String> {
        let mut objects = ObjectDeclarations::new(self);
        let keys: BTreeMap<&str, String> = self
            .services
            .iter()
            .map(|(spec, _)| (&*spec.name, objects.service(&spec.name)))
            .collect_map();
        let (mut services, mut wanted) = (json!({}), BTreeMap::new());
        for (spec, autoscale) in &self.services {
            let key = &keys[&*spec.name];
            let needed: Option<Vec<_>> = spec.dependencies().map(|name| keys.get(name)).collect();
            let conditions = needed.as_ref().and_then(|_| conditions(spec, &keys));
            let mut spec = spec.clone();
            // A deployment sets these itself, or keeps them.
            spec.labels.retain(|name, _| {
                !BOOKKEEPING_LABELS.contains(&name.as_str())
                    && (![DEPENDS_ON, LABEL_DEPENDENCY_CONDITIONS].contains(&name.as_str())
                        || needed.is_none())
            });
            spec.task_template.force_update = 0;
            spec.task_template.placement.iter_mut().for_each(|it| it.platforms.clear());
            spec.extra.clear();
            objects.use_first_version_names(&mut spec);
            services[key] = service::write(key, &spec, &mut objects);
            let more = json!({"depends_on": needed, extensions::DEPENDS_ON: conditions, extensions::AUTOSCALE: autoscale.as_ref().map(service::autoscale)});
            spec_patch::merge(&mut services[key], &objects::without_defaults(more));
            wanted.insert(key, spec);
        }
        let mut file = objects.into_sections();
        file["services"] = services;
        let read = read_back(&self.name, &render::yaml(&render::tree(&file)))?;
        for (key, spec) in wanted {
            let service =
                read.services.get(key).with_context(|| format!("cannot export {}", spec.name))?;
            if let Some(patch) = patch_between(&spec_patch::whole_spec(service), &spec) {
                file["services"][key][extensions::SPEC] = patch;
            }
        }
        file["name"] = json!(self.name);
        Ok(render::yaml(&render::tree(&file)))
    }
}

/// Returns the value of `x-depends-on`; `None` if the service waits for no other. `keys` has the services' names in the file.
fn conditions(spec: &ServiceSpec, keys: &BTreeMap<&str, String>) -> Option<serde_json::Value> {
    let mut stored = crate::DependencyCondition::read_label(spec);
    stored.retain(|_, it| *it != crate::DependencyCondition::Started);
    let entries = stored.iter().filter_map(|(name, condition)| {
        Some((keys.get(name)?.clone(), json!({"condition": condition.as_str()})))
    });
    (!stored.is_empty()).then(|| serde_json::Value::Object(entries.collect()))
}

fn read_back(stack: &str, text: &str) -> anyhow::Result<Stack> {
    let read = |path: &Path, _| match path.ends_with(FILE_NAME) {
        true => Ok(text.as_bytes().to_vec()),
        false => Err(io::ErrorKind::NotFound.into()),
    };
    let outside = ClientEnvironment { read: &read, variable: &|_| None, dir: Path::new("/") };
    let (options, log) = (
        StackLoadOptions { files: vec![FILE_NAME.into()], ..StackLoadOptions::default() },
        Diagnostics::default(),
    );
    let read = load(&options, &outside, &log).stack(stack, &outside, &log);
    log.finish().context("the stack cannot be written as a Compose file")?;
    Ok(read)
}

/// Returns a merge patch with only those fields without which a deployment of `from` would change a service with the spec `to`.
fn patch_between(from: &ServiceSpec, to: &ServiceSpec) -> Option<Value> {
    let from = spec_patch::to_json(from);
    let combine = |parts: &[(Vec<String>, Value)]| {
        let mut patch = json!({});
        for (path, value) in parts {
            path.iter().fold(&mut patch, |patch, name| &mut patch[name]).clone_from(value);
        }
        patch
    };
    let suffices = |parts: &[(Vec<String>, Value)]| {
        let mut patched = from.clone();
        spec_patch::merge(&mut patched, &combine(parts));
        spec_patch::from_json(patched).is_ok_and(|it| changes(to, &it, &BTreeMap::new()).is_empty())
    };
    if suffices(&[]) {
        return None;
    }
    let mut parts = Vec::new();
    differences(&from, &spec_patch::to_json(to), &[], &mut parts);
    for index in (0..parts.len()).rev() {
        let part = parts.remove(index);
        if !suffices(&parts) {
            parts.insert(index, part);
        }
    }
    Some(combine(&parts))
}

/// Collects the paths at which two values differ, each with the value of `to`. Lists count as a whole.
fn differences(from: &Value, to: &Value, path: &[String], found: &mut Vec<(Vec<String>, Value)>) {
    match (from, to) {
        (Value::Object(before), Value::Object(after)) => {
            for name in after.keys().chain(before.keys().filter(|it| !after.contains_key(*it))) {
                differences(
                    &from[name],
                    &to[name],
                    &[path, std::slice::from_ref(name)].concat(),
                    found,
                );
            }
        }
        _ if from == to => {}
        _ => found.push((path.to_vec(), to.clone())),
    }
}
