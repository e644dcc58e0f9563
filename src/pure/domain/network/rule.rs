//! Network policy: rules that allow or deny connections between services, external addresses and hosts.
//!
//! A rule belongs to the destination service, or to the source service if the destination is not a service. [`decide`]
//! evaluates one connection; the nftables rules are generated from the same decisions.

mod admin;
mod precedence;

use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use super::{Subnet, Subnet6};
use crate::Labels;
use crate::service::Protocol;

/// The label with the comma-separated rules that a stack file sets for a service.
pub const LABEL_RULES: &str = crate::labels::NETWORK_RULES;

/// The maximum number of rules per service.
pub const MAX_RULES: usize = 1_000;
#[doc(hidden)]
#[deprecated(note = "use `MAX_RULES`")]
pub const RULES_MAX: usize = MAX_RULES;

pub type RulePort = (Protocol, u16);

/// The source or destination selector of a network policy rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RulePeer {
    Service(String),
    /// All services.
    Any,
    Hosts,
    Outside,
    /// Addresses outside of the cluster's networks.
    Subnet(Subnet),
}

/// Whether a rule allows or denies connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum RuleVerdict {
    /// The rule allows matching connections. An allow rule also makes deny the default for comparable traffic: for
    /// example, once one service is allowed to reach a destination, other services are denied.
    Allow,
    Deny,
}

/// A network policy rule, written as `allow web --to db:5432`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NetworkRule {
    /// Whether the rule allows or denies.
    pub verdict: RuleVerdict,
    /// The source of the connection.
    pub from: RulePeer,
    /// The destination of the connection.
    pub to: RulePeer,
    /// The destination port; every port if absent.
    pub port: Option<RulePort>,
}

/// The source or destination of a connection that is checked against the network policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConnectionPeer<'a> {
    /// A task of the named service. The empty name stands for any service that no rule mentions.
    Service(&'a str),
    Host(Ipv4Addr),
    Outside(Ipv4Addr),
}

/// Destinations that tasks can only reach with an explicit rule: cloud metadata services and the hosts' administration
/// ports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProtectedDestinations {
    /// The protected IPv4 ranges.
    pub addresses: Vec<Subnet>,
    /// The protected IPv6 ranges, which no rule can allow.
    pub addresses6: Vec<Subnet6>,
    pub ports: Vec<RulePort>,
}

/// The network policy's decision about a connection, with its reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyDecision<'r> {
    /// Allowed by default: no network policy rule matches the connection or implies that it is denied.
    Open,
    /// Allowed: the connection is between tasks of the same service.
    SameService,
    /// Decided by this matching rule.
    Rule(&'r NetworkRule),
    /// Denied by default: at least one `allow` rule, such as the one given here, limits this kind of traffic to certain
    /// peers, and no rule matches the connection.
    Closed(&'r NetworkRule),
    /// Denied: the destination is a cloud metadata service or a host's administration port, and no network policy rule
    /// allows it explicitly.
    Protected,
}

impl PolicyDecision<'_> {
    /// Whether the connection is allowed.
    pub const fn permits(self) -> bool {
        match self {
            Self::Open | Self::SameService => true,
            Self::Rule(rule) => matches!(rule.verdict, RuleVerdict::Allow),
            Self::Closed(_) | Self::Protected => false,
        }
    }
}

