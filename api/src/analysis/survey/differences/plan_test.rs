//! Tests of the choice of traces and of their weights.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::super::super::sample::test_support::{sample, sampled};
use super::*;

/// Plans for the failed traces. A kind is a root operation with its numbers of traces, errors and spans.
fn plan(kinds: &[(impl AsRef<str>, usize, u32, u32)]) -> Plan {
    let each = kinds
        .iter()
        .flat_map(|kind| std::iter::repeat_n(kind, kind.1));
    let traces = each.zip(0..).map(|((root, _, errors, spans), number)| {
        let mut trace = sampled(number);
        trace.root[1] = root.as_ref().into();
        (trace.found.error_count, trace.found.span_count) = (*errors, *spans);
        trace.is_selected = *errors > 0;
        trace
    });
    Plan::new(&sample(traces.collect()))
}

#[test]
fn rare_failures_and_large_traces_are_read_but_polling_is_not() {
    let plan = plan(&[
        ("pay", 990, 3, 5),
        ("pay", 3, 1, 5),
        ("pay", 100, 0, 5),
        ("poll", 900, 0, 1),
        ("list", 1, 0, 50),
    ]);
    let roots: BTreeSet<&str> = plan
        .traces
        .iter()
        .map(|one| plan.roots.all[one.root].name.as_str())
        .collect();
    assert_eq!(Vec::from_iter(roots), ["list", "pay"]);
    // The time suffices for a few traces only.
    let weights = plan.weights((0..10).collect());
    for (errors, count, first) in [(3, 990.0, 0), (1, 3.0, 990)] {
        let alike = || (0..10).filter(|at| plan.traces[*at].found.error_count == errors);
        assert!((alike().map(|at| weights[at]).sum::<f64>() - count).abs() < 1e-6);
        assert_eq!(
            alike().map(|at| plan.traces[at].found.start.0).min(),
            Some(first)
        );
    }
}

#[test]
fn periodic_traces_get_their_share() {
    let plan = plan(&[("pay", 3_201, 1, 1)]);
    for period in [5, 10, 40] {
        let met = plan
            .traces
            .iter()
            .filter(|one| one.found.start.0 % period == 1)
            .count();
        assert!(
            met as u64 <= 2 * 80 / period + 1,
            "{met} of period {period}"
        );
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn plans_are_bounded_and_both_sides_have_one_mix(
        kinds in prop::collection::vec(("[a-h]{2}", 1..20usize, 0..3u32, 1..30u32), 0..200),
    ) {
        let plan = plan(&kinds);
        let ids: BTreeSet<_> = plan.traces.iter().map(|one| one.found.trace_id).collect();
        prop_assert!(ids.len() == plan.traces.len() && ids.len() <= MAX_DIFFERENCE_READS);
        let weights = plan.weights((0..ids.len()).collect());
        let selected: f64 = plan.by_root(&weights).iter().map(|sums| sums[0]).sum();
        prop_assert!((selected - plan.roots.total(Side::Selected)).abs() < 1e-6);
        let [selected, others] = plan.within_roots(&weights).map(|side| plan.by_root(&side));
        for (selected, others) in selected.iter().zip(others) {
            prop_assert!((selected[0] - others[1]).abs() < 1e-6);
        }
    }
}
