//! Tests that the journal returns what was written, even after a torn write, and that secrets are encrypted.

use std::path::PathBuf;

use swarm_domain::admission::{AllowedMountPaths, VolumeLimits};
use swarm_domain::secret::SecretOrConfigSpec;
use swarm_domain::task::{CrashLoopState, Slot};
use swarm_domain::{
    Meta, Position, SecretId, ServiceId, ServiceSpec, SpecVersion, Task, TaskState, Timestamp,
};

use super::*;

struct Fixture {
    dir: tempfile::TempDir,
}

impl Fixture {
    fn new() -> Self {
        Self { dir: tempfile::tempdir().unwrap() }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("ledger")
    }

    fn open(&self) -> AssignmentJournal {
        let key = self.dir.path().join("key");
        let node = NodeId::from_bytes([4; 16]);
        AssignmentJournal::open(node, &self.path(), &key, &Env::system()).unwrap()
    }
}

fn task(number: u8) -> Task {
    Task {
        id: TaskId::from_bytes([number; 16]),
        meta: Meta::default(),
        service: ServiceId::from_bytes([9; 16]),
        spec: 1,
        slot: Slot::Number(u32::from(number)),
        node: Some(NodeId::from_bytes([4; 16])),
        addresses: Vec::new(),
        desired: TaskState::Running,
        not_before: Timestamp(0),
        paused: false,
        eviction: None,
        devices: Vec::new(),
        cluster_volumes: Vec::new(),
        is_fencing_exempt: false,
        is_retained: false,
        run: 0,
        volumes: Vec::new(),
        restarts: CrashLoopState::default(),
        status: TaskStatus { state: TaskState::Assigned, ..TaskStatus::default() },
    }
}

fn set(index: u64, tasks: &[u8]) -> AssignmentSet {
    let mut set = AssignmentSet::at(Position { term: 1, index });
    for number in tasks {
        set.insert(AssignmentItem::Task(Arc::new(task(*number))));
    }
    let mut spec = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
    spec.task_template.container_spec.pull_options =
        Some(PullOptions { registry_auth: RegistryAuth::new("eyJ1c2VybmFtZSI6Im1lIn0=".into()) });
    set.insert(AssignmentItem::SpecVersion(Arc::new(SpecVersion {
        service: ServiceId::from_bytes([9; 16]),
        number: 1,
        spec: Arc::new(spec),
        mount_scope: AllowedMountPaths::default(),
        volume_limits: VolumeLimits::new(),
        restricted_images: [].into(),
        route_claims: swarm_domain::route::RouteHostOwnership::default(),
        unmounted: Vec::new(),
    })));
    set.insert(AssignmentItem::Secret(Arc::new(Secret {
        id: SecretId::from_bytes([7; 16]),
        meta: Meta::default(),
        spec: SecretOrConfigSpec { name: "key".to_owned(), ..SecretOrConfigSpec::default() },
        data: Sensitive::new(b"correct horse battery staple"),
        set_value: None,
        is_unconfirmed: false,
        protected_for: [].into(),
    })));
    set
}

fn status(state: TaskState) -> TaskStatus {
    TaskStatus { state, at: Timestamp(5), message: "m".to_owned(), ..TaskStatus::default() }
}

fn fill(journal: &mut AssignmentJournal) -> JournalContent {
    let one = set(1, &[1, 2]);
    let two = set(2, &[2, 3]);
    let managers = vec![(NodeId::from_bytes([1; 16]), "10.0.0.1:2377".parse().unwrap())];
    journal.write(vec![JournalEntry::Diff(AssignmentSet::default().diff(&one))]).unwrap();
    journal.write(vec![JournalEntry::Status(task(1).id, status(TaskState::Running))]).unwrap();
    journal.write(vec![JournalEntry::Status(task(2).id, status(TaskState::Running))]).unwrap();
    journal.write(vec![JournalEntry::Managers(managers.clone())]).unwrap();
    journal.write(vec![JournalEntry::Diff(one.diff(&two))]).unwrap();
    let statuses = BTreeMap::from([(task(2).id, status(TaskState::Running))]);
    JournalContent { set: two, statuses, managers }
}

#[test]
fn all_content_survives_reopening() {
    let fixture = Fixture::new();
    let wanted = fill(&mut fixture.open());
    assert_eq!(fixture.open().content(), &wanted);
    assert_eq!(fixture.open().content(), &wanted, "and again from the file written anew");
}

#[test]
fn torn_tail_costs_only_the_last_record() {
    let fixture = Fixture::new();
    fill(&mut fixture.open());
    let whole = std::fs::read(fixture.path()).unwrap();
    let mut last = 0;
    for cut in (0..=whole.len()).step_by(7).chain([whole.len()]) {
        std::fs::write(fixture.path(), &whole[..cut]).unwrap();
        let index = fixture.open().content().set.position.index;
        assert!(index >= last, "a longer file knows no less ({cut})");
        last = index;
    }
    assert_eq!(last, 2);
}

#[test]
fn flipped_bit_ends_the_replay() {
    let fixture = Fixture::new();
    fill(&mut fixture.open());
    let mut bytes = std::fs::read(fixture.path()).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(fixture.path(), &bytes).unwrap();
    assert!(fixture.open().content().set.position.index < 2);
}

