//! The `volumes` and `tmpfs` of a service.

use serde_json::{Map, Value, json};
use swarm_domain::admission::MountAccess;
use swarm_domain::container::{Mount, MountKind};
use swarm_domain::volume::subpath;
use swarm_values::local_path::PathSyntax;
use swarm_values::number;

use super::objects::{DeclaredObjects, default_volume};
use super::{cluster_volumes, shared_memory};
use crate::RelativeMount;
use crate::fields::YamlMappingReader;
use crate::tree::YamlNode;
use crate::unconverted::{UnconvertedField, compose as unconverted};

/// Reads all mounts of a service. Also returns the bind mounts among them whose sources were relative paths.
pub(super) fn read(
    service: &YamlMappingReader<'_>,
    objects: &DeclaredObjects,
    stack: &str,
) -> (Vec<Mount>, Vec<RelativeMount>) {
    let mut relative = Vec::new();
    let key_path = |number: usize| format!("{}.{number}", service.path_of("volumes"));
    let volumes = service.list("volumes").iter().enumerate().filter_map(|(number, item)| {
        let path = key_path(number);
        let mut mount = match item.text() {
            Some(text) => read_short_syntax(text, item, service).map_err(|message| {
                service.log.error(item.position, format!("{path}: {message}"));
            }),
            None => read_long_syntax(item, &path, service),
        }
        .ok()?;
        if let Err(message) = cluster_volumes::resolve_mount(&mut mount, objects) {
            service.log.error(item.position, format!("{path}: {message}"));
        }
        if mount.kind == MountKind::Volume && !mount.source.is_empty() {
            resolve_volume(&mut mount, item, service, objects, stack);
        }
        // A template is expanded on the node, so the source names a path of that node.
        if let Some(path) = item.annotation.as_deref().filter(|it| !it.name.contains("{{")) {
            let (target, path) = (mount.target.clone(), path.clone());
            relative.push(RelativeMount { auxiliary: String::new(), target, path });
        }
        Some(mount)
    });
    let mut mounts: Vec<Mount> = volumes.collect();
    mounts.extend(service.parsed_list("tmpfs", |text| tmpfs(text, service)));
    shared_memory::read(service, &mut mounts);
    (mounts, relative)
}

/// Sets the name that a mount's volume has in the swarm, and the options that create the volume.
fn resolve_volume(
    mount: &mut Mount,
    item: &YamlNode,
    service: &YamlMappingReader<'_>,
    objects: &DeclaredObjects,
    stack: &str,
) {
    let made = match objects.volumes.get(&mount.source) {
        Some(known) => {
            mount.source.clone_from(&known.name);
            known.definition.clone()
        }
        // A file without a `volumes` section implicitly declares all volumes that its services name.
        None if objects.volumes.is_empty() => {
            mount.source = format!("{stack}_{}", mount.source);
            Some(default_volume(stack))
        }
        None => {
            let name = service.path.strip_prefix("services.").unwrap_or_default();
            let message = format!("service {name}: undefined volume {:?}", mount.source);
            service.log.error(item.position, message);
            return;
        }
    };
    let Some(Value::Object(made)) = made else { return };
    let options = mount.extra.entry("VolumeOptions".to_owned()).or_insert_with(|| json!({}));
    if let Value::Object(options) = options {
        for (name, value) in made {
            options.entry(name).or_insert(value);
        }
    }
}

/// Reads a mount in the short form. A source that was a relative path is not parsed again, because the directory of the
/// Compose file may contain a colon, as on Windows.
fn read_short_syntax(
    text: &str,
    item: &YamlNode,
    service: &YamlMappingReader<'_>,
) -> Result<Mount, String> {
    let source = item.annotation.as_ref().map(|it| it.local.display().to_string());
    match source.as_ref().and_then(|source| Some((source, text.strip_prefix(source.as_str())?))) {
        Some((source, rest)) if source.contains(':') || !source.starts_with('/') => {
            let mount = parse_short_syntax(&format!("/{rest}"), service)?;
            Ok(Mount { source: source.clone(), ..mount })
        }
        _ => parse_short_syntax(text, service),
    }
}

/// Returns the source of a mount in the short form; `None` if the mount has only a target.
pub(super) fn short_source(text: &str) -> Option<&str> {
    match PathSyntax::NATIVE.split_mount(text)[..] {
        [source, _, ..] => Some(source),
        [] | [_] => None,
    }
}

fn check_not_windows_path(source: &str) -> Result<(), String> {
    if PathSyntax::NATIVE.is_windows_path(source) {
        return Err(format!(
            "{source} is a Windows path, which no node has: write ./PATH to deploy these files with the stack, or /PATH \
             for files on the node"
        ));
    }
    Ok(())
}

