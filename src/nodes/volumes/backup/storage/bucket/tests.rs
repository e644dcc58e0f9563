//! Backups in an object store, against a server that refuses what Amazon S3 refuses for a bucket with Object Lock: an upload
//! without `Content-Length` or without the right `Content-MD5`, and parts of less than 5 MiB.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::sync::Arc;

use http::request::Parts;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use swarm_domain::Timestamp;
use swarm_domain::backup::name::{BackupKind, BackupName};
use swarm_domain::text::base64;

use super::*;
use crate::backup::storage::BackupStorage;

/// Objects in one page of a listing.
const PAGE: usize = 2;

#[derive(Debug, Default)]
struct StrictBucket {
    objects: BTreeMap<String, Bytes>,
    parts: Vec<Bytes>,
    is_write_only: bool,
}

type BucketResponse = Result<Bytes, (u16, &'static str)>;

impl StrictBucket {
    fn respond(&mut self, request: &Parts, body: Bytes) -> BucketResponse {
        let key = request.uri.path().trim_start_matches("/bucket/").to_owned();
        let pairs = request.uri.query().unwrap().split('&').filter_map(|it| it.split_once('='));
        let query: BTreeMap<_, _> = pairs.map(|(key, it)| (key, it.replace("%2F", "/"))).collect();
        let method = request.method.as_str();
        if matches!(method, "PUT" | "POST") && !request.headers.contains_key("content-length") {
            return Err((411, "MissingContentLength"));
        }
        match request.headers.get("content-md5") {
            None if method == "PUT" => return Err((400, "InvalidRequest")),
            Some(md5) if *md5 != base64::encode(&Md5::digest(&body)) => {
                return Err((400, "BadDigest"));
            }
            _ => {}
        }
        match (method, query.contains_key("uploadId")) {
            ("GET", _) if self.is_write_only => return Err((403, "AccessDenied")),
            ("GET", _) if key.is_empty() => return Ok(self.page(&query).into()),
            ("GET", _) => return self.objects.get(&key).cloned().ok_or((404, "NoSuchKey")),
            ("POST", false) => return Ok("<UploadId>1</UploadId>".into()),
            ("PUT", true) => self.parts.push(body),
            ("POST", true) => {
                let parts = std::mem::take(&mut self.parts);
                if parts.iter().rev().skip(1).any(|part| part.len() < 5 << 20) {
                    return Err((400, "EntityTooSmall"));
                }
                self.objects.insert(key, parts.concat().into());
            }
            ("PUT", false) => drop(self.objects.insert(key, body)),
            ("DELETE", true) => self.parts.clear(),
            ("DELETE", false) => drop(self.objects.remove(&key)),
            _ => return Err((405, "MethodNotAllowed")),
        }
        Ok(Bytes::new())
    }

    fn page(&self, query: &BTreeMap<&str, String>) -> String {
        let first = query.get("continuation-token").map_or(0, |it| it.parse().unwrap());
        let listed = self.objects.iter().filter(|(key, _)| key.starts_with(&query["prefix"]));
        let listed: Vec<_> = listed.skip(first).collect();
        let object = |(key, content): &(&String, &Bytes)| {
            format!("<Contents><Key>{key}</Key><Size>{}</Size></Contents>", content.len())
        };
        let mut page: String = listed.iter().take(PAGE).map(object).collect();
        if listed.len() > PAGE {
            page += &format!("<NextContinuationToken>{}</NextContinuationToken>", first + PAGE);
        }
        page
    }
}

async fn serve(bucket: &Mutex<StrictBucket>, request: Request<Incoming>) -> Response<Full<Bytes>> {
    let (request, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let (status, body) = match bucket.lock().respond(&request, body) {
        Ok(body) => (200, body),
        Err((status, code)) => (status, format!("<Error><Code>{code}</Code></Error>").into()),
    };
    Response::builder().status(status).header("etag", "\"1\"").body(Full::new(body)).unwrap()
}

/// Starts a server, which ends with the test's runtime.
async fn storage() -> (BackupStorage, Arc<Mutex<StrictBucket>>) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let (scope, bucket) = (AsyncTaskScope::root("test"), Arc::<Mutex<StrictBucket>>::default());
    let served = Arc::clone(&bucket);
    scope.spawn("server", async move {
        let service = |request| async { Ok::<_, !>(serve(&served, request).await) };
        while let Ok((stream, _)) = listener.accept().await {
            let server = hyper::server::conn::http1::Builder::new();
            let service = hyper::service::service_fn(service);
            server.serve_connection(TokioIo::new(stream), service).await.ok();
        }
    });
    let keys =
        format!("AWS_ACCESS_KEY_ID=a\nAWS_SECRET_ACCESS_KEY=b\nAWS_ENDPOINT_URL=http://{address}");
    let storage = BackupStorage::new(&Env::system(), &scope, "s3://bucket/a", keys.as_bytes());
    (storage.unwrap(), bucket)
}

fn name(second: u64, node: &str, data_set: &str) -> BackupName {
    let time = Timestamp(second * 1_000_000_000);
    BackupName::new("db", time, node, data_set.parse().ok(), BackupKind::Files)
}

/// Stores a backup of ones, which is verified if `expected` of them come back.
async fn write(
    storage: &BackupStorage,
    name: &BackupName,
    size: u64,
    expected: u64,
) -> Result<BackupDigestAndSize, VolumeError> {
    let pack = move |out: &mut dyn Write| {
        let bytes = io::copy(&mut io::repeat(1).take(size), out).map_err(|it| it.to_string())?;
        Ok(BackupDigestAndSize { digest: [0; 32], bytes })
    };
    let verify = move |mut stored: BackupReader, _| {
        let read = io::copy(&mut stored, &mut io::sink()).unwrap();
        if read == expected { Ok(()) } else { Err(VolumeError::Refused("it differs".to_owned())) }
    };
    storage.check_writable(name).await?;
    storage.write(name, size, pack, verify).await
}

#[tokio::test]
async fn a_server_as_strict_as_amazon_takes_a_backup_in_parts() {
    let (storage, bucket) = storage().await;
    let (made, size) = (name(1, "a", ""), MIN_PART_SIZE + 5);
    write(&storage, &made, size, size).await.unwrap();
    assert_eq!(
        write(&storage, &name(2, "a", ""), 5, 6).await.unwrap_err().to_string(),
        "it differs"
    );
    assert_eq!(storage.backups("db").await.unwrap(), [(made, size)]);
    assert_eq!(bucket.lock().objects.len(), 1, "no marker is left");
}

#[tokio::test]
async fn credentials_without_read_access_fail_before_the_backup() {
    let (storage, bucket) = storage().await;
    bucket.lock().is_write_only = true;
    let refused = storage.check_writable(&name(1, "a", "")).await.unwrap_err().to_string();
    assert!(refused.contains("AccessDenied"), "{refused}");
    assert!(bucket.lock().objects.is_empty());
}

#[tokio::test]
async fn backup_of_an_empty_volume_does_not_expire_those_of_the_lost_one() {
    let dir = tempfile::tempdir().unwrap();
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let directory = BackupStorage::new(&env, &scope, dir.path().to_str().unwrap(), b"").unwrap();
    for storage in [storage().await.0, directory] {
        let (lost, empty) = ("new-00000001", "new-00000002");
        let all = [(1, lost), (2, lost), (3, empty), (4, empty), (5, "copy-00000003")];
        let all = all.map(|(second, data_set)| name(second, "a", data_set));
        for made in &all {
            write(&storage, made, 3, 3).await.unwrap();
            storage.remove_expired(made, &"daily=7".parse().unwrap(), &[].into()).await.unwrap();
        }
        let expected = [1, 3, 4].map(|it| (all[it].clone(), 3));
        assert_eq!(storage.backups("db").await.unwrap(), expected);
    }
}

#[tokio::test]
async fn files_beside_backups_steer_the_retention_and_expire_with_them() {
    let (storage, bucket) = storage().await;
    let all = [1, 2, 3, 4, 5, 6].map(|second| name(second, "a", "new-00000001"));
    let suffixes = [".passed", ".passed", ".failed", "", ".deployer", ".deployer"];
    for (made, suffix) in all.iter().zip(suffixes) {
        write(&storage, made, 3, 3).await.unwrap();
        if !suffix.is_empty() {
            storage.put(&format!("{made}{suffix}"), Vec::new()).await.unwrap();
        }
    }
    storage.remove_expired(&all[5], &"1".parse().unwrap(), &[].into()).await.unwrap();
    assert_eq!(storage.backups("db").await.unwrap(), [1, 3, 5].map(|it| (all[it].clone(), 3)));
    assert_eq!(bucket.lock().objects.len(), 5);
}

#[tokio::test]
async fn unfinished_backup_is_ignored_and_removed_by_its_own_node() {
    let (storage, bucket) = storage().await;
    for name in [name(1, "a", ""), name(1, "b", "")] {
        let keys = [format!("a/{name}"), format!("a/{name}{UNVERIFIED}")];
        bucket.lock().objects.extend(keys.map(|key| (key, Bytes::new())));
    }
    assert_eq!(storage.backups("db").await.unwrap(), []);
    storage.remove_unfinished(&name(2, "a", "")).await.unwrap();
    let left: Vec<_> = bucket.lock().objects.keys().cloned().collect();
    assert!(left.len() == 2 && left.iter().all(|key| key.contains("Z_b.")), "{left:?}");
}

#[test]
fn credentials_and_url_are_parsed() {
    let env = Env::system();
    let lines = b"# MinIO\nexport AWS_ACCESS_KEY_ID=me\nAWS_SECRET_ACCESS_KEY=\"x=y\"\n\
        aws_endpoint_url = http://127.0.0.1:9000 # ours\n";
    let store = ObjectStore::new(&env, "s3://bucket/a/b/", lines).unwrap();
    assert_eq!(store.display_path("db"), "s3://bucket/a/b/db");
    assert_eq!(store.credentials.secret(), "x=y");
    let signed =
        store.request(Method::Get, "db", &[], &S3RequestBody::None).unwrap().uri().to_string();
    assert!(signed.starts_with("http://127.0.0.1:9000/bucket/a/b/db?X-Amz-"), "{signed}");
    let wrong =
        ObjectStore::new(&env, "s3://bucket", b"AWS_ACCESS_KEY_ID=me").unwrap_err().to_string();
    assert!(wrong.contains("AWS_SECRET_ACCESS_KEY"), "{wrong}");
    assert!(
        ObjectStore::new(&env, "s3:///x", lines).unwrap_err().to_string().contains("no bucket")
    );
}

#[test]
fn part_count_stays_within_the_limit() {
    for size in [0, 1 << 30, 50 << 30, 1 << 40, 5 << 40] {
        let part = part_size(size) as u64;
        assert!(part >= MIN_PART_SIZE && size / part < u64::from(MAX_PARTS), "{size}");
    }
    assert_eq!(part_size(100 << 30) as u64, PREFERRED_MAX_PART_SIZE);
}

#[test]
fn xml_elements_are_found_in_a_response() {
    let page = "<R><Key>a</Key><Size>1</Size><Key>b&amp;lt;</Key></R>";
    assert_eq!(element_texts(page, "Key").collect::<Vec<_>>(), ["a", "b&lt;"]);
    assert_eq!(error_message("Busy", "<Message>wait</Message>"), "Busy: wait");
}
