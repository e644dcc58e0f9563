//! Tests of the history of stacks, with the client's own deployments and rollbacks.

use serde_json::json;
use swarm_client::address::Address;
use swarm_client::observer::ClientWithOutputObserver;
use swarm_client::stack::deploy::DeployOptions;
use swarm_client::stack::files::StackFiles;
use swarm_client::stack::request::{BuildMode, DeployRequest, ImageResolution};
use swarm_client::stack::rollback::plan_rollback;
use swarm_client::stack::{diff, show};
use swarm_client::{Client, DeployReport, StackDeploy};
use swarm_domain::ServiceSpec;
use swarm_domain::access::STACK;
use swarm_domain::service::UpdateState;
use swarm_domain::stack::MAX_DEPLOY_FILES_BYTES;
use swarm_manifest::StackLoadOptions;
use swarm_raft::object::{decode_object, encode_object};
use swarm_state::{ObjectKey, State};

use super::*;

const SHOP: &str = "# The shop.
services:
  web:
    image: web:1
    environment: {MODE: '${HISTORY_TEST_MODE}', LITERAL: written-value}
    secrets: [key]
    networks: [back]
    x-autoscale: {max: 3}
  worker: {image: 'worker:1'}
  migrate: {image: 'migrate:1', deploy: {mode: replicated-job}}
  report: {image: 'report:1', deploy: {mode: replicated-job, labels: {swarm.schedule: '0 3 * * *'}}}
networks: {back: }
secrets: {key: {file: ./key.txt}}
";

impl TestApi {
    pub(super) fn client(&self) -> Client {
        Client::new(Address::Socket(self.socket()))
    }

    /// Deploys the stack `shop` with `--prune`, and with this content of its secret.
    async fn deploy_shop(&self, file: &str, key: &str) {
        let dir = self.folder.path();
        for (name, text) in
            [("shop.yml", file), ("key.txt", key), (".env", "HISTORY_TEST_MODE=env-value")]
        {
            std::fs::write(dir.join(name), text).unwrap();
        }
        let (files, name) = (vec![dir.join("shop.yml")], Some("shop".to_owned()));
        let stack = StackDeploy {
            files,
            name,
            prune: true,
            detach: true,
            keep_tags: true,
            ..StackDeploy::default()
        };
        Box::pin(self.client().deploy(&stack)).await.unwrap();
        self.reap().await;
    }

    /// Rolls the stack `shop` back to a deployment, and returns the plan.
    async fn restore_shop(&self, number: u64) -> anyhow::Result<String> {
        Ok(self.roll_back_shop(Some(number)).await?.0)
    }

    /// Rolls the stack `shop` back, and returns the plan and the lines of output.
    async fn roll_back_shop(&self, to: Option<u64>) -> anyhow::Result<(String, Vec<String>)> {
        let (client, mut out) = (self.client(), DeployReport::default());
        let mut session = ClientWithOutputObserver { client: &client, out: &mut out };
        let mut planned = Box::pin(plan_rollback(&mut session, "shop", to)).await?;
        let options = DeployOptions { detach: true, ..DeployOptions::default() };
        Box::pin(planned.apply(&mut session, options)).await?;
        self.reap().await;
        Ok((show::text(&planned.plan), out.changes))
    }

    /// Deletes removed services and networks, and unused spec versions, as the planner would.
    async fn reap(&self) {
        let view = self.store().view();
        let services =
            view.services.values().filter(|it| it.removing).map(|it| ObjectKey::Service(it.id));
        let networks =
            view.networks.values().filter(|it| it.removing).map(|it| ObjectKey::Network(it.id));
        let unused = view.specs.values().filter(|version| {
            let service = view.service(version.service).unwrap();
            service.removing
                || ![Some(service.current), service.previous].contains(&Some(version.number))
        });
        let keys = services
            .chain(networks)
            .chain(unused.map(|it| ObjectKey::SpecVersion(it.service, it.number)));
        let changes: Vec<_> =
            keys.map(|key| Change::Delete { key, expect: Precondition::Any }).collect();
        if !changes.is_empty() {
            self.store().propose(None, changes, Duration::from_secs(1)).await.unwrap();
        }
    }

