//! The exec sessions that pass through this daemon: on which node each runs, and whether its output was cut off.
//!
//! A raw connection cannot signal how it ended. Docker clients therefore query the exit code afterwards, and the engine
//! returns 0 for a command that still runs, or that has finished without a reader. So that request fails here unless the
//! output was relayed to its end.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::response::Response;
use http::{Method, Request, StatusCode, response};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use swarm_domain::{NodeId, TaskId};

use crate::error::Error;
use crate::protocol::version::split_prefix;

/// The maximum number of exec sessions that this daemon tracks; beyond it, the oldest one without an open stream is
/// evicted.
const MAX_SESSIONS: usize = 4096;
/// The maximum size of an engine's JSON response about an exec session that is read into memory, in bytes.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// The exec sessions that this daemon tracks, by ID. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExecSessions(Arc<Mutex<ExecSessionTable>>);

#[derive(Debug, Default)]
struct ExecSessionTable {
    sessions: BTreeMap<String, ExecSession>,
    next_sequence: u64,
}

#[derive(Clone, Debug)]
struct ExecSession {
    /// The node on which the exec session's container runs, or `None` if it runs on this node.
    node: Option<NodeId>,
    /// The account that created the exec session, with the task that the session runs in; `None` if an admin created it.
    owner: Option<ExecAccountAndTask>,
    stream: ExecStreamState,
    sequence: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ExecStreamState {
    /// The exec session's stream has not started, is detached, or was closed cleanly.
    Closed,
    Open,
    Interrupted,
}

#[derive(Debug)]
pub(crate) enum ExecRequest {
    Create,
    Inspect(String),
    Other,
}

/// A response extension: the remote node whose engine handled the request for a task's container.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RemoteTaskNode(pub(crate) NodeId);

/// An HTTP response extension with the account that creates an exec session, and the task in which that session runs.
#[derive(Clone, Debug)]
pub(crate) struct ExecAccountAndTask {
    pub(crate) account: String,
    pub(crate) task: TaskId,
}

/// An HTTP request extension that identifies the exec session whose stream the request opens.
#[derive(Clone, Debug)]
pub(crate) struct ExecStart {
    sessions: ExecSessions,
    id: String,
}

/// A guard for the open stream of an exec session. The stream counts as interrupted if the guard is dropped without
/// [`Self::close`].
#[derive(Debug)]
pub(crate) struct ExecStreamGuard {
    start: ExecStart,
    outcome: ExecStreamState,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ExecResponse {
    id: String,
    open_stdout: bool,
    open_stderr: bool,
}

impl ExecSessions {
    fn lock(&self) -> MutexGuard<'_, ExecSessionTable> {
        self.0.lock()
    }

    fn get(&self, id: &str) -> Option<ExecSession> {
        self.lock().sessions.get(id).cloned()
    }

    /// Returns the node on which an exec session runs, if that is not this node.
    pub(crate) fn node(&self, id: &str) -> Option<NodeId> {
        self.get(id)?.node
    }

    /// Returns the owner of an exec session, if an account other than an admin created it.
    pub(crate) fn owner(&self, id: &str) -> Option<ExecAccountAndTask> {
        self.get(id)?.owner
    }

    fn update(&self, id: &str, change: impl FnOnce(&mut ExecSession)) {
        let ExecSessionTable { sessions, next_sequence } = &mut *self.lock();
        if sessions.len() >= MAX_SESSIONS && !sessions.contains_key(id) {
            let rank = |it: &ExecSession| (it.stream == ExecStreamState::Open, it.sequence);
            let oldest = sessions.iter().min_by_key(|(_, session)| rank(session));
            if let Some(oldest) = oldest.map(|(id, _)| id.clone()) {
                sessions.remove(&oldest);
            }
        }
        let new =
            ExecSession { node: None, owner: None, stream: ExecStreamState::Closed, sequence: 0 };
        let session = sessions.entry(id.to_owned()).or_insert(new);
        session.sequence = *next_sequence;
        *next_sequence += 1;
        change(session);
    }

