//! The service that an alarm is about, which decides whether accounts with a role for one stack see the alarm.

use swarm_domain::ServiceId;
use swarm_domain::backup::plan::BackupPlan;
use swarm_domain::cluster::alert::AlertSubject;
use swarm_domain::service::policy::RestartCondition;
use swarm_state::State;

use super::{Alarm, AlarmName};

impl Alarm {
    /// Whether the alarm's subject is a stack. [`Self::service`] then returns any service of that stack.
    pub const fn is_about_stack(&self) -> bool {
        matches!(
            self.name,
            AlarmName::GitDeployFailed | AlarmName::GitUnreachable | AlarmName::GitSuspended
        )
    }

    /// Returns the service that the alarm is about; `None` if it is about a node, the cluster or several services.
    pub fn service(&self, state: &State) -> Option<ServiceId> {
        let named = |name: &str| state.service_named(name).map(|service| service.id);
        match self.name {
            AlarmName::DataAway
            | AlarmName::DataMissing
            | AlarmName::DataBlocked
            | AlarmName::DataDrained
            | AlarmName::DataUnmounted
            | AlarmName::ImageMissing
            | AlarmName::ImageVolume
            | AlarmName::RouteUnreachable
            | AlarmName::RouteFailing
            | AlarmName::JobFailed => named(&self.subject),
            AlarmName::VolumeBackup
            | AlarmName::CopyOld
            | AlarmName::FailedOver
            | AlarmName::FailoverUnready => {
                owner_of_volume(state, self.subject.rsplit_once('/')?.1)
            }
            AlarmName::GitDeployFailed | AlarmName::GitUnreachable | AlarmName::GitSuspended => {
                let mut services = state.user_services().map(|service| service.id);
                services.find(|service| state.stack_of_service(*service) == self.subject)
            }
            AlarmName::ClusterVolumeStuck => {
                let volume = state.cluster_volume_named(&self.subject)?;
                state.services_using_cluster_volume(volume).first().map(|service| service.id)
            }
            AlarmName::CertificateMissing => {
                let table = state.routes();
                named(&table.routes.iter().find(|it| it.names.join(", ") == self.subject)?.service)
            }
            AlarmName::Alert => {
                let (alert, name) = self.subject.rsplit_once('/')?;
                let mut firing = state.cluster.iter().flat_map(|cluster| &cluster.firing);
                let is_about_node = firing.any(|it| {
                    it.cause.alert == alert
                        && it.name == name
                        && it.cause.kind == AlertSubject::Node
                });
                named(name).filter(|_| !is_about_node)
            }
            _ => None,
        }
    }
}

/// Of the services that mount a volume, prefers one that backs it up, then one that keeps running, then one that writes to it.
fn owner_of_volume(state: &State, volume: &str) -> Option<ServiceId> {
    let rank = |&(id, is_writer): &(ServiceId, bool)| {
        let spec = state.current_spec(state.service(id)?)?;
        let backs_up = BackupPlan::all(spec).any(|it| it.0 == volume || it.0.contains("{{"));
        let keeps_running =
            spec.restart_policy().condition.unwrap_or_default() == RestartCondition::Any;
        Some((backs_up, keeps_running, is_writer))
    };
    state.services_mounting(volume).into_iter().rev().max_by_key(rank).map(|it| it.0)
}