    async fn sources(&self) -> Vec<String> {
        let deploys = self.client().stack_history("shop").await.unwrap();
        deploys
            .iter()
            .map(|it| format!("{} {} {}", it.number, it.source, it.author).trim().to_owned())
            .collect()
    }

    fn spec_of(&self, service: &str) -> Option<Arc<ServiceSpec>> {
        let view = self.store().view();
        view.current_spec(view.service_named(service)?).cloned()
    }

    fn image_of(&self, service: &str) -> String {
        self.spec_of(service)
            .map(|it| it.task_template.container_spec.image.clone())
            .unwrap_or_default()
    }
}

fn second_version() -> String {
    let changed =
        SHOP.replace(":1", ":2").replace("worker: {", "cache: {").replace("max: 3", "max: 5");
    changed.replace("    networks: [back]\n", "")
}

#[tokio::test]
async fn a_rollback_restores_services_secrets_networks_and_policies_but_runs_no_job() {
    let api = TestApi::manager().await;
    api.deploy_shop(SHOP, "one").await;
    for key in ["two", "three", "four"] {
        api.deploy_shop(&second_version(), key).await;
    }
    let position = api.store().view().position;
    api.deploy_shop(&second_version(), "four").await;
    assert_eq!(api.store().view().position, position, "an unchanged file writes nothing");
    assert_eq!(api.delete("/networks/shop_back").await.status, StatusCode::NO_CONTENT);
    api.reap().await;
    let runs = |name| api.store().view().service_named(name).unwrap().job;
    let runs_before = [runs("shop_migrate"), runs("shop_report")];

    let plan = api.restore_shop(1).await.unwrap();
    for line in [
        "+ network shop_back",
        "- service shop_cache",
        "+ service shop_worker",
        "Image: web:2 → web:1",
    ] {
        assert!(plan.contains(line), "{line}: {plan}");
    }
    let images = ["web", "worker", "cache", "migrate", "report"]
        .map(|it| api.image_of(&format!("shop_{it}")));
    assert_eq!(images, ["web:1", "worker:1", "", "migrate:2", "report:1"]);
    assert_eq!([runs("shop_migrate"), runs("shop_report")], runs_before);
    let view = api.store().view();
    assert_eq!(view.service_named("shop_web").unwrap().autoscale.as_ref().unwrap().max, 3);
    let key = api.spec_of("shop_web").unwrap().task_template.container_spec.secrets[0].secret_id;
    assert_eq!(view.secrets.get(&key).unwrap().data.expose(), b"one");
    assert!(api.sources().await[4].starts_with("5 rollback to 1"));
    assert!(api.restore_shop(1).await.unwrap().ends_with("nothing to do"));
    assert_eq!(api.sources().await.len(), 5);
}

#[tokio::test]
async fn a_rollback_to_the_previous_specs_runs_no_job_and_a_second_one_undoes_it() {
    let api = TestApi::manager().await;
    api.deploy_shop(SHOP, "one").await;
    api.deploy_shop(&second_version(), "two").await;
    let service = |name| Arc::clone(api.store().view().service_named(name).unwrap());
    let runs = || [service("shop_migrate").job, service("shop_report").job];
    let images =
        || ["web", "cache", "migrate", "report"].map(|it| api.image_of(&format!("shop_{it}")));
    let runs_before = runs();

    let (plan, mut output) = api.roll_back_shop(None).await.unwrap();
    assert!(plan.contains("shop_migrate\n    not rolled back, because that would run"), "{plan}");
    output.sort();
    let expected = [
        "Removing service shop_cache",
        "Rolling back service shop_report",
        "Rolling back service shop_web",
    ];
    assert_eq!(output, expected);
    assert_eq!(images(), ["web:1", "", "migrate:2", "report:1"]);
    let web = service("shop_web");
    assert_eq!(web.update.as_ref().unwrap().state, UpdateState::RollbackStarted);
    assert_eq!(web.autoscale.as_ref().unwrap().max, 3);
    assert!(api.sources().await[2].starts_with("3 rollback"));

    api.roll_back_shop(None).await.unwrap();
    assert_eq!(images(), ["web:2", "", "migrate:2", "report:2"]);
    assert_eq!(service("shop_web").autoscale.as_ref().unwrap().max, 5);
    assert_eq!(runs(), runs_before);
}