/// Parses the short form: `SOURCE:TARGET:OPTIONS`, `SOURCE:TARGET`, or a target alone.
fn parse_short_syntax(text: &str, service: &YamlMappingReader<'_>) -> Result<Mount, String> {
    let parts = PathSyntax::NATIVE.split_mount(text);
    let (source, target, options) = match parts.as_slice() {
        [target] => ("", *target, ""),
        [source, target] => (*source, *target, ""),
        [source, target, options] => (*source, *target, *options),
        _ => return Err(format!("{text:?} is not SOURCE:TARGET:OPTIONS")),
    };
    if text.contains(':') && (source.is_empty() || target.is_empty()) {
        return Err(format!("invalid spec: {text}: empty section between colons"));
    }
    if !target.starts_with('/') {
        return Err(format!("the target {target:?} is not an absolute path"));
    }
    check_not_windows_path(source)?;
    let is_path = source.starts_with('/');
    let kind = if is_path { MountKind::Bind } else { MountKind::Volume };
    let mut mount =
        Mount { kind, source: source.to_owned(), target: target.to_owned(), ..Mount::default() };
    for option in options.split(',') {
        match option {
            "ro" => mount.read_only = true,
            "nocopy" if !is_path => set_option(&mut mount, "VolumeOptions", "NoCopy", true.into()),
            "private" | "rprivate" | "shared" | "rshared" | "slave" | "rslave" if is_path => {
                set_option(&mut mount, "BindOptions", "Propagation", option.into());
            }
            _ => report_option(service, "volumes", &unconverted::SHORT_MOUNT_OPTION, option),
        }
    }
    Ok(mount)
}

/// Warns that a mount option which the conversion does not support has no effect, unless ignoring it is harmless. `key`
/// is the Compose service key that lists the mount, such as `volumes`.
fn report_option(
    service: &YamlMappingReader<'_>,
    key: &str,
    kind: &UnconvertedField,
    option: &str,
) {
    if !kind.is_harmless_text(option) {
        service.log.ignored(service.position_of(key), &format!("{} {option}", kind.name));
    }
}

/// Sets one field in a mount's type-specific options, such as `VolumeOptions`.
fn set_option(mount: &mut Mount, options: &str, name: &str, value: Value) {
    let options = mount.extra.entry(options.to_owned()).or_insert_with(|| json!({}));
    if let Value::Object(options) = options {
        options.insert(name.to_owned(), value);
    }
}

fn read_long_syntax(
    item: &YamlNode,
    path: &str,
    service: &YamlMappingReader<'_>,
) -> Result<Mount, ()> {
    let fields = YamlMappingReader::new(item, path.to_owned(), service.log);
    let mut is_image = false;
    let kind = fields.parsed("type", |text| {
        is_image = text.eq_ignore_ascii_case("image");
        serde_json::from_value(Value::from(text.to_lowercase()))
            .map_err(|_| format!("{text:?} is not one of bind, volume, tmpfs, cluster or image"))
    });
    let mut mount = Mount {
        kind: kind.unwrap_or_default(),
        source: fields.text("source").unwrap_or_default(),
        target: fields.text("target").unwrap_or_default(),
        read_only: fields.flag("read_only").unwrap_or_default(),
        ..Mount::default()
    };
    fields.report_unconverted(unconverted::MOUNT);
    let access = MountAccess::of(&mount);
    let mut options = |name: &str, given: Map<String, Value>| {
        if !given.is_empty() {
            mount.extra.insert(name.to_owned(), given.into());
        }
    };
    if let Some(bind) = fields.nested("bind") {
        options("BindOptions", bind_options(&bind, access));
    }
    if let Some(volume) = fields.nested("volume") {
        let nocopy = volume.flag("nocopy").filter(|is_set| *is_set);
        let nocopy = nocopy.map(|is_set| ("NoCopy".to_owned(), is_set.into()));
        let subpath = volume.parsed("subpath", |path| {
            subpath::check(path).map(|()| ("Subpath".to_owned(), path.into()))
        });
        volume.ignore_unknown();
        options("VolumeOptions", nocopy.into_iter().chain(subpath).collect());
    }
    if let Some(tmpfs) = fields.nested("tmpfs") {
        let size =
            tmpfs.parsed("size", number::bytes).map(|size| ("SizeBytes".to_owned(), size.into()));
        let mode = tmpfs.parsed("mode", mode).map(|mode| ("Mode".to_owned(), mode.into()));
        tmpfs.ignore_unknown();
        options("TmpfsOptions", size.into_iter().chain(mode).collect());
    }
    let image_subpath = read_image_subpath(&fields, mount.kind);
    check_options(&mount, &fields);
    if is_image || !image_subpath.is_empty() || mount.mounted_image().is_some() {
        mount = Mount::of_image(mount.source, &image_subpath, mount.target);
    }
    if mount.target.is_empty() {
        fields.error("target", "a mount must have a target");
    }
    if mount.kind == MountKind::Bind && !mount.source.starts_with('/') && item.annotation.is_none()
    {
        let message = "invalid mount config for type \"bind\": field Source must not be empty";
        fields.error(
            "source",
            check_not_windows_path(&mount.source).err().as_deref().unwrap_or(message),
        );
    }
    fields.reject_unknown();
    Ok(mount)
}

