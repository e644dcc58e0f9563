//! The names of cluster images.
//!
//! Their registry is `swarm.invalid`. That top-level domain never resolves (RFC 6761), so an engine that is asked for such
//! a name directly cannot pull a stranger's image.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::ContentDigest;

pub const CLUSTER_REGISTRY: &str = "swarm.invalid";
/// The registry host in the names under which the engine that builds keeps the latest builds.
pub const BUILD_REGISTRY: &str = "swarm-build.invalid";
/// The start of the repository from which an engine pulls a cluster image, at a registry on its loopback interface.
pub const LOOPBACK_REPOSITORY_PREFIX: &str = "swarm-pull-";
/// The start of the tag that a cluster image has in the engines of nodes; the digest's hexadecimal digits follow.
const ENGINE_TAG_PREFIX: &str = "sha256-";
/// The maximum length of a repository in bytes. Engines allow 255 for a name with its host, and a pull adds a prefix.
const MAX_REPOSITORY_LENGTH: usize = 180;
/// The maximum length of a tag in bytes, as in the OCI distribution specification.
const MAX_TAG_LENGTH: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidImageName {
    /// The repository does not follow the OCI distribution specification.
    #[error(
        "invalid repository {0:?}: use at most {MAX_REPOSITORY_LENGTH} lower-case letters and digits, separated by '/', '.', '_' or '-', such as shop/web"
    )]
    Repository(String),
    /// The tag does not follow the OCI distribution specification.
    #[error(
        "invalid tag {0:?}: use at most {MAX_TAG_LENGTH} letters, digits, '_', '.' and '-', and do not start with '.' or '-'"
    )]
    Tag(String),
    /// The digest is not a SHA-256 digest.
    #[error(transparent)]
    Digest(#[from] super::digest::InvalidDigest),
}

/// The repository of a cluster image without the registry host, such as `shop/web`. The first of several components names
/// the stack that the repository belongs to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ImageRepository(String);

impl ImageRepository {
    /// Returns the repository for an image of a stack, such as `shop/web`.
    pub fn in_stack(stack: &str, name: &str) -> Result<Self, InvalidImageName> {
        format!("{}/{}", component(stack), component(name)).parse()
    }

    pub fn is_in_stack(&self, stack: &str) -> bool {
        self.namespace() == Some(&component(stack))
    }

