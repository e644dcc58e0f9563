//! Tests of the forms' edits, judged by the stacks that the edited files describe.

use std::collections::BTreeMap;

use serde_json::json;
use swarm_domain::stack::DeployFile;
use swarm_domain::stack::variables::StoredVariables;
use swarm_manifest::without_folder::{self, DeployedStack};

use super::*;

const PLAIN: &str = "# Shop\nservices:\n  web:\n    image: app:1 # c\n    volumes: ['data:/d']\n\n  worker:\n    image: app:1\n\nvolumes:\n  data:\n";
/// Stacks with the services `web` and `worker` and the volume `data`. `===` separates files.
const STYLES: [&str; 8] = [
    PLAIN,
    "services:\n    web:\n        image: 'app:${TAG:-1}'\n        volumes:\n        - data:/d\n        environment:\n        - A=$$b\n        deploy:\n            labels:\n            - a=b # c\n    worker: {image: app}\nvolumes:\n    data:\n        labels: [a=b]",
    "{services: {web: {image: app, volumes: [{type: volume, source: data, target: /d}]}, worker: {image: app}}, volumes: {data: {}}}\n",
    "x-app: &app\n  image: app\n  volumes: ['data:/d', 'logs:/l']\n  deploy: {replicas: 1, labels: [a=b]} # c\nservices:\n  web: *app\n  worker: *app\n",
    "services:\n  web: &web\n    image: app # c\n    volumes: ['data:/d']\n  worker:\n    <<: *web\n",
    "services:\n  web:\n    image: app\n    volumes: ['data:/d']\n    environment: &e {A: b}\n    deploy:\n      labels: &l\n        a: b\n  worker: {image: app, environment: *e, deploy: {labels: *l}}\n",
    "services:\n  web: {image: a, deploy: {labels: {swarm.route: a.test}}}\n  worker: {image: a}\n===services:\n  web: {image: b, volumes: ['data:/d'], deploy: {labels: [swarm.route=b.test]}}\n",
    "include: [1.yml]\nservices:\n  worker: {image: a}\n===services:\n  web: {image: a, volumes: ['data:/d'], networks: [back]}\nnetworks: {back: }\n",
];

fn files(text: &str) -> Vec<DeployFile> {
    text.split("===")
        .enumerate()
        .map(|(n, text)| DeployFile { name: format!("{n}.yml"), text: text.to_owned() })
        .collect()
}

fn edit(text: &str, edit: &Value) -> anyhow::Result<String> {
    let mut form = StackForm {
        stack: "s",
        current: &StackSnapshot::default(),
        editor: ComposeEditor::open(files(text))?,
    };
    form.apply(&serde_json::from_value(edit.clone())?, [7; 16])?;
    Ok(form.editor.files().iter().map(|it| it.text.as_str()).collect::<Vec<_>>().join("==="))
}

fn spec(text: &str, service: &str) -> ServiceSpec {
    let deployed = DeployedStack {
        name: "s",
        files: &[],
        snapshot: &StackSnapshot::default(),
        variables: &StoredVariables::default(),
    };
    let converted = without_folder::convert(deployed, &files(text), &BTreeMap::new());
    assert!(converted.errors.is_empty(), "{text}\n{:?}", converted.errors);
    converted.stack.services[service].spec.clone()
}

fn domains(domains: &str) -> Value {
    json!({"Kind": "domains", "Service": "web", "Domains": domains, "Port": "80", "Redirect": "", "Password": {"Kind": "keep"}})
}

fn database(engine: &str, name: &str) -> Value {
    json!({"Kind": "database", "Engine": engine, "Name": name, "Clients": ["web"]})
}

fn backup(schedule: &str, to: &str) -> Value {
    json!({"Kind": "backup", "Volume": "data", "Settings": [["schedule", schedule], ["to", to]]})
}

fn with(mut edit: Value, key: &str, value: Value) -> Value {
    edit[key] = value;
    edit
}

