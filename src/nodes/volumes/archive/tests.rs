//! Tests with archives of this release, of the previous one, and of GNU tar.

use std::cell::Cell;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use swarm_runtime::RootUserMapping;

use super::*;

fn tree(root: &Path) -> VolumeTree {
    VolumeTree { root: root.to_owned(), owner: RootUserMapping::default() }
}

fn seen(root: &Path) -> Vec<VolumeFile> {
    let whole_seconds =
        |file: VolumeFile| VolumeFile { modified: file.modified / 1_000_000_000, ..file };
    tree(root).scan().unwrap().into_values().map(|it| whole_seconds(it.file)).collect()
}

fn restored(archive: &[u8]) -> tempfile::TempDir {
    let to = tempfile::tempdir().unwrap();
    verify_archive(archive).unwrap();
    tree(to.path()).extract(archive, |_| Ok(())).unwrap();
    to
}

/// Long names, link targets and attributes with line feeds, and a sparse file.
fn difficult_files() -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let long = format!("{}\n12 path=x\n", "a".repeat(120));
    let file = dir.path().join(&long).join("x");
    fs::create_dir(dir.path().join(&long)).unwrap();
    fs::write(&file, vec![3; BLOCK_SIZE + 7]).unwrap();
    fs::hard_link(&file, dir.path().join("z")).unwrap();
    symlink(&long, dir.path().join("long link")).unwrap();
    symlink("no//where/.", dir.path().join("link")).unwrap();
    let sparse = fs::File::create(dir.path().join("sparse")).unwrap();
    (1..9).for_each(|part| sparse.write_all_at(b"data", part * 100_000).unwrap());
    if let Err(error) = xattr::set(&file, "user.a=b%3D", b"\n\n9 size=1\n\0") {
        assert_eq!(error.raw_os_error(), Some(nix::libc::EOPNOTSUPP));
    }
    dir
}

fn assert_same(from: &Path, to: &Path) {
    assert_eq!(seen(from), seen(to));
    for file in ["z", "sparse"] {
        assert!(fs::read(from.join(file)).unwrap() == fs::read(to.join(file)).unwrap(), "{file}");
    }
}

#[test]
fn archive_round_trips_and_gnu_tar_reads_it() {
    let from = difficult_files();
    let archive = tree(from.path()).archive(Vec::new()).unwrap();
    assert_same(from.path(), restored(&archive).path());
    let (file, to) = (tempfile::NamedTempFile::new().unwrap(), tempfile::tempdir().unwrap());
    fs::write(&file, archive).unwrap();
    let mut tar = Command::new("tar");
    let done = tar.args(["--xattrs", "-xpf"]).arg(file.path()).current_dir(&to).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&done.stderr), "");
    assert_same(from.path(), to.path());
}

#[test]
fn archives_of_gnu_tar_open() {
    let from = difficult_files();
    let pack = |flags: &[&str]| {
        let mut tar = Command::new("tar");
        tar.args(flags).args(["-c", "."]).current_dir(&from).output().unwrap().stdout
    };
    assert_same(from.path(), restored(&pack(&["--format=pax", "--xattrs"])).path());
    let sparse = restored(&pack(&["--format=gnu", "--sparse"]));
    let content = |root: &Path| fs::read(root.join("sparse")).unwrap();
    assert!(content(from.path()) == content(sparse.path()));
}

#[test]
fn attribute_with_line_feed_from_previous_release_is_read() {
    let mut builder = Builder::new(Vec::new());
    builder.append_pax_extensions([("SCHILY.xattr.user.hash", &b"a\nb"[..])]).unwrap();
    let mut header = header_of(&VolumeFile::default()).unwrap();
    builder.append_data(&mut header, "./", io::empty()).unwrap();
    let archive = builder.into_inner().unwrap();
    let entry = TarReader::new(&archive[..]).next_entry().unwrap().unwrap();
    let attribute = &entry.file.attributes[0];
    assert_eq!((&attribute.name[..], &attribute.value[..]), (&b"user.hash"[..], &b"a\nb"[..]));
}

#[test]
fn truncated_archive_is_refused() {
    let from = tempfile::tempdir().unwrap();
    fs::write(from.path().join("a"), [1; 700]).unwrap();
    fs::write(from.path().join("b"), [2; 512]).unwrap();
    let archive = tree(from.path()).archive(Vec::new()).unwrap();
    for length in (0..archive.len() - 512).step_by(256) {
        let to = tempfile::tempdir().unwrap();
        assert!(verify_archive(&archive[..length]).is_err(), "{length}");
        assert!(tree(to.path()).extract(&archive[..length], |_| Ok(())).is_err(), "{length}");
    }
    assert!(
        verify_archive(&[b'x'; 2048][..]).unwrap_err().to_string().contains("not a tar archive")
    );
}

#[test]
fn extraction_checks_free_space_up_front_and_per_block() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let content: Vec<_> =
        (0..4 * BLOCK_SIZE).map(|it| (it * it / 7).to_le_bytes()[0] | 1).collect();
    fs::write(from.path().join("big"), content).unwrap();
    let unpack = |archive: &[u8]| {
        let free = Cell::new(3 * BLOCK_SIZE as u64);
        let room = |bytes| free.get().checked_sub(bytes).map(|left| free.set(left));
        tree(to.path()).extract(archive, |bytes| {
            room(bytes).ok_or_else(|| VolumeError::Refused("full".to_owned()))
        })
    };
    let archive = tree(from.path()).archive(Vec::new()).unwrap();
    assert_eq!(unpack(&archive).unwrap_err().to_string(), "full");
    assert_eq!(fs::read_dir(&to).unwrap().count(), 0, "nothing was written");

    let mut without_size = Builder::new(Vec::new());
    without_size.append_dir_all(".", &from).unwrap();
    assert_eq!(unpack(&without_size.into_inner().unwrap()).unwrap_err().to_string(), "full");
    let written = fs::read(to.path().join("big")).unwrap();
    assert_eq!(written.iter().filter(|byte| **byte != 0).count(), 2 * BLOCK_SIZE);
}
