//! Uses secrets in every possible way, and then searches for them everywhere.
//!
//! The search covers plain text, base 64 (at any offset, both alphabets) and hex. It includes all
//! files of all hosts (state, engine, logs, `/run`), the environment and command lines of their
//! processes, and all printed output. The test names every place where a secret is allowed.

use std::collections::BTreeSet;
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use aho_corasick::{AhoCorasick, AhoCorasickKind};
use serde_json::json;

use crate::lab::{Lab, disk};
use crate::registry::{ADDRESS, Registry, RegistryBuilder};

const ALPHABET: [&str; 2] = [
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/",
    "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_",
];
/// Larger files contain only images and their layers.
const MAX_SCANNED_FILE_BYTES: u64 = 256 << 20;

/// The values that must not be found, in all forms that each may take, with their names.
#[derive(Default)]
struct Canaries(Vec<(String, Vec<u8>)>);

impl Canaries {
    fn add(&mut self, name: &str, value: &[u8]) {
        assert!(value.len() >= 16, "{name}: {} bytes are found by chance", value.len());
        let hex = |digits: &str| {
            let digits = digits.as_bytes();
            let pair = |byte: &u8| [digits[usize::from(byte >> 4)], digits[usize::from(byte & 15)]];
            value.iter().flat_map(pair).collect::<Vec<u8>>()
        };
        let mut forms = vec![
            ("as it is", value.to_vec()),
            ("in hex", hex("0123456789abcdef")),
            ("in hex", hex("0123456789ABCDEF")),
        ];
        for alphabet in ALPHABET {
            forms.extend((0..3).map(|offset| ("in base 64", base64(value, offset, alphabet))));
        }
        self.0.extend(forms.into_iter().map(|(how, form)| (format!("{name} {how}"), form)));
    }

    /// A search for all forms at once: a pass for each takes minutes.
    fn search(&self) -> Search {
        let mut automaton = AhoCorasick::builder();
        automaton.kind(Some(AhoCorasickKind::DFA));
        let (names, forms): (Vec<_>, Vec<_>) = self.0.iter().cloned().unzip();
        Search { automaton: automaton.build(forms).unwrap(), names }
    }
}

struct Search {
    automaton: AhoCorasick,
    names: Vec<String>,
}

impl Search {
    /// The names of the values that some bytes contain.
    fn within(&self, bytes: &[u8]) -> BTreeSet<&str> {
        let found = self.automaton.find_overlapping_iter(bytes);
        found.map(|found| self.names[found.pattern().as_usize()].as_str()).collect()
    }
}

/// The characters of a value's base 64 that do not depend on the bytes around the value, for a
/// value that begins at this offset.
fn base64(value: &[u8], offset: usize, alphabet: &str) -> Vec<u8> {
    let whole = &value[(3 - offset) % 3..];
    let triples = whole.as_chunks::<3>().0.iter();
    let letters = triples.flat_map(|triple| {
        let bits = u32::from_be_bytes([0, triple[0], triple[1], triple[2]]);
        [18, 12, 6, 0].map(|shift| alphabet.as_bytes()[(bits >> shift) as usize & 63])
    });
    letters.collect()
}

fn random(kind: &str) -> String {
    use std::io::Read as _;
    let mut bytes = [0; 16];
    std::fs::File::open("/dev/urandom").unwrap().read_exact(&mut bytes).unwrap();
    format!("canary-{kind}-{}", bytes.map(|byte| format!("{byte:02x}")).concat())
}

/// The output of all commands that should print no secret.
#[derive(Default)]
struct Printed(Vec<(String, String)>);

impl Printed {
    fn swarm(&mut self, lab: &Lab, host: usize, line: &[&str]) -> String {
        let said = lab.try_swarm(host, line);
        self.0.push((format!("swarm {line:?}"), format!("{}\n{}", said.out, said.err)));
        assert!(said.ok, "swarm {line:?}: {}", said.err);
        said.out
    }

