//! `swarm volume backup` and `restore`.

use anyhow::{Context as _, ensure};
use clap::Args;

use super::dump::copy_output;
use super::steps::follow;
use crate::cli::shell::Shell;
use crate::cli::swarm::recovery::{PASSPHRASE_HEADER, PassphraseSource};
use crate::client::{ApiPath, ResponseStream};
use crate::domain::text::base64;

/// `swarm volume backup`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeBackupFlags {
    /// Volume name; prefix it with the node if several nodes have a volume of this name
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// Destination: a directory on the volume's node (preferably a network mount), or s3://BUCKET/PREFIX
    #[arg(long, value_name = "PLACE", required_unless_present = "command")]
    to: Option<String>,
    /// Pipe the backup into this command on the volume's node, instead of writing it to a directory
    #[arg(long, value_name = "COMMAND", conflicts_with = "to")]
    command: Option<String>,
    /// Back up the output of this command, run in the service's container
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["pre", "post"])]
    dump: Option<String>,
    /// Command to run in the service's container before the volume is read
    #[arg(long, value_name = "COMMAND")]
    pre: Option<String>,
    /// Command to run in the service's container after the volume is read
    #[arg(long, value_name = "COMMAND")]
    post: Option<String>,
    /// Service in whose container the commands run, if several services write to the volume
    #[arg(long, value_name = "SERVICE")]
    service: Option<String>,
    /// Timeout of each command, such as 30m [default: one hour without output]
    #[arg(long, value_name = "TIME")]
    timeout: Option<String>,
    /// Retention policy for older backups of the same data and kind, such as daily=7,weekly=4 [default: keep all]
    #[arg(long, value_name = "COUNTS", conflicts_with = "command")]
    keep: Option<String>,
    /// Swarm secret with the object store's credentials [default: the node's environment]
    #[arg(long, value_name = "SECRET", conflicts_with = "command")]
    credentials: Option<String>,
    #[command(flatten)]
    secret: PassphraseSource,
}

/// `swarm volume restore`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VolumeRestoreFlags {
    /// Volume name; prefix it with a node to restore the data onto that node
    #[arg(value_name = "[NODE/]VOLUME")]
    volume: String,
    /// Source: a backup file on the node or at s3://BUCKET/…, a directory or prefix (its newest backup is used), or a
    /// snapshot [default: the volume's label swarm.backup.to]
    #[arg(long, value_name = "PLACE")]
    from: Option<String>,
    /// Pipe a dump into this command, run in the service's container
    #[arg(long, value_name = "COMMAND")]
    exec: Option<String>,
    /// Write a dump, or a named file backup as a tar archive, to standard output without changing the volume
    #[arg(long, conflicts_with_all = ["exec", "service", "timeout"])]
    stdout: bool,
    /// Service in whose container the command runs, if several services write to the volume
    #[arg(long, value_name = "SERVICE", requires = "exec")]
    service: Option<String>,
    /// Timeout of the command, such as 30m [default: 24h]
    #[arg(long, value_name = "TIME", requires = "exec")]
    timeout: Option<String>,
    /// Swarm secret with the object store's credentials [default: the volume's label, else the node's environment]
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
        let done = done.with_context(|| format!("cannot back up {}", self.volume))?;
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
            return written.with_context(|| format!("cannot write the backup of {name}"));
        }
        if self.exec.is_some() {
            let loaded = self.restore_dump(shell, "load").await;
            loaded.with_context(|| format!("loading the dump of {name} failed"))?;
            return Ok(shell.out.note(format!("loaded the dump of {name}"))?);
        }
        let done = async {
            let steps = self.begin(shell, "restore").await?;
            follow(shell, steps).await
        };
        let done =
            done.await.with_context(|| format!("the restore failed, {name} is unchanged"))?;
        let text = match done.former.as_str() {
            "" => format!("{name} is restored"),
            former => format!("{name} is restored; its previous data is in the volume {former}"),
        };
        Ok(shell.out.line(text)?)
    }

    async fn restore_dump(&self, shell: &mut Shell, verb: &str) -> anyhow::Result<()> {
        let steps = self.begin(shell, verb).await?;
        copy_output(&mut shell.out, steps).await
    }

    async fn begin(&self, shell: &Shell, verb: &str) -> anyhow::Result<ResponseStream> {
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

/// Returns the API path of an action on `[NODE/]VOLUME`, with the query parameters that were given.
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

async fn post(
    shell: &Shell,
    route: &ApiPath,
    secret: &PassphraseSource,
) -> anyhow::Result<ResponseStream> {
    let secret = secret.read()?.map(|secret| base64::encode(&secret));
    let header = secret.as_deref().map(|secret| (PASSPHRASE_HEADER, secret));
    shell.client.post_stream(route, header).await
}
