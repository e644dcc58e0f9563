//! Converts Kubernetes manifests, as accepted by `kubectl apply`, to a stack.
//!
//! ```text
//! files ─▶ documents ─▶ objects, store (referenced objects) ─▶ workload (pod ─▶ container) ─▶ service, … ─▶ Stack
//! ```

mod claim;
mod container;
mod disruption;
mod env;
mod hook;
mod indexed_job;
mod istio;
mod lifecycle;
mod load;
mod object;
mod placement;
mod pod;
mod policy;
mod probe;
mod quantity;
mod references;
mod resource;
mod route;
mod scale;
mod schedule;
mod selector;
mod service;
#[cfg(test)]
mod stateful_tests;
mod statefulset;
mod subpath;
mod sysctl;
#[cfg(test)]
mod tests;
mod topology;
mod unsupported;
mod unused_fields;
mod volume;
mod volume_mount;
mod workload;

use std::collections::BTreeMap;

pub use load::kustomize::FILE_NAMES as KUSTOMIZATIONS;
pub(super) use load::{InputFile, are_manifests, load};
use serde_json::json;

use super::diagnostics::SourcePosition;
use super::tree::YamlNode;
use super::{Diagnostics, NAMESPACE, Stack, network_policy};
use object::{KubeObject, ObjectStore};

/// Returns the namespace that all objects share, if any. It is the default name of the stack.
pub(super) fn namespace(documents: &[YamlNode]) -> Option<&str> {
    let mut all =
        documents.iter().filter_map(|document| document.get("metadata")?.get("namespace")?.text());
    let first = all.next()?;
    all.all(|other| other == first).then_some(first)
}

/// Keeps only the last of several objects with the same kind and name, as `kubectl apply` does.
fn deduplicate<'a>(objects: Vec<KubeObject<'a>>, log: &Diagnostics) -> Vec<KubeObject<'a>> {
    let mut last: BTreeMap<_, SourcePosition> = BTreeMap::new();
    let key =
        |it: &KubeObject<'a>| (it.kind, it.group.clone(), it.namespace.clone(), it.name.clone());
    last.extend(objects.iter().map(|it| (key(it), it.fields.position)));
    let mut left = Vec::new();
    for object in objects {
        let (position, winner) = (object.fields.position, last.get(&key(&object)).copied());
        match winner.filter(|winner| *winner != position && !object.name.is_empty()) {
            None => left.push(object),
            Some(winner) => {
                let message = format!(
                    "{} is defined twice: using {} and ignoring {}",
                    object.display_name(),
                    log.format_position(winner),
                    log.format_position(position)
                );
                log.warn(position, message);
            }
        }
    }
    left
}

/// Converts the documents to a stack named `name`. Errors are collected in the diagnostics.
pub(super) fn stack(documents: &[YamlNode], name: &str, log: &Diagnostics) -> Stack {
    let (selected, left_out) = hook::select_documents(documents, log);
    let objects = selected.iter().filter_map(|document| KubeObject::parse(document, log));
    let objects = deduplicate(objects.collect(), log);
    let store = ObjectStore::new(&objects, name, log);
    let found = objects.iter().filter(|object| workload::KINDS.contains(&object.kind));
    let mut workloads: Vec<_> = found.filter_map(|object| workload::read(object, &store)).collect();
    subpath::use_separate_volumes(&mut workloads, &mut store.storage_class_claims.borrow_mut());
    topology::apply_all(&mut workloads, log);
    disruption::apply_all(&objects, &mut workloads);
    let names = service::apply_all(&objects, &mut workloads, &store);
    route::apply_all(&objects, &names, &mut workloads, &store);
    istio::apply_all(&objects, &names, &mut workloads);
    let scalers = objects.iter().filter(|object| object.kind == "HorizontalPodAutoscaler");
    scalers.for_each(|object| scale::apply(object, &mut workloads));
    let allowed = policy::rules(&objects, &workloads);
    objects.iter().for_each(unsupported::report);
    unsupported::warn_about_api_clients(&objects, &workloads);
    if workloads.is_empty() && log.is_clean() {
        let position = documents.first().map(|document| document.position).unwrap_or_default();
        log.error(position, "no workloads: a stack needs at least one, such as a Deployment");
        left_out.into_iter().for_each(|(position, message)| log.error(position, message));
    }
    let (mut services, mut hooks) = (BTreeMap::new(), BTreeMap::new());
    for workload in workloads {
        // A Job and a Deployment may have the same name.
        let mut key = workload.name.clone();
        let mut service = workload.service;
        if services.contains_key(&key) {
            key = format!("{key}-{}", workload.kind.to_lowercase());
            service.spec.name = format!("{}-{}", service.spec.name, workload.kind.to_lowercase());
        }
        let object = objects.iter().find(|it| it.fields.position == workload.position);
        let hook = object.and_then(|object| hook::convert(object, &mut service.spec));
        hooks.extend(hook.map(|hook| (service.spec.name.clone(), hook)));
        // Validate here, because an error with the object's line is more useful than the daemon's.
        if let Err(error) = service.spec.validate()
            && log.is_clean()
        {
            let error = crate::StackFormat::Kubernetes.rename_fields(&error.to_string());
            log.error(workload.position, format!("{} {key}: {error}", workload.kind));
        }
        services.insert(key, service);
    }
    network_policy::declare(&mut services, allowed);
    let install_only_objects = hook::install_only_objects(&objects, &store);
    let made = store.generated.into_inner();
    let network = json!({"Driver": "overlay", "Labels": {NAMESPACE: name}});
    Stack {
        name: name.to_owned(),
        services,
        networks: [(format!("{name}_default"), Some(network))].into(),
        secrets: made.secrets,
        configs: made.configs,
        hooks,
        install_only_objects,
        storage_class_claims: store.storage_class_claims.into_inner(),
        format: crate::StackFormat::Kubernetes,
        ..Stack::default()
    }
}
