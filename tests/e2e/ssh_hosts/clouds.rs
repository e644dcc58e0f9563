//! Hosts as they are rented: behind one-to-one NAT, each in a private network with the same addresses.

use super::{LIST_NODES, assert_refused, assert_tasks_reach_each_other, on_host};
use crate::lab::Lab;

const LIST_ADDRESSES: &str = "swarm node inspect --format '{{.Status.Addr}}' host-1 host-2 host-3";

#[test]
fn hosts_in_different_clouds_form_one_encrypted_cluster() {
    let Some(lab) = Lab::bare_with(3, &[("LAB_NAT", "1:cloud 2:cloud")]) else { return };
    let mistyped = "swarm init --dry-run --advertise-addr 198.51.100.11 ssh://root@host-1";
    assert_refused(&lab, mistyped, &["neither an address of the host nor the one that ssh uses"]);
    assert!(lab.laptop("swarm init ssh://root@host-1").contains("create a swarm at 172.30.0.5"));

    let add = "swarm node add --manager ssh://root@host-2";
    on_host(
        &lab,
        1,
        "nft 'table inet wall { chain in { type filter hook input priority 0; iifname eth0 tcp dport 2377 reject; }; }'",
    );
    assert_refused(
        &lab,
        &format!("{add} --dry-run"),
        &["cannot connect to the manager host-1", "198.51.100.1:2377"],
    );
    on_host(&lab, 1, "nft delete table inet wall");
    assert!(lab.laptop(add).contains("host-1 now advertises 198.51.100.1"));
    lab.laptop("swarm node add --manager ssh://root@host-3");
    assert_eq!(lab.laptop(LIST_ADDRESSES), "198.51.100.1\n198.51.100.2\n10.99.0.3");
    assert_tasks_reach_each_other(&lab, &[1, 2, 3], "swarm");
    assert_eq!(
        lab.laptop(
            "swarm network ls --filter name=swarm --filter scope=swarm --format {{.Encrypted}}"
        ),
        "true"
    );

    assert_refused(
        &lab,
        "swarm -H ssh://root@host-2 node advertise 172.30.0.6",
        &["is not an address of this host"],
    );
    let containers = lab.all_containers(&[1, 2, 3], "on-swarm");
    on_host(&lab, 2, "systemctl restart swarm");
    lab.until("the manager keeps its public address", || {
        lab.try_laptop(LIST_NODES).out.matches("Ready").count() == 3
    });
    assert_eq!(lab.laptop(LIST_ADDRESSES), "198.51.100.1\n198.51.100.2\n10.99.0.3");
    assert_eq!(lab.all_containers(&[1, 2, 3], "on-swarm"), containers);
}
