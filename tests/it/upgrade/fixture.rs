//! This release must open the state directories of managers that earlier releases wrote: record,
//! key, snapshot, log, backup. `scripts/release/make-fixture.sh` creates such a fixture; existing ones
//! never change.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::{Cluster, Format, Meta, RaftId, Timestamp};
use swarm_env::{AsyncTaskScope, Env};
use swarm_planner::{LeaderObservations, ObjectsToReplan};
use swarm_raft::{CompactionPolicy, PeerError, PeerTransport, RaftPeer, RaftSettings, archive};
use swarm_state::{Object, State, View};
use swarm_wire::manager::{ProposeReply, ProposeRequest};

/// State directories, each with the commit whose binary wrote it, and the format of its state.
const FIXTURES: [(&str, Format, &[u8]); 8] = [
    ("9e678f097c8f", Format::FIRST, include_bytes!("state-9e678f097c8f.tar.gz")),
    ("6eecc323b5ce", Format(2), include_bytes!("state-6eecc323b5ce.tar.gz")),
    ("ebdc58306625", Format(3), include_bytes!("state-ebdc58306625.tar.gz")),
    ("2d53dc57365b", Format(4), include_bytes!("state-2d53dc57365b.tar.gz")),
    ("2ad97cf790c3", Format(5), include_bytes!("state-2ad97cf790c3.tar.gz")),
    ("43aefb8fa9fa", Format(6), include_bytes!("state-43aefb8fa9fa.tar.gz")),
    ("71fe475a8846", Format(7), include_bytes!("state-71fe475a8846.tar.gz")),
    ("eabf023404be", Format(8), include_bytes!("state-eabf023404be.tar.gz")),
];

/// The passphrase of the fixtures' backups.
const PASSPHRASE: &[u8] = b"correct horse battery";

fn unpack(tar: &[u8], into: &Path) {
    let mut command = Command::new("tar");
    command.args(["-xzf", "-", "-C"]).arg(into).stdin(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(tar).unwrap();
    assert!(child.wait().unwrap().success());
}

/// The log's settings, from the record `node.json`.
fn settings(dir: &Path) -> RaftSettings {
    let record = std::fs::read(dir.join("node.json")).unwrap();
    let record: serde_json::Value = serde_json::from_slice(&record).unwrap();
    assert_eq!(record["format"], 1);
    let folder = record["raft-folder"].as_str().unwrap();
    RaftSettings {
        dir: dir.join(folder),
        raft_id: RaftId(record["raft"].as_u64().unwrap()),
        node: record["node"].as_str().unwrap().parse().unwrap(),
        addr: record["advertise"].as_str().unwrap().parse().unwrap(),
        timing: Timing::DEFAULT,
        key: std::fs::read(dir.join("raft.key")).unwrap().try_into().unwrap(),
        compaction: CompactionPolicy::DEFAULT,
    }
}

fn holds(view: &View, format: Format, replicas: u64) {
    assert_eq!(view.format(), format);
    let service = view.service_named("web").unwrap();
    let spec = view.current_spec(service).unwrap();
    assert_eq!((spec.replicas(), spec.labels["a"].as_str()), (Some(replicas), "b"));
    assert_eq!(view.secrets_named("key").unwrap().data.expose(), b"a secret\n");
    assert_eq!(view.managers().count(), 1);
}

/// All objects, with the cluster's format and revision blanked.
fn objects(view: &View) -> Vec<Object> {
    let blanked = |object| match object {
        Object::Cluster(it) => {
            let (format, meta) = (Format::FIRST, Meta::default());
            Object::Cluster(Arc::new(Cluster { format, meta, ..Cluster::clone(&it) }))
        }
        other => other,
    };
    view.objects().map(blanked).collect()
}

/// The first plan of this release applies, stops no task, and gives the service what its format may have lacked.
fn plans_without_loss(view: &View, release: &str) {
    let observed =
        LeaderObservations { now: view.clock, leader_since: view.clock, ..Default::default() };
    let mut state = State::clone(view);
    for batch in swarm_planner::plan(view, &observed, &ObjectsToReplan::All).changes {
        swarm_state::fixtures::commit(&mut state, batch).0.unwrap();
    }
    for task in view.tasks.values().filter(|it| it.is_live()) {
        assert!(state.task(task.id).is_some_and(|it| it.is_live()), "{release}: {task:?}");
    }
    assert!(!state.service_named("web").unwrap().virtual_ips.is_empty(), "{release}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_directories_of_earlier_releases_are_opened() {
    for (release, format, tar) in FIXTURES {
        let dir = tempfile::tempdir().unwrap();
        unpack(tar, dir.path());
        let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
        let at = || settings(dir.path());
        let salvaged = swarm_raft::salvage(&at(), &env, &scope).await.unwrap();
        holds(&salvaged.view, format, 3);
        assert!(salvaged.view.configs_named("later").is_some(), "{release}: the log's end");

        let member = swarm_raft::start(at(), env.clone(), Arc::new(NoPeers), &scope).await.unwrap();
        let mut leadership = member.store().leadership();
        let limit = Duration::from_secs(30);
        env.clock.timeout(limit, leadership.wait_for(|now| now.is_self)).await.unwrap().unwrap();
        member.store().propose(None, Vec::new(), limit).await.unwrap();
        let raised = format.max(Format::OLDEST);
        holds(&member.store().view(), raised, 3);
        assert_eq!(objects(&member.store().view()), objects(&salvaged.view), "{release}");
        plans_without_loss(&member.store().view(), release);
        let before = salvaged.last;
        member.shutdown().await;
        let again = swarm_raft::salvage(&at(), &env, &scope).await.unwrap();
        assert!(again.last > before, "{release}: it was written to");
        holds(&again.view, raised, 3);

        let backup = std::fs::read(dir.path().join("backup.swarm")).unwrap();
        let (summary, state) = archive::read(&backup, PASSPHRASE).unwrap();
        assert!(summary.created > Timestamp(0));
        holds(&View::new(state), format, 2);
    }
}

/// The connections to the other members, which do not exist here.
#[derive(Debug)]
struct NoPeers;

impl NoPeers {
    fn none<T>(to: RaftPeer) -> Result<T, PeerError> {
        Err(PeerError::Unreachable { addr: to.addr, reason: "nobody is there".to_owned() })
    }
}

#[async_trait]
impl PeerTransport for NoPeers {
    async fn vote(&self, to: RaftPeer, _: Bytes, _: Duration) -> Result<Bytes, PeerError> {
        Self::none(to)
    }

    async fn append(&self, to: RaftPeer, _: Bytes, _: Duration) -> Result<Bytes, PeerError> {
        Self::none(to)
    }

    async fn transfer(&self, to: RaftPeer, _: Bytes, _: Duration) -> Result<Bytes, PeerError> {
        Self::none(to)
    }

    async fn snapshot(
        &self,
        to: RaftPeer,
        _: Bytes,
        _: Bytes,
        _: Duration,
    ) -> Result<Bytes, PeerError> {
        Self::none(to)
    }

    async fn propose(
        &self,
        to: RaftPeer,
        _: ProposeRequest,
        _: Duration,
    ) -> Result<ProposeReply, PeerError> {
        Self::none(to)
    }

    async fn read_index(&self, to: RaftPeer, _: Duration) -> Result<u64, PeerError> {
        Self::none(to)
    }

    async fn closed(&self, _: RaftPeer) {
        std::future::pending().await
    }
}
