//! PostgreSQL under load loses its host again and again, at seeded moments.
//!
//! `SWARM_FAILOVER_ROUNDS` sets the number of losses (default 3), and `SWARM_FAILOVER_SEED` chooses them.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;

use super::swarm;
use crate::lab::{Lab, disk, name};
use crate::rng::SeededRng;
use crate::volumes::databases::{POSTGRES, load_packages};

const IMAGE: &str = "swarm/postgres";
const HOSTS: [usize; 3] = [1, 2, 3];
const MAX_AGE: Duration = Duration::from_secs(40);
/// Leaves room for a busy machine. The printed times are the measurement.
const MAX_DOWNTIME: Duration = Duration::from_secs(35);
/// The number of rows that the client inserts over one connection.
const ROWS_PER_CONNECTION: u64 = 100;

#[expect(clippy::disallowed_methods, reason = "the test measures downtime, in real time")]
fn now() -> Instant {
    Instant::now()
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |it| it.parse().unwrap())
}

struct Database<'a> {
    lab: &'a Lab,
    /// A host that the test does not cut off at present, through which the client connects.
    entry: AtomicUsize,
    /// The rows that the database has acknowledged since the last failover, and those that have survived it.
    acknowledged: Mutex<Vec<(u64, Instant)>>,
    had_two_writers: AtomicBool,
    is_over: AtomicBool,
}

/// The measurements of one failover.
struct Loss {
    /// The time from the loss of the host to the first write on the new one.
    downtime: Duration,
    /// The time from the first to the last acknowledged row that is missing.
    lost: Duration,
    /// The figure that the cluster states for the missing writes.
    stated: Duration,
}

/// Ends the background threads also if the test fails.
struct EndGuard<'a>(&'a AtomicBool);

