//! Tests of secrets and configs that labels and settings refer to.

use serde_json::json;

use super::*;

async fn create(api: &TestApi, kind: &str, body: &Value) {
    let response = api.post(&format!("/{kind}/create"), body).await;
    assert_eq!(response.status, StatusCode::CREATED, "{response:?}");
}

async fn refusal(api: &TestApi, path: &str) -> String {
    let response = api.delete(path).await;
    assert_eq!(response.status, StatusCode::BAD_REQUEST, "{response:?}");
    response.message()
}

#[tokio::test]
async fn objects_referenced_by_labels_are_kept_until_the_service_is_removed() {
    let api = TestApi::manager().await;
    for (kind, name) in [("secrets", "keys"), ("configs", "shop_page"), ("configs", "page")] {
        create(&api, kind, &json!({"Name": name, "Data": "eA=="})).await;
    }
    let labels = json!({
        "swarm.backup.schedule": "0 3 * * *", "swarm.backup.to": "s3://backups",
        "swarm.backup.credentials": "keys",
    });
    let mount = json!({
        "Type": "volume", "Source": "data", "Target": "/data", "VolumeOptions": {"Labels": labels},
    });
    let service = json!({
        "Name": "shop_db", "Labels": {"swarm.route": "shop.test", "swarm.route.page": "page"},
        "TaskTemplate": {"ContainerSpec": {"Image": "db", "Mounts": [mount]}},
    });
    create(&api, "services", &service).await;
    let text = refusal(&api, "/secrets/keys").await;
    assert!(text.contains("the backups of volume data of service shop_db"), "{text}");
    let text = refusal(&api, "/configs/shop_page").await;
    assert!(text.contains("the error page of service shop_db"), "{text}");
    let users = api.get("/secrets/keys?users=true").await.json();
    assert_eq!(users["UsedBy"][0]["TakesAnyReplacement"], false);
    // The short name means the config of the stack.
    assert_eq!(api.delete("/configs/page").await.status, StatusCode::NO_CONTENT);
    assert_eq!(api.delete("/services/shop_db").await.status, StatusCode::OK);
    for path in ["/secrets/keys", "/configs/shop_page"] {
        assert_eq!(api.delete(path).await.status, StatusCode::NO_CONTENT, "{path}");
    }
}

#[tokio::test]
async fn objects_referenced_by_settings_are_removed_only_by_force() {
    let api = TestApi::manager().await;
    let settings = json!({
        "Front": {"Page": "page"},
        "Acme": {"Dns": "/bin/dns", "DnsSecret": "dns", "EabKid": "1", "EabSecret": "eab"},
    });
    let cluster = cluster(serde_json::from_value(settings).unwrap());
    put(&api.store(), vec![Object::Cluster(Arc::new(cluster))]).await;
    for (kind, name, user) in [
        ("configs", "page", "the default error page"),
        ("secrets", "dns", "--acme-dns-secret"),
        ("secrets", "eab", "--acme-eab-secret"),
    ] {
        create(&api, kind, &json!({"Name": name, "Data": "eA=="})).await;
        let text = refusal(&api, &format!("/{kind}/{name}")).await;
        assert!(text.contains(user) && text.contains("rm --force"), "{text}");
        refusal(&api, &format!("/{kind}/{name}?force=perhaps")).await;
        let forced = api.delete(&format!("/{kind}/{name}?force=true")).await;
        assert_eq!(forced.status, StatusCode::NO_CONTENT);
    }
}
