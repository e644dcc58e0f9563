//! Reads the content that takes the place of a relative path.

use anyhow::ensure;
use swarm_domain::cluster_image::ImageRepository;
use swarm_domain::secret::MAX_CONFIG_BYTES;
use swarm_manifest::Stack;

use super::conversion::{PathContent, PathConversion};
use super::decisions::{PathDecision, below};
use super::local_files::{self, FileModeOrigin, UploadListing, is_owner_only};
use super::names;
use super::outcome::{RelativePathOutcome, RelativePathOutcomeKind};
use super::rewrite::{self, PathReplacement};

/// The name of a single file in the image that carries it.
pub(super) const FILE_IN_IMAGE: &str = "file";
const MAX_NAMED_FILES: usize = 3;

/// A relative path whose files have been read or listed, and are within the limits.
#[derive(Debug)]
pub(super) struct PreparedPath {
    decision: PathDecision,
    /// The content and the permission bits of a file that becomes a config or a secret.
    file: (Vec<u8>, u32),
    /// The repository and the content of the image, for a path that becomes an image mount.
    pub(super) image: Option<(ImageRepository, UploadListing)>,
}

impl PreparedPath {
    /// Reads a file that becomes a config or a secret, or lists the files of an image.
    pub(super) fn read(
        stack: &str,
        decision: &PathDecision,
        all: &[PathDecision],
        modes: FileModeOrigin,
    ) -> anyhow::Result<Self> {
        let local = &decision.path.local;
        let mut prepared = Self { decision: decision.clone(), file: (Vec::new(), 0), image: None };
        let notes = &mut prepared.decision.notes;
        match (decision.conversion, decision.content) {
            (PathConversion::Volume | PathConversion::VolumeSubpath, _) => {}
            (PathConversion::Config | PathConversion::Secret, _) => {
                let mode = local_files::container_mode(local, &local.metadata()?, modes)?;
                let data = local_files::read_start(local, MAX_CONFIG_BYTES)?;
                ensure!(
                    data.len() < MAX_CONFIG_BYTES,
                    "the file has grown meanwhile: deploy again"
                );
                notes.extend(is_owner_only(mode).then(|| {
                    "only root, or the numeric `user` of the service, can read the file, because only \
                     its owner can read it here"
                        .to_owned()
                }));
                prepared.file = (data, mode);
            }
            (PathConversion::Image, content) => {
                let mut listing = match content {
                    PathContent::File { .. } => {
                        UploadListing::of_file(local, FILE_IN_IMAGE, modes)?
                    }
                    _ => UploadListing::of_directory(local, modes)?,
                };
                let volumes = all.iter().filter(|it| it.is_volume());
                for name in volumes.filter_map(|it| below(&decision.path, &it.path)) {
                    listing.add_mount_point(&name);
                }
                notes.extend(listing_notes(&listing));
                prepared.image = Some((names::repository(stack, &decision.path)?, listing));
            }
        }
        Ok(prepared)
    }

    /// Replaces the mounts of the path in a stack. `image` is the reference of the path's image, if it has one.
    pub(super) fn apply(self, stack: &mut Stack, image: String) -> RelativePathOutcome {
        use RelativePathOutcomeKind::{Config, Image, Secret, Volume};
        let Self { decision, file: (data, mode), .. } = self;
        let object = names::object(&stack.name, &decision.owner);
        let (becomes, shown, replacement) = match decision.conversion {
            PathConversion::Config => (Config, object, PathReplacement::Config { data, mode }),
            PathConversion::Secret => (Secret, object, PathReplacement::Secret { data, mode }),
            PathConversion::Volume => (Volume, object, PathReplacement::Volume),
            PathConversion::VolumeSubpath => {
                (Volume, format!("{object}/{}", decision.subpath()), PathReplacement::Volume)
            }
            PathConversion::Image => {
                let is_file = matches!(decision.content, PathContent::File { .. });
                let subpath = if is_file { FILE_IN_IMAGE } else { "" };
                (Image, image.clone(), PathReplacement::Image { reference: image, subpath })
            }
        };
        rewrite::replace(stack, &decision, &replacement);
        RelativePathOutcome {
            path: decision.path.name,
            becomes,
            name: shown,
            notes: decision.notes,
        }
    }
}

/// Returns the notes about the files of an image that are left out, or whose access may be a surprise.
fn listing_notes(listing: &UploadListing) -> Vec<String> {
    let skipped: Vec<_> = listing.skipped.iter().map(String::as_str).collect();
    let notes = [
        ("sockets, named pipes and devices are left out", skipped),
        ("only root can read the files that only their owner can read here", listing.owner_only()),
        (
            "files of variables are uploaded, and nodes store them unencrypted",
            listing.readable_env_files(),
        ),
    ];
    let notes = notes.into_iter().filter(|(_, names)| !names.is_empty()).map(|(text, names)| {
        let named: Vec<_> =
            names.iter().take(MAX_NAMED_FILES).map(|it| format!("{it:?}")).collect();
        match names.len().saturating_sub(MAX_NAMED_FILES) {
            0 => format!("{text}: {}", named.join(", ")),
            more => format!("{text}: {} and {more} more", named.join(", ")),
        }
    });
    notes.collect()
}
