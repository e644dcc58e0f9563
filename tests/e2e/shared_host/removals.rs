//! Other programs remove what a node relies on, in the engine and in the kernel.

use super::{on, restart_engine, sh, status, status_names};
use crate::lab::{IMAGE, Lab};
use crate::load::{SITE_FLAGS, answers, under_load, wait_until_served};

/// What the node repairs without touching a container.
const REMOVALS: [&str; 16] = [
    "ip link del $vx",
    "ip link set $vx down",
    "ip link set $vx nomaster",
    "ip link set $ov down",
    "ip link del $ov",
    "ip address flush dev $ov",
    "ip route flush dev $ov",
    "ip neigh flush dev $ov nud permanent",
    "for it in $(ls /sys/class/net/$ov/brif); do ip link set $it nomaster; done",
    "ip rule flush; ip rule add pref 32766 table main",
    "echo 0 >/proc/sys/net/ipv4/ip_forward",
    "nft delete table inet swarm",
    "nft flush table inet swarm",
    "nft delete table bridge swarm",
    "iptables -F SWARM-FORWARD",
    "iptables -F",
];

/// Makes each removal on host 2, and waits until it serves again.
fn remove_each(lab: &Lab, removals: &[&str], serves: impl Fn() -> bool) {
    // The engine sets this policy on a host that did not forward before.
    sh(lab, 2, "iptables -P FORWARD DROP");
    let names = "ov=$(ls /sys/class/net | grep '^ov[0-9]'); vx=vx${ov#ov}";
    for removal in removals {
        sh(lab, 2, &format!("{names}; {removal}"));
        let time =
            lab.time(removal, || serves() && sh(lab, 2, "nft list tables | grep -c swarm") == "2");
        println!("{time:>8.2?}  {removal}");
    }
}

fn serves(host: usize) -> bool {
    answers(host, 8080) && answers(host, 80)
}

#[test]
fn node_without_tasks_repairs_what_is_removed() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 2, &[&SITE_FLAGS[..], &[&on(1)]].concat());
    wait_until_served(&lab, 2);
    let before = lab.containers(1, "web");
    let of_engine = ["docker system prune --force", "docker network rm swarm-swarm"];
    under_load(1..=1, || remove_each(&lab, &[&of_engine[..], &REMOVALS].concat(), || serves(2)));
    assert_eq!(lab.containers(1, "web"), before);
    lab.swarm(
        1,
        &[
            "service",
            "update",
            "--constraint-rm=node.hostname==host-1",
            "--constraint-add=node.hostname==host-2",
            "web",
        ],
    );
    wait_until_served(&lab, 2);
    lab.until("all is well", || status(&lab).contains("all is well"));
}

#[test]
fn node_with_tasks_repairs_what_is_removed() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 2, &[&SITE_FLAGS[..], &["--restart-delay=0s", &on(2)]].concat());
    wait_until_served(&lab, 2);
    let before = lab.containers(2, "web");
    let resolves = || lab.resolve(2, "web", "tasks.web").len() == 2;
    let removals = [&["docker system prune --all --volumes --force"][..], &REMOVALS].concat();
    remove_each(&lab, &removals, || serves(1) && serves(2) && resolves());
    assert_eq!(lab.containers(2, "web"), before);

    // A container cannot get its interface back, so its task is replaced.
    let disconnect = format!("docker network disconnect swarm-swarm {}", before[0].0);
    for removal in [&disconnect, "ip link del $(ls /sys/class/net | grep -m1 ^veth)"] {
        let before = lab.containers(2, "web");
        sh(&lab, 2, removal);
        lab.until(removal, || {
            let now = lab.containers(2, "web");
            now.len() == 2 && now != before && lab.replicas(1, "web") == "2/2"
        });
    }
    let tasks = lab.swarm(1, &["service", "ps", "--no-trunc", "web"]);
    assert!(tasks.contains("another program removed the container's network interface"), "{tasks}");
    wait_until_served(&lab, 2);
    under_load(1..=2, || drop(lab.swarm(1, &["service", "update", "--force", "web"])));
}

#[test]
fn node_whose_engine_lost_its_rules_is_the_last_choice_until_the_engine_restarts() {
    let lab = Lab::cluster(2, 1);
    lab.web(1, "web", 2, &SITE_FLAGS);
    wait_until_served(&lab, 2);
    let before = lab.containers(2, "web");
    let flush = "for table in filter nat; do iptables -t $table -F; iptables -t $table -X; done; nft flush ruleset";
    remove_each(&lab, &[flush], || serves(2));
    status_names(&lab, &["host-2", "systemctl restart docker"]);
    lab.web(1, "other", 2, &[]);
    assert_eq!(lab.containers(1, "other").len(), 2);

    restart_engine(&lab, 2);
    lab.until("the node is well", || lab.ready() == 2 && serves(2));
    assert_eq!(lab.containers(2, "web"), before);
    lab.web(1, "direct", 1, &["-p=mode=host,published=8081,target=80", &on(2)]);
    lab.until("the engine publishes ports", || answers(2, 8081));
}

#[test]
fn pruned_container_of_a_waiting_task_is_created_again() {
    let lab = Lab::cluster(1, 1);
    lab.swarm(
        1,
        &["service", "create", "--detach", "--name=job", "--restart-delay=24h", IMAGE, "false"],
    );
    let waiting = || sh(&lab, 1, "docker ps --quiet --filter status=created");
    let tasks = || lab.swarm(1, &["service", "ps", "--no-trunc", "job"]);
    lab.until("the second task waits", || tasks().contains("next try") && !waiting().is_empty());
    let before = waiting();
    sh(&lab, 1, "docker system prune --force");
    lab.until("it has a new container", || ![before.as_str(), ""].contains(&waiting().as_str()));
    assert!(!tasks().contains("destroyed"), "{}", tasks());
}
