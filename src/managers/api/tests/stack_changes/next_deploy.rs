//! Compares what plans say about a stack's next deployment with what that deployment does.

use super::*;

const FILE: &str = "services:
  web: {image: 'web:1', environment: {COLOUR: blue}, deploy: {replicas: 2}}
  batch: {image: 'batch:1', deploy: {mode: replicated-job, replicas: 2}}
";

/// Carries out an action, and returns the settings by which its plan says that it is undone.
async fn act(editor: &StackEditor, service: &str, action: &Value) -> Value {
    let (path, body) = (format!("/x/v1/services/site_{service}"), json!({"Action": action}));
    let plan = editor.post(&format!("{path}/plan"), &body).await;
    editor.post(&format!("{path}/apply"), &body).await;
    let warns = plan["Warnings"].to_string().contains("next deployment");
    assert_eq!(warns, plan["UndoneBy"] != json!([]), "{plan}");
    plan["UndoneBy"].clone()
}

#[tokio::test]
async fn a_plan_warns_exactly_if_the_unchanged_file_undoes_the_action() {
    let rollback = json!({"Kind": "rollback"});
    let scale = json!({"Kind": "scale", "Replicas": 5});
    let mut cases = vec![("web", vec![rollback.clone()]), ("batch", vec![scale.clone()])];
    cases.push(("batch", vec![json!({"Kind": "run"})]));
    cases.push(("web", vec![json!({"Kind": "stop"}), json!({"Kind": "start"})]));
    for action in [
        scale,
        json!({"Kind": "stop"}),
        json!({"Kind": "restart"}),
        json!({"Kind": "update", "Image": "web:2"}),
        json!({"Kind": "update", "SetEnv": ["PASSWORD=hunter2"]}),
        json!({"Kind": "update", "RemoveEnv": ["COLOUR"]}),
    ] {
        cases.extend([("web", vec![action.clone()]), ("web", vec![action, rollback.clone()])]);
    }
    for (service, actions) in cases {
        let editor = StackEditor::new().await;
        editor.deploy_from_folder(&FILE.replacen("replicas: 2", "replicas: 1", 1), &[]).await;
        editor.deploy_from_folder(FILE, &[]).await;
        let mut undone_by = Value::Null;
        for action in &actions {
            undone_by = act(&editor, service, action).await;
        }
        let in_browser = changes(&editor.plan(&deploy(FILE, &json!({}))).await).len();
        let from_folder = editor.deploy_from_folder(FILE, &[]).await;
        assert_eq!(
            [in_browser > 0, from_folder > 0],
            [undone_by != json!([]); 2],
            "{service}: {actions:?}"
        );
    }
}

#[tokio::test]
async fn only_a_service_in_the_file_is_said_to_return_after_its_removal() {
    let (editor, remove) = (StackEditor::new().await, json!({"Kind": "remove"}));
    editor.deploy_from_folder(FILE, &[]).await;
    editor.deploy_from_folder("services: {web: {image: 'web:2'}}", &[]).await;
    assert_eq!(act(&editor, "batch", &remove).await, json!([]));
    assert_eq!(act(&editor, "web", &remove).await, json!(["file"]));
}

#[tokio::test]
async fn an_edit_of_the_file_warns_if_the_stack_came_from_a_folder() {
    let edited = FILE.replace("blue", "blue, PASSWORD: hunter2");
    let (editor, edit) = (StackEditor::new().await, deploy(&edited, &json!({})));
    editor.plan_and_apply(&deploy(&FILE.replace("blue", "red"), &json!({}))).await;
    assert_eq!(editor.plan(&edit).await["Cautions"], json!([]));
    editor.deploy_from_folder(FILE, &[]).await;
    assert_eq!(editor.plan(&deploy(FILE, &json!({}))).await["Cautions"], json!([]));
    assert!(editor.plan(&edit).await["Cautions"].to_string().contains("undoes this change"));
    editor.plan_and_apply(&edit).await;
    assert_eq!(editor.deploy_from_folder(FILE, &[]).await, 1);
}
