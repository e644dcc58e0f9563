//! Converts the `lifecycle` hooks of a container to labels of its service.

use std::collections::BTreeMap;

use swarm_domain::Labels;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::hook::{HookActionSpec, HookKind};

use super::{probe, unused_fields};
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

/// Reads `postStart` and `preStop`.
pub(super) fn read(lifecycle: &YamlMappingReader<'_>, ports: &BTreeMap<String, u16>) -> Labels {
    let mut labels = Labels::new();
    for (member, kind) in [("postStart", HookKind::PostStart), ("preStop", HookKind::PreStop)] {
        let Some(hook) = lifecycle.nested(member) else { continue };
        let mut action = HookActionSpec::default();
        if let Some(exec) = hook.nested("exec") {
            action.command = exec.texts("command");
            unused_fields::reject_unknown(&exec);
        }
        if let Some(http) = hook.nested("httpGet") {
            action.http =
                probe::http_handler(&http, ports).map(|it| it.to_string()).unwrap_or_default();
            action.headers = probe::headers(&http).into_iter().collect_map();
            unused_fields::reject_unknown(&http);
        }
        if let Some(sleep) = hook.nested("sleep") {
            action.sleep = sleep.number("seconds");
            unused_fields::reject_unknown(&sleep);
        }
        hook.report_unconverted(unconverted::LIFECYCLE_HOOK);
        unused_fields::reject_unknown(&hook);
        if action == HookActionSpec::default() {
            hook.log.error(
                hook.position,
                format!("{}: one of exec, httpGet or sleep is required", hook.path),
            );
        } else {
            kind.write(&mut labels, &[action]);
        }
    }
    labels
}
