//! The processes that write, are killed, and report the state that they find: this test binary,
//! started again.
//!
//! The processes print lines that begin with `@`: the next operation, each acknowledgement, and the
//! state found at the start. A process prints each line before its next call to the disk.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use swarm_domain::cluster::timing::Timing;
use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::{Config, ConfigId, Meta, NodeId, RaftId};
use swarm_env::disk::{LogStorageFormat, OpenError, RaftLogRecord, RaftLogStorageBackend};
use swarm_env::{
    AsyncTaskScope, Env, FileSystemStorage, InjectedBug, InjectedFaults, StorageDevice, files,
};
use swarm_raft::{
    CompactionPolicy, Error, PeerError, PeerTransport, ProposeError, RaftMemberHandle, RaftPeer,
};
use swarm_state::{Change, Object, Precondition, View};
use swarm_wire::manager::{ProposeReply, ProposeRequest};

use crate::rng::Rng;

pub(crate) const ROLE: &str = "SWARM_POWER_ROLE";
pub(crate) const DIR: &str = "SWARM_POWER_DIR";
pub(crate) const KIND: &str = "SWARM_POWER_KIND";
pub(crate) const SEED: &str = "SWARM_POWER_SEED";
/// The number of the first entry to write.
pub(crate) const FIRST: &str = "SWARM_POWER_FIRST";
/// The number of entries to write; unlimited if absent.
pub(crate) const COUNT: &str = "SWARM_POWER_COUNT";
/// The name of a bug to inject.
pub(crate) const CANARY: &str = "SWARM_POWER_CANARY";

const TIMEOUT: Duration = Duration::from_secs(20);

fn report(line: &str) {
    let mut out = std::io::stdout().lock();
    // The test runner writes to the same pipe and may leave a line open, so that a line break comes
    // first.
    writeln!(out, "\n@ {line}").unwrap();
    out.flush().unwrap();
}

/// Prints the program's warnings as lines of the process.
struct Warnings;

