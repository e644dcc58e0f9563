//! The Debian package on a host with a systemd of its own: installation, upgrade, removal, and a
//! new installation.
//!
//! dpkg, the package's scripts and systemd are those of the machine, and work as on any host.
//! Overlay file systems keep their changes within the host. systemd finds the package's unit there,
//! and of the other units only the targets that this unit names.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::lab::{CommandOutput, IMAGE, Lab, disk};

/// Gives a host its own files and units; the argument is the host's disk.
const SETUP_OVERLAY_SCRIPT: &str = r#"
set -e
for place in /etc /usr /var/lib/dpkg /var/lib/systemd /var/log; do
    mkdir -p /run/own$place/upper /run/own$place/work
    mount -t overlay -o lowerdir=$place,upperdir=/run/own$place/upper,workdir=/run/own$place/work own $place
done
rm -rf /run/swarm /usr/sbin/policy-rc.d /etc/resolv.conf; : >/etc/resolv.conf
for place in /etc/systemd/system /usr/lib/systemd/system /usr/lib/systemd/system-generators; do
    mount -t tmpfs -o mode=755 own $place
done
for target in sysinit basic shutdown network-online multi-user; do
    printf '[Unit]\nDefaultDependencies=no\n' >/usr/lib/systemd/system/$target.target
done
# No journal runs: what the daemon says is where the lab looks for it.
mkdir -p /run/systemd/system/swarm.service.d
printf '[Service]\nStandardOutput=append:%s\nStandardError=inherit\n' "$1/swarm.log" \
    >/run/systemd/system/swarm.service.d/log.conf
"#;

/// systemd must be the first process of its namespace, in the topmost control group; the argument
/// is the host's name.
const BOOT: &str = r#"
set -e
# A mount sets the options of cgroup v2 for the whole machine, so it repeats the current ones.
mkdir -p /run/groups; mount -t cgroup2 -o "$(findmnt -fn -t cgroup2 -o FS-OPTIONS || echo rw)" groups /run/groups
mkdir -p "/run/groups/$1/systemd"; echo $$ >"/run/groups/$1/systemd/cgroup.procs"; umount /run/groups
exec unshare --cgroup --mount --pid --fork --kill-child sh -c '
    mount -t proc proc /proc
    umount -R /sys/fs/cgroup; mount -t cgroup2 groups /sys/fs/cgroup
    container=lab exec /lib/systemd/systemd --unit=multi-user.target --show-status=false --log-target=console'
"#;

/// Runs a command in systemd's namespaces, because systemd answers only processes that it sees.
const ENTER_SYSTEMD_NAMESPACES: &str =
    r#"exec nsenter --target "$(pgrep -x systemd)" --pid --mount --cgroup -- sh -c "$1""#;

/// Starts a host on which systemd runs the daemon.
fn host_with_systemd() -> Lab {
    let lab = Lab::hosts(1);
    lab.act(&["kill", "1", "daemon"]);
    let disk = disk(1);
    let said = lab.exec(1, &["sh", "-c", SETUP_OVERLAY_SCRIPT, "sh", disk.to_str().unwrap()]);
    assert!(said.ok, "{}", said.err);
    std::fs::write(disk.join("boot"), BOOT).unwrap();
    let boot = "cd \"$1\"; setsid sh boot \"$(basename \"$1\")\" >systemd.log 2>&1 </dev/null &";
    assert!(lab.exec(1, &["sh", "-c", boot, "sh", disk.to_str().unwrap()]).ok);
    let state = || run_in_systemd_namespaces(&lab, "systemctl is-system-running").out;
    lab.until("systemd runs", || state() == "running");
    lab
}

fn run_in_systemd_namespaces(lab: &Lab, line: &str) -> CommandOutput {
    lab.exec(1, &["sh", "-c", ENTER_SYSTEMD_NAMESPACES, "sh", line])
}

/// Builds the package of a program, in the lab's directory.
pub(crate) fn package(program: &Path) -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut make = Command::new(root.join("scripts/package.sh"));
    make.args(["deb", "--binary"])
        .arg(program)
        .env("CARGO_TARGET_DIR", crate::lab::state())
        .env("DPKG_DEB_COMPRESSOR_TYPE", "none");
    let made = CommandOutput::from(make.output().unwrap());
    assert!(made.ok, "{}{}", made.out, made.err);
    let path = made.out.split('\'').find(|word| word.ends_with(".deb"));
    path.unwrap().into()
}

