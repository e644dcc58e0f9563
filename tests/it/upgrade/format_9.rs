//! The fields that format 9 adds.

use std::sync::Arc;

use swarm_domain::service::responses::ResponseStatus;
use swarm_domain::service::update_cause::UpdateCause;
use swarm_domain::service::{UpdateState, UpdateStatus};
use swarm_domain::stack::Stack;
use swarm_domain::{Config, Secret, Service, ServiceId, Timestamp, VolumeClaim};
use swarm_state::Object;

use super::format_4_claim;
use super::format_7::assert_encoding_ends_with;

fn service() -> Service {
    Service::new(ServiceId::from_bytes([2; 16]), "web", 4)
}

#[test]
fn a_service_stores_the_conclusions_from_its_responses() {
    let summary = r#"{"Count":{"Requests":9,"Errors":8},"Route":"a.test","Task":null}"#;
    let text = format!(
        r#"{{"Check":{{"Version":4,"StartedAt":5,"State":"already-failing","Responses":{summary}}},"FailingRoutes":[{{"Since":6,"Responses":{summary}}}]}}"#
    );
    let responses: ResponseStatus = serde_json::from_str(&text).unwrap();
    let object = Object::Service(Arc::new(Service { responses, ..service() }));
    assert_encoding_ends_with(object, text.as_bytes());
}

#[test]
fn an_update_stores_its_cause() {
    let text = r#"{"Origin":"update-policy","Failure":{"Task":"0000000000000000000000000"},"RollbackObstacle":"a"}"#;
    let cause: UpdateCause = serde_json::from_str(text).unwrap();
    let update = Some(UpdateStatus {
        state: UpdateState::Paused,
        target: 4,
        started_at: Timestamp(5),
        completed_at: None,
        message: String::new(),
        cause,
    });
    assert_encoding_ends_with(
        Object::Service(Arc::new(Service { update, ..service() })),
        text.as_bytes(),
    );
}

#[test]
fn secrets_and_configs_store_that_their_content_is_a_deployers() {
    let secret = Secret { is_unconfirmed: true, ..swarm_state::fixtures::secret(1) };
    let config = Config { is_unconfirmed: true, ..swarm_state::fixtures::config(1) };
    assert_encoding_ends_with(Object::Secret(Arc::new(secret)), &[0x38, 1]);
    assert_encoding_ends_with(Object::Config(Arc::new(config)), &[0x38, 1]);
}

#[test]
fn a_secret_stores_what_it_is_protected_for() {
    let text = r#"["backups","git-repository"]"#;
    let secret = Secret {
        protected_for: serde_json::from_str(text).unwrap(),
        ..swarm_state::fixtures::secret(1)
    };
    assert_encoding_ends_with(Object::Secret(Arc::new(secret)), text.as_bytes());
}

#[test]
fn a_stack_stores_who_has_set_its_retentions() {
    let text = r#"{"shop_a":{"Admin":{"Keep":"30","Schedule":"@daily"}},"shop_b*":"Deployer"}"#;
    let stack = Stack { retentions: serde_json::from_str(text).unwrap(), ..Stack::new("shop") };
    assert_encoding_ends_with(Object::Stack(Arc::new(stack)), text.as_bytes());
}

#[test]
fn a_stack_stores_the_values_that_deployers_have_replaced() {
    let (text, mut stack) = (r#"{"A":"1","B":null}"#, Stack::new("shop"));
    stack.unconfirmed_variables.0 = serde_json::from_str(text).unwrap();
    assert_encoding_ends_with(Object::Stack(Arc::new(stack)), text.as_bytes());
}

#[test]
fn a_claim_stores_how_its_volume_was_used() {
    let text = r#"{"Target":"/d","BackupLabels":{"swarm.backup.to":"/b"},"Database":{"Product":"mariadb","Major":10,"Series":11}}"#;
    let claim = VolumeClaim { usage: serde_json::from_str(text).unwrap(), ..format_4_claim() };
    assert_encoding_ends_with(Object::Claim(Arc::new(claim)), text.as_bytes());
}

#[test]
fn the_cluster_stores_the_running_restores_of_volumes() {
    let node = "0".repeat(25);
    let load = r#"{"Command":null,"Service":"db","TimeoutSeconds":0,"SkipsSnapshot":false}"#;
    let text = format!(
        r#"[{{"Id":"1","By":"{node}","Account":"ci","Began":5,"Volume":"db","Node":"{node}","Holders":["{node}"],"File":"/b/f","Credentials":"keys","PassphraseFile":"/p","Load":{load}}}]"#
    );
    let volume_restores = serde_json::from_str(&text).unwrap();
    let cluster = swarm_domain::Cluster { volume_restores, ..swarm_state::fixtures::cluster() };
    assert_encoding_ends_with(Object::Cluster(Arc::new(cluster)), text.as_bytes());
}

#[test]
fn a_node_stores_since_when_no_leader_has_heard_it() {
    let mut node = swarm_state::fixtures::node(1);
    node.status.unheard_since = Some(Timestamp(5));
    assert_encoding_ends_with(Object::Node(Arc::new(node)), &[0x78, 5]);
}
