//! The hosts of a migration, and the files that it keeps on the managers.

use anyhow::{Context as _, anyhow, bail};
use futures::{StreamExt as _, stream};
use swarm_client::address::SshTarget;
use swarm_client::combine_failures;
use swarm_console::command_context::OutputStreams;
use swarm_domain::text::{base64, shell};

use super::plan::ClusterDefinition;
use super::record::{MigrationRecord, RecordedNode};
use crate::survey::{self, SurveyedHost};
use crate::{parse_host, refuse_obstacles};

/// The maximum number of hosts on which a step runs at a time. It is high because services are down meanwhile.
const MAX_CONCURRENT_HOSTS: usize = 128;

/// A migration's record, and the hosts to which this command is logged in.
pub(super) struct ClusterHosts {
    pub(super) record: MigrationRecord,
    /// The hosts, in the order of the record's nodes.
    pub(super) hosts: Vec<SurveyedHost>,
    /// The nodes without a host, each with the reason.
    pub(super) unreachable: Vec<(RecordedNode, String)>,
    /// The addresses that the user has named, which the record on the managers may lack.
    given: Vec<String>,
}

impl ClusterHosts {
    /// Logs in to the nodes of a record. A `given` address replaces the recorded one of the node with its host's name.
    pub(super) async fn connect(
        mut record: MigrationRecord,
        given: &[SshTarget],
        out: &mut OutputStreams,
    ) -> anyhow::Result<Self> {
        let mut known = Vec::new();
        for (target, host) in given.iter().zip(survey::survey(given, out).await?) {
            let host = host.with_context(|| target.host().to_owned())?;
            let node = record.nodes.iter_mut().find(|it| it.hostname == host.facts.hostname);
            node.with_context(|| format!("{target} is no node of this Docker Swarm: omit it"))?
                .ssh = target.to_string();
            known.push((target.to_string(), Ok(host)));
        }
        let others =
            record.nodes.iter().filter(|node| known.iter().all(|(ssh, _)| *ssh != node.ssh));
        let others: Vec<_> = others.filter_map(|it| parse_host(&it.ssh).ok()).collect();
        known.extend(
            others.iter().map(ToString::to_string).zip(survey::survey(&others, out).await?),
        );
        let (mut hosts, mut unreachable) = (Vec::new(), Vec::new());
        for node in &record.nodes {
            let found = known
                .iter()
                .position(|(ssh, _)| *ssh == node.ssh)
                .map(|index| known.swap_remove(index).1);
            let checked =
                found.unwrap_or_else(|| Err(anyhow!("the node has no address"))).and_then(|host| {
                    if host.facts.hostname != node.hostname {
                        bail!("{} is the host {}", node.ssh, host.facts.hostname);
                    }
                    host.facts.missing_root_reason().map_or(Ok(host), |reason| bail!(reason))
                });
            match checked {
                Ok(host) => hosts.push(host),
                Err(error) => unreachable.push((node.clone(), format!("{error:#}"))),
            }
        }
        Ok(Self {
            record,
            hosts,
            unreachable,
            given: given.iter().map(ToString::to_string).collect(),
        })
    }

    /// Returns the command that continues the migration, whichever context is current.
    pub(super) fn command(&self) -> String {
        let recorded = self
            .given
            .is_empty()
            .then(|| self.managers().next().map_or(&self.record.nodes[0], |it| it.0));
        format!(
            "swarm migrate {}",
            shell::join(self.given.iter().chain(recorded.map(|it| &it.ssh)))
        )
    }

    /// Fails unless the command is logged in to all nodes but those that were left out.
    pub(super) fn require_all(&self) -> anyhow::Result<()> {
        let needed = self.unreachable.iter().filter(|(node, _)| !node.is_left_out);
        let describe = |(node, reason): &(RecordedNode, String)| {
            format!("{}: {reason}, or add the node's SSH address to the command", node.hostname)
        };
        refuse_obstacles(&needed.map(describe).collect::<Vec<_>>())
    }

