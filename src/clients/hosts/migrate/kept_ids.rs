//! The IDs that the objects of Docker Swarm keep in the new cluster.
//!
//! The cluster, its nodes, services, overlay networks, secrets, configs and cluster volumes keep theirs, also on the way back. So
//! constraints on `node.id`, names with `{{.Node.ID}}`, and the IDs that panels have stored stay valid. Tasks and the networks
//! `ingress`, `host` and `bridge` do not.

use std::collections::BTreeMap;

use anyhow::bail;
use serde::{Deserialize, Serialize};
use swarm_client::engine_api::objects::ObjectKind;
use swarm_domain::Format;

use super::docker_swarm::DockerSwarm;
use crate::survey::SurveyedHost;

/// The IDs of the networks, secrets, configs and services, by kind and name.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct KeptIds(BTreeMap<String, BTreeMap<String, String>>);

impl KeptIds {
    pub(super) fn of(docker: &DockerSwarm) -> Self {
        let mut ids = Self::default();
        let networks =
            docker.overlays().filter_map(|it| it["Name"].as_str().zip(it["Id"].as_str()));
        networks.for_each(|(name, id)| ids.add(ObjectKind::Network, name, id));
        docker.secrets.iter().for_each(|it| ids.add(ObjectKind::Secret, &it.spec.name, &it.id));
        docker.configs.iter().for_each(|it| ids.add(ObjectKind::Config, &it.spec.name, &it.id));
        docker.services.iter().for_each(|it| ids.add(ObjectKind::Service, it.name(), &it.id));
        ids
    }

    fn add(&mut self, kind: ObjectKind, name: &str, id: &str) {
        self.0.entry(kind.as_str().to_owned()).or_default().insert(name.to_owned(), id.to_owned());
    }

    /// Returns an object's ID; `None` in a migration that version 0.7 has begun.
    pub(super) fn get(&self, kind: ObjectKind, name: &str) -> Option<&str> {
        self.0.get(kind.as_str())?.get(name).map(String::as_str)
    }
}

/// Fails if a host's installed program, which may be that of a package, would ignore the IDs.
pub(super) async fn check_program(host: &SurveyedHost) -> anyhow::Result<()> {
    let program = &host.facts.installation.program;
    let release = host.session.call(&["release_of", program]).await?;
    let format = release.split_whitespace().nth(1).and_then(|it| it.parse().ok());
    if !format.is_some_and(|it| Format(it).has(Format::IMPORTED_IDS)) {
        bail!(
            "{program} cannot keep the IDs of Docker Swarm: install version {} or later, and repeat the command",
            Format::IMPORTED_IDS.version()
        );
    }
    Ok(())
}
