//! Writes the Prometheus text format (0.0.4) directly from the counters. A thousand topics produce
//! 150,000 histogram lines, so no intermediate message tree is built.
//!
//! Invariant: each metric is one block under its `HELP` and `TYPE` lines, and label values are
//! escaped.

use std::fmt::Write;

use sizegate_protocol::count::Count as _;

use crate::counters::Snapshot;

/// Every metric name begins with this and an underscore.
pub(crate) const NAMESPACE: &str = "sizegate";

/// A metric's name, help text and label names. Label values are passed in the same order.
pub(crate) type MetricSpec = (&'static str, &'static str, &'static [&'static str]);

/// A metric family under construction.
pub(crate) struct MetricFamily {
    spec: MetricSpec,
    kind: &'static str,
    samples: String,
}

impl MetricFamily {
    pub(crate) fn counters(spec: MetricSpec) -> Self {
        Self::new(spec, "counter")
    }

    pub(crate) fn gauges(spec: MetricSpec) -> Self {
        Self::new(spec, "gauge")
    }

    pub(crate) fn histograms(spec: MetricSpec) -> Self {
        Self::new(spec, "histogram")
    }

    fn new(spec: MetricSpec, kind: &'static str) -> Self {
        Self {
            spec,
            kind,
            samples: String::new(),
        }
    }

    pub(crate) fn counter_if_used(&mut self, values: &[&str], count: u64) {
        if count > 0 {
            self.counter(values, count);
        }
    }

    pub(crate) fn counter(&mut self, values: &[&str], count: u64) {
        self.series("", values);
        put(&mut self.samples, format_args!(" {count}\n"));
    }

    pub(crate) fn gauge(&mut self, values: &[&str], value: f64) {
        self.series("", values);
        if value == f64::NEG_INFINITY {
            put(&mut self.samples, format_args!(" -Inf\n"));
        } else if value == f64::INFINITY {
            put(&mut self.samples, format_args!(" +Inf\n"));
        } else {
            put(&mut self.samples, format_args!(" {value}\n"));
        }
    }

    /// Adds a histogram with all its buckets, unless it is empty.
    pub(crate) fn histogram(&mut self, values: &[&str], snapshot: &Snapshot) {
        self.histogram_in(values, snapshot, |_| true);
    }

    /// Adds a histogram with the buckets whose bound passes `is_shown`, plus `+Inf`, unless it is
    /// empty.
    pub(crate) fn histogram_in(
        &mut self,
        values: &[&str],
        snapshot: &Snapshot,
        is_shown: impl Fn(f64) -> bool,
    ) {
        if snapshot.count == 0 {
            return;
        }
        let mut bucket = String::new();
        put(
            &mut bucket,
            format_args!("{NAMESPACE}_{}_bucket{{", self.spec.0),
        );
        labels(&mut bucket, self.spec.2, values);
        bucket.push_str(if values.is_empty() { "le=\"" } else { ",le=\"" });
        let labels = snapshot.labels.iter().map(|label| &**label);
        let buckets = labels.zip(&snapshot.cumulative);
        let shown = buckets.filter(|(_, (bound, _))| is_shown(*bound));
        let counted = shown.map(|(label, (_, count))| (label, *count));
        for (bound, count) in counted.chain([("+Inf", snapshot.count)]) {
            self.samples.push_str(&bucket);
            self.samples.push_str(bound);
            self.samples.push_str("\"} ");
            put_count(&mut self.samples, count);
            self.samples.push('\n');
        }
        self.series("_sum", values);
        put(&mut self.samples, format_args!(" {}\n", snapshot.sum));
        self.series("_count", values);
        put(&mut self.samples, format_args!(" {}\n", snapshot.count));
    }

    /// Appends the family to `text`, unless it has no samples.
    pub(crate) fn write(&self, text: &mut String) {
        if self.samples.is_empty() {
            return;
        }
        let ((name, help, _), kind) = (self.spec, self.kind);
        put(
            text,
            format_args!("# HELP {NAMESPACE}_{name} {help}\n# TYPE {NAMESPACE}_{name} {kind}\n"),
        );
        text.push_str(&self.samples);
    }

    fn series(&mut self, suffix: &str, values: &[&str]) {
        put(
            &mut self.samples,
            format_args!("{NAMESPACE}_{}{suffix}", self.spec.0),
        );
        if !values.is_empty() {
            self.samples.push('{');
            labels(&mut self.samples, self.spec.2, values);
            self.samples.push('}');
        }
    }
}

fn labels(text: &mut String, names: &[&str], values: &[&str]) {
    for (at, (name, value)) in names.iter().zip(values).enumerate() {
        if at > 0 {
            text.push(',');
        }
        text.push_str(name);
        text.push_str("=\"");
        escape(text, value);
        text.push('"');
    }
}

fn escape(text: &mut String, value: &str) {
    if !value.contains(['\\', '"', '\n']) {
        return text.push_str(value);
    }
    for c in value.chars() {
        match c {
            '\\' => text.push_str("\\\\"),
            '"' => text.push_str("\\\""),
            '\n' => text.push_str("\\n"),
            c => text.push(c),
        }
    }
}

/// Appends a count without `format_args!`, because counts make up most of a scrape.
fn put_count(text: &mut String, count: u64) {
    let mut digits = [b'0'; 20];
    let mut leading = digits.len();
    let mut rest = count;
    for digit in digits.iter_mut().rev() {
        *digit |= (rest % 10) as u8;
        rest /= 10;
        leading.decrement();
        if rest == 0 {
            break;
        }
    }
    let written = digits.get(leading..).unwrap_or_default();
    text.push_str(std::str::from_utf8(written).unwrap_or_default());
}

fn put(text: &mut String, arguments: std::fmt::Arguments<'_>) {
    let written = text.write_fmt(arguments);
    debug_assert!(written.is_ok(), "a String takes all that is written");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_formatted_as_exact_decimal_integers() {
        for count in [0, 1, 9, 10, 99, 100, 1_048_588, u64::MAX - 1, u64::MAX] {
            let mut text = String::new();
            put_count(&mut text, count);
            assert_eq!(text, count.to_string());
        }
    }

    #[test]
    fn a_metric_family_without_samples_is_omitted() {
        let mut text = String::new();
        MetricFamily::counters(("x_total", "help", &["topic"])).write(&mut text);
        assert_eq!(text, "");
        let mut family = MetricFamily::gauges(("x", "help", &[]));
        family.gauge(&[], 0.5);
        family.write(&mut text);
        assert_eq!(
            text,
            "# HELP sizegate_x help\n# TYPE sizegate_x gauge\nsizegate_x 0.5\n"
        );
    }
}
