//! Deployments of Compose files that mount relative paths, by a deployer on a machine that is not a node.

mod full;

use std::path::PathBuf;

use crate::lab::{CommandOutput, IMAGE, Lab, state};

/// A directory with the files of the stack `shop`, and a deployer's credentials for it.
struct ShopProject<'a> {
    lab: &'a Lab,
    directory: PathBuf,
}

impl<'a> ShopProject<'a> {
    /// Creates the account, and a stack whose service `web` has the given mounts. `more` adds other services.
    fn new(lab: &'a Lab, mounts: &str, more: &str) -> Self {
        let project = Self { lab, directory: state().join("shop") };
        let web = format!(
            "{{image: {IMAGE}, command: sleep inf, stop_grace_period: 0s, volumes: [{mounts}]}}"
        );
        project.write("compose.yml", &format!("services:\n  web: {web}\n{more}"));
        let account = project.on_manager(
            "set -e; $SWARM user add anna; $SWARM grant anna deployer --stack shop
             $SWARM token create anna --ca ca.pem >token",
        );
        assert!(account.ok, "{}", account.err);
        project
    }

    fn write(&self, name: &str, content: &str) {
        let path = self.directory.join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }

    /// Runs a shell command as root on the manager, in the project's directory.
    fn on_manager(&self, command: &str) -> CommandOutput {
        let line =
            format!("cd {}; SWARM={}; {command}", self.directory.display(), crate::lab::program());
        self.lab.exec(1, &["sh", "-c", &line])
    }

    /// Runs `swarm` as the deployer, beside the hosts.
    fn try_remote(&self, arguments: &str) -> CommandOutput {
        let line = format!(
            "cd {}; HOME=$PWD DOCKER_CERT_PATH=. SWARM_TOKEN=$(cat token) {swarm} -H tcp://10.99.0.1 {arguments}",
            self.directory.display(),
            swarm = crate::lab::program()
        );
        self.lab.outside(&["sh", "-c", &line])
    }

    fn remote(&self, arguments: &str) -> String {
        let said = self.try_remote(arguments);
        assert!(said.ok, "{arguments}: {}\n{}", said.out, said.err);
        format!("{}\n{}", said.out, said.err)
    }

    /// Runs a shell command in a task of `web`.
    fn in_web(&self, command: &str) -> String {
        self.lab.swarm(1, &["exec", "shop_web.1", "sh", "-c", command])
    }
}

const DEPLOY: &str = "stack deploy -q -c compose.yml --resolve-image never shop";
const PLAN: &str = "stack plan -c compose.yml --resolve-image never shop";

#[test]
fn files_are_uploaded_and_data_survives_a_deploy_on_the_manager() {
    let lab = Lab::cluster(1, 1);
    let shop = ShopProject::new(&lab, "./app.conf:/app.conf:ro, ./site:/srv:ro, ./data:/data", "");
    shop.write("app.conf", "conf ");
    shop.write("site/index.html", "one ");
    let said = shop.remote(DEPLOY);
    for part in ["./app.conf → config", "./site → image", "./data → volume"] {
        assert!(said.contains(part), "{said}");
    }
    shop.in_web("echo rows >/data/rows");
    assert!(shop.remote(DEPLOY).contains("stack shop is up to date"));

    shop.write("site/index.html", "two ");
    shop.write("data/rows", "stale");
    let local = shop.on_manager(&format!("$SWARM {DEPLOY}"));
    assert!(local.ok, "{}", local.err);
    assert_eq!(shop.in_web("cat /app.conf /srv/index.html /data/rows"), "conf two rows");
}

#[test]
fn a_deploy_by_docker_raises_an_alarm_and_the_next_deploy_returns_to_the_volume() {
    let lab = Lab::cluster(1, 1);
    let shop = ShopProject::new(&lab, "./data:/data", "");
    let file = shop.directory.join("compose.yml");
    // Docker's client needs a version, and the directory on the node.
    let text = std::fs::read_to_string(&file).unwrap();
    shop.write("compose.yml", &format!("version: '3.8'\n{text}"));
    shop.write("data/.gitkeep", "");
    shop.remote(DEPLOY);
    shop.in_web("echo precious >/data/row");

    let file = file.display().to_string();
    let said =
        lab.try_stock(1, &["stack", "deploy", "--resolve-image", "never", "-c", &file, "shop"]);
    let warning = "shop_web no longer mounts the volume shop_data-";
    assert!(said.ok && said.err.contains(warning), "{}\n{}", said.out, said.err);
    let status = || lab.try_swarm(1, &["status"]).out;
    lab.until("the alarm is raised", || status().contains(warning));
    lab.until("the task has the host path", || {
        lab.try_swarm(1, &["exec", "shop_web.1", "test", "-e", "/data/.gitkeep"]).ok
    });

    let back = shop.on_manager(&format!("$SWARM {DEPLOY}"));
    assert!(back.ok && !back.out.contains("up to date"), "{}\n{}", back.out, back.err);
    assert_eq!(shop.in_web("cat /data/row"), "precious");
    lab.until("the alarm has ended", || !status().contains(warning));
}
