//! Cluster images amid deployments, rollbacks, lost hosts and elections: nothing that a service, a rollback or a tag
//! needs is ever removed, lost copies are restored, and the rest is removed in the end.
//!
//! The sequences also push images and wipe disks. In the end, every needed image must have three copies.

mod cases;

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use swarm_app::cluster_images::uploads::ImagePush;
use swarm_app::{ChangeOrigin, Error, cluster_images, nodes, services};
use swarm_domain::ServiceSpec;
use swarm_domain::cluster_image::blob_store::BlobReceipt;
use swarm_domain::cluster_image::{
    BlobDescriptor, ClusterImage, ClusterImageReference, ContentDigest, ImageContent, ImageLayer,
    ImagePlatform, PlatformImage,
};
use swarm_domain::labels::IMAGE_STORE;

use super::blob_stores::SimulatedBlobStore;
use super::commands::Random;
use super::hosts::{HOSTS, host_id, host_name};
use super::player::Operator;

const SEEDS: std::ops::Range<u64> = 0..12;
const COMMANDS_PER_SEED: usize = 25;

/// An image whose layers are short texts, and are their own compressed form.
struct TestImage {
    content: ImageContent,
    blobs: Vec<(BlobReceipt, String)>,
}

fn descriptor(text: &str) -> BlobDescriptor {
    BlobDescriptor { digest: ContentDigest::of(text.as_bytes()), size: text.len() as u64 }
}

impl TestImage {
    fn new(layers: &[&str]) -> Self {
        Self::with_config(layers, layers, "amd64")
    }

    /// Creates an image whose config lists the layers `listed`.
    fn with_config(layers: &[&str], listed: &[&str], architecture: &str) -> Self {
        let diff_ids: Vec<_> = listed.iter().map(|text| descriptor(text).digest).collect();
        let config =
            json!({"architecture": architecture, "rootfs": {"diff_ids": diff_ids}}).to_string();
        let layer =
            |text: &&str| ImageLayer { diff_id: descriptor(text).digest, blob: descriptor(text) };
        let image = PlatformImage {
            platform: ImagePlatform {
                os: "linux".to_owned(),
                architecture: architecture.to_owned(),
                variant: String::new(),
            },
            config: descriptor(&config),
            layers: layers.iter().map(layer).collect(),
        };
        let mut blobs = vec![(BlobReceipt { blob: image.config, diff_id: None }, config)];
        for (layer, text) in image.layers.iter().zip(layers) {
            blobs.push((
                BlobReceipt { blob: layer.blob, diff_id: Some(layer.diff_id) },
                (*text).to_owned(),
            ));
        }
        Self { content: ImageContent { platforms: vec![image] }, blobs }
    }
}

fn reference(name: &str) -> ClusterImageReference {
    ClusterImageReference::parse(&format!("swarm.invalid/{name}")).unwrap().unwrap()
}

fn service_spec(name: &str, image: &ClusterImageReference) -> ServiceSpec {
    let spec =
        json!({"Name": name, "TaskTemplate": {"ContainerSpec": {"Image": image.to_string()}}});
    let mut spec: ServiceSpec = serde_json::from_value(spec).unwrap();
    spec.fill_in();
    spec
}

impl Operator {
    /// Uploads the blobs of an image that the cluster lacks, as a client does. Returns their number.
    async fn upload(
        &self,
        by: &ChangeOrigin,
        name: &str,
        image: &TestImage,
    ) -> Result<usize, Error> {
        let (app, platform) = (self.cluster.app(), &image.content.platforms[0]);
        let push = ImagePush::authorize(&app, &by.caller, reference(name).repository).await?;
        let diff_ids: Vec<_> = platform.layers.iter().map(|it| it.diff_id).collect();
        let present = push.lookup(&diff_ids, &[platform.config.digest]).await?;
        let present: Vec<_> =
            present.layers.iter().map(|it| it.blob).chain(present.configs).collect();
        let missing: Vec<_> =
            image.blobs.iter().filter(|(it, _)| !present.contains(&it.blob)).collect();
        for (receipt, text) in &missing {
            push.upload(*receipt, 0, futures::stream::iter([Bytes::from(text.clone())])).await?;
        }
        Ok(missing.len())
    }

    async fn commit(
        &self,
        by: &ChangeOrigin,
        name: &str,
        image: &TestImage,
    ) -> Result<ClusterImage, Error> {
        let (app, ClusterImageReference { repository, tag, .. }) =
            (self.cluster.app(), reference(name));
        ImagePush::authorize(&app, &by.caller, repository)
            .await?
            .commit(by, tag, image.content.clone())
            .await
    }

    async fn push(&self, name: &str, image: &TestImage) -> Result<ClusterImage, Error> {
        self.upload(&ChangeOrigin::daemon(), name, image).await?;
        self.commit(&ChangeOrigin::daemon(), name, image).await
    }

    /// Pushes an image with this content, and deploys it as the service `shop_web` of the stack `shop`.
    pub(super) async fn deploy_built_image(&self, content: &str) -> Result<(), Error> {
        let image = self.push("shop/web", &TestImage::new(&[content])).await?;
        let mut spec = service_spec("shop_web", &image.reference());
        spec.labels.insert(swarm_domain::access::STACK.to_owned(), "shop".to_owned());
        self.put(spec).await
    }

    async fn wait_minutes(&self, minutes: u64) {
        self.cluster.env.clock.sleep(Duration::from_secs(minutes * 60 + 5)).await;
    }