#[test]
fn each_form_changes_only_its_settings_in_files_of_any_style() {
    for text in STYLES.iter().flat_map(|it| [(*it).to_owned(), it.replace('\n', "\r\n")]) {
        let edited = |from: &str, change: &Value| {
            let result =
                edit(from, change).unwrap_or_else(|error| panic!("{from}\n{change}: {error}"));
            assert_eq!(result.matches('#').count(), from.matches('#').count(), "{result}");
            assert_eq!(spec(&result, "worker"), spec(&text, "worker"), "{result}");
            result
        };
        let mut wanted = spec(&text, "web");
        let routed = edited(&text, &domains("*.c.test/$a"));
        wanted.labels.extend([
            (ROUTE.to_owned(), "*.c.test/$a".to_owned()),
            (ROUTE_PORT.to_owned(), "80".to_owned()),
        ]);
        assert_eq!(spec(&routed, "web"), wanted, "{routed}");
        wanted.labels.retain(|key, _| !key.starts_with(ROUTE));
        assert_eq!(
            spec(&edited(&routed, &json!({"Kind": "remove-domains", "Service": "web"})), "web"),
            wanted
        );

        let updated = edited(
            &text,
            &json!({"Kind": "image", "Service": "web", "Image": "app:2", "Everywhere": false}),
        );
        assert_eq!(spec(&updated, "web").task_template.container_spec.image, "app:2");

        let connected = edited(&text, &database("postgres", "db"));
        let [web, db] = ["web", "db"].map(|it| spec(&connected, it).task_template);
        assert!(web.container_spec.env.contains(&"PGHOST=db".to_owned()), "{connected}");
        assert_eq!(web.networks[0].target, db.networks[0].target);

        let to = "/mnt/${HOME} #'\": $$";
        let scheduled = spec(&edit(&text, &backup("*/5 * * * *", to)).unwrap(), "web");
        let labels =
            &scheduled.task_template.container_spec.mounts[0].extra["VolumeOptions"]["Labels"];
        assert_eq!(
            [&labels["swarm.backup.schedule"], &labels["swarm.backup.to"]],
            ["*/5 * * * *", to]
        );
    }
}

#[test]
fn removing_what_a_form_has_added_restores_the_file() {
    for text in &STYLES[..3] {
        let routed = edit(text, &domains("a.test")).unwrap();
        assert_eq!(
            edit(&routed, &json!({"Kind": "remove-domains", "Service": "web"})).unwrap(),
            *text
        );
        assert_eq!(
            edit(&edit(text, &backup("@daily", "/b")).unwrap(), &backup("", "")).unwrap(),
            *text
        );
    }
}

#[test]
fn a_password_is_stored_as_its_hash() {
    let password = json!({"Kind": "set", "User": "team", "Password": "pa$$ wörd"});
    let text = edit(PLAIN, &with(domains("a.test"), "Password", password)).unwrap();
    let labels = spec(&text, "web").labels;
    assert!(
        bcrypt::verify("pa$$ wörd", labels[ROUTE_PASSWORD].strip_prefix("team:").unwrap()).unwrap()
    );
    assert_eq!(edit(&text, &domains("a.test")).unwrap(), text);
}

#[test]
fn only_the_variables_of_the_old_value_stay_variables() {
    assert_eq!(escaped("${A:-${B}} $C $CD ${E} $", "${A:-${B}}/$C"), "${A:-${B}} $C $$CD $${E} $$");
}

#[test]
fn a_shared_image_is_changed_at_its_anchor() {
    let change = json!({"Kind": "image", "Service": "web", "Image": "app:2", "Everywhere": true});
    assert_eq!(edit(STYLES[3], &change).unwrap(), STYLES[3].replace("image: app", "image: app:2"));
}

