//! Formats a stack's plan as text for users, or as JSON for programs.

use serde_json::{Value, json};
use swarm_manifest::VariableSource;

use super::plan::{PlanAction, PlanStep, StackPlan};

/// Formats a stack's deployment plan as text: the objects that are created, changed and removed, and any notes on
/// unchanged objects.
pub fn text(plan: &StackPlan) -> String {
    let variables = plan.variables.iter().map(|(source, names)| {
        let source = match source {
            VariableSource::Shell => "from the shell".to_owned(),
            VariableSource::Stored => "stored in the cluster".to_owned(),
            VariableSource::File(path) => format!("from {}", path.display()),
            VariableSource::Unset => "not set".to_owned(),
        };
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        format!("  {:<8}{source}: {}", "env", names.join(", "))
    });
    let mut lines: Vec<_> = variables.chain(step_lines(plan)).collect();
    lines.push(summary(plan));
    lines.join("\n")
}

/// Formats the steps of a plan that change something or have notes, as lines of text.
pub fn step_lines(plan: &StackPlan) -> Vec<String> {
    let mut lines = Vec::new();
    for path in &plan.paths {
        lines.push(format!("  {:<8}{}", "path", path.summary()));
        lines.extend(path.notes.iter().map(|note| format!("    {note}")));
    }
    for step in &plan.steps {
        if step.action == PlanAction::Keep && step.notes.is_empty() {
            continue;
        }
        let (sign, what) = match step.action {
            PlanAction::Create => ("+", ""),
            PlanAction::Update => ("~", ""),
            // The notes of a job say whether it runs.
            PlanAction::Restart if step.spec().is_some_and(|it| it.mode.is_job()) => ("~", ""),
            PlanAction::Restart => ("~", "  its tasks are replaced"),
            PlanAction::Remove => ("-", ""),
            PlanAction::Keep => (" ", ""),
        };
        lines.push(format!("{sign} {:<8}{}{what}", step.kind.as_str(), step.name));
        lines.extend(step.notes.iter().map(|note| format!("    {note}")));
        lines.extend(step.changes.iter().map(|change| {
            let shown =
                |value: &Option<String>| value.clone().unwrap_or_else(|| "(none)".to_owned());
            format!("    {}: {} → {}", change.field, shown(&change.from), shown(&change.to))
        }));
    }
    lines
}

/// Summarizes the plan, such as `2 to create, 1 to change, 1 to remove`.
pub(super) fn summary(plan: &StackPlan) -> String {
    let count = |actions: &[PlanAction]| {
        plan.steps.iter().filter(|it| actions.contains(&it.action)).count()
    };
    let parts = [
        (count(&[PlanAction::Create]), "to create"),
        (count(&[PlanAction::Update, PlanAction::Restart]), "to change"),
        (count(&[PlanAction::Remove]), "to remove"),
    ];
    let parts: Vec<String> = parts
        .iter()
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    if parts.is_empty() { "nothing to do".to_owned() } else { parts.join(", ") }
}

pub fn json(plan: &StackPlan) -> Value {
    let object = |step: &PlanStep| {
        let changes = step
            .changes
            .iter()
            .map(|change| json!({"field": change.field, "from": change.from, "to": change.to}));
        json!({
            "kind": step.kind.as_str(),
            "name": step.name,
            "action": step.action.as_str(),
            "changes": changes.collect::<Vec<_>>(),
            "notes": step.notes,
        })
    };
    let objects: Vec<Value> = plan.steps.iter().map(object).collect();
    let mut whole = json!({"changes": plan.changing_steps().count(), "objects": objects});
    if !plan.paths.is_empty() {
        whole["paths"] = json!(plan.paths);
    }
    if !plan.variables.is_empty() {
        let sources = plan.variables.iter();
        whole["variables"] = sources
            .flat_map(|(source, names)| names.iter().map(move |it| variable_json(it, source)))
            .collect();
    }
    whole
}

fn variable_json(name: &str, source: &VariableSource) -> Value {
    match source {
        VariableSource::Shell => json!({"name": name, "source": "shell"}),
        VariableSource::Stored => json!({"name": name, "source": "stored"}),
        VariableSource::File(path) => {
            json!({"name": name, "source": "file", "file": path.to_string_lossy()})
        }
        VariableSource::Unset => json!({"name": name, "source": "unset"}),
    }
}
