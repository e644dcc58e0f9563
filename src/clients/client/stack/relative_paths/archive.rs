//! Packs local files as the layer of an image. The archive has no times and no owners, so equal files have an equal
//! digest on every machine, and deploying them again restarts nothing.

use std::fs::File;
use std::io::{self, Read as _, Write};

use tar::{Builder, EntryType, Header};

use super::local_files::{UploadEntry, UploadEntryKind, UploadListing};

/// Writes the entries of a listing as an uncompressed tar archive.
pub(super) fn write(listing: &UploadListing, out: &mut dyn Write) -> io::Result<()> {
    let mut archive = Builder::new(out);
    for entry in &listing.entries {
        append(&mut archive, entry).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot pack {}: {error}", entry.local.display()))
        })?;
    }
    archive.finish()
}

fn append(archive: &mut Builder<&mut dyn Write>, entry: &UploadEntry) -> io::Result<()> {
    let mut header = Header::new_gnu();
    header.set_mode(entry.mode);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(0);
    match &entry.kind {
        UploadEntryKind::Directory => {
            header.set_entry_type(EntryType::Directory);
            archive.append_data(&mut header, &entry.name, io::empty())
        }
        UploadEntryKind::SymbolicLink { target } => {
            header.set_entry_type(EntryType::Symlink);
            archive.append_link(&mut header, &entry.name, target)
        }
        UploadEntryKind::File { size } => {
            header.set_entry_type(EntryType::Regular);
            header.set_size(*size);
            let mut content = File::open(&entry.local)?.take(*size);
            archive.append_data(&mut header, &entry.name, &mut content)?;
            if content.limit() > 0 || content.get_ref().metadata()?.len() != *size {
                return Err(io::Error::other("the file has changed meanwhile: deploy again"));
            }
            Ok(())
        }
    }
}
