//! The objects in the manifests, and a store of the ConfigMaps, Secrets and PersistentVolumeClaims that workloads
//! reference by name.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use swarm_domain::Labels;
use swarm_domain::certificate::{BY_USER, CERTIFICATE};
use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;
use swarm_domain::secret::{MAX_CONFIG_BYTES, MAX_SECRET_BYTES};
use swarm_domain::text::base64;

use super::volume::PodVolume;
use super::{claim, unused_fields, workload};
use crate::diagnostics::{Diagnostics, SourcePosition};
use crate::fields::YamlMappingReader;
use crate::tree::{YamlNode, YamlValue};
use crate::unconverted::kubernetes as unconverted;
use crate::{NAMESPACE, StackSecretOrConfig};

pub(super) const DEFAULT_NAMESPACE: &str = "default";
/// The wildcard for all keys of a secret that is not in the manifests.
pub(super) const ALL_KEYS: &str = "*";
/// The maximum length of a generated secret or config name. It leaves room for the suffix that is appended when a later
/// deployment changes the content.
const MAX_NAME_LENGTH: usize = 58;

/// The top-level key that `sops` adds to files in which it encrypts values.
const SOPS_KEY: &str = "sops";
const SOPS_VALUE_PREFIX: &str = "ENC[";

/// A Kubernetes object, such as a Deployment.
#[derive(Debug)]
pub(super) struct KubeObject<'a> {
    pub(super) kind: &'a str,
    /// The API group in `apiVersion`; empty for the core group.
    pub(super) group: String,
    pub(super) name: String,
    pub(super) namespace: String,
    pub(super) labels: Labels,
    pub(super) annotations: Labels,
    /// The object's top-level fields other than `metadata`.
    pub(super) fields: YamlMappingReader<'a>,
    /// The whole document, for looking at fields without marking them as read.
    node: &'a YamlNode,
}

/// The name, namespace, labels and annotations in an object's `metadata`.
pub(super) struct Metadata {
    pub(super) name: Option<String>,
    pub(super) namespace: Option<String>,
    pub(super) labels: Labels,
    pub(super) annotations: Labels,
}

pub(super) fn metadata(fields: &YamlMappingReader<'_>) -> Metadata {
    let Some(inner) = fields.nested("metadata") else {
        let (labels, annotations) = (Labels::new(), Labels::new());
        return Metadata { name: None, namespace: None, labels, annotations };
    };
    let metadata = Metadata {
        name: inner.text("name").filter(|name| !name.is_empty()),
        namespace: inner.text("namespace").filter(|name| !name.is_empty()),
        labels: inner.pairs("labels"),
        annotations: inner.pairs("annotations"),
    };
    inner.report_unconverted(unconverted::METADATA);
    unused_fields::reject_unknown(&inner);
    metadata
}

impl<'a> KubeObject<'a> {
    /// Reads the kind, API version and metadata of an object. Errors are collected in the diagnostics.
    pub(super) fn parse(node: &'a YamlNode, log: &'a Diagnostics) -> Option<Self> {
        let kind = node.get("kind").and_then(YamlNode::text);
        let name = node.get("metadata").and_then(|it| it.get("name")?.text()).unwrap_or_default();
        let Some(kind) = kind else {
            log.error(node.position, "kind is required, for example Deployment");
            return None;
        };
        let fields = YamlMappingReader::new(node, format!("{kind} {name}"), log);
        fields.report_unconverted(unconverted::OBJECT);
        let version = node.get("apiVersion").and_then(YamlNode::text);
        if version.is_some_and(|version| version.starts_with("kustomize.config.k8s.io/")) {
            let message = "a Kustomization cannot be deployed as a manifest: pass its directory with `-c \
                 FOLDER`, or use `kubectl kustomize FOLDER | swarm stack deploy -c - NAME`";
            log.error(node.position, message);
            return None;
        }
        if version.is_none() {
            fields.error("apiVersion", "is required, for example apps/v1 or v1");
        }
        let group =
            version.and_then(|version| Some(version.split_once('/')?.0)).unwrap_or_default();
        let Metadata { name, namespace, labels, annotations } = metadata(&fields);
        let name = name.unwrap_or_else(|| {
            // Configuration files of tools, such as those of a test cluster, have a kind but no name.
            if !group.contains('.') || group.ends_with(".k8s.io") && !group.contains("x-k8s") {
                log.error(fields.position, format!("{kind}: metadata.name is missing"));
            }
            String::new()
        });
        let namespace = namespace.unwrap_or_else(|| DEFAULT_NAMESPACE.to_owned());
        Some(Self {
            kind,
            group: group.to_owned(),
            name,
            namespace,
            labels,
            annotations,
            fields,
            node,
        })
    }

