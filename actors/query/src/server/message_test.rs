//! Tests that messages between nodes are decoded as they were encoded, and that no bytes make a decoder panic.

use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use prost::Message;
use spandrel_link::limits::MAX_ANSWER_BYTES;
use spandrel_model::batch::{SpanKind, StatusCode};
use spandrel_model::error::{ErrorClass, PortError};
use spandrel_model::ids::{NodeId, ShardId, SpanId, TenantId, TraceId, UnixNanos};
use spandrel_model::ports::{DecisionView, TraceAbsence, TraceExtent};
use spandrel_model::predicate::{Predicate, Test};
use spandrel_model::query::{Field, Scope, Spansets, Value};
use spandrel_model::search::{
    Cursor, FoundSpan, FoundSpanset, FoundTrace, MissingPart, Name, NamesKind, NamesRequest,
    Receipt, SearchFilter, SearchOrder, SearchRequest, ServiceCount, SpanDetails, TraceState,
};
use spandrel_model::search_plan::SearchPlan;
use spandrel_model::verdict::{Trigger, Verdict};
use spandrel_runtime::wire::query_request::Question;
use spandrel_runtime::wire::{QueryAnswer, QueryRequest, TracePiece, query_answer};

use super::message_oracle::check_any;
use crate::coverage::Part;
use crate::kinds::names::message::{
    decode_names, decode_names_request, encode_names, encode_names_request,
};
use crate::kinds::search::message::{
    decode_request, decode_search, encode_question, encode_search,
};
use crate::kinds::search::page::{FoundPage, Reached};
use crate::kinds::trace::message::{OpenedPart, OpenedTrace, decode_trace, encode_trace};
use crate::message::{decode_part, decode_refusal, encode_refusal};
use crate::plan::NodePart;
use crate::store::TraceHead;

const SHARDS: u16 = 64;

fn parts() -> impl Strategy<Value = NodePart> {
    let shards = || vec((0..SHARDS).prop_map(ShardId), 1..9);
    (shards(), shards()).prop_map(|(live, stored)| {
        let mut part = NodePart::default();
        live.into_iter().for_each(|shard| part.add_live(shard));
        part.stored.extend(&stored.into_iter().collect());
        part
    })
}

fn statuses() -> impl Strategy<Value = StatusCode> {
    (0..3).prop_map(StatusCode::from_wire)
}

fn trace_ids() -> impl Strategy<Value = TraceId> {
    any::<[u8; 16]>()
        .prop_filter("an id", |id| *id != [0; 16])
        .prop_map(TraceId)
}

fn cursors() -> impl Strategy<Value = Cursor> {
    (any::<u64>(), any::<[u8; 16]>()).prop_map(|(start, id)| Cursor {
        rank: start,
        trace_id: TraceId(id),
    })
}

fn filters() -> impl Strategy<Value = SearchFilter> {
    let tags = vec((".{0,9}", ".{0,9}"), 0..3);
    let conditions = (
        vec(".{0,9}", 0..3),
        option::of(".{0,9}"),
        option::of(statuses()),
        tags,
    );
    let numbers = (
        option::of(0..1_u64 << 63),
        option::of(0..1_u64 << 63),
        any::<u64>(),
        any::<u64>(),
    );
    (conditions, numbers).prop_map(
        |((services, operation, status, tags), (min_duration, max_duration, from, to))| {
            let tags = tags.into_iter().map(|(key, value)| Test::tag(key, value));
            let tests = operation.map(Test::Operation).into_iter();
            let tests = tests.chain(status.map(Test::Status)).chain(tags);
            let span = Spansets::from(Predicate::all_of([&tests.collect()]));
            SearchFilter {
                query: span
                    .with_services(&services)
                    .within_duration(min_duration, max_duration),
                overlaps: false,
                from: UnixNanos(from),
                to: UnixNanos(to),
            }
        },
    )
}

fn found() -> impl Strategy<Value = FoundTrace> {
    let states = prop_oneof![
        Just(TraceState::Open),
        Just(TraceState::Kept),
        Just(TraceState::Dropped)
    ];
    let texts = (".{0,9}", ".{0,9}", vec(".{0,9}", 0..4));
    let numbers = (any::<u64>(), any::<u64>(), any::<u32>(), any::<u32>());
    let spans = vec(any::<[u8; 8]>().prop_map(SpanId), 0..20);
    let flags = (statuses(), states);
    let sampling = (".{0,9}", 0.0f64..=1.0);
    let spans = (spans, option::weighted(0.2, details()));
    (trace_ids(), texts, numbers, flags, sampling, spans).prop_map(
        |(trace_id, texts, numbers, (status, state), sampling, (matched_spans, details))| {
            FoundTrace {
                trace_id,
                root_service: texts.0,
                root_is_guessed: texts.1.len() % 2 == 1,
                root_operation: texts.1,
                services: texts.2,
                start: UnixNanos(numbers.0),
                duration: numbers.1,
                span_count: numbers.2,
                error_count: numbers.3,
                status,
                state,
                policy: sampling.0,
                probability: sampling.1,
                matched_spans,
                details,
            }
        },
    )
}

