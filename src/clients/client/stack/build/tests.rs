//! Tests of which images are built, for which platforms, and with which command.

use serde_json::json;
use swarm_domain::NodeId;
use swarm_domain::cluster_image::{ContentDigest, ImagePlatform};
use swarm_domain::service::placement::Placement;

use super::docker_builder::{BuildCommand, DockerBuilderKind};
use super::reuse::{BuildKey, record_of};
use super::selection::{ImageChoice, candidates};
use super::{BuildPolicy, BuildRequest, check_selection, keep_running_images, platforms};
use crate::reply::{ApiNode, ApiService};
use crate::stack::tests::stack;

fn built_image() -> String {
    format!("swarm.invalid/t/web@{}", ContentDigest::of(b"web"))
}

/// Returns the running service `t_web`, which was deployed from a file with the image `in_file`.
fn running(in_file: &str, image: &str) -> Vec<ApiService> {
    let spec = json!({
        "Name": "t_web",
        "Labels": {"com.docker.stack.image": in_file},
        "TaskTemplate": {"ContainerSpec": {"Image": image}},
    });
    vec![serde_json::from_value(json!({ "Spec": spec })).unwrap()]
}

#[test]
fn a_service_with_an_image_is_built_only_if_no_earlier_release_could_have_run_it() {
    use BuildPolicy::{Always, Automatic, Never};
    use ImageChoice::{Build, BuildIfUnavailable, UseImage};
    for (image, present, policy, expected) in [
        ("", Vec::new(), Automatic, Build),
        ("example.com/web", Vec::new(), Automatic, UseImage),
        ("acme/web", Vec::new(), Automatic, UseImage),
        ("acme/web", Vec::new(), Always, Build),
        ("web", Vec::new(), Automatic, BuildIfUnavailable),
        ("web", Vec::new(), Never, UseImage),
        ("web", running("web", "web:latest"), Automatic, UseImage),
        ("acme/web", running("acme/web", &built_image()), Automatic, Build),
        ("acme/web:2", running("acme/web", &built_image()), Automatic, UseImage),
    ] {
        let stack = stack(&format!("services: {{web: {{build: ., image: '{image}'}}}}"));
        let containers = candidates("t", &stack, &present).unwrap();
        assert_eq!(containers[0].choice(policy), expected, "{image} {policy:?}");
    }
}

#[test]
fn services_and_sidecars_with_the_image_of_a_built_service_share_its_build() {
    let mut stack = stack(
        "services:
  web: {build: ., image: app}
  worker: {image: 'app:latest'}
  side: {image: app, network_mode: 'service:db'}
  db: {image: postgres}
  new: {build: new}",
    );
    let containers = candidates("t", &stack, &running("app", &built_image())).unwrap();
    let repositories: Vec<_> = containers.iter().map(|it| it.repository.as_str()).collect();
    assert_eq!(repositories, ["t/side", "t/new", "t/web", "t/worker"]);
    let error = check_selection(&containers, BuildPolicy::Never).unwrap_err().to_string();
    assert!(error.starts_with("service new runs no built image"), "{error}");

    keep_running_images(&mut stack, &containers);
    let task = |name: &str| &stack.services[name].spec.task_template;
    assert_eq!(task("web").container_spec.image, built_image());
    assert_eq!(task("worker").container_spec.image, built_image());
    assert_eq!(task("db").companions[0].container_spec.image, built_image());
    assert_eq!(task("db").container_spec.image, "postgres");
    assert!(task("new").container_spec.image.starts_with("swarm.invalid/t/new:not-built-yet@"));
}

#[test]
fn images_are_built_for_the_nodes_that_meet_the_constraints() {
    let node = |name: &str, architecture: &str| -> ApiNode {
        let platform = json!({"OS": "linux", "Architecture": architecture});
        let description = json!({"Hostname": name, "Platform": platform});
        let id = NodeId::from_bytes([1; 16]).to_string();
        serde_json::from_value(json!({"ID": id, "Description": description})).unwrap()
    };
    let nodes = [node("a", "x86_64"), node("b", "x86_64"), node("pi", "armv7l"), node("new", "")];
    let platforms = |constraint: &str| {
        let placement =
            Placement { constraints: vec![constraint.to_owned()], ..Placement::default() };
        let found = platforms::of_nodes(&nodes, Some(&placement)).unwrap();
        found.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(platforms("node.hostname!=pi"), ["linux/amd64"]);
    assert_eq!(platforms("node.hostname!=a"), ["linux/amd64", "linux/arm/v7"]);
    assert_eq!(platforms("node.labels.zone==later"), ["linux/amd64", "linux/arm/v7"]);
    assert!(platforms::of_nodes(&nodes[3..], None).is_err());
}

#[test]
fn the_build_command_has_no_secret_in_its_arguments() {
    let stack = stack(
        "services:
  web:
    build: {dockerfile_inline: FROM a, args: [A=b c], secrets: [npm], pull: true}
secrets: {npm: {content: hidden}}",
    );
    let request = BuildRequest {
        repository: &"t/web".parse().unwrap(),
        spec: &stack.services["web"].builds["web"],
        platform: &ImagePlatform::normalized("linux", "aarch64", ""),
    };
    let command = BuildCommand::new(request, DockerBuilderKind::Buildx, "local").unwrap();
    assert_eq!(
        command.arguments.join("|"),
        "buildx|build|--load|--tag=local|--platform=linux/arm64|--file=-|--build-arg=A=b c|\
         --secret=\"id=npm\",\"env=SWARM_BUILD_SECRET_0\"|--pull|--|/app"
    );
    assert_eq!(command.variables["SWARM_BUILD_SECRET_0"], "hidden");
    assert_eq!(command.input.as_deref(), Some("FROM a"));
    let error = BuildCommand::new(request, DockerBuilderKind::Legacy, "local").unwrap_err();
    assert!(error.to_string().starts_with("`secrets` in `build` needs Docker's Buildx"));
}

#[test]
fn a_running_image_is_found_by_the_inputs_or_the_content_of_its_build() {
    let key =
        |text: &str| BuildKey { digest: ContentDigest::of(text.as_bytes()), platforms: Vec::new() };
    let record = record_of(&[key("inputs"), key("content")], &built_image());
    let stack = stack("services: {web: {build: .}}");
    let mut container = candidates("t", &stack, &running("", &built_image())).unwrap().remove(0);
    container.running_fingerprints = format!("other {record}");
    for name in ["inputs", "content"] {
        assert_eq!(key(name).find_running(&container), Some((built_image(), record.clone())));
    }
    assert_eq!(key("changed").find_running(&container), None);
    container.running_build =
        Some(format!("swarm.invalid/t/web@{}", ContentDigest::of(b"by hand")));
    assert_eq!(key("inputs").find_running(&container), None);
}