    fn docker(&mut self, lab: &Lab, host: usize, line: &[&str]) {
        let api = format!("unix://{}", crate::lab::socket(host).display());
        let said = lab.exec(host, &[&["docker", "-H", &api], line].concat());
        assert!(said.ok, "docker {line:?}: {}", said.err);
        self.0.push((format!("docker {line:?}"), format!("{}\n{}", said.out, said.err)));
    }
}

/// Lists the files below a directory, without sockets, devices, links and the kernel's files.
fn files(dir: &Path, found: &mut Vec<PathBuf>) {
    let Ok(entries) = std::fs::read_dir(dir) else { return };
    for entry in entries.flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        let path = entry.path();
        if kind.is_dir() {
            files(&path, found);
        } else if kind.is_file() && !kind.is_socket() {
            found.push(path);
        }
    }
}

/// The directories of a host that may contain data of the swarm.
fn directories_to_scan(host: usize) -> Vec<PathBuf> {
    let disk = disk(host);
    let pid = std::fs::read_to_string(disk.join("pid")).unwrap();
    vec![disk, PathBuf::from(format!("/proc/{}/root/run", pid.trim()))]
}

/// Returns the locations of leaked values, as `file: name form`, and the number of files that legitimately contain a
/// value.
fn scan(
    lab: &Lab,
    canaries: &Canaries,
    hosts: usize,
    belongs: impl Fn(&Path, &str) -> bool,
) -> (BTreeSet<String>, usize) {
    let (search, mut leaks) = (canaries.search(), BTreeSet::new());
    let (mut read, mut at_home) = (0, 0);
    for host in 1..=hosts {
        let mut all = Vec::new();
        directories_to_scan(host).iter().for_each(|place| files(place, &mut all));
        for path in all {
            let small = path.metadata().is_ok_and(|meta| meta.len() <= MAX_SCANNED_FILE_BYTES);
            let Some(bytes) = small.then(|| std::fs::read(&path).ok()).flatten() else { continue };
            read += 1;
            for name in search.within(&bytes) {
                if belongs(&path, name) {
                    at_home += 1;
                } else {
                    leaks.insert(format!("host {host} {}: {name}", path.display()));
                }
            }
        }
        let line = "for it in /proc/[0-9]*; do cat $it/environ $it/cmdline 2>/dev/null; done";
        let said = lab.exec(host, &["sh", "-c", line]);
        for name in search.within(said.out.as_bytes()) {
            leaks.insert(format!("host {host}, environment or arguments: {name}"));
        }
    }
    assert!(read > 20 * hosts, "only {read} files were read");
    (leaks, at_home)
}

/// Whether a file is a task's own copy of a secret: a file in memory for the container only.
fn is_task_file(path: &Path) -> bool {
    let text = path.to_string_lossy();
    text.contains("/root/run/swarm/tasks/") && text.contains("/secrets/")
}

/// A lab in which secrets are used.
struct Scenario {
    lab: Lab,
    canaries: Canaries,
    printed: Printed,
    /// The user's files, which belong to no host.
    outside: tempfile::TempDir,
    secret: String,
    passphrase: String,
}

