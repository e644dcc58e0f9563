//! The content of a backup, and the verification of a stored backup.

use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_domain::backup::name::BackupKind;
use swarm_env::Entropy;
use swarm_env::crypto::Hasher;
use swarm_runtime::command::CommandEvent;

use super::pack::{BackupDecoder, BackupDigestAndSize, BackupEncoder};
use super::shell::RunningBackupCommand;
use super::storage::{BackupReader, failed_at};
use crate::archive::{unreadable, verify_archive};
use crate::error::VolumeError;
use crate::tree::{MARKER_FILE, VolumeTree};

/// Maximum number of bytes that a compression program produces for an empty input.
const MAX_EMPTY_COMPRESSED_BYTES: usize = 64;

/// The content of a backup: a volume's files, or the output of a dump command such as `pg_dump`.
#[derive(Debug)]
pub(crate) enum BackupContent {
    /// The files of a volume, read directly or from a temporary copy of it.
    Files(VolumeTree, VolumeDirectoryIdentity),
    /// The backup holds the output of a dump command such as `pg_dump`.
    Dump(RunningBackupCommand),
}

/// Identifies a volume's data directory at the start of a backup, to detect whether a restore or a copy replaces the data
/// during the backup.
#[derive(Clone, Debug)]
pub(crate) struct VolumeDirectoryIdentity {
    volume: String,
    root: PathBuf,
    inode: u64,
}

impl VolumeDirectoryIdentity {
    /// Records the identity of a volume's data directory at the start of a backup. Fails if the volume is not the live
    /// data but a copy kept for failover (standby), an incomplete copy or an outdated one: a backup of it would be
    /// mistaken for the newest data.
    pub(crate) fn new(volume: &str, root: &Path) -> Result<Self, VolumeError> {
        if root.join(MARKER_FILE).exists() {
            return Err(VolumeError::Refused(format!(
                "volume {volume} on this node is a standby, incomplete or superseded copy, not \
                 the current data: back up the current copy, which `swarm volume ls` shows"
            )));
        }
        let inode = root.metadata().map_err(failed_at(root))?.ino();
        Ok(Self { volume: volume.to_owned(), root: root.to_owned(), inode })
    }

    /// Fails if a restore or a copy has replaced the volume's data since the backup began.
    pub(crate) fn check_not_replaced(&self) -> Result<(), VolumeError> {
        if Self::new(&self.volume, &self.root)?.inode == self.inode {
            return Ok(());
        }
        Err(VolumeError::Refused(format!(
            "volume {} was restored during its backup: back it up again",
            self.volume
        )))
    }
}

impl BackupContent {
    /// Compresses the content of a volume backup, and encrypts it if there is a passphrase.
    pub(crate) fn pack(
        self,
        out: &mut dyn Write,
        passphrase: &[u8],
        entropy: Arc<dyn Entropy>,
    ) -> Result<BackupDigestAndSize, VolumeError> {
        let mut packer = BackupEncoder::new(out, passphrase, entropy).map_err(unwritable)?;
        match self {
            Self::Files(tree, volume) => {
                tree.archive(&mut packer)?;
                volume.check_not_replaced()?;
            }
            Self::Dump(command) => copy_dump(command, &mut packer)?,
        }
        Ok(packer.finish().map_err(unwritable)?.1)
    }
}

fn unwritable(error: io::Error) -> VolumeError {
    VolumeError::io("the backup cannot be written", error)
}

fn copy_dump(mut command: RunningBackupCommand, out: &mut impl Write) -> Result<(), VolumeError> {
    let mut head = Vec::new();
    while let Some(event) = command.blocking_next()? {
        let CommandEvent::Stdout(bytes) = event else { continue };
        head.extend(bytes.iter().take(MAX_EMPTY_COMPRESSED_BYTES + 1 - head.len()));
        out.write_all(&bytes).map_err(unwritable)?;
    }
    match head.len() <= MAX_EMPTY_COMPRESSED_BYTES && is_empty_stream(&head) {
        true => Err(command.failure("the dump is empty")),
        false => Ok(()),
    }
}

