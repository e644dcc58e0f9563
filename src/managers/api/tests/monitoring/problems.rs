//! Tests of the problems in the status response.

use serde_json::json;
use swarm_domain::access::STACK;
use swarm_domain::{ClaimId, VolumeClaim};

use super::*;

/// Creates a service in a stack of its own, with a running task and a volume on a node.
async fn database(api: &TestApi, stack: &str, number: u8, host: &Node) {
    let (name, volume) = (format!("{stack}_db"), format!("{stack}_data"));
    let mounts = json!([{"Type": "volume", "Source": volume, "Target": "/data"}]);
    let spec = json!({
        "Name": name,
        "Labels": {STACK: stack, "swarm.once": "true"},
        "TaskTemplate": {"ContainerSpec": {"Image": "postgres", "Mounts": mounts}},
    });
    let created = api.post("/services/create", &spec).await;
    assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
    let (slot, task) =
        (Slot::Number(1), running(api.store().view().service_named(&name).unwrap(), number));
    let task = Task { slot, node: Some(host.id), ..task };
    let claim =
        VolumeClaim::new(ClaimId::from_bytes(id(number)), (name.as_str(), slot), &volume, host);
    put(&api.store(), vec![Object::Task(Arc::new(task)), Object::Claim(Arc::new(claim))]).await;
}

#[tokio::test]
async fn status_groups_what_the_caller_may_see_by_cause() {
    let api = TestApi::healthy().await;
    let mut lost = node(2, Role::Worker);
    put(&api.store(), vec![Object::Node(Arc::new(lost.clone()))]).await;
    database(&api, "shop", 1, &lost).await;
    database(&api, "blog", 2, &lost).await;
    database(&api, "wiki", 3, &node(1, Role::Manager)).await;
    lost.status.reachability = Reachability::Unreachable;
    put(&api.store(), vec![Object::Node(Arc::new(lost.clone()))]).await;

    let status = api.get("/x/v1/status").await.json();
    let [problem] = &status["Problems"].as_array().unwrap()[..] else { panic!("{status}") };
    assert_eq!(
        (&problem["Title"], &problem["Cause"]),
        (&json!("vm2 is down"), &json!("node-down"))
    );
    assert_eq!(
        (&problem["Severity"], &problem["NodeID"]),
        (&json!("critical"), &json!(lost.id.to_string()))
    );
    assert_eq!(problem["Findings"][2]["Alarm"], json!({"Name": "data-away", "Subject": "shop_db"}));
    let remedies = problem["Remedies"].as_array().unwrap();
    let marks: Vec<_> = remedies.iter().map(|remedy| remedy["Destructive"] == true).collect();
    assert_eq!(marks, [false, true, true, true]);
    assert_eq!(status["Cluster"]["SelfFencing"]["Services"], json!(["wiki_db"]));

    let anna = api.account("anna", json!({"Role": "viewer", "Stack": "shop"})).await;
    let own = api.remote_request(&anna, Method::GET, "/x/v1/status", &Value::Null).await.json();
    assert_eq!(own["Problems"][0]["Title"], "vm2 is down");
    for hidden in ["blog", "wiki", "swarm node rm"] {
        assert!(!own.to_string().contains(hidden), "{hidden}: {own}");
    }
}

#[tokio::test]
async fn missing_leader_is_a_problem_before_its_alarm_is_raised() {
    let api = TestApi::healthy().await;
    api.lose_leader().await;
    let status = api.get("/x/v1/status").await.json();
    assert_eq!(status["Problems"][0]["Cause"], "no-quorum");
}

#[tokio::test]
async fn the_stream_has_the_health_of_what_the_caller_may_see_with_the_change_that_causes_it() {
    let api = TestApi::healthy().await;
    let mut lost = node(2, Role::Worker);
    put(&api.store(), vec![Object::Node(Arc::new(lost.clone()))]).await;
    database(&api, "shop", 1, &lost).await;
    database(&api, "blog", 2, &lost).await;
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    let mut open = api.open_remote(&anna, Method::GET, "/x/v1/map?health=true").await;
    let mut next_line = async || {
        let mut line = Vec::new();
        while !line.ends_with(b"\n") {
            let frame = http_body_util::BodyExt::frame(open.response.body_mut()).await;
            line.extend(frame.unwrap().unwrap().into_data().unwrap());
        }
        let line: Value = serde_json::from_slice(&line).unwrap();
        assert!(!line.to_string().contains("blog"), "{line}");
        line
    };
    let first = next_line().await["Health"].take();
    assert_eq!(first["Stacks"]["shop"]["Tone"], "good");
    assert_eq!(first["Summary"]["WithoutBackup"], json!({"Count": 1, "First": ["shop_data"]}));
    assert_eq!(first["Summary"]["WithoutAlert"]["Count"], 0);

    lost.status.reachability = Reachability::Unreachable;
    put(&api.store(), vec![Object::Node(Arc::new(lost.clone()))]).await;
    let mut line = next_line().await;
    while line["Nodes"].is_null() {
        line = next_line().await;
    }
    assert_eq!(line["Health"]["Summary"]["Problems"][0]["Title"], "vm2 is down");
    for kind in ["Services", "Stacks", "Nodes", "Volumes"] {
        let changed = line["Health"][kind].as_object().unwrap().values();
        assert_eq!(Vec::from_iter(changed.map(|it| &it["Tone"])), ["bad"], "{kind}: {line}");
    }
    let rows = line["Services"].as_object().unwrap().values();
    assert_eq!(Vec::from_iter(rows.map(|it| &it["Running"])), [0], "{line}");
}
