//! Finds the `swarm` program for a host's architecture: this program itself, a given file, or one from a release.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, anyhow, bail};
use swarm_console::command_context::OutputStreams;
use swarm_console::os;
use swarm_domain::cluster_image::{ContentDigest, ContentHasher};
use tokio::process::Command;

/// The address of this version's release files, if the release build has set it.
const OWN_RELEASE_URL: Option<&str> = option_env!("SWARM_RELEASE_URL");
/// The file of a release that lists the digests of its other files.
const CHECKSUM_FILE: &str = "SHA256SUMS";
const ARCHIVE_PROGRAM_PATH: &str = "bin/swarm";
/// The maximum size of a downloaded or unpacked file.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// How the program is installed on hosts.
#[derive(Debug, Default)]
pub struct HostSetupOptions {
    pub dry_run: bool,
    /// The programs to install in place of this one, one for each architecture.
    pub binary: Vec<PathBuf>,
    /// The directory or the address of a release.
    pub release: Option<String>,
}

/// How hosts are made nodes.
#[derive(Debug)]
pub struct NodeSetupOptions {
    pub program: HostSetupOptions,
    pub open_ports: bool,
}

/// A local file with the program for hosts of one architecture.
#[derive(Clone, Debug)]
pub(crate) struct NodeProgram {
    pub(crate) path: PathBuf,
    pub(crate) digest: ContentDigest,
    pub(crate) size: u64,
}

impl NodeProgram {
    fn read(path: &Path) -> anyhow::Result<Self> {
        let (mut hasher, mut size, mut buffer) = (ContentHasher::default(), 0, vec![0; 1 << 16]);
        let unreadable = || format!("cannot read {}", path.display());
        let mut file = File::open(path).with_context(unreadable)?;
        while let length @ 1.. = file.read(&mut buffer).with_context(unreadable)? {
            hasher.update(&buffer[..length]);
            size += length as u64;
        }
        Ok(Self { path: path.to_owned(), digest: hasher.finish(), size })
    }
}

/// The programs for the architectures of a command's hosts. Dropping it removes the files that were downloaded or unpacked.
#[derive(Debug, Default)]
pub(crate) struct NodePrograms {
    /// The program for each architecture, or the reason why there is none.
    by_architecture: BTreeMap<String, Result<NodeProgram, String>>,
    temporary_directory: Option<PathBuf>,
}

impl NodePrograms {
    /// Finds a program for each architecture, as `uname -m` names it.
    pub(crate) async fn find(
        options: &HostSetupOptions,
        architectures: impl IntoIterator<Item = &str>,
        out: &mut OutputStreams,
    ) -> Self {
        let mut programs = Self::default();
        for architecture in architectures {
            if !programs.by_architecture.contains_key(architecture) {
                let found = programs.locate(options, architecture, out).await;
                let program = found.and_then(|path| NodeProgram::read(&path));
                programs
                    .by_architecture
                    .insert(architecture.to_owned(), program.map_err(|it| format!("{it:#}")));
            }
        }
        programs
    }

    /// Returns the program for an architecture, or the reason why there is none.
    pub(crate) fn get(&self, architecture: &str) -> Result<&NodeProgram, &str> {
        let found = self.by_architecture.get(architecture).ok_or("no program was selected")?;
        found.as_ref().map_err(String::as_str)
    }

    async fn locate(
        &mut self,
        options: &HostSetupOptions,
        architecture: &str,
        out: &mut OutputStreams,
    ) -> anyhow::Result<PathBuf> {
        for path in &options.binary {
            if elf_architecture(path)? == architecture {
                return Ok(path.clone());
            }
        }
        if !options.binary.is_empty() {
            bail!("no --binary is a program for the host's architecture, {architecture}");
        }
        let is_own = cfg!(all(feature = "daemon", target_os = "linux"))
            && std::env::consts::ARCH == architecture;
        if is_own && options.release.is_none() {
            return std::env::current_exe().context("cannot determine the path of this executable");
        }
        let Some(release) =
            options.release.as_deref().or_else(|| OWN_RELEASE_URL.filter(|url| !url.is_empty()))
        else {
            bail!(
                "this program cannot run a node on Linux {architecture}: pass one that can with --release or --binary (docs/getting-started/client.md#the-program-for-the-hosts)"
            );
        };
        self.unpack_release(release, architecture, out).await
    }