fn values() -> impl Strategy<Value = Value> {
    let single = prop_oneof![
        Just(Value::Nil),
        ".{0,9}".prop_map(Value::Text),
        any::<i64>().prop_map(Value::Int),
        any::<u64>().prop_map(|bits| Value::Float(f64::from_bits(bits))),
        any::<bool>().prop_map(Value::Bool),
        any::<i64>().prop_map(Value::Duration),
        statuses().prop_map(Value::Status),
        (0..6).prop_map(|kind| Value::Kind(SpanKind::from_wire(kind))),
    ];
    single.prop_recursive(2, 4, 2, |inner| vec(inner, 0..3).prop_map(Value::List))
}

fn details() -> impl Strategy<Value = SpanDetails> {
    let intrinsics = Vec::from_iter(Field::intrinsics().map(|(_, field)| field));
    let field = prop_oneof![
        prop::sample::select(intrinsics),
        ".{1,9}".prop_map(|key| Field::Attribute(Scope::Event, key)),
    ];
    let numbers = any::<([u8; 8], u64, u64)>();
    let span = (numbers, ".{0,9}", statuses(), vec((field, values()), 0..3));
    let span = span.prop_map(|((id, start, duration), name, status, fields)| FoundSpan {
        span_id: SpanId(id),
        service: name.to_uppercase(),
        name,
        status,
        start: UnixNanos(start),
        duration,
        fields,
    });
    let set = (
        vec(span, 0..3),
        any::<u32>(),
        vec((".{0,9}", values()), 0..2),
    );
    let set = set.prop_map(|(spans, matched, attributes)| FoundSpanset {
        spans,
        matched,
        attributes,
    });
    let count = (".{0,9}", any::<u32>(), any::<u32>());
    let count = count.prop_map(|(service, spans, errors)| ServiceCount {
        service,
        spans,
        errors,
    });
    (vec(set, 0..3), vec(count, 0..3))
        .prop_map(|(spansets, services)| SpanDetails { spansets, services })
}

fn missing() -> impl Strategy<Value = Vec<MissingPart>> {
    let one = (
        any::<u64>(),
        vec(any::<u16>(), 0..4),
        any::<u64>(),
        any::<u64>(),
        ".{0,9}",
    );
    let one = one.prop_map(|(node, shards, from, to, reason)| MissingPart {
        node: NodeId(node),
        shards: shards.into_iter().map(ShardId).collect(),
        from: UnixNanos(from),
        to: UnixNanos(to),
        reason,
    });
    vec(one, 0..4)
}

fn receipts() -> impl Strategy<Value = Receipt> {
    (missing(), any::<[u64; 6]>()).prop_map(|(missing, numbers)| Receipt {
        from: UnixNanos(numbers[0]),
        to: UnixNanos(numbers[1]),
        index_watermark: UnixNanos(numbers[2]),
        missing,
        inspected_spans: numbers[3],
        inspected_bytes: numbers[4],
        dropped_since: UnixNanos(numbers[5]),
        cold: None,
        store_unchecked: false,
    })
}

fn decisions() -> impl Strategy<Value = DecisionView> {
    let numbers = (any::<u32>(), 0.0f64..=1.0, any::<u64>());
    (
        any::<bool>(),
        ".{0,9}",
        0u8..7,
        numbers,
        option::of(any::<u64>()),
    )
        .prop_map(
            |(keep, policy, trigger, (policy_version, probability, at), until)| DecisionView {
                verdict: if keep { Verdict::Keep } else { Verdict::Drop },
                limited_by: if keep { String::new() } else { policy.clone() },
                policy,
                trigger: Trigger::from_number(trigger).unwrap(),
                policy_version,
                probability,
                decided_at: UnixNanos(at),
                recoverable_until: until.map(UnixNanos),
            },
        )
}

/// The conditions of a filter, whatever their order.
fn conditions(filter: &SearchFilter) -> impl PartialEq + std::fmt::Debug + use<> {
    let plan = SearchPlan::new(filter);
    let parts = plan.spans.iter().flat_map(Predicate::conjuncts);
    let mut parts: Vec<String> = parts.map(|part| format!("{part:?}")).collect();
    parts.sort();
    (plan.services, parts, plan.min_duration, plan.max_duration)
}

/// Encodes and decodes a message.
fn encoded_and_decoded<M: Message + Default>(message: &M) -> M {
    M::decode(message.encode_to_vec().as_slice()).unwrap()
}

