//! Collects the metrics of the process, and renders them in Prometheus' text format.

use std::time::Duration;

use anyhow::Context;
use metrics::{describe_gauge, gauge};
use metrics_exporter_prometheus::{Matcher, PrometheusBuilder, PrometheusHandle};

use crate::config::NodeStartOptions;

/// Histogram buckets of durations: upper bounds in seconds.
const SECONDS_BUCKETS: [f64; 14] = [
    0.0005, 0.001, 0.002, 0.005, 0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 5.0, 10.0,
];
/// Histogram buckets of the delay of decisions, up to four times the longest `max_age`. Most verdicts come just after a
/// time of the policy, so the usual times have a narrow bucket behind them. The alert relies on no bound above 1 s being more
/// than twice the one before.
const DELAY_BUCKETS: [f64; 29] = [
    0.01, 0.02, 0.05, 0.1, 0.2, 0.5, 1.0, 2.0, 3.0, 5.0, 7.0, 10.0, 12.0, 20.0, 30.0, 32.0, 45.0,
    60.0, 62.0, 90.0, 120.0, 180.0, 300.0, 600.0, 900.0, 1_800.0, 3_600.0, 7_200.0, 14_400.0,
];
/// Interval at which histograms are drained.
const UPKEEP: Duration = Duration::from_secs(5);

/// The recorder of the process. Clones share it.
#[derive(Clone)]
pub(crate) struct Exporter {
    labels: NodeLabels,
    recorder: PrometheusHandle,
}

/// The labels of every metric.
#[derive(Clone)]
struct NodeLabels {
    node: String,
    zone: String,
}

impl NodeLabels {
    fn builder(&self) -> PrometheusBuilder {
        PrometheusBuilder::new()
            .add_global_label("node", &self.node)
            .add_global_label("zone", &self.zone)
    }
}

impl Exporter {
    /// Installs the recorder, and describes the metrics.
    pub(crate) fn install(options: &NodeStartOptions) -> anyhow::Result<Self> {
        let labels = NodeLabels {
            node: options.advertise_addr.to_string(),
            zone: options.zone.clone(),
        };
        let durations = Matcher::Suffix("_seconds".to_owned());
        // A full name has precedence over a suffix.
        let delays = Matcher::Full(spandrel_actors::DECISION_DELAY.to_owned());
        let recorder = labels
            .builder()
            .set_buckets_for_metric(durations, &SECONDS_BUCKETS)
            .and_then(|builder| builder.set_buckets_for_metric(delays, &DELAY_BUCKETS))
            .and_then(PrometheusBuilder::install_recorder)
            .context("metrics cannot be set up")?;
        spandrel_actors::describe_metrics();
        spandrel_api::describe_metrics();
        describe_gauge!("spandrel_build_info", "The program that runs");
        gauge!("spandrel_build_info", "version" => env!("CARGO_PKG_VERSION")).set(1.0);
        Ok(Self { labels, recorder })
    }

    /// Renders all metrics. Those that `report_passing` sets are part of this answer only.
    pub(crate) fn render(&self, report_passing: impl FnOnce()) -> String {
        self.recorder.run_upkeep();
        // The passing gauges give details of lasting gauges, and so must not be older than these.
        let lasting = self.recorder.render();
        let passing = self.labels.builder().build_recorder();
        metrics::with_local_recorder(&passing, report_passing);
        lasting + passing.handle().render().as_str()
    }

    /// Drains the histograms for as long as the process runs.
    pub(crate) async fn run_upkeep(self) {
        drain_regularly(|| self.recorder.run_upkeep()).await;
    }
}

/// Histograms keep every value until they are drained, and would grow without limit if `/metrics` is never read.
async fn drain_regularly(drain: impl Fn()) {
    loop {
        tokio::time::sleep(UPKEEP).await;
        drain();
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn a_quantile_of_delays_is_at_most_twice_the_true_one() {
        let mut long = DELAY_BUCKETS.windows(2).filter(|pair| pair[0] >= 1.0);
        assert!(long.all(|pair| pair[0] < pair[1] && pair[1] <= 2.0 * pair[0]));
    }

    #[test]
    fn a_lasting_gauge_is_not_newer_than_the_passing_gauges() {
        let labels = NodeLabels {
            node: "a".to_owned(),
            zone: "b".to_owned(),
        };
        let lasting = labels.builder().build_recorder();
        let set = |value| metrics::with_local_recorder(&lasting, || gauge!("keys").set(value));
        let recorder = lasting.handle();
        set(1.0);

        let text = Exporter { labels, recorder }.render(|| set(2.0));

        assert!(text.contains(r#"keys{node="a",zone="b"} 1"#), "{text}");
    }

    #[tokio::test(start_paused = true)]
    async fn histograms_are_drained_without_requests_for_metrics() {
        let drained = Cell::new(0);
        let ten_times = UPKEEP * 10 + UPKEEP / 2;
        let keeps_up = drain_regularly(|| drained.set(drained.get() + 1));
        assert!(tokio::time::timeout(ten_times, keeps_up).await.is_err());
        assert_eq!(drained.get(), 10);
    }
}
