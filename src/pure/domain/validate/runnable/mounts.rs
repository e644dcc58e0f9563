//! What the agent, the engine and runc require of a container's mounts, once their templates are expanded.

use std::collections::BTreeSet;

use serde_json::Value;

use super::sample_task::SampleTask;
use crate::container::{ContainerSpec, Mount, MountKind};
use crate::validate::container::MAX_NAME;
use crate::validate::{ValidationResult, ensure, wrong};
use crate::volume::{is_valid_name, subpath};

const SOURCE: &str = "Mounts.Source";
const TARGET: &str = "Mounts.Target";
const DRIVER_OPTIONS: &str = "Mounts.VolumeOptions.DriverConfig.Options";
/// The files below `/proc` that runc lets a bind mount replace.
const REPLACEABLE_PROC_FILES: &str = "cpuinfo diskstats loadavg meminfo net/dev slabinfo stat swaps sys/crypto/fips_enabled sys/kernel/ns_last_pid uptime";
const PROPAGATIONS: &str = "private, rprivate, shared, rshared, slave, rslave";

pub(super) fn check(
    container: &ContainerSpec,
    sample: &SampleTask,
    volumes: &[&str],
) -> Vec<ValidationResult> {
    let files: BTreeSet<_> = container.file_paths().map(|it| cleaned(&it)).collect();
    let (mut taken, mut results) = (files.clone(), Vec::new());
    for mount in &container.mounts {
        results.push(
            sample.expand(TARGET, &mount.target).and_then(|path| {
                path.map_or(Ok(()), |path| target(mount, &path, &files, &mut taken))
            }),
        );
        results.extend([
            source(mount, sample, volumes),
            option_values(mount),
            option_templates(mount, sample),
        ]);
    }
    results
}

/// Checks that Linux can have a file with this path.
pub(super) fn path_syntax(field: &str, path: &str) -> ValidationResult {
    ensure!(!path.contains('\0'), field, format!("{path:?} has a NUL character: remove it"));
    let fits = path.split('/').all(|name| name.len() <= MAX_NAME);
    ensure!(fits, field, format!("{path:?} is too long: use names of at most {MAX_NAME} bytes"));
    Ok(())
}

/// Returns an absolute path without `.` and doubled slashes.
fn cleaned(path: &str) -> String {
    let names: Vec<_> = path.split('/').filter(|it| !matches!(*it, "" | ".")).collect();
    format!("/{}", names.join("/"))
}

fn absolute_path(field: &str, given: &str, expanded: &str) -> ValidationResult {
    ensure!(
        expanded.starts_with('/'),
        field,
        format!("{given:?} does not expand to an absolute path: begin it with /")
    );
    path_syntax(field, expanded)
}

fn target(
    mount: &Mount,
    path: &str,
    files: &BTreeSet<String>,
    taken: &mut BTreeSet<String>,
) -> ValidationResult {
    absolute_path(TARGET, &mount.target, path)?;
    let path = cleaned(path);
    let refusal = |problem: &str| format!("{:?} {problem}: choose another path", mount.target);
    ensure!(path != "/", TARGET, refusal("is the container's root directory"));
    let hides_proc = match (mount.kind, path.strip_prefix("/proc/")) {
        (MountKind::Tmpfs, _) | (MountKind::Bind, None) => false,
        (_, Some(file)) => !REPLACEABLE_PROC_FILES.split(' ').any(|it| it == file),
        (_, None) => path == "/proc",
    };
    ensure!(!hides_proc, TARGET, refusal("is managed by the kernel"));
    let is_below_file = path.match_indices('/').any(|(at, _)| files.contains(&path[..at]));
    ensure!(!is_below_file, TARGET, refusal("is below the file of a secret or config"));
    ensure!(
        taken.insert(path),
        TARGET,
        refusal("is also the target of another mount, secret or config")
    );
    Ok(())
}

