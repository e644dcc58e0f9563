//! Reads and changes the kernel's network, mostly over netlink.

pub(crate) mod conntrack;
mod dump;
pub(crate) mod missing;
pub(crate) mod netlink;
pub(crate) mod nfnetlink;
pub(crate) mod notifications;
mod proxy_ndp;
pub(crate) mod router_advertisements;
pub(crate) mod veth;