impl Drop for EndGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Database<'_> {
    fn psql(&self, seconds: &str) -> Command {
        let address = format!("10.99.0.{}", self.entry.load(Ordering::Relaxed));
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &format!("{}-ul", name()), "timeout", seconds]);
        command.args(["/usr/lib/postgresql/15/bin/psql", "-qAt", "-U", "postgres", "-h", &address]);
        command.env("PGCONNECT_TIMEOUT", "2").stderr(Stdio::null());
        command
    }

    fn swarm(&self, line: &str) -> String {
        let arguments: Vec<_> = line.split(' ').collect();
        self.lab.try_swarm(self.entry.load(Ordering::Relaxed), &arguments).out
    }

    /// Inserts rows, one per transaction, and notes when each is acknowledged.
    fn load(&self) {
        for batch in (0..).take_while(|_| !self.is_over.load(Ordering::Relaxed)) {
            let mut psql =
                self.psql("4").stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let mut input = psql.stdin.take().unwrap();
            for n in batch * ROWS_PER_CONNECTION..(batch + 1) * ROWS_PER_CONNECTION {
                let insert =
                    format!("insert into rows values ({n}, repeat(md5('{n}'), 8)) returning n;");
                // The client has exited if it could not connect.
                writeln!(input, "{insert}\nselect pg_sleep(0.01);").ok();
            }
            drop(input);
            let lines = BufReader::new(psql.stdout.take().unwrap()).lines().map_while(Result::ok);
            for n in lines.filter_map(|line| line.parse().ok()) {
                self.acknowledged.lock().unwrap().push((n, now()));
            }
            if !psql.wait().unwrap().success() {
                sleep(Duration::from_millis(300));
            }
        }
    }

    fn hosts_with_container(&self) -> Vec<usize> {
        HOSTS.into_iter().filter(|host| self.lab.writers(*host, "shop_db") > 0).collect()
    }

    /// The host of the database, which a copy may just have paused.
    fn host(&self) -> usize {
        self.lab.until_some("the database runs", || self.hosts_with_container().pop())
    }

    /// Asks all engines, also those that are cut off, whether they run the database.
    fn watch_writers(&self) {
        while !self.is_over.load(Ordering::Relaxed) {
            // The engines are asked one after the other, so that one look alone could straddle a handover.
            if self.hosts_with_container().len() > 1 && self.hosts_with_container().len() > 1 {
                self.had_two_writers.store(true, Ordering::Relaxed);
            }
            sleep(Duration::from_millis(250));
        }
    }

    /// Returns a number of seconds that `volume inspect` shows for a host's volume.
    fn seconds(&self, host: usize, field: &str) -> Duration {
        let inspect = format!("volume inspect host-{host}/shop_data --format {{{{.{field}}}}}");
        let seconds = self.lab.until_some(field, || self.swarm(&inspect).parse().ok());
        Duration::from_secs(seconds)
    }

    fn last_acknowledged(&self) -> Option<Instant> {
        self.acknowledged.lock().unwrap().last().map(|(_, at)| *at)
    }

    /// Waits until the database takes rows and could fail over, and returns its host.
    fn await_ready(&self) -> usize {
        let began = Some(now());
        self.lab.until("the database takes rows", || self.last_acknowledged() > began);
        let host = self.host();
        let inspect =
            format!("volume inspect host-{host}/shop_data --format {{{{.Failover.Ready}}}}");
        self.lab.until("the volume could fail over", || self.swarm(&inspect) == "true");
        host
    }

    /// Checks the rows after a failover, and returns when the first and the last missing one were acknowledged.
    fn check_rows(&self) -> Option<(Instant, Instant)> {
        let expected = self.acknowledged.lock().unwrap().clone();
        // The index and the table must agree, and every row must be intact.
        let query = "set enable_seqscan = off; select n from rows where n >= 0 and text = repeat(md5(n::text), 8)";
        let output = self.psql("30").args(["-c", query]).output().unwrap();
        assert!(output.status.success(), "the rows cannot be read");
        let text = String::from_utf8(output.stdout).unwrap();
        let stored: BTreeSet<u64> = text.lines().map(|it| it.parse().unwrap()).collect();
        let missing: Vec<_> = expected.iter().filter(|(n, _)| !stored.contains(n)).collect();
        let missing_rows: BTreeSet<u64> = missing.iter().map(|(n, _)| *n).collect();
        self.acknowledged.lock().unwrap().retain(|(n, _)| !missing_rows.contains(n));
        Some((missing.first()?.1, missing.last()?.1))
    }

    /// Inserts rows as a client on a cut-off host until that has paused the database, and returns when the last one was
    /// acknowledged. All of them are lost.
    fn write_until_fenced(&self, host: usize) -> Option<Instant> {
        let insert = "/usr/lib/postgresql/*/bin/psql -h 127.0.0.1 -U postgres \
                      -c \"insert into rows select least(min(n), 0) - 1, '' from rows\"";
        let (mut last, pauses) = (None, self.lab.log(host).matches("pausing a task").count());
        self.lab.time("the host has paused the database", || {
            let Some((id, _)) = self.lab.containers(host, "shop_db").pop() else { return true };
            if self.lab.exec(host, &["timeout", "2", "docker", "exec", &id, "sh", "-c", insert]).ok
            {
                last = Some(now());
            }
            self.lab.log(host).matches("pausing a task").count() > pauses
        });
        last
    }

    /// Cuts off or switches off the host of the database, and checks the failover.
    fn lose_host(&self, round: u64, random: &mut SeededRng) -> Loss {
        let (lab, host) = (self.lab, self.await_ready());
        self.entry.store(host % HOSTS.len() + 1, Ordering::Relaxed);
        sleep(random.millis(4_000, 14_000));
        let (victim, is_switched_off) = (host.to_string(), random.percent(50));
        let bound = self.seconds(host, "Failover.MaxMissingSeconds");
        let lost_at = now();
        lab.act(&[if is_switched_off { "stop" } else { "cut" }, &victim]);
        let last_local_write = (!is_switched_off).then(|| self.write_until_fenced(host)).flatten();
        // No row can be acknowledged by the old host after this time.
        sleep(Duration::from_secs(if is_switched_off { 5 } else { 1 }));
        let down = Some(now());
        lab.until("the database is back", || self.last_acknowledged() > down);
        let (downtime, new_host) = (lost_at.elapsed(), self.host());
        let (first, last) = self.check_rows().unwrap_or((lost_at, lost_at));
        let lost = last_local_write.unwrap_or(last).max(last).duration_since(first);
        let stated = self.seconds(new_host, "LastFailover.MissingSeconds");
        let copy_age = self.seconds(new_host, "LastFailover.CopyAgeSeconds");
        println!(
            "round {round}: host {host} {}; back after {downtime:.1?}; lost {lost:.1?} of writes, stated {stated:?}",
            if is_switched_off { "switched off" } else { "cut off" },
        );
        assert!(!self.had_two_writers.load(Ordering::Relaxed), "two containers ran at a time");
        let lost_before = lost_at.saturating_duration_since(first);
        assert!(lost_before <= copy_age && copy_age <= MAX_AGE, "the copy was too old");
        assert!(lost <= stated && stated <= bound, "more rows are missing than stated");
        assert!(downtime <= MAX_DOWNTIME && new_host != host);
        lab.act(&[if is_switched_off { "start" } else { "mend" }, &victim]);
        lab.until("the host is back", || lab.ready_by(new_host) == HOSTS.len());
        let old_copy = format!("volume inspect host-{host}/shop_data --format {{{{.Standing}}}}");
        lab.until("the old data is kept", || self.swarm(&old_copy) == "superseded");
        Loss { downtime, lost, stated }
    }
}

