//! Extracts a tar archive from a container. The container decides what the archive holds, so nothing in it is trusted: no
//! entry is written outside the destination or through a symbolic link, and files get no owner and no setuid bit.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail, ensure};
use swarm_values::local_path::PathSyntax;
use tar::{Entry, EntryType};

use super::paths::PathKind;
use crate::os;

/// The permissions and the modification time that an archive gives a file.
#[derive(Clone, Copy)]
struct FileAttributes {
    mode: u32,
    modified: SystemTime,
}

impl FileAttributes {
    fn of(header: &tar::Header) -> io::Result<Self> {
        let age = Duration::from_secs(header.mtime().unwrap_or_default());
        let modified = SystemTime::UNIX_EPOCH.checked_add(age).unwrap_or(SystemTime::UNIX_EPOCH);
        Ok(Self { mode: header.mode()? & 0o777, modified })
    }

    fn apply(self, file: &File) -> io::Result<()> {
        file.set_modified(self.modified)?;
        os::set_mode(file, self.mode)
    }
}

/// Extracts an archive to `destination`. The archive of a file has one entry, whose name is ignored; the names in the
/// archive of a directory are relative to that directory.
pub(super) fn unpack(reader: impl Read, kind: PathKind, destination: &Path) -> anyhow::Result<()> {
    let mut archive = tar::Archive::new(reader);
    // Directories get their attributes last, because they may be read-only.
    let mut directories = Vec::new();
    let mut count = 0_u64;
    for entry in archive.entries().context("cannot read the container's archive")? {
        let mut entry = entry.context("cannot read the container's archive")?;
        let is_directory = entry.header().entry_type().is_dir();
        count += 1;
        let path = match kind {
            PathKind::File if count == 1 && !is_directory => destination.to_owned(),
            PathKind::File => bail!("the container has sent more than the requested file"),
            PathKind::Directory => confined_path(destination, &entry.path()?)?,
        };
        let written = if is_directory {
            create_directory(&path).and_then(|is_new| {
                if is_new {
                    directories.push((path.clone(), FileAttributes::of(entry.header())?));
                }
                Ok(())
            })
        } else if kind == PathKind::Directory && path == destination {
            bail!("the container has sent a file instead of the requested directory")
        } else {
            write_entry(&mut entry, &path, destination)
        };
        written.with_context(|| format!("cannot write {}", path.display()))?;
    }
    ensure!(count > 0, "the container has sent an empty archive");
    // An interrupted transfer shows only at the end of the stream.
    io::copy(&mut archive.into_inner(), &mut io::sink()).context("the copy is incomplete")?;
    directories.iter().rev().try_for_each(|(path, attributes)| {
        let applied = os::open_directory(path).and_then(|directory| attributes.apply(&directory));
        applied.with_context(|| format!("cannot set the permissions of {}", path.display()))
    })
}

/// Resolves the path of a tar archive entry below the extraction directory `root`, and checks that all the entry's
/// parents are directories rather than symbolic links.
fn confined_path(root: &Path, name: &Path) -> anyhow::Result<PathBuf> {
    let mut path = root.to_owned();
    for component in name.components() {
        match component {
            Component::CurDir | Component::RootDir => {}
            Component::Normal(part)
                if !PathSyntax::NATIVE.is_valid_file_name(&part.to_string_lossy()) =>
            {
                bail!(
                    "{name:?} is not a valid file name on this system: use - as the destination for a tar archive"
                )
            }
            Component::Normal(part) if fs::symlink_metadata(&path).is_ok_and(|it| it.is_dir()) => {
                path.push(part);
            }
            Component::Normal(_) | Component::ParentDir | Component::Prefix(_) => {
                bail!(
                    "the container's archive has the entry {name:?}, which leads outside the destination"
                )
            }
        }
    }
    Ok(path)
}

/// Creates a directory unless it exists, and returns whether it is new.
fn create_directory(path: &Path) -> anyhow::Result<bool> {
    match fs::symlink_metadata(path) {
        Ok(existing) if existing.is_dir() => Ok(false),
        Ok(_) => bail!("a directory cannot replace a file or a symbolic link"),
        Err(_) => Ok(fs::create_dir(path).map(|()| true)?),
    }
}

