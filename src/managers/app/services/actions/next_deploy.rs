//! Decides what the next deployment of a stack's unchanged files undoes of an action on one of its services.
//!
//! The files themselves are not converted here. They give what the deployment that stored them has recorded.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::ServiceSpec;
use swarm_domain::access::stack_of;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::labels::{ROUTE, STOPPED};
use swarm_domain::secret::set_value::name_in_file;
use swarm_domain::service::changes::changes;
use swarm_domain::stack::labels::LABEL_FILE_REPLICAS;
use swarm_domain::stack::{DeployFile, RecordedService, StackSetting};
use swarm_state::State;

use crate::stacks::stack_history::{self, files_in_effect};

const REPLICAS_FIELD: &str = "Mode.Replicated.Replicas";

/// What a stack's history tells about one service of its files.
#[derive(Default)]
pub(super) struct DeclaredService {
    /// The stack's files; empty if they are not stored.
    files: Vec<DeployFile>,
    recorded: Option<Arc<RecordedService>>,
}

impl DeclaredService {
    /// Returns `None` for a service that deployments leave alone, because it is in no stack's files.
    pub(super) fn of(state: &State, spec: &ServiceSpec) -> Option<Self> {
        let stack = stack_of(&spec.labels);
        if stack.is_empty() || spec.managed_canary_of().is_some() {
            return None;
        }
        let Some(number) = state.stack_named(stack).and_then(|it| files_in_effect(&it.deploys))
        else {
            return Some(Self::default());
        };
        let files = stack_history::files(state, stack, number).unwrap_or_default();
        let mut snapshot = stack_history::snapshot(state, stack, number).unwrap_or_default();
        let declared = Self { files, recorded: snapshot.services.remove(&spec.name) };
        // A snapshot also has the services that have left the files without being pruned.
        declared.mentions(name_in_file(stack, &spec.name).unwrap_or(&spec.name)).then_some(declared)
    }

    fn mentions(&self, text: &str) -> bool {
        let mut lines = self.files.iter().flat_map(|it| it.text.lines());
        lines.any(|line| line.contains(text) && !line.trim_start().starts_with('#'))
    }

    /// Whether the files may have inputs for which a deployment without their folder takes the running values.
    pub(super) fn has_folder_inputs(&self) -> bool {
        ["env_file:", "build:", "${"].iter().any(|it| self.mentions(it))
    }

    pub(super) fn overriding_settings(
        &self,
        state: &State,
        current: &ServiceSpec,
        next: &ServiceSpec,
    ) -> BTreeSet<StackSetting> {
        let names = state.network_names();
        let networks = names.iter().map(|(id, name)| (id.as_str(), *name)).collect_map();
        let mut changed = changes(current, next, &networks);
        let mut keeps_replicas = next.labels.contains_key(LABEL_FILE_REPLICAS);
        if let Some(RecordedService { spec, .. }) = self.recorded.as_deref() {
            let mut restored = changes(next, spec, &networks);
            keeps_replicas &=
                next.labels.get(LABEL_FILE_REPLICAS) == spec.labels.get(LABEL_FILE_REPLICAS);
            // A rollback may keep the replica count, but restore a label with which the next deployment resets it.
            let is_relabelled =
                next.labels.get(LABEL_FILE_REPLICAS) != current.labels.get(LABEL_FILE_REPLICAS);
            restored.retain(|it| {
                changed.iter().any(|other| other.field == it.field)
                    || is_relabelled && it.field == REPLICAS_FIELD
            });
            changed = restored;
        }
        let setting = |field: &str| match (field, field.strip_prefix("Labels.")) {
            ("ForceUpdate", _) | (_, Some(STOPPED)) => None,
            (REPLICAS_FIELD, _) if keeps_replicas => None,
            ("Image", _) => Some(StackSetting::Image),
            (_, Some(label)) if label.starts_with(ROUTE) => Some(StackSetting::Domains),
            _ if field.starts_with("Env.") => Some(StackSetting::Variables),
            _ => Some(StackSetting::File),
        };
        changed.iter().filter_map(|it| setting(&it.field)).collect()
    }
}
