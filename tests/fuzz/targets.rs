//! The fuzz targets: every reader of input from a network, a disk or a user, and the properties
//! that must hold.

use std::sync::{Arc, LazyLock};

use prost::Message as _;
use swarm_domain::admission::{Grant, normalise};
use swarm_domain::container::{FileTarget, SecretReference};
use swarm_domain::node::assignment::AssignmentDiff;
use swarm_domain::service::placement::Constraint;
use swarm_domain::task::Slot;
use swarm_domain::{
    AssignmentSet, Format, Node, NodeId, Position, SecretId, Service, ServiceSpec, SpecPolicy,
    SpecVersion, Task, TaskId, TaskState, TaskStatus, Timestamp, UnlockKey,
};
use swarm_identity::{Certificate, Credentials, authority, token};
use swarm_planner::{LeaderObservations, NodeLivenessLease, ObjectsToReplan, plan};
use swarm_raft::object::{
    Protobuf as _, decode_change, decode_object, encode_change, encode_object,
};
use swarm_state::{Change, Command, Object, State, View};
use swarm_wire::node::{
    AgentMessage, Heartbeat, Hello, ManagerAddr, ManagerMessage, Managers, Report, TaskReport,
    Welcome, agent_message, manager_message,
};
use swarm_wire::types;

use super::mutate::InputKind::{self, Bytes, Json, Text};

/// A fuzz target: a function that parses untrusted input.
pub(super) struct Target {
    pub(super) name: &'static str,
    pub(super) kind: InputKind,
    pub(super) run: fn(&[u8]),
    /// Makes valid encodings, which are used in addition to the corpus.
    pub(super) seeds: fn() -> Vec<Vec<u8>>,
}

macro_rules! target {
    ($name:ident, $kind:expr, $run:expr, $seeds:expr) => {
        Target { name: stringify!($name), kind: $kind, run: $run, seeds: $seeds }
    };
}

/// All targets, in the order of the tests.
pub(super) const TARGETS: &[Target] = &[
    target!(raft_message, Bytes, swarm_raft::fuzz::message, swarm_raft::fuzz::messages),
    target!(raft_append, Bytes, swarm_raft::fuzz::append, || swarm_raft::fuzz::appends(changes())),
    target!(raft_snapshot, Bytes, swarm_raft::fuzz::snapshot, || swarm_raft::fuzz::snapshots(
        &state()
    )),
    target!(log_record, Bytes, swarm_raft::fuzz::record, || swarm_raft::fuzz::records(changes())),
    target!(floor_file, Bytes, swarm_raft::fuzz::floor, swarm_raft::fuzz::floors),
    target!(stored_object, Bytes, stored_object, || golden("object.")),
    target!(stored_change, Bytes, stored_change, || golden("change.")),
    target!(agent_messages, Bytes, read_agent_message, agent_messages),
    target!(agent_session, Bytes, agent_session, agent_sessions),
    target!(manager_messages, Bytes, read_manager_message, manager_messages),
    target!(ledger_diff, Bytes, swarm_agent::fuzz::journal, || golden("diff")),
    target!(service_spec, Json, service_spec, service_specs),
    target!(cluster_spec, Json, swarm_api::fuzz::cluster, cluster_specs),
    target!(node_spec, Json, swarm_api::fuzz::node, none),
    target!(join_token, Text, |bytes| text(bytes, join_token), none),
    target!(certificate, Bytes, certificate, none),
    target!(certificate_request, Text, |bytes| text(bytes, certificate_request), none),
    target!(credentials, Text, |bytes| text(bytes, credentials), private_keys),
    target!(apply, Bytes, apply, command_sequences),
    target!(planner, Bytes, planner, command_sequences),
    target!(dns_query, Bytes, swarm_dns::fuzz::query, none),
    target!(dns_reply, Bytes, swarm_dns::fuzz::reply, none),
    target!(constraint, Text, |bytes| text(bytes, constraint), none),
    target!(flag_values, Text, |bytes| text(bytes, swarm_cli::fuzz::values), none),
    target!(bind_path, Text, |bytes| text(bytes, bind_path), none),
    target!(file_target, Text, |bytes| text(bytes, file_target), none),
    target!(engine_container, Json, swarm_runtime::fuzz::engine, none),
    target!(task_output, Bytes, task_output, none),
    target!(task_template, Text, |bytes| text(bytes, swarm_runtime::fuzz::template), none),
    target!(format_template, Text, |bytes| text(bytes, swarm_cli::fuzz::template), none),
    target!(stack_file, Text, |bytes| text(bytes, swarm_cli::fuzz::stack_file), none),
    target!(filters, Text, |bytes| text(bytes, swarm_api::fuzz::filters), none),
    target!(backup, Bytes, backup, none),
];

