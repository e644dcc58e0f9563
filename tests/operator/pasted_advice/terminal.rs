//! A shell in front of the simulated cluster, whose manager is `n1` and whose workers are `n2` and `n3`.

mod dashboard;
mod identity_provider;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, from_value, json};
use swarm_api::RemoteApi;
use swarm_app::App;
use swarm_app::fixtures::FixedManager;
use swarm_cli::ProgramMode;
use swarm_client::Client;
use swarm_client::address::Address;
use swarm_domain::cluster::{RootRotation, TrustBundle};
use swarm_domain::git_source::GitPauseReason;
use swarm_domain::node::outage::SilentNodeProbe;
use swarm_domain::node::{ManagerStatus, Membership, Role};
use swarm_domain::text::shell;
use swarm_domain::{Node, RaftId};
use swarm_state::fixtures::put;
use swarm_state::{Change, Object, Precondition, State};
use tokio::net::UnixListener;
use tokio::runtime::Runtime;

use self::identity_provider::SimulatedProvider;
use super::advice_cases::Terminal;
use crate::Operator;
use crate::commands::Command;
use crate::git_sources::SimulatedGit;
use crate::hosts::{HOSTS, host_id, host_name};
use crate::one_offs::OneOffClient;

/// The paused clock jumps to the next timer whenever a socket is awaited, so a short timer keeps requests from timing out.
const TICK: Duration = Duration::from_millis(40);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(400);

/// The arguments that a shell passes to `swarm` for a command line.
pub(crate) fn shell_words(line: &str, folder: &Path) -> Vec<OsString> {
    let script = format!("swarm() {{ printf '%s\\0' swarm \"$@\"; }}; {line}");
    let output = std::process::Command::new("sh")
        .args(["-c", &script])
        .current_dir(folder)
        .output()
        .unwrap();
    String::from_utf8(output.stdout).unwrap().split_terminator('\0').map(OsString::from).collect()
}

pub(crate) struct SimulatedTerminal {
    pub(crate) operator: Operator,
    pub(crate) git: Arc<SimulatedGit>,
    api: Option<RemoteApi>,
    accounts: Vec<String>,
    folder: tempfile::TempDir,
    /// Whether `swarm` runs as a process, which is slower but has its own directory, contexts and standard input.
    is_shell: bool,
    runtime: Runtime,
}

impl SimulatedTerminal {
    pub(crate) fn start() -> Self {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        let operator = runtime.block_on(async {
            let operator = Operator::with_csi_plugin(0).await;
            let mut state = State::clone(&operator.cluster.view());
            for host in 0..HOSTS {
                let mut node = Node::clone(state.node(host_id(host)).unwrap());
                if host == 0 {
                    let addr = (node.status.addr.unwrap(), 2377).into();
                    node.manager = Some(ManagerStatus {
                        raft_id: RaftId(1),
                        addr,
                        membership: Membership::Voter,
                        silent: false,
                    });
                } else {
                    node.spec.role = Role::Worker;
                }
                state.nodes.insert(node.id, Arc::new(node));
            }
            operator.cluster.replace_state(state);
            operator
        });
        let git = Arc::new(SimulatedGit {
            env: operator.cluster.env.clone(),
            history: Default::default(),
        });
        let mut terminal = Self {
            operator,
            git,
            api: None,
            accounts: Vec::new(),
            is_shell: false,
            folder: tempfile::tempdir().unwrap(),
            runtime,
        };
        terminal.serve();
        terminal
    }

    pub(crate) fn socket(&self, user: &str) -> PathBuf {
        self.folder.path().join(format!("{}.sock", if user.is_empty() { "root" } else { user }))
    }

    /// Starts the API of the current leader.
    fn serve(&mut self) {
        let (_runtime, cluster) = (self.runtime.enter(), &self.operator.cluster);
        if cluster.view().stacks.is_empty() {
            swarm_controllers::start_stack_history(&cluster.app());
        }
        swarm_controllers::start_git_polling(&cluster.app(), Arc::<SimulatedGit>::clone(&self.git));
        std::fs::remove_file(self.socket("root")).ok();
        let socket = UnixListener::bind(self.socket("root")).unwrap();
        self.api = Some(RemoteApi::for_app(
            App { oidc_client: Arc::new(SimulatedProvider), ..cluster.app() },
            FixedManager::new(host_id(0), &cluster.store()),
            socket,
        ));
        self.accounts.iter().for_each(|name| self.serve_account(name));
    }

