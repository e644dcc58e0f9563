//! Tests of the network policy's rules: added, kept, refused and removed.

use http::StatusCode;
use serde_json::json;

use super::TestApi;

#[tokio::test]
async fn a_service_gets_rules_and_keeps_them_through_updates() {
    let api = TestApi::manager().await;
    let web = api.web().await;
    let path = "/x/v1/services/web/rules";
    let add = async |rule: &str| api.post(path, &json!({ "Rule": rule })).await;
    for (rule, part) in [
        ("", "invalid rule"),
        ("allow web --to web:0", "from 1 to 65535"),
        ("allow weeb --to web", "did you mean web?"),
        ("allow web --to other", "belongs to the service other"),
    ] {
        let said = add(rule).await;
        assert!(said.status.is_client_error() && said.message().contains(part), "{said:?}");
    }
    let wrong = json!({ "Rule": "deny any --to weeb" });
    let unknown = api.post("/x/v1/services/weeb/rules", &wrong).await;
    assert_eq!(unknown.status, StatusCode::NOT_FOUND);
    for rule in ["deny any --to web:22", "allow any --to web:22", "deny WEB --to outside"] {
        let said = add(rule).await;
        assert_eq!(said.status, StatusCode::OK, "{said:?}");
    }
    // The later rule has replaced the one with the opposite verdict.
    let rules = || async {
        let all = api.get("/x/v1/network/rules").await.json();
        let rules = all["Rules"].as_array().unwrap().clone();
        rules.iter().map(|it| it["Rule"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let both = ["allow any --to web:22", "deny web --to outside"];
    assert_eq!(rules().await, both);
    let test = api.get("/x/v1/network/test?from=web&to=outside:443").await.json();
    assert_eq!(test, json!({ "Permitted": false, "Reason": "deny web --to outside" }));

    let view = api.store().view();
    let mut spec = json!(**view.current_spec(&web).unwrap());
    spec["Labels"]["new"] = "1".into();
    let version = view.service(web.id).unwrap().meta.spec_revision.0;
    let updated = api.post(&format!("/services/web/update?version={version}"), &spec).await;
    assert_eq!((updated.status, rules().await.len()), (StatusCode::OK, 2), "{updated:?}");

    let gone = format!("{path}?rule=deny%20web%20--to%20outside");
    assert_eq!(api.delete(&gone).await.status, StatusCode::OK);
    let again = api.delete(&gone).await;
    assert!(
        again.status == StatusCode::NOT_FOUND
            && again.message().contains("no such manually added rule")
    );
    assert_eq!(rules().await, both[..1]);
}