proptest! {
    #[test]
    fn searches_are_decoded_as_they_were_encoded(
        filter in filters(),
        part in parts(),
        cursor in option::of(cursors()),
        limit in 1usize..=1_000,
        include_dropped in any::<bool>(),
    ) {
        let request = SearchRequest {
            tenant: TenantId::default(),
            filter,
            limit,
            order: SearchOrder::Newest, cursor,
            include_dropped,
            spans_per_set: 0,
            timeout_ms: 7,
        };
        let question = Some(encode_question(&request, &part));
        let message = QueryRequest { question, ..QueryRequest::default() };
        let decoded = match encoded_and_decoded(&message).question.unwrap() {
            Question::Search(search) => {
                decode_request(search, TenantId::default(), SHARDS, 7)
            }
            other => panic!("{other:?}"),
        };
        let (mut decoded, same_part) = decoded.unwrap();
        prop_assert_eq!(conditions(&decoded.filter), conditions(&request.filter));
        decoded.filter.query = request.filter.query.clone();
        prop_assert_eq!((decoded, same_part), (request, part));
    }

    #[test]
    fn results_are_decoded_as_they_were_encoded(
        traces in vec(found(), 0..5),
        receipt in receipts(),
        end in any::<bool>(),
        reached in option::of(cursors()),
        damage in missing(),
    ) {
        let damage = damage.into_iter().next();
        let reached = if end { Reached::End } else { Reached::Until(reached) };
        let filter = SearchFilter {
            from: receipt.from,
            to: receipt.to,
            ..SearchFilter::default()
        };
        let divided = traces.iter().step_by(2).map(|found| (found.trace_id, found.start)).collect();
        let part = Part { damage, ..Part::of(FoundPage { traces, reached, divided }, receipt) };
        let encoded = encode_search(part.clone(), SearchOrder::Newest);
        let decoded = decode_search(encoded_and_decoded(&encoded), &filter).unwrap();
        prop_assert_eq!(decoded, part);
    }

    #[test]
    fn names_are_decoded_as_they_were_encoded(
        names in vec((".{0,9}", option::of(0..6), option::of(0usize..9), option::of(any::<bool>())), 0..5),
        receipt in receipts(),
        part in parts(),
        of in ".{0,9}",
        kind in 0..7,
        asked in 0usize..5,
        damage in missing(),
    ) {
        let scopes = ["resource", "span", "string", "int", "double", "bool", "event", "link", "instrumentation"];
        let scope = spandrel_model::query::Scope::NAMED[asked].0;
        let names = names.into_iter().map(|(name, kind, scope, indexed)| Name {
            name,
            kind: kind.map(SpanKind::from_wire),
            scope: scope.map(|scope| scopes[scope]),
            indexed,
        });
        let request = NamesRequest {
            tenant: TenantId::default(),
            kind: match kind {
                0 => NamesKind::Services,
                1 => NamesKind::Operations { service: of.clone() },
                2 => NamesKind::Tags,
                3 => NamesKind::ScopedTags { scope },
                4 => NamesKind::ScopedTags { scope: spandrel_model::query::Scope::Unscoped },
                5 => NamesKind::ScopedValues { scope, key: of.clone() },
                _ => NamesKind::TagValues { key: of.clone() },
            },
            from: receipt.from,
            to: receipt.to,
            limit: 5,
            prefix: of,
        };
        let question = encoded_and_decoded(&encode_names_request(&request, &part));
        let decoded = decode_names_request(question, TenantId::default(), SHARDS).unwrap();
        prop_assert_eq!(decoded, (request.clone(), part));
        let damage = damage.into_iter().next();
        let names = Part { damage, ..Part::of((names.collect(), false), receipt) };
        let decoded = decode_names(encoded_and_decoded(&encode_names(names.clone())), &request).unwrap();
        prop_assert_eq!(decoded, names);
    }

    #[test]
    fn traces_are_decoded_as_they_were_encoded(
        decision in option::of(decisions()),
        missing in missing(),
        span_count in any::<u32>(),
        times in option::of(any::<(u64, u64)>()),
        probability in 0..=1u64 << 32,
        reader in 0u64..3,
        bytes in vec(any::<u8>(), 0..9),
    ) {
        let extent = times.map(|(start, end)| TraceExtent { start: UnixNanos(start), end: UnixNanos(end) });
        let found = OpenedTrace::Found(OpenedPart { head: TraceHead { is_in_doubt: true, state: TraceState::Kept, decision: decision.clone(), span_count, extent, probability },
            missing,
            first: TracePiece { bytes: bytes.into(), goes_on: false, last: reader == 0 },
            reader,
        });
        let again = encode_trace(found);
        prop_assert_eq!(encode_trace(decode_trace(encoded_and_decoded(&again)).unwrap()), again);
        let absence = decision.map_or(
            TraceAbsence::Unknown { retained_since: UnixNanos(probability), store_unchecked: false },
            TraceAbsence::Dropped,
        );
        let again = encode_trace(OpenedTrace::Absent(absence.clone()));
        prop_assert_eq!(decode_trace(encoded_and_decoded(&again)).unwrap(), OpenedTrace::Absent(absence));
    }

    #[test]
    fn any_bytes_are_decoded_or_refused(bytes in vec(any::<u8>(), 0..300)) {
        check_any(&bytes);
    }

    /// Nearly valid bytes get further into the decoders than random ones.
    #[test]
    fn damaged_messages_are_decoded_or_refused(
        filter in filters(),
        part in parts(),
        traces in vec(found(), 0..3),
        receipt in receipts(),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
    ) {
        let request = SearchRequest {
            tenant: TenantId::default(),
            filter,
            limit: 3,
            order: SearchOrder::Newest, cursor: None,
            include_dropped: false,
            spans_per_set: 0,
            timeout_ms: 7,
        };
        let question = QueryRequest {
            question: Some(encode_question(&request, &part)),
            ..QueryRequest::default()
        };
        let damage_of_node = receipt.missing.first().cloned();
        let found = Part { damage: damage_of_node, ..Part::of(FoundPage::new(traces, Reached::End), receipt) };
        let answer = QueryAnswer {
            answer: Some(query_answer::Answer::Search(encode_search(found, SearchOrder::Newest))),
            applied_index: 7,
        };
        for mut bytes in [question.encode_to_vec(), answer.encode_to_vec()] {
            for (at, byte) in &damage {
                let at = at.index(bytes.len());
                bytes[at] = *byte;
            }
            check_any(&bytes);
        }
    }
}

