//! Decides where each variable of edited stack files gets its value, so that no default silently replaces a running value.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::recovery::{marker, recover_variables};
use super::{ComposeTemplate, DeployedStack};
use crate::compose::expand_one;
use crate::diagnostics::{SourcePosition, VariableUse};
use crate::tree::YamlNode;

/// What is known about the value of a variable in edited stack files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VariableValue {
    /// The user has set the variable, or has chosen to leave it unset.
    Given,
    Stored(String),
    /// The running services have this value.
    Deployed(String),
    /// The variable has a default, or is used only where it was used before. It may stay unset if the stored files then give
    /// these services, which have used it, as they run.
    Unverified(BTreeSet<String>),
    /// The value is not known.
    Missing,
}

/// Finds the values of the variables in edited stack files.
pub(super) struct VariableResolver<'a> {
    deployed: DeployedStack<'a>,
    before: &'a ComposeTemplate,
    after: &'a ComposeTemplate,
    given: &'a BTreeMap<String, Option<String>>,
    recovered: BTreeMap<String, String>,
    /// The beginnings of the key paths of the services whose profiles are not active.
    inactive: BTreeSet<String>,
    /// The key paths of the texts that have variables, and are as they were deployed.
    kept_texts: BTreeSet<&'a str>,
    /// The variables that the edited files use only where that has no effect.
    irrelevant: BTreeSet<&'a str>,
    has_extends: bool,
    found: BTreeMap<String, (VariableValue, SourcePosition)>,
}

impl<'a> VariableResolver<'a> {
    pub(super) fn new(
        deployed: DeployedStack<'a>,
        before: &'a ComposeTemplate,
        after: &'a ComposeTemplate,
        given: &'a BTreeMap<String, Option<String>>,
        profiles: &[String],
    ) -> Self {
        let is_inactive = |service: &YamlNode| {
            let own = service.items("profiles");
            let is_active =
                |it: &YamlNode| profiles.iter().any(|name| it.text() == Some(name) || name == "*");
            !own.is_empty() && !own.iter().any(is_active)
        };
        let inactive = after.services().filter(|(_, service)| is_inactive(service));
        let inactive = inactive.map(|(key, _)| format!("services.{key}.")).collect();
        let mut resolver = Self {
            deployed,
            before,
            after,
            given,
            inactive,
            recovered: BTreeMap::new(),
            kept_texts: after.texts.iter().map(|it| &*it.0).collect(),
            irrelevant: BTreeSet::new(),
            has_extends: deployed.files.iter().any(|it| it.text.contains("extends")),
            found: BTreeMap::new(),
        };
        for used in after.uses.values().flatten() {
            if !resolver.is_unchanged(used) || resolver.is_replaced(&used.name) {
                resolver.kept_texts.remove(&*used.path);
            }
        }
        let irrelevant =
            after.uses.iter().filter(|(_, uses)| uses.iter().all(|it| resolver.has_no_effect(it)));
        resolver.irrelevant = irrelevant.map(|(name, _)| name.as_str()).collect();
        let mut recovered = recover_variables(deployed, before);
        recovered.retain(|name, value| !resolver.is_edited_default(name, value));
        Self { recovered, ..resolver }
    }

    /// Whether a running value is only the default of the stored files, and the edited files may have another default.
    fn is_edited_default(&self, name: &str, value: &str) -> bool {
        let edited = || self.after.uses_of(name);
        edited().any(|it| !self.is_unchanged(it))
            && edited().all(|it| expand_one(&it.text, name, None).is_some())
            && self.before.uses_of(name).all(|it| {
                expand_one(&it.text, name, None) == expand_one(&it.text, name, Some(value))
            })
    }

    /// Returns the value with which a variable is interpolated. A variable whose value does not matter gets a marker.
    pub(super) fn lookup(&self, name: &str) -> Option<String> {
        if let Some(value) = self.given.get(name) {
            return value.clone();
        }
        if let Some(value) = self.deployed.variables.0.get(name) {
            return Some(value.clone());
        }
        let is_irrelevant = self.irrelevant.contains(name);
        self.recovered.get(name).cloned().or_else(|| is_irrelevant.then(|| marker(name)))
    }

