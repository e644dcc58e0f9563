//! Runs commands against a small HTTP server on a unix socket, which simulates a service that starts.

use std::collections::VecDeque;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use serde_json::{Value, json};
use swarm_client::address::Address;
use swarm_client::{Client, reply};
use tokio::net::UnixListener;

use super::*;

/// A writer that keeps its text for the test.
#[derive(Clone, Default)]
struct CapturedOutput(Arc<Mutex<Vec<u8>>>);

impl Write for CapturedOutput {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

impl CapturedOutput {
    fn text(&self) -> String {
        String::from_utf8(self.0.lock().clone()).unwrap()
    }
}

/// The server's responses: the service at each request, and its tasks.
#[derive(Debug, Default)]
struct ScriptedResponses {
    services: VecDeque<Value>,
    tasks: VecDeque<Value>,
    asked: Vec<String>,
}

fn next_response(responses: &mut VecDeque<Value>) -> Value {
    if responses.len() > 1 { responses.pop_front().unwrap() } else { responses[0].clone() }
}

async fn respond(
    script: Arc<Mutex<ScriptedResponses>>,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>, hyper::Error> {
    let path = request.uri().to_string();
    let method = request.method().clone();
    let _body = request.into_body().collect().await?;
    let mut script = script.lock();
    script.asked.push(format!("{method} {path}"));
    if path
        .starts_with(&format!("/v1.41/tasks/{}/logs?", swarm_domain::TaskId::from_bytes([2; 16])))
    {
        let frame = [&[2, 0, 0, 0, 0, 0, 0, 16], &b"\x1b[2Jno database\n"[..]].concat();
        return Ok(Response::new(Full::new(Bytes::from(frame))));
    }
    let (status, body) = match path.split('?').next().unwrap() {
        "/v1.41/services/web" => (200, next_response(&mut script.services)),
        "/v1.41/services/web/update" => (200, json!({"Warnings": null})),
        "/v1.41/tasks" => (200, next_response(&mut script.tasks)),
        "/v1.41/nodes" => (200, json!([{"ID": "n", "Status": {"State": "ready"}}])),
        path if path.ends_with("/logs") => (403, json!({"message": "permission denied"})),
        _ => (404, json!({"message": "page not found"})),
    };
    let body = Full::new(Bytes::from(body.to_string()));
    Ok(Response::builder().status(status).body(body).unwrap())
}

fn serve(socket: &Path, script: Arc<Mutex<ScriptedResponses>>) {
    let listener = UnixListener::bind(socket).unwrap();
    os::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let script = Arc::clone(&script);
            os::spawn(async move {
                let service = service_fn(move |request| respond(Arc::clone(&script), request));
                let connection = hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service);
                drop(connection.await);
            });
        }
    });
}

fn service(status: &Value) -> Value {
    json!({
        "ID": "web", "Version": {"Index": 7}, "UpdateStatus": status,
        "Spec": {
            "Name": "web", "Mode": {"Replicated": {"Replicas": 2}},
            "UpdateConfig": {"Monitor": 300_000_000},
        },
    })
}

fn tasks(first: &str, second: &str, error: &str) -> Value {
    json!([
        {"ID": "t1", "Slot": 1, "NodeID": "n", "DesiredState": "running", "Status": {"State": first}},
        {"ID": "t2", "Slot": 2, "NodeID": "n", "DesiredState": "running",
         "Status": {"State": second, "Err": error}},
    ])
}

struct CommandResult {
    outcome: anyhow::Result<()>,
    stdout: String,
    stderr: String,
    asked: Vec<String>,
}

/// Runs a command against a server with the given responses.
fn run_command(words: &str, services: Vec<Value>, tasks: Vec<Value>) -> CommandResult {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("swarm.sock");
    let script =
        ScriptedResponses { services: services.into(), tasks: tasks.into(), asked: Vec::new() };
    let script = Arc::new(Mutex::new(script));
    let (stdout, stderr) = (CapturedOutput::default(), CapturedOutput::default());
    let out = OutputStreams::to(Box::new(stdout.clone()), Box::new(stderr.clone()));
    let executor = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let outcome = executor.block_on(async {
        serve(&socket, Arc::clone(&script));
        let client = Client::new(Address::Socket(socket));
        let mut ctx =
            CommandContext { client, out, paths: crate::command_context::DaemonPaths::default() };
        let words = std::iter::once("service").chain(words.split(' '));
        let command = <Program as clap::Parser>::try_parse_from(words).unwrap().command;
        command.run(&mut ctx).await
    });
    let asked = script.lock().asked.clone();
    CommandResult { outcome, stdout: stdout.text(), stderr: stderr.text(), asked }
}

