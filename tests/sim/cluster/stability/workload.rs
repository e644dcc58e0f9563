//! The services of every case, and the user's operations on them.

use serde_json::{Value, json};

use super::*;
use crate::case::{Operation, Topology};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Workload {
    /// Runs at most once, and is tied to its host by a local volume.
    Database,
    /// Has two replicas, one of them beside the database. A replica works only if it reaches the database.
    App,
    /// Runs at most once, on any host, as with a network share.
    Writer,
    /// Has one replica, which only workers may run.
    Backend,
    Global,
}

impl Workload {
    pub(super) const ALL: [Self; 5] =
        [Self::Database, Self::App, Self::Writer, Self::Backend, Self::Global];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Database => "database",
            Self::App => "app",
            Self::Writer => "writer",
            Self::Backend => "backend",
            Self::Global => "global",
        }
    }

    pub(super) const fn is_once(self) -> bool {
        matches!(self, Self::Database | Self::Writer)
    }

    pub(super) const fn may_run_on(self, host: Host, topology: Topology) -> bool {
        match self {
            Self::Database => host == topology.database,
            Self::Backend => host >= topology.managers,
            Self::App | Self::Writer | Self::Global => true,
        }
    }

    fn first_hosts(self, topology: Topology) -> Vec<Host> {
        match self {
            Self::Database => vec![topology.database],
            Self::App => vec![topology.database, second_app_host(topology)],
            Self::Writer => vec![topology.writer],
            Self::Backend => vec![topology.managers],
            Self::Global => (0..topology.managers + topology.workers).collect(),
        }
    }

    fn spec(self) -> Value {
        let container =
            json!({"Image": "web:1", "Args": ["serve"], "Healthcheck": {"Test": ["CMD", "true"]}});
        let mut spec = json!({"Name": self.name(), "Mode": {"Replicated": {"Replicas": 1}}, "TaskTemplate": {"ContainerSpec": container}});
        if self.is_once() {
            spec["Labels"] = json!({"swarm.once": "true"});
        }
        match self {
            Self::Database => {
                let mount = json!({"Type": "volume", "Source": "data", "Target": "/data"});
                spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = json!([mount]);
            }
            Self::App => {
                spec["Mode"]["Replicated"]["Replicas"] = json!(2);
                spec["Labels"] =
                    json!({"swarm.route": "http://app.test", "swarm.route.port": "80"});
            }
            Self::Writer => {}
            Self::Backend => {
                spec["TaskTemplate"]["Placement"] = json!({"Constraints": ["node.role == worker"]})
            }
            Self::Global => spec["Mode"] = json!({"Global": {}}),
        }
        spec
    }
}

const fn second_app_host(topology: Topology) -> Host {
    if topology.database == 0 { 1 } else { 0 }
}

impl World {
    /// Starts each service on its first hosts, by pausing the others meanwhile.
    pub(super) fn deploy_workload(&mut self, topology: Topology) {
        self.pass(Duration::from_secs(1));
        let Some((leader, _)) = self.leader() else {
            return self.violate("liveness: nobody leads");
        };
        let (user, hosts) = (self.user(leader, 2), self.servers.len());
        self.servers[leader].spawn(async move {
            for service in Workload::ALL {
                for host in 0..hosts {
                    let is_wanted = service.first_hosts(topology).contains(&host);
                    while !set_availability(&user, host, if is_wanted { "active" } else { "pause" })
                        .await
                    {
                        user.env.clock.sleep(STEP).await;
                    }
                }
                user.request("create", "POST", "/services/create", Some(&service.spec())).await;
                user.env.clock.sleep(2 * STEP).await;
            }
        });
        self.until(CONVERGENCE_TIMEOUT, "the services did not start", |world| {
            world.view().is_some_and(|it| it.services.len() == Workload::ALL.len())
                && world.is_in_desired_state()
        });
        // The first fault begins at any phase of the heartbeats and probes.
        let rest = Duration::from_millis(4_000 + 50 * self.rng.below(40));
        self.pass(rest);
    }
}

impl CaseRun<'_> {
    /// Sends the case's operation to the leader every other second, until it is accepted.
    pub(super) fn try_operation(&mut self) {
        let Some((operation, at)) = self.case.operation else { return };
        let is_due =
            self.elapsed().checked_sub(at).is_some_and(|it| it.as_millis().is_multiple_of(2_000));
        if !is_due || self.is_operation_accepted.load(Ordering::Relaxed) {
            return;
        }
        let Some(leader) = self.acting_leader() else { return };
        let (user, topology) = (self.world.user(leader, 3), self.case.topology);
        let is_accepted = Arc::clone(&self.is_operation_accepted);
        self.world.servers[leader].spawn(async move {
            let succeeded = operate(&user, operation, topology).await;
            is_accepted.fetch_or(succeeded, Ordering::Relaxed);
        });
    }
}

async fn operate(user: &User, operation: Operation, topology: Topology) -> bool {
    let scale = |replicas: u64| {
        move |spec: &mut Value| spec["Mode"]["Replicated"]["Replicas"] = json!(replicas)
    };
    let order = match operation {
        Operation::Drain => {
            return set_availability(user, second_app_host(topology), "drain").await;
        }
        Operation::ScaleUp => return edit(user, "/services/app", scale(4)).await,
        Operation::ScaleDown => return edit(user, "/services/app", scale(1)).await,
        Operation::Update => "stop-first",
        Operation::UpdateStartFirst => "start-first",
    };
    let update = |spec: &mut Value| {
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = json!("web:2");
        spec["UpdateConfig"] = json!({"Parallelism": 1, "Order": order});
    };
    edit(user, "/services/app", update).await && edit(user, "/services/writer", update).await
}

async fn set_availability(user: &User, host: Host, availability: &str) -> bool {
    edit(user, &format!("/nodes/host-{host}"), |spec| spec["Availability"] = json!(availability))
        .await
}

/// Changes the spec of a node or a service, and returns whether that was accepted.
async fn edit(user: &User, path: &str, change: impl FnOnce(&mut Value)) -> bool {
    let Some(object) = user.request("inspect", "GET", path, None).await else { return false };
    let mut spec = object["Spec"].clone();
    change(&mut spec);
    let path = format!("{path}/update?version={}", object["Version"]["Index"]);
    spec == object["Spec"] || user.request("update", "POST", &path, Some(&spec)).await.is_some()
}
