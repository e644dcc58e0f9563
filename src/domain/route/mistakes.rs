//! Mistakes in short labels. They are refused, since they would close a route, or open it without its guard.

use std::collections::{BTreeMap, BTreeSet};

use super::ours::{self, ROUTE, ROUTE_AUTH, RouteOwners};
use super::{RouteNote, RouteTable, forward_auth};
use crate::domain::Labels;

/// Checks the short labels that a service is to have. Mistakes that it has already pass, so that it can still be scaled and
/// updated. So does all that depends on other services, which may come later.
///
/// # Errors
/// Each label with a new mistake, and what is expected there.
pub fn check_route_labels(wanted: &Labels, before: Option<&Labels>) -> Result<(), String> {
    let mut found = mistakes(wanted);
    if let Some(before) = before.filter(|_| !found.is_empty()) {
        found = &found - &mistakes(before);
    }
    let said = found.iter().map(|it| format!("the label {}: {}", it.label, it.text));
    if found.is_empty() { Ok(()) } else { Err(said.collect::<Vec<_>>().join("; ")) }
}

fn mistakes(labels: &Labels) -> BTreeSet<RouteNote> {
    let decider = labels.get(ROUTE_AUTH).and_then(|it| forward_auth::parse(it).ok());
    let all = decider.iter().map(super::ForwardAuth::name).collect();
    let mut table = RouteTable::default();
    ours::add(&mut table, &mut RouteOwners { all: &all, taken: BTreeMap::new() }, "", labels, None);
    // Settings may wait for a host.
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
    fn a_mistake_is_refused_by_its_label_unless_it_was_there_before() {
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
            let said = check_route_labels(&wanted, Some(&labels(&good))).unwrap_err();
            assert!(said.starts_with(&format!("the label {ROUTE}{}: ", wrong.0)), "{said}");
            assert_eq!(said.matches("; the label").count(), 0, "{said}");
            assert_eq!(check_route_labels(&wanted, Some(&labels(&[wrong]))), Ok(()));
        }
    }

    #[test]
    fn what_may_come_later_is_no_mistake() {
        let waiting = [(".auth", "http://login:9091/x"), (".page", "none"), (".strip", "False")];
        let mut wanted = labels(&waiting);
        assert_eq!(check_route_labels(&wanted, None), Ok(()));
        wanted.remove(ROUTE);
        assert_eq!(check_route_labels(&wanted, None), Ok(()));
    }
}