/// Whether the short output of a dump command is empty, or is the compressed form of empty data. This detects a script
/// that hides a failure inside its own pipeline.
fn is_empty_stream(output: &[u8]) -> bool {
    match output {
        // gzip ends with the checksum and the size of its input.
        [0x1f, 0x8b, .., 0, 0, 0, 0, 0, 0, 0, 0] => true,
        // bzip2 has its end marker in place of the first block.
        [b'B', b'Z', b'h', _, 0x17, 0x72, 0x45, 0x38, 0x50, 0x90, ..] => true,
        // xz has a header, an index of no blocks, and a footer.
        [0xfd, b'7', b'z', b'X', b'Z', 0, ..] => output.len() == 32,
        [0x28, 0xb5, 0x2f, 0xfd, ..] => {
            let content = BackupDecoder::new(io::Cursor::new(output.to_vec()), b"");
            content.and_then(|mut it| it.read(&mut [0])).is_ok_and(|count| count == 0)
        }
        _ => output.trim_ascii().is_empty(),
    }
}

/// Verifies a stored backup: reads it as a restore would, and compares its digest with the digest of the content that was
/// written.
pub(crate) fn verify(
    stored: BackupReader,
    kind: BackupKind,
    passphrase: &[u8],
    packed: BackupDigestAndSize,
) -> Result<(), VolumeError> {
    let source = BackupDecoder::new(stored, passphrase).map_err(unreadable)?;
    let mut content = HashingReader { source, hasher: Hasher::new() };
    match kind {
        BackupKind::Files => verify_archive(&mut content)?,
        BackupKind::Dump => {
            io::copy(&mut content, &mut io::sink()).map_err(unreadable)?;
        }
    }
    if content.hasher.finish() != packed.digest {
        return Err(VolumeError::Refused(
            "the stored backup differs from what was written: check the disk of the backup \
             location"
                .to_owned(),
        ));
    }
    Ok(())
}

struct HashingReader {
    source: BackupDecoder,
    hasher: Hasher,
}

impl Read for HashingReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.source.read(buffer)?;
        self.hasher.update(&buffer[..count]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use swarm_env::OsEntropy;
    use swarm_runtime::RootUserMapping;
    use tokio::sync::mpsc;

    use super::*;

    fn pack(content: BackupContent) -> Result<(BackupReader, BackupDigestAndSize), VolumeError> {
        let mut file = Vec::new();
        let packed = content.pack(&mut file, b"", Arc::new(OsEntropy))?;
        Ok((Box::new(io::Cursor::new(file)), packed))
    }

    fn dump(output: &[u8]) -> BackupContent {
        let (events, receiver) = mpsc::channel(2);
        events.try_send(CommandEvent::Stdout(output.to_vec().into())).unwrap();
        events.try_send(CommandEvent::Ended(Ok(()))).unwrap();
        BackupContent::Dump(RunningBackupCommand::new("dump", receiver))
    }

    #[test]
    fn a_dump_that_is_empty_is_refused_even_if_compressed() {
        for program in ["cat", "gzip", "bzip2", "xz", "zstd"] {
            let output = |input: &str| {
                let line = format!("printf '{input}' | {program}");
                std::process::Command::new("sh").args(["-c", &line]).output().unwrap()
            };
            // Only `cat` and `gzip` are on every machine.
            if output("").status.success() {
                let refused = pack(dump(&output("").stdout)).map(drop).unwrap_err().to_string();
                assert_eq!(refused, "`dump` failed: the dump is empty", "{program}");
                assert!(pack(dump(&output("x").stdout)).is_ok(), "{program}");
            }
        }
    }

    #[test]
    fn unreadable_backup_fails_verification_despite_matching_checksum() {
        let verified = |kind| {
            let (stored, packed) = pack(dump(&[b'x'; 2048])).unwrap();
            verify(stored, kind, b"", packed)
        };
        verified(BackupKind::Dump).unwrap();
        assert!(verified(BackupKind::Files).unwrap_err().to_string().contains("not a tar archive"));
        let ((stored, _), (_, other)) = (pack(dump(b"a")).unwrap(), pack(dump(b"b")).unwrap());
        assert!(
            verify(stored, BackupKind::Dump, b"", other)
                .unwrap_err()
                .to_string()
                .contains("differs")
        );
    }

    #[test]
    fn a_volume_that_is_or_becomes_a_copy_is_not_backed_up() {
        let dir = tempfile::tempdir().unwrap();
        let current = VolumeDirectoryIdentity::new("db", dir.path()).unwrap();
        let tree = VolumeTree { root: dir.path().to_owned(), owner: RootUserMapping::default() };
        assert!(pack(BackupContent::Files(tree.clone(), current.clone())).is_ok());
        std::fs::write(dir.path().join(MARKER_FILE), "").unwrap();
        assert!(
            VolumeDirectoryIdentity::new("db", dir.path())
                .unwrap_err()
                .to_string()
                .contains("superseded copy")
        );
        assert!(pack(BackupContent::Files(tree, current)).is_err());
    }
}
