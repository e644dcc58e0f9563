//! `/x/v1/backup`, `/x/v1/restore`, `/x/v1/recover` and `/x/v1/meet`: disaster recovery. Not part
//! of Docker's API.

use axum::body::Bytes;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use http::{HeaderMap, StatusCode, header};
use swarm_api_types::cluster_backups::{
    ClusterRecoveryResponse, PASSPHRASE_HEADER, RemovedManager,
};
use swarm_app::cluster::backups;
use swarm_domain::access::AccountSuspensionAfterRestore;
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::secret::Sensitive;
use swarm_domain::text::base64;

use crate::context::{HandlerContext, json};
use crate::docker::swarm::availability;
use crate::error::Error;
use crate::node_control::{
    ExecuteOrDryRun, NodeAddresses, QuorumRecoveryResult, RecoverRequest, RestoreRequest,
};
use crate::protocol::extract::ApiRequest;

/// The maximum size of a cluster backup that a restore accepts, in bytes. The cluster state itself is kept below 50 MB.
pub(crate) const MAX_ARCHIVE_BYTES: usize = 256 << 20;

/// `POST /x/v1/backup`: returns a backup of the cluster state as one encrypted file.
pub(crate) async fn backup(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    headers: HeaderMap,
) -> Result<Response, Error> {
    let secret = passphrase(&headers)?;
    let read = ctx.read(&req).await?;
    let file = backups::write(&ctx.app, &req.by.caller, read.view, secret).await?;
    let kind = [(header::CONTENT_TYPE, "application/octet-stream")];
    Ok((StatusCode::OK, kind, file).into_response())
}

/// `POST /x/v1/restore`: creates a cluster with this node only, from a backup.
pub(crate) async fn restore(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
    headers: HeaderMap,
    archive: Bytes,
) -> Result<Response, Error> {
    let passphrase = passphrase(&headers)?;
    let availability = availability(req.params.get("availability").unwrap_or_default())?;
    let (addresses, access) = (node_addresses(&req), recovered_access(&req)?);
    let request = RestoreRequest { archive, passphrase, addresses, availability, access };
    let node = ctx.deps.control.restore(request).await?;
    Ok(json(StatusCode::OK, &node.to_string()))
}

/// `POST /x/v1/recover`: recovers from a loss of quorum by making this manager the only manager of its cluster. With
/// `dry-run`, only describes the effects.
pub(crate) async fn recover(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let run = if req.params.flag("dry-run") { ExecuteOrDryRun::Dry } else { ExecuteOrDryRun::Real };
    let request =
        RecoverRequest { addresses: node_addresses(&req), run, access: recovered_access(&req)? };
    let recovery = ctx.deps.control.recover(request).await?;
    if let Some(actor) = &req.by.actor
        && recovery.is_outdated
        && run == ExecuteOrDryRun::Real
    {
        let [action, what] = ["accept", "old state"].map(str::to_owned);
        ctx.app.audit_completed(actor, AuditEvent { action, what, ..AuditEvent::default() });
    }
    Ok(json(StatusCode::OK, &recover_response(&recovery)))
}

/// `POST /x/v1/meet?manager=ADDR,…`: gives this node the new addresses of managers that it cannot reach.
pub(crate) async fn set_manager_addresses(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let given = req.params.get("manager").unwrap_or_default().split(',').map(str::trim);
    let managers = given.filter(|text| !text.is_empty()).map(ToOwned::to_owned).collect();
    ctx.deps.control.set_manager_addresses(managers).await?;
    Ok(StatusCode::OK.into_response())
}

fn recovered_access(req: &ApiRequest) -> Result<AccountSuspensionAfterRestore, Error> {
    let keeps = req.params.strict_bool("keep-access")?;
    Ok(if keeps {
        AccountSuspensionAfterRestore::Keep
    } else {
        AccountSuspensionAfterRestore::Suspend
    })
}

fn node_addresses(req: &ApiRequest) -> NodeAddresses {
    let text = |name: &str| req.params.get(name).unwrap_or_default().to_owned();
    NodeAddresses { listen: text("listen-addr"), advertise: text("advertise-addr") }
}

fn passphrase(headers: &HeaderMap) -> Result<Sensitive, Error> {
    let text =
        headers.get(PASSPHRASE_HEADER).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let bytes = base64::decode(text).map_err(Error::bad_request)?;
    if bytes.is_empty() {
        return Err(Error::bad_request(format!(
            "the passphrase of the backup is required, base64-encoded, in the header {PASSPHRASE_HEADER}"
        )));
    }
    Ok(Sensitive::new(&bytes))
}

fn recover_response(it: &QuorumRecoveryResult) -> ClusterRecoveryResponse {
    let removed = it
        .removed
        .iter()
        .map(|(id, hostname)| RemovedManager { id: id.to_string(), hostname: hostname.clone() });
    ClusterRecoveryResponse {
        node: it.node.to_string(),
        addr: it.addr.to_string(),
        epoch: it.epoch,
        term: it.term,
        last_term: it.last.term,
        last_index: it.last.index,
        committed_index: it.committed,
        last_change: it.newest.to_string(),
        removed_managers: removed.collect(),
        outdated: it.is_outdated,
        nodes: it.nodes,
        services: it.services,
        tasks: it.tasks,
    }
}
