//! Runs every list and report of the command line with `--format`, `--quiet` and `--filter`, on a cluster that has objects
//! of nearly every kind. Also follows a volume from `volume create` to `volume rm`.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use serde_json::{Value, json};

use crate::git::server::GitServer;
use crate::lab::{IMAGE, Lab, disk};

const COMMANDS: &str = include_str!("../../src/clients/cli/tests/commands.txt");

/// A cluster of a manager and a worker, and the directory with the files of the test.
struct Shop {
    lab: Lab,
    directory: String,
}

impl Shop {
    fn start() -> Self {
        let lab = Lab::hosts_of(2, Path::new(crate::lab::program()), "");
        let directory = disk(1).join("files").display().to_string();
        std::fs::create_dir_all(format!("{directory}/backups")).unwrap();
        let key = format!("{directory}/key");
        std::fs::write(&key, "correct horse battery\n").unwrap();
        std::fs::set_permissions(&key, PermissionsExt::from_mode(0o600)).unwrap();
        let settings = format!(
            "[backup]\nevery = \"1h\"\ndirectory = \"{directory}/backups\"\npassphrase-file = \"{key}\"\n"
        );
        lab.replace_daemon(1, Path::new(crate::lab::program()), &settings);
        lab.until("the daemon answers", || lab.try_swarm(1, &["info"]).ok);
        lab.form(1);
        let stack = json!({
            "services": {"web": {
                "image": IMAGE,
                "command": ["sh", "-c", "trap 'sleep 2; exit' TERM; httpd -p 80; sleep 999 & wait"],
                "volumes": ["data:/data"],
                "deploy": {"labels": {"swarm.route": "http://shop.test", "swarm.route.port": "80"}},
            }},
            "volumes": {"data": {"labels": {"swarm.backup.to": directory}}},
        });
        std::fs::write(format!("{directory}/stack.json"), stack.to_string()).unwrap();
        Self { lab, directory }
    }

    fn try_run(&self, line: &str) -> crate::lab::CommandOutput {
        let line = line.replace("DIR", &self.directory);
        self.lab.try_swarm(1, &line.split_whitespace().collect::<Vec<_>>())
    }

    fn run(&self, line: &str) -> String {
        let output = self.try_run(line);
        assert!(output.ok, "swarm {line}: {} {}", output.out, output.err);
        output.out
    }

    fn refusal(&self, line: &str) -> String {
        let output = self.try_run(line);
        assert!(!output.ok && output.out.is_empty(), "swarm {line}: {}", output.out);
        output.err
    }

    fn create_volumes(&self) {
        for _ in 0..2 {
            assert_eq!(self.run("volume create --label team=a host-1/shop_data"), "shop_data");
            self.run("volume create --opt type=tmpfs --opt device=tmpfs scratch");
        }
        self.run("volume create --node host-2 far");
        let listed = self.run("volume ls -q");
        let mut listed: Vec<_> = listed.lines().collect();
        listed.sort_unstable();
        assert_eq!(listed, ["host-1/scratch", "host-1/shop_data", "host-2/far", "host-2/scratch"]);
        assert!(self.refusal("volume create host-1/far").contains("already exists on host-2"));
        // Docker's client creates a volume on the engine of the node that it is connected to.
        assert_eq!(self.lab.stock(1, &["volume", "create", "by-docker"]), "by-docker");
        self.run("volume create by-docker");
        assert_eq!(self.run("volume ls -q --filter name=by-docker"), "host-1/by-docker");
    }

    fn create_objects(&self) {
        let job = "service create -d --no-resolve-image --name nightly --schedule @yearly";
        for line in [
            "stack deploy -d -q --resolve-image never -c DIR/stack.json shop",
            &format!("{job} --network shop_default --mount source=far,target=/far {IMAGE} true"),
            "service run -q -d nightly",
            "secret create key DIR/key",
            "config create site DIR/key",
            "user add ci --program",
            "grant ci viewer",
            "token create ci",
            "network deny shop_web --to outside",
            "service autoscale shop_web --max 1 --cpu 90",
            "stack limit shop --tasks 9",
            "backup create --passphrase-file DIR/key DIR/cluster.swarm",
            "update --autolock",
        ] {
            self.run(line);
        }
        self.run(&format!("stack follow --detach --insecure blog {}", GitServer::start().url));
        self.run("stack git pause blog");
        let node = || self.run("service ps nightly --format {{.Node}}");
        self.lab.until("the job runs with its volume", || node() == "host-2");
        self.lab.until("the task is measured", || !self.run("service stats -q").is_empty());
        self.run("volume backup shop_data");
    }

    fn check_list(&self, command: &str, filter: &str) {
        let rows = |flags: &str| self.run(&format!("{command} {flags}")).lines().count();
        let (may_be_empty, filter) = (filter.starts_with('?'), filter.trim_start_matches('?'));
        let (key, _) = filter.split_once('=').unwrap();
        let matching =
            json_lines(command, &self.run(&format!("{command} --filter {filter} --format json")));
        assert!(may_be_empty || !matching.is_empty(), "{command} --filter {filter} is empty");
        assert!(matching.iter().all(Value::is_object), "{command}: {matching:?}");
        let identifiers = self.run(&format!("{command} --filter {filter} -q"));
        assert!(
            may_be_empty || identifiers.lines().count() == matching.len(),
            "{command}: {identifiers}"
        );
        assert!(!identifiers.contains("   "), "{command} -q prints a table: {identifiers}");
        assert!(rows("--format {{1}}") >= matching.len(), "{command} with a template");
        assert_eq!(rows(&format!("--filter {key}=nosuch --format json")), 0, "{command}");
        let error = self.refusal(&format!("{command} --filter nosuch=x"));
        let keys = error.split_once("the valid keys are ").map_or("", |(_, keys)| keys);
        assert!(keys.split(", ").any(|it| it.trim() == key), "{command}: {error}");
    }

    fn check_report(&self, command: &str) {
        // The exit status of some reports is their verdict.
        let output = self.try_run(&format!("{command} --format json"));
        let objects = json_lines(command, &output.out);
        assert!(!objects.is_empty(), "{command}: {}", output.err);
        assert!(objects.iter().all(|it| it.is_object() || it.is_array()), "{command}: {objects:?}");
        let templated = self.try_run(&format!("{command} --format <{{{{1}}}}>")).out;
        assert_eq!(templated.lines().next(), Some("<1>"), "{command}");
    }
}

fn json_lines(command: &str, text: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{command}: {text}"));
    text.lines().map(parse).collect()
}

#[test]
fn every_list_and_report_prints_json_and_lists_can_be_filtered() {
    let shop = Shop::start();
    shop.create_volumes();
    shop.create_objects();
    for line in COMMANDS.lines().filter(|line| !line.starts_with('#')) {
        match line.split('|').map(str::trim).collect::<Vec<_>>()[..] {
            ["list", command, more, filter] => {
                shop.check_list(&format!("{command} {more}"), filter)
            }
            ["report", command, more] => shop.check_report(&format!("{command} {more}")),
            ["action", _] | [""] => {}
            _ => panic!("malformed line in commands.txt: {line}"),
        }
    }
    shop.run("service rm nightly");
    // The task takes two seconds to stop.
    shop.run("stack rm --detach shop");
    assert_eq!(shop.run("volume rm shop_data"), "shop_data");
}
