//! Validation of a container's spec: image, environment, mounts, health check, files.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{ValidationResult, ensure, image, is_set, wrong};
use crate::Nanos;
use crate::admission::normalise;
use crate::backup::plan::BackupPlan;
use crate::container::{
    ConfigReference, ContainerSpec, FileTarget, Healthcheck, HostDevice, Mount, MountKind,
    SecretReference, Ulimit,
};
use crate::volume::subpath;

/// Names of signals, without `SIG`.
const SIGNALS: [&str; 33] = [
    "ABRT", "ALRM", "BUS", "CHLD", "CLD", "CONT", "FPE", "HUP", "ILL", "INT", "IO", "IOT", "KILL",
    "PIPE", "POLL", "PROF", "PWR", "QUIT", "SEGV", "STKFLT", "STOP", "SYS", "TERM", "TRAP", "TSTP",
    "TTIN", "TTOU", "URG", "USR1", "USR2", "VTALRM", "WINCH", "XCPU",
];

/// Longest path in Linux, in bytes without the terminating zero.
const MAX_PATH: usize = 4095;

/// Longest file name in Linux, in bytes.
pub(super) const MAX_NAME: usize = 255;

/// Directories that the kernel and the engine fill, so that no secret or config can be placed
/// there.
const KERNEL_DIRECTORIES: [&str; 3] = ["/proc", "/sys", "/dev"];

/// Highest signal number of Linux.
const MAX_SIGNAL: u8 = 64;

fn field(name: &str) -> String {
    format!("TaskTemplate.ContainerSpec.{name}")
}

pub(super) fn check(it: &ContainerSpec) -> ValidationResult {
    let reason = "ContainerSpec: image reference must be provided";
    ensure!(!it.image.is_empty(), field("Image"), reason);
    image::check(&it.image).map_err(|reason| {
        let text = format!("ContainerSpec: {:?} is not a valid repository/tag: {reason}", it.image);
        wrong(field("Image"), text)
    })?;
    environment(&it.env)?;
    stop_signal(&it.stop_signal)?;
    mounts(&it.mounts)?;
    it.healthcheck.as_ref().map_or(Ok(()), healthcheck)?;
    files(&it.secrets, &it.configs)?;
    secret_variables(&it.secrets, &it.env)?;
    it.ulimits.iter().try_for_each(ulimit)?;
    it.devices.iter().try_for_each(device)?;
    let adjustment = it.extra.get("OomScoreAdj").and_then(serde_json::Value::as_i64);
    let adjustment = adjustment.unwrap_or_default();
    let reason = format!("invalid value {adjustment}, range for oom score adj is [-1000, 1000]");
    ensure!((-1000..=1000).contains(&adjustment), field("OomScoreAdj"), reason);
    it.hosts.iter().try_for_each(|line| host(line))?;
    let privileges = it.extra.get("Privileges").and_then(|it| it.get("CredentialSpec"));
    let windows = "credential specs are for Windows containers, which are not supported";
    let linux = privileges.is_none_or(|it| it.is_null() || *it == serde_json::json!({}));
    ensure!(linux, field("Privileges.CredentialSpec"), windows);
    let isolation = is_set(&it.extra, "Isolation")
        && it.extra.get("Isolation").and_then(|it| it.as_str()) != Some("default");
    ensure!(!isolation, field("Isolation"), "is for Windows containers, which are not supported");
    Ok(())
}

fn environment(env: &[String]) -> ValidationResult {
    for line in env {
        let named = !line.is_empty() && !line.starts_with('=') && !line.contains('\0');
        let reason = format!("invalid environment variable: {line:?}: NAME=value is expected");
        ensure!(named, field("Env"), reason);
    }
    Ok(())
}

