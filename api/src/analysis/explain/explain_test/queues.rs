//! Changes behind queues, whose consumers are children of their producers or have links to them.

use spandrel_model::splitmix::mix;

use super::support::*;

#[test]
fn consumers_are_requests_of_their_own() {
    let queued =
        |before: &[_], after: &[_]| explained(|_, later| shop([send(pick(later, after, before))]));
    let [mail, audit] = [("mail", 90_000, 10), ("audit", 5, 10)];
    // The messages of the last 90 s are still waiting.
    check(&queued(&[mail], &[mail]), &[]);
    check(&queued(&[mail, audit], &[mail, audit]), &[]);
    check(&queued(&[mail], &[("mail", 90_000, 80)]), &["mail slower"]);
    check(&queued(&[mail], &[]), &["mail silent"]);
    check(&queued(&[mail, audit], &[audit]), &["mail silent"]);
    let late = queued(&[audit], &[("audit", 3_000, 10)]);
    assert!(
        late.causes.is_empty()
            && late.hints[0].starts_with("messages wait 3 s for process of audit"),
        "{late:?}"
    );
}

/// A request with one message for `mail`, which is changed by `edit`.
fn mailed(is_linked: bool, wait_ms: u64, edit: impl FnOnce(Work) -> Work) -> Work {
    let mut message = send(&[("mail", wait_ms, 10)]);
    let consumer = message.below.remove(0).with(|it| it.is_linked = is_linked);
    message.below.push(edit(consumer));
    shop([message])
}

#[test]
fn a_backlog_is_a_cause_unless_the_consumer_only_waits() {
    for is_linked in [false, true] {
        let wait = |number: u64, later| pick(later, 5 + number * 50, 5);
        let answer = explained(|number, later| mailed(is_linked, wait(number, later), |it| it));
        check(&answer, &["mail gap"]);
        let cause = &answer.causes[0];
        assert!((2_300.0..3_700.0).contains(&cause.after), "{cause:?}");
        assert!(cause.summary.starts_with("mail: messages from orders wait"));
        let waiting = explained(|number, later| {
            let quote = call(1, prices(pick(later, 90, 12)));
            mailed(is_linked, wait(number, later), |it| {
                it.with(|it| it.below.push(quote))
            })
        });
        check(&waiting, &["prices slower"]);
        assert!(waiting.hints.concat().contains("messages from orders wait"));
    }
}

#[test]
fn a_rare_failure_hides_no_backlog() {
    let answer = explained_with(3_000, None, |number, later| {
        let root = mailed(false, pick(later, 5 + number * 2, 5), |it| it);
        (root.failing(later && number % 120 == 0), 1.0)
    });
    check(&answer, &["mail gap", "web errors"]);
}

#[test]
fn the_wrong_clock_of_a_consumer_is_no_backlog() {
    for is_linked in [false, true] {
        // One pod of two is ahead, or all of them leap within the period.
        let faults: [fn(u64) -> bool; 2] = [|number| number % 2 == 0, |number| number > 40];
        for is_wrong in faults {
            let answer = explained(|number, later| {
                mailed(is_linked, 5, |it| {
                    let ahead = pick(later && is_wrong(number), 3_000, 0);
                    it.on("k8s.pod.name", number % 2)
                        .with(|it| it.ahead_ms = ahead)
                })
            });
            check(&answer, &[]);
        }
    }
}

#[test]
fn linked_messages_that_no_consumer_takes_are_silence() {
    let answer = explained_with(250, None, |number, later| {
        let is_lost = later && number % 5 < 3;
        (
            pick(is_lost, shop([send(&[])]), mailed(true, 5, |it| it)),
            1.0,
        )
    });
    check(&answer, &["mail silent"]);
    assert_eq!(
        answer.causes[0].summary,
        "mail: process has no span for 60 % of the messages that it used to get from orders"
    );
    let fewer = explained_with(250, None, |number, later| {
        (
            pick(
                later && number % 5 < 3,
                shop([]).with(|it| it.name = "GET /".into()),
                mailed(true, 5, |it| it),
            ),
            1.0,
        )
    });
    check(&fewer, &[]);
}

#[test]
fn larger_batches_are_no_cause() {
    let batches = |[before, after]: [(usize, usize); 2]| {
        explained(move |_, later| {
            let (messages, queries) = pick(later, after, before);
            mailed(true, 5, |it| {
                let batch = it.tag("messaging.batch.message_count", messages);
                batch.with(|it| it.below = vec![select(4); queries])
            })
        })
    };
    check(&batches([(4, 4), (12, 12)]), &[]);
    check(&batches([(12, 1), (4, 1)]), &[]);
    check(&batches([(4, 1), (8, 8)]), &["mail more_calls 8"]);
}

#[test]
fn a_backlog_over_many_pods_is_found_by_its_growth() {
    let waits = |wait_ms: fn(u64) -> u64| {
        explained_with(250, None, move |number, later| {
            let on_pod = |it: Work| it.on("k8s.pod.name", number % 23);
            (mailed(true, pick(later, wait_ms(number), 5), on_pod), 1.0)
        })
    };
    check(&waits(|number| 5 + number * 100), &["mail gap"]);
    // Each pod has its own wait, as if each clock were wrong in its own way.
    let unclear = waits(|number| 1_000 * (1 + number % 23));
    assert_eq!(unclear.verdict, "too_few_traces");
    assert!(unclear.hints[0].ends_with("a backlog, or several wrong clocks"));
}

#[test]
fn a_consumer_that_takes_some_messages_is_silent_only_if_it_takes_fewer() {
    let taken = |seed: u64, percents: [u64; 2]| {
        explained_with(300, None, move |number, later| {
            let chance = mix(seed * 1_000 + number * 2 + u64::from(later)) % 100;
            let is_taken = chance < percents[usize::from(later)];
            (
                pick(is_taken, mailed(true, 5, |it| it), shop([send(&[])])),
                1.0,
            )
        })
    };
    for seed in 0..3 {
        check(&taken(seed, [100, 50]), &["mail silent"]);
        check(&taken(seed, [10, 10]), &[]);
    }
}
