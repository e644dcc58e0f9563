//! Loads the overlay's nftables tables. Changes form one transaction, sent over netlink if only tasks have changed, and
//! through `nft` otherwise. Without changes, nothing runs.
//!
//! After another program has changed the overlay's tables, they are loaded again, which ends no connection. The kernel announces
//! the overlay's own transactions too; its count of transactions shows whether they were the only ones.

use std::io::ErrorKind;

use swarm_env::Env;

use super::Error;
use super::kernel::nfnetlink::NetfilterSocket;
use super::program::{first_line, run};
use super::rules::{RulesetFragments, TABLES, complete, removal, steps};
use super::ruleset_monitor::{RulesetChange, RulesetMonitor};

/// The nftables ruleset that was last loaded.
#[derive(Debug)]
pub(super) struct LoadedRuleset {
    filter: NetfilterSocket,
    monitor: RulesetMonitor,
    /// The parts of the ruleset that were last loaded; `None` while the kernel's rules are unknown.
    fragments: Option<RulesetFragments>,
    /// What other programs have changed since the last full reconciliation began.
    foreign: RulesetChange,
}

impl LoadedRuleset {
    pub(super) fn new(monitor: RulesetMonitor) -> Self {
        let foreign = RulesetChange::Nothing;
        Self { filter: NetfilterSocket::default(), monitor, fragments: None, foreign }
    }

    pub(super) const fn is_loaded(&self) -> bool {
        self.fragments.is_some()
    }

    /// Whether another program has changed rules that the overlay relies on.
    pub(super) fn has_foreign_changes(&mut self) -> bool {
        self.foreign = self.foreign.max(self.monitor.take_changes());
        self.foreign != RulesetChange::Nothing
    }

    /// Begins a full reconciliation, which repairs all changes of other programs so far.
    pub(super) fn begin_resync(&mut self) {
        self.has_foreign_changes();
        if std::mem::take(&mut self.foreign) == RulesetChange::Own {
            self.fragments = None;
        }
    }

    /// Updates the overlay's nftables tables to match the desired ruleset. Returns whether any rules were loaded into the
    /// kernel.
    pub(super) async fn reconcile(
        &mut self,
        env: &Env,
        dns_port: u16,
        wanted: &RulesetFragments,
    ) -> Result<bool, Error> {
        if let Some(loaded) = self.fragments.clone() {
            let steps = steps(&loaded, wanted);
            if steps.is_empty() {
                self.fragments = Some(wanted.clone());
                return Ok(false);
            }
            let before = self.begin_transaction();
            let done = match steps.batch() {
                Some(batch) => {
                    self.filter.commit(&batch).map_err(|error| refused(error.to_string()))
                }
                None => nft(env, &steps.text()).await,
            };
            match done {
                Ok(()) => {
                    self.end_transaction(wanted, before);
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
        let before = self.begin_transaction();
        nft(env, &complete(dns_port, wanted)).await?;
        self.end_transaction(wanted, before);
        Ok(true)
    }

    /// Removes the overlay's tables if they exist. Returns whether they did; a host without `nft`
    /// has none.
    pub(super) async fn unload(&mut self, env: &Env) -> Result<bool, Error> {
        self.fragments = None;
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

    /// Returns the kernel's count of transactions, all of whose notifications have been read.
    fn begin_transaction(&mut self) -> Option<u32> {
        let before = self.filter.generation().ok();
        self.has_foreign_changes();
        before
    }

    fn end_transaction(&mut self, fragments: &RulesetFragments, before: Option<u32>) {
        self.fragments = Some(fragments.clone());
        let announced = self.monitor.take_changes();
        let now = self.filter.generation().ok();
        if now.is_none() || now != before.map(|before| before.wrapping_add(1)) {
            self.foreign = self.foreign.max(announced);
        }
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