/// Evaluates a connection against the rules of the destination service, or of the source service if the destination is a
/// host or an external address. Without a port, the result applies to all ports that no rule names.
///
/// The most specific matching rule decides, comparing source, destination and port in this order. Among equally specific
/// rules, deny wins.
pub fn decide<'r>(
    rules: &'r [NetworkRule],
    (from, to): (ConnectionPeer<'_>, ConnectionPeer<'_>),
    port: Option<RulePort>,
    guarded: &ProtectedDestinations,
) -> PolicyDecision<'r> {
    let guard = guarded.of(to, port);
    let is_about = |rule: &&NetworkRule| {
        let named = rule.port.is_none() || rule.port == port;
        named
            && rule.from.covers(from)
            && rule.to.covers(to)
            && guard.is_none_or(|guard| guard.is_named_by(rule))
            // `any` does not match a service's connections to itself.
            && (from != to || rule.from != RulePeer::Any)
    };
    let exact = |rule: &&NetworkRule| {
        (rule.from.specificity(), rule.to.specificity(), rule.port.is_some(), rule.verdict)
    };
    if let Some(rule) = rules.iter().filter(is_about).max_by_key(exact) {
        return PolicyDecision::Rule(rule);
    }
    if guard.is_some() {
        return PolicyDecision::Protected;
    }
    if from == to {
        return PolicyDecision::SameService;
    }
    let closes = |rule: &&NetworkRule| {
        rule.verdict == RuleVerdict::Allow
            && match to {
                // A service's rules also include those for its outgoing connections.
                ConnectionPeer::Service(_) => {
                    matches!(rule.to, RulePeer::Service(_)) && rule.from.is_kind_of(from)
                }
                _ => rule.to.is_kind_of(to) && !guarded.covers_rule(rule),
            }
    };
    rules.iter().find(closes).map_or(PolicyDecision::Open, PolicyDecision::Closed)
}

/// The protected subnet or host port that a connection's destination matches. Tasks can only reach it with an explicit
/// network policy rule.
#[derive(Clone, Copy, Debug)]
enum ProtectedSubnetOrPort {
    Address(Subnet),
    Port(RulePort),
}

impl ProtectedSubnetOrPort {
    /// Whether a rule names the protected destination explicitly, instead of a wider range that includes it.
    fn is_named_by(self, rule: &NetworkRule) -> bool {
        match (self, &rule.to) {
            (Self::Address(guard), RulePeer::Subnet(named)) => contains_subnet(guard, *named),
            (Self::Address(_), _) => false,
            (Self::Port(port), _) => rule.port == Some(port),
        }
    }
}

impl ProtectedDestinations {
    fn of(&self, to: ConnectionPeer<'_>, port: Option<RulePort>) -> Option<ProtectedSubnetOrPort> {
        let (ConnectionPeer::Host(addr) | ConnectionPeer::Outside(addr)) = to else { return None };
        let subnet = self.addresses.iter().find(|guard| guard.offset(addr).is_some());
        let port =
            port.filter(|port| matches!(to, ConnectionPeer::Host(_)) && self.ports.contains(port));
        subnet
            .copied()
            .map(ProtectedSubnetOrPort::Address)
            .or_else(|| port.map(ProtectedSubnetOrPort::Port))
    }

    /// Whether a network policy rule names only protected destinations, such as a cloud metadata service. Such a rule
    /// does not restrict connections to any other destination.
    fn covers_rule(&self, rule: &NetworkRule) -> bool {
        match &rule.to {
            RulePeer::Subnet(named) => {
                self.addresses.iter().any(|guard| contains_subnet(*guard, *named))
            }
            RulePeer::Hosts => rule.port.is_some_and(|port| self.ports.contains(&port)),
            _ => false,
        }
    }
}

fn contains_subnet(outer: Subnet, inner: Subnet) -> bool {
    inner.prefix >= outer.prefix && outer.offset(inner.base).is_some()
}

impl RulePeer {
    /// Whether this selector matches one end of a connection.
    pub fn covers(&self, end: ConnectionPeer<'_>) -> bool {
        match (self, end) {
            (Self::Service(name), ConnectionPeer::Service(other)) => name == other,
            (Self::Any, ConnectionPeer::Service(_))
            | (Self::Hosts, ConnectionPeer::Host(_))
            | (Self::Outside, ConnectionPeer::Outside(_)) => true,
            (Self::Subnet(subnet), ConnectionPeer::Host(addr) | ConnectionPeer::Outside(addr)) => {
                subnet.offset(addr).is_some()
            }
            _ => false,
        }
    }

