//! `/x/v1/backups`: the state and the files of this manager's scheduled backups. Not part of
//! Docker's API.

use axum::extract::State;
use axum::response::Response;
use http::StatusCode;
use swarm_api_types::cluster_backups::{
    BackupFileResponse, BackupFileSummary, BackupSchedule, BackupsResponse,
};
use swarm_app::cluster::backups::{self, ClusterBackupFile};
use swarm_domain::Timestamp;

use crate::context::{HandlerContext, json};
use crate::error::Error;
use crate::node_control::BackupStatus;
use crate::protocol::extract::ApiRequest;

/// `GET /x/v1/backups`: returns the status of the scheduled cluster backups, and the backup files with a summary of each.
pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let (status, files) = backups::scheduled(&ctx.app, &req.by.caller).await?;
    let files = files.into_iter().map(file).collect();
    Ok(json(StatusCode::OK, &BackupsResponse { schedule: schedule(&status), files }))
}

/// Returns the status of the scheduled cluster backups, without the list of backup files.
pub(crate) fn schedule(backups: &BackupStatus) -> BackupSchedule {
    let time = |at: &Timestamp| at.to_string();
    BackupSchedule {
        directory: backups.directory.display().to_string(),
        last: backups.last.as_ref().map(time),
        next: backups.next.as_ref().map(time),
        failed: backups.failure.as_ref().map(|(at, _)| time(at)),
        error: backups.failure.as_ref().map(|(_, why)| why.clone()).unwrap_or_default(),
    }
}

fn file(ClusterBackupFile { name, size, summary }: ClusterBackupFile) -> BackupFileResponse {
    let error = summary.as_ref().err().cloned().unwrap_or_default();
    let summary = summary.ok().map(|it| BackupFileSummary {
        created: it.created.to_string(),
        cluster: it.cluster.to_string(),
        index: it.index,
        nodes: it.nodes,
        services: it.services,
    });
    BackupFileResponse { name, size, summary, error }
}
