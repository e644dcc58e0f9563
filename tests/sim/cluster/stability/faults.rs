//! Applies the faults of a case. The condition of each machine and link follows from all active faults, so that they may overlap.

use swarm_runtime::model::EngineAvailability;

use super::*;
use crate::case::{CaseFault, Failure, HostRole};
use crate::cluster::engine::EngineFaults;
use crate::net::{KEEP_ALIVE, LinkConditions};

#[derive(Default)]
pub(super) struct ActiveFaults {
    active: Vec<(Host, CaseFault)>,
    /// When a fault last began or ended.
    pub(super) changed_at: Duration,
}

impl ActiveFaults {
    pub(super) fn has(&self, host: Host, any_of: &[Failure]) -> bool {
        self.active.iter().any(|(at, it)| *at == host && any_of.contains(&it.failure))
    }

    pub(super) fn has_anywhere(&self, failure: Failure) -> bool {
        self.active.iter().any(|(_, it)| it.failure == failure)
    }

    pub(super) const fn is_any_active(&self) -> bool {
        !self.active.is_empty()
    }

    /// The hosts whose containers a fault has ended or halted in the step before `now`, or still does.
    pub(super) fn struck(&self, now: Duration) -> Vec<Host> {
        let strikes = |it: &CaseFault| match it.failure {
            Failure::ContainersKilled | Failure::EngineStopped => now <= it.at + STEP,
            other => {
                matches!(other, Failure::HostKilled | Failure::HostStopped | Failure::HostHung)
            }
        };
        self.active.iter().filter(|(_, it)| strikes(it)).map(|(host, _)| *host).collect()
    }

    fn link(&self, from: Host, to: Host, hosts: usize, now: Duration) -> LinkConditions {
        let either = |failure| self.has(from, &[failure]) || self.has(to, &[failure]);
        let drops_next = |one: Host, other| {
            (one + 1) % hosts == other && self.has(one, &[Failure::LinkDropping])
        };
        let drops_all = either(Failure::NetworkDropping)
            || either(Failure::HostHung)
            || self.has(from, &[Failure::OutboundDropping])
            || self.has(to, &[Failure::InboundDropping])
            || drops_next(from, to)
            || drops_next(to, from);
        // Without acknowledgements, a TCP connection soon carries nothing in the open direction either.
        let has_timed_out = self.active.iter().any(|(host, it)| {
            matches!(it.failure, Failure::InboundDropping | Failure::OutboundDropping)
                && [from, to].contains(host)
                && now >= it.at + KEEP_ALIVE
        });
        LinkConditions {
            is_cut: drops_all || has_timed_out || either(Failure::ControlPortDropping),
            is_overlay_cut: drops_all || either(Failure::OverlayPortDropping),
            lost: if either(Failure::NetworkLossy) { 100 } else { 0 },
            broken: if either(Failure::ControlPortRejecting) { 1_000 } else { 0 },
            delay: if either(Failure::NetworkSlow) {
                (100, 200)
            } else {
                LinkConditions::GOOD.delay
            },
        }
    }
}

