//! Encodes small nftables transactions as netlink messages to the kernel. This module does no I/O.
//!
//! The program `nft` reads all chains and sets before each transaction, which costs a node with 1,000 services 20 ms of
//! processor time. So the parts that change all the time are encoded here instead: the load balancing rules, and the
//! addresses of removed and unready tasks. The numbers are those of the kernel's `linux/netfilter/nf_tables.h`.

pub(crate) mod lease_batches;

use std::net::IpAddr;

use swarm_domain::network::endpoint::BalanceAlgorithm;
use swarm_domain::service::Protocol;

use super::balance::{LoadBalancingRule, SEED};
use super::{ChainRules, RulesetTransaction, TABLE};
use crate::kernel::nfnetlink::{encode, message};

/// The size limit of a netlink batch. A smaller batch fits into the kernel's buffers, and the length of each attribute
/// fits into its 16-bit field.
const MAX_BATCH_BYTES: usize = 1 << 16;

/// The netlink message types that begin and end a batch, and the ID of the nftables subsystem.
const BEGIN: u16 = 0x10;
const END: u16 = 0x11;
const SUBSYSTEM: u8 = 10;
/// The netlink message types that change nftables chains, rules, sets and set elements.
const ADD_CHAIN: u16 = 10 << 8 | 3;
const ADD_RULE: u16 = 10 << 8 | 6;
const DELETE_RULES: u16 = 10 << 8 | 8;
const ADD_SET: u16 = 10 << 8 | 9;
const ADD_ELEMENTS: u16 = 10 << 8 | 12;
const DELETE_ELEMENTS: u16 = 10 << 8 | 14;
/// The flags in the header of a netlink message.
const REQUEST: u16 = 0x1;
const ACK: u16 = 0x4;
const CREATE: u16 = 0x400;
const APPEND: u16 = 0x800;
/// The families `NFPROTO_INET`, `NFPROTO_IPV4` and `NFPROTO_IPV6`, and the marker of nested attributes.
const INET: u8 = 1;
const IPV4: u8 = 2;
const IPV6: u8 = 10;
const NESTED: u16 = 0x8000;

/// The nftables flags of a rule's anonymous map: `NFT_SET_MAP`, `NFT_SET_CONSTANT` and `NFT_SET_ANONYMOUS`.
const MAP_FLAGS: u32 = 0x8 | 0x2 | 0x1;
/// The nftables data types of map keys and values: integer, IPv4 address, IPv6 address and port. Only `nft list` uses
/// them, for display.
const INTEGER: u32 = 4;
const ADDRESS: u32 = 7;
const ADDRESS6: u32 = 8;
const PORT: u32 = 13;
/// The keys of the `meta` expression for a packet's address family and transport protocol.
const FAMILY: u32 = 15;
const TRANSPORT: u32 = 16;
/// The nftables registers that a rule uses: the first two 16-byte registers, and the 4-byte registers that follow an IPv4
/// or an IPv6 address stored in the first one.
const FIRST: u32 = 1;
const SECOND: u32 = 2;
const AFTER_IPV4: u32 = 9;
const AFTER_IPV6: u32 = 12;

impl RulesetTransaction<'_> {
    /// Encodes the transaction as a netlink batch. The kernel applies all of its messages or none, and acknowledges the
    /// last one. Returns `None` if the transaction can only be applied with the `nft` program.
    pub(crate) fn batch(&self) -> Option<Vec<u8>> {
        let Self { removed, written, added, dropped, counters: (new, old) } = self;
        if self.is_empty() || !(dropped.is_empty() && new.is_empty() && old.is_empty()) {
            return None;
        }
        let mut batch = RulesetBatch::default();
        for (set, keys) in removed {
            batch.elements((DELETE_ELEMENTS, 0), set, keys.iter().copied())?;
        }
        for (chain, rules) in written {
            let ChainRules::Balanced(rules) = rules else { return None };
            batch.replace(chain, rules);
        }
        for (set, elements) in added {
            batch.elements((ADD_ELEMENTS, CREATE), set, elements.iter().map(|(key, _)| *key))?;
        }
        Some(batch.bytes()).filter(|bytes| bytes.len() < MAX_BATCH_BYTES)
    }
}

