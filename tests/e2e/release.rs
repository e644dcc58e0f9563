//! The install script, and the files of a release, whose directory `SWARM_TEST_RELEASE` names (`scripts/test.sh release`).

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::lab::{CommandOutput, program};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The ID of the user `nobody`.
const NOBODY: u32 = 65534;

fn directory() -> Option<PathBuf> {
    std::env::var_os("SWARM_TEST_RELEASE").map(PathBuf::from)
}

/// Returns the release's package for this machine, if a release is under test.
pub(crate) fn package() -> Option<PathBuf> {
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    Some(directory()?.join(format!("swarm-node_{VERSION}_{architecture}.deb")))
}

/// Serves a directory over HTTP until the process ends, and returns its address.
fn serve(directory: PathBuf) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|line| !line.is_empty()).collect();
            let file = std::fs::read(
                directory.join(head[0].split(' ').nth(1).unwrap().trim_start_matches('/')),
            );
            let status = if file.is_ok() { "200 OK" } else { "404 Not Found" };
            stream
                .write_all(
                    &[format!("HTTP/1.0 {status}\r\n\r\n").into_bytes(), file.unwrap_or_default()]
                        .concat(),
                )
                .ok();
        }
    });
    address
}

/// A user without privileges, with an empty home directory.
struct User(tempfile::TempDir);

impl User {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        std::fs::set_permissions(home.path(), std::fs::Permissions::from_mode(0o777)).unwrap();
        Self(home)
    }

    fn run(&self, line: &str) -> CommandOutput {
        let mut shell = Command::new("sh");
        shell.args(["-c", line]).uid(NOBODY).gid(NOBODY).current_dir(self.0.path()).env_clear();
        shell.env("HOME", self.0.path()).env("PATH", "/usr/bin:/bin").output().unwrap().into()
    }

    /// Pipes the release's script into a shell.
    fn install(&self, release: &str, arguments: &str) -> CommandOutput {
        self.run(&format!("curl -fsS {release}/install.sh | sh -s -- {arguments}"))
    }
}

fn shell(directory: &Path, line: &str) {
    let output = CommandOutput::from(
        Command::new("sh").args(["-ec", line]).current_dir(directory).output().unwrap(),
    );
    assert!(output.ok, "{line}: {output:?}");
}

#[test]
fn install_script_needs_no_root_and_installs_only_a_verified_program() {
    let (release, user) = (tempfile::tempdir().unwrap(), User::new());
    let archive = format!("swarm-{VERSION}-linux-{}.tar.gz", std::env::consts::ARCH);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/release/install.sh");
    shell(
        release.path(),
        &format!(
            "cp {script} .; mkdir bin; strip -o bin/swarm {}; tar -c bin/swarm | gzip -1 >{archive}
             echo other >swarm-{VERSION}-macos-x86_64.tar.gz; sha256sum swarm-* >SHA256SUMS",
            program()
        ),
    );
    let address = serve(release.path().to_owned());
    for (arguments, error) in [
        (String::new(), "no release is named"),
        ("http://192.0.2.1".to_owned(), "must be an https:// address"),
        (format!("{address}/v9"), "cannot get SHA256SUMS"),
        (format!("--prefix /usr {address}"), "cannot write to /usr/bin"),
    ] {
        let refused = user.install(&address, &arguments);
        assert!(!refused.ok && refused.err.contains(error), "{arguments}: {refused:?}");
    }
    let installed = user.install(&address, &format!("{address}/"));
    assert!(installed.ok && installed.out.contains("export PATH="), "{installed:?}");
    shell(release.path(), &format!("echo >>{archive}"));
    let damaged = user.install(&address, &address);
    assert!(!damaged.ok && damaged.err.contains("does not match its checksum"), "{damaged:?}");
    assert_eq!(
        user.run("ls -A .local/bin; .local/bin/swarm --version").out,
        format!("swarm\nswarm {VERSION}")
    );
}

mod files {
    use super::{User, VERSION, directory, serve, shell};
    use crate::lab::{IMAGE, Lab, script, state};

    #[test]
    fn install_script_of_the_release_installs_its_archive() {
        let (address, user) = (serve(directory().unwrap()), User::new());
        assert!(user.install(&address, &format!("--prefix 'my programs' {address}")).ok);
        let shown =
            user.run("cd 'my programs'; test -s share/man/man1/swarm.1.gz && bin/swarm --version");
        assert_eq!(shown.out, format!("swarm {VERSION}"));
    }

    /// A node needs netfilter's netlink protocol, which qemu-user lacks. So the emulated daemon stays outside the cluster.
    #[test]
    fn arm64_program_serves_the_api_and_is_a_client_under_emulation() {
        let emulator = script("tool.sh").args(["emulator", "aarch64"]).output().unwrap();
        let emulator = String::from_utf8(emulator.stdout).unwrap();
        let lab = Lab::hosts(2);
        let archive = directory().unwrap().join(format!("swarm-{VERSION}-linux-aarch64.tar.gz"));
        shell(&state(), &format!("tar -xf {} bin/swarm", archive.display()));
        lab.act(&["kill", "2", "daemon"]);
        let swarm = format!("{} {}/bin/swarm", emulator.trim(), state().display());
        let daemon = format!(
            "{swarm} daemon --engine /run/docker.sock --socket {0}/swarm.sock >{0}/../swarm.log 2>&1 </dev/null &",
            crate::lab::disk(2).join("sock").display()
        );
        assert!(lab.exec(2, &["sh", "-c", &daemon]).ok);
        lab.until("the daemon responds", || lab.try_swarm(2, &["info"]).ok);
        let run = |line: &str| {
            let output = lab.exec(1, &["sh", "-c", &format!("{swarm} {line}")]);
            assert!(output.ok, "{line}: {output:?}\n{}", lab.log(1));
            output.out
        };
        run("init --advertise-addr 10.99.0.1");
        run(&format!(
            "service create --no-resolve-image --name web --network host {IMAGE} sleep 999"
        ));
        run("backup create --passphrase twelve-letters /run/all.swarm");
        assert!(
            run("backup verify --passphrase twelve-letters --format json /run/all.swarm")
                .contains(r#""Services":1"#)
        );
        assert_eq!(lab.stock(1, &["service", "ls", "--format", "{{.Name}}"]), "web");
    }
}