#[derive(clap::Parser)]
struct Program {
    #[command(subcommand)]
    command: crate::service::ServiceCommand,
}

#[test]
fn convergence_progress_matches_docker() {
    let play = run_command(
        "scale web=2",
        vec![service(&Value::Null)],
        vec![
            json!([]),
            tasks("running", "preparing", ""),
            tasks("running", "preparing", "No such image: nosuch:1"),
            tasks("running", "running", ""),
        ],
    );
    play.outcome.unwrap();
    assert_eq!(
        play.stdout,
        "web scaled to 2\n\
         overall progress: 0 out of 2 tasks\n\
         overall progress: 1 out of 2 tasks\n\
         2/2: No such image: nosuch:1\n\
         overall progress: 2 out of 2 tasks\n\
         verify: Waiting 1 seconds to verify that tasks are stable...\n\
         verify: Service web converged\n"
    );
    assert_eq!(play.asked[0], "GET /v1.41/services/web");
    assert_eq!(play.asked[1], "POST /v1.41/services/web/update?version=7");
    let filter = "filters=%7B%22_up-to-date%22%3A%7B%22true%22%3Atrue%7D%2C";
    let filter = filter.replace("%3A", ":");
    assert!(play.asked[3].starts_with(&format!("GET /v1.41/tasks?{filter}")), "{}", play.asked[3]);
}

#[test]
fn a_paused_update_fails_and_names_the_next_step() {
    let paused = json!({"State": "paused", "Message": "update paused due to failure"});
    let mut paused = service(&paused);
    paused["PreviousSpec"] = paused["Spec"].clone();
    let services = vec![service(&Value::Null), paused];
    let play =
        run_command("scale web=2", services, vec![tasks("running", "rejected", "No such image")]);
    let error = play.outcome.unwrap_err().to_string();
    assert!(
        error.starts_with("service web: update paused due to failure: No such image"),
        "{error}"
    );
    assert!(error.contains("swarm service rollback web"), "{error}");
}

#[test]
fn rollback_is_a_failure_unless_requested() {
    let started = json!({"State": "rollback_started", "Message": "task failed"});
    let done = json!({"State": "rollback_completed", "Message": "rollback completed"});
    let services = || vec![service(&Value::Null), service(&started), service(&done)];
    let running = || vec![tasks("running", "running", "")];
    let unwanted = run_command("scale web=2", services(), running());
    let error = unwanted.outcome.unwrap_err().to_string();
    assert!(error.contains("the update was rolled back: rollback completed"), "{error}");
    assert!(unwanted.stdout.contains("rollback: task failed\n"), "{}", unwanted.stdout);
    let wanted = run_command("rollback web", services(), running());
    wanted.outcome.unwrap();
    assert!(wanted.stdout.contains("overall progress: rolling back update: 2 out of 2 tasks"));
    assert!(wanted.asked[1].ends_with("version=7&rollback=previous"), "{}", wanted.asked[1]);
}

#[test]
fn rollback_completed_before_the_first_poll_fails_with_its_reason() {
    let message = "rollback completed: update rolled back due to failure or early termination of task t (exit 3)";
    let done = json!({"State": "rollback_completed", "Message": message});
    let services = vec![service(&Value::Null), service(&done)];
    let play = run_command("scale web=2", services, vec![tasks("running", "running", "")]);
    let error = play.outcome.unwrap_err().to_string();
    assert!(error.starts_with("the update was rolled back: update rolled back due to"), "{error}");
    assert!(error.contains("(exit 3)"), "{error}");
}

#[test]
fn wait_fails_when_the_restart_policy_is_exhausted() {
    let mut once = service(&Value::Null);
    once["Spec"]["TaskTemplate"] = json!({"RestartPolicy": {"Condition": "none"}});
    let reason = "x".repeat(100);
    let play = run_command("scale web=2", vec![once], vec![tasks("running", "failed", &reason)]);
    let error = play.outcome.unwrap_err().to_string();
    assert!(error.contains(&format!("allows no more attempts: {reason}; see")), "{error}");
    assert!(play.stdout.contains(&format!("2/2: {reason}\n")), "{}", play.stdout);
}

