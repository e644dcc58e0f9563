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

#[test]
fn containerd_store_pushes_a_changed_layer_without_saving_the_base() {
    let Some(_) = lab::tool("dockerd") else { return };
    let lab = Lab::hosts_with(2, &[("LAB_ENGINE_HOSTS", "2")]);
    lab.swarm(1, &["init", "--advertise-addr", "10.99.0.1"]);
    let laptop = Laptop::new(&lab, 2);
    laptop.write("Dockerfile", format!("FROM {IMAGE}\nCOPY random /\nCOPY page /\n"));
    laptop.write(
        "compose.yaml",
        "services: {web: {build: ., command: sleep inf, stop_signal: KILL}}",
    );
    // This `docker` records its commands, and refuses those that the file `refused` lists.
    let recorder =
        "#!/bin/sh\necho $1 >>commands\n! grep -qx $1 refused || exit 1\nexec $DOCKER \"$@\"\n";
    laptop.write("docker", recorder);
    laptop.run("chmod +x docker && head -c 9000000 /dev/urandom >random");
    let deploy = |page: &str, refused: &str| {
        laptop.write("page", page);
        laptop.write("refused", refused);
        let docker = lab::tool("dockerd").unwrap().replace("bin/dockerd", "bin/docker");
        laptop.run(&format!(
            ": >commands && export DOCKER={docker} PATH=$PWD:$PATH && swarm stack deploy shop"
        ));
        assert_eq!(lab.swarm(1, &["exec", "shop_web", "cat", "/page"]), page);
        assert!(!lab.docker(2, &["images"]).contains("swarm-push"));
        laptop.run("echo $(grep -x -e push -e save commands)").trim().to_owned()
    };
    assert_eq!(deploy("one", ""), "save");
    assert_eq!(deploy("two", ""), "push");
    assert_eq!(deploy("three", "push"), "push save");
}
