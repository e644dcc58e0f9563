//! Images from a registry that requires a password, and images for other platforms.

use serde_json::json;

use crate::lab::{CommandOutput, IMAGE, Lab};
use crate::registry::{ADDRESS, LOGIN, RegistryBuilder};

/// The beginning of stored credentials: base 64 of `{"password":`.
const WRITTEN: &str = "eyJwYXNzd29yZCI6";

/// Creates a service with one task that is never restarted.
fn create(lab: &Lab, name: &str, image: &str, more: &[&str]) -> CommandOutput {
    let image = format!("{ADDRESS}/{image}:1");
    let mut line = vec!["create", "--detach", "--name", name, "--restart-condition", "none"];
    line.extend_from_slice(more);
    line.extend([image.as_str(), "sleep", "inf"]);
    service(lab, &line)
}

/// Runs `swarm` on host 1 as a user who has logged in to the registry.
fn swarm(lab: &Lab, line: &[&str]) -> CommandOutput {
    let config = format!("DOCKER_CONFIG={}", crate::lab::state().display());
    let command = ["env", &config, crate::lab::program()];
    lab.exec(1, &[&command, line].concat())
}

fn service(lab: &Lab, line: &[&str]) -> CommandOutput {
    swarm(lab, &[&["service"], line].concat())
}

fn log_in() {
    let login = json!({"auths": {ADDRESS: {"auth": LOGIN}}}).to_string();
    std::fs::write(crate::lab::state().join("config.json"), login).unwrap();
}

/// Waits until a service's task is rejected with these words in the reason.
fn rejected(lab: &Lab, service: &str, words: &[&str]) {
    lab.until(&format!("{service} is rejected for {words:?}"), || {
        let said = lab.swarm(1, &["service", "ps", "--no-trunc", service]);
        said.contains("Rejected") && words.iter().all(|word| said.contains(word))
    });
}

#[test]
fn images_are_pulled_with_user_credentials_for_the_node_platform() {
    let config = crate::lab::state().join("root").display().to_string();
    let lab = Lab::cluster_with(1, 1, &[("DOCKER_CONFIG", &config)]);
    let own = lab.docker(1, &["version", "--format", "{{.Server.Arch}}"]);
    let other = if own == "arm64" { "amd64" } else { "arm64" };
    let shelf = RegistryBuilder::default().image("private", &own).image("foreign", other);
    let shelf = shelf.image("late", &own).image("cloud", &own);
    let _registry = shelf.list("elsewhere", other).open(&lab, 1);
    log_in();

    assert!(create(&lab, "stranger", "private", &[]).ok);
    rejected(&lab, "stranger", &["could not be pulled", "no basic auth credentials"]);
    let said = create(&lab, "friend", "private", &["--with-registry-auth"]);
    assert!(said.ok, "{}", said.err);
    lab.until("the image came", || lab.replicas(1, "friend") == "1/1");
    // Credentials are neither shown nor logged, and no file contains them unencrypted.
    let tasks = lab.swarm(1, &["service", "ps", "--quiet", "friend"]);
    let docker = |line: &[&str]| {
        let socket = crate::lab::socket(1).display().to_string();
        let host = format!("unix://{socket}");
        lab.exec(1, &[&["docker", "-H", &host], line].concat()).out
    };
    for shown in
        [lab.swarm(1, &["service", "inspect", "friend"]), docker(&["inspect", &tasks]), lab.log(1)]
    {
        assert!(!shown.is_empty() && !shown.contains("RegistryAuth"), "{shown}");
        assert!(!shown.contains(WRITTEN) && !shown.contains("p???w"), "{shown}");
    }
    let found = lab.exec(1, &["grep", "-rl", WRITTEN, "/var/lib/swarm"]);
    assert_eq!(found.out, "", "credentials lie in the open");

    // An image for another platform is rejected before the node tries to run it.
    let as_it_is = ["--with-registry-auth", "--no-resolve-image"];
    assert!(create(&lab, "foreign", "foreign", &as_it_is).ok);
    let constraint = format!("node.platform.arch=={other}");
    rejected(&lab, "foreign", &[&format!("is for linux/{other}"), &constraint]);
    let filter = "label=com.docker.swarm.service.name=foreign";
    assert_eq!(lab.docker(1, &["ps", "--all", "--quiet", "--filter", filter]), "");
    assert!(create(&lab, "elsewhere", "elsewhere", &as_it_is).ok);
    rejected(&lab, "elsewhere", &["could not be pulled", "no matching manifest"]);
    credentials_are_renewed(&lab);
    nodes_have_credentials_of_their_own(&lab, &config);
    new_builds_need_no_registry(&lab);
}

