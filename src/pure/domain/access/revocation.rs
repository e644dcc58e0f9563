//! Recognises changes of the access configuration that only take access away.

use super::{AccessSpec, Account, IdentityProvider};

impl AccessSpec {
    /// Whether this configuration differs from `before` only by disabled accounts, and by removed accounts, grants, keys
    /// and identity providers.
    pub fn only_revokes(&self, before: &Self) -> bool {
        let is_reduced_account =
            |new: &Account| before.account(&new.name).is_ok_and(|old| new.only_revokes(old));
        let is_reduced_provider = |new: &IdentityProvider| {
            before.provider(&new.name).is_ok_and(|old| new.only_revokes(old))
        };
        let (accounts, providers) = (before.accounts.clone(), before.providers.clone());
        self.accounts.iter().all(is_reduced_account)
            && self.providers.iter().all(is_reduced_provider)
            && Self { accounts, providers, ..self.clone() } == *before
    }
}

impl Account {
    fn only_revokes(&self, before: &Self) -> bool {
        let mut reduced = before.clone();
        reduced.disabled |= self.disabled;
        reduced.suspended &= self.suspended;
        reduced.grants.retain(|grant| self.grants.contains(grant));
        reduced.keys.retain(|key| self.keys.contains(key));
        reduced == *self
    }
}

impl IdentityProvider {
    fn only_revokes(&self, before: &Self) -> bool {
        let mut reduced = before.clone();
        reduced.grants.retain(|grant| self.grants.contains(grant));
        reduced == *self
    }
}
