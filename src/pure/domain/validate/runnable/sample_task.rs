//! Expands a spec's templates for a task on an invented node, and keeps the results that hold for real tasks too.

use std::net::Ipv4Addr;

use swarm_template::{RenderBudget, Template, TemplateErrorKind};

use crate::container::ContainerSpec;
use crate::container::resources::Resources;
use crate::node::Platform;
use crate::task::expansion::{InvalidTemplate, LITERAL_BRACES, TemplateExpander};
use crate::task::template::{TemplateNode, template_values};
use crate::task::{Slot, TaskAddress};
use crate::validate::{InvalidField, ValidationResult, wrong};
use crate::{NetworkId, NodeId, Service, ServiceId, ServiceSpec, Task, TaskId, Timestamp};

/// The work that a manager spends on all templates of a spec. Those beyond it are left to the nodes.
const BUDGET_BYTES: usize = 16 << 20;
/// A template without these words, in lower case, has the same result for all tasks.
const VARYING_WORDS: [&str; 6] = [".node", ".task", ".id", "secret", "config", "env"];

/// A task with short values, so that what is too long for it is too long for the others.
pub(super) struct SampleTask(TemplateExpander);

impl SampleTask {
    pub(super) fn of(spec: &ServiceSpec) -> Self {
        let node = TemplateNode {
            id: NodeId::from_bytes([1; 16]),
            hostname: "n1",
            platform: &Platform { architecture: "x86_64".to_owned(), os: "linux".to_owned() },
            resources: &Resources {
                nano_cpus: 1_000_000_000,
                memory_bytes: 1 << 30,
                ..Resources::default()
            },
            gateway: Some(Ipv4Addr::new(10, 0, 0, 1)),
        };
        let slot = if spec.mode.is_per_node() { Slot::Node(node.id) } else { Slot::Number(1) };
        let service = Service::new(ServiceId::from_bytes([2; 16]), &spec.name, 1);
        let mut task = Task::new(TaskId::from_bytes([3; 16]), &service, slot, Timestamp(0));
        task.addresses.push(TaskAddress {
            network: NetworkId::default(),
            addr: Ipv4Addr::new(10, 0, 0, 2).into(),
        });
        let values = template_values(&task, spec, node);
        Self(TemplateExpander { values, budget: RenderBudget::of_bytes(BUDGET_BYTES) })
    }

    /// Returns a typical value of a field; `None` if other tasks may get values of another form.
    pub(super) fn expand(&self, field: &str, text: &str) -> Result<Option<String>, InvalidField> {
        self.typical_value(text).map_err(|error| invalid(field, &error))
    }

    /// Like [`Self::expand`], for a text that errors must not quote. They show `name` instead.
    pub(super) fn expand_confidential(
        &self,
        field: &str,
        name: &str,
        text: &str,
    ) -> Result<Option<String>, InvalidField> {
        self.typical_value(text).map_err(|error| invalid(field, &error.redacted(name)))
    }

    /// Checks a templated secret or config. It gets placeholders for the files that it includes, so that no response depends
    /// on their content.
    pub(super) fn check_file(
        &self,
        field: &str,
        name: &str,
        data: &[u8],
        container: &ContainerSpec,
    ) -> ValidationResult {
        if self.0.budget.is_spent() {
            return Ok(());
        }
        match self.0.file(data, container, &|_| Some(b"content")) {
            Err(error)
                if std::str::from_utf8(data)
                    .ok()
                    .is_none_or(|it| self.fails_everywhere(it, &error)) =>
            {
                Err(invalid(field, &error.redacted(name)))
            }
            _ => Ok(()),
        }
    }

    fn typical_value(&self, text: &str) -> Result<Option<String>, InvalidTemplate> {
        if !text.contains("{{") {
            return Ok(Some(text.to_owned()));
        }
        let only_inserts = || Template::parse(text).is_ok_and(|it| it.inserted_fields().is_some());
        match self.0.field(text) {
            Ok(value) => Ok((!may_vary(text) || only_inserts()).then_some(value)),
            Err(error) if self.fails_everywhere(text, &error) => Err(error),
            Err(_) => Ok(None),
        }
    }

    fn fails_everywhere(&self, text: &str, error: &InvalidTemplate) -> bool {
        if self.0.budget.is_spent() {
            return false;
        }
        let Ok(template) = Template::parse(text) else { return true };
        match &error.kind {
            _ if !may_vary(text) => true,
            // No value of a task or node can cause these.
            TemplateErrorKind::UnknownField
            | TemplateErrorKind::UnknownName
            | TemplateErrorKind::WrongType => true,
            // A template may choose the file that it includes by a condition, or compute its name.
            TemplateErrorKind::MissingFile(name) => {
                text.contains(&format!("\"{name}\"")) && !template.has_branches()
            }
            TemplateErrorKind::Unclosed
            | TemplateErrorKind::WrongArguments
            | TemplateErrorKind::NotText
            | TemplateErrorKind::Other => false,
        }
    }
}

fn may_vary(text: &str) -> bool {
    let actions = text.split_once("{{").unwrap_or_default().1.to_ascii_lowercase();
    VARYING_WORDS.iter().any(|word| actions.contains(word))
}

fn invalid(field: &str, InvalidTemplate { text, reason, kind }: &InvalidTemplate) -> InvalidField {
    let reason = reason.trim_end_matches(LITERAL_BRACES).trim_end_matches("; ");
    let advice = if matches!(kind, TemplateErrorKind::MissingFile(_)) {
        "add it to the service with that target"
    } else {
        LITERAL_BRACES
    };
    wrong(field, format!("{text:?} is expanded as a template: {reason}; {advice}"))
}
