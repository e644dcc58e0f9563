//! The volumes of a pod, and the files of its ConfigMaps and Secrets.

use std::collections::BTreeMap;

use serde_json::json;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::container::{FileTarget, Mount, MountKind};
use swarm_domain::service::TaskTemplate;
use swarm_domain::volume::host_path::HostPathType;
use swarm_values::files::SecretOrConfigRef;

use super::object::{ALL_KEYS, DataEntries, with_hash_suffix};
use super::pod::PodContext;
use super::volume_mount::{MountedVolumes, VolumeMount};
use super::{quantity, unused_fields};
use crate::NAMESPACE;
use crate::diagnostics::SourcePosition;
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

#[derive(Clone, Debug)]
pub(super) struct PodVolume {
    pub(super) source: PodVolumeSource,
    pub(super) is_read_only: bool,
    /// The placement constraints for the `nodeAffinity` of the volume's PersistentVolume.
    pub(super) node_constraints: Vec<String>,
}

/// Where the files of a pod's volume are.
#[derive(Clone, Debug)]
pub(super) enum PodVolumeSource {
    /// Files from ConfigMaps and Secrets.
    Files(Vec<PodFile>),
    /// A PersistentVolumeClaim, with the name of its volume in the swarm.
    Claim(String),
    /// An `emptyDir` volume on disk.
    Empty,
    /// An `emptyDir` volume in memory, with its size limit in bytes.
    Memory { size: Option<i64> },
    /// A `hostPath`, with the kind of file that it must be.
    Host { path: String, kind: Option<HostPathType> },
    /// An NFS share, with the name and options of its swarm volume.
    Nfs { name: String, options: serde_json::Value },
}

#[derive(Clone, Debug)]
pub(super) struct PodFile {
    path: String,
    /// The name of the secret or config that holds the file's content.
    source: String,
    is_secret: bool,
    mode: u32,
}

impl PodVolume {
    /// Creates a writable volume that every node can mount.
    pub(super) const fn new(source: PodVolumeSource) -> Self {
        Self { source, is_read_only: false, node_constraints: Vec::new() }
    }

    pub(super) const fn claim(name: String) -> Self {
        Self::new(PodVolumeSource::Claim(name))
    }

    /// Whether the volume includes the host's `/proc`.
    pub(super) fn has_proc(&self) -> bool {
        matches!(&self.source, PodVolumeSource::Host { path, .. } if matches!(path.trim_end_matches('/'), "" | "/proc"))
    }

    /// Whether the volume is a PersistentVolumeClaim, whose data outlives the pod.
    pub(super) const fn is_claim(&self) -> bool {
        matches!(self.source, PodVolumeSource::Claim(_))
    }
}

/// Restricts a task to the nodes that can mount all volumes of its pod.
pub(super) fn add_node_constraints(pod: &PodContext<'_>, task: &mut TaskTemplate) {
    for constraint in pod.volumes.values().flat_map(|it| &it.node_constraints) {
        let constraints = &mut task.placement.get_or_insert_default().constraints;
        if !constraints.contains(constraint) {
            constraints.push(constraint.clone());
        }
    }
}

pub(super) fn read_all(
    spec: &YamlMappingReader<'_>,
    pod: &PodContext<'_>,
) -> BTreeMap<String, PodVolume> {
    let volumes = spec.list("volumes").iter().enumerate().filter_map(|(number, item)| {
        let fields =
            YamlMappingReader::new(item, format!("{}.{number}", spec.path_of("volumes")), spec.log);
        let name = fields.text("name").unwrap_or_default();
        let volume = read(&fields, pod)?;
        unused_fields::reject_unknown(&fields);
        Some((name, volume))
    });
    volumes.collect_map()
}

