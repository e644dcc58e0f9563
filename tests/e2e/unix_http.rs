//! Requests to a host's API socket with a timeout, and what can be concluded from a response or from its absence.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

/// The timeout of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);

/// The response to a request.
#[derive(Clone, Debug)]
pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) body: Value,
}

/// The reason why a request has no response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// The request was not sent, and had no effect.
    NotSent,
    /// The request was sent, and may have had an effect.
    NoAnswer,
}

/// Sends one request on a connection of its own.
pub(crate) fn request(
    socket: &Path,
    line: &str,
    headers: &str,
    body: Option<&Value>,
) -> Result<Reply, Failure> {
    let mut stream = UnixStream::connect(socket).map_err(|_| Failure::NotSent)?;
    let limits = [
        stream.set_read_timeout(Some(REQUEST_TIMEOUT)),
        stream.set_write_timeout(Some(REQUEST_TIMEOUT)),
    ];
    if limits.iter().any(Result::is_err) {
        return Err(Failure::NotSent);
    }
    let body = body.map_or_else(String::new, Value::to_string);
    let request = format!(
        "{line} HTTP/1.1\r\nHost: swarm\r\nConnection: close\r\nContent-Type: application/json\r\n\
         {headers}Content-Length: {}\r\n\r\n{body}",
        body.len()
    );
    stream.write_all(request.as_bytes()).map_err(|_| Failure::NoAnswer)?;
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).map_err(|_| Failure::NoAnswer)?;
    parse(&String::from_utf8_lossy(&answer)).ok_or(Failure::NoAnswer)
}

fn parse(text: &str) -> Option<Reply> {
    let (head, rest) = text.split_once("\r\n\r\n")?;
    let status = head.split(' ').nth(1)?.parse().ok()?;
    let head = head.to_ascii_lowercase();
    let rest = if head.contains("transfer-encoding: chunked") {
        unchunk(rest)?
    } else {
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let length = length.map_or(Some(0), |digits| digits.trim().parse().ok())?;
        rest.get(..length)?.to_owned() // a truncated answer counts as none
    };
    let body = serde_json::from_str(&rest).unwrap_or(Value::Null);
    Some(Reply { status, body })
}

fn unchunk(mut rest: &str) -> Option<String> {
    let mut whole = String::new();
    loop {
        let (length, after) = rest.split_once("\r\n")?;
        let length = usize::from_str_radix(length.trim(), 16).ok()?;
        if length == 0 {
            return Some(whole);
        }
        whole.push_str(after.get(..length)?);
        rest = after.get(length + 2..)?;
    }
}
