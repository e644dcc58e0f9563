//! Tests of the changes of a stack that a manager plans and applies for a browser.

mod next_deploy;
mod variables;

use std::io;

use serde_json::json;
use swarm_api_types::stacks::stack_jobs::{StackJob, StackJobEvent};
use swarm_client::address::Address;
use swarm_client::observer::ClientWithOutputObserver;
use swarm_client::stack::build::{BuildOutput, BuildPolicy, DockerBuilder};
use swarm_client::stack::deploy::DeployOptions;
use swarm_client::stack::files::StackFiles;
use swarm_client::stack::relative_paths::RelativePathMode;
use swarm_client::stack::request::{BuildMode, DeployRequest, ImageResolution};
use swarm_client::{Client, DeployReport};
use swarm_manifest::StackLoadOptions;

use super::*;

const SITE: &str = "services:
  web:
    image: web:${TAG:-1}
    env_file: web.env
    environment: {MODE: '${MODE:-dev}', URL: 'pg://${DB_USER}:${DB_PASSWORD}@db', FROM_SHELL: }
    secrets: [key, token]
    volumes: [./nginx.conf:/etc/nginx.conf, ./uploads:/uploads, data:/data]
    deploy: {replicas: 2}
  worker:
    image: worker:1
    deploy: {resources: {limits: {memory: '${MEMORY:-64m}'}}}
  debug: {image: 'debug:${DEBUG_TAG:?}', profiles: [debug]}
secrets: {key: {file: ./key.txt}, token: {content: '${TOKEN}'}}
";
const SHELL: [(&str, &str); 7] = [
    ("TAG", "7"),
    ("MODE", "production"),
    ("DB_USER", "shop"),
    ("DB_PASSWORD", "hunter2"),
    ("FROM_SHELL", "yes"),
    ("TOKEN", "token-value"),
    ("DEBUG_TAG", "1"),
];

/// Runs stack jobs on a thread of the test, because the sandbox needs root and the program.
struct ThreadJobRunner {
    api: RemoteApi,
    scope: AsyncTaskScope,
}

impl StackJobRunner for ThreadJobRunner {
    fn run<'a>(
        &'a self,
        job: StackJob,
        caller: &'a StackJobCaller,
        report: &'a (dyn Fn(StackJobEvent) + Sync),
    ) -> BoxFuture<'a, io::Result<StackJobEvent>> {
        Box::pin(async move {
            let folder = tempfile::tempdir()?;
            let socket = folder.path().join("job.sock");
            let listener = tokio::net::UnixListener::bind(&socket)?;
            let mut work = Box::pin(self.scope.blocking(move || {
                let mut out = Vec::new();
                swarm_client::stack::job::run_blocking(job, &socket, &mut out).map(|()| out)
            }));
            let out = loop {
                tokio::select! {
                    out = &mut work => break String::from_utf8(out.unwrap()?).unwrap(),
                    accepted = listener.accept() => self.api.serve_stack_job(accepted?.0, caller),
                }
            };
            let mut events: Vec<StackJobEvent> =
                out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
            let last = events.pop().unwrap();
            events.into_iter().for_each(report);
            Ok(last)
        })
    }
}

/// A manager, and the account `anna` that may deploy the stack `site`.
struct StackEditor {
    api: TestApi,
    token: String,
    _runner: Arc<ThreadJobRunner>,
}

fn deploy(text: &str, variables: &Value) -> Value {
    json!({"Kind": "deploy", "Files": [{"Name": "compose.yml", "Text": text}], "Variables": variables, "KeepImageTags": true})
}

/// Returns the changed fields and the other actions of a plan, one per line.
fn changes(plan: &Value) -> Vec<String> {
    assert_eq!(plan["Errors"], json!([]), "{plan}");
    let text = |value: &Value| value.as_str().unwrap_or("none").to_owned();
    let mut lines = Vec::new();
    for object in plan["Objects"].as_array().unwrap().iter().filter(|it| it["Action"] != "keep") {
        let (name, fields) = (text(&object["Name"]), object["Changes"].as_array().unwrap());
        lines.extend(
            fields.iter().map(|it| format!("{name} {}={}", text(&it["Field"]), text(&it["To"]))),
        );
        lines.extend(fields.is_empty().then(|| format!("{name} {}", text(&object["Action"]))));
    }
    lines
}

impl StackEditor {
    async fn new() -> Self {
        let api = TestApi::manager().await;
        let handle = api.handle.as_ref().unwrap();
        let runner = Arc::new(ThreadJobRunner { api: handle.remote(), scope: api.scope.clone() });
        handle.set_stack_job_runner(Arc::<ThreadJobRunner>::downgrade(&runner));
        let token = api.account("anna", json!({"Role": "deployer", "Stack": "site"})).await;
        Self { api, token, _runner: runner }
    }