#[test]
fn a_failed_wait_shows_the_output_of_the_task_if_the_caller_may_read_it() {
    let id = swarm_domain::TaskId::from_bytes([2; 16]);
    let run = |id: String| {
        let task = json!({"ID": id, "Name": "web.2", "Symptom": "ended", "Error": "exit status 3",
            "CheckOutput": "", "Consequence": ", so its update was rolled back"});
        let mut service = service(&Value::Null);
        service["Verdict"] = json!({"State": "succeeded",
            "RevertedUpdate": {"State": "failed", "Cause": "rolled-back", "Task": task}});
        run_command("scale web=2", vec![service], vec![json!([])])
    };
    let play = run(id.to_string());
    assert_eq!(play.stderr, "Last output of web.2:\n  | no database\n");
    assert_eq!(
        play.outcome.unwrap_err().to_string(),
        "service web ended with \"no database\" (exit status 3), so its update was rolled back; see `swarm service logs web`"
    );
    let play = run(swarm_domain::TaskId::from_bytes([3; 16]).to_string());
    assert_eq!(play.stderr, "");
    assert!(play.outcome.unwrap_err().to_string().starts_with("service web ended (exit status 3)"));
}

#[test]
fn the_verdict_of_the_managers_decides_whatever_the_tasks_look_like() {
    let with = |verdict: Value| {
        let mut service = service(&Value::Null);
        service["Verdict"] = verdict;
        service
    };
    let untested = json!({"State": "succeeded", "Cause": "no-requests", "Message": "no request"});
    let services = vec![service(&Value::Null), with(json!({"Since": 7})), with(untested)];
    let play = run_command("scale web=2", services, vec![tasks("running", "failed", "exit 1")]);
    play.outcome.unwrap();
    assert!(play.stdout.ends_with("converged\nverify: no request\n"), "{}", play.stdout);
    assert!(play.asked.iter().any(|it| it.ends_with("&since=7")), "{:?}", play.asked);

    let failed = with(json!({"State": "failed", "Cause": "of-a-later-release", "Message": "why"}));
    let play = run_command("scale web=2", vec![failed], vec![tasks("running", "running", "")]);
    assert!(play.outcome.unwrap_err().to_string().starts_with("why; see"));
}

#[test]
fn global_service_without_eligible_nodes_converges_immediately() {
    let global = json!({"ID": "web", "Spec": {"Name": "web", "Mode": {"Global": {}}}});
    let service: reply::ApiService = serde_json::from_value(global).unwrap();
    let look = ObservedServiceState::new(service, &[], &[]);
    let mut wait = ServiceWait::new(AwaitedServiceChange::Update);
    let verdict = wait.verdict(&look);
    assert_eq!(verdict.state, VerdictState::Succeeded);
    let lines = progress_lines(&wait, &verdict, &look);
    let [(_, ProgressLine::Text(said)), ..] = &lines[..] else { panic!("no line") };
    assert_eq!(
        said,
        "overall progress: no eligible node; a task starts on each node that becomes eligible"
    );
}

#[test]
fn detached_commands_do_not_wait() {
    let play = run_command("scale --detach web=2", vec![service(&Value::Null)], vec![json!([])]);
    play.outcome.unwrap();
    assert_eq!(play.stdout, "web scaled to 2\n");
    assert_eq!(play.asked.len(), 2);
}

#[test]
fn errors_that_differ_only_in_their_port_are_printed_once() {
    let error = |port: u32| {
        let asked = format!(
            "lookup r.io on 10.0.0.1:53: read udp 10.0.0.2:{port}->10.0.0.1:53: i/o timeout"
        );
        tasks("running", "rejected", &format!("No such image: r.io/a:1 ({asked})"))
    };
    let seen = vec![error(41324), error(53001), error(40007), tasks("running", "running", "")];
    let play = run_command("scale web=2", vec![service(&Value::Null)], seen);
    play.outcome.unwrap();
    assert_eq!(play.stdout.matches("No such image").count(), 1, "{}", play.stdout);
    assert_ne!(
        normalize_for_dedup("task: non-zero exit (1)"),
        normalize_for_dedup("task: non-zero exit (2)")
    );
    assert_ne!(normalize_for_dedup("no such image a:1"), normalize_for_dedup("no such image a:2"));
    assert_eq!(
        normalize_for_dedup("3 restarts in 15 s: no such image"),
        normalize_for_dedup("no such image")
    );
}

#[test]
fn timeout_flag_ends_the_wait() {
    let waiting = vec![tasks("running", "pending", "no suitable node")];
    let play = run_command("scale --timeout 300ms web=2", vec![service(&Value::Null)], waiting);
    let error = play.outcome.unwrap_err().to_string();
    let words = "1 out of 2 tasks of service web are running after 300ms: no suitable node; the swarm \
         keeps retrying";
    assert!(error.starts_with(words), "{error}");
}
