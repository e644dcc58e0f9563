//! The longer tests of stacks that follow a git repository.

use serde_json::{Value, json};

use super::{FollowedShop, compose};
use crate::lab::{Lab, image_tar, tool};
use crate::registry::{self, RegistryBuilder};

/// Returns a Compose file whose task fails after some seconds, while its update is still being monitored.
fn failing() -> String {
    let deploy = json!({"update_config": {"monitor": "20s"}});
    compose("bad", &json!({"command": ["sh", "-c", "sleep 8; exit 3"], "deploy": deploy}))
}

#[test]
fn a_bad_commit_is_tried_once_and_a_rollback_pauses() {
    let shop = FollowedShop::start(1);
    let webhook = shop.run("stack git webhook shop");
    let field = |name| webhook.lines().find_map(|it| it.strip_prefix(name)).unwrap().trim();
    let header = format!("X-Gitlab-Token: {}", field("Secret:"));
    let deliver =
        || shop.lab.outside(&["curl", "-fsk", "-d", "{}", "-H", &header, field("URL:")]).ok;
    let state = || shop.run("stack git ls --format {{.State}}");
    let with_file = compose("2", &json!({"volumes": ["./site:/site:ro"]}));
    let good = shop.server.commit(&[("compose.yaml", &with_file), ("site/page", "hello")]);
    shop.lab.until("the webhook is accepted", deliver);
    shop.lab.until("the commit is deployed", || state() == format!("deployed {good}"));
    assert_eq!(shop.run("exec shop_web cat /site/page"), "hello");

    shop.run("stack rollback shop");
    assert_eq!((state(), shop.version(1)), ("paused by a rollback".into(), "[VERSION=1]".into()));
    assert!(shop.refusal("stack git check shop").contains("is paused"));
    shop.run("stack git resume shop");
    assert_eq!(shop.version(1), "[VERSION=2]");

    let bad = shop.push(&failing());
    assert!(shop.refusal("stack git check shop").contains("exit status 3"));
    let history = shop.run("stack history shop");
    assert!(history.contains(&bad[..7]), "{history}");
    assert!(!shop.refusal("stack git check shop").contains("Deploying"));
    assert_eq!(shop.version(1), "[VERSION=2]");
    let status = || shop.lab.try_swarm(1, &["status"]).out;
    shop.lab.until("the alarm is raised", || status().contains("git-deploy-failed"));
}

#[test]
fn the_next_leader_rolls_back_the_bad_commit_of_a_lost_one() {
    let shop = FollowedShop::start(3);
    let bad = shop.push(&failing());
    let mut check = shop.lab.command(2, &[crate::lab::program(), "stack", "git", "check", "shop"]);
    let mut check = check.spawn().unwrap();
    shop.lab.until("the commit is applied", || shop.version(2) == "[VERSION=bad]");
    shop.lab.act(&["kill", "1", "daemon"]);
    assert!(!check.wait().unwrap().success());
    let state = shop.lab.swarm(2, &["stack", "git", "ls", "--format", "{{.State}}"]);
    assert_eq!((state, shop.version(2)), (format!("failed {bad}"), "[VERSION=1]".into()));
}

#[test]
fn images_are_built_on_chosen_nodes_with_limits_and_only_when_their_context_changes() {
    let shop = FollowedShop::start(1);
    let build = |steps: &str| {
        let mut file: Value =
            serde_json::from_str(&compose("2", &json!({"build": "app"}))).unwrap();
        file["services"]["web"].as_object_mut().unwrap().remove("image");
        shop.server.commit(&[("compose.yaml", &file.to_string()), ("app/Dockerfile", steps)]);
    };
    let limits = "cat /sys/fs/cgroup/memory.max /sys/fs/cgroup/memory/memory.limit_in_bytes";
    let steps = format!("FROM scratch\nADD root.tar /\nRUN {limits} > /limit; true\n");
    build(&steps);
    std::fs::copy(image_tar(), shop.server.directory.join("app/root.tar")).unwrap();
    shop.server.commit(&[]);
    assert!(shop.refusal("stack git check shop").contains("swarm.builder=true"));
    shop.run("node update --label-add swarm.builder=true host-1");
    assert!(shop.run("stack git check --force shop").contains("Building"));
    let memory = shop.run("node inspect --format {{.Description.Resources.MemoryBytes}} host-1");
    let limit: u64 = shop.run("exec shop_web cat /limit").parse().unwrap();
    assert!(limit <= memory.parse::<u64>().unwrap() / 2, "{limit} of {memory}");

    let containers = shop.lab.containers(1, "shop_web");
    shop.server.commit(&[("README", "unrelated"), ("app/README", "not copied")]);
    assert!(!shop.run("stack git check shop").contains("Building"));
    build(&format!("{steps}RUN echo broken step; exit 7\n"));
    assert!(shop.refusal("stack git check shop").contains("broken step"));
    assert_eq!(shop.lab.containers(1, "shop_web"), containers);
    let dangling = || shop.lab.docker(1, &["images", "--quiet", "--filter", "dangling=true"]);
    shop.lab.until("the images of the builds are removed", || dangling().is_empty());
}