fn stop_signal(text: &str) -> ValidationResult {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let number = |text: &str| text.parse::<u8>().ok();
    let real_time = || match (name.strip_prefix("RTMIN"), name.strip_prefix("RTMAX")) {
        (Some(""), _) | (_, Some("")) => true,
        (Some(offset), _) => offset.strip_prefix('+').and_then(number).is_some_and(|it| it <= 15),
        (_, Some(offset)) => offset.strip_prefix('-').and_then(number).is_some_and(|it| it <= 14),
        _ => false,
    };
    let numbered = || number(text).is_some_and(|it| (1..=MAX_SIGNAL).contains(&it));
    let known =
        text.is_empty() || SIGNALS.contains(&name) || name == "XFSZ" || real_time() || numbered();
    ensure!(known, field("StopSignal"), format!("invalid signal: {text}"));
    Ok(())
}

fn mounts(mounts: &[Mount]) -> ValidationResult {
    let mut targets = BTreeSet::new();
    for mount in mounts {
        let parts = mount.target.split('/').filter(|it| !matches!(*it, "" | "."));
        ensure!(
            targets.insert(parts.collect::<Vec<_>>()),
            field("Mounts.Target"),
            format!("ContainerSpec: duplicate mount point: {}", mount.target)
        );
        check_mount(mount)?;
    }
    Ok(())
}

fn check_mount(it: &Mount) -> ValidationResult {
    let kind = match it.kind {
        MountKind::Bind => "bind",
        MountKind::Volume => "volume",
        MountKind::Tmpfs => "tmpfs",
        MountKind::Cluster if it.mounted_image().is_some() => "image",
        MountKind::Cluster if it.is_cluster_volume() => "cluster",
        MountKind::Npipe | MountKind::Cluster => {
            let reason = "named pipes and images of registries cannot be mounted: use bind, volume or tmpfs, \
                          the name or group:NAME of a cluster volume, or an image from `swarm image push`";
            return Err(wrong(field("Mounts.Type"), reason));
        }
    };
    let text = |what: &str| format!("invalid mount config for type \"{kind}\": {what}");
    // Source and target may begin with a template, which only the node can fill in.
    let absolute = |path: &str| path.starts_with('/') || path.starts_with("{{");
    let not_absolute =
        |path: &str| text(&format!("invalid mount path: '{path}' mount path must be absolute"));
    let target = field("Mounts.Target");
    ensure!(!it.target.is_empty(), target, text("field Target must not be empty"));
    ensure!(absolute(&it.target), target, not_absolute(&it.target));
    let root = it.target.trim_end_matches('/').is_empty();
    ensure!(!root, target, text("invalid specification: destination can't be '/'"));
    ensure!(!has_parent_component(&it.target), target, text("the path must not contain '..'"));
    for (member, path) in [("Source", &it.source), ("Target", &it.target)] {
        let plain = !path.chars().any(char::is_control);
        let what = "control characters are not allowed";
        ensure!(plain, field(&format!("Mounts.{member}")), text(what));
        let short = path.len() <= MAX_PATH;
        ensure!(
            short,
            field(&format!("Mounts.{member}")),
            text("a path must not exceed 4095 bytes")
        );
    }
    let source = field("Mounts.Source");
    match it.kind {
        MountKind::Bind => {
            ensure!(!it.source.is_empty(), source, text("field Source must not be empty"));
            ensure!(absolute(&it.source), source, not_absolute(&it.source));
            ensure!(
                !has_parent_component(&it.source),
                source,
                text("the path must not contain '..'")
            );
            it.host_path_options()
                .map_err(|reason| wrong(field("Mounts.HostPathOptions"), text(&reason)))?;
        }
        MountKind::Tmpfs => {
            ensure!(it.source.is_empty(), source, text("field Source must not be specified"));
        }
        MountKind::Volume => {
            let path = it.source.contains('/') && !it.source.contains("{{");
            let reason = format!("{:?} is not a volume name: use type=bind", it.source);
            ensure!(!path, source, text(&reason));
            check_subpath(it)
                .map_err(|reason| wrong(field("Mounts.VolumeOptions.Subpath"), text(&reason)))?;
            if let Some(Err(reason)) = BackupPlan::from_labels(it).map(|plan| plan.check()) {
                return Err(wrong(field("Mounts.VolumeOptions.Labels"), text(&reason)));
            }
        }
        MountKind::Cluster => it
            .check_image_options()
            .map_err(|reason| wrong(field("Mounts.ImageOptions"), text(&reason)))?,
        MountKind::Npipe => {}
    }
    Ok(())
}

