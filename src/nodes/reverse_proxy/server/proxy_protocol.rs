//! The PROXY protocol: reads the client's address from an external load balancer, and passes it on to tasks.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use swarm_domain::route::ProxyProtocolVersion;
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The signature that starts a version 2 header.
const SIGNATURE: &[u8; 12] = b"\r\n\r\n\0\r\nQUIT\n";
/// The maximum length of a version 1 header.
const MAX_V1_HEADER_BYTES: usize = 107;

/// Reads the mandatory PROXY protocol header and returns the client's address. Returns `None` if the header carries no
/// client IP address, as in the load balancer's own health checks.
pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<IpAddr>> {
    let mut head = [0; 12];
    stream.read_exact(&mut head).await?;
    if &head == SIGNATURE {
        let (kind, family, length) =
            (stream.read_u8().await?, stream.read_u8().await?, stream.read_u16().await?);
        let mut body = vec![0; usize::from(length)];
        stream.read_exact(&mut body).await?;
        return client_of_v2(kind, family, &body).ok_or_else(invalid_header);
    }
    let mut line = head.to_vec();
    // The following bytes belong to the client, so nothing beyond the header may be read.
    while !line.ends_with(b"\r\n") {
        if line.len() >= MAX_V1_HEADER_BYTES {
            return Err(invalid_header());
        }
        line.push(stream.read_u8().await?);
    }
    std::str::from_utf8(&line).ok().and_then(client_of_v1).ok_or_else(invalid_header)
}

/// Builds the PROXY protocol header to send to a task. It holds the client's address and port, and the address and port
/// that the client connected to.
pub(super) fn write(
    version: ProxyProtocolVersion,
    from: (IpAddr, u16),
    to: (IpAddr, u16),
) -> Vec<u8> {
    let (kind, family) = match (from.0, to.0) {
        (IpAddr::V4(_), IpAddr::V4(_)) => (0x11, "TCP4"),
        (IpAddr::V6(_), IpAddr::V6(_)) => (0x21, "TCP6"),
        // Both addresses have the same family, unless a load balancer reported a client of the other one.
        (IpAddr::V4(_), _) => return write(version, from, (Ipv4Addr::UNSPECIFIED.into(), to.1)),
        (IpAddr::V6(_), _) => return write(version, from, (Ipv6Addr::UNSPECIFIED.into(), to.1)),
    };
    if version == ProxyProtocolVersion::V1 {
        return format!("PROXY {family} {} {} {} {}\r\n", from.0, to.0, from.1, to.1).into_bytes();
    }
    let mut body = Vec::new();
    for addr in [from.0, to.0] {
        match addr {
            IpAddr::V4(it) => body.extend(it.octets()),
            IpAddr::V6(it) => body.extend(it.octets()),
        }
    }
    body.extend([from.1.to_be_bytes(), to.1.to_be_bytes()].concat());
    let length = if kind == 0x11 { 12 } else { 36 };
    [&SIGNATURE[..], &[0x21, kind, 0, length], &body].concat()
}

fn invalid_header() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "missing or invalid PROXY protocol header")
}

/// Parses the client's address from a version 1 header. The outer `None` means that the header is invalid.
fn client_of_v1(line: &str) -> Option<Option<IpAddr>> {
    let mut words = line.strip_prefix("PROXY ")?.trim_end().split(' ');
    match words.next()? {
        "TCP4" | "TCP6" => words.next()?.parse().ok().map(Some),
        "UNKNOWN" => Some(None),
        _ => None,
    }
}

fn client_of_v2(kind: u8, family: u8, body: &[u8]) -> Option<Option<IpAddr>> {
    match (kind, family >> 4) {
        (0x20, _) | (0x21, 0 | 3) => Some(None),
        (0x21, 1) => Some(Some(Ipv4Addr::from(*body.first_chunk::<4>()?).into())),
        (0x21, 2) => Some(Some(Ipv6Addr::from(*body.first_chunk::<16>()?).to_canonical())),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read_from(sent: &[u8]) -> (Option<Option<IpAddr>>, Vec<u8>) {
        let mut stream = sent;
        let client = read(&mut stream).await.ok();
        (client, stream.to_vec())
    }

    #[tokio::test]
    async fn header_yields_client_address_and_leaves_payload_unread() {
        let client = Some(Some("192.0.2.7".parse().unwrap()));
        let line = b"PROXY TCP4 192.0.2.7 10.0.0.1 5000 80\r\nGET /";
        assert_eq!(read_from(line).await, (client, b"GET /".to_vec()));
        let binary = [
            &SIGNATURE[..],
            &[0x21, 0x11, 0, 12, 192, 0, 2, 7, 10, 0, 0, 1, 1, 1, 0, 80],
            b"GET /",
        ]
        .concat();
        assert_eq!(read_from(&binary).await, (client, b"GET /".to_vec()));
        assert_eq!(read_from(b"PROXY UNKNOWN\r\nGET /").await.0, Some(None));
        for bad in [&b"GET / HTTP/1.1\r\n\r\n"[..], b"PROXY TCP4 x y\r\n", &[b'P'; 200]] {
            assert_eq!(read_from(bad).await.0, None);
        }
    }

    #[tokio::test]
    async fn written_headers_follow_the_proxy_protocol() {
        for (from, to) in
            [("192.0.2.7", "10.0.0.1"), ("fd00::7", "fd00::1"), ("fd00::7", "10.0.0.1")]
        {
            let [from, to] = [from, to].map(|it| it.parse::<IpAddr>().unwrap());
            for version in [ProxyProtocolVersion::V1, ProxyProtocolVersion::V2] {
                let header = write(version, (from, 5000), (to, 443));
                assert_eq!(read_from(&header).await, (Some(Some(from)), Vec::new()));
            }
        }
        let [from, to] = ["192.0.2.7", "10.0.0.1"].map(|it| it.parse().unwrap());
        let line = write(ProxyProtocolVersion::V1, (from, 5000), (to, 443));
        assert_eq!(line, b"PROXY TCP4 192.0.2.7 10.0.0.1 5000 443\r\n");
    }
}