    /// Records what is known about the variables with these uses.
    pub(super) fn classify(&mut self, uses: &[VariableUse]) {
        let mut with_new_default = BTreeSet::new();
        for used in uses {
            if used.name == "PWD" || self.has_no_effect(used) {
                continue;
            }
            let value = self.known(&used.name).unwrap_or_else(|| {
                let earlier = || self.before.uses_of(&used.name);
                if self.is_unchanged(used) {
                    VariableValue::Unverified(self.services_affected_by(used))
                } else if expand_one(&used.text, &used.name, None).is_none() {
                    VariableValue::Missing
                } else if !with_new_default.insert(&used.name) {
                    // The first such use has recorded what follows from the earlier ones.
                    VariableValue::Unverified(BTreeSet::new())
                } else if earlier().any(|it| self.has_no_effect(it)) {
                    VariableValue::Missing
                } else {
                    VariableValue::Unverified(
                        earlier().flat_map(|it| self.services_affected_by(it)).collect(),
                    )
                }
            });
            self.record(&used.name, value, used.position);
        }
    }

    /// Returns the value of a variable that the files name without interpolation, and records if it is missing.
    pub(super) fn require(&mut self, name: &str, position: SourcePosition) -> Option<String> {
        let known = self.known(name);
        let value = known.as_ref().and_then(|_| self.lookup(name));
        self.record(name, known.unwrap_or(VariableValue::Missing), position);
        value
    }

    /// Whether the user has set a variable, or has chosen to leave it unset.
    pub(super) fn is_given(&self, name: &str) -> bool {
        self.given.contains_key(name)
    }

    pub(super) fn is_left_unset(&self, name: &str) -> bool {
        self.given.get(name) == Some(&None)
    }

    /// Whether the user's value or a stored one replaces the value with which a variable was deployed.
    pub(super) fn is_replaced(&self, name: &str) -> bool {
        self.is_given(name) || self.deployed.variables.0.contains_key(name)
    }

    /// Whether the text at a key path has variables, and is as it was deployed, so that its deployed result can be kept.
    pub(super) fn is_kept_text(&self, path: &str) -> bool {
        self.kept_texts.contains(path)
    }

    /// Records what is known about a variable. Of several results for one variable, the least certain one counts.
    pub(super) fn record(&mut self, name: &str, value: VariableValue, position: SourcePosition) {
        let Some(found) = self.found.get_mut(name) else {
            self.found.insert(name.to_owned(), (value, position));
            return;
        };
        match (&mut found.0, value) {
            (VariableValue::Unverified(services), VariableValue::Unverified(more)) => {
                services.extend(more);
            }
            (VariableValue::Missing, _)
            | (_, VariableValue::Given | VariableValue::Stored(_) | VariableValue::Deployed(_)) => {
            }
            (_, value @ (VariableValue::Unverified(_) | VariableValue::Missing)) => {
                *found = (value, position);
            }
        }
    }

    pub(super) fn finish(self) -> BTreeMap<String, (VariableValue, SourcePosition)> {
        self.found
    }

    fn known(&self, name: &str) -> Option<VariableValue> {
        if self.is_given(name) {
            return Some(VariableValue::Given);
        }
        let stored = self.deployed.variables.0.get(name).cloned().map(VariableValue::Stored);
        stored.or_else(|| self.recovered.get(name).cloned().map(VariableValue::Deployed))
    }

    fn is_unchanged(&self, used: &VariableUse) -> bool {
        self.before.texts.contains(&(Arc::clone(&used.path), Arc::clone(&used.text)))
    }

    /// Whether a use is in an inactive service, or in a part of the files whose deployed result is kept.
    fn has_no_effect(&self, used: &VariableUse) -> bool {
        let keys: Vec<&str> = used.path.split('.').collect();
        match keys.as_slice() {
            _ if used
                .path
                .match_indices('.')
                .any(|(at, _)| self.inactive.contains(&used.path[..=at])) =>
            {
                true
            }
            ["name"]
            | ["services", _, "build" | "env_file", ..]
            | ["secrets" | "configs", .., "file"] => true,
            ["secrets" | "configs", .., "content"] => self.is_kept_text(&used.path),
            _ => false,
        }
    }

    /// Returns the names of the running services whose specs a use may affect.
    fn services_affected_by(&self, used: &VariableUse) -> BTreeSet<String> {
        let key = used.path.strip_prefix("services.").and_then(|rest| rest.split('.').next());
        let key = key.filter(|_| !self.has_extends);
        match key.and_then(|key| self.deployed.container(key)) {
            Some((spec, _)) => [spec.name.clone()].into(),
            None => {
                let own = key.map(|it| format!("{}_{it}", self.deployed.name));
                self.deployed.snapshot.services.keys().cloned().chain(own).collect()
            }
        }
    }
}