#[test]
fn a_page_that_is_too_large_for_a_message_is_cut_and_marked() {
    let long = "x".repeat(1_024);
    let traces = (0..1_000u64).map(|number| FoundTrace {
        trace_id: TraceId((u128::from(number) + 1).to_be_bytes()),
        root_service: long.clone(),
        root_operation: long.clone(),
        root_is_guessed: false,
        start: UnixNanos(5_000 - number),
        duration: 0,
        status: StatusCode::Unset,
        span_count: 1,
        error_count: 0,
        services: vec![long.clone()],
        state: TraceState::Kept,
        policy: "healthy traffic".to_owned(),
        probability: 0.5,
        matched_spans: Vec::new(),
        details: None,
    });
    let page = FoundPage::new(traces.collect(), Reached::End);
    let encoded = encode_search(Part::of(page, Receipt::default()), SearchOrder::Newest);
    let bytes = encoded.encoded_len();
    assert!(bytes <= MAX_ANSWER_BYTES);
    let decoded = decode_search(encoded, &SearchFilter::default()).unwrap();
    let last = decoded.value.traces.last().unwrap();
    assert!(decoded.value.traces.len() < 1_000);
    assert_eq!(
        decoded.value.reached,
        Reached::Until(Some(Cursor {
            rank: last.start.0,
            trace_id: last.trace_id
        }))
    );
}

#[test]
fn shards_that_do_not_exist_are_refused() {
    let refused = |live: Vec<u32>| {
        let part = spandrel_runtime::wire::ShardPart {
            live,
            stored: Vec::new(),
        };
        decode_part(Some(part), SHARDS).is_err()
    };
    assert!(refused(vec![64]) && refused(vec![u32::MAX]) && refused(vec![]));
    assert!(!refused(vec![63]));
    assert!(decode_part(None, SHARDS).is_err());
}

#[test]
fn refusals_keep_their_class_and_code() {
    let error = PortError::unavailable("memory", "no memory", 5);
    assert_eq!(decode_refusal(&encode_refusal(&error)), error);
    let unknown = PortError::new(ErrorClass::Timeout, "nobody_knows_it", "?");
    let decoded = decode_refusal(&encode_refusal(&unknown));
    assert_eq!(
        (decoded.class, decoded.code),
        (ErrorClass::Internal, "peer")
    );
}

#[test]
fn more_missing_parts_than_a_node_accepts_are_not_sent() {
    use crate::limits::MAX_PEER_MISSING_PARTS;
    use crate::message::{decode_missing, encode_missing};

    let part = crate::coverage::missing_part(NodeId(1), crate::coverage::ALL_TIMES, "late");
    let mut sent = encode_missing(&vec![part; MAX_PEER_MISSING_PARTS + 1]);
    assert_eq!(
        decode_missing(sent.clone()).unwrap().len(),
        MAX_PEER_MISSING_PARTS
    );
    sent.push(sent[0].clone());
    assert!(decode_missing(sent).is_err());
}
