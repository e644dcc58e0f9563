//! Finds the passwords that the official images of databases read only when they create their data.

use crate::ServiceSpec;
use crate::container::{ContainerSpec, SecretReference};

/// The variables with such a password. With the suffix `_FILE`, each names a file that has it.
const VARIABLES: [&str; 6] = [
    "POSTGRES_PASSWORD",
    "MYSQL_PASSWORD",
    "MYSQL_ROOT_PASSWORD",
    "MARIADB_PASSWORD",
    "MARIADB_ROOT_PASSWORD",
    "MONGO_INITDB_ROOT_PASSWORD",
];
/// The beginnings of the databases' data directories. Their clients often have the same variables, but no volume there.
const DATA_DIRECTORIES: [&str; 3] = ["/var/lib/postgres", "/var/lib/mysql", "/data/db"];

#[derive(PartialEq, Eq)]
enum PasswordSource<'a> {
    Value(&'a str),
    Secret(&'a str),
}

/// Warns if a service is a database that keeps its password although the secret with this name gets a new value.
pub fn warning_for_secret(spec: &ServiceSpec, secret: &str) -> Option<String> {
    warning(spec, |name| source(spec, name) == Some(PasswordSource::Secret(secret)))
}

/// Warns if a service is a database that keeps its password although its next spec has another one.
pub fn warning_for_update(current: &ServiceSpec, next: &ServiceSpec) -> Option<String> {
    warning(current, |name| {
        source(current, name).zip(source(next, name)).is_some_and(|(old, new)| old != new)
    })
}

fn warning(spec: &ServiceSpec, is_changed: impl Fn(&str) -> bool) -> Option<String> {
    let container = &spec.task_template.container_spec;
    let keeps_data = container.mounts.iter().any(|mount| {
        DATA_DIRECTORIES.iter().any(|it| mount.target.starts_with(it))
            || variable(container, "PGDATA").is_some_and(|it| it.starts_with(&mount.target))
    });
    let name = VARIABLES.into_iter().find(|name| keeps_data && is_changed(name))?;
    Some(format!(
        "the database {} reads {name} only when it creates its data: unless you change the password in the database too, \
         clients with the new value cannot log in",
        spec.name
    ))
}

fn source<'a>(spec: &'a ServiceSpec, name: &str) -> Option<PasswordSource<'a>> {
    let container = &spec.task_template.container_spec;
    let path = variable(container, &format!("{name}_FILE"));
    let is_source = |secret: &&SecretReference| match (&secret.env, &secret.file, path) {
        (Some(target), ..) => target == name,
        (None, Some(file), Some(path)) => {
            path == file.name || path.strip_prefix("/run/secrets/") == Some(file.name.as_str())
        }
        _ => false,
    };
    let secret = container.secrets.iter().find(is_source);
    secret
        .map(|it| PasswordSource::Secret(&it.secret_name))
        .or_else(|| variable(container, name).map(PasswordSource::Value))
}

fn variable<'a>(container: &'a ContainerSpec, name: &str) -> Option<&'a str> {
    container.env.iter().find_map(|it| it.strip_prefix(name)?.strip_prefix('='))
}