    /// Verifies the release's archive for an architecture against its checksum, and unpacks the program.
    async fn unpack_release(
        &mut self,
        release: &str,
        architecture: &str,
        out: &mut OutputStreams,
    ) -> anyhow::Result<PathBuf> {
        let directory = self.temporary_directory()?;
        let checksums = fetch(release, CHECKSUM_FILE, &directory).await?;
        let checksums = std::fs::read_to_string(&checksums)
            .with_context(|| format!("cannot read {}", checksums.display()))?;
        let (expected, name) = find_archive(&checksums, architecture)?;
        if release.contains("://") {
            out.note(format_args!("Downloading {name} from {release}"))?;
        }
        let archive = fetch(release, name, &directory).await?;
        if NodeProgram::read(&archive)?.digest != expected {
            bail!(
                "{name} does not match its checksum in {CHECKSUM_FILE}: download the release again"
            );
        }
        let path = directory.join(format!("{name}.program"));
        unpack_program(&archive, &path)
            .map_err(|error| anyhow!("cannot unpack {name}: {error}"))?;
        Ok(path)
    }

    fn temporary_directory(&mut self) -> anyhow::Result<PathBuf> {
        if let Some(directory) = &self.temporary_directory {
            return Ok(directory.clone());
        }
        let directory =
            std::env::temp_dir().join(format!("swarm-release-{}", os::random_hex::<8>()?));
        os::create_private_directory(&directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
        Ok(self.temporary_directory.insert(directory).clone())
    }
}

impl Drop for NodePrograms {
    fn drop(&mut self) {
        if let Some(directory) = &self.temporary_directory {
            // The system removes temporary files that remain.
            std::fs::remove_dir_all(directory).ok();
        }
    }
}

/// Returns the architecture in the header of a Linux program, as `uname -m` names it.
fn elf_architecture(path: &Path) -> anyhow::Result<&'static str> {
    let mut header = Vec::new();
    let read = File::open(path).and_then(|file| file.take(20).read_to_end(&mut header));
    read.with_context(|| format!("cannot read --binary {}", path.display()))?;
    match header.strip_prefix(b"\x7fELF").and_then(|rest| rest.get(14..)) {
        Some([0x3e, 0]) => Ok("x86_64"),
        Some([0xb7, 0]) => Ok("aarch64"),
        Some([0xf3, 0]) => Ok("riscv64"),
        Some(_) | None => bail!("--binary {} is not a 64-bit Linux program", path.display()),
    }
}

/// Finds the digest and the name of an architecture's archive in the text of a checksum file.
fn find_archive<'a>(
    checksums: &'a str,
    architecture: &str,
) -> anyhow::Result<(ContentDigest, &'a str)> {
    let suffix = format!("-linux-{architecture}.tar.gz");
    let entry = |line: &'a str| {
        let (digest, name) = line.split_once(' ')?;
        let name = name.trim_start_matches([' ', '*']);
        let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "._+-".contains(c));
        let is_wanted = is_plain && name.starts_with("swarm-") && name.ends_with(&suffix);
        ContentDigest::from_hex(digest).filter(|_| is_wanted).map(|digest| (digest, name))
    };
    match checksums.lines().filter_map(entry).collect::<Vec<_>>()[..] {
        [only] => Ok(only),
        [] => bail!(
            "the release's {CHECKSUM_FILE} lists no swarm-VERSION{suffix}: pass a program with --binary"
        ),
        _ => bail!(
            "the release's {CHECKSUM_FILE} lists several versions: pass --release a directory with one"
        ),
    }
}

