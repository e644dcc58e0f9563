//! Converts network policy rules (`x-allow`, `x-deny`) to labels of the services that own them.

use std::collections::BTreeMap;

use swarm_domain::labels::extensions;
use swarm_domain::network::rule::{NetworkRule, add_rules_to_labels};
use swarm_domain::text::spelling::is_misspelling;

use super::StackService;
use super::fields::YamlMappingReader;

/// The top-level keys of a stack file that hold network policy rules, each with its action: `allow` or `deny`.
pub(super) const FIELDS: [(&str, &str); 2] =
    [(extensions::ALLOW, "allow"), (extensions::DENY, "deny")];

/// Reads the top-level rules of a stack file, such as `web --to db:5432`, and adds them to the services' labels.
pub(super) fn read(services: &mut BTreeMap<String, StackService>, file: &YamlMappingReader<'_>) {
    let mut all = Vec::new();
    for (field, verdict) in FIELDS {
        all.extend(
            file.parsed_list(field, |text| parse_rule(&format!("{verdict} {text}"), services)),
        );
    }
    declare(services, all);
}

/// Parses a rule, checks that the file defines its services, and qualifies their names with the stack's name.
fn parse_rule(
    text: &str,
    services: &BTreeMap<String, StackService>,
) -> Result<NetworkRule, String> {
    let rule: NetworkRule = text.parse()?;
    for name in rule.services().filter(|name| !services.contains_key(*name)) {
        // The other side of a rule may be a service of another stack, given by its full name.
        if name == rule.owning_service() || !name.contains('_') {
            let near = services.keys().find(|it| is_misspelling(&it.to_lowercase(), name));
            let near = near.map(|near| format!(": did you mean `{near}`?")).unwrap_or_default();
            return Err(format!("there is no service `{name}` in the file{near}"));
        }
    }
    Ok(rule.renamed(|name| services.get(&name).map_or(name, |it| it.spec.name.clone())))
}

/// Stores each network policy rule of a stack file as a label on the service that owns the rule.
pub(super) fn declare(
    services: &mut BTreeMap<String, StackService>,
    rules: impl IntoIterator<Item = NetworkRule>,
) {
    let mut rules_by_owner: BTreeMap<String, Vec<NetworkRule>> = BTreeMap::new();
    for rule in rules {
        rules_by_owner.entry(rule.owning_service().to_owned()).or_default().push(rule);
    }
    for service in services.values_mut() {
        let Some(rules) = rules_by_owner.remove(&service.spec.name) else { continue };
        add_rules_to_labels(&mut service.spec.labels, &rules);
    }
}
