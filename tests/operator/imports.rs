//! Sequences that begin with a stack that `swarm migrate` has imported with its IDs. Its replicas must stay with their data
//! through all later commands, like those that the cluster has placed itself.
//!
//! Some of the sequences also restore the cluster.

use std::time::Duration;

use swarm_app::{ChangeOrigin, Error, services};
use swarm_domain::service::import::{ImportedReplica, ImportedReplicaState};
use swarm_domain::task::Slot;
use swarm_domain::{ServiceSpec, Task};
use swarm_state::{Change, ObjectKey, Precondition, State};

use super::commands::{Command, sequence};
use super::restores::sequence_with_restore;
use super::{Operator, check_sequences};

const SEEDS: std::ops::Range<u64> = 0..60;
const RESTORE_SEEDS: std::ops::Range<u64> = 0..15;

/// Returns the replicas of a service that have a node.
fn replicas(state: &State, name: &str) -> Vec<ImportedReplica> {
    let id = state.service_named(name).unwrap().id;
    let replica = |task: &Task| {
        let slot = if let Slot::Number(number) = task.slot { Some(number) } else { None };
        Some(ImportedReplica {
            slot,
            node: task.node?,
            state: ImportedReplicaState::Running,
            not_before: None,
            cluster_volumes: task
                .cluster_volumes
                .iter()
                .map(|it| {
                    (
                        it.source.clone(),
                        state.cluster_volumes.get(&it.volume).unwrap().spec.name.clone(),
                    )
                })
                .collect(),
        })
    };
    let mut all: Vec<_> = state
        .tasks
        .values()
        .filter(|it| it.service == id && it.is_live())
        .filter_map(|it| replica(it))
        .collect();
    all.sort_by_key(ImportedReplica::task_slot);
    all
}

impl Operator {
    pub(super) async fn migrate(&self) -> Result<(), Error> {
        let (before, clock) = (self.cluster.view(), &self.cluster.env.clock);
        let specs = before.user_services().filter_map(|it| before.current_spec(it));
        let mut specs: Vec<_> = specs.map(|it| ServiceSpec::clone(it)).collect();
        specs.sort_by_key(|spec| {
            !spec.tied_volumes(Slot::Number(1)).iter().any(|it| it.tie.is_writer())
        });
        // Docker Swarm has no cron jobs, and a running job prevents a migration.
        let (jobs, specs): (Vec<_>, Vec<_>) = specs.into_iter().partition(|it| it.mode.is_job());
        Box::pin(self.call_plain(&Command::RemoveStack)).await?;
        clock.sleep(Duration::from_secs(30)).await;
        let forget =
            |id| Change::Delete { key: ObjectKey::Claim(id), expect: Precondition::Present };
        let claims: Vec<_> = self.cluster.view().claims.values().map(|it| forget(it.id)).collect();
        if !claims.is_empty() {
            self.cluster.store().propose(None, claims, Duration::from_secs(1)).await.unwrap();
        }
        let app = self.cluster.app();
        for spec in &specs {
            // The addresses that the service had are free again, unless another imported service has taken one.
            let kept =
                before.service_named(&spec.name).unwrap().virtual_ips.iter().filter_map(|it| {
                    Some((
                        before.networks.get(&it.network)?.name.clone(),
                        it.addr.to_string().parse().ok()?,
                    ))
                });
            // Some replicas still wait for their restart delay.
            let due = clock.now().after(Duration::from_secs(5));
            let waiting = replicas(&before, &spec.name)
                .into_iter()
                .zip([None, Some(due)].into_iter().cycle());
            let waiting =
                waiting.map(|(replica, not_before)| ImportedReplica { not_before, ..replica });
            let import = services::ServiceImport {
                replicas: waiting.collect(),
                virtual_ips: kept.collect(),
            };
            let id = before.service_named(&spec.name).unwrap().id;
            let by = ChangeOrigin { import_id: Some(id.to_string()), ..ChangeOrigin::daemon() };
            let draft = services::draft(&app, &by).await?.importing(&by, import)?;
            services::create(&app, &by, &draft, spec.clone()).await?;
            assert_eq!(self.cluster.view().service_named(&spec.name).unwrap().id, id);
        }
        clock.sleep(Duration::from_secs(30)).await;
        for spec in specs
            .iter()
            .filter(|spec| spec.tied_sources(&spec.labels).iter().all(|it| it.tie.is_writer()))
        {
            let (ran, runs) =
                (replicas(&before, &spec.name), replicas(&self.cluster.view(), &spec.name));
            if !ran.iter().all(|it| runs.contains(it)) {
                self.cluster
                    .world()
                    .oracle
                    .report(format!("an imported replica changes its node: {}", spec.name));
            }
        }
        for job in jobs {
            self.put(job).await?;
        }
        Ok(())
    }
}

/// Inserts a migration after the deployment with which a sequence begins.
fn with_migration(mut commands: Vec<Command>) -> Vec<Command> {
    if matches!(commands[0], Command::Deploy(_)) {
        commands.insert(1, Command::Migrate);
    }
    commands
}

#[test]
fn imported_replicas_keep_their_nodes_and_their_data() {
    let seeds = super::select_seeds(SEEDS);
    let count = seeds.end - seeds.start;
    assert_eq!(
        check_sequences(seeds, |seed| with_migration(sequence(seed))).get("migrate"),
        Some(&count)
    );
}

#[test]
fn imported_replicas_keep_their_data_through_a_restore_of_the_cluster() {
    let seeds = super::select_seeds(RESTORE_SEEDS);
    assert!(
        check_sequences(seeds, |seed| with_migration(sequence_with_restore(seed)))
            .contains_key("migrate")
    );
}
