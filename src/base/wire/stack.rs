//! Converts stacks and the contents of their histories to and from messages.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use swarm_domain::stack::variables::{StoredVariables, UnconfirmedVariables};
use swarm_domain::stack::{Stack, StackContent};
use swarm_domain::text::from_json;
use swarm_domain::{StackContentId, StackId};

use super::parts::{encode_json, id, in_field, json, meta};
use super::{DecodeError, types};

impl From<&Stack> for types::Stack {
    fn from(it: &Stack) -> Self {
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            name: it.name.clone(),
            deploys_json: encode_json(&it.deploys),
            variables_json: encode_map(&it.variables.0),
            paused_hosts_json: encode_map(&it.paused_hosts),
            retentions_json: encode_map(&it.retentions),
            unconfirmed_variables_json: encode_map(&it.unconfirmed_variables.0),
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
            variables: StoredVariables(decode_map("variables_json", &it.variables_json)?),
            paused_hosts: decode_map("paused_hosts_json", &it.paused_hosts_json)?,
            retentions: decode_map("retentions_json", &it.retentions_json)?,
            unconfirmed_variables: UnconfirmedVariables(decode_map(
                "unconfirmed_variables_json",
                &it.unconfirmed_variables_json,
            )?),
        })
    }
}

/// Encodes a map as JSON, and an empty one as no bytes, like the releases that lack its field.
fn encode_map<T: Serialize>(map: &BTreeMap<String, T>) -> Bytes {
    if map.is_empty() { Bytes::new() } else { encode_json(map) }
}

fn decode_map<T: DeserializeOwned>(
    field: &'static str,
    bytes: &[u8],
) -> Result<BTreeMap<String, T>, DecodeError> {
    if bytes.is_empty() { Ok(BTreeMap::new()) } else { json(field, bytes) }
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