    /// Returns `None` if the work does not end.
    pub(crate) fn complete<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let ticks = async {
            for _ in 0..COMMAND_TIMEOUT.as_millis() / TICK.as_millis() {
                self.operator.cluster.env.clock.sleep(TICK).await;
            }
        };
        self.runtime.block_on(async {
            tokio::select! { biased; done = work => Some(done), () = ticks => None }
        })
    }

    /// Creates an account with a certificate.
    async fn add_account(&self, name: &str) {
        let client = Client::new(Address::Socket(self.socket("root")));
        client.create_account(&from_value(json!({"Name": name})).unwrap()).await.unwrap();
        client.issue_key(name, &from_value(json!({"Kind": "certificate"})).unwrap()).await.unwrap();
    }

    /// Serves a socket whose clients have the certificate of an account.
    fn serve_account(&self, name: &str) {
        let _runtime = self.runtime.enter();
        std::fs::remove_file(self.socket(name)).ok();
        let (socket, api) =
            (UnixListener::bind(self.socket(name)).unwrap(), self.api.clone().unwrap());
        let certificate = name.as_bytes().to_vec();
        self.operator.cluster.app().scope.spawn("account", async move {
            while let Ok((stream, _)) = socket.accept().await {
                api.serve(
                    stream,
                    ([127, 0, 0, 1], 1).into(),
                    Some(&certificate),
                    Default::default(),
                );
            }
        });
    }

    /// Runs a `swarm` command beside others. Returns whether it has succeeded, and its output.
    pub(crate) async fn run_concurrently(&self, user: &str, line: &str) -> (bool, String) {
        let Ok(ProgramMode::Command(command)) =
            swarm_cli::parse(shell_words(line, self.folder.path()))
        else {
            panic!("no command: {line}");
        };
        let (output, socket) = (tempfile::NamedTempFile::new().unwrap(), self.socket(user));
        let status = Box::pin(swarm_cli::fixtures::run(*command, &socket, output.as_file())).await;
        (status.unwrap() == 0, std::fs::read_to_string(output.path()).unwrap())
    }

    /// Runs a program as a process. Both clients get the user's socket.
    fn run_program(&self, user: &str, line: &str) -> (bool, String) {
        let output = tempfile::NamedTempFile::new().unwrap();
        let programs = Path::new(env!("CARGO_BIN_EXE_swarm")).parent().unwrap().display();
        let mut child = std::process::Command::new("sh")
            .args(["-c", &format!("exec {line} 2>&1 </dev/null")])
            .current_dir(self.folder.path())
            .env_clear()
            .env("DOCKER_HOST", format!("unix://{}", self.socket(user).display()))
            .env("DOCKER_CONFIG", self.folder.path())
            .env("SWARM_SOCKET", self.socket(user))
            .env("HOME", self.folder.path())
            .env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()))
            .stdout(output.reopen().unwrap())
            .spawn()
            .unwrap();
        self.complete(async {
            while child.try_wait().unwrap().is_none() {
                // The program needs real time, which the paused clock must not outrun.
                std::thread::sleep(TICK);
                self.operator.cluster.env.clock.sleep(TICK).await;
            }
        });
        child.kill().ok();
        (child.wait().unwrap().success(), std::fs::read_to_string(output.path()).unwrap())
    }

    /// Cuts a host off from the manager, whose probes it still answers.
    async fn silence(&self, host: usize) {
        let cluster = &self.operator.cluster;
        cluster.cut_off_from_managers(host);
        let probe = |network| SilentNodeProbe { node: host_id(host), network, responds: true };
        let probes = cluster.view().networks.values().map(|it| probe(it.id)).collect();
        let mut node = Node::clone(cluster.view().node(host_id(0)).unwrap());
        node.description.as_mut().unwrap().connectivity.silent_nodes = probes;
        cluster.commit(vec![put(node, Precondition::Any)]).await;
    }

    /// Records a promoted node as a member of Raft that has not caught up.
    async fn add_learner(&self, host: usize) {
        let state = self.operator.cluster.view();
        let mut node = Node::clone(state.node(host_id(host)).unwrap());
        let (addr, membership) = ((node.status.addr.unwrap(), 2377).into(), Membership::Learner);
        node.manager = Some(ManagerStatus { raft_id: RaftId(2), addr, membership, silent: false });
        self.operator.cluster.commit(vec![put(node, Precondition::Any)]).await;
    }

    /// Suspends accounts, providers and git sources, as `node/recover` does after a restore.
    async fn suspend_access(&self) {
        let view = self.operator.cluster.view();
        let mut cluster = view.cluster.clone().unwrap();
        if let Some(access) = &mut Arc::make_mut(&mut cluster).spec.access {
            access.suspend();
        }
        let sources = view.git_sources.values().cloned().map(|mut source| {
            Arc::make_mut(&mut source).status.pause(GitPauseReason::Restore);
            Object::GitSource(source)
        });
        let objects = sources.chain([Object::Cluster(cluster)]);
        let changes = objects.map(|object| Change::Put { object, expect: Precondition::Any });
        self.operator.cluster.commit(changes.collect()).await;
    }

    /// Begins a rotation of the root certificate, which all hosts but one have followed.
    async fn rotate_without(&self, host: usize) {
        let view = self.operator.cluster.view();
        let mut cluster = view.cluster.clone().unwrap();
        let next = cluster.authority.clone();
        let generation = cluster.trust.generation + 1;
        Arc::make_mut(&mut cluster).trust = TrustBundle {
            generation,
            rotation: Some(RootRotation { next, cross_pem: String::new() }),
        };
        let others = view.nodes.values().filter(|it| it.id != host_id(host));
        let others =
            others.map(|it| put(Node { trust: generation, ..Node::clone(it) }, Precondition::Any));
        let begin = Change::Put { object: Object::Cluster(cluster), expect: Precondition::Any };
        self.operator.cluster.commit([begin].into_iter().chain(others).collect()).await;
    }

    /// Replaces fields of what a host reports about itself.
    async fn report(&self, host: usize, fields: &str) {
        let mut node = Node::clone(self.operator.cluster.view().node(host_id(host)).unwrap());
        let mut description = json!(node.description);
        let fields: serde_json::Map<String, Value> = serde_json::from_str(fields).unwrap();
        description.as_object_mut().unwrap().extend(fields);
        node.description = from_value(description).unwrap();
        self.operator.cluster.commit(vec![put(node, Precondition::Any)]).await;
    }
}

