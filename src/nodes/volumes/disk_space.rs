//! The disk space that a restore may take: services write to the same disk meanwhile, so a reserve stays free.

use std::path::Path;

use super::error::VolumeError;

/// Lower bound of the disk space that a restore must leave free. The reserve is 5 % of the disk, but at least this and at
/// most `MAX_RESERVE_BYTES`.
const MIN_RESERVE_BYTES: u64 = 64 << 20;
const MAX_RESERVE_BYTES: u64 = 1 << 30;
/// Number of inodes that must stay free.
const INODE_RESERVE: u64 = 256;

/// Checks that the file system of a path has space for `needed` more bytes.
pub fn check_free_space(path: &Path, needed: u64) -> Result<(), VolumeError> {
    let disk = nix::sys::statvfs::statvfs(path);
    let disk = disk.map_err(|error| VolumeError::io(path.display(), error))?;
    // File systems without a limit report no inodes at all.
    if disk.files() > 0 && disk.files_available() < INODE_RESERVE {
        return Err(VolumeError::Refused("the disk of the volume is running out of inodes: remove files there, or restore on another node".to_owned()));
    }
    let bytes = |blocks: u64| blocks.saturating_mul(disk.fragment_size());
    fits(needed, bytes(disk.blocks_available()), bytes(disk.blocks()))
}

/// Checks that a restore test may write `needed` more bytes. Nobody waits for it, so it leaves more free than a restore.
pub(super) fn check_space_for_test(path: &Path, needed: u64) -> Result<(), VolumeError> {
    let disk =
        nix::sys::statvfs::statvfs(path).map_err(|error| VolumeError::io(path.display(), error))?;
    let [free, total] =
        [disk.blocks_available(), disk.blocks()].map(|it| it.saturating_mul(disk.fragment_size()));
    let reserve = (total / 10).clamp(2 * MIN_RESERVE_BYTES, 10 * MAX_RESERVE_BYTES);
    let lacks_inodes =
        disk.files() > 0 && disk.files_available() < (disk.files() / 10).min(100 * INODE_RESERVE);
    if lacks_inodes {
        return Err(VolumeError::Refused(
            "the disk of the volumes has too few inodes left: remove files there".to_owned(),
        ));
    }
    if needed.saturating_add(reserve) <= free {
        return Ok(());
    }
    let [needed, free] =
        [needed.saturating_add(reserve), free].map(|bytes| bytes.div_ceil(1_000_000));
    Err(VolumeError::Refused(format!(
        "the disk of the volumes has {free} MB free, and the test needs {needed} MB, with a reserve for running services"
    )))
}

fn fits(needed: u64, free: u64, total: u64) -> Result<(), VolumeError> {
    let reserve = (total / 20).clamp(MIN_RESERVE_BYTES, MAX_RESERVE_BYTES);
    if needed.saturating_add(reserve) <= free {
        return Ok(());
    }
    let [needed, free, reserve] = [needed, free, reserve].map(|bytes| bytes.div_ceil(1_000_000));
    Err(VolumeError::Refused(format!(
        "the disk of the volume has too little space for the backup: it needs at least {needed} \
         MB more, {free} MB are free, and {reserve} MB stay free for running services: free up \
         space, or restore on another node"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reserve_stays_free() {
        fits(36 << 20, 100 << 20, 400 << 20).unwrap();
        assert!(fits(37 << 20, 100 << 20, 400 << 20).is_err());
        fits(1 << 30, 2 << 30, 1 << 40).unwrap();
        let refused = fits(2 << 30, 2 << 30, 1 << 40).unwrap_err().to_string();
        assert!(refused.contains("2148 MB are free, and 1074 MB stay free"), "{refused}");
        assert!(
            check_free_space(&std::env::temp_dir(), u64::MAX)
                .unwrap_err()
                .to_string()
                .contains("too little space")
        );
    }
}