#[test]
fn secrets_do_not_leak() {
    // The limits permit core files, so that only the daemon itself can prevent them.
    let unlimited = nix::sys::resource::RLIM_INFINITY;
    let cores = nix::sys::resource::Resource::RLIMIT_CORE;
    nix::sys::resource::setrlimit(cores, unlimited, unlimited).unwrap();
    let mut story = Scenario {
        // The daemons log everything that they can.
        lab: Lab::cluster_with(4, 3, &[("SWARM_LOG", "debug,swarm=trace")]),
        canaries: Canaries::default(),
        printed: Printed::default(),
        outside: tempfile::tempdir().unwrap(),
        secret: random("secret"),
        passphrase: random("passphrase"),
    };
    story.canaries.add("secret", story.secret.as_bytes());
    story.canaries.add("backup passphrase", story.passphrase.as_bytes());
    let _registries = story.run_tasks();
    let key = story.create_keys();
    story.back_up();
    story.compact_and_kill();
    story.crash_the_first_manager(&key);
    run_all_read_commands(&story.lab, &mut story.printed);
    let Scenario { lab, canaries, printed, .. } = &story;
    let search = canaries.search();
    for (what, text) in &printed.0 {
        assert_eq!(search.within(text.as_bytes()), BTreeSet::new(), "{what} printed it");
    }
    let belongs = |path: &Path, name: &str| name.starts_with("secret as") && is_task_file(path);
    let (leaks, at_home) = scan(lab, canaries, 4, belongs);
    assert!(leaks.is_empty(), "{leaks:#?}");
    // The search does find permitted copies: three tasks of `web` with three copies each, and
    // `pulled` with one.
    assert!(at_home >= 10, "only {at_home} of the tasks' own copies were seen");

    // Once no task uses the secrets any more, they are found nowhere.
    lab.swarm(2, &["service", "rm", "web", "pulled"]);
    lab.until("the secrets are free", || lab.try_swarm(2, &["secret", "rm", "one", "two"]).ok);
    lab.until("their files are gone", || {
        let left = |host| lab.exec(host, &["sh", "-c", "ls /run/swarm/tasks | wc -l"]).out != "0";
        !(1..=4).any(left)
    });
    let (leaks, _) = scan(lab, canaries, 4, |_, _| false);
    assert!(leaks.is_empty(), "{leaks:#?}");
}

impl Scenario {
    /// Creates secrets with each client, and uses them in tasks, during an update and a rollback,
    /// and with an image that requires a password.
    fn run_tasks(&mut self) -> Vec<Registry> {
        let lab = &self.lab;
        let api = format!("docker -H unix://{}", crate::lab::socket(1).display());
        for (client, name) in [(crate::lab::program(), "one"), (api.as_str(), "two")] {
            // The secret is an argument of this shell only, which ends with the command.
            let line = format!("printf %s '{}' | {client} secret create {name} -", self.secret);
            assert!(lab.exec(1, &["sh", "-c", &line]).ok);
        }
        let password = random("password");
        self.canaries.add("registry password", password.as_bytes());
        let auth = swarm_domain::text::base64::encode(format!("me:{password}").as_bytes());
        let arch = lab.docker(1, &["version", "--format", "{{.Server.Arch}}"]);
        let registry =
            |host| RegistryBuilder::default().login(&auth).image("private", &arch).open(lab, host);
        let registries = (1..=4).map(registry).collect();
        let config = json!({"auths": {ADDRESS: {"auth": auth}}}).to_string();
        std::fs::write(self.outside.path().join("config.json"), config).unwrap();

        let more = ["--secret", "one", "--secret", "source=one,target=again,mode=0400"];
        lab.web(1, "web", 2, &[&more[..], &["--secret", "source=two,target=/opt/two"]].concat());
        let config = format!("DOCKER_CONFIG={}", self.outside.path().display());
        let image = format!("{ADDRESS}/private:1");
        let create =
            ["env", &config, crate::lab::program(), "service", "create", "--name", "pulled"];
        let more = ["--with-registry-auth", "--secret", "two", &image, "sleep", "inf"];
        let said = lab.exec(1, &[&create[..], &more].concat());
        assert!(said.ok, "{}", said.err);
        self.printed.0.push(("service create".to_owned(), said.out + &said.err));
        let reads = |host: usize, path: &str| {
            let first = lab.containers(host, "web").pop();
            first.map(|(id, _)| lab.try_docker(host, &["exec", &id, "cat", path]).out)
        };
        for path in ["/run/secrets/one", "/run/secrets/again", "/opt/two"] {
            let read = (1..=4).find_map(|host| reads(host, path));
            assert_eq!(read.as_ref(), Some(&self.secret), "{path}");
        }
        self.printed.swarm(lab, 2, &["service", "update", "--env-add", "A=1", "web"]);
        self.printed.swarm(lab, 2, &["service", "rollback", "web"]);
        self.printed.swarm(lab, 2, &["service", "scale", "web=3"]);
        registries
    }

