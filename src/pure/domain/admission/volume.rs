//! The host path behind a volume of the engine's `local` driver, if any. The driver passes its
//! options to `mount`, so this module reads them as the kernel does.

use serde_json::Value;

use crate::container::Mount;

/// Mount types that reach no path of the host, unless the options make a bind mount.
const NON_HOST_MOUNT_TYPES: [&str; 6] = ["", "none", "tmpfs", "nfs", "nfs4", "cifs"];

/// File system types for which a volume exposes only the block device that it names, provided that the device is in
/// `/dev`. Outside `/dev`, a container may have created a device node for any disk (`mknod` is among Docker's default
/// capabilities). For all other types (overlay, the kernel's own file systems) the device does not determine what the
/// mount exposes.
const BLOCK_DEVICE_MOUNT_TYPES: [&str; 10] =
    ["ext2", "ext3", "ext4", "xfs", "btrfs", "f2fs", "vfat", "exfat", "iso9660", "squashfs"];

/// The host path that a volume with these options exposes: `/` if it may be any path, `None` if it exposes none or its
/// driver is not `local`.
pub fn volume_path<'a>(driver: &str, option: impl Fn(&str) -> Option<&'a str>) -> Option<&'a str> {
    if !matches!(driver, "" | "local") {
        return None;
    }
    let option = |name: &str| option(name).unwrap_or_default();
    let (kind, flags, device) = (option("type"), option("o"), option("device"));
    let binds = |flag: &str| matches!(flag.trim(), "bind" | "rbind" | "move" | "remount");
    if flags.split(',').any(binds) {
        // For bind mounts, the kernel ignores the type.
        return Some(device);
    }
    let is_elsewhere = NON_HOST_MOUNT_TYPES.contains(&kind);
    let is_node = device.starts_with("/dev/") && !device.contains("/..");
    if !(is_elsewhere || is_node && BLOCK_DEVICE_MOUNT_TYPES.contains(&kind)) {
        return Some("/");
    }
    // The name of a CIFS share also begins with slashes, but is not a host path. A template in the flags may expand to
    // `bind`.
    if flags.contains("{{") || (device.starts_with('/') && kind != "cifs") {
        return Some(device);
    }
    (!is_elsewhere || device.contains("{{")).then_some("/")
}

/// The host path that a mount's volume options expose, before template expansion.
pub fn mounted_path(mount: &Mount) -> Option<&str> {
    let driver = mount.extra.get("VolumeOptions")?.get("DriverConfig")?;
    let name = driver.get("Name").and_then(Value::as_str).unwrap_or_default();
    let options = driver.get("Options")?.as_object()?;
    volume_path(name, |option| options.get(option)?.as_str())
}