    /// Whether `sops` has encrypted any of the object's values. Reports the object if so.
    fn is_encrypted(&self) -> bool {
        let is_cipher =
            |node: &YamlNode| has_text(node, &|text| text.starts_with(SOPS_VALUE_PREFIX));
        let mut members =
            ["data", "stringData", "spec"].into_iter().filter_map(|it| self.node.get(it));
        if self.fields.get(SOPS_KEY).is_none() || !members.any(is_cipher) {
            return false;
        }
        let shown = self.display_name();
        let (log, position) = (self.fields.log, self.fields.position);
        if ["ConfigMap", "Secret"].contains(&self.kind) {
            let message = format!(
                "{shown} is encrypted: run `sops decrypt` on its file first, or create the \
                 secrets that the workloads need with `swarm secret set NAME.KEY FILE`"
            );
            log.warn(position, message);
        } else {
            log.error(
                position,
                format!("{shown} is encrypted: run `sops decrypt` on its file first"),
            );
        }
        true
    }

    /// Returns the object's kind and name for messages, such as `Deployment web`.
    pub(super) fn display_name(&self) -> String {
        format!("{} {}", self.kind, self.name).trim_end().to_owned()
    }
}

/// Whether any string in the tree satisfies the predicate.
fn has_text(node: &YamlNode, predicate: &dyn Fn(&str) -> bool) -> bool {
    match &node.value {
        YamlValue::Null => false,
        YamlValue::Text { text, .. } => predicate(text),
        YamlValue::List(list) => list.iter().any(|node| has_text(node, predicate)),
        YamlValue::Map(map) => map.values().any(|member| has_text(&member.node, predicate)),
    }
}

/// The content of a ConfigMap or Secret by key.
pub(super) type DataEntries = BTreeMap<String, Vec<u8>>;

/// The ConfigMaps, Secrets and PersistentVolumeClaims that workloads can reference, and the swarm secrets and configs
/// generated from them.
#[derive(Debug)]
pub(super) struct ObjectStore<'a> {
    pub(super) stack: &'a str,
    pub(super) log: &'a Diagnostics,
    /// ConfigMaps by namespace and name.
    config_maps: BTreeMap<(String, String), DataEntries>,
    secrets: BTreeMap<(String, String), DataEntries>,
    /// The PersistentVolumeClaims that are bound to a PersistentVolume in the manifests, by namespace and name.
    pub(super) claims: BTreeMap<(String, String), PodVolume>,
    /// The Kubernetes object names that occur in several namespaces. Names of Services are tracked separately from those
    /// of other objects; the boolean in each entry is true for a Service name.
    ambiguous: BTreeSet<(bool, String)>,
    pub(super) generated: RefCell<GeneratedSecretsAndConfigs>,
    /// The claims that name a storage class, and that no PersistentVolume in the manifests satisfies.
    pub(super) storage_class_claims: RefCell<Vec<ClusterVolumeSpec>>,
}

/// The secrets and configs of the stack, by name; `None` for those that must already exist.
#[derive(Debug, Default)]
pub(super) struct GeneratedSecretsAndConfigs {
    pub(super) secrets: BTreeMap<String, Option<StackSecretOrConfig>>,
    pub(super) configs: BTreeMap<String, Option<StackSecretOrConfig>>,
}

impl<'a> ObjectStore<'a> {
    pub(super) fn claim_volume_name(&self, namespace: &str, claim: &str) -> String {
        format!("{}_{}", self.stack, self.unique_name(namespace, claim))
    }

