//! Preserves the host's IPv6 routes. When a host enables forwarding, the kernel drops the routes from router
//! advertisements and accepts no more, unless an interface is configured otherwise.

use std::fs;

use super::veth::is_external_interface;

/// The directory with the IPv6 sysctls of all network interfaces.
const INTERFACES: &str = "/proc/sys/net/ipv6/conf";

/// Configures the interfaces that accept IPv6 router advertisements to keep accepting them after IP forwarding is enabled
/// on the host. A host on which forwarding is already enabled is left unchanged.
pub(crate) fn keep_accepting() {
    let is = |path: &str, wanted: &str| {
        fs::read_to_string(path).is_ok_and(|value| value.trim() == wanted)
    };
    if !is(&format!("{INTERFACES}/all/forwarding"), "0") {
        return;
    }
    let names = fs::read_dir(INTERFACES).into_iter().flatten().flatten();
    let names = names.filter_map(|entry| entry.file_name().into_string().ok());
    for name in names.filter(|name| is_external_interface(name) && !name.starts_with("veth")) {
        let path = format!("{INTERFACES}/{name}/accept_ra");
        // 1: while the host does not forward; 2: always.
        if is(&path, "1")
            && let Err(error) = fs::write(&path, "2")
        {
            tracing::warn!(%error, name, "cannot set accept_ra to 2 on this interface; it may lose its IPv6 routes when \
                 forwarding is enabled");
        }
    }
}
