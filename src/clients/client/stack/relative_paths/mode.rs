//! Decides whether a deployment mounts its relative paths from the nodes or uploads them, without I/O.
//!
//! A stack keeps the mode that it runs in, wherever it is deployed from. Where a deployment would nevertheless replace a
//! mount that holds data, it is refused until the user chooses a mode.
//!
//! Paths below `$PWD` count as relative. A stack keeps its host paths in a deployment from another machine only if the project
//! has the same absolute path there.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use swarm_domain::container::{Mount, MountKind};
use swarm_manifest::Stack;

use super::mounts::{RelativeMountUse, RunningStack};
use super::names;

/// What a deployment does with the bind mounts whose sources are relative paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RelativePathMode {
    /// The paths are made absolute and mounted from each node's own file system, as with Docker's client.
    Host,
    /// The client's files are uploaded to the cluster, and writable directories become volumes.
    Upload,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StackFilesLocation {
    Manager,
    /// The files are on a machine that reaches the cluster over SSH or TLS.
    OtherMachine,
    /// The files are in a temporary checkout of a repository at this path. No node may mount the checkout, and no file
    /// outside of it is read.
    Checkout(PathBuf),
}

/// The settings that determine what becomes of a stack's relative paths.
#[derive(Clone, Debug)]
pub struct RelativePathOptions {
    pub location: StackFilesLocation,
    /// The mode that the user has chosen. It applies even if services then no longer see their earlier data.
    pub chosen_mode: Option<RelativePathMode>,
}

/// Returns the options with [`RelativePathMode::Upload`] chosen if another client has taken a service off the volume of
/// a relative path. A deployment from git leaves that choice to a user, since nobody reads its warnings.
pub(super) fn returning_to_volumes(
    uses: &[RelativeMountUse],
    running: &RunningStack,
    options: &RelativePathOptions,
) -> RelativePathOptions {
    let is_unmounted = |it: &RelativeMountUse| {
        running.unmounted_by_others.contains(&names::object(&running.name, &it.mount.path))
    };
    let returns = !matches!(options.location, StackFilesLocation::Checkout(_))
        && uses.iter().any(is_unmounted);
    let chosen_mode = options.chosen_mode.or_else(|| returns.then_some(RelativePathMode::Upload));
    RelativePathOptions { chosen_mode, ..options.clone() }
}

pub(super) fn choose(
    uses: &[RelativeMountUse],
    running: &RunningStack,
    options: &RelativePathOptions,
) -> Result<RelativePathMode, String> {
    if let Some(mode) = options.chosen_mode {
        return Ok(mode);
    }
    if running.has_path_volume() || uses.iter().any(|it| running.has_uploaded_content(it)) {
        return Ok(RelativePathMode::Upload);
    }
    let is_bound = |it: &RelativeMountUse| {
        running.binds().any(|bind| Path::new(&bind.source) == it.mount.path.local)
    };
    match options.location {
        StackFilesLocation::OtherMachine if uses.iter().any(is_bound) => Ok(RelativePathMode::Host),
        StackFilesLocation::OtherMachine | StackFilesLocation::Checkout(_) => {
            Ok(RelativePathMode::Upload)
        }
        StackFilesLocation::Manager => {
            let is_bind = |it: &RelativeMountUse| {
                is_bound(it) || running.mount_at(it).is_some_and(|it| it.kind == MountKind::Bind)
            };
            let volume = |it: &RelativeMountUse| names::object(&running.name, &it.mount.path);
            match uses.iter().find(|it| running.volumes.contains(&volume(it))) {
                Some(left) if !uses.iter().any(is_bind) => Err(format!(
                    "{}: an earlier deployment kept its data in the volume {}: use `--relative-paths \
                     upload` to return to that volume, or `--relative-paths host` to mount {}",
                    left.mount.path.name,
                    volume(left),
                    left.mount.path.local.display()
                )),
                _ => Ok(RelativePathMode::Host),
            }
        }
    }
}

/// Returns the host path from which a running service gets a relative path today, and which an upload would replace.
///
/// That is the bind mount at the same place. A renamed service or a changed target is recognized by a bind mount whose
/// source ends with the relative path, and which the files no longer have.
pub(super) fn replaced_host_path<'a>(
    used: &RelativeMountUse,
    running: &'a RunningStack,
    absolute_sources: &BTreeSet<String>,
) -> Option<&'a str> {
    if let Some(mount) = running.mount_at(used) {
        return (mount.kind == MountKind::Bind).then_some(&mount.source);
    }
    let parts = used.mount.path.name.split('/').filter(|part| !matches!(*part, "." | ".."));
    let ending: PathBuf = parts.collect();
    let mut sources = running.binds().map(|it| it.source.as_str());
    sources.find(|source| {
        !ending.as_os_str().is_empty()
            && Path::new(source).ends_with(&ending)
            && !absolute_sources.contains(*source)
    })
}

/// Returns the sources of the bind mounts that the files give as absolute paths.
pub(super) fn absolute_sources(stack: &Stack) -> BTreeSet<String> {
    let of_services = stack.services.values().flat_map(|service| {
        let mounts = service.spec.task_template.containers().flat_map(|it| &it.mounts);
        mounts.filter(|mount| {
            let mut relative = service.relative_mounts.iter();
            mount.kind == MountKind::Bind
                && !relative.any(|it| it.path.local == Path::new(&mount.source))
        })
    });
    of_services.map(|mount| mount.source.clone()).collect()
}

/// Returns the volume that a running service has at the place of a relative path, if the service would get other data
/// there. `volume` is the name and the subpath of the volume that the relative path becomes, if it becomes one.
pub(super) fn replaced_volume<'a>(
    used: &RelativeMountUse,
    running: &'a RunningStack,
    volume: Option<(&str, &str)>,
) -> Option<&'a Mount> {
    let before = running.mount_at(used).filter(|it| it.is_persistent_volume())?;
    (volume != Some((&before.source, before.subpath().unwrap_or_default()))).then_some(before)
}
