//! Tests of the policy on host access: violations are refused with the command that permits them,
//! and running services are not affected.

use serde_json::json;

use super::*;

fn spec(name: &str, container: &Value, replicas: u64) -> Value {
    let mut spec = json!({"Name": name, "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}});
    for (member, value) in container.as_object().unwrap() {
        spec["TaskTemplate"]["ContainerSpec"][member] = value.clone();
    }
    spec
}

fn socket() -> Value {
    json!({"Mounts": [{"Type": "bind", "Source": "/var/run/docker.sock", "Target": "/s"}]})
}

pub(super) async fn set_policy(api: &TestApi, policy: Value) -> TestResponse {
    let shown = api.get("/swarm").await.json();
    let mut spec = shown["Spec"].clone();
    spec["Policy"] = policy;
    api.post(&format!("/swarm/update?version={}", shown["Version"]["Index"]), &spec).await
}

async fn update(api: &TestApi, name: &str, spec: &Value, query: &str) -> TestResponse {
    let shown = api.get(&format!("/services/{name}")).await.json();
    let version = &shown["Version"]["Index"];
    api.post(&format!("/services/{name}/update?version={version}{query}"), spec).await
}

#[tokio::test]
async fn policy_errors_name_the_field_and_the_command() {
    let api = TestApi::manager().await;
    let response = api.post("/services/create", &spec("a", &socket(), 1)).await;
    assert_eq!(response.status, StatusCode::FORBIDDEN);
    assert_eq!(
        response.message(),
        "rpc error: code = PermissionDenied desc = TaskTemplate.ContainerSpec.Mounts: a mount \
         of /var/run/docker.sock, with the socket of an engine or daemon, is not permitted by \
         the policy of this swarm; an administrator can allow it: `swarm policy allow \
         docker-socket`"
    );
    // The error names everything that a service needs in one command.
    let mut agent = socket();
    let root = json!({"Type": "bind", "Source": "/", "Target": "/host", "ReadOnly": true});
    agent["Mounts"].as_array_mut().unwrap().push(root);
    agent["CapabilityAdd"] = json!(["SYS_PTRACE"]);
    let text = api.post("/services/create", &spec("a", &agent, 1)).await.message();
    assert!(
        text.contains("a mount of /, with sockets") && text.contains("the capability"),
        "{text}"
    );
    let command = "`swarm policy allow docker-socket bind-mount=/:ro capability=SYS_PTRACE`";
    assert!(text.ends_with(command), "{text}");
    // Docker's client stops at the first service that is refused.
    let mut of_stack = spec("st_a", &agent, 1);
    of_stack["Labels"] = json!({"com.docker.stack.namespace": "st"});
    let text = api.post("/services/create", &of_stack).await.message();
    assert!(
        text.contains(command) && text.contains("`swarm stack plan -c FILE st` lists"),
        "{text}"
    );
    let own = json!({"Mounts": [{"Type": "bind", "Source": "/var/lib/swarm", "Target": "/s"}]});
    let text = api.post("/services/create", &spec("a", &own, 1)).await.message();
    assert!(text.ends_with("is not permitted by the policy of this swarm"), "{text}");
    let mut host = spec("a", &json!({}), 1);
    host["TaskTemplate"]["Networks"] = json!([{"Target": "host"}]);
    let response = api.post("/services/create", &host).await;
    assert!(response.message().ends_with("`swarm policy allow host-network`"), "{response:?}");
    assert_eq!(api.get("/services").await.json(), json!([]));
}

#[tokio::test]
async fn policy_applies_to_new_specs_but_not_to_running_services() {
    let api = TestApi::manager().await;
    let granted = set_policy(&api, json!({"DockerSocket": true})).await;
    assert_eq!(granted.status, StatusCode::OK, "{granted:?}");
    let made = api.post("/services/create", &spec("a", &socket(), 1)).await;
    assert_eq!(made.status, StatusCode::CREATED, "{made:?}");
    let plain = spec("a", &json!({}), 1);
    assert_eq!(update(&api, "a", &plain, "").await.status, StatusCode::OK);
    assert_eq!(update(&api, "a", &spec("a", &socket(), 1), "").await.status, StatusCode::OK);
    let running = api.store().view().position;

    let denied = set_policy(&api, json!({})).await;
    assert_eq!(denied.status, StatusCode::OK, "{denied:?}");
    // Only the cluster object was written: a policy stops no running service.
    assert_eq!(api.store().view().position.index, running.index + 1);
    let scaled = update(&api, "a", &spec("a", &socket(), 5), "").await;
    assert_eq!(scaled.status, StatusCode::OK, "what runs may be scaled: {scaled:?}");
    let mut changed = socket();
    changed["Image"] = json!("other");
    let refused = update(&api, "a", &spec("a", &changed, 5), "").await;
    assert_eq!(refused.status, StatusCode::FORBIDDEN, "{refused:?}");
    assert_eq!(update(&api, "a", &plain, "").await.status, StatusCode::OK);
    let back = update(&api, "a", &plain, "&rollback=previous").await;
    assert_eq!(back.status, StatusCode::FORBIDDEN, "a rollback by hand is a wish, too: {back:?}");
}

#[tokio::test]
async fn clients_that_do_not_know_the_policy_keep_it() {
    let api = TestApi::manager().await;
    let policy = json!({"DockerSocket": true, "BindMounts": ["/srv"]});
    assert_eq!(set_policy(&api, policy).await.status, StatusCode::OK);
    let before = api.get("/swarm").await.json()["Spec"]["Policy"].clone();
    assert_eq!(before["BindMounts"], json!(["/srv"]));
    // Docker's client reads the spec into a struct of its own and sends that back.
    assert_eq!(set_policy(&api, Value::Null).await.status, StatusCode::OK);
    assert_eq!(api.get("/swarm").await.json()["Spec"]["Policy"], before);
    for (wrong, field) in [
        (json!({"BindMounts": ["srv"]}), "invalid Policy.BindMounts: \"srv\": an absolute path"),
        (json!({"Privileged": true}), "invalid Policy.Privileged: unknown field"),
        (json!({"DockerSocket": "yes"}), "expected a boolean"),
    ] {
        let refused = set_policy(&api, wrong).await;
        assert_eq!(refused.status, StatusCode::BAD_REQUEST, "{refused:?}");
        assert!(refused.message().contains(field), "{refused:?}");
    }
}

#[test]
fn a_release_without_policies_keeps_them() {
    // The cluster spec as an earlier release decodes it: the policy is one of the unknown members
    // in `extra`, which that release keeps.
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Older {
        #[serde(rename = "Name")]
        name: String,
        #[serde(flatten)]
        extra: swarm_domain::Extra,
    }
    let policy = Some(swarm_domain::SpecPolicy::everything());
    let spec = ClusterSpec { policy, ..ClusterSpec::default() };
    let older: Older = serde_json::from_value(serde_json::to_value(&spec).unwrap()).unwrap();
    let back: ClusterSpec = serde_json::from_value(serde_json::to_value(&older).unwrap()).unwrap();
    assert_eq!((back, older.name.as_str()), (spec, "default"));
}
