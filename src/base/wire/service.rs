//! Converts services, their spec versions, secrets and configs to and from messages.

use std::sync::Arc;

use bytes::Bytes;
use swarm_domain::admission::{AllowedMountPaths, VolumeLimits};
use swarm_domain::route::RouteHostOwnership;
use swarm_domain::secret::Sensitive;
use swarm_domain::secret::set_value::{SetValue, ValueDigest};
use swarm_domain::service::autoscale::{Autoscale, AutoscaleState};
use swarm_domain::service::instance::{ExternalInstance, ExternalInstanceIdAndUrl, InstanceHealth};
use swarm_domain::service::job::{CronJobHistory, CronJobRun};
use swarm_domain::service::scaling_schedule::ScalingSchedule;
use swarm_domain::service::slot_command::{ReplicaCommandKind, ReplicaStopStartCommand};
use swarm_domain::service::versions::ServiceVersionHealth;
use swarm_domain::service::{JobRun, UpdateState, UpdateStatus};
use swarm_domain::text::from_json;
use swarm_domain::{
    Config, ConfigId, Nanos, NodeId, Secret, SecretId, Service, ServiceId, SpecVersion, Timestamp,
};

use super::parts::{
    ProtobufEnum, encode_json, encode_json_unless_default, id, id_opt, in_field, json,
    json_or_default, meta, numbered, parse_all, socket_v4, time_opt,
};
use super::task::{addresses, encode_slot, ports, slot};
use super::{DecodeError, types};

numbered!(UpdateState {
    Updating = 0,
    Paused = 1,
    Completed = 2,
    RollbackStarted = 3,
    RollbackPaused = 4,
    RollbackCompleted = 5,
});

numbered!(ServiceVersionHealth { Passed = 0, Open = 1, Failed = 2 });

impl From<&UpdateStatus> for types::UpdateStatus {
    fn from(it: &UpdateStatus) -> Self {
        Self {
            state: it.state.number(),
            target: it.target,
            started_at: it.started_at.0,
            completed_at: it.completed_at.unwrap_or_default().0,
            message: it.message.clone(),
            cause_json: encode_json_unless_default(&it.cause),
            ..Self::default()
        }
    }
}

impl TryFrom<types::UpdateStatus> for UpdateStatus {
    type Error = DecodeError;

    fn try_from(it: types::UpdateStatus) -> Result<Self, DecodeError> {
        Ok(Self {
            state: UpdateState::numbered("state", it.state)?,
            target: it.target,
            started_at: Timestamp(it.started_at),
            completed_at: time_opt(it.completed_at),
            message: it.message,
            cause: json_or_default("cause_json", &it.cause_json)?,
        })
    }
}

impl From<JobRun> for types::JobRun {
    fn from(it: JobRun) -> Self {
        Self { iteration: it.iteration, since: it.since, started_at: it.started_at.0 }
    }
}

impl From<types::JobRun> for JobRun {
    fn from(it: types::JobRun) -> Self {
        Self { iteration: it.iteration, since: it.since, started_at: Timestamp(it.started_at) }
    }
}

impl From<&CronJobHistory> for types::JobLog {
    fn from(it: &CronJobHistory) -> Self {
        let run = |it: &CronJobRun| types::JobTurn {
            number: it.number,
            due: it.due.0,
            began: it.began.0,
            ended: it.ended.0,
            error: it.error.clone(),
            left_out: it.skipped,
        };
        let runs = it.runs.iter().map(run).collect();
        Self { schedule: it.schedule.clone(), decided: it.last_scheduled.0, runs }
    }
}

impl From<types::JobLog> for CronJobHistory {
    fn from(it: types::JobLog) -> Self {
        let run = |it: types::JobTurn| CronJobRun {
            number: it.number,
            due: Timestamp(it.due),
            began: Timestamp(it.began),
            ended: Timestamp(it.ended),
            error: it.error,
            skipped: it.left_out,
        };
        let runs = it.runs.into_iter().map(run).collect();
        Self { schedule: it.schedule, last_scheduled: Timestamp(it.decided), runs }
    }
}

