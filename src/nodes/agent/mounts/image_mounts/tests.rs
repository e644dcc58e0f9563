//! Tests of unpacking archives, including malformed ones, and of leases.

use std::io::Write as _;
use std::os::unix::fs::MetadataExt as _;

use flate2::Compression;
use flate2::write::GzEncoder;
use tar::{EntryType, Header};

use super::*;

/// An entry of an archive: its type, its path, and its content or link target.
type ArchiveEntry<'a> = (EntryType, &'a str, &'a str);

fn header(kind: EntryType, path: &str, size: u64) -> Header {
    let mut header = Header::new_gnu();
    header.as_old_mut().name[..path.len()].copy_from_slice(path.as_bytes());
    header.set_entry_type(kind);
    header.set_mode(0o6777);
    header.set_uid(7);
    header.set_gid(7);
    header.set_mtime(0);
    header.set_size(size);
    header.set_device_major(1).unwrap();
    header.set_device_minor(3).unwrap();
    header.set_cksum();
    header
}

fn compressed(archive: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(archive).unwrap();
    encoder.finish().unwrap()
}

fn layer(entries: &[ArchiveEntry<'_>]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    for (kind, path, text) in entries.iter().copied() {
        let is_link = matches!(kind, EntryType::Symlink | EntryType::Link);
        let content = if is_link { "" } else { text };
        let mut header = header(kind, path, content.len() as u64);
        if is_link {
            header.set_link_name_literal(text).unwrap();
            header.set_cksum();
        }
        archive.append(&header, content.as_bytes()).unwrap();
    }
    compressed(&archive.into_inner().unwrap())
}

fn task(number: u8) -> TaskId {
    TaskId::from_bytes([number; 16])
}

/// Unpacks a layer for task 1, and returns the directory of its files.
fn unpacked(store: &ImageMountStore, layer: &[u8]) -> io::Result<PathBuf> {
    let image = ContentDigest::of(layer);
    store.lease(task(1), image)?;
    store.unpack(image, layer, RootUserMapping::default())?;
    Ok(store.image_dir(image))
}

#[test]
fn files_and_links_are_unpacked_without_special_modes() {
    let data = tempfile::tempdir().unwrap();
    let entries = [
        (EntryType::Regular, "./a/b/run.sh", "hello"),
        (EntryType::Directory, "a/", ""),
        (EntryType::Symlink, "zone", "/etc/localtime"),
        (EntryType::Link, "same", "a/b/run.sh"),
    ];
    let root = unpacked(&ImageMountStore::new(data.path()), &layer(&entries)).unwrap();
    assert_eq!(fs::read_to_string(root.join("same")).unwrap(), "hello");
    assert_eq!(fs::read_link(root.join("zone")).unwrap(), Path::new("/etc/localtime"));
    for path in ["", "a", "a/b", "a/b/run.sh"] {
        let metadata = fs::metadata(root.join(path)).unwrap();
        assert_eq!(metadata.mode() & 0o7777, 0o755, "{path}");
        assert!(metadata.mtime() > 0, "{path}");
    }
}

#[test]
fn no_entry_reaches_outside_and_a_refused_archive_leaves_nothing() {
    use EntryType::{Char, Directory, Link, Regular, Symlink};
    let (data, outside) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let store = ImageMountStore::new(data.path());
    let file = outside.path().join("file");
    fs::write(&file, "kept").unwrap();
    let (directory, file) = (outside.path().to_str().unwrap(), file.to_str().unwrap());
    let cases: [(&[ArchiveEntry<'_>], &str); 8] = [
        (&[(Regular, "../file", "x")], "contains '..'"),
        (&[(Regular, file, "x")], "is absolute"),
        (&[(Symlink, "a", directory), (Regular, "a/new", "x")], "below a symbolic link"),
        (&[(Symlink, "a", file), (Regular, "a", "x")], "twice"),
        (&[(Symlink, "a", directory), (Directory, "a", "")], "twice"),
        (&[(Symlink, "a", directory), (Link, "b", "a/file")], "below a symbolic link"),
        (&[(Link, "a", file)], "is absolute"),
        (&[(Char, "null", "")], "a device"),
    ];
    for (entries, reason) in cases {
        let error = unpacked(&store, &layer(entries)).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidData);
        assert!(error.to_string().contains(reason), "{entries:?}: {error}");
    }
    assert_eq!(fs::read_to_string(file).unwrap(), "kept");
    assert_eq!(entry_names(outside.path()).unwrap().len(), 1);
    assert!(entry_names(&store.base.join("images")).unwrap().is_empty());
    assert!(!store.base.join("partial").exists());
}

#[test]
fn oversized_files_and_headers_are_refused_before_they_are_read() {
    let data = tempfile::tempdir().unwrap();
    let store = ImageMountStore::new(data.path());
    let huge = compressed(header(EntryType::Regular, "huge", 2 << 30).as_bytes());
    assert!(unpacked(&store, &huge).unwrap_err().to_string().contains("1024 MiB"));
    let long_name = layer(&[(EntryType::GNULongName, "name", &"a".repeat(100_000))]);
    assert!(unpacked(&store, &long_name).unwrap_err().to_string().contains("bytes of headers"));
}

#[test]
fn an_image_stays_until_its_last_task_is_released_even_after_a_restart() {
    let data = tempfile::tempdir().unwrap();
    let (store, layer) = (ImageMountStore::new(data.path()), layer(&[]));
    let root = unpacked(&store, &layer).unwrap();
    assert!(store.lease(task(2), ContentDigest::of(&layer)).unwrap());
    let restarted = ImageMountStore::new(data.path());
    assert_eq!(restarted.tasks(), [task(1), task(2)].into());
    restarted.release(task(1)).unwrap();
    assert!(root.exists());
    restarted.release(task(2)).unwrap();
    assert!(!root.exists() && restarted.tasks().is_empty());
}
