//! Rewrites network policy rules so that a one-off task has the identity of the service that it copies.

use swarm_domain::Service;
use swarm_domain::network::rule::{NetworkRule, RulePeer};

use super::canaries::allow_other_versions;
use crate::State;

impl State {
    /// Returns the network policy rules that nodes enforce for a service: the rules that users wrote, expanded to name
    /// every canary and one-off task that they cover.
    pub(crate) fn enforced_rules(&self, service: &Service) -> Vec<NetworkRule> {
        if self.one_off_versions.is_empty() {
            return self.rules_with_canaries(service);
        }
        let template = self.current_spec(service).and_then(|it| it.one_off_template());
        let mut rules = match template.and_then(|it| self.service_named(&it.service)) {
            Some(template) => self.rules_for_one_off(template, &service.name),
            // A one-off task that outlasts its service keeps the rules with which it was created.
            None => self.rules_with_canaries(service),
        };
        let copies: Vec<_> = rules.iter().flat_map(|it| self.for_one_off_sources(it)).collect();
        rules.extend(copies);
        allow_other_versions(&mut rules, service, &self.one_offs_of(&service.name));
        rules.sort_unstable();
        rules.dedup();
        rules
    }

    /// Returns a service's network policy rules, rewritten to apply to one of its one-off tasks, which is represented by
    /// an internal service of its own.
    pub fn rules_for_one_off(&self, template: &Service, one_off: &str) -> Vec<NetworkRule> {
        let rename = |name: String| if name == template.name { one_off.to_owned() } else { name };
        self.rules_with_canaries(template).into_iter().map(|rule| rule.renamed(rename)).collect()
    }

    /// Copies a network policy rule between two services, once for each one-off task of the source service.
    fn for_one_off_sources(&self, rule: &NetworkRule) -> Vec<NetworkRule> {
        let (RulePeer::Service(source), RulePeer::Service(_)) = (&rule.from, &rule.to) else {
            return Vec::new();
        };
        let from =
            self.one_offs_of(source).into_iter().map(|it| RulePeer::Service(it.name.clone()));
        from.map(|from| NetworkRule { from, ..rule.clone() }).collect()
    }
}
