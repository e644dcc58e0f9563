//! Rewrites network policy rules so that they cover canaries.
//!
//! Agents match rules against service names and know nothing of canaries. The managers therefore send rules that name each
//! canary, which agents of earlier releases enforce as well.

use swarm_domain::Service;
use swarm_domain::network::rule::{NetworkRule, RulePeer, RuleVerdict};

use crate::State;

impl State {
    /// The rules of a service, rewritten for canaries. A canary has the rules of its primary service, and a rule about a
    /// source service also covers that service's canaries.
    pub(super) fn rules_with_canaries(&self, service: &Service) -> Vec<NetworkRule> {
        if self.canary_versions.is_empty() {
            return self.rules_of(service);
        }
        let spec = self.current_spec(service);
        let primary = spec.and_then(|it| self.primary_of(it)).map(|it| &**it.service);
        let (identity, mut rules) = match (primary, spec.and_then(|it| it.canary())) {
            (Some(primary), _) => (primary.name.clone(), self.rules_of(primary)),
            // Without its primary service, a canary keeps the copy of the rules in its own label.
            (None, Some(canary)) => (canary.of, self.rules_of(service)),
            (None, None) => (service.name.clone(), self.rules_of(service)),
        };
        for rule in &mut rules {
            let owner =
                if matches!(rule.to, RulePeer::Service(_)) { &mut rule.to } else { &mut rule.from };
            if matches!(owner, RulePeer::Service(name) if *name == identity) {
                *owner = RulePeer::Service(service.name.clone());
            }
        }
        let for_canaries: Vec<_> =
            rules.iter().flat_map(|it| self.for_canary_sources(it)).collect();
        rules.extend(for_canaries);
        if primary.is_some() {
            rules.extend(self.own_rules(service));
        }
        let versions = self.canaries_of(&identity).into_iter().map(|it| &**it).chain(primary);
        let others: Vec<_> = versions.filter(|it| it.id != service.id).collect();
        if primary.is_some() || identity == service.name {
            allow_other_versions(&mut rules, service, &others);
        }
        rules.sort_unstable();
        rules.dedup();
        rules
    }

    /// Returns a service's effective network policy rules, without those that it inherits as a canary. For a canary
    /// created by `swarm service update --canary`, only its own `deny` rules count, so that it never has more access than
    /// its primary service. For any canary, an `allow` rule from an account with the deployer role is ignored if it would
    /// override an admin's rule for the primary service.
    pub fn own_rules(&self, service: &Service) -> Vec<NetworkRule> {
        let mut rules = self.rules_of(service);
        if let Some(spec) = self.current_spec(service).filter(|it| self.primary_of(it).is_some()) {
            let is_managed = spec.managed_canary_of().is_some();
            let inherited = self.inherited_admin_rules(spec);
            let overrides_admin = |rule: &NetworkRule| {
                service.deployer_rules.contains(rule)
                    && !rule.overridden_decisions(&inherited).is_empty()
            };
            rules.retain(|rule| {
                rule.owning_service() == service.name
                    && (rule.verdict == RuleVerdict::Deny || !is_managed && !overrides_admin(rule))
            });
        }
        rules
    }

    /// Copies a network policy rule between two services, once for each canary of the source service.
    fn for_canary_sources(&self, rule: &NetworkRule) -> Vec<NetworkRule> {
        let (RulePeer::Service(source), RulePeer::Service(_)) = (&rule.from, &rule.to) else {
            return Vec::new();
        };
        let from =
            self.canaries_of(source).into_iter().map(|it| RulePeer::Service(it.name.clone()));
        from.map(|from| NetworkRule { from, ..rule.clone() }).collect()
    }
}

/// Adds network policy rules that allow a service's canaries or one-off tasks to connect to the service, as the service's
/// own tasks may.
pub(super) fn allow_other_versions(
    rules: &mut Vec<NetworkRule>,
    service: &Service,
    others: &[&Service],
) {
    let is_between_services = |rule: &&NetworkRule| {
        matches!(
            (&rule.from, &rule.to),
            (RulePeer::Service(_) | RulePeer::Any, RulePeer::Service(_))
        )
    };
    if others.is_empty() || !rules.iter().any(|rule| is_between_services(&rule)) {
        return;
    }
    let is_open =
        rules.iter().filter(is_between_services).all(|it| it.verdict == RuleVerdict::Deny);
    let sources = others.iter().map(|it| RulePeer::Service(it.name.clone()));
    // The first `allow` rule denies all other sources by default. `any` restores the default, and loses to every `deny`.
    rules.extend(sources.chain(is_open.then_some(RulePeer::Any)).map(|from| NetworkRule {
        verdict: RuleVerdict::Allow,
        from,
        to: RulePeer::Service(service.name.clone()),
        port: None,
    }));
}