#[tokio::test]
async fn a_failed_atomic_deployment_restores_the_previous_specs_and_removes_what_it_created() {
    let api = TestApi::manager().await;
    let file = |version: u32, more: &str| {
        format!(
            "services:
  report: {{image: 'report:{version}', deploy: {{mode: replicated-job, labels: {{swarm.schedule: '@daily'}}}}}}
  {more}"
        )
    };
    api.deploy_shop(&file(1, ""), "one").await;
    let path = api.folder.path().join("shop.yml");
    std::fs::write(&path, file(2, "web: {image: 'web:2'}")).unwrap();
    let request = StackLoadOptions { files: vec![path], ..StackLoadOptions::default() };
    let (client, mut out) = (api.client(), DeployReport::default());
    let mut session = ClientWithOutputObserver { client: &client, out: &mut out };
    let stack =
        StackFiles { request, ..StackFiles::default() }.stack(&mut session, Some("shop")).await;
    let mut request = DeployRequest::new(&client, stack.unwrap());
    request.resolution = ImageResolution::Never;
    // No task ever starts in these tests.
    let timeout = Some(Duration::from_millis(1));
    let options = DeployOptions { atomic: true, timeout, ..DeployOptions::default() };
    let deployed = request.deploy(&mut session, BuildMode::KeepDeployed, options);
    let error = Box::pin(deployed).await.unwrap_err();
    let message = format!("{error:#}");
    assert!(message.starts_with("Deploy 2 failed: "), "{message}");
    assert!(message.ends_with("Deploy 1 runs again."), "{message}");
    api.reap().await;
    assert_eq!([api.image_of("shop_report"), api.image_of("shop_web")], ["report:1", ""]);
    for line in ["Rolling back service shop_report", "Removing service shop_web"] {
        assert!(out.changes.iter().any(|it| it == line), "{:?}", out.changes);
    }
}

#[tokio::test]
async fn the_history_survives_the_encoding_of_snapshots_and_backups() {
    let api = TestApi::manager().await;
    api.deploy_shop(SHOP, "one").await;
    let view = api.store().view();
    let objects = view.objects().map(|it| decode_object(&encode_object(&it)).unwrap());
    let restored = State::restore(view.position, view.clock, objects);
    assert_eq!(restored.stack_named("shop").unwrap().deploys.len(), 1);
    assert_eq!((&restored.stacks, &restored.stack_contents), (&view.stacks, &view.stack_contents));
}

#[tokio::test]
async fn a_rollback_changes_nothing_if_a_secret_is_gone() {
    let api = TestApi::manager().await;
    api.deploy_shop(SHOP, "one").await;
    api.deploy_shop(&second_version(), "two").await;
    assert_eq!(api.delete("/secrets/shop_key").await.status, StatusCode::NO_CONTENT);
    let position = api.store().view().position;
    let error = api.restore_shop(1).await.unwrap_err().to_string();
    assert!(error.contains("shop_web: secret shop_key no longer exists"), "{error}");
    assert!(api.restore_shop(7).await.unwrap_err().to_string().contains("has no deployment 7"));
    assert_eq!(api.store().view().position, position);
}

#[tokio::test]
async fn old_secrets_expire_with_their_deployments_and_the_history_goes_with_the_stack() {
    let api = TestApi::manager().await;
    for number in 1..=12 {
        api.deploy_shop(SHOP, &format!("key {number}")).await;
    }
    let view = api.store().view();
    assert!(api.sources().await[0].starts_with("3 command line"));
    assert_eq!(view.secrets.len(), 10);
    assert!(
        view.secrets_named("shop_key-2").is_none() && view.secrets_named("shop_key-3").is_some()
    );
    // Ten indexes and versions of `web`; the file and the three other services are stored once.
    assert_eq!(view.stack_contents.len(), 10 + 10 + 1 + 3);
    assert_eq!(api.delete("/x/v1/stacks/shop/history").await.status, StatusCode::CONFLICT);
    api.client().remove_stack("shop").await.unwrap();
    let view = api.store().view();
    assert!(view.stacks.is_empty() && view.stack_contents.is_empty() && view.secrets.is_empty());
}

