//! A host that is cut off from the cluster and the storage while its task writes to a cluster volume.

use swarm_app::nodes::{self, NodeRemovalMode};
use swarm_domain::node::Role;

use super::*;

/// Runs `db` with the volume `v1` in the zone `a`, and returns the cluster and the task's host.
async fn database(access_mode: Value) -> (Operator, usize) {
    let operator = Operator::with_csi_plugin(0).await;
    let spec = volume("v1", &json!({"AccessMode": access_mode}));
    operator.create_cluster_volume(&ChangeOrigin::daemon(), spec).await.unwrap();
    operator.put(parsed(service("db", 1, "v1"))).await.unwrap();
    operator.pause(5).await;
    let host = (0..2).find(|it| operator.task_summary("db") == [host_name(*it)]).unwrap();
    (operator, host)
}

impl Operator {
    fn volume_problems(&self) -> Vec<String> {
        let view = self.cluster.view();
        view.cluster_volume_problems(view.cluster_volume_named("v1").unwrap())
    }

    fn assert_database_runs(&self) {
        let tasks = self.task_summary("db");
        assert!((0..HOSTS).any(|it| tasks == [host_name(it)]), "{tasks:?}");
        assert_eq!(self.volume_problems(), [""; 0]);
        let world = self.cluster.world();
        assert_eq!((&world.oracle.violation, &world.csi.storage.violations), (&None, &Vec::new()));
    }
}

#[test]
fn without_fencing_a_volume_waits_until_its_host_returns() {
    block_on(async {
        let (operator, host) = database(json!({})).await;
        operator.cut_off_from_storage(host);
        let name = host_name(host);
        let wait = format!(
            "waits for {name}, which is down (a task may still run there): start or \
             reconnect that node; if it is lost for good, make sure that it is off and run `swarm node replace {name}`"
        );
        for seconds in [60, 25 * 3600] {
            operator.pause(seconds).await;
            assert_eq!(operator.task_summary("db"), [name.as_str()]);
            assert_eq!(operator.volume_problems(), [format!("the volume {wait}")]);
        }
        operator.cluster.switch_on(host);
        operator.pause(60).await;
        operator.assert_database_runs();
    });
}

#[test]
fn only_a_forced_removal_of_its_host_releases_a_volume() {
    block_on(async {
        let (operator, host) = database(json!({})).await;
        operator.cluster.switch_off(host);
        operator.pause(60).await;
        let mut node = Node::clone(operator.cluster.view().node(host_id(host)).unwrap());
        node.spec.role = Role::Worker;
        operator.cluster.commit(vec![put(node, Precondition::Any)]).await;
        let (app, root, name) = (operator.cluster.app(), ChangeOrigin::daemon(), host_name(host));
        let error = nodes::remove(&app, &root, &name, NodeRemovalMode::IfDown).await.unwrap_err();
        assert!(error.message.starts_with("cluster volume v1 waits for"), "{error}");
        // The admin has made sure that the host is off.
        operator.cluster.world().hosts[host].containers.clear();
        nodes::remove(&app, &root, &name, NodeRemovalMode::Forced).await.unwrap();
        operator.pause(10).await;
        operator.assert_database_runs();
    });
}

#[test]
fn an_admins_declaration_applies_once_the_host_of_a_running_task_has_heard_of_it() {
    block_on(async {
        let (operator, host) = database(json!({})).await;
        operator.cluster.partition(host);
        operator.pause(60).await;
        assert!(operator.declare_fencing(&shop_deployer(), "test").await.is_err());
        let error = operator.declare_fencing(&ChangeOrigin::daemon(), "tset").await.unwrap_err();
        assert!(error.message.contains("no node has a CSI plugin"), "{error}");
        operator.use_fencing().await;
        operator.pause(120).await;
        assert_eq!(operator.task_summary("db"), [host_name(host)]);
        operator.cluster.switch_on(host);
        operator.pause(10).await;
        operator.cut_off_from_storage(host);
        operator.pause(60).await;
        assert_eq!(operator.task_summary("db"), [host_name(1 - host)]);
        operator.assert_database_runs();
    });
}

#[test]
fn the_oracle_notices_a_false_declaration() {
    block_on(async {
        let (operator, host) = database(json!({})).await;
        operator.declare_fencing(&ChangeOrigin::daemon(), "test").await.unwrap();
        operator.pause(1).await;
        operator.cut_off_from_storage(host);
        operator.pause(60).await;
        let violation = format!("{:?}", operator.cluster.world().oracle.violation);
        assert!(violation.contains("can still write"), "{violation}");
    });
}