#[test]
fn a_host_that_shuts_down_waits_for_a_long_grace_period() {
    if !Path::new("/lib/systemd/systemd").exists() {
        return crate::skip::skip("there is no systemd on this machine: apt-get install systemd");
    }
    let lab = host_with_systemd();
    let package = package(Path::new(crate::lab::program()));
    // The task outlasts the unit's limit, and the first extension of it.
    let script = format!(
        r#"set -e
        printf '[Service]\nTimeoutStopSec=20\n' >/run/systemd/system/swarm.service.d/stop.conf
        dpkg --no-triggers --install {}
        swarm init --advertise-addr 10.99.0.1
        swarm service create --quiet --name db --once --stop-grace-period 3m {IMAGE} \
            sh -c 'trap "sleep 70; exit 0" TERM; sleep inf & wait'
        systemctl start shutdown.target
        systemctl show --property Result --value swarm
        docker inspect --format '{{{{.State.Status}}}} {{{{.State.ExitCode}}}}' $(docker ps --all --quiet)"#,
        package.display()
    );
    let said = run_in_systemd_namespaces(&lab, &script);
    assert!(said.out.ends_with("success\nexited 0"), "{said:?}");
}

#[test]
fn package_install_upgrade_and_removal_do_not_disturb_containers() {
    if !Path::new("/lib/systemd/systemd").exists() {
        crate::skip::skip("there is no systemd on this machine: apt-get install systemd");
        return;
    }
    let lab = host_with_systemd();
    let package =
        crate::release::package().unwrap_or_else(|| package(Path::new(crate::lab::program())));
    let run = |line: &str| {
        let said = run_in_systemd_namespaces(&lab, line);
        assert!(said.ok, "{line}: {}{}", said.out, said.err);
        said.out + &said.err
    };
    // The triggers are skipped: the index of the manual pages takes long, and the test does not use
    // it.
    let install = format!("dpkg --no-triggers --install {}", package.display());
    let daemon = || run("systemctl show --property MainPID --value swarm");

    run(&install);
    assert_eq!(
        run("systemctl is-enabled swarm; systemctl is-active swarm || :"),
        "enabled\ninactive"
    );
    run("systemd-analyze verify swarm.service && getent group swarm && swarm daemon --help");
    run(
        "test -s /usr/share/doc/swarm-node/operating/recovery.md && zgrep -q 'SH LIMITS' /usr/share/man/man7/swarm-services.7.gz",
    );
    run("swarm init --advertise-addr 10.99.0.1");
    let first = daemon();
    assert_ne!(first, "0", "`swarm init` starts the unit");
    run(&format!("swarm service create --detach --name app --replicas 2 {IMAGE} sleep 100000"));
    lab.until("the service runs", || lab.replicas(1, "app") == "2/2");
    let containers = lab.containers(1, "app");

    let goes_on = |what: &str| {
        lab.until(what, || lab.ready() == 1 && lab.replicas(1, "app") == "2/2");
        assert_eq!(lab.containers(1, "app"), containers, "{what}");
    };
    run(&install);
    assert_ne!(daemon(), first, "an upgrade restarts the daemon");
    goes_on("an upgrade");

    let said = run("dpkg --no-triggers --remove swarm-node");
    assert!(said.contains("Its containers run on, and /var/lib/swarm"), "{said}");
    assert_eq!(lab.containers(1, "app"), containers, "a removal");
    run(&install);
    goes_on("a second installation, which starts the daemon of a host that is in a swarm");

    let said = run("dpkg --no-triggers --purge swarm-node");
    assert!(!run("ls /var/lib/swarm").is_empty(), "a purge leaves the host's place in its swarm");
    let commands: Vec<&str> = said.lines().filter_map(|line| line.strip_prefix("  ")).collect();
    // The lab mounts a disk at /var/lib/swarm, so that the directory itself cannot be removed.
    run_in_systemd_namespaces(&lab, &commands.join("\n"));
    assert_eq!(lab.containers(1, "app"), []);
    assert_eq!(run("ls /var/lib/swarm; docker network ls --quiet --filter name=swarm"), "");
}
