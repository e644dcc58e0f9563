//! `build` in Compose files and `swarm image push`, from a machine that is not a node.

mod full;

use std::path::PathBuf;

use crate::lab::{self, CommandOutput, IMAGE, Lab};

const COMPOSE_FILE: &str = "
x-quick: &quick
  stop_signal: KILL
  deploy: {update_config: {monitor: 100ms}}
services:
  web: {<<: *quick, image: shop, build: {args: [GREETING]}}
  worker: {<<: *quick, image: shop}
";

/// A lab host outside the cluster with a project directory, whose user is a deployer of the stack `shop`.
struct Laptop<'a> {
    lab: &'a Lab,
    host: usize,
    directory: PathBuf,
    token: String,
}

impl<'a> Laptop<'a> {
    fn new(lab: &'a Lab, host: usize) -> Self {
        let directory = lab::state().join("project");
        std::fs::create_dir_all(&directory).unwrap();
        lab.swarm(1, &["user", "add", "ci", "--program"]);
        lab.swarm(1, &["grant", "ci", "deployer", "--stack", "shop"]);
        let ca = directory.join("ca.pem");
        let token = lab.swarm(1, &["token", "create", "ci", "--ca", ca.to_str().unwrap()]);
        let laptop = Self { lab, host, directory, token };
        lab.until("the remote API responds", || laptop.try_run("swarm node ls").ok);
        laptop
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.directory.join(name), content).unwrap();
    }

    /// Runs a shell command for which both `swarm` and `docker` point at the cluster.
    fn try_run(&self, line: &str) -> CommandOutput {
        let script = format!(
            "cd {} && export SWARM_TOKEN={token} DOCKER_CUSTOM_HEADERS='Authorization=Bearer {token}' \
             SWARM_HOST=tcp://10.99.0.1 DOCKER_HOST=tcp://10.99.0.1:2376 DOCKER_TLS_VERIFY=1 \
             DOCKER_CERT_PATH=. DOCKER_CONFIG=$PWD/.docker && swarm() {{ {} \"$@\"; }} && {line}",
            self.directory.display(),
            crate::lab::program(),
            token = self.token,
        );
        self.lab.exec(self.host, &["sh", "-c", &script])
    }

    /// Runs a command that must succeed, and returns both of its output streams.
    fn run(&self, line: &str) -> String {
        let output = self.try_run(line);
        assert!(output.ok, "{line}: {}\n{}", output.out, output.err);
        format!("{}\n{}", output.err, output.out)
    }
}

#[track_caller]
fn assert_contains(output: &str, expected: &str) {
    assert!(output.contains(expected), "{expected:?} is not in:\n{output}");
}

#[test]
fn a_deployer_builds_and_sends_only_what_has_changed() {
    let lab = Lab::hosts(2);
    lab.swarm(1, &["init", "--advertise-addr", "10.99.0.1"]);
    let laptop = Laptop::new(&lab, 2);
    let dockerfile = format!(
        "FROM {IMAGE}\nARG GREETING\nENV GREETING=$GREETING\nCMD [\"sleep\", \"inf\"]\nCOPY page /\n"
    );
    laptop.write("Dockerfile", &dockerfile);
    laptop.write("compose.yaml", COMPOSE_FILE);
    laptop.write(".env", "GREETING=hello");
    laptop.write("page", "one");
    let containers = || [lab.containers(1, "shop_web"), lab.containers(1, "shop_worker")].concat();
    let pages = || -> Vec<String> {
        let read =
            |id: &str| lab.docker(1, &["exec", id, "sh", "-c", "echo $GREETING $(cat page)"]);
        containers().iter().map(|(id, _)| read(id)).collect()
    };

    assert_contains(&laptop.run("swarm stack plan --build shop"), "3 to create");
    let output = laptop.run("swarm stack deploy --build shop");
    assert_contains(&output, "2 of 2 layers uploaded");
    assert_eq!(output.matches("Building shop/").count(), 1, "{output}");
    assert!(!output.contains("COPY page"), "{output}");
    assert_eq!(pages(), ["hello one"; 2]);

    let first = containers();
    let output = laptop.run("swarm stack deploy --progress plain shop");
    assert_contains(&output, "COPY page");
    assert_contains(&output, "0 of 2 layers uploaded");
    assert_contains(&output, "stack shop is up to date");

    laptop.write("page", "two");
    laptop.write("Dockerfile", format!("{dockerfile}COPY absent /\n"));
    let failed = laptop.try_run("swarm stack deploy --quiet shop");
    assert!(!failed.ok);
    assert_contains(&failed.err, "cannot build the image of service web, and nothing was changed");
    assert_contains(&failed.err, "absent");
    assert_contains(&laptop.try_run("swarm stack deploy shop").err, "COPY absent");
    assert_contains(&laptop.run("swarm stack deploy --no-build shop"), "is up to date");
    assert_eq!(containers(), first);

    laptop.write("Dockerfile", &dockerfile);
    assert_contains(&laptop.run("swarm stack deploy shop"), "1 of 2 layers uploaded");
    assert_eq!(pages(), ["hello two"; 2]);
}

#[test]
fn a_deployer_cannot_run_the_image_of_another_stack() {
    let lab = Lab::hosts(1);
    lab.swarm(1, &["init", "--advertise-addr", "10.99.0.1"]);
    let laptop = Laptop::new(&lab, 1);
    laptop.write("Dockerfile", format!("FROM {IMAGE}\nCOPY page /\nCMD [\"sleep\", \"inf\"]\n"));
    laptop.write("compose.yaml", "services: {web: {build: ., init: true}}");
    laptop.write("page", "private");
    let file = laptop.directory.join("compose.yaml");
    lab.swarm(1, &["stack", "deploy", "-c", file.to_str().unwrap(), "bank"]);
    let format = "{{.Repository}}:{{.Tag}} {{.ID}}";
    let listed = lab.docker(1, &["images", "--no-trunc", "--format", format]);
    let built = listed.lines().find(|it| it.starts_with("swarm-build.invalid/bank/")).unwrap();
    let (name, id) = built.split_once(' ').unwrap();

    // The command lines would add `:latest` to a prefix of an ID.
    let create = |service: &str, image: &str| {
        let container = serde_json::json!({"Image": image, "Init": true, "Args": ["sleep", "inf"]});
        let template =
            serde_json::json!({"ContainerSpec": container, "RestartPolicy": {"Condition": "none"}});
        let spec = serde_json::json!({"Name": service, "Labels": {"com.docker.stack.namespace": "shop"}, "TaskTemplate": template});
        laptop.write("spec.json", spec.to_string());
        laptop.run(
            "curl -fsS --noproxy '*' --cacert ca.pem -H \"Authorization: Bearer $SWARM_TOKEN\" \
             -H 'Content-Type: application/json' -d @spec.json https://10.99.0.1:2376/services/create",
        )
    };
    for (number, image) in [id, &id["sha256:".len()..][..6], name].into_iter().enumerate() {
        let service = format!("shop_copy{number}");
        create(&service, image);
        lab.until("the task is rejected", || {
            laptop
                .run(&format!("docker service ps --no-trunc {service}"))
                .contains("that the service may use")
        });
        assert_eq!(lab.containers(1, &service), []);
    }
    create("shop_base", IMAGE);
    lab.until("the base image runs", || lab.containers(1, "shop_base").len() == 1);
    lab.swarm(1, &["service", "create", "--no-resolve-image", "--init", "--name", "by-id", id]);
    assert_eq!(lab.containers(1, "by-id").len(), 1);
}
