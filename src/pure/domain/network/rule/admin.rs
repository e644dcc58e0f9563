//! Keeps the rules that an admin set in a service's label when a deployer writes a new spec.

use std::collections::BTreeSet;

use super::{NetworkRule, add_rules_to_labels, copy_rules_label, rules_from_labels};
use crate::ServiceSpec;

#[doc(hidden)]
impl ServiceSpec {
    /// The network policy rules in the spec's label. Specs with invalid rules are never accepted.
    pub fn label_rules(&self) -> BTreeSet<NetworkRule> {
        rules_from_labels(&self.labels).unwrap_or_default().into_iter().collect()
    }

    /// Copies into this new service spec the network policy rules that an admin set in the current spec and that the new
    /// spec omits. The update then neither removes these rules nor fails. Returns a note for the user if any rule was
    /// copied.
    pub fn keep_admin_rules(
        &mut self,
        current: &Self,
        admin_rules: &[NetworkRule],
    ) -> Option<String> {
        let (had, wanted) = (current.label_rules(), self.label_rules());
        let omitted =
            admin_rules.iter().filter(|rule| had.contains(rule) && !wanted.contains(rule));
        let omitted: Vec<NetworkRule> = omitted.cloned().collect();
        if omitted.is_empty() {
            return None;
        }
        add_rules_to_labels(&mut self.labels, &omitted);
        if self.label_rules() == had {
            copy_rules_label(&mut self.labels, &current.labels);
        }
        let texts: Vec<String> = omitted.iter().map(ToString::to_string).collect();
        let (name, texts) = (&self.name, texts.join(", "));
        Some(format!("service {name} keeps the network rules that an admin has set: {texts}"))
    }
}
