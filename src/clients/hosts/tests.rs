//! Tests of the decisions about hosts: obstacles, steps, addresses, ports, contexts and the order of an upgrade.

use swarm_client::context::StoredContexts;
use swarm_client::reply::SwarmInfo;
use swarm_domain::cluster_image::ContentDigest;
use swarm_domain::node::Role;

use super::advertise::{AddressRequest, ManagerRoute};
use super::facts::{DaemonSupervisor, FactLines, HostFacts, LoginPrivilege, ProgramRelease};
use super::plan::{HostMembership, InstallPlan, InstallStep, NodeGoal};
use super::port_check::{PortCheck, PortCheckHost, PortCheckStage, PortCheckStanding};
use super::program::NodeProgram;
use super::session::SshLoginError;
use super::upgrade_plan::{UpgradeRank, batch_sizes, check_host};
use super::{advertise, contexts, parse_host};

const READY_HOST: &str = "user=ops\ntime=1000\nsystem=Linux\narchitecture=x86_64\nkernel=6.1.0-9-amd64\nhostname=a\n\
    tool=apt-get\ntool=nft\ntool=git\nsystemd=yes\nfree_state_kib=9000000\ndns_port=10053\nengine=28.5.2\n\
    engine_swarm=inactive\nprogram=/usr/local/bin/swarm\nfree_program_kib=9000000";
const GOAL: NodeGoal =
    NodeGoal { role: Role::Manager, listen_port: 2377, data_path_port: 4789, is_behind_nat: false };

/// Returns the facts of a host that is ready for swarm, except for the given lines, which take precedence.
fn facts(lines: &str) -> HostFacts {
    HostFacts::parse(FactLines(&format!("{lines}\n{READY_HOST}")), LoginPrivilege::Root, 1000, 1002)
}

fn program() -> NodeProgram {
    NodeProgram { path: "swarm".into(), digest: ContentDigest::of(b"new"), size: 30_000_000 }
}

fn plan(facts: &HostFacts) -> InstallPlan {
    InstallPlan::new(facts, &HostMembership::Outside, Ok(&program()), GOAL)
}

fn running(content: &[u8], more: &str) -> HostFacts {
    let digest = ContentDigest::of(content).hex();
    facts(&format!("program_digest={digest}\nrunning_digest={digest}\nunit=yes\n{more}"))
}

fn report(state: &str) -> SwarmInfo {
    SwarmInfo {
        node_id: "id".to_owned(),
        local_node_state: state.to_owned(),
        ..SwarmInfo::default()
    }
}

#[test]
fn all_obstacles_of_a_host_are_named_at_once() {
    let lines = "kernel=4.19.0\ntime=700\nfree_state_kib=10\nfree_program_kib=10\nengine=19.03.15\n\
                 engine_security=name=selinux\ntcp_port=0949\nudp_port=12B5";
    let obstacles = plan(&facts(lines)).obstacles;
    let expected = [
        "kernel 4.19.0",
        "300 s behind",
        "state directory",
        "TCP port 2377",
        "UDP port 4789",
        "19.03.15",
        "selinux",
        "the program needs",
    ];
    assert_eq!(obstacles.len(), expected.len(), "{obstacles:?}");
    for (obstacle, words) in obstacles.iter().zip(expected) {
        assert!(obstacle.contains(words), "{obstacle}");
    }
    let swarm_mode = plan(&facts("engine_swarm=active\ntcp_port=0949")).obstacles;
    assert!(
        matches!(&swarm_mode[..], [only] if only.contains("docker.sock swarm leave")),
        "{swarm_mode:?}"
    );
    assert_eq!(
        plan(&facts("system=Darwin")).obstacles,
        ["the host runs Darwin, but nodes need Linux"]
    );
}

