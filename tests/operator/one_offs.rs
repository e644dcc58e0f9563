//! One-off tasks (`swarm run --like`) amid the operator's commands. They write to their service's volumes like its own
//! tasks, so the oracle judges them alike.

use std::time::Duration;

use swarm_app::services::one_off::{self, OneOffRequest};
use swarm_app::{ChangeOrigin, Error};
use swarm_domain::service::one_off::OneOffCommand;

use super::commands::{Command, Random, sequence};
use super::stack::SERVICES;
use super::{Operator, check_sequences};

/// The seeds of the sequences with one-off tasks.
const SEEDS: std::ops::Range<u64> = 0..120;
/// A seed in which a one-off task that only reads a volume loses its host.
const RARE_SEED: u64 = 499;

/// The way in which the client of a one-off task behaves.
#[derive(Clone, Copy, Debug)]
pub(super) enum OneOffClient {
    /// The client stays until the command ends.
    Stays,
    /// The client disappears while the command runs.
    Vanishes,
}

impl Operator {
    /// Starts a one-off task, which continues during the next commands.
    pub(super) async fn run_like(&self, service: &str, client: OneOffClient) -> Result<(), Error> {
        let app = self.cluster.app();
        let command =
            OneOffCommand { arguments: vec!["sh".to_owned()], ..OneOffCommand::default() };
        let request = OneOffRequest { service: service.to_owned(), slot: None, command };
        let session = one_off::create(&app, &ChangeOrigin::daemon(), &request).await?;
        let prepared =
            app.env.clock.timeout(Duration::from_secs(20), session.wait_until_prepared());
        prepared.await.map_err(|_| Error::unavailable("the user has given up"))??;
        session.start().await?;
        if matches!(client, OneOffClient::Stays) {
            // The session ends with its manager.
            app.scope.spawn("one-off task", async move {
                drop(session.wait_for(|task| task.status.state.is_terminal()).await);
                session.finish().await;
            });
        }
        Ok(())
    }

    /// Checks that no one-off task is left once all have had the time to end, and that none has left a volume claim.
    pub(super) async fn check_one_offs_are_removed(&self) -> Result<(), String> {
        if self.cluster.view().one_offs().next().is_some() {
            self.cluster.env.clock.sleep(Duration::from_secs(90)).await;
        }
        let view = self.cluster.view();
        let services = view.one_offs().map(|(service, _)| &service.name);
        let claims = view.claims.values().map(|it| &it.service).filter(|it| it.contains("-run-"));
        let left = services.chain(claims).next();
        left.map_or(Ok(()), |name| Err(format!("a one-off task is left: {name}")))
    }
}

/// The ordinary sequence of a seed, with one-off tasks before and during its commands.
fn sequence_with_one_offs(seed: u64) -> Vec<Command> {
    let random = &mut Random(!seed);
    let mut commands = Vec::new();
    for command in sequence(seed) {
        let client =
            random.pick(&[OneOffClient::Stays, OneOffClient::Stays, OneOffClient::Vanishes]);
        let run = Command::RunLike(SERVICES[random.below(3).min(random.below(3))], client);
        let delay = Duration::from_millis(random.next() % 300);
        match random.below(5) {
            0 | 1 => commands.extend([run, command]),
            2 if !matches!(command, Command::Interrupted(..)) => {
                commands.push(Command::Interrupted(Box::new(command), delay, Box::new(run)));
            }
            _ => commands.push(command),
        }
    }
    commands
}

#[test]
fn one_off_tasks_use_only_current_data_and_are_removed() {
    let seeds = super::select_seeds(SEEDS);
    let count = seeds.end - seeds.start;
    let successes = check_sequences(seeds.chain([RARE_SEED]), sequence_with_one_offs);
    assert!(successes.get("run") >= Some(&count), "one-off tasks rarely start: {successes:?}");
}