#[test]
fn the_loss_of_a_certificate_is_reported() {
    let fixture = Fixture::new();
    let lose_key = || std::fs::remove_file(fixture.dir.path().join("key")).unwrap();
    fill(&mut fixture.open());
    lose_key();
    let mut journal = fixture.open();
    assert!(!journal.has_lost_certificates(), "the lost secret is not a certificate");
    let mut next = journal.content().set.clone();
    next.position.index += 1;
    let labels = [(CERTIFICATE.to_owned(), "own".to_owned())].into();
    next.insert(AssignmentItem::Secret(Arc::new(Secret {
        id: SecretId::from_bytes([8; 16]),
        meta: Meta::default(),
        spec: SecretOrConfigSpec { labels, ..SecretOrConfigSpec::default() },
        data: Sensitive::new(b"chain and key"),
        set_value: None,
        is_unconfirmed: false,
        protected_for: [].into(),
    })));
    let diff = journal.content().set.diff(&next);
    journal.write(vec![JournalEntry::Diff(diff)]).unwrap();
    assert!(!fixture.open().has_lost_certificates());
    lose_key();
    assert!(fixture.open().has_lost_certificates());
}

#[test]
fn secret_is_never_on_the_disk_and_is_lost_with_its_key() {
    let fixture = Fixture::new();
    fill(&mut fixture.open());
    let bytes = std::fs::read(fixture.path()).unwrap();
    let found = bytes.windows(13).any(|window| window == b"correct horse");
    assert!(!found, "the secret lies in the open");
    let id = SecretId::from_bytes([7; 16]);
    let known = fixture.open().content().set.secret(id).cloned().unwrap();
    assert_eq!(known.data.expose(), b"correct horse battery staple");
    std::fs::remove_file(fixture.dir.path().join("key")).unwrap();
    let after_reboot = fixture.open();
    assert_eq!(after_reboot.content().set.secret(id), None);
    assert_eq!(after_reboot.content().set.position.index, 2);
    assert!(after_reboot.content().set.task(task(3).id).is_some());
}

#[test]
fn registry_credentials_are_never_on_the_disk_and_are_lost_with_the_key() {
    let fixture = Fixture::new();
    fill(&mut fixture.open());
    let bytes = std::fs::read(fixture.path()).unwrap();
    let found = bytes.windows(12).any(|window| window == b"eyJ1c2VybmFt");
    assert!(!found, "the credentials lie in the open");
    std::fs::remove_file(fixture.dir.path().join("key")).unwrap();
    let after_reboot = fixture.open();
    let version = after_reboot.content().set.spec(ServiceId::from_bytes([9; 16]), 1);
    assert!(version.is_none(), "without them its image may not be pulled: a manager has them");
}

#[test]
fn journal_of_another_node_counts_as_empty() {
    let fixture = Fixture::new();
    fill(&mut fixture.open());
    let key = fixture.dir.path().join("key");
    let other = NodeId::from_bytes([5; 16]);
    let journal = AssignmentJournal::open(other, &fixture.path(), &key, &Env::system()).unwrap();
    assert_eq!(journal.content(), &JournalContent::default());
}

#[test]
fn growing_file_is_compacted() {
    let fixture = Fixture::new();
    let mut journal = fixture.open();
    fill(&mut journal);
    let text = "x".repeat(1000);
    for round in 0..5000u64 {
        let status =
            TaskStatus { message: text.clone(), at: Timestamp(round), ..TaskStatus::default() };
        journal.write(vec![JournalEntry::Status(task(2).id, status)]).unwrap();
    }
    drop(journal);
    assert!(std::fs::metadata(fixture.path()).unwrap().len() < 2 * COMPACTION_SLACK);
    let journal = fixture.open();
    assert_eq!(journal.content().statuses[&task(2).id].at, Timestamp(4999));
    assert_eq!(journal.content().set, set(2, &[2, 3]));
}

#[test]
fn written_entries_survive_a_failed_compaction() {
    let fixture = Fixture::new();
    let mut journal = fixture.open();
    let before = fill(&mut journal).set;
    let (dir, away) = (fixture.dir.path(), fixture.dir.path().with_extension("away"));
    std::fs::rename(dir, &away).unwrap();
    let long = TaskStatus { message: "x".repeat(3 << 20), ..status(TaskState::Running) };
    let next = set(3, &[2, 4]);
    let notes =
        vec![JournalEntry::Status(task(2).id, long), JournalEntry::Diff(before.diff(&next))];
    journal.write(notes).unwrap();
    std::fs::rename(&away, dir).unwrap();
    let last = set(4, &[4]);
    journal.write(vec![JournalEntry::Diff(next.diff(&last))]).unwrap();
    assert_eq!(journal.content().set, last);
    assert_eq!(fixture.open().content(), journal.content());
}

#[test]
fn full_disk_does_not_prevent_start() {
    let fixture = Fixture::new();
    let before = fill(&mut fixture.open());
    let in_the_way = fixture.path().with_extension("tmp");
    std::fs::create_dir(&in_the_way).unwrap();
    let mut journal = fixture.open();
    assert_eq!(journal.content(), &before);
    let next = vec![JournalEntry::Diff(before.set.diff(&set(3, &[2, 4])))];
    assert!(journal.write(next.clone()).is_err(), "that is told");
    std::fs::remove_dir(&in_the_way).unwrap();
    journal.write(next).unwrap();
    assert_eq!(fixture.open().content().set, set(3, &[2, 4]));
}

#[test]
fn out_of_sequence_diff_is_an_error() {
    let fixture = Fixture::new();
    let mut journal = fixture.open();
    let known = fill(&mut journal);
    let skips = set(5, &[1]).diff(&set(6, &[1, 2]));
    assert!(journal.write(vec![JournalEntry::Diff(skips)]).is_err());
    assert_eq!(journal.content(), &known);
    assert_eq!(fixture.open().content(), &known);
}
