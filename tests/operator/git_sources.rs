//! A stack that follows a git repository, amid pushes, commands, outages of the git server and changes of leader.
//!
//! The use cases, the controller and the alarms are the real ones. The repository and the process that deploys it are
//! simulated: every third commit fails, every second of these only when its time is up.

mod recovery;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::json;
use swarm_app::stacks::git_sources::job::{
    GitDeployJob, GitDeployOutcome, GitJobRunner, GitRemote,
};
use swarm_app::stacks::git_sources::{self, GitCheckKind, webhook};
use swarm_app::{ChangeOrigin, Error};
use swarm_domain::git_source::{GitCommit, GitPauseReason};
use swarm_env::Env;
use swarm_health::AlarmName;

use super::cluster::TestCluster;
use super::commands::Random;

const SEEDS: std::ops::Range<u64> = 0..40;
const COMMANDS_PER_SEED: usize = 25;
/// The time that a simulated deployment takes.
const DEPLOY_DURATION: Duration = Duration::from_secs(20);
/// The time after which the deployment of a commit fails whose tasks never become ready.
const STUCK_DEPLOY_DURATION: Duration = Duration::from_secs(1800);

/// The state of the git server, and the deployments that have run to their end.
#[derive(Debug, Default)]
pub(super) struct GitHistory {
    pub(super) tip: u64,
    pub(super) is_down: bool,
    deployed: Vec<u64>,
}

pub(super) struct SimulatedGit {
    pub(super) env: Env,
    pub(super) history: Mutex<GitHistory>,
}

fn commit(number: u64) -> GitCommit {
    format!("{number:040}").parse().unwrap()
}

impl SimulatedGit {
    fn tip(&self) -> Result<GitCommit, String> {
        let history = self.history.lock().unwrap();
        if history.is_down { Err("connection refused".to_owned()) } else { Ok(commit(history.tip)) }
    }

    fn deployed(&self) -> Vec<u64> {
        self.history.lock().unwrap().deployed.clone()
    }
}

impl GitJobRunner for SimulatedGit {
    fn resolve_tip<'a>(&'a self, _: &'a GitRemote) -> BoxFuture<'a, Result<GitCommit, String>> {
        Box::pin(async move { self.tip() })
    }

    fn deploy<'a>(
        &'a self,
        _: &'a GitRemote,
        job: &'a GitDeployJob,
    ) -> BoxFuture<'a, Result<GitDeployOutcome, String>> {
        Box::pin(async move {
            self.tip()?;
            let number: u64 = job.deploy.commit.as_str().parse().unwrap();
            let duration = if number % 6 == 2 { STUCK_DEPLOY_DURATION } else { DEPLOY_DURATION };
            job.output.push(job.deploy.commit.as_str());
            self.env.clock.sleep(duration).await;
            self.history.lock().unwrap().deployed.push(number);
            let error = (number % 3 == 2).then(|| "a task has failed".to_owned());
            Ok(GitDeployOutcome {
                commit: commit(number),
                error,
                missing_inputs: [].into(),
                missing_permissions: [].into(),
            })
        })
    }
}

/// An operator of one followed stack, with what the operator may expect.
struct GitOperator {
    cluster: TestCluster,
    git: Arc<SimulatedGit>,
    /// The number of commands that may deploy a commit a second time.
    forced: usize,
    /// The highest number of finished deployments that is allowed, while the stack is paused or not followed.
    frozen_at: Option<usize>,
}

impl GitOperator {
    fn start_polling(&self) {
        let app = self.cluster.app();
        swarm_controllers::start_git_polling(&app, Arc::<SimulatedGit>::clone(&self.git));
    }

    async fn follow(&mut self) -> Result<(), Error> {
        let spec = serde_json::from_value(json!({"Url": "https://git.test/shop"})).unwrap();
        git_sources::follow(&self.cluster.app(), &ChangeOrigin::daemon(), "shop", spec).await?;
        (self.forced, self.frozen_at) = (self.forced + 1, None);
        Ok(())
    }