    /// Creates unlock keys and join tokens; returns the valid unlock key.
    fn create_keys(&mut self) -> String {
        let lab = &self.lab;
        lab.swarm(1, &["update", "--autolock"]);
        let first = lab.swarm(1, &["unlock-key", "--quiet"]);
        let newer = lab.swarm(1, &["unlock-key", "--rotate", "--quiet"]);
        for (name, text) in [("unlock key", &first), ("newer unlock key", &newer)] {
            self.canaries.add(name, text.strip_prefix("SWMKEY-1-").unwrap().as_bytes());
        }
        for role in ["worker", "manager"] {
            let token = lab.swarm(1, &["join-token", "--quiet", role]);
            let secret = token.rsplit('-').next().unwrap();
            self.canaries.add(&format!("{role} token"), secret.as_bytes());
        }
        newer
    }

    /// Creates a backup, and reads from it the cluster's own keys, which the search must not find
    /// elsewhere.
    fn back_up(&mut self) {
        let pass = self.outside.path().join("pass");
        std::fs::write(&pass, &self.passphrase).unwrap();
        let backup = self.outside.path().join("canary.swarm");
        let (pass, file) = (pass.display().to_string(), backup.display().to_string());
        for command in ["create", "verify"] {
            let line = ["backup", command, "--passphrase-file", &pass, &file];
            self.printed.swarm(&self.lab, 1, &line);
        }
        let sealed = std::fs::read(&backup).unwrap();
        let (_, state) = swarm_raft::archive::read(&sealed, self.passphrase.as_bytes()).unwrap();
        let cluster = state.cluster.clone().unwrap();
        self.canaries.add("token key", cluster.token_key.expose());
        let key = cluster.autolock.key.as_ref().unwrap();
        self.canaries.add("newer unlock key's bytes", key.expose());
        let pem = String::from_utf8(cluster.authority.key_pem.expose().to_vec()).unwrap();
        let body: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
        // The first 48 characters only name the key type P-256: every node's key begins with them.
        self.canaries.add("root key in its file", &body.as_bytes()[48..88]);
        self.canaries.add("root key", &swarm_domain::text::base64::decode(&body).unwrap());
        let found = self.canaries.search();
        assert_eq!(found.within(&sealed), BTreeSet::new(), "the backup is sealed");
        let secret = self.secret.as_bytes();
        assert!(state.secrets.values().any(|it| it.data.expose() == secret));
    }

    /// Compacts the log, and kills an agent.
    fn compact_and_kill(&self) {
        let (lab, payload) = (&self.lab, self.outside.path().join("payload"));
        std::fs::write(&payload, vec![b'x'; 400_000]).unwrap();
        for number in 0..48 {
            let name = format!("c{number}");
            lab.swarm(1, &["config", "create", &name, &payload.display().to_string()]);
        }
        lab.until("a snapshot took the place of entries", || {
            lab.exec(1, &["sh", "-c", "ls /var/lib/swarm/raft*/snapshots | wc -l"]).out != "0"
        });
        lab.act(&["kill", "4", "daemon"]);
        lab.act(&["start", "4", "daemon"]);
        lab.until("the worker is back", || lab.ready() == 4);
    }

