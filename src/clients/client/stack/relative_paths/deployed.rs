//! Gives the relative paths of a stack what they stand for in the running services, for a deployment without the stack's
//! folder. It does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use swarm_domain::admission::MountAccess;
use swarm_domain::container::{FileTarget, MountKind};
use swarm_manifest::without_folder::DEPLOY_FROM_FOLDER;
use swarm_manifest::{RelativePath, Stack, volume_groups};

use super::conversion::{PathContent, PathConversion, PathRefusal};
use super::decisions::PathDecision;
use super::mounts::{self, RelativeMountUse, RunningStack};
use super::names::{self, LABEL_PATH};
use super::replacement::FILE_IN_IMAGE;
use super::rewrite::{self, PathReplacement};

/// Replaces each relative path of a stack with its deployed upload, volume or host path, and returns the paths' names.
pub(super) fn keep(stack: &mut Stack, running: &RunningStack) -> Result<Vec<String>, Vec<String>> {
    let mut by_path: BTreeMap<RelativePath, Vec<RelativeMountUse>> = BTreeMap::new();
    for used in mounts::uses(stack) {
        by_path.entry(used.mount.path.clone()).or_default().push(used);
    }
    let names = by_path.keys().map(|it| it.name.clone()).collect();
    let results = by_path.into_iter().map(|(path, uses)| keep_path(stack, running, path, uses));
    super::all_or_refusals(results)?;
    stack.services.values_mut().for_each(|it| it.relative_mounts.clear());
    volume_groups::label(&mut stack.services);
    Ok(names)
}

fn keep_path(
    stack: &mut Stack,
    running: &RunningStack,
    path: RelativePath,
    uses: Vec<RelativeMountUse>,
) -> Result<(), String> {
    let Some((replacement, owner)) = deployed_replacement(&path, running) else {
        return uses.iter().try_for_each(|used| keep_host_path(stack, running, used));
    };
    let object = names::object(&running.name, &owner);
    let (conversion, secrets, configs) = match &replacement {
        PathReplacement::Config { .. } => (PathConversion::Config, Vec::new(), vec![object]),
        PathReplacement::Secret { .. } => (PathConversion::Secret, vec![object], Vec::new()),
        PathReplacement::Image { subpath: "", .. }
            if uses.iter().any(|it| it.access == MountAccess::Write) =>
        {
            return Err(format!("{}: {}", path.name, PathRefusal::WritableDirectory));
        }
        PathReplacement::Image { .. } => (PathConversion::Image, Vec::new(), Vec::new()),
        PathReplacement::Volume => (PathConversion::Volume, Vec::new(), Vec::new()),
    };
    let (content, notes) = (PathContent::Missing, Vec::new());
    let decision = PathDecision { path, content, conversion, owner, uses, notes };
    rewrite::replace(stack, &decision, &replacement);
    stack.keep_deployed_content(secrets, configs);
    Ok(())
}

/// Returns the upload or volume that stands for a path in the running services, with the path that it is named after.
fn deployed_replacement(
    path: &RelativePath,
    running: &RunningStack,
) -> Option<(PathReplacement, RelativePath)> {
    let object = names::object(&running.name, path);
    // Later versions of a secret or config have a suffix.
    let mode_of = |name: &str, file: &Option<FileTarget>| {
        file.as_ref().filter(|_| name.starts_with(&object)).map(|it| it.mode)
    };
    let containers = || running.services.iter().flat_map(|it| it.task_template.containers());
    let mut configs = containers().flat_map(|it| &it.configs);
    if let Some(mode) = configs.find_map(|it| mode_of(&it.config_name, &it.file)) {
        return Some((PathReplacement::Config { data: Vec::new(), mode }, path.clone()));
    }
    let mut secrets = containers().flat_map(|it| &it.secrets);
    if let Some(mode) = secrets.find_map(|it| mode_of(&it.secret_name, &it.file)) {
        return Some((PathReplacement::Secret { data: Vec::new(), mode }, path.clone()));
    }
    let repository = names::repository(&running.name, path).ok();
    containers().flat_map(|it| &it.mounts).find_map(|mount| {
        if mount.mounted_image().is_some_and(|it| Some(it.repository) == repository) {
            let subpath = if mount.image_subpath().is_empty() { "" } else { FILE_IN_IMAGE };
            let reference = mount.source.clone();
            return Some((PathReplacement::Image { reference, subpath }, path.clone()));
        }
        let name = mount.extra.get("VolumeOptions")?["Labels"][LABEL_PATH].as_str()?;
        let subpath = Path::new(mount.subpath().unwrap_or_default());
        let local = path.local.ancestors().nth(subpath.components().count())?.to_owned();
        let owner = RelativePath { local, name: name.to_owned() };
        (Path::new(name).join(subpath) == Path::new(&path.name))
            .then_some((PathReplacement::Volume, owner))
    })
}

/// Gives a mount the host path from which the running services get its relative path.
fn keep_host_path(
    stack: &mut Stack,
    running: &RunningStack,
    used: &RelativeMountUse,
) -> Result<(), String> {
    let path = &used.mount.path.name;
    let ending: PathBuf = path.split('/').filter(|part| !matches!(*part, "." | "..")).collect();
    let has_ending = |source: &&str| Path::new(source).ends_with(&ending);
    let at_target = running.mount_at(used).filter(|it| it.kind == MountKind::Bind);
    let source = at_target.map(|it| it.source.as_str()).filter(has_ending).or_else(|| {
        let all: BTreeSet<_> =
            running.binds().map(|it| it.source.as_str()).filter(has_ending).collect();
        all.first().copied().filter(|_| all.len() == 1 && !ending.as_os_str().is_empty())
    });
    let source = source.ok_or_else(|| {
        format!(
            "service {} mounts {path}, which no running service has: {DEPLOY_FROM_FOLDER}",
            used.service
        )
    })?;
    let service = stack.services.values_mut().find(|it| it.spec.name == used.service);
    let container = service.and_then(|it| rewrite::container_mut(it, &used.mount.auxiliary));
    let mounts = container.into_iter().flat_map(|it| &mut it.mounts);
    mounts
        .filter(|it| it.target == used.mount.target)
        .for_each(|it| source.clone_into(&mut it.source));
    Ok(())
}
