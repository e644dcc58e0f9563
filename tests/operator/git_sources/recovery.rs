//! Commits that supersede a stuck deployment, and the repair of lost images. The simulated job pushes real images, updates a
//! real service and reports to the real history.

use std::collections::BTreeSet;

use swarm_app::access::audit::AuditActor;
use swarm_app::stacks::stack_history::{self, NewDeploy};
use swarm_domain::git_source::{GitSourceStatus, UnfinishedDeploys};
use swarm_domain::stack::{DeployOutcome, DeployProgress, DeploySource};

use super::super::hosts::HOSTS;
use super::super::player::Operator;
use super::*;

/// The commit whose tasks never become ready.
const STUCK: u64 = 13;
/// The commit whose files are invalid.
const INVALID: u64 = 66;

struct BuildingGit {
    operator: Operator,
    tip: Mutex<u64>,
    has_builder: Mutex<bool>,
    /// The commit of each job that has begun, with what it has taken over.
    jobs: Mutex<Vec<(u64, UnfinishedDeploys)>>,
}

impl GitJobRunner for BuildingGit {
    fn resolve_tip<'a>(&'a self, _: &'a GitRemote) -> BoxFuture<'a, Result<GitCommit, String>> {
        Box::pin(async move { Ok(commit(*self.tip.lock().unwrap())) })
    }

    fn deploy<'a>(
        &'a self,
        _: &'a GitRemote,
        job: &'a GitDeployJob,
    ) -> BoxFuture<'a, Result<GitDeployOutcome, String>> {
        Box::pin(async move {
            if job.stack != "shop" {
                self.wait(STUCK_DEPLOY_DURATION.as_secs()).await;
                return Err("the tasks of other stacks never become ready".to_owned());
            }
            let number: u64 = job.deploy.commit.as_str().parse().unwrap();
            self.jobs.lock().unwrap().push((number, job.unfinished.clone()));
            let error = self.build_and_apply(number).await.err().map(|it| it.message);
            Ok(GitDeployOutcome {
                commit: commit(number),
                error,
                missing_inputs: [].into(),
                missing_permissions: [].into(),
            })
        })
    }
}

impl BuildingGit {
    /// Starts a cluster whose stack runs commit 1, and polls once an hour.
    async fn start() -> Arc<Self> {
        let operator = Operator::new(0).await;
        let app = operator.cluster.app();
        let git = Arc::new(Self {
            operator,
            tip: 1.into(),
            has_builder: true.into(),
            jobs: Mutex::default(),
        });
        swarm_controllers::start_git_polling(&app, Arc::<Self>::clone(&git));
        git.follow("shop").await;
        git
    }

    async fn follow(&self, stack: &str) {
        let spec = json!({"Url": "https://git.test/shop", "Interval": 3_600_000_000_000_u64});
        let (app, spec) = (self.operator.cluster.app(), serde_json::from_value(spec).unwrap());
        git_sources::follow(&app, &ChangeOrigin::daemon(), stack, spec).await.unwrap();
        self.wait(10).await;
    }

    async fn build_and_apply(&self, number: u64) -> Result<(), Error> {
        if number == INVALID || !*self.has_builder.lock().unwrap() {
            return Err(Error::invalid("nothing was changed"));
        }
        let (cluster, build) = (&self.operator.cluster, self.jobs.lock().unwrap().len());
        let actor = AuditActor::new("git:shop".to_owned(), String::new(), "git".to_owned());
        let (app, by) =
            (cluster.app(), ChangeOrigin { actor: Some(actor), ..ChangeOrigin::daemon() });
        let planned_after =
            stack_history::deploys(&cluster.view(), "shop")?.last().map_or(0, |it| it.number);
        let source =
            DeploySource::Git { url: "url".to_owned(), commit: commit(number).to_string() };
        let new = NewDeploy { source, files: Some(Vec::new()), planned_after };
        let deploy = stack_history::begin_deploy(&app, &by, "shop", new).await?;
        self.operator.deploy_built_image(&format!("build {build}")).await?;
        self.wait(if number == STUCK { STUCK_DEPLOY_DURATION.as_secs() } else { 5 }).await;
        stack_history::report_progress(&app, &by, "shop", deploy, &DeployProgress::Finished).await
    }

    async fn wait(&self, seconds: u64) {
        self.operator.cluster.env.clock.sleep(Duration::from_secs(seconds)).await;
    }

    async fn push_and_check(&self, number: u64) {
        *self.tip.lock().unwrap() = number;
        let (app, by) = (self.operator.cluster.app(), ChangeOrigin::daemon());
        git_sources::check(&app, &by, "shop", GitCheckKind::NewCommit).await.unwrap();
        self.wait(10).await;
    }

    fn status(&self) -> GitSourceStatus {
        self.operator.cluster.view().git_source("shop").unwrap().status.clone()
    }

