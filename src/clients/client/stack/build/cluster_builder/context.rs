//! The archive of a build context for an engine's builder.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use swarm_domain::collections::DynSort as _;
use swarm_manifest::{BuildContext, BuildSpec, DockerfileSource};
use tar::{Builder, Header, HeaderMode};

use super::dockerignore::DockerIgnore;
use super::sources::CopiedPaths;
use super::{buildkit_syntax, dockerfile};
use crate::extensions::git_sources::BuilderKind;
use crate::os;

/// The name of the Dockerfile in the archive. The Dockerfile itself may be inline, ignored or outside the context.
pub(super) const DOCKERFILE_NAME: &str = ".swarm-dockerfile";
const IGNORE_FILE_NAME: &str = ".dockerignore";
/// The maximum size of a Dockerfile or a `.dockerignore` file, in bytes.
const MAX_TEXT_BYTES: usize = 1 << 20;

impl BuilderKind {
    pub(crate) fn needed_for(spec: &BuildSpec) -> anyhow::Result<Self> {
        let is_needed = BuildContextFiles::of(spec, Self::BuildKit)?.needs_buildkit();
        Ok(if is_needed { Self::BuildKit } else { Self::Classic })
    }
}

pub(super) struct BuildContextFiles<'a> {
    directory: &'a Path,
    dockerfile: String,
    /// The path of the Dockerfile among the context's files, if BuildKit can read it there. Unlike the classic builder, it
    /// would copy an added file into the image.
    dockerfile_in_context: Option<String>,
    /// The instructions for the classic builder. With BuildKit, mounts, triggers and frontends may read any file.
    instructions: Option<Vec<String>>,
    ignored: DockerIgnore,
}

impl<'a> BuildContextFiles<'a> {
    /// Reads the Dockerfile and the `.dockerignore` file of a build.
    pub(super) fn of(spec: &'a BuildSpec, builder: BuilderKind) -> anyhow::Result<Self> {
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
        let read = |path: PathBuf| read_text(&path).map(|text| (text, Some(path)));
        let (dockerfile, path) = match &spec.dockerfile {
            DockerfileSource::Default => read(directory.join("Dockerfile"))?,
            DockerfileSource::File(path) => read(directory.join(path))?,
            DockerfileSource::Inline(text) => (text.clone(), None),
        };
        let instructions =
            (builder == BuilderKind::Classic).then(|| dockerfile::instructions(&dockerfile));
        let instructions = instructions.transpose().map_err(anyhow::Error::msg)?;
        let ignore_file = directory.join(IGNORE_FILE_NAME);
        let patterns = if ignore_file.exists() { read_text(&ignore_file)? } else { String::new() };
        let ignored = DockerIgnore::parse(&patterns).map_err(anyhow::Error::msg)?;
        let dockerfile_in_context = path
            .filter(|_| builder == BuilderKind::BuildKit)
            .and_then(|path| relative_name(directory, &path))
            .filter(|name| !ignored.excludes(name));
        Ok(Self { directory, dockerfile, dockerfile_in_context, instructions, ignored })
    }

    pub(super) fn dockerfile_name(&self) -> &str {
        self.dockerfile_in_context.as_deref().unwrap_or(DOCKERFILE_NAME)
    }

    /// Whether the Dockerfile has something that the classic builder lacks, or that is refused there.
    pub(super) fn needs_buildkit(&self) -> bool {
        buildkit_syntax::is_used(&self.dockerfile)
    }

    /// Returns the files that the Dockerfile can read.
    pub(super) fn copied_paths(&self) -> CopiedPaths {
        let Some(instructions) = &self.instructions else { return CopiedPaths::everything() };
        let copied = CopiedPaths::of(instructions.iter().map(String::as_str));
        // The engine follows a symbolic link in the path of a source, which may lead to any file.
        match self.has_link_in_source(Path::new(""), &copied) {
            Ok(false) => copied,
            Ok(true) | Err(_) => CopiedPaths::everything(),
        }
    }

    fn has_link_in_source(&self, relative: &Path, copied: &CopiedPaths) -> io::Result<bool> {
        for entry in fs::read_dir(self.directory.join(relative))? {
            let entry = entry?;
            let (name, kind) = (relative.join(entry.file_name()), entry.file_type()?);
            if copied.passes_through(&name.to_string_lossy())
                && (kind.is_symlink() || kind.is_dir() && self.has_link_in_source(&name, copied)?)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Writes the selected files as a tar archive in which all have the given Unix time. Equal files give equal bytes.
    pub(super) fn write_archive(
        &self,
        out: impl Write,
        selected: &CopiedPaths,
        mtime: u64,
    ) -> anyhow::Result<()> {
        let mut archive = Builder::new(io::BufWriter::new(out));
        // The classic builder removes these two files from the context, because the second one lists them.
        let own_files = format!("{DOCKERFILE_NAME}\n{IGNORE_FILE_NAME}\n");
        let added = [
            self.dockerfile_in_context.is_none().then_some((DOCKERFILE_NAME, &self.dockerfile)),
            self.instructions.is_some().then_some((IGNORE_FILE_NAME, &own_files)),
        ];
        for (name, text) in added.into_iter().flatten() {
            let mut header = Header::new_gnu();
            header.set_mode(0o644);
            header.set_size(u64::try_from(text.len())?);
            archive.append_data(&mut header, name, text.as_bytes())?;
        }
        self.append_directory(&mut archive, Path::new(""), selected, mtime).with_context(|| {
            format!("cannot read the build context {}", self.directory.display())
        })?;
        Ok(archive.into_inner()?.flush()?)
    }

    fn append_directory(
        &self,
        archive: &mut Builder<impl Write>,
        relative: &Path,
        selected: &CopiedPaths,
        mtime: u64,
    ) -> io::Result<()> {
        let entries = fs::read_dir(self.directory.join(relative))?;
        let mut entries = entries.collect::<io::Result<Vec<_>>>()?;
        entries.dyn_sort_by_key(fs::DirEntry::file_name);
        for entry in entries {
            let (name, metadata) = (relative.join(entry.file_name()), entry.metadata()?);
            let text = name.to_string_lossy();
            if selected.contains(&text)
                && !self.ignored.excludes(&text)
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
                self.append_directory(archive, &name, selected, mtime)?;
            }
        }
        Ok(())
    }
}

/// Returns the path of a file below a directory, without symbolic links; `None` if the file is elsewhere.
fn relative_name(directory: &Path, file: &Path) -> Option<String> {
    let (directory, file) = (directory.canonicalize().ok()?, file.canonicalize().ok()?);
    Some(file.strip_prefix(directory).ok()?.to_str()?.to_owned())
}

fn read_text(path: &Path) -> anyhow::Result<String> {
    let shown = path.to_string_lossy();
    let bytes =
        os::read_input(&shown, MAX_TEXT_BYTES).with_context(|| format!("cannot read {shown}"))?;
    anyhow::ensure!(bytes.len() <= MAX_TEXT_BYTES, "{shown} exceeds the limit of 1 MiB");
    let text = String::from_utf8(bytes).with_context(|| format!("{shown} is not a text file"))?;
    Ok(text.trim_start_matches('\u{feff}').to_owned())
}
