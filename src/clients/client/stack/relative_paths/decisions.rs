//! Decides what all relative paths of a stack become in an upload, and refuses to take data away from a running service.
//! It does no I/O.

use std::collections::BTreeMap;

use swarm_domain::admission::MountAccess;
use swarm_manifest::{RelativePath, Stack};

use super::conversion::{self, EarlierPathUse, PathContent, PathConversion, PathDescription};
use super::mode::{self, RelativePathOptions, StackFilesLocation};
use super::mounts::{RelativeMountUse, RunningStack};
use super::names;

#[derive(Clone, Debug)]
pub(super) struct PathDecision {
    pub(super) path: RelativePath,
    pub(super) content: PathContent,
    pub(super) conversion: PathConversion,
    /// The path that the object is named after: the path itself, or the directory whose volume has it as a subpath.
    pub(super) owner: RelativePath,
    pub(super) uses: Vec<RelativeMountUse>,
    /// What the user should know about the conversion.
    pub(super) notes: Vec<String>,
}

impl PathDecision {
    pub(super) const fn is_volume(&self) -> bool {
        matches!(self.conversion, PathConversion::Volume | PathConversion::VolumeSubpath)
    }

    /// Returns the path inside the volume; empty for the whole volume.
    pub(super) fn subpath(&self) -> String {
        below(&self.owner, &self.path).unwrap_or_default()
    }
}

/// Returns the path from a directory to a path below it, with `/` between its components.
pub(super) fn below(directory: &RelativePath, path: &RelativePath) -> Option<String> {
    let rest = path.local.strip_prefix(&directory.local).ok().filter(|_| directory != path)?;
    Some(rest.iter().map(|part| part.to_string_lossy()).collect::<Vec<_>>().join("/"))
}

pub(super) fn decide(
    stack: &Stack,
    uses: &[RelativeMountUse],
    contents: &BTreeMap<RelativePath, PathContent>,
    running: &RunningStack,
    options: &RelativePathOptions,
) -> Result<Vec<PathDecision>, Vec<String>> {
    let (mut decisions, mut refusals) = (Vec::<PathDecision>::new(), Vec::new());
    let absolute = mode::absolute_sources(stack);
    // A directory is sorted before the paths below it.
    for (path, content) in contents {
        let own: Vec<_> = uses.iter().filter(|it| it.mount.path == *path).cloned().collect();
        let host_path = own
            .iter()
            .find_map(|it| Some((&it.service, mode::replaced_host_path(it, running, &absolute)?)));
        if let Some((service, source)) = host_path.filter(|_| options.chosen_mode.is_none()) {
            refusals.push(format!(
                "{}: service {service} gets this path from {source} on its node today: write that \
                 absolute path in the file to keep the data, or {}",
                path.name,
                way_to_upload(options)
            ));
            continue;
        }
        let is_above = |it: &&PathDecision| it.is_volume() && below(&it.path, path).is_some();
        let volume_above = decisions.iter().rfind(is_above).map(|it| it.owner.clone());
        let description = PathDescription {
            is_below_volume: volume_above.is_some(),
            ..describe(path, uses, contents, running)
        };
        let conversion = match conversion::convert(description) {
            Ok(conversion) => conversion,
            Err(refusal) => {
                refusals.push(format!("{}: {refusal}", path.name));
                continue;
            }
        };
        let owner = volume_above.filter(|_| conversion == PathConversion::VolumeSubpath);
        let mut notes = notes(description, conversion);
        notes.extend(host_path.map(|(service, source)| {
            format!(
                "service {service} no longer mounts the host path {source}: the files in that path \
                 remain on the node, and are not copied"
            )
        }));
        let (path, owner) = (path.clone(), owner.unwrap_or_else(|| path.clone()));
        let decision =
            PathDecision { path, content: *content, conversion, owner, uses: own, notes };
        if options.chosen_mode.is_none() {
            refusals.extend(volume_refusal(&decision, running, options));
        }
        decisions.push(decision);
    }
    add_notes_on_separate_volumes(&mut decisions);
    if refusals.is_empty() { Ok(decisions) } else { Err(refusals) }
}

