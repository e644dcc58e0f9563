//! Finds out whether one network policy rule reverses what other rules decide.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use super::{ConnectionPeer, NetworkRule, PolicyDecision, ProtectedDestinations, RulePeer, decide};

impl NetworkRule {
    /// Lists the decisions of the existing network policy rules that this new rule would reverse for at least one
    /// connection. These are both decisions by a matching rule and the default denials that an `allow` rule implies.
    pub fn overridden_decisions<'r>(&self, rules: &'r [Self]) -> Vec<PolicyDecision<'r>> {
        let mut overridden = Vec::new();
        let combined: Vec<Self> = rules.iter().chain([self]).cloned().collect();
        let sources = representatives(&self.from, combined.iter().map(|it| &it.from));
        let destinations = representatives(&self.to, combined.iter().map(|it| &it.to));
        let ports = combined.iter().map(|it| it.port);
        let ports: BTreeSet<_> =
            ports.filter(|it| self.port.is_none() || *it == self.port).collect();
        // Each node has its own protected destinations. They only deny more, whichever rule decides.
        let unprotected = ProtectedDestinations::default();
        for ends in sources.iter().flat_map(|from| destinations.iter().map(|to| (*from, *to))) {
            for port in &ports {
                let before = decide(rules, ends, *port, &unprotected);
                if matches!(before, PolicyDecision::Rule(_) | PolicyDecision::Closed(_))
                    && before.permits() != decide(&combined, ends, *port, &unprotected).permits()
                    && !overridden.contains(&before)
                {
                    overridden.push(before);
                }
            }
        }
        overridden
    }
}

/// Returns example connection sources or destinations that a network policy `selector` matches. There is one example for
/// each class of peers that the selectors of all rules (`all`) can tell apart.
fn representatives<'a>(
    selector: &RulePeer,
    all: impl Iterator<Item = &'a RulePeer>,
) -> Vec<ConnectionPeer<'a>> {
    let mut names = BTreeSet::from([""]);
    let mut addresses = BTreeSet::from([Ipv4Addr::UNSPECIFIED]);
    for peer in all {
        match peer {
            RulePeer::Service(name) => names.extend([name.as_str()]),
            RulePeer::Subnet(subnet) => {
                let next = u32::try_from(u64::from(u32::from(subnet.base)) + subnet.size());
                addresses.extend(next.ok().map(Ipv4Addr::from).into_iter().chain([subnet.base]));
            }
            RulePeer::Any | RulePeer::Hosts | RulePeer::Outside => {}
        }
    }
    let addresses = addresses
        .into_iter()
        .flat_map(|it| [ConnectionPeer::Host(it), ConnectionPeer::Outside(it)]);
    let ends = names.into_iter().map(ConnectionPeer::Service).chain(addresses);
    ends.filter(|end| selector.covers(*end)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_overrides_others_only_if_it_reverses_one_of_their_decisions() {
        for (existing, added, overrides) in [
            ("deny web --to outside", "allow web --to outside:443", true),
            ("deny web --to outside", "allow web --to hosts", false),
            ("deny web --to outside", "deny web --to 192.0.2.0/24", false),
            ("deny web --to 192.0.2.0/24", "allow web --to outside", false),
            ("deny any --to db:22", "allow web --to db", true),
            ("deny any --to db:22", "allow web --to db:5432", false),
            ("allow web --to db:5432", "allow any --to db", true),
            ("allow web --to db:5432", "allow web --to db", true),
            ("allow web --to db:5432", "deny any --to db", false),
            ("allow web --to db:5432", "deny web --to db:5432", true),
            ("allow web --to db:5432", "allow db --to outside:443", false),
            ("allow 192.0.2.0/25 --to web", "allow outside --to web", true),
            ("allow 192.0.2.0/25 --to web", "allow 192.0.2.0/24 --to web", true),
            ("allow 192.0.2.0/25 --to web", "allow 192.0.2.7 --to web", false),
        ] {
            let rules: [NetworkRule; 1] = [existing.parse().unwrap()];
            let found = added.parse::<NetworkRule>().unwrap().overridden_decisions(&rules);
            assert_eq!(!found.is_empty(), overrides, "{existing}, {added}");
        }
    }
}
