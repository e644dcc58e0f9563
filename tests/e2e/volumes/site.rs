//! A web site with PostgreSQL, Redis and uploaded files goes through a seeded sequence of an operator's commands under load.
//! After each command, every request that was answered with success must be in all three.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use super::databases::{IMAGE, POSTGRES, load_image};
use crate::lab::{Lab, disk};
use crate::rng::SeededRng;

/// Stores the number in the query three times, and answers with it if all three have it.
const WRITE: &str = r#"#!/bin/sh
export PATH=$PATH:$(echo /usr/lib/postgresql/*/bin) PGCONNECT_TIMEOUT=2
n=$QUERY_STRING
psql -qAt -h db -U postgres -c "insert into rows values ($n)" >&2 &&
    timeout 2 redis-cli -h redis sadd rows $n | grep -x 1 >&2 &&
    touch /uploads/$n && sync /uploads && printf 'Content-Type: text/plain\r\n\r\nstored %s' $n
"#;
const PSQL: &str = "$(echo /usr/lib/postgresql/*/bin)/psql -qAt -h db -U postgres";
const VOLUMES: [&str; 3] = ["site_db", "site_redis", "site_uploads"];

fn stack_file() -> serde_json::Value {
    let shell = |script: &str| ["sh".to_owned(), "-c".to_owned(), script.replace('$', "$$")];
    let update = serde_json::json!({"monitor": "1s"});
    serde_json::json!({
        "services": {
            "db": {
                "image": IMAGE, "command": shell(POSTGRES), "stop_signal": "INT", "volumes": ["db:/data"],
                "healthcheck": {"test": format!("{PSQL} -h 127.0.0.1 -c 'select 1'").replace('$', "$$"), "interval": "1s", "start_period": "60s"},
                "deploy": {"update_config": update},
            },
            "redis": {
                "image": IMAGE, "volumes": ["redis:/data"], "deploy": {"update_config": update},
                "command": "redis-server --dir /data --protected-mode no --appendonly yes --appendfsync always",
            },
            "migrate": {
                "image": IMAGE, "depends_on": {"db": {"condition": "service_healthy"}},
                "command": shell(&format!("{PSQL} -c 'create table if not exists rows (n integer)'")),
                "deploy": {"mode": "replicated-job"},
            },
            "web": {
                "image": IMAGE, "command": "httpd -f -p 80 -h /www", "stop_signal": "KILL",
                "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
                "configs": [{"source": "write", "target": "/www/cgi-bin/write", "mode": 0o555}],
                "volumes": ["uploads:/uploads"], "ports": ["8080:80"],
                "deploy": {"replicas": 2, "update_config": update},
            },
            "static": {
                "image": IMAGE, "command": "httpd -f -p 80 -h /uploads", "stop_signal": "KILL",
                "depends_on": {"web": {"condition": "service_healthy"}}, "volumes": ["uploads:/uploads:ro"],
            },
        },
        "configs": {"write": {"file": "./write"}},
        "volumes": {"db": {}, "redis": {}, "uploads": {}},
    })
}

struct Site<'a> {
    lab: &'a Lab,
    /// The numbers that the site has confirmed.
    acknowledged: Mutex<BTreeSet<u64>>,
    is_over: AtomicBool,
}

/// Ends the load also if the test fails.
struct LoadGuard<'a>(&'a AtomicBool);

impl Drop for LoadGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[derive(Clone, Copy, Debug)]
enum Command {
    Redeploy,
    Move(&'static str),
    UpdateAndRollBack,
    Scale,
    Drain,
    HostOffAndOn,
    LeaderChange,
    RemoveAndDeploy,
    FailOver,
    PruneAndRestore,
}

impl Site<'_> {
    fn load(&self) {
        for number in (1..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let address = format!("http://10.99.0.1:8080/cgi-bin/write?{number}");
            let answer = self.lab.outside(&["curl", "-s", "-m", "5", &address]);
            if answer.out == format!("stored {number}") {
                self.acknowledged.lock().unwrap().insert(number);
            } else {
                std::thread::sleep(std::time::Duration::from_millis(100));
            }
        }
    }

    fn swarm(&self, line: &str) -> String {
        self.lab.swarm(1, &line.split(' ').collect::<Vec<_>>())
    }

    fn deploy(&self) {
        self.swarm(&format!(
            "stack deploy --resolve-image never -c {}/site.yml site",
            disk(1).display()
        ));
    }

    fn host_of(&self, volume: &str) -> usize {
        let listed = self.swarm("volume ls --format {{.Name}}:{{.Copy}}:{{.Node}}");
        let host =
            listed.lines().find_map(|it| it.strip_prefix(&format!("{volume}:current:host-")));
        host.unwrap_or_else(|| panic!("{volume} has no current copy: {listed}")).parse().unwrap()
    }

    /// Moves a volume to one of the two hosts that the test may switch off, if it is not there.
    fn away_from_first_host(&self, volume: &str) -> usize {
        if self.host_of(volume) == 1 {
            self.swarm(&format!("volume move {volume} host-2"));
            self.check("a move");
        }
        self.host_of(volume)
    }

