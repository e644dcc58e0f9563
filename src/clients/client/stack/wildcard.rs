//! Wildcard references to all keys of a Kubernetes Secret that is not in the files: `db.*` matches every secret `db.KEY`
//! of the swarm.

use swarm_values::files::SecretOrConfigRef;

/// Returns the part of a secret name pattern, such as `db.*`, before the trailing `*`, or `None` if the name has no
/// wildcard.
pub(super) fn prefix(name: &str) -> Option<&str> {
    name.strip_suffix('*')
}

/// Whether a secret's name matches a name that may end in a wildcard.
pub(super) fn matches(wanted: &str, name: &str) -> bool {
    prefix(wanted)
        .map_or(wanted == name, |prefix| name.len() > prefix.len() && name.starts_with(prefix))
}

/// Expands a wildcard secret reference, such as `db.*`, into one reference per matching secret. A `*` in the reference's
/// environment variable or file path is replaced by the part of the secret's name that the wildcard matched.
pub(super) fn expand<'a>(
    request: &SecretOrConfigRef,
    known: impl Iterator<Item = &'a str>,
) -> Vec<SecretOrConfigRef> {
    let Some(prefix) = prefix(&request.source) else { return vec![request.clone()] };
    let own = |name: &str| {
        let key = &name[prefix.len()..];
        let mut one = SecretOrConfigRef { source: name.to_owned(), ..request.clone() };
        one.env = request.env.as_ref().map(|variable| variable.replace('*', key));
        one.file.name = request.file.name.replace('*', key);
        one
    };
    known.filter(|name| matches(&request.source, name)).map(own).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wildcard_expands_to_each_key() {
        let known = ["db.password", "db.user", "db", "dbx", "db."];
        let request = |source: &str| SecretOrConfigRef {
            source: source.to_owned(),
            env: Some("DB_*".to_owned()),
            ..SecretOrConfigRef::default()
        };
        let each = expand(&request("db.*"), known.into_iter());
        let each: Vec<_> =
            each.iter().map(|it| (&*it.source, it.env.as_deref().unwrap())).collect();
        assert_eq!(each, [("db.password", "DB_password"), ("db.user", "DB_user")]);
        assert!(matches("db", "db") && !matches("db", "dbx") && !matches("db.*", "db."));
    }
}
