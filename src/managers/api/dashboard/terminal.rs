//! `GET /x/v1/tasks/{id}/terminal?container=NAME`: a WebSocket with an interactive shell in a task's container. With
//! `?database=true`, the shell starts the client of the task's database.
//!
//! The rules are those of `exec`, and the middleware writes the audit record before this handler runs.
//! `api_types/tasks/terminal` describes the messages.
//!
//! The handler relays between the WebSocket and an exec session, which `shell` starts and ends.

mod session;
mod shell;

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::Response;
use swarm_app::access::remote_access;
use swarm_domain::Task;
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::backup::preset::DatabasePreset;

use self::session::TerminalSession;
use self::shell::RemoteContainer;
use crate::context::HandlerContext;
use crate::docker::exec_sessions::ExecAccountAndTask;
use crate::docker::task_containers;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;
use crate::protocol::websocket::WebSocketUpgrade;

const NO_DATABASE: &str =
    "the task runs no known database: open a shell, and start the client there";

/// Returns the database that a task runs, by the preset of its service's backups, or else by its image.
pub(super) fn database_of(state: &swarm_state::State, task: &Task) -> Option<DatabasePreset> {
    let spec = &state.spec(task.service, state.service(task.service)?.current)?.spec;
    let preset = BackupPlan::all(spec).find_map(|(_, plan)| plan.preset());
    preset.or_else(|| DatabasePreset::of_image(&spec.task_template.container_spec.image))
}

/// Opens a terminal session in a task's main container, or in the sidecar or init container that the query names.
pub(crate) async fn open(
    State(ctx): State<HandlerContext>,
    Path(name): Path<String>,
    req: ApiRequest,
    upgrade: Result<WebSocketUpgrade, Error>,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let task = remote_access::task_with_container(&read.view, &name)?;
    remote_access::authorize_exec(&read.view, &req.by.caller, task)?;
    let auxiliary = req.params.get("container").unwrap_or_default();
    let container = RemoteContainer {
        engines: Arc::clone(&ctx.engines),
        node: task.node.ok_or_else(|| Error::unavailable("the task has no node yet"))?,
        id: task_containers::declared_container(&read.view, task, auxiliary)?,
    };
    let database = (req.params.get("database") == Some("true"))
        .then(|| database_of(&read.view, task).ok_or_else(|| Error::bad_request(NO_DATABASE)))
        .transpose()?;
    let (clock, views, task) = (Arc::clone(&ctx.deps.env.clock), read.store.watch(), task.id);
    let mut response = upgrade?.accept("terminal", move |socket| {
        TerminalSession { socket, clock, views, task }.run(container, database)
    });
    // The connection's authorization is checked again for this task's service only.
    let account = req.by.caller.name().to_owned();
    response.extensions_mut().insert(ExecAccountAndTask { account, task });
    Ok(response)
}
