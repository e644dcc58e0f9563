//! Carries out the operator's actions: by the real use cases, or on the simulated hosts.

use std::time::Duration;

use bytes::Bytes;
use swarm_app::services::{self, PullCredentials, ServiceUpdate};
use swarm_app::volumes::backups;
use swarm_app::volumes::choices;
use swarm_app::volumes::restores::{self, RestoreVolumeRequest};
use swarm_app::volumes::space::{self, RemoveVolumeRequest};
use swarm_app::volumes::steps::{ProgressEvent, ProgressReceiver};
use swarm_app::volumes::stored_backups::BackupSource;
use swarm_app::volumes::transfers::{self, VolumeTransferRequest};
use swarm_app::{Caller, ChangeOrigin, Error, nodes};
use swarm_dispatcher::BackupOptions;
use swarm_domain::ServiceSpec;
use swarm_domain::node::{Availability, NodeSpec};
use swarm_domain::service::job::{JobLabelSetting, remove_schedule};

use super::Operator;
use super::action::Action;
use super::commands::{Command, ServiceChange};
use super::hosts::{HOSTS, host_id, host_name};
use super::oracle::Standing;
use super::stack::{FAILOVER_INTERVAL, mount_of};

fn root() -> ChangeOrigin {
    ChangeOrigin::daemon()
}

async fn finished(steps: Result<ProgressReceiver, Error>) -> Result<(), Error> {
    let mut steps = steps?;
    while let Some(step) = steps.recv().await {
        match step {
            // A restore goes on to wait for its services, which do not start before the oracle knows its result.
            ProgressEvent::Done | ProgressEvent::Restored(_) => return Ok(()),
            ProgressEvent::Failed(error) => return Err(error),
            _ => {}
        }
    }
    Err(Error::unavailable("the manager has ended"))
}

impl Operator {
    pub(super) async fn call(&self, action: &Action) -> Result<(), Error> {
        let (app, view) = (&self.cluster.app(), &self.cluster.view());
        let named = |host: &usize, volume: &str| format!("{}/{volume}", host_name(*host));
        match action {
            Action::Plain(command) => self.call_plain(command).await,
            Action::Transfer { host, volume, to, purpose, every } => {
                let (from, to) = (host_name(*host), host_name(*to));
                let (from, to) = (Some(from.as_str()), Some(to.as_str()));
                let wish = VolumeTransferRequest {
                    volume,
                    purpose: *purpose,
                    from,
                    to,
                    limit: None,
                    every: *every,
                    failover: *every == Some(FAILOVER_INTERVAL),
                    max_age: None,
                };
                let begun = transfers::begin(app, &Caller::Root, view, wish);
                self.compare_with_plan(view, action, begun.as_ref().err());
                finished(begun).await
            }
            Action::Use(copies) => choices::adopt(app, &root(), copies).await,
            Action::Detach(host, volume) => {
                choices::detach(app, &root(), &named(host, volume)).await.map(drop)
            }
            Action::Backup(host, volume) => {
                let (volume, directory) = (volume.clone(), "s3://backups/shop".to_owned());
                let wish = BackupOptions {
                    volume,
                    directory,
                    keep: "daily=1".to_owned(),
                    ..BackupOptions::default()
                };
                finished(backups::back_up(app, &Caller::Root, view, host_id(*host), wish)).await
            }
            Action::Restore(host, volume) => {
                let result = self.restore_volume(*host, volume).await;
                self.compare_with_plan(view, action, result.as_ref().err());
                result
            }
            Action::Remove(host, volume) => self.remove_volume(*host, volume).await,
            Action::RemoveMount(service, target) => {
                let remove = |spec: &mut ServiceSpec| {
                    spec.task_template.container_spec.mounts.retain(|it| it.target != *target);
                };
                self.edit(service, remove).await
            }
            Action::RemoveConstraint(service, text) => {
                let remove = |spec: &mut ServiceSpec| {
                    let placement = spec.task_template.placement.get_or_insert_default();
                    placement.constraints.retain(|it| it != text);
                };
                self.edit(service, remove).await
            }
        }
    }

