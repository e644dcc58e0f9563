//! Two databases under load, which must lose no acknowledged row whatever happens to their hosts.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use crate::lab::{Lab, disk, state};

pub(super) const IMAGE: &str = "swarm/databases";
const DATABASES: [&str; 2] = ["postgres", "sqlite"];
const PACKAGES: [&str; 5] =
    ["postgresql-15", "postgresql-client-15", "sqlite3", "redis-server", "redis-tools"];

pub(crate) const POSTGRES: &str = "
    cd /data && chown nobody . && export PATH=$PATH:$(echo /usr/lib/postgresql/*/bin)
    [ -e PG_VERSION ] || su -ps /bin/sh nobody -c 'initdb -N --no-locale -A trust -U postgres -D . &&
        echo host all all all trust >>pg_hba.conf' || exit
    exec su -ps /bin/sh nobody -c 'exec postgres -D . -h 0.0.0.0 -c unix_socket_directories='";
const SQLITE: &str = "
    sqlite3 /data/rows.db 'pragma journal_mode = wal'
    exec nc -ll -p 5432 -e sh -c 'sqlite3 /data/rows.db | cat'";
/// Inserts numbers, and notes each one that the database gives back afterwards.
const WRITER: &str = "
    export PATH=$PATH:$(echo /usr/lib/postgresql/*/bin)
    rows() { # database, what comes before a question
        awk -v last=\"$(tail -n 1 /acked/$1)\" -v before=\"$2\" 'BEGIN {
            print \"create table if not exists rows (n integer primary key);\"
            for (n = last + 1; ; n++) {
                print \"insert into rows values (\" n \") on conflict do nothing;\" before
                print \"select n from rows where n = \" n \";\"
            }
        }'
    }
    touch /acked/postgres /acked/sqlite
    while :; do rows postgres | timeout 5 psql -qAt -h postgres -U postgres >>/acked/postgres; sleep 0.2; done &
    while :; do rows sqlite '\\n.once /dev/stdout' | timeout 5 nc sqlite 5432 >>/acked/sqlite; sleep 0.2; done";

/// The image with the databases, on all hosts of a lab.
pub(super) fn load_image(lab: &Lab) {
    load_packages(lab, IMAGE, &PACKAGES);
}

/// Makes an image of Debian packages, and loads it on the three hosts of a lab.
pub(crate) fn load_packages(lab: &Lab, image: &str, packages: &[&str]) {
    let (tar, copy) = (state().join("databases.tar"), state().join("databases-copy.tar"));
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/lab/make-image.sh");
    let file = std::fs::File::create(&tar).unwrap();
    let made = Command::new(script).args(packages).stdout(file).status().unwrap();
    assert!(made.success(), "no image of {packages:?}");
    lab.act(&["load", "1", tar.to_str().unwrap(), image]);
    let copy = copy.to_str().unwrap();
    lab.docker(1, &["save", "--output", copy, image]);
    for host in [2, 3] {
        lab.docker(host, &["load", "--input", copy]);
    }
}

/// The rows that a database has acknowledged.
fn acknowledged(database: &str) -> BTreeSet<u64> {
    let text = std::fs::read_to_string(disk(1).join("acked").join(database)).unwrap_or_default();
    text.lines().filter_map(|line| line.parse().ok()).collect()
}

/// The rows in a database; none while it does not answer.
fn stored(lab: &Lab, database: &str) -> BTreeSet<u64> {
    let ask = match database {
        "postgres" => "$(echo /usr/lib/postgresql/*/bin)/psql -h postgres -U postgres -qAt",
        _ => "nc sqlite 5432",
    };
    let ask = format!("echo 'select n from rows;' | timeout 9 {ask}");
    let Some((client, _)) = lab.containers(1, "client").into_iter().next() else {
        return BTreeSet::new();
    };
    let said = lab.try_docker(1, &["exec", &client, "sh", "-c", &ask]);
    said.out.lines().filter_map(|line| line.parse().ok()).collect()
}

