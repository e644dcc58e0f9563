//! Tests of the port proxy with IPv6 clients on loopback.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use super::process::datagrams::UdpListener;
use super::process::{SharedState, open};
use super::*;

#[test]
fn client_has_the_same_source_address_on_all_nodes() {
    let client = |last: u16| Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, last);
    assert_eq!(source_address_for(client(1)), Ipv4Addr::new(127, 91, 5, 77));
    let all: BTreeSet<_> = (0..1000).map(|last| source_address_for(client(last))).collect();
    assert!(all.len() > 990 && all.iter().all(Ipv4Addr::is_loopback), "{}", all.len());
}

#[tokio::test]
async fn half_close_and_reset_are_propagated() {
    let shared = Arc::new(SharedState::new(Env::system()));
    let task = TcpListener::bind((super::UPSTREAM_ADDRESS, 0)).await.unwrap();
    let (socket, port) = open(Protocol::Tcp).unwrap();
    let listener = TcpListener::from_std(socket.into()).unwrap();
    let published = task.local_addr().unwrap().port();
    shared
        .scope
        .spawn("listen", process::streams::accept_loop(Arc::clone(&shared), listener, published));
    let visit = || TcpStream::connect((Ipv6Addr::LOCALHOST, port));
    // The task responds after the client has closed its sending direction.
    let mut client = visit().await.unwrap();
    client.write_all(b"question").await.unwrap();
    client.shutdown().await.unwrap();
    let (mut served, from) = task.accept().await.unwrap();
    assert_eq!(from.ip(), source_address_for(Ipv6Addr::LOCALHOST));
    let mut heard = String::new();
    served.read_to_string(&mut heard).await.unwrap();
    served.write_all(heard.to_uppercase().as_bytes()).await.unwrap();
    drop(served);
    heard.clear();
    client.read_to_string(&mut heard).await.unwrap();
    assert_eq!(heard, "QUESTION");
    // The task resets the connection, and then stops listening.
    let mut client = visit().await.unwrap();
    let (served, _) = task.accept().await.unwrap();
    served.set_zero_linger().unwrap();
    drop((served, task));
    let reset = std::io::ErrorKind::ConnectionReset;
    assert_eq!(client.read(&mut [0]).await.unwrap_err().kind(), reset);
    let mut late = visit().await.unwrap();
    assert_eq!(late.read(&mut [0]).await.unwrap_err().kind(), reset);
}

#[tokio::test]
async fn udp_replies_reach_the_right_client() {
    let shared = Arc::new(SharedState::new(Env::system()));
    let task = UdpSocket::bind((super::UPSTREAM_ADDRESS, 0)).await.unwrap();
    let (socket, port) = open(Protocol::Udp).unwrap();
    let socket = UdpSocket::from_std(socket.into()).unwrap();
    let published = task.local_addr().unwrap().port();
    let listener = Arc::new(UdpListener::new(Arc::clone(&shared), socket, published));
    shared.scope.spawn("receive", async move { listener.serve().await });
    let mut clients = Vec::new();
    for text in ["one", "two"] {
        let client = UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).await.unwrap();
        client.connect((Ipv6Addr::LOCALHOST, port)).await.unwrap();
        client.send(text.as_bytes()).await.unwrap();
        clients.push((client, text));
    }
    let mut buffer = [0; 64];
    for _ in &clients {
        let (length, from) = task.recv_from(&mut buffer).await.unwrap();
        task.send_to(&buffer[..length], from).await.unwrap();
    }
    for (client, text) in clients {
        let length = client.recv(&mut buffer).await.unwrap();
        assert_eq!(&buffer[..length], text.as_bytes());
    }
}
