//! Tests of the time series of usage.

use serde_json::json;
use swarm_domain::access::STACK;
use swarm_domain::node::usage::series::{RequestCounts, ResourceRates, UsagePoint};

use super::*;

/// The point of one node at a Unix time: a quarter of a CPU, and two requests per second of which one fails.
fn point(seconds: u64, newest_spec: u64) -> UsagePoint {
    let times = [0, 0, 2_000_000, 0, 0, 0, 0, 0];
    UsagePoint {
        at: Timestamp(seconds * 1_000_000_000),
        resources: Some(ResourceRates { nano_cpus: 250_000_000, ..ResourceRates::default() }),
        request_rates: RequestCounts { requests: 2_000_000, errors: 1_000_000, times },
        newest_spec,
    }
}

#[tokio::test]
async fn series_of_a_service_adds_up_the_nodes_and_marks_its_updates() {
    let api = TestApi::manager().await;
    let service = api.web().await;
    let others = [2, 3].map(|number| Object::Node(Arc::new(node(number, Role::Worker))));
    put(&api.store(), others.into()).await;
    let path = "/x/v1/usage/series?service=web&range=6h";
    let empty = api.get(path).await.json();
    let times: Vec<u64> = serde_json::from_value(empty["Times"].clone()).unwrap();
    assert_eq!((times.len(), &empty["CPUs"][9]), (180, &Value::Null));
    assert_eq!(empty["Changes"][0]["Text"], "Created");
    let query = api.logs.usage.lock().1.clone();
    assert_eq!((query.service, query.step.as_secs()), (Some(service.id), 120));

    let of_node = |number, series| NodeUsage {
        node: NodeId::from_bytes(id(number)),
        series,
        ..NodeUsage::default()
    };
    api.logs.usage.lock().0 = vec![
        of_node(1, vec![point(times[9], 1), point(times[10], 2)]),
        of_node(2, vec![point(times[9], 1)]),
    ];
    let shown = api.get(path).await.json();
    let index = shown["Times"].as_array().unwrap().iter().position(|it| *it == times[9]).unwrap();
    let cpus = shown["CPUs"].as_array().unwrap();
    assert_eq!(cpus[index..index + 3], [json!(0.5), json!(0.25), Value::Null]);
    let request = |name: &str| shown["Requests"][name][index].as_f64();
    let requests = ["PerSecond", "ErrorsPerSecond", "P50Seconds"].map(request);
    assert_eq!(requests, [Some(4.0), Some(2.0), Some(0.01)]);
    assert_eq!(shown["Changes"][0], json!({"At": times[10], "Text": "Update to version 2"}));
    assert_eq!(shown["Silent"].as_array().unwrap().len(), 1);
}

#[tokio::test]
async fn series_needs_one_visible_object_and_a_range_of_at_most_a_day() {
    let api = TestApi::manager().await;
    let service = api.web().await;
    let task = running(&service, 1);
    let of_task = format!("task={}", task.id);
    put(&api.store(), vec![Object::Task(Arc::new(task))]).await;
    let own = json!({"Name": "blog_web", "Labels": {STACK: "blog"},
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox"}}});
    assert_eq!(api.post("/services/create", &own).await.status, StatusCode::CREATED);
    let blog = api.account("ci", json!({"Role": "viewer", "Stack": "blog"})).await;
    for (query, is_allowed) in
        [("service=blog_web", true), ("service=web", false), (&of_task, false)]
    {
        let path = format!("/x/v1/usage/series?{query}");
        assert_eq!(api.get(&path).await.status, StatusCode::OK, "{query}");
        let response = api.remote_request(&blog, Method::GET, &path, &Value::Null).await;
        assert_eq!(response.status.is_success(), is_allowed, "{query}: {response:?}");
    }
    for query in ["", "service=web&node=a", "service=web&range=25h", "service=web&range=soon"] {
        let response = api.get(&format!("/x/v1/usage/series?{query}")).await;
        assert_eq!(response.status, StatusCode::BAD_REQUEST, "{query}");
    }
}
