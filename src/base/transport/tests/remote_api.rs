//! Tests of the remote API port.

use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{PrivateKeyDer, ServerName};
use swarm_identity::{Identity, client_root, issue_client_certificate, remote_api_tls};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::{mpsc, watch};

use super::*;

/// Clients verify the manager against their root certificate, and the manager sees their certificate, even an expired
/// one.
#[tokio::test]
async fn client_certificate_is_optional_and_exposed() {
    let (env, scope) = (Env::system(), AsyncTaskScope::root("test"));
    let now = env.clock.now();
    let root = client_root(ClusterId::from_bytes([7; 16]), now).unwrap();
    let names = ["127.0.0.1".to_owned(), "swarm.test".to_owned()];
    let (_tls, config) = watch::channel(remote_api_tls(&root, &names, &env.clock).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    let (visitors, mut came) = mpsc::channel(4);
    let serve = move |stream| drop(visitors.try_send(stream));
    scope.spawn("port", serve_clients(listener, config, env.clone(), scope.clone(), serve));
    let ended = Timestamp(now.0 - 60_000_000_000);
    let anna = issue_client_certificate(&root, "anna", now, ended).unwrap();
    for (name, presented) in [("127.0.0.1", None), ("swarm.test", Some(anna))] {
        let mut trusted = rustls::RootCertStore::empty();
        trusted.add(Identity::roots_of(&root.root_pem).unwrap().remove(0)).unwrap();
        let provider = Arc::new(swarm_env::crypto::tls_provider());
        let client = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(trusted);
        let client = match &presented {
            None => client.with_no_client_auth(),
            Some(presented) => {
                let chain = Identity::roots_of(&presented.certificate_pem).unwrap();
                let key = PrivateKeyDer::from_pem_slice(presented.key_pem.expose()).unwrap();
                client.with_client_auth_cert(chain, key).unwrap()
            }
        };
        let tcp = tokio::net::TcpStream::connect(addr).await.unwrap();
        let name = ServerName::try_from(name).unwrap();
        let mut client =
            tokio_rustls::TlsConnector::from(Arc::new(client)).connect(name, tcp).await.unwrap();
        client.write_all(b"hello").await.unwrap();
        let mut stream: RemoteApiConnection = came.recv().await.unwrap();
        assert_eq!(stream.certificate, presented.map(|presented| presented.der));
        let mut said = [0; 5];
        stream.read_exact(&mut said).await.unwrap();
        assert_eq!(&said, b"hello");
        // Cancelling disconnects the client even if the server neither reads nor writes, and fails later reads.
        stream.token().cancel();
        assert!(client.read_exact(&mut said).await.is_err());
        assert!(stream.read_exact(&mut said).await.is_err());
    }
    scope.cancel();
}
