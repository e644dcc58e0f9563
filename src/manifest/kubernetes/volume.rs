//! The volumes of a pod, and their mounts in its containers.

use std::collections::BTreeMap;

use serde_json::json;

use super::object::{ALL_KEYS, DataEntries};
use super::pod::PodContext;
use super::{quantity, unused_fields};
use crate::domain::container::{FileTarget, Mount, MountKind};
use crate::domain::volume::mount::{TASK_VOLUME_PREFIX, VolumeAffinity, is_replaceable_path};
use crate::domain::volume::{LABEL_DATA, LABEL_WRITABLE};
use crate::manifest::NAMESPACE;
use crate::manifest::diagnostics::SourcePosition;
use crate::manifest::fields::Fields;
use crate::values::files::SecretOrConfigRef;

/// A volume of a pod.
#[derive(Clone, Debug)]
pub(super) enum PodVolume {
    /// Files from ConfigMaps and Secrets.
    Files(Vec<PodFile>),
    /// A PersistentVolumeClaim, with the name of its volume in the swarm.
    Claim(String),
    /// An `emptyDir` volume. `size` is the size limit in bytes, which applies only if the volume is in memory.
    Empty { in_memory: bool, size: Option<i64> },
    /// A `hostPath`.
    Host(String),
    /// An NFS share, with the name and options of its swarm volume.
    Nfs { name: String, options: serde_json::Value },
}

/// A file in a ConfigMap or Secret volume.
#[derive(Clone, Debug)]
pub(super) struct PodFile {
    /// The file's path in the volume.
    path: String,
    /// The name of the secret or config that holds the file's content.
    source: String,
    is_secret: bool,
    mode: u32,
}

/// The mounts, secrets and configs that a container's `volumeMounts` convert to.
#[derive(Debug, Default)]
pub(super) struct MountedVolumes {
    pub(super) mounts: Vec<Mount>,
    pub(super) secrets: Vec<SecretOrConfigRef>,
    pub(super) configs: Vec<SecretOrConfigRef>,
}

impl PodVolume {
    /// Whether the volume includes the host's `/proc`.
    pub(super) fn has_proc(&self) -> bool {
        matches!(self, Self::Host(path) if matches!(path.trim_end_matches('/'), "" | "/proc"))
    }

    /// Whether the volume is a PersistentVolumeClaim, whose data outlives the pod.
    pub(super) const fn is_claim(&self) -> bool {
        matches!(self, Self::Claim(_))
    }
}

/// Reads `volumes` of a pod.
pub(super) fn read_all(spec: &Fields<'_>, pod: &PodContext<'_>) -> BTreeMap<String, PodVolume> {
    let volumes = spec.list("volumes").iter().enumerate().filter_map(|(number, item)| {
        let fields = Fields::new(item, format!("{}.{number}", spec.path_of("volumes")), spec.log);
        let name = fields.text("name").unwrap_or_default();
        let volume = read(&fields, pod)?;
        unused_fields::reject_unknown(&fields);
        Some((name, volume))
    });
    volumes.collect()
}

fn read(fields: &Fields<'_>, pod: &PodContext<'_>) -> Option<PodVolume> {
    if let Some(files) = files(fields, pod, None) {
        return Some(PodVolume::Files(files));
    }
    if let Some(claim) = fields.nested("persistentVolumeClaim") {
        let name = claim.text("claimName").unwrap_or_default();
        unused_fields::skip(&claim, &["readOnly"]);
        unused_fields::reject_unknown(&claim);
        return Some(pod.claim(&name));
    }
    if let Some(empty) = fields.nested("emptyDir") {
        let in_memory = empty.text("medium").as_deref() == Some("Memory");
        let size = empty.parsed("sizeLimit", quantity::bytes);
        unused_fields::reject_unknown(&empty);
        return Some(PodVolume::Empty { in_memory, size });
    }
    if let Some(host) = fields.nested("hostPath") {
        let path = host.text("path").unwrap_or_default();
        unused_fields::skip(&host, &["type"]);
        unused_fields::reject_unknown(&host);
        return Some(PodVolume::Host(path));
    }
    if let Some(projected) = fields.nested("projected") {
        let mode = projected.parsed("defaultMode", mode);
        let sources = projected.list("sources").iter().flat_map(|item| {
            let source = Fields::new(item, projected.path_of("sources"), projected.log);
            let files = files(&source, pod, mode).unwrap_or_default();
            unused_fields::report_ignored(
                &source,
                &["clusterTrustBundle", "podCertificate", "serviceAccountToken"],
            );
            unused_fields::reject_unknown(&source);
            files
        });
        let all = sources.collect();
        unused_fields::reject_unknown(&projected);
        return Some(PodVolume::Files(all));
    }
    if let Some(share) = fields.nested("nfs") {
        return Some(nfs(&share, pod.store.stack));
    }
    // A volume without a source is an empty directory.
    let kinds = fields.unknown();
    let Some((kind, position, near)) = kinds.first() else {
        return Some(PodVolume::Empty { in_memory: false, size: None });
    };
    let message = match near {
        Some(near) => format!("{kind}: there is no such field: did you mean {near}?"),
        None => format!("{kind}: this volume type is not supported: use a persistentVolumeClaim"),
    };
    fields.log.error(*position, message);
    None
}

