//! Tests of complete copies between two directories, with both sides running.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use swarm_domain::volume::copy::{
    ExistingVolumeCopy, ExistingVolumeCopyAction, InactiveVolumeCopyKind, NonCurrentCopyMarker,
};
use swarm_env::SystemClock;
use swarm_runtime::RootUserMapping;
use swarm_wire::node::volume_frame::Kind as Frame;
use swarm_wire::node::{VolumeEnd, VolumeFile, VolumeFileKind, VolumePass, VolumeProgress};
use tokio::sync::mpsc;

use super::blocks::BlockHasher;
use super::marker;
use super::transfer::digest_cache::{CachedFileDigests, DigestCaches, VolumeDigestCache};
use super::transfer::source::VolumeCopySource;
use super::transfer::target::VolumeCopyTarget;
use super::tree::{BLOCK_SIZE, MARKER_FILE, OverwrittenPathKind, VolumeTree};

fn tree(root: &Path) -> VolumeTree {
    VolumeTree { root: root.to_owned(), owner: RootUserMapping::default() }
}

/// Copies a directory in two passes, with changes in between. Returns what was sent.
fn transfer(from: &Path, to: &Path, between: impl FnOnce()) -> [VolumeProgress; 2] {
    cached_transfer(from, to, None, None, between)
}

/// Copies a directory like [`transfer`], with digest caches for the source and the target.
fn cached_transfer(
    from: &Path,
    to: &Path,
    source_cache: Option<VolumeDigestCache>,
    target_cache: Option<VolumeDigestCache>,
    between: impl FnOnce(),
) -> [VolumeProgress; 2] {
    marker::write(to, NonCurrentCopyMarker::INCOMPLETE).unwrap();
    let (to_source, source_in) = mpsc::channel(2);
    let (to_target, target_in) = mpsc::channel(2);
    let (source_out, mut said) = mpsc::channel(2);
    let (target_out, mut answered) = mpsc::channel(2);
    let (ready, is_ready) = std::sync::mpsc::channel();
    let orders = to_source.clone();
    std::thread::scope(|threads| {
        let hasher = BlockHasher::negotiate(&[5; 32]);
        let clock = Arc::new(SystemClock::new());
        let source =
            VolumeCopySource::new(tree(from), hasher.clone(), clock).with_cache(source_cache);
        threads.spawn(move || source.run(source_in, &source_out).unwrap());
        let target = VolumeCopyTarget::new(tree(to), hasher).with_cache(target_cache);
        threads.spawn(move || target.run(target_in, &target_out).unwrap());
        threads.spawn(move || {
            while let Some(frame) = answered.blocking_recv() {
                match frame {
                    Frame::Ready(_) => ready.send(()).unwrap(),
                    other => to_source.blocking_send(other).unwrap(),
                }
            }
        });
        is_ready.recv().unwrap();
        let mut pass = |last| {
            let order = VolumePass { last, ..VolumePass::default() };
            orders.blocking_send(Frame::Pass(order)).unwrap();
            loop {
                match said.blocking_recv().unwrap() {
                    Frame::Passed(progress) => return progress,
                    Frame::Progress(_) => {}
                    other => to_target.blocking_send(other).unwrap(),
                }
            }
        };
        let first = pass(false);
        between();
        let passes = [first, pass(true)];
        to_target.blocking_send(Frame::End(VolumeEnd { usable: true, as_of: 0 })).unwrap();
        drop(orders);
        passes
    })
}

/// The metadata of all files, as containers see it.
fn seen(root: &Path) -> Vec<VolumeFile> {
    tree(root).scan().unwrap().into_values().map(|found| found.file).collect()
}

fn many_kinds(root: &Path) {
    fs::create_dir_all(root.join("base/16384")).unwrap();
    fs::write(root.join("base/16384/2619"), vec![7; 3 * BLOCK_SIZE + 5]).unwrap();
    fs::write(root.join("base/16384/empty"), b"").unwrap();
    fs::hard_link(root.join("base/16384/2619"), root.join("base/also")).unwrap();
    symlink("/etc/../base", root.join("link")).unwrap();
    let sparse = fs::File::create(root.join("sparse")).unwrap();
    sparse.set_len(64 * BLOCK_SIZE as u64).unwrap();
    fs::set_permissions(root.join("sparse"), fs::Permissions::from_mode(0o4751)).unwrap();
    if let Err(error) = xattr::set(root.join("sparse"), "user.note", b"x") {
        assert!(error.raw_os_error() == Some(nix::libc::EOPNOTSUPP), "{error}");
    }
}