/// Collects the facts about a path that do not depend on the decisions about other paths.
fn describe(
    path: &RelativePath,
    uses: &[RelativeMountUse],
    contents: &BTreeMap<RelativePath, PathContent>,
    running: &RunningStack,
) -> PathDescription {
    let own = || uses.iter().filter(|it| it.mount.path == *path);
    let is_writable = |it: &RelativeMountUse| it.access == MountAccess::Write;
    let is_subdirectory = |it: &&RelativeMountUse| {
        below(path, &it.mount.path).is_some()
            && !matches!(contents.get(&it.mount.path), Some(PathContent::File { .. }))
    };
    let volume = names::object(&running.name, path);
    let earlier = if running.mounts_volume(&volume) {
        EarlierPathUse::Volume
    } else if own().any(|it| running.has_uploaded_content(it)) {
        EarlierPathUse::UploadedContent
    } else if running.volumes.contains(&volume) {
        EarlierPathUse::Volume
    } else {
        EarlierPathUse::None
    };
    PathDescription {
        content: contents.get(path).copied().unwrap_or(PathContent::Missing),
        access: if own().any(is_writable) { MountAccess::Write } else { MountAccess::Read },
        has_writable_subdirectory: uses.iter().filter(is_subdirectory).any(is_writable),
        is_below_volume: false,
        earlier,
    }
}

fn notes(path: PathDescription, conversion: PathConversion) -> Vec<String> {
    let is_volume = matches!(conversion, PathConversion::Volume | PathConversion::VolumeSubpath);
    let note = if is_volume && path.content == PathContent::Directory {
        "the files in this directory are not uploaded: services see the data of the volume"
    } else if conversion == PathConversion::Volume && path.earlier != EarlierPathUse::Volume {
        "the volume is new and empty, and nothing that is written there reaches this machine"
    } else if !is_volume && path.access == MountAccess::Write {
        "the file is mounted read-only: if the service writes to it, mount a volume at its directory"
    } else {
        return Vec::new();
    };
    vec![note.to_owned()]
}

/// Returns the refusal for a path at whose place a running service has a volume that the service would lose.
fn volume_refusal(
    decision: &PathDecision,
    running: &RunningStack,
    options: &RelativePathOptions,
) -> Option<String> {
    let (name, subpath) = (names::object(&running.name, &decision.owner), decision.subpath());
    let volume = decision.is_volume().then_some((name.as_str(), subpath.as_str()));
    decision.uses.iter().find_map(|used| {
        let before = &mode::replaced_volume(used, running, volume)?.source;
        Some(format!(
            "{}: service {} has the volume {before} at {} today: mount that volume by its name to \
             keep the data, or {}",
            decision.path.name,
            used.service,
            used.mount.target,
            way_to_upload(options)
        ))
    })
}

/// Returns the advice on how to upload a path although a service then no longer sees its earlier data.
const fn way_to_upload(options: &RelativePathOptions) -> &'static str {
    match options.location {
        StackFilesLocation::Manager | StackFilesLocation::OtherMachine => {
            "use `--relative-paths upload` to continue without that data"
        }
        StackFilesLocation::Checkout(_) => {
            "run `swarm stack deploy --relative-paths upload -c FILE STACK` once to continue without that data"
        }
    }
}

/// Adds a note to each directory that does not show what services write to a directory below it.
fn add_notes_on_separate_volumes(decisions: &mut [PathDecision]) {
    let volumes = decisions.iter().filter(|it| it.conversion == PathConversion::Volume);
    let volumes: Vec<_> = volumes.map(|it| it.path.clone()).collect();
    for decision in decisions {
        let separate = volumes.iter().filter(|it| below(&decision.path, it).is_some());
        decision.notes.extend(separate.map(|it| {
            format!("the mount does not show the data of {}, which is a separate volume", it.name)
        }));
    }
}
