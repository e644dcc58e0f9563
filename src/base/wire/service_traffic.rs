//! Converts the settings for traffic between services to and from messages.

use std::time::Duration;

use swarm_domain::ServiceId;
use swarm_domain::network::traffic::{RequestPolicy, ServiceTraffic, TrafficSettings};

use super::parts::{id, narrow};
use super::{DecodeError, types};

impl From<&ServiceTraffic> for types::ServiceTraffic {
    fn from(it: &ServiceTraffic) -> Self {
        let RequestPolicy { timeout, retries, max_failures, ejection_time, max_requests } =
            it.settings.policy;
        let nanos = |it: Duration| u64::try_from(it.as_nanos()).unwrap_or(u64::MAX);
        let share = |(service, share): (&ServiceId, &u32)| types::TrafficShare {
            service: service.encode(),
            share: *share,
        };
        Self {
            http_ports: it.settings.http_ports.iter().copied().map(u32::from).collect(),
            least_connections: it.settings.uses_least_connections,
            timeout: nanos(timeout),
            retries,
            max_failures,
            ejection_time: nanos(ejection_time),
            max_requests,
            shares: it.shares.iter().map(share).collect(),
        }
    }
}

impl TryFrom<types::ServiceTraffic> for ServiceTraffic {
    type Error = DecodeError;

    fn try_from(it: types::ServiceTraffic) -> Result<Self, DecodeError> {
        let policy = RequestPolicy {
            timeout: Duration::from_nanos(it.timeout),
            retries: it.retries,
            max_failures: it.max_failures,
            ejection_time: Duration::from_nanos(it.ejection_time),
            max_requests: it.max_requests,
        };
        let http_ports = it.http_ports.iter().map(|port| narrow::<u16>("http_ports", *port));
        let share = |it: &types::TrafficShare| {
            Ok((id("service", &it.service, ServiceId::from_slice)?, it.share))
        };
        Ok(Self {
            settings: TrafficSettings {
                http_ports: http_ports.collect::<Result<_, _>>()?,
                uses_least_connections: it.least_connections,
                policy,
            },
            shares: it.shares.iter().map(share).collect::<Result<_, DecodeError>>()?,
        })
    }
}
