//! Which services a DNS name means when several have it.

use crate::ServiceSpec;

/// Stands for a task's number in the pattern of a host name.
const NUMBER: &str = "#";

/// Why a service has a DNS name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameKind {
    /// It is the service's name, which is unique in the cluster.
    Service,
    /// It is a network alias, such as the service's key in its stack file.
    Alias,
    /// It is the host name of a task.
    Hostname,
}

#[derive(Clone, Copy, Debug)]
pub struct NameOwner<'a, T> {
    /// The service's stack; empty if it has none.
    pub stack: &'a str,
    /// Why the service has the name.
    pub kind: NameKind,
    /// What the user of this type knows about the service.
    pub service: T,
}

/// Keeps the owners that a name means to a client in `stack`: those of that stack, or else of the stack whose service has exactly
/// this name, or else all. Among them, host names count only if nothing else does. The health of tasks plays no part.
pub fn retain_preferred<T>(owners: &mut Vec<NameOwner<'_, T>>, stack: &str) {
    let own = owners.iter().find(|it| !stack.is_empty() && it.stack == stack);
    let preferred = own.or_else(|| owners.iter().find(|it| it.kind == NameKind::Service));
    if let Some(preferred) = preferred.map(|it| it.stack) {
        owners.retain(|it| it.stack == preferred);
    }
    if owners.iter().any(|it| it.kind != NameKind::Hostname) {
        owners.retain(|it| it.kind != NameKind::Hostname);
    }
}

/// The template of the host name under which other containers find a service's tasks. That of a one-off task or a canary belongs
/// to its original.
pub fn published_hostname(spec: &ServiceSpec) -> Option<&str> {
    let template = spec.task_template.container_spec.hostname.as_str();
    Some(template)
        .filter(|it| !it.is_empty() && spec.canary().is_none() && spec.one_off_template().is_none())
}

/// The host name of a service's tasks in lower case, with `#` for a task's number; `None` if it depends on anything else.
pub fn hostname_pattern(spec: &ServiceSpec) -> Option<String> {
    let template = published_hostname(spec)?.replace(' ', "");
    let pattern = template.replace("{{.Task.Slot}}", NUMBER).replace("{{.Task.Ordinal}}", NUMBER);
    (!pattern.contains("{{")).then(|| pattern.to_ascii_lowercase())
}

/// The results of [`hostname_pattern`] with a number that match a name.
pub fn numbered_patterns(name: &str) -> impl Iterator<Item = String> {
    name.match_indices(|it: char| it.is_ascii_digit()).map(|(at, _)| {
        let (before, rest) = name.split_at(at);
        [before, NUMBER, rest.trim_start_matches(|it: char| it.is_ascii_digit())].concat()
    })
}
