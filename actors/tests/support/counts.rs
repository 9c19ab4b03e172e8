//! Reads the counters of a test's nodes, whose tasks all run on the test's thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use metrics::{Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit};
use parking_lot::Mutex;

/// Counters by name and first label.
#[derive(Debug, Default)]
pub struct Counts(Mutex<BTreeMap<(String, String), Arc<AtomicU64>>>);

impl Counts {
    fn counter(&self, name: &str, label: &str) -> Arc<AtomicU64> {
        let mut counts = self.0.lock();
        Arc::clone(
            counts
                .entry((name.to_owned(), label.to_owned()))
                .or_default(),
        )
    }

    /// The value that any node has last given to a gauge.
    pub fn gauge(&self, name: &str) -> f64 {
        f64::from_bits(self.get(name, ""))
    }

    /// The value of the counter with this name and first label.
    pub fn get(&self, name: &str, label: &str) -> u64 {
        self.counter(name, label).load(Ordering::Relaxed)
    }
}

impl Recorder for Counts {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}

    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        let label = key.labels().next().map_or("", |label| label.value());
        Counter::from_arc(self.counter(key.name(), label))
    }

    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.counter(key.name(), ""))
    }

    fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::noop()
    }
}
