//! The archive of a build context for the engine's classic builder.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use anyhow::{Context as _, bail};
use swarm_manifest::{BuildContext, BuildSpec, DockerfileSource};
use tar::{Builder, Header, HeaderMode};

use super::dockerfile;
use super::dockerignore::DockerIgnore;
use crate::os;

/// The name of the Dockerfile in the archive. The Dockerfile itself may be inline, ignored or outside the context.
pub(super) const DOCKERFILE_NAME: &str = ".swarm-dockerfile";
const IGNORE_FILE_NAME: &str = ".dockerignore";
/// The maximum size of a Dockerfile or a `.dockerignore` file, in bytes.
const TEXT_BYTES_MAX: usize = 1 << 20;

/// The files that a build reads.
pub(super) struct BuildContextFiles<'a> {
    directory: &'a Path,
    dockerfile: String,
    ignored: DockerIgnore,
}

impl<'a> BuildContextFiles<'a> {
    /// Reads the Dockerfile and the `.dockerignore` file of a build.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or the build needs something that builds in the cluster do not offer.
    pub(super) fn of(spec: &'a BuildSpec) -> anyhow::Result<Self> {
        let BuildContext::Directory(directory) = &spec.context else {
            bail!("the context of a build in the cluster must be a directory of the repository");
        };
        let settings = [
            ("secrets", !spec.secrets.is_empty()),
            ("ssh", !spec.ssh.is_empty()),
            ("additional_contexts", !spec.additional_contexts.is_empty()),
            ("network", spec.network.as_ref().is_some_and(|it| it != "default")),
            ("extra_hosts", !spec.extra_hosts.is_empty()),
            ("shm_size", spec.shm_size.is_some()),
        ];
        if let Some((name, _)) = settings.iter().find(|(_, is_set)| *is_set) {
            bail!(
                "builds in the cluster do not support `{name}`: remove it, or build the image elsewhere and name it in `image`"
            );
        }
        let dockerfile = match &spec.dockerfile {
            DockerfileSource::Default => read_text(&directory.join("Dockerfile"))?,
            DockerfileSource::File(path) => read_text(&directory.join(path))?,
            DockerfileSource::Inline(text) => text.clone(),
        };
        dockerfile::check(&dockerfile).map_err(anyhow::Error::msg)?;
        let ignore_file = directory.join(IGNORE_FILE_NAME);
        let patterns = if ignore_file.exists() { read_text(&ignore_file)? } else { String::new() };
        let ignored = DockerIgnore::parse(&patterns).map_err(anyhow::Error::msg)?;
        Ok(Self { directory, dockerfile, ignored })
    }

    /// Writes the context as a tar archive in which all files have the given Unix time. Equal files give equal bytes.
    pub(super) fn write_archive(&self, out: impl Write, mtime: u64) -> anyhow::Result<()> {
        let mut archive = Builder::new(io::BufWriter::new(out));
        // The engine removes these two files from the context, because the second one lists them.
        let own_files = format!("{DOCKERFILE_NAME}\n{IGNORE_FILE_NAME}\n");
        for (name, text) in [(DOCKERFILE_NAME, &self.dockerfile), (IGNORE_FILE_NAME, &own_files)] {
            let mut header = Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(u64::try_from(text.len())?);
            archive.append_data(&mut header, name, text.as_bytes())?;
        }
        self.append_directory(&mut archive, Path::new(""), mtime).with_context(|| {
            format!("cannot read the build context {}", self.directory.display())
        })?;
        Ok(archive.into_inner()?.flush()?)
    }

    fn append_directory(
        &self,
        archive: &mut Builder<impl Write>,
        relative: &Path,
        mtime: u64,
    ) -> io::Result<()> {
        let entries = fs::read_dir(self.directory.join(relative))?;
        let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
        entries.sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let (name, metadata) = (relative.join(entry.file_name()), entry.metadata()?);
            let text = name.to_string_lossy();
            if !self.ignored.excludes(&text)
                && ![DOCKERFILE_NAME, IGNORE_FILE_NAME].contains(&&*text)
            {
                let mut header = Header::new_gnu();
                header.set_metadata_in_mode(&metadata, HeaderMode::Deterministic);
                header.set_mtime(mtime);
                if metadata.is_symlink() {
                    archive.append_link(&mut header, &name, fs::read_link(entry.path())?)?;
                } else if metadata.is_file() {
                    archive.append_data(&mut header, &name, File::open(entry.path())?)?;
                } else if metadata.is_dir() {
                    archive.append_data(&mut header, &name, io::empty())?;
                }
            }
            // An exception may name a file in an excluded directory.
            if metadata.is_dir() {
                self.append_directory(archive, &name, mtime)?;
            }
        }
        Ok(())
    }
}

fn read_text(path: &Path) -> anyhow::Result<String> {
    let shown = path.to_string_lossy();
    let bytes =
        os::read_input(&shown, TEXT_BYTES_MAX).with_context(|| format!("cannot read {shown}"))?;
    anyhow::ensure!(bytes.len() <= TEXT_BYTES_MAX, "{shown} exceeds the limit of 1 MiB");
    let text = String::from_utf8(bytes).with_context(|| format!("{shown} is not a text file"))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}
