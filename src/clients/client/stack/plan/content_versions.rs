//! The versions of the secrets and configs whose content is in a stack's files.
//!
//! The client finds out whether a secret still matches its file by sending an update that is rejected either way.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;
use swarm_manifest::StackSecretOrConfig;

use super::{
    DeployedStackState, DesiredStackObject, LABEL_VERSION_OF, ObjectKind, PlanAction, PlanStep,
    referenced,
};
use crate::reply;
use crate::stack::external_values::ExternalValues;

/// Returns the deployment plan's steps for a stack's secrets or configs, and the version of each that services will use.
/// A rollback needs the old content, so changed content gets a new object, such as `app_page-2`. Content that equals an
/// earlier version reuses that version's object.
pub(super) fn secrets_and_configs(
    kind: ObjectKind,
    wanted: &BTreeMap<String, Option<StackSecretOrConfig>>,
    there: &[reply::ApiSecretOrConfig],
    current_ids: &BTreeSet<String>,
    present: &DeployedStackState,
    external: ExternalValues,
) -> (Vec<PlanStep>, BTreeMap<String, String>) {
    let ExternalValues { mut names, mut steps, .. } = external;
    let all = versions(there);
    for (name, secret_or_config) in wanted {
        let Some(secret_or_config) = secret_or_config else { continue };
        let versions = all.get(name.as_str()).map(Vec::as_slice).unwrap_or_default();
        let current = deployed_version(
            versions.iter().copied().filter(|it| current_ids.contains(&it.id)),
            present,
        );
        let set_value = current.and_then(|it| it.set_value);
        let mut labels = secret_or_config.labels.clone();
        let version = match current {
            Some(current) => current.spec.name.clone(),
            None if versions.iter().all(|it| it.spec.name != *name) => name.clone(),
            None => next_version(name, there),
        };
        if version != *name {
            labels.insert(LABEL_VERSION_OF.to_owned(), name.clone());
        }
        let action = match current {
            None => PlanAction::Create,
            Some(current) if current.spec.labels != labels => PlanAction::Update,
            // The update records the content of the file, so that a later change of it is noticed.
            Some(_) if set_value.is_some_and(|it| it.precedes_file) => PlanAction::Update,
            Some(_) => PlanAction::Keep,
        };
        let mut body = json!({
            "Name": version,
            "Labels": labels,
            "Data": swarm_domain::text::base64::encode(&secret_or_config.data),
        });
        if let Some(driver) = &secret_or_config.template_driver {
            body["Templating"] = json!({ "Name": driver });
        }
        let is_new = action == PlanAction::Create && version != *name;
        let note = || format!("the content of {name} has changed: creating a new version");
        let kept = set_value
            .map(|_| "keeps the value that was set, until its file gets new content".to_owned());
        steps.push(PlanStep {
            kind,
            name: version.clone(),
            action,
            changes: Vec::new(),
            notes: is_new.then(note).or(kept).into_iter().collect(),
            present: current.map(|it| (it.id.clone(), it.version.index)),
            wanted: DesiredStackObject::Body(body),
            scaling: None,
        });
        names.insert(name.clone(), version);
    }
    (steps, names)
}

/// Lets an admin's plan send the content that a deployer has created and that the files have too: a service that needs an admin
/// may then use it. A plan that changes no service stays without changes.
pub(super) fn confirm_content(steps: &mut [PlanStep], present: &DeployedStackState) {
    if steps.iter().all(|it| it.kind != ObjectKind::Service || it.action == PlanAction::Keep) {
        return;
    }
    let is_confirmable = |it: &&reply::ApiSecretOrConfig| {
        it.unconfirmed && it.set_value.is_none() && present.current.contains(&it.id)
    };
    let all = present.secrets.iter().chain(&present.configs);
    let ids: BTreeSet<_> = all.filter(is_confirmable).map(|it| &it.id).collect();
    for step in
        steps.iter_mut().filter(|it| it.present.as_ref().is_some_and(|it| ids.contains(&it.0)))
    {
        step.action = PlanAction::Update;
        step.notes.push("confirms the content, which a deployer has created".to_owned());
    }
}

/// Indexes existing secrets or configs by the names that stack files may use for them: an object's own name, such as
/// `app_page-2`, and the name of its first version, such as `app_page`.
pub(crate) fn versions(
    there: &[reply::ApiSecretOrConfig],
) -> BTreeMap<&str, Vec<&reply::ApiSecretOrConfig>> {
    let mut versions: BTreeMap<&str, Vec<&reply::ApiSecretOrConfig>> = BTreeMap::new();
    for secret_or_config in there {
        let first = secret_or_config.spec.labels.get(LABEL_VERSION_OF);
        for name in first.into_iter().chain([&secret_or_config.spec.name]) {
            versions.entry(name).or_default().push(secret_or_config);
        }
    }
    versions
}

/// Chooses among versions of a secret or config: the one that a running service uses, or else the newest.
pub(crate) fn deployed_version<'a>(
    versions: impl Iterator<Item = &'a reply::ApiSecretOrConfig>,
    present: &DeployedStackState,
) -> Option<&'a reply::ApiSecretOrConfig> {
    let rank = |version: &'a reply::ApiSecretOrConfig| {
        let references =
            present.services.iter().flat_map(|it| it.spec.secret_and_config_references());
        let is_used =
            references.filter_map(|it| referenced(it, present)).any(|id| id == version.id);
        // Later versions have a growing number as a suffix.
        (is_used, version.spec.name.len(), &version.spec.name)
    };
    versions.max_by(|a, b| rank(a).cmp(&rank(b)))
}

fn next_version(name: &str, there: &[reply::ApiSecretOrConfig]) -> String {
    let number = |it: &reply::ApiSecretOrConfig| -> Option<u64> {
        it.spec.name.strip_prefix(name)?.strip_prefix('-')?.parse().ok()
    };
    let last = there.iter().filter_map(number).max().unwrap_or(1);
    format!("{name}-{}", last.saturating_add(1))
}