/// The anonymous map that belongs to one rule and is deleted with it.
#[derive(Clone, Copy)]
struct AnonymousRuleMap<'n> {
    name: &'n str,
    /// The ID by which the netlink messages of one batch refer to this anonymous nftables map.
    id: u32,
}

/// The netlink messages of one nftables batch, without the begin and end messages. Each entry holds a message's type and
/// flags, and its attributes.
#[derive(Default)]
struct RulesetBatch(Vec<((u16, u16), Vec<u8>)>);

impl RulesetBatch {
    /// Appends the netlink messages that add or delete elements of an nftables set. Only the sets that hold the addresses
    /// of removed and unready tasks are supported; returns `None` for any other set.
    fn elements<'k>(
        &mut self,
        kind: (u16, u16),
        set: &str,
        keys: impl Iterator<Item = &'k str>,
    ) -> Option<()> {
        let name = set.strip_prefix("inet swarm ");
        let name = name
            .filter(|name| matches!(*name, "fenced" | "fenced6" | "gone" | "gone6" | "unready"))?;
        let encoded = |key: &str| key.parse::<IpAddr>().map(|addr| element(&octets(addr), None));
        let elements = keys.map(encoded).collect::<Result<Vec<_>, _>>().ok()?;
        let set = [text(1, TABLE), text(2, name), nested(3, &elements)];
        self.0.push((kind, set.concat()));
        Some(())
    }

    /// Replaces the rules of a chain, which may not exist yet.
    fn replace(&mut self, chain: &str, rules: &[LoadBalancingRule]) {
        self.0.push(((ADD_CHAIN, CREATE), [text(1, TABLE), text(3, chain)].concat()));
        let chain_name = [text(1, TABLE), text(2, chain)].concat();
        self.0.push(((DELETE_RULES, 0), chain_name.clone()));
        for rule in rules {
            // A number that no other map of the batch has, and a name that no other map has at all.
            // The kernel could choose the name, but would compare all others for that.
            let id = u32::try_from(self.0.len()).unwrap_or(u32::MAX);
            let protocol = rule.protocol.map_or("all", Protocol::as_str);
            let map = AnonymousRuleMap { name: &format!("{chain}_{protocol}"), id };
            self.map(map, rule);
            let rule = [chain_name.clone(), nested(4, &expressions(rule, map))].concat();
            self.0.push(((ADD_RULE, CREATE | APPEND), rule));
        }
    }

    /// Appends the netlink messages that create a load balancing rule's anonymous nftables map from indexes to backends.
    fn map(&mut self, map: AnonymousRuleMap<'_>, rule: &LoadBalancingRule) {
        let (kind, length) = if rule.is_ipv6() { (ADDRESS6, 16) } else { (ADDRESS, 4) };
        let (kind, length) =
            if has_ports(rule) { (kind << 6 | PORT, length + 4) } else { (kind, length) };
        // The byte orders of keys (1: the host's) and values (2: the network's; 0: several parts),
        // and that values are no ranges; for `nft list` only.
        let notes = [(0, 1), (1, if has_ports(rule) { 0 } else { 2 }), (6, 0)];
        let notes =
            notes.map(|(kind, note): (u8, u32)| [&[kind, 4], &note.to_ne_bytes()[..]].concat());
        let set = [
            text(1, TABLE),
            text(2, map.name),
            number(3, MAP_FLAGS),
            number(4, INTEGER),
            number(5, 4),
            number(6, kind),
            number(7, length),
            number(10, map.id),
            nested(9, &[number(1, count(rule))]),
            encode(13, &notes.concat()),
        ];
        self.0.push(((ADD_SET, CREATE), set.concat()));
        let backends = (0u32..).zip(&rule.backends).map(|(key, backend)| {
            let mut value = octets(backend.ip());
            if has_ports(rule) {
                value.extend(backend.port().to_be_bytes());
                value.extend([0, 0]);
            }
            element(&key.to_ne_bytes(), Some(&value))
        });
        let backends = nested(3, &backends.collect::<Vec<_>>());
        let elements = [text(1, TABLE), text(2, map.name), number(4, map.id), backends];
        self.0.push(((ADD_ELEMENTS, CREATE), elements.concat()));
    }

    fn bytes(self) -> Vec<u8> {
        let mut bytes = message(BEGIN, REQUEST, 0, SUBSYSTEM, &[]);
        let mut left = self.0.len();
        for ((kind, flags), attributes) in self.0 {
            left -= 1;
            let ack = if left == 0 { ACK } else { 0 };
            bytes.extend(message(kind, REQUEST | flags | ack, INET, 0, &attributes));
        }
        bytes.extend(message(END, REQUEST, 0, SUBSYSTEM, &[]));
        bytes
    }
}

