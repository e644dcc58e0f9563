//! Network policy: adds and removes the rules that users manage by command rather than in stack files, and keeps
//! the rules in labels that an update must not drop.

use std::sync::Arc;

use swarm_domain::access::stack_of;
use swarm_domain::network::rule::{
    LABEL_RULES, MAX_RULES, NetworkRule, RulePeer, RuleVerdict, add_rules_to_labels,
    copy_rules_label,
};
use swarm_domain::{Service, ServiceSpec};
use swarm_state::{Change, Object, Precondition, State};

use crate::error::Error;
use crate::{App, ChangeOrigin, RequestStateSnapshot, lookup};

/// Adds a network policy rule to a service. An allow rule replaces the matching deny rule, and vice versa.
pub async fn add(app: &App, by: &ChangeOrigin, text: &str, rule: NetworkRule) -> Result<(), Error> {
    change(app, by, text, rule, |read, service, rule| {
        let known = |name: &str| read.view.rule_service(name).map(|it| it.name.clone());
        for name in rule.services() {
            known(name).map_err(Error::missing)?;
        }
        if matches!(rule.to, RulePeer::Service(_)) && !service.instances.is_empty() {
            let text = format!("{} is an external service: use its IP address in the rule instead of its name", service.name);
            return Err(Error::invalid(text));
        }
        check_canary(&read.view, service, &rule)?;
        // Use the services' canonical names.
        let rule = rule.renamed(|name| known(&name).unwrap_or(name));
        if rule.to_string().parse().as_ref() != Ok(&rule) {
            let text =
                "the name of this service has a special meaning in network policy rules: rename \
                 the service";
            return Err(Error::invalid(text));
        }
        let is_opposite = |it: &NetworkRule| {
            (&it.from, &it.to, it.port) == (&rule.from, &rule.to, rule.port)
                && it.verdict != rule.verdict
        };
        let declared = read.view.rules_of(service).into_iter().find(is_opposite);
        if let Some(other) = declared.filter(|other| !service.rules.contains(other)) {
            let text = format!("the stack file of {} has a conflicting rule: {other}; change it there", service.name);
            return Err(Error::conflict(text));
        }
        let mut rules = service.rules.clone();
        rules.retain(|it| !is_opposite(it));
        if rules.contains(&rule) {
            return Ok(rules);
        }
        if rules.len() >= MAX_RULES {
            let text = format!("{} already has the maximum of {MAX_RULES} rules", service.name);
            return Err(Error::invalid(text));
        }
        rules.push(rule);
        Ok(rules)
    })
    .await
}

/// Rejects an `allow` network policy rule on a canary service that the cluster manages. The rule would have no effect,
/// because the canary uses the rules of its primary service.
fn check_canary(state: &State, owner: &Service, rule: &NetworkRule) -> Result<(), Error> {
    let primary = state.current_spec(owner).and_then(|spec| state.primary_of_managed(spec));
    let Some(primary) = primary.filter(|_| rule.verdict == RuleVerdict::Allow) else {
        return Ok(());
    };
    let (name, of) = (&owner.name, &primary.service.name);
    Err(Error::invalid(format!(
        "{name} is a canary and has the rules of {of}: name {of} in the rule"
    )))
}

/// Removes a network policy rule that was added to a service manually rather than in its stack file.
pub async fn remove(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    rule: NetworkRule,
) -> Result<(), Error> {
    change(app, by, text, rule, |read, service, rule| {
        let mut rules = service.rules.clone();
        rules.retain(|it| *it != rule);
        if rules.len() < service.rules.len() {
            return Ok(rules);
        }
        let is_declared = read.view.rules_of(service).contains(&rule);
        let where_else = if is_declared {
            "the rule is defined in the stack file: remove it there"
        } else {
            "`swarm network rules` lists the existing rules"
        };
        let text =
            format!("{} has no such manually added rule: {rule}; {where_else}", service.name);
        Err(Error::missing(text))
    })
    .await
}

/// Updates the network policy rules that were added to a service manually rather than in its stack file.
async fn change(
    app: &App,
    by: &ChangeOrigin,
    text: &str,
    rule: NetworkRule,
    next: impl Fn(&RequestStateSnapshot, &Service, NetworkRule) -> Result<Vec<NetworkRule>, Error>
    + Sync,
) -> Result<(), Error> {
    let decide = |read: &RequestStateSnapshot| {
        let found = lookup::service(&read.view, text);
        let service = found.map_err(|error| match read.view.rule_service(text) {
            Err(words) => Error::missing(words),
            Ok(_) => error,
        })?;
        let (owner, name) = (rule.owning_service(), &service.name);
        if !owner.eq_ignore_ascii_case(name) {
            let text = format!("the rule belongs to the service {owner}, not to {name}");
            return Err(Error::invalid(text));
        }
        let rules = next(read, service, rule.clone())?;
        // An admin who adds a deployer's rule again takes it over.
        let mut deployer_rules = service.deployer_rules.clone();
        deployer_rules.retain(|it| !(by.caller.is_admin() && *it == rule && rules.contains(it)));
        if rules == service.rules && deployer_rules == service.deployer_rules {
            return Ok(Vec::new());
        }
        let next = Service { rules, deployer_rules, ..(**service).clone() };
        let expect = Precondition::SpecAt(service.meta.spec_revision);
        Ok(vec![Change::Put { object: Object::Service(Arc::new(next)), expect }])
    };
    app.change(by, decide).await
}

/// Keeps a service's network policy rules from its stack file if an update from a Docker client contains no rules. Docker
/// clients ignore the keys `x-allow` and `x-deny`, so the rules may still be in the stack file. Returns a warning if
/// rules were kept.
pub fn keep_stack_file_rules(current: &ServiceSpec, spec: &mut ServiceSpec) -> Option<String> {
    let rules = current.labels.get(LABEL_RULES).filter(|text| !text.trim().is_empty())?;
    if stack_of(&current.labels).is_empty() || spec.labels.contains_key(LABEL_RULES) {
        return None;
    }
    copy_rules_label(&mut spec.labels, &current.labels);
    Some(format!(
        "service {} keeps its network rules ({rules}), because this client does not send x-allow \
         and x-deny: change them with `swarm stack deploy -c FILE {}`, or set the label {LABEL_RULES} to \"\"",
        spec.name,
        stack_of(&current.labels)
    ))
}

/// Preserves the admins' current network policy rules when a deployer rolls a service back. Rules that an admin has added
/// since are added to the previous spec, and rules that an admin has removed are removed from it.
pub(crate) fn keep_admin_rules_in_rollback(
    state: &State,
    service: &Service,
    current: &ServiceSpec,
    spec: &mut ServiceSpec,
) {
    let had = current.label_rules();
    let (restored, revoked): (Vec<_>, Vec<_>) = spec
        .label_rules()
        .into_iter()
        .partition(|rule| had.contains(rule) || service.deployer_rules.contains(rule));
    if !revoked.is_empty() {
        spec.labels.remove(LABEL_RULES);
        if !restored.is_empty() {
            add_rules_to_labels(&mut spec.labels, &restored);
        }
    }
    spec.keep_admin_rules(current, &state.admin_rules_of(service));
}