/// Waits until both databases take further rows, and looks for all earlier ones.
fn check_no_rows_lost(lab: &Lab, after: &str) {
    for database in DATABASES {
        let before = acknowledged(database);
        let goes_on = || acknowledged(database).len() > before.len() + 5;
        lab.until(&format!("{database} goes on after {after}"), goes_on);
        let missing = || before.difference(&stored(lab, database)).count();
        let what = format!("{database} has all {} rows after {after}", before.len());
        lab.until(&what, || missing() == 0);
    }
}

/// Moves a volume, and kills a host's daemon when the command prints a given word.
fn move_and_kill_daemon(lab: &Lab, volume: &str, to: &str, word: &str, victim: usize) {
    let swarm = crate::lab::program();
    let mut moving = lab.command(1, &[swarm, "volume", "move", "--limit", "20MB", volume, to]);
    let mut moving = moving.stderr(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    let mut steps = BufReader::new(moving.stderr.take().unwrap()).lines().map_while(Result::ok);
    assert!(steps.any(|line| line.contains(word)), "{word} of {volume} to {to}");
    let pid = lab.exec(victim, &["cat", "/run/lab-swarm.pid"]).out;
    lab.exec(victim, &["kill", "-KILL", &pid]);
    steps.for_each(drop);
    if !moving.wait().unwrap().success() {
        // The error tells the user to run the command again.
        let again = || lab.try_swarm(1, &["volume", "move", volume, to]).ok;
        lab.until("the move is carried out", again);
    }
}

#[test]
fn databases_keep_every_row_that_they_acknowledged() {
    let lab = Lab::cluster(3, 1);
    load_image(&lab);
    let acked = disk(1).join("acked");
    std::fs::create_dir(&acked).unwrap();
    let create = |name: &str, script: &str, more: &[&str]| {
        let begin = ["service", "create", "--no-resolve-image", "--name", name];
        lab.swarm(1, &[&begin[..], more, &[IMAGE, "sh", "-c", script]].concat());
    };
    let there = ["--constraint", "node.hostname==host-2", "--mount"];
    let postgres = ["source=pg,target=/data", "--stop-signal", "INT"];
    create("postgres", POSTGRES, &[there, postgres].concat());
    let sqlite = ["source=lite,target=/data", "--stop-signal", "KILL"];
    create("sqlite", SQLITE, &[there, sqlite].concat());
    let here = ["--constraint", "node.hostname==host-1"];
    create("client", "sleep 99999", &here);
    let mount = format!("type=bind,source={},target=/acked", acked.display());
    create("writer", WRITER, &[&here[..], &["--mount", &mount]].concat());
    check_no_rows_lost(&lab, "their start");

    for database in DATABASES {
        lab.swarm(1, &["service", "update", "--constraint-rm", there[1], database]);
    }
    lab.swarm(1, &["node", "drain", "host-2"]);
    lab.swarm(1, &["volume", "move", "pg", "host-3"]);
    lab.swarm(1, &["volume", "move", "lite", "host-3"]);
    check_no_rows_lost(&lab, "a drain");
    lab.swarm(1, &["node", "update", "--availability", "active", "host-2"]);

    lab.act(&["kill", "3"]);
    lab.until("their host is lost", || lab.ready() == 2);
    lab.act(&["start", "3"]);
    check_no_rows_lost(&lab, "the loss of their host");

    // In each phase, the source agent, the destination agent and the manager are killed in turn.
    let mut to = 2;
    for word in ["copying", "restarting"] {
        for victim in [2, 3, 1] {
            move_and_kill_daemon(&lab, "pg", &format!("host-{to}"), word, victim);
            check_no_rows_lost(&lab, &format!("the death of agent {victim} while {word}"));
            to = 5 - to;
        }
    }

    let backup = disk(1).join("backup");
    std::fs::create_dir(&backup).unwrap();
    let backup = backup.to_str().unwrap();
    for (volume, database) in [("pg", "postgres"), ("lite", "sqlite")] {
        let before = acknowledged(database);
        lab.swarm(1, &["volume", "backup", volume, "--to", backup]);
        lab.swarm(1, &["volume", "restore", volume, "--from", backup]);
        let has_all = || before.is_subset(&stored(&lab, database));
        lab.until(&format!("{database} has the rows of its backup"), has_all);
    }
}