fn read(fields: &YamlMappingReader<'_>, pod: &PodContext<'_>) -> Option<PodVolume> {
    if let Some(claim) = fields.nested("persistentVolumeClaim") {
        let name = claim.text("claimName").unwrap_or_default();
        let is_read_only = claim.flag("readOnly").unwrap_or_default();
        unused_fields::reject_unknown(&claim);
        return Some(PodVolume { is_read_only, ..pod.claim(&name) });
    }
    read_source(fields, pod).map(PodVolume::new)
}

/// Reads the source of a volume that is not a PersistentVolumeClaim.
fn read_source(fields: &YamlMappingReader<'_>, pod: &PodContext<'_>) -> Option<PodVolumeSource> {
    if let Some(files) = files(fields, pod, None) {
        return Some(PodVolumeSource::Files(files));
    }
    if let Some(empty) = fields.nested("emptyDir") {
        return Some(empty_dir(&empty));
    }
    if let Some(host) = fields.nested("hostPath") {
        return Some(host_path(&host));
    }
    if let Some(projected) = fields.nested("projected") {
        let mode = projected.parsed("defaultMode", mode);
        let sources = projected.list("sources").iter().flat_map(|item| {
            let source = YamlMappingReader::new(item, projected.path_of("sources"), projected.log);
            let files = files(&source, pod, mode).unwrap_or_default();
            source.report_unconverted(unconverted::PROJECTED_SOURCE);
            unused_fields::reject_unknown(&source);
            files
        });
        let all = sources.collect();
        unused_fields::reject_unknown(&projected);
        return Some(PodVolumeSource::Files(all));
    }
    if let Some(share) = fields.nested("nfs") {
        return Some(nfs(&share, pod.store.stack, &[]));
    }
    // A volume without a source is an empty directory.
    let kinds = fields.unknown();
    let Some((kind, position, near)) = kinds.first() else {
        return Some(PodVolumeSource::Empty);
    };
    let message = match near {
        Some(near) => format!("{kind}: there is no such field: did you mean {near}?"),
        None => format!("{kind}: this volume type is not supported: use a persistentVolumeClaim"),
    };
    fields.log.error(*position, message);
    None
}

fn empty_dir(fields: &YamlMappingReader<'_>) -> PodVolumeSource {
    let in_memory = fields.parsed("medium", |medium| match medium {
        "" | "Memory" => Ok(!medium.is_empty()),
        _ => Err(format!("{medium:?} is not supported: use Memory, or omit the field")),
    });
    let size = fields.parsed("sizeLimit", quantity::bytes);
    unused_fields::reject_unknown(fields);
    if in_memory == Some(true) {
        return PodVolumeSource::Memory { size };
    }
    if size.is_some_and(|size| size > 0) {
        fields.log.ignored(fields.position_of("sizeLimit"), "sizeLimit of an emptyDir on disk");
    }
    PodVolumeSource::Empty
}

pub(super) fn host_path(fields: &YamlMappingReader<'_>) -> PodVolumeSource {
    let path = fields.text("path").unwrap_or_default();
    let kind = fields.parsed("type", |text| {
        serde_json::from_value::<Option<HostPathType>>(json!((!text.is_empty()).then_some(text)))
    });
    if !path.starts_with('/') {
        fields.error("path", "must be an absolute path, such as /srv/data");
    }
    unused_fields::reject_unknown(fields);
    PodVolumeSource::Host { path, kind: kind.flatten() }
}

