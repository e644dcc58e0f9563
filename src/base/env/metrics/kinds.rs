//! Counters, gauges and histograms: numbers that are changed by one atomic operation and read on
//! request.

use std::fmt::Debug;
use std::marker::PhantomData;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

/// Upper bounds of the buckets of all histograms, in microseconds: from a write to an SSD to a wait that looks like a
/// hang. All histograms share the bounds, so that they can be compared.
pub(super) const BOUNDS_MICROS: [u64; 14] = [
    100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 1_000_000,
    5_000_000, 30_000_000,
];

/// A Prometheus counter: a number that only increases until the process ends.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
    pub fn inc(&self) {
        self.add(1);
    }

    /// Increases the counter by the given amount.
    pub fn add(&self, more: u64) {
        self.0.fetch_add(more, Ordering::Relaxed);
    }

    /// The current count.
    pub fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A Prometheus gauge: a number that can increase and decrease.
#[derive(Debug, Default)]
pub struct Gauge(AtomicI64);

impl Gauge {
    /// Sets the current value.
    pub fn set(&self, value: usize) {
        self.0.store(i64::try_from(value).unwrap_or(i64::MAX), Ordering::Relaxed);
    }

    /// The current value.
    pub fn value(&self) -> i64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub struct Histogram {
    /// The number of durations in each bucket; the last bucket has those above all bounds.
    buckets: [AtomicU64; BOUNDS_MICROS.len() + 1],
    sum_nanos: AtomicU64,
}

impl Histogram {
    pub fn observe(&self, time: Duration) {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let index = BOUNDS_MICROS.partition_point(|bound| *bound < micros);
        self.buckets[index].fetch_add(1, Ordering::Relaxed);
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.sum_nanos.fetch_add(nanos, Ordering::Relaxed);
    }

    /// Returns the histogram's cumulative bucket counts: for each upper bound, the number of recorded durations up to it.
    /// The last item is the total count.
    pub(super) fn cumulative(&self) -> Vec<u64> {
        let mut sum = 0;
        let mut upto = |bucket: &AtomicU64| {
            sum += bucket.load(Ordering::Relaxed);
            sum
        };
        self.buckets.iter().map(&mut upto).collect()
    }

    pub(super) fn sum(&self) -> Duration {
        Duration::from_nanos(self.sum_nanos.load(Ordering::Relaxed))
    }
}

/// A metric label with a fixed set of values, so that a metric family has a known number of series.
pub trait MetricLabel: Copy + Debug + 'static {
    const KEY: &'static str;
    const ALL: &'static [Self];
    /// The text of a value on the metrics page.
    fn as_str(self) -> &'static str;
    /// The position of a value in [`Self::ALL`].
    fn index(self) -> usize;
}

/// A metric with a separate number for each value of a label.
#[derive(Debug)]
pub struct MetricFamily<L, M> {
    cells: Vec<M>,
    label: PhantomData<L>,
}

impl<L: MetricLabel, M: Default> Default for MetricFamily<L, M> {
    fn default() -> Self {
        let cells = L::ALL.iter().map(|_| M::default()).collect();
        Self { cells, label: PhantomData }
    }
}

impl<L: MetricLabel, M> MetricFamily<L, M> {
    pub fn with_label(&self, label: L) -> &M {
        &self.cells[label.index()]
    }

    pub(super) fn each(&self) -> impl Iterator<Item = (&'static str, &M)> {
        L::ALL.iter().map(|label| label.as_str()).zip(&self.cells)
    }
}

/// Defines an enum as a [`MetricLabel`], with a text for each value.
macro_rules! label {
    ($(#[$doc:meta])* $name:ident $key:literal { $($(#[$case_doc:meta])* $case:ident = $word:literal),+ $(,)? }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $name { $($(#[$case_doc])* $case),+ }

        impl $crate::MetricLabel for $name {
            const KEY: &'static str = $key;
            const ALL: &'static [Self] = &[$(Self::$case),+];
            fn as_str(self) -> &'static str {
                match self { $(Self::$case => $word),+ }
            }
            fn index(self) -> usize {
                self as usize
            }
        }
    };
}
pub(super) use label;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_falls_into_the_first_matching_bucket() {
        let histogram = Histogram::default();
        for micros in [0, 100, 101, 30_000_000, 30_000_001] {
            histogram.observe(Duration::from_micros(micros));
        }
        let counts = histogram.cumulative();
        assert_eq!((counts[0], counts[1]), (2, 3), "100 µs are within 100 µs");
        assert_eq!((counts[13], counts[14]), (4, 5), "beyond all bounds");
        assert_eq!(histogram.sum(), Duration::from_micros(60_000_202));
    }
}