#[test]
fn engine_is_installed_only_where_there_is_none() {
    let installs = |lines| {
        plan(&facts(lines)).steps.iter().any(|step| matches!(step, InstallStep::Engine { .. }))
    };
    assert!(installs("engine="));
    for lines in ["", "engine=19.03.1", "engine=\nengine_installed=yes", "engine=\nsystemd="] {
        assert!(!installs(lines), "{lines}");
    }
}

#[test]
fn repeated_installation_does_only_what_is_missing() {
    let (path, systemd) = ("/usr/local/bin/swarm".to_owned(), DaemonSupervisor::Systemd);
    let start = InstallStep::StartDaemon(systemd);
    assert_eq!(
        plan(&facts("")).steps,
        [InstallStep::Program(path.clone()), InstallStep::Unit, start.clone()]
    );
    let installed = format!("unit=yes\nprogram_digest={}", program().digest.hex());
    assert_eq!(plan(&facts(&installed)).steps, [start]);
    assert_eq!(plan(&running(b"new", "supervisor=systemd")).steps, []);
    let other = running(b"old", "supervisor=systemd");
    assert_eq!(
        plan(&other).steps,
        [InstallStep::Program(path), InstallStep::RestartDaemon(systemd)]
    );
    let member =
        InstallPlan::new(&other, &HostMembership::Member("id".to_owned()), Ok(&program()), GOAL);
    assert_eq!(member.steps, [], "only `swarm upgrade` changes the program of a node");
    assert_eq!(plan(&running(b"old", "packaged=yes")).steps, []);
}

#[test]
fn member_of_another_cluster_is_refused() {
    let is_refused = |lines, report: Option<SwarmInfo>| {
        matches!(
            HostMembership::of(&facts(lines), report.as_ref(), |_| false),
            HostMembership::Unusable(_)
        )
    };
    assert!(is_refused("", Some(report("active"))) && is_refused("", Some(report("locked"))));
    assert!(is_refused("membership_record=yes", None));
    assert!(!is_refused("", Some(report("inactive"))) && !is_refused("", None));
}

/// Chooses the address of a host whose default route leads to the manager, if there is one.
fn choose(facts: &HostFacts, flag: &str, manager: &str) -> Result<String, String> {
    let route = manager
        .parse()
        .ok()
        .map(|manager| ManagerRoute { manager, source: facts.network.route_source });
    advertise::choose(&facts.network, AddressRequest { advertise: flag, listen: "" }, route)
        .map(|it| it.to_string())
}

#[test]
fn host_behind_one_to_one_nat_advertises_its_public_address_only_to_managers_outside() {
    let resolved_to = |addresses: &[&str]| {
        let mut facts =
            facts("address=eth0 172.31.16.7/20\nssh_address=172.31.16.7\nroute_source=172.31.16.7");
        facts.network.set_resolved_addresses(
            &addresses.iter().map(|it| it.parse().unwrap()).collect::<Vec<_>>(),
        );
        facts
    };
    let cloud = resolved_to(&["2001:db8::7", "203.0.113.7"]);
    let public = "203.0.113.7 (the address that ssh uses; one-to-one NAT to 172.31.16.7)";
    assert_eq!(choose(&cloud, "", "198.51.100.1").unwrap(), public);
    for manager in ["", "172.31.16.9", "172.31.0.5", "10.1.0.5"] {
        assert!(choose(&cloud, "", manager).unwrap().starts_with("172.31.16.7 "), "{manager}");
    }
    for own in ["172.31.16.7", "127.0.0.1"] {
        assert!(
            choose(&resolved_to(&[own]), "", "198.51.100.1").unwrap().starts_with("172.31.16.7 "),
            "{own}"
        );
    }
    assert!(
        choose(&resolved_to(&["10.99.0.103"]), "", "10.99.0.1")
            .unwrap()
            .starts_with("10.99.0.103 ")
    );
    for facts in [&cloud, &resolved_to(&[])] {
        assert!(choose(facts, "203.0.113.7", "").unwrap().ends_with("NAT to 172.31.16.7)"));
        assert!(choose(facts, "172.31.16.8", "").unwrap_err().contains("--listen-addr"));
    }
    assert!(choose(&cloud, "203.0.113.8", "").unwrap_err().contains("nor the one that ssh uses"));
}