    /// Returns the first component of a repository that has several.
    pub fn namespace(&self) -> Option<&str> {
        self.0.split_once('/').map(|(first, _)| first)
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Converts the name of a stack or service to a component of a repository. A name that is no valid component, such as one
/// with capitals, gets a suffix from its digest, so that two names never share a component. Names that could be mistaken
/// for the result of such a conversion are converted, too.
fn component(name: &str) -> String {
    if name.is_empty() || (is_component(name) && !name.contains("--")) {
        return name.to_owned();
    }
    let letters = name.to_ascii_lowercase().replace(|it: char| !it.is_ascii_alphanumeric(), "");
    format!(
        "{}--{}",
        if letters.is_empty() { "x" } else { &letters },
        &ContentDigest::of(name.as_bytes()).hex()[..16]
    )
}

/// Whether the text matches `[a-z0-9]+((\.|_|__|-+)[a-z0-9]+)*`.
fn is_component(text: &str) -> bool {
    let is_alphanumeric = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    let is_separator = |it: &str| matches!(it, "." | "_" | "__") || it.bytes().all(|it| it == b'-');
    text.starts_with(is_alphanumeric)
        && text.ends_with(is_alphanumeric)
        && text.split(is_alphanumeric).all(is_separator)
}

/// Checks a tag against the OCI distribution specification.
pub fn check_tag(tag: &str) -> Result<(), InvalidImageName> {
    let is_word = |it: char| it.is_ascii_alphanumeric() || it == '_';
    let is_valid = tag.len() <= MAX_TAG_LENGTH
        && tag.starts_with(is_word)
        && tag.chars().all(|it| is_word(it) || matches!(it, '.' | '-'));
    if is_valid { Ok(()) } else { Err(InvalidImageName::Tag(tag.chars().take(200).collect())) }
}

impl FromStr for ImageRepository {
    type Err = InvalidImageName;

    fn from_str(text: &str) -> Result<Self, InvalidImageName> {
        if text.len() <= MAX_REPOSITORY_LENGTH && text.split('/').all(is_component) {
            Ok(Self(text.to_owned()))
        } else {
            Err(InvalidImageName::Repository(text.chars().take(200).collect()))
        }
    }
}

impl TryFrom<String> for ImageRepository {
    type Error = InvalidImageName;

    fn try_from(text: String) -> Result<Self, InvalidImageName> {
        text.parse()
    }
}

impl From<ImageRepository> for String {
    fn from(repository: ImageRepository) -> Self {
        repository.0
    }
}

impl fmt::Display for ImageRepository {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A reference to a cluster image, written `swarm.invalid/REPOSITORY[:TAG][@DIGEST]`. Stored specs always have the digest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterImageReference {
    pub repository: ImageRepository,
    /// The tag; it selects the image only if there is no digest, and defaults to `latest`.
    pub tag: Option<String>,
    pub digest: Option<ContentDigest>,
}

impl ClusterImageReference {
    /// Returns the tag, or `latest` if the reference has none.
    pub fn tag_or_default(&self) -> &str {
        self.tag.as_deref().unwrap_or("latest")
    }

    /// Returns the command that stores a local image under this name.
    pub fn push_command(&self) -> String {
        format!("swarm image push IMAGE {}:{}", self.repository, self.tag_or_default())
    }

    /// Returns the error message for a reference that names no image of the cluster.
    pub fn not_found_message(&self) -> String {
        format!(
            "the cluster has no image {self}: push the image with `{}`, or choose one from `swarm image ls --cluster`",
            self.push_command()
        )
    }

    /// Parses an image reference. Returns `None` for an image of another registry.
    pub fn parse(image: &str) -> Result<Option<Self>, InvalidImageName> {
        let Some(rest) = image.strip_prefix(CLUSTER_REGISTRY).and_then(|it| it.strip_prefix('/'))
        else {
            return Ok(None);
        };
        let (name, digest) = rest.split_once('@').map_or((rest, None), |(a, b)| (a, Some(b)));
        let (repository, tag) = name.split_once(':').map_or((name, None), |(a, b)| (a, Some(b)));
        tag.map(check_tag).transpose()?;
        Ok(Some(Self {
            repository: repository.parse()?,
            tag: tag.map(str::to_owned),
            digest: digest.map(str::parse).transpose()?,
        }))
    }
}

impl ClusterImageReference {
    /// Returns the image's name in the engines of nodes, `swarm.invalid/REPOSITORY:sha256-HEX`; `None` without a digest. It
    /// is a tag, because the classic image store knows a digest only under the name that was pulled.
    pub fn engine_name(&self) -> Option<String> {
        Some(format!(
            "{CLUSTER_REGISTRY}/{}:{ENGINE_TAG_PREFIX}{}",
            self.repository,
            self.digest?.hex()
        ))
    }
}

/// Returns the name under which engines know the image of a spec. Only the names of cluster images differ.
pub fn engine_image_name(image: &str) -> String {
    let reference = ClusterImageReference::parse(image).ok().flatten();
    reference.and_then(|it| it.engine_name()).unwrap_or_else(|| image.to_owned())
}

/// Returns the digest of the cluster image that has this name in an engine; `None` for any other name.
pub fn digest_of_engine_name(name: &str) -> Option<ContentDigest> {
    let tag = ClusterImageReference::parse(name).ok()??.tag?;
    ContentDigest::from_hex(tag.strip_prefix(ENGINE_TAG_PREFIX)?)
}

pub fn is_loopback_name(name: &str) -> bool {
    name.split_once('/').is_some_and(|(host, repository)| {
        host.starts_with("127.0.0.1:") && repository.starts_with(LOOPBACK_REPOSITORY_PREFIX)
    })
}

impl fmt::Display for ClusterImageReference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{CLUSTER_REGISTRY}/{}", self.repository)?;
        self.tag.iter().try_for_each(|tag| write!(f, ":{tag}"))?;
        self.digest.iter().try_for_each(|digest| write!(f, "@{digest}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_well_formed_names_of_the_cluster_registry_are_references() {
        let digest = ContentDigest::of(b"");
        for name in ["web", "shop/web:1.0", &format!("a__b/c--d.e:X@{digest}")] {
            let text = format!("{CLUSTER_REGISTRY}/{name}");
            assert_eq!(ClusterImageReference::parse(&text).unwrap().unwrap().to_string(), text);
        }
        for name in ["", "Web", "a//b", "../b", "a_-b", "web:", "web:-1", "web@sha256:00"] {
            assert!(ClusterImageReference::parse(&format!("{CLUSTER_REGISTRY}/{name}")).is_err());
        }
        for other in ["nginx", &format!("{CLUSTER_REGISTRY}.example.com/web")] {
            assert_eq!(ClusterImageReference::parse(other), Ok(None));
        }
    }

    #[test]
    fn stacks_with_similar_names_share_no_repository() {
        let repository = ImageRepository::in_stack("Shop", "Web_").unwrap();
        assert!(repository.is_in_stack("Shop"));
        for other in ["shop", "SHOP", repository.namespace().unwrap()] {
            assert!(!repository.is_in_stack(other), "{other}");
        }
        assert_eq!(ImageRepository::in_stack("shop", "web").unwrap().as_str(), "shop/web");
    }
}
