//! Tests of `swarm.*` labels through the API: task replacement, deployers' stacks, warnings.

use std::path::Path;

use serde_json::json;
use swarm_domain::service::versions::TaskSpecDifference;
use swarm_manifest::{ClientEnvironment, Diagnostics, StackLoadOptions, load};

use super::*;

const MANIFEST_WITH_VOLUMES: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: nginx
        volumeMounts: [{name: data, mountPath: /data}, {name: scratch, mountPath: /scratch}]
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: data}}
      - {name: scratch, emptyDir: {}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pair}
spec:
  template:
    metadata: {labels: {app: pair}}
    spec:
      containers:
      - {name: main, image: nginx, volumeMounts: [{name: scratch, mountPath: /scratch}]}
      - name: sidecar
        image: nginx
        volumeMounts:
        - {name: scratch, mountPath: /scratch, subPath: sidecar}
        - {name: memory, mountPath: /memory}
        - {name: data, mountPath: /logs, subPath: logs}
      volumes:
      - {name: data, persistentVolumeClaim: {claimName: data}}
      - {name: memory, emptyDir: {medium: Memory, sizeLimit: 1Mi}}
      - {name: scratch, emptyDir: {}}
";

/// The service specs of the stack `shop` in a file, on the default network.
pub(super) fn stack_specs(text: &str) -> Vec<Value> {
    let read = |path: &Path, _: usize| -> std::io::Result<Vec<u8>> {
        let content = (path == Path::new("-")).then(|| text.as_bytes().to_vec());
        content.ok_or_else(|| std::io::ErrorKind::NotFound.into())
    };
    let outside = ClientEnvironment { read: &read, variable: &|_| None, dir: Path::new("/app") };
    let log = Diagnostics::default();
    let request = StackLoadOptions { files: vec!["-".into()], ..StackLoadOptions::default() };
    let stack = load(&request, &outside, &log).stack("shop", &outside, &log);
    log.finish().unwrap();
    let specs = stack.services.into_values().map(|mut service| {
        service.spec.task_template.networks.clear();
        json!(service.spec)
    });
    specs.collect()
}

fn web_with_labels(labels: &Value) -> Value {
    json!({"Name": "web", "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "nginx"}}})
}

fn current_web_spec(bench: &TestApi) -> Arc<swarm_domain::ServiceSpec> {
    let view = bench.store().view();
    Arc::clone(view.current_spec(view.service_named("web").unwrap()).unwrap())
}

async fn update_web_labels(bench: &TestApi, labels: Value) -> TestResponse {
    let version = bench.store().view().service_named("web").unwrap().meta.spec_revision.0;
    let mut spec = json!(*current_web_spec(bench));
    spec["Labels"] = labels;
    bench.post(&format!("/services/web/update?version={version}"), &spec).await
}

#[tokio::test]
async fn lowering_the_api_role_replaces_the_tasks_once() {
    let bench = TestApi::manager().await;
    bench.post("/services/create", &web_with_labels(&json!({"swarm.api": "operator"}))).await;
    let operator = current_web_spec(&bench);
    update_web_labels(&bench, json!({"swarm.api": "viewer"})).await;
    let viewer = current_web_spec(&bench);
    assert_eq!(TaskSpecDifference::between(&operator, &viewer), TaskSpecDifference::Different);
    update_web_labels(&bench, json!({"swarm.api": "viewer", "team": "a"})).await;
    assert_eq!(
        TaskSpecDifference::between(&viewer, &current_web_spec(&bench)),
        TaskSpecDifference::Same
    );
}

#[tokio::test]
async fn a_deployer_deploys_claims_empty_dirs_and_network_rules() {
    let bench = TestApi::manager().await;
    let token = bench.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let stack_file = "x-allow: [api --to db:5432, api --to outside:443]\nx-deny: [db --to hosts]\n\
                      services: {api: {image: nginx}, db: {image: postgres, shm_size: 1g}}";
    let specs = [stack_specs(MANIFEST_WITH_VOLUMES), stack_specs(stack_file)].concat();
    assert_eq!(specs.len(), 4);
    for spec in specs {
        let created = bench.remote_request(&token, Method::POST, "/services/create", &spec).await;
        assert_eq!(created.status, StatusCode::CREATED, "{}: {spec}", created.message());
        assert!(!created.json()["Warnings"].to_string().contains("has no effect"), "{created:?}");
    }
}

#[tokio::test]
async fn a_deployer_gains_nothing_outside_of_the_stack() {
    let bench = TestApi::manager().await;
    let token = bench.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let refusal = async |spec: &Value| {
        let response = bench.remote_request(&token, Method::POST, "/services/create", spec).await;
        assert_eq!(response.status, StatusCode::FORBIDDEN, "{spec}");
        response.message().to_string()
    };
    let stack_file = "services: {api: {image: nginx}}";
    for destination in ["hosts:2376", "192.0.2.7", "192.0.2.0/24:80"] {
        let specs = stack_specs(&format!("x-allow: [api --to {destination}]\n{stack_file}"));
        let message = refusal(&specs[0]).await;
        assert!(message.contains(&format!("allow shop_api --to {destination}")), "{message}");
    }
    for source in ["blog_data", "blog_{{.Task.ID}}-a", "{{.Task.ID}}-{{.Node.ID}}"] {
        let mut spec = stack_specs(stack_file).remove(0);
        let options = json!({"Labels": {"swarm.writable": "0", "swarm.data": "free"}});
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"] =
            json!([{"Type": "volume", "Source": source, "Target": "/d", "VolumeOptions": options}]);
        assert!(refusal(&spec).await.contains(source), "{source}");
    }
    let mut misspelled = stack_specs(stack_file).remove(0);
    misspelled["Labels"]["swarm.onse"] = "true".into();
    assert!(refusal(&misspelled).await.contains("did you mean swarm.once?"));
}

#[tokio::test]
async fn an_unknown_label_is_accepted_with_a_warning() {
    let bench = TestApi::manager().await;
    let warnings = |response: &TestResponse| response.json()["Warnings"].to_string();
    let created =
        bench.post("/services/create", &web_with_labels(&json!({"swarm.onse": "true"}))).await;
    assert!(warnings(&created).contains("did you mean swarm.once?"), "{created:?}");
    let updated = update_web_labels(&bench, json!({"swarm.placment": "pack"})).await;
    assert!(warnings(&updated).contains("did you mean swarm.placement?"), "{updated:?}");
    // `stack deploy` prints the warnings in the list, also for services that it does not change.
    let listed = bench.get("/services").await.json();
    assert_eq!(listed[0]["Warnings"], updated.json()["Warnings"]);
}
