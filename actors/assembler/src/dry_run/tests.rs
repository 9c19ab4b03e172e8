//! Records that a test with whole nodes cannot easily cause: repeated ones, and traces that began before the replay.

use spandrel_model::policy::KEEP_ALL_POLICY;
use spandrel_model::policy::dry_run::DryRunSums;

use super::*;
use crate::test_shard::{ERRORS_ONLY, SECOND, TestShard, TestSpan, error_span, span};

/// A real shard that keeps errors, and a dry run that keeps everything and gets the same records.
struct Pair {
    real: TestShard,
    run: DryRun,
}

impl Pair {
    fn new(real: TestShard, most_bytes: u64) -> Self {
        let run = DryRun::new(DryRunOptions {
            tenant: TenantId::default(),
            may_read_all: false,
            tried: Arc::new(PolicySet::parse(KEEP_ALL_POLICY, 0).unwrap()),
            in_force: Arc::clone(real.settings.current().set()),
            limits: Arc::default(),
            router: real.state.options.router,
            bucket_nanos: 3_600 * SECOND,
            shards: vec![ShardId(0)],
            start: real.now,
            from: real.now,
            ticks: (SECOND / 2, 8),
            most_bytes,
            most_spans: u64::MAX,
        });
        Self { real, run }
    }

    fn replay(&mut self, lsn: Lsn, is_repeated: bool, trace: u8, spans: &[TestSpan]) {
        let batch = self.real.batch(trace, spans);
        let rows: Vec<u32> = (0..).take(spans.len()).collect();
        self.run
            .apply_spans((ShardId(0), lsn), is_repeated, &batch, &rows);
    }

    fn send(&mut self, trace: u8, spans: &[TestSpan]) {
        self.replay(self.real.next_lsn, false, trace, spans);
        self.real.send(trace, spans);
        self.real.confirm();
    }

    /// Repeats spans for the dry run alone.
    fn repeat(&mut self, trace: u8, spans: &[TestSpan]) {
        self.replay(self.real.next_lsn, true, trace, spans);
        self.real.next_lsn = self.real.next_lsn.next();
    }

    fn wait(&mut self, seconds: u64) {
        self.real.wait(seconds);
        while self.run.advance(self.real.now).is_some() {}
        self.run.note_recorded(ShardId(0), &self.real.commit());
    }

    fn sums(self) -> DryRunSums {
        self.run.finish().sums(&(UnixNanos(0)..self.real.now))
    }
}

#[test]
fn a_trace_whose_first_spans_are_not_replayed_is_left_out() {
    let mut real = TestShard::new(ERRORS_ONLY);
    real.send(1, &[span(2, 1)]);
    real.send(2, &[span(1, 0)]);
    real.send(3, &[error_span(1, 0)]);
    real.wait(11);
    assert_eq!(real.commit().len(), 2);
    let mut pair = Pair::new(real, u64::MAX);
    // One is open, one is dropped and one is kept.
    pair.send(1, &[span(1, 0)]);
    pair.send(2, &[span(2, 1)]);
    pair.send(3, &[span(2, 1)]);
    pair.send(4, &[span(1, 0)]);
    pair.wait(70);
    pair.send(5, &[span(1, 0)]);
    pair.wait(1);
    let sums = pair.sums();
    let counts = (sums.traces, sums.gained.traces, sums.undecided);
    assert_eq!(counts, (1, 1, 1));
}

#[test]
fn repeated_records_add_nothing_but_reveal_missing_spans() {
    let mut pair = Pair::new(TestShard::new(ERRORS_ONLY), u64::MAX);
    for trace in 1..=4 {
        pair.send(trace, &[span(1, 0)]);
    }
    // The journal holds a record twice.
    pair.replay(Lsn(1), false, 1, &[span(7, 1)]);
    pair.repeat(1, &[span(1, 0)]);
    pair.repeat(2, &[span(1, 0), span(2, 1)]);
    pair.wait(11);
    pair.repeat(3, &[span(1, 0)]);
    pair.repeat(4, &[span(2, 1)]);
    pair.repeat(5, &[span(1, 0)]);
    pair.wait(11);
    let sums = pair.sums();
    let counts = (sums.traces, sums.tried.spans, sums.undecided);
    assert_eq!(counts, (2, 2, 0));
}

#[test]
fn a_run_stops_at_its_memory_limit() {
    let mut pair = Pair::new(TestShard::new(ERRORS_ONLY), 16 << 10);
    for trace in 1..=250 {
        pair.send(trace, &[span(1, 0)]);
        pair.wait(11);
    }
    assert!(pair.run.is_cut() && pair.run.now() < pair.real.now);
    assert!(pair.run.memory_bytes() < 20 << 10);
    let sums = pair.sums();
    assert!((50..200).contains(&sums.traces), "{sums:?}");
    assert_eq!(sums.gained.traces, sums.traces);
}
