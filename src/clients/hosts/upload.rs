//! Uploads the program to hosts, beside the installed one, and verifies it there.

use std::io::SeekFrom;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Context as _;
use futures::{StreamExt as _, stream};
use swarm_client::observer::{ByteProgress, Observer as _};
use swarm_console::command_context::OutputStreams;
use swarm_console::os;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};

use super::facts::ProgramRelease;
use super::program::NodeProgram;
use super::survey::SurveyedHost;
use super::{MAX_CONCURRENT_HOSTS, POLL_INTERVAL, refuse_obstacles};

/// The size of the pieces in which the program is read and sent.
const CHUNK_BYTES: usize = 256 << 10;

#[derive(Clone, Copy)]
pub(crate) struct ProgramUpload<'a> {
    pub(crate) host: &'a SurveyedHost,
    pub(crate) program: &'a NodeProgram,
}

impl ProgramUpload<'_> {
    /// Returns the path of the uploaded file. The file is in the program's directory, so that a rename installs it, and its
    /// name has the digest, so that an interrupted upload of the same program can be resumed.
    pub(crate) fn path(self) -> String {
        self.host.beside_program(&format!(".swarm-upload-{}", &self.program.digest.hex()[..16]))
    }

    async fn run(self, sent: &AtomicU64) -> anyhow::Result<ProgramRelease> {
        let (session, path) = (&self.host.session, self.path());
        let offset = session.call(&["upload_offset", &path]).await?;
        let offset =
            offset.parse::<u64>().context("the host did not report the size of the upload")?;
        sent.fetch_add(offset.min(self.program.size), Ordering::Relaxed);
        if offset < self.program.size {
            self.send_from(offset, sent).await.context("cannot upload the swarm binary")?;
        }
        let release = session.call(&["verify_upload", &path, &self.program.digest.hex()]).await?;
        Ok(ProgramRelease::parse(&release))
    }

    async fn send_from(self, offset: u64, sent: &AtomicU64) -> anyhow::Result<()> {
        let mut file = tokio::fs::File::open(&self.program.path).await?;
        file.seek(SeekFrom::Start(offset)).await?;
        let (child, mut input) = self.host.session.start(&["upload", &self.path()]).await?;
        let send = async move {
            let mut chunk = vec![0; CHUNK_BYTES];
            while let length @ 1.. = file.read(&mut chunk).await? {
                input.write_all(&chunk[..length]).await?;
                sent.fetch_add(length as u64, Ordering::Relaxed);
            }
            input.flush().await
        };
        let (written, finished) = tokio::join!(send, self.host.session.finish(child));
        // The host's own message, such as that of a full disk, explains a broken pipe.
        finished?;
        Ok(written?)
    }
}

/// Runs uploads in parallel with one progress display, and returns the release of each program. Fails with the errors of
/// all hosts.
pub(crate) async fn upload_all(
    uploads: &[ProgramUpload<'_>],
    out: &mut OutputStreams,
) -> anyhow::Result<Vec<ProgramRelease>> {
    let hosts = match uploads {
        [] => return Ok(Vec::new()),
        [only] => only.host.name().to_owned(),
        all => format!("{} hosts", all.len()),
    };
    let label = format!("Uploading swarm to {hosts}");
    let (total, sent) = (uploads.iter().map(|it| it.program.size).sum::<u64>(), AtomicU64::new(0));
    let all = stream::iter(uploads).map(|it| it.run(&sent)).buffered(MAX_CONCURRENT_HOSTS);
    let mut all = pin!(all.collect::<Vec<_>>());
    let results = loop {
        tokio::select! {
            results = &mut all => break results,
            () = os::sleep(POLL_INTERVAL) => {
                let done = sent.load(Ordering::Relaxed);
                let label = if done < total { label.as_str() } else { "Verifying the upload" };
                out.transfer(ByteProgress { label, done, total })?;
            }
        }
    };
    out.transfer_finished()?;
    let (mut releases, mut failures) = (Vec::new(), Vec::new());
    for (upload, result) in uploads.iter().zip(results) {
        match result {
            Ok(release) => releases.push(release),
            Err(error) => failures.push(format!("{}: {error:#}", upload.host.name())),
        }
    }
    refuse_obstacles(&failures)?;
    out.line(format_args!("Uploaded and verified swarm on {hosts}"))?;
    Ok(releases)
}