/// No seeds: the target only uses its corpus.
fn none() -> Vec<Vec<u8>> {
    Vec::new()
}

fn text(bytes: &[u8], run: fn(&str)) {
    run(&String::from_utf8_lossy(bytes));
}

/// Checks that a task's output reaches its reader unchanged, and is never taken for a message of
/// the daemon.
fn task_output(bytes: &[u8]) {
    swarm_runtime::fuzz::line(bytes);
    drop(swarm_cli::fuzz::output(bytes));
    let mut line = bytes.to_vec();
    if !line.ends_with(b"\n") {
        line.push(b'\n');
    }
    assert_eq!(swarm_cli::fuzz::output(&swarm_api::fuzz::output(bytes)), [line]);
}

/// The encodings of one kind in the golden file of format 1.
fn golden(kind: &str) -> Vec<Vec<u8>> {
    static ALL: LazyLock<Vec<(&str, Vec<u8>)>> = LazyLock::new(|| {
        let byte = |hex: &[u8]| u8::from_str_radix(std::str::from_utf8(hex).unwrap(), 16).unwrap();
        let file = include_str!("../it/upgrade/format-1.txt");
        let lines = file.lines().filter(|line| !line.starts_with('#'));
        let lines = lines.filter_map(|line| line.split_once(' '));
        lines.map(|(name, hex)| (name, hex.as_bytes().chunks(2).map(byte).collect())).collect()
    });
    let of_kind = ALL.iter().filter(|(name, _)| name.starts_with(kind));
    of_kind.map(|(_, bytes)| bytes.clone()).collect()
}

fn changes() -> Vec<Change> {
    let all = golden("change.");
    let decoded: Vec<_> = all.iter().filter_map(|bytes| decode_change(bytes).ok()).collect();
    assert_eq!(decoded.len(), all.len());
    decoded
}

/// The state that results from the golden changes, as far as they are accepted.
fn state() -> State {
    let mut state = State::default();
    for (number, change) in changes().into_iter().enumerate() {
        let index = u64::try_from(number).unwrap() + 1;
        let proposed_at = Timestamp(index);
        let command = Command { proposed_at, request: None, changes: vec![change] };
        drop(swarm_state::apply(&mut state, &command, Position { term: 1, index }));
    }
    state
}

/// One object of each kind.
fn objects() -> Vec<Object> {
    golden("object.").iter().map(|bytes| decode_object(bytes).unwrap()).collect()
}

/// The golden node, and the id of its task in `cluster_with_two_tasks`.
fn worker() -> (NodeId, TaskId) {
    static NODE: LazyLock<NodeId> = LazyLock::new(|| {
        let node = objects().into_iter().find_map(|object| match object {
            Object::Node(node) => Some(node.id),
            _ => None,
        });
        node.unwrap()
    });
    (*NODE, TaskId::from_bytes([0xa; 16]))
}

/// The golden objects with a task of the golden node and a task of another node. An object comes
/// after the objects that it refers to.
fn cluster_with_two_tasks() -> Vec<Object> {
    static ALL: LazyLock<Vec<Object>> = LazyLock::new(make_cluster_with_two_tasks);
    ALL.clone()
}

fn make_cluster_with_two_tasks() -> Vec<Object> {
    let (worker, mine) = worker();
    let (other, theirs) = (NodeId::from_bytes([0xb; 16]), TaskId::from_bytes([0xc; 16]));
    let mut all = Vec::new();
    for object in objects() {
        match object {
            Object::Task(task) if matches!(task.slot, Slot::Number(_)) => {
                for (id, node) in [(mine, worker), (theirs, other)] {
                    let (addresses, status) = (Vec::new(), TaskStatus::default());
                    let node = Some(node);
                    all.push(Object::Task(Arc::new(Task {
                        id,
                        node,
                        addresses,
                        status,
                        ..(*task).clone()
                    })));
                }
            }
            Object::Task(_) => {}
            Object::Cluster(cluster) => {
                let format = swarm_domain::Format::NEWEST;
                all.push(Object::Cluster(Arc::new(swarm_domain::Cluster {
                    format,
                    ..(*cluster).clone()
                })));
            }
            Object::Node(node) => {
                all.push(Object::Node(Arc::new(Node {
                    id: other,
                    manager: None,
                    ..(*node).clone()
                })));
                all.push(Object::Node(node));
            }
            Object::SpecVersion(version) => {
                let mut spec = (*version.spec).clone();
                spec.task_template.container_spec.secrets.clear();
                spec.task_template.container_spec.configs.clear();
                let spec = Arc::new(spec);
                all.push(Object::SpecVersion(Arc::new(SpecVersion { spec, ..(*version).clone() })));
            }
            Object::Service(service) => {
                all.push(Object::Service(Arc::new(Service {
                    previous: None,
                    ..(*service).clone()
                })));
            }
            object => all.push(object),
        }
    }
    let rank = |object: &Object| match object {
        Object::Cluster(_) => 0,
        Object::Node(_)
        | Object::GitSource(_)
        | Object::Network(_)
        | Object::Secret(_)
        | Object::Config(_)
        | Object::Stack(_)
        | Object::StackContent(_)
        | Object::ClusterVolume(_)
        | Object::ClusterImage(_) => 1,
        Object::NetworkNode(_) | Object::SpecVersion(_) | Object::Claim(_) | Object::Audit(_) => 2,
        Object::Service(_) => 3,
        Object::Task(_) => 4,
    };
    all.sort_by_key(rank);
    all
}

