//! Validates `swarm.route` labels. Errors are rejected because they would disable a route, or expose it without its
//! access control.

use std::collections::{BTreeMap, BTreeSet};

use super::native::{self, ROUTE, ROUTE_AUTH, RouteAddressOwners};
use super::services::RoutedServices;
use super::{RouteDiagnostic, RouteTable, forward_auth};
use crate::Labels;
use crate::access::NO_LABELS;

/// Validates the `swarm.route` labels that a service will have. Errors that the service already had are accepted, so that
/// it can still be scaled and updated. References to other services are accepted too, because those may be created later.
pub fn check_route_labels(wanted: &Labels, before: Option<&Labels>) -> Result<(), String> {
    let mut found = label_errors(wanted);
    if let Some(before) = before.filter(|_| !found.is_empty()) {
        found = &found - &label_errors(before);
    }
    let messages = found.iter().map(|it| format!("the label {}: {}", it.label, it.text));
    if found.is_empty() { Ok(()) } else { Err(messages.collect::<Vec<_>>().join("; ")) }
}

fn label_errors(labels: &Labels) -> BTreeSet<RouteDiagnostic> {
    let auth_service = labels.get(ROUTE_AUTH).and_then(|it| forward_auth::parse(it).ok());
    let all = RoutedServices::new(auth_service.iter().map(|it| (it.name(), NO_LABELS)));
    let mut table = RouteTable::default();
    native::add(
        &mut table,
        &mut RouteAddressOwners { all: &all, taken: BTreeMap::new() },
        "",
        labels,
        None,
    );
    // Settings are allowed before a host is set.
    table.notes.into_iter().filter(|note| note.drops_route || note.label != ROUTE).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(more: &[(&str, &str)]) -> Labels {
        let more = more.iter().map(|(key, value)| (format!("{ROUTE}{key}"), (*value).to_owned()));
        [(ROUTE.to_owned(), "shop.test".to_owned())].into_iter().chain(more).collect()
    }

    #[test]
    fn an_invalid_label_is_rejected_unless_it_was_there_before() {
        let good = [(".limit", "5/s"), (".allow", "10.0.0.0/8"), (".scheme", "h2c")];
        for wrong in [
            ("", "shop.test:80"),
            ("", ""),
            (".limit", "fast"),
            (".allow", "10.0.0.0/99"),
            (".password", "ann:plain"),
            (".pasword", "ann:{SHA}x"),
            (".auth", "nonsense"),
            (".port", "99999"),
            (".scheme", "ftp"),
            (".proxy-protocol", "3"),
            (".sticky", "yes"),
            (".header.a b", "c"),
            (".redirect", "a..test"),
        ] {
            let wanted = labels(&[&good[..], &[wrong]].concat());
            let messages = check_route_labels(&wanted, Some(&labels(&good))).unwrap_err();
            assert!(messages.starts_with(&format!("the label {ROUTE}{}: ", wrong.0)), "{messages}");
            assert_eq!(messages.matches("; the label").count(), 0, "{messages}");
            assert_eq!(check_route_labels(&wanted, Some(&labels(&[wrong]))), Ok(()));
        }
    }

    #[test]
    fn references_to_missing_objects_are_accepted() {
        let waiting = [(".auth", "http://login:9091/x"), (".page", "none"), (".strip", "False")];
        let mut wanted = labels(&waiting);
        assert_eq!(check_route_labels(&wanted, None), Ok(()));
        wanted.remove(ROUTE);
        assert_eq!(check_route_labels(&wanted, None), Ok(()));
    }
}
