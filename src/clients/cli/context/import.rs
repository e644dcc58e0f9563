//! `swarm context import`: creates a context from the file that `swarm user add` or `docker context export` writes.

use std::path::Path;

use anyhow::{Context as _, bail};
use clap::Args;
use swarm_client::address::tls::TlsEndpoint;
use swarm_client::context::{ContextStore, StoredContext};

use super::parse_context_name;
use crate::access::ContextArchive;
use crate::command_context::OutputStreams;
use crate::os;

/// The maximum size of a context file, in bytes.
const MAX_ARCHIVE_BYTES: usize = 1 << 20;

/// The arguments of `swarm context import`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ContextImportArgs {
    /// Context name
    #[arg(value_name = "CONTEXT", value_parser = parse_context_name)]
    name: String,
    /// The .dockercontext file, or - for standard input
    #[arg(value_name = "FILE")]
    file: String,
}

impl ContextImportArgs {
    pub(super) fn run(self, out: &mut OutputStreams, store: &ContextStore) -> anyhow::Result<()> {
        let Self { name, file } = self;
        let bytes = os::read_input(&file, MAX_ARCHIVE_BYTES);
        let bytes = bytes.with_context(|| format!("cannot read {file}"))?;
        let invalid = || format!("{file} is not a context file from `swarm user add`");
        // The parser's own message may quote the file, which can contain a private key.
        let archive = ContextArchive::parse(&bytes).ok().with_context(invalid)?;
        let host = archive
            .meta
            .address()
            .context("the daemon address in the file does not start with tcp://")
            .with_context(invalid)?;
        let directory = store.tls_directory(&name)?;
        store.change(|known| {
            if known.contexts.contains_key(&name) {
                bail!("context {name:?} already exists: remove it first with `swarm context rm {name}`");
            }
            store.remove_tls_files(&name)?;
            let written = write_tls_files(&directory, &archive, &host);
            if written.is_err() {
                store.remove_tls_files(&name)?;
            }
            written.with_context(|| format!("cannot import {file}"))?;
            let description = archive.meta.metadata.description.clone();
            known.contexts.insert(name.clone(), StoredContext::new(host, description));
            Ok(())
        })?;
        out.line(&name)?;
        Ok(out.note(format_args!("Successfully imported context {name:?}"))?)
    }
}

/// Writes the TLS files of an imported Docker context archive into a directory that only its owner can read, and checks
/// that they can be used.
fn write_tls_files(directory: &Path, archive: &ContextArchive, host: &str) -> anyhow::Result<()> {
    os::create_private_directory(directory)?;
    for (name, content) in &archive.tls_files {
        os::write_private(&directory.join(name), content)?;
    }
    // A context without a client certificate is used with a token.
    let token = (!archive.tls_files.contains_key("cert.pem")).then(String::new);
    TlsEndpoint::new(host, directory, token).map(drop)
}
