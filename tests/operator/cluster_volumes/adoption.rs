//! Volumes that the cluster forgets and adopts. A forgotten volume must stay in the storage, detached, and no two cluster volumes
//! may stand for the same data.

use std::collections::BTreeMap;

use swarm_app::cluster_volumes::adoption::{self, AdoptionValidation};
use swarm_domain::cluster_volume::ClusterVolume;
use swarm_domain::cluster_volume::spec::ClusterVolumeSpec;

use super::*;

/// The adoptions within a sequence of commands.
pub(super) struct Adoptions {
    seed: u64,
    random: Random,
    /// The last records of the forgotten volumes, by the plugin's ID.
    forgotten: BTreeMap<String, ClusterVolume>,
}

fn storage_id(volume: &ClusterVolume) -> Option<String> {
    Some(volume.status.provisioned.as_ref()?.volume_id.clone())
}

impl Operator {
    async fn adopt(
        &self,
        by: &ChangeOrigin,
        name: &str,
        volume: &ClusterVolume,
    ) -> Result<bool, Error> {
        let (name, driver) = (name.to_owned(), "test:latest".to_owned());
        let spec = ClusterVolumeSpec { name, driver, ..volume.spec.clone() };
        let info = volume.status.provisioned.clone().unwrap_or_default();
        adoption::adopt(&self.cluster.app(), by, &spec, &info, AdoptionValidation::AskPlugin).await
    }

    async fn forget(&self, by: &ChangeOrigin, name: &str) -> Result<(), Error> {
        adoption::forget(&self.cluster.app(), by, name, StuckRemovalPolicy::Wait).await
    }
}

impl Adoptions {
    pub(super) fn new(seed: u64) -> Self {
        Self { seed, random: Random(!seed), forgotten: BTreeMap::new() }
    }

    pub(super) async fn random_command(&mut self, operator: &Operator) {
        let (root, seed, name) = (&ChangeOrigin::daemon(), self.seed, self.random.pick(&VOLUMES));
        let known = operator.cluster.view().cluster_volume_named(name).cloned();
        let known = known.filter(|it| it.status.provisioned.is_some() && !it.status.removing);
        match (self.random.below(8), known) {
            (0, Some(volume)) => {
                if operator.forget(root, name).await.is_ok() {
                    self.forgotten
                        .insert(storage_id(&volume).unwrap(), ClusterVolume::clone(&volume));
                }
            }
            (1, Some(volume)) => {
                assert!(operator.adopt(root, "twin", &volume).await.is_err(), "seed {seed}")
            }
            (_, Some(_)) => {}
            (_, None) => {
                if let Some(entry) = self.forgotten.first_entry()
                    && operator.adopt(root, name, entry.get()).await.is_ok()
                {
                    entry.remove();
                }
            }
        }
        for id in self.forgotten.keys() {
            let world = operator.cluster.world();
            let stored = world.csi.storage.volumes.get(id);
            assert!(stored.is_some_and(|it| it.nodes.is_empty()), "seed {seed}: {stored:?}");
        }
    }

    pub(super) async fn use_and_remove_forgotten_volumes(self, operator: &Operator) {
        for (index, volume) in self.forgotten.values().enumerate() {
            let name = format!("adopted{index}");
            assert!(operator.adopt(&ChangeOrigin::daemon(), &name, volume).await.unwrap());
        }
        if !self.forgotten.is_empty() {
            Box::pin(operator.use_and_remove_cluster_volumes(self.seed)).await;
        }
    }
}

/// Returns a cluster without volumes, and the last record of a volume of the stack `shop` that its plugin has.
async fn with_forgotten_volume() -> (Operator, ClusterVolume) {
    let (operator, root) = (Operator::with_csi_plugin(0).await, ChangeOrigin::daemon());
    let mut spec = volume(
        "shop_db",
        &json!({"AccessibilityRequirements": {"Requisite": [{"Segments": {"zone": "b"}}]}}),
    );
    spec["Labels"] = json!({STACK: "shop"});
    operator.create_cluster_volume(&root, spec).await.unwrap();
    operator.pause(1).await;
    let volume =
        ClusterVolume::clone(operator.cluster.view().cluster_volume_named("shop_db").unwrap());
    assert!(operator.forget(&shop_deployer(), "shop_db").await.is_err());
    operator.forget(&root, "shop_db").await.unwrap();
    (operator, volume)
}

