//! Writes Prometheus's text format, one metric family at a time. Building all families first would
//! take ten times as much memory as the text.

use std::time::Duration;

use prometheus::TextEncoder;
use prometheus::proto::{
    Bucket, Counter, Gauge, Histogram, LabelPair, Metric, MetricFamily, MetricType,
};

#[derive(Default)]
pub(super) struct Exposition {
    pub(super) text: String,
}

/// The value of a sample.
pub(super) trait Number: Copy {
    fn float(self) -> f64;
}

/// A sample's labels, as pairs of name and value.
pub(super) type Labels<'a, const N: usize> = [(&'static str, &'a str); N];

impl Exposition {
    pub(super) fn gauge(&mut self, name: &str, help: &str, value: impl Number) {
        self.gauges(name, help, [([], value)]);
    }

    pub(super) fn gauges<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels<'a, N>, impl Number)>,
    ) {
        let metrics = samples.into_iter().map(|(labels, value)| {
            let mut metric = labelled(labels);
            let mut gauge = Gauge::default();
            gauge.set_value(value.float());
            metric.set_gauge(gauge);
            metric
        });
        self.family(name, help, MetricType::GAUGE, metrics.collect());
    }

    pub(super) fn counters<'a, const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        samples: impl IntoIterator<Item = (Labels<'a, N>, u64)>,
    ) {
        let metrics = samples.into_iter().map(|(labels, value)| {
            let mut metric = labelled(labels);
            let mut counter = Counter::default();
            counter.set_value(value.float());
            metric.set_counter(counter);
            metric
        });
        self.family(name, help, MetricType::COUNTER, metrics.collect());
    }

    /// `counts` is not cumulative. It has one entry per bound, then one for values above the last
    /// bound.
    pub(super) fn histogram(
        &mut self,
        name: &str,
        help: &str,
        bounds: &[Duration],
        counts: &[u64],
        sum: Duration,
    ) {
        let mut below = 0;
        let buckets = bounds.iter().zip(counts).map(|(bound, count)| {
            below += count;
            let mut bucket = Bucket::default();
            bucket.set_upper_bound(bound.float());
            bucket.set_cumulative_count(below);
            bucket
        });
        let mut metric = Metric::default();
        let mut histogram = Histogram::default();
        histogram.set_bucket(buckets.collect());
        histogram.set_sample_count(counts.iter().sum());
        histogram.set_sample_sum(sum.float());
        metric.set_histogram(histogram);
        self.family(name, help, MetricType::HISTOGRAM, vec![metric]);
    }

    fn family(&mut self, name: &str, help: &str, kind: MetricType, metrics: Vec<Metric>) {
        if metrics.is_empty() {
            return;
        }
        let mut family = MetricFamily::default();
        family.set_name(name.to_owned());
        family.set_help(help.to_owned());
        family.set_field_type(kind);
        family.set_metric(metrics);
        let written = TextEncoder::new().encode_utf8(&[family], &mut self.text);
        written.expect("the family has a name and a sample, and a string takes any text");
    }
}

fn labelled<const N: usize>(labels: Labels<'_, N>) -> Metric {
    let pair = |(name, value): (&str, &str)| {
        let mut pair = LabelPair::default();
        pair.set_name(name.to_owned());
        pair.set_value(value.to_owned());
        pair
    };
    Metric::from_label(labels.map(pair).into())
}

impl Number for u64 {
    fn float(self) -> f64 {
        self as f64
    }
}

impl Number for bool {
    fn float(self) -> f64 {
        self.into()
    }
}

impl Number for Duration {
    fn float(self) -> f64 {
        self.as_secs_f64()
    }
}
