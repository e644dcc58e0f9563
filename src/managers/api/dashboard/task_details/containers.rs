//! `GET /x/v1/tasks/{id}/containers`: the state of a task's containers and the results of their health checks, which only
//! the engine of the task's node knows. Nothing else from the engine's response is passed on, because it describes the host.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::response::Response;
use http::{Method, StatusCode};
use serde_json::Value;
use swarm_api_types::tasks::{ContainerHealthCheck, TaskCheckState, TaskContainerState};
use swarm_app::lookup;
use swarm_domain::task::exit_status::ProcessExit;

use crate::context::HandlerContext;
use crate::docker::task_containers::engine_container;
use crate::error::Error;
use crate::protocol::extract::ApiRequest;
use crate::protocol::json_response::SnapshotResponse as _;

/// How long to wait for the engine's responses about all containers of a task.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn list(
    State(ctx): State<HandlerContext>,
    Path(text): Path<String>,
    req: ApiRequest,
) -> Result<Response, Error> {
    let read = ctx.read(&req).await?;
    let task = lookup::task(&read.view, &text)?;
    let mut found = Vec::new();
    let (Some(node), Some(version)) = (task.node, read.view.spec(task.service, task.spec)) else {
        return Ok(read.json(&found));
    };
    let mut names = vec![String::new()];
    names.extend(version.spec.task_template.companions.iter().map(|it| it.name.clone()));
    let inspect_all = async {
        for name in names {
            let id = engine_container(&read.view, task, &name).filter(|id| !id.is_empty());
            let Some(id) = id else { continue };
            let path = format!("/containers/{id}/json");
            match ctx.engines.request_json(node, Method::GET, &path).await {
                Ok(container) => found.push(container_state(name, &container)),
                Err(error) if error.status == StatusCode::NOT_FOUND => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    };
    let late = "the Docker Engine of the task's node does not respond: see `swarm node ls`";
    let inspected = ctx.deps.env.clock.timeout(INSPECT_TIMEOUT, inspect_all).await;
    inspected.map_err(|_| Error::unavailable(late))??;
    Ok(read.json(&found))
}

/// Converts the engine's inspect response for a container.
fn container_state(name: String, container: &Value) -> TaskContainerState {
    let state = &container["State"];
    let status = state["Status"].as_str().unwrap_or_default();
    let code = state["ExitCode"].as_i64().filter(|_| matches!(status, "exited" | "dead"));
    let exit = code.map(|code| ProcessExit { code, oom_killed: state["OOMKilled"] == true });
    // The engine reports the year 1 for a container that has never started.
    let started_at = state["StartedAt"].as_str().filter(|time| !time.starts_with("0001-"));
    TaskContainerState {
        name,
        state: status.to_owned(),
        started_at: started_at.map(str::to_owned),
        exit: exit.map(Into::into),
        health_check: health_check(container),
    }
}

fn health_check(container: &Value) -> Option<ContainerHealthCheck> {
    // The first word is `CMD`, `CMD-SHELL` or `NONE`.
    let test = container["Config"]["Healthcheck"]["Test"].as_array()?;
    let words: Vec<_> = test.iter().skip(1).filter_map(Value::as_str).collect();
    let health = &container["State"]["Health"];
    let last = health["Log"].as_array().and_then(|log| log.last()).unwrap_or(&Value::Null);
    let exit_code = last["ExitCode"].as_i64();
    let has_failed = exit_code.is_some_and(|code| code != 0);
    let state = match health["Status"].as_str() {
        // The engine also calls every stopped or paused container unhealthy.
        Some("unhealthy") if has_failed => TaskCheckState::Failing,
        _ if container["State"]["Status"] != "running" => TaskCheckState::Inactive,
        Some("healthy") => TaskCheckState::Passing,
        _ => TaskCheckState::Waiting,
    };
    (!words.is_empty()).then(|| ContainerHealthCheck {
        command: words.join(" "),
        state,
        checked_at: last["End"].as_str().map(str::to_owned),
        exit_code,
        output: last["Output"].as_str().unwrap_or_default().trim().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_stopped_container_fails_its_health_check_only_if_the_last_attempt_failed() {
        let check = |status: &str, health: &str, code: i64| {
            let log = json!([{"ExitCode": 0}, {"ExitCode": code, "Output": "no database\n"}]);
            let container = json!({
                "State": {"Status": status, "Health": {"Status": health, "Log": log}},
                "Config": {"Healthcheck": {"Test": ["CMD", "check", "db"]}},
            });
            health_check(&container).unwrap()
        };
        let failed = check("exited", "unhealthy", 1);
        assert_eq!((failed.command.as_str(), failed.output.as_str()), ("check db", "no database"));
        assert_eq!(failed.state, TaskCheckState::Failing);
        assert_eq!(check("exited", "unhealthy", 0).state, TaskCheckState::Inactive);
        assert_eq!(check("running", "healthy", 0).state, TaskCheckState::Passing);
        assert_eq!(check("running", "starting", 1).state, TaskCheckState::Waiting);
        assert!(health_check(&json!({"Config": {"Healthcheck": {"Test": ["NONE"]}}})).is_none());
    }
}