#[test]
fn snap_engine_and_missing_kernel_modules_are_obstacles() {
    let lines = "distribution=ubuntu\nkernel=5.15.0-1061-raspi\nmissing_module=vxlan\nengine_root=/var/snap/docker/common/var-lib-docker";
    let obstacles = plan(&facts(lines)).obstacles;
    let [modules, snap] = &obstacles[..] else { panic!("{obstacles:?}") };
    assert!(
        modules.ends_with("vxlan: install them, from linux-modules-extra-5.15.0-1061-raspi"),
        "{modules}"
    );
    assert!(snap.contains("snap remove docker"), "{snap}");
}

#[test]
fn advertised_address_prefers_a_shared_private_network() {
    let cloud = "address=eth0 203.0.113.5/20\naddress=eth0 10.19.0.5/16\naddress=docker0 172.17.0.1/16\n\
                 address=eth1 10.114.0.2/20\nssh_address=203.0.113.5\nroute_source=203.0.113.5";
    let choose = |lines, flag, manager| choose(&facts(lines), flag, manager);
    assert_eq!(choose(cloud, "", "").unwrap(), "10.114.0.2 (eth1, a private network)");
    assert_eq!(
        choose(cloud, "", "10.114.0.9").unwrap(),
        "10.114.0.2 (eth1, in a network shared with the managers)"
    );
    assert_eq!(
        choose(cloud, "", "198.51.100.1").unwrap(),
        "203.0.113.5 (eth0, on the route to the managers)"
    );
    assert_eq!(choose(cloud, "eth0:4000", "").unwrap(), "203.0.113.5 (from --advertise-addr)");
    assert!(choose(cloud, "eth9", "").unwrap_err().contains("\"eth9\" is neither"));
    let virtual_machine =
        "address=eth0 10.0.2.15/24\naddress=eth1 192.168.56.2/24\nssh_address=192.168.56.2";
    assert!(choose(virtual_machine, "", "").unwrap().starts_with("192.168.56.2"));
    assert_eq!(
        ["[::]:9", "eth0:9", "::9", "eth0"].map(advertise::port_of),
        [Some(9), Some(9), None, None]
    );
}

#[test]
fn address_from_a_label_cannot_carry_options_or_shell_syntax() {
    for text in [
        "ssh://-oProxyCommand=x",
        "ssh://a b",
        "ssh://`x`@a",
        "ssh://$(x)",
        "ssh://-l@a",
        "ssh://a/s",
        "a",
        "ssh://a\n",
    ] {
        assert!(parse_host(text).is_err(), "{text}");
    }
    assert_eq!(
        parse_host("ssh://o.p-s@[fd00::1]:22").unwrap().to_string(),
        "ssh://o.p-s@[fd00::1]:22"
    );
}

#[test]
fn login_errors_name_the_next_step() {
    let target = parse_host("ssh://root@a:2222").unwrap();
    for (stderr, step) in [
        (
            "REMOTE HOST IDENTIFICATION HAS CHANGED!\nHost key verification failed.",
            "ssh-keygen -R '[a]:2222'",
        ),
        ("Host key verification failed.", "run `ssh -p 2222 root@a` once"),
        ("root@a: Permission denied (publickey).", "ssh-copy-id"),
        (
            "banner\nssh: connect to host a port 2222: No route to host\r\n",
            "No route to host: check that",
        ),
    ] {
        let message = SshLoginError::new(&target, stderr).to_string();
        assert!(message.contains(step), "{message}");
    }
}

