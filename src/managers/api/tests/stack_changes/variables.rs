//! Tests of the variables and secrets that a browser sets for a stack.

use swarm_domain::text::base64;

use super::*;

const FILE: &str = "services:
  web: {image: 'web:1', env_file: .env}
  worker:
    image: worker:1
    environment: {COLOUR: '${COLOUR:-blue}'}
    deploy: {resources: {limits: {memory: '${MEMORY:-64m}', cpus: '${CPUS:-1}'}}}
";

fn edit(mut edit: Value) -> Value {
    edit["KeepImageTags"] = json!(true);
    json!({"Kind": "variables", "Edit": edit})
}

fn stored(editor: &StackEditor) -> Value {
    json!(editor.api.store().view().stack_or_new("site").variables.0)
}

#[tokio::test]
async fn after_each_edit_the_services_run_as_a_deployment_from_the_folder_gives_them() {
    let editor = StackEditor::new().await;
    editor.plan_and_apply(&edit(json!({"Set": {"FIRST": "1"}}))).await;
    editor.deploy_from_folder(FILE, &[]).await;
    for (change, count) in [
        (json!({"Set": {"COLOUR": "red"}}), 2),
        (json!({"Set": {"MEMORY": "128m"}}), 2),
        (json!({"Set": {"MEMORY": "256m", "OTHER": "$a"}}), 3),
        (json!({"Remove": ["MEMORY", "COLOUR"]}), 4),
        (json!({}), 0),
    ] {
        let (change, before) = (edit(change), stored(&editor));
        editor.plan(&change).await;
        assert_eq!(stored(&editor), before);
        assert_eq!(editor.plan_and_apply(&change).await.len(), count, "{change}");
        assert_eq!(editor.deploy_from_folder(FILE, &[]).await, 0, "{change}");
    }
}

#[tokio::test]
async fn entered_values_are_stored_and_removed_ones_leave_the_services() {
    let editor = StackEditor::new().await;
    let mut first = deploy(FILE, &json!({"COLOUR": "red", "CPUS": "2", "MEMORY": null}));
    first["StoreVariables"] = json!(true);
    editor.plan_and_apply(&first).await;
    assert_eq!(stored(&editor), json!({"COLOUR": "red", "CPUS": "2"}));
    editor.api.post("/x/v1/stacks/site/variables", &json!({"Remove": ["COLOUR"]})).await;
    let again = deploy(FILE, &json!({}));
    let mut changed = editor.plan_and_apply(&again).await;
    changed.sort();
    assert_eq!(changed, ["site_web Env.COLOUR=none", "site_worker Env.COLOUR=blue"]);
    editor.deploy_from_folder(FILE, &[("COLOUR", "green")]).await;
    assert!(changes(&editor.plan(&again).await).is_empty());
}

#[tokio::test]
async fn a_pasted_env_file_is_read_like_one_in_the_folder() {
    let editor = StackEditor::new().await;
    let pasted = |text: &str| edit(json!({"EnvFile": base64::encode(text.as_bytes())}));
    for (text, error) in [("A=1\r\n\r\nB='open", ".env:3: "), ("A=1\na.b=2", "\"a.b\"")] {
        let plan = editor.plan(&pasted(text)).await;
        assert!(plan["Errors"][0]["Text"].as_str().unwrap().contains(error), "{plan}");
    }
    editor.plan_and_apply(&pasted("\u{feff}export A=1 # one\r\nB=\"$A\r\n2\"\r\nC='$A'")).await;
    assert_eq!(stored(&editor), json!({"A": "1", "B": "1\n2", "C": "$A"}));
}

#[tokio::test]
async fn plans_name_missing_secrets_unused_variables_and_passwords_that_a_database_keeps() {
    let text = "services:
  db:
    image: postgres:17
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/key}
    secrets: [key]
    volumes: [db:/var/lib/postgresql/data]
  client: {image: 'web:1', secrets: [{source: key, x-env: POSTGRES_PASSWORD}]}
  mysql: {image: 'mysql:8', environment: {MYSQL_PASSWORD: $PW}, volumes: [mysql:/var/lib/mysql]}
secrets: {key: {external: true}}
";
    let (editor, change) = (StackEditor::new().await, deploy(text, &json!({"PW": "first"})));
    let value = json!({"Stack": "site", "Generate": true});
    editor.post("/x/v1/secrets/key/plan", &value).await;
    assert_eq!(editor.plan(&change).await["MissingSecrets"], json!(["key"]));
    editor.post("/x/v1/secrets/key/value", &value).await;
    editor.plan_and_apply(&change).await;
    let plan = editor.post("/x/v1/secrets/key/plan", &value).await;
    assert_eq!(plan["Services"], json!(["site_client", "site_db"]));
    let warnings = plan["Warnings"].to_string();
    assert!(warnings.contains("site_db reads") && !warnings.contains("site_client"), "{plan}");
    assert_eq!(editor.post("/x/v1/secrets/key/value", &value).await, plan);
    assert!(changes(&editor.plan(&change).await).is_empty());
    let plan = editor.plan(&edit(json!({"Set": {"PW": "second", "SPARE": "1"}}))).await;
    for expected in ["no service gets SPARE:", "site_mysql reads MYSQL_PASSWORD"] {
        assert!(plan["Cautions"].to_string().contains(expected), "{plan}");
    }
}

#[tokio::test]
async fn a_default_counts_unless_a_service_runs_with_another_value() {
    let (editor, first) = (StackEditor::new().await, FILE.replace(", env_file: .env", ""));
    let second = first.replace("blue}'", "red}', NEW: '${NEW:-a}'").replace("64m", "96m");
    for text in [&first, &first, &second] {
        editor.plan_and_apply(&deploy(text, &json!({}))).await;
        assert_eq!(editor.deploy_from_folder(text, &[]).await, 0, "{text}");
    }
    editor.deploy_from_folder(&first, &[("COLOUR", "green")]).await;
    let edited = deploy(&second, &json!({}));
    assert!(!changes(&editor.plan(&edited).await).concat().contains("COLOUR"));
    editor.deploy_from_folder(&first, &[("MEMORY", "256m")]).await;
    assert!(editor.plan(&edited).await["Errors"].to_string().contains("MEMORY is not known"));
}

#[tokio::test]
async fn an_admins_edit_applies_a_deployers_variable_to_an_admins_setting_only_if_it_confirms_it() {
    let mut editor = StackEditor::new().await;
    let file = "services: {web: {image: 'web:${TAG:-1}'}, db: {image: 'db:1', deploy: {labels: {swarm.priority: '${RANK}'}}}}";
    editor.api.post("/x/v1/stacks/site/variables", &json!({"Set": {"RANK": "5"}})).await;
    editor.deploy_from_folder(file, &[]).await;
    editor.plan_and_apply(&edit(json!({"Set": {"RANK": "900"}, "StoreOnly": true}))).await;
    editor.token = editor.api.account("ben", json!({"Role": "admin"})).await;
    for change in [edit(json!({"Set": {"OTHER": "1"}})), deploy(file, &json!({}))] {
        let errors = editor.plan(&change).await["Errors"].to_string();
        assert!(errors.contains("(RANK), which affects service site_db"), "{errors}");
    }
    let changed = editor.plan_and_apply(&edit(json!({"Set": {"RANK": "900"}}))).await;
    assert_eq!(changed, ["site_db Labels.swarm.priority=900"]);
    assert_eq!(editor.deploy_from_folder(file, &[]).await, 0);
}