    fn numbers(&self, task: &str, script: &str) -> BTreeSet<u64> {
        let said = self.lab.try_swarm(1, &["exec", task, "sh", "-c", script]);
        said.out.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Waits until the site takes requests, and looks for all that it has confirmed.
    fn check(&self, after: &str) {
        let before = self.acknowledged.lock().unwrap().clone();
        let goes_on = || self.acknowledged.lock().unwrap().len() > before.len() + 3;
        self.lab.until(&format!("the site takes requests after {after}"), goes_on);
        let places = [
            ("site_web.1", format!("{PSQL} -c 'select n from rows'")),
            ("site_redis.1", "redis-cli smembers rows".to_owned()),
            ("site_web.2", "ls /uploads".to_owned()),
            ("site_static.1", "ls /uploads".to_owned()),
        ];
        for (task, script) in places {
            let what = format!("{task} has all {} requests after {after}", before.len());
            self.lab.until(&what, || before.is_subset(&self.numbers(task, &script)));
        }
    }

    /// Accepts the loss of what was confirmed after a copy or a backup began.
    fn return_to(&self, earlier: &BTreeSet<u64>) {
        self.acknowledged.lock().unwrap().clone_from(earlier);
    }

    fn switch_off(&self, host: usize) {
        self.lab.act(&["kill", &host.to_string()]);
        self.lab.until("the host is lost", || self.lab.ready() == 2);
    }

    fn switch_on(&self, host: usize) {
        self.lab.act(&["start", &host.to_string()]);
        self.lab.until("the host is back", || self.lab.ready() == 3);
    }

    fn run_command(&self, command: Command) {
        let lab = self.lab;
        match command {
            Command::Redeploy => self.deploy(),
            Command::Move(volume) => {
                self.swarm(&format!("volume move {volume} host-{}", self.host_of(volume) % 3 + 1));
            }
            Command::UpdateAndRollBack => {
                self.swarm("service update --env-add VERSION=2 site_db");
                self.swarm(&format!(
                    "volume move site_db host-{}",
                    self.host_of("site_db") % 3 + 1
                ));
                self.swarm("service rollback site_db");
            }
            Command::Scale => {
                self.swarm("service scale site_web=3");
                self.swarm("service scale site_web=2");
            }
            Command::Drain => {
                let host = self.host_of("site_db");
                self.swarm(&format!("node drain --move-volumes host-{host}"));
                self.check("a drain");
                self.swarm(&format!("node update --availability active host-{host}"));
            }
            Command::HostOffAndOn => {
                let host = self.away_from_first_host("site_db");
                self.switch_off(host);
                self.switch_on(host);
            }
            Command::LeaderChange => {
                let nodes = self.swarm("node ls --format {{.ManagerStatus}}:{{.Hostname}}");
                let leader = nodes.lines().find_map(|it| it.strip_prefix("Leader:host-")).unwrap();
                lab.act(&["kill", leader, "daemon"]);
                lab.act(&["start", leader, "daemon"]);
                lab.until("all nodes are ready", || lab.ready() == 3);
            }
            Command::RemoveAndDeploy => {
                self.swarm("stack rm site");
                self.deploy();
            }
            Command::FailOver => self.fail_over(),
            Command::PruneAndRestore => self.prune_and_restore(),
        }
    }

    fn fail_over(&self) {
        let host = self.away_from_first_host("site_db");
        let before = self.acknowledged.lock().unwrap().clone();
        let lost: Vec<_> = VOLUMES.into_iter().filter(|it| self.host_of(it) == host).collect();
        lost.iter().for_each(|volume| drop(self.swarm(&format!("volume copy {volume} host-1"))));
        self.switch_off(host);
        self.return_to(&before);
        lost.iter().for_each(|volume| drop(self.swarm(&format!("volume use host-1/{volume}"))));
        self.check("the use of standby copies");
        self.switch_on(host);
    }

    fn prune_and_restore(&self) {
        let (host, before) = (self.host_of("site_db"), self.acknowledged.lock().unwrap().clone());
        let backups = disk(host).join("backups");
        std::fs::create_dir_all(&backups).unwrap();
        self.swarm(&format!("volume backup site_db --to {}", backups.display()));
        self.swarm("service scale site_db=0");
        self.lab.until("the volume is removed", || {
            self.lab.try_docker(host, &["volume", "rm", "site_db"]).ok
        });
        self.return_to(&before);
        self.swarm("service scale --detach site_db=1");
        self.lab.until("the alarm is raised", || {
            self.lab.try_swarm(1, &["status"]).out.contains("data-missing of site_db")
        });
        self.swarm(&format!("volume restore site_db --from {}", backups.display()));
    }
}

#[test]
fn a_site_under_load_keeps_every_request_that_it_confirmed() {
    use Command::*;
    let seed = std::env::var("SWARM_SITE_SEED").map_or(1, |seed| seed.parse().unwrap());
    let mut commands = vec![
        Redeploy,
        Redeploy,
        UpdateAndRollBack,
        Scale,
        Drain,
        HostOffAndOn,
        LeaderChange,
        RemoveAndDeploy,
        FailOver,
        PruneAndRestore,
    ];
    commands.extend(VOLUMES.map(Move));
    SeededRng::new(seed, 0).shuffle(&mut commands);
    println!("SWARM_SITE_SEED={seed}: {commands:?}");
    let lab = Lab::cluster(3, 3);
    load_image(&lab);
    std::fs::write(disk(1).join("write"), WRITE).unwrap();
    std::fs::write(disk(1).join("site.yml"), stack_file().to_string()).unwrap();
    let site = Site { lab: &lab, acknowledged: Mutex::default(), is_over: AtomicBool::new(false) };
    site.deploy();
    std::thread::scope(|threads| {
        let _guard = LoadGuard(&site.is_over);
        threads.spawn(|| site.load());
        site.check("its deploy");
        for command in commands {
            site.run_command(command);
            site.check(&format!("{command:?}"));
        }
    });
    println!("{} requests were confirmed", site.acknowledged.lock().unwrap().len());
}