impl CaseRun<'_> {
    /// Begins and ends the faults that are due, and makes the active ones last for another step.
    pub(super) fn apply_faults(&mut self) {
        let (now, case, hosts) = (self.elapsed(), self.case, self.world.servers.len());
        let ended = self.faults.active.extract_if(.., |(_, it)| it.at + it.lasts <= now);
        let mut changed: Vec<Host> = ended.map(|(host, _)| host).collect();
        for fault in case.faults.iter().filter(|it| it.at == now) {
            for host in self.hosts_with(fault.role) {
                self.strike(host, fault.failure);
                self.faults.active.push((host, *fault));
                changed.push(host);
            }
        }
        for host in changed {
            self.faults.changed_at = now;
            self.configure(host);
            self.configure_links(host);
        }
        for (host, _) in self.faults.active.iter().filter(|(_, it)| it.at + KEEP_ALIVE == now) {
            self.configure_links(*host);
        }
        (0..hosts).for_each(|host| self.sustain(host));
    }

    fn hosts_with(&self, role: HostRole) -> Vec<Host> {
        let topology = self.case.topology;
        match role {
            HostRole::Leader => vec![self.acting_leader().unwrap_or(0)],
            HostRole::Writer => vec![topology.writer],
            HostRole::Database => vec![topology.database],
            HostRole::Workers => (topology.managers..self.world.servers.len()).collect(),
        }
    }

    /// Carries out what a fault does once.
    fn strike(&mut self, host: Host, failure: Failure) {
        let responds = self.daemon_acts(host);
        let server = &mut self.world.servers[host];
        match failure {
            Failure::DaemonStopped if responds => server.shut_down(Death::Aborted),
            Failure::HostStopped if responds => server.shut_down(Death::PowerCut),
            Failure::DaemonKilled | Failure::DaemonStopped if server.is_running() => {
                server.kill(Death::Aborted)
            }
            Failure::HostKilled | Failure::HostStopped => server.kill(Death::PowerCut),
            Failure::WatchdogKilled => server.watchdog.kill(),
            Failure::ContainersKilled | Failure::EngineStopped => server.engine.model.end_all(),
            _ if WATCHDOG_HANGS.contains(&failure) => server.watchdog.set_hung(true),
            _ => {}
        }
        self.world.apis.retain(|host, _| self.world.servers[*host].manager().is_some());
    }

    /// Sets the condition of a host's engine and disks.
    fn configure(&self, host: Host) {
        let server = &self.world.servers[host];
        let has = |failure| self.faults.has(host, &[failure]);
        server.engine.set_faults(|it| {
            it.hangs = has(Failure::EngineHung);
            it.takes =
                if has(Failure::EngineSlow) { (500, 4_000) } else { EngineFaults::GOOD.takes };
        });
        let is_down = has(Failure::EngineKilled) || has(Failure::EngineStopped);
        server.engine.model.set_availability(if is_down {
            EngineAvailability::Down
        } else {
            EngineAvailability::Available
        });
        for disk in [&server.disk, &server.data] {
            disk.set_latency(has(Failure::DiskSlow).then_some((100, 300)));
        }
    }

    fn configure_links(&self, host: Host) {
        let hosts = self.world.servers.len();
        for (from, to) in
            (0..hosts).filter(|it| *it != host).flat_map(|it| [(host, it), (it, host)])
        {
            self.world
                .net
                .set_link(from, to, |it| *it = self.faults.link(from, to, hosts, self.elapsed()));
        }
    }

    /// Keeps a host's processes paused or ended, or lets them return.
    fn sustain(&mut self, host: Host) {
        let has = |any_of: &[Failure]| self.faults.has(host, any_of);
        let now = self.world.now;
        let server = &mut self.world.servers[host];
        let is_starved = has(&[Failure::DaemonSlow]) && now.subsec_millis() >= 250;
        if server.is_running() && (is_starved || has(&DAEMON_HANGS)) {
            server.paused_until = now + STEP;
        }
        if !has(&WATCHDOG_HANGS) {
            server.watchdog.set_hung(false);
        }
        if let Some(agent) = server.agent() {
            agent.set_shortage(if has(&[Failure::DiskFull]) { "no space" } else { "" }.to_owned());
        }
        if has(&DAEMON_IS_GONE) {
            self.world.back_at.remove(&host);
        } else if !server.is_running() {
            self.world.back_at.entry(host).or_insert(now);
        }
    }

    pub(super) fn daemon_acts(&self, host: Host) -> bool {
        self.world.servers[host].agent().is_some() && !self.faults.has(host, &DAEMON_HANGS)
    }
}

const DAEMON_HANGS: [Failure; 3] = [Failure::DaemonHung, Failure::ProcessesHung, Failure::HostHung];
const WATCHDOG_HANGS: [Failure; 3] =
    [Failure::WatchdogHung, Failure::ProcessesHung, Failure::HostHung];
const DAEMON_IS_GONE: [Failure; 4] =
    [Failure::DaemonKilled, Failure::DaemonStopped, Failure::HostKilled, Failure::HostStopped];
