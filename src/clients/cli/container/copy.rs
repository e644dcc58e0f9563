//! `swarm cp`: copies files between this machine and a container, as a stream of tar archives.

mod pack;
mod paths;
mod unpack;

use std::fs;
use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use clap::Args;
use swarm_chunk_channel::{ChunkReader, ChunkWriter};
use swarm_client::Client;
use swarm_client::engine_api::containers::{ContainerPath, ContainerPathStat, CopiedFileOwner};
use swarm_values::UsageError;
use swarm_values::local_path::PathSyntax;
use tokio::sync::{mpsc, oneshot};

use self::paths::{CopyDestinationMode, CopyEndpoint, PathKind};
use super::streams::{BUFFER_BYTES, write_output};
use super::target::TargetContainer;
use crate::command_context::CommandContext;

/// The argument that stands for a tar archive on standard input or output.
const STANDARD_STREAM: &str = "-";
/// The capacity, in chunks of archive data, of the queue between the daemon connection and the thread that reads or
/// writes local files. The queue lets both work concurrently.
const QUEUE_CAPACITY: usize = 4;

/// The arguments of `swarm cp`.
#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  swarm cp web:/etc/nginx/nginx.conf .
  swarm cp site/. web.2:/usr/share/nginx/html     the contents of a directory
  swarm cp web.2/shipper:/var/log - | tar t       - is a tar archive on a standard stream

A container is a service, a task or a container ID, optionally followed by /SIDECAR.")]
pub(crate) struct CopyArgs {
    /// Give files that are copied into the container to the container's user
    #[arg(short, long)]
    archive: bool,
    /// Follow a symbolic link that the source names
    #[arg(short = 'L', long)]
    follow_link: bool,
    /// Do not print which task was chosen
    #[arg(short, long)]
    quiet: bool,
    /// Source: CONTAINER:PATH, a local path, or -
    #[arg(value_name = "CONTAINER:PATH|SOURCE")]
    source: String,
    /// Destination: CONTAINER:PATH, a local path, or -
    #[arg(value_name = "CONTAINER:PATH|DESTINATION")]
    destination: String,
}

fn kind_in_container(stat: &ContainerPathStat) -> PathKind {
    if stat.is_directory() { PathKind::Directory } else { PathKind::File }
}

fn local_kind(metadata: &fs::Metadata) -> PathKind {
    if metadata.is_dir() { PathKind::Directory } else { PathKind::File }
}

impl CopyArgs {
    pub(super) async fn run(self, ctx: &mut CommandContext) -> anyhow::Result<()> {
        let parse = |text| CopyEndpoint::parse(text, PathSyntax::NATIVE);
        let ends = (parse(&self.source), parse(&self.destination));
        let usage = |text: &str| Err(UsageError(text.to_owned()).into());
        let (name, remote, local) = match ends {
            (CopyEndpoint::Container(name, remote), CopyEndpoint::Local(local))
            | (CopyEndpoint::Local(local), CopyEndpoint::Container(name, remote)) => {
                (name, remote, local)
            }
            (CopyEndpoint::Local(_), CopyEndpoint::Local(_)) => {
                return usage("the source or the destination must be CONTAINER:PATH");
            }
            (CopyEndpoint::Container(..), CopyEndpoint::Container(..)) => {
                return usage(
                    "cannot copy between containers: use `swarm cp A:PATH - | swarm cp - B:DIR`; within one container that \
                     pipe would block, so copy through a local file",
                );
            }
        };
        if [name, remote, local].contains(&"") {
            return usage(
                "a container name or a path is empty: write CONTAINER:PATH and a local path",
            );
        }
        let local = &PathSyntax::NATIVE.with_slashes(local);
        let target = TargetContainer::resolve(&ctx.client, name).await?;
        // Later requests cannot tell a missing container from a missing path.
        ctx.client.inspect_container(&target.reference).await?;
        if !self.quiet {
            target.announce(ctx)?;
        }
        let remote = ContainerPath { container: &target.reference, path: remote };
        match ends.0 {
            CopyEndpoint::Container(..) => self.download(ctx, remote, local).await,
            CopyEndpoint::Local(_) => self.upload(&ctx.client, local, remote).await,
        }
    }

