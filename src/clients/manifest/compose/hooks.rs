//! Lifecycle hooks (`post_start` and `pre_stop`): commands that run in the container after it starts and before it stops.

use swarm_domain::Labels;
use swarm_domain::container::hook::{HookActionSpec, HookKind};
use swarm_domain::labels::extensions;

use super::service::command;
use crate::fields::YamlMappingReader;

/// The Compose keys of each container lifecycle hook: the key in the Compose specification, and an `x-` alias that the
/// Docker CLI ignores.
pub(super) const HOOK_KEYS: [(&str, &str, HookKind); 2] = [
    ("post_start", extensions::POST_START, HookKind::PostStart),
    ("pre_stop", extensions::PRE_STOP, HookKind::PreStop),
];

/// Reads the container lifecycle hooks of a Compose service, and returns the service labels that store them.
pub(super) fn read(service: &YamlMappingReader<'_>) -> Labels {
    let mut labels = Labels::new();
    for (member, other, kind) in HOOK_KEYS {
        let all = [member, other].into_iter().flat_map(|name| {
            let items = service.list(name).iter().enumerate();
            items.map(move |(number, item)| (format!("{name}.{number}"), item))
        });
        let actions: Vec<HookActionSpec> = all
            .map(|(key_path, item)| {
                let hook = YamlMappingReader::new(
                    item,
                    format!("{}.{key_path}", service.path),
                    service.log,
                );
                let action = HookActionSpec {
                    command: command(&hook, "command"),
                    user: hook.text("user").unwrap_or_default(),
                    working_dir: hook.text("working_dir").unwrap_or_default(),
                    environment: variables(&hook),
                    ..HookActionSpec::default()
                };
                if action.command.is_empty() {
                    hook.error("command", "is required, for example `nginx -s quit`");
                }
                if hook.flag("privileged") == Some(true) {
                    hook.error(
                        "privileged",
                        "is not supported: grant the service capabilities with `cap_add` instead",
                    );
                }
                hook.reject_unknown();
                action
            })
            .collect();
        if !actions.is_empty() {
            kind.write(&mut labels, &actions);
        }
    }
    labels
}

/// Reads the `environment` of a hook, given as a list or a mapping.
fn variables(hook: &YamlMappingReader<'_>) -> Vec<String> {
    if hook.get("environment").is_some_and(|it| it.map().is_none()) {
        return hook.texts("environment");
    }
    hook.pairs("environment").into_iter().map(|(name, value)| format!("{name}={value}")).collect()
}
