//! The hook annotations of Helm and Argo CD.
//!
//! Install, upgrade and sync hooks become [`DeployHook`]s. Objects that are only hooks for other events, such as tests or
//! deletion, are left out before they are read, so that their content cannot cause errors.
//!
//! Hooks run by weight or sync wave and then by name, even with `--detach`. Sync waves do not order other objects, and delete
//! policies are ignored. A Secret or ConfigMap that is only an install hook keeps the content of the first deployment, except
//! in variables whose value comes from a ConfigMap or is composed with `$(NAME)`.

use std::collections::BTreeSet;

use swarm_domain::service::policy::RestartCondition;
use swarm_domain::{Nanos, ServiceSpec};

use super::object::{KubeObject, ObjectStore};
use crate::diagnostics::{Diagnostics, SourcePosition};
use crate::tree::{YamlNode, YamlValue};
use crate::{DeployHook, DeployHookPhase};

/// The annotations that mark a deployment hook in Argo CD and in Helm, each paired with the annotation for the hook's
/// order. As in Argo CD, the Argo CD annotations take precedence over Helm's.
const ANNOTATIONS: [(&str, &str); 2] = [
    ("argocd.argoproj.io/hook", "argocd.argoproj.io/sync-wave"),
    ("helm.sh/hook", "helm.sh/hook-weight"),
];

/// The delay before a failed post-deployment hook is retried. Such a hook may start before the stack's services are
/// ready, and Helm charts rely on the exponential backoff of Kubernetes to cover that time.
const POST_HOOK_RETRY_DELAY: Nanos = Nanos::from_secs(15);

#[derive(Debug, Default)]
struct HookAnnotations {
    hook: DeployHook,
    /// The events in the Helm or Argo CD hook annotation that never occur in a stack deployment, so that the hook does
    /// not run for them.
    unsupported_events: Vec<String>,
}

impl HookAnnotations {
    /// Parses the annotations that `lookup` finds by name; `None` if the object is not a hook.
    fn parse<'a>(lookup: impl Fn(&str) -> Option<&'a str>) -> Option<Self> {
        let (events, weight) = ANNOTATIONS
            .iter()
            .find_map(|(events, weight)| Some((lookup(events)?, lookup(weight))))?;
        let mut parsed = Self::default();
        // Helm, too, counts an invalid weight as 0.
        parsed.hook.weight = weight.and_then(|it| it.trim().parse().ok()).unwrap_or_default();
        for event in events.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let both = |phase| (Some(phase), Some(phase));
            let (install, upgrade) = match event.to_lowercase().as_str() {
                "pre-install" => (Some(DeployHookPhase::Pre), None),
                "post-install" => (Some(DeployHookPhase::Post), None),
                "pre-upgrade" => (None, Some(DeployHookPhase::Pre)),
                "post-upgrade" => (None, Some(DeployHookPhase::Post)),
                "presync" => both(DeployHookPhase::Pre),
                "sync" => both(DeployHookPhase::Sync),
                "postsync" => both(DeployHookPhase::PostHealthy),
                _ => (None, None),
            };
            let hook = &mut parsed.hook;
            // A hook runs once in a deployment, in the first phase that the annotation names for it.
            let is_used = install.is_some() && hook.install.is_none()
                || upgrade.is_some() && hook.upgrade.is_none();
            (hook.install, hook.upgrade) = (hook.install.or(install), hook.upgrade.or(upgrade));
            parsed.unsupported_events.extend((!is_used).then(|| event.to_owned()));
        }
        Some(parsed).filter(|it| it.is_deployed() || !it.unsupported_events.is_empty())
    }

    fn of(object: &KubeObject<'_>) -> Option<Self> {
        Self::parse(|name| object.annotations.get(name).map(String::as_str))
    }

    /// Whether this Helm or Argo CD hook runs in a stack deployment, either the first one or a later one.
    const fn is_deployed(&self) -> bool {
        self.hook.install.is_some() || self.hook.upgrade.is_some()
    }
}

/// Filters out the Helm and Argo CD hooks that no stack deployment runs. Returns the remaining manifest documents, and
/// messages that name the omitted hooks. The messages are also reported as warnings.
pub(super) fn select_documents(
    documents: &[YamlNode],
    log: &Diagnostics,
) -> (Vec<YamlNode>, Vec<(SourcePosition, String)>) {
    let (mut selected, mut left_out) = (Vec::new(), Vec::new());
    for document in documents {
        let metadata = |name: &str| document.get("metadata")?.get(name);
        let parsed = HookAnnotations::parse(|name| metadata("annotations")?.get(name)?.text());
        let Some(parsed) = parsed else {
            selected.push(document.clone());
            continue;
        };
        let generated_name =
            || Some(metadata("generateName")?.text()?.trim_end_matches(['-', '.']));
        let name = metadata("name").and_then(YamlNode::text).or_else(generated_name);
        if parsed.is_deployed() {
            selected.push(with_name(document, name.unwrap_or_default()));
            continue;
        }
        let message = format!(
            "{} {} is left out: it is a {} hook, and only install and upgrade hooks run",
            document.get("kind").and_then(YamlNode::text).unwrap_or("object"),
            name.unwrap_or_default(),
            parsed.unsupported_events.join(", ")
        );
        log.warn(document.position, message.clone());
        left_out.push((document.position, message));
    }
    (selected, left_out)
}

