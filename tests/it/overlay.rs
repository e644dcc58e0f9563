//! The overlay on the real kernel: network namespaces stand for hosts and containers, and the tests
//! create the bridges as the engine would. Needs root and `nft`; elsewhere the tests print a line
//! and pass.

mod lab;
mod removed_tasks;

use std::collections::BTreeMap;
use std::io::{ErrorKind, Read as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use swarm_domain::AssignmentSet;
use swarm_domain::network::endpoint::{BalanceAlgorithm, EndpointSet};
use swarm_domain::node::assignment::{AssignmentItem, OverlayPeer};
use swarm_domain::service::{PortConfig, Protocol};
use swarm_domain::task::TaskAddress;
use swarm_env::{AsyncTaskScope, Env};
use swarm_overlay::{Error, NetworkApplyReport, NetworkReconcileScope};

use lab::{
    DNS_PORT, Lab, addr, assignments, connects, node, publish, request, resolve, responses,
    resync_and_apply, run, serve, transfer, within,
};
use tokio::sync::watch;

/// The time within which connections that a change has made stale are closed, if another change was made just before.
const STALE_CONNECTION_TIMEOUT: Duration = Duration::from_millis(400);

fn nothing_new() -> NetworkApplyReport {
    NetworkApplyReport::default()
}

/// Gives the first network's service a virtual IP and a published port; `serving` lists the hosts that run its tasks.
fn balanced(serving: &[u8]) -> AssignmentSet {
    let mut set = assignments(3);
    let web = Arc::clone(set.endpoints.values().next().unwrap());
    let mut web = EndpointSet { vip: Some([10, 200, 0, 77].into()), ..(*web).clone() };
    let port = |protocol| PortConfig {
        protocol,
        target_port: 7000,
        published_port: 8080,
        ..PortConfig::default()
    };
    web.ports = vec![port(Protocol::Tcp), port(Protocol::Udp)];
    web.endpoints.retain(|it| !it.serving || serving.iter().any(|host| it.node == node(*host)));
    set.insert(AssignmentItem::Endpoints(Arc::new(web)));
    set
}

/// Adds the service's task on a host to the assignments, as that host receives them.
fn with_task(set: &AssignmentSet, host: u8) -> AssignmentSet {
    let mut set = set.clone();
    publish(&mut set, 7999);
    let mut task = (**set.tasks().next().unwrap()).clone();
    let network = set.networks().next().unwrap().id;
    task.addresses = vec![TaskAddress { network, addr: addr(0, host, 1).into() }];
    set.insert(AssignmentItem::Task(Arc::new(task)));
    set
}

#[test]
fn service_responds_at_its_virtual_ip_and_on_every_node() {
    let Some(mut lab) = Lab::new(3) else { return };
    let client = lab.container(0, 1, 2);
    for (host, name) in [(1, "one"), (2, "two")] {
        serve(&lab.in_container(0, host, 1), name);
    }
    let (all, port) = (balanced(&[1, 2]), "10.99.0.3:8080");
    for host in 1..=3 {
        lab.apply(host, &with_task(&all, host));
    }
    // Tasks see the client's own address, except when a task reaches itself or the client is a
    // node.
    let (virtual_, out) = ("10.200.0.77:7000", format!("{}out", lab.prefix));
    assert_eq!(responses(&client, virtual_), ["one 10.200.1.2", "two 10.200.1.2"]);
    assert_eq!(
        responses(&lab.in_container(0, 1, 1), virtual_),
        ["one 10.200.255.1", "two 10.200.1.1"]
    );
    assert_eq!(responses(&lab.host(3), virtual_), ["one 10.200.255.3", "two 10.200.255.3"]);
    for node in ["10.99.0.1:8080", "10.99.0.2:8080", port] {
        assert_eq!(responses(&out, node), ["one 10.99.0.250", "two 10.99.0.250"], "{node}");
        assert_eq!(responses(&lab.host(1), node).len(), 2, "host 1 at {node}");
    }
    for inside in [&client, &lab.in_container(1, 1, 1)] {
        for node in ["10.99.0.1:8080", "10.99.0.2:8080", port] {
            let said = responses(inside, node);
            assert!(said.len() == 2 && said[0].starts_with("one "), "{inside} at {node}: {said:?}");
        }
    }
    assert_eq!(responses(&lab.host(3), "127.0.0.1:8080").len(), 2);
    // The address is closed to other networks, and has only the ports of the tasks.
    assert!(request(&lab.in_container(1, 1, 1), virtual_).is_err());
    assert_eq!(request(&client, "10.200.0.77:7001"), Err(ErrorKind::ConnectionRefused));

    // One client sends datagrams from one socket all the time, another keeps a connection open.
    let (space, at) = (client.clone(), virtual_);
    let mut sender = within(&space, move || {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
        socket.connect(at).unwrap();
        socket
    });
    let say = |socket: &mut UdpSocket| {
        let mut buffer = [0; 100];
        socket.send(b"who?").ok()?;
        let length = socket.recv(&mut buffer).ok()?;
        Some(String::from_utf8_lossy(&buffer[..3.min(length)]).into_owned())
    };
    let first = say(&mut sender).unwrap();
    let (rest, other) = if first == "one" { ([2], "two") } else { ([1], "one") };
    let caller = client.clone();
    lab.with_overlay(1, async move |overlay| {
        resync_and_apply(&overlay, &with_task(&all, 1)).await.unwrap();
        // The overlay counts new connections, and knows the addresses at both ends.
        let opened = || overlay.connections_by_service().into_values().sum::<u64>();
        let before = opened();
        request(&caller, virtual_).unwrap();
        assert_eq!(opened(), before + 1);
        let links = overlay.connections_to(&[addr(0, 1, 1), addr(0, 2, 1)].into());
        assert!(links.keys().any(|(from, _)| *from == addr(0, 1, 2)), "{links:?}");
        let news =
            overlay.apply(&balanced(&rest), &BTreeMap::new(), NetworkReconcileScope::Memory).await;
        assert!(news.unwrap().rules_loaded);
        let again =
            overlay.apply(&balanced(&rest), &BTreeMap::new(), NetworkReconcileScope::Memory).await;
        assert_eq!(again, Ok(nothing_new()), "nothing is new");
        Env::system().clock.sleep(STALE_CONNECTION_TIMEOUT).await;
    });
    assert_eq!(say(&mut sender).as_deref(), Some(other), "the datagrams follow");
    assert!(responses(&client, virtual_).iter().all(|answer| answer.starts_with(other)));
    // Without any task left, clients are refused at once.
    lab.apply(1, &balanced(&[]));
    assert_eq!(request(&client, virtual_), Err(ErrorKind::ConnectionRefused));
    assert_eq!(request(&out, "10.99.0.1:8080"), Err(ErrorKind::ConnectionRefused));
}

#[test]
fn idle_client_is_notified_when_its_task_is_gone() {
    let Some(mut lab) = Lab::new(2) else { return };
    let silent = within(&lab.in_container(0, 2, 1), || TcpListener::bind("0.0.0.0:7000").unwrap());
    lab.apply(2, &with_task(&balanced(&[2]), 2));
    let (client, out, dead) = (lab.container(0, 1, 2), format!("{}out", lab.prefix), lab.host(2));
    let told = |serving: &[u8]| {
        let mut set = with_task(&balanced(serving), 1);
        let mut task = (**set.tasks().next().unwrap()).clone();
        task.addresses[0].addr = addr(0, 1, 2).into();
        set.insert(AssignmentItem::Task(Arc::new(task)));
        set
    };
    let (before, after) = (told(&[2]), told(&[]));
    let said = lab.with_overlay(1, async move |overlay| {
        resync_and_apply(&overlay, &before).await.unwrap();
        // The service's virtual IP, the address of its task, and a published port.
        let open =
            [(&client, "10.200.0.77:7000"), (&client, "10.200.2.1:7000"), (&out, "10.99.0.1:8080")]
                .map(|(space, to)| {
                    let (to, limit) = (to.parse().unwrap(), Duration::from_secs(3));
                    within(space, move || TcpStream::connect_timeout(&to, limit).unwrap())
                });
        run(&format!("ip -n {dead} link set eth0 down"));
        overlay.apply(&after, &BTreeMap::new(), NetworkReconcileScope::Memory).await.unwrap();
        Env::system().clock.sleep(STALE_CONNECTION_TIMEOUT).await;
        open.map(|mut stream| {
            stream.set_read_timeout(Some(Duration::from_secs(3))).unwrap();
            stream.read(&mut [0; 1]).map_err(|error| error.kind())
        })
    });
    assert_eq!(said, [Err(ErrorKind::ConnectionReset); 3]);
    drop(silent);
}

#[test]
fn netlink_messages_create_the_same_rules_as_nft() {
    let Some(lab) = Lab::new(1) else { return };
    let (host, rules) = (lab.host(1), "nft --stateless list table inet swarm");
    for balance in [BalanceAlgorithm::RoundRobin, BalanceAlgorithm::SourceAddress] {
        let with = |serving: &[u8]| {
            let mut set = balanced(serving);
            let web = set.endpoints.values().next().unwrap();
            let web = EndpointSet { balance, ..(**web).clone() };
            set.insert(AssignmentItem::Endpoints(Arc::new(web)));
            let network = set.networks().next().unwrap();
            let ipv6 = "fd00:1::/64".parse().ok();
            let network = swarm_domain::Network { ipv6, ..(**network).clone() };
            set.insert(AssignmentItem::Network(Arc::new(network)));
            set
        };
        let change = |before: AssignmentSet, after: AssignmentSet| {
            lab.with_overlay(1, async move |overlay| {
                resync_and_apply(&overlay, &before).await.unwrap();
                let done =
                    overlay.apply(&after, &BTreeMap::new(), NetworkReconcileScope::Memory).await;
                assert!(done.unwrap().rules_loaded);
            });
        };
        change(with(&[2]), with(&[1, 2]));
        let written = lab.exec(&host, rules);
        for end in ["10.200.1.1 . 7000", "fd00:1::101 . 7000"] {
            assert!(written.contains(end), "{written}");
        }
        lab.apply(1, &with(&[1, 2]));
        assert_eq!(written, lab.exec(&host, rules), "{balance:?}");
        change(with(&[1, 2]), with(&[2]));
        lab.exec(&host, "nft get element inet swarm gone { 10.200.1.1 }");
        lab.exec(&host, "nft get element inet swarm gone6 { fd00:1::101 }");
    }
}

#[test]
fn host_process_keeps_its_port() {
    let Some(lab) = Lab::new(3) else { return };
    serve(&lab.in_container(0, 2, 1), "two");
    let own = within(&lab.host(1), || TcpListener::bind("0.0.0.0:8080").unwrap());
    let taken = lab.apply(1, &balanced(&[2])).taken;
    assert_eq!(taken["web0"], ["8080/tcp".to_owned()].into());
    let out = format!("{}out", lab.prefix);
    assert!(connects(&out, "10.99.0.1:8080".parse().unwrap()));
    own.set_nonblocking(true).unwrap();
    assert!(own.accept().is_ok(), "somebody else was reached");
    drop(own);
    lab.apply(2, &balanced(&[2]));
    assert!(lab.apply(1, &balanced(&[2])).taken.is_empty());
    assert_eq!(responses(&out, "10.99.0.1:8080"), ["two 10.99.0.250"]);
}

#[test]
fn tasks_reach_each_other_wherever_they_are_and_nobody_else_does() {
    let Some(mut lab) = Lab::new(3) else { return };
    let set = assignments(3);
    lab.container(0, 1, 2);
    for host in 1..=3 {
        assert!(lab.apply(host, &set).rules_loaded);
    }
    let client = lab.in_container(0, 1, 1);
    // Pings go to the same host, to other hosts and to a remote gateway, and back. `.1.2` does not
    // serve.
    for (host, number) in [(1, 2), (2, 1), (3, 1)] {
        let there = lab.in_container(0, host, number);
        assert!(lab.pings(&client, addr(0, host, number)), "to host {host}");
        assert!(lab.pings(&there, addr(0, 1, 1)), "from host {host}");
        assert_eq!(transfer(&client, &there, addr(0, host, number)), 1 << 20);
    }
    assert!(lab.pings(&client, [10, 200, 255, 1].into()), "own gateway");
    assert!(lab.pings(&client, [10, 200, 255, 2].into()), "a remote gateway of its network");
    assert!(lab.pings(&lab.host(1), addr(0, 2, 1)), "a host to a remote task");
    assert!(lab.pings(&lab.in_container(1, 1, 1), addr(1, 3, 1)), "the other network works, too");
    assert_eq!(lab.exec(&lab.host(1), "cat /sys/class/net/ov4097/mtu").trim(), "1450");

    // The tasks and gateways of another network do not answer.
    for target in [addr(1, 1, 1), addr(1, 2, 1), [10, 201, 255, 1].into(), [10, 201, 255, 2].into()]
    {
        assert!(!lab.pings(&client, target), "{target} is of another network");
    }
    // A forged address of the other network does not help either, not even towards a task on
    // another host.
    let foreign = lab.in_container(1, 2, 1);
    run(&format!(
        "ip -n {client} addr add 10.201.1.99/16 dev eth0 && \
         ip -n {client} neigh add 10.201.2.1 lladdr 02:42:0a:c8:ff:01 dev eth0"
    ));
    let before = lab.echoes(&foreign);
    assert!(!lab.pings(&client, addr(1, 2, 1)));
    assert_eq!(lab.echoes(&foreign), before, "a forged address passed");
    run(&format!("ip -n {client} addr del 10.201.1.99/16 dev eth0"));
    // Containers reach the host only with pings and DNS queries.
    let listener = within(&lab.host(1), || TcpListener::bind("0.0.0.0:7001").unwrap());
    for host in ["10.200.255.1:7001", "10.99.0.1:7001"] {
        assert!(!connects(&client, host.parse().unwrap()), "{host} is open to tasks");
    }
    assert!(connects(&format!("{}out", lab.prefix), "10.99.0.1:7001".parse().unwrap()));
    // A port that a task of the host publishes is open to the host's containers as well.
    let mut publishing = set.clone();
    publish(&mut publishing, 7001);
    lab.apply(1, &publishing);
    assert!(connects(&client, "10.99.0.1:7001".parse().unwrap()), "a published port is closed");
    lab.apply(1, &set);
    assert!(!connects(&client, "10.99.0.1:7001".parse().unwrap()), "it is open for ever");
    drop(listener);
    // A machine outside of the cluster that routes packets into the network gets no answer.
    let outsider = format!("{}out", lab.prefix);
    run(&format!("ip -n {outsider} route add 10.200.0.0/16 via 10.99.0.1"));
    assert!(!lab.pings(&outsider, addr(0, 1, 1)));
    // A container that knows its neighbour's hardware address cannot bypass the host's rules.
    let other = lab.in_container(0, 1, 2);
    let mac = lab.exec(&other, "cat /sys/class/net/eth0/address");
    run(&format!("ip -n {client} neigh replace 10.200.1.2 lladdr {} dev eth0", mac.trim()));
    assert!(!lab.pings(&client, addr(0, 1, 2)), "a frame was switched past the rules");
    lab.exec(&lab.host(1), "nft flush chain bridge swarm guard");
    assert!(lab.pings(&client, addr(0, 1, 2)), "the short cut leads nowhere anyway");
}

#[test]
fn ports_that_the_engine_publishes_are_open_and_tasks_reach_the_world() {
    let Some(lab) = Lab::new(1) else { return };
    lab.apply(1, &assignments(1));
    let (host, task) = (lab.host(1), lab.in_container(0, 1, 1));
    // The rules that the engine creates for a published port.
    for rule in [
        "-t nat -A PREROUTING -m addrtype --dst-type LOCAL -p tcp --dport 8080 -j DNAT \
         --to-destination 10.200.1.1:7000",
        "-t nat -A POSTROUTING -s 10.200.0.0/16 ! -o ov4097 -j MASQUERADE",
        "-A FORWARD ! -i ov4097 -o ov4097 -d 10.200.1.1 -p tcp --dport 7000 -j ACCEPT",
    ] {
        lab.exec(&host, &format!("iptables {rule}"));
    }
    let outsider = format!("{}out", lab.prefix);
    let server = within(&task, || TcpListener::bind("0.0.0.0:7000").unwrap());
    assert!(connects(&outsider, "10.99.0.1:8080".parse().unwrap()));
    assert!(lab.pings(&task, [10, 99, 0, 250].into()), "a task to the world");
    drop(server);
}

#[test]
fn an_outsider_cannot_send_tunnel_packets() {
    let Some(mut lab) = Lab::new(2) else { return };
    let set = assignments(2);
    // The intruder poses as a node: the first host's list of nodes does not contain it.
    let intruder = lab.machine("bad", 66);
    for host in 1..=2 {
        lab.apply(host, &set);
    }
    let target = lab.in_container(0, 1, 1);
    run(&format!(
        "ip -n {intruder} link add vx0 type vxlan id 4097 local 10.99.0.66 remote 10.99.0.1 \
         dstport 4789 && ip -n {intruder} link set vx0 address 02:42:0a:c8:ff:42 up && \
         ip -n {intruder} addr add 10.200.0.66/16 dev vx0 && \
         ip -n {intruder} neigh add 10.200.1.1 lladdr 02:42:0a:c8:ff:01 dev vx0"
    ));
    let count = |lab: &Lab| -> u64 {
        let before = lab.echoes(&target);
        for _ in 0..3 {
            lab.pings(&intruder, addr(0, 1, 1));
        }
        lab.echoes(&target) - before
    };
    assert_eq!(count(&lab), 0, "frames of a stranger arrive");
    // Without the rule the frames arrive, which proves that the rule blocked them.
    let host = lab.host(1);
    lab.exec(&host, "nft flush chain inet swarm filt_in");
    assert!(count(&lab) >= 3, "the intruder sends nothing");
}

#[test]
fn dns_is_served_only_at_the_gateway() {
    let Some(lab) = Lab::new(2) else { return };
    let set = assignments(2);
    lab.apply(1, &set);
    lab.apply(2, &set);
    let stop = Arc::new(tokio::sync::Notify::new());
    let (stopped, host) = (Arc::clone(&stop), lab.host(1));
    let (ready, wait) = std::sync::mpsc::channel();
    let server = std::thread::spawn(move || {
        within(&host, move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async move {
                let (_assignments, watched) = watch::channel(Arc::new(set));
                let (_local, local) = watch::channel(Arc::new(BTreeMap::new()));
                let sources = swarm_dns::DnsRecordSources {
                    assignments: watched,
                    local,
                    engine_resolvers: tokio::sync::watch::Sender::default().subscribe(),
                };
                let upstreams = Some(Vec::new());
                let settings = swarm_dns::DnsServerSettings {
                    port: DNS_PORT,
                    node: node(1),
                    upstreams,
                    fallback: None,
                };
                let scope = AsyncTaskScope::root("dns");
                swarm_dns::start(settings, Env::system(), sources, scope).await.unwrap();
                ready.send(()).unwrap();
                stopped.notified().await;
            });
        });
    });
    wait.recv().unwrap();
    let client = lab.in_container(0, 1, 1);
    let gateway = SocketAddr::from(([10, 200, 255, 1], 53));
    let web = vec!["10.200.1.1".to_owned(), "10.200.2.1".to_owned()];
    assert_eq!(resolve(&client, gateway, "web0."), Some(web));
    assert_eq!(resolve(&client, gateway, "web1."), Some(Vec::new()), "of another network");
    assert!(connects(&client, gateway), "over TCP, too");
    for closed in ["10.201.255.1:53", "10.99.0.1:53", "10.99.0.1:10053"] {
        assert_eq!(resolve(&client, closed.parse().unwrap(), "web0."), None, "{closed}");
    }
    let outsider = format!("{}out", lab.prefix);
    let port = SocketAddr::from(([10, 99, 0, 1], DNS_PORT));
    assert_eq!(resolve(&outsider, port, "web0."), None, "open to the underlay");
    assert!(!connects(&outsider, port));
    let loopback = SocketAddr::from(([127, 0, 0, 1], DNS_PORT));
    assert_eq!(resolve(&lab.host(1), loopback, "web1.").unwrap().len(), 2, "the host sees all");
    stop.notify_one();
    server.join().unwrap();
}

