//! The image of a service spec: the parts of its reference, replacing it, and pinning its tag to a digest.

use serde::Deserialize;
use serde_json::Value;

use super::ServiceSpec;
use crate::node::Platform;

/// The service spec field that records that the image's digest was resolved from its tag, as opposed to the user
/// specifying the digest. Docker's clients drop this field when they change a service; the digest then counts as
/// specified by the user.
pub(crate) const RESOLVED_DIGEST_FIELD: &str = "ResolvedDigest";
/// The label in which `docker stack deploy` stores the image reference from the Compose file.
const STACK_IMAGE: &str = "com.docker.stack.image";

/// The parts of an image reference, `[directory/]name[:tag][@digest]`, which need not be valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImageReference<'a> {
    /// The registry and the path, up to the tag.
    pub repository: &'a str,
    /// The last component of the repository.
    pub name: &'a str,
    /// The tag, without its colon.
    pub tag: Option<&'a str>,
    /// The digest with its algorithm.
    pub digest: Option<&'a str>,
}

impl<'a> ImageReference<'a> {
    /// Splits a reference. A colon before the last slash belongs to the registry's port.
    pub fn parse(text: &'a str) -> Self {
        let (rest, digest) = text.split_once('@').map_or((text, None), |(a, b)| (a, Some(b)));
        let (directory, last) = rest.split_at(rest.rfind('/').map_or(0, |slash| slash + 1));
        let (name, tag) = last.split_once(':').map_or((last, None), |(a, b)| (a, Some(b)));
        Self { repository: &rest[..directory.len() + name.len()], name, tag, digest }
    }
}

/// The response to `GET /distribution/NAME/json`: an image's digest and platforms from its registry.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DistributionInspect {
    descriptor: OciDescriptor,
    #[serde(default)]
    platforms: Option<Vec<ImagePlatform>>,
}

impl DistributionInspect {
    pub fn digest(&self) -> &str {
        &self.descriptor.digest
    }
}

#[derive(Clone, Debug, Deserialize)]
struct OciDescriptor {
    #[serde(alias = "Digest")]
    digest: String,
}

#[derive(Clone, Debug, Deserialize)]
struct ImagePlatform {
    #[serde(default, alias = "Architecture")]
    architecture: String,
    #[serde(default, alias = "OS")]
    os: String,
}

/// Whether a service spec uses the named image with a digest that was resolved from the tag, rather than one that
/// the user specified.
pub fn has_resolved_image(spec: &ServiceSpec, tagged: &str) -> bool {
    let image = &spec.task_template.container_spec.image;
    image
        .split_once('@')
        .is_some_and(|(name, digest)| name == tagged && is_resolved_digest(spec, name, digest))
}

/// Replaces the image in a spec. Also removes the field `ResolvedDigest` and the placement platforms, which described the
/// previous image.
pub fn replace(spec: &mut ServiceSpec, image: String) {
    spec.task_template.container_spec.image = image;
    spec.extra.remove(RESOLVED_DIGEST_FIELD);
    if let Some(placement) = &mut spec.task_template.placement {
        placement.platforms.clear();
    }
}

/// Pins the image of a spec to the digest that its registry has reported, and restricts the tasks to the image's platforms.
pub fn pin_digest(spec: &mut ServiceSpec, tagged: &str, found: DistributionInspect) {
    let digest = found.descriptor.digest;
    replace(spec, format!("{tagged}@{digest}"));
    spec.extra.insert(RESOLVED_DIGEST_FIELD.to_owned(), Value::String(digest));
    let platforms: Vec<_> = found.platforms.into_iter().flatten().map(platform).collect();
    if !platforms.is_empty() {
        spec.task_template.placement.get_or_insert_default().platforms = platforms;
    }
}

/// Converts an image's platform to a placement platform. As in Docker's client, the architecture `arm` is dropped,
/// because nodes report it as `armv7l`.
fn platform(of: ImagePlatform) -> Platform {
    let is_arm = of.architecture.eq_ignore_ascii_case("arm");
    let architecture = if is_arm { String::new() } else { of.architecture };
    Platform { architecture, os: of.os }
}

/// Whether the digest of a spec's image was resolved from the tag `name`, rather than specified by the user.
pub fn is_resolved_digest(spec: &ServiceSpec, name: &str, digest: &str) -> bool {
    spec.extra.get(RESOLVED_DIGEST_FIELD).is_some_and(|known| known == digest)
        || spec.labels.get(STACK_IMAGE).is_some_and(|image| tagged(image) == name)
}

/// Returns the image reference as Docker's client sends it: with the tag `latest` if it has neither a tag nor a digest.
pub fn tagged(image: &str) -> String {
    let ImageReference { tag, digest, .. } = ImageReference::parse(image);
    if image.is_empty() || tag.or(digest).is_some() {
        image.to_owned()
    } else {
        format!("{image}:latest")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const DIGEST: &str = "sha256:0123";

    #[test]
    fn a_reference_splits_into_the_parts_that_it_was_made_of() {
        for directory in ["", "team/", "registry.test:5000/a/b/"] {
            for (tag, digest) in
                [None, Some("1.2")].into_iter().flat_map(|it| [(it, None), (it, Some(DIGEST))])
            {
                let repository = &format!("{directory}db");
                let after = |sign, part: Option<&str>| {
                    part.map(|it| format!("{sign}{it}")).unwrap_or_default()
                };
                let text = format!("{repository}{}{}", after(':', tag), after('@', digest));
                assert_eq!(
                    ImageReference::parse(&text),
                    ImageReference { repository, name: "db", tag, digest }
                );
            }
        }
    }

    fn spec(image: &str) -> ServiceSpec {
        let spec = json!({"TaskTemplate": {"ContainerSpec": {"Image": image}}});
        serde_json::from_value(spec).unwrap()
    }

    #[test]
    fn resolved_digest_and_platforms_are_recorded_in_the_spec() {
        let mut spec = spec("app:1");
        let found = json!({
            "Descriptor": {"mediaType": "x", "digest": DIGEST, "size": 3},
            "Platforms": [{"architecture": "amd64", "os": "linux"},
                          {"architecture": "arm", "os": "linux", "variant": "v7"}]
        });
        pin_digest(&mut spec, "app:1", serde_json::from_value(found).unwrap());
        assert_eq!(spec.task_template.container_spec.image, "app:1@sha256:0123");
        let platforms = spec.task_template.placement.clone().unwrap().platforms;
        let shown: Vec<_> = platforms.iter().map(|it| (&*it.os, &*it.architecture)).collect();
        assert_eq!(shown, [("linux", "amd64"), ("linux", "")]);
        assert!(has_resolved_image(&spec, "app:1") && !has_resolved_image(&spec, "app:2"));
        replace(&mut spec, "other:1".to_owned());
        assert_eq!(
            spec.task_template.placement,
            Some(crate::service::placement::Placement::default())
        );
        assert!(spec.extra.is_empty());
    }

    #[test]
    fn pinned_digest_is_distinguished_from_resolved_digest() {
        let mut spec = spec("app:1@sha256:0123");
        assert!(!is_resolved_digest(&spec, "app:1", DIGEST));
        for (label, is_so) in [("app:1", true), ("app:2", false), ("app:1@sha256:0123", false)] {
            spec.labels.insert(STACK_IMAGE.to_owned(), label.to_owned());
            assert_eq!(is_resolved_digest(&spec, "app:1", DIGEST), is_so, "{label}");
        }
    }
}
