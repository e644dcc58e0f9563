//! The archive that `docker context import` and `swarm context import` read: a context's metadata and its TLS files.

use std::collections::BTreeMap;
use std::io::Read as _;

use anyhow::Context as _;
use swarm_api_types::accounts::IssuedCredential;
use swarm_client::docker_config::{
    DockerContextEndpoint, DockerContextMeta, DockerContextMetadata, TCP_SCHEME,
};

const META_FILE: &str = "meta.json";
const TLS_DIRECTORY: &str = "tls/docker/";
const TLS_FILES: [&str; 3] = ["ca.pem", "cert.pem", "key.pem"];

/// The content of a Docker context archive (a `.dockercontext` file): its metadata and TLS files.
pub(crate) struct ContextArchive {
    pub(crate) meta: DockerContextMeta,
    /// The contents of the archive's TLS files (CA certificate, client certificate and key), by file name.
    pub(crate) tls_files: BTreeMap<&'static str, Vec<u8>>,
}

impl ContextArchive {
    /// Parses a Docker context archive, and ignores all files except its metadata and TLS files.
    pub(crate) fn parse(bytes: &[u8]) -> anyhow::Result<Self> {
        let (mut meta, mut tls_files) = (None, BTreeMap::new());
        for entry in tar::Archive::new(bytes).entries()? {
            let (mut entry, mut content) = (entry?, Vec::new());
            let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
            entry.read_to_end(&mut content)?;
            let file = path.strip_prefix(TLS_DIRECTORY);
            if path == META_FILE {
                meta = Some(serde_json::from_slice(&content)?);
            } else if let Some(name) = TLS_FILES.into_iter().find(|name| file == Some(*name)) {
                tls_files.insert(name, content);
            }
        }
        Ok(Self { meta: meta.context("it has no meta.json")?, tls_files })
    }
}

/// Builds a Docker context archive that connects to the manager `host` with a newly issued client certificate. The
/// archive also lists the other managers' addresses, which only the `swarm` client uses.
pub(super) fn context_archive(
    name: &str,
    host: &String,
    hosts: &[String],
    issued: &IssuedCredential,
) -> std::io::Result<Vec<u8>> {
    let port = if issued.connection.port == 0 { 2376 } else { issued.connection.port };
    let with_port = |host: &String| {
        if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
    };
    let swarm_managers = hosts.iter().filter(|other| *other != host).map(with_port).collect();
    let host = format!("{TCP_SCHEME}{}", with_port(host));
    let meta = DockerContextMeta {
        name: name.to_owned(),
        metadata: DockerContextMetadata { description: String::new(), swarm_managers },
        endpoints: [("docker".to_owned(), DockerContextEndpoint { host, skip_tls_verify: false })]
            .into(),
    };
    let meta = serde_json::to_string(&meta)?;
    let paths = TLS_FILES.map(|name| format!("{TLS_DIRECTORY}{name}"));
    let tls_files =
        paths.into_iter().zip([&issued.connection.root, &issued.certificate, &issued.key]);
    let mut archive = tar::Builder::new(Vec::new());
    for (path, content) in std::iter::once((META_FILE.to_owned(), &meta)).chain(tls_files) {
        let mut header = tar::Header::new_ustar();
        header.set_size(u64::try_from(content.len()).unwrap_or_default());
        header.set_mode(0o600);
        archive.append_data(&mut header, path, content.as_bytes())?;
    }
    archive.into_inner()
}