/// Reads the `image` section of a mount, and returns its subpath; empty if the whole image is mounted.
fn read_image_subpath(fields: &YamlMappingReader<'_>, kind: MountKind) -> String {
    let Some(image) = fields.nested("image") else { return String::new() };
    if kind != MountKind::Cluster {
        fields.error("image", "these options apply only to a mount with `type: image`");
    }
    let subpath = image.parsed("subpath", |path| subpath::check(path).map(|()| path.to_owned()));
    image.ignore_unknown();
    subpath.unwrap_or_default()
}

/// Reads the `bind` section of a mount, and returns the engine's `BindOptions`.
fn bind_options(bind: &YamlMappingReader<'_>, access: MountAccess) -> Map<String, Value> {
    let is_read_only = access == MountAccess::Read;
    let propagation = bind.text("propagation").map(|text| ("Propagation".to_owned(), text.into()));
    let creates = bind.flag("create_host_path").filter(|is_set| *is_set);
    let creates = creates.map(|is_set| ("CreateMountpoint".to_owned(), is_set.into()));
    let recursive = bind.parsed("recursive", recursive).flatten();
    let is_forced = recursive == Some("ReadOnlyForceRecursive");
    if is_forced && !is_read_only {
        bind.error("recursive", "readonly requires `read_only: true` on the mount");
    }
    // Submounts of a writable mount are writable anyway.
    let recursive = recursive.filter(|name| is_read_only || *name == "NonRecursive");
    let private = || ("Propagation".to_owned(), "rprivate".into());
    let private = (is_forced && propagation.is_none()).then(private);
    let propagation = propagation.or(private);
    let recursive = recursive.map(|name| (name.to_owned(), true.into()));
    bind.report_unread(unconverted::BIND_OPTIONS);
    propagation.into_iter().chain(recursive).chain(creates).collect()
}

/// Reports the options of a mount that do not fit its type or source, for which the engine would reject every task.
fn check_options(mount: &Mount, fields: &YamlMappingReader<'_>) {
    for (section, options, kind) in [
        ("bind", "BindOptions", MountKind::Bind),
        ("volume", "VolumeOptions", MountKind::Volume),
        ("tmpfs", "TmpfsOptions", MountKind::Tmpfs),
    ] {
        if mount.kind != kind && mount.extra.contains_key(options) {
            fields.error(
                section,
                format_args!("these options apply only to a mount with `type: {section}`"),
            );
        }
    }
    if mount.subpath().is_some() && mount.source.is_empty() {
        fields.error("volume", "a subpath needs a named volume: set `source`");
    }
}

/// Parses `bind.recursive` into the engine's option for submounts. Returns `None` for the default.
fn recursive(text: &str) -> Result<Option<&'static str>, String> {
    match text {
        "enabled" | "" => Ok(None),
        "disabled" => Ok(Some("NonRecursive")),
        "writable" => Ok(Some("ReadOnlyNonRecursive")),
        "readonly" => Ok(Some("ReadOnlyForceRecursive")),
        _ => Err(format!("{text:?} is not one of enabled, disabled, writable or readonly")),
    }
}

/// Parses a tmpfs mount such as `/run:size=64m,mode=1777`.
fn tmpfs(text: &str, service: &YamlMappingReader<'_>) -> Result<Mount, String> {
    let (target, options) = text.split_once(':').unwrap_or((text, ""));
    let mut mount = Mount { kind: MountKind::Tmpfs, target: target.to_owned(), ..Mount::default() };
    for option in options.split(',') {
        match option.split_once('=') {
            Some(("size", size)) => {
                set_option(&mut mount, "TmpfsOptions", "SizeBytes", number::bytes(size)?.into());
            }
            Some(("mode", text)) => {
                let mode = u32::from_str_radix(text, 8)
                    .map_err(|_| format!("{text:?} is not a valid file mode"))?;
                set_option(&mut mount, "TmpfsOptions", "Mode", mode.into());
            }
            _ if option == "ro" => mount.read_only = true,
            _ => report_option(service, "tmpfs", &unconverted::TMPFS_OPTION, option),
        }
    }
    Ok(mount)
}

/// Parses permission bits: octal with a leading zero, as `0440`, else decimal, as `docker compose config` writes them.
pub(super) fn mode(text: &str) -> Result<u32, String> {
    let octal =
        text.strip_prefix("0o").or_else(|| text.strip_prefix('0').filter(|it| !it.is_empty()));
    let mode = match octal {
        Some(digits) => u32::from_str_radix(digits, 8),
        None => text.parse(),
    };
    mode.map_err(|_| format!("{text:?} is not a valid file mode: use octal, such as 0440"))
}
