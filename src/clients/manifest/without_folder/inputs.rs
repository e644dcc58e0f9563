//! Replaces what a Compose file reads from its folder or its shell with what is deployed, and refuses what has no deployed
//! counterpart.

use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::collections::CollectMap as _;
use swarm_domain::secret::masking::HIDDEN;

use super::variables::{VariableResolver, VariableValue};
use super::{ComposeTemplate, DEPLOY_FROM_FOLDER, DeployedStack, refuse_masked};
use crate::tree::{Map, MappingEntry, YamlNode, YamlValue};
use crate::{Diagnostics, ProjectVariables, render};

/// Rewrites merged Compose files, so that their conversion needs no file and no variable.
pub(super) struct FolderInputs<'a, 'b> {
    deployed: DeployedStack<'a>,
    before: &'a ComposeTemplate,
    after: &'a ComposeTemplate,
    variables: &'b mut VariableResolver<'a>,
    log: &'b Diagnostics,
    /// The names of the secrets and configs that keep their content, by their section of the files.
    kept: BTreeMap<&'static str, Vec<String>>,
    kept_env_files: BTreeSet<String>,
    /// Whether a service needs an `env_file` that the cluster does not have.
    pub(super) lacks_env_file: bool,
}

impl<'a, 'b> FolderInputs<'a, 'b> {
    pub(super) fn new(
        deployed: DeployedStack<'a>,
        before: &'a ComposeTemplate,
        after: &'a ComposeTemplate,
        variables: &'b mut VariableResolver<'a>,
        log: &'b Diagnostics,
    ) -> Self {
        let (kept, kept_env_files) = (BTreeMap::new(), BTreeSet::new());
        Self {
            deployed,
            before,
            after,
            variables,
            log,
            kept,
            kept_env_files,
            lacks_env_file: false,
        }
    }

    pub(super) fn replace(&mut self, root: &mut YamlNode, project: &ProjectVariables) {
        for (key, service) in entries(root, "services") {
            self.check_build(key, &service.node);
            self.check_relative_paths(key, &service.node);
            self.replace_open_variables(key, &mut service.node);
            self.replace_env_file(key, &mut service.node, project);
        }
        for section in ["secrets", "configs"] {
            for (key, object) in entries(root, section) {
                self.replace_content(section, key, &mut object.node);
            }
        }
        refuse_masked(root, self.log);
    }

    /// Returns the names of the kept secrets, of the kept configs, and of the services whose `env_file` is kept.
    pub(super) fn finish(mut self) -> (Vec<String>, Vec<String>, BTreeSet<String>) {
        let mut kept = |section: &str| self.kept.remove(section).unwrap_or_default();
        let (secrets, configs) = (kept("secrets"), kept("configs"));
        (secrets, configs, self.kept_env_files)
    }

    /// Whether the edited files have the same value below these keys as the stored files.
    fn is_unchanged(&self, keys: &[&str]) -> bool {
        let value = |template: &ComposeTemplate| template.at(keys).map(|it| render::json(it, "$"));
        value(self.before) == value(self.after)
    }

    fn check_build(&self, key: &str, service: &YamlNode) {
        let Some(build) = service.get("build") else { return };
        let keys = ["services", key, "build"];
        let is_deployed = self.deployed.container(key).is_some();
        let has_no_build = !is_deployed || self.before.at(&keys).is_none();
        if is_deployed && self.is_unchanged(&keys) || has_no_build && service.get("image").is_some()
        {
            return;
        }
        let text = format!(
            "services.{key}.build is new or has changed, and a build needs its files: name an `image` instead, or {DEPLOY_FROM_FOLDER}"
        );
        self.log.error(build.position, text);
    }