#[test]
fn a_refused_adoption_records_and_deletes_nothing() {
    block_on(async {
        let (operator, volume) = with_forgotten_volume().await;
        let error = operator.adopt(&shop_deployer(), "shop_db", &volume).await.unwrap_err();
        assert!(error.message.contains("only an admin"), "{error}");
        for (field, value, expected) in [
            ("VolumeID", json!("wrong"), "no such volume"),
            ("VolumeID", json!(""), "VolumeID: "),
            ("VolumeID", json!("a\n"), "VolumeID: "),
            ("CapacityBytes", json!(-1), "CapacityBytes: "),
            ("VolumeContext", json!({"": "a"}), "VolumeContext: "),
            ("VolumeContext", json!({"a": "b".repeat(20_000)}), "16 KiB"),
            ("AccessibleTopology", Value::Null, "--topology-required"),
            ("AccessibleTopology", json!([{"Segments": {"zone": "c"}}]), "no node"),
        ] {
            let (mut info, mut wrong) = (json!(volume.status.provisioned), volume.clone());
            info[field] = value;
            wrong.status.provisioned = serde_json::from_value(info).unwrap();
            let error = operator.adopt(&ChangeOrigin::daemon(), "v1", &wrong).await.unwrap_err();
            assert!(error.message.contains(expected), "{error}");
        }
        operator.pause(60).await;
        assert!(operator.cluster.view().cluster_volumes.is_empty());
        assert_eq!(operator.cluster.world().csi.storage.volumes.len(), 1);
    });
}

#[test]
fn one_of_two_concurrent_adoptions_succeeds_and_can_be_repeated() {
    block_on(async {
        let ((operator, volume), root) = (with_forgotten_volume().await, &ChangeOrigin::daemon());
        let adopt = |name| Box::pin(operator.adopt(root, name, &volume));
        let (first, second) = tokio::join!(adopt("v1"), adopt("v2"));
        assert_ne!(first.is_ok(), second.is_ok());
        let name = if first.is_ok() { "v1" } else { "v2" };
        assert!(adopt(name).await.unwrap());
        assert_eq!(operator.cluster.view().cluster_volumes.len(), 1);
        operator.put(parsed(service("db", 1, name))).await.unwrap();
        operator.pause(5).await;
        assert_eq!(operator.task_summary("db"), [host_name(2)]);
    });
}

#[test]
fn only_force_forgets_a_volume_that_cannot_be_detached() {
    block_on(async {
        let ((operator, volume), root) = (with_forgotten_volume().await, &ChangeOrigin::daemon());
        let app = &operator.cluster.app();
        operator.adopt(root, "v1", &volume).await.unwrap();
        operator.cluster.world().csi.failure_rate = 100;
        operator.put(parsed(service("db", 1, "v1"))).await.unwrap();
        operator.pause(5).await;
        assert!(adoption::forget(app, root, "v1", StuckRemovalPolicy::Forget).await.is_err());
        services::remove(app, root, "db").await.unwrap();
        let error = operator.forget(root, "v1").await.unwrap_err();
        assert!(error.message.ends_with("`swarm volume rm --keep-data --force v1`"), "{error}");
        adoption::forget(app, root, "v1", StuckRemovalPolicy::Forget).await.unwrap();
        operator.cluster.world().csi.failure_rate = 0;
        operator.pause(60).await;
        assert!(operator.cluster.view().cluster_volumes.is_empty());
        assert_eq!(operator.cluster.world().csi.storage.volumes.len(), 1);
    });
}

#[test]
fn classes_and_fencing_declarations_take_any_spelling_of_a_plugin() {
    block_on(async {
        let (operator, root) = (Operator::with_csi_plugin(0).await, &ChangeOrigin::daemon());
        let class =
            serde_json::from_value(json!({"Name": "fast", "Driver": "library/test:latest"}))
                .unwrap();
        storage_classes::set(&operator.cluster.app(), root, &class).await.unwrap();
        operator
            .create_cluster_volume(root, json!({"Name": "v1", "StorageClass": "fast"}))
            .await
            .unwrap();
        operator.declare_fencing(root, "test:latest").await.unwrap();
        let error = operator.declare_fencing(root, "test:2").await.unwrap_err();
        assert!(error.message.ends_with("the nodes have test"), "{error}");
        let view = operator.cluster.view();
        let driver = view.cluster_volume_named("v1").unwrap().spec.driver.clone();
        assert_eq!(view.cluster.as_ref().unwrap().spec.fencing_csi_plugins, Some([driver].into()));
    });
}
