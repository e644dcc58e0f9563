//! Tests of reading the archive formats of all engines, and of the compression.

use std::io::{Cursor, Read as _, Write as _};

use flate2::read::GzDecoder;
use serde_json::json;

use super::gzip::LayerCompressor;
use super::spool::SpoolFile;
use super::*;

fn tar_of(files: &[(String, Vec<u8>)]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    for (name, content) in files {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, name, &content[..]).unwrap();
    }
    builder.into_inner().unwrap()
}

fn layer(name: &str) -> Vec<u8> {
    tar_of(&[(name.to_owned(), name.repeat(100).into_bytes())])
}

fn gzip(content: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(content).unwrap();
    encoder.finish().unwrap()
}

fn config(os: &str, layers: &[&[u8]]) -> Vec<u8> {
    let diff_ids: Vec<_> = layers.iter().map(|it| ContentDigest::of(it)).collect();
    let config = json!({"os": os, "architecture": "amd64", "config": {"Cmd": null}, "rootfs": {"diff_ids": diff_ids}});
    config.to_string().into_bytes()
}

fn descriptor(blob: &[u8]) -> serde_json::Value {
    json!({ "digest": ContentDigest::of(blob) })
}

/// Returns an OCI image layout with an attestation. `stored` are the layers as the manifest names them, of which the archive
/// has the first `present`.
fn oci_layout(layers: &[&[u8]], stored: &[Vec<u8>], present: usize) -> Vec<u8> {
    let manifest = |config: &[u8], layers: &[Vec<u8>]| {
        let layers: Vec<_> = layers.iter().map(|it| descriptor(it)).collect();
        json!({"config": descriptor(config), "layers": layers}).to_string().into_bytes()
    };
    let statement = br#"{"_type": "in-toto"}"#.to_vec();
    let configs = [config("linux", layers), config("unknown", &[&statement])];
    let manifests =
        [manifest(&configs[0], stored), manifest(&configs[1], std::slice::from_ref(&statement))];
    let entries = [descriptor(&manifests[0]), descriptor(&manifests[1]), descriptor(b"absent")];
    let index = json!({ "manifests": entries }).to_string().into_bytes();
    let top = json!({"manifests": [descriptor(&index)]}).to_string().into_bytes();
    let blobs =
        stored[..present].iter().chain(&configs).chain(&manifests).chain([&statement, &index]);
    let named =
        |it: &Vec<u8>| (format!("blobs/sha256/{}", ContentDigest::of(it).hex()), it.clone());
    let mut files: Vec<_> = blobs.map(named).collect();
    files.push(("index.json".to_owned(), top));
    tar_of(&files)
}

/// Reads an archive for a cluster that has the layers `known`, and returns the diff IDs and bytes of the queued blobs.
async fn queued(
    archive: Vec<u8>,
    known: &[&[u8]],
) -> anyhow::Result<Vec<(Option<ContentDigest>, Vec<u8>)>> {
    let images = ImageArchive::from_stream(Cursor::new(archive)).await?.image(None)?;
    assert_eq!(images.len(), 1);
    let mut available = AvailableBlobs::default();
    for diff_id in known.iter().map(|it| ContentDigest::of(it)) {
        let blob = BlobDescriptor { digest: ContentDigest::of(b"other bytes"), size: 1 };
        available.layers.insert(diff_id, ImageLayer { diff_id, blob });
    }
    let (sender, mut receiver) = mpsc::channel(100);
    let available = read_missing_blobs(&images, available, sender).await?;
    assert!(available.describe(&images[0]).is_some());
    let mut blobs = Vec::new();
    while let Ok(mut blob) = receiver.try_recv() {
        let mut bytes = Vec::new();
        blob.content.read_to_end(&mut bytes)?;
        assert_eq!(blob.descriptor.digest, ContentDigest::of(&bytes));
        blobs.push((blob.diff_id, bytes));
    }
    Ok(blobs)
}

fn gunzip(compressed: &[u8]) -> Vec<u8> {
    let mut content = Vec::new();
    GzDecoder::new(compressed).read_to_end(&mut content).unwrap();
    content
}

