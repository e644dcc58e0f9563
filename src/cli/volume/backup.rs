//! `swarm volume backup` and `restore`.

use anyhow::{Context as _, ensure};
use clap::Args;

use super::dump::copy_output;
use super::steps::follow;
use crate::cli::shell::Shell;
use crate::cli::swarm::recovery::{PASSPHRASE, PassphraseSource};
use crate::client::{ApiPath, Stream};
use crate::domain::base64;

/// `swarm volume backup`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeBackupFlags {
    /// The volume; with its node before it if several nodes have one of this name
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// Directory on the volume's node, best a mounted one of another machine; or s3://BUCKET/PREFIX
    #[arg(long, value_name = "PLACE", required_unless_present = "command")]
    to: Option<String>,
    /// Command of the volume's node that reads the backup, instead of a directory
    #[arg(long, value_name = "COMMAND", conflicts_with = "to")]
    command: Option<String>,
    /// Command in the service's container whose output is the backup
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["pre", "post"])]
    dump: Option<String>,
    /// Command in the service's container, before the volume is read
    #[arg(long, value_name = "COMMAND")]
    pre: Option<String>,
    /// Command in the service's container, after that
    #[arg(long, value_name = "COMMAND")]
    post: Option<String>,
    /// Service in whose container the commands run, if several write the volume
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Kill each of these commands after this time, such as 30m; if absent, after an hour without output
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,
    /// Older backups of the same data and kind that stay, such as daily=7,weekly=4; all if absent
    #[arg(long, value_name = "COUNTS", conflicts_with = "command")]
    keep: Option<String>,
    /// Secret of the cluster with the keys of the object store; the node's environment if absent
    #[arg(long, value_name = "SECRET", conflicts_with = "command")]
    credentials: Option<String>,
    #[command(flatten)]
    secret: PassphraseSource,
}

/// `swarm volume restore`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeRestoreFlags {
    /// The volume; with a node before it if its data is to be there from now on
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// A backup on that node or at s3://BUCKET/…, a directory or prefix whose newest one is meant, or a snapshot;
    /// the volume's label swarm.backup.to if absent
    #[arg(long, value_name = "PLACE")]
    from: Option<String>,
    /// Command in the service's container that reads a dump from its standard input
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,
    /// Write a dump, or a named backup of files as a tar archive, to standard output, and change nothing
    #[arg(long, conflicts_with_all = ["exec", "service", "timeout"])]
    stdout: bool,
    /// Service in whose container the command runs, if several write the volume
    #[arg(long, value_name = "SERVICE", requires = "exec")]
    service: Option<String>,
    /// Kill the command after this time, such as 30m; 24h if absent
    #[arg(long, value_name = "TIME", requires = "exec")]
    timeout: Option<String>,
    /// Secret of the cluster with the keys of the object store; if absent, the volume's label or the node's environment
    #[arg(long, value_name = "SECRET")]
    credentials: Option<String>,
    #[command(flatten)]
    secret: PassphraseSource,
}

impl VolumeBackupFlags {
    pub(super) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        let members = [
            ("directory", &self.to),
            ("command", &self.command),
            ("dump", &self.dump),
            ("pre", &self.pre),
            ("post", &self.post),
            ("keep", &self.keep),
            ("credentials", &self.credentials),
            ("service", &self.service),
            ("timeout", &self.timeout),
        ];
        let route = volume_route(&self.volume, "backup", &members)?;
        let done = async {
            let steps = post(shell, &route, &self.secret).await?;
            follow(shell, steps).await
        };
        let done = done.await;
        let done = done.with_context(|| format!("{} is not backed up", self.volume))?;
        if !done.file.is_empty() {
            shell.out.line(&done.file)?;
        }
        Ok(())
    }
}

impl VolumeRestoreFlags {
    pub(super) async fn run(self, shell: &mut Shell) -> anyhow::Result<()> {
        let name = &self.volume;
        if self.stdout {
            let written = self.restore_dump(shell, "download").await;
            return written.with_context(|| format!("the backup of {name} is not written"));
        }
        if self.exec.is_some() {
            let loaded = self.restore_dump(shell, "load").await;
            loaded.with_context(|| format!("loading the dump of {name} failed"))?;
            return Ok(shell.out.note(format!("the dump of {name} is loaded"))?);
        }
        let done = async {
            let steps = self.begin(shell, "restore").await?;
            follow(shell, steps).await
        };
        let done = done.await.with_context(|| format!("{name} is as it was"))?;
        let text = match done.former.as_str() {
            "" => format!("{name} is restored"),
            former => format!("{name} is restored; the data from before is in the volume {former}"),
        };
        Ok(shell.out.line(text)?)
    }

    async fn restore_dump(&self, shell: &mut Shell, verb: &str) -> anyhow::Result<()> {
        let steps = self.begin(shell, verb).await?;
        copy_output(&mut shell.out, steps).await
    }

    async fn begin(&self, shell: &Shell, verb: &str) -> anyhow::Result<Stream> {
        let members = [
            ("file", &self.from),
            ("credentials", &self.credentials),
            ("command", &self.exec),
            ("service", &self.service),
            ("timeout", &self.timeout),
        ];
        post(shell, &volume_route(&self.volume, verb, &members)?, &self.secret).await
    }
}

/// The route of a request about `[NODE/]VOLUME`, with the parameters that the user has given.
pub(super) fn volume_route(
    volume: &str,
    verb: &str,
    members: &[(&str, &Option<String>)],
) -> anyhow::Result<ApiPath> {
    let (node, name) = volume.split_once('/').unwrap_or(("", volume));
    ensure!(!name.is_empty() && !name.contains('/'), "{volume:?}: expected VOLUME or NODE/VOLUME");
    let route = ApiPath::new(["x", "v1", "volumes", name, verb]).query("node", node);
    let given = members.iter().filter_map(|(key, value)| Some((key, value.as_ref()?)));
    Ok(given.fold(route, |route, (key, value)| route.query(key, value)))
}

async fn post(shell: &Shell, route: &ApiPath, secret: &PassphraseSource) -> anyhow::Result<Stream> {
    let secret = secret.read()?.map(|secret| base64::encode(&secret));
    let header = secret.as_deref().map(|secret| (PASSPHRASE, secret));
    shell.client.post_stream(route, header).await
}