    /// Restores the newest backup. If that is interrupted, waits while the next manager finishes it.
    async fn restore_volume(&self, host: usize, volume: &str) -> Result<(), Error> {
        let (app, view) = (&self.cluster.app(), &self.cluster.view());
        let wish = RestoreVolumeRequest {
            volume: volume.to_owned(),
            node: host_id(host),
            source: BackupSource::new(
                &Caller::Root,
                view,
                volume,
                Some("s3://backups/shop"),
                None,
            )?,
            passphrase: Bytes::new(),
        };
        let load = swarm_app::volumes::dumps::LoadOptions::default();
        let result = finished(restores::restore(app, &Caller::Root, wish, load)).await;
        let is_pending = |view: swarm_state::View| {
            view.cluster.iter().flat_map(|it| &it.volume_restores).any(|it| it.volume == volume)
        };
        while is_pending(self.cluster.view()) {
            self.cluster.env.clock.sleep(Duration::from_millis(100)).await;
        }
        result
    }

    pub(super) async fn call_plain(&self, command: &Command) -> Result<(), Error> {
        let cluster = &self.cluster;
        match command {
            Command::Deploy(file) => {
                self.file.lock().unwrap().clone_from(file);
                return self.deploy().await;
            }
            Command::Redeploy => return self.deploy().await,
            Command::RecordedDeploy(file) => return self.deploy_recorded(file).await,
            Command::RollbackTo(index) => return self.roll_back_to(*index).await,
            Command::Webhook(command) => return Box::pin(self.call_webhook_command(command)).await,
            Command::RemoveStack => return self.remove_services(|_| true).await,
            Command::Migrate => return self.migrate().await,
            Command::Update(service, change) => {
                return self.edit(service, |spec| apply(change, spec)).await;
            }
            Command::Rollback(service) => {
                return services::roll_back(&cluster.app(), &root(), service).await;
            }
            Command::Canary(service) => return self.toggle_canary(service).await,
            Command::RunLike(service, client) => return self.run_like(service, *client).await,
            Command::Drain(host) => return self.set(*host, Availability::Drain).await,
            Command::Activate(host) => return self.set(*host, Availability::Active).await,
            Command::Prune => return self.prune().await,
            Command::HostOff(host) => cluster.switch_off(*host),
            Command::HostOn(host) => cluster.switch_on(*host),
            Command::Partition(host) => cluster.partition(*host),
            Command::CutOffFromManagers(host) => cluster.cut_off_from_managers(*host),
            Command::Shortage(host) => cluster.begin_shortage(*host).await,
            Command::DiskFault(host, fault) => cluster.break_disk(*host, *fault),
            Command::Shutdown(host) => cluster.shut_down(*host).await,
            Command::EnableLeases => cluster.world().has_leases = true,
            Command::BackUpCluster => cluster.back_up(),
            Command::RestoreCluster => cluster.restore(),
            Command::LeaderChange => cluster.elect(),
            Command::Wait => {
                cluster.env.clock.sleep(Duration::from_secs(60)).await;
                cluster.world().hosts.iter_mut().for_each(|host| host.is_report_due = true);
            }
            Command::EnginePrune(host) => {
                self.prune_engine(*host);
                self.release_deleted_volumes();
            }
            other => panic!("{other:?} is resolved to an action of its own"),
        }
        Ok(())
    }

    /// Deploys as Docker's client does with `--prune`: one service after the other.
    pub(super) async fn deploy(&self) -> Result<(), Error> {
        let file = self.file.lock().unwrap().clone();
        self.remove_services(|name| !file.iter().any(|it| name == it.name)).await?;
        // A restore has brought back the claims of deleted volumes.
        self.release_deleted_volumes();
        // Which service comes first is chance.
        let first = usize::try_from(self.seed % 3).unwrap();
        for service in file.iter().cycle().skip(first).take(file.len()) {
            self.put(service.spec()).await?;
            self.cluster.env.clock.sleep(Duration::from_millis(30)).await;
        }
        Ok(())
    }

