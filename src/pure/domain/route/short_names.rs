//! Resolves short names: services of a stack refer to each other without the stack prefix.

use std::collections::BTreeSet;

/// The full names that a short name may refer to from a service, closest first: from `shop_web`, `db` means `shop_db` or
/// else `db`.
pub fn candidate_names<'a>(service: &'a str, name: &'a str) -> impl Iterator<Item = String> + 'a {
    let stacks = service.match_indices('_').map(|(at, _)| &service[..at]);
    let stacks: Vec<&str> = stacks.collect();
    let near = stacks.into_iter().rev().map(move |stack| format!("{stack}_{name}"));
    near.chain(std::iter::once(name.to_owned()))
}

/// Resolves a host name to a service, relative to another service; `None` if no service matches.
pub(super) fn resolve_service_name(
    all: &BTreeSet<&str>,
    service: &str,
    host: &str,
) -> Option<String> {
    let host = host.strip_prefix("tasks.").unwrap_or(host);
    if let Some(found) = candidate_names(service, host).find(|name| all.contains(name.as_str())) {
        return Some(found);
    }
    // On a network that stacks share, a short name can mean a service of any of them.
    let end = format!("_{host}");
    let mut ending = all.iter().filter(|name| name.ends_with(&end));
    let only = ending.next().filter(|_| ending.next().is_none());
    only.map(|name| (*name).to_owned())
}

/// Whether two services belong to the same stack, or both to none, judging by their names.
pub(super) fn in_same_stack(one: &str, other: &str) -> bool {
    let mut stacks = one.match_indices('_').map(|(at, _)| &one[..=at]);
    stacks.any(|stack| other.starts_with(stack)) || !one.contains('_') && !other.contains('_')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_resolves_to_the_closest_service() {
        let all =
            BTreeSet::from(["shop_auth", "my_blog_auth", "auth", "sso_login", "a_db", "b_db"]);
        let near = |service, host| resolve_service_name(&all, service, host).unwrap_or_default();
        assert_eq!(near("shop_web", "auth"), "shop_auth");
        assert_eq!(near("my_blog_web", "auth"), "my_blog_auth");
        assert_eq!(near("other_web", "auth"), "auth");
        assert_eq!(near("shop_web", "tasks.login"), "sso_login");
        assert_eq!(near("shop_web", "db"), "", "there are two");
        assert_eq!(near("web", "auth.example.com"), "");
        assert!(in_same_stack("shop_web", "shop_auth") && in_same_stack("web", "auth"));
        assert!(!in_same_stack("shop_web", "sso_auth") && !in_same_stack("shop_web", "auth"));
    }
}
