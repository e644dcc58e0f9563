//! The secrets and configs that a service references.

use std::collections::BTreeMap;

use swarm_domain::collections::DynSort as _;
use swarm_domain::container::FileTarget;
use swarm_domain::labels::extensions;
use swarm_values::files::SecretOrConfigRef;

use super::mounts;
use super::objects::{DeclaredObject, StackSecretOrConfig};
use crate::fields::YamlMappingReader;

/// The `x-` key with which a Compose service exposes a secret as an environment variable. The Docker CLI ignores this key
/// and mounts the secret as a file.
const ENV: &str = extensions::ENV;

/// The secrets or configs of a service, by their names in the swarm.
pub(super) fn references(
    name: &str,
    fields: &YamlMappingReader<'_>,
    kind: &'static str,
    known: &BTreeMap<String, DeclaredObject<StackSecretOrConfig>>,
) -> Vec<SecretOrConfigRef> {
    let mut requests = Vec::new();
    for (number, item) in fields.list(kind).iter().enumerate() {
        let (source, file, env) = if let Some(text) = item.text() {
            (text.to_owned(), FileTarget { name: text.to_owned(), ..default_target() }, None)
        } else {
            let path = format!("{}.{number}", fields.path_of(kind));
            let item = YamlMappingReader::new(item, path, fields.log);
            let source = item.text("source").unwrap_or_default();
            let plain = default_target();
            let target = FileTarget {
                name: item.text("target").unwrap_or_else(|| source.clone()),
                uid: item.text("uid").unwrap_or(plain.uid),
                gid: item.text("gid").unwrap_or(plain.gid),
                mode: item.parsed("mode", mounts::mode).unwrap_or(plain.mode),
            };
            let env = item.text(ENV);
            if env.is_some() && kind != "secrets" {
                item.error(
                    ENV,
                    "only secrets can be exposed as environment variables; configs are mounted \
                     as files",
                );
            }
            item.ignore_unknown();
            (source, target, env)
        };
        let Some(known) = known.get(&source) else {
            let kind = kind.trim_end_matches('s');
            let message = format!("service {name}: undefined {kind} {source:?}");
            fields.log.error(item.position, message);
            continue;
        };
        let source = known.name.clone();
        requests.push(SecretOrConfigRef { source, file, env, ..SecretOrConfigRef::default() });
    }
    requests.dyn_sort_by(|a, b| (&a.source, &a.file.name).cmp(&(&b.source, &b.file.name)));
    requests
}

fn default_target() -> FileTarget {
    FileTarget { name: String::new(), uid: "0".to_owned(), gid: "0".to_owned(), mode: 0o444 }
}
