//! Tests of secrets and configs that labels and settings refer to.

use serde_json::json;

use super::*;

async fn create(bench: &Bench, kind: &str, body: &Value) {
    let answer = bench.post(&format!("/{kind}/create"), body).await;
    assert_eq!(answer.status, StatusCode::CREATED, "{answer:?}");
}

async fn refusal(bench: &Bench, path: &str) -> String {
    let answer = bench.delete(path).await;
    assert_eq!(answer.status, StatusCode::BAD_REQUEST, "{answer:?}");
    answer.message()
}

#[tokio::test]
async fn what_labels_name_stays_until_its_service_is_removed() {
    let bench = Bench::manager().await;
    for (kind, name) in [("secrets", "keys"), ("configs", "shop_page"), ("configs", "page")] {
        create(&bench, kind, &json!({"Name": name, "Data": "eA=="})).await;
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
    create(&bench, "services", &service).await;
    let text = refusal(&bench, "/secrets/keys").await;
    assert!(text.contains("the backups of volume data of service shop_db"), "{text}");
    let text = refusal(&bench, "/configs/shop_page").await;
    assert!(text.contains("the error page of service shop_db"), "{text}");
    let users = bench.get("/secrets/keys?users=true").await.json();
    assert_eq!(users["UsedBy"][0]["TakesAnyReplacement"], false);
    // The short name means the config of the stack.
    assert_eq!(bench.delete("/configs/page").await.status, StatusCode::NO_CONTENT);
    assert_eq!(bench.delete("/services/shop_db").await.status, StatusCode::OK);
    for path in ["/secrets/keys", "/configs/shop_page"] {
        assert_eq!(bench.delete(path).await.status, StatusCode::NO_CONTENT, "{path}");
    }
}

#[tokio::test]
async fn what_settings_name_is_removed_only_by_force() {
    let bench = Bench::manager().await;
    let settings = json!({
        "Front": {"Page": "page"},
        "Acme": {"Dns": "/bin/dns", "DnsSecret": "dns", "EabKid": "1", "EabSecret": "eab"},
    });
    let cluster = cluster(serde_json::from_value(settings).unwrap());
    put(&bench.store(), vec![Object::Cluster(Arc::new(cluster))]).await;
    for (kind, name, user) in [
        ("configs", "page", "the default error page"),
        ("secrets", "dns", "--acme-dns-secret"),
        ("secrets", "eab", "--acme-eab-secret"),
    ] {
        create(&bench, kind, &json!({"Name": name, "Data": "eA=="})).await;
        let text = refusal(&bench, &format!("/{kind}/{name}")).await;
        assert!(text.contains(user) && text.contains("rm --force"), "{text}");
        refusal(&bench, &format!("/{kind}/{name}?force=perhaps")).await;
        let forced = bench.delete(&format!("/{kind}/{name}?force=true")).await;
        assert_eq!(forced.status, StatusCode::NO_CONTENT);
    }
}
