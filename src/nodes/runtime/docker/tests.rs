//! Tests of the translation of the engine's responses.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::mpsc;

use super::*;
use crate::{ContainerLogOptions, Runtime as _};

fn classified(status: u16, message: &str, act: Act) -> Error {
    classify_response(status, message, act)
}

#[test]
fn error_responses_are_classified() {
    let port = "driver failed programming external connectivity on endpoint web.1: Error starting \
                userland proxy: listen tcp4 0.0.0.0:80: bind: address already in use";
    assert!(matches!(classified(500, port, Act::Start), Error::PortInUse(_)));
    let port = "Bind for 0.0.0.0:8080 failed: port is already allocated";
    assert!(matches!(classified(500, port, Act::Start), Error::PortInUse(_)));
    let port = "failed to set up container networking: driver failed programming external connectivity on \
                endpoint web.1 (0f3a): failed to bind host port for 0.0.0.0:80:172.17.0.2:80/tcp: address \
                already in use";
    assert!(matches!(classified(500, port, Act::Start), Error::PortInUse(_)));
    let addr = "Address already in use";
    assert!(matches!(classified(403, addr, Act::Start), Error::Transient(_)));
    let image = "No such image: nope:latest";
    assert!(matches!(classified(404, image, Act::Create), Error::NoImage(_)));
    assert_eq!(classified(404, "No such container: x", Act::Start), Error::Missing);
    assert_eq!(classified(404, "network x not found", Act::Network), Error::Missing);
    assert!(matches!(classified(404, "network x not found", Act::Start), Error::Transient(_)));
    assert_eq!(classified(404, "get x: no such volume", Act::Query), Error::Missing);
    assert!(matches!(classified(404, "get x: no such volume", Act::Start), Error::Transient(_)));
    let exec = "OCI runtime create failed: exec: \"nope\": executable file not found in $PATH";
    assert!(matches!(classified(400, exec, Act::Start), Error::Permanent(_)));
    let rules = "iptables -t nat -I DOCKER: iptables: No chain/target/match by that name.";
    assert!(matches!(classified(500, rules, Act::Start), Error::Permanent(_)));
    assert!(matches!(classified(500, rules, Act::Network), Error::Transient(_)));
    assert!(matches!(classified(500, "strange", Act::Query), Error::Transient(_)));
}

#[tokio::test]
async fn requests_are_versioned_and_engine_errors_are_not_log_output() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock");
    let listener = tokio::net::UnixListener::bind(&socket).unwrap();
    let scope = AsyncTaskScope::root("test");
    let (paths, mut asked) = mpsc::channel(8);
    scope.spawn("engine", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") {
                assert!(stream.read_buf(&mut head).await.unwrap() > 0, "the request is cut off");
            }
            let path =
                String::from_utf8(head).unwrap().split([' ', '?']).nth(1).unwrap().to_owned();
            let body: &[u8] = match path.as_str() {
                "/version" => b"{\"ApiVersion\": \"1.41\"}",
                _ => b"\x01\0\0\0\0\0\0\x06hello\n\x03\0\0\0\0\0\0\x15Error grabbing logs.\n",
            };
            paths.send(path).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n").await.unwrap();
            stream.write_all(body).await.unwrap();
        }
    });
    let runtime = start(
        DockerRuntimeSettings { socket, node: NodeId::default(), pull_record: None },
        Env::system(),
        &scope,
    );
    let mut output = runtime.read_logs("web", ContainerLogOptions::default()).await.unwrap();
    assert_eq!(&output.recv().await.unwrap().unwrap().data[..], b"hello\n");
    let error = output.recv().await.unwrap().unwrap_err().to_string();
    assert_eq!(error, "the container engine: Error grabbing logs.");
    assert!(output.recv().await.is_none());
    assert_eq!(asked.recv().await.unwrap(), "/version");
    assert_eq!(asked.recv().await.unwrap(), "/v1.41/containers/web/logs");
}

#[tokio::test]
async fn missing_engine_error_names_the_socket_and_the_os_error() {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("docker.sock");
    // A socket file without a listener, as a killed engine leaves behind.
    drop(std::os::unix::net::UnixListener::bind(&socket).unwrap());
    let settings = DockerRuntimeSettings {
        socket: socket.clone(),
        node: NodeId::default(),
        pull_record: None,
    };
    let runtime = start(settings, Env::system(), &AsyncTaskScope::root("test"));
    let error = runtime.describe().await.unwrap_err();
    let text = error.to_string();
    assert!(matches!(error, Error::Unreachable(_)), "{error:?}");
    assert!(text.contains(&socket.display().to_string()), "{text}");
    assert!(text.contains("Connection refused"), "{text}");
}
