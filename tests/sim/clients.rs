//! Clients in the process of one manager: unique writes, blind writes and compare-and-set on a few
//! registers, and linearizable reads; and observers that follow the manager's events.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::{Config, Meta, Revision};
use swarm_env::Env;
use swarm_raft::{ProposeError, RaftMemberHandle, Store};
use swarm_state::{Change, Object, Precondition, Rejection, View};
use tokio::sync::broadcast::error::RecvError;

use crate::net::Host;
use crate::oracle::{OperationStart, Oracle, REGISTERS, VALUE, config_id};
use crate::rng::Rng;

pub(crate) type SharedOracle = Arc<Mutex<Oracle>>;

/// How long an operation may take.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(2);
/// The maximum number of attempts of a client that retries its write until it succeeds.
const MAX_ATTEMPTS: usize = 5;

/// A config with a number; a register holds its value in a label.
pub(crate) fn config(number: u64, value: u64, size: usize) -> Object {
    let spec = SecretOrConfigSpec {
        name: format!("config-{number}"),
        labels: [(VALUE.to_owned(), value.to_string())].into(),
        ..SecretOrConfigSpec::default()
    };
    let data: Vec<u8> = number.to_le_bytes().into_iter().cycle().take(size).collect();
    let id = config_id(number);
    Object::Config(Arc::new(Config {
        id,
        meta: Meta::default(),
        spec,
        data: data.into(),
        set_value: None,
        is_unconfirmed: false,
    }))
}

/// The changes that create the registers.
pub(crate) fn registers() -> Vec<Change> {
    (0..REGISTERS)
        .map(|number| Change::Put { object: config(number, 0, 8), expect: Precondition::Absent })
        .collect()
}

/// A client of one manager, which repeats random operations.
pub(crate) struct Client {
    pub(crate) handle: RaftMemberHandle,
    pub(crate) env: Env,
    pub(crate) oracle: SharedOracle,
    pub(crate) rng: Rng,
    /// Shortest and longest pause between two operations, in milliseconds.
    pub(crate) pace: (u64, u64),
    pub(crate) is_over: Arc<std::sync::atomic::AtomicBool>,
}

impl Client {
    /// Runs random operations until the simulation has ended.
    pub(crate) async fn run(mut self) {
        let store = self.handle.store();
        loop {
            let pause = self.rng.millis(self.pace.0, self.pace.1);
            self.env.clock.sleep(pause).await;
            if self.is_over.load(std::sync::atomic::Ordering::Relaxed) {
                return;
            }
            match self.rng.below(10) {
                0..4 => self.create(&store).await,
                4 => self.write(&store).await,
                5..7 => self.swap(&store).await,
                _ => self.read(&store).await,
            }
        }
    }

    fn begin(&self, register: Option<u64>) -> OperationStart {
        self.oracle.lock().unwrap().begin(register.map(config_id))
    }

    /// Writes a new object; in half of the cases the client repeats the write until it is
    /// acknowledged.
    async fn create(&mut self, store: &Store) {
        let began = self.begin(None);
        let size = if self.rng.permille(50) { 9_000 } else { 64 };
        let object = config(began.number, began.number, size);
        let attempts = if self.rng.permille(500) { MAX_ATTEMPTS } else { 1 };
        let mut is_unknown = false;
        for _ in 0..attempts {
            let change = Change::Put { object: object.clone(), expect: Precondition::Absent };
            match store.propose(None, vec![change], OPERATION_TIMEOUT).await {
                Ok(revision) => {
                    return self.oracle.lock().unwrap().created(began, revision.0, !is_unknown);
                }
                Err(error) => is_unknown |= !self.is_certain(&error),
            }
        }
        self.give_up(began, is_unknown);
    }

    async fn write(&mut self, store: &Store) {
        let register = self.rng.below(REGISTERS);
        let began = self.begin(Some(register));
        let change = Change::Put {
            object: config(register, began.number, 8),
            expect: Precondition::Present,
        };
        match store.propose(None, vec![change], OPERATION_TIMEOUT).await {
            Ok(revision) => {
                let mut oracle = self.oracle.lock().unwrap();
                oracle.wrote(began, config_id(register), None, revision.0);
            }
            Err(error) => self.give_up(began, !self.is_certain(&error)),
        }
    }

