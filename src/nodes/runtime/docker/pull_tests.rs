//! Tests of image pulls against a fake engine whose registry limits anonymous pulls.

use serde_json::json;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::*;
use crate::Runtime as _;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
struct FakeEngineState {
    anonymous_pulls: usize,
    /// The `LastTagTime` of the engine's only image; `None` until the image is pulled.
    last_tag_time: Option<&'static str>,
}

impl FakeEngineState {
    fn respond(&mut self, request: &str) -> (u16, serde_json::Value) {
        if request.starts_with("GET /version") {
            return (200, json!({"ApiVersion": "1.44"}));
        }
        if !request.starts_with("POST") {
            return self.last_tag_time.map_or_else(
                || (404, json!({"message": "No such image"})),
                |time| (200, json!({"Id": "sha256:1", "Metadata": {"LastTagTime": time}})),
            );
        }
        if request.contains("x-registry-auth") {
            self.last_tag_time = Some("pulled");
            return (200, json!({"status": "done"}));
        }
        self.anonymous_pulls += 1;
        (500, json!({"message": "toomanyrequests: You have reached your pull rate limit"}))
    }
}

fn start_engine(dir: &TempDir, scope: &AsyncTaskScope) -> Arc<Mutex<FakeEngineState>> {
    let listener = tokio::net::UnixListener::bind(dir.path().join("docker.sock")).unwrap();
    let state = Arc::<Mutex<FakeEngineState>>::default();
    let shared = Arc::clone(&state);
    scope.spawn("engine", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                assert!(stream.read_buf(&mut head).await.unwrap() > 0, "the request is cut off");
            }
            let (status, body) = shared.lock().respond(&String::from_utf8_lossy(&head));
            let response = format!("HTTP/1.1 {status} -\r\nConnection: close\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    state
}

fn start_runtime(dir: &TempDir, scope: &AsyncTaskScope) -> DockerRuntime {
    let settings = DockerRuntimeSettings {
        socket: dir.path().join("docker.sock"),
        node: NodeId::default(),
        pull_record: Some(dir.path().join("pulled.json")),
    };
    let runtime = Arc::into_inner(start(settings, Env::system(), scope)).unwrap();
    DockerRuntime { docker_config: dir.path().join("config.json"), ..runtime }
}

fn log_in(dir: &TempDir) {
    let config = json!({"auths": {"https://index.docker.io/v1/": {"auth": "bWU6cHc="}}});
    std::fs::write(dir.path().join("config.json"), config.to_string()).unwrap();
}

#[tokio::test]
async fn rate_limit_leads_to_a_backoff_and_to_the_login_of_the_node() {
    let (dir, scope) = (tempfile::tempdir().unwrap(), AsyncTaskScope::root("test"));
    let (engine, runtime) = (start_engine(&dir, &scope), start_runtime(&dir, &scope));
    for _ in 0..2 {
        let error = runtime.pull("nginx", None, TIMEOUT).await.unwrap_err().to_string();
        assert!(
            error.contains("rate limit of docker.io") && error.contains("docker login"),
            "{error}"
        );
    }
    log_in(&dir);
    assert_eq!(runtime.pull("nginx", None, TIMEOUT).await, Ok(()));
    assert_eq!(engine.lock().anonymous_pulls, 1);
}

#[tokio::test]
async fn record_of_a_pull_survives_a_restart_but_not_a_load_of_the_image() {
    let (dir, scope) = (tempfile::tempdir().unwrap(), AsyncTaskScope::root("test"));
    let engine = start_engine(&dir, &scope);
    log_in(&dir);
    start_runtime(&dir, &scope).pull("nginx", None, TIMEOUT).await.unwrap();
    let restarted = start_runtime(&dir, &scope);
    assert!(restarted.pulled_images().await.unwrap()["sha256:1"].tags.contains("nginx:latest"));
    engine.lock().last_tag_time = Some("loaded");
    assert!(restarted.pulled_images().await.unwrap().is_empty());
    assert_eq!(std::fs::read(dir.path().join("pulled.json")).unwrap(), b"{}");
}
