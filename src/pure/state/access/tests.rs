//! Which changes of the state each role may make.

use std::sync::Arc;

use serde_json::{Value, json};
use swarm_domain::access::{AccessRole, RoleGrant};

use super::*;
use crate::Precondition;
use crate::fixtures::{commit, create, network, secret, service, small, version};

fn deployer() -> Account {
    let mut account = Account { name: "ci".to_owned(), ..Account::default() };
    let grant = RoleGrant { stack: Some("shop".to_owned()), ..RoleGrant::of(AccessRole::Deployer) };
    account.grant(grant).unwrap();
    account
}

fn spec(name: &str, stack: &str, more: &Value) -> ServiceSpec {
    let mut spec = json!({"Name": name, "Labels": {STACK: stack}, "TaskTemplate": {}});
    spec["TaskTemplate"]["ContainerSpec"] = more.clone();
    serde_json::from_value(spec).unwrap()
}

/// The changes by which a user gives service `number` its version 1 or 2.
fn changes(number: u8, spec: ServiceSpec, at: VersionNumber) -> Vec<Change> {
    let mut it = service(number, at);
    it.name.clone_from(&spec.name);
    vec![create(it), create(version(number, at, spec))]
}

/// A state with a stack `shop`, whose service 5 has the engine's socket, and a stack `blog`.
fn two_stacks() -> State {
    let mut state = small();
    let of = |stack: &str| Labels::from([(STACK.to_owned(), stack.to_owned())]);
    let mut theirs = secret(1);
    theirs.spec.labels = of("blog");
    let mut back = network(2);
    back.labels = of("blog");
    let socket =
        json!({"Mounts": [{"Type": "bind", "Source": "/var/run/docker.sock", "Target": "/s"}]});
    commit(&mut state, vec![create(theirs), create(back)]).0.unwrap();
    commit(&mut state, changes(4, spec("blog_web", "blog", &json!({})), 1)).0.unwrap();
    commit(&mut state, changes(5, spec("shop_proxy", "shop", &socket), 1)).0.unwrap();
    commit(&mut state, changes(6, spec("shop_web", "shop", &json!({})), 1)).0.unwrap();
    state
}

#[test]
fn a_deployer_is_confined_to_its_stack_without_host_access() {
    let state = two_stacks();
    let judged = |changes: Vec<Change>| state.authorize(&deployer(), &changes);
    let made = |name, stack, more: Value| judged(changes(9, spec(name, stack, &more), 1));
    assert_eq!(made("shop_new", "shop", json!({"Image": "nginx"})), Ok(()));
    let theirs = secret(1);
    let reference = json!({"SecretID": theirs.id.to_string(), "SecretName": theirs.spec.name});
    let volume = |source: &str| json!({"Mounts": [{"Source": source, "Target": "/data"}]});
    assert_eq!(made("shop_new", "shop", volume("shop_data")), Ok(()));
    for (refused, told) in [
        (made("blog_new", "blog", json!({})), "deployer --stack blog"),
        (made("new", "", json!({})), "objects outside a stack"),
        (made("blog_new", "shop", json!({})), "begin with shop_"),
        (made("shop_new", "shop", volume("blog_data")), "begin with shop_"),
        (
            made("shop_new", "shop", json!({"Secrets": [reference]})),
            "secret secret1 does not belong to",
        ),
        (
            made(
                "shop_new",
                "shop",
                json!({"Mounts": [{"Type": "bind", "Source": "/", "Target": "/h"}]}),
            ),
            "only an admin may give this",
        ),
    ] {
        let text = refused.unwrap_err();
        assert!(text.contains(told), "{text}");
    }
}