/// A volume on an NFS server.
pub(super) fn nfs(share: &Fields<'_>, stack: &str) -> PodVolume {
    let (server, path) =
        (share.text("server").unwrap_or_default(), share.text("path").unwrap_or_default());
    let is_read_only = share.flag("readOnly").unwrap_or_default();
    unused_fields::reject_unknown(share);
    let options = json!({
        "Labels": {NAMESPACE: stack},
        "DriverConfig": {"Name": "local", "Options": {
            "type": "nfs",
            "o": format!("addr={server}{}", if is_read_only { ",ro" } else { ",rw" }),
            "device": format!(":{path}"),
        }},
    });
    let location = format!("{server}{path}").replace(|c: char| !c.is_ascii_alphanumeric(), "-");
    PodVolume::Nfs { name: format!("{stack}_{}", location.trim_end_matches('-')), options }
}

/// Returns the files of a `configMap`, `secret` or `downwardAPI` volume, or `None` for any other volume type.
fn files(fields: &Fields<'_>, pod: &PodContext<'_>, outer: Option<u32>) -> Option<Vec<PodFile>> {
    for (member, is_secret) in [("configMap", false), ("secret", true)] {
        let Some(source) = fields.nested(member) else { continue };
        // A projected source has `name`; a `secret` volume has `secretName`.
        let name = source.text("name").or_else(|| source.text("secretName")).unwrap_or_default();
        let mode = source.parsed("defaultMode", mode).or(outer).unwrap_or(0o644);
        let is_optional = source.flag("optional").unwrap_or_default();
        let items = source.list("items").iter().map(|item| {
            let item = Fields::new(item, source.path_of("items"), source.log);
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

/// Reads `volumeMounts` of a container.
pub(super) fn mount_all(container: &Fields<'_>, pod: &PodContext<'_>) -> MountedVolumes {
    let mut all = MountedVolumes::default();
    for (number, item) in container.list("volumeMounts").iter().enumerate() {
        let path = format!("{}.{number}", container.path_of("volumeMounts"));
        let fields = Fields::new(item, path, container.log);
        let name = fields.text("name").unwrap_or_default();
        let target = fields.text("mountPath").unwrap_or_default();
        let wanted = VolumeMount {
            target: if target.starts_with('/') { target } else { format!("/{target}") },
            read_only: fields.flag("readOnly").unwrap_or_default(),
            sub_path: fields.text("subPath").unwrap_or_default(),
            volume: &name,
        };
        unused_fields::skip(&fields, &["mountPropagation", "recursiveReadOnly"]);
        unused_fields::report_ignored(&fields, &["bindMountOptions", "subPathExpr"]);
        unused_fields::reject_unknown(&fields);
        match pod.volumes.get(&name) {
            Some(volume) => wanted.mount(volume, pod, &mut all),
            None if container.log.is_clean() => {
                fields.error("name", format_args!("the pod has no volume {name:?}"));
            }
            None => {}
        }
    }
    all
}

/// One entry of a container's `volumeMounts`.
struct VolumeMount<'a> {
    target: String,
    read_only: bool,
    sub_path: String,
    volume: &'a str,
}

impl VolumeMount<'_> {
    fn mount(&self, volume: &PodVolume, pod: &PodContext<'_>, all: &mut MountedVolumes) {
        let mount = |kind, source: String| Mount {
            kind,
            source,
            target: self.target.clone(),
            read_only: self.read_only,
            ..Mount::default()
        };
        // Users other than root may write, as they may in Kubernetes.
        let group = pod.security.fs_group.unwrap_or_default().to_string();
        let mut own = json!({"Labels": {NAMESPACE: pod.store.stack, LABEL_WRITABLE: group}});
        // A `subPath` becomes a separate volume, because the engine cannot mount a subpath that does not exist.
        let below = self.sub_path.trim_matches('/').replace('/', "-");
        let part =
            |name: &str| if below.is_empty() { name.to_owned() } else { format!("{name}-{below}") };
        let options = |mut mount: Mount, name: &str, options| {
            mount.extra.insert(name.to_owned(), options);
            mount
        };
        let mount = match volume {
            PodVolume::Files(files) => return self.mount_files(files, pod, all),
            PodVolume::Claim(name) => {
                if !below.is_empty() {
                    let path = self.sub_path.trim_matches('/').to_owned();
                    let parts = &mut pod.store.generated.borrow_mut().parts;
                    parts.insert(part(name), (name.clone(), path));
                }
                // A claim holds persistent data, even if its mount path suggests otherwise.
                if is_replaceable_path(&self.target) && !self.read_only {
                    own["Labels"][LABEL_DATA] = VolumeAffinity::Binds.label_value().into();
                }
                options(mount(MountKind::Volume, part(name)), "VolumeOptions", own)
            }
            PodVolume::Nfs { name, options: share } => {
                options(mount(MountKind::Volume, name.clone()), "VolumeOptions", share.clone())
            }
            PodVolume::Host(path) => {
                let path = format!("{}/{}", path.trim_end_matches('/'), self.sub_path);
                let path = path.trim_end_matches('/');
                let path = if path.is_empty() { "/" } else { path };
                mount(MountKind::Bind, path.to_owned())
            }
            PodVolume::Empty { in_memory: true, size } => {
                let mut tmpfs = json!({"Mode": 0o1777});
                if let Some(size) = size {
                    tmpfs["SizeBytes"] = (*size).into();
                }
                options(mount(MountKind::Tmpfs, String::new()), "TmpfsOptions", tmpfs)
            }
            PodVolume::Empty { in_memory: false, .. } => {
                // All containers of a task share one volume, which is removed with the task.
                let is_named = pod.is_shared;
                let name = if is_named {
                    format!("{TASK_VOLUME_PREFIX}{}", self.volume)
                } else {
                    String::new()
                };
                if is_named {
                    own["Labels"][LABEL_DATA] = VolumeAffinity::Free.label_value().into();
                }
                options(mount(MountKind::Volume, name), "VolumeOptions", own)
            }
        };
        all.mounts.push(mount);
    }

    /// Mounts the files of a volume in the container. Mounting the whole directory hides the image's content at that
    /// path.
    fn mount_files(&self, files: &[PodFile], pod: &PodContext<'_>, all: &mut MountedVolumes) {
        let base = self.target.trim_end_matches('/');
        if self.sub_path.is_empty() {
            let extra = [("TmpfsOptions".to_owned(), json!({"Mode": 0o755, "SizeBytes": 1 << 20}))];
            let target = if base.is_empty() { "/" } else { base }.to_owned();
            let kind = MountKind::Tmpfs;
            all.mounts.push(Mount { kind, target, extra: extra.into(), ..Mount::default() });
        }
        let wanted = self.sub_path.trim_matches('/');
        let mut any = false;
        for file in files {
            if file.path == ALL_KEYS && !wanted.is_empty() {
                let object = file.source.trim_end_matches(ALL_KEYS).trim_end_matches('.');
                let source = pod.store.require_external_secret(object, wanted);
                let file = PodFile { path: wanted.to_owned(), source, ..file.clone() };
                return self.mount_files(&[file], pod, all);
            }
            let rest = file.path.strip_prefix(wanted).map(|rest| (rest, rest.strip_prefix('/')));
            let name = match rest {
                Some((path, _)) if wanted.is_empty() => format!("{base}/{path}"),
                // The `subPath` is the file itself.
                Some(("", _)) => base.to_owned(),
                Some((_, Some(below))) => format!("{base}/{below}"),
                Some((_, None)) | None => continue,
            };
            any = true;
            // With `fsGroup`, the file belongs to that group and is readable by it.
            let group = pod.security.fs_group;
            let mode =
                if group.is_some() { file.mode | (file.mode & 0o400) >> 3 } else { file.mode };
            let gid = group.unwrap_or_default().to_string();
            let file_target = FileTarget { name, uid: "0".to_owned(), gid, mode };
            let request = SecretOrConfigRef {
                source: file.source.clone(),
                file: file_target,
                ..SecretOrConfigRef::default()
            };
            if file.is_secret { all.secrets.push(request) } else { all.configs.push(request) }
        }
        if !any && !self.sub_path.is_empty() && !files.is_empty() {
            let message =
                format!("{}: the volume {} has no file {wanted}", pod.workload, self.volume);
            pod.store.log.warn(SourcePosition::default(), message);
        }
    }
}