    /// Crashes a manager, which must leave no core file and restart locked.
    fn crash_the_first_manager(&mut self, key: &str) {
        let lab = &self.lab;
        let pid = lab.exec(1, &["cat", "/run/lab-swarm.pid"]).out;
        let limits = lab.exec(1, &["cat", &format!("/proc/{pid}/limits")]).out;
        let cores = limits.lines().find(|line| line.starts_with("Max core file size")).unwrap();
        let numbers: Vec<_> = cores.split_whitespace().skip(4).take(2).collect();
        assert_eq!(numbers, ["0", "0"], "{cores}");
        let cwd = std::fs::read_link(format!("/proc/{}/cwd", outside_pid(&pid))).unwrap();
        let listed = || -> BTreeSet<_> {
            std::fs::read_dir(&cwd).unwrap().flatten().map(|it| it.file_name()).collect()
        };
        let before = listed();
        assert!(lab.exec(1, &["kill", "-ABRT", &pid]).ok);
        lab.until("the manager that crashed is locked", || {
            lab.try_swarm(1, &["info"]).out.contains("locked")
        });
        let fresh: Vec<_> = listed().difference(&before).cloned().collect();
        assert!(fresh.is_empty(), "a core file: {fresh:?}");
        let wrong = lab.exec(
            1,
            &["sh", "-c", &format!("echo SWMKEY-1-wrong | {} unlock", crate::lab::program())],
        );
        self.printed.0.push(("unlock with a wrong key".to_owned(), wrong.out + &wrong.err));
        // The key comes from a file, because a key in the arguments would appear in a command line.
        let file = self.outside.path().join("key");
        std::fs::write(&file, key).unwrap();
        let line = format!("{} unlock < {}", crate::lab::program(), file.display());
        let opened = lab.exec(1, &["sh", "-c", &line]);
        assert!(opened.ok, "{}", opened.err);
        lab.until("the manager is back", || lab.ready() == 4);
    }
}

/// The process id of host 1's daemon on the machine that runs the tests.
fn outside_pid(inside: &str) -> u32 {
    let of = |entry: std::fs::DirEntry| {
        let pid: u32 = entry.file_name().to_str()?.parse().ok()?;
        let status = std::fs::read_to_string(entry.path().join("status")).ok()?;
        let numbers = status.lines().find_map(|line| line.strip_prefix("NSpid:"))?;
        let mut numbers = numbers.split_whitespace().rev();
        let nested = numbers.next() == Some(inside) && numbers.next().is_some();
        let name = status.lines().next()?.ends_with("swarm");
        (nested && name).then_some(pid)
    };
    let mut found = std::fs::read_dir("/proc").unwrap().flatten().filter_map(of);
    found.next().unwrap()
}

/// Runs every command that displays something, with this project's client, Docker's client and the
/// bare API.
fn run_all_read_commands(lab: &Lab, printed: &mut Printed) {
    for line in [
        &["service", "inspect", "web", "pulled"][..],
        &["service", "inspect", "--pretty", "web"],
        &["service", "ps", "--no-trunc", "web"],
        &["service", "ls"],
        &["secret", "inspect", "one", "two"],
        &["secret", "ls"],
        &["config", "ls"],
        &["node", "ls"],
        &["node", "inspect", "self"],
        &["node", "ps", "self"],
        &["info"],
        &["version"],
        &["policy", "show"],
        &["ca"],
    ] {
        printed.swarm(lab, 1, line);
    }
    let events = lab.exec(1, &["timeout", "2", crate::lab::program(), "events", "--since", "1h"]);
    printed.0.push(("swarm events".to_owned(), events.out + &events.err));
    for line in [
        &["service", "inspect", "web"][..],
        &["secret", "inspect", "one"],
        &["service", "ps", "web"],
        &["node", "inspect", "self"],
        &["info"],
    ] {
        printed.docker(lab, 1, line);
    }
    for host in 1..=4 {
        for id in lab.docker(host, &["ps", "--all", "--quiet"]).lines() {
            printed.0.push(("docker inspect".to_owned(), lab.docker(host, &["inspect", id])));
        }
    }
    for path in [
        "/services",
        "/tasks",
        "/secrets",
        "/configs",
        "/nodes",
        "/info",
        "/x/v1/status",
        "/metrics",
        "/readyz",
    ] {
        printed.0.push((path.to_owned(), lab.curl(1, path, &[])));
    }
}
