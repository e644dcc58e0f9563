//! Records with each change of a service which of its network policy rules and volume mounts came from a deployer, so
//! that what an admin set can be told apart later.

use std::collections::BTreeSet;
use std::sync::Arc;

use swarm_domain::access::ChangeAuthorRole;
use swarm_domain::admission::volume_limits;
use swarm_domain::network::rule::{NetworkRule, PolicyDecision};
use swarm_domain::{Service, ServiceSpec, SpecVersion};

use crate::{Change, Object, State};

/// Returns the network policy rules that a service has with a given spec: the rules in the spec's labels, and the rules
/// that were added by command.
pub(crate) fn stored_rules(service: &Service, spec: &ServiceSpec) -> BTreeSet<NetworkRule> {
    spec.label_rules().into_iter().chain(service.rules.iter().cloned()).collect()
}

impl State {
    /// The network policy rules of a service that an admin set. Rules that earlier releases stored count as an admin's.
    pub fn admin_rules_of(&self, service: &Service) -> Vec<NetworkRule> {
        let spec = self.current_spec(service);
        let rules = spec.map(|spec| stored_rules(service, spec)).unwrap_or_default();
        // A canary's label may hold a copy of its primary service's rules.
        let own = rules.into_iter().filter(|rule| rule.owning_service() == service.name);
        own.filter(|rule| !service.deployer_rules.contains(rule)).collect()
    }

    /// Returns the admin-set network policy rules that a canary inherits from its primary service, rewritten to name the
    /// canary. Empty if the spec is not that of a canary.
    pub(crate) fn inherited_admin_rules(&self, spec: &ServiceSpec) -> Vec<NetworkRule> {
        let Some(primary) = self.primary_of(spec).map(|it| it.service) else { return Vec::new() };
        let rename = |name: String| if name == primary.name { spec.name.clone() } else { name };
        self.admin_rules_of(primary).into_iter().map(|rule| rule.renamed(rename)).collect()
    }

    /// Records in the services and spec versions in `changes` whether an admin or a deployer added each new network
    /// policy rule and volume mount. Fails if an admin adds a rule that a deployer's rule would override.
    pub fn record_authorship(
        &self,
        author: ChangeAuthorRole,
        changes: &mut [Change],
    ) -> Result<(), String> {
        let mut versions = Vec::new();
        for change in changes.iter_mut() {
            if let Change::Put { object: Object::SpecVersion(version), .. } = change
                && self.spec(version.service, version.number).is_none()
                // A one-off task has the limits of the service that it copies.
                && !version.spec.is_one_off()
            {
                let policy = self.cluster.as_ref().map(|it| it.spec.spec_policy());
                let before = self.predecessor(version);
                let limits = volume_limits(version, before, author, &policy.unwrap_or_default());
                Arc::make_mut(version).volume_limits = limits;
                versions.push(Arc::clone(version));
            }
        }
        for change in changes {
            let Change::Put { object: Object::Service(service), .. } = change else { continue };
            let new = versions.iter().find(|it| it.service == service.id);
            let Some(version) = new.or_else(|| self.spec(service.id, service.current)) else {
                continue;
            };
            let rules = self.deployer_rules_after(author, service, &version.spec)?;
            Arc::make_mut(service).deployer_rules = rules;
        }
        Ok(())
    }

    /// Returns the spec version from which a new spec version inherits the limits on the host paths that its named
    /// volumes may expose. That is the service's current version or, for a new canary, the current version of its primary
    /// service.
    fn predecessor(&self, version: &SpecVersion) -> Option<&SpecVersion> {
        let primary = || self.primary_of(&version.spec).map(|it| it.service);
        let service = self.service(version.service).or_else(primary)?;
        self.spec(service.id, service.current).map(Arc::as_ref)
    }

    /// Returns the network policy rules of a service that, after a change, count as set by an account with the deployer
    /// role rather than by an admin. A removed rule stays listed until the rules change again, so that it still counts as
    /// a deployer's rule if a rollback restores it.
    fn deployer_rules_after(
        &self,
        author: ChangeAuthorRole,
        service: &Service,
        spec: &ServiceSpec,
    ) -> Result<Vec<NetworkRule>, String> {
        let old = self.service(service.id);
        let before = old.and_then(|it| Some(stored_rules(it, self.current_spec(it)?)));
        let (before, after) = (before.unwrap_or_default(), stored_rules(service, spec));
        let mut owned = service.deployer_rules.clone();
        if author == ChangeAuthorRole::Admin {
            // An admin who adds a deployer's manual rule to the label takes it over.
            let had = old.and_then(|it| self.current_spec(it)).map(|it| it.label_rules());
            let (had, has) = (had.unwrap_or_default(), spec.label_rules());
            owned
                .retain(|rule| had.contains(rule) || !has.contains(rule) || !before.contains(rule));
        }
        if before == after {
            return Ok(owned);
        }
        owned.retain(|rule| before.contains(rule));
        let added: Vec<NetworkRule> = after.difference(&before).cloned().collect();
        if author == ChangeAuthorRole::Deployer {
            return Ok([owned, added].concat());
        }
        let (of_deployers, of_admins): (Vec<_>, Vec<_>) =
            after.into_iter().partition(|rule| owned.contains(rule));
        for rule in of_deployers {
            for decision in rule.overridden_decisions(&of_admins) {
                if let PolicyDecision::Rule(new) = decision
                    && added.contains(new)
                {
                    return Err(format!(
                        "a deployer gave service {} the rule `{rule}`, which would override \
                         `{new}`: remove it first, or keep it as an exception with `swarm network \
                         {rule}`",
                        service.name
                    ));
                }
            }
        }
        Ok(owned)
    }
}
