//! The commands of the operator, and their random sequences. A feature that meets volumes adds its commands here.

use std::time::Duration;

use super::admission_webhooks::AdmissionWebhookCommand;
use super::hosts::HOSTS;
use super::one_offs::OneOffClient;
use super::stack::{
    Access, SERVICES, ServiceFile, ServiceMode, random_constraint, random_mount, random_stack,
};

/// A seeded generator of numbers (`SplitMix64`).
#[derive(Debug)]
pub(super) struct Random(pub(super) u64);

impl Random {
    pub(super) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let value = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        value ^ (value >> 31)
    }

    pub(super) fn below(&mut self, end: usize) -> usize {
        usize::try_from(self.next() % end as u64).unwrap()
    }

    pub(super) fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        all[self.below(all.len())]
    }
}

/// A line of `volume ls`: the number is taken modulo the number of lines that the command can mean.
pub(super) type Row = usize;

#[derive(Clone, Debug)]
pub(super) enum Command {
    Deploy(Vec<ServiceFile>),
    /// Deploys the unchanged file.
    Redeploy,
    /// Deploys a file as `swarm stack deploy` does, with an entry in the stack's history.
    RecordedDeploy(Vec<ServiceFile>),
    /// `swarm stack rollback --to`, with the index of a recorded deployment.
    RollbackTo(usize),
    /// `swarm admission`, or a command that meets an admission webhook.
    Webhook(AdmissionWebhookCommand),
    RemoveStack,
    /// `swarm migrate`: the cluster forgets the stack and its volumes, and imports the replicas where they ran.
    Migrate,
    Update(&'static str, ServiceChange),
    Rollback(&'static str),
    /// Begins a canary of a service, or removes it.
    Canary(&'static str),
    /// `swarm run --like`.
    RunLike(&'static str, OneOffClient),
    Drain(usize),
    Activate(usize),
    HostOff(usize),
    HostOn(usize),
    /// Disconnects a host from the others, until `HostOn`. Its containers go on.
    Partition(usize),
    /// The host still reaches the other hosts.
    CutOffFromManagers(usize),
    /// A host is short of a resource from now on, and still starts tasks.
    Shortage(usize),
    /// The disk of a host's volumes has a fault, until `HostOn`.
    DiskFault(usize, swarm_domain::volume::fault::DiskFault),
    /// A host is shut down in order, and stays off until `HostOn`.
    Shutdown(usize),
    /// The agents enforce volume leases from now on.
    EnableLeases,
    /// `swarm backup create`.
    BackUpCluster,
    /// `swarm backup restore`, with the last backup.
    RestoreCluster,
    LeaderChange,
    /// A minute passes: cron jobs run, standby copies are updated, hosts report their volumes.
    Wait,
    Move(Row, usize),
    Copy(Row, usize),
    Standby(Row, usize),
    /// `swarm volume copy --failover`.
    Failover(Row, usize),
    Use(Row),
    Detach(Row),
    Backup(Row),
    /// Restores from the directory of backups, where the volume is or on another host.
    Restore(Row, Option<usize>),
    Remove(Row),
    /// `swarm volume prune --all`.
    Prune,
    /// `docker volume prune --all` on a host.
    EnginePrune(usize),
    /// The second command comes after a delay, while the first one or its effects go on.
    Interrupted(Box<Self>, Duration, Box<Self>),
}

#[derive(Clone, Debug)]
pub(super) enum ServiceChange {
    Image,
    /// An image that does not exist, so that the update rolls back.
    MissingImage,
    Scale(u64),
    Constraint(Option<String>),
    /// Adds a mount, changes it, or removes the same one.
    Mount((&'static str, Access)),
    /// Removes the labels that request failover.
    NoFailover,
    /// Changes or removes the schedule of a job.
    Schedule(Option<&'static str>),
}

impl Command {
    /// The same command with one detail less.
    pub(super) fn simpler(&self) -> Vec<Self> {
        match self {
            Self::Interrupted(first, _, second) => vec![(**first).clone(), (**second).clone()],
            Self::Deploy(services) => {
                let variants = services.iter().enumerate().flat_map(|(index, service)| {
                    let simpler = service.simpler().into_iter().map(Some);
                    std::iter::once(None).chain(simpler).map(move |replacement| {
                        let mut services = services.clone();
                        services.splice(index..=index, replacement);
                        Self::Deploy(services)
                    })
                });
                variants.collect()
            }
            _ => Vec::new(),
        }
    }
}

/// The sequence of a seed.
pub(super) fn sequence(seed: u64) -> Vec<Command> {
    let random = &mut Random(seed);
    let mut commands = vec![Command::Deploy(random_stack(random))];
    if random.below(2) == 0 {
        commands.push(Command::Backup(random.below(60)));
    }
    commands.extend((0..8 + random.below(12)).map(|_| command(random)));
    let has_cron_job = |command: &Command| match command {
        Command::Deploy(file) => file.iter().any(|it| it.mode == ServiceMode::Cron),
        _ => false,
    };
    // These commands come last, so that each seed keeps the sequence with which it has found a fault.
    if commands.iter().any(has_cron_job) {
        let schedule = random.pick(&[None, None, Some("*/2 * * * *"), Some("@every 45s")]);
        commands.push(Command::Update("job", ServiceChange::Schedule(schedule)));
        commands.push(
            random.pick(&[&Command::Wait, &Command::Rollback("job"), &Command::Redeploy]).clone(),
        );
    }
    commands
}

fn command(random: &mut Random) -> Command {
    let (host, row) = (random.below(HOSTS), random.below(60));
    let service = SERVICES[random.below(3).min(random.below(3))];
    match random.below(44) {
        0 => Command::Deploy(random_stack(random)),
        1..4 => Command::Redeploy,
        4 => Command::RemoveStack,
        5..11 => Command::Update(service, change(random)),
        11 => Command::Rollback(service),
        12 => Command::Canary(service),
        13 => Command::Drain(host),
        14 => Command::Activate(host),
        15..17 => Command::HostOff(host),
        17..20 => Command::HostOn(host),
        20 => Command::LeaderChange,
        21..23 => Command::Wait,
        23..26 => Command::Move(row, host),
        26 => Command::Copy(row, host),
        27..29 => Command::Standby(row, host),
        29..31 => Command::Use(row),
        31..33 => Command::Detach(row),
        33..35 => Command::Backup(row),
        35..37 => Command::Restore(row, (random.below(3) == 0).then_some(host)),
        37 => Command::Remove(row),
        38 => Command::Prune,
        39 => Command::EnginePrune(host),
        _ => interrupted(random, row, host, service),
    }
}

fn change(random: &mut Random) -> ServiceChange {
    match random.below(8) {
        0 => ServiceChange::Image,
        1 => ServiceChange::MissingImage,
        2..5 => ServiceChange::Scale(random.pick(&[0, 0, 1, 1, 2, 3])),
        5 => ServiceChange::Constraint(Some(random_constraint(random))),
        6 => ServiceChange::Constraint(None),
        _ => ServiceChange::Mount(random_mount(random)),
    }
}

fn interrupted(random: &mut Random, row: Row, host: usize, service: &'static str) -> Command {
    let first = match random.below(8) {
        0 => Command::Standby(row, host),
        1 => Command::Restore(row, None),
        2 => Command::Redeploy,
        _ => Command::Move(row, host),
    };
    let second = match random.below(9) {
        0 | 1 => Command::HostOff(random.below(HOSTS)),
        2 | 3 => Command::LeaderChange,
        4 => Command::Update(service, change(random)),
        5 => Command::Move(row, random.below(HOSTS)),
        6 => Command::RemoveStack,
        7 => Command::Prune,
        _ => Command::Deploy(random_stack(random)),
    };
    let delay = Duration::from_millis(random.next() % 900);
    Command::Interrupted(Box::new(first), delay, Box::new(second))
}