impl Terminal for SimulatedTerminal {
    fn run(&mut self, user: &str, line: &str) -> (bool, String) {
        if self.is_shell {
            return self.run_program(user, &shell::join(["sh", "-c", line]));
        }
        if line.starts_with("docker ") || line.starts_with("sh ") {
            return self.run_program(user, line);
        }
        let command = match swarm_cli::parse(shell_words(line, self.folder.path())) {
            Ok(ProgramMode::Command(command)) => command,
            Ok(other) => panic!("{other:?} needs a host"),
            Err(error) => return (error.exit_code() == 0, error.to_string()),
        };
        let (output, socket) = (tempfile::NamedTempFile::new().unwrap(), self.socket(user));
        let status = self.complete(swarm_cli::fixtures::run(*command, &socket, output.as_file()));
        (matches!(status, Some(Ok(0))), std::fs::read_to_string(output.path()).unwrap())
    }

    fn act(&mut self, verb: &str, arguments: &str) {
        let (first, rest) = arguments.split_once(' ').unwrap_or((arguments, ""));
        let host = || (0..HOSTS).find(|it| host_name(*it) == first).unwrap();
        let cluster = &self.operator.cluster;
        let command = match verb {
            "wait" => {
                let time = Duration::from_secs(first.parse().unwrap());
                return self.runtime.block_on(async { cluster.env.clock.sleep(time).await });
            }
            "file" => {
                return std::fs::write(self.folder.path().join(first), rest.replace("\\n", "\n"))
                    .unwrap();
            }
            "account" => {
                self.complete(self.add_account(first)).unwrap();
                self.accounts.push(first.to_owned());
                return self.serve_account(first);
            }
            "id-token" => return self.issue_id_token(first),
            "edit" => return self.plan_edited_file(first, rest),
            "suspend" => return self.runtime.block_on(self.suspend_access()),
            "bearer" => return self.serve_bearer(first),
            "shell" => return self.is_shell = first != "off",
            "report" => return self.runtime.block_on(self.report(host(), rest)),
            "git" => {
                let mut history = self.git.history.lock().unwrap();
                (history.tip, history.is_down) = (first.parse().unwrap(), rest == "down");
                return;
            }
            "plugin" => {
                let csi = &mut cluster.world().csi;
                csi.failure_rate = if first == "failing" { 100 } else { 0 };
                csi.is_over_quota = first == "over-quota";
                return;
            }
            "damage-backups" => return cluster.world().has_damaged_backups = true,
            "silence" => return self.runtime.block_on(self.silence(host())),
            "restore-without" => {
                self.runtime.block_on(async { cluster.restore_without(&[host()]) });
                return self.serve();
            }
            "elect" => {
                self.runtime.block_on(async { cluster.elect() });
                return self.serve();
            }
            "one-off" => {
                return self
                    .runtime
                    .block_on(self.operator.run_like(first, OneOffClient::Stays))
                    .unwrap();
            }
            "rotate-without" => return self.runtime.block_on(self.rotate_without(host())),
            "wipe" => return self.operator.wipe_blobs(host()),
            "roll-back" => return cluster.roll_back(host()),
            "learner" => return self.runtime.block_on(self.add_learner(host())),
            "off" => Command::HostOff(host()),
            "on" => Command::HostOn(host()),
            "prune" => Command::EnginePrune(host()),
            "settle" => Command::Wait,
            "leases" => Command::EnableLeases,
            "backup" => Command::BackUpCluster,
            "restore" => Command::RestoreCluster,
            _ => panic!("unknown line: {verb} {arguments}"),
        };
        self.runtime.block_on(self.operator.call_plain(&command)).unwrap();
        if verb == "restore" {
            self.serve();
        }
    }
}