    /// Deploys a file from a folder, as the command line does from a laptop. Returns the number of changes.
    async fn deploy_from_folder(&self, text: &str, more: &[(&str, &str)]) -> usize {
        let dir = self.api.folder.path();
        for (name, text) in [
            ("compose.yml", text),
            ("web.env", "LEVEL=debug"),
            ("key.txt", "key"),
            ("nginx.conf", "events {}"),
        ] {
            std::fs::write(dir.join(name), text).unwrap();
        }
        let variables =
            SHELL.iter().chain(more).map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let request = StackLoadOptions {
            files: vec![dir.join("compose.yml")],
            ..StackLoadOptions::default()
        };
        let files = StackFiles { request, variables: variables.collect(), ..StackFiles::default() };
        let (client, mut out) =
            (Client::new(Address::Socket(self.api.socket())), DeployReport::default());
        let mut session = ClientWithOutputObserver { client: &client, out: &mut out };
        let mut stack = files.stack(&mut session, Some("site")).await.unwrap();
        "compose.yml".clone_into(&mut stack.source_files[0].name);
        let mut request = DeployRequest::new(&client, stack);
        request.resolution = ImageResolution::Never;
        request.paths.chosen_mode = Some(RelativePathMode::Upload);
        let mut builder = DockerBuilder::new(BuildOutput::Captured);
        let builds = BuildMode::Build(BuildPolicy::Automatic, &mut builder);
        let options = DeployOptions { detach: true, ..DeployOptions::default() };
        let plan = Box::pin(request.deploy(&mut session, builds, options)).await.unwrap();
        plan.changing_steps().count()
    }

    /// Sends a request as the deployer, and returns the body of its successful response.
    async fn post(&self, path: &str, body: &Value) -> Value {
        let response = self.api.remote_request(&self.token, Method::POST, path, body).await;
        assert_eq!(response.status, StatusCode::OK, "{body}: {response:?}");
        response.json()
    }

    async fn plan(&self, change: &Value) -> Value {
        let response = self
            .api
            .remote_request(&self.token, Method::POST, "/x/v1/stacks/site/plan", change)
            .await;
        assert_eq!(response.status, StatusCode::OK, "{response:?}");
        response.json()
    }

    /// Applies a change with the fingerprint of a plan, and returns the last event.
    async fn apply(&self, change: &Value, plan: &Value) -> Value {
        let body = json!({"Change": change, "Fingerprint": plan["Fingerprint"], "Detach": true});
        let response = self
            .api
            .remote_request(&self.token, Method::POST, "/x/v1/stacks/site/apply", &body)
            .await;
        let text = String::from_utf8_lossy(&response.bytes).into_owned();
        serde_json::from_str(text.lines().last().unwrap()).unwrap()
    }

    async fn plan_and_apply(&self, change: &Value) -> Vec<String> {
        let plan = self.plan(change).await;
        let lines = changes(&plan);
        assert_eq!(self.apply(change, &plan).await, json!({"Event": "succeeded"}));
        lines
    }
}

#[tokio::test]
async fn an_edit_without_the_folder_changes_only_the_edited_line() {
    let editor = StackEditor::new().await;
    editor.deploy_from_folder(SITE, &[]).await;
    let plan = editor.plan(&deploy(SITE, &json!({}))).await;
    assert_eq!((changes(&plan).len(), &plan["StoresFiles"]), (0, &json!(false)), "{plan}");
    assert_eq!(plan["Kept"].as_array().unwrap().len(), 5, "{plan}");
    assert!(!plan.to_string().contains("hunter2"));
    let edited = SITE.replace("replicas: 2", "replicas: 3");
    assert_eq!(
        editor.plan_and_apply(&deploy(&edited, &json!({}))).await,
        ["site_web Mode.Replicated.Replicas=3"]
    );
    let history = editor.api.get("/x/v1/stacks/site/history").await.json();
    let newest = &history["Deploys"][1];
    assert_eq!(
        [&newest["Author"], &newest["Source"]["Kind"], &history["FilesOf"]],
        [&json!("anna"), &json!("dashboard"), &json!(2)]
    );
    assert_eq!(editor.deploy_from_folder(&edited, &[]).await, 0);
    let plan = editor.plan(&deploy(&edited, &json!({"TAG": "8"}))).await;
    assert!(changes(&plan).contains(&"site_web Image=web:8".to_owned()), "{plan}");
    editor.plan_and_apply(&json!({"Kind": "rollback", "To": 1})).await;
    assert_eq!(editor.api.get("/x/v1/stacks/site/history").await.json()["FilesOf"], 1);
}

