//! Tests of the loopback registry, with a plain HTTP client.

use std::io::Write as _;

use swarm_domain::cluster_image::{ImageLayer, ImagePlatform};
use tokio::io::AsyncReadExt as _;

use swarm_domain::cluster_image::reference::is_loopback_name;

use super::*;

const CONFIG: &str = "0123456789";

/// An image whose config can be opened, and whose layer is lost.
#[derive(Debug)]
struct ImageWithLostLayer(ImageContent);

impl ClusterImageSource for ImageWithLostLayer {
    fn content(&self) -> &ImageContent {
        &self.0
    }

    fn open_blob(&self, blob: BlobDescriptor) -> BoxFuture<'_, Result<File, Error>> {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(CONFIG.as_bytes()).unwrap();
        let lost = || Error::Permanent("the layer is lost".to_owned());
        Box::pin(std::future::ready((blob == descriptor(CONFIG)).then_some(file).ok_or_else(lost)))
    }
}

fn descriptor(text: &str) -> BlobDescriptor {
    BlobDescriptor { digest: ContentDigest::of(text.as_bytes()), size: text.len() as u64 }
}

async fn exchange(registry: &LoopbackRegistry, request: &[u8]) -> Result<String, Error> {
    let client = async {
        let mut stream = TcpStream::connect(registry.listener.local_addr().unwrap()).await.unwrap();
        stream.write_all(request).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    };
    tokio::select! {
        biased;
        error = registry.serve() => Err(error),
        response = client => Ok(response),
    }
}

#[tokio::test]
async fn the_registry_serves_one_image_under_its_random_name_and_reports_a_lost_blob() {
    let (config, blob) = (descriptor(CONFIG), descriptor("layer"));
    let (os, architecture) = ("linux".to_owned(), "amd64".to_owned());
    let platform = ImagePlatform { os, architecture, variant: String::new() };
    let layers = vec![ImageLayer { diff_id: blob.digest, blob }];
    let content = ImageContent { platforms: vec![PlatformImage { platform, config, layers }] };
    let source = Arc::new(ImageWithLostLayer(content.clone()));
    let scope = AsyncTaskScope::root("test");
    let registry = LoopbackRegistry::bind(&Env::system(), &scope, source).await.unwrap();
    assert!(is_loopback_name(&registry.reference().unwrap()));
    let (repository, config, layer) = (&registry.repository, config.digest, blob.digest);
    let ask = async |request: String, headers: &str| {
        let request = format!("{request} HTTP/1.1\r\nConnection: close\r\n{headers}\r\n");
        exchange(&registry, request.as_bytes()).await
    };

    let index = ask(format!("GET /v2/{repository}/manifests/{}", content.digest()), "").await;
    assert!(index.unwrap().ends_with(&content.index()));
    let part = ask(format!("GET /v2/{repository}/blobs/{config}"), "Range: bytes=7-\r\n").await;
    let part = part.unwrap();
    assert!(part.contains("bytes 7-9/10") && part.ends_with("\r\n\r\n789"), "{part}");
    let head = ask(format!("HEAD /v2/{repository}/blobs/{layer}"), "").await.unwrap();
    assert!(head.contains("content-length: 5") && head.contains(&layer.to_string()), "{head}");
    let other = ask(format!("GET /v2/other/blobs/{config}"), "").await;
    assert!(other.unwrap().starts_with("HTTP/1.1 404"));
    let tls = exchange(&registry, &[TLS_HANDSHAKE, 3, 1]).await;
    assert!(tls.unwrap().starts_with("HTTP/1.1 400"));
    let lost = ask(format!("GET /v2/{repository}/blobs/{layer}"), "").await;
    assert_eq!(lost, Err(Error::Permanent("the layer is lost".to_owned())));
}
