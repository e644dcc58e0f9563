//! Keeps the old versions of secrets and configs for as long as the history of their stack names them.

use std::collections::BTreeSet;

use swarm_domain::access::stack_of;
use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::stack::Stack;
use swarm_domain::stack::labels::LABEL_VERSION_OF;
use swarm_domain::{ServiceSpec, Timestamp};

use super::recorded_spec;
use crate::{ObjectKey, SecretOrConfigConsumer, State};

impl State {
    /// Returns the history of a secret's or config's own stack as a consumer, if a recorded deployment names the object.
    /// This consumer keeps deployments from cleaning the object up, but does not prevent its removal by a user.
    pub fn history_consumer(&self, key: ObjectKey) -> Option<SecretOrConfigConsumer> {
        let stack = stack_of(&self.secret_or_config_spec(key)?.labels);
        let specs = self.contents_of(Stack::id_of(stack)).filter_map(|it| recorded_spec(it));
        let is_named = self.named_secrets_and_configs(specs).contains(&key);
        is_named.then(|| SecretOrConfigConsumer::StackHistory(stack.to_owned()))
    }

    /// Returns each secret or config that a recorded deployment names, with the history of that deployment's stack.
    pub(crate) fn uses_by_histories(&self) -> Vec<(ObjectKey, SecretOrConfigConsumer)> {
        let mut uses = Vec::new();
        for stack in self.stacks.values() {
            let specs = self.contents_of(stack.id).filter_map(|it| recorded_spec(it));
            let consumer = || SecretOrConfigConsumer::StackHistory(stack.name.clone());
            uses.extend(
                self.named_secrets_and_configs(specs).into_iter().map(|key| (key, consumer())),
            );
        }
        uses
    }

    /// Returns the stack's secrets and configs that only expired deployments name, that nothing else uses, and that
    /// another version has replaced.
    pub(super) fn expired_secrets_and_configs<'a>(
        &'a self,
        stack: &str,
        expired: impl Iterator<Item = &'a ServiceSpec>,
        kept: impl Iterator<Item = &'a ServiceSpec>,
        now: Timestamp,
    ) -> Vec<ObjectKey> {
        let candidates = self.named_secrets_and_configs(expired);
        if candidates.is_empty() {
            return Vec::new();
        }
        // The stored spec versions include the previous ones, to which a service can be rolled back.
        let needed =
            self.named_secrets_and_configs(kept.chain(self.specs.values().map(|it| &*it.spec)));
        let family = |key: ObjectKey| {
            let spec =
                self.secret_or_config_spec(key).filter(|it| stack_of(&it.labels) == stack)?;
            Some((key.kind(), spec.labels.get(LABEL_VERSION_OF).unwrap_or(&spec.name)))
        };
        let replaced: BTreeSet<_> = needed.iter().filter_map(|key| family(*key)).collect();
        let is_replaced = |key: &ObjectKey| family(*key).is_some_and(|it| replaced.contains(&it));
        let unneeded = candidates.difference(&needed).copied();
        let unneeded = unneeded.filter(|key| !self.has_set_value(*key));
        unneeded.filter(|key| is_replaced(key) && !self.has_consumer(*key, now)).collect()
    }

    /// Returns the keys of the secrets and configs to which these specs refer.
    pub(crate) fn named_secrets_and_configs<'a>(
        &self,
        specs: impl Iterator<Item = &'a ServiceSpec>,
    ) -> BTreeSet<ObjectKey> {
        let references = specs.flat_map(ServiceSpec::secret_and_config_references);
        references.filter_map(|it| self.referenced_secret_or_config(&it)).collect()
    }

    fn secret_or_config_spec(&self, key: ObjectKey) -> Option<&SecretOrConfigSpec> {
        if let ObjectKey::Secret(id) = key {
            return self.secrets.get(&id).map(|it| &it.spec);
        }
        let ObjectKey::Config(id) = key else { return None };
        self.configs.get(&id).map(|it| &it.spec)
    }

    fn has_consumer(&self, key: ObjectKey, now: Timestamp) -> bool {
        self.secret_or_config(key).is_some_and(|it| !it.consumers(self, now).is_empty())
    }
}