#[test]
fn a_second_apply_does_nothing_and_drift_is_repaired() {
    let Some(lab) = Lab::new(2) else { return };
    let set = assignments(2);
    lab.apply(2, &set);
    let (client, host) = (lab.in_container(0, 1, 1), lab.host(1));
    let damages = [
        "ip link del vx4097",
        "ip link set vx4097 nomaster",
        "ip link set vx4097 down",
        "ip link set ov4097 address 02:11:22:33:44:55",
        "ip neigh del 10.200.2.1 dev ov4097",
        "ip neigh replace 10.200.2.1 lladdr 02:11:22:33:44:55 dev ov4097 nud permanent",
        "bridge fdb del 02:42:0a:c8:ff:02 dev vx4097 master",
        "bridge fdb del 02:42:0a:c8:ff:02 dev vx4097 self",
        "sysctl -qw net.ipv4.conf.ov4097.proxy_arp_pvlan=0",
        "iptables -F SWARM-FORWARD",
        "iptables -D FORWARD 1",
        "ip address flush dev ov4097",
        "ip route flush dev ov4097",
        "iptables -F",
        "nft delete table inet swarm",
        "nft add rule inet swarm filt_fwd drop",
        "nft insert rule bridge swarm guard accept",
        "nft delete element inet swarm nodes { 10.99.0.2 }",
    ];
    let nothing = nothing_new();
    lab.with_overlay(1, async move |overlay| {
        assert_ne!(resync_and_apply(&overlay, &set).await.unwrap(), nothing);
        assert_eq!(resync_and_apply(&overlay, &set).await.unwrap(), nothing);
        assert_eq!(overlay.mtu([10, 99, 0, 1].into()), 1450);
        for damage in damages {
            let clock = swarm_env::Env::system().clock;
            let drift = |seconds| clock.timeout(std::time::Duration::from_secs_f32(seconds), overlay.drift());
            while drift(0.05).await.is_ok() {
                resync_and_apply(&overlay, &set).await.unwrap();
            }
            run(&format!("ip netns exec {host} {damage}"));
            // The kernel announces only some sysctls, and a permanent neighbour looks like one that the overlay has set.
            assert!(damage.starts_with("sysctl") || damage.ends_with("permanent") || drift(60.0).await.is_ok(), "{damage}: no event");
            let report = resync_and_apply(&overlay, &set).await.unwrap();
            assert_ne!(report, nothing, "{damage}: not seen");
            assert_eq!(resync_and_apply(&overlay, &set).await.unwrap(), nothing, "{damage}: not repaired");
        }
        // Entries that others made, such as this neighbour, are no damage: the overlay leaves them
        // alone.
        run(&format!("ip netns exec {host} ip neigh replace 10.99.0.77 lladdr 02:00:00:00:00:01 dev eth0 nud permanent"));
        assert_eq!(resync_and_apply(&overlay, &set).await.unwrap(), nothing);
    });
    assert!(lab.pings(&client, addr(0, 2, 1)));
    // An agent that restarts finds everything in place, and loads its rules only once.
    let again = lab.apply(1, &assignments(2));
    assert_eq!(again, NetworkApplyReport { rules_loaded: true, ..nothing_new() });
}

