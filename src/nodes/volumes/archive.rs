//! A volume as a `tar` archive, with owners, permissions, links, devices, attributes and ACLs.

mod pax;
pub mod tar_reader;

use std::ffi::OsStr;
use std::io::{self, Read, Write};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::FileExt as _;

use swarm_wire::node::{VolumeFile, VolumeFileKind as Kind};
use tar::{Builder, EntryType, Header};

use self::pax::{attribute_key, encode_record};
use self::tar_reader::{DISK_USAGE_PREFIX, TarEntry, TarReader};
use super::error::VolumeError;
use super::tree::{BLOCK_SIZE, OverwrittenPathKind, VolumeTree};

/// Estimated disk space of one directory entry, without the file's content.
const ENTRY_SIZE: u64 = 4 << 10;

impl VolumeTree {
    pub(super) fn archive<W: Write>(&self, out: W) -> Result<W, VolumeError> {
        let (mut archive, found) = (Builder::new(out), self.scan()?);
        let own = found.values().filter(|it| it.file.kind() != Kind::Link);
        let usage = format!("{DISK_USAGE_PREFIX}{}", own.map(|it| it.allocated).sum::<u64>());
        let mut records = encode_record(b"comment", usage.as_bytes());
        for found in found.into_values() {
            self.add(&mut archive, &found.file, std::mem::take(&mut records))?;
        }
        archive.into_inner().map_err(|error| VolumeError::io("the backup cannot be written", error))
    }

    /// Appends a file to a tar archive. `records` are extra PAX records for the start of the file's extended header.
    fn add<W: Write>(
        &self,
        archive: &mut Builder<W>,
        file: &VolumeFile,
        mut records: Vec<u8>,
    ) -> Result<(), VolumeError> {
        for attribute in &file.attributes {
            records.extend(encode_record(&attribute_key(&attribute.name), &attribute.value));
        }
        let path = OsStr::from_bytes(if file.path.is_empty() { b"./" } else { &file.path });
        let content = match file.kind() {
            Kind::Regular => self.open(&file.path)?,
            _ => None,
        };
        let write = || -> io::Result<()> {
            append_records(archive, &records)?;
            let mut header = header_of(file)?;
            // The crate would normalize a target that fits into the header.
            if header.set_link_name_literal(&file.target).is_err() {
                return archive.append_link(&mut header, path, OsStr::from_bytes(&file.target));
            }
            // The content must have exactly the length in the header.
            match content {
                Some(content) => {
                    let exact = content.chain(io::repeat(0)).take(file.size);
                    archive.append_data(&mut header, path, exact)
                }
                None => archive.append_data(&mut header, path, io::repeat(0).take(file.size)),
            }
        };
        write().map_err(|error| VolumeError::io(self.display_path(&file.path), error))
    }

    /// Extracts an archive, which another program may have written. Returns the size of the files. `check_free_space` is called
    /// before bytes are written, and first with the total size if the archive records it.
    pub(super) fn extract(
        &self,
        source: impl Read,
        check_free_space: impl Fn(u64) -> Result<(), VolumeError>,
    ) -> Result<u64, VolumeError> {
        let mut made = Vec::new();
        read_archive(source, |TarEntry { file, disk_usage }, content| {
            check_free_space(disk_usage.unwrap_or(ENTRY_SIZE))?;
            self.create(&file, OverwrittenPathKind::NotHardLink)?;
            if file.kind() == Kind::Regular {
                self.write_content(&file, content, &check_free_space)?;
            }
            made.push(file);
            Ok(())
        })?;
        // A directory's entries come before its own modification time is set.
        made.iter().rev().try_for_each(|file| self.apply_metadata(file))?;
        self.flush(made.iter())?;
        Ok(made.iter().map(|file| file.size).sum())
    }

    /// Writes a file's content from a tar archive to disk; blocks of zeros become holes of a sparse file.
    fn write_content(
        &self,
        file: &VolumeFile,
        content: &mut dyn Read,
        check_free_space: impl Fn(u64) -> Result<(), VolumeError>,
    ) -> Result<(), VolumeError> {
        let open = self.open_for_writing(&file.path)?;
        let (mut at, mut block) = (0, Vec::new());
        loop {
            block.clear();
            let count = Read::take(&mut *content, BLOCK_SIZE as u64).read_to_end(&mut block);
            let count = count.map_err(unreadable)? as u64;
            if count == 0 {
                return Ok(());
            }
            if block.iter().any(|byte| *byte != 0) {
                check_free_space(count)?;
                let written = open.write_all_at(&block, at);
                written.map_err(|error| VolumeError::io(self.display_path(&file.path), error))?;
            }
            at += count;
        }
    }
}

/// Checks that a backup's tar archive can be restored, by reading all of it without writing any files.
pub(super) fn verify_archive(source: impl Read) -> Result<(), VolumeError> {
    read_archive(source, |_, _| Ok(()))
}

/// Reads a tar archive, and calls `visit` with each entry and its content.
fn read_archive(
    source: impl Read,
    mut visit: impl FnMut(TarEntry, &mut dyn Read) -> Result<(), VolumeError>,
) -> Result<(), VolumeError> {
    let (mut reader, mut is_empty) = (TarReader::new(source), true);
    while let Some(entry) = reader.next_entry().map_err(unreadable)? {
        is_empty = false;
        visit(entry, &mut reader)?;
    }
    if is_empty {
        Err(VolumeError::Refused(
            "the backup contains no files: it is not a volume backup".to_owned(),
        ))
    } else {
        Ok(())
    }
}

/// The error for a backup that is corrupt or cannot be read.
pub(super) fn unreadable(error: io::Error) -> VolumeError {
    VolumeError::io("the backup cannot be read", error)
}

fn append_records<W: Write>(archive: &mut Builder<W>, records: &[u8]) -> io::Result<()> {
    if records.is_empty() {
        return Ok(());
    }
    let mut header = Header::new_ustar();
    header.set_entry_type(EntryType::XHeader);
    header.set_size(records.len() as u64);
    header.set_cksum();
    archive.append(&header, records)
}

/// Builds the tar header of a file, without its path and link target.
fn header_of(file: &VolumeFile) -> io::Result<Header> {
    let mut header = Header::new_gnu();
    header.set_entry_type(match file.kind() {
        Kind::Directory => EntryType::Directory,
        Kind::Regular => EntryType::Regular,
        Kind::Symlink => EntryType::Symlink,
        Kind::Link => EntryType::Link,
        Kind::Fifo => EntryType::Fifo,
        Kind::Character => EntryType::Char,
        Kind::Block => EntryType::Block,
    });
    header.set_mode(file.mode);
    header.set_uid(file.uid.into());
    header.set_gid(file.gid.into());
    header.set_size(file.size);
    header.set_mtime(u64::try_from(file.modified / 1_000_000_000).unwrap_or_default());
    if matches!(file.kind(), Kind::Character | Kind::Block) {
        let number = |it: u64| u32::try_from(it).map_err(io::Error::other);
        header.set_device_major(number(nix::sys::stat::major(file.device))?)?;
        header.set_device_minor(number(nix::sys::stat::minor(file.device))?)?;
    }
    Ok(header)
}

#[cfg(test)]
mod tests;
