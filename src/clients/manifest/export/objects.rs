//! The top-level networks, volumes, secrets and configs of an exported file, and the keys by which its services name them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use swarm_domain::ServiceSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::Mount;
use swarm_domain::network::VNI_OPTION;
use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::stack::labels::LABEL_VERSION_OF;
use swarm_domain::text::base64;

use super::RunningStack;
use crate::NAMESPACE;
use crate::compose::spec_patch::merge;

/// The keys below which everything is the user's, so that an empty text or mapping has a meaning.
const VERBATIM_KEYS: [&str; 7] =
    ["command", "driver_opts", "entrypoint", "environment", "labels", "networks", "options"];

/// The objects that the services of an exported file have used so far.
pub(super) struct ObjectDeclarations<'a> {
    stack: &'a RunningStack,
    /// The key of each object, by section and name.
    keys: BTreeMap<(&'static str, String), String>,
    sections: Value,
    /// The configs whose content is in the file, with that content, by the name of their first version.
    inlined: BTreeMap<&'a str, (&'a SecretOrConfigSpec, String)>,
}

impl<'a> ObjectDeclarations<'a> {
    pub(super) fn new(stack: &'a RunningStack) -> Self {
        let containers =
            stack.services.iter().flat_map(|(spec, _)| spec.task_template.containers());
        let used: BTreeSet<_> =
            containers.flat_map(|it| &it.configs).map(|it| &it.config_name).collect();
        let mut versions = BTreeMap::<_, Vec<_>>::new();
        for config in stack.configs.iter().filter(|it| used.contains(&it.name)) {
            let first = config.labels.get(LABEL_VERSION_OF).unwrap_or(&config.name);
            versions.entry(first.as_str()).or_default().push(config);
        }
        // A file can have only one version of a config, and only text.
        let inlined = versions.into_iter().filter_map(|(first, versions)| {
            let [config] = versions[..] else { return None };
            let data = base64::decode(config.extra.get("Data")?.as_str()?).ok()?;
            Some((first, (config, String::from_utf8(data).ok()?)))
        });
        Self { stack, keys: BTreeMap::new(), sections: json!({}), inlined: inlined.collect_map() }
    }

    /// Makes a spec name the configs whose content is in the file as a file does. A deployment finds the version by the content.
    pub(super) fn use_first_version_names(&self, spec: &mut ServiceSpec) {
        for reference in spec.task_template.containers_mut().flat_map(|it| &mut it.configs) {
            let found =
                self.inlined.iter().find(|(_, (config, _))| config.name == reference.config_name);
            if let Some((first, _)) = found {
                (*first).clone_into(&mut reference.config_name);
            }
        }
    }

    pub(super) fn into_sections(self) -> Value {
        self.sections
    }

    pub(super) fn service(&mut self, name: &str) -> String {
        self.declare("services", name, None)
    }

    pub(super) fn secret(&mut self, name: &str) -> String {
        self.declare("secrets", name, None)
    }

    pub(super) fn config(&mut self, name: &str) -> String {
        let definition = self.inlined.get(name).map(|(config, content)| {
            json!({"content": content, "labels": own_labels(&json!(config.labels)), "template_driver": config.templating()})
        });
        self.declare("configs", name, definition)
    }

    pub(super) fn volume(&mut self, mount: &Mount) -> String {
        let options = mount.extra.get("VolumeOptions").filter(|it| self.is_own(it));
        let definition = options.map(|it| {
            let driver = &it["DriverConfig"];
            json!({"labels": own_labels(&it["Labels"]), "driver": driver["Name"], "driver_opts": driver["Options"]})
        });
        self.declare("volumes", &mount.source, definition)
    }

    pub(super) fn network(&mut self, name: &str) -> String {
        let network = self.stack.networks.iter().find(|it| it["Name"] == name && self.is_own(it));
        let definition = network.map(|it| {
            let ranges = it["IPAM"]["Config"].as_array().into_iter().flatten();
            let ranges = ranges.map(|it| json!({"subnet": it["Subnet"], "ip_range": it["IPRange"], "aux_addresses": it["AuxiliaryAddresses"]}));
            let mut options = it["Options"].clone();
            // The cluster chooses a free VXLAN identifier.
            merge(&mut options, &json!({ VNI_OPTION: null }));
            json!({
                "labels": own_labels(&it["Labels"]), "driver_opts": options, "ipam": {"config": ranges.collect::<Vec<_>>()},
                "attachable": it["Attachable"], "internal": it["Internal"], "enable_ipv6": it["EnableIPv6"],
            })
        });
        self.declare("networks", name, definition)
    }

    fn is_own(&self, object: &Value) -> bool {
        object["Labels"][NAMESPACE] == self.stack.name
    }

    /// Returns the key of an object, and declares it at its first use; as an external one if it has no definition.
    fn declare(&mut self, section: &'static str, name: &str, definition: Option<Value>) -> String {
        if let Some(key) = self.keys.get(&(section, name.to_owned())) {
            return key.clone();
        }
        let prefix = format!("{}_", self.stack.name);
        let short = name.strip_prefix(&prefix).filter(|it| !it.is_empty()).unwrap_or(name);
        // The name of a volume may have templates.
        let mut key = short.replace(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c), "");
        while self.sections[section].get(&key).is_some() {
            key.push('_');
        }
        let implied = if definition.is_some() { format!("{prefix}{key}") } else { key.clone() };
        let mut declaration = definition.unwrap_or_else(|| json!({"external": true}));
        declaration["name"] = json!((implied != name).then_some(name));
        self.sections[section][&key] = without_defaults(declaration);
        self.keys.insert((section, name.to_owned()), key.clone());
        key
    }
}

/// Returns labels without those that a deployment adds.
pub(super) fn own_labels(labels: &Value) -> Value {
    let all = labels.as_object().into_iter().flatten();
    all.filter(|(name, _)| ![NAMESPACE, LABEL_VERSION_OF].contains(&name.as_str()))
        .map(|(name, it)| (name, it.clone()))
        .collect()
}

/// Removes the members of all mappings that are absent, false or empty.
pub(super) fn without_defaults(value: Value) -> Value {
    match value {
        Value::Array(items) => items.into_iter().map(without_defaults).collect(),
        Value::Object(members) => {
            let members = members.into_iter().map(|(name, it)| {
                let it =
                    if VERBATIM_KEYS.contains(&name.as_str()) { it } else { without_defaults(it) };
                (name, it)
            });
            let defaults = [Value::Null, json!(false), json!(""), json!([]), json!({})];
            members.filter(|(_, it)| !defaults.contains(it)).collect()
        }
        scalar => scalar,
    }
}