    /// Whether a connection's source or destination is in the same category as this selector: service, host or external
    /// address. Subnets count as external.
    const fn is_kind_of(&self, end: ConnectionPeer<'_>) -> bool {
        match self {
            Self::Service(_) | Self::Any => matches!(end, ConnectionPeer::Service(_)),
            Self::Hosts => matches!(end, ConnectionPeer::Host(_)),
            Self::Outside | Self::Subnet(_) => matches!(end, ConnectionPeer::Outside(_)),
        }
    }

    const fn specificity(&self) -> u8 {
        match self {
            Self::Any | Self::Hosts | Self::Outside => 0,
            Self::Subnet(subnet) => 1 + subnet.prefix,
            Self::Service(_) => u8::MAX,
        }
    }
}

impl NetworkRule {
    pub fn new(
        verdict: RuleVerdict,
        from: RulePeer,
        to: RulePeer,
        port: Option<RulePort>,
    ) -> Result<Self, String> {
        let example = "`swarm network allow web --to db:5432`";
        match (&from, &to) {
            (RulePeer::Hosts, _) => {
                return Err(
                    "hosts cannot be the source of a rule: they can always reach tasks, for \
                     probes and the reverse proxy"
                        .to_owned(),
                );
            }
            (_, RulePeer::Any) => {
                return Err(format!("name the destination service, as in {example}"));
            }
            (RulePeer::Service(_), _) | (_, RulePeer::Service(_)) => {}
            _ => {
                return Err(format!(
                    "the source or the destination must be the name of a service, as in {example}"
                ));
            }
        }
        Ok(Self { verdict, from, to, port })
    }

    /// The service that owns the rule: the destination if it is a service, otherwise the source.
    pub fn owning_service(&self) -> &str {
        match (&self.to, &self.from) {
            (RulePeer::Service(name), _) | (_, RulePeer::Service(name)) => name,
            // `new` makes no such rules.
            _ => "",
        }
    }

    /// Whether the network policy rule could give access to a protected destination, such as a cloud metadata service or
    /// a host's administration port. Each node configures its own protected destinations, so any address and any port of
    /// the hosts may be protected.
    pub fn may_open_guarded_destination(&self) -> bool {
        self.verdict == RuleVerdict::Allow
            && match self.to {
                RulePeer::Subnet(_) => true,
                RulePeer::Hosts => self.port.is_some(),
                RulePeer::Service(_) | RulePeer::Any | RulePeer::Outside => false,
            }
    }

    /// The services that the rule names, whether they exist or not.
    pub fn services(&self) -> impl Iterator<Item = &str> {
        [&self.from, &self.to].into_iter().filter_map(|peer| match peer {
            RulePeer::Service(name) => Some(name.as_str()),
            _ => None,
        })
    }

    /// Returns the rule with its service names mapped by `name`.
    #[must_use]
    pub fn renamed(self, name: impl Fn(String) -> String) -> Self {
        let anew = |peer| match peer {
            RulePeer::Service(old) => RulePeer::Service(name(old)),
            other => other,
        };
        Self { from: anew(self.from), to: anew(self.to), ..self }
    }
}

pub fn rules_from_labels(labels: &Labels) -> Result<Vec<NetworkRule>, String> {
    let text = labels.get(LABEL_RULES).map_or("", String::as_str);
    let rules = text.split(',').map(str::trim).filter(|rule| !rule.is_empty());
    let read =
        |rule: &str| rule.parse().map_err(|error| format!("the label {LABEL_RULES}: {error}"));
    let rules = rules.map(read).collect::<Result<Vec<NetworkRule>, _>>()?;
    if rules.len() > MAX_RULES {
        return Err(format!("the label {LABEL_RULES}: at most {MAX_RULES} rules are allowed"));
    }
    Ok(rules)
}