/// Returns a document with `metadata.name` set, which a hook lacks if it has `generateName`.
fn with_name(document: &YamlNode, name: &str) -> YamlNode {
    let mut document = document.clone();
    if let Some(metadata) = document.get_mut("metadata").and_then(YamlNode::map_mut) {
        let text = YamlValue::Text { text: name.to_owned(), plain: false };
        metadata.entry("name".to_owned()).or_default().node.value = text;
    }
    document
}

/// Returns the deployment hook settings of a workload that is annotated as a Helm or Argo CD hook, and adjusts the
/// restart policy in its service spec accordingly.
pub(super) fn convert(object: &KubeObject<'_>, spec: &mut ServiceSpec) -> Option<DeployHook> {
    let HookAnnotations { hook, unsupported_events } = HookAnnotations::of(object)?;
    if !matches!(object.kind, "Job" | "Pod") {
        return Some(hook);
    }
    if !unsupported_events.is_empty() {
        let (name, events) = (object.display_name(), unsupported_events.join(", "));
        object
            .fields
            .log
            .warn(object.fields.position, format!("{name} does not run as a {events} hook"));
    }
    // A Pod that is always restarted would never complete.
    let policy = spec.task_template.restart_policy.get_or_insert_default();
    policy.condition.get_or_insert(RestartCondition::OnFailure);
    if [hook.install, hook.upgrade].contains(&Some(DeployHookPhase::Post)) {
        policy.delay = Some(POST_HOOK_RETRY_DELAY);
    }
    Some(DeployHook { runs_to_completion: true, ..hook })
}

/// Returns the names of the secrets and configs for the Secrets and ConfigMaps that are install hooks but not upgrade hooks.
pub(super) fn install_only_objects(
    objects: &[KubeObject<'_>],
    store: &ObjectStore<'_>,
) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for object in objects {
        let entries = match object.kind {
            "Secret" => store.secret(&object.namespace, &object.name),
            "ConfigMap" => store.config_map(&object.namespace, &object.name),
            _ => continue,
        };
        if HookAnnotations::of(object).is_some_and(|it| it.hook.upgrade.is_none()) {
            let of = store.unique_name(&object.namespace, &object.name);
            names.extend(entries.into_iter().flatten().map(|(key, _)| store.entry_name(&of, key)));
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kubernetes::tests::{convert, deployment};

    fn object(kind: &str, metadata: &str, spec: &str) -> String {
        format!("\n---\napiVersion: v1\nkind: {kind}\nmetadata: {metadata}\nspec: {spec}\n")
    }

    #[test]
    fn delete_rollback_and_test_hooks_are_left_out_whatever_their_content() {
        let hooks = [
            ("Job", "helm.sh/hook: pre-delete"),
            ("Pod", "helm.sh/hook: test-success"),
            ("Secret", "helm.sh/hook: 'pre-rollback, post-delete'"),
            ("Job", "argocd.argoproj.io/hook: SyncFail, helm.sh/hook: pre-install"),
        ];
        for (kind, annotations) in hooks {
            let hook = object(
                kind,
                &format!("{{name: h, annotations: {{{annotations}}}}}"),
                "{hostPID: 3}",
            );
            let (stack, notes) = convert(&(deployment("", "") + &hook)).unwrap();
            assert_eq!(Vec::from_iter(stack.services.keys()), ["web"]);
            assert!(
                notes.len() == 1 && notes[0].starts_with(&format!("{kind} h is left out")),
                "{notes:?}"
            );
            let alone = convert(&hook).map(drop).unwrap_err().to_string();
            assert!(alone.contains("no workloads") && alone.contains("h is left out"), "{alone}");
        }
    }

    #[test]
    fn pod_hook_may_have_a_generated_name_and_is_not_restarted_after_success() {
        let annotations =
            "argocd.argoproj.io/hook: 'PreSync,PostDelete', argocd.argoproj.io/sync-wave: '-2'";
        let metadata = format!("{{generateName: migrate-, annotations: {{{annotations}}}}}");
        let pod = object("Pod", &metadata, "{containers: [{name: c, image: app}]}");
        let (stack, notes) = convert(&pod).unwrap();
        let pre = Some(DeployHookPhase::Pre);
        let expected =
            DeployHook { install: pre, upgrade: pre, weight: -2, runs_to_completion: true };
        assert_eq!(stack.hooks["t_migrate"], expected);
        let condition = stack.services["migrate"].spec.restart_policy().condition;
        assert_eq!(condition, Some(RestartCondition::OnFailure));
        assert_eq!(notes, ["Pod migrate does not run as a PostDelete hook"]);
    }
}
