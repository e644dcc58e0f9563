//! Writes local files as a tar archive for a container.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use crate::os;

/// Writes a tar archive that contains the local file or directory `source` under the name `name`. With an empty name, the
/// archive has only the entries of the directory `source`. Symbolic links are not followed.
pub(super) fn pack(source: &Path, name: &Path, writer: impl Write) -> io::Result<()> {
    let mut archive = tar::Builder::new(writer);
    archive.follow_symlinks(false);
    // The engine rejects sparse entries.
    archive.sparse(false);
    append(&mut archive, source, name)?;
    archive.into_inner()?.flush()
}

fn append(archive: &mut tar::Builder<impl Write>, source: &Path, name: &Path) -> io::Result<()> {
    let named =
        |error: io::Error| io::Error::new(error.kind(), format!("{}: {error}", source.display()));
    let kind = fs::symlink_metadata(source).map_err(named)?.file_type();
    if !(kind.is_dir() || kind.is_file() || kind.is_symlink()) {
        os::print_error(&format!(
            "{} is a socket, a pipe or a device, and is not copied",
            source.display()
        ));
        return Ok(());
    }
    if !name.as_os_str().is_empty() {
        archive.append_path_with_name(source, name).map_err(named)?;
    }
    if kind.is_dir() {
        for entry in fs::read_dir(source).map_err(named)? {
            let entry = entry.map_err(named)?;
            append(archive, &entry.path(), &name.join(entry.file_name()))?;
        }
    }
    Ok(())
}
