//! Tests of the blob store's files.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use swarm_domain::cluster_image::blob_store::{
    BlobReceipt, BlobStoreError, BlobSweep, BlobUploadProgress,
};
use swarm_domain::cluster_image::{BlobDescriptor, ContentDigest};
use swarm_env::Env;

use super::store::{BlobRetention, BlobStore};
use super::writer::BlobWriter;

fn store() -> (BlobStore, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    (BlobStore::new(directory.path().join("blobs"), Env::system()), directory)
}

/// Returns a compressed layer with the receipt that its upload earns.
fn layer(content: &str) -> (Vec<u8>, BlobReceipt) {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content.as_bytes()).unwrap();
    let bytes = encoder.finish().unwrap();
    let blob = BlobDescriptor { digest: ContentDigest::of(&bytes), size: bytes.len() as u64 };
    (bytes, BlobReceipt { blob, diff_id: Some(ContentDigest::of(content.as_bytes())) })
}

fn writer(store: &BlobStore, expected: BlobReceipt, retention: BlobRetention) -> BlobWriter {
    let path = store.partial_path(Some("shop"), expected.blob.digest).unwrap();
    BlobWriter::resume(path, expected, retention, u64::MAX).unwrap()
}

fn add(store: &BlobStore, content: &str, retention: BlobRetention) -> BlobDescriptor {
    let (bytes, receipt) = layer(content);
    writer(store, receipt, retention).append(&bytes).unwrap().finish(store).unwrap();
    store.add_receipt("shop", receipt).unwrap();
    receipt.blob
}

#[test]
fn an_upload_resumes_and_counts_only_for_its_namespace() {
    let ((store, _directory), (bytes, receipt)) = (store(), layer("files"));
    let progress = |namespace| store.upload_progress(namespace, receipt.blob.digest).unwrap();
    drop(writer(&store, receipt, BlobRetention::Held).append(&bytes[..12]).unwrap());
    assert_eq!(progress("shop"), BlobUploadProgress::Partial(12));
    assert_eq!(progress("../shop"), BlobUploadProgress::Partial(0));
    assert_eq!(store.inventory().unwrap(), BTreeSet::new());

    let resumed = writer(&store, receipt, BlobRetention::Held);
    resumed.append(&bytes[12..]).unwrap().finish(&store).unwrap();
    store.add_receipt("shop", receipt).unwrap();
    assert_eq!(progress("shop"), BlobUploadProgress::Complete(receipt));
    assert_eq!(progress("blog"), BlobUploadProgress::Partial(0));
    assert_eq!(store.receipts("shop").unwrap(), [receipt]);
    assert_eq!(store.receipts("blog").unwrap(), []);
}

#[test]
fn an_upload_that_differs_from_its_announcement_is_discarded() {
    let ((store, _directory), (bytes, receipt)) = (store(), layer("files"));
    let (blob, other) = (receipt.blob, ContentDigest::of(b"other"));
    let plain = b"this is no gzip archive";
    let uncompressed =
        BlobDescriptor { digest: ContentDigest::of(plain), size: plain.len() as u64 };
    for (blob, diff_id, bytes) in [
        (BlobDescriptor { digest: other, ..blob }, receipt.diff_id, &bytes[..]),
        (BlobDescriptor { size: blob.size - 1, ..blob }, receipt.diff_id, &bytes[..]),
        (blob, Some(other), &bytes[..]),
        (uncompressed, Some(uncompressed.digest), &plain[..]),
    ] {
        let writer = writer(&store, BlobReceipt { blob, diff_id }, BlobRetention::Held);
        let outcome = writer.append(bytes).and_then(|writer| writer.finish(&store));
        assert!(matches!(outcome, Err(BlobStoreError::Mismatch(_))), "{outcome:?}");
        assert_eq!(store.upload_progress("shop", blob.digest), Ok(BlobUploadProgress::Partial(0)));
    }
    assert_eq!(store.inventory().unwrap(), BTreeSet::new());
}

#[test]
fn a_blob_that_does_not_fit_is_refused_before_its_first_byte() {
    let (store, _directory) = store();
    let blob = BlobDescriptor { digest: ContentDigest::of(b""), size: 1 << 60 };
    let path = store.partial_path(None, blob.digest).unwrap();
    let expected = BlobReceipt { blob, diff_id: None };
    let refused = BlobWriter::resume(path, expected, BlobRetention::Held, 0).err();
    assert!(matches!(refused, Some(BlobStoreError::DiskFull(_))), "{refused:?}");
}

#[test]
fn a_damaged_blob_is_deleted_and_must_be_uploaded_again() {
    let (store, directory) = store();
    let blob = add(&store, "files", BlobRetention::Held);
    assert!(store.open_verified(blob).unwrap().is_some());
    let path = directory.path().join("blobs/held").join(blob.digest.hex());
    std::fs::write(path, vec![0; usize::try_from(blob.size).unwrap()]).unwrap();
    assert!(store.open_verified(blob).unwrap().is_none());
    assert_eq!(store.inventory().unwrap(), BTreeSet::new());
    assert_eq!(store.receipts("shop").unwrap(), []);
}

#[test]
fn a_sweep_spares_needed_and_young_blobs() {
    let (store, _directory) = store();
    let [needed, other] = ["needed", "other"].map(|it| add(&store, it, BlobRetention::Held));
    let sweep = |min_age| {
        let keep_blobs = BTreeSet::from([needed.digest]);
        let outcome = store.sweep(&BlobSweep { keep_blobs, min_age, ..BlobSweep::default() });
        outcome.map(|it| (it.freed_bytes, it.spared)).unwrap()
    };
    assert_eq!(sweep(Duration::from_secs(3600)), (0, 1));
    assert_eq!(sweep(Duration::ZERO), (other.size, 0));
    assert_eq!(store.inventory().unwrap(), BTreeSet::from([needed]));
    assert_eq!(store.receipts("shop").unwrap().len(), 1);
}

#[test]
fn cached_blobs_and_partial_files_expire_unless_the_node_becomes_their_holder() {
    let (store, directory) = store();
    let [cached, promoted] =
        ["cached", "promoted"].map(|it| add(&store, it, BlobRetention::Cached));
    drop(writer(&store, layer("partial").1, BlobRetention::Held));
    assert_eq!(store.hold(promoted), Ok(true));
    assert_eq!(store.remove_expired(), Ok(2));
    for name in ["cached", "held", "partial"] {
        for entry in std::fs::read_dir(directory.path().join("blobs").join(name)).unwrap() {
            let file = std::fs::File::open(entry.unwrap().path()).unwrap();
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
        }
    }
    assert_eq!(store.remove_expired(), Ok(0));
    assert!(store.open(cached).unwrap().is_none());
    assert_eq!(store.inventory().unwrap(), BTreeSet::from([promoted]));
}
