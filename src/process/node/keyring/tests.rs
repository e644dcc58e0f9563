//! The unlock key: unlocking, following the cluster's setting, and power failures at every step.

use swarm_domain::node::Role;
use swarm_domain::{ClusterId, Timestamp};
use swarm_identity::{Credentials, bootstrap_cluster};

use super::*;

fn key(byte: u8) -> UnlockKey {
    UnlockKey::new([byte; 32])
}

fn lock(generation: u64, byte: u8) -> Autolock {
    Autolock { generation, key: Some(key(byte)) }
}

fn credentials() -> Credentials {
    let hour = std::time::Duration::from_secs(3600);
    let (_, identity, credentials) = bootstrap_cluster(
        ClusterId::from_bytes([1; 16]),
        None,
        Timestamp(1_800_000_000_000_000_000),
        hour,
    )
    .unwrap();
    assert_eq!(identity.role, Role::Manager);
    credentials
}

fn keyring(dir: &Path) -> Keyring {
    Keyring::new(dir, &Env::system())
}

fn manager(dir: &Path, lock: &Autolock) -> [u8; 32] {
    let ring = keyring(dir);
    let data_key = ring.data_key(lock).unwrap();
    ring.certificates().save(&credentials()).unwrap();
    data_key
}

/// The data key that a start finds, if `key` (or no key) opens every file.
fn opens(dir: &Path, key: Option<&UnlockKey>) -> Option<[u8; 32]> {
    let ring = keyring(dir);
    match (ring.load().unwrap(), key) {
        (DataEncryptionKeyState::Unencrypted, _) => {}
        (DataEncryptionKeyState::Locked, Some(key)) => ring.unlock(key).ok()?,
        (DataEncryptionKeyState::Locked, None) => return None,
        (DataEncryptionKeyState::Missing, _) => panic!("the key is gone"),
    }
    ring.certificates().load().ok()??;
    let data_key = ring.data_key(&Autolock::default()).unwrap();
    Some(data_key)
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to.join("certificates")).unwrap();
    for file in ["raft.key", "certificates/swarm-node.pem"] {
        std::fs::copy(from.join(file), to.join(file)).unwrap();
    }
}

#[test]
fn a_locked_key_opens_with_its_unlock_key_alone() {
    let dir = tempfile::tempdir().unwrap();
    let data_key = manager(dir.path(), &lock(1, 7));
    for file in ["raft.key", "certificates/swarm-node.pem"] {
        let content = std::fs::read(dir.path().join(file)).unwrap();
        assert!(!content.windows(32).any(|window| window == data_key));
    }
    let before = std::fs::read(dir.path().join("raft.key")).unwrap();
    let ring = keyring(dir.path());
    assert_eq!(ring.load().unwrap(), DataEncryptionKeyState::Locked);
    assert!(ring.data_key(&Autolock::default()).is_err(), "no second key is made");
    assert!(matches!(ring.unlock(&key(8)), Err(UnlockError::WrongKey)));
    assert_eq!(std::fs::read(dir.path().join("raft.key")).unwrap(), before);
    let certificate = ring.certificates().certificate().unwrap();
    assert!(certificate.is_some(), "when it ends can be told without the key");
    assert_eq!(opens(dir.path(), None), None);
    assert_eq!(opens(dir.path(), Some(&key(7))), Some(data_key));
}

#[test]
fn autolock_follows_the_cluster_and_ignores_older_generations() {
    let dir = tempfile::tempdir().unwrap();
    let data_key = manager(dir.path(), &Autolock::default());
    assert_eq!(opens(dir.path(), None), Some(data_key));
    let ring = keyring(dir.path());
    ring.load().unwrap();
    ring.apply_autolock(&lock(1, 1)).unwrap();
    assert_eq!(opens(dir.path(), Some(&key(1))), Some(data_key));
    ring.apply_autolock(&lock(2, 2)).unwrap();
    ring.apply_autolock(&lock(1, 1)).unwrap();
    assert_eq!(opens(dir.path(), Some(&key(1))), None, "an older state does not count");
    assert_eq!(opens(dir.path(), Some(&key(2))), Some(data_key));
    assert_eq!(
        ring.certificates().protection().unwrap(),
        Some(PrivateKeyEncryptionState::Encrypted)
    );
    ring.apply_autolock(&Autolock { generation: 3, key: None }).unwrap();
    assert_eq!(opens(dir.path(), None), Some(data_key));
    assert_eq!(ring.certificates().protection().unwrap(), Some(PrivateKeyEncryptionState::Plain));
}

