//! Containers of one engine that have the same static address. The engine lets one of them run at a time. They share one
//! attachment, so the address has the names of all, and stays reserved until the last one is gone.

use std::net::Ipv4Addr;

use serde_json::Value;
use swarm_app::networks::attachments::{bridge, dns_names, release};
use swarm_domain::task::LABEL_SERVICE_NAME;
use swarm_domain::task::attachment::{AttachmentRequest, LABEL};
use swarm_domain::text::url::escape;

use super::{configured_address, inspect, strings};
use crate::context::HandlerContext;
use crate::protocol::filter::FilterMap;

/// Adds the names of the containers that already have the requested address. Returns the label of their attachment.
pub(super) async fn share_address(
    ctx: &HandlerContext,
    request: &mut AttachmentRequest,
) -> Option<String> {
    let (bridge, mut label) = (bridge(&request.network), None);
    for listed in containers_at(ctx, &bridge, request.addr?).await {
        // A list has no aliases.
        let id = listed["Id"].as_str().unwrap_or_default();
        let Some(found) = inspect(ctx, id, None).await else { continue };
        let theirs = strings(&found["NetworkSettings"]["Networks"][&bridge]["Aliases"]);
        let all = theirs.chain(request.aliases.iter().map(String::as_str));
        request.aliases = dns_names(found["Name"].as_str().unwrap_or_default(), all);
        label = label.or_else(|| listed["Labels"][LABEL].as_str().map(str::to_owned));
    }
    label
}

/// Releases an address, unless a container still has it.
pub(super) async fn release_unused(ctx: &HandlerContext, bridge: &str, addr: Ipv4Addr) {
    if containers_at(ctx, bridge, addr).await.is_empty() {
        release(&ctx.app, &[addr]).await;
    }
}

/// Lists the standalone containers that have an address in one of the engine's networks.
async fn containers_at(ctx: &HandlerContext, bridge: &str, addr: Ipv4Addr) -> Vec<Value> {
    let filters = FilterMap::default().and("network", bridge).to_json().to_string();
    let path = format!("/containers/json?all=1&filters={}", escape(&filters));
    let path = ctx.engine.versioned_path(&path, None).await;
    let mut all = ctx.engine.list(&path).await.unwrap_or_default();
    all.retain(|it| {
        configured_address(&it["NetworkSettings"]["Networks"][bridge]) == Some(addr)
            && it["Labels"].get(LABEL_SERVICE_NAME).is_none()
    });
    all
}
