//! Network policy: rules between services, and for external clients, hosts and protected addresses.

use crate::lab::{CommandOutput, IMAGE, Lab};

/// An address that stands for a cloud's metadata service. Host 2 has it.
const METADATA: &str = "203.0.113.9";

/// Writes the daemon settings that protect the address.
pub(crate) fn settings(at: &std::path::Path) {
    std::fs::write(at, format!("guarded-addresses = [\"{METADATA}\"]\n")).unwrap();
}

/// Returns what a task on a host receives from an address and port; empty if the connection is denied.
pub(crate) fn receive_from(lab: &Lab, host: usize, service: &str, at: &str) -> String {
    let Some((id, _)) = lab.containers(host, service).into_iter().next() else {
        return String::new();
    };
    let line = format!("timeout 3 nc {at} </dev/null");
    lab.try_docker(host, &["exec", &id, "sh", "-c", &line]).out
}

/// Checks network policy on a lab of at least two hosts whose daemons have [`settings`].
pub(crate) fn check_enforcement(lab: &Lab) {
    let net = |line: &str| -> CommandOutput {
        let words: Vec<&str> = line.split(' ').collect();
        lab.try_swarm(1, &[&["network"][..], &words].concat())
    };
    let done = |line: &str| {
        let said = net(line);
        assert!(said.ok, "{line}: {said:?}");
    };
    let create = |name: &str, more: &[&str], command: &[&str]| {
        let line = ["service", "create", "--no-resolve-image", "--name", name];
        lab.swarm(1, &[&line[..], more, &[IMAGE], command].concat());
    };
    let greet = ["nc", "-ll", "-p", "5432", "-e", "echo", "hello"];
    let place = ["--constraint", "node.hostname==host-2", "--publish", "5433:5432"];
    create("db", &place, &greet);
    for name in ["api", "shop"] {
        create(name, &["--mode", "global"], &["sleep", "inf"]);
    }
    let visitor = || lab.outside(&["busybox", "timeout", "3", "nc", "10.99.0.1", "5433"]).out;
    let is = |from: &str, at: &str, wanted: &str| {
        lab.until(&format!("{from} hears {wanted:?} at {at}"), || {
            [1, 2].iter().all(|host| receive_from(lab, *host, from, at) == wanted)
        });
    };
    is("shop", "db 5432", "hello");

    // After the first allow rule, all other sources are denied on every path.
    done("allow api --to db:5432");
    is("shop", "db 5432", "");
    is("shop", "10.99.0.2 5433", "");
    let (id, _) = lab.containers(1, "shop").into_iter().next().unwrap();
    let asked = lab.try_docker(1, &["exec", &id, "wget", "-q", "-O", "-", "http://db:5432/"]);
    assert!(asked.err.contains("refused"), "who is refused by a name learns it: {asked:?}");
    is("api", "db 5432", "hello");
    assert_eq!(visitor(), "hello", "a published port is open to visitors");
    assert_eq!(net("test api db:5432").out, "yes: allow api --to db:5432");
    let no = net("test shop db:5432");
    assert!(!no.ok && no.err.contains("no: not matched by any allow rule"), "{no:?}");
    // A node that is too busy to respond within a second is missing from the list.
    lab.until("the denied connection is listed", || {
        let refused = net("refused").out;
        refused.contains("shop") && refused.contains("db:5432/tcp")
    });
    done("deny outside --to db");
    lab.until("visitors are refused", || visitor().is_empty());

    // New tasks have the rules of the old ones.
    for name in ["db", "api"] {
        let line = ["service", "update", "--no-resolve-image", "--env-add", "A=1", name];
        lab.swarm(1, &line);
    }
    is("api", "db 5432", "hello");
    is("shop", "db 5432", "");

    // An address of the lab stands for the metadata service.
    lab.exec(2, &["ip", "address", "add", &format!("{METADATA}/32"), "dev", "lo"]);
    lab.exec(1, &["ip", "route", "replace", METADATA, "via", "10.99.0.2"]);
    let greet = "for port in 81 2375; do \
                 busybox nc -ll -p $port -e echo host </dev/null >/dev/null 2>&1 & done";
    lab.exec(2, &["sh", "-c", greet]);
    let (metadata, engine) = (format!("{METADATA} 81"), "10.99.0.2 2375");
    let hear = |at: &str| receive_from(lab, 1, "api", at);
    lab.until("the host listens", || hear("10.99.0.2 81") == "host");
    assert_eq!((hear(&metadata), hear(engine)), (String::new(), String::new()));
    done(&format!("allow api --to {METADATA} --to hosts:2375"));
    lab.until("named places are open", || hear(&metadata) == "host" && hear(engine) == "host");
    lab.until("so is the own host", || receive_from(lab, 2, "api", engine) == "host");
    assert_eq!(receive_from(lab, 2, "api", "10.99.0.2 81"), "", "and no other port of it");

    let said = net("allow ap --to db");
    assert!(!said.ok && said.err.contains("did you mean api?"), "{said:?}");
    lab.swarm(1, &["service", "rm", "db", "api", "shop"]);
    assert_eq!(net("rules --format {{.Rule}}").out, "", "rules go with their service");
}
