//! The `volumeMounts` of a container.
//!
//! `subPathExpr` cannot use secrets. For a ConfigMap or Secret, its value must be known when the stack is deployed.

use serde_json::json;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::volume::host_path::{HostPathOptions, HostPathType};
use swarm_domain::volume::mount::{TASK_VOLUME_PREFIX, VolumeAffinity, is_replaceable_path};
use swarm_domain::volume::{LABEL_DATA, LABEL_WRITABLE, subpath};
use swarm_values::files::SecretOrConfigRef;

use super::env::EnvVariablesByName;
use super::pod::PodContext;
use super::unused_fields;
use super::volume::{self, PodVolume, PodVolumeSource};
use crate::NAMESPACE;
use crate::fields::YamlMappingReader;
use crate::unconverted::kubernetes as unconverted;

/// The mounts, secrets and configs that a container's `volumeMounts` convert to.
#[derive(Debug, Default)]
pub(super) struct MountedVolumes {
    pub(super) mounts: Vec<Mount>,
    pub(super) secrets: Vec<SecretOrConfigRef>,
    pub(super) configs: Vec<SecretOrConfigRef>,
}

pub(super) struct VolumeMount {
    /// The name of the pod's volume.
    pub(super) volume: String,
    pub(super) target: String,
    /// The path inside the volume, possibly with templates; empty for the whole volume.
    pub(super) sub_path: String,
    read_only: bool,
    /// Whether file systems that the host mounts later appear in the container (`HostToContainer`).
    receives_host_mounts: bool,
}

pub(super) fn mount_all(
    container: &YamlMappingReader<'_>,
    pod: &PodContext<'_>,
    variables: &EnvVariablesByName,
) -> MountedVolumes {
    let mut wanted = Vec::new();
    for (number, item) in container.list("volumeMounts").iter().enumerate() {
        let path = format!("{}.{number}", container.path_of("volumeMounts"));
        let fields = YamlMappingReader::new(item, path, container.log);
        let name = fields.text("name").unwrap_or_default();
        match pod.volumes.get(&name) {
            Some(volume) => {
                wanted.push((VolumeMount::read(&fields, name, volume, variables), volume))
            }
            None if container.log.is_clean() => {
                fields.error("name", format_args!("the pod has no volume {name:?}"));
            }
            None => {}
        }
    }
    let mut all = MountedVolumes::default();
    for (mount, volume) in &wanted {
        let same_volume = wanted.iter().map(|(it, _)| it).filter(|it| it.volume == mount.volume);
        let sub_paths: Vec<&str> = same_volume.map(|it| it.sub_path.as_str()).collect();
        let converted = match &volume.source {
            PodVolumeSource::Files(files) => {
                volume::mount_files(mount, files, pod, &mut all);
                continue;
            }
            PodVolumeSource::Claim(name) => mount.claim(name, pod),
            PodVolumeSource::Nfs { name, options } => mount.named_volume(name, options.clone()),
            PodVolumeSource::Host { path, kind } => mount.host_path(path, *kind),
            PodVolumeSource::Memory { size } => mount.memory(*size, &sub_paths, pod),
            PodVolumeSource::Empty => mount.empty_dir(&sub_paths, pod),
        };
        all.mounts.push(converted);
    }
    all
}

impl VolumeMount {
    fn read(
        fields: &YamlMappingReader<'_>,
        name: String,
        volume: &PodVolume,
        variables: &EnvVariablesByName,
    ) -> Self {
        let target = fields.text("mountPath").unwrap_or_default();
        let sub_path = read_sub_path(fields, variables);
        if matches!(volume.source, PodVolumeSource::Files(_)) && sub_path.contains("{{") {
            fields.error(
                "subPathExpr",
                "the file of a ConfigMap or Secret must be known at deploy time: use subPath",
            );
        }
        let receives_host_mounts = fields.parsed("mountPropagation", |text| match text {
            "" | "None" => Ok(false),
            "HostToContainer" => Ok(true),
            "Bidirectional" => {
                Err("Bidirectional needs a privileged container, which is not supported".to_owned())
            }
            _ => Err(format!("{text:?} is not one of None, HostToContainer or Bidirectional")),
        });
        let is_recursive = fields.parsed("recursiveReadOnly", |text| match text {
            "Disabled" | "IfPossible" => Ok(false),
            "Enabled" => Ok(true),
            _ => Err(format!("{text:?} is not one of Disabled, IfPossible or Enabled")),
        });
        // Only a host path can have file systems mounted below it. Engines before version 25 leave those writable.
        if is_recursive == Some(true) && matches!(volume.source, PodVolumeSource::Host { .. }) {
            fields.log.ignored(fields.position_of("recursiveReadOnly"), "recursiveReadOnly");
        }
        let read_only = fields.flag("readOnly").unwrap_or_default() || volume.is_read_only;
        fields.report_unconverted(unconverted::VOLUME_MOUNT);
        unused_fields::reject_unknown(fields);
        Self {
            volume: name,
            target: if target.starts_with('/') { target } else { format!("/{target}") },
            sub_path,
            read_only,
            receives_host_mounts: receives_host_mounts.unwrap_or_default(),
        }
    }

