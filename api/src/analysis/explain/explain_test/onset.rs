//! The traces suggest the time of a change that is too small for the counts.

use super::support::*;

/// A rare failure, a slow customer, and a slight delay of all.
const FAULTS: [fn(u64, bool) -> Work; 3] = [
    |number, is_hit| shop([call(1, prices(30).failing(is_hit && number % 50 == 0))]),
    |number, is_hit| {
        let server = prices(pick(is_hit && number % 15 == 0, 90, 30));
        shop([call(1, server)]).tag("customer.id", format!("c{}", number % 15))
    },
    |_, is_hit| shop([call(1, prices(pick(is_hit, 280, 200)))]),
];

#[test]
fn a_change_is_found_whether_it_is_late_early_or_over() {
    for (kind, fault) in FAULTS.into_iter().enumerate() {
        for during in [450..600, 200..600, 250..400] {
            let found = suggested(|number, second| fault(number, during.contains(&second)));
            let is_near = |[start, end]: [u64; 2]| {
                start.abs_diff(during.start).max(end.abs_diff(during.end)) <= 30
            };
            assert!(found.is_some_and(is_near), "{kind}, {during:?}: {found:?}");
        }
    }
}

#[test]
fn a_steady_state_an_improvement_and_the_requested_period_suggest_nothing() {
    for (kind, fault) in FAULTS.into_iter().enumerate() {
        for during in [0..600, 0..200, 300..600] {
            let found = suggested(|number, second| fault(number, during.contains(&second)));
            assert_eq!(found, None, "{kind}, {during:?}");
        }
    }
}

#[test]
fn trouble_is_not_over_while_a_lesser_cause_goes_on() {
    let found = suggested(|number, second| {
        let server = prices(pick((360..480).contains(&second), 900, 30));
        shop([call(1, server)]).failing(second >= 300 && number % 20 == 0)
    });
    assert_eq!(found.map(|[_, end]| end), Some(600));
}

/// A rough start took in healthy traces, and so moved an onset that the counts had found.
#[test]
fn a_sharp_change_begins_with_its_first_trace() {
    for start in [401, 406, 540] {
        let found = suggested(|_, second| prices(pick(second >= start, 300, 30)));
        let [from, _] = found.unwrap();
        assert!((start..start + 4).contains(&from), "{from}");
    }
}

#[test]
fn failures_do_not_begin_with_an_unrelated_one() {
    let found = suggested(|number, second| {
        let is_new = second >= 450 && number % 20 == 0;
        let is_unrelated = (420..450).contains(&second) && number % 50 == 0;
        let server = prices(30).failing(is_new || is_unrelated);
        if server.is_error {
            server.tag("error.type", pick(is_new, "KeyError", "TimeoutError"))
        } else {
            server
        }
    });
    assert_eq!(found.map(|[start, _]| start / 10), Some(45), "{found:?}");
}

/// All requests of one rare customer had failed, which looked clearer than the failures of everyone.
#[test]
fn trouble_for_all_does_not_begin_when_one_customer_returns() {
    let found = suggested(|number, second| {
        let is_rare = !(300..540).contains(&second) && number % 4 == 1;
        let server = prices(30).failing(second >= 450 && (is_rare || number % 2 == 0));
        server.tag("customer.id", pick(is_rare, "rare", "busy"))
    });
    assert_eq!(found.map(|[start, _]| start / 10), Some(45), "{found:?}");
}