/// Returns the netlink expressions of a load balancing rule, the same that `nft` would compile from
/// [`LoadBalancingRule::text`].
fn expressions(rule: &LoadBalancingRule, map: AnonymousRuleMap<'_>) -> Vec<Vec<u8>> {
    let mut all = Vec::new();
    if let Some(protocol) = rule.protocol {
        let protocol = match protocol {
            Protocol::Tcp => 6,
            Protocol::Udp => 17,
            Protocol::Sctp => 132,
        };
        all.extend(match_meta(TRANSPORT, protocol));
    }
    all.push(expression("objref", &[number(1, 1), text(2, &rule.counter)]));
    let (modulus, kind) = (count(rule), 0);
    match rule.balance {
        BalanceAlgorithm::RoundRobin | BalanceAlgorithm::LeastConnections => {
            let pick = [number(1, FIRST), number(2, modulus), number(3, kind), number(4, 0)];
            all.push(expression("numgen", &pick));
        }
        BalanceAlgorithm::SourceAddress => {
            // The offset and the length of the source address in the network header.
            let (family, offset, length) =
                if rule.is_ipv6() { (IPV6, 8, 16) } else { (IPV4, 12, 4) };
            all.extend(match_meta(FAMILY, family));
            let load = [number(1, SECOND), number(2, 1), number(3, offset), number(4, length)];
            all.push(expression("payload", &load));
            let (from, to) = (number(1, SECOND), number(2, FIRST));
            let hash =
                [from, to, number(3, length), number(4, modulus), number(5, SEED), number(7, kind)];
            all.push(expression("hash", &hash));
        }
    }
    let look_up = [text(1, map.name), number(2, FIRST), number(3, FIRST), number(4, map.id)];
    all.push(expression("lookup", &look_up));
    // Translate the destination (1).
    let (family, port) = if rule.is_ipv6() { (IPV6, AFTER_IPV6) } else { (IPV4, AFTER_IPV4) };
    let mut target = vec![number(1, 1), number(2, family.into()), number(3, FIRST)];
    target.extend(has_ports(rule).then(|| number(5, port)));
    all.push(expression("nat", &target));
    all
}

/// Returns the expressions that match packets whose `meta` key has the given value.
fn match_meta(what: u32, value: u8) -> [Vec<u8>; 2] {
    let equal = [number(1, FIRST), number(2, 0), nested(3, &[encode(1, &[value])])];
    [expression("meta", &[number(1, FIRST), number(2, what)]), expression("cmp", &equal)]
}

fn expression(name: &str, data: &[Vec<u8>]) -> Vec<u8> {
    nested(1, &[text(1, name), nested(2, data)])
}

fn element(key: &[u8], value: Option<&[u8]>) -> Vec<u8> {
    let value = value.map(|value| nested(2, &[encode(1, value)])).unwrap_or_default();
    nested(1, &[nested(1, &[encode(1, key)]), value])
}

fn octets(addr: IpAddr) -> Vec<u8> {
    match addr {
        IpAddr::V4(addr) => addr.octets().into(),
        IpAddr::V6(addr) => addr.octets().into(),
    }
}

fn has_ports(rule: &LoadBalancingRule) -> bool {
    rule.backends.iter().any(|backend| backend.port() != 0)
}

fn count(rule: &LoadBalancingRule) -> u32 {
    u32::try_from(rule.backends.len()).unwrap_or(u32::MAX)
}

fn nested(kind: u16, parts: &[Vec<u8>]) -> Vec<u8> {
    encode(kind | NESTED, &parts.concat())
}

fn number(kind: u16, value: u32) -> Vec<u8> {
    encode(kind, &value.to_be_bytes())
}

fn text(kind: u16, value: &str) -> Vec<u8> {
    encode(kind, &[value.as_bytes(), &[0]].concat())
}