#[tokio::test]
async fn a_stack_of_another_client_is_taken_over_and_its_drift_is_recorded() {
    let api = TestApi::manager().await;
    let container = json!({"Image": "web:0"});
    let spec = json!({"Name": "shop_web", "Labels": {STACK: "shop"}, "TaskTemplate": {"ContainerSpec": container}});
    let request = Request::post("/services/create")
        .header("host", "docker")
        .header("x-registry-auth", "c2VjcmV0");
    api.send_and_read(request.body(Body::from(spec.to_string())).unwrap()).await;
    assert_eq!(api.sources().await, ["1 taken over root"]);
    assert!(api.store().view().stacks.is_empty(), "reading the history writes nothing");
    api.deploy_shop(SHOP, "one").await;
    let stored = format!("{:?}", api.store().view().stack_contents.values().collect::<Vec<_>>());
    assert!(
        api.spec_of("shop_web").unwrap().task_template.container_spec.registry_auth().is_some()
    );
    assert!(!stored.contains("pull_options: Some"), "{stored}");

    let client = api.client();
    api.post("/api/containers/shop_worker/scale", &json!({"Replicas": 4})).await;
    let recorded = client.recorded_snapshot("shop", 2).await.unwrap().snapshot;
    let drift =
        show::text(&diff::between(&recorded, &client.current_snapshot("shop").await.unwrap()));
    assert!(
        drift.contains("Mode.Replicated.Replicas: 1 → 4") && drift.ends_with("1 to change"),
        "{drift}"
    );
    api.restore_shop(1).await.unwrap();
    assert_eq!([api.image_of("shop_web"), api.image_of("shop_worker")], ["web:0", ""]);
    assert_eq!(api.sources().await[2], "3 external change root");
    api.restore_shop(3).await.unwrap();
    assert_eq!(api.spec_of("shop_worker").unwrap().replicas(), Some(4));
}

#[tokio::test]
async fn a_change_by_hand_is_drift_for_every_role_until_a_deployment_has_it() {
    let api = TestApi::manager().await;
    api.deploy_shop(SHOP, "one").await;
    let client = api.client();
    let drift = async || {
        let deploys = client.stack_history("shop").await.unwrap();
        show::text(&diff::compare(&client, "shop", &deploys, None, None).await.unwrap())
    };
    let by_hand = |spec: &mut ServiceSpec| {
        spec.task_template.container_spec.env[0] = "LITERAL=by-hand".to_owned();
    };
    client.update("shop_web", by_hand).await.unwrap();
    // The beginning of a deployment records the external change, as the leader does after ten seconds.
    let begin = json!({"Source": {"Kind": "command-line"}, "Files": [], "PlannedAfter": 1});
    api.post("/x/v1/stacks/shop/deploy", &begin).await;
    api.post("/x/v1/stacks/shop/history/3", &json!({"Event": "rolled-back", "Reason": ""})).await;
    assert_eq!(api.sources().await[1], "2 external change root");
    assert!(drift().await.contains("Env.LITERAL: written-value → by-hand"));

    let viewer = api.account("viewer", json!({"Role": "viewer"})).await;
    let path = "/x/v1/stacks/shop/current?since=1";
    let seen = api.remote_request(&viewer, Method::GET, path, &Value::Null).await.json();
    assert_eq!(seen["ChangedServices"], json!(["shop_web"]));
    assert!(!seen.to_string().contains("by-hand"), "{seen}");

    let version = api.spec_of("shop_web");
    for _ in 0..2 {
        api.deploy_shop(&SHOP.replace("written-value", "by-hand"), "one").await;
    }
    assert_eq!((api.spec_of("shop_web"), api.sources().await.len()), (version, 4));
    assert_eq!(drift().await, "nothing to do");
}