#[tokio::test]
async fn a_variable_whose_value_is_not_known_is_asked_for() {
    let editor = StackEditor::new().await;
    editor.deploy_from_folder(SITE, &[("MEMORY", "256m")]).await;
    let plan = editor.plan(&deploy(SITE, &json!({}))).await;
    assert_eq!(
        (&plan["Fingerprint"], &plan["Errors"][0]["Line"]),
        (&Value::Null, &json!(11)),
        "{plan}"
    );
    assert!(changes(&editor.plan(&deploy(SITE, &json!({"MEMORY": "256m"}))).await).is_empty());
    assert_eq!(changes(&editor.plan(&deploy(SITE, &json!({"MEMORY": null}))).await).len(), 1);
    for new in [
        "NEW: '${NEW}', MODE:",
        "NEW: '${TOKEN:-a}', MODE:",
        "NEW: , MODE:",
        "NEW: '${TOKEN}', MODE:",
    ] {
        let plan =
            editor.plan(&deploy(&SITE.replacen("MODE:", new, 1), &json!({"MEMORY": "256m"}))).await;
        assert_eq!(plan["Errors"][0]["Line"], 5, "{new}: {plan}");
    }
}

#[tokio::test]
async fn an_edit_that_needs_the_folder_is_refused_at_its_line() {
    let editor = StackEditor::new().await;
    editor.deploy_from_folder(SITE, &[]).await;
    for (from, to, line) in [
        ("web.env", "other.env", 4),
        ("./uploads:", "./files:", 7),
        ("image: worker:1", "build: .", 10),
        ("./key.txt", "/etc/hostname", 13),
    ] {
        let plan = editor.plan(&deploy(&SITE.replace(from, to), &json!({}))).await;
        let error = &plan["Errors"][0];
        assert_eq!(
            (&error["File"], &error["Line"]),
            (&json!("compose.yml"), &json!(line)),
            "{plan}"
        );
        assert!(error["Text"].as_str().unwrap().contains("stack's folder"), "{plan}");
    }
    let plan = editor.plan(&deploy(&SITE.replace(", data:/data", ""), &json!({}))).await;
    assert_eq!(plan["UnmountedVolumes"], json!(["site_data"]));
}

#[tokio::test]
async fn a_change_is_refused_if_the_stack_has_changed_since_its_plan() {
    let editor = StackEditor::new().await;
    editor.deploy_from_folder(SITE, &[]).await;
    for (change, tag) in [
        (deploy(&SITE.replace("worker:1", "worker:2"), &json!({})), "8"),
        (json!({"Kind": "remove"}), "9"),
    ] {
        let plan = editor.plan(&change).await;
        editor.deploy_from_folder(SITE, &[("TAG", tag)]).await;
        assert_eq!(editor.apply(&change, &plan).await, json!({"Event": "outdated"}));
    }
    assert!(
        editor
            .plan_and_apply(&json!({"Kind": "remove"}))
            .await
            .contains(&"site_web remove".to_owned())
    );
    assert_eq!(editor.api.get("/services").await.json(), json!([]));
}

