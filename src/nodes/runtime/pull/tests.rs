//! Tests of the pull request and of the engine's responses, with a test socket as the engine.

use std::sync::Arc;

use swarm_domain::text::url;
use swarm_env::Env;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixListener;

use super::*;

/// Pulls from an engine that gives a fixed response; returns the request that the engine received.
async fn against(
    response: &'static str,
    image: &str,
    auth: Option<&RegistryAuth>,
) -> (String, Result<(), Error>) {
    let dir = tempfile::tempdir().unwrap();
    let socket = Arc::new(dir.path().join("engine.sock"));
    let listener = UnixListener::bind(&*socket).unwrap();
    let scope = AsyncTaskScope::root("test");
    let engine = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut asked = Vec::new();
        while !asked.ends_with(b"\r\n\r\n") {
            assert!(stream.read_buf(&mut asked).await.unwrap() > 0, "the request is cut off");
        }
        stream.write_all(response.as_bytes()).await.unwrap();
        String::from_utf8(asked).unwrap()
    };
    let clock = Env::system().clock;
    let pull = async {
        let response = start(&socket, &scope, "/v1.41", image, auth).await?;
        follow(response, &*clock, Duration::from_secs(60)).await
    };
    let (asked, pulled) = tokio::join!(engine, pull);
    (asked, pulled)
}

const DONE: &str = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n\
                    {\"status\":\"Pulling from a/b\"}\r\n{\"status\":\"Download complete\"}\r\n";

#[tokio::test]
async fn credentials_reach_the_engine_unchanged() {
    // The JSON ends in "?~>", whose base 64 differs between the standard alphabet and the one for
    // URLs.
    let auth = RegistryAuth::new("eyJwYXNzd29yZCI6ICI_fj4ifQ==".to_owned());
    let (asked, pulled) = against(DONE, "localhost:5000/a/b", Some(&auth)).await;
    assert_eq!(pulled, Ok(()));
    let first = "POST /v1.41/images/create?fromImage=localhost:5000%2Fa%2Fb:latest HTTP/1.1\r\n";
    assert!(asked.starts_with(first), "{asked}");
    let header = "x-registry-auth: eyJwYXNzd29yZCI6ICI_fj4ifQ==\r\n";
    assert!(asked.to_lowercase().contains(&header.to_lowercase()), "{asked}");
    let (asked, _) = against(DONE, "a/b:1", None).await;
    assert!(!asked.to_lowercase().contains("registry-auth"), "{asked}");
}

#[tokio::test]
async fn failed_pulls_report_the_engine_error() {
    let late = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{\"status\":\"Pulling\"}\r\n\
                {\"errorDetail\":{\"message\":\"no match\"}}\r\n";
    let (_, pulled) = against(late, "a", None).await;
    assert_eq!(pulled, Err(Error::Permanent("no match".to_owned())));
    let old = "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{\"error\":\"no match\"}\r\n";
    let (_, pulled) = against(old, "a", None).await;
    assert_eq!(pulled, Err(Error::Permanent("no match".to_owned())));
    let denied = "HTTP/1.1 404 Not Found\r\nConnection: close\r\n\r\n\
                  {\"message\":\"pull access denied for a\"}\n";
    let (_, pulled) = against(denied, "a", None).await;
    assert!(matches!(&pulled, Err(error) if error.to_string() == "pull access denied for a"));
    let cut = "HTTP/1.1 200 OK\r\nContent-Length: 1000\r\n\r\n{\"status\":\"Pulling\"}\r\n";
    let (_, pulled) = against(cut, "a", None).await;
    assert!(matches!(pulled, Err(Error::Unreachable(_))), "{pulled:?}");
}

#[tokio::test(start_paused = true)]
async fn pull_times_out_only_without_progress() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("engine.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let (scope, clock) = (AsyncTaskScope::root("test"), Env::system().clock);
    let engine = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n").await.unwrap();
        for _ in 0..5 {
            clock.sleep(Duration::from_secs(50)).await;
            stream.write_all(b"{\"status\":\"Downloading\"}\r\n").await.unwrap();
        }
        std::future::pending::<()>().await;
    };
    let begun = clock.instant();
    let pull = async {
        let response = start(&socket, &scope, "/v1.41", "a", None).await.unwrap();
        follow(response, &*clock, Duration::from_secs(60)).await
    };
    let pulled = tokio::select! { () = engine => unreachable!(), pulled = pull => pulled };
    assert_eq!(pulled, Err(stalled(Duration::from_secs(60))));
    assert!(clock.instant().since(begun) >= Duration::from_secs(5 * 50 + 60));
}

#[test]
fn reference_without_tag_means_latest() {
    for (given, wanted) in [
        ("nginx", "nginx:latest"),
        ("nginx:1", "nginx:1"),
        ("host:5000/nginx", "host:5000/nginx:latest"),
        ("nginx@sha256:00", "nginx@sha256:00"),
    ] {
        assert_eq!(tagged(given), wanted);
    }
    assert_eq!(url::escape("[::1]:5000/a@x+y:0&b"), "%5B::1%5D:5000%2Fa@x%2By:0%26b");
}