#[test]
fn nodes_and_tasks_that_leave_are_forgotten_and_teardown_leaves_nothing() {
    let Some(lab) = Lab::new(3) else { return };
    for host in 1..=3 {
        lab.apply(host, &assignments(3));
    }
    let (host, client) = (lab.host(1), lab.in_container(0, 1, 1));
    assert!(lab.pings(&client, addr(0, 3, 1)));
    lab.apply(1, &assignments(2));
    assert!(!lab.pings(&client, addr(0, 3, 1)) && lab.pings(&client, addr(0, 2, 1)));
    assert!(!lab.exec(&host, "bridge fdb show").contains("10.99.0.3"));
    assert!(!lab.exec(&host, "nft list table inet swarm").contains("10.99.0.3"));

    lab.with_overlay(1, async |overlay| overlay.teardown().await.unwrap());
    assert!(!lab.exec(&host, "ip -o link").contains("vx40"));
    assert_eq!(lab.exec(&host, "ip neigh show nud permanent dev ov4097"), "");
    assert!(!lab.exec(&host, "nft list tables").contains("swarm"));
    assert!(!lab.exec(&host, "iptables -S").contains("swarm"));
    assert!(!lab.exec(&host, "ip rule").contains("7377"));
    assert!(!lab.exec(&host, "ip route show table all").contains("169.254"));
    let twice = lab.with_overlay(1, async |overlay| overlay.teardown().await);
    assert_eq!(twice, Ok(()));
}

#[test]
fn missing_bridge_is_reported_and_other_networks_work() {
    let Some(lab) = Lab::new(2) else { return };
    let host = lab.host(1);
    lab.exec(&host, "ip link del ov4098");
    lab.apply(2, &assignments(2));
    let error =
        lab.with_overlay(1, async |overlay| resync_and_apply(&overlay, &assignments(2)).await);
    let (bridge, network) = ("ov4098".to_owned(), "net1".to_owned());
    assert_eq!(error, Err(Error::BridgeMissing { bridge, network }));
    assert!(lab.pings(&lab.in_container(0, 1, 1), addr(0, 2, 1)));

    let mut moved = assignments(2);
    let addr = IpAddr::V4([10, 99, 7, 7].into());
    let peer = OverlayPeer { addr, ..(**moved.peer(node(1)).unwrap()).clone() };
    moved.insert(AssignmentItem::Peer(Arc::new(peer)));
    lab.exec(&host, "ip link add ov4098 type bridge");
    let error = lab.with_overlay(1, async move |overlay| resync_and_apply(&overlay, &moved).await);
    assert_eq!(error, Err(Error::AddressMissing { addr }));
}