/// Prepends network policy rules to a service's rules label, without duplicates.
pub fn add_rules_to_labels(labels: &mut Labels, rules: &[NetworkRule]) {
    let mut texts = Vec::new();
    for text in rules.iter().map(ToString::to_string) {
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    texts.extend(labels.remove(LABEL_RULES).filter(|known| !known.is_empty()));
    labels.insert(LABEL_RULES.to_owned(), texts.join(", "));
}

/// Gives `labels` the rules label of `source`, or none if `source` has none.
pub fn copy_rules_label(labels: &mut Labels, source: &Labels) {
    labels.remove(LABEL_RULES);
    labels.extend(source.get(LABEL_RULES).map(|text| (LABEL_RULES.to_owned(), text.clone())));
}

/// Parses a destination: `db`, `db:5432`, `outside:53/udp`, `192.0.2.0/24:443`.
pub fn parse_destination(text: &str) -> Result<(RulePeer, Option<RulePort>), String> {
    let Some((peer, port)) = text.split_once(':') else { return Ok((text.parse()?, None)) };
    let wrong = || {
        format!(
            "port {port:?} of {text:?}: a number from 1 to 65535 is expected, optionally \
             followed by /udp"
        )
    };
    let (number, protocol) = port.split_once('/').unwrap_or((port, "tcp"));
    let known = [Protocol::Tcp, Protocol::Udp, Protocol::Sctp];
    let protocol = known.into_iter().find(|it| it.as_str() == protocol).ok_or_else(wrong)?;
    let number = number.parse().ok().filter(|number| *number > 0).ok_or_else(wrong)?;
    Ok((peer.parse()?, Some((protocol, number))))
}

impl FromStr for RulePeer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.');
        match text {
            "" => Err("the rule's source or destination is missing: specify a service, `any`, \
                     `hosts`, `outside` or an address"
                .to_owned()),
            "any" => Ok(Self::Any),
            "hosts" => Ok(Self::Hosts),
            "outside" | "0.0.0.0/0" => Ok(Self::Outside),
            _ if text.contains('/') => text.parse().map(Self::Subnet),
            _ => match text.parse() {
                Ok(base) => Ok(Self::Subnet(Subnet { base, prefix: 32 })),
                Err(_) if text.chars().all(is_name) => Ok(Self::Service(text.to_owned())),
                Err(_) => Err(format!("{text:?} is neither a service nor an IPv4 address")),
            },
        }
    }
}

impl fmt::Display for RulePeer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Service(name) => f.write_str(name),
            Self::Any => f.write_str("any"),
            Self::Hosts => f.write_str("hosts"),
            Self::Outside => f.write_str("outside"),
            Self::Subnet(subnet) if subnet.prefix == 32 => subnet.base.fmt(f),
            Self::Subnet(subnet) => subnet.fmt(f),
        }
    }
}

impl fmt::Display for NetworkRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verdict = match self.verdict {
            RuleVerdict::Allow => "allow",
            RuleVerdict::Deny => "deny",
        };
        write!(f, "{verdict} {} --to {}", self.from, self.to)?;
        match self.port {
            Some((Protocol::Tcp, port)) => write!(f, ":{port}"),
            Some((protocol, port)) => write!(f, ":{port}/{}", protocol.as_str()),
            None => Ok(()),
        }
    }
}

impl FromStr for NetworkRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let (verdict, from, to) = match words.as_slice() {
            ["allow", from, "--to", to] => (RuleVerdict::Allow, from, to),
            ["deny", from, "--to", to] => (RuleVerdict::Deny, from, to),
            _ => return Err(format!("{text:?} is not a rule such as `allow web --to db:5432`")),
        };
        let (to, port) = parse_destination(to)?;
        Self::new(verdict, from.parse()?, to, port)
    }
}

#[cfg(test)]
mod tests;