#[test]
fn closed_port_is_an_obstacle_only_if_the_cluster_needs_it() {
    let host = |name: &str, role, standing| PortCheckHost {
        name: name.to_owned(),
        role,
        control: "10.0.0.1:2377".parse().unwrap(),
        data_path: "10.0.0.1".parse().unwrap(),
        standing,
        is_behind_nat: false,
        remedy: String::new(),
    };
    let hosts = vec![
        host("old", Role::Manager, PortCheckStanding::OtherNode),
        host("new", Role::Worker, PortCheckStanding::Joining),
    ];
    let mut check = PortCheck { hosts, data_path_port: 4789, is_encrypted: false };
    let needed = |check: &PortCheck, stage| {
        let obstacles = check.describe(&check.paths(stage, |_| true)).obstacles;
        obstacles.iter().map(|it| it.split(" at ").next().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(
        needed(&check, PortCheckStage::BeforeJoin),
        ["old: TCP port 2377", "new: UDP port 4789"]
    );
    assert_eq!(needed(&check, PortCheckStage::AfterJoin), ["old: UDP port 4789"]);
    assert_eq!(
        check.paths(PortCheckStage::BeforeJoin, |host| host == 1).len(),
        1,
        "a manager listens by itself"
    );
    check.hosts[1].is_behind_nat = true;
    assert_eq!(
        needed(&check, PortCheckStage::BeforeJoin),
        ["old: TCP port 2377", "old: UDP port 4790"]
    );
    assert!(needed(&check, PortCheckStage::AfterJoin).is_empty());
}

#[test]
fn context_is_created_once_and_grows_with_the_managers() {
    let [first, second, other_user] =
        ["ssh://root@a", "ssh://root@b", "ssh://ops@a"].map(|it| parse_host(it).unwrap());
    let mut known = StoredContexts::default();
    assert_eq!(contexts::use_manager(&mut known, &first), "a");
    let both = [first.clone(), second];
    assert_eq!(contexts::add_managers(&mut known, &both[..1], &both), ["a"]);
    assert!(contexts::add_managers(&mut known, &both, &both).is_empty());
    assert_eq!(contexts::use_manager(&mut known, &other_user), "a.2");
    assert_eq!(contexts::use_manager(&mut known, &first), "a");
    assert_eq!(known.entry(known.current()).unwrap().host, "ssh://root@a,ssh://root@b");
}

#[test]
fn upgrade_takes_one_worker_first_and_each_manager_alone() {
    let managers = [UpgradeRank::Follower, UpgradeRank::Follower, UpgradeRank::Leader];
    assert_eq!(
        batch_sizes(&[&[UpgradeRank::Worker; 6][..], &managers[..]].concat(), 3),
        [1, 3, 2, 1, 1, 1]
    );
    assert_eq!(batch_sizes(&managers, 3), [1, 1, 1]);
}

#[test]
fn upgrade_refuses_other_hosts_and_older_releases() {
    let check = |id, facts: HostFacts| check_host(id, &facts, Some(&report("active")), &program());
    assert_eq!(
        check("id", running(b"old", "supervisor=background")),
        Ok(Some(DaemonSupervisor::Background))
    );
    assert_eq!(check("id", running(b"new", "packaged=yes")), Ok(None));
    assert_eq!(
        check("id", running(b"old", "packaged=yes\nsupervisor=systemd")),
        Ok(Some(DaemonSupervisor::Systemd))
    );
    assert!(check("id", running(b"old", "")).unwrap_err().contains("cannot be restarted"));
    assert!(check("other", running(b"new", "")).unwrap_err().contains("--ssh"));
    let is_older =
        |one, other| ProgramRelease::parse(one).is_older_than(&ProgramRelease::parse(other));
    assert!(is_older("0.1.0", "0.1.0 5") && is_older("0.9.0 5", "0.10.0 5"));
    assert!(!is_older("0.1.0 5", "0.1.0 5") && !is_older("0.1.0 5", "0.1.0"));
}