impl std::io::Write for Warnings {
    fn write(&mut self, text: &[u8]) -> std::io::Result<usize> {
        report(&format!("log {}", String::from_utf8_lossy(text).trim()));
        Ok(text.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

fn env_var(name: &str) -> Option<String> {
    std::env::var(name).ok()
}

fn number(name: &str) -> Option<u64> {
    env_var(name).map(|text| text.parse().unwrap())
}

/// Runs one of the processes instead of a test, if the environment names a role.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process() {
    let Some(role) = env_var(ROLE) else { return };
    let warnings = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_ansi(false);
    warnings.with_writer(|| Warnings).init();
    let dir = PathBuf::from(env_var(DIR).unwrap());
    let kind: LogStorageFormat = env_var(KIND).unwrap().parse().unwrap();
    let device = FileSystemStorage::new(kind);
    let bug = env_var(CANARY).map(|name| {
        InjectedBug::RAFT
            .into_iter()
            .chain([InjectedBug::FloorIgnored])
            .find(|bug| format!("{bug:?}") == name)
            .unwrap()
    });
    let faults = bug.map_or(InjectedFaults::NONE, InjectedFaults::with);
    let env = Env { device: Arc::new(device), faults, ..Env::system() };
    match role.as_str() {
        "log" => log(&device, &dir),
        "manager" => manager(&env, &dir).await,
        "check" => check(&env, &dir).await,
        "file" => file(&dir),
        other => panic!("what is {other}?"),
    }
}

/// The bytes that an operation writes at an index.
fn content(operation: u64, index: u64) -> Vec<u8> {
    let mut rng = Rng::new(operation ^ index.rotate_left(32));
    let mut bytes = operation.to_le_bytes().to_vec();
    let length = if rng.with_probability(20) { 4_088 } else { rng.index(600) };
    bytes.resize(8 + length, 0);
    bytes[8..].fill_with(|| rng.next().to_le_bytes()[0]);
    bytes
}

/// The operation that wrote a record; 0 if no operation writes such bytes.
fn written_by(record: &RaftLogRecord) -> u64 {
    let operation = record.bytes.get(..8).and_then(|bytes| bytes.try_into().ok());
    let operation = operation.map_or(0, u64::from_le_bytes);
    if record.bytes == content(operation, record.index) { operation } else { 0 }
}

/// Writes to the log's disk: appends, truncations, purges and named values, with a barrier after
/// some of them.
fn log(device: &FileSystemStorage, dir: &Path) {
    let disk = match swarm_raft::storage::open(device, dir, &|_| true) {
        Ok(disk) => disk,
        Err(OpenError::Damaged(what)) => return report(&format!("refused {what}")),
        Err(error) => panic!("{error}"),
    };
    let vote =
        disk.meta("vote").unwrap().map(|bytes| u64::from_le_bytes(bytes.try_into().unwrap()));
    let mut found = Vec::new();
    let scanned = disk.scan(0..=u64::MAX, &mut |record| {
        found.push((record.index, written_by(&record)));
        Ok(())
    });
    scanned.unwrap();
    // The data found at startup may be only in the page cache: it must be durable before the run relies on it.
    disk.barrier().unwrap_or_else(|error| device.end(&error));
    let text: Vec<String> = found.iter().map(|(index, by)| format!("{index}={by}")).collect();
    report(&format!("found {} {}", vote.unwrap_or_default(), text.join(" ")));
    let mut rng = Rng::new(number(SEED).unwrap());
    let first = found.first().map_or(1, |(index, _)| *index);
    let mut span = (first, found.last().map_or(first, |(index, _)| index + 1));
    let mut operation = number(FIRST).unwrap();
    loop {
        for _ in 0..=rng.below(3) {
            operate(&*disk, &mut span, operation, &mut rng);
            operation += 1;
        }
        disk.barrier().unwrap_or_else(|error| device.end(&error));
        report("ack");
    }
}

/// Carries out one random operation on a log with the indexes `first..next`.
fn operate(disk: &dyn RaftLogStorageBackend, span: &mut (u64, u64), operation: u64, rng: &mut Rng) {
    let (first, next) = *span;
    let length = next - first;
    let done = match rng.below(100) {
        0..8 if length > 10 => {
            let last = next - 1 - rng.below(10);
            report(&format!("cut {operation} {last}"));
            span.1 = last + 1;
            disk.truncate_after(Some(last))
        }
        8..12 if length > 200 => {
            let upto = first + rng.below(length - 100);
            report(&format!("purge {operation} {upto}"));
            span.0 = upto + 1;
            disk.purge_to(upto)
        }
        12..25 => {
            report(&format!("vote {operation}"));
            disk.put_meta("vote", operation.to_le_bytes().to_vec())
        }
        _ => {
            let end = next + 1 + rng.below(20);
            report(&format!("append {operation} {next} {end}"));
            let record = |index| RaftLogRecord { index, part: 0, bytes: content(operation, index) };
            span.1 = end;
            disk.append((next..end).map(record).collect())
        }
    };
    if let Err(error) = done {
        FileSystemStorage::default().end(&error);
    }
}

trait End {
    fn end(&self, error: &std::io::Error) -> !;
}

impl End for FileSystemStorage {
    fn end(&self, error: &std::io::Error) -> ! {
        let device: &dyn StorageDevice = self;
        device.abort_on_failure("the disk", error)
    }
}

/// Replaces a file again and again.
fn file(dir: &Path) {
    let path = dir.join("node.json");
    let found = files::read(&path).unwrap();
    let text = found.map_or_else(|| "0".to_owned(), |bytes| String::from_utf8(bytes).unwrap());
    let version = text.split(' ').next().unwrap().parse::<u64>();
    let is_whole = version.as_ref().is_ok_and(|version| *version == 0 || text == long(*version));
    report(&format!(
        "found {}",
        if is_whole { version.unwrap().to_string() } else { "torn".into() }
    ));
    for version in number(FIRST).unwrap().. {
        report(&format!("try {version}"));
        if let Err(error) = files::replace(&path, long(version).as_bytes()) {
            report(&format!("refused {error}"));
            return;
        }
        report(&format!("ack {version}"));
    }
}

/// A content that is longer than one page.
fn long(version: u64) -> String {
    format!("{version} {}", version.to_string().repeat(2_000))
}

/// The Raft transport of a group that has no other members.
#[derive(Debug)]
struct NoPeers;

#[async_trait]
impl PeerTransport for NoPeers {
    async fn vote(&self, _: RaftPeer, _: Bytes, _: Duration) -> Result<Bytes, PeerError> {
        Err(PeerError::Timeout)
    }

    async fn append(&self, _: RaftPeer, _: Bytes, _: Duration) -> Result<Bytes, PeerError> {
        Err(PeerError::Timeout)
    }

    async fn transfer(&self, _: RaftPeer, _: Bytes, _: Duration) -> Result<Bytes, PeerError> {
        Err(PeerError::Timeout)
    }

    async fn snapshot(
        &self,
        _: RaftPeer,
        _: Bytes,
        _: Bytes,
        _: Duration,
    ) -> Result<Bytes, PeerError> {
        Err(PeerError::Timeout)
    }

    async fn propose(
        &self,
        _: RaftPeer,
        _: ProposeRequest,
        _: Duration,
    ) -> Result<ProposeReply, PeerError> {
        Err(PeerError::Timeout)
    }

    async fn read_index(&self, _: RaftPeer, _: Duration) -> Result<u64, PeerError> {
        Err(PeerError::Timeout)
    }

    async fn closed(&self, _: RaftPeer) {
        std::future::pending().await
    }
}

pub(crate) fn settings(dir: &Path) -> swarm_raft::RaftSettings {
    // An endless run tests snapshots and purges, too; a run with a fixed count keeps a longer log.
    let (entries, kept) = if env_var(COUNT).is_some() { (1_000, 900) } else { (60, 10) };
    swarm_raft::RaftSettings {
        dir: dir.to_owned(),
        raft_id: RaftId(1),
        node: NodeId::from_bytes([1; 16]),
        addr: SocketAddr::from(([192, 0, 2, 1], 2377)),
        timing: Timing::DEFAULT,
        key: [1; 32],
        compaction: CompactionPolicy { entries, kept, bytes: 16 << 20 },
    }
}

/// A config whose id and name follow from its number.
fn config(number: u64) -> Change {
    let mut id = [0; 16];
    id[8..].copy_from_slice(&number.to_be_bytes());
    let spec =
        SecretOrConfigSpec { name: format!("config-{number}"), ..SecretOrConfigSpec::default() };
    let data = payload(number);
    let id = ConfigId::from_bytes(id);
    let config = Config {
        id,
        meta: Meta::default(),
        spec,
        data: data.into(),
        set_value: None,
        is_unconfirmed: false,
    };
    Change::Put { object: Object::Config(Arc::new(config)), expect: Precondition::Any }
}

fn payload(number: u64) -> Vec<u8> {
    let mut rng = Rng::new(number);
    let length = if rng.with_probability(20) { 20_000 } else { 20 + rng.index(500) };
    std::iter::repeat_with(|| rng.next().to_le_bytes()[0]).take(length).collect()
}

fn parse(config: &Config) -> (u64, bool) {
    let number = u64::from_be_bytes(config.id.low_bytes()[8..].try_into().unwrap());
    (number, &config.data[..] == payload(number).as_slice())
}

/// The numbers of the configs in a state that have their whole content.
pub(crate) fn numbers(view: &View) -> impl Iterator<Item = u64> {
    let all = view.configs.values().map(|config| parse(config));
    all.filter_map(|(number, is_whole)| is_whole.then_some(number))
}

fn report_view(view: &View) {
    let numbers = view.configs.values().map(|config| match parse(config) {
        (number, true) => number.to_string(),
        (number, false) => format!("{number}!"),
    });
    let numbers: Vec<String> = numbers.collect();
    report(&format!("found {}", numbers.join(" ")));
}

/// Runs a single manager that writes configs.
async fn manager(env: &Env, dir: &Path) {
    let scope = AsyncTaskScope::root("manager");
    let started = swarm_raft::start(settings(dir), env.clone(), Arc::new(NoPeers), &scope).await;
    let handle = match started {
        Ok(handle) => handle,
        Err(error) => return report(&format!("refused {error}")),
    };
    match handle.bootstrap(vec![]).await {
        Ok(()) | Err(Error::AlreadyInitialized) => {}
        Err(error) => return report(&format!("refused {error}")),
    }
    let mut leadership = handle.store().leadership();
    let leads = leadership.wait_for(|now| now.is_self);
    env.clock.timeout(TIMEOUT, leads).await.unwrap().unwrap();
    let view = handle.store().read_index(TIMEOUT).await.unwrap();
    report(&format!("term {}", handle.progress().term));
    report_view(&view);
    write(env, &handle).await;
    handle.shutdown().await;
    report("end");
}

async fn write(env: &Env, handle: &RaftMemberHandle) {
    let first = number(FIRST).unwrap();
    let end = number(COUNT).map_or(u64::MAX, |count| first + count);
    for number in first..end {
        loop {
            report(&format!("try {number}"));
            match handle.store().propose(None, vec![config(number)], TIMEOUT).await {
                Ok(_) => break report(&format!("ack {number}")),
                Err(ProposeError::NoSpace(why)) => report(&format!("full {why}")),
                Err(error) => report(&format!("failed {error}")),
            }
            env.clock.sleep(Duration::from_millis(200)).await;
        }
    }
}

/// Reports the content of a manager's directory without writing to it.
async fn check(env: &Env, dir: &Path) {
    match swarm_raft::salvage(&settings(dir), env, &AsyncTaskScope::root("check")).await {
        Ok(salvaged) => {
            report(&format!("term {}", salvaged.term));
            report_view(&salvaged.view);
        }
        Err(error) => report(&format!("refused {error}")),
    }
}