fn check_subpath(mount: &Mount) -> Result<(), String> {
    match mount.subpath() {
        Some(_) if mount.source.is_empty() => Err("a subpath needs a named volume".to_owned()),
        path => path.map_or(Ok(()), subpath::check),
    }
}

/// Whether a path has a `..` component, which could escape its directory.
fn has_parent_component(path: &str) -> bool {
    path.split('/').any(|part| part == "..")
}

fn healthcheck(it: &Healthcheck) -> ValidationResult {
    let form = it.test.first().map(String::as_str);
    let known = match form {
        None => true,
        Some("NONE") => it.test.len() == 1,
        Some("CMD" | "CMD-SHELL") => it.test.len() > 1,
        Some(_) => false,
    };
    let reason = "[\"NONE\"], [\"CMD\", args...] or [\"CMD-SHELL\", command] is expected";
    ensure!(known, field("Healthcheck.Test"), reason);
    for (name, value) in [
        ("Interval", it.interval),
        ("Timeout", it.timeout),
        ("StartPeriod", it.start_period),
        ("StartInterval", it.start_interval),
    ] {
        let long_enough = value.is_none_or(|it| it == Nanos(0) || it >= Nanos(1_000_000));
        let reason = format!("ContainerSpec: {name} in HealthConfig cannot be less than 1ms");
        ensure!(long_enough, field(&format!("Healthcheck.{name}")), reason);
    }
    let reason = "ContainerSpec: Retries in HealthConfig cannot be negative";
    ensure!(it.retries.is_none_or(|it| it >= 0), field("Healthcheck.Retries"), reason);
    Ok(())
}

fn ulimit(it: &Ulimit) -> ValidationResult {
    ensure!(!it.name.is_empty(), field("Ulimits.Name"), "each ulimit must have a name");
    let ordered = it.hard == -1 || (it.soft != -1 && it.soft <= it.hard);
    let reason = format!(
        "ulimit soft limit must be less than or equal to hard limit: {}={}:{}",
        it.name, it.soft, it.hard
    );
    ensure!(ordered, field("Ulimits"), reason);
    Ok(())
}

fn device(it: &HostDevice) -> ValidationResult {
    for (member, path) in
        [("PathOnHost", &it.path_on_host), ("PathInContainer", &it.path_in_container)]
    {
        let reason = format!("{path:?} is not an absolute path without ..");
        ensure!(normalise(path).is_some(), field(&format!("Devices.{member}")), reason);
    }
    let letters = &it.cgroup_permissions;
    let once = |letter: char| "rwm".contains(letter) && letters.matches(letter).count() == 1;
    let reason = format!(
        "bad mode specified: {letters:?}: expected one or more of r, w and m, each at most once"
    );
    let is_mode = !letters.is_empty() && letters.chars().all(once);
    ensure!(is_mode, field("Devices.CgroupPermissions"), reason);
    Ok(())
}

fn host(line: &str) -> ValidationResult {
    let mut words = line.split_whitespace();
    let addr = words.next().unwrap_or_default();
    let addressed = addr.parse::<IpAddr>().is_ok() || addr == "host-gateway";
    let reason =
        format!("{line:?}: a hosts entry must be an IP address followed by one or more names");
    ensure!(addressed && words.next().is_some(), field("Hosts"), reason);
    Ok(())
}

/// Checks that each environment variable that receives a secret has a valid name that nothing else sets.
fn secret_variables(secrets: &[SecretReference], env: &[String]) -> ValidationResult {
    let field = || field("Secrets.Env");
    let mut seen: BTreeSet<&str> = env
        .iter()
        .map(|line| line.split_once('=').map_or(line.as_str(), |(name, _)| name))
        .collect();
    for name in secrets.iter().filter_map(|it| it.env.as_deref()) {
        let is_name = !name.is_empty()
            && !name.starts_with(|first: char| first.is_ascii_digit())
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"_.-".contains(&it));
        let reason = format!(
            "{name:?} is not a valid variable name: use letters, digits and _, and do not \
                 start with a digit"
        );
        ensure!(is_name, field(), reason);
        let reason = format!("the variable {name} is set twice: remove one of its values");
        ensure!(seen.insert(name), field(), reason);
    }
    Ok(())
}

