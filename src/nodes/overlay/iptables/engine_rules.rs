//! Notices when the engine's own firewall rules are removed, as by `nft flush ruleset`. The engine then fails to create networks
//! and to publish ports, and only its restart brings the rules back.
//!
//! An engine may be set to make no rules, or make them with another variant of iptables. So only rules that were seen can be
//! missed. A file records that they were, for the next daemon.

use std::path::{Path, PathBuf};

use swarm_env::{Env, files};

use super::call;
use super::table::{ENGINE_CHAIN, FilterTable};
use crate::kernel::nfnetlink::NetfilterSocket;

/// The table of the family `ip` in which an engine that uses nftables has its rules.
pub(crate) const ENGINE_TABLE: &str = "docker-bridges";

/// What is known of the engine's firewall rules.
#[derive(Debug)]
pub(crate) struct EngineRules {
    seen_marker: PathBuf,
    filter: NetfilterSocket,
    found: FoundRules,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FoundRules {
    Unknown,
    Iptables,
    Nftables,
    Removed,
}

impl EngineRules {
    pub(crate) fn new(run_dir: &Path) -> Self {
        let seen_marker = run_dir.join("engine-rules-seen");
        Self { seen_marker, filter: NetfilterSocket::default(), found: FoundRules::Unknown }
    }

    /// Whether the rules were missing at the last check.
    pub(crate) fn are_removed(&self) -> bool {
        self.found == FoundRules::Removed
    }

    /// Whether the table `filter` should have rules of the engine.
    pub(super) fn are_expected(&self) -> bool {
        matches!(self.found, FoundRules::Iptables | FoundRules::Removed)
    }

    /// Forgets that the rules were seen. An engine that starts may have other settings.
    pub(crate) fn forget(&mut self) {
        self.found = FoundRules::Unknown;
        files::remove(&self.seen_marker).ok();
    }

    /// Looks for the rules. `filter` is `None` on a host without `iptables`.
    pub(super) async fn check(&mut self, env: &Env, filter: Option<&FilterTable>) {
        let translates = async || {
            let listed = call(env, "iptables", &["-t", "nat", "-S", "PREROUTING"], "").await;
            // An error proves nothing.
            let jump = format!("-j {ENGINE_CHAIN}");
            listed.ok().flatten().is_none_or(|it| it.lines().any(|line| line.ends_with(&jump)))
        };
        let before = self.found;
        self.found = if self.filter.has_ipv4_table(ENGINE_TABLE).unwrap_or_default() {
            FoundRules::Nftables
        } else if filter.is_some_and(|it| it.has_chain(ENGINE_CHAIN)) && translates().await {
            FoundRules::Iptables
        } else if before != FoundRules::Unknown || self.seen_marker.exists() {
            FoundRules::Removed
        } else {
            FoundRules::Unknown
        };
        if before == FoundRules::Unknown && self.found != before {
            // Without the file, only a removal while no daemon runs goes unnoticed.
            std::fs::write(&self.seen_marker, "").ok();
        }
    }
}