#[tokio::test]
async fn each_role_sees_of_the_history_what_it_sees_of_the_services() {
    let api = TestApi::manager().await;
    api.deploy_shop(SHOP, "secret-value").await;
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    let begin = json!({"Source": {"Kind": "command-line"}, "Files": [], "PlannedAfter": 1, "Author": "root"});
    let failure = json!({"Event": "failed", "Reason": "invalid env-value"});
    let begun = api.remote_request(&anna, Method::POST, "/x/v1/stacks/shop/deploy", &begin).await;
    assert_eq!(begun.json()["Number"], 2, "{begun:?}");
    assert_eq!(
        api.post("/x/v1/stacks/shop/history/2", &failure).await.status,
        StatusCode::FORBIDDEN
    );
    api.remote_request(&anna, Method::POST, "/x/v1/stacks/shop/history/2", &failure).await;
    assert_eq!(api.sources().await[1], "2 command line anna");

    // The answers for the list, a deployment, the present state and the files: values, masked values, or a refusal.
    for (name, grant, expected) in [
        ("admin", json!({"Role": "admin"}), "vvvv"),
        ("operator", json!({"Role": "operator"}), "vvvv"),
        ("own", json!({"Role": "deployer", "Stack": "shop"}), "vvvv"),
        ("viewer", json!({"Role": "viewer"}), "mmm-"),
        ("own-viewer", json!({"Role": "viewer", "Stack": "shop"}), "mmm-"),
        ("other", json!({"Role": "deployer", "Stack": "blog"}), "----"),
        ("team", json!({"Role": "deployer", "Label": "team=a"}), "----"),
    ] {
        let (account, mut seen) = (api.account(name, grant).await, String::new());
        for path in ["history", "history/1", "current", "history/1/files"] {
            let path = format!("/x/v1/stacks/shop/{path}");
            let response = api.remote_request(&account, Method::GET, &path, &Value::Null).await;
            let text = String::from_utf8_lossy(&response.bytes);
            assert!(!text.contains("secret-value"), "{name} {path}: {text}");
            seen.push(match response.status {
                StatusCode::FORBIDDEN => '-',
                _ if text.contains("env-value") || text.contains("written-value") => 'v',
                _ if text.contains("(hidden)") => 'm',
                _ => '?',
            });
        }
        assert_eq!(seen, expected, "{name}");
        let begun =
            api.remote_request(&account, Method::POST, "/x/v1/stacks/shop/deploy", &begin).await;
        assert_eq!(begun.status == StatusCode::FORBIDDEN, expected != "vvvv", "{name}: {begun:?}");
    }
    let files = api.client().deploy_files("shop", 1).await.unwrap();
    assert_eq!(files.iter().map(|it| it.text.as_str()).collect::<Vec<_>>(), [SHOP]);
    let audit = format!("{:?}", api.store().view().audit.values().collect::<Vec<_>>());
    let events = api
        .get(&format!(
            "/events?since=1&until={}",
            api.control.env.clock.now().0 / 1_000_000_000 + 1
        ))
        .await;
    assert!(
        !audit.contains("-value") && !String::from_utf8_lossy(&events.bytes).contains("-value")
    );
}

#[tokio::test]
async fn a_deployer_cannot_restore_host_access_that_an_admin_once_deployed() {
    let api = TestApi::manager().await;
    api.deploy_shop("services: {web: {image: 'web:1', volumes: ['/srv:/srv']}}", "one").await;
    api.deploy_shop("services: {web: {image: 'web:2'}}", "one").await;
    let (client, mut out) = (api.client(), DeployReport::default());
    let mut session = ClientWithOutputObserver { client: &client, out: &mut out };
    let plan = Box::pin(plan_rollback(&mut session, "shop", Some(1))).await.unwrap().plan;
    let spec = json!(plan.changing_steps().find_map(|it| it.spec()).unwrap());
    let anna = api.account("anna", json!({"Role": "deployer", "Stack": "shop"})).await;
    let version = api.store().view().service_named("shop_web").unwrap().meta.spec_revision;
    let path = format!("/services/shop_web/update?version={version}");
    let refused = api.remote_request(&anna, Method::POST, &path, &spec).await;
    assert!(refused.message().contains("only an admin may give this"), "{refused:?}");
}

#[tokio::test]
async fn a_large_stack_is_recorded_without_its_oversized_file() {
    let api = TestApi::manager().await;
    let padding = "x".repeat(5_000);
    let services: Vec<_> =
        (0..200).map(|it| format!("  s{it}: {{image: a, environment: [A={padding}]}}\n")).collect();
    let file = format!("services:\n{}", services.concat());
    assert!(file.len() > MAX_DEPLOY_FILES_BYTES);
    api.deploy_shop(&file, "one").await;
    let client = api.client();
    assert_eq!(client.recorded_snapshot("shop", 1).await.unwrap().snapshot.services.len(), 200);
    let error = client.deploy_files("shop", 1).await.unwrap_err().to_string();
    assert!(error.contains("too large to be stored: the limit is 256 KiB"), "{error}");
}
