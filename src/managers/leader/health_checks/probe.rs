//! Runs one health check: a TCP connection, an HTTP request, or a command. A check ends within its timeout, and leaves no
//! process behind.

use std::net::SocketAddrV4;
use std::process::{Output, Stdio};
use std::time::Duration;

use http::{Request, header};
use swarm_domain::service::instance::{CheckAction, CheckResult, ExternalInstanceHealthCheck};
use swarm_env::{Env, ProgramError, SubprocessLimits, run_program};
use swarm_transport::{HttpProbeError, http_probe};
use tokio::net::TcpStream;
use tokio::process::Command;

/// The maximum number of bytes that are read from a command's stderr; its first line is reported.
const MAX_OUTPUT_BYTES: u64 = 4096;
/// The maximum number of characters that are reported from the first line of stderr.
const MAX_LINE_LENGTH: usize = 200;

pub(super) async fn run(
    env: &Env,
    at: SocketAddrV4,
    check: &ExternalInstanceHealthCheck,
) -> CheckResult {
    let timeout = check.timeout;
    let result = match &check.test {
        CheckAction::Tcp => env.clock.timeout(timeout, connect(at)).await.map(|it| it.map(drop)),
        CheckAction::Http(path) => env.clock.timeout(timeout, request(at, path)).await,
        CheckAction::Command(words) => return command(env, at, words, timeout).await,
    };
    result.unwrap_or_else(|_| Err(timeout_message(timeout)))
}

fn timeout_message(timeout: Duration) -> String {
    format!("no response within {} s", timeout.as_secs())
}

async fn connect(at: SocketAddrV4) -> Result<TcpStream, String> {
    TcpStream::connect(at).await.map_err(|error| error.to_string())
}

async fn request(at: SocketAddrV4, path: &str) -> CheckResult {
    let stream = connect(at).await?;
    let request = Request::get(path)
        .header(header::HOST, at.to_string())
        .header(header::USER_AGENT, concat!("swarm/", env!("CARGO_PKG_VERSION")));
    http_probe(stream, request).await.map_err(|error| match error {
        HttpProbeError::InvalidRequest(error) => error.to_string(),
        HttpProbeError::NoResponse(error) => format!("no HTTP response: {error}"),
        HttpProbeError::Status(status) => format!("HTTP status {status}"),
    })
}

async fn command(env: &Env, at: SocketAddrV4, words: &[String], timeout: Duration) -> CheckResult {
    let (program, arguments) = words.split_first().ok_or("the health check has no command")?;
    let mut command = Command::new(program);
    command
        .args(arguments)
        .env_clear()
        .env("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
        .env("SERVICE_ADDRESS", at.ip().to_string())
        .env("SERVICE_PORT", at.port().to_string())
        .current_dir("/")
        .stdout(Stdio::null())
        .stderr(Stdio::piped());
    let limits = SubprocessLimits {
        timeout,
        max_output_bytes: Some(MAX_OUTPUT_BYTES),
        kills_process_group: true,
    };
    let Output { status, stderr, .. } =
        run_program(env, &mut command, None, limits).await.map_err(|error| match error {
            ProgramError::Io(error) => format!("{program}: {error}"),
            ProgramError::TimedOut(timeout) => timeout_message(timeout),
        })?;
    if status.success() {
        return Ok(());
    }
    let output = String::from_utf8_lossy(&stderr);
    let line = output.lines().next().unwrap_or_default().trim();
    let line: String = line.chars().filter(|it| !it.is_control()).take(MAX_LINE_LENGTH).collect();
    Err(if line.is_empty() { status.to_string() } else { format!("{line} ({status})") })
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    async fn probe(at: SocketAddrV4, test: CheckAction) -> CheckResult {
        let timeout = Duration::from_secs(1);
        run(
            &Env::system(),
            at,
            &ExternalInstanceHealthCheck { test, interval: timeout, timeout, retries: 1 },
        )
        .await
    }

    #[tokio::test]
    async fn checks_report_the_error_and_respect_the_timeout() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let std::net::SocketAddr::V4(at) = listener.local_addr().unwrap() else { panic!("IPv4") };
        assert_eq!(probe(at, CheckAction::Tcp).await, Ok(()));
        let (first, _) = listener.accept().await.unwrap();
        drop(first);
        let serve = async |status: &str| {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut asked = [0; 256];
            let read = stream.read(&mut asked).await.unwrap();
            assert!(asked[..read].starts_with(b"GET /ok HTTP/1.1\r\n"));
            let response = format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n");
            stream.write_all(response.as_bytes()).await.unwrap();
        };
        let ask = || probe(at, CheckAction::Http("/ok".to_owned()));
        assert_eq!(tokio::join!(ask(), serve("200 OK")).0, Ok(()));
        let refused = tokio::join!(ask(), serve("503 Service Unavailable")).0;
        assert_eq!(refused, Err("HTTP status 503 Service Unavailable".to_owned()));
        assert_eq!(ask().await, Err("no response within 1 s".to_owned()), "nobody accepts");
        drop(listener);
        assert!(probe(at, CheckAction::Tcp).await.unwrap_err().contains("refused"));

        let shell =
            |text: &str| CheckAction::Command(["/bin/sh", "-c", text].map(str::to_owned).to_vec());
        assert_eq!(probe(at, shell("test \"$SERVICE_ADDRESS\" = 127.0.0.1")).await, Ok(()));
        let told = probe(at, shell("echo too slow >&2; exit 3")).await;
        assert_eq!(told, Err("too slow (exit status: 3)".to_owned()));
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().display().to_string();
        let late = probe(at, shell(&format!("(sleep 2; echo alive > {path}) & sleep 60"))).await;
        assert_eq!(late, Err("no response within 1 s".to_owned()));
        Env::system().clock.sleep(Duration::from_millis(1500)).await;
        assert_eq!(std::fs::read_to_string(file.path()).unwrap(), "", "what it started ended, too");
    }
}