/// Reads a volume on an NFS server, which is mounted with the `mountOptions` of its PersistentVolume.
pub(super) fn nfs(
    share: &YamlMappingReader<'_>,
    stack: &str,
    mount_options: &[String],
) -> PodVolumeSource {
    let (server, path) =
        (share.text("server").unwrap_or_default(), share.text("path").unwrap_or_default());
    let is_read_only = share.flag("readOnly").unwrap_or_default();
    unused_fields::reject_unknown(share);
    let access = format!("addr={server},{}", if is_read_only { "ro" } else { "rw" });
    // The `mount` program interprets these options itself, and the kernel would reject them.
    let is_for_kernel = |option: &&str| {
        !matches!(*option, "" | "_netdev" | "auto" | "defaults" | "noauto" | "nofail")
            && !option.starts_with("x-")
    };
    let more: Vec<&str> = mount_options
        .iter()
        .flat_map(|it| it.split(','))
        .map(str::trim)
        .filter(is_for_kernel)
        .collect();
    let flags = [vec![access.as_str()], more.clone()].concat().join(",");
    let options = json!({
        "Labels": {NAMESPACE: stack},
        "DriverConfig": {"Name": "local", "Options": {
            "type": "nfs",
            "o": flags,
            "device": format!(":{path}"),
        }},
    });
    let location = format!("{server}{path}").replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    let name = format!("{stack}_{}", location.trim_end_matches('-'));
    // An engine never changes the options of a volume, so other options need another name.
    let name = if more.is_empty() && !is_read_only {
        name
    } else {
        with_hash_suffix(&name, &format!("{name} {flags}"))
    };
    PodVolumeSource::Nfs { name, options }
}

/// Returns the files of a `configMap`, `secret` or `downwardAPI` volume, or `None` for any other volume type.
fn files(
    fields: &YamlMappingReader<'_>,
    pod: &PodContext<'_>,
    outer: Option<u32>,
) -> Option<Vec<PodFile>> {
    for (member, is_secret) in [("configMap", false), ("secret", true)] {
        let Some(source) = fields.nested(member) else { continue };
        // A projected source has `name`; a `secret` volume has `secretName`.
        let name = source.text("name").or_else(|| source.text("secretName")).unwrap_or_default();
        let mode = source.parsed("defaultMode", mode).or(outer).unwrap_or(0o644);
        let is_optional = source.flag("optional").unwrap_or_default();
        let items = source.list("items").iter().map(|item| {
            let item = YamlMappingReader::new(item, source.path_of("items"), source.log);
            let (key, path) = (item.text("key"), item.text("path"));
            let file = (key.unwrap_or_default(), path.unwrap_or_default());
            let mode = item.parsed("mode", self::mode).unwrap_or(mode);
            unused_fields::reject_unknown(&item);
            (file, mode)
        });
        let items: Vec<((String, String), u32)> = items.collect();
        unused_fields::reject_unknown(&source);
        let entries = if is_secret {
            pod.store.secret(pod.namespace, &name)
        } else {
            pod.store.config_map(pod.namespace, &name)
        };
        let found = VolumeFileSource {
            name: &name,
            is_secret,
            is_optional,
            position: source.position,
            mode,
        };
        return Some(found.files(entries, items, pod));
    }
    let downward_api = fields.nested("downwardAPI")?;
    fields.log.ignored(downward_api.position, "downwardAPI");
    Some(Vec::new())
}

/// A ConfigMap or Secret whose entries are files.
struct VolumeFileSource<'a> {
    name: &'a str,
    is_secret: bool,
    is_optional: bool,
    position: SourcePosition,
    mode: u32,
}

