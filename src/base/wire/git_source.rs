//! Converts git sources to and from messages.

use swarm_domain::GitSourceId;
use swarm_domain::git_source::GitSource;
use swarm_domain::secret::Sensitive;

use super::parts::{encode_json, id, json, meta};
use super::{DecodeError, types};

impl From<&GitSource> for types::GitSource {
    fn from(it: &GitSource) -> Self {
        let webhook_secret = it.webhook_secret.as_ref().map(|secret| secret.expose().to_vec());
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            stack: it.stack.clone(),
            spec_json: encode_json(&it.spec),
            owner: it.owner.clone().unwrap_or_default(),
            webhook_secret: webhook_secret.unwrap_or_default().into(),
            status_json: encode_json(&it.status),
        }
    }
}

impl TryFrom<types::GitSource> for GitSource {
    type Error = DecodeError;

    fn try_from(it: types::GitSource) -> Result<Self, DecodeError> {
        let webhook_secret = Some(it.webhook_secret).filter(|secret| !secret.is_empty());
        Ok(Self {
            id: id("id", &it.id, GitSourceId::from_slice)?,
            meta: meta(it.meta),
            stack: it.stack,
            spec: json("spec_json", &it.spec_json)?,
            owner: Some(it.owner).filter(|owner| !owner.is_empty()),
            webhook_secret: webhook_secret.map(|secret| Sensitive::new(&secret)),
            status: json("status_json", &it.status_json)?,
        })
    }
}