fn stored_object(bytes: &[u8]) {
    if let Ok(object) = decode_object(bytes) {
        assert_eq!(decode_object(&encode_object(&object)), Ok(object));
    }
}

fn stored_change(bytes: &[u8]) {
    if let Ok(change) = decode_change(bytes) {
        assert_eq!(decode_change(&encode_change(&change)), Ok(change));
    }
}

fn read_agent_message(bytes: &[u8]) {
    if let Ok(message) = AgentMessage::decode(bytes) {
        assert_eq!(AgentMessage::decode(&*message.encode_to_vec()), Ok(message));
    }
    if let Ok(message) = types::TaskStatus::decode(bytes)
        && let Ok(status) = TaskStatus::try_from(message)
    {
        let lower = TaskStatus::default().join(status.clone());
        assert_eq!(lower.clone().join(status), lower, "joining twice is joining once");
    }
}

fn read_manager_message(bytes: &[u8]) {
    let Ok(message) = ManagerMessage::decode(bytes) else { return };
    if let Some(manager_message::Kind::Assignments(diff)) = message.kind.clone()
        && let Ok(diff) = AssignmentDiff::try_from(diff)
        && let Ok(set) = AssignmentSet::default().after(diff.clone())
    {
        drop(set.after(diff));
    }
    assert_eq!(ManagerMessage::decode(&*message.encode_to_vec()), Ok(message));
}

fn agent_messages() -> Vec<Vec<u8>> {
    let status = types::TaskStatus::from(&TaskStatus::default());
    let report = TaskReport { task: vec![3; 16].into(), status: Some(status.clone()) };
    let hello = Hello {
        description_json: br#"{"Hostname":"a"}"#.to_vec().into(),
        addr: vec![10, 0, 0, 1].into(),
        reports: vec![report.clone()],
        format: swarm_domain::Format::NEWEST.0,
        ..Hello::default()
    };
    let several = Report { tasks: vec![report.clone(), report], ..Report::default() };
    let kinds = [agent_message::Kind::Hello(hello), agent_message::Kind::Report(several)];
    let messages = kinds.map(|kind| AgentMessage { kind: Some(kind) }.encode_to_vec());
    [&messages[..], &[status.encode_to_vec()]].concat()
}

/// Runs a session of an agent that sends the given messages, each with its length before it.
fn agent_session(bytes: &[u8]) {
    let mut rest = bytes;
    let mut messages = Vec::new();
    while messages.len() < 64
        && !rest.is_empty()
        && let Ok(message) = AgentMessage::decode_length_delimited(&mut rest)
    {
        messages.push(message);
    }
    let (node, _) = worker();
    drop(swarm_dispatcher::fuzz::session(node, messages, cluster_with_two_tasks()));
}

fn agent_sessions() -> Vec<Vec<u8>> {
    let (_, task) = worker();
    let running = TaskStatus { state: TaskState::Running, ..TaskStatus::default() };
    let status = Some(types::TaskStatus::from(&running));
    let report = TaskReport { task: task.encode(), status };
    let mut messages: Vec<_> = agent_messages()
        .iter()
        .filter_map(|bytes| AgentMessage::decode(&**bytes).ok())
        .filter(|message| message.kind.is_some())
        .collect();
    let beat = agent_message::Kind::Heartbeat(Heartbeat::default());
    let reports = agent_message::Kind::Report(Report { tasks: vec![report], ..Report::default() });
    messages.extend([beat, reports].map(|kind| AgentMessage { kind: Some(kind) }));
    let (node, _) = worker();
    let view = swarm_dispatcher::fuzz::session(node, messages.clone(), cluster_with_two_tasks());
    let heard = view.task(task).map(|task| task.status.state);
    assert_eq!(heard, Some(TaskState::Running), "the agent is not heard, so nothing is tried");
    let whole: Vec<u8> =
        messages.iter().flat_map(AgentMessage::encode_length_delimited_to_vec).collect();
    vec![whole, messages[0].encode_length_delimited_to_vec()]
}