#[tokio::test]
async fn only_missing_layers_are_taken_from_the_old_format_and_each_once() {
    let (base, top) = (layer("base"), layer("{top"));
    let config = config("linux", &[&base, &top, &top]);
    let manifest = json!([{"Config": "c.json", "RepoTags": ["web:1"]}]).to_string().into_bytes();
    let archive = tar_of(&[
        ("a/VERSION".to_owned(), b"1.0".to_vec()),
        ("a/layer.tar".to_owned(), base.clone()),
        ("b/layer.tar".to_owned(), top.clone()),
        ("c.json".to_owned(), config.clone()),
        ("d/layer.tar".to_owned(), top.clone()),
        ("manifest.json".to_owned(), manifest),
    ]);
    for archive in [gzip(&archive), archive] {
        let blobs = queued(archive, &[&base]).await.unwrap();
        let [(None, queued_config), (Some(diff_id), queued_layer)] = &blobs[..] else {
            panic!("{blobs:?}")
        };
        assert_eq!((queued_config, *diff_id), (&config, ContentDigest::of(&top)));
        assert_eq!(gunzip(queued_layer), top);
    }
}

#[tokio::test]
async fn gzip_layers_of_an_oci_layout_keep_their_bytes_and_attestations_are_left_out() {
    let (base, top) = (layer("base"), layer("top"));
    let archive = oci_layout(&[&base, &top], &[base.clone(), gzip(&top)], 2);
    let blobs = queued(archive, &[]).await.unwrap();
    assert_eq!(blobs.len(), 3);
    assert_eq!(gunzip(&blobs[1].1), base);
    assert_eq!(blobs[2], (Some(ContentDigest::of(&top)), gzip(&top)));
}

#[tokio::test]
async fn zstd_layer_of_several_frames_is_compressed_with_gzip() {
    let top = layer("top");
    let stored = zstd::frames(&[&top[..700], &[], &top[700..]]);
    let blobs = queued(oci_layout(&[&top], std::slice::from_ref(&stored), 1), &[]).await.unwrap();
    assert_eq!((blobs[1].0, gunzip(&blobs[1].1)), (Some(ContentDigest::of(&top)), top.clone()));
    let error = queued(oci_layout(&[&top], &[stored[..12].to_vec()], 1), &[]).await.unwrap_err();
    assert!(error.to_string().contains("cannot decompress a zstd layer"), "{error}");
}

#[tokio::test]
async fn an_absent_layer_is_an_error_only_if_the_cluster_lacks_it() {
    let (base, top) = (layer("base"), layer("top"));
    let archive = oci_layout(&[&base, &top], &[gzip(&base), gzip(&top)], 1);
    let error = queued(archive.clone(), &[]).await.unwrap_err().to_string();
    assert!(error.contains("the saved image lacks layer"), "{error}");
    assert_eq!(queued(archive, &[&top]).await.unwrap().len(), 2);
    let error = queued(b"FROM scratch\n".repeat(100), &[]).await.unwrap_err().to_string();
    assert!(error.contains("is not the output of `docker save`"), "{error}");
}

#[test]
fn compression_gives_one_gzip_member_whatever_the_size_of_the_writes() {
    let content: Vec<u8> = (0..600_000_u32).flat_map(|it| (it / 64).to_le_bytes()).collect();
    let compress = |content: &[u8], piece: usize| {
        let mut spool = SpoolFile::create().unwrap();
        let mut compressor = LayerCompressor::new(spool.append()).unwrap();
        for piece in content.chunks(piece) {
            compressor.write_all(piece).unwrap();
            compressor.flush().unwrap();
        }
        let (layer, mut blob) = compressor.finish().unwrap();
        assert_eq!(layer.diff_id, ContentDigest::of(content));
        let mut bytes = Vec::new();
        blob.content.read_to_end(&mut bytes).unwrap();
        bytes
    };
    let compressed = compress(&content, 70_001);
    assert!(compressed == compress(&content, content.len()) && gunzip(&compressed) == content);
    assert!(gunzip(&compress(&[], 1)).is_empty());
}

#[tokio::test]
async fn images_that_differ_only_in_the_times_of_their_files_have_equal_content() {
    let digest = async |content: &str, mode: u32, time: u64| {
        let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_ustar());
        header.set_size(content.len() as u64);
        header.set_mode(mode);
        header.set_mtime(time);
        builder.append_data(&mut header, "page", content.as_bytes()).unwrap();
        let layer = builder.into_inner().unwrap();
        let stored = if time == 1 { gzip(&layer) } else { layer.clone() };
        let archive = ImageArchive::from_stream(Cursor::new(oci_layout(&[&layer], &[stored], 1)));
        archive.await.unwrap().image(None).unwrap()[0].content_digest().await.unwrap()
    };
    let first = digest("a", 0o644, 1).await;
    assert_eq!(digest("a", 0o644, 2).await, first);
    assert_ne!(digest("b", 0o644, 1).await, first);
    assert_ne!(digest("a", 0o755, 1).await, first);
}
