//! Finds the node's CSI plugins, in its settings and among the engine's managed plugins, and keeps the report on them up to date.
//!
//! An entry in the settings takes precedence over a managed plugin of the same name. While a managed plugin is disabled or
//! removed, running tasks keep their volumes, new tasks wait, and the volumes cannot leave the node. The engine itself disables a
//! plugin that needs more than about 10 s to start. Services may mount neither the plugin's directory nor `/run/swarm-csi`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use swarm_domain::cluster_volume::csi::{CsiError, CsiPluginInfo, CsiService, CsiSockets};
use swarm_domain::cluster_volume::plugin_name;
use swarm_domain::collections::CollectMap as _;
use swarm_domain::{ClusterVolumeId, Labels};
use swarm_runtime::docker::csi_plugins::{ManagedCsiPlugin, PUBLISH_DIRECTORY};
use swarm_runtime::{EngineObjectKind, Runtime};

use super::{CsiPlugins, PROBE_INTERVAL, PROBE_TIMEOUT};
use crate::NodeAdmissionPolicyEnforcer;

/// How often the engine's plugins are listed without an event, in case one was lost.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// How the node knows a plugin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PluginSource {
    Settings(CsiSockets),
    Managed(ManagedCsiPlugin),
}

impl PluginSource {
    /// Returns the services that each of the plugin's sockets may have.
    fn instances(&self) -> Vec<&'static [CsiService]> {
        match self {
            Self::Settings(CsiSockets::Unified(_)) => {
                vec![&[CsiService::Node, CsiService::Controller]]
            }
            Self::Settings(CsiSockets::Split { .. }) => {
                vec![&[CsiService::Node], &[CsiService::Controller]]
            }
            Self::Managed(plugin) => vec![plugin.services],
        }
    }

    /// Returns the socket of a service, or why the service cannot be used.
    pub(super) fn socket(&self, service: CsiService) -> Result<&Path, CsiError> {
        match self {
            Self::Settings(sockets) => Ok(sockets.of(service)),
            Self::Managed(ManagedCsiPlugin { is_enabled: false, name, .. }) => {
                Err(CsiError::indeterminate(format!(
                    "the plugin is disabled (`docker plugin enable {name}` on its node enables it)"
                )))
            }
            Self::Managed(it) if service == CsiService::Node && it.publish_directory.is_none() => {
                Err(CsiError::indeterminate(format!(
                    "the plugin cannot mount volumes, because its propagatedMount does not contain {PUBLISH_DIRECTORY}"
                )))
            }
            Self::Managed(it) => Ok(&it.socket),
        }
    }

    pub(super) fn published_path(&self, volume: ClusterVolumeId) -> Option<PathBuf> {
        let Self::Managed(plugin) = self else { return None };
        Some(plugin.publish_directory.as_ref()?.join(volume.to_string()))
    }
}

/// Returns the plugins by name. A setting hides a managed plugin of the same name, unless it names that plugin's socket.
pub(super) fn merge(
    settings: &BTreeMap<String, CsiSockets>,
    managed: Vec<ManagedCsiPlugin>,
) -> BTreeMap<String, PluginSource> {
    let configured =
        settings.iter().map(|(name, it)| (name.clone(), PluginSource::Settings(it.clone())));
    let mut all: BTreeMap<_, _> = configured.collect_map();
    for plugin in managed {
        let name = plugin_name::normalize(&plugin.name).to_owned();
        let is_same = |it: &CsiSockets| {
            *it.of(CsiService::Node) == plugin.socket && plugin.publish_directory.is_some()
        };
        if settings.get(&name).is_none_or(is_same) {
            all.insert(name, PluginSource::Managed(plugin));
        }
    }
    all
}

impl CsiPlugins {
    /// Follows the engine's managed plugins. They stay known while the engine is down, because they may run on without it.
    pub(super) async fn follow_engine(
        self: Arc<Self>,
        runtime: Arc<dyn Runtime>,
        settings: BTreeMap<String, CsiSockets>,
        policy: NodeAdmissionPolicyEnforcer,
    ) {
        let mut events = Arc::clone(&runtime).watch_objects(EngineObjectKind::Plugin);
        loop {
            let delay = match runtime.csi_plugins().await {
                Ok(managed) => {
                    for plugin in &managed {
                        policy.protect_plugin_directory(&plugin.directory);
                    }
                    let found = merge(&settings, managed);
                    self.sources
                        .send_if_modified(|known| std::mem::replace(known, found) != *known);
                    REFRESH_INTERVAL
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot list the engine's plugins");
                    PROBE_INTERVAL
                }
            };
            if matches!(self.env.clock.timeout(delay, events.recv()).await, Ok(None)) {
                return;
            }
        }
    }

    /// Probes every socket, and starts over when the plugins change.
    pub(super) async fn probe_all(self: Arc<Self>) {
        let mut sources = self.sources.subscribe();
        loop {
            let mut sockets = BTreeMap::new();
            let current = sources.borrow_and_update().clone();
            for (name, source) in current {
                sockets
                    .extend(source.instances().into_iter().map(|it| ((name.clone(), it[0]), it)));
            }
            self.channels.reports.csi.send_if_modified(|report| {
                let count = report.plugins.len();
                report.plugins.retain(|key, _| sockets.contains_key(key));
                report.plugins.len() != count
            });
            let probes: Vec<_> =
                sockets.into_iter().map(|(key, services)| self.probe(key.0, services)).collect();
            let has_probes = !probes.is_empty();
            tokio::select! {
                biased;
                _ = sources.changed() => {}
                _ = join_all(probes), if has_probes => {}
            }
        }
    }

    /// Keeps the report on the socket for these services up to date.
    async fn probe(&self, name: String, services: &'static [CsiService]) {
        let key = (name.clone(), services[0]);
        let known = self.channels.reports.csi.borrow().plugins.get(&key).cloned();
        let mut info = known.unwrap_or_else(|| CsiPluginInfo {
            plugin_name: name.clone(),
            ..CsiPluginInfo::default()
        });
        loop {
            let describe = async {
                let client = self.connect(&name, services[0], Labels::new()).await?;
                client.describe(&name, services).await
            };
            match self.with_timeout(PROBE_TIMEOUT, describe).await {
                Ok(found) => info = found,
                Err(error) => info.error = Some(error.message),
            }
            self.channels.reports.csi.send_if_modified(|report| {
                report.plugins.insert(key.clone(), info.clone()).as_ref() != Some(&info)
            });
            self.env.clock.sleep(PROBE_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_hides_a_managed_plugin_unless_it_names_its_socket() {
        let plugin = ManagedCsiPlugin {
            name: "ceph:latest".to_owned(),
            is_enabled: true,
            services: &[CsiService::Node],
            socket: "/managed.sock".into(),
            directory: "/plugin".into(),
            publish_directory: Some("/plugin/mounts".into()),
        };
        for (name, socket, is_managed) in
            [("ebs", "/a.sock", true), ("ceph", "/a.sock", false), ("ceph", "/managed.sock", true)]
        {
            let settings = [(name.to_owned(), CsiSockets::Unified(socket.into()))].into();
            let all = merge(&settings, vec![plugin.clone()]);
            assert!(all.contains_key(name));
            assert_eq!(
                matches!(all["ceph"], PluginSource::Managed(_)),
                is_managed,
                "{name}={socket}"
            );
        }
    }
}