#[test]
fn copy_preserves_metadata_and_second_pass_is_incremental() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (from, to) = (from.path(), to.path());
    many_kinds(from);
    let [first, second] = transfer(from, to, || {
        use std::os::unix::fs::FileExt as _;
        let file = fs::File::options().write(true).open(from.join("base/16384/2619")).unwrap();
        file.write_all_at(b"new", BLOCK_SIZE as u64 + 9).unwrap();
        fs::remove_file(from.join("base/16384/empty")).unwrap();
        fs::remove_file(from.join("link")).unwrap();
        fs::create_dir(from.join("link")).unwrap();
        fs::write(from.join("link/x"), b"12").unwrap();
    });
    assert_eq!((first.differing, second.differing), (0, 0), "{:?}", second.example);
    assert_eq!((first.sent, second.sent), (3 * BLOCK_SIZE as u64 + 5, BLOCK_SIZE as u64 + 2));
    assert_eq!(seen(from), seen(to));
    assert!(!to.join(MARKER_FILE).exists());
    let sparse = fs::metadata(to.join("sparse")).unwrap();
    assert!(sparse.blocks() * 512 < BLOCK_SIZE as u64, "its holes are filled");
}

#[test]
fn interrupted_copy_resumes() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (from, to) = (from.path(), to.path());
    many_kinds(from);
    marker::write(to, NonCurrentCopyMarker::INCOMPLETE).unwrap();
    fs::create_dir_all(to.join("base/16384")).unwrap();
    fs::write(to.join("base/16384/2619"), vec![7; 2 * BLOCK_SIZE + 5]).unwrap();
    fs::write(to.join("left"), b"of an earlier state").unwrap();
    let [first, second] = transfer(from, to, || {});
    assert_eq!((first.differing, second.sent), (0, 0));
    assert_eq!(first.sent, BLOCK_SIZE as u64 + 5, "two of its blocks were there");
    assert_eq!(seen(from), seen(to));
}

#[test]
fn an_update_reads_only_files_that_are_not_in_the_digest_caches() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (from, to) = (from.path(), to.path());
    let caches = DigestCaches::default();
    let [source, target] = ["source", "target"].map(|it| caches.of(it, [0; 32]));
    let update = || cached_transfer(from, to, Some(source.clone()), Some(target.clone()), || {});
    fs::write(from.join("cold"), b"cold").unwrap();
    fs::write(from.join("hot"), b"hot").unwrap();
    update();
    // Wrong digests that agree on both sides are noticed only by a side that reads the file.
    let hasher = BlockHasher::negotiate(&[5; 32]);
    for (cache, tree) in [(&source, tree(from)), (&target, tree(to))] {
        let wrong = tree.scan().unwrap().into_iter().filter(|(path, _)| !path.is_empty()).map(
            |(path, it)| {
                (
                    path,
                    CachedFileDigests {
                        inode: it.inode,
                        changed: it.changed,
                        digests: vec![[9; 32]],
                    },
                )
            },
        );
        cache.store(&tree, &hasher, wrong.collect());
    }
    fs::write(from.join("next"), b"newer").unwrap();
    fs::rename(from.join("next"), from.join("hot")).unwrap();
    assert_eq!(update()[0].sent, 5, "only the changed file is read and sent");
    assert_eq!(fs::read(to.join("hot")).unwrap(), b"newer");
    assert_eq!(target.load(&tree(to), &hasher).len(), 2, "the target has cached both files");
    assert!(target.load(&tree(to), &BlockHasher::Sha256).is_empty());
}

#[test]
fn a_volume_with_data_of_its_own_is_not_overwritten() {
    let to = tempfile::tempdir().unwrap();
    fs::write(to.path().join("PG_VERSION"), b"16").unwrap();
    let action = |unmarked| marker::existing_copy(to.path(), unmarked).unwrap().action(None);
    assert_eq!(action(ExistingVolumeCopy::Unknown), ExistingVolumeCopyAction::Refuse);
    assert_eq!(action(ExistingVolumeCopy::Superseded), ExistingVolumeCopyAction::KeepAside);
    let as_of = swarm_domain::Timestamp(1_800_000_000_000_000_000);
    let superseded =
        NonCurrentCopyMarker { kind: InactiveVolumeCopyKind::Superseded, as_of, data_set: None };
    marker::write(to.path(), superseded).unwrap();
    assert_eq!(marker::read(to.path()), Some(superseded));
    assert_eq!(action(ExistingVolumeCopy::Unknown), ExistingVolumeCopyAction::KeepAside);
}

#[test]
fn nothing_is_written_outside_of_the_volume() {
    let (to, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    symlink(outside.path(), to.path().join("out")).unwrap();
    let tree = tree(to.path());
    for path in ["../x", "out/x", "/x", "a/../../x", MARKER_FILE] {
        let kind = VolumeFileKind::Regular.into();
        let file = VolumeFile { path: Bytes::from(path), kind, ..VolumeFile::default() };
        assert!(tree.create(&file, OverwrittenPathKind::NotHardLink).is_err(), "{path}");
        assert!(tree.remove(&file.path).is_err(), "{path}");
    }
    assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 0);
}
