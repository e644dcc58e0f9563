//! Hosts with an unusual setup.

use std::net::UdpSocket;
use std::time::Duration;

use crate::lab::{IMAGE, Lab, image_tar};

/// The engine maps container users to other users (user namespaces), and the resolver file names no
/// server, so that the host itself must answer.
const SETTINGS: &str = r#"
set -e
mkdir -p /run/own/upper /run/own/work
mount -t overlay -o lowerdir=/etc,upperdir=/run/own/upper,workdir=/run/own/work own /etc
rm -f /etc/resolv.conf; echo search corp.example >/etc/resolv.conf
echo nobody:100000:65536 | tee /etc/subuid >/etc/subgid
mkdir -p /etc/docker; echo '{"userns-remap": "nobody:nogroup"}' >/etc/docker/daemon.json
"#;

/// Answers DNS queries: `files.corp.example` has an address, no other name exists.
pub(crate) fn serve_names(socket: &UdpSocket) {
    const NAME: &[u8] = b"\x05files\x04corp\x07example\0";
    const ADDRESS: &[u8] = b"\xc0\x0c\0\x01\0\x01\0\0\0\x3c\0\x04\x0a\x63\0\x01";
    let mut query = [0; 512];
    while let Ok((length, client)) = socket.recv_from(&mut query) {
        let name_end = 12 + query[12..].iter().position(|byte| *byte == 0).unwrap() + 1;
        let is_known = query[12..name_end].eq_ignore_ascii_case(NAME);
        let is_ipv4 = query[name_end..name_end + 2] == [0, 1];
        let mut reply = query[..length.min(name_end + 4)].to_vec();
        reply[2..4].copy_from_slice(if is_known { b"\x81\x80" } else { b"\x81\x83" });
        reply[6..12].fill(0);
        if is_known && is_ipv4 {
            reply[7] = 1;
            reply.extend_from_slice(ADDRESS);
        }
        socket.send_to(&reply, client).unwrap();
    }
}

#[test]
fn tasks_read_secrets_with_userns_remap_and_use_the_host_resolver() {
    let lab = Lab::hosts(1);
    lab.act(&["kill", "1", "dockerd"]);
    let set_up = lab.exec(1, &["sh", "-c", SETTINGS]);
    assert!(set_up.ok, "{}", set_up.err);
    lab.act(&["start", "1", "dockerd"]);
    let options = ["info", "--format", "{{.SecurityOptions}}"];
    lab.until("the engine is back", || lab.try_docker(1, &options).out.contains("name=userns"));
    lab.act(&["load", "1", image_tar().to_str().unwrap(), IMAGE]);

    let names = lab.in_network_namespace(1, || UdpSocket::bind("127.0.0.1:53").unwrap());
    names.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    std::thread::spawn(move || serve_names(&names));

    lab.swarm(1, &["init", "--advertise-addr", "10.99.0.1"]);
    let swarm = crate::lab::program();
    let secret = format!("echo open sesame >/run/word; {swarm} secret create word /run/word");
    assert!(lab.exec(1, &["sh", "-c", &secret]).ok);
    let secrets = [
        "--secret",
        "source=word,target=root,mode=0400",
        "--secret",
        "source=word,target=nobody,uid=65534,mode=0400",
    ];
    let read = "cat /run/secrets/root; su -s /bin/sh nobody -c 'cat /run/secrets/nobody'
                until nslookup files; do sleep 1; done; exec sleep 100000";
    // The engine itself would refuse such a small reservation.
    let create = ["service", "create", "--name", "reader", "--reserve-memory", "4m"];
    lab.swarm(1, &[&create[..], &secrets, &[IMAGE, "sh", "-c", read]].concat());
    let logs = || {
        let said = lab.try_swarm(1, &["service", "logs", "--raw", "reader"]);
        said.out + &said.err
    };
    lab.until("the machine itself is asked, with its search domain", || {
        let said = logs();
        said.contains("files.corp.example") && said.contains("10.99.0.1")
    });
    assert_eq!(logs().matches("open sesame").count(), 2, "{}", logs());
}
