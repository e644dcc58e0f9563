//! Tests of the plans and deployments of stacks in a cluster with admission webhooks.

use swarm_client::address::Address;
use swarm_client::observer::ClientWithOutputObserver;
use swarm_client::stack::build::{BuildOutput, BuildPolicy, DockerBuilder};
use swarm_client::stack::deploy::DeployOptions;
use swarm_client::stack::files::StackFiles;
use swarm_client::stack::relative_paths::RelativePathMode;
use swarm_client::stack::request::{BuildMode, DeployRequest, ImageResolution};
use swarm_client::stack::show;
use swarm_client::{Client, DeployReport};
use swarm_manifest::StackLoadOptions;

use super::*;

const SHOP: &str = "services:
  web: {image: 'web:1', secrets: [key, token], volumes: ['data:/data']}
  report: {image: 'report:1', deploy: {mode: replicated-job}}
secrets: {key: {content: one}, token: {content: two}}
volumes: {data: {}}
";

impl TestApi {
    /// Plans and deploys a file as the command line does. Returns the text of the plan.
    async fn deploy_reviewed(&self, text: &str) -> anyhow::Result<String> {
        let file = self.folder.path().join("compose.yml");
        std::fs::write(&file, text)?;
        let request = StackLoadOptions { files: vec![file], ..StackLoadOptions::default() };
        let (client, mut out) =
            (Client::new(Address::Socket(self.socket())), DeployReport::default());
        let mut session = ClientWithOutputObserver { client: &client, out: &mut out };
        let stack = StackFiles { request, ..StackFiles::default() }
            .stack(&mut session, Some("shop"))
            .await
            .unwrap();
        let mut request = DeployRequest::new(&client, stack);
        request.resolution = ImageResolution::Never;
        request.paths.chosen_mode = Some(RelativePathMode::Upload);
        let mut builder = DockerBuilder::new(BuildOutput::Captured);
        let builds = BuildMode::Build(BuildPolicy::Automatic, &mut builder);
        let options = DeployOptions { detach: true, ..DeployOptions::default() };
        let plan = Box::pin(request.deploy(&mut session, builds, options)).await?;
        Ok(show::step_lines(&plan).join("\n"))
    }
}

#[tokio::test]
async fn an_unchanged_file_plans_no_change_with_a_mutating_webhook() {
    let api = TestApi::manager().await;
    let server = api.set_webhook(json!({"Kind": "mutating"}), add_region).await;
    let plan = api.deploy_reviewed(SHOP).await.unwrap();
    assert!(plan.contains("shop_web\n    admission webhooks change Env.REGION"), "{plan}");
    assert_eq!(api.stored_spec("shop_web").task_template.container_spec.env, ["REGION=eu"]);
    let versions = api.store().view().specs.len();
    assert_eq!(api.deploy_reviewed(SHOP).await.unwrap(), "");
    assert_eq!(api.store().view().specs.len(), versions);
    let real = server.reviews().into_iter().filter(|it| it["DryRun"] == false);
    assert_eq!(real.count(), 2, "only the first deployment has stored specs");
    // The plan shows what a changed webhook does to the unchanged file.
    server.reply_with(|review| {
        with_field(review, &["TaskTemplate", "ContainerSpec", "Env"], json!(["REGION=us"]))
    });
    let plan = api.deploy_reviewed(SHOP).await.unwrap();
    assert!(plan.contains("its tasks are replaced\n    Env.REGION: eu → us"), "{plan}");
}

#[tokio::test]
async fn an_image_that_a_webhook_renames_keeps_its_digest() {
    let api = TestApi::manager().await;
    api.set_webhook(json!({"Kind": "mutating"}), |review| {
        let image = review.pointer(IMAGE).unwrap().as_str().unwrap();
        with_field(
            review,
            &["TaskTemplate", "ContainerSpec", "Image"],
            json!(format!("mirror.test/{image}")),
        )
    })
    .await;
    let pinned = format!("services: {{web: {{image: 'web:1@sha256:{}'}}}}", "a".repeat(64));
    api.deploy_reviewed(&pinned).await.unwrap();
    let plan = api.deploy_reviewed("services: {web: {image: 'web:1'}}").await.unwrap();
    assert!(!plan.contains("replaced") && !plan.contains("Image:"), "{plan}");
    let image = api.stored_spec("shop_web").task_template.container_spec.image;
    assert!(image.starts_with("mirror.test/web:1@sha256:aaa"), "{image}");
}

#[tokio::test]
async fn a_plan_shows_the_refusals_and_warnings_of_webhooks() {
    for kind in ["validating", "mutating"] {
        let api = TestApi::manager().await;
        let server = api.set_webhook(json!({"Kind": kind}), deny).await;
        let error = api.deploy_reviewed(SHOP).await.unwrap_err().to_string();
        assert!(
            error.contains("nothing was changed") && error.contains("refused service shop_web"),
            "{error}"
        );
        assert!(api.store().view().secrets.is_empty());
        assert_eq!(api.admission_event("denied").await.values["DryRun"], "true");
        server.reply_with(|_| {
            WebhookReply::verdict(&json!({"Allowed": true, "Warnings": ["no limits"]}))
        });
        let plan = api.deploy_reviewed(SHOP).await.unwrap();
        assert!(
            plan.contains("admission webhook policy warns about service shop_web: no limits"),
            "{plan}"
        );
    }
}

#[tokio::test]
async fn a_plan_waits_only_once_for_a_webhook_that_does_not_respond() {
    let api = TestApi::manager().await;
    let server =
        api.set_webhook(json!({"Timeout": 1_000_000_000}), |_| WebhookReply::Silence).await;
    let error = api.deploy_reviewed(SHOP).await.unwrap_err().to_string();
    assert_eq!(error.matches("no response within 1 s").count(), 2, "{error}");
    assert!(server.requests().len() <= 1);
}

#[tokio::test]
async fn a_deployer_previews_the_specs_of_its_own_stack_only() {
    let api = TestApi::manager().await;
    api.set_webhook(json!({"Kind": "mutating"}), add_region).await;
    let ci = api.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let body = json!({"Specs": [service("shop_web", "web:1"), service("blog_web", "web:1")]});
    let preview =
        api.remote_request(&ci, Method::POST, "/x/v1/admission/preview", &body).await.json();
    assert_eq!(preview["Specs"].as_array().unwrap().len(), 1);
    assert_eq!(preview["Specs"][0]["TaskTemplate"]["ContainerSpec"]["Env"], json!(["REGION=eu"]));
    assert_eq!(preview["Rejections"][0]["Name"], "blog_web");
}
