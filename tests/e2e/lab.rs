//! A lab of hosts with daemons and engines, and the commands that tests run there.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use swarm_client::reply::{ApiNode, ApiService};

use crate::unix_http::request;

/// The image of the tests: one static busybox.
pub(crate) const IMAGE: &str = "swarm/test";
/// Waits back off from the first interval to the second, because most polls start a program.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The hosts 1 to n of a lab; dropping the value removes them.
#[derive(Debug)]
pub(crate) struct Lab {
    hosts: usize,
}

/// The exit status and output of a command.
#[derive(Debug, Clone)]
pub(crate) struct CommandOutput {
    pub(crate) ok: bool,
    pub(crate) out: String,
    pub(crate) err: String,
}

/// The identity of a task's container: its process, its start time, and its service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ContainerIdentity {
    pub(crate) pid: String,
    pub(crate) started: String,
    pub(crate) task: String,
    pub(crate) service: String,
}

impl From<Output> for CommandOutput {
    fn from(output: Output) -> Self {
        Self {
            ok: output.status.success(),
            out: String::from_utf8_lossy(&output.stdout).trim().to_owned(),
            err: String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        }
    }
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// The program under test: the one that cargo has built, or that `SWARM_TEST_PROGRAM` names.
pub(crate) fn program() -> &'static str {
    static NAMED: LazyLock<Option<String>> =
        LazyLock::new(|| std::env::var("SWARM_TEST_PROGRAM").ok());
    NAMED.as_deref().unwrap_or(env!("CARGO_BIN_EXE_swarm"))
}

/// A command that runs a file of `scripts` with this test's lab.
pub(crate) fn script(file: &str) -> Command {
    let mut command = Command::new(root().join("scripts").join(file));
    command.env("SWARM_BIN", program());
    command.env("LAB_STATE", state());
    command.env("LAB_NAME", name());
    command
}

/// A suffix that separates the labs of tests that run at the same time: nextest starts a process
/// for each test and assigns every process a slot. Empty for the first slot, and under `cargo
/// test`.
fn slot() -> String {
    let slot = std::env::var("NEXTEST_TEST_GLOBAL_SLOT").ok().and_then(|it| it.parse::<u8>().ok());
    let letter = |slot| char::from(b'a' + slot % 26).to_string();
    slot.filter(|slot| *slot > 0).map(letter).unwrap_or_default()
}

/// The directory with the disks of the lab's hosts. Another directory and name allow two runs side
/// by side.
pub(crate) fn state() -> PathBuf {
    let dir = std::env::var("LAB_STATE").unwrap_or_else(|_| "/var/tmp/swarm-e2e".to_owned());
    PathBuf::from(dir + &slot())
}

/// The prefix of the hosts' names.
pub(crate) fn name() -> String {
    std::env::var("LAB_NAME").unwrap_or_else(|_| "swe".to_owned()) + &slot()
}

/// The directory of a host's disk, as a path on the machine that runs the tests.
pub(crate) fn disk(host: usize) -> PathBuf {
    state().join(format!("{}-h{host}", name()))
}

/// The API socket of a host, as a path on the machine that runs the tests.
pub(crate) fn socket(host: usize) -> PathBuf {
    disk(host).join("sock/swarm.sock")
}

/// The root file system of the tests' image, as a tar file.
pub(crate) fn image_tar() -> PathBuf {
    state().join("image.tar")
}

/// The path of a program that `scripts/tool.sh` can install. Returns `None`, and prints a line,
/// where that fails.
pub(crate) fn tool(name: &str) -> Option<String> {
    let fetch = || CommandOutput::from(script("tool.sh").arg(name).output().unwrap());
    // A download that fails once must not fail a run in which skipping is forbidden.
    let got = (0..2).map(|_| fetch()).find(|got| got.ok).unwrap_or_else(fetch);
    if !got.ok {
        crate::skip::skip(&format!("{name} cannot be had: {}", got.err));
    }
    got.ok.then_some(got.out)
}