/// Power failures at every step: each order in which the two files can be on the disk.
#[test]
fn keys_survive_a_power_failure_between_any_two_steps() {
    let top = tempfile::tempdir().unwrap();
    let states =
        [Autolock::default(), lock(1, 1), lock(2, 2), Autolock { generation: 3, key: None }];
    for pair in states.windows(2) {
        let [old, new] = pair else { unreachable!() };
        let name = format!("{}-{}", old.generation, new.generation);
        let (before, after) = (top.path().join(&name), top.path().join(format!("{name}-after")));
        std::fs::create_dir(&before).unwrap();
        let data_key = manager(&before, old);
        copy(&before, &after);
        let ring = keyring(&after);
        match (ring.load().unwrap(), &old.key) {
            (DataEncryptionKeyState::Locked, Some(key)) => ring.unlock(key).unwrap(),
            (found, _) => assert_eq!(found, DataEncryptionKeyState::Unencrypted),
        }
        ring.apply_autolock(new).unwrap();

        // Between the two steps, one file is new and the other old, in the order of the steps.
        let first = if new.key.is_some() { "certificates/swarm-node.pem" } else { "raft.key" };
        let middle = top.path().join(format!("{name}-middle"));
        copy(&before, &middle);
        std::fs::copy(after.join(first), middle.join(first)).unwrap();
        let key = if first == "raft.key" { new.key.as_ref() } else { old.key.as_ref() };
        assert_eq!(opens(&middle, key), Some(data_key), "{name}");

        // The next start completes the interrupted change.
        let ring = keyring(&middle);
        if let (DataEncryptionKeyState::Locked, Some(key)) = (ring.load().unwrap(), key) {
            ring.unlock(key).unwrap();
        }
        ring.apply_autolock(new).unwrap();
        assert_eq!(opens(&middle, new.key.as_ref()), Some(data_key), "{name}");
        let keeping = if new.key.is_some() {
            PrivateKeyEncryptionState::Encrypted
        } else {
            PrivateKeyEncryptionState::Plain
        };
        assert_eq!(ring.certificates().protection().unwrap(), Some(keeping));
    }
}

#[test]
fn keys_of_older_releases_are_read_and_damage_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("raft.key");
    let never_locked = keyring(dir.path()).data_key(&Autolock::default()).unwrap();
    assert_eq!(std::fs::read(&path).unwrap(), never_locked, "older releases read it");
    std::fs::write(&path, [9; 32]).unwrap();
    let ring = keyring(dir.path());
    assert_eq!(ring.data_key(&Autolock::default()).unwrap(), [9; 32]);
    let wanted = lock(1, 1);
    ring.apply_autolock(&wanted).unwrap();
    let whole = std::fs::read(&path).unwrap();
    for at in 0..whole.len() {
        let mut damaged = whole.clone();
        damaged[at] ^= 1;
        std::fs::write(&path, &damaged).unwrap();
        let error = keyring(dir.path()).load().unwrap_err().to_string();
        assert!(error.contains("damaged"), "byte {at}: {error}");
    }
}

#[test]
fn demoted_manager_keeps_an_unencrypted_private_key() {
    let dir = tempfile::tempdir().unwrap();
    manager(dir.path(), &lock(1, 1));
    let ring = keyring(dir.path());
    ring.load().unwrap();
    ring.unlock(&key(1)).unwrap();
    ring.delete_data_key().unwrap();
    assert_eq!(ring.load().unwrap(), DataEncryptionKeyState::Missing);
    let fresh = keyring(dir.path());
    assert!(fresh.certificates().load().unwrap().is_some());
    // The node becomes a manager again, in a cluster with autolock, and gets another data key.
    ring.data_key(&lock(5, 5)).unwrap();
    ring.apply_autolock(&lock(5, 5)).unwrap();
    assert!(opens(dir.path(), Some(&key(5))).is_some());
}

#[test]
fn key_that_is_set_aside_is_kept_but_not_reused() {
    let dir = tempfile::tempdir().unwrap();
    let ring = keyring(dir.path());
    ring.set_aside().unwrap();
    let mut old = Vec::new();
    for number in 1..=2 {
        old.push(ring.data_key(&Autolock::default()).unwrap());
        ring.set_aside().unwrap();
        assert_eq!(ring.load().unwrap(), DataEncryptionKeyState::Missing);
        let kept = std::fs::read(dir.path().join(format!("old-raft-{number}.key"))).unwrap();
        assert_eq!(kept, old[number - 1]);
    }
    let new = ring.data_key(&Autolock::default()).unwrap();
    assert!(!old.contains(&new));
    assert_eq!(opens_plain(dir.path()), new, "it is on the disk");
}

fn opens_plain(dir: &Path) -> [u8; 32] {
    std::fs::read(dir.join("raft.key")).unwrap().try_into().unwrap()
}