#[test]
fn a_second_database_leaves_the_variables_of_the_first() {
    let first = edit(PLAIN, &database("postgres", "db")).unwrap();
    let second = edit(&first, &database("postgres", "null")).unwrap();
    assert_eq!(
        spec(&second, "web").task_template.container_spec.env,
        spec(&first, "web").task_template.container_spec.env
    );
    assert_eq!(spec(&second, "null").name, "s_null");
}

#[test]
fn added_databases_equal_those_of_the_examples() {
    for (engine, folder, service) in
        [("postgres", "postgres", "db"), ("redis", "flask-redis", "redis")]
    {
        let path =
            format!("{}/../../../docs/examples/{folder}/compose.yaml", env!("CARGO_MANIFEST_DIR"));
        let example = ComposeEditor::open(files(&std::fs::read_to_string(path).unwrap())).unwrap();
        let mut wanted = example.get(&["services", service]).clone();
        wanted.as_object_mut().unwrap().remove("configs");
        let text = edit(PLAIN, &database(engine, engine))
            .unwrap()
            .replace(&format!("{engine}-data:/"), "data:/");
        let added = ComposeEditor::open(files(&text)).unwrap();
        assert_eq!(
            (added.get(&["services", engine]), added.get(&["secrets"])),
            (&wanted, example.get(&["secrets"]))
        );
    }
}

#[test]
fn wrong_input_and_impossible_edits_are_refused() {
    let extended = "services:\n  web: {image: a, deploy: {labels: [swarm.route=b.test]}}\n  worker: {extends: web}\n";
    let login = |user: &str, password: &str| {
        with(
            domains("a.test"),
            "Password",
            json!({"Kind": "set", "User": user, "Password": password}),
        )
    };
    for (text, change, message) in [
        (PLAIN, domains(" "), "Domain: "),
        (PLAIN, domains("${HOME}"), "Domain: "),
        (PLAIN, with(domains("a.test"), "Redirect", json!("A.test")), "Redirect from: "),
        (PLAIN, with(domains("a.test"), "Port", json!("65536")), "Port: "),
        (PLAIN, with(domains("a.test"), "Service", json!("none")), "Service: "),
        (PLAIN, login("a:b", "c"), "User: "),
        (PLAIN, login("a", &"c".repeat(73)), "Password: "),
        (PLAIN, database("redis", "worker"), "a service worker already"),
        (PLAIN, database("redis", "a: b"), "Name: "),
        (PLAIN, with(database("redis", "db"), "Clients", json!([])), "Used by: "),
        (&format!("{PLAIN}    external: true\n"), backup("@daily", "/b"), "is external"),
        (extended, backup("@daily", "/b"), "Volume: "),
        (extended, domains("a.test"), "worker extends web"),
        (extended, json!({"Kind": "remove-domains", "Service": "worker"}), "edit the stack's file"),
        (
            "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n",
            domains("a.test"),
            "Kubernetes manifests",
        ),
    ] {
        let error = edit(text, &change).unwrap_err().to_string();
        assert!(error.contains(message), "{change}: {error}");
    }
}

#[test]
fn a_preset_is_suggested_only_for_the_volume_with_the_data() {
    let text = "services:
  a: {image: 'postgres:17', volumes: ['a:/var/lib/postgresql/data/', 'home:/var/lib/postgresql', 'archive:/archive']}
  b: {image: postgres, environment: [PGDATA=/pg/data], volumes: ['b:/pg']}
  c: {image: redis, volumes: ['c:/data:rw', 'other:/dat']}";
    let form = StackForm {
        stack: "s",
        current: &StackSnapshot::default(),
        editor: ComposeEditor::open(files(text)).unwrap(),
    };
    let presets: Vec<_> = form
        .volumes()
        .into_iter()
        .filter_map(|it| Some(format!("{} {}", it.name, it.preset?)))
        .collect();
    assert_eq!(presets, ["a postgres", "b postgres", "c redis"]);
}