fn print_summary(losses: &[Loss]) {
    let range = |of: fn(&Loss) -> Duration| {
        let (min, max) = (losses.iter().map(of).min(), losses.iter().map(of).max());
        let [min, max] = [min, max].map(|it| it.unwrap_or_default().as_secs_f64());
        format!("{min:.1}-{max:.1} s")
    };
    println!(
        "summary: {} losses; first write after {}; lost {} of writes, stated {}, which is {} more",
        losses.len(),
        range(|it| it.downtime),
        range(|it| it.lost),
        range(|it| it.stated),
        range(|it| it.stated - it.lost),
    );
}

fn deploy(lab: &Lab) {
    let max_age = format!("{}s", MAX_AGE.as_secs());
    let labels = json!({"swarm.once": "true", "swarm.failover.every": "10s", "swarm.failover.max-age": max_age});
    let ready = "$$(echo /usr/lib/postgresql/*/bin)/psql -h 127.0.0.1 -U postgres -c 'select 1'";
    let file = json!({
        "services": {"db": {
            "image": IMAGE, "command": ["sh", "-c", POSTGRES.replace('$', "$$")], "stop_signal": "INT",
            "volumes": ["data:/data"], "ports": ["5432:5432"], "deploy": {"labels": labels},
            "healthcheck": {"test": ready, "interval": "2s", "start_period": "60s"},
        }},
        "volumes": {"data": {}},
    });
    let path = disk(1).join("shop.yml");
    std::fs::write(&path, file.to_string()).unwrap();
    swarm(lab, &format!("stack deploy --resolve-image never -c {} shop", path.display()));
}

#[test]
fn postgres_survives_the_loss_of_its_host() {
    let lab = Lab::cluster(HOSTS.len(), HOSTS.len());
    load_packages(&lab, IMAGE, &["postgresql-15", "postgresql-client-15"]);
    deploy(&lab);
    let (acknowledged, had_two_writers, is_over) = Default::default();
    let database = Database { lab: &lab, entry: 1.into(), acknowledged, had_two_writers, is_over };
    let create = "create table if not exists rows (n bigint primary key, text text)";
    lab.until("the table exists", || {
        database.psql("9").args(["-c", create]).status().unwrap().success()
    });
    // The first of two further copies may have been under way when the table was created.
    let inspect =
        format!("volume inspect host-{}/shop_data --format {{{{.Copy.Of}}}}", database.host());
    for _ in 0..2 {
        let before = database.swarm(&inspect);
        lab.until("the standby copy is updated", || database.swarm(&inspect) != before);
    }
    let random = &mut SeededRng::new(setting("SWARM_FAILOVER_SEED", 1), 0);
    std::thread::scope(|threads| {
        let _end = EndGuard(&database.is_over);
        threads.spawn(|| database.load());
        threads.spawn(|| database.watch_writers());
        let rounds = 1..=setting("SWARM_FAILOVER_ROUNDS", 3);
        let losses: Vec<_> = rounds.map(|round| database.lose_host(round, random)).collect();
        print_summary(&losses);
    });
}
