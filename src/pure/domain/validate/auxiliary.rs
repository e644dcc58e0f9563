//! Validation of a task's init containers and sidecars.

use std::collections::BTreeSet;

use super::{InvalidField, ValidationResult, container, ensure, resources, wrong};
use crate::container::auxiliary::AuxiliarySpec;

/// The maximum length of an auxiliary container's name. The engine's container name prefixes it with the service and
/// task.
const MAX_NAME: usize = 63;

pub(super) fn check(auxiliaries: &[AuxiliarySpec]) -> ValidationResult {
    let mut names = BTreeSet::new();
    for it in auxiliaries {
        let name = it.name.as_str();
        let is_name = name.starts_with(|first: char| first.is_ascii_alphanumeric())
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.-".contains(&it))
            && name.len() <= MAX_NAME;
        let reason = format!(
            "{name:?}: the container name must have up to {MAX_NAME} letters, digits, -, _ and \
             ., starting with a letter or digit"
        );
        ensure!(is_name, "TaskTemplate.Companions.Name", reason);
        let reason = format!("{name} is used twice: each container of a task needs a unique name");
        ensure!(names.insert(name), "TaskTemplate.Companions.Name", reason);
        let of_auxiliary = |error: InvalidField| {
            let rest = error.field.trim_start_matches("TaskTemplate.");
            wrong(format!("TaskTemplate.Companions.{name}.{rest}"), error.reason)
        };
        container::check(&it.container_spec).map_err(of_auxiliary)?;
        it.resources.as_ref().map_or(Ok(()), resources).map_err(of_auxiliary)?;
    }
    Ok(())
}