/// Runs a closure in a network namespace, on a thread of its own.
pub(crate) fn in_namespace<T: Send>(name: &str, act: impl FnOnce() -> T + Send) -> T {
    let name = Path::new("/run/netns").join(name);
    let done = std::thread::scope(|scope| {
        let thread = scope.spawn(|| {
            let network = std::fs::File::open(&name).unwrap();
            nix::sched::setns(network, nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
            act()
        });
        thread.join()
    });
    done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn lab(arguments: &[&str]) -> CommandOutput {
    script("lab.sh").args(arguments).output().unwrap().into()
}

impl Lab {
    /// Removes the lab that an interrupted run may have left. The value exists before its hosts, so that they are removed even
    /// if one fails to start.
    fn empty(hosts: usize) -> Self {
        let lab = Self { hosts };
        lab.act(&["down"]);
        lab
    }

    /// Starts hosts with daemons that belong to no cluster.
    pub(crate) fn hosts(hosts: usize) -> Self {
        Self::hosts_with(hosts, &[])
    }

    /// Starts hosts as [`Self::hosts`] does, with variables for `lab.sh`.
    pub(crate) fn hosts_with(hosts: usize, variables: &[(&str, &str)]) -> Self {
        let lab = Self::empty(hosts);
        let mut made = script("lab.sh");
        made.args(["hosts", &hosts.to_string()]).envs(variables.iter().copied());
        let made = CommandOutput::from(made.output().unwrap());
        assert!(made.ok, "lab: {} {}", made.out, made.err);
        lab.load_image();
        lab
    }

    /// Starts hosts whose daemons run the given program, each with its own settings file; a test
    /// can change both.
    pub(crate) fn hosts_of(hosts: usize, program: &Path, settings: &str) -> Self {
        let lab = Self::empty(hosts);
        for host in 1..=hosts {
            std::fs::create_dir_all(disk(host)).unwrap();
            std::fs::write(disk(host).join("config.toml"), settings).unwrap();
            std::fs::write(disk(host).join("program"), program.to_str().unwrap()).unwrap();
        }
        // Every start of a daemon reads the program's path again; `dir` is the host's disk.
        let starter = state().join("starter");
        let text = "#!/bin/sh\nexport SWARM_CONFIG=$dir/config.toml\n\
                    exec \"$(cat \"$dir/program\")\" \"$@\"\n";
        std::fs::write(&starter, text).unwrap();
        let executable = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(&starter, executable).unwrap();
        let mut make = script("lab.sh");
        make.env("SWARM_BIN", &starter).args(["hosts", &hosts.to_string()]);
        let made = CommandOutput::from(make.output().unwrap());
        assert!(made.ok, "lab: {} {}", made.out, made.err);
        lab.load_image();
        lab
    }

    /// Starts hosts that have sshd but no swarm, and the laptop; `variants` is the value of `LAB_BARE` (see `lab.sh help`).
    /// Returns `None` where a program that the hosts need cannot be had.
    pub(crate) fn bare(hosts: usize, variants: &str) -> Option<Self> {
        Self::bare_with(hosts, &[("LAB_BARE", variants)])
    }

    /// Starts hosts as [`Self::bare`] does, with variables for `lab.sh`.
    pub(crate) fn bare_with(hosts: usize, variables: &[(&str, &str)]) -> Option<Self> {
        tool("sshd")?;
        let lab = Self::empty(hosts);
        let mut make = script("lab.sh");
        make.envs(variables.iter().copied()).args(["bare", &hosts.to_string()]);
        let made = CommandOutput::from(make.output().unwrap());
        assert!(made.ok, "lab: {} {}", made.out, made.err);
        Some(lab)
    }

    /// Runs a shell command on the laptop of a bare lab, in the directory that all hosts share; the command may fail.
    pub(crate) fn try_laptop(&self, line: &str) -> CommandOutput {
        let mut command = script("lab.sh");
        command.current_dir(state()).args(["laptop", "sh", "-c", line]).output().unwrap().into()
    }

    /// Runs a shell command as [`Self::try_laptop`] does; the command must succeed.
    pub(crate) fn laptop(&self, line: &str) -> String {
        let said = self.try_laptop(line);
        assert!(said.ok, "laptop: {line}: {}\n{}", said.out, said.err);
        said.out
    }

    /// Stops a host's daemon in order, and starts another program with other settings.
    pub(crate) fn replace_daemon(&self, host: usize, program: &Path, settings: &str) {
        std::fs::write(disk(host).join("config.toml"), settings).unwrap();
        std::fs::write(disk(host).join("program"), program.to_str().unwrap()).unwrap();
        let pid = || self.exec(host, &["cat", "/run/lab-swarm.pid"]).out;
        let before = pid();
        self.exec(host, &["kill", "-TERM", &before]);
        let program = program.canonicalize().unwrap();
        self.until("the other program runs", || {
            let exe = self.exec(host, &["readlink", &format!("/proc/{}/exe", pid())]).out;
            pid() != before && Path::new(&exe) == program
        });
    }

    /// A cluster of `hosts`, of which the first `managers` are managers.
    pub(crate) fn cluster(hosts: usize, managers: usize) -> Self {
        Self::cluster_with(hosts, managers, &[])
    }

    /// Starts a cluster as [`Self::cluster`] does, with variables for `lab.sh`.
    pub(crate) fn cluster_with(hosts: usize, managers: usize, with: &[(&str, &str)]) -> Self {
        let lab = Self::hosts_with(hosts, with);
        lab.form(managers);
        lab
    }

    /// Forms a cluster of the hosts, of which the first `managers` are managers.
    pub(crate) fn form(&self, managers: usize) {
        let (lab, hosts) = (self, self.hosts);
        lab.swarm(1, &["init", "--advertise-addr", "10.99.0.1"]);
        // Users may refer to the node by its host's name at once.
        assert_eq!(lab.swarm(1, &["node", "ls", "--format", "{{.Hostname}}"]), "host-1");
        for host in 2..=hosts {
            lab.join(host, if host <= managers { "manager" } else { "worker" });
        }
        lab.until("all nodes ready", || lab.ready() == hosts);
        lab.until("all managers vote", || {
            let status = lab.swarm(1, &["node", "ls", "--format", "{{.ManagerStatus}}"]);
            let managing = status.lines().filter(|line| *line == "Leader" || *line == "Reachable");
            managing.count() == managers
        });
    }

    /// Joins a host to the cluster of host 1.
    pub(crate) fn join(&self, host: usize, role: &str) {
        let token = self.swarm(1, &["join-token", "--quiet", role]);
        self.swarm(host, &["join", "--token", &token, "10.99.0.1:2377"]);
    }

    /// Starts one more host, with variables for `lab.sh`. It belongs to no cluster, and not to [`Self::hosts`].
    pub(crate) fn add(&self, host: usize, variables: &[(&str, &str)]) {
        let mut made = script("lab.sh");
        made.args(["start", &host.to_string()]).envs(variables.iter().copied());
        let made = CommandOutput::from(made.output().unwrap());
        assert!(made.ok, "lab: {} {}", made.out, made.err);
        let copy = image_tar().with_file_name("image-copy.tar").display().to_string();
        self.docker(host, &["load", "--input", &copy]);
    }

    fn load_image(&self) {
        let tar = image_tar();
        let made: CommandOutput = Command::new("sh")
            .arg("-c")
            .arg(format!("{}/scripts/lab/make-image.sh > {}", root().display(), tar.display()))
            .output()
            .unwrap()
            .into();
        assert!(made.ok, "image: {}", made.err);
        let loaded = lab(&["load", "1", tar.to_str().unwrap(), IMAGE]);
        assert!(loaded.ok, "image: {}", loaded.err);
        // All hosts get the identical image, because the swarm warns if images differ.
        let copy = tar.with_file_name("image-copy.tar").display().to_string();
        self.docker(1, &["save", "--output", &copy, IMAGE]);
        for host in 2..=self.hosts {
            self.docker(host, &["load", "--input", &copy]);
        }
    }

    /// Runs a command inside a host.
    pub(crate) fn exec(&self, host: usize, command: &[&str]) -> CommandOutput {
        self.command(host, command).output().unwrap().into()
    }

    /// A command inside a host that does not run yet.
    pub(crate) fn command(&self, host: usize, command: &[&str]) -> Command {
        let mut inside = script("lab.sh");
        inside.args(["exec", &host.to_string()]).args(command);
        inside
    }

    /// Runs a closure in the network namespace of a host, on a thread of its own.
    pub(crate) fn in_network_namespace<T: Send>(
        &self,
        host: usize,
        act: impl FnOnce() -> T + Send,
    ) -> T {
        in_namespace(&format!("{}-h{host}", name()), act)
    }

    /// Runs a command on a machine beside the hosts (10.99.0.254), which is no node.
    pub(crate) fn outside(&self, command: &[&str]) -> CommandOutput {
        let switch = format!("{}-ul", name());
        let line = ["netns", "exec", &switch];
        Command::new("ip").args(line).args(command).output().unwrap().into()
    }

    /// Runs Node with Playwright and Chromium beside the hosts (`scripts/dashboard/test.sh`), prints its output, and checks that
    /// it succeeds. Skips that if the tools cannot be installed.
    pub(crate) fn browser(&self, arguments: &[&str]) {
        let find = ["-c", "command -v chromium-headless-shell || command -v chromium"];
        if !Command::new("sh").args(find).output().unwrap().status.success() {
            crate::skip::skip(
                "this machine has no Chromium: apt-get install chromium-headless-shell",
            );
        } else if tool("node-modules").is_some() {
            let run = script("dashboard/test.sh").args(arguments).output();
            let CommandOutput { ok, out, err } = run.unwrap().into();
            println!("{out}");
            assert!(ok, "{arguments:?}: {err}");
        }
    }

    /// Runs `swarm` inside a host; the command may fail.
    pub(crate) fn try_swarm(&self, host: usize, arguments: &[&str]) -> CommandOutput {
        let mut command = vec![program()];
        command.extend_from_slice(arguments);
        self.exec(host, &command)
    }

    /// Runs `swarm` inside a host; the command must succeed.
    pub(crate) fn swarm(&self, host: usize, arguments: &[&str]) -> String {
        let said = self.try_swarm(host, arguments);
        assert!(said.ok, "host {host}: swarm {arguments:?}: {}\n{}", said.out, said.err);
        said.out
    }

    /// Runs `docker` against the host's engine; the command must succeed.
    pub(crate) fn docker(&self, host: usize, arguments: &[&str]) -> String {
        let said = self.try_docker(host, arguments);
        assert!(said.ok, "host {host}: docker {arguments:?}: {}\n{}", said.out, said.err);
        said.out
    }

    /// Runs `docker` against the host's engine; the command may fail.
    pub(crate) fn try_docker(&self, host: usize, arguments: &[&str]) -> CommandOutput {
        let mut command = vec!["docker", "-H", "unix:///run/docker.sock"];
        command.extend_from_slice(arguments);
        self.exec(host, &command)
    }

    /// Runs the stock `docker` client against a host's daemon; the command may fail.
    pub(crate) fn try_stock(&self, host: usize, arguments: &[&str]) -> CommandOutput {
        let daemon = format!("unix://{}", socket(host).display());
        self.exec(host, &[&["docker", "-H", &daemon], arguments].concat())
    }

    /// Runs the stock `docker` client against a host's daemon; the command must succeed.
    pub(crate) fn stock(&self, host: usize, arguments: &[&str]) -> String {
        let said = self.try_stock(host, arguments);
        assert!(said.ok, "host {host}: docker {arguments:?}: {}\n{}", said.out, said.err);
        said.out
    }

    /// Sends a request to a host's API with `curl`, and returns the response.
    pub(crate) fn curl(&self, host: usize, path: &str, more: &[&str]) -> String {
        let (socket, url) = (socket(host).display().to_string(), format!("http://localhost{path}"));
        let line = ["curl", "-s", "--unix-socket", &socket, &url];
        self.exec(host, &[&line[..], more].concat()).out
    }

    /// Runs a command of `lab.sh` such as `kill`, `cut` or `partition`; the command must succeed.
    pub(crate) fn act(&self, arguments: &[&str]) {
        let said = lab(arguments);
        assert!(said.ok, "lab {arguments:?}: {} {}", said.out, said.err);
    }

    /// The number of ready nodes, as host 1 reports it.
    pub(crate) fn ready(&self) -> usize {
        self.ready_by(1)
    }

    /// The number of ready nodes, as a host reports it.
    pub(crate) fn ready_by(&self, host: usize) -> usize {
        let is_ready = |node: &&ApiNode| {
            node.status.state == "ready" && node.description.machine.degraded.is_empty()
        };
        Self::list(host, "/nodes").iter().filter(is_ready).count()
    }

    /// The running and the desired replicas of a service (`3/3`), as a host reports them.
    pub(crate) fn replicas(&self, by: usize, service: &str) -> String {
        let services: Vec<ApiService> = Self::list(by, "/services?status=true");
        let found = services.into_iter().find(|it| it.spec.name == service);
        found.map(|it| it.progress.unwrap()).unwrap_or_default()
    }

    /// Requests a list from a host's daemon without starting a client. The list is empty if the request fails.
    fn list<T: DeserializeOwned>(host: usize, path: &str) -> Vec<T> {
        // The host's default socket also serves a daemon that a package has installed.
        let pid = std::fs::read_to_string(disk(host).join("pid")).unwrap_or_default();
        let socket = PathBuf::from(format!("/proc/{}/root/run/swarm/swarm.sock", pid.trim()));
        match request(&socket, &format!("GET {path}"), "", None) {
            Ok(reply) if reply.status == 200 => serde_json::from_value(reply.body).unwrap(),
            _ => Vec::new(),
        }
    }

    /// Creates a service that serves its host name over HTTP, and waits until it converges.
    pub(crate) fn web(&self, by: usize, name: &str, replicas: usize, more: &[&str]) {
        let replicas = replicas.to_string();
        let mut arguments = vec!["service", "create", "--name", name, "--replicas", &replicas];
        arguments.extend_from_slice(more);
        arguments.extend_from_slice(&[
            IMAGE,
            "sh",
            "-c",
            "hostname > /www/index.html; exec httpd -f -p 80 -h /www",
        ]);
        self.swarm(by, &arguments);
    }

    /// Sends a request directly to a host's engine. The `docker` client would need 20 times the CPU time, and tests poll
    /// often.
    fn engine(host: usize, path: &str) -> Option<Value> {
        let socket = disk(host).join("sock/docker.sock");
        let reply = request(&socket, &format!("GET {path}"), "", None).ok()?;
        (reply.status == 200).then_some(reply.body)
    }

    /// The containers of a host with a label, as `docker inspect` describes them: the running ones,
    /// unless `more` asks for all.
    fn inspect(host: usize, label: &str, more: &str) -> Vec<Value> {
        let filters = json!({ "label": [label] });
        let list = Self::engine(host, &format!("/containers/json?filters={filters}{more}"));
        // A container may end between the list and its inspection.
        let ids = list.iter().flat_map(|list| list.as_array().into_iter().flatten());
        let one = |it: &Value| Self::engine(host, &format!("/containers/{}/json", text(&it["Id"])));
        ids.filter_map(one).collect()
    }

    /// The running containers of a service on a host: id, and process id with start time.
    pub(crate) fn containers(&self, host: usize, service: &str) -> Vec<(String, String)> {
        let all = Self::inspect(host, &format!("com.docker.swarm.service.name={service}"), "");
        let life =
            |it: &Value| format!("{} {}", it["State"]["Pid"], text(&it["State"]["StartedAt"]));
        let mut containers: Vec<_> = all.iter().map(|it| (text(&it["Id"]), life(it))).collect();
        containers.sort();
        containers
    }

    /// The number of a service's containers on a host that run and are not paused.
    pub(crate) fn writers(&self, host: usize, service: &str) -> usize {
        // The engine may not know of a pause, and may hang if it is asked about a paused container.
        let is_frozen = |id: String| {
            let states = [("freezer", "freezer.state", "FROZEN\n"), ("", "cgroup.freeze", "1\n")];
            states.into_iter().any(|(hierarchy, file, frozen)| {
                let hosts = std::fs::read_dir(Path::new("/sys/fs/cgroup").join(hierarchy));
                hosts.into_iter().flatten().flatten().any(|it| {
                    std::fs::read(it.path().join(&id).join(file))
                        .is_ok_and(|state| state == frozen.as_bytes())
                })
            })
        };
        let filters = json!({ "label": [format!("com.docker.swarm.service.name={service}")] });
        let list = Self::engine(host, &format!("/containers/json?filters={filters}"));
        let all = list.iter().flat_map(|list| list.as_array().into_iter().flatten());
        all.filter(|it| it["State"] == "running" && !is_frozen(text(&it["Id"]))).count()
    }

    /// Stops a host's daemon as systemd does when the host shuts down.
    pub(crate) fn shut_down_daemon(&self, host: usize) {
        let systemctl = "printf '#!/bin/sh\necho stopping\n' >/run/bin/systemctl";
        let shutdown = format!(
            "mkdir -p /run/systemd/system; {systemctl}; chmod +x /run/bin/systemctl; kill $(cat /run/lab-swarm.pid)"
        );
        std::fs::write(disk(host).join("stop-daemon"), "").unwrap();
        assert!(self.exec(host, &["sh", "-c", &shutdown]).ok);
    }

    /// All containers of a service on the hosts.
    pub(crate) fn all_containers(&self, hosts: &[usize], service: &str) -> Vec<(String, String)> {
        hosts.iter().flat_map(|host| self.containers(*host, service)).collect()
    }

    /// All containers of tasks on the hosts 1 to n by id, stopped ones included.
    pub(crate) fn container_identities(&self, hosts: usize) -> BTreeMap<String, ContainerIdentity> {
        let all = (1..=hosts)
            .flat_map(|host| Self::inspect(host, "com.docker.swarm.task.id", "&all=true"));
        let lives = all.map(|it| {
            let label = |name| text(&it["Config"]["Labels"][format!("com.docker.swarm.{name}")]);
            let (pid, started) = (it["State"]["Pid"].to_string(), text(&it["State"]["StartedAt"]));
            let life = ContainerIdentity {
                pid,
                started,
                task: label("task.id"),
                service: label("service.name"),
            };
            (text(&it["Id"]), life)
        });
        lives.collect()
    }

    /// The addresses of a service's running tasks, read from their containers on the hosts.
    pub(crate) fn addresses(&self, hosts: &[usize], service: &str) -> Vec<String> {
        let label = format!("com.docker.swarm.service.name={service}");
        let all = hosts.iter().flat_map(|host| Self::inspect(*host, &label, ""));
        let mut found: Vec<String> = all
            .map(|it| {
                let networks = it["NetworkSettings"]["Networks"].as_object();
                networks.into_iter().flatten().map(|(_, it)| text(&it["IPAddress"])).collect()
            })
            .collect();
        found.sort();
        found
    }

    /// The addresses to which a name resolves inside a service's container on a host.
    pub(crate) fn resolve(&self, host: usize, service: &str, name: &str) -> Vec<String> {
        let Some((id, _)) = self.containers(host, service).into_iter().next() else {
            return Vec::new();
        };
        let said = self.try_docker(host, &["exec", &id, "nslookup", name]);
        // busybox prints the server first ("Address: 10.0.0.2:53"), then one line per answer.
        let mut found: Vec<_> = said
            .out
            .lines()
            .skip_while(|line| !line.starts_with("Name:"))
            .filter_map(|line| line.strip_prefix("Address"))
            .filter_map(|line| line.split_once(": ").map(|(_, addr)| addr.trim().to_owned()))
            .collect();
        found.sort();
        found.dedup();
        found
    }

    /// The list of nodes, the status and the end of every host's log, for a failure's message.
    fn diagnostics(&self) -> String {
        let mut text =
            [&["node", "ls"][..], &["status"]].map(|it| self.try_swarm(1, it).out + "\n").concat();
        for host in 1..=self.hosts {
            let log = self.log(host);
            let mut tail: Vec<_> = log.lines().rev().take(15).collect();
            tail.reverse();
            text = format!("{text}--- host {host}\n{}\n", tail.join("\n"));
        }
        text
    }

    /// The log of a host's daemon.
    pub(crate) fn log(&self, host: usize) -> String {
        lab(&["log", &host.to_string()]).out
    }

    /// Waits until something is true, and returns how long that took. It does not back off, which would blur the result.
    #[expect(clippy::disallowed_methods, reason = "a figure for people, in real time")]
    pub(crate) fn time(&self, what: &str, mut is_true: impl FnMut() -> bool) -> Duration {
        let began = Instant::now();
        self.poll(what, MIN_POLL_INTERVAL, || is_true().then_some(()));
        began.elapsed()
    }

    /// Waits until a condition is true; fails the test after 60 seconds.
    pub(crate) fn until(&self, what: &str, mut is_true: impl FnMut() -> bool) {
        self.until_some(what, || is_true().then_some(()));
    }

    /// Polls until there is a value, and returns it; fails the test after 60 seconds. Use it where a second read could fail,
    /// such as `docker exec` in a container that a standby copy pauses.
    pub(crate) fn until_some<T>(&self, what: &str, read: impl FnMut() -> Option<T>) -> T {
        self.poll(what, MAX_POLL_INTERVAL, read)
    }

    #[expect(clippy::disallowed_methods, reason = "a limit for a test that fails, in real time")]
    fn poll<T>(
        &self,
        what: &str,
        max_interval: Duration,
        mut read: impl FnMut() -> Option<T>,
    ) -> T {
        let deadline = Instant::now() + Duration::from_secs(60);
        let mut interval = MIN_POLL_INTERVAL;
        loop {
            if let Some(value) = read() {
                return value;
            }
            if Instant::now() > deadline {
                panic!("did not come true: {what}\n{}", self.diagnostics());
            }
            sleep(interval);
            interval = max_interval.min(interval * 3 / 2);
        }
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        let said = lab(&["down"]);
        // A second panic would abort the process, and hide the first one.
        assert!(said.ok || std::thread::panicking(), "lab down: {}", said.err);
    }
}
