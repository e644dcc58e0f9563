//! Tests of admission webhooks, against a TLS server on loopback.

mod server;
mod stacks;

use serde_json::json;
use swarm_domain::ServiceSpec;
use swarm_domain::access::STACK;
use swarm_domain::access::audit::AuditEvent;
use swarm_domain::text::{base64, hex};

use self::server::{WebhookReply, WebhookServer};
use super::*;

const WEBHOOKS: &str = "/x/v1/admission/webhooks";
const IMAGE: &str = "/Spec/TaskTemplate/ContainerSpec/Image";

fn service(name: &str, image: &str) -> Value {
    let stack = name.split('_').next().unwrap();
    json!({"Name": name, "Labels": {STACK: stack}, "TaskTemplate": {"ContainerSpec": {"Image": image}}})
}

fn allow(_: &Value) -> WebhookReply {
    WebhookReply::verdict(&json!({"Allowed": true}))
}

fn deny(_: &Value) -> WebhookReply {
    WebhookReply::verdict(&json!({"Allowed": false, "Message": "not\u{1b}signed\n"}))
}

fn with_field(review: &Value, path: &[&str], value: Value) -> WebhookReply {
    let mut spec = review["Spec"].clone();
    *path.iter().fold(&mut spec, |parent, name| &mut parent[*name]) = value;
    WebhookReply::verdict(&json!({"Allowed": true, "Spec": spec}))
}

fn add_region(review: &Value) -> WebhookReply {
    with_field(review, &["TaskTemplate", "ContainerSpec", "Env"], json!(["REGION=eu"]))
}

fn assert_refused(response: &TestResponse, expected: &str) {
    assert!(response.status.is_client_error() || response.status.is_server_error(), "{response:?}");
    assert!(response.message().contains(expected), "{response:?}");
}

impl TestApi {
    /// Starts a server and sets it as a webhook, with further settings.
    async fn set_webhook(
        &self,
        settings: Value,
        reply: fn(&Value) -> WebhookReply,
    ) -> WebhookServer {
        let server = WebhookServer::start(&self.scope, reply).await;
        let mut body = json!({"Name": "policy", "URL": server.url, "CA": server::ca_bundle()});
        body.as_object_mut()
            .unwrap()
            .extend(serde_json::from_value::<serde_json::Map<_, _>>(settings).unwrap());
        let response = self.post(WEBHOOKS, &body).await;
        assert_eq!(response.status, StatusCode::NO_CONTENT, "{response:?}");
        server
    }

    async fn create_reviewed(&self, name: &str, image: &str) -> TestResponse {
        self.post("/services/create", &service(name, image)).await
    }

    async fn update_reviewed(&self, name: &str, image: &str, query: &str) -> TestResponse {
        let version = self.store().view().service_named(name).unwrap().meta.spec_revision;
        let path = format!("/services/{name}/update?version={}{query}", version.0);
        self.post(&path, &service(name, image)).await
    }

    fn stored_spec(&self, name: &str) -> ServiceSpec {
        let view = self.store().view();
        ServiceSpec::clone(view.current_spec(view.service_named(name).unwrap()).unwrap())
    }

    /// Waits for the audit event of a review with the given outcome.
    async fn admission_event(&self, outcome: &str) -> AuditEvent {
        let find = |view: &swarm_state::View| {
            let mut events = view.audit.values().map(|it| AuditEvent::read(&it.text));
            events.find(|it| it.values.get("Outcome").is_some_and(|it| it == outcome))
        };
        let mut views = self.store().watch();
        let clock = Env::system().clock;
        let found = clock.timeout(Duration::from_secs(30), views.wait_for(|it| find(it).is_some()));
        let view = found.await.unwrap().unwrap().clone();
        find(&view).unwrap()
    }
}

#[tokio::test]
async fn a_refusal_stops_every_way_to_a_new_spec() {
    for kind in ["validating", "mutating"] {
        let api = TestApi::manager().await;
        api.create_reviewed("shop_web", "web:1").await;
        api.update_reviewed("shop_web", "web:2", "").await;
        let autoscale = json!({"Min": 1, "Max": 3, "CPU": 70});
        let mut scaled = service("shop_auto", "web:1");
        scaled["TaskTemplate"]["Resources"] = json!({"Reservations": {"NanoCPUs": 100_000_000}});
        api.post("/services/create", &scaled).await;
        assert!(
            api.post("/x/v1/services/shop_auto/autoscale", &autoscale).await.status.is_success()
        );
        let server = api.set_webhook(json!({"Kind": kind}), deny).await;
        let (versions, none) = (api.store().view().specs.len(), json!({}));
        for response in [
            api.create_reviewed("shop_db", "db:1").await,
            api.update_reviewed("shop_web", "web:3", "").await,
            api.update_reviewed("shop_web", "web:3", "&rollback=previous").await,
            api.post("/x/v1/services/shop_web/rollback", &none).await,
            api.post("/api/containers/shop_web/scale", &json!({"Replicas": 5})).await,
            api.post("/api/containers/shop_web/restart", &none).await,
            api.delete("/x/v1/services/shop_auto/autoscale").await,
        ] {
            assert_refused(&response, "admission webhook policy refused service shop_");
            assert!(response.message().ends_with(": not signed"), "{response:?}");
        }
        assert_eq!(api.store().view().specs.len(), versions);
        let operations: Vec<_> =
            server.reviews().iter().map(|it| it["Operation"].clone()).collect();
        assert_eq!(
            operations,
            ["create", "update", "rollback", "rollback", "update", "update", "update"]
        );
        let event = api.admission_event("denied").await;
        assert_eq!(
            (&*event.result, &*event.stack, &*event.values["Reason"]),
            ("refused", "shop", "not signed")
        );
        assert!(
            api.delete("/services/shop_web").await.status.is_success(),
            "removals are not reviewed"
        );
    }
}

