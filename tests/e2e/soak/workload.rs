//! What the cluster does during the soak test. Names, ports and contents change with each round, so that nothing which is kept
//! for each of them stays unnoticed.

use std::time::Duration;

use super::{HOSTS, MANAGERS};
use crate::lab::{IMAGE, Lab, program, state};
use crate::wildcards::{TestCa, start_ca};

const CRON_JOBS: usize = 3;
const CERTIFICATES: usize = 8;
/// Certificates are renewed after two thirds of this time.
const CERTIFICATE_SECONDS: u32 = 30;
/// The number of deployments after which a stack is removed, and one with another name follows.
const DEPLOYS_PER_STACK: usize = 8;
/// The number of activities that deploy stacks.
const TEAMS: usize = 3;
const BUILDS_PER_PRUNE: usize = 10;

const QUICK: &str =
    "--no-resolve-image --stop-signal KILL --update-monitor 100ms --restart-delay 100ms";
const SERVE: &str = "httpd -f -p 80 -h /etc";

/// Something that a thread repeats.
pub(super) struct Activity {
    pub(super) name: &'static str,
    pub(super) min_interval: Duration,
    /// Runs the round with this number.
    pub(super) run: fn(&Lab, usize) -> Result<(), String>,
}

pub(super) const ACTIVITIES: [Activity; 8] = [
    Activity { name: "deploys 1", min_interval: Duration::from_secs(1), run: deploy::<0> },
    Activity { name: "deploys 2", min_interval: Duration::from_secs(1), run: deploy::<1> },
    Activity { name: "deploys 3", min_interval: Duration::from_secs(1), run: deploy::<2> },
    Activity { name: "builds", min_interval: Duration::from_secs(4), run: build },
    Activity { name: "restarts", min_interval: Duration::from_secs(2), run: restart },
    Activity { name: "standby copies", min_interval: Duration::ZERO, run: wait_for_standby_copy },
    Activity { name: "rounds of requests", min_interval: Duration::from_secs(1), run: request },
    Activity { name: "rounds of queries", min_interval: Duration::from_secs(5), run: query },
];

/// Runs a shell script in the lab's shared directory, on the manager whose turn it is.
fn run(lab: &Lab, round: usize, script: &str) -> Result<(), String> {
    let script =
        format!("set -e; cd {}; swarm() {{ {} \"$@\"; }}; {script}", state().display(), program());
    let output = lab.exec(round % MANAGERS + 1, &["timeout", "120", "sh", "-c", &script]);
    if output.ok { Ok(()) } else { Err(format!("{}\n{}", output.out, output.err)) }
}

/// Creates the services that run throughout: a website, cron jobs, and a database with a standby copy.
pub(super) fn prepare(lab: &Lab) -> TestCa {
    let ca = start_ca(lab, MANAGERS, CERTIFICATE_SECONDS);
    let create = format!("swarm service create {QUICK}");
    let mut script = format!(
        "{create} --name web --replicas 2 --route http://web.test --publish 8080:80 {IMAGE} {SERVE}
         {create} --name worker --replicas 2 {IMAGE} sh -c 'echo started; exec sleep inf'
         {create} --name db --once --constraint node.hostname==host-4 --mount source=data,target=/data {IMAGE} \
             sh -c 'while :; do date >/data/time; sleep 1; done'
         swarm service update --constraint-rm node.hostname==host-4 db
         swarm volume copy data host-3 --every 5s --failover\n"
    );
    for number in 0..CERTIFICATES {
        script +=
            &format!("swarm service update --detach --route-add '*.site{number}.many.test' web\n");
    }
    for number in 0..CRON_JOBS {
        script += &format!(
            "swarm service create --name cron{number} --schedule '@every 10s' --no-resolve-image {IMAGE} true\n"
        );
    }
    run(lab, 0, &script).unwrap();
    lab.until("all nodes serve the website", || request(lab, 0).is_ok());
    ca
}

/// Deploys a new version of a stack that has a network, a secret, a route and a published port.
fn deploy<const TEAM: usize>(lab: &Lab, round: usize) -> Result<(), String> {
    let number = round / DEPLOYS_PER_STACK * TEAMS + TEAM;
    let directory = state().join(format!("site{TEAM}"));
    let port = 10_000 + number;
    let file = format!(
        "services:
           app:
             image: {IMAGE}
             command: {SERVE}
             stop_signal: KILL
             environment: [ROUND={round}]
             secrets: [key]
             ports: ['{port}:80']
             deploy:
               update_config: {{monitor: 100ms}}
               labels: {{swarm.route: 'http://site{number}.test'}}\nsecrets: {{key: {{file: key}}}}\n"
    );
    std::fs::create_dir_all(&directory).unwrap();
    std::fs::write(directory.join("compose.yaml"), file).unwrap();
    std::fs::write(directory.join("key"), round.to_string()).unwrap();
    run(
        lab,
        round,
        &format!("cd site{TEAM}; swarm stack deploy --resolve-image never site{number}"),
    )?;
    if (round + 1).is_multiple_of(DEPLOYS_PER_STACK) {
        // A route has metrics only once it has had a request.
        let options = "-fsS -m 20 --retry 2";
        run(
            lab,
            round,
            &format!("curl {options} -H 'Host: site{number}.test' http://10.99.0.1/passwd"),
        )?;
        run(lab, round, &format!("swarm stack rm site{number}"))?;
    }
    Ok(())
}