#[test]
fn equal_content_keeps_an_image_a_lost_one_is_built_again_and_a_failed_build_moves_on() {
    let shop = FollowedShop::start(2);
    for host in [1, 2] {
        shop.run(&format!("node update --label-add swarm.builder=true host-{host}"));
    }
    let mut file: Value = serde_json::from_str(&compose("2", &json!({"build": "."}))).unwrap();
    file["services"]["web"].as_object_mut().unwrap().remove("image");
    let steps = "FROM scratch AS source\nCOPY . /source\nFROM scratch\nADD root.tar /\nCOPY --from=source /source/page /page\n";
    std::fs::copy(image_tar(), shop.server.directory.join("root.tar")).unwrap();
    shop.server.commit(&[
        ("compose.yaml", &file.to_string()),
        ("Dockerfile", steps),
        ("page", "1"),
    ]);
    shop.run("stack git check shop");
    let image =
        || shop.run("service inspect --format {{.Spec.TaskTemplate.ContainerSpec.Image}} shop_web");
    let first = image();
    shop.server.commit(&[("README", "only in the first stage")]);
    assert!(shop.run("stack git check shop").contains("Keeping the image"));
    assert_eq!(image(), first);

    shop.server.commit(&[("Dockerfile", &format!("{steps}RUN exit 7\n"))]);
    let refusal = shop.refusal("stack git check shop");
    assert!(refusal.contains("node host-1") && refusal.contains("node host-2"), "{refusal}");

    for host in [1, 2] {
        assert!(
            shop.lab
                .exec(host, &["find", "/var/lib/swarm/agent/blobs", "-type", "f", "-delete"])
                .ok
        );
    }
    // A change of a node makes the leader ask for the blobs at once.
    shop.run("node update --label-add changed=true host-2");
    shop.lab.until("the image is built again", || image() != first);
    let page = || shop.lab.try_swarm(1, &["exec", "shop_web", "cat", "/page"]).out;
    shop.lab.until("a task runs", || page().trim() == "1");
}

#[test]
fn image_is_built_on_a_base_that_the_containerd_store_has_unpacked_from_another_blob() {
    let Some(_) = tool("dockerd") else { return };
    let shop = FollowedShop::on(Lab::cluster_with(1, 1, &[("LAB_ENGINE_HOSTS", "1")]));
    let _registry = RegistryBuilder::default().image("base", "amd64").login("").open(&shop.lab, 1);
    shop.run("node update --label-add swarm.builder=true host-1");
    let steps = format!(
        "FROM {}/base:1\nRUN echo built >/page && chown 7:8 /page && chmod 4750 /page\nWORKDIR /www\nUSER 7\nCMD [\"sleep\", \"999\"]\n",
        registry::ADDRESS
    );
    shop.server.commit(&[
        (
            "compose.yaml",
            &json!({"services": {"web": {"build": "app", "stop_signal": "SIGKILL"}}}).to_string(),
        ),
        ("app/Dockerfile", &steps),
        (".gitmodules", "[submodule \"theme\"]\n\tpath = theme\n\turl = ../theme\n"),
        ("app/.gitattributes", "*.mp4 filter=lfs diff=lfs\n"),
    ]);
    let output = shop.run("stack git check shop");
    assert!(output.contains("has submodules") && output.contains("has Git LFS files"), "{output}");
    let show = "echo $(cat /page) $(stat -c '%u:%g %a' /page) $PWD $(id -u) $EDITION";
    assert_eq!(
        shop.lab.swarm(1, &["exec", "shop_web", "sh", "-c", show]),
        "built 7:8 4750 /www 7 1"
    );
    let dangling = || shop.lab.docker(1, &["images", "--quiet", "--filter", "dangling=true"]);
    shop.lab.until("the images of the build are removed", || dangling().is_empty());
}
