//! What the soak test measures on each host.

use crate::lab::Lab;

/// A quantity that must level off.
#[derive(Clone, Copy)]
pub(super) struct Gauge {
    pub(super) name: &'static str,
    /// By how much the means of two thirds of a run may differ.
    pub(super) noise: f64,
    /// A shell command that prints the value.
    command: &'static str,
}

const fn gauge(name: &'static str, noise: f64, command: &'static str) -> Gauge {
    Gauge { name, noise, command }
}

/// The definitions that the commands use.
const PRELUDE: &str = r#"
    daemon=/proc/$(cat /run/lab-swarm.pid) proxy=/proc/$(cat /run/swarm/front.pid)
    memory() { awk '/^RssAnon/ {print $2 / 1024}' $1/status; }
    engine() { curl -s --unix-socket /run/docker.sock "http://engine/$1" | grep -o "\"$2\":" | wc -l; }
    metrics=$(curl -s --unix-socket /run/swarm/swarm.sock http://swarm/metrics)
    metric() { echo "$metrics" | awk -v name=$1 '$1 == name {print $2}'; }"#;

/// The time of a pass comes last, because it is derived from two counters.
pub(super) const GAUGES: [Gauge; 17] = [
    gauge("daemon: anonymous memory, MiB", 4.0, "memory $daemon"),
    gauge("daemon: open files", 8.0, "ls $daemon/fd | wc -l"),
    gauge("daemon: threads", 4.0, "ls $daemon/task | wc -l"),
    gauge("daemon: lines of metrics", 30.0, "echo \"$metrics\" | wc -l"),
    gauge("proxy: anonymous memory, MiB", 1.0, "memory $proxy"),
    gauge("proxy: open files", 8.0, "ls $proxy/fd | wc -l"),
    // Unused cluster images are kept for an hour, and the audit log up to a size of its own.
    gauge("state directory, MiB", 8.0, "du -sm --exclude=blobs --exclude=audit /var/lib/swarm"),
    gauge("state directory, files", 20.0, "du -s --inodes --exclude=blobs /var/lib/swarm"),
    gauge("run directory, files", 10.0, "du -s --inodes /run/swarm"),
    gauge("mounts", 10.0, "wc -l </proc/self/mounts"),
    gauge("lines of nftables", 60.0, "nft list ruleset | wc -l"),
    gauge("network interfaces", 5.0, "ip -o link | wc -l"),
    gauge("engine: containers", 10.0, "engine containers/json?all=1 Id"),
    gauge("engine: networks", 2.0, "engine networks EnableIPv6"),
    gauge("engine: volumes", 2.0, "engine volumes Mountpoint"),
    gauge("engine: images", 10.0, "engine images/json ParentId"),
    gauge(
        "planning pass, ms",
        0.5,
        "echo $(metric swarm_plan_pass_duration_seconds_sum) $(metric swarm_plan_pass_duration_seconds_count)",
    ),
];

/// Samples the gauges of one host.
#[derive(Default)]
pub(super) struct Sampler {
    /// The total seconds and the number of planning passes at the last sample.
    passes: (f64, f64),
}

impl Sampler {
    /// Returns the index and the value of each gauge that the host has now.
    pub(super) fn sample(&mut self, lab: &Lab, host: usize) -> Vec<(usize, f64)> {
        let commands = GAUGES.map(|it| format!("echo value $({})", it.command)).join("\n");
        let output = lab.exec(host, &["sh", "-c", &format!("{PRELUDE}\n{commands}")]);
        let mut values = Vec::new();
        for (index, line) in output.out.lines().enumerate() {
            let numbers: Vec<f64> = line.split(' ').filter_map(|it| it.parse().ok()).collect();
            match numbers[..] {
                [value] => values.push((index, value)),
                [seconds, count] if count > self.passes.1 => {
                    let before = std::mem::replace(&mut self.passes, (seconds, count));
                    values.push((index, 1e3 * (seconds - before.0) / (count - before.1)));
                }
                _ => assert_eq!(index + 1, GAUGES.len(), "{}: {output:?}", GAUGES[index].name),
            }
        }
        values
    }
}

/// The process IDs of a host's daemon and proxy.
pub(super) fn process_ids(lab: &Lab, host: usize) -> String {
    lab.exec(host, &["cat", "/run/lab-swarm.pid", "/run/swarm/front.pid"]).out
}