impl From<&Autoscale> for types::Autoscale {
    fn from(it: &Autoscale) -> Self {
        Self {
            min: it.min,
            max: it.max,
            cpu: it.cpu.unwrap_or_default(),
            memory: it.memory.unwrap_or_default(),
            up_cooldown: it.up_cooldown.0,
            down_cooldown: it.down_cooldown.0,
            requests: it.requests.unwrap_or_default(),
            schedules: it.schedules.iter().map(types::Schedule::from).collect(),
            start_period: it.start_period.0,
        }
    }
}

impl From<types::Autoscale> for Autoscale {
    fn from(it: types::Autoscale) -> Self {
        Self {
            min: it.min,
            max: it.max,
            cpu: (it.cpu > 0).then_some(it.cpu),
            memory: (it.memory > 0).then_some(it.memory),
            up_cooldown: Nanos(it.up_cooldown),
            down_cooldown: Nanos(it.down_cooldown),
            requests: (it.requests > 0).then_some(it.requests),
            schedules: it.schedules.into_iter().map(ScalingSchedule::from).collect(),
            start_period: Nanos(it.start_period),
        }
    }
}

impl From<&ScalingSchedule> for types::Schedule {
    fn from(it: &ScalingSchedule) -> Self {
        Self {
            start: it.start.clone(),
            end: it.end.clone(),
            timezone: it.timezone.clone(),
            min: it.min.unwrap_or_default(),
            max: it.max.unwrap_or_default(),
        }
    }
}

impl From<types::Schedule> for ScalingSchedule {
    fn from(it: types::Schedule) -> Self {
        let types::Schedule { start, end, timezone, min, max } = it;
        let count = |number: u64| (number > 0).then_some(number);
        Self { start, end, timezone, min: count(min), max: count(max) }
    }
}

impl From<&AutoscaleState> for types::Scaled {
    fn from(it: &AutoscaleState) -> Self {
        let AutoscaleState { replicas, before, spec_replicas, at, ref message } = *it;
        Self { replicas, before, wish: spec_replicas, at: at.0, message: message.clone() }
    }
}

impl From<types::Scaled> for AutoscaleState {
    fn from(it: types::Scaled) -> Self {
        let types::Scaled { replicas, before, wish: spec_replicas, at, message } = it;
        Self { replicas, before, spec_replicas, at: Timestamp(at), message }
    }
}

numbered!(InstanceHealth { Healthy = 0, Starting = 1, Unhealthy = 2 });

impl From<&ExternalInstance> for types::Instance {
    fn from(it: &ExternalInstance) -> Self {
        Self {
            at: it.at.to_string(),
            id: it.alias.id.clone(),
            endpoint: it.alias.endpoint.clone(),
            registration_json: encode_json(&it.registration),
            expires_at: it.expires_at.0,
            health: it.health.number(),
            since: it.since.0,
            message: it.message.clone(),
        }
    }
}

impl TryFrom<types::Instance> for ExternalInstance {
    type Error = DecodeError;

    fn try_from(it: types::Instance) -> Result<Self, DecodeError> {
        Ok(Self {
            at: socket_v4("at", &it.at)?,
            alias: ExternalInstanceIdAndUrl { id: it.id, endpoint: it.endpoint },
            registration: json("registration_json", &it.registration_json)?,
            expires_at: Timestamp(it.expires_at),
            health: InstanceHealth::numbered("health", it.health)?,
            since: Timestamp(it.since),
            message: it.message,
        })
    }
}

numbered!(ReplicaCommandKind { Stopped = 0, Start = 1, Restart = 2, Remove = 3, Move = 4 });

impl From<&ReplicaStopStartCommand> for types::PlaceOrder {
    fn from(it: &ReplicaStopStartCommand) -> Self {
        let (slot, slot_node) = encode_slot(it.slot);
        let to = it.to.map(NodeId::encode).unwrap_or_default();
        Self { slot, slot_node, wish: it.action.number(), to }
    }
}

impl TryFrom<types::PlaceOrder> for ReplicaStopStartCommand {
    type Error = DecodeError;

