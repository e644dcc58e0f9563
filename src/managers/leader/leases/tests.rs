//! Tests of the lease table.

use super::*;

const LEASE: Duration = Duration::from_secs(2);

fn at(millis: u64) -> Instant {
    Instant(Duration::from_millis(millis))
}

fn renewal(session: u8, age_ms: u64) -> LeaseRenewal {
    LeaseRenewal {
        instance: None,
        node: NodeId::from_bytes([9; 16]),
        session: SessionId::from_bytes([session; 16]),
        age: Duration::from_millis(age_ms),
        applied: Revision(0),
        closed: false,
        left: false,
        format: Format::OLDEST,
    }
}

fn entries(table: &LeaseTable) -> BTreeMap<NodeId, LeaseEntry> {
    table.table().clone().unwrap_or_default().entries
}

fn entry(table: &LeaseTable) -> LeaseEntry {
    entries(table)[&NodeId::from_bytes([9; 16])]
}

#[test]
fn closed_table_rejects_renewals() {
    let table = LeaseTable::new(LEASE);
    assert!(!table.renew(&[renewal(1, 0)], at(1_000)));
    table.open();
    assert!(table.renew(&[renewal(1, 0)], at(1_000)));
    table.close();
    assert!(entries(&table).is_empty());
}

#[test]
fn removed_nodes_are_pruned_once_heartbeats_stop() {
    let table = LeaseTable::new(LEASE);
    table.open();
    table.renew(&[renewal(1, 0)], at(5_000));
    table.prune(at(6_999), LEASE, |_| true);
    table.prune(at(7_000), LEASE, |_| false);
    assert_eq!(entries(&table).len(), 1);
    table.prune(at(7_000), LEASE, |_| true);
    assert!(entries(&table).is_empty());
}

#[test]
fn formats_include_only_nodes_with_valid_leases() {
    let table = LeaseTable::new(LEASE);
    assert_eq!(table.formats(at(0)), None, "only the leader knows");
    table.open();
    table.renew(&[renewal(1, 0)], at(5_000));
    let known = Some([(NodeId::from_bytes([9; 16]), Format::OLDEST)].into());
    assert_eq!(table.formats(at(6_999)), known);
    assert_eq!(table.formats(at(7_000)), Some(BTreeMap::new()), "silent");
    table.renew(&[LeaseRenewal { closed: true, ..renewal(1, 0) }], at(7_100));
    assert_eq!(table.formats(at(7_101)), Some(BTreeMap::new()), "closed");
}

#[test]
fn settled_revision_is_the_minimum_applied_by_live_nodes() {
    let table = LeaseTable::new(LEASE);
    table.open();
    let say = |node: u8, applied, now| {
        let (node, applied) = (NodeId::from_bytes([node; 16]), Revision(applied));
        table.renew(&[LeaseRenewal { node, applied, ..renewal(1, 0) }], at(now));
        table.settled(at(now)).0
    };
    assert_eq!(say(1, 10, 1_000), 0, "there may be others");
    assert_eq!((say(1, 11, 3_000), say(2, 7, 3_000)), (11, 7));
    assert_eq!((say(1, 12, 4_900), say(1, 12, 5_000)), (7, 12), "the other one is silent");
    assert_eq!(say(2, 0, 5_100), 7, "a node forgets nothing within a session");
}

#[test]
fn a_late_batch_does_not_age_a_lease() {
    let table = LeaseTable::new(LEASE);
    table.open();
    table.renew(&[renewal(1, 0)], at(5_000));
    table.renew(&[renewal(1, 3_000)], at(5_100));
    assert_eq!(entry(&table).renewed_at, at(5_000));
}

#[test]
fn closing_an_old_session_leaves_the_new_one_open() {
    let table = LeaseTable::new(LEASE);
    table.open();
    table.renew(&[renewal(1, 0)], at(5_000));
    table.renew(&[renewal(2, 0)], at(5_500));
    table.renew(&[LeaseRenewal { closed: true, ..renewal(1, 0) }], at(5_600));
    assert_eq!(entry(&table).closed_at, None);
    table.renew(&[LeaseRenewal { closed: true, ..renewal(2, 0) }], at(5_700));
    assert_eq!(entry(&table).closed_at, Some(at(5_700)));
}

