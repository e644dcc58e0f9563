//! The CPU and memory requests and limits of a container.

use super::{quantity, unused_fields};
use crate::domain::container::resources::{Limits, Reservations, ResourceRequirements};
use crate::domain::validate::{MEMORY_MIN, NANO_CPUS_MIN};
use crate::manifest::fields::Fields;
use crate::manifest::tree::TreeNode;

/// Reads `resources`. A limit without a request also serves as the reservation.
pub(super) fn read(container: &Fields<'_>) -> Option<ResourceRequirements> {
    let fields = container.nested("resources")?;
    let amounts = |member| {
        let Some(inner) = fields.nested(member) else { return (0, 0) };
        let cpus = inner.parsed("cpu", quantity::cpus).unwrap_or_default();
        let memory = inner.parsed("memory", quantity::bytes).unwrap_or_default();
        unused_fields::skip(&inner, &["ephemeral-storage"]);
        for (name, position, _) in inner.unknown() {
            if name.contains('/') || name.starts_with("hugepages-") {
                inner.log.ignored(position, name);
            } else {
                inner
                    .log
                    .error(position, format!("{name}: unknown resource: expected cpu or memory"));
            }
        }
        // Raise amounts below the engine's minimum, which are mistakes or nominal values.
        let at_least = |value, least| if value == 0 { 0 } else { i64::max(value, least) };
        (at_least(cpus, NANO_CPUS_MIN), at_least(memory, MEMORY_MIN))
    };
    let (limit, request) = (amounts("limits"), amounts("requests"));
    unused_fields::report_ignored(&fields, &["claims"]);
    unused_fields::reject_unknown(&fields);
    let or = |value, other| if value == 0 { other } else { value };
    let limits = Limits { nano_cpus: limit.0, memory_bytes: limit.1, ..Limits::default() };
    let reservations = Reservations {
        nano_cpus: or(request.0, limit.0),
        memory_bytes: or(request.1, limit.1),
        ..Reservations::default()
    };
    Some(ResourceRequirements {
        limits: (limits != Limits::default()).then_some(limits),
        reservations: (reservations != Reservations::default()).then_some(reservations),
        ..ResourceRequirements::default()
    })
}

/// Resolves a `resourceFieldRef` to a number.
pub(super) fn resolve_field_ref(source: &Fields<'_>, container: &Fields<'_>) -> Option<String> {
    let resource = source.text("resource").unwrap_or_default();
    let divisor = source.text("divisor").filter(|divisor| divisor != "0");
    unused_fields::skip(source, &["containerName"]);
    unused_fields::reject_unknown(source);
    let (member, name) = resource.split_once('.').unwrap_or_default();
    let read = if name == "cpu" { quantity::cpus } else { quantity::bytes };
    let all = container.get("resources");
    let amount = all.and_then(|all| all.get(member)?.get(name)).and_then(TreeNode::text);
    let amount = amount.and_then(|text| read(text).ok());
    let unit = read(divisor.as_deref().unwrap_or("1")).ok().filter(|unit| *unit > 0);
    let (Some(amount), Some(unit)) = (amount, unit) else {
        source.error(
            "resource",
            format_args!("the container has no {resource}: add it to its `resources`"),
        );
        return None;
    };
    Some((amount / unit + i64::from(amount % unit > 0)).to_string())
}
