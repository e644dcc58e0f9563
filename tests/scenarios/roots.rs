//! The commands of the scenarios for the rotation of the root certificate; names stand for
//! certificates.

use std::sync::Arc;

use swarm_domain::Cluster;
use swarm_domain::cluster::{CertificateAuthority, RootRotation, TrustBundle};
use swarm_domain::secret::Sensitive;
use swarm_state::{Change, Object, Precondition};

use super::world::World;

/// Runs the command `root …`.
pub(crate) fn step(world: &mut World, words: &[&str]) -> Vec<String> {
    let outcome = match *words {
        ["rotate", name] => rotate(world, name, None),
        // The request of a client that read the cluster before the last change of its roots.
        ["rotate", name, "late"] => {
            let seen = generation(world) - 1;
            rotate(world, name, Some(seen))
        }
        ["update"] => {
            let cluster = cluster(world);
            let expect = Precondition::SpecAt(cluster.meta.spec_revision);
            let mut changed = (*cluster).clone();
            changed.spec.labels.insert("changed".to_owned(), "yes".to_owned());
            put(world, changed, expect)
        }
        ["trusted", ref names @ ..] => names.iter().try_for_each(|name| {
            let (node, trust) = (world.node(name).id, generation(world));
            world.commit(vec![Change::ReportTrust { node, trust }])
        }),
        // A late report, which refers to the previous roots.
        ["trusted-before", name] => {
            let (node, trust) = (world.node(name).id, generation(world) - 1);
            world.commit(vec![Change::ReportTrust { node, trust }])
        }
        ["show"] => return show(world),
        ref other => panic!("what is {other:?}?"),
    };
    outcome.err().map(|rejection| format!("error: {rejection}")).into_iter().collect()
}

/// The current cluster object.
pub(crate) fn cluster(world: &World) -> Arc<Cluster> {
    Arc::clone(world.state.cluster.as_ref().unwrap())
}

fn generation(world: &World) -> u64 {
    cluster(world).trust.generation
}

fn put(
    world: &mut World,
    cluster: Cluster,
    expect: Precondition,
) -> Result<(), swarm_state::Rejection> {
    let object = Object::Cluster(Arc::new(cluster));
    world.commit(vec![Change::Put { object, expect }])
}

/// Starts a rotation as the API does.
pub(crate) fn rotate(
    world: &mut World,
    name: &str,
    seen: Option<u64>,
) -> Result<(), swarm_state::Rejection> {
    let cluster = cluster(world);
    let expect = Precondition::SpecAt(cluster.meta.spec_revision);
    let mut changed = (*cluster).clone();
    let count = changed.spec.ca.force_rotate() + 1;
    changed.spec.ca.extra.insert("ForceRotate".to_owned(), count.into());
    let next = CertificateAuthority { root_pem: name.to_owned(), key_pem: Sensitive::new(b"key") };
    let rotation = Some(RootRotation { next, cross_pem: format!("{name} by the old") });
    let generation = seen.unwrap_or(cluster.trust.generation) + 1;
    changed.trust = TrustBundle { generation, rotation };
    put(world, changed, expect)
}

fn show(world: &World) -> Vec<String> {
    let cluster = cluster(world);
    let named = |pem: &str| if pem.is_empty() { "first".to_owned() } else { pem.to_owned() };
    let TrustBundle { generation, rotation } = &cluster.trust;
    let next = rotation.as_ref().map(|it| format!(", then {}", it.next.root_pem));
    let root = named(&cluster.authority.root_pem);
    let mut lines =
        vec![format!("root {root}{} (generation {generation})", next.unwrap_or_default())];
    let behind = world.state.nodes.values().filter(|node| node.trust < *generation);
    let behind: Vec<String> = behind.map(|node| world.name_of(node.id)).collect();
    if !behind.is_empty() {
        lines.push(format!("not confirmed by {}", behind.join(", ")));
    }
    lines
}