    /// Records the cluster volume that a claim becomes if its storage class is defined.
    pub(super) fn add_storage_class_claim(&self, name: String, spec: ClusterVolumeSpec) {
        let labels = [(NAMESPACE.to_owned(), self.stack.to_owned())].into();
        self.storage_class_claims.borrow_mut().push(ClusterVolumeSpec { name, labels, ..spec });
    }

    pub(super) fn new(objects: &[KubeObject<'a>], stack: &'a str, log: &'a Diagnostics) -> Self {
        let mut namespaces: BTreeMap<(bool, &str), BTreeSet<&str>> = BTreeMap::new();
        for object in objects {
            let is_service = object.kind == "Service";
            let is_named = ["ConfigMap", "PersistentVolumeClaim", "Secret"].contains(&object.kind);
            if is_service || is_named || workload::KINDS.contains(&object.kind) {
                let known = namespaces.entry((is_service, &object.name)).or_default();
                known.insert(&object.namespace);
            }
        }
        let several = namespaces.into_iter().filter(|(_, namespaces)| namespaces.len() > 1);
        let (claims, with_class) = claim::read_all(objects, stack);
        let mut store = Self {
            stack,
            log,
            config_maps: BTreeMap::new(),
            secrets: BTreeMap::new(),
            claims,
            storage_class_claims: RefCell::default(),
            ambiguous: several.map(|((of, name), _)| (of, name.to_owned())).collect(),
            generated: RefCell::default(),
        };
        for (object, spec) in with_class {
            store.add_storage_class_claim(
                store.claim_volume_name(&object.namespace, &object.name),
                spec,
            );
        }
        for object in objects.iter().filter(|object| !object.is_encrypted()) {
            let key = (object.namespace.clone(), object.name.clone());
            match object.kind {
                "ConfigMap" => {
                    let entries = entries(&object.fields, "data", "binaryData");
                    store.config_maps.insert(key, entries);
                }
                "Secret" => {
                    let entries = entries(&object.fields, "stringData", "data");
                    object.fields.report_unconverted(unconverted::SECRET);
                    store.secrets.insert(key, entries);
                }
                _ => continue,
            }
            object.fields.report_unconverted(unconverted::CONFIG_MAP);
            unused_fields::reject_unknown(&object.fields);
        }
        store
    }

    /// Returns a name that is unique across all namespaces in the manifests.
    pub(super) fn unique_name(&self, namespace: &str, name: &str) -> String {
        let is_ambiguous = self.ambiguous.contains(&(false, name.to_owned()));
        if is_ambiguous && namespace != DEFAULT_NAMESPACE {
            format!("{namespace}-{name}")
        } else {
            name.to_owned()
        }
    }

    /// Returns the name under which a Kubernetes object appears in reverse proxy labels. The name includes the stack and
    /// namespace, because names in those labels are cluster-wide.
    pub(super) fn label_name(&self, namespace: &str, name: &str) -> String {
        let stack = self.stack;
        let name = if namespace == DEFAULT_NAMESPACE {
            format!("{stack}-{name}")
        } else {
            format!("{stack}-{namespace}-{name}")
        };
        name.replace('.', "-")
    }

    /// Whether Services in several namespaces have this name.
    pub(super) fn is_service_name_ambiguous(&self, service: &str) -> bool {
        self.ambiguous.contains(&(true, service.to_owned()))
    }

    pub(super) fn config_map(&self, namespace: &str, name: &str) -> Option<&DataEntries> {
        self.config_maps.get(&(namespace.to_owned(), name.to_owned()))
    }

    pub(super) fn secret(&self, namespace: &str, name: &str) -> Option<&DataEntries> {
        self.secrets.get(&(namespace.to_owned(), name.to_owned()))
    }

    /// Adds a secret with this content to the stack, and returns its name.
    pub(super) fn add_secret(
        &self,
        of: &str,
        key: &str,
        data: &[u8],
        at: SourcePosition,
    ) -> String {
        let made = &mut self.generated.borrow_mut().secrets;
        self.add_secret_or_config(made, of, key, data, MAX_SECRET_BYTES, at)
    }

    /// Adds a config with this content to the stack, and returns its name.
    pub(super) fn add_config(
        &self,
        of: &str,
        key: &str,
        data: &[u8],
        at: SourcePosition,
    ) -> String {
        let made = &mut self.generated.borrow_mut().configs;
        self.add_secret_or_config(made, of, key, data, MAX_CONFIG_BYTES, at)
    }

    /// Returns the name of the swarm secret or config that holds one key of a Kubernetes Secret or ConfigMap. `of`
    /// identifies that Kubernetes object.
    pub(super) fn entry_name(&self, of: &str, key: &str) -> String {
        secret_or_config_name(&format!("{}_{of}.{key}", self.stack))
    }

    fn add_secret_or_config(
        &self,
        made: &mut BTreeMap<String, Option<StackSecretOrConfig>>,
        of: &str,
        key: &str,
        data: &[u8],
        max_bytes: usize,
        at: SourcePosition,
    ) -> String {
        if data.len() >= max_bytes {
            let message = format!(
                "{of}: {key} exceeds the limit of {max_bytes} bytes for a secret or config"
            );
            self.log.error(at, message);
        }
        let labels = [(NAMESPACE.to_owned(), self.stack.to_owned())].into();
        // An empty secret or config cannot be stored; most programs treat a single newline as empty.
        let data = if data.is_empty() { b"\n".to_vec() } else { data.to_vec() };
        let secret_or_config = Some(StackSecretOrConfig { labels, data, template_driver: None });
        let mut name = self.entry_name(of, key);
        if made.get(&name).is_some_and(|known| *known != secret_or_config) {
            name = with_hash_suffix(&name, &format!("{of} {key}"));
        }
        made.insert(name.clone(), secret_or_config);
        name
    }

    /// Adds the certificate of a TLS Secret to the stack for the reverse proxy, if the manifests contain it.
    pub(super) fn add_certificate(&self, namespace: &str, name: &str, at: SourcePosition) {
        let Some(entries) = self.secret(namespace, name) else { return };
        let (Some(chain), Some(key)) = (entries.get("tls.crt"), entries.get("tls.key")) else {
            return;
        };
        let whole = [chain.as_slice(), b"\n", key.as_slice()].concat();
        let name = self.add_secret(&self.unique_name(namespace, name), "pem", &whole, at);
        if let Some(Some(secret)) = self.generated.borrow_mut().secrets.get_mut(&name) {
            secret.labels.insert(CERTIFICATE.to_owned(), BY_USER.to_owned());
        }
    }

    /// Records an external secret, which is not in the manifests and must exist in the swarm, and returns its name. The
    /// key `*` stands for all keys.
    pub(super) fn require_external_secret(&self, of: &str, key: &str) -> String {
        let name = format!("{of}.{key}");
        let name = if key == ALL_KEYS { name } else { secret_or_config_name(&name) };
        self.generated.borrow_mut().secrets.entry(name.clone()).or_insert(None);
        name
    }
}

fn secret_or_config_name(name: &str) -> String {
    let fits = name.len() <= MAX_NAME_LENGTH && name.ends_with(|c: char| c.is_ascii_alphanumeric());
    if fits { name.to_owned() } else { with_hash_suffix(name, name) }
}

/// Truncates a secret or config name and appends a hash of the full name (`whole`), to distinguish it from other names
/// with the same prefix.
pub(super) fn with_hash_suffix(name: &str, whole: &str) -> String {
    let digest = format!("{:08x}", crc32fast::hash(whole.as_bytes()));
    let begin: String = name.chars().take(MAX_NAME_LENGTH - digest.len() - 1).collect();
    format!("{}-{digest}", begin.trim_end_matches(['-', '_', '.']))
}

/// Reads the entries of a ConfigMap or Secret: plain strings, which take precedence, and base64 data. Messages never show
/// a value.
fn entries(
    fields: &YamlMappingReader<'_>,
    texts: &'static str,
    coded: &'static str,
) -> DataEntries {
    let mut entries = DataEntries::new();
    for (key, text) in fields.pairs(coded) {
        match base64::decode(&text.split_whitespace().collect::<String>()) {
            Ok(data) => {
                entries.insert(key, data);
            }
            Err(_) => fields.error(
                coded,
                format_args!("the value of {key} is not valid base64: use {texts} for plain text"),
            ),
        }
    }
    entries.extend(fields.pairs(texts).into_iter().map(|(key, text)| (key, text.into_bytes())));
    entries
}