    async fn swap(&mut self, store: &Store) {
        let register = self.rng.below(REGISTERS);
        let view = store.view();
        let Some(known) = view.configs.get(&config_id(register)) else { return };
        let over = known.meta.spec_revision;
        let pause = self.rng.millis(0, 100);
        self.env.clock.sleep(pause).await;
        let began = self.begin(Some(register));
        let object = config(register, began.number, 8);
        let change = Change::Put { object, expect: Precondition::SpecAt(over) };
        match store.propose(None, vec![change], OPERATION_TIMEOUT).await {
            Ok(Revision(index)) => {
                let mut oracle = self.oracle.lock().unwrap();
                oracle.wrote(began, config_id(register), Some(over.0), index);
            }
            Err(ProposeError::Rejected(Rejection::Stale { expected, actual })) => {
                self.oracle.lock().unwrap().stale(began, expected.0, actual.0);
            }
            Err(error) => self.give_up(began, !self.is_certain(&error)),
        }
    }

    async fn read(&mut self, store: &Store) {
        let register = self.rng.below(REGISTERS);
        let began = self.begin(Some(register));
        if let Ok(view) = store.read_index(OPERATION_TIMEOUT).await {
            self.oracle.lock().unwrap().read(began, config_id(register), &view);
        }
    }

    /// Whether an error proves that nothing was written.
    fn is_certain(&self, error: &ProposeError) -> bool {
        match error {
            ProposeError::Rejected(rejection) => {
                let mut oracle = self.oracle.lock().unwrap();
                oracle.violate(format!("I8: a write that nothing speaks against: {rejection}"));
                true
            }
            ProposeError::NoLeader | ProposeError::NotLeader | ProposeError::NoSpace(_) => true,
            ProposeError::Unknown | ProposeError::Unavailable(_) => false,
        }
    }

    fn give_up(&self, began: OperationStart, is_unknown: bool) {
        let mut oracle = self.oracle.lock().unwrap();
        if is_unknown { oracle.unknown(began) } else { oracle.refused(began) }
    }
}

/// Follows a member's events and reports them to the oracle.
pub(crate) async fn follow(host: Host, handle: RaftMemberHandle, env: Env, oracle: SharedOracle) {
    let mut events = handle.store().events();
    let view = handle.store().view();
    oracle.lock().unwrap().restored(host, &view);
    let mut before = Some(view.position.index);
    loop {
        match events.recv().await {
            Ok(events) => {
                let (index, has_gap) = oracle.lock().unwrap().events(host, before, &events);
                if let (true, Some(before)) = (has_gap, before) {
                    // Either a snapshot replaced log entries, or events were lost: the member's progress shows which.
                    for _ in 0..10 {
                        env.clock.sleep(Duration::from_millis(300)).await;
                        if handle.progress().snapshot >= index {
                            break;
                        }
                    }
                    oracle.lock().unwrap().skipped(host, before, index, handle.progress());
                }
                before = before.max(Some(index));
            }
            Err(RecvError::Lagged(_)) => before = None,
            Err(RecvError::Closed) => return,
        }
    }
}

/// Tracks which member a manager regards as the leader, and reports this to the oracle.
pub(crate) async fn observe(host: Host, handle: RaftMemberHandle, oracle: SharedOracle) {
    let store = handle.store();
    let mut leadership = store.leadership();
    let mut position = store.view().position;
    loop {
        let now = *leadership.borrow_and_update();
        let view: View = store.view();
        {
            let mut oracle = oracle.lock().unwrap();
            if now.is_self {
                oracle.leads(host, now, &view);
            }
            oracle.progress(host, handle.progress());
            if view.position < position {
                oracle.violate(format!(
                    "I6: host {host} went from {position:?} to {:?}",
                    view.position
                ));
            }
        }
        position = view.position;
        if leadership.changed().await.is_err() {
            return;
        }
    }
}