    async fn download(
        &self,
        ctx: &mut CommandContext,
        ContainerPath { container, path: source }: ContainerPath<'_>,
        destination: &str,
    ) -> anyhow::Result<()> {
        let client = ctx.client.clone();
        let (path, kind) = if self.follow_link {
            follow_link(&client, container, source).await?
        } else {
            let stat = client.stat_container_path(container, source).await?;
            (source.to_owned(), stat.as_ref().map(kind_in_container))
        };
        let kind = kind.with_context(|| format!("{} does not exist", self.source))?;
        if destination == STANDARD_STREAM {
            let mut archive = client.download_archive(container, &path).await?;
            while let Some(chunk) = archive.next().await? {
                write_output(&mut ctx.out, 1, &chunk)?;
            }
            return Ok(());
        }
        let target = local_target(source, kind, destination)?;
        // With `/.` the names in the archive are relative to the directory.
        let path = if kind == PathKind::Directory { format!("{path}/.") } else { path };
        let mut archive = client.download_archive(container, &path).await?;
        let ((chunks, queue), (done, unpacked)) =
            (mpsc::channel(QUEUE_CAPACITY), oneshot::channel());
        std::thread::spawn(move || {
            done.send(unpack::unpack(ChunkReader::new(queue), kind, &target)).ok();
        });
        while let Some(chunk) = archive.next().await.context("the copy is incomplete")? {
            if chunks.send(Ok(Some(chunk))).await.is_err() {
                break;
            }
        }
        // The thread may have failed already, and then reports the reason.
        chunks.send(Ok(None)).await.ok();
        unpacked.await?
    }

    async fn upload(
        &self,
        client: &Client,
        source: &str,
        ContainerPath { container, path: destination }: ContainerPath<'_>,
    ) -> anyhow::Result<()> {
        let (path, kind) = follow_link(client, container, destination).await?;
        let (directory, files) = if source == STANDARD_STREAM {
            if kind != Some(PathKind::Directory) {
                bail!(
                    "{} is not a directory: a tar archive can only be extracted into a directory",
                    self.destination
                );
            }
            (path.as_str(), None)
        } else {
            let unreadable = || format!("cannot read {source}");
            let local = if self.follow_link { fs::canonicalize(source) } else { Ok(source.into()) };
            let local = local.with_context(unreadable)?;
            let local_kind = local_kind(&fs::symlink_metadata(&local).with_context(unreadable)?);
            let (directory, name) = match paths::placement(source, local_kind, destination, kind)? {
                CopyDestinationMode::Inside(name) => (path.as_str(), name),
                CopyDestinationMode::Merge => (path.as_str(), ""),
                CopyDestinationMode::Replace => paths::split(&path),
            };
            (directory, Some((local, PathBuf::from(name))))
        };
        let ((chunks, queue), (failure, mut failed)) =
            (mpsc::channel(QUEUE_CAPACITY), oneshot::channel());
        std::thread::spawn(move || {
            let mut writer = BufWriter::with_capacity(BUFFER_BYTES, ChunkWriter(chunks.clone()));
            let written = match files {
                Some((local, name)) => pack::pack(&local, &name, &mut writer),
                None => io::copy(&mut io::stdin(), &mut writer).and_then(|_| writer.flush()),
            };
            if let Some(error) = written.err().filter(|_| !chunks.is_closed()) {
                failure.send(error).ok();
                chunks.blocking_send(Err(io::ErrorKind::Interrupted.into())).ok();
            }
        });
        let owner = if self.archive {
            CopiedFileOwner::ContainerUser
        } else {
            CopiedFileOwner::AsInArchive
        };
        let uploaded =
            client.upload_archive(ContainerPath { container, path: directory }, owner, queue).await;
        failed
            .try_recv()
            .map_or(uploaded, |error| Err(anyhow!("the copy is incomplete: cannot read {error}")))
    }
}

/// Resolves a symbolic link in a container. Returns the resolved path, and its kind if it exists.
async fn follow_link(
    client: &Client,
    container: &str,
    path: &str,
) -> anyhow::Result<(String, Option<PathKind>)> {
    match client.stat_container_path(container, path).await? {
        Some(link) if !link.link_target.is_empty() => {
            let stat = client.stat_container_path(container, &link.link_target).await?;
            Ok((link.link_target, stat.as_ref().map(kind_in_container)))
        }
        stat => Ok((path.to_owned(), stat.as_ref().map(kind_in_container))),
    }
}

/// Returns the local path to which `swarm cp` writes a file or directory that it copies out of a container.
fn local_target(source: &str, source_kind: PathKind, destination: &str) -> anyhow::Result<PathBuf> {
    // A symbolic link that the user names is followed.
    let existing = fs::canonicalize(destination).ok();
    let kind = existing.as_ref().and_then(|it| fs::metadata(it).ok()).as_ref().map(local_kind);
    let path = existing.unwrap_or_else(|| Path::new(destination).components().collect());
    Ok(match paths::placement(source, source_kind, destination, kind)? {
        CopyDestinationMode::Inside(name) => path.join(name),
        CopyDestinationMode::Merge | CopyDestinationMode::Replace => path,
    })
}
