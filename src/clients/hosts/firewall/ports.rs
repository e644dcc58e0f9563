//! Ports as the firewalls list them.

use std::ops::RangeInclusive;

pub(super) type ProtocolPort = (u16, &'static str);

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RulePorts(Vec<(RangeInclusive<u16>, Option<String>)>);

impl RulePorts {
    pub(super) const ALL: &str = "1-65535";

    /// Adds ports such as `2377`, `80,443/tcp`, `4789:4790/udp` and `4789-4790/udp`. Other texts add none.
    pub(super) fn add(&mut self, text: &str) {
        let (list, protocol) = text.split_once('/').map_or((text, None), |it| (it.0, Some(it.1)));
        self.0.extend(list.split(',').filter_map(|range| {
            let (first, last) = range.split_once([':', '-']).unwrap_or((range, range));
            Some((first.parse().ok()?..=last.parse().ok()?, protocol.map(str::to_owned)))
        }));
    }

    pub(super) fn contains(&self, (port, protocol): ProtocolPort) -> bool {
        self.0.iter().any(|(ports, only)| {
            ports.contains(&port) && only.as_deref().is_none_or(|it| it == protocol)
        })
    }
}
