//! The table `filter` as `iptables -S` prints it, and which packets its rules may drop. This module does no I/O.

use std::collections::{BTreeMap, BTreeSet};

pub(super) const COMMENT: &str = "swarm-overlay";
/// The chain that the engine reserves for the administrator.
pub(super) const USER_CHAIN: &str = "DOCKER-USER";
/// The chain that every engine with iptables has. The names of its other chains begin likewise.
pub(super) const ENGINE_CHAIN: &str = "DOCKER";

/// The options with which a rule still applies to whole classes of packets, such as all new TCP connections on an interface.
const GENERAL_OPTIONS: [&str; 10] =
    ["-i", "-o", "-p", "-d", "-m", "-j", "-g", "--comment", "--reject-with", "--tcp-flags"];

/// The chains of the table.
#[derive(Debug, Default)]
pub(super) struct FilterTable {
    chains: BTreeMap<String, Vec<Rule>>,
    /// The built-in chains whose policy is `DROP`.
    dropping: BTreeSet<String>,
}

/// The words of a rule, without its chain.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Rule(Vec<String>);

/// Which packets a rule may drop, by itself or through the chain that it jumps to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DropScope {
    /// The rule drops no packet.
    Nothing,
    /// The rule drops particular packets, such as those of some clients.
    Particular,
    /// The rule is a firewall's default: it drops what no earlier rule has accepted.
    Default,
}

impl Rule {
    /// Splits a rule into words. A quoted text is one word.
    pub(super) fn parse(text: &str) -> Self {
        let text = text.replace("\\\\", "").replace("\\\"", "");
        let words = text.split('"').enumerate().flat_map(|(index, part)| match index % 2 {
            0 => part.split_whitespace().collect(),
            _ => vec![part],
        });
        Self(words.map(str::to_owned).collect())
    }

    pub(super) fn text(&self) -> String {
        self.0.join(" ")
    }

    /// The value of the first option with a name.
    fn value(&self, option: &str) -> Option<&str> {
        self.0.windows(2).find(|pair| pair[0] == option).map(|pair| pair[1].as_str())
    }

    pub(super) fn target(&self) -> &str {
        self.value("-j").or_else(|| self.value("-g")).unwrap_or_default()
    }

    pub(super) fn is_own(&self) -> bool {
        self.value("--comment") == Some(COMMENT)
    }

    pub(super) fn jumps_to_engine(&self) -> bool {
        self.target().starts_with(ENGINE_CHAIN) && self.target() != USER_CHAIN
    }

    /// Whether the rule singles out particular packets. A negation, such as "all but this network", does not.
    fn is_particular(&self) -> bool {
        let word = |index: usize| self.0.get(index).map_or("", String::as_str);
        (0..self.0.len()).any(|index| {
            let is_negated = index > 0 && word(index - 1) == "!";
            let is_general = match word(index) {
                "--state" | "--ctstate" => word(index + 1).contains("NEW"),
                // A range may include the ports to which clients are redirected.
                "--dport" | "--dports" => word(index + 1).contains(':'),
                option => !option.starts_with('-') || GENERAL_OPTIONS.contains(&option),
            };
            !is_negated && !is_general
        })
    }
}

impl FilterTable {
    pub(super) fn parse(listing: &str) -> Self {
        let mut table = Self::default();
        for line in listing.lines() {
            let mut parts = line.splitn(3, ' ');
            let (Some(command @ ("-P" | "-N" | "-A")), Some(chain)) = (parts.next(), parts.next())
            else {
                continue;
            };
            let rest = parts.next().unwrap_or_default();
            let rules = table.chains.entry(chain.to_owned()).or_default();
            rules.extend((command == "-A").then(|| Rule::parse(rest)));
            table.dropping.extend((command == "-P" && rest == "DROP").then(|| chain.to_owned()));
        }
        table
    }

    pub(super) fn has_chain(&self, chain: &str) -> bool {
        self.chains.contains_key(chain)
    }

    pub(super) fn rules(&self, chain: &str) -> &[Rule] {
        self.chains.get(chain).map_or(&[], Vec::as_slice)
    }

    /// The overlay's rules, each with its chain.
    pub(super) fn own_rules(&self) -> impl Iterator<Item = (&str, &Rule)> {
        let all = self
            .chains
            .iter()
            .flat_map(|(chain, rules)| rules.iter().map(move |it| (&**chain, it)));
        all.filter(|(_, rule)| rule.is_own())
    }

    /// Whether a built-in chain has the policy `DROP`, or any rule of another program.
    pub(super) fn is_filtered(&self, chain: &str) -> bool {
        self.dropping.contains(chain) || self.rules(chain).iter().any(|rule| !rule.is_own())
    }

    pub(super) fn has_engine_rules_for(&self, bridge: &str) -> bool {
        let mut foreign = self.chains.values().flatten().filter(|rule| !rule.is_own());
        self.rules("FORWARD").iter().any(Rule::jumps_to_engine)
            && foreign.any(|rule| rule.value("-i") == Some(bridge))
    }

    /// Returns which packets a rule may drop. The kernel refuses loops of chains, so the recursion ends.
    pub(super) fn drop_scope(&self, rule: &Rule) -> DropScope {
        let of_target = match rule.target() {
            "DROP" | "REJECT" => DropScope::Default,
            chain => {
                // ufw has a chain that drops all packets but those for this host.
                let returns_local =
                    |it: &Rule| it.target() == "RETURN" && it.value("--dst-type") == Some("LOCAL");
                let rules = self.rules(chain).iter().take_while(|it| !returns_local(it));
                rules.map(|it| self.drop_scope(it)).max().unwrap_or(DropScope::Nothing)
            }
        };
        if rule.is_particular() { of_target.min(DropScope::Particular) } else { of_target }
    }
}
