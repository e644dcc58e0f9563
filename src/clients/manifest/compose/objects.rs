//! The networks, volumes, secrets and configs of a file.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde_json::{Map, Value, json};
use swarm_domain::Labels;
use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::labels::extensions::GENERATE;
use swarm_domain::secret::set_value::name_in_stack;
use swarm_domain::secret::{MAX_CONFIG_BYTES, MAX_SECRET_BYTES, SecretOrConfigKind};

use super::variables::ProjectInputs;
use super::{cluster_volumes, portable};
use crate::NAMESPACE;
use crate::fields::YamlMappingReader;
use crate::unconverted::compose as unconverted;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StackSecretOrConfig {
    /// The labels, including the stack's namespace label.
    pub labels: Labels,
    /// The content of the secret or config.
    pub data: Vec<u8>,
    pub template_driver: Option<String>,
}

/// A network, volume, secret or config that the file declares, with its name in the swarm.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct DeclaredObject<T> {
    pub(super) name: String,
    /// The definition from which the object is created; `None` for an external object, which the stack does not create.
    pub(super) definition: Option<T>,
}

/// The networks, volumes, secrets and configs that a Compose file declares, by the names that its services use to refer
/// to them.
#[derive(Debug, Default)]
pub(super) struct DeclaredObjects {
    networks: BTreeMap<String, DeclaredObject<Value>>,
    /// The volumes, each with its `VolumeOptions`.
    pub(super) volumes: BTreeMap<String, DeclaredObject<Value>>,
    /// The volumes among them that have `x-cluster-spec`.
    pub(super) cluster_volumes: BTreeMap<String, ClusterVolumeSpec>,
    pub(super) secrets: BTreeMap<String, DeclaredObject<StackSecretOrConfig>>,
    /// The labels of the secrets with `x-generate`, by their names in the swarm.
    pub(super) generated_secrets: BTreeMap<String, Labels>,
    pub(super) configs: BTreeMap<String, DeclaredObject<StackSecretOrConfig>>,
    /// The names of the Compose file's networks that at least one service is attached to.
    used: RefCell<BTreeSet<String>>,
}

impl DeclaredObjects {
    /// Reads the top-level sections `networks`, `volumes`, `secrets` and `configs` of a Compose file.
    pub(super) fn read(
        file: &YamlMappingReader<'_>,
        stack: &str,
        inputs: ProjectInputs<'_>,
    ) -> Self {
        let networks = read(file, "networks", stack, |fields| network(fields, stack));
        let (mut volumes, mut cluster_volumes) = (BTreeMap::new(), BTreeMap::new());
        let read_volume = |fields: &YamlMappingReader<'_>| {
            (volume(fields, stack), cluster_volumes::read(fields, stack))
        };
        for (key, DeclaredObject { name, definition }) in read(file, "volumes", stack, read_volume)
        {
            let (definition, cluster_spec) = definition.unzip();
            if let Some(spec) = cluster_spec.flatten() {
                cluster_volumes
                    .insert(key.clone(), ClusterVolumeSpec { name: name.clone(), ..spec });
            }
            volumes.insert(key, DeclaredObject { name, definition });
        }
        let (secrets, generated_secrets) = read_secrets(file, stack, inputs);
        let config = |fields: &YamlMappingReader<'_>| {
            secret_or_config(fields, SecretOrConfigKind::Config, stack, inputs)
        };
        Self {
            networks,
            volumes,
            cluster_volumes,
            secrets,
            generated_secrets,
            configs: read(file, "configs", stack, config),
            used: RefCell::default(),
        }
    }

    /// Returns the swarm-wide name of a network and marks the network as used. The file need not declare `default`.
    pub(super) fn network(&self, key: &str, stack: &str) -> Option<String> {
        let known = self.networks.get(key).map(|known| known.name.clone());
        let name = known.or_else(|| (key == "default").then(|| format!("{stack}_default")))?;
        self.used.borrow_mut().insert(key.to_owned());
        Some(name)
    }

    /// The networks that services are attached to, by name; `None` for external networks.
    pub(super) fn used_networks(&self, stack: &str) -> BTreeMap<String, Option<Value>> {
        let used = self.used.borrow();
        let found = used.iter().map(|key| match self.networks.get(key) {
            Some(known) => (known.name.clone(), known.definition.clone()),
            None => (format!("{stack}_{key}"), Some(default_network(stack))),
        });
        found.collect_map()
    }
}

