//! Notices the changes that other programs make to nftables, and so to iptables unless that is the legacy variant.

use std::ops::Range;

use nix::libc::NETLINK_NETFILTER;

use super::Error;
use super::iptables::ENGINE_TABLE;
use super::kernel::nfnetlink::attribute;
use super::kernel::notifications::Notifications;
use super::rules::TABLE;

/// `NFNLGRP_NFTABLES`.
const GROUP: u32 = 7;
/// The position of `nlmsg_type` in `struct nlmsghdr`, with which a message begins.
const MESSAGE_TYPE_FIELD: Range<usize> = 4..6;
/// The attributes follow `struct nlmsghdr` (16 bytes) and `struct nfgenmsg` (4 bytes).
const ATTRIBUTES_OFFSET: usize = 20;
/// The message types for added and deleted rules, and for the end of a transaction.
const RULE_MESSAGES: [u16; 2] = [10 << 8 | 6, 10 << 8 | 8];
const END_MESSAGE: u16 = 10 << 8 | 15;
/// The attributes with the name of an object's table, and of a rule's chain.
const TABLE_NAME: u16 = 1;
const CHAIN_NAME: u16 = 2;
/// The chains of iptables that the engine changes for each container with a published port.
const CONTAINER_CHAINS: [&str; 2] = ["DOCKER", "POSTROUTING"];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RulesetChange {
    #[default]
    Nothing,
    /// The tables of iptables or the engine have changed.
    Firewall,
    /// The overlay's own tables may have changed, too.
    Own,
}

/// Reads the kernel's notifications about nftables.
#[derive(Clone, Debug)]
pub(super) struct RulesetMonitor(Notifications);

impl RulesetMonitor {
    pub(super) fn subscribe() -> Result<Self, Error> {
        Notifications::subscribe(NETLINK_NETFILTER, &[GROUP]).map(Self)
    }

    /// Completes when rules may have changed. Cancel-safe.
    pub(super) async fn arrived(&self) {
        self.0.arrived().await;
    }

    /// Returns what has changed since the last call.
    pub(super) fn take_changes(&self) -> RulesetChange {
        let mut found = RulesetChange::Nothing;
        let drained = self.0.drain(|message| found = found.max(classify(message)));
        drained.map_or(RulesetChange::Own, |()| found)
    }
}

fn classify(message: &[u8]) -> RulesetChange {
    let kind = message
        .get(MESSAGE_TYPE_FIELD)
        .map_or(END_MESSAGE, |it| u16::from_ne_bytes([it[0], it[1]]));
    let name = |wanted| {
        let bytes = attribute(message.get(ATTRIBUTES_OFFSET..)?, wanted)?;
        std::str::from_utf8(bytes.strip_suffix(&[0])?).ok()
    };
    let is_rule = RULE_MESSAGES.contains(&kind);
    match name(TABLE_NAME).filter(|_| kind != END_MESSAGE) {
        Some(TABLE) => RulesetChange::Own,
        Some("filter" | "nat")
            if is_rule && name(CHAIN_NAME).is_some_and(|it| CONTAINER_CHAINS.contains(&it)) =>
        {
            RulesetChange::Nothing
        }
        Some("filter" | "nat") => RulesetChange::Firewall,
        Some(ENGINE_TABLE) if !is_rule => RulesetChange::Firewall,
        Some(_) | None => RulesetChange::Nothing,
    }
}