/// Returns a mount's option with a path such as `BindOptions.Propagation`; null if it is absent.
fn option<'a>(mount: &'a Mount, path: &str) -> &'a Value {
    let mut names = path.split('.');
    let group = names.next().and_then(|name| mount.extra.get(name));
    names.fold(group.unwrap_or(&Value::Null), |value, name| &value[name])
}

fn source(mount: &Mount, sample: &SampleTask, volumes: &[&str]) -> ValidationResult {
    let Some(source) = sample.expand(SOURCE, &mount.source)? else { return Ok(()) };
    if mount.kind == MountKind::Bind {
        return absolute_path(SOURCE, &mount.source, &source);
    }
    // Plugins have their own rules for names and options.
    let driver = option(mount, "VolumeOptions.DriverConfig.Name").as_str();
    if mount.kind != MountKind::Volume || !matches!(driver, None | Some("" | "local")) {
        return Ok(());
    }
    let reason = format!(
        "invalid volume name {source:?}: use at least two letters, digits, dots, hyphens or underscores, and begin with a \
         letter or digit"
    );
    ensure!(source.is_empty() || source.len() > 1 && is_valid_name(&source), SOURCE, reason);
    path_syntax(SOURCE, &source)?;
    let may_exist = mount.source.contains("{{") || volumes.contains(&source.as_str());
    if may_exist { Ok(()) } else { local_driver_options(mount) }
}

fn local_driver_options(mount: &Mount) -> ValidationResult {
    let Some(options) = option(mount, "VolumeOptions.DriverConfig.Options").as_object() else {
        return Ok(());
    };
    for name in options.keys() {
        let reason =
            format!("the local volume driver has no option {name:?}: use type, device, o or size");
        ensure!(["type", "device", "o", "size"].contains(&name.as_str()), DRIVER_OPTIONS, reason);
    }
    let is_complete = options.keys().all(|it| it == "size")
        || options.contains_key("type") && options.contains_key("device");
    ensure!(
        is_complete,
        DRIVER_OPTIONS,
        "the local volume driver needs both type and device: add what is missing"
    );
    Ok(())
}

fn option_values(mount: &Mount) -> ValidationResult {
    let expect = |path: &str, expected: &str, is_valid: &dyn Fn(&Value) -> bool| {
        let value = option(mount, path);
        ensure!(
            value.is_null() || is_valid(value),
            format!("Mounts.{path}"),
            format!("use {expected}, or remove it")
        );
        Ok(())
    };
    let is_bound = mount.kind == MountKind::Bind || mount.is_cluster_volume();
    expect("BindOptions", "it with the type bind", &|_| {
        !matches!(mount.kind, MountKind::Volume | MountKind::Tmpfs)
    })?;
    expect("VolumeOptions", "it with the type volume", &|_| !is_bound)?;
    let is_propagation = |it: &Value| it == "" || PROPAGATIONS.split(", ").any(|known| it == known);
    expect("BindOptions.Propagation", &format!("one of {PROPAGATIONS}"), &is_propagation)?;
    expect("TmpfsOptions.SizeBytes", "a positive number of bytes", &Value::is_u64)
}

fn option_templates(mount: &Mount, sample: &SampleTask) -> ValidationResult {
    for path in ["VolumeOptions.Labels", "VolumeOptions.DriverConfig.Options"] {
        for (name, value) in option(mount, path).as_object().into_iter().flatten() {
            sample.expand_confidential(
                &format!("Mounts.{path}"),
                name,
                value.as_str().unwrap_or_default(),
            )?;
        }
    }
    let of_host = mount.host_path_options().unwrap_or_default().subpath;
    for (field, text) in [
        ("Mounts.VolumeOptions.Subpath", mount.subpath().unwrap_or_default()),
        ("Mounts.HostPathOptions", &of_host),
    ] {
        let path = sample.expand(field, text)?.unwrap_or_default();
        subpath::check(&path).map_err(|reason| wrong(field, reason))?;
        path_syntax(field, &path)?;
    }
    Ok(())
}