    async fn command(&mut self, choice: usize) -> Result<(), Error> {
        let (app, by) = (&self.cluster.app(), &ChangeOrigin::daemon());
        match choice {
            0 => self.follow().await?,
            1 => {
                git_sources::unfollow(app, by, "shop").await?;
                self.frozen_at = Some(self.git.deployed().len());
            }
            2 => {
                git_sources::pause(app, by, "shop", GitPauseReason::Rollback).await?;
                self.frozen_at = Some(self.git.deployed().len());
            }
            3 => {
                git_sources::pause(app, by, "shop", GitPauseReason::User).await?;
                self.frozen_at.get_or_insert_with(|| self.git.deployed().len() + 1);
            }
            4 | 5 => {
                git_sources::resume(app, by, "shop").await?;
                self.forced += usize::from(self.frozen_at.take().is_some());
            }
            6 => {
                git_sources::check(app, by, "shop", GitCheckKind::Forced).await?;
                self.forced += 1;
            }
            7 => drop(git_sources::check(app, by, "shop", GitCheckKind::NewCommit).await?),
            8 => webhook::wake(app, "shop").await?,
            9 => self.git.history.lock().unwrap().is_down ^= true,
            10 | 11 => {
                self.cluster.elect();
                self.start_polling();
            }
            _ => self.git.history.lock().unwrap().tip += 1,
        }
        Ok(())
    }

    fn check_rules(&self, seed: u64) {
        let deployed = self.git.deployed();
        assert!(deployed.is_sorted(), "seed {seed}: an older commit is deployed: {deployed:?}");
        let repeats = deployed.windows(2).filter(|pair| pair[0] == pair[1]).count();
        assert!(repeats < self.forced, "seed {seed}: a commit is repeated unasked: {deployed:?}");
        let is_within_pause = self.frozen_at.is_none_or(|most| deployed.len() <= most);
        assert!(is_within_pause, "seed {seed}: a paused stack is deployed: {deployed:?}");
        let view = self.cluster.view();
        let Some(status) = view.git_source("shop").map(|it| &it.status) else { return };
        let running = status.running.as_ref().map_or("", |it| it.commit.as_str());
        let is_current = ["", running].contains(&status.running_output.trim());
        assert!(is_current, "seed {seed}: the output is another commit's: {status:?}");
    }

    /// Ends every outage and pause, after which the newest commit must be deployed or have an alarm.
    async fn check_convergence(&mut self, seed: u64) {
        self.git.history.lock().unwrap().is_down = false;
        if self.command(4).await.is_err() {
            self.follow().await.unwrap();
        }
        // Only the newest commit may take its time: twice, if a forced check has arrived during its deployment.
        let tip = self.git.history.lock().unwrap().tip;
        let stuck = if tip % 6 == 2 { STUCK_DEPLOY_DURATION * 2 } else { Duration::ZERO };
        self.cluster.env.clock.sleep(Duration::from_secs(1200) + stuck).await;
        self.check_rules(seed);
        let view = self.cluster.view();
        assert_eq!(self.git.deployed().last(), Some(&tip), "seed {seed}");
        assert!(!view.git_source("shop").unwrap().status.has_pending_check(), "seed {seed}");
        let alarms: Vec<_> = swarm_health::git_sources::alarms(&view).map(|it| it.name).collect();
        let expected = (tip % 3 == 2).then_some(AlarmName::GitDeployFailed);
        assert_eq!(alarms, Vec::from_iter(expected), "seed {seed}");
    }
}

async fn play(seed: u64) {
    let cluster = TestCluster::start(seed).await;
    let git = Arc::new(SimulatedGit { env: cluster.env.clone(), history: Mutex::default() });
    let mut operator = GitOperator { cluster, git, forced: 0, frozen_at: None };
    operator.start_polling();
    operator.follow().await.unwrap();
    operator.cluster.env.clock.sleep(DEPLOY_DURATION / 2).await;
    let output = operator.cluster.view().git_source("shop").unwrap().status.running_output.clone();
    assert_eq!(output.trim(), commit(0).as_str(), "seed {seed}");
    let mut random = Random(seed);
    for _ in 0..COMMANDS_PER_SEED {
        // Commands for a stack that is paused or not followed are refused, and change nothing.
        operator.command(random.below(16)).await.ok();
        let pause = Duration::from_millis(random.pick(&[700, 7_300, 45_100]));
        operator.cluster.env.clock.sleep(pause).await;
        operator.check_rules(seed);
    }
    operator.check_convergence(seed).await;
}

#[test]
fn every_commit_is_tried_once_and_none_while_the_stack_is_paused() {
    for seed in super::select_seeds(SEEDS) {
        let mut builder = tokio::runtime::Builder::new_current_thread();
        builder.enable_all().start_paused(true).build().unwrap().block_on(play(seed));
    }
}