fn manager_messages() -> Vec<Vec<u8>> {
    let diff = types::AssignmentDiff::decode(&*golden("diff")[0]).unwrap();
    let manager = ManagerAddr { node: vec![1; 16].into(), addr: "10.0.0.1:2377".to_owned() };
    let kinds = [
        manager_message::Kind::Assignments(diff),
        manager_message::Kind::Managers(Managers { managers: vec![manager] }),
        manager_message::Kind::Welcome(Welcome {
            session: vec![7; 16].into(),
            heartbeat_ms: 250,
            reconnect_ms: 320,
            hears: true,
            echoes: true,
        }),
    ];
    kinds.map(|kind| ManagerMessage { kind: Some(kind) }.encode_to_vec()).to_vec()
}

fn service_spec(bytes: &[u8]) {
    let Some(spec) = swarm_api::fuzz::service(bytes) else { return };
    drop(SpecPolicy::default().violations(&spec));
    drop(SpecPolicy::everything().violations(&spec));
    swarm_runtime::fuzz::container(spec);
}

fn service_specs() -> Vec<Vec<u8>> {
    let samples: serde_json::Value =
        serde_json::from_str(include_str!("../../src/managers/api/tests/samples.json")).unwrap();
    let sample = samples["POST services/create (docker CLI 28)"].to_string().into_bytes();
    vec![include_bytes!("../it/upgrade/service-spec.json").to_vec(), sample]
}

fn cluster_specs() -> Vec<Vec<u8>> {
    let policy = Some(SpecPolicy::everything());
    let spec = swarm_domain::cluster::ClusterSpec { policy, ..Default::default() };
    vec![serde_json::to_vec(&spec).unwrap()]
}

fn join_token(text: &str) {
    if let Ok(parsed) = token::parse(text) {
        drop(parsed.fingerprint());
    }
    if let Ok(key) = text.parse::<UnlockKey>() {
        assert_eq!(
            key.text().parse::<UnlockKey>().ok().map(|it| *it.expose()),
            Some(*key.expose())
        );
    }
}

fn certificate(bytes: &[u8]) {
    drop(Certificate::from_der(&bytes.to_vec().into()));
    drop(Certificate::from_pem(&String::from_utf8_lossy(bytes)));
}

fn certificate_request(text: &str) {
    if authority::SigningRequest::from_pem(text).is_ok() {
        assert!(text.len() <= authority::MAX_REQUEST_BYTES, "a request of {} bytes", text.len());
    }
    drop(authority::digest(text));
}

fn credentials(text: &str) {
    let parts = Credentials {
        key_pem: swarm_domain::secret::Sensitive::new(text.as_bytes()),
        certificate_pem: text.to_owned(),
        root_pem: text.to_owned(),
    };
    drop(parts.certificate());
    drop(parts.identity(&swarm_env::Env::system().clock));
}

/// Generates a key on each run, so that the corpus contains no private key, not even an unused one.
fn private_keys() -> Vec<Vec<u8>> {
    vec![swarm_identity::NodeKey::generate().unwrap().pem().expose().to_vec()]
}

/// Decodes a sequence of changes, each with its length before it, into commands.
fn decode_commands(bytes: &[u8]) -> Vec<Command> {
    let mut rest = bytes;
    let mut commands = Vec::new();
    while let Ok(message) = types::Change::decode_length_delimited(&mut rest) {
        if let Ok(change) = Change::from_message(message) {
            let proposed_at = Timestamp(u64::try_from(commands.len()).unwrap());
            commands.push(Command { proposed_at, request: None, changes: vec![change] });
        }
        if rest.is_empty() || commands.len() > 64 {
            break;
        }
    }
    commands
}

/// The state to which the decoded commands are applied.
fn a_cluster() -> State {
    static MADE: LazyLock<State> = LazyLock::new(make_a_cluster);
    MADE.clone()
}

fn make_a_cluster() -> State {
    let put = |object| Change::Put { object, expect: swarm_state::Precondition::Any };
    let changes = cluster_with_two_tasks().into_iter().map(put).collect();
    let command = Command { proposed_at: Timestamp(1), request: None, changes };
    let mut state = State::default();
    let (outcome, _) = swarm_state::apply(&mut state, &command, Position { term: 1, index: 1 });
    assert!(outcome.is_ok(), "{outcome:?}");
    state
}

