//! Dual-stack networks. Each IPv4 address maps to the IPv6 address with the same offset in its subnet, so only IPv4
//! addresses are allocated and stored.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use derive_more::Display;
use serde::{Deserialize, Serialize};

use super::Subnet;
use crate::ClusterId;

/// The shortest prefix of a network's IPv6 subnet.
const PREFIX_MIN: u8 = 16;

/// An IPv6 subnet.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[display("{base}/{prefix}")]
pub struct Subnet6 {
    /// The first address of the IPv6 subnet.
    pub base: Ipv6Addr,
    pub prefix: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DualStackSubnets {
    /// The IPv4 subnet from which addresses are allocated.
    pub ipv4: Subnet,
    /// The IPv6 subnet to which the IPv4 addresses map.
    pub ipv6: Subnet6,
}

impl Subnet6 {
    /// A unique local subnet (RFC 4193), derived from the cluster's ID and the network's VNI.
    pub fn unique_local(cluster: ClusterId, vni: u32) -> Self {
        let words = cluster.low_bytes();
        let words = words.as_chunks::<4>().0.iter().copied();
        let id = words.map(u32::from_be_bytes).fold(0, |mixed, word| mixed ^ word);
        let bits = 0xfd << 56 | u64::from(id) << 24 | u64::from(vni & 0xff_ffff);
        Self { base: Ipv6Addr::from(u128::from(bits) << 64), prefix: 64 }
    }

    pub fn contains(self, addr: Ipv6Addr) -> bool {
        network_address(addr, self.prefix) == self.base
    }

    /// Whether two subnets share an address.
    pub fn overlaps(self, other: Self) -> bool {
        self.contains(other.base) || other.contains(self.base)
    }
}

impl From<Ipv6Addr> for Subnet6 {
    /// Creates an IPv6 subnet that contains only the given address.
    fn from(base: Ipv6Addr) -> Self {
        Self { base, prefix: 128 }
    }
}

impl DualStackSubnets {
    /// The IPv6 address that an IPv4 address maps to; `None` outside the subnet.
    pub fn ipv6_of(self, addr: Ipv4Addr) -> Option<Ipv6Addr> {
        let offset = u128::from(self.ipv4.offset(addr)?);
        u128::from(self.ipv6.base).checked_add(offset).map(Ipv6Addr::from)
    }

    /// The IPv4 address that an IPv6 address maps to.
    pub fn ipv4_of(self, addr: Ipv6Addr) -> Option<Ipv4Addr> {
        let offset = u128::from(addr).checked_sub(u128::from(self.ipv6.base))?;
        self.ipv4.nth(u64::try_from(offset).ok()?)
    }

    /// An address together with its counterpart in the other family.
    pub fn both(self, addr: IpAddr) -> impl Iterator<Item = IpAddr> {
        let other = match addr {
            IpAddr::V4(addr) => self.ipv6_of(addr).map(IpAddr::V6),
            IpAddr::V6(addr) => self.ipv4_of(addr).map(IpAddr::V4),
        };
        [addr].into_iter().chain(other)
    }

    /// Checks that the IPv6 subnet is at least as large as the IPv4 subnet.
    pub fn check(self) -> Result<(), String> {
        let longest = 96 + self.ipv4.prefix;
        if self.ipv6.prefix > longest {
            return Err(format!(
                "invalid subnet {}: it needs as many addresses as {} has, so its prefix can \
                 have at most {longest} bits",
                self.ipv6, self.ipv4
            ));
        }
        Ok(())
    }
}

/// The network address: `addr` with its host bits cleared.
fn network_address(addr: Ipv6Addr, prefix: u8) -> Ipv6Addr {
    let mask = u128::MAX.checked_shl(128 - u32::from(prefix)).unwrap_or_default();
    Ipv6Addr::from(u128::from(addr) & mask)
}

impl std::str::FromStr for Subnet6 {
    type Err = String;

