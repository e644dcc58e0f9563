//! The text format of Prometheus (0.0.4): each metric once, with help and type before its series.

use std::fmt::{Display, Write as _};

use super::kinds::{BOUNDS_MICROS, Counter, Gauge, Histogram, MetricFamily, MetricLabel};

#[derive(Debug, Default)]
pub struct MetricsPage {
    text: String,
}

impl MetricsPage {
    /// The HTTP media type of the Prometheus text exposition format.
    pub const MEDIA_TYPE: &'static str = "text/plain; version=0.0.4; charset=utf-8";

    pub fn text(self) -> String {
        self.text
    }

    fn head(&mut self, name: &str, help: &str, kind: &str) {
        self.text.push_str("# HELP ");
        self.text.push_str(name);
        self.text.push(' ');
        self.text.push_str(help);
        self.text.push_str("\n# TYPE ");
        self.text.push_str(name);
        self.text.push(' ');
        self.text.push_str(kind);
        self.text.push('\n');
    }

    /// Writes one series; `labels` are pairs of name and value.
    fn series(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        self.text.push_str(name);
        for (index, (key, word)) in labels.iter().enumerate() {
            self.text.push(if index == 0 { '{' } else { ',' });
            self.text.push_str(key);
            self.text.push_str("=\"");
            for char in word.chars() {
                match char {
                    '\\' => self.text.push_str("\\\\"),
                    '"' => self.text.push_str("\\\""),
                    '\n' => self.text.push_str("\\n"),
                    other => self.text.push(other),
                }
            }
            self.text.push('"');
        }
        let end = if labels.is_empty() { " " } else { "} " };
        // Writing to a string cannot fail.
        writeln!(self.text, "{end}{value}").unwrap_or_default();
    }

    /// Writes a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, help, "gauge");
        self.series(name, &[], value);
    }

    /// Writes a gauge with one series per set of labels; nothing if there are none.
    pub fn gauges<'a, V: Display>(
        &mut self,
        name: &str,
        help: &str,
        keys: &[&str],
        values: impl IntoIterator<Item = (Vec<&'a str>, V)>,
    ) {
        self.each("gauge", name, help, keys, values);
    }

    /// Writes a counter with one series per set of labels; nothing if there are none.
    pub fn counters<'a, V: Display>(
        &mut self,
        name: &str,
        help: &str,
        keys: &[&str],
        values: impl IntoIterator<Item = (Vec<&'a str>, V)>,
    ) {
        self.each("counter", name, help, keys, values);
    }

    fn each<'a, V: Display>(
        &mut self,
        kind: &str,
        name: &str,
        help: &str,
        keys: &[&str],
        values: impl IntoIterator<Item = (Vec<&'a str>, V)>,
    ) {
        let mut values = values.into_iter().peekable();
        if values.peek().is_none() {
            return;
        }
        self.head(name, help, kind);
        for (words, value) in values {
            let labels: Vec<_> = keys.iter().copied().zip(words).collect();
            self.series(name, &labels, value);
        }
    }

    /// Writes a counter without labels.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, help, "counter");
        self.series(name, &[], value);
    }

    pub(super) fn write_counter(&mut self, name: &str, help: &str, counter: &Counter) {
        self.counter(name, help, counter.value());
    }

    pub(super) fn write_counter_family<L: MetricLabel>(
        &mut self,
        name: &str,
        help: &str,
        family: &MetricFamily<L, Counter>,
    ) {
        self.head(name, help, "counter");
        for (word, counter) in family.each() {
            self.series(name, &[(L::KEY, word)], counter.value());
        }
    }

    pub(super) fn write_gauge(&mut self, name: &str, help: &str, gauge: &Gauge) {
        self.gauge(name, help, gauge.value());
    }

    pub(super) fn write_histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.head(name, help, "histogram");
        self.buckets(name, None, histogram);
    }

    pub(super) fn write_histogram_family<L: MetricLabel>(
        &mut self,
        name: &str,
        help: &str,
        family: &MetricFamily<L, Histogram>,
    ) {
        self.head(name, help, "histogram");
        for (word, histogram) in family.each() {
            self.buckets(name, Some((L::KEY, word)), histogram);
        }
    }

    fn buckets(&mut self, name: &str, label: Option<(&str, &str)>, histogram: &Histogram) {
        let counts = histogram.cumulative();
        let bucket = format!("{name}_bucket");
        for (index, count) in counts.iter().enumerate() {
            let bound = BOUNDS_MICROS.get(index).map_or_else(|| "+Inf".to_owned(), seconds);
            let labels: Vec<_> = label.into_iter().chain([("le", bound.as_str())]).collect();
            self.series(&bucket, &labels, count);
        }
        let labels: Vec<_> = label.into_iter().collect();
        self.series(&format!("{name}_sum"), &labels, histogram.sum().as_secs_f64());
        let all = counts.last().copied().unwrap_or_default();
        self.series(&format!("{name}_count"), &labels, all);
    }
}

fn seconds(micros: &u64) -> String {
    std::time::Duration::from_micros(*micros).as_secs_f64().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_labels_are_escaped() {
        let mut page = MetricsPage::default();
        page.gauges("a", "Help.", &["x", "y"], [(vec!["q\"\\\n", "é"], 1.5)]);
        page.gauges("b", "Nothing.", &["x"], Vec::<(Vec<&str>, u8)>::new());
        let expected = "# HELP a Help.\n# TYPE a gauge\na{x=\"q\\\"\\\\\\n\",y=\"é\"} 1.5\n";
        assert_eq!(page.text(), expected);
    }

    #[test]
    fn histogram_buckets_are_cumulative_and_end_with_infinity() {
        let histogram = Histogram::default();
        histogram.observe(std::time::Duration::from_millis(3));
        histogram.observe(std::time::Duration::from_secs(60));
        let mut page = MetricsPage::default();
        page.write_histogram("t_seconds", "Help.", &histogram);
        let text = page.text();
        assert!(text.contains("t_seconds_bucket{le=\"0.0025\"} 0\n"), "{text}");
        assert!(text.contains("t_seconds_bucket{le=\"0.005\"} 1\n"), "{text}");
        assert!(text.contains("t_seconds_bucket{le=\"30\"} 1\n"), "{text}");
        let end = "t_seconds_bucket{le=\"+Inf\"} 2\nt_seconds_sum 60.003\nt_seconds_count 2\n";
        assert!(text.ends_with(end), "{text}");
    }
}