    fn tried(&self) -> Vec<u64> {
        self.jobs.lock().unwrap().iter().map(|(number, _)| *number).collect()
    }

    fn lose_images(&self) {
        (0..HOSTS).for_each(|host| self.operator.wipe_blobs(host));
    }

    fn has_image(&self) -> bool {
        let view = self.operator.cluster.view();
        let (_, spec) = view.stack_services("shop").next().unwrap();
        !view
            .resolve_cluster_image(&spec.task_template.cluster_images()[0])
            .unwrap()
            .holders
            .is_empty()
    }
}

#[tokio::test(start_paused = true)]
async fn the_fix_supersedes_a_commit_whose_tasks_never_become_ready() {
    let git = BuildingGit::start().await;
    git.push_and_check(STUCK).await;
    git.push_and_check(STUCK).await;
    assert!(git.status().has_pending_check());
    git.push_and_check(2).await;
    assert_eq!((git.tried(), git.status().deployed), (vec![1, STUCK, 2], Some(commit(2))));
    assert!(!git.status().has_pending_check());
    let taken_over = git.jobs.lock().unwrap()[2].1.clone();
    assert_eq!(taken_over.changed_services, BTreeSet::from(["shop_web".to_owned()]));
    assert_eq!(taken_over.restore_to, Some(1));
    let history = stack_history::deploys(&git.operator.cluster.view(), "shop").unwrap();
    assert_eq!((history.len(), history[1].outcome), (3, DeployOutcome::Interrupted));
    assert!(history[1].reason.starts_with("superseded by"), "{history:?}");
}

#[tokio::test(start_paused = true)]
async fn the_history_names_the_user_who_has_asked_for_a_deployment() {
    let git = BuildingGit::start().await;
    let actor = AuditActor::new("anna".to_owned(), String::new(), "socket".to_owned());
    let anna = ChangeOrigin { actor: Some(actor), ..ChangeOrigin::daemon() };
    let app = git.operator.cluster.app();
    git_sources::check(&app, &anna, "shop", GitCheckKind::Forced).await.unwrap();
    git.wait(10).await;
    git.push_and_check(2).await;
    let history = stack_history::deploys(&git.operator.cluster.view(), "shop").unwrap();
    assert_eq!([history[1].made_by(), history[2].made_by()], ["anna", "git:shop"]);
}

#[tokio::test(start_paused = true)]
async fn the_fix_does_not_wait_for_the_stuck_deployments_of_other_stacks() {
    let git = BuildingGit::start().await;
    git.push_and_check(STUCK).await;
    for stack in ["blog", "wiki", "mail"] {
        git.follow(stack).await;
    }
    git.push_and_check(2).await;
    assert_eq!(git.status().deployed, Some(commit(2)));
}

#[tokio::test(start_paused = true)]
async fn new_settings_supersede_a_stuck_deployment() {
    let git = BuildingGit::start().await;
    git.push_and_check(STUCK).await;
    git.follow("shop").await;
    assert_eq!(git.tried(), [1, STUCK, STUCK]);
    assert!(git.jobs.lock().unwrap()[2].1.changed_services.contains("shop_web"));
}

#[tokio::test(start_paused = true)]
async fn a_lost_image_is_built_again_from_the_deployed_commit_although_a_newer_one_has_failed() {
    let git = BuildingGit::start().await;
    git.push_and_check(INVALID).await;
    git.lose_images();
    git.wait(120).await;
    assert!(git.has_image());
    git.push_and_check(INVALID).await;
    assert_eq!(git.tried(), [1, INVALID, 1]);
    assert_eq!(git.status().finished.unwrap().commit, commit(INVALID));
}

#[tokio::test(start_paused = true)]
async fn a_repair_waits_for_the_end_of_a_pause_and_is_retried_with_a_backoff() {
    let git = BuildingGit::start().await;
    let (app, by) = (git.operator.cluster.app(), ChangeOrigin::daemon());
    git_sources::pause(&app, &by, "shop", GitPauseReason::Restore).await.unwrap();
    *git.has_builder.lock().unwrap() = false;
    git.lose_images();
    git.wait(300).await;
    assert_eq!(git.tried(), [1]);
    git_sources::resume(&app, &by, "shop").await.unwrap();
    git.wait(600).await;
    assert_eq!(
        git.tried().len(),
        5,
        "one attempt at once, and others after 1, 2 and 4 more minutes"
    );
    assert!(git.status().finished.unwrap().error.unwrap().starts_with("cannot restore"));
    *git.has_builder.lock().unwrap() = true;
    git.wait(600).await;
    assert!(git.has_image() && git.status().finished.unwrap().error.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_deployment_starts_again_if_its_image_is_lost_meanwhile() {
    let git = BuildingGit::start().await;
    git.push_and_check(STUCK).await;
    git.lose_images();
    git.wait(120).await;
    assert_eq!((git.tried(), git.has_image()), (vec![1, STUCK, STUCK], true));
}