    fn try_from(it: types::PlaceOrder) -> Result<Self, DecodeError> {
        let action = ReplicaCommandKind::numbered("wish", it.wish)?;
        let to = id_opt("to", &it.to, NodeId::from_slice)?;
        Ok(Self { slot: slot(it.slot, &it.slot_node)?, action, to })
    }
}

impl From<&Service> for types::Service {
    fn from(it: &Service) -> Self {
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            name: it.name.clone(),
            current: it.current,
            previous: it.previous.unwrap_or_default(),
            update: it.update.as_ref().map(types::UpdateStatus::from),
            removing: it.removing,
            virtual_ips: it.virtual_ips.iter().map(types::TaskAddress::from).collect(),
            ports: it.ports.iter().map(types::Port::from).collect(),
            trial: it.trial.number(),
            job: it.job.map(types::JobRun::from),
            autoscale: it.autoscale.as_ref().map(types::Autoscale::from),
            scaled: it.scaled.as_ref().map(types::Scaled::from),
            instances: it.instances.iter().map(types::Instance::from).collect(),
            places: it.slot_commands.iter().map(types::PlaceOrder::from).collect(),
            // A service without job runs is encoded as earlier releases encode it.
            log: (it.cron_history != CronJobHistory::default())
                .then(|| types::JobLog::from(&it.cron_history)),
            rules: it.rules.iter().map(ToString::to_string).collect(),
            denied_rollback: it.denied_rollback.unwrap_or_default(),
            responses_json: encode_json_unless_default(&it.responses),
            deployer_rules: it.deployer_rules.iter().map(ToString::to_string).collect(),
        }
    }
}

impl TryFrom<types::Service> for Service {
    type Error = DecodeError;

    fn try_from(it: types::Service) -> Result<Self, DecodeError> {
        let instances = it.instances.into_iter().map(ExternalInstance::try_from);
        let places = it.places.into_iter().map(ReplicaStopStartCommand::try_from);
        Ok(Self {
            id: id("id", &it.id, ServiceId::from_slice)?,
            meta: meta(it.meta),
            name: it.name,
            current: it.current,
            previous: (it.previous != 0).then_some(it.previous),
            update: it.update.map(UpdateStatus::try_from).transpose()?,
            removing: it.removing,
            virtual_ips: addresses(it.virtual_ips)?,
            ports: ports(it.ports)?,
            trial: ServiceVersionHealth::numbered("trial", it.trial)?,
            job: it.job.map(JobRun::from),
            autoscale: it.autoscale.map(Autoscale::from),
            scaled: it.scaled.map(AutoscaleState::from),
            instances: instances.collect::<Result<_, _>>()?,
            slot_commands: places.collect::<Result<_, _>>()?,
            cron_history: it.log.map(CronJobHistory::from).unwrap_or_default(),
            rules: parse_all("rules", &it.rules)?,
            denied_rollback: (it.denied_rollback != 0).then_some(it.denied_rollback),
            responses: json_or_default("responses_json", &it.responses_json)?,
            deployer_rules: parse_all("deployer_rules", &it.deployer_rules)?,
        })
    }
}

impl From<&SpecVersion> for types::SpecVersion {
    fn from(it: &SpecVersion) -> Self {
        Self {
            service: it.service.encode(),
            number: it.number,
            spec_json: encode_json(&*it.spec),
            leads_anywhere: it.mount_scope == AllowedMountPaths::Anywhere,
            volume_limits_json: if it.volume_limits.is_empty() {
                Bytes::new()
            } else {
                encode_json(&it.volume_limits)
            },
            restricted_images: it.restricted_images.iter().cloned().collect(),
            route_claims_json: if it.route_claims == RouteHostOwnership::default() {
                Bytes::new()
            } else {
                encode_json(&it.route_claims)
            },
            unmounted_json: if it.unmounted.is_empty() {
                Bytes::new()
            } else {
                encode_json(&it.unmounted)
            },
        }
    }
}

impl TryFrom<types::SpecVersion> for SpecVersion {
    type Error = DecodeError;

