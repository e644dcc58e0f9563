//! Authorizes changes of a service's network policy rules, whether they come by command, by label or by rollback. A
//! deployer can neither remove nor override what an admin set, and cannot open a protected destination.

use swarm_domain::network::rule::{NetworkRule, PolicyDecision, RuleVerdict};
use swarm_domain::{Service, ServiceSpec};

use super::{AuthorizationResult, Authorizer};
use crate::access::authorship::stored_rules;

impl Authorizer<'_> {
    /// Authorizes the network policy rules that a service has after a change; `spec` is its spec after the change.
    pub(super) fn check_network_rules(
        &self,
        new: &Service,
        spec: &ServiceSpec,
    ) -> AuthorizationResult {
        let (state, name) = (self.state, &new.name);
        let old = state.service(new.id).and_then(|it| Some((it, state.current_spec(it)?)));
        let admin_rules = old.map(|(it, _)| state.admin_rules_of(it)).unwrap_or_default();
        // A service that is created again has no rules. A canary inherits them again.
        if let Some(rule) = admin_rules.first().filter(|_| new.removing && spec.canary().is_none())
        {
            return Err(format!(
                "only an admin may remove service {name}, because an admin gave it the network \
                 rule `{rule}`: scale it to 0, or ask an admin to remove it"
            ));
        }
        let after = stored_rules(new, spec);
        if let Some(rule) = admin_rules.iter().find(|rule| !after.contains(rule)) {
            return Err(format!(
                "an admin set the network rule `{rule}` of service {name}: ask an admin to change it"
            ));
        }
        // The label and the commands are compared separately: a copy of an admin's rule would outlive the original. Only
        // a managed canary may have such a copy, because it is removed with its primary service.
        let same_kind = old.filter(|(_, it)| {
            it.managed_canary_of().is_none() || spec.managed_canary_of().is_some()
        });
        let mut known = same_kind.map(|(_, it)| it.label_rules()).unwrap_or_default();
        known.extend(
            state.primary_of_managed(spec).into_iter().flat_map(|it| it.spec.label_rules()),
        );
        let in_label = spec.label_rules();
        let had_by_command = |rule| old.is_some_and(|(it, _)| it.rules.contains(rule));
        let by_command = new.rules.iter().filter(|rule| !had_by_command(*rule));
        let inherited = state.inherited_admin_rules(spec);
        in_label.difference(&known).chain(by_command).try_for_each(|rule| {
            check_new_rule(name, rule, &admin_rules)?;
            match rule.verdict {
                RuleVerdict::Allow if rule.owning_service() == name.as_str() => {
                    check_new_rule(name, rule, &inherited)
                }
                RuleVerdict::Allow | RuleVerdict::Deny => Ok(()),
            }
        })
    }
}

fn check_new_rule(
    service: &str,
    rule: &NetworkRule,
    admin_rules: &[NetworkRule],
) -> AuthorizationResult {
    let reason = if rule.may_open_guarded_destination() {
        "names an address or a port of the hosts".to_owned()
    } else {
        match rule.overridden_decisions(admin_rules).first() {
            Some(PolicyDecision::Rule(other)) => format!("overrides an admin's rule `{other}`"),
            Some(PolicyDecision::Closed(other)) => {
                format!("allows more than an admin's rule `{other}`")
            }
            Some(_) | None => return Ok(()),
        }
    };
    Err(format!(
        "only an admin may give service {service} the network rule `{rule}`, which {reason}: \
         remove the rule, or ask an admin to add it"
    ))
}
