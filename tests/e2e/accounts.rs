//! A team's work with an account for one stack, from a machine that is not a node.

use crate::lab::{CommandOutput, IMAGE, Lab, state};

/// Runs a shell command beside the hosts, in the user's home directory. `$SWARM` is the command line.
fn as_user(lab: &Lab, command: &str) -> CommandOutput {
    let home = state().join("anna");
    let (directory, variable) =
        (home.to_str().unwrap(), format!("SWARM={}", crate::lab::program()));
    let (home, path) =
        (format!("HOME={directory}"), format!("PATH={}", std::env::var("PATH").unwrap()));
    lab.outside(&["env", "-i", "-C", directory, &home, &path, &variable, "sh", "-c", command])
}

/// Creates the account, a service of another stack, and the user's files. Returns the account's token.
fn set_up(lab: &Lab) -> String {
    let home = state().join("anna");
    std::fs::create_dir_all(&home).unwrap();
    let admin = format!(
        "set -e; cd {}; S={swarm}; $S user add anna; $S grant anna deployer --stack shop
         $S network create --label swarm.shared=true edge
         $S service create -d --name blog_web --label com.docker.stack.namespace=blog {IMAGE} sleep inf
         $S stack limit shop --backup-location /mnt/backup; $S stack limit blog --tasks 9
         $S token create anna --ca ca.pem >token",
        home.display(), swarm = crate::lab::program()
    );
    let done = lab.exec(1, &["sh", "-c", &admin]);
    assert!(done.ok, "{}", done.err);
    assert!(lab.exec(2, &["sh", "-c", "mount -t tmpfs tmpfs /mnt && mkdir /mnt/backup"]).ok);
    let stack = format!(
        "services:\n  db:\n    image: {IMAGE}\n    command: sleep inf\n    stop_grace_period: 0s\n    \
         volumes: [data:/data]\n    networks: [edge]\n    \
         deploy: {{placement: {{constraints: [node.hostname==host-2]}}}}\n\
         volumes: {{data: }}\nnetworks: {{edge: {{external: true}}}}\n"
    );
    std::fs::write(home.join("shop.yml"), stack).unwrap();
    std::fs::read_to_string(home.join("token")).unwrap().trim().to_owned()
}

#[test]
fn deployer_works_remotely_within_its_stack() {
    let lab = Lab::cluster(3, 3);
    let token = set_up(&lab);
    let must = |command: &str| {
        let done = as_user(&lab, command);
        assert!(done.ok, "{command}: {}\n{}", done.out, done.err);
        done.out
    };
    let refused = |command: &str, reason: &str| {
        let done = as_user(&lab, command);
        assert!(!done.ok && done.err.contains(reason), "{command}: {}\n{}", done.out, done.err);
    };
    must("$SWARM context import prod anna.dockercontext && $SWARM context use prod");
    lab.until("the API port is open", || as_user(&lab, "$SWARM service ls").ok);
    must("$SWARM stack deploy -c shop.yml shop && $SWARM service logs shop_db");
    for command in ["status", "volume ls", "service stats --no-stream", "stack limit", "route ls"] {
        let output = must(&format!("$SWARM {command}"));
        assert!(!output.contains("blog"), "{command}: {output}");
    }
    refused("$SWARM leave", "needs root on the node's Unix socket");
    refused("$SWARM join-token -q worker", "requires the admin role");
    refused("$SWARM exec shop_db.1 true", "swarm grant anna deployer --stack shop --exec");
    refused("$SWARM run --like shop_db true", "swarm grant anna deployer --stack shop --exec");
    lab.swarm(1, &["grant", "anna", "deployer", "--stack", "shop", "--exec"]);
    must("$SWARM can anna exec shop_db.1 && $SWARM exec shop_db.1 sh -c 'echo first >/data/file'");
    assert_eq!(must("echo ' in' | $SWARM run --like shop_db cat /data/file -"), "first\n in");
    assert_eq!(must("echo in | $SWARM exec -i shop_db cat"), "in");
    must("$SWARM can anna exec shop_db && $SWARM can anna run shop_db");
    refused("$SWARM cp shop_db:/data/file .", "admin");
    refused("$SWARM exec --privileged shop_db.1 true", "privileged");
    let backup = ["volume", "backup", "shop_data", "--to", "/mnt/backup", "--keep", "2"];
    let of_admin = lab.swarm(1, &backup);
    must("$SWARM volume snapshot shop_data && $SWARM volume backup shop_data --to /mnt/backup");
    lab.swarm(1, &backup);
    let kept = lab.exec(2, &["test", "-e", &of_admin]).ok;
    assert!(kept, "a deployer's backup has displaced an admin's");
    refused("$SWARM volume backup shop_data --to /tmp", "use /mnt/backup");

    // The context's own address is that of host 1.
    lab.act(&["kill", "1", "daemon"]);
    must("docker context import stock anna.dockercontext");
    lab.until("another manager answers", || as_user(&lab, "$SWARM -c stock service ps shop_db").ok);
    let with_token =
        format!("DOCKER_CERT_PATH=. SWARM_TOKEN={token} $SWARM -H tcp://10.99.0.1,10.99.0.3");
    lab.until("the other manager reaches the task", || {
        as_user(&lab, &format!("{with_token} exec shop_db.1 cat /data/file")).out == "first"
    });
}

#[test]
fn the_api_port_is_open_when_a_command_returns_or_the_user_is_warned() {
    let lab = Lab::cluster(1, 1);
    let bind = || std::net::TcpListener::bind("0.0.0.0:2376").unwrap();
    let other_program = lab.in_network_namespace(1, bind);
    lab.swarm(1, &["user", "add", "ci", "--program"]);
    lab.swarm(1, &["token", "create", "ci"]);
    for command in [&["grant", "ci", "viewer"], &["token", "create", "ci"]] {
        let done = lab.try_swarm(1, command);
        assert!(done.ok && done.err.contains("cannot open port 2376"), "{done:?}");
    }
    drop(other_program);
    let done = lab.try_swarm(1, &["token", "create", "ci"]);
    lab.in_network_namespace(1, || std::net::TcpStream::connect("127.0.0.1:2376")).unwrap();
    assert!(done.ok && !done.err.contains("WARNING"), "{done:?}");
}
