//! Tests of the map: its nodes, its corrections and its conditions.

use super::*;
use crate::search::Receipt;

fn key<'a>(service: &'a str, kind: EdgeKind, other: &'a str) -> RowKey<'a> {
    RowKey::of_edge([service, other, "", ""].map(str::as_bytes), kind)
}

fn map(service: Option<&str>) -> Vec<String> {
    let (mut sums, mut tally) = (EdgeSums::new(&Scoping::default(), 1), CallCounts::default());
    tally.record(5, false);
    for key in [
        key("pay", EdgeKind::FromService, "shop"),
        key("shop", EdgeKind::ToExternal, "pay"),
        key("shop", EdgeKind::ToExternal, "dead"),
        key("pay", EdgeKind::ToExternal, "psp.example"),
        key("shop", EdgeKind::ToQueue, "orders"),
        key("mail", EdgeKind::FromQueue, "orders"),
    ] {
        sums.add(key, &tally);
    }
    assert!(sums.has_strangers());
    sums.note_earlier(key("dead", EdgeKind::FromUser, ""));
    let line = |MapEdge {
                    from, to, tally, ..
                }: &MapEdge| {
        let kind = to.node_type.as_str();
        format!("{} {kind}:{} {}", from.name, to.name, tally.calls())
    };
    let answer = sums.finish(service, Receipt::default());
    answer.edges.iter().map(line).collect()
}

#[test]
fn a_peer_with_the_name_of_a_service_merges_into_it() {
    let expected = [
        "shop service:pay 2",
        "pay external:psp.example 1",
        "shop service:dead 1",
        "shop queue:orders 1",
        "orders service:mail 1",
    ];
    assert_eq!(map(None), expected);
}