    /// Reads `fd00:1::/64`.
    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |why: &str| format!("{text:?} is not an IPv6 subnet: {why}");
        let (base, prefix) = text
            .split_once('/')
            .ok_or_else(|| invalid("expected CIDR notation such as fd00:1::/64"))?;
        let base: Ipv6Addr =
            base.parse().map_err(|_| invalid("expected CIDR notation such as fd00:1::/64"))?;
        let prefix = prefix.parse().ok().filter(|prefix| (PREFIX_MIN..=128).contains(prefix));
        let prefix: u8 = prefix
            .ok_or_else(|| invalid(&format!("the prefix must have {PREFIX_MIN} to 128 bits")))?;
        let start = network_address(base, prefix);
        if start != base {
            return Err(invalid(&format!("did you mean {start}/{prefix}?")));
        }
        let [high, ..] = base.segments();
        // Global unicast and unique local addresses (RFC 4193).
        if !matches!(high, 0x2000..=0x3fff | 0xfc00..=0xfdff) {
            return Err(invalid(
                "use a global or unique local range, which begins with 2, 3 or fd",
            ));
        }
        Ok(Self { base, prefix })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dual(ipv4: &str, ipv6: &str) -> DualStackSubnets {
        DualStackSubnets { ipv4: ipv4.parse().unwrap(), ipv6: ipv6.parse().unwrap() }
    }

    #[test]
    fn every_address_has_one_counterpart() {
        let net = dual("10.1.0.0/22", "fd00:7::/118");
        assert_eq!(net.check(), Ok(()));
        for last in 0..1024u32 {
            let addr = Ipv4Addr::from(0x0a01_0000 + last);
            let other = net.ipv6_of(addr).unwrap();
            assert!(net.ipv6.contains(other), "{other}");
            assert_eq!(net.ipv4_of(other), Some(addr));
        }
        assert_eq!(net.ipv6_of([10, 1, 3, 7].into()), "fd00:7::307".parse().ok());
        assert_eq!(net.ipv6_of([10, 1, 4, 0].into()), None);
        assert_eq!(net.ipv4_of("fd00:7::400".parse().unwrap()), None);
        let pair: Vec<_> = net.both([10, 1, 0, 9].into()).map(|it| it.to_string()).collect();
        assert_eq!(pair, ["10.1.0.9", "fd00:7::9"]);
        let small = dual("10.1.0.0/24", "fd00:7::/127").check().unwrap_err();
        assert!(small.contains("at most 120 bits"), "{small}");
    }

    #[test]
    fn subnets_are_parsed_and_invalid_ones_rejected() {
        for (text, part) in [
            ("fd00::", "such as"),
            ("10.0.0.0/24", "such as"),
            ("fd00::/200", "16 to 128"),
            ("fd00::7/64", "did you mean fd00::/64?"),
            ("fe80::/64", "begins with"),
            ("::/16", "begins with"),
            ("ff02::/64", "begins with"),
        ] {
            let error = text.parse::<Subnet6>().unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }
        let net = |text: &str| text.parse::<Subnet6>().unwrap();
        assert!(net("fd00::/16").overlaps(net("fd00:7::/64")));
        assert!(net("fd00:7::/64").overlaps(net("fd00::/16")));
        assert!(!net("fd00:7::/64").overlaps(net("fd00:7:0:1::/64")));
    }

    #[test]
    fn unique_local_subnets_differ_by_cluster_and_network() {
        let of = |id, vni| Subnet6::unique_local(ClusterId::from_bytes([id; 16]), vni).to_string();
        let cluster = ClusterId::from_bytes(*b"abcdefghijklmnop");
        let net = Subnet6::unique_local(cluster, 0x01_1001);
        assert_eq!(net.to_string().parse(), Ok(net));
        assert!(net.to_string().ends_with(":1001::/64"), "{net}");
        assert_ne!(of(1, 4097), of(1, 4097 + 0x1_0000));
    }
}
