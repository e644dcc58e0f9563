//! Clients that request a site from all hosts, through the reverse proxy and a published port, while a test changes the cluster.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use crate::lab::{Lab, in_namespace, name};

/// The flags with which a service becomes the site.
pub(crate) const SITE_FLAGS: [&str; 4] = ["--route", "http://shop.test", "--publish", "8080:80"];

fn exchange(stream: &mut TcpStream) -> std::io::Result<String> {
    stream.write_all(b"GET / HTTP/1.1\r\nhost: shop.test\r\nconnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response).map(|_| response)
}

/// Requests the site from a port of a host.
fn request(host: usize, port: u16) -> Result<(), String> {
    let send = || {
        let mut stream = TcpStream::connect(format!("10.99.0.{host}:{port}"))?;
        stream.set_read_timeout(Some(Duration::from_secs(20)))?;
        exchange(&mut stream)
    };
    match send() {
        Ok(response) if response.starts_with("HTTP/1.1 200") => Ok(()),
        other => Err(format!("host {host}, port {port}: {other:?}")),
    }
}

/// Runs a closure on a machine beside the hosts.
fn outside<T: Send>(act: impl FnOnce() -> T + Send) -> T {
    in_namespace(&format!("{}-ul", name()), act)
}

/// Waits until the hosts 1 to `hosts` serve the site.
pub(crate) fn wait_until_served(lab: &Lab, hosts: usize) {
    let serves =
        || (1..=hosts).all(|host| request(host, 80).is_ok() && request(host, 8080).is_ok());
    lab.until("all hosts serve the site", || outside(serves));
}

/// Whether a client beside the hosts gets a response from a port of a host, without a retransmission of its SYN.
pub(crate) fn answers(host: usize, port: u16) -> bool {
    let timeout = Duration::from_millis(800);
    let send = || {
        let address = format!("10.99.0.{host}:{port}").parse().unwrap();
        let mut stream = TcpStream::connect_timeout(&address, timeout)?;
        stream.set_read_timeout(Some(timeout))?;
        exchange(&mut stream)
    };
    outside(send).is_ok_and(|response| response.starts_with("HTTP/1.1 200"))
}

/// Runs a closure while clients request the site from some hosts. No request may fail.
pub(crate) fn under_load(hosts: RangeInclusive<usize>, act: impl FnOnce() + Send) {
    let (is_over, count) = (AtomicBool::new(false), AtomicUsize::new(0));
    let client = |port| {
        let hosts = hosts.clone().cycle().take_while(|_| !is_over.load(Ordering::Relaxed));
        let failure = |host| {
            count.fetch_add(1, Ordering::Relaxed);
            std::thread::sleep(Duration::from_millis(5));
            request(host, port).err()
        };
        outside(|| hosts.filter_map(failure).collect::<Vec<_>>())
    };
    let failures = std::thread::scope(|scope| {
        let clients = [80, 80, 8080].map(|port| scope.spawn(move || client(port)));
        let acted = scope.spawn(act).join();
        is_over.store(true, Ordering::Relaxed);
        acted.unwrap();
        clients.into_iter().flat_map(|it| it.join().unwrap()).collect::<Vec<_>>()
    });
    let count = count.into_inner();
    assert!(failures.is_empty() && count > 100, "{} of {count}: {failures:?}", failures.len());
}