/// Reads a top-level section whose objects are either defined in the file or external.
fn read<T>(
    file: &YamlMappingReader<'_>,
    section: &'static str,
    stack: &str,
    definition: impl Fn(&YamlMappingReader<'_>) -> T,
) -> BTreeMap<String, DeclaredObject<T>> {
    let members = file.entries(section).map(|(key, member)| {
        let fields = YamlMappingReader::new(&member.node, format!("{section}.{key}"), file.log);
        (key.clone(), read_object(&fields, key, stack, &definition))
    });
    members.collect_map()
}

fn read_object<T>(
    fields: &YamlMappingReader<'_>,
    key: &str,
    stack: &str,
    definition: impl Fn(&YamlMappingReader<'_>) -> T,
) -> DeclaredObject<T> {
    let given = fields.text("name").filter(|name| !name.is_empty());
    if let Some(name) = external(fields) {
        let name = given.or(name).unwrap_or_else(|| key.to_owned());
        // The stack does not create an external object, so its other keys have no effect.
        fields.ignore_unknown();
        return DeclaredObject { name, definition: None };
    }
    let name = given.unwrap_or_else(|| name_in_stack(stack, key));
    let definition = definition(fields);
    fields.reject_unknown();
    DeclaredObject { name, definition: Some(definition) }
}

/// Reads the section `secrets`, and the labels of those with `x-generate`. These count as external: the file has no content.
fn read_secrets(
    file: &YamlMappingReader<'_>,
    stack: &str,
    inputs: ProjectInputs<'_>,
) -> (BTreeMap<String, DeclaredObject<StackSecretOrConfig>>, BTreeMap<String, Labels>) {
    let (mut secrets, mut generated) = (BTreeMap::new(), BTreeMap::new());
    for (key, member) in file.entries("secrets") {
        let fields = YamlMappingReader::new(&member.node, format!("secrets.{key}"), file.log);
        let secret = if fields.flag(GENERATE).unwrap_or_default() {
            for source in ["file", "content", "environment"] {
                if fields.get(source).is_some() {
                    fields.error(
                        source,
                        format_args!(
                            "a secret with {GENERATE} has no other source: remove one of them"
                        ),
                    );
                }
            }
            let labels = with_stack_label(fields.pairs("labels"), stack);
            let name = read_object(&fields, key, stack, |_| ()).name;
            generated.insert(name.clone(), labels);
            DeclaredObject { name, definition: None }
        } else {
            read_object(&fields, key, stack, |it| {
                secret_or_config(it, SecretOrConfigKind::Secret, stack, inputs)
            })
        };
        secrets.insert(key.clone(), secret);
    }
    (secrets, generated)
}

/// Whether an object is external, with its name if the file has the old form `external: {name: …}`.
fn external(fields: &YamlMappingReader<'_>) -> Option<Option<String>> {
    let node = fields.get("external")?;
    if node.map().is_some() {
        let old = fields.nested("external")?;
        let name = old.text("name");
        old.reject_unknown();
        return Some(name);
    }
    fields.flag("external")?.then_some(None)
}

pub(super) fn with_stack_label(mut labels: Labels, stack: &str) -> Labels {
    labels.insert(NAMESPACE.to_owned(), stack.to_owned());
    labels
}

fn default_network(stack: &str) -> Value {
    json!({"Driver": "overlay", "Labels": with_stack_label(Labels::new(), stack)})
}

/// The body of the request that creates a network, without the network's name.
fn network(fields: &YamlMappingReader<'_>, stack: &str) -> Value {
    let driver = match fields.text("driver").as_deref() {
        None | Some("" | "default") => "overlay".to_owned(),
        Some("bridge") => {
            let message = format!(
                "{}: using the overlay driver instead of bridge, which is limited to one host",
                fields.path
            );
            fields.log.warn(fields.position, message);
            "overlay".to_owned()
        }
        Some(driver) => driver.to_owned(),
    };
    let mut body = json!({
        "Driver": driver,
        "Labels": with_stack_label(fields.pairs("labels"), stack),
        "Options": fields.pairs("driver_opts"),
        "Attachable": fields.flag("attachable").unwrap_or_default(),
        "Internal": fields.flag("internal").unwrap_or_default(),
    });
    fields.report_unconverted(unconverted::NETWORK);
    let names = ["enable_ipv6", portable::ENABLE_IPV6];
    if names.into_iter().filter_map(|name| fields.flag(name)).any(|is_on| is_on) {
        body["EnableIPv6"] = true.into();
    }
    if let Some(ipam) = fields.nested("ipam") {
        let ranges = ipam.list("config").iter().map(|item| {
            let range = YamlMappingReader::new(item, ipam.path_of("config"), ipam.log);
            let mut body = Map::new();
            for (name, member) in
                [("subnet", "Subnet"), ("ip_range", "IPRange"), ("gateway", "Gateway")]
            {
                if let Some(text) = range.text(name) {
                    body.insert(member.to_owned(), text.into());
                }
            }
            let reserved = range.pairs("aux_addresses");
            if !reserved.is_empty() {
                body.insert("AuxiliaryAddresses".to_owned(), json!(reserved));
            }
            range.reject_unknown();
            Value::Object(body)
        });
        let ranges: Vec<Value> = ranges.collect();
        if !ranges.is_empty() {
            let driver = ipam.text("driver").unwrap_or_else(|| "default".to_owned());
            body["IPAM"] = json!({"Driver": driver, "Config": ranges});
        }
        ipam.report_unconverted(unconverted::IPAM);
        ipam.reject_unknown();
    }
    body
}

fn volume(fields: &YamlMappingReader<'_>, stack: &str) -> Value {
    let mut options = json!({"Labels": with_stack_label(fields.pairs("labels"), stack)});
    let driver = fields.text("driver").filter(|driver| !driver.is_empty());
    let driver_options = fields.pairs("driver_opts");
    if driver.is_some() || !driver_options.is_empty() {
        let mut config = Map::new();
        if let Some(driver) = driver {
            config.insert("Name".to_owned(), driver.into());
        }
        if !driver_options.is_empty() {
            config.insert("Options".to_owned(), json!(driver_options));
        }
        options["DriverConfig"] = config.into();
    }
    options
}

/// The options of a volume that the file does not declare.
pub(super) fn default_volume(stack: &str) -> Value {
    json!({"Labels": with_stack_label(Labels::new(), stack)})
}

fn secret_or_config(
    fields: &YamlMappingReader<'_>,
    kind: SecretOrConfigKind,
    stack: &str,
    inputs: ProjectInputs<'_>,
) -> StackSecretOrConfig {
    let labels = with_stack_label(fields.pairs("labels"), stack);
    let template_driver = fields.text("template_driver");
    let max_bytes = match kind {
        SecretOrConfigKind::Secret => MAX_SECRET_BYTES,
        SecretOrConfigKind::Config => MAX_CONFIG_BYTES,
    };
    let sources = [fields.text("file"), fields.text("content"), fields.text("environment")];
    let data = match &sources {
        [Some(path), None, None] => inputs
            .read(path, max_bytes)
            .map_err(|error| {
                let hint = match error.kind() {
                    io::ErrorKind::NotFound => format!(": create the file, or use an existing {} with `external: true` instead of `file`", kind.singular()),
                    _ => String::new(),
                };
                fields.error("file", format_args!("cannot read {path}: {error}{hint}"));
            })
            .unwrap_or_else(|()| vec![0]),
        [None, Some(text), None] => text.clone().into_bytes(),
        [None, None, Some(name)] => {
            inputs.variable(name, fields.position_of("environment")).map_or_else(
                || {
                    fields.error("environment", format_args!("the variable {name} is not set"));
                    vec![0]
                },
                String::into_bytes,
            )
        }
        _ => {
            let message = format!(
                "{}: one of `file`, `content`, `environment` or `external: true` is required",
                fields.path
            );
            fields.log.error(fields.position, message);
            vec![0]
        }
    };
    if data.is_empty() || data.len() >= max_bytes {
        let message = format!(
            "{}: the content must be larger than 0 and less than {max_bytes} bytes",
            fields.path
        );
        fields.log.error(fields.position, message);
    }
    StackSecretOrConfig { labels, data, template_driver }
}
