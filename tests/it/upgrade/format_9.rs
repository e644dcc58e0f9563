//! The fields that format 9 adds.

use std::sync::Arc;

use swarm_domain::service::responses::ResponseStatus;
use swarm_domain::service::update_cause::UpdateCause;
use swarm_domain::service::{UpdateState, UpdateStatus};
use swarm_domain::stack::Stack;
use swarm_domain::{Secret, Service, ServiceId, Timestamp};
use swarm_state::Object;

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