    pub(super) async fn put(&self, spec: ServiceSpec) -> Result<(), Error> {
        self.put_with_warnings(spec).await.map(drop)
    }

    pub(super) async fn put_with_warnings(&self, spec: ServiceSpec) -> Result<Vec<String>, Error> {
        spec.validate().map_err(|error| Error::invalid(error.to_string()))?;
        let (app, view) = (&self.cluster.app(), self.cluster.view());
        let Some(service) = view.service_named(&spec.name).filter(|it| !it.removing) else {
            let draft = services::draft(app, &root()).await?;
            return services::create(app, &root(), &draft, spec).await.map(|it| it.warnings);
        };
        let open = services::read_for_update(app, &spec.name, service.meta.spec_revision).await?;
        let update = ServiceUpdate {
            spec,
            credentials: PullCredentials::FromCurrentSpec,
            use_latest_build: false,
        };
        Ok(services::update(app, &root(), &open, update).await?.warnings)
    }

    pub(super) fn spec(&self, name: &str) -> Result<ServiceSpec, Error> {
        let view = self.cluster.view();
        let service = view.service_named(name).filter(|it| !it.removing);
        let spec = service.and_then(|it| view.current_spec(it));
        Ok(ServiceSpec::clone(spec.ok_or_else(|| Error::not_found("service", name))?))
    }

    async fn edit(&self, name: &str, edit: impl FnOnce(&mut ServiceSpec)) -> Result<(), Error> {
        let mut spec = self.spec(name)?;
        edit(&mut spec);
        self.put(spec).await
    }

    /// Removes services as Docker's client does, which does not see the managed canaries of a stack.
    async fn remove_services(&self, is_meant: impl Fn(&str) -> bool) -> Result<(), Error> {
        let view = self.cluster.view();
        let is_listed = |name: &str| self.spec(name).is_ok_and(|it| it.canary().is_none());
        for service in view.user_services().filter(|it| is_meant(&it.name) && is_listed(&it.name)) {
            services::remove(&self.cluster.app(), &root(), &service.name).await?;
            self.release_deleted_volumes();
        }
        Ok(())
    }

    async fn toggle_canary(&self, service: &str) -> Result<(), Error> {
        let name = format!("{service}-canary");
        if self.spec(&name).is_ok() {
            return services::remove(&self.cluster.app(), &root(), &name).await;
        }
        let spec = self.spec(service)?;
        let replicas = spec.replicas();
        let replicas =
            replicas.ok_or_else(|| Error::invalid("--canary needs a service with replicas"))?;
        self.put(spec.into_managed_canary(10, replicas)).await
    }

    async fn set(&self, host: usize, availability: Availability) -> Result<(), Error> {
        let node = self.cluster.view().node(host_id(host)).cloned().unwrap();
        let spec = NodeSpec { availability, ..node.spec.clone() };
        nodes::update(&self.cluster.app(), &root(), &host_name(host), node.meta.spec_revision, spec)
            .await
    }

    async fn remove_volume(&self, host: usize, name: &str) -> Result<(), Error> {
        let (app, volume) = (&self.cluster.app(), format!("{}/{name}", host_name(host)));
        let before = self.cluster.world().hosts[host].volumes.get(name).copied();
        let read = app.read_to_change().await?;
        space::remove(app, &root(), &read, &RemoveVolumeRequest { volume, force: false }).await?;
        let (view, world) = (self.cluster.view(), &mut *self.cluster.world());
        let current =
            before.filter(|it| it.marker.is_none() && world.oracle.is_complete(it.content));
        let Some(history) = current.map(|it| it.content.history) else { return Ok(()) };
        // A move may have ended so recently that the old copy has no marker yet.
        let has_same_data = |other: usize| {
            let content = world.hosts[other].volumes.get(name).map(|it| it.content);
            content == current.map(|it| it.content)
                && view.data().claimed_copy(host_id(other), name).is_some()
        };
        if (0..HOSTS).any(has_same_data) {
            return Ok(());
        }
        let exists = |name: &str| read.view.service_named(name).is_some_and(|it| !it.removing);
        if world.oracle.is_binding(history) && world.oracle.owners(history).any(exists) {
            world.oracle.report(format!("the data of a service is removed: {name}"));
        }
        world.oracle.set_standing(history, Standing::GivenUp);
        Ok(())
    }

