//! Loads the overlay's nftables tables. Changes form one transaction, sent over netlink if only tasks have changed, and
//! through `nft` otherwise. Without changes, nothing runs.
//!
//! The kernel's count of ruleset changes (`NetfilterSocket::generation`) shows whether another program
//! has changed rules. It covers all tables, so after any foreign change the overlay's tables are
//! loaded again, which ends no connection.

use std::io::ErrorKind;

use swarm_env::Env;

use super::nfnetlink::NetfilterSocket;
use super::program::{first_line, run};
use super::rules::{RulesetFragments, TABLE, TABLES, complete, removal, steps};
use super::{Error, NetworkReconcileScope};

/// The nftables ruleset that was last loaded.
#[derive(Debug, Default)]
pub(super) struct LoadedRuleset {
    filter: NetfilterSocket,
    /// The parts of the ruleset that were last loaded; `None` while the kernel's rules are unknown.
    fragments: Option<RulesetFragments>,
    /// The nftables ruleset generation (the kernel's count of ruleset changes) after the last load; `None` if another
    /// program changed rules at the same time.
    generation: Option<u32>,
}

impl LoadedRuleset {
    /// Whether the overlay's tables were loaded and not removed since.
    pub(super) const fn is_loaded(&self) -> bool {
        self.fragments.is_some()
    }

    /// Whether another program has removed the overlay's tables.
    pub(super) fn was_removed_externally(&mut self) -> bool {
        self.is_loaded() && matches!(self.filter.has_table(TABLE), Ok(false))
    }

    /// The kernel's count of ruleset changes, if it can be read.
    pub(super) fn current_generation(&mut self) -> Option<u32> {
        self.filter.generation().ok()
    }

    /// Updates the overlay's nftables tables to match the desired ruleset. Returns whether any rules were loaded into the
    /// kernel.
    pub(super) async fn reconcile(
        &mut self,
        env: &Env,
        (dns_port, wanted): (u16, &RulesetFragments),
        depth: NetworkReconcileScope,
    ) -> Result<bool, Error> {
        let before = self.current_generation();
        let is_known =
            depth < NetworkReconcileScope::Kernel || before.is_some() && self.generation == before;
        if let Some(loaded) = self.fragments.as_ref().filter(|_| is_known) {
            let steps = steps(loaded, wanted);
            if steps.is_empty() {
                self.fragments = Some(wanted.clone());
                return Ok(false);
            }
            let done = match steps.batch() {
                Some(batch) => {
                    self.filter.commit(&batch).map_err(|error| refused(error.to_string()))
                }
                None => nft(env, &steps.text()).await,
            };
            match done {
                Ok(()) => {
                    let counts = self.generation == before;
                    self.remember(wanted, before.filter(|_| counts));
                    return Ok(true);
                }
                Err(Error::NftMissing) => return Err(Error::NftMissing),
                // Another program has changed the overlay's tables.
                Err(error) => {
                    tracing::debug!(%error, "cannot update the nftables rules incrementally; reloading them")
                }
            }
        }
        self.fragments = None;
        let before = self.current_generation();
        nft(env, &complete(dns_port, wanted)).await?;
        self.remember(wanted, before);
        Ok(true)
    }

    /// Removes the overlay's tables if they exist. Returns whether they did; a host without `nft`
    /// has none.
    pub(super) async fn unload(&mut self, env: &Env) -> Result<bool, Error> {
        *self = Self::default();
        let mut is_there = false;
        for table in TABLES {
            let list = ["list", "table"].into_iter().chain(table.split(' ')).collect::<Vec<_>>();
            match run(env, "nft", &list, "").await {
                Ok(listed) => is_there |= listed.success,
                Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
                Err(_) => is_there = true,
            }
        }
        if is_there {
            nft(env, &removal()).await?;
        }
        Ok(is_there)
    }

    /// Updates the stored nftables ruleset generation after the daemon itself has changed other tables, so that those
    /// changes do not cause a reload of the overlay's rules.
    pub(super) fn accept_own_changes(&mut self, before: Option<u32>) {
        if before.is_some() && self.generation == before {
            self.generation = self.current_generation();
        }
    }

    /// Stores the loaded ruleset fragments and the new ruleset generation. One transaction increases the generation by
    /// one, so a larger increase means that another program has also changed rules.
    fn remember(&mut self, fragments: &RulesetFragments, before: Option<u32>) {
        let now = self.current_generation();
        let expected = before.map(|before| before.wrapping_add(1));
        self.fragments = Some(fragments.clone());
        self.generation = now.filter(|_| now == expected);
    }
}

fn refused(reason: String) -> Error {
    Error::Nft { reason }
}

async fn nft(env: &Env, text: &str) -> Result<(), Error> {
    match run(env, "nft", &["-f", "-"], text).await {
        Ok(outcome) if outcome.success => Ok(()),
        Ok(outcome) => Err(refused(first_line(&outcome.stderr))),
        Err(error) if error.kind() == ErrorKind::NotFound => Err(Error::NftMissing),
        Err(error) => Err(refused(error.to_string())),
    }
}