#[tokio::test]
async fn a_job_has_only_the_rights_of_its_caller() {
    let editor = StackEditor::new().await;
    let change = deploy("services: {web: {image: 'web:1', volumes: ['/etc:/host']}}", &json!({}));
    assert_eq!(editor.plan(&change).await["Fingerprint"], Value::Null);
    for password in ["first-value", "second-value"] {
        let text =
            format!("services: {{web: {{image: 'web:1', environment: {{MODE: {password}}}}}}}");
        editor.plan_and_apply(&deploy(&text, &json!({}))).await;
    }
    let api = &editor.api;
    let viewer = api.account("panel", json!({"Role": "viewer"})).await;
    let other = api.account("other", json!({"Role": "deployer", "Stack": "shop"})).await;
    let get = async |token: &str, path: &str| {
        api.remote_request(token, Method::GET, path, &Value::Null).await.json().to_string()
    };
    let path = "/x/v1/stacks/site/history/2/changes";
    assert!(get(&editor.token, path).await.contains("second-value"));
    let masked = get(&viewer, path).await;
    assert!(masked.contains("Objects") && !masked.contains("-value"), "{masked}");
    assert!(get(&viewer, "/x/v1/deploys?limit=1").await.contains(r#""Number":2"#));
    assert_eq!(get(&other, "/x/v1/deploys").await, r#"{"Deploys":[]}"#);
}

#[tokio::test]
async fn a_deployment_that_waits_for_its_services_can_be_stopped() {
    let editor = StackEditor::new().await;
    let (api, change) = (&editor.api, deploy("services: {web: {image: 'web:1'}}", &json!({})));
    let body = json!({"Change": change, "Fingerprint": editor.plan(&change).await["Fingerprint"]});
    let request = Request::post("/x/v1/stacks/site/apply").header("host", "docker");
    let response = api.send(request.body(Body::from(body.to_string())).unwrap()).await;
    let stopped = api.post("/x/v1/stacks/site/cancel", &Value::Null).await;
    assert_eq!(stopped.status, StatusCode::NO_CONTENT);
    let events = axum::body::to_bytes(Body::new(response.into_body()), usize::MAX).await.unwrap();
    assert!(String::from_utf8_lossy(&events).contains("a user has stopped the change"));
    let again = api.post("/x/v1/stacks/site/cancel", &Value::Null).await;
    assert_eq!(again.status, StatusCode::CONFLICT);
}

#[tokio::test]
async fn a_stack_job_is_audited_under_the_container_that_started_it() {
    let editor = StackEditor::new().await;
    let change = deploy("services: {web: {image: 'web:1', deploy: {replicas: 0}}}", &json!({}));
    let body = json!({"Change": change, "Fingerprint": editor.plan(&change).await["Fingerprint"], "Detach": true});
    let _running = editor.api.at_node_socket("POST /x/v1/stacks/site/apply", &body).await;
    let event = editor.api.audit_event("create", "site_web").await;
    assert_eq!(event.who, "container panel");
}

#[tokio::test]
async fn a_browser_and_a_folder_deploy_the_same_stored_variables() {
    let text = "services:
  web: {image: 'web:${RELEASE}', env_file: .env, secrets: [key]}
  worker: {image: 'worker:1', environment: [RELEASE, API_TOKEN=]}
secrets: {key: {environment: API_TOKEN}}
";
    let (editor, change) = (StackEditor::new().await, deploy(text, &json!({})));
    for release in ["1", "2"] {
        let body = json!({"Set": {"RELEASE": release, "API_TOKEN": format!("token-{release}")}});
        let stored = editor.api.post("/x/v1/stacks/site/variables", &body).await;
        assert_eq!(stored.status, StatusCode::NO_CONTENT, "{stored:?}");
        let expected = json!([
            {"Name": "API_TOKEN", "Source": "stored", "Value": null},
            {"Name": "RELEASE", "Source": "stored", "Value": release},
        ]);
        assert_eq!(editor.plan(&change).await["Variables"], expected);
        assert!(!editor.plan_and_apply(&change).await.is_empty());
        assert_eq!(editor.deploy_from_folder(text, &[]).await, 0);
    }
    let plan = editor.plan(&deploy(text, &json!({"RELEASE": "3"}))).await;
    assert!(changes(&plan).contains(&"site_web Image=web:3".to_owned()), "{plan}");
}

#[tokio::test]
async fn a_form_deploys_its_edit_and_never_replaces_a_newer_file() {
    let editor = StackEditor::new().await;
    let form = async |files_of: u64| {
        let edit =
            json!({"Kind": "image", "Service": "worker", "Image": "worker:2", "Everywhere": false});
        let body = json!({"Edit": edit, "FilesOf": files_of, "KeepImageTags": true});
        editor
            .api
            .remote_request(&editor.token, Method::POST, "/x/v1/stacks/site/edit", &body)
            .await
            .json()
    };
    let change_of = |form: &Value| deploy(form["Files"][0]["Text"].as_str().unwrap(), &json!({}));
    assert!(form(1).await.to_string().contains("has no stored file"));
    editor.deploy_from_folder(SITE, &[]).await;
    let first = form(1).await;
    assert_eq!(first["Volumes"][0]["FullName"], "site_data", "{first}");

    let newer = SITE.replace("replicas: 2", "replicas: 3");
    editor.deploy_from_folder(&newer, &[]).await;
    assert_eq!(editor.apply(&change_of(&first), &first["Plan"]).await["Event"], "outdated");
    assert!(form(1).await.to_string().contains("has changed since this form was opened"));

    let second = form(2).await;
    assert_eq!(second["Files"][0]["Text"], newer.replace("worker:1", "worker:2"));
    assert!(changes(&second["Plan"]).iter().all(|it| it.starts_with("site_worker ")), "{second}");
    assert_eq!(editor.apply(&change_of(&second), &second["Plan"]).await["Event"], "succeeded");
}