/// Validates the references to secrets and configs. Each must have a name and a target path without `..`, and no two may
/// have the same path.
fn files(secrets: &[SecretReference], configs: &[ConfigReference]) -> ValidationResult {
    let mut seen = BTreeMap::new();
    for it in secrets {
        let name = it.secret_name.as_str();
        let field = field("Secrets");
        ensure!(!name.is_empty(), field, "malformed secret reference");
        if it.env.is_some() {
            continue;
        }
        let reason = "malformed secret reference, no target provided";
        let file = it.file.as_ref().ok_or_else(|| wrong(field.as_str(), reason))?;
        let path = target("secret", &field, file)?;
        let path = if path.starts_with('/') { path } else { format!("/run/secrets/{path}") };
        if let Some(other) = seen.insert(path, name) {
            return Err(conflict("secret", &field, other, name, &file.name));
        }
    }
    for it in configs {
        let name = it.config_name.as_str();
        let field = field("Configs");
        ensure!(!name.is_empty(), field, "malformed config reference");
        let reason = "malformed config reference, no target provided";
        let file = it.file.as_ref().ok_or_else(|| wrong(field.as_str(), reason))?;
        let path = target("config", &field, file)?;
        let path = if path.starts_with('/') { path } else { format!("/{path}") };
        if let Some(other) = seen.insert(path, name) {
            return Err(conflict("config", &field, other, name, &file.name));
        }
    }
    nested(&seen)
}

/// Rejects a file whose path is below another file.
fn nested(files: &BTreeMap<String, &str>) -> ValidationResult {
    for path in files.keys() {
        let parents = path.match_indices('/').map(|(at, _)| &path[..at]);
        let parent = parents.filter(|parent| !parent.is_empty()).find(|it| files.contains_key(*it));
        let reason = format!("{path:?} is below {:?}, which is a file", parent.unwrap_or(""));
        ensure!(parent.is_none(), field("Secrets"), reason);
    }
    Ok(())
}

fn conflict(kind: &str, field: &str, one: &str, other: &str, path: &str) -> super::InvalidField {
    let text =
        format!("{kind} references '{one}' and '{other}' have a conflicting target: '{path}'");
    wrong(field, text)
}

/// The path of a file without `.` and doubled slashes.
fn target(kind: &str, field: &str, file: &FileTarget) -> Result<String, super::InvalidField> {
    let name = file.name.as_str();
    let bad = || {
        let text = format!(
            "malformed file {kind} reference, invalid target file name provided: {name:?}: a path \
             of a file, without .., is expected"
        );
        wrong(field, text)
    };
    let parts: Vec<_> = name.split('/').filter(|it| !it.is_empty() && *it != ".").collect();
    let is_file = !parts.is_empty() && !name.ends_with('/') && !name.ends_with("/.");
    let fits = name.len() <= MAX_PATH && parts.iter().all(|part| part.len() <= MAX_NAME);
    let plain = !name.chars().any(char::is_control);
    if !is_file || !fits || !plain || parts.contains(&"..") {
        return Err(bad());
    }
    let top_directory = format!("/{}", parts[0]);
    let kernels = name.starts_with('/') && KERNEL_DIRECTORIES.contains(&top_directory.as_str());
    let reason =
        format!("{name:?}: {top_directory} is managed by the kernel and cannot hold the file");
    ensure!(!kernels, field, reason);
    for (member, id) in [("UID", &file.uid), ("GID", &file.gid)] {
        let number = id.is_empty() || id.parse::<u32>().is_ok();
        let reason =
            format!("{id:?} is not a number: user and group names cannot be resolved on the node");
        ensure!(number, format!("{field}.File.{member}"), reason);
    }
    let path = parts.join("/");
    Ok(if name.starts_with('/') { format!("/{path}") } else { path })
}