#[test]
fn a_node_tries_its_own_login_whatever_the_words_of_the_refusal() {
    let Some(_engine) = crate::lab::tool("dockerd") else { return };
    let root = crate::lab::state().join("root");
    let settings = [("DOCKER_CONFIG", root.to_str().unwrap()), ("LAB_ENGINE_HOSTS", "2")];
    let lab = Lab::cluster_with(2, 1, &settings);
    for (directory, login) in [(root, LOGIN), (crate::lab::state(), "Y2k6ZXhwaXJlZA==")] {
        std::fs::create_dir_all(&directory).unwrap();
        let config = json!({"auths": {ADDRESS: {"auth": login}}}).to_string();
        std::fs::write(directory.join("config.json"), config).unwrap();
    }
    let architecture = lab.docker(1, &["version", "--format", "{{.Server.Arch}}"]);
    let refusals = [
        ("403 Forbidden", ""),
        ("403 Forbidden", r#"{"errors": [{"code": "DENIED", "message": "denied"}]}"#),
        ("403 Forbidden", r#"{"errors": [{"code": "DENIED", "message": "Log in again."}]}"#),
        ("404 Not Found", r#"{"errors": [{"code": "NAME_UNKNOWN", "message": "unknown"}]}"#),
    ];
    for (index, refusal) in refusals.into_iter().enumerate() {
        let name = format!("app-{index}");
        let registry = || RegistryBuilder::default().image(&name, &architecture).refusal(refusal);
        let _registries = [1, 2].map(|host| registry().open(&lab, host));
        let flags = ["--with-registry-auth", "--no-resolve-image", "--mode=global"];
        assert!(create(&lab, &name, &name, &flags).ok);
        lab.until(&format!("both engines pull despite {refusal:?}"), || {
            let tasks = lab.swarm(1, &["service", "ps", "--no-trunc", &name]);
            assert!(!tasks.contains("Rejected"), "{refusal:?}: {tasks}");
            lab.replicas(1, &name) == "2/2"
        });
    }
}

/// Checks that `status` names the registry that rejects a service's credentials, and that one command updates them for
/// all services.
fn credentials_are_renewed(lab: &Lab) {
    assert!(create(lab, "late", "late", &[]).ok);
    rejected(lab, "late", &["no basic auth credentials"]);
    lab.until("the refusal is an alarm", || {
        let status = lab.try_swarm(1, &["status"]).out;
        let alarm = status.lines().find(|line| line.contains("registry-refuses"));
        alarm
            .is_some_and(|it| it.contains("late") && it.contains(&format!("swarm login {ADDRESS}")))
    });
    let friends = lab.containers(1, "friend");
    let said = swarm(lab, &["login", ADDRESS]);
    assert!(said.ok && said.out.lines().any(|line| line == "late"), "{}{}", said.out, said.err);
    assert!(service(lab, &["update", "--detach", "--force", "late"]).ok);
    lab.until("the image came", || lab.replicas(1, "late") == "1/1");
    assert_eq!(lab.containers(1, "friend"), friends, "what runs is not touched");
    let wrong = lab.exec(
        1,
        &[
            "sh",
            "-c",
            "echo no | \"$0\" login -u me --password-stdin \"$1\"",
            crate::lab::program(),
            ADDRESS,
        ],
    );
    assert!(!wrong.ok && wrong.err.contains("nothing was changed"), "{}{}", wrong.out, wrong.err);
}

/// A credential helper on the node serves services without credentials.
fn nodes_have_credentials_of_their_own(lab: &Lab, config: &str) {
    let helper = r#"mkdir -p "$0" && echo '{"credHelpers": {"127.0.0.1:5000": "lab"}}' > "$0/config.json"
        printf '%s\n' '#!/bin/sh' "echo '{\"Username\": \"me\", \"Secret\": \"p???w~>\"}'" > /run/bin/docker-credential-lab
        chmod +x /run/bin/docker-credential-lab"#;
    let made = lab.exec(1, &["sh", "-c", helper, config]);
    assert!(made.ok, "{}", made.err);
    assert!(create(lab, "cloud", "cloud", &[]).ok);
    lab.until("the node's own credentials serve", || lab.replicas(1, "cloud") == "1/1");
}

/// Checks that a rebuilt local image is detected without a registry.
fn new_builds_need_no_registry(lab: &Lab) {
    let tar = crate::lab::image_tar().display().to_string();
    let build = |number: u32| {
        let edition = format!("ENV EDITION={number}");
        let changes = ["--change", "ENV PATH=/bin", "--change", &edition];
        lab.docker(1, &[&["import"], &changes[..], &[&tar, "built:latest"]].concat());
    };
    let runs = |number: u32| {
        let edition = vec![format!("EDITION={number}")];
        lab.until(&format!("build {number} runs"), || editions(lab, "built") == edition);
    };
    build(1);
    let quick = ["--stop-signal", "KILL", "--update-monitor", "100ms", "--name", "built"];
    assert!(
        service(lab, &[&["create"], &quick[..], &["built:latest", "sleep", "inf"]].concat()).ok
    );
    runs(1);
    let update = ["service", "update", "--image", "built:latest", "built"];
    build(2);
    assert!(swarm(lab, &update).ok);
    runs(2);
    build(3);
    lab.stock(1, &update);
    runs(3);
    let same = lab.containers(1, "built");
    assert!(swarm(lab, &update).ok);
    assert_eq!(lab.containers(1, "built"), same, "nothing was built since");
}

/// The editions of an image that a service's containers on two hosts run.
fn editions(lab: &Lab, name: &str) -> Vec<String> {
    let of = |host: usize| {
        let containers = lab.containers(host, name);
        containers.into_iter().map(move |(id, _)| {
            let env = "{{range .Config.Env}}{{println .}}{{end}}";
            let said = lab.try_docker(host, &["inspect", "--format", env, &id]).out;
            said.lines().find(|line| line.starts_with("EDITION=")).unwrap_or_default().to_owned()
        })
    };
    [1, 2].into_iter().flat_map(of).collect()
}

#[test]
fn repushed_tag_is_rolled_out_to_every_host() {
    let lab = Lab::cluster(2, 1);
    log_in();
    let arch = lab.docker(1, &["version", "--format", "{{.Server.Arch}}"]);
    let push = |number| {
        [1, 2].map(|host| RegistryBuilder::default().edition("app", &arch, number).open(&lab, host))
    };
    let digest = || lab.swarm(1, &["service", "ls", "--format", "{{.Digest}}"]);
    let image = format!("{ADDRESS}/app:1");
    let runs = |number: u32, digest: &str| {
        let all = vec![format!("EDITION={number}"); 2];
        lab.until(&format!("both run edition {number}"), || editions(&lab, "app") == all);
        let shown = lab.swarm(1, &["service", "inspect", "--pretty", "app"]);
        assert!(
            digest.len() == 12 && shown.contains(&format!("{image}@sha256:{digest}")),
            "{shown}"
        );
    };

    let first = push(1);
    let quick = ["--stop-signal", "KILL", "--update-monitor", "100ms", "--with-registry-auth"];
    let wish = ["create", "--name", "app", "--replicas", "2"];
    let said = service(&lab, &[&wish, &quick[..], &[&image, "sleep", "inf"]].concat());
    assert!(said.ok && said.err.is_empty(), "{}", said.err);
    let before = digest();
    runs(1, &before);
    drop(first);

    let second = push(2);
    assert!(service(&lab, &["update", "--image", &image, "app"]).ok);
    let after = digest();
    assert_ne!(after, before);
    runs(2, &after);
    drop(second);

    let third = push(3);
    assert!(service(&lab, &["update", "--force", "app"]).ok);
    let newest = digest();
    runs(3, &newest);
    drop(third);

    // Without the registry, a forced update restarts the tasks with the same image.
    let said = service(&lab, &["update", "--force", "app"]);
    let (warning, rest) = said.err.split_once('\n').unwrap_or_default();
    let stays = format!("keeping the digest sha256:{newest}");
    assert!(said.ok && warning.contains(&stays) && rest == "Updating service app", "{}", said.err);
    runs(3, &newest);
}

#[test]
fn redeploying_a_stack_rolls_out_repushed_tags() {
    let lab = Lab::cluster(1, 1);
    log_in();
    let arch = lab.docker(1, &["version", "--format", "{{.Server.Arch}}"]);
    let push = |number| RegistryBuilder::default().edition("app", &arch, number).open(&lab, 1);
    let file = crate::lab::state().join("stack.yml");
    let quick = "stop_signal: KILL, deploy: {update_config: {monitor: 100ms}}";
    let text =
        format!("services: {{app: {{image: '{ADDRESS}/app:1', command: sleep inf, {quick}}}}}");
    std::fs::write(&file, text).unwrap();
    let deploy = || {
        let line = ["stack", "deploy", "--with-registry-auth", "-c", file.to_str().unwrap(), "t"];
        let said = swarm(&lab, &line);
        assert!(said.ok && said.err.is_empty(), "{}{}", said.out, said.err);
        said.out
    };
    let first = push(1);
    deploy();
    assert_eq!(editions(&lab, "t_app"), ["EDITION=1"]);
    drop(first);
    let second = push(2);
    assert!(deploy().contains("Updating service t_app"));
    lab.until("the new edition runs", || editions(&lab, "t_app") == ["EDITION=2"]);
    assert!(deploy().contains("stack t is up to date"));

    drop(second);

    // A sidecar's image is pulled with the credentials of its own registry.
    let _third = push(3);
    let own = format!("web: {{image: {IMAGE}, command: sleep inf, {quick}}}");
    let beside =
        format!("image: '{ADDRESS}/app:1', command: sleep inf, network_mode: 'service:web'");
    std::fs::write(&file, format!("services: {{{own}, side: {{{beside}}}}}")).unwrap();
    let line = ["stack", "deploy", "--with-registry-auth", "--resolve-image", "never", "-c"];
    let said = swarm(&lab, &[&line[..], &[file.to_str().unwrap(), "t"]].concat());
    assert!(said.ok, "{}{}", said.out, said.err);
    lab.until("both containers run", || lab.replicas(1, "t_web") == "1/1");
    only_pulled_images_are_pruned(&lab);
}

/// Checks that the images which the swarm pulled, by digest or by tag, are pruned once no service needs them.
fn only_pulled_images_are_pruned(lab: &Lab) {
    let tar = crate::lab::image_tar().display().to_string();
    lab.docker(1, &["import", "--change", "ENV EDITION=0", &tar, "built:1"]);
    lab.swarm(1, &["stack", "rm", "t"]);
    lab.until("the three pulled images are unused", || {
        lab.swarm(1, &["image", "ls", "--quiet", "--filter", "unused=true"]).lines().count() == 3
    });
    assert_eq!(lab.swarm(1, &["image", "prune", "--force"]), "3 of 3 removed");
    let left = lab.docker(1, &["image", "ls", "--all", "--format", "{{.Repository}}"]);
    assert!(left.contains("built") && !left.contains(ADDRESS), "{left}");
}
