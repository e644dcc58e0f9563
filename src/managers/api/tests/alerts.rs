//! Tests that the addresses of alerts stay hidden, and that managers of the previous release get no alert that they reject.

use serde_json::json;

use super::*;

impl TestApi {
    async fn try_set_alert(&self, alert: &Value) -> TestResponse {
        let version = self.get("/swarm").await.json()["Version"]["Index"].clone();
        self.post(&format!("/swarm/update?version={version}"), &json!({"Alerts": [alert]})).await
    }
}

#[tokio::test]
async fn no_response_and_no_audit_record_has_the_address_of_an_alert() {
    let api = TestApi::manager().await;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = format!("discord+http://{}/hunter2", listener.local_addr().unwrap());
    api.scope.spawn("receiver", async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let body = r#"{"message": "unknown /hunter2"}"#;
            let response =
                format!("HTTP/1.1 404 Not Found\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            stream.peek(&mut [0]).await.unwrap();
            stream.write_all(response.as_bytes()).await.unwrap();
            tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.ok();
        }
    });
    let alert = json!({"Name": "team", "Webhook": address, "Heartbeat": address});
    assert_eq!(api.try_set_alert(&alert).await.status, StatusCode::OK);
    let mut shown = vec![api.post("/x/v1/alerts/team/test", &Value::Null).await.json().to_string()];
    for path in ["/x/v1/alerts", "/x/v1/status"] {
        shown.push(api.get(path).await.json().to_string());
    }
    assert!(shown.iter().all(|it| it.contains("404 Not Found: unknown /***")), "{shown:?}");
    for path in ["/swarm", "/info"] {
        shown.push(api.get(path).await.json().to_string());
    }
    for wrong in
        ["hunter2", "hunter2://a", "https://a:hunter2@b", "smtp://a:hunter2@b", "hidden:mail"]
    {
        let refused = api.try_set_alert(&json!({"Name": "team", "Webhook": wrong})).await;
        assert!(refused.message().contains("--to is not a valid address"), "{refused:?}");
        shown.push(refused.message());
    }
    let audited = format!("{:?}", api.audit_events("update"));
    assert!(audited.contains("Alerts"), "{audited}");
    assert!(shown.iter().chain([&audited]).all(|it| !it.contains("hunter2")), "{shown:?}");

    api.try_set_alert(&json!({"Name": "team", "Webhook": format!("{address}/new")})).await;
    assert!(!api.get("/x/v1/status").await.json().to_string().contains("404 Not Found"));
}

#[tokio::test]
async fn one_alert_is_set_and_removed_with_the_checks_of_the_command() {
    let api = TestApi::manager().await;
    api.web().await;
    let stored = || api.store().view().cluster.as_ref().unwrap().spec.clone();
    let (before, address) = (stored(), "slack+https://chat.test/hunter2");
    for (wrong, part) in [
        (json!({"Name": "a b", "Webhook": address}), "not a valid alert name"),
        (json!({"Name": "a"}), "specify --to"),
        (json!({"Name": "a", "Webhook": "hidden:slack"}), "not a valid address"),
        (json!({"Name": "a", "To": address}), "unknown field"),
        (json!({"Name": "a", "CPU": 9, "Node": "absent"}), "absent"),
        (json!({"Name": "a", "Memory": 9, "Service": "web"}), "has neither"),
    ] {
        let refused = api.post("/x/v1/alerts", &wrong).await;
        assert!(refused.message().contains(part), "{refused:?}");
        assert_eq!(stored(), before);
    }
    api.post("/x/v1/alerts", &json!({"Name": "a", "Webhook": address})).await;
    let mut settings = api.get("/x/v1/alerts").await.json()[0]["Settings"].clone();
    assert_eq!(settings["Webhook"], "hidden:slack");
    settings["Stack"] = json!("shop");
    assert_eq!(api.post("/x/v1/alerts", &settings).await.status, StatusCode::NO_CONTENT);
    let expected =
        json!([{"Name": "a", "For": 30_000_000_000_u64, "Stack": "shop", "Webhook": address}]);
    assert_eq!(json!(stored().alerts), expected);
    assert_eq!(api.delete("/x/v1/alerts/a").await.status, StatusCode::NO_CONTENT);
    assert_eq!(api.delete("/x/v1/alerts/a").await.status, StatusCode::NOT_FOUND);
    assert_eq!(stored(), ClusterSpec { name: stored().name, alerts: Some(Vec::new()), ..before });
    let audited = format!("{:?}", api.audit_events("update"));
    assert!(audited.contains("Alerts") && !audited.contains("hunter2"), "{audited}");
}
