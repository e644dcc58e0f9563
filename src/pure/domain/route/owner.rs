//! Decides whether Traefik labels are served by the built-in reverse proxy or by a Traefik service in the cluster.

use super::{ROUTE, has_routing_labels};
use crate::collections::CollectMap as _;
use crate::container::ContainerSpec;
use crate::service::image::ImageReference;
use crate::{Labels, ServiceSpec};

/// The proxy that serves Traefik labels: the built-in one, or a Traefik service in the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TraefikLabelOwner {
    #[default]
    BuiltInProxy,
    TraefikService,
}

impl TraefikLabelOwner {
    /// The labels of a service that configure the built-in reverse proxy; empty if there are none.
    pub fn routing_labels(self, labels: &Labels) -> Labels {
        let counts = |name: &str| {
            let is_traefiks = name.get(..8).is_some_and(|it| it.eq_ignore_ascii_case("traefik."));
            name.starts_with(ROUTE) || self == Self::BuiltInProxy && is_traefiks
        };
        let own = labels.iter().filter(|(name, _)| counts(name));
        let own: Labels = own.map(|(name, value)| (name.clone(), value.clone())).collect_map();
        if has_routing_labels(&own) { own } else { Labels::new() }
    }

    /// Whether a service with this spec and number of replicas keeps a Traefik running.
    pub fn runs_traefik(spec: &ServiceSpec, replicas: Option<u64>) -> bool {
        replicas != Some(0)
            && !spec.mode.is_job()
            && Self::is_traefik(&spec.task_template.container_spec)
    }

    /// Whether a container runs Traefik: by its image, whatever registry that comes from, or by the
    /// flags that tell Traefik to read labels.
    pub fn is_traefik(container: &ContainerSpec) -> bool {
        let reads = ["--providers.swarm", "--providers.docker"];
        let mut words = container.command.iter().chain(&container.args);
        ImageReference::parse(&container.image).name == "traefik"
            || words
                .any(|word| reads.iter().any(|flag| word.to_ascii_lowercase().starts_with(flag)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_traefik_of_the_cluster_keeps_its_labels() {
        let labels = [("Traefik.http.routers.a.rule", "Host(`a.test`)"), ("swarm.route", "b.test")];
        let labels: Labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        assert_eq!(TraefikLabelOwner::BuiltInProxy.routing_labels(&labels), labels);
        assert_eq!(
            TraefikLabelOwner::TraefikService
                .routing_labels(&labels)
                .into_keys()
                .collect::<Vec<_>>(),
            [ROUTE]
        );
        let is_traefik = |image: &str, word: &str| {
            let (image, args) = (image.to_owned(), vec![word.to_owned()]);
            TraefikLabelOwner::is_traefik(&ContainerSpec {
                image,
                args,
                ..ContainerSpec::default()
            })
        };
        for image in ["traefik", "traefik:v3.1", "registry.test:5000/x/traefik:v2@sha256:00"] {
            assert!(is_traefik(image, ""), "{image}");
        }
        assert!(is_traefik("example/proxy", "--providers.docker.swarmMode=true"));
        assert!(!is_traefik("example/traefik-forward-auth:2", "--port=80"));
    }
}
