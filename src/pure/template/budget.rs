//! Limits the work of templates, whose loops and variables can make a short text take any time and memory.

use std::cell::Cell;

use serde_json::Value;

use super::{TemplateError, fail};

/// The maximum padding that a function adds: wider than any line, but too small to exhaust memory by mistake.
pub(super) const MAX_COLUMNS: usize = 1_000;

/// The cost of any step, in bytes.
const STEP_COST: usize = 32;

/// About how many bytes templates may still copy. The default has no limit.
#[derive(Debug, Default)]
pub struct RenderBudget(Option<Cell<usize>>);

impl RenderBudget {
    pub const fn of_bytes(bytes: usize) -> Self {
        Self(Some(Cell::new(bytes)))
    }

    pub fn is_spent(&self) -> bool {
        self.0.as_ref().is_some_and(|left| left.get() == 0)
    }

    /// Subtracts the cost of a step.
    pub fn spend(&self, bytes: impl FnOnce() -> usize) -> Result<(), TemplateError> {
        if let Some(left) = self.0.as_ref().filter(|_| !self.is_spent()) {
            left.set(left.get().saturating_sub(bytes()).saturating_sub(STEP_COST));
        }
        if self.is_spent() { fail("the template takes too many steps") } else { Ok(()) }
    }
}

pub(super) fn size_of_value(value: &Value) -> usize {
    let content = match value {
        Value::String(text) => text.len(),
        Value::Array(items) => items.iter().map(size_of_value).sum(),
        Value::Object(members) => {
            members.iter().map(|(key, it)| key.len() + size_of_value(it)).sum()
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    };
    STEP_COST + content
}

/// Estimates the size of a function's result before it is called.
pub(super) fn call_cost(name: &str, arguments: &[Value]) -> usize {
    let size: usize = arguments.iter().map(size_of_value).sum();
    let parts = || arguments.iter().map(|it| it.as_array().map_or(1, Vec::len)).sum();
    match name {
        "join" => size.saturating_mul(parts()),
        "split" => size.saturating_mul(STEP_COST),
        "printf" | "pad" => size + arguments.len() * MAX_COLUMNS,
        _ => size,
    }
}