    /// Returns the nodes to which the command is logged in.
    pub(super) fn reached(&self) -> impl Iterator<Item = (&RecordedNode, &SurveyedHost)> {
        let node = |host: &SurveyedHost| {
            self.record.nodes.iter().find(|it| it.hostname == host.facts.hostname)
        };
        self.hosts.iter().filter_map(move |host| Some((node(host)?, host)))
    }

    /// Returns those of the reached nodes that take part in the migration.
    pub(super) fn members(&self) -> impl Iterator<Item = (&RecordedNode, &SurveyedHost)> {
        self.reached().filter(|(node, _)| !node.is_left_out)
    }

    pub(super) fn managers(&self) -> impl Iterator<Item = (&RecordedNode, &SurveyedHost)> {
        self.members().filter(|(node, _)| node.is_manager())
    }

    pub(super) fn first_manager(&self) -> anyhow::Result<(&RecordedNode, &SurveyedHost)> {
        self.managers().next().context("no manager can be reached: check that ssh works")
    }

    /// Writes the record to all managers.
    pub(super) async fn save(&self) -> anyhow::Result<()> {
        self.write("write_migration", &serde_json::to_string(&self.record)?).await
    }

    /// Stores the new cluster's definition in the memory of all managers, from where a repeated command takes it.
    pub(super) async fn save_definition(
        &self,
        definition: &ClusterDefinition,
    ) -> anyhow::Result<()> {
        self.write("write_definition", &base64::encode(&serde_json::to_vec(definition)?)).await
    }

    pub(super) async fn read_definition(&self) -> anyhow::Result<ClusterDefinition> {
        for (_, host) in self.managers() {
            let bytes =
                base64::decode(&host.session.call(&["read_definition"]).await?).unwrap_or_default();
            if let Ok(definition) = serde_json::from_slice(&bytes) {
                return Ok(definition);
            }
        }
        bail!(
            "the managers have restarted, and the secrets that were read from Docker Swarm were only in their memory: run \
             `{} --undo`, and migrate again",
            self.command()
        )
    }

    async fn write(&self, function: &str, text: &str) -> anyhow::Result<()> {
        let length = text.len().to_string();
        let write = async |_: &RecordedNode, host: &SurveyedHost| {
            host.session.call_with_input(&[function, &length], text.as_bytes()).await
        };
        on_each(self.managers(), write).await.map(drop)
    }

    /// Removes the saved state of Docker Swarm from all hosts, and then the record.
    pub(super) async fn forget(&self) -> anyhow::Result<()> {
        on_each(self.members(), async |node, host| {
            host.session.call(&["remove_saved_state", &node.engine_root]).await
        })
        .await?;
        // The first manager, which commands ask by default, keeps its record longest.
        on_each(self.managers().skip(1), async |_, host| {
            host.session.call(&["remove_migration"]).await
        })
        .await?;
        self.first_manager()?.1.session.call(&["remove_migration"]).await.map(drop)
    }
}

/// Runs a step on hosts in parallel, and returns its results in their order. Fails with the errors of all hosts.
pub(super) async fn on_each<'a, T>(
    hosts: impl Iterator<Item = (&'a RecordedNode, &'a SurveyedHost)>,
    step: impl AsyncFn(&RecordedNode, &SurveyedHost) -> anyhow::Result<T>,
) -> anyhow::Result<Vec<T>> {
    let step = &step;
    let steps = stream::iter(hosts).map(|(node, host)| async move {
        step(node, host).await.map_err(|error| format!("{}: {error:#}", node.hostname))
    });
    let results: Vec<_> = steps.buffered(MAX_CONCURRENT_HOSTS).collect().await;
    combine_failures(
        &results.iter().filter_map(|it| it.as_ref().err().cloned()).collect::<Vec<_>>(),
    )?;
    Ok(results.into_iter().flatten().collect())
}