impl VolumeFileSource<'_> {
    fn files(
        &self,
        entries: Option<&DataEntries>,
        items: Vec<((String, String), u32)>,
        pod: &PodContext<'_>,
    ) -> Vec<PodFile> {
        let kind = if self.is_secret { "Secret" } else { "ConfigMap" };
        let fault = |message: String| pod.store.log.error(self.position, message);
        let Some(entries) = entries else {
            if self.is_optional {
                return Vec::new();
            }
            if !self.is_secret {
                pod.store.log.warn(self.position, pod.missing_config_map(self.name));
            }
            let need = |key: &str| pod.store.require_external_secret(self.name, key);
            let file = |path: String, source, mode| PodFile { path, source, is_secret: true, mode };
            if items.is_empty() {
                return vec![file(ALL_KEYS.to_owned(), need(ALL_KEYS), self.mode)];
            }
            let items = items.into_iter();
            return items.map(|((key, path), mode)| file(path, need(&key), mode)).collect();
        };
        let all = || entries.keys().map(|key| ((key.clone(), key.clone()), self.mode)).collect();
        let items = if items.is_empty() { all() } else { items };
        let object = pod.store.unique_name(pod.namespace, self.name);
        let files = items.into_iter().filter_map(|((key, path), mode)| {
            let Some(data) = entries.get(&key) else {
                if !self.is_optional {
                    fault(format!("the {kind} {} has no {key}", self.name));
                }
                return None;
            };
            let source = if self.is_secret {
                pod.store.add_secret(&object, &key, data, self.position)
            } else {
                pod.store.add_config(&object, &key, data, self.position)
            };
            Some(PodFile { path, source, is_secret: self.is_secret, mode })
        });
        files.collect()
    }
}

/// Parses permission bits as YAML does: octal with a leading zero, otherwise decimal.
fn mode(text: &str) -> Result<u32, String> {
    let digits = text.strip_prefix("0o").or_else(|| text.strip_prefix('0'));
    let mode = match digits {
        Some(octal) if !octal.is_empty() => u32::from_str_radix(octal, 8).ok(),
        _ => text.parse().ok(),
    };
    mode.filter(|mode| *mode <= 0o777)
        .ok_or_else(|| format!("{text:?} is not a valid file mode such as 0644"))
}

/// Mounts the files of a volume in the container. Mounting the whole directory hides the image's content at that
/// path.
pub(super) fn mount_files(
    mount: &VolumeMount,
    files: &[PodFile],
    pod: &PodContext<'_>,
    all: &mut MountedVolumes,
) {
    let base = mount.target.trim_end_matches('/');
    if mount.sub_path.is_empty() {
        let extra = [("TmpfsOptions".to_owned(), json!({"Mode": 0o755, "SizeBytes": 1 << 20}))];
        let target = if base.is_empty() { "/" } else { base }.to_owned();
        let kind = MountKind::Tmpfs;
        all.mounts.push(Mount { kind, target, extra: extra.into(), ..Mount::default() });
    }
    let wanted = mount.sub_path.as_str();
    let mut any = false;
    for file in files {
        if file.path == ALL_KEYS && !wanted.is_empty() {
            let object = file.source.trim_end_matches(ALL_KEYS).trim_end_matches('.');
            let source = pod.store.require_external_secret(object, wanted);
            let file = PodFile { path: wanted.to_owned(), source, ..file.clone() };
            return mount_files(mount, &[file], pod, all);
        }
        let rest = file.path.strip_prefix(wanted).map(|rest| (rest, rest.strip_prefix('/')));
        let name = match rest {
            Some((path, _)) if wanted.is_empty() => format!("{base}/{path}"),
            // The `subPath` is the file itmount.
            Some(("", _)) => base.to_owned(),
            Some((_, Some(below))) => format!("{base}/{below}"),
            Some((_, None)) | None => continue,
        };
        any = true;
        // With `fsGroup`, the file belongs to that group and is readable by it.
        let group = pod.security.fs_group;
        let mode = if group.is_some() { file.mode | (file.mode & 0o400) >> 3 } else { file.mode };
        let gid = group.unwrap_or_default().to_string();
        let file_target = FileTarget { name, uid: "0".to_owned(), gid, mode };
        let request = SecretOrConfigRef {
            source: file.source.clone(),
            file: file_target,
            ..SecretOrConfigRef::default()
        };
        if file.is_secret { all.secrets.push(request) } else { all.configs.push(request) }
    }
    if !any && !mount.sub_path.is_empty() && !files.is_empty() {
        let message = format!("{}: the volume {} has no file {wanted}", pod.workload, mount.volume);
        pod.store.log.warn(SourcePosition::default(), message);
    }
}
