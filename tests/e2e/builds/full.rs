//! Uploads that are interrupted.

use std::io::{self, Read as _, Write as _};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::{Laptop, assert_contains};
use crate::lab::{self, IMAGE, Lab};

const LAYER_BYTES: u64 = 8_000_000;
/// The number of bytes after which the relay breaks a connection.
const CONNECTION_LIMIT: u64 = 3_000_000;

/// Relays a socket to the daemon of host 1, and breaks each connection at [`CONNECTION_LIMIT`]. Once it has relayed `budget`
/// bytes, it refuses all requests. Returns the counter of the relayed bytes.
fn start_relay(path: &Path, budget: u64) -> Arc<AtomicU64> {
    let listener = UnixListener::bind(path).unwrap();
    let relayed = Arc::new(AtomicU64::new(0));
    let counter = Arc::clone(&relayed);
    let relay = move |mut client: UnixStream| -> io::Result<()> {
        if counter.load(Ordering::SeqCst) >= budget {
            client.read_exact(&mut [0; 1])?;
            client.write_all(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 7\r\n\r\nrefused")?;
            return io::copy(&mut client, &mut io::sink()).map(drop);
        }
        let daemon = UnixStream::connect(lab::socket(1))?;
        std::thread::scope(|scope| {
            scope.spawn(|| io::copy(&mut &daemon, &mut &client).ok());
            let bytes = io::copy(&mut (&client).take(CONNECTION_LIMIT), &mut &daemon);
            counter.fetch_add(bytes.unwrap_or_default(), Ordering::SeqCst);
            client.shutdown(Shutdown::Both).ok();
            daemon.shutdown(Shutdown::Both)
        })
    };
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let relay = relay.clone();
            std::thread::spawn(move || relay(client).ok());
        }
    });
    relayed
}

#[test]
fn a_broken_upload_resumes_in_the_same_run_and_in_the_next() {
    let lab = Lab::hosts(2);
    lab.swarm(1, &["init", "--advertise-addr", "10.99.0.1"]);
    let laptop = Laptop::new(&lab, 2);
    laptop.write("Dockerfile", format!("FROM {IMAGE}\nCOPY random /\n"));
    let local_docker = "env -u DOCKER_HOST -u DOCKER_TLS_VERIFY docker";
    laptop.run(&format!(
        "head -c {LAYER_BYTES} /dev/urandom > random && {local_docker} build -t big . && \
         {local_docker} save big | gzip -1 > big.tar.gz && swarm image push {IMAGE} shop/base"
    ));

    let sockets = ["first.sock", "second.sock"].map(|name| lab::state().join(name));
    let push =
        |socket: &Path| format!("swarm -H unix://{} image push big shop/big:1", socket.display());
    let first = start_relay(&sockets[0], CONNECTION_LIMIT);
    let failed = laptop.try_run(&push(&sockets[0]));
    assert!(!failed.ok && failed.out.is_empty(), "{failed:?}");
    let second = start_relay(&sockets[1], u64::MAX);
    let output = laptop.run(&push(&sockets[1]));
    assert_contains(&output, "retrying the push to shop/big");
    let relayed = first.load(Ordering::SeqCst) + second.load(Ordering::SeqCst);
    assert!(relayed < LAYER_BYTES + CONNECTION_LIMIT / 2, "{relayed} bytes were sent");

    let reference = output.lines().last().unwrap();
    let from_archive = laptop.run("swarm image push --input - shop/big:1 < big.tar.gz");
    assert_contains(&from_archive, "0 of 2 layers uploaded");
    assert_contains(&from_archive, reference);
    let refused = laptop.try_run("swarm image push big other/big");
    assert!(!refused.ok && !refused.err.contains("retrying"), "{refused:?}");
    let digest = laptop.run("sha256sum < random");
    let check = format!("sha256sum /random | grep {}", digest.split_whitespace().next().unwrap());
    lab.swarm(1, &["service", "create", "--mode", "replicated-job", reference, "sh", "-c", &check]);
}
