//! Builds the archive that `docker context import` reads: the context's metadata and its TLS files.

use serde_json::json;

use crate::api_types::accounts::IssuedCredential;

/// Returns a Docker context archive that connects to `host` with the client certificate in `issued`.
pub(super) fn context_archive(
    name: &str,
    host: &str,
    issued: &IssuedCredential,
) -> std::io::Result<Vec<u8>> {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    let port = if issued.connection.port == 0 { 2376 } else { issued.connection.port };
    let endpoint = json!({"Host": format!("tcp://{host}:{port}"), "SkipTLSVerify": false});
    let meta = json!({"Name": name, "Metadata": {}, "Endpoints": {"docker": endpoint}});
    let mut archive = tar::Builder::new(Vec::new());
    for (path, content) in [
        ("meta.json", meta.to_string().as_str()),
        ("tls/docker/ca.pem", &issued.connection.root),
        ("tls/docker/cert.pem", &issued.certificate),
        ("tls/docker/key.pem", &issued.key),
    ] {
        let mut header = tar::Header::new_ustar();
        header.set_size(u64::try_from(content.len()).unwrap_or_default());
        header.set_mode(0o600);
        archive.append_data(&mut header, path, content.as_bytes())?;
    }
    archive.into_inner()
}
