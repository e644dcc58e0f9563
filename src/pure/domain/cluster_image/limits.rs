//! The limits of cluster images, and the checks of an image's content before it is stored.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::{ContentDigest, ImageContent, PlatformImage};

const MAX_PLATFORMS: usize = 8;
/// The maximum number of layers of an image for one platform. Engines cannot mount more.
const MAX_LAYERS: usize = 128;
/// The maximum size in bytes of an image's config, which managers read into memory.
const MAX_CONFIG_BYTES: u64 = 4 << 20;
/// The maximum compressed size in bytes of an image with all its platforms, and so of one blob.
pub const MAX_IMAGE_BYTES: u64 = 64 << 30;
pub const MAX_TAGS: usize = 100;
/// The maximum number of images in the repositories of one stack.
pub const MAX_IMAGES_PER_NAMESPACE: usize = 1000;
/// The maximum length in bytes of a platform's operating system, architecture or variant.
const MAX_PLATFORM_PART_LENGTH: usize = 32;

/// The parts of an image's config that must agree with its manifest.
#[derive(Deserialize)]
struct ImageConfig {
    rootfs: RootFileSystem,
}

/// The layers that an image's config lists.
#[derive(Deserialize)]
struct RootFileSystem {
    #[serde(default)]
    diff_ids: Option<Vec<ContentDigest>>,
}

impl ImageContent {
    /// Returns the compressed size in bytes of all configs and layers.
    pub fn size(&self) -> u64 {
        self.blobs().iter().fold(0, |sum, blob| sum.saturating_add(blob.size))
    }

    pub fn check_limits(&self) -> Result<(), String> {
        let count = self.platforms.len();
        if !(1..=MAX_PLATFORMS).contains(&count) {
            return Err(format!(
                "the image has {count} platforms: push 1 to {MAX_PLATFORMS} platforms"
            ));
        }
        self.platforms.iter().try_for_each(PlatformImage::check_limits)?;
        let mut seen = BTreeSet::new();
        if let Some(PlatformImage { platform, .. }) =
            self.platforms.iter().find(|it| !seen.insert(&it.platform))
        {
            return Err(format!(
                "the image has the platform {platform} twice: push each platform once"
            ));
        }
        if self.size() > MAX_IMAGE_BYTES {
            let limit = MAX_IMAGE_BYTES >> 30;
            return Err(format!(
                "the image is larger than {limit} GiB: push the image to a registry"
            ));
        }
        Ok(())
    }
}

impl PlatformImage {
    fn check_limits(&self) -> Result<(), String> {
        let platform = &self.platform;
        let is_word = |part: &str| {
            part.len() <= MAX_PLATFORM_PART_LENGTH
                && part.chars().all(|it| it.is_ascii_alphanumeric() || "._-".contains(it))
        };
        let is_named = !platform.os.is_empty() && !platform.architecture.is_empty();
        if !is_named
            || ![&platform.os, &platform.architecture, &platform.variant]
                .into_iter()
                .all(|it| is_word(it))
        {
            let text: String = platform.to_string().chars().take(100).collect();
            return Err(format!(
                "the image has the invalid platform {text:?}: use a name such as linux/amd64"
            ));
        }
        let layers = self.layers.len();
        if layers > MAX_LAYERS {
            return Err(format!(
                "the image for {platform} has {layers} layers: build the image with at most {MAX_LAYERS} layers"
            ));
        }
        if self.config.size > MAX_CONFIG_BYTES {
            let limit = MAX_CONFIG_BYTES >> 20;
            return Err(format!(
                "the config of the image for {platform} is larger than {limit} MiB: shorten the image's labels and history"
            ));
        }
        Ok(())
    }

    /// Checks that the image's config lists exactly the image's layers. An engine reuses the layers that a config lists
    /// if it has them, so a config with other layers could open the files of another stack's image.
    pub fn check_config(&self, config: &[u8]) -> Result<(), String> {
        let platform = &self.platform;
        let config: ImageConfig = serde_json::from_slice(config).map_err(|error| {
            format!(
                "the config of the image for {platform} is invalid ({error}): build the image again"
            )
        })?;
        let listed = config.rootfs.diff_ids.unwrap_or_default();
        if listed.into_iter().eq(self.layers.iter().map(|layer| layer.diff_id)) {
            return Ok(());
        }
        Err(format!(
            "the config of the image for {platform} lists other layers than the image has: build the image again"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BlobDescriptor, ImageLayer, ImagePlatform};
    use super::*;

    fn image(architecture: &str, layers: usize, size: u64) -> PlatformImage {
        let digest = ContentDigest::of(b"");
        let (os, architecture) = ("linux".to_owned(), architecture.to_owned());
        PlatformImage {
            platform: ImagePlatform { os, architecture, variant: String::new() },
            config: BlobDescriptor { digest, size: 2 },
            layers: vec![
                ImageLayer { diff_id: digest, blob: BlobDescriptor { digest, size } };
                layers
            ],
        }
    }

    #[test]
    fn content_past_a_limit_is_refused() {
        let check = |platforms| ImageContent { platforms }.check_limits();
        assert_eq!(check(vec![image("amd64", MAX_LAYERS, 1), image("arm64", 0, 1)]), Ok(()));
        for (platforms, reason) in [
            (Vec::new(), "has 0 platforms"),
            (vec![image("amd64", 1, 1); 2], "linux/amd64 twice"),
            (vec![image("amd64\n", 1, 1)], "invalid platform"),
            (vec![image("amd64", MAX_LAYERS + 1, 1)], "has 129 layers"),
            (vec![image("amd64", 1, u64::MAX)], "larger than 64 GiB"),
        ] {
            let error = check(platforms).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
    }
}
