//! Every warning that a deployment prints, its plan has printed before.

use std::path::{Path, PathBuf};

use swarm_client::DeployReport;
use swarm_client::observer::ClientWithOutputObserver;
use swarm_client::stack::deploy::{DeployOptions, PlannedDeploy};
use swarm_client::stack::files::StackFiles;
use swarm_client::stack::request::{BuildMode, DeployRequest, ImageResolution};
use swarm_client::stack::rollback::plan_rollback;
use swarm_client::stack::show;
use swarm_manifest::StackLoadOptions;

use super::*;

const DOUBTFUL: &str = "
services:
  web:
    image: web
    volumes: ['cache:/var/cache']
    deploy:
      replicas: 50
      resources: {reservations: {memory: 64G}}
      placement: {preferences: [{spread: zone}]}
      labels: {swarm.route: shop.example, swarm.route.port: '80', swarm.rout: x}
  proxy: {image: proxy, ports: ['80:80']}
volumes: {cache: }
";

impl TestApi {
    /// Plans the deployment of a file, without the waits that would need tasks.
    async fn plan_file(&self, file: &Path) -> anyhow::Result<PlannedDeploy> {
        let (client, mut out) = (self.client(), DeployReport::default());
        let mut session = ClientWithOutputObserver { client: &client, out: &mut out };
        let request =
            StackLoadOptions { files: vec![file.to_owned()], ..StackLoadOptions::default() };
        let files = StackFiles { request, ..StackFiles::default() };
        let stack = files.stack(&mut session, Some("shop")).await?;
        let mut request = DeployRequest::new(&client, stack);
        request.resolution = ImageResolution::Never;
        let mut planned = Box::pin(request.plan(&mut session, BuildMode::KeepDeployed)).await?;
        planned.plan.dependencies.clear();
        planned.plan.hooks.clear();
        Ok(planned)
    }

    /// Applies a plan, checks that no warning is new, and returns the plan's text.
    async fn apply_shown(&self, mut planned: PlannedDeploy) -> String {
        let (client, mut out) = (self.client(), DeployReport::default());
        let mut session = ClientWithOutputObserver { client: &client, out: &mut out };
        let options = DeployOptions { detach: true, ..DeployOptions::default() };
        planned.is_shown = true;
        Box::pin(planned.apply(&mut session, options)).await.unwrap();
        let plan = show::text(&planned.plan);
        let new: Vec<_> = out.notes.iter().filter(|it| !plan.contains(it.as_str())).collect();
        assert!(new.is_empty(), "{new:?} are not in the plan:\n{plan}");
        plan
    }
}

#[tokio::test]
async fn the_plans_of_new_changed_unchanged_and_restored_services_have_their_warnings() {
    let api = TestApi::manager().await;
    let file = api.folder.path().join("shop.yml");
    let deploy = async |text: &str| {
        std::fs::write(&file, text).unwrap();
        api.apply_shown(api.plan_file(&file).await.unwrap()).await
    };
    let first = deploy(DOUBTFUL).await;
    for warning in
        ["spread=zone has no effect", "have room for", "publishes port 80", "disposable data"]
    {
        assert!(first.contains(warning), "{warning}: {first}");
    }
    for text in [DOUBTFUL, &DOUBTFUL.replace("image: proxy", "image: other")] {
        assert!(deploy(text).await.contains("swarm.rout is unknown"));
    }
    deploy(&DOUBTFUL.replace("spread: zone", "spread: node.labels.zone")).await;
    let (client, mut out) = (api.client(), DeployReport::default());
    let mut session = ClientWithOutputObserver { client: &client, out: &mut out };
    let rollback = Box::pin(plan_rollback(&mut session, "shop", None)).await.unwrap();
    assert!(api.apply_shown(rollback).await.contains("spread=zone has no effect"));
}

#[tokio::test]
async fn the_plans_of_the_sample_stacks_have_all_warnings() {
    let entries =
        |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().map(|it| it.unwrap().path());
    let samples = entries(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../tests/manifests"));
    let mut deployed = 0;
    for file in samples.flat_map(entries) {
        let api = TestApi::manager().await;
        // The second time, nothing changes. Some samples are invalid, or need permissions or other objects.
        for _ in 0..2 {
            let Ok(planned) = api.plan_file(&file).await else { break };
            api.apply_shown(planned).await;
            deployed += 1;
        }
    }
    assert!(deployed >= 28, "only {deployed} deployments were tried");
}