/// Extracts a tar archive entry other than a directory. An existing file or link at the target path is replaced, so that
/// a link is never followed.
fn write_entry(entry: &mut Entry<'_, impl Read>, path: &Path, root: &Path) -> anyhow::Result<()> {
    let kind = entry.header().entry_type();
    if !matches!(kind, EntryType::Regular | EntryType::Symlink | EntryType::Link) {
        os::print_error(&format!("{path:?} is a pipe or a device, and is not copied"));
        return Ok(());
    }
    let link = entry.link_name()?.map(std::borrow::Cow::into_owned).unwrap_or_default();
    let original = (kind == EntryType::Link).then(|| confined_path(root, &link)).transpose()?;
    match fs::symlink_metadata(path) {
        Ok(existing) if existing.is_dir() => bail!("a file cannot replace a directory"),
        Ok(existing) if !existing.is_file() && !existing.is_symlink() => {
            bail!(
                "a file cannot replace a device, a pipe or a socket: use - as the destination for a tar stream"
            )
        }
        Ok(_) => fs::remove_file(path)?,
        Err(_) => {}
    }
    if let Some(original) = original {
        return Ok(fs::hard_link(original, path)?);
    }
    if kind == EntryType::Symlink {
        return Ok(os::create_symlink(&link, path)?);
    }
    let mut file = os::create_private_file(path)?;
    ensure!(io::copy(entry, &mut file)? == entry.size(), "the container's archive is incomplete");
    Ok(FileAttributes::of(entry.header())?.apply(&file)?)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    /// Builds an archive from the type, the name, and the link target or content of each entry.
    fn archive(entries: &[(EntryType, &str, &str)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (kind, name, text) in [(EntryType::Directory, "./", "")].iter().chain(entries) {
            let mut header = tar::Header::new_old();
            let content = if kind.is_file() { text.as_bytes() } else { &[] };
            // The builder's own setters reject names with `..`.
            header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
            if !kind.is_file() {
                header.set_link_name_literal(text).unwrap();
            }
            header.set_entry_type(*kind);
            header.set_mode(0o4755);
            header.set_size(content.len() as u64);
            header.set_cksum();
            builder.append(&header, content).unwrap();
        }
        builder.into_inner().unwrap()
    }

    #[test]
    fn nothing_is_written_outside_the_destination() {
        use EntryType::{Directory, Link, Regular, Symlink};
        for (entries, is_accepted) in [
            (&[(Regular, "../kept", "x")][..], false),
            (&[(Symlink, "up", ".."), (Regular, "up/kept", "x")], false),
            (&[(Symlink, "up", ".."), (Directory, "up", ""), (Regular, "up/kept", "x")], false),
            (&[(Symlink, ".", ".."), (Regular, "kept", "x")], false),
            (&[(Link, "hard", "../kept")], false),
            (&[(Symlink, "up", ".."), (Link, "hard", "up/kept")], false),
            (&[(Symlink, "link", "../kept"), (Regular, "link", "x")], true),
        ] {
            let outside = tempfile::tempdir().unwrap();
            fs::write(outside.path().join("kept"), "kept").unwrap();
            let result =
                unpack(&archive(entries)[..], PathKind::Directory, &outside.path().join("copy"));
            assert_eq!(result.is_ok(), is_accepted, "{entries:?}: {result:?}");
            assert_eq!(fs::read_to_string(outside.path().join("kept")).unwrap(), "kept");
            assert_eq!(fs::read_dir(outside.path()).unwrap().count(), 2);
        }
    }

    #[test]
    fn files_and_links_arrive_without_setuid_bits_and_a_truncated_archive_fails() {
        use EntryType::{Directory, Link, Regular, Symlink};
        let bytes = archive(&[
            (Directory, "./d/", ""),
            (Regular, "./d/f", "text"),
            (Link, "./h", "./d/f"),
            (Symlink, "./s", "d/f"),
        ]);
        let parent = tempfile::tempdir().unwrap();
        let copy = parent.path().join("copy");
        unpack(&bytes[..], PathKind::Directory, &copy).unwrap();
        assert_eq!(
            ["d/f", "h", "s"].map(|it| fs::read_to_string(copy.join(it)).unwrap()),
            ["text"; 3]
        );
        assert_eq!(fs::metadata(copy.join("d/f")).unwrap().permissions().mode() & 0o7777, 0o755);
        assert!(unpack(&bytes[..3 * 512 + 2], PathKind::Directory, &copy).is_err());
        assert!(unpack(&bytes[..], PathKind::File, &parent.path().join("file")).is_err());
    }
}