    fn stored_blobs(&self, host: usize) -> BTreeSet<BlobDescriptor> {
        self.cluster.world().hosts[host].blob_store.blobs.keys().copied().collect()
    }

    pub(super) fn wipe_blobs(&self, host: usize) {
        self.cluster.world().hosts[host].blob_store = SimulatedBlobStore::default();
    }

    async fn label_image_store(&self, host: usize, value: &str) -> Result<(), Error> {
        let node = self.cluster.view().node(host_id(host)).cloned().unwrap();
        let mut spec = node.spec.clone();
        spec.labels.insert(IMAGE_STORE.to_owned(), value.to_owned());
        nodes::update(
            &self.cluster.app(),
            &ChangeOrigin::daemon(),
            &host_name(host),
            node.meta.spec_revision,
            spec,
        )
        .await
    }

    /// Gives a random command, and returns its description with its result.
    async fn image_command(&self, random: &mut Random) -> (String, Result<(), Error>) {
        let (app, root) = (&self.cluster.app(), &ChangeOrigin::daemon());
        let (service, host) = (random.pick(&["web", "api"]), random.below(HOSTS));
        let (layer, tag) =
            (format!("version {}", random.below(6)), random.pick(&["shop/web:1", "shop/web:2"]));
        let image = TestImage::new(&["base", &layer]);
        let done = |text: String| (text, Ok(()));
        match random.below(14) {
            0..=2 => match self.push("shop/web", &image).await {
                Ok(pushed) => (
                    format!("deploy {service} {layer}"),
                    self.put(service_spec(service, &pushed.reference())).await,
                ),
                Err(error) => (format!("deploy {service} {layer}"), Err(error)),
            },
            3 => (format!("push {tag} {layer}"), self.push(tag, &image).await.map(drop)),
            4 => (
                format!("update {service} {tag}"),
                self.put(service_spec(service, &reference(tag))).await,
            ),
            5 => (format!("rollback {service}"), services::roll_back(app, root, service).await),
            6 => (format!("remove {service}"), services::remove(app, root, service).await),
            7 => (format!("untag {tag}"), cluster_images::remove(app, root, &reference(tag)).await),
            8 => {
                let value = random.pick(&["true", "false"]);
                (format!("label {value}"), self.label_image_store(0, value).await)
            }
            9 => {
                self.cluster.switch_off(host);
                done(format!("off {host}"))
            }
            10 => {
                self.cluster.switch_on(host);
                self.cluster.elect();
                done(format!("on {host}"))
            }
            11 => {
                let others: BTreeSet<_> = (0..HOSTS)
                    .filter(|it| *it != host)
                    .flat_map(|it| self.stored_blobs(it))
                    .collect();
                let view = self.cluster.view();
                let is_shared = view
                    .cluster_images
                    .values()
                    .all(|it| it.holders.iter().any(|id| *id != host_id(host)));
                if is_shared && self.stored_blobs(host).is_subset(&others) {
                    self.wipe_blobs(host);
                }
                done(format!("wipe {host}"))
            }
            _ => {
                let minutes = random.pick(&[2, 15, 70]);
                self.wait_minutes(minutes).await;
                done(format!("wait {minutes}"))
            }
        }
    }

    /// Checks that the image of every spec version has a record, and that some host has each blob of every record.
    fn check_nothing_is_lost(&self, transcript: &[String]) {
        let view = self.cluster.view();
        for reference in view.specs.values().flat_map(|it| it.spec.task_template.cluster_images()) {
            assert!(
                reference.digest.is_some() && view.resolve_cluster_image(&reference).is_some(),
                "{transcript:#?}"
            );
        }
        let stored: BTreeSet<_> = (0..HOSTS).flat_map(|host| self.stored_blobs(host)).collect();
        for image in view.cluster_images.values() {
            assert!(
                image.content.blobs().is_subset(&stored),
                "{} is lost: {transcript:#?}",
                image.reference()
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn no_image_that_a_service_or_a_rollback_needs_is_removed() {
    let mut succeeded = Vec::new();
    for seed in super::select_seeds(SEEDS) {
        let (operator, random) = (Operator::new(seed).await, &mut Random(seed));
        let mut transcript = vec![format!("seed {seed}")];
        for _ in 0..COMMANDS_PER_SEED {
            let (command, result) = operator.image_command(random).await;
            transcript.push(format!("{command}: {result:?}"));
            succeeded.extend(result.ok().map(|()| command));
            operator.wait_minutes(0).await;
            operator.check_nothing_is_lost(&transcript);
        }
        (0..HOSTS).for_each(|host| operator.cluster.switch_on(host));
        operator.label_image_store(0, "true").await.unwrap();
        operator.wait_minutes(70).await;
        operator.check_nothing_is_lost(&transcript);
        let view = operator.cluster.view();
        let users = view.cluster_image_users();
        for image in view.cluster_images.values() {
            assert!(
                !image.tags.is_empty() || users.contains_key(&image.id()),
                "an unused image is left: {transcript:#?}"
            );
            let copies = (0..HOSTS)
                .filter(|host| operator.stored_blobs(*host).is_superset(&image.content.blobs()));
            assert_eq!((image.holders.len(), copies.count()), (HOSTS, HOSTS), "{transcript:#?}");
        }
        operator.cluster.app().scope.cancel();
    }
    for kind in ["deploy", "push", "rollback", "remove"] {
        assert!(succeeded.iter().any(|it| it.starts_with(kind)), "{kind} never succeeds");
    }
}