#[test]
fn a_writer_stays_while_a_reader_keeps_the_volume_attached_to_the_lost_host() {
    block_on(async {
        let (operator, host) = database(json!({"Scope": "multi", "Sharing": "onewriter"})).await;
        operator.use_fencing().await;
        let mut readers = service("web", 2, "v1");
        readers["TaskTemplate"]["ContainerSpec"]["Mounts"][0]["ReadOnly"] = true.into();
        operator.put(parsed(readers)).await.unwrap();
        operator.pause(5).await;
        assert_eq!(operator.task_summary("web"), ["n1", "n2"]);
        operator.cut_off_from_storage(host);
        operator.pause(120).await;
        assert_eq!(operator.task_summary("web"), [host_name(1 - host), host_name(1 - host)]);
        assert_eq!(operator.task_summary("db"), [host_name(host)]);
        assert!(operator.volume_problems()[0].contains("a task may still run there"));
        operator.cluster.switch_on(host);
        operator.pause(60).await;
        operator.assert_database_runs();
    });
}

/// A reason for which no successor could start on the other host of the zone.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Obstacle {
    Undeclared,
    NoDetach,
    NoPlugin,
    OtherZone,
    Drained,
    Constraint,
    NoRestart,
    LocalVolume,
}

/// Runs `db` on the first host, with an obstacle to its successor.
async fn database_with(obstacle: Option<Obstacle>, labels: &Value) -> Operator {
    let operator = Operator::with_csi_plugin(0).await;
    if obstacle != Some(Obstacle::Undeclared) {
        operator.use_fencing().await;
    }
    operator
        .create_cluster_volume(&ChangeOrigin::daemon(), volume("v1", &json!({})))
        .await
        .unwrap();
    let mut spec = service("db", 1, "v1");
    spec["Labels"] = labels.clone();
    let mut other = Node::clone(operator.cluster.view().node(host_id(1)).unwrap());
    let (task, plugins) =
        (&mut spec["TaskTemplate"], &mut other.description.as_mut().unwrap().csi_plugins);
    match obstacle {
        None | Some(Obstacle::Undeclared) => {}
        Some(Obstacle::NoDetach) => plugins[0].cannot_detach = true,
        Some(Obstacle::NoPlugin) => plugins.clear(),
        Some(Obstacle::OtherZone) => {
            plugins[0].accessible_topology.segments = [("zone".into(), "c".into())].into()
        }
        Some(Obstacle::Drained) => {
            other.spec.availability = swarm_domain::node::Availability::Drain
        }
        Some(Obstacle::Constraint) => {
            task["Placement"] = json!({"Constraints": ["node.hostname==n1"]})
        }
        Some(Obstacle::NoRestart) => task["RestartPolicy"] = json!({"Condition": "none"}),
        Some(Obstacle::LocalVolume) => {
            let mount = json!({"Type": "volume", "Source": "log", "Target": "/log"});
            task["ContainerSpec"]["Mounts"].as_array_mut().unwrap().push(mount);
        }
    }
    operator.call_plain(&Command::Drain(1)).await.unwrap();
    operator.put(parsed(spec)).await.unwrap();
    operator.pause(5).await;
    operator.cluster.commit(vec![put(other, Precondition::Any)]).await;
    operator.pause(5).await;
    assert_eq!(operator.task_summary("db"), ["n1"], "{obstacle:?}");
    operator
}

#[test]
fn a_task_is_fenced_exactly_if_a_successor_can_start() {
    use Obstacle::*;
    let obstacles =
        [Undeclared, NoDetach, NoPlugin, OtherZone, Drained, Constraint, NoRestart, LocalVolume];
    for labels in &[json!({}), json!({"swarm.once": "true"})] {
        block_on(async {
            let operator = database_with(None, labels).await;
            operator.cut_off_from_storage(0);
            operator.pause(60).await;
            assert_eq!(operator.task_summary("db"), ["n2"]);
            operator.assert_database_runs();
        });
        for obstacle in obstacles {
            block_on(async {
                let operator = database_with(Some(obstacle), labels).await;
                let exempt = operator.cluster.world().hosts[0].leases.report.exempt.clone();
                operator.cluster.partition(0);
                operator.pause(600).await;
                operator.cluster.switch_on(0);
                operator.pause(60).await;
                assert!(
                    operator.cluster.view().tasks.values().map(|it| it.id).eq(exempt),
                    "{obstacle:?}"
                );
                operator.assert_database_runs();
            });
        }
    }
}

#[test]
fn a_plugin_without_a_detach_cannot_be_declared_to_fence() {
    block_on(async {
        let operator = Operator::with_csi_plugin(0).await;
        let mut node = Node::clone(operator.cluster.view().node(host_id(1)).unwrap());
        node.description.as_mut().unwrap().csi_plugins[0].cannot_detach = true;
        operator.cluster.commit(vec![put(node, Precondition::Any)]).await;
        let error = operator.declare_fencing(&ChangeOrigin::daemon(), "test").await.unwrap_err();
        assert!(error.message.contains("cannot detach volumes"), "{error}");
    });
}