    async fn prune(&self) -> Result<(), Error> {
        for volume in space::unused(&self.cluster.app(), &self.cluster.view(), None).await? {
            let host = (0..HOSTS).find(|host| host_id(*host) == volume.node).unwrap();
            Box::pin(self.perform(&Action::Remove(host, volume.name))).await?;
        }
        Ok(())
    }

    /// Frees tasks from the deleted volumes that no service mounts, unless the cluster knew them to be missing under a service.
    fn release_deleted_volumes(&self) {
        let (view, world) = (self.cluster.view(), &mut *self.cluster.world());
        for (index, host) in world.hosts.iter().enumerate() {
            for (name, history) in &host.pruned {
                let is_needed = |claim: &swarm_domain::VolumeClaim| {
                    let spec = self.spec(&claim.service).ok();
                    let mounted = spec.map(|it| it.tied_volumes(claim.slot)).unwrap_or_default();
                    claim.vanished_in_use || mounted.iter().any(|it| it.name == *name)
                };
                let mut claims = view.claims_on(super::hosts::host_id(index), name);
                if !claims.any(|it| is_needed(it)) && world.oracle.is_binding(*history) {
                    world.oracle.set_standing(*history, super::oracle::Standing::Offered);
                }
            }
        }
    }

    fn prune_engine(&self, host: usize) {
        let world = &mut *self.cluster.world();
        let host = &mut world.hosts[host];
        let is_idle = |name: &&String| {
            let is_written = host.locks.get(*name).is_some_and(|it| it.strong_count() > 0);
            host.off_since.is_none() && !host.is_referred_to(name) && !is_written
        };
        for name in host.volumes.keys().filter(is_idle).cloned().collect::<Vec<_>>() {
            let content = host.volumes.remove(&name).unwrap().content;
            host.pruned.insert(name, content.history);
            world.oracle.removed(content);
        }
    }
}

fn apply(change: &ServiceChange, spec: &mut ServiceSpec) {
    let template = &mut spec.task_template;
    match change {
        ServiceChange::Image => {
            template.container_spec.image =
                format!("{}1", template.container_spec.image.replace("missing", "app:"))
        }
        ServiceChange::MissingImage => template.container_spec.image = "missing".to_owned(),
        ServiceChange::Scale(count) if !spec.mode.is_job() => {
            spec.mode = spec.mode.scaled(*count).unwrap_or_else(|| spec.mode.clone());
        }
        ServiceChange::Schedule(Some(schedule)) if spec.mode.is_job() => {
            JobLabelSetting::Schedule((*schedule).to_owned()).write(&mut spec.labels);
        }
        ServiceChange::Schedule(_) => remove_schedule(&mut spec.labels),
        ServiceChange::Scale(_) => {}
        ServiceChange::NoFailover => drop(spec.labels.remove("swarm.failover.every")),
        ServiceChange::Constraint(constraint) => {
            template.placement.get_or_insert_default().constraints =
                constraint.iter().cloned().collect();
        }
        ServiceChange::Mount((volume, _)) if volume.contains("{{") && spec.mode.is_per_node() => {}
        ServiceChange::Mount(wanted) => {
            let (mounts, mount) = (&mut template.container_spec.mounts, mount_of(wanted));
            let had = mounts.contains(&mount);
            mounts.retain(|it| it.source != mount.source);
            mounts.extend((!had).then_some(mount));
        }
    }
}