/// Returns the local path of a release's file. Downloads it into `directory` if the release is an address.
async fn fetch(release: &str, name: &str, directory: &Path) -> anyhow::Result<PathBuf> {
    if !release.contains("://") {
        return Ok(Path::new(release).join(name));
    }
    if !release.starts_with("https://") {
        bail!(
            "--release must be a directory or an https:// address, because the checksums come from the same place"
        );
    }
    let (url, path) = (format!("{}/{name}", release.trim_end_matches('/')), directory.join(name));
    let output = Command::new("curl")
        .args([
            "--fail",
            "--silent",
            "--show-error",
            "--location",
            "--globoff",
            "--proto",
            "=https",
        ])
        .args(["--connect-timeout", "30", "--speed-limit", "1000", "--speed-time", "60"])
        .args(["--max-filesize", &MAX_FILE_BYTES.to_string(), "--url", &url, "--output"])
        .arg(&path)
        .stdin(Stdio::null())
        .output()
        .await
        .context("cannot run curl: download the release, and pass its directory to --release")?;
    if !output.status.success() {
        bail!("cannot download {url}: {}", String::from_utf8_lossy(&output.stderr).trim());
    }
    Ok(path)
}

fn unpack_program(archive: &Path, destination: &Path) -> io::Result<()> {
    let mut archive = tar::Archive::new(flate2::read::GzDecoder::new(File::open(archive)?));
    for entry in archive.entries()? {
        let entry = entry?;
        if entry.path()?.ends_with(ARCHIVE_PROGRAM_PATH) {
            return io::copy(&mut entry.take(MAX_FILE_BYTES), &mut File::create(destination)?)
                .map(drop);
        }
    }
    Err(io::Error::other(format!("the archive has no {ARCHIVE_PROGRAM_PATH}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn find(options: &HostSetupOptions) -> Result<ContentDigest, String> {
        let mut out = OutputStreams::to(Box::new(io::sink()), Box::new(io::sink()));
        let programs = NodePrograms::find(options, ["aarch64"], &mut out).await;
        programs.get("aarch64").map(|program| program.digest).map_err(str::to_owned)
    }

    #[tokio::test]
    async fn program_of_a_release_is_used_only_if_its_archive_matches_the_checksum() {
        let release = tempfile::tempdir().unwrap();
        let mut archive = tar::Builder::new(flate2::write::GzEncoder::new(
            Vec::new(),
            flate2::Compression::fast(),
        ));
        let mut header = tar::Header::new_gnu();
        header.set_size(7);
        archive.append_data(&mut header, "bin/swarm", b"program".as_slice()).unwrap();
        let archive = archive.into_inner().unwrap().finish().unwrap();
        let name = "swarm-0.2.0-linux-aarch64.tar.gz";
        let write = |name: &str, content: &[u8]| {
            std::fs::write(release.path().join(name), content).unwrap()
        };
        write(name, &archive);
        write(CHECKSUM_FILE, format!("{}  {name}\n", ContentDigest::of(&archive).hex()).as_bytes());
        let options = HostSetupOptions {
            release: Some(release.path().display().to_string()),
            ..HostSetupOptions::default()
        };
        assert_eq!(find(&options).await, Ok(ContentDigest::of(b"program")));
        write(name, b"damaged");
        assert!(find(&options).await.unwrap_err().contains("does not match its checksum"));
        write(CHECKSUM_FILE, b"");
        assert!(find(&options).await.unwrap_err().contains("lists no swarm-VERSION-linux-aarch64"));
    }

    #[tokio::test]
    async fn binary_is_selected_by_its_architecture() {
        let directory = tempfile::tempdir().unwrap();
        let elf = |machine: u8| [b"\x7fELF".as_slice(), &[0; 14], &[machine, 0]].concat();
        let options = |contents: &[Vec<u8>]| {
            let write = |(index, content): (usize, &Vec<u8>)| {
                let path = directory.path().join(index.to_string());
                std::fs::write(&path, content).unwrap();
                path
            };
            HostSetupOptions {
                binary: contents.iter().enumerate().map(write).collect(),
                ..HostSetupOptions::default()
            }
        };
        assert_eq!(
            find(&options(&[elf(0x3e), elf(0xb7)])).await,
            Ok(ContentDigest::of(&elf(0xb7)))
        );
        assert!(find(&options(&[elf(0x3e)])).await.unwrap_err().contains("architecture, aarch64"));
        assert!(
            find(&options(&[b"text".to_vec()]))
                .await
                .unwrap_err()
                .contains("not a 64-bit Linux program")
        );
    }
}
