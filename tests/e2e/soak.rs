//! The soak test (`scripts/stages/soak.sh`): under continuous use, the resource usage of managers, workers and proxies levels off.
#![expect(clippy::disallowed_methods, reason = "it runs for a real time")]

mod gauges;
mod workload;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use self::gauges::{GAUGES, Gauge, Sampler};
use self::workload::{ACTIVITIES, Activity};
use crate::lab::Lab;

const HOSTS: usize = 4;
const MANAGERS: usize = 3;
/// The samples of a run. The first third is the warm-up; the last third is compared with the second.
const SAMPLES: u32 = 60;
/// In a shorter run, bounded histories and caches are still filling.
const MIN_CHECKED_MINUTES: u64 = 15;

/// The samples of each gauge, by its index and the host.
type Series = BTreeMap<(usize, usize), Vec<f64>>;

/// Repeats an activity until the end. Returns the number of rounds, and the errors of those that failed.
fn repeat(lab: &Lab, activity: &Activity, end: Instant) -> (usize, Vec<String>) {
    let (mut rounds, mut errors) = (0, Vec::new());
    while Instant::now() < end {
        let next = Instant::now() + activity.min_interval;
        if let Err(error) = (activity.run)(lab, rounds) {
            println!("{}, round {rounds}: {error}", activity.name);
            errors.push(error);
        }
        rounds += 1;
        std::thread::sleep(next.saturating_duration_since(Instant::now()));
    }
    (rounds, errors)
}

fn sample(lab: &Lab, began: Instant, length: Duration) -> Series {
    let (mut series, mut samplers) = (Series::new(), [(); HOSTS].map(|()| Sampler::default()));
    for number in 1..=SAMPLES {
        let due = began + length * number / SAMPLES;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        for (host, sampler) in (1..).zip(&mut samplers) {
            for (gauge, value) in sampler.sample(lab, host) {
                series.entry((gauge, host)).or_default().push(value);
            }
        }
    }
    series
}

/// The mean of each third of the samples.
fn thirds(samples: &[f64]) -> [f64; 3] {
    [0, 1, 2].map(|third| {
        let part = &samples[samples.len() * third / 3..samples.len() * (third + 1) / 3];
        part.iter().sum::<f64>() / part.len() as f64
    })
}

/// Prints a table of the gauges, and returns those that keep growing.
fn report(series: &Series) -> Vec<String> {
    let mut growing = Vec::new();
    println!("\n| gauge | host | first third | second third | last third | maximum |");
    for (&(gauge, host), samples) in series.iter().filter(|(_, samples)| samples.len() >= 3) {
        let Gauge { name, noise, .. } = GAUGES[gauge];
        let ([first, second, last], most) =
            (thirds(samples), samples.iter().copied().fold(0.0, f64::max));
        println!("| {name} | {host} | {first:.1} | {second:.1} | {last:.1} | {most:.1} |");
        if last > second + noise {
            growing.push(format!("{name} on host {host}: {samples:.1?}"));
        }
    }
    growing
}

#[test]
fn resource_usage_levels_off() {
    let minutes = std::env::var("SOAK_MINUTES").map_or(1, |text| text.parse().unwrap());
    let lab = &Lab::cluster(HOSTS, MANAGERS);
    let _ca = workload::prepare(lab);
    let processes = || (1..=HOSTS).map(|host| gauges::process_ids(lab, host)).collect::<Vec<_>>();
    let (before, began, length) = (processes(), Instant::now(), Duration::from_secs(minutes * 60));
    let (series, results) = std::thread::scope(|scope| {
        let threads =
            ACTIVITIES.each_ref().map(|it| scope.spawn(move || repeat(lab, it, began + length)));
        (sample(lab, began, length), threads.map(|it| it.join().unwrap()))
    });
    for (activity, (rounds, errors)) in ACTIVITIES.iter().zip(&results) {
        println!("{}: {rounds}, of which {} failed", activity.name, errors.len());
    }
    for (name, count) in workload::background_counts(lab) {
        println!("{name}: {count}");
        assert!(count > 0, "there were no {name}");
    }
    let growing = report(&series);
    assert_eq!(processes(), before, "a daemon or a proxy was restarted");
    workload::remove_everything(lab);
    assert!(results.iter().all(|(_, errors)| errors.is_empty()), "some rounds have failed");
    assert!(minutes < MIN_CHECKED_MINUTES || growing.is_empty(), "{growing:#?}");
}