    /// Checks whether a request concerns an exec session, before the request is forwarded to a Docker Engine. Fails if the
    /// request queries the exit code of a session whose stream was interrupted.
    pub(crate) fn before(&self, request: &mut Request<Body>) -> Result<ExecRequest, Error> {
        let path = request.uri().path().to_owned();
        let path = split_prefix(&path).map_or(&*path, |(_, rest)| rest);
        let parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
        match (request.method(), parts.as_slice()) {
            (&Method::POST, ["containers", .., "exec"]) => Ok(ExecRequest::Create),
            (&Method::POST, ["exec", id, "start"]) => {
                let start = ExecStart { sessions: self.clone(), id: (*id).to_owned() };
                request.extensions_mut().insert(start);
                Ok(ExecRequest::Other)
            }
            (&Method::GET, ["exec", id, "json"]) => {
                match self.get(id).map(|session| session.stream) {
                    Some(ExecStreamState::Interrupted) => {
                        Err(interrupted("the connection to the container's node was lost"))
                    }
                    Some(ExecStreamState::Closed | ExecStreamState::Open) | None => {
                        Ok(ExecRequest::Inspect((*id).to_owned()))
                    }
                }
            }
            _ => Ok(ExecRequest::Other),
        }
    }

    /// Examines the Docker Engine's response to an exec request, and starts tracking a newly created exec session. Fails if the
    /// response has the exit code of a session whose output was relayed before this daemon restarted.
    pub(crate) async fn after(
        &self,
        request: ExecRequest,
        response: Response,
    ) -> Result<Response, Error> {
        match request {
            ExecRequest::Create if response.status().is_success() => {
                let (parts, bytes, created) = read(response).await?;
                let node = parts.extensions.get::<RemoteTaskNode>().map(|it| it.0);
                let owner = parts.extensions.get::<ExecAccountAndTask>().cloned();
                self.update(&created.id, |session| (session.node, session.owner) = (node, owner));
                Ok(Response::from_parts(parts, Body::from(bytes)))
            }
            ExecRequest::Inspect(id) if self.get(&id).is_none() => {
                let (parts, bytes, session) = read(response).await?;
                if session.open_stdout || session.open_stderr {
                    return Err(interrupted(
                        "the swarm daemon has restarted since the exec session began",
                    ));
                }
                Ok(Response::from_parts(parts, Body::from(bytes)))
            }
            ExecRequest::Create | ExecRequest::Inspect(_) | ExecRequest::Other => Ok(response),
        }
    }
}

impl ExecStart {
    pub(crate) fn open(self) -> ExecStreamGuard {
        self.sessions.update(&self.id, |session| session.stream = ExecStreamState::Open);
        ExecStreamGuard { start: self, outcome: ExecStreamState::Interrupted }
    }
}

impl ExecStreamGuard {
    /// Records that the engine or the client has closed the stream of the exec session cleanly.
    pub(crate) fn close(mut self) {
        self.outcome = ExecStreamState::Closed;
    }
}

impl Drop for ExecStreamGuard {
    fn drop(&mut self) {
        self.start.sessions.update(&self.start.id, |session| session.stream = self.outcome);
    }
}

async fn read(response: Response) -> Result<(response::Parts, Bytes, ExecResponse), Error> {
    let (parts, body) = response.into_parts();
    let bytes = axum::body::to_bytes(body, MAX_RESPONSE_BYTES).await;
    let bytes = bytes.map_err(|error| Error::bad_gateway(&error))?;
    let parsed = serde_json::from_slice(&bytes).unwrap_or_default();
    Ok((parts, bytes, parsed))
}

fn interrupted(cause: &str) -> Error {
    let text = format!(
        "the command's input and output may be incomplete: {cause}; check whether it still runs in the container, then run it again"
    );
    Error::new(StatusCode::BAD_GATEWAY, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn start(sessions: &ExecSessions, id: &str) -> ExecStreamGuard {
        ExecStart { sessions: sessions.clone(), id: id.to_owned() }.open()
    }

    #[test]
    fn a_long_session_outlives_many_short_ones() {
        let sessions = ExecSessions::default();
        let long = start(&sessions, "0");
        (1..=MAX_SESSIONS).for_each(|number| start(&sessions, &number.to_string()).close());
        let state = |id| sessions.get(id).map(|it| it.stream);
        assert_eq!(state("0"), Some(ExecStreamState::Open));
        assert_eq!((state("1"), state("2")), (None, Some(ExecStreamState::Closed)));
        drop(long);
        assert_eq!(state("0"), Some(ExecStreamState::Interrupted));
    }
}
