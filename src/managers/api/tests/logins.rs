//! Tests of logins with a token or through an identity provider, and of token exchange.

use serde_json::json;

use super::access::tokens;
use super::*;

/// Returns a manager that accepts a project's pipelines, and browser logins through the same identity provider.
async fn with_provider() -> TestApi {
    let api = TestApi::manager().await;
    let request = json!({
        "Name": "gitlab", "Issuer": "https://gitlab.test",
        "Audience": "swarm-prod", "Client": "swarm-prod",
    });
    assert_eq!(api.post("/x/v1/providers", &request).await.status, StatusCode::CREATED);
    let request = json!({"Grant": {"Claims": {"project_id": "42"}, "Role": {"Role": "viewer"}}});
    assert_eq!(api.post("/x/v1/providers/gitlab/update", &request).await.status, StatusCode::OK);
    api
}

#[tokio::test]
async fn valid_token_gives_a_browser_a_cookie_and_a_page_secret() {
    let api = TestApi::manager().await;
    let header = api.account("anna", json!({"Role": "viewer"})).await;
    let log_in = async |token: &str| {
        api.remote_request("", Method::POST, "/x/v1/login", &json!({ "Token": token })).await
    };
    let response = log_in(header.strip_prefix("Bearer ").unwrap()).await;
    assert_eq!(response.json()["Name"], "anna");
    assert!(response.json()["Page"].is_string());
    assert!(response.header("set-cookie").unwrap().starts_with("__Host-swarm="));
    let refused = log_in("swt_x").await;
    assert_eq!((refused.status, refused.header("set-cookie")), (StatusCode::UNAUTHORIZED, None));
}

#[tokio::test]
async fn exchanged_token_has_the_same_permissions() {
    let api = with_provider().await;
    let req = async |token: &Value, method, path| {
        let header = format!("Bearer {}", token.as_str().unwrap());
        api.remote_request(&header, method, path, &Value::Null).await
    };
    let made = req(&tokens()["ec"], Method::POST, "/x/v1/token").await;
    assert_eq!(made.status, StatusCode::CREATED, "{made:?}");
    let token = &made.json()["Token"];
    assert_eq!(req(token, Method::GET, "/services").await.status, StatusCode::OK);
    let again = req(token, Method::POST, "/x/v1/token").await;
    assert_eq!(again.status, StatusCode::BAD_REQUEST, "it would never end");
}

#[tokio::test]
async fn oidc_login_completes_only_in_the_browser_that_started_it() {
    let api = with_provider().await;
    assert_eq!(api.get("/x/v1/login").await.json(), json!([{"Name": "gitlab"}]));
    let begun = api.remote_request("", Method::GET, "/x/v1/login/gitlab", &Value::Null).await;
    let to = begun.header("location").unwrap();
    let query = to.strip_prefix("https://gitlab.test/authorize?").unwrap();
    let query = crate::protocol::extract::QueryParams::parse(query);
    assert_eq!(query.get("redirect_uri"), Some("https://docker/x/v1/login/gitlab/done"));
    let (state, cookie) = (query.get("state").unwrap(), begun.header("set-cookie").unwrap());
    let cookie = cookie.split(';').next().unwrap();
    for (cookie, query, told) in [
        ("a=b", format!("state={state}&code=c"), "started in another browser"),
        (cookie, "state=x&code=c".to_owned(), "started in another browser"),
        (
            cookie,
            format!("state={state}&code=c&iss=x"),
            "different issuer than identity provider gitlab",
        ),
        (cookie, format!("state={state}&error=denied"), "gitlab returned an error: denied"),
        // The token is signed and for this cluster, but was not made for this login.
        (cookie, format!("state={state}&code=c"), "the ID token from gitlab is not valid"),
    ] {
        let request = Request::get(format!("/x/v1/login/gitlab/done?{query}"));
        let page =
            api.send_and_read(request.header("cookie", cookie).body(Body::empty()).unwrap()).await;
        let text = String::from_utf8_lossy(&page.bytes);
        assert!(page.status == StatusCode::FORBIDDEN && text.contains(told), "{query}: {text}");
    }
}

/// Plays a provider that refuses every scope. Returns the scopes of each authorization request, and the final page.
async fn refuse_scopes(api: &TestApi) -> (Vec<String>, String) {
    let mut response =
        api.remote_request("", Method::GET, "/x/v1/login/gitlab", &Value::Null).await;
    let mut requested = Vec::new();
    while let Some(to) = response.header("location") {
        let query = crate::protocol::extract::QueryParams::parse(to.split_once('?').unwrap().1);
        assert_eq!(query.get("redirect_uri"), Some("https://docker/x/v1/login/gitlab/done"));
        requested.push(query.get("scope").unwrap().to_owned());
        let state = query.get("state").unwrap();
        let cookie = response.header("set-cookie").unwrap().split(';').next().unwrap().to_owned();
        let path = format!("/x/v1/login/gitlab/done?state={state}&error=invalid_scope");
        let request = Request::get(path).header("cookie", cookie).body(Body::empty()).unwrap();
        response = api.send_and_read(request).await;
    }
    (requested, String::from_utf8_lossy(&response.bytes).into_owned())
}

#[tokio::test]
async fn refused_default_scopes_are_dropped_and_configured_ones_are_not() {
    let api = with_provider().await;
    let set = async |scopes: Value| {
        api.post("/x/v1/providers/gitlab/update", &json!({ "Scopes": scopes })).await
    };
    assert!(set(json!(["a b"])).await.message().contains("not a valid scope"));
    let response = set(json!(["roles", "openid"])).await;
    assert_eq!(response.status, StatusCode::OK, "{response:?}");
    assert_eq!(api.get("/x/v1/providers").await.json()[0]["Scopes"], json!(["roles", "openid"]));
    let (requested, page) = refuse_scopes(&api).await;
    assert_eq!(requested, ["openid roles"]);
    assert!(page.contains("invalid_scope") && page.contains("--scopes"), "{page}");
    assert_eq!(set(json!([])).await.status, StatusCode::OK);
    assert_eq!(refuse_scopes(&api).await.0, ["openid email groups", "openid email", "openid"]);
}
