//! Converts stacks and the contents of their histories to and from messages.

use swarm_domain::stack::{Stack, StackContent};
use swarm_domain::{StackContentId, StackId, from_json};

use super::parts::{encode_json, id, in_field, meta};
use super::{DecodeError, types};

impl From<&Stack> for types::Stack {
    fn from(it: &Stack) -> Self {
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            name: it.name.clone(),
            deploys_json: encode_json(&it.deploys),
        }
    }
}

impl TryFrom<types::Stack> for Stack {
    type Error = DecodeError;

    fn try_from(it: types::Stack) -> Result<Self, DecodeError> {
        Ok(Self {
            id: id("id", &it.id, StackId::from_slice)?,
            meta: meta(it.meta),
            name: it.name,
            deploys: in_field("deploys_json", from_json::deploy_records(&it.deploys_json))?,
        })
    }
}

impl From<&StackContent> for types::StackContent {
    fn from(it: &StackContent) -> Self {
        Self { stack: it.stack.encode(), id: it.id.encode(), body_json: encode_json(&it.body) }
    }
}

impl TryFrom<types::StackContent> for StackContent {
    type Error = DecodeError;

    fn try_from(it: types::StackContent) -> Result<Self, DecodeError> {
        Ok(Self {
            stack: id("stack", &it.stack, StackId::from_slice)?,
            id: id("id", &it.id, StackContentId::from_slice)?,
            body: in_field("body_json", from_json::stack_content_body(&it.body_json))?,
        })
    }
}