#[test]
fn updates_removals_and_other_objects_are_authorized_alike() {
    let state = two_stacks();
    let judged = |changes: Vec<Change>| state.authorize(&deployer(), &changes).unwrap_err();
    // Changing the image of the service with the socket would give root access.
    let text = judged(changes(5, spec("shop_proxy", "shop", &json!({"Image": "x"})), 2));
    assert!(text.contains("docker.sock"), "{text}");
    let of = |number: u8| (**state.service(crate::fixtures::service_id(number)).unwrap()).clone();
    let remove = |number| {
        let gone = Service { removing: true, ..of(number) };
        vec![Change::Put { object: Object::Service(Arc::new(gone)), expect: Precondition::Present }]
    };
    assert!(judged(remove(5)).contains("docker.sock"));
    assert!(judged(remove(4)).contains("--stack blog"));
    assert_eq!(state.authorize(&deployer(), &remove(6)), Ok(()));
    // Adding or removing another stack's label.
    assert!(judged(changes(4, spec("blog_web", "shop", &json!({})), 2)).contains("--stack blog"));
    assert!(judged(changes(6, spec("shop_web", "blog", &json!({})), 2)).contains("--stack blog"));
    let in_network = |target: &str| {
        let mut spec = spec("shop_web", "shop", &json!({}));
        let network = json!({"Target": target, "Aliases": []});
        spec.task_template.networks = vec![serde_json::from_value(network).unwrap()];
        changes(6, spec, 2)
    };
    assert!(judged(in_network("net2")).contains("network net2 does not belong to the stack shop"));
    let key = ObjectKey::Secret(secret(1).id);
    assert!(
        judged(vec![Change::Delete { key, expect: Precondition::Present }])
            .contains("--stack blog")
    );
    let mut lan = network(7);
    lan.name = "shop_lan".to_owned();
    lan.labels = Labels::from([(STACK.to_owned(), "shop".to_owned())]);
    assert_eq!(state.authorize(&deployer(), &[create(lan.clone())]), Ok(()));
    lan.subnet.base = [192, 168, 0, 0].into();
    assert!(judged(vec![create(lan)]).contains("IPAM"));
    assert!(judged(vec![create(crate::fixtures::node(9))]).contains("admin"));
}

#[test]
fn a_self_assigned_label_gives_no_access_to_other_objects() {
    let mut anna = Account { name: "anna".to_owned(), ..Account::default() };
    let label = Some("team=a".to_owned());
    anna.grant(RoleGrant { label, ..RoleGrant::of(AccessRole::Deployer) }).unwrap();
    let ours = |name: &str, stack: &str, more: Value| {
        let mut spec = spec(name, stack, &more);
        spec.labels.insert("team".to_owned(), "a".to_owned());
        spec
    };
    let uses = |number: u8, volume: &str| {
        let it = secret(number);
        let secrets = [json!({"SecretID": it.id.to_string(), "SecretName": it.spec.name})];
        json!({"Secrets": secrets, "Mounts": [{"Source": volume, "Target": "/data"}]})
    };
    let (mut state, mut own) = (two_stacks(), secret(2));
    own.spec.labels = Labels::from([("team".to_owned(), "a".to_owned())]);
    assert_eq!(state.authorize(&anna, &[create(own.clone())]), Ok(()));
    commit(&mut state, vec![create(own)]).0.unwrap();
    commit(&mut state, changes(7, ours("blog_db", "blog", uses(1, "blog_data")), 1)).0.unwrap();
    let new = |spec| state.authorize(&anna, &changes(9, spec, 1));
    let changed = |spec| state.authorize(&anna, &changes(7, spec, 2));
    assert_eq!(new(ours("tool", "", uses(2, ""))), Ok(()));
    assert_eq!(changed(ours("blog_db", "blog", uses(1, "blog_data"))), Ok(()), "it had them");
    let with = |label: &str, value: &str| {
        let mut spec = ours("tool", "", json!({}));
        spec.labels.insert(label.to_owned(), value.to_owned());
        spec
    };
    let mut in_network = ours("tool", "", json!({}));
    in_network.task_template.networks =
        vec![serde_json::from_value(json!({"Target": "net2"})).unwrap()];
    let mut theirs = secret(3);
    theirs.spec.labels = ours("", "blog", json!({})).labels;
    for (refused, told) in [
        (new(spec("tool", "", &json!({}))), "must have the label team=a"),
        (new(ours("blog_tool", "blog", json!({}))), "--stack blog"),
        (new(ours("blog_tool", "", json!({}))), "name of a stack"),
        (new(ours("tool", "", uses(1, ""))), "secret secret1"),
        (new(ours("tool", "", uses(2, "data"))), "volume data"),
        (new(in_network), "network net2"),
        (new(with(swarm_domain::route::ROUTE_PAGE, "theirs")), "label swarm.route"),
        (changed(ours("blog_db", "blog", uses(1, "shop_data"))), "volume shop_data"),
        (changed(ours("blog_db", "shop", json!({}))), "--stack shop"),
        (changed(spec("blog_db", "blog", &json!({}))), "must have the label team=a"),
        (state.authorize(&anna, &changes(4, ours("blog_web", "blog", json!({})), 2)), "team=a"),
        (state.authorize(&anna, &[create(theirs)]), "--stack blog"),
    ] {
        let text = refused.unwrap_err();
        assert!(text.contains(told), "{told}: {text}");
    }
}