    fn mount(&self, kind: MountKind, source: &str) -> Mount {
        let (source, target) = (source.to_owned(), self.target.clone());
        Mount { kind, source, target, read_only: self.read_only, ..Mount::default() }
    }

    fn with_sub_path(&self, mut mount: Mount) -> Mount {
        if !self.sub_path.is_empty() {
            mount.set_created_subpath(&self.sub_path);
        }
        mount
    }

    fn named_volume(&self, name: &str, options: serde_json::Value) -> Mount {
        let mut mount = self.mount(MountKind::Volume, name);
        mount.extra.insert("VolumeOptions".to_owned(), options);
        self.with_sub_path(mount)
    }

    fn claim(&self, name: &str, pod: &PodContext<'_>) -> Mount {
        let mut options = writable_volume_options(pod);
        // A claim holds persistent data, even if its mount path suggests otherwise.
        if is_replaceable_path(&self.target) && !self.read_only {
            options["Labels"][LABEL_DATA] = VolumeAffinity::Binds.label_value().into();
        }
        self.named_volume(name, options)
    }

    fn host_path(&self, path: &str, kind: Option<HostPathType>) -> Mount {
        let source = format!("{}/{}", path.trim_end_matches('/'), self.sub_path);
        let source = source.trim_end_matches('/');
        let mut mount = self.mount(MountKind::Bind, if source.is_empty() { "/" } else { source });
        mount.set_host_path_options(&HostPathOptions { kind, subpath: self.sub_path.clone() });
        if self.receives_host_mounts {
            mount.extra.insert("BindOptions".to_owned(), json!({"Propagation": "rslave"}));
        }
        mount
    }

    /// Mounts an `emptyDir` in memory. `sub_paths` has an entry for each mount of the volume in this container.
    fn memory(&self, size: Option<i64>, sub_paths: &[&str], pod: &PodContext<'_>) -> Mount {
        if pod.is_shared || sub_paths.len() > 1 {
            let shared =
                Mount::task_memory_volume(&self.volume, &self.target, size, pod.security.fs_group);
            return self.with_sub_path(Mount { read_only: self.read_only, ..shared });
        }
        let mut options = json!({"Mode": 0o1777});
        if let Some(size) = size {
            options["SizeBytes"] = size.into();
        }
        let mut mount = self.mount(MountKind::Tmpfs, "");
        mount.extra.insert("TmpfsOptions".to_owned(), options);
        mount
    }

    /// Mounts an `emptyDir` on disk. `sub_paths` has an entry for each mount of the volume in this container.
    fn empty_dir(&self, sub_paths: &[&str], pod: &PodContext<'_>) -> Mount {
        let mut options = writable_volume_options(pod);
        let overlapping = sub_paths.iter().filter(|it| subpath::overlap(it, &self.sub_path));
        if pod.is_shared || overlapping.count() > 1 {
            options["Labels"][LABEL_DATA] = VolumeAffinity::Free.label_value().into();
            return self.named_volume(&format!("{TASK_VOLUME_PREFIX}{}", self.volume), options);
        }
        // No other mount can see these files, so an anonymous volume suffices, and the task needs no pause container.
        let mut mount = self.mount(MountKind::Volume, "");
        mount.extra.insert("VolumeOptions".to_owned(), options);
        mount
    }
}

/// Reads `subPath` or `subPathExpr`, without a final slash.
fn read_sub_path(fields: &YamlMappingReader<'_>, variables: &EnvVariablesByName) -> String {
    let checked =
        |text: String| subpath::check(&text).map(|()| text.trim_end_matches('/').to_owned());
    let literal = fields.parsed("subPath", |text| checked(text.replace("{{", r#"{{"{{"}}"#)));
    let expression =
        fields.parsed("subPathExpr", |text| variables.to_template(text).and_then(checked));
    let (literal, expression) = (literal.unwrap_or_default(), expression.unwrap_or_default());
    if !literal.is_empty() && !expression.is_empty() {
        fields.error(
            "subPathExpr",
            "subPath and subPathExpr are mutually exclusive: remove one of them",
        );
    }
    if literal.is_empty() { expression } else { literal }
}

/// Returns the options that make a new volume writable by non-root users, as volumes are in Kubernetes.
fn writable_volume_options(pod: &PodContext<'_>) -> serde_json::Value {
    let group = pod.security.fs_group.unwrap_or_default().to_string();
    json!({"Labels": {NAMESPACE: pod.store.stack, LABEL_WRITABLE: group}})
}

#[cfg(test)]
mod tests;
