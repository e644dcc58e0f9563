//! Control of a cluster from another machine by `ssh`: this project's command line with its
//! contexts, and the stock clients.

use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use crate::lab::{Lab, state, tool};

/// The `ssh` address of the daemon's host.
const ADDRESS: &str = "ssh://root@10.99.0.1:2222";

/// Starts `sshd` on host 1 and gives host 2 a key for it. `None` where `sshd` is not installed.
fn open(lab: &Lab) -> Option<PathBuf> {
    let sshd = tool("sshd")?;
    let folder = state().join("ssh");
    std::fs::create_dir_all(&folder).unwrap();
    let at = folder.display();
    let write = |file: &str, text: String| std::fs::write(folder.join(file), text).unwrap();
    let program = |file: &str, text: String| {
        write(file, text);
        let executable = std::fs::Permissions::from_mode(0o755);
        std::fs::set_permissions(folder.join(file), executable).unwrap();
    };
    write(
        "sshd_config",
        format!(
            "ListenAddress 10.99.0.1:2222\nHostKey {at}/host\nAuthorizedKeysFile {at}/key.pub\n\
             StrictModes no\nUsePAM no\nPidFile none\nSetEnv PATH=/run/bin:/usr/bin:/bin DOCKER_CONFIG=/run/docker-config\n"
        ),
    );
    write(
        "config",
        format!(
            "IdentityFile {at}/key\nIdentitiesOnly yes\nUserKnownHostsFile {at}/known\n\
             StrictHostKeyChecking accept-new\nLogLevel ERROR\n"
        ),
    );
    // The `ssh` program that clients on host 2 find, and a script that runs commands there with
    // their own settings.
    program("ssh", format!("#!/bin/sh\nexec /usr/bin/ssh -F {at}/config \"$@\"\n"));
    program(
        "from-afar",
        format!(
            "#!/bin/sh\nexport PATH={at}:$PATH XDG_RUNTIME_DIR=/run XDG_CONFIG_HOME=/run/config DOCKER_CONFIG=/run/docker-config\n\
             exec \"$@\"\n"
        ),
    );
    let swarm = crate::lab::program();
    // `sshd` needs a user that exists only on this host.
    let line = format!(
        "set -e; cd {at}; ssh-keygen -q -t ed25519 -N '' -f host; ssh-keygen -q -t ed25519 -N '' -f key\n\
         grep -v ^sshd: /etc/passwd >passwd; echo sshd:x:100:65534::/run/sshd:/usr/sbin/nologin >>passwd\n\
         mount --bind passwd /etc/passwd; mkdir -p /run/sshd; ln -s {swarm} /run/bin/swarm\n\
         {sshd} -f {at}/sshd_config -E {at}/log"
    );
    let begun = lab.exec(1, &["sh", "-c", &line]);
    assert!(begun.ok, "{}{}", begun.out, begun.err);
    Some(folder.join("from-afar"))
}

#[test]
fn cluster_is_managed_remotely_over_ssh() {
    let lab = Lab::hosts(2);
    let Some(from_afar) = open(&lab) else { return };
    let from_afar = from_afar.to_str().unwrap();
    let run = |line: &[&str]| lab.exec(2, &[&[from_afar], line].concat());
    let must = |line: &[&str]| {
        let said = run(line);
        assert!(said.ok, "{line:?}: {}\n{}", said.out, said.err);
        said.out
    };
    let swarm = crate::lab::program();
    let socket = crate::lab::socket(1);
    let with_socket = format!("{ADDRESS}{}", socket.display());

    must(&[swarm, "-H", &with_socket, "init", "--advertise-addr", "10.99.0.1"]);
    must(&[swarm, "context", "create", "far", "--docker", &format!("host={ADDRESS}")]);
    must(&[swarm, "context", "use", "far"]);
    assert_eq!(must(&[swarm, "node", "ls", "--format", "{{.Hostname}}"]), "host-1");
    must(&[swarm, "service", "create", "--name", "web", crate::lab::IMAGE, "sleep", "inf"]);
    assert_eq!(lab.replicas(1, "web"), "1/1");
    let here = run(&[swarm, "--context", "default", "node", "ls"]);
    assert!(here.err.contains("This node is not a swarm manager"), "{}", here.err);

    let closed = run(&[swarm, "-H", "ssh://root@10.99.0.1:1", "node", "ls"]);
    assert!(!closed.ok && closed.err.contains("ssh could not log in"), "{}", closed.err);
    let nowhere = run(&[swarm, "-H", &format!("{ADDRESS}/nowhere.sock"), "node", "ls"]);
    assert!(
        nowhere.err.contains("cannot reach the swarm daemon at /nowhere.sock"),
        "{}",
        nowhere.err
    );

    // The stock client runs itself on the remote host: the address or a context on that host names
    // the daemon's socket.
    let stock = crate::clients::found().filter(|client| {
        let said = run(&[client, "-H", &with_socket, "node", "ls", "--format", "{{.Hostname}}"]);
        assert!(
            said.out == "host-1" || said.err.contains("extra path after the host"),
            "{}",
            said.err
        );
        said.ok
    });
    println!("clients that take a socket in the address: {:?}", stock.collect::<Vec<_>>());
    let host = format!("host=unix://{}", socket.display());
    let there = |line: &[&str]| {
        must(&[&["ssh", "-p", "2222", "root@10.99.0.1", "docker", "context"], line].concat())
    };
    there(&["create", "swarm", "--docker", &host]);
    there(&["use", "swarm"]);
    for client in crate::clients::found() {
        assert_eq!(must(&[client, "-H", ADDRESS, "service", "ls", "--format", "{{.Name}}"]), "web");
    }
}
