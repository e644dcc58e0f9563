//! Keeps a stack from running the images that other stacks have left in a node's engine.
//!
//! Managers authorize a cluster image by its repository. An engine, however, also finds an image by any prefix of its ID, and by
//! the name that a build gave it. Managers therefore record which names an account chose that may not run every image, and the
//! node checks what those names resolve to before it creates a container.

use std::collections::BTreeSet;

use super::reference::{BUILD_REGISTRY, CLUSTER_REGISTRY, ImageRepository, is_loopback_name};

/// The images of a spec version that run only if they resolve to an image that the service's stack may use.
pub type RestrictedImages = BTreeSet<String>;

/// What a node does about a restricted image.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestrictedImageDecision {
    /// The container may be created.
    Run,
    /// The engine lacks the image, and a registry may have it.
    Pull,
    Reject(String),
}

/// Decides whether a service of `stack` may run `image`. `resolved` has the tags and repository digests of the image that the
/// engine finds for it, if there is one.
pub fn decide(stack: &str, image: &str, resolved: Option<&[String]>) -> RestrictedImageDecision {
    match resolved {
        Some(names) if names.iter().any(|name| may_use(stack, name)) => {
            RestrictedImageDecision::Run
        }
        None if may_use(stack, image) && !may_be_id(image) => RestrictedImageDecision::Pull,
        // The message does not tell whether the image exists, so that an ID cannot be guessed digit by digit.
        Some(_) | None => RestrictedImageDecision::Reject(format!(
            "this node has no image {image} that the service may use: a deployer cannot run other stacks' images, or images \
             without a name; give a repository and a tag, or use an image of `swarm image ls --cluster`"
        )),
    }
}

/// Whether a stack may run an image that has this name in an engine.
fn may_use(stack: &str, name: &str) -> bool {
    let below = |registry| name.strip_prefix(registry)?.strip_prefix('/');
    let Some(rest) = below(CLUSTER_REGISTRY).or_else(|| below(BUILD_REGISTRY)) else {
        let is_placeholder = name.starts_with("<none>") || name.starts_with("moby-dangling@");
        return !is_placeholder && !is_loopback_name(name);
    };
    let repository = rest.split([':', '@']).next().unwrap_or_default().parse::<ImageRepository>();
    repository.is_ok_and(|it| it.namespace().is_none() || it.is_in_stack(stack))
}

/// Whether an engine may take a name for an image's ID or a prefix of it.
fn may_be_id(image: &str) -> bool {
    image.strip_prefix("sha256:").unwrap_or(image).bytes().all(|it| it.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn for_blog(image: &str, names: &[&str]) -> RestrictedImageDecision {
        decide("blog", image, Some(&names.iter().map(ToString::to_string).collect::<Vec<_>>()))
    }

    #[test]
    fn another_stacks_image_is_refused_as_if_it_did_not_exist() {
        let of_shop = [
            "swarm.invalid/shop/web:sha256-ab",
            "swarm.invalid/shop/web@sha256:ab",
            "swarm-build.invalid/shop/web:linux-amd64",
            "127.0.0.1:4000/swarm-pull-0a@sha256:ab",
            "<none>:<none>",
            "moby-dangling@sha256:ab",
        ];
        for image in ["sha256:3fa9", "3fa", "swarm-build.invalid/shop/web:linux-amd64"] {
            let absent = decide("blog", image, None);
            assert!(matches!(absent, RestrictedImageDecision::Reject(_)), "{image}");
            assert_eq!(for_blog(image, &of_shop), absent);
            assert_eq!(for_blog(image, &[]), absent);
        }
        assert!(matches!(for_blog("any@sha256:ab", &of_shop), RestrictedImageDecision::Reject(_)));
    }

    #[test]
    fn an_image_runs_if_one_of_its_names_is_public_shared_or_the_stacks_own() {
        for name in
            ["busybox:latest", "swarm.invalid/proxy:sha256-ab", "swarm-build.invalid/blog/web:1"]
        {
            let names = ["swarm.invalid/shop/web:sha256-ab", name];
            assert_eq!(for_blog("3fa", &names), RestrictedImageDecision::Run, "{name}");
        }
        for image in ["busybox", "cafe:latest", "127.0.0.1:5000/site:1"] {
            assert_eq!(decide("blog", image, None), RestrictedImageDecision::Pull);
        }
    }
}
