//! Resolves an image's tag to a digest when a service is created or changed. With the digest in the spec, every node runs
//! the same image and a tag that was pushed again is detected. If the registry is unreachable, the tag is kept and a
//! warning is printed.

use std::collections::BTreeMap;

use futures::future::join_all;
use swarm_domain::ServiceSpec;
use swarm_domain::cluster_image::ClusterImageReference;
use swarm_domain::collections::DynSort as _;
use swarm_domain::container::RegistryAuth;

use super::observer::ClientWithOutputObserver;
use super::{ApiError, ApiPath, Client, auth};
use swarm_domain::service::image::{
    DistributionInspect, ImageReference, is_resolved_digest, pin_digest,
};
pub use swarm_domain::service::image::{has_resolved_image, replace, tagged};
use swarm_domain::validate::is_image;

/// Pins the image in a spec to its tag's current digest. A digest that the user pinned is kept. Fails if a warning cannot be
/// printed. An unreachable registry is not an error.
pub async fn resolve(
    session: &mut ClientWithOutputObserver<'_>,
    spec: &mut ServiceSpec,
) -> anyhow::Result<()> {
    let image = spec.task_template.container_spec.image.clone();
    let tagged = match image.split_once('@') {
        None => image.as_str(),
        Some((name, digest)) if is_resolved_digest(spec, name, digest) => name,
        Some((name, digest)) => {
            if has_tag(name) {
                let way = format!("to use the latest digest: --image {name}");
                session.out.note(format_args!("image {name} stays pinned to {digest}; {way}"))?;
            }
            return Ok(());
        }
    };
    // An invalid image name is left for the daemon to reject with an explanation.
    if !is_image(tagged) {
        return Ok(());
    }
    match inspect_distribution(session.client, tagged, None).await {
        Ok(found) => pin_digest(spec, tagged, found),
        Err(_) if is_cluster_image(&image) && !image.contains('@') => {}
        Err(reason) => {
            let so = match image.split_once('@') {
                Some((_, digest)) => format!("keeping the digest {digest}"),
                None => "each node will pull the tag itself, so nodes may run different versions"
                    .to_owned(),
            };
            let text = "could not be accessed on a registry to record its digest";
            session.out.note(format_args!("image {tagged} {text}: {so} ({reason})"))?;
        }
    }
    Ok(())
}

/// Pins the cluster images that service specs mount to their tags' current digests, as the daemon would. A tag that
/// cannot be resolved is left for the daemon to reject with an explanation.
pub(crate) async fn resolve_mounted(client: &Client, specs: Vec<&mut ServiceSpec>) {
    let containers = specs.into_iter().flat_map(|spec| spec.task_template.containers_mut());
    let mounts: Vec<_> = containers.flat_map(|container| &mut container.mounts).collect();
    for mount in mounts {
        if mount.mounted_image().is_some_and(|image| image.digest.is_none()) {
            let image = tagged(&mount.source);
            if let Ok(found) = inspect_distribution(client, &image, None).await {
                mount.source = format!("{image}@{}", found.digest());
            }
        }
    }
}

/// Resolves the image tags of several service specs to digests concurrently, each image once. Images that already have a
/// digest are left unchanged. `given` maps images to registry credentials that take precedence over the user's stored
/// credentials.
pub(crate) async fn resolve_all(
    session: &mut ClientWithOutputObserver<'_>,
    specs: Vec<&mut ServiceSpec>,
    given: &BTreeMap<String, RegistryAuth>,
) -> anyhow::Result<()> {
    let image_of = |spec: &ServiceSpec| tagged(&spec.task_template.container_spec.image);
    let auxiliaries = specs.iter().flat_map(|spec| &spec.task_template.companions);
    let mut images: Vec<String> = specs.iter().map(|spec| image_of(spec)).collect();
    images.extend(auxiliaries.map(|it| tagged(&it.container_spec.image)));
    images.dyn_sort();
    images.dedup();
    images.retain(|image| !image.contains('@') && is_image(image));
    let asked =
        images.iter().map(|image| inspect_distribution(session.client, image, given.get(image)));
    let responses = join_all(asked).await;
    let (mut found, mut unknown) = (BTreeMap::new(), Vec::new());
    for (image, response) in images.iter().zip(responses) {
        match response {
            Ok(response) => drop(found.insert(image.as_str(), response)),
            Err(_) if is_cluster_image(image) => {}
            Err(reason) => unknown.push((image.as_str(), reason)),
        }
    }
    for spec in specs {
        let image = image_of(spec);
        if let Some(found) = found.get(image.as_str()) {
            pin_digest(spec, &image, found.clone());
        }
        for auxiliary in &mut spec.task_template.companions {
            let image = &mut auxiliary.container_spec.image;
            if let Some(found) = found.get(tagged(image).as_str()) {
                *image = format!("{}@{}", tagged(image), found.digest());
            }
        }
    }
    let Some((_, reason)) = unknown.first() else { return Ok(()) };
    let names: Vec<&str> = unknown.iter().map(|(image, _)| *image).collect();
    let text = "could not be accessed on a registry to record a digest";
    let so = "each node will pull the tag itself, so nodes may run different versions";
    Ok(session.out.note(format_args!("{} {text}: {so} ({reason})", names.join(", ")))?)
}

/// Whether the registry of an image that is pinned to a digest answers that it does not have that image. A registry
/// that is unreachable or denies access gives no such answer.
pub(crate) async fn is_gone_from_registry(client: &Client, image: &str) -> bool {
    image.contains('@')
        && inspect_distribution(client, image, None)
            .await
            .is_err_and(|reason| reason.contains("manifest unknown"))
}

/// Whether a reference names a cluster image. The manager pins its tag, or refuses the spec with the reason.
fn is_cluster_image(image: &str) -> bool {
    !matches!(ClusterImageReference::parse(image), Ok(None))
}

fn has_tag(name: &str) -> bool {
    ImageReference::parse(name).tag.is_some()
}

/// Whether a manager can find an image in its registry.
pub(crate) async fn is_in_registry(client: &Client, image: &str) -> bool {
    inspect_distribution(client, image, None).await.is_ok()
}

/// Queries the registry for an image's digest and platforms, through the container engine. Uses the given registry
/// credentials, or else the user's stored ones. An error message is reduced to a single line.
async fn inspect_distribution(
    client: &Client,
    image: &str,
    given: Option<&RegistryAuth>,
) -> Result<DistributionInspect, String> {
    let credentials = match given {
        Some(given) => Some(given.expose().to_owned()),
        // Public images need no credentials, so unreadable credentials are not an error here.
        None => auth::header(image).await.ok().flatten(),
    };
    let route = ApiPath::new(["distribution"]).join(image.split('/')).join(["json"]);
    let asked = client.get_with_registry_auth(&route, credentials.as_deref()).await;
    asked.map_err(|error| {
        let said = error.downcast_ref::<ApiError>().map(|refusal| refusal.message.clone());
        let said = said.unwrap_or_else(|| format!("{error:#}"));
        said.split_whitespace().collect::<Vec<_>>().join(" ")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_a_registry_is_not_a_tag() {
        assert!(has_tag("r:5000/a:1") && !has_tag("r:5000/a"));
    }
}