/// The edges of rows that have one call each, and whether the map is cut.
fn of_calls(keys: &[RowKey<'_>]) -> (Vec<String>, bool) {
    let (mut sums, mut tally) = (EdgeSums::new(&Scoping::default(), 1), CallCounts::default());
    tally.record(5, true);
    keys.iter().for_each(|key| sums.add(*key, &tally));
    let line = |it: &MapEdge| format!("{} {} {}", it.from.name, it.to.name, it.tally.calls());
    let answer = sums.finish(None, Receipt::default());
    (answer.edges.iter().map(line).collect(), answer.is_cut)
}

#[test]
fn corrections_move_a_call_even_if_a_crash_has_lost_it() {
    let unknown = key("pay", EdgeKind::FromUnknown, "");
    let rows = [
        unknown.corrected(Correction::Failed),
        unknown.corrected(Correction::Withdrawn),
        key("pay", EdgeKind::FromService, "shop").corrected(Correction::Recounted),
        unknown,
        unknown,
    ];
    assert_eq!(of_calls(&rows).0, ["unknown pay 1", "shop pay 1"]);
    assert_eq!(of_calls(&rows[..4]).0, ["shop pay 1"]);
    assert_eq!(of_calls(&rows[..3]).0, ["shop pay 1"]);
}

#[test]
fn a_call_is_withdrawn_whichever_names_a_bound_has_taken() {
    let forms = [("shop", "psp"), ("shop", OTHER), (OTHER, OTHER)].map(|(service, peer)| RowKey {
        names: [service, peer, "", ""].map(str::as_bytes),
        flags: EdgeKind::ToExternal as u16,
    });
    for (counted, withdrawn) in (0..9).map(|case| (case / 3, case % 3)) {
        let rows = [
            key("shop", EdgeKind::ToQueue, "orders"),
            forms[counted],
            forms[withdrawn].corrected(Correction::Withdrawn),
        ];
        let expected = (vec!["shop orders 1".to_owned()], withdrawn > counted);
        assert_eq!(of_calls(&rows), expected, "{counted}, {withdrawn}");
    }
}

#[test]
fn a_folded_caller_may_be_any_service_and_a_folded_queue_is_none() {
    let (mut sums, mut tally) = (EdgeSums::new(&Scoping::default(), 1), CallCounts::default());
    tally.record(5, false);
    sums.add(key("pay", EdgeKind::ToQueue, OTHER), &tally);
    assert!(!sums.has_lost_services());
    sums.add(key("pay", EdgeKind::FromService, OTHER), &tally);
    assert!(sums.has_lost_services());
}

#[test]
fn the_map_of_a_service_has_the_other_ends_of_its_queues() {
    assert_eq!(
        map(Some("mail")),
        ["shop queue:orders 1", "orders service:mail 1"]
    );
}

/// The edges of rows of one call each. A row has its four names between spaces, and a comma after each of their parts.
fn drawn(scoping: &Scoping, rows: &[(EdgeKind, u16, &str)]) -> Vec<String> {
    let (mut sums, mut tally) = (EdgeSums::new(scoping, 1), CallCounts::default());
    tally.record(5, false);
    for (kind, flags, names) in rows {
        let names = names.replace(',', "\x1f");
        let mut names = names.split(' ').map(str::as_bytes);
        let key = RowKey::of_edge(
            std::array::from_fn(|_| names.next().unwrap_or_default()),
            *kind,
        );
        sums.add(key.with(*flags, true), &tally);
    }
    sums.has_strangers();
    let answer = sums.finish(None, Receipt::default());
    let lines = answer.edges.iter().map(|it| {
        format!(
            "{} > {} {}",
            it.from.label(),
            it.to.label(),
            it.tally.calls()
        )
    });
    let mut lines = Vec::from_iter(lines);
    lines.sort();
    [lines, answer.hints].concat()
}

fn check(rows: &[(EdgeKind, u16, &str)], expected: &[&str]) {
    assert_eq!(drawn(&Scoping::default(), rows), expected);
}

#[test]
fn a_node_shows_as_much_of_its_address_as_tells_it_from_others() {
    let rows = [
        "a redis  (unknown)",
        "a redis ,one,6379,",
        "a redis ,one,,",
        "a redis ,two,6379,",
    ]
    .map(|row| (EdgeKind::ToDatabase, 0, row));
    check(&rows[..3], &["a > redis 3"]);
    check(&rows[1..], &["a > redis@one 2", "a > redis@two 1"]);
    check(
        &["a psp ,,80,", "a psp ,,81,"].map(|row| (EdgeKind::ToExternal, 0, row)),
        &["a > psp:80 1", "a > psp:81 1"],
    );
}

#[test]
fn queues_join_senders_with_their_own_receivers() {
    let (to, from) = (
        |row| (EdgeKind::ToQueue, 0, row),
        |row| (EdgeKind::FromQueue, 0, row),
    );
    check(
        &[to("a q kafka,,,"), from("b q nats,,,")],
        &["a > q@kafka 1", "q@nats > b 1"],
    );
    check(
        &[to("a q kafka,one,,"), from("b q kafka,two,,"), from("c q")],
        &["a > q 1", "q > b 1", "q > c 1"],
    );
    check(
        &[to("a q ,one,,"), from("b q ,one,,"), to("c q ,two,,")],
        &["a > q@one 1", "c > q@two 1", "q@one > b 1"],
    );
    check(
        &[to("a x:k rabbitmq,,,"), from("b x:k:q rabbitmq,,,")],
        &["a > x:k 1", "x:k > x:k:q 1", "x:k:q > b 1"],
    );
    let fetched = (EdgeKind::FromQueue, RowKey::IMPLIED, "b q");
    check(&[fetched, fetched], &["q > b 2"]);
    check(&[fetched, fetched, from("b q")], &["q > b 1"]);
}

#[test]
fn calls_of_a_dead_service_point_at_it_under_each_of_its_names() {
    let alias = (EdgeKind::Alias, RowKey::OF_CALLER, "pay pay.shop");
    let user = |row| (EdgeKind::FromUser, 0, row);
    for (known, call, expected) in [
        (user("pay.shop"), "web pay shop,,80,", "web > pay.shop 1"),
        (user("pay.shop"), "web pay staff,,80,", "web > pay 1"),
        (user("pay.shop"), "web.shop pay", "web.shop > pay.shop 1"),
        (user("pay.shop"), "web.staff pay", "web.staff > pay 1"),
        (user("pay.shop"), "web pay", "web > pay.shop 1"),
        (user("pay   shop,,"), "web pay.shop", "web > pay 1"),
        (user("pay"), "web dns:///pay:50051", "web > pay 1"),
        (user("Pay.Api"), "web pay.api", "web > Pay.Api 1"),
        (alias, "web pay.shop", "web > pay 1"),
        (alias, "web pay.example", "web > pay.example 1"),
    ] {
        let edges = drawn(
            &Scoping::default(),
            &[known, (EdgeKind::ToExternal, 0, call)],
        );
        assert_eq!(edges.last().unwrap(), expected, "{known:?}, {call}");
    }
}

#[test]
fn namespaces_are_told_apart_or_the_map_says_that_it_joins_them() {
    let rows = [
        (EdgeKind::FromService, 0, "api web shop,, shop,,"),
        (EdgeKind::FromService, 0, "api desk staff,, staff,,"),
        (EdgeKind::ToExternal, 0, "desk api  staff,,"),
    ];
    let mut scoping = Scoping::default();
    assert!(drawn(&scoping, &rows)[2].contains(r#""api" join several namespaces"#));
    scoping.by_namespace = true;
    assert_eq!(
        drawn(&scoping, &rows),
        ["shop/web > shop/api 1", "staff/desk > staff/api 2"]
    );
    (scoping.by_namespace, scoping.namespace) = (false, Some("staff".to_owned()));
    assert_eq!(drawn(&scoping, &rows), ["desk > api 2"]);
}

#[test]
fn the_spellings_of_a_host_are_one_node() {
    check(
        &["a PSP.example", "a psp.example.", "a psp.example"]
            .map(|row| (EdgeKind::ToExternal, 0, row)),
        &["a > psp.example 3"],
    );
    check(
        &["a redis ,Cache,,", "a redis ,cache.,,"].map(|row| (EdgeKind::ToDatabase, 0, row)),
        &["a > redis 2"],
    );
}

#[test]
fn a_selection_lacks_only_the_minutes_whose_scopes_are_unknown() {
    let mut sums = EdgeSums::new(
        &Scoping {
            namespace: Some("shop".to_owned()),
            ..Scoping::default()
        },
        1,
    );
    for (minute, scope) in [(1, ""), (2, "(unknown)"), (3, "(unknown)"), (4, "shop")] {
        sums.date(
            super::Minute(minute),
            RowKey::of_edge(["a", "", "", scope].map(str::as_bytes), EdgeKind::FromUser),
        );
    }
    assert_eq!(
        sums.unscoped().map(|(first, last)| (first.0, last.0)),
        Some((2, 3))
    );
}