#[tokio::test]
async fn requests_are_signed_and_contain_no_credentials() {
    let api = TestApi::manager().await;
    let key = "0123456789abcdef";
    let server = api.set_webhook(json!({"Secret": key, "Kind": "mutating"}), add_region).await;
    let secret = json!({"Name": "shop_key", "Data": base64::encode(b"hunter2")});
    let id = api.post("/secrets/create", &secret).await.json()["ID"].take();
    let mut spec = service("shop_web", "web:1");
    let file = json!({"Name": "key", "UID": "0", "GID": "0", "Mode": 256});
    spec["TaskTemplate"]["ContainerSpec"]["Secrets"] =
        json!([{"SecretID": id, "SecretName": "shop_key", "File": file}]);
    let auth = base64::encode_url(br#"{"username":"me","password":"hunter3"}"#);
    let request =
        Request::post("/services/create").header("host", "docker").header("x-registry-auth", &auth);
    let created = api.send_and_read(request.body(Body::from(spec.to_string())).unwrap()).await;
    assert_eq!(created.status, StatusCode::CREATED, "{created:?}");
    assert!(api.stored_spec("shop_web").task_template.container_spec.registry_auth().is_some());
    api.post("/api/containers/shop_web/scale", &json!({"Replicas": 2})).await;
    assert_eq!(server.requests().len(), 2);
    for (head, body) in server.requests() {
        let signature = hex::encode(&swarm_env::crypto::hmac(key.as_bytes(), body.as_bytes()));
        assert!(head.contains(&format!("x-swarm-signature-256: sha256={signature}")), "{head}");
        for hidden in ["hunter", &base64::encode(b"hunter2"), &auth, "PullOptions"] {
            assert!(!body.contains(hidden), "{body}");
        }
    }
    for path in ["/swarm", "/info", WEBHOOKS] {
        let shown = String::from_utf8_lossy(&api.get(path).await.bytes).into_owned();
        assert!(!shown.contains(key) && !shown.contains(&base64::encode(key.as_bytes())), "{path}");
    }
}

#[tokio::test]
async fn validating_webhooks_get_the_spec_that_the_mutating_ones_have_made() {
    let api = TestApi::manager().await;
    api.create_reviewed("shop_web", "web:1").await;
    let validating = api.set_webhook(json!({"Name": "a"}), allow).await;
    api.set_webhook(json!({"Name": "b", "Kind": "mutating"}), add_region).await;
    let mirror = |review: &Value| {
        let image = review.pointer(IMAGE).unwrap().as_str().unwrap().trim_start_matches("mirror/");
        with_field(
            review,
            &["TaskTemplate", "ContainerSpec", "Image"],
            json!(format!("mirror/{image}")),
        )
    };
    let second = api.set_webhook(json!({"Name": "c", "Kind": "mutating"}), mirror).await;
    assert_eq!(api.update_reviewed("shop_web", "web:2", "").await.status, StatusCode::OK);
    assert_eq!(
        second.reviews()[0]["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"],
        json!(["REGION=eu"])
    );
    assert_eq!(validating.reviews()[0].pointer(IMAGE).unwrap(), "mirror/web:2");
    assert_eq!(
        validating.reviews()[0]["OldSpec"]["TaskTemplate"]["ContainerSpec"]["Image"],
        "web:1"
    );
    assert_eq!(api.admission_event("changed").await.changed, ["Env.REGION"]);
    // A version from before the webhooks gets their changes when it is restored.
    assert_eq!(
        api.post("/x/v1/services/shop_web/rollback", &json!({})).await.status,
        StatusCode::OK
    );
    let container = api.stored_spec("shop_web").task_template.container_spec;
    assert_eq!((&*container.image, &*container.env[0]), ("mirror/web:1", "REGION=eu"));
}

#[tokio::test]
async fn a_changed_spec_is_judged_by_the_policy_and_the_callers_permissions() {
    let api = TestApi::manager().await;
    let server = api
        .set_webhook(json!({"Kind": "mutating"}), |review| {
            let mounts = json!([{"Type": "bind", "Source": "/", "Target": "/host"}]);
            with_field(review, &["TaskTemplate", "ContainerSpec", "Mounts"], mounts)
        })
        .await;
    let refused = api.create_reviewed("shop_web", "web:1").await;
    assert_refused(&refused, "by the policy of this swarm");
    assert_refused(&refused, "the spec was changed by admission webhook policy");
    server.reply_with(|review| with_field(review, &["Labels", "swarm.priority"], json!("9")));
    let ci = api.account("ci", json!({"Role": "deployer", "Stack": "shop"})).await;
    let create = async |name: &str| {
        api.remote_request(&ci, Method::POST, "/services/create", &service(name, "web:1")).await
    };
    assert_refused(&create("shop_web").await, "only an admin");
    assert_eq!(server.reviews()[1]["Account"], "ci");
    assert_eq!(create("blog_web").await.status, StatusCode::FORBIDDEN);
    assert_eq!(server.reviews().len(), 2, "a spec for another team's stack is not sent");
}

#[tokio::test]
async fn the_failure_policy_decides_about_a_spec_without_a_valid_verdict() {
    type Reply = fn(&Value) -> WebhookReply;
    let api = TestApi::manager().await;
    let cases: [(Reply, &str); 8] = [
        (|_| WebhookReply::new("500 Internal Server Error", ""), "status 500"),
        (|_| WebhookReply::new("307 Temporary Redirect\r\nlocation: /other", ""), "status 307"),
        (|_| WebhookReply::new("200 OK", "<html>"), "not a valid verdict"),
        (|_| WebhookReply::new("200 OK", "{}"), "missing field `Allowed`"),
        (|_| WebhookReply::new("200 OK", &" ".repeat(2 << 20)), "too large"),
        (|it| with_field(it, &["Name"], json!("other")), "must not change the name"),
        (|it| with_field(it, &["Labels", STACK], json!("blog")), "must not change the stack"),
        (
            |it| with_field(it, &["TaskTemplate", "ContainerSpec", "Image"], json!("")),
            "spec is invalid",
        ),
    ];
    for (number, (reply, reason)) in cases.into_iter().enumerate() {
        let name = format!("shop_{number}");
        let server = api.set_webhook(json!({"Kind": "mutating"}), reply).await;
        let refused = api.create_reviewed(&name, "web:1").await;
        assert_refused(&refused, reason);
        assert_refused(&refused, "`swarm admission rm policy`");
        assert_eq!(server.requests().len(), 1);
        api.set_webhook(json!({"Kind": "mutating", "FailurePolicy": "ignore"}), reply).await;
        let created = api.create_reviewed(&name, "web:1").await;
        assert!(created.json()["Warnings"][0].as_str().unwrap().contains(reason), "{created:?}");
        assert_eq!(api.stored_spec(&name).task_template.container_spec.image, "web:1");
    }
    assert_eq!(api.admission_event("failed").await.result, "refused");
    assert_eq!(api.admission_event("skipped").await.result, "done");
    api.set_webhook(json!({}), add_region).await;
    assert_refused(&api.create_reviewed("shop_web", "web:1").await, "--mutating");
    api.set_webhook(json!({"CA": root_pem()}), allow).await;
    assert_refused(
        &api.create_reviewed("shop_web", "web:1").await,
        "not in the configured CA bundle",
    );
    api.set_webhook(json!({"FailurePolicy": "ignore"}), deny).await;
    assert_refused(&api.create_reviewed("shop_web", "web:1").await, "refused service");
}

#[tokio::test]
async fn an_admin_can_repair_or_remove_a_webhook_that_does_not_respond() {
    let api = TestApi::manager().await;
    let settings = json!({"Timeout": 1_000_000_000, "ExemptStack": "policy"});
    api.set_webhook(settings, |_| WebhookReply::Silence).await;
    assert_eq!(api.create_reviewed("policy_server", "hook:1").await.status, StatusCode::CREATED);
    let ci = api.account("ci", json!({"Role": "deployer"})).await;
    let as_deployer = async |method, path: &str| {
        api.remote_request(&ci, method, path, &service("policy_other", "web:1")).await
    };
    assert_refused(&as_deployer(Method::POST, "/services/create").await, "no response within 1 s");
    let path = format!("{WEBHOOKS}/policy");
    assert_eq!(as_deployer(Method::DELETE, &path).await.status, StatusCode::FORBIDDEN);
    assert_eq!(as_deployer(Method::GET, WEBHOOKS).await.json()[0]["URL"], "");
    // Docker's client does not know the webhooks, and must not remove them with `docker swarm update`.
    let cluster = api.get("/swarm").await.json();
    let update = format!("/swarm/update?version={}", cluster["Version"]["Index"]);
    assert_eq!(api.post(&update, &cluster["Spec"]).await.status, StatusCode::OK);
    assert_eq!(api.delete(&path).await.status, StatusCode::NO_CONTENT);
    assert_eq!(api.delete(&path).await.status, StatusCode::NOT_FOUND);
    assert_eq!(as_deployer(Method::POST, "/services/create").await.status, StatusCode::CREATED);
    let view = api.store().view();
    let events = view.audit.values().map(|it| AuditEvent::read(&it.text));
    let actions = events.filter(|it| it.what == "admission-webhook").map(|it| it.action);
    assert_eq!(actions.collect::<Vec<_>>(), ["create", "remove"]);
}