/// Builds, pushes and deploys a new image. Engines keep images until they are pruned.
fn build(lab: &Lab, round: usize) -> Result<(), String> {
    let directory = state().join("shop");
    let write = |name: &str, text: &str| std::fs::write(directory.join(name), text).unwrap();
    std::fs::create_dir_all(&directory).unwrap();
    write("Dockerfile", &format!("FROM {IMAGE}\nCMD [\"sleep\", \"inf\"]\nCOPY page /\n"));
    write(
        "compose.yaml",
        "services: {app: {build: ., stop_signal: KILL, deploy: {update_config: {monitor: 100ms}, \
         placement: {constraints: [node.role==worker]}}}}",
    );
    write("page", &round.to_string());
    run(lab, 0, "cd shop; swarm stack deploy --build shop")?;
    if (round + 1).is_multiple_of(BUILDS_PER_PRUNE) {
        run(lab, 0, "swarm image prune --force")?;
    }
    Ok(())
}

fn restart(lab: &Lab, round: usize) -> Result<(), String> {
    let service = ["web", "worker"][round % 2];
    // The other replica must be back from its restart.
    let script = format!(
        "until [ $(swarm service ls --filter name={service} --format '{{{{.Replicas}}}}') = 2/2 ]; do sleep 0.2; done
         swarm service restart {service}.{}",
        round / 2 % 2 + 1
    );
    run(lab, round, &script)
}

fn wait_for_standby_copy(lab: &Lab, _round: usize) -> Result<(), String> {
    let script = "file=/var/lib/docker/volumes/data/_data/time; before=$(cat $file)
                  while [ \"$(cat $file)\" = \"$before\" ]; do sleep 1; done";
    let output = lab.exec(3, &["timeout", "60", "sh", "-c", script]);
    if output.ok { Ok(()) } else { Err(format!("the copy is not updated: {}", output.err)) }
}

/// Sends requests to each node: over HTTP, over HTTPS, to the published port, and for a host name without a route.
fn request(lab: &Lab, round: usize) -> Result<(), String> {
    let (name, mut line) = (
        format!("www{round}.site{}.many.test", round % CERTIFICATES),
        String::from("curl --fail-early"),
    );
    for host in (1..=HOSTS).map(|host| format!("10.99.0.{host}")) {
        // A task without a health check gets connections before it listens.
        let options = "-sS -m 20 --retry 2 --retry-connrefused";
        line += &format!(
            " {options} -f -H 'Host: web.test' 'http://{host}/passwd?[1-5]' --next {options} -f http://{host}:8080/passwd \
             --next {options} -fk --connect-to ::{host}: https://{name}/passwd \
             --next {options} -H 'Host: unknown{round}.test' http://{host}/ --next"
        );
    }
    let output = lab.outside(&["sh", "-c", line.trim_end_matches(" --next")]);
    if output.ok { Ok(()) } else { Err(output.err) }
}

fn query(lab: &Lab, round: usize) -> Result<(), String> {
    let script = "swarm service ls; swarm service ps web; swarm service logs --tail 5 db; swarm route ls; swarm volume ls
                  swarm exec worker nslookup web. || true; swarm status || true";
    run(lab, round, script)
}

/// Counts what the cluster has done by itself.
pub(super) fn background_counts(lab: &Lab) -> [(&'static str, usize); 2] {
    let certificates =
        (1..=MANAGERS).map(|host| lab.log(host).matches("obtained a new certificate").count());
    let last_run = |number| {
        let runs =
            lab.swarm(1, &["service", "runs", "--format", "{{.Run}}", &format!("cron{number}")]);
        runs.lines().map(|it| it.parse::<usize>().unwrap()).max().unwrap_or_default()
    };
    [("certificates", certificates.sum()), ("cron runs", (0..CRON_JOBS).map(last_run).sum())]
}

/// Removes all services, and checks that the hosts are left without containers and networks of theirs.
pub(super) fn remove_everything(lab: &Lab) {
    let script = "swarm stack rm $(swarm stack ls --format '{{.Name}}'); swarm service rm $(swarm service ls --quiet)";
    run(lab, 0, script).unwrap();
    for host in 1..=HOSTS {
        lab.until(&format!("host {host} has no containers and no networks of stacks"), || {
            let networks = lab.docker(host, &["network", "ls"]);
            lab.docker(host, &["ps", "--all", "--quiet"]).is_empty()
                && !networks.contains("_default")
        });
    }
}
