//! The label `swarm.traffic.split`, which divides the calls to one service among several services by weight.
//!
//! A listed service gets no calls while it has no ready task, or if it is not in the caller's network. The timeout, retries and
//! circuit breaker are those of the service that was called.

use std::collections::BTreeMap;

use super::list_items;
use crate::Labels;
use crate::labels::TRAFFIC_SPLIT;

/// The relative weights of the services that respond to a service's calls, by name. At least one weight is not 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrafficSplit(pub BTreeMap<String, u32>);

impl TrafficSplit {
    /// Reads the label of a service; `None` if it has none.
    pub fn of(labels: &Labels) -> Result<Option<Self>, String> {
        let Some(text) = labels.get(TRAFFIC_SPLIT) else { return Ok(None) };
        let mut weights = BTreeMap::new();
        for item in list_items(text) {
            let parts = item.split_once('=').filter(|(name, _)| !name.is_empty());
            let parts = parts.and_then(|(name, weight)| Some((name, weight.parse::<u32>().ok()?)));
            let (name, weight) = parts.ok_or_else(|| {
                format!("the label {TRAFFIC_SPLIT}: {item:?} is not SERVICE=WEIGHT, such as v2=10")
            })?;
            if weights.insert(name.to_owned(), weight).is_some() {
                return Err(format!("the label {TRAFFIC_SPLIT} names {name} twice: remove one"));
            }
        }
        if weights.values().all(|weight| *weight == 0) {
            return Err(format!(
                "the label {TRAFFIC_SPLIT} needs a service with a weight above 0, such as v1=90 \
                 v2=10"
            ));
        }
        Ok(Some(Self(weights)))
    }

    pub fn write(&self, labels: &mut Labels) {
        let items: Vec<_> = self.0.iter().map(|(name, it)| format!("{name}={it}")).collect();
        labels.insert(TRAFFIC_SPLIT.to_owned(), items.join(" "));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn weights_are_parsed_and_written() {
        let read = |text: &str| TrafficSplit::of(&[(TRAFFIC_SPLIT.into(), text.into())].into());
        let mut labels = Labels::new();
        read("v2=10, v1=90 v3=0").unwrap().unwrap().write(&mut labels);
        assert_eq!(labels[TRAFFIC_SPLIT], "v1=90 v2=10 v3=0");
        for invalid in ["", "v1", "=1", "v1=-1", "v1=10%", "v1=0", "v1=1 v1=2"] {
            assert!(read(invalid).unwrap_err().contains(TRAFFIC_SPLIT), "{invalid}");
        }
    }
}