/// Checks that the same commands lead to the same state twice.
fn apply(bytes: &[u8]) {
    let commands = decode_commands(bytes);
    let run = || {
        let mut state = a_cluster();
        let mut outcomes = Vec::new();
        for (command, index) in commands.iter().zip(2..) {
            outcomes.push(swarm_state::apply(&mut state, command, Position { term: 1, index }).0);
        }
        (outcomes, state)
    };
    let ((one, first), (other, second)) = (run(), run());
    assert_eq!(one, other);
    assert!(first.objects().eq(second.objects()), "the same story, another state");
    // A snapshot of the state must decode to the same state.
    for whole in swarm_raft::fuzz::snapshots(&first) {
        swarm_raft::fuzz::snapshot(&whole);
    }
}

/// Checks that a plan depends only on its arguments, and that every batch of changes in it is
/// accepted, in any state that the cluster may reach.
fn planner(bytes: &[u8]) {
    let mut state = a_cluster();
    let mut index = 1;
    for command in decode_commands(bytes) {
        index += 1;
        drop(swarm_state::apply(&mut state, &command, Position { term: 1, index }));
    }
    let now = Timestamp(3_600_000_000_000);
    let lease = NodeLivenessLease {
        renewed_at: now,
        format: Format::NEWEST,
        ..NodeLivenessLease::default()
    };
    let leases = state.nodes.iter().step_by(2).map(|(node, _)| (*node, lease)).collect();
    let observed = LeaderObservations {
        now,
        leases,
        seed: [index.to_le_bytes()[0]; 32],
        ..LeaderObservations::default()
    };
    for round in 0..3 {
        let view = View::new(state.clone());
        let found = plan(&view, &observed, &ObjectsToReplan::All);
        assert_eq!(
            found,
            plan(&view, &observed, &ObjectsToReplan::All),
            "the same arguments, another plan"
        );
        for changes in found.changes {
            index += 1;
            let command = Command { proposed_at: now, request: None, changes };
            let (outcome, _) =
                swarm_state::apply(&mut state, &command, Position { term: 1, index });
            assert!(outcome.is_ok(), "round {round}: {outcome:?}: {:#?}", command.changes);
        }
    }
}

fn command_sequences() -> Vec<Vec<u8>> {
    let mut story = Vec::new();
    for change in golden("change.") {
        let message = types::Change::decode(&*change).unwrap();
        story.extend(message.encode_length_delimited_to_vec());
    }
    let mut objects = Vec::new();
    for object in cluster_with_two_tasks() {
        let change = Change::Put { object, expect: swarm_state::Precondition::Any };
        let message = types::Change::decode(&*encode_change(&change)).unwrap();
        objects.extend(message.encode_length_delimited_to_vec());
    }
    vec![[objects.clone(), story.clone()].concat(), story, objects]
}

fn constraint(text: &str) {
    if let Ok(constraint) = Constraint::parse(text) {
        drop(constraint);
    }
    drop(Constraint::parse_satisfiable(text));
}

fn bind_path(text: &str) {
    if SpecPolicy::default().bind(text, swarm_domain::admission::MountAccess::Write).is_ok() {
        let places = ["/srv", "/data", "/mnt", "/media"];
        let path = normalise(&text.replace("{{", "").replace("}}", "")).unwrap_or_default();
        assert!(places.iter().any(|place| path.starts_with(place)), "{text:?}");
    }
    if let Ok(grant) = text.parse::<Grant>() {
        assert_eq!(grant.to_string().parse::<Grant>().ok(), Some(grant));
    }
}

fn file_target(text: &str) {
    let file = |name: &str| FileTarget { name: name.to_owned(), ..FileTarget::default() };
    let mut spec = ServiceSpec { name: "a".to_owned(), ..ServiceSpec::default() };
    spec.task_template.container_spec.image = "a".to_owned();
    spec.task_template.container_spec.secrets = vec![SecretReference {
        file: Some(file(text)),
        secret_id: SecretId::from_bytes([1; 16]),
        secret_name: "s".to_owned(),
        env: None,
    }];
    if spec.validate().is_ok() {
        assert!(!text.chars().any(char::is_control) && !text.split('/').any(|part| part == ".."));
        swarm_runtime::fuzz::container(spec);
    }
}

/// Reads the header of a backup, also with the right digest. The rest of a backup needs the
/// passphrase.
fn backup(bytes: &[u8]) {
    drop(swarm_raft::archive::summary(bytes));
    let signed = [bytes, &swarm_env::crypto::digest(bytes)].concat();
    drop(swarm_raft::archive::summary(&signed));
}