    fn check_relative_paths(&self, key: &str, service: &YamlNode) {
        let mounts = self.before.services().flat_map(|(_, it)| it.items("volumes"));
        let known: Vec<_> = mounts.filter_map(|it| it.annotation.as_ref()).collect();
        let edited = self.after.at(&["services", key]).map_or(&[][..], |it| it.items("volumes"));
        for mount in service.items("volumes") {
            // The templates are compared, because the path may contain a variable.
            let template = edited.iter().find(|it| it.position == mount.position);
            let template = template.and_then(|it| it.annotation.as_ref());
            if let Some((path, template)) = mount.annotation.as_ref().zip(template)
                && known.iter().all(|it| it.name != template.name)
            {
                let text = format!(
                    "services.{key}.volumes: the cluster does not have {}: use a named volume or a config with `content`, or {DEPLOY_FROM_FOLDER}",
                    path.name
                );
                self.log.error(mount.position, text);
            }
        }
    }

    /// Returns the variables of a service's running container. A variable without a value is `None`.
    fn running_variables(&self, key: &str) -> BTreeMap<&'a str, Option<&'a str>> {
        let lines = self.deployed.container(key).into_iter().flat_map(|(_, it)| &it.env);
        let split = |line: &'a String| {
            line.split_once('=').map_or((line.as_str(), None), |(name, value)| (name, Some(value)))
        };
        lines.map(split).collect_map()
    }

    /// Sets the entries of `environment` that take their value from the shell, or whose value was masked.
    fn replace_open_variables(&mut self, key: &str, service: &mut YamlNode) {
        let running = self.running_variables(key);
        let (before, after) = (environment(self.before, key), environment(self.after, key));
        for (name, entry) in entries(service, "environment") {
            let written = after.and_then(|it| it.get(name)).map(|it| it.node.text());
            let Some(written @ (None | Some("" | HIDDEN))) = written else { continue };
            let is_unchanged =
                before.and_then(|it| it.get(name)).map(|it| it.node.text()) == Some(written);
            let deployed = running.get(name.as_str()).filter(|_| is_unchanged);
            // Only the shell fills in an empty value.
            let is_replaced = self.variables.is_given(name)
                || written.is_none() && self.variables.is_replaced(name);
            let value = match (deployed.filter(|_| !is_replaced), written) {
                (Some(value), _) => {
                    if let Some(value) =
                        value.filter(|it| !it.is_empty() && written != Some(HIDDEN))
                    {
                        self.variables.record(
                            name,
                            VariableValue::Deployed(value.to_owned()),
                            entry.key,
                        );
                    }
                    value.map(str::to_owned)
                }
                (None, Some(_)) if !self.variables.is_given(name) => continue,
                (None, _) => self.variables.require(name, entry.key),
            };
            if let Some(text) = value {
                entry.node.value = YamlValue::Text { text, plain: false };
            }
        }
    }

    /// Replaces `env_file` with the variables of the running container that did not come from `environment`. If it names the
    /// project's `.env`, the stored variables are added.
    fn replace_env_file(&mut self, key: &str, service: &mut YamlNode, project: &ProjectVariables) {
        let Some(map) = service.map_mut() else { return };
        let Some(files) = map.remove("env_file").filter(|it| !it.node.is_empty()) else { return };
        let items = match &files.node.value {
            YamlValue::List(items) => items.as_slice(),
            _ => std::slice::from_ref(&files.node),
        };
        let stored = &self.deployed.variables.0;
        let is_dotenv = |item: &YamlNode| {
            item.get("path").unwrap_or(item).text().is_some_and(|it| project.is_project_dotenv(it))
        };
        let is_stored = |item: &YamlNode| !stored.is_empty() && is_dotenv(item);
        let is_kept = self.is_unchanged(&["services", key, "env_file"])
            && self.deployed.container(key).is_some();
        if !is_kept && !items.iter().all(is_stored) {
            let text = format!(
                "services.{key}.env_file is new or has changed, and the cluster does not have its files: write the variables under `environment`, or {DEPLOY_FROM_FOLDER}"
            );
            self.lacks_env_file = true;
            return self.log.error(files.key, text);
        }
        let entry = |value| MappingEntry { key: files.key, node: YamlNode::at(files.key, value) };
        let variables =
            map.entry("environment".to_owned()).or_insert_with(|| entry(YamlValue::Null));
        if variables.node.is_empty() {
            variables.node.value = YamlValue::Map(Map::new());
        }
        let Some(variables) = variables.node.map_mut() else { return };
        let written = environment(self.before, key);
        let mut kept = self.running_variables(key);
        kept.retain(|name, _| is_kept && written.is_none_or(|it| !it.contains_key(*name)));
        if items.iter().any(is_dotenv) {
            kept.retain(|name, _| !self.variables.is_left_unset(name));
        }
        let text = |it: &str| YamlValue::Text { text: it.to_owned(), plain: false };
        for (name, value) in stored.iter().filter(|_| items.iter().any(is_stored)) {
            if variables.contains_key(name) {
                continue;
            }
            let differs = kept.get(name.as_str()).is_some_and(|it| *it != Some(value.as_str()));
            if differs && !items.last().is_some_and(is_stored) {
                let text = format!(
                    "services.{key} keeps its value of {name}, since an env_file after .env may override the stored one"
                );
                self.log.warn(files.key, text);
                continue;
            }
            kept.remove(name.as_str());
            let value = self.variables.require(name, files.key);
            variables.extend(value.map(|it| (name.clone(), entry(text(&it)))));
        }
        if !kept.is_empty() || !items.iter().all(is_stored) {
            self.kept_env_files.insert(key.to_owned());
        }
        for (name, value) in kept {
            variables
                .entry(name.to_owned())
                .or_insert_with(|| entry(value.map(text).unwrap_or_default()));
        }
    }

    /// Gives a secret or config a `content`, which is a placeholder if the object keeps its deployed content.
    fn replace_content(&mut self, section: &'static str, key: &str, object: &mut YamlNode) {
        let sources =
            ["file", "environment", "content"].map(|it| Some((it, object.get(it)?.clone())));
        let sources: Vec<_> = sources.into_iter().flatten().collect();
        let [(source, node)] = sources.as_slice() else { return };
        let Some(text) = node.text() else { return };
        let is_unchanged = self.is_unchanged(&[section, key, *source]);
        let is_kept = match *source {
            "file" => is_unchanged,
            "environment" => is_unchanged && !self.variables.is_replaced(text),
            _ if text == HIDDEN => is_unchanged,
            _ => self.variables.is_kept_text(&format!("{section}.{key}.content")),
        };
        let content = match *source {
            _ if is_kept => {
                let name = object.get("name").and_then(YamlNode::text).filter(|it| !it.is_empty());
                let name =
                    name.map_or_else(|| format!("{}_{key}", self.deployed.name), str::to_owned);
                self.kept.entry(section).or_default().push(name);
                "kept".to_owned()
            }
            "file" => {
                let text = format!(
                    "{section}.{key}.file is new or has changed, and the cluster does not have that file: use `content` or `external: true`, or {DEPLOY_FROM_FOLDER}"
                );
                self.log.error(node.position, text);
                "refused".to_owned()
            }
            "environment" => match self.variables.require(text, node.position) {
                Some(value) => value,
                None => return,
            },
            _ => return,
        };
        let Some(map) = object.map_mut() else { return };
        map.remove(*source);
        let value = YamlNode::at(node.position, YamlValue::Text { text: content, plain: false });
        map.insert("content".to_owned(), MappingEntry { key: node.position, node: value });
    }
}

fn entries<'a>(
    node: &'a mut YamlNode,
    key: &str,
) -> impl Iterator<Item = (&'a String, &'a mut MappingEntry)> + use<'a> {
    node.get_mut(key).and_then(YamlNode::map_mut).into_iter().flatten()
}

fn environment<'a>(template: &'a ComposeTemplate, key: &str) -> Option<&'a Map> {
    template.at(&["services", key, "environment"])?.map()
}