#[test]
fn two_agents_with_one_identity_are_noticed_and_a_reconnect_is_not() {
    let table = LeaseTable::new(LEASE);
    table.open();
    table.renew(&[renewal(1, 0)], at(1_000));
    table.renew(&[renewal(2, 0)], at(2_000));
    assert!(table.contested(at(2_000)).is_empty(), "a connection broke");
    for turn in 0..4u8 {
        table.renew(&[renewal(3 + turn, 0)], at(3_000 + 500 * u64::from(turn)));
    }
    assert_eq!(table.contested(at(5_000)), [NodeId::from_bytes([9; 16])].into());
    assert!(table.contested(at(65_000)).is_empty(), "it is over");
}

#[test]
fn frequent_sessions_mean_a_clone_only_if_their_processes_differ() {
    for processes in [1, 2] {
        let table = LeaseTable::new(LEASE);
        table.open();
        for turn in 0..20u8 {
            let instance = NonZeroU64::new(1 + u64::from(turn) % processes);
            table
                .renew(&[LeaseRenewal { instance, ..renewal(turn, 0) }], at(500 * u64::from(turn)));
        }
        assert_eq!(table.contested(at(10_000)).is_empty(), processes == 1);
    }
}

#[test]
fn crash_looping_agent_is_not_a_duplicate_identity() {
    let table = LeaseTable::new(LEASE);
    table.open();
    for turn in 0..9u8 {
        let now = at(1_000 * u64::from(turn));
        table.renew(&[renewal(turn, 0)], now);
        table.renew(&[LeaseRenewal { closed: true, ..renewal(turn, 0) }], now);
    }
    assert!(table.contested(at(9_000)).is_empty());
}

#[test]
fn leaving_node_wakes_the_leader_before_its_session_closes() {
    let table = LeaseTable::new(LEASE);
    table.open();
    table.renew(&[renewal(1, 0)], at(1_000));
    let leaving = LeaseRenewal { left: true, ..renewal(1, 0) };
    let mut known = table.snapshot(at(1_000));
    assert!(merge(&mut known, leaving, at(1_100), LEASE));
    assert!(!merge(&mut known, leaving, at(1_200), LEASE), "it was said already");
    table.renew(&[leaving], at(1_100));
    assert_eq!((entry(&table).left, entry(&table).closed_at), (true, None));
    table.renew(&[LeaseRenewal { closed: true, ..leaving }], at(1_300));
    assert_eq!((entry(&table).left, entry(&table).closed_at), (true, Some(at(1_300))));
}

#[test]
fn only_significant_renewals_wake_the_leader() {
    let mut table = TermLeases::default();
    assert!(merge(&mut table, renewal(1, 0), at(10_000), LEASE), "first");
    assert!(!merge(&mut table, renewal(1, 0), at(10_250), LEASE), "ordinary renewal");
    assert!(merge(&mut table, renewal(1, 0), at(13_000), LEASE), "back after a lapse");
    assert!(merge(&mut table, renewal(2, 0), at(13_100), LEASE), "another session");
}

#[test]
fn a_stall_of_the_leader_is_no_silence_of_a_node() {
    let table = LeaseTable::new(LEASE);
    table.open();
    table.renew(&[renewal(1, 0)], at(1_000));
    table.renew(&[renewal(1, 256)], at(1_256));
    let leases = table.snapshot(at(9_000));
    assert_eq!((entry(&table).renewed_at, entry(&table).silent_since), (at(1_000), at(8_488)));
    assert_eq!((leases.stalls.recent(at(9_000)), leases.stalls.recent(at(40_000))), (1, 0));
    table.renew(&[renewal(1, 8_001)], at(9_001));
    assert_eq!(entry(&table).silent_since, at(8_488), "the batch is not late once more");
}

#[test]
fn a_stall_of_a_follower_is_no_silence_of_its_nodes() {
    let table = LeaseTable::new(LEASE);
    table.open();
    table.renew(&[renewal(1, 0)], at(1_000));
    for now in (1_250..4_000).step_by(250) {
        table.renew(&[], at(now));
    }
    assert_eq!(entry(&table).silent_since, at(1_000));
    table.renew(&[renewal(1, 3_000)], at(4_000));
    assert_eq!(entry(&table).silent_since, at(3_744));
}