    fn try_from(it: types::SpecVersion) -> Result<Self, DecodeError> {
        Ok(Self {
            service: id("service", &it.service, ServiceId::from_slice)?,
            number: it.number,
            spec: Arc::new(in_field("spec_json", from_json::service_spec(&it.spec_json))?),
            mount_scope: if it.leads_anywhere {
                AllowedMountPaths::Anywhere
            } else {
                AllowedMountPaths::AsJudged
            },
            volume_limits: if it.volume_limits_json.is_empty() {
                VolumeLimits::new()
            } else {
                json("volume_limits_json", &it.volume_limits_json)?
            },
            restricted_images: it.restricted_images.into_iter().collect(),
            route_claims: if it.route_claims_json.is_empty() {
                RouteHostOwnership::default()
            } else {
                json("route_claims_json", &it.route_claims_json)?
            },
            unmounted: if it.unmounted_json.is_empty() {
                Vec::new()
            } else {
                json("unmounted_json", &it.unmounted_json)?
            },
        })
    }
}

impl From<&Secret> for types::SecretOrConfig {
    fn from(it: &Secret) -> Self {
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            spec_json: encode_json(&it.spec),
            data: Bytes::copy_from_slice(it.data.expose()),
            set_value: it.set_value.as_ref().map(Into::into),
            is_unconfirmed: it.is_unconfirmed,
            protected_for_json: if it.protected_for.is_empty() {
                Bytes::new()
            } else {
                encode_json(&it.protected_for)
            },
        }
    }
}

impl TryFrom<types::SecretOrConfig> for Secret {
    type Error = DecodeError;

    fn try_from(it: types::SecretOrConfig) -> Result<Self, DecodeError> {
        Ok(Self {
            id: id("id", &it.id, SecretId::from_slice)?,
            meta: meta(it.meta),
            spec: json("spec_json", &it.spec_json)?,
            data: Sensitive::new(&it.data),
            set_value: it.set_value.map(TryInto::try_into).transpose()?,
            is_unconfirmed: it.is_unconfirmed,
            protected_for: if it.protected_for_json.is_empty() {
                [].into()
            } else {
                json("protected_for_json", &it.protected_for_json)?
            },
        })
    }
}

impl From<&Config> for types::SecretOrConfig {
    fn from(it: &Config) -> Self {
        Self {
            id: it.id.encode(),
            meta: Some(it.meta.into()),
            spec_json: encode_json(&it.spec),
            data: Bytes::copy_from_slice(&it.data),
            set_value: it.set_value.as_ref().map(Into::into),
            is_unconfirmed: it.is_unconfirmed,
            protected_for_json: Bytes::new(),
        }
    }
}

impl TryFrom<types::SecretOrConfig> for Config {
    type Error = DecodeError;

    fn try_from(it: types::SecretOrConfig) -> Result<Self, DecodeError> {
        Ok(Self {
            id: id("id", &it.id, ConfigId::from_slice)?,
            meta: meta(it.meta),
            spec: json("spec_json", &it.spec_json)?,
            data: it.data.as_ref().into(),
            set_value: it.set_value.map(TryInto::try_into).transpose()?,
            is_unconfirmed: it.is_unconfirmed,
        })
    }
}

impl From<&SetValue> for types::SetValue {
    fn from(it: &SetValue) -> Self {
        let replaced = it.replaced.iter().map(|digest| Bytes::copy_from_slice(digest)).collect();
        Self { replaced, precedes_file: it.precedes_file }
    }
}

impl TryFrom<types::SetValue> for SetValue {
    type Error = DecodeError;

    fn try_from(it: types::SetValue) -> Result<Self, DecodeError> {
        let digest = |bytes: &Bytes| {
            ValueDigest::try_from(&bytes[..])
                .map_err(|_| crate::parts::invalid_field("replaced", "a digest must have 32 bytes"))
        };
        let replaced = it.replaced.iter().map(digest).collect::<Result<_, _>>()?;
        Ok(Self { replaced, precedes_file: it.precedes_file })
    }
}
