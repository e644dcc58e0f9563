//! Tests of the preparation of new cluster volumes.

use super::*;

const POSTGRES: Ownership = Ownership { uid: 999, gid: 998, mode: 0o1777 };

#[test]
fn only_an_empty_lost_and_found_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let lost = dir.path().join("lost+found");
    fs::create_dir(&lost).unwrap();
    fs::write(lost.join("#12"), "recovered").unwrap();
    prepare_cluster_volume(dir.path(), None).unwrap();
    assert_eq!(Ownership::of_unused(dir.path()), None);
    fs::remove_file(lost.join("#12")).unwrap();
    for _ in 0..2 {
        prepare_cluster_volume(dir.path(), None).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}

#[test]
fn a_new_volume_gets_the_owner_from_the_image_and_keeps_its_fs_group() {
    assert_eq!(Ownership::NEW.with_image(POSTGRES), POSTGRES);
    let writable = Ownership { uid: 0, gid: 2000, mode: 0o2777 };
    assert_eq!(writable.with_image(POSTGRES), Ownership { uid: 999, ..writable });
    assert_eq!(writable.with_image(Ownership::NEW), writable);
}

#[test]
fn the_owner_is_read_from_the_beginning_of_an_archive() {
    let mut header = tar::Header::new_ustar();
    header.set_entry_type(tar::EntryType::Directory);
    header.set_uid(999);
    header.set_gid(998);
    header.set_mode(0o41777);
    header.set_size(0);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_pax_extensions([("SCHILY.xattr.user.a", &b"b"[..])]).unwrap();
    archive.append_data(&mut header, "data/", io::empty()).unwrap();
    let archive = archive.into_inner().unwrap();
    let found = [0, 512, 1024, 1535, 1536].map(|end| Ownership::of_first_entry(&archive[..end]));
    assert_eq!(found, [None, None, None, None, Some(POSTGRES)]);
}
