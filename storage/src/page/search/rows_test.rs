//! Compares pages and messages with the naive evaluator, on generated spans and predicates.

use std::collections::BTreeSet;

use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message;
use spandrel_model::batch::SpanKind;
use spandrel_model::edits::IndexRules;
use spandrel_model::evaluate::{Condition, MessageRows, Need, SpanRows, all_rows, set_rows};
use spandrel_model::ids::{Lsn, ShardId, TenantId, TraceId, UnixNanos};
use spandrel_model::otlp::{
    RawValue, visit_context_attributes, visit_context_scopes, visit_span_scopes,
};
use spandrel_model::predicate::{Answer, Check, Comparison, Predicate, Test};
use spandrel_model::query::{Expression, Field, Scope, Spansets, Statement, Value};
use spandrel_model::search::is_decided_by_list;
use spandrel_model::summary::SpanClass;
use spandrel_model::traceql;

use super::generated::{Choices, INTRINSICS, KEYS, SCOPES, id};
use super::naive::{Row, scalars};
use crate::page::testing::{Edit, OwnedContext, edited};
use crate::page::{
    Bounds, Cardinality, Contexts, Digest, EncodedPage, FragmentHead, FragmentMark, PageBuilder,
    PageError, PageReader, PageRows, PageSpan, PageSums, SumRows, encode_sums, field,
};
use crate::values::{FrameFilter, FrameHashes, Lookup, PageValues, ValueHasher};

/// The same spans in three forms.
struct Sample {
    rows: Vec<Row>,
    encoded: Vec<(OwnedContext, Vec<u8>)>,
    page: EncodedPage,
}

impl Sample {
    /// Some pages have neither raw spans nor events and links, so that they are ruled out by their keys.
    fn new(choices: &mut Choices) -> Self {
        Self::changed(choices, |_| {})
    }

    fn changed(choices: &mut Choices, change: fn(&mut Span)) -> Self {
        let (has_raw, is_nested) = (choices.below(2) == 0, choices.below(4) > 0);
        let contexts = [(); 3].map(|()| choices.context());
        let (mut rows, mut encoded, mut builder) = (Vec::new(), Vec::new(), PageBuilder::new());
        for trace in 1..=3 {
            let first = encoded.len();
            for _ in 0..=choices.below(12) {
                let mut span = choices.span(trace, is_nested);
                change(&mut span);
                let edit = match choices.below(8) {
                    0 => Edit::UnknownField,
                    1 => Edit::UnknownInnerFields,
                    2 => Edit::PaddedLengths,
                    _ => Edit::None,
                };
                let mut bytes = edited(&span, edit);
                if has_raw && choices.below(3) == 0 {
                    // A span that has its number of dropped links twice is stored as raw bytes.
                    bytes.extend([0x70, 0, 0x70, 0]);
                }
                let (resource, scope) = contexts[usize::from(choices.below(3))].clone();
                let context = OwnedContext {
                    resource: resource.encode_to_vec(),
                    scope: scope.encode_to_vec(),
                };
                encoded.push((context, bytes));
                rows.push(Row {
                    span,
                    resource,
                    scope,
                });
            }
            let head = FragmentHead {
                shard: ShardId(0),
                trace_id: TraceId(id(16, trace).try_into().unwrap()),
                fragment: Lsn(1),
                received_at: UnixNanos(1),
            };
            let spans = encoded[first..].iter().map(|(context, span)| PageSpan {
                context: context.raw(),
                span,
            });
            builder.push(head, &spans.collect::<Vec<_>>()).unwrap();
        }
        let page = builder
            .finish_counted(&TenantId::default(), &mut Cardinality::default())
            .unwrap()
            .unwrap();
        let raw = PageReader::open(&page.bytes)
            .unwrap()
            .head
            .place(field::RAW);
        assert!(has_raw || raw.is_none());
        Self {
            rows,
            encoded,
            page,
        }
    }

    fn messages(&self) -> MessageRows<'_> {
        let mut rows = MessageRows::default();
        self.encoded
            .iter()
            .for_each(|(context, span)| rows.push(&context.raw(), span));
        rows
    }

    fn contexts(&self) -> Contexts {
        let stored = self.page.contexts.clone();
        Contexts::new(move |hash| {
            Ok(stored
                .iter()
                .find(|one| one.hash == hash)
                .unwrap()
                .bytes
                .clone())
        })
    }

    fn reader(&self) -> PageReader<'_> {
        PageReader::open(&self.page.bytes).unwrap()
    }

    fn meeting(&self, predicate: &Predicate) -> Vec<bool> {
        self.rows.iter().map(|row| row.meets(predicate)).collect()
    }

    /// The value hashes of the page with its contexts, and the filter of a frame with the same spans.
    fn hashes(&self, hasher: &ValueHasher) -> (Vec<u64>, FrameFilter) {
        let rules = IndexRules::default();
        let (mut in_page, mut in_frame) =
            (PageValues::new(*hasher, &rules), FrameHashes::default());
        let mut reader = self.reader();
        let spans = reader.spans_by_column().unwrap();
        reader.attribute_hashes(&spans, &mut in_page).unwrap();
        for (number, (context, span)) in (0..).zip(&self.encoded) {
            let context = context.raw();
            visit_context_attributes(&context, &mut |key, value| {
                in_page.add_attribute(key, value)
            })
            .unwrap();
            in_frame.add_span(hasher, (number, &context), span);
        }
        (in_page.into_hashes().unwrap(), in_frame.finish().unwrap())
    }
}

/// Calls `check` with so many samples.
fn with_samples(seed: u64, count: usize, mut check: impl FnMut(&Sample, &mut Choices)) {
    let mut choices = Choices::new(seed);
    for _ in 0..count {
        check(&Sample::new(&mut choices), &mut choices);
    }
}

#[test]
fn every_source_finds_the_spans_that_the_definition_does() {
    let mut selective = 0;
    with_samples(1, 40, |sample, choices| {
        let (mut contexts, mut messages) = (sample.contexts(), sample.messages());
        for _ in 0..60 {
            let predicate = choices.predicate(2, Choices::test);
            let (condition, expected) = (Condition::new(&predicate), sample.meeting(&predicate));
            selective += usize::from(expected.contains(&true) && expected.contains(&false));
            assert_eq!(
                condition.rows(&mut messages).unwrap(),
                expected,
                "messages: {predicate}"
            );
            let alone = sample.encoded.iter().map(|(context, span)| {
                condition
                    .match_span(span, &condition.match_context(&context.raw()))
                    .unwrap()
            });
            assert_eq!(
                alone.collect::<Vec<_>>(),
                expected,
                "single messages: {predicate}"
            );
            let mut reader = sample.reader();
            let mut page = PageRows::new(&mut reader, &mut contexts);
            let within = page.matching_within(&condition, &[0..1, 2..3]).unwrap();
            let wanted = [0, 2].into_iter().filter(|row| expected[*row as usize]);
            assert_eq!(
                within,
                wanted.collect::<Vec<u32>>(),
                "some rows: {predicate}"
            );
            assert_eq!(
                condition.rows(&mut page).unwrap(),
                expected,
                "page: {predicate}"
            );
        }
    });
    assert!(
        selective > 600,
        "only {selective} predicates told spans apart"
    );
}

#[test]
fn some_rows_of_a_page_have_the_values_of_their_messages() {
    let attributes = SCOPES
        .iter()
        .flat_map(|scope| KEYS.map(|key| Field::Attribute(*scope, key.to_owned())));
    let fields: Vec<Field> = attributes.chain(INTRINSICS).collect();
    with_samples(2, 15, |sample, _| {
        let (mut reader, mut contexts, mut messages) =
            (sample.reader(), sample.contexts(), sample.messages());
        let mut page = PageRows::new(&mut reader, &mut contexts);
        assert_eq!(page.roots().unwrap(), messages.roots().unwrap());
        for (first, stride, repeats) in [(0, 2, 1), (1, 3, 2), (5, 1_000, 1), (0, 1, 0)] {
            let rows = (0..).take(page.len()).skip(first).step_by(stride);
            let wanted = Vec::from_iter(rows.flat_map(|row| vec![row; repeats]));
            assert_eq!(
                page.starts_of(&wanted).unwrap(),
                messages.starts_of(&wanted).unwrap()
            );
            for field in &fields {
                let (some, all) = (
                    page.column_of(field, &wanted).unwrap(),
                    messages.column(field).unwrap(),
                );
                assert_eq!(some.indexes.len(), wanted.len());
                for (at, row) in wanted.iter().enumerate() {
                    assert_eq!(some.value(at), all.value(*row as usize), "{field}");
                }
            }
        }
    });
}

#[test]
fn every_source_has_the_columns_of_the_definition() {
    let attributes = SCOPES
        .iter()
        .flat_map(|scope| KEYS.map(|key| Field::Attribute(*scope, key.to_owned())));
    let fields: Vec<Field> = attributes.chain(INTRINSICS).collect();
    with_samples(2, 15, |sample, choices| {
        let (mut reader, mut contexts, mut messages) =
            (sample.reader(), sample.contexts(), sample.messages());
        let mut page = PageRows::new(&mut reader, &mut contexts);
        let listed = page.attribute_fields().unwrap();
        assert_eq!(listed, messages.attribute_fields().unwrap());
        assert!(listed.is_sorted());
        let computed = (0..60).map(|_| choices.expression(2));
        for expression in fields
            .iter()
            .cloned()
            .map(Expression::Field)
            .chain(computed)
        {
            let (of_page, of_messages) = (
                expression.column(&mut page).unwrap(),
                expression.column(&mut messages).unwrap(),
            );
            assert_eq!(of_page.indexes.len(), sample.rows.len());
            let mut has_value = false;
            for (number, row) in sample.rows.iter().enumerate() {
                let (found, expected) = (of_page.value(number), row.value(&expression));
                assert_eq!(found, of_messages.value(number), "{expression}");
                assert_eq!(scalars(found), scalars(&expected), "{expression}");
                assert_eq!(
                    matches!(found, Value::List(_)),
                    matches!(expected, Value::List(_)),
                    "{expression}"
                );
                has_value |= expected != Value::Nil;
            }
            if let Expression::Field(field @ Field::Attribute(scope, _)) = &expression {
                assert_eq!(
                    listed.contains(field),
                    has_value && *scope != Scope::Unscoped,
                    "{field}"
                );
            }
        }
        for source in [&mut page as &mut dyn SpanRows, &mut messages] {
            let (states, starts) = (
                source.trace_states().unwrap(),
                source
                    .starts_of(&Vec::from_iter((0..).take(source.len())))
                    .unwrap()
                    .to_vec(),
            );
            for (number, Row { span, .. }) in sample.rows.iter().enumerate() {
                let state = Some(span.trace_state.as_str()).filter(|state| !state.is_empty());
                assert_eq!(*states.value(number), state.map_or(Value::Nil, Value::from));
                assert_eq!(starts[number], span.start_time_unix_nano);
            }
        }
    });
}

#[test]
fn what_a_predicate_implies_holds_for_each_of_its_spans() {
    let test = |choices: &mut Choices| match choices.below(8) {
        0 => Test::Field(
            Field::ChildCount,
            Check::Compare(Comparison::Less, Value::Int(3)),
        ),
        _ => choices.test(),
    };
    let (mut needs, mut tags, mut answers) = (0, 0, 0);
    with_samples(3, 30, |sample, choices| {
        for _ in 0..100 {
            let predicate = choices.predicate(2, test);
            let (relaxed, lists) = (predicate.relaxed(), predicate.needs());
            assert!(!relaxed.needs_trace() && (predicate.needs_trace() || relaxed == predicate));
            for row in &sample.rows {
                let (meets, answer) = (row.meets(&predicate), predicate.of_class(&class_of(row)));
                assert!(
                    answer == Answer::Perhaps || answer == meets.into(),
                    "{predicate}"
                );
                answers += usize::from(answer != Answer::Perhaps);
                if !meets {
                    continue;
                }
                assert!(row.meets(&relaxed), "{predicate}");
                assert!(
                    lists
                        .iter()
                        .all(|list| list.iter().any(|need| row.has(need))),
                    "{predicate}"
                );
                needs += lists.len();
                for tag in predicate
                    .required()
                    .into_iter()
                    .filter_map(Test::implied_tag)
                {
                    let listed = Need::Text {
                        key: Some(tag.key.clone()),
                        text: tag.value.clone(),
                    };
                    assert!(row.has(&listed) || !is_decided_by_list(&tag), "{predicate}");
                    assert!(row.passes(&Test::Tag(tag)), "{predicate}");
                    tags += 1;
                }
            }
        }
    });
    assert!(
        needs > 500 && tags > 30 && answers > 5_000,
        "{needs} {tags} {answers}"
    );
}

fn class_of(row: &Row) -> SpanClass {
    SpanClass {
        service: row.service().into(),
        operation: row.span.name.as_str().into(),
        kind: SpanKind::from_wire(row.span.kind),
        status: row.status(),
    }
}

#[test]
fn the_value_index_and_the_filters_of_frames_find_every_match() {
    let (hasher, mut looked_up) = (ValueHasher::new(&TenantId::default()), 0);
    with_samples(4, 30, |sample, choices| {
        let (in_page, in_frame) = sample.hashes(&hasher);
        for _ in 0..100 {
            let predicate = choices.predicate(1, Choices::test);
            let wanted = Lookup::of(&predicate, &hasher).into_hashes();
            if !wanted.is_empty() && sample.rows.iter().any(|row| row.meets(&predicate)) {
                let is_in_page = |list: &Vec<u64>| list.iter().any(|hash| in_page.contains(hash));
                assert!(wanted.iter().all(is_in_page), "page: {predicate}");
                assert!(in_frame.may_contain(&wanted), "frame: {predicate}");
                looked_up += 1;
            }
        }
    });
    assert!(
        looked_up > 200,
        "only {looked_up} matching predicates had a lookup"
    );
}

#[test]
fn sums_have_the_spans_that_the_definition_selects() {
    let (mut selective, choices) = (0, &mut Choices::new(9));
    for _ in 0..100 {
        let sample = Sample::changed(choices, |span| span.trace_state.clear());
        let mut page = sample.page.clone();
        page.bytes = page
            .marked(&|_| FragmentMark {
                is_original: true,
                ..FragmentMark::default()
            })
            .unwrap();
        let bytes = bytes::Bytes::from(encode_sums(&page, usize::MAX).unwrap());
        let sums = PageSums::open(&bytes).unwrap();
        let listed = |rows: &mut dyn SpanRows, wanted: &[u32]| {
            let fields = [
                Field::service(),
                Field::Name,
                Field::Kind,
                Field::Status,
                Field::Duration,
            ];
            let columns = fields.map(|field| rows.column_of(&field, wanted).unwrap());
            let mut all = Vec::from_iter(
                (0..wanted.len()).map(|row| columns.each_ref().map(|it| it.value(row).clone())),
            );
            all.sort();
            all
        };
        let predicates = [0, 1]
            .repeat(200)
            .into_iter()
            .map(|depth| choices.predicate(depth, Choices::test));
        for predicate in predicates.filter(SumRows::decides) {
            let classes = set_rows(
                &Condition::new(&predicate)
                    .rows(&mut sums.classes())
                    .unwrap(),
            );
            let (mut spans, expected) = (
                sums.spans(&classes).unwrap(),
                set_rows(&sample.meeting(&predicate)),
            );
            let all = all_rows(spans.len());
            assert_eq!(
                listed(&mut spans, &all),
                listed(&mut sample.messages(), &expected),
                "{predicate}"
            );
            selective += usize::from((1..sample.rows.len()).contains(&expected.len()));
        }
    }
    assert!(selective > 500, "{selective}");
}

#[test]
fn bounds_rule_out_no_page_with_a_match() {
    let (mut excluded, mut admitted) = (0, 0);
    with_samples(8, 150, |sample, choices| {
        let bounds = Digest::of(&sample.page).unwrap().bounds;
        for depth in [0, 0, 2].repeat(150) {
            let predicate = choices.predicate(depth, Choices::test);
            if bounds.admit(&predicate) {
                admitted += usize::from(Bounds::can_exclude(&predicate));
            } else {
                assert!(!sample.meeting(&predicate).contains(&true), "{predicate}");
                assert!(Bounds::can_exclude(&predicate), "{predicate}");
                excluded += 1;
            }
        }
    });
    assert!(
        excluded > 1_000 && admitted > 1_000,
        "{excluded} {admitted}"
    );
}

#[test]
fn the_encoder_gives_the_digest_that_the_bytes_give() {
    with_samples(10, 100, |sample, _| {
        let [known, read] = [Digest::of, Digest::read].map(|digest| digest(&sample.page).unwrap());
        assert_eq!((known.bounds, known.keys), (read.bounds, read.keys));
    });
}

#[test]
fn a_digest_has_the_keys_of_the_messages() {
    with_samples(9, 30, |sample, _| {
        let mut expected = BTreeSet::new();
        let mut add = |scope, key: &str, value: RawValue<'_>| {
            value.visit_leaves(key, &mut |key, _| {
                expected.extend([(scope, key.to_owned())])
            });
        };
        for (context, span) in &sample.encoded {
            visit_context_scopes(&context.raw(), &mut add);
            visit_span_scopes(span, &mut add);
        }
        let keys = Digest::of(&sample.page).unwrap().keys;
        let keys = keys.iter().map(|(scope, key)| (scope, key.to_owned()));
        assert_eq!(BTreeSet::from_iter(keys), expected);
    });
}

#[test]
fn a_native_predicate_finds_the_same_spans_as_its_traceql() {
    with_samples(5, 15, |sample, choices| {
        let mut messages = sample.messages();
        for _ in 0..60 {
            let native = choices.predicate(2, Choices::native_test);
            let text = Spansets::Filter(native.clone()).to_string();
            let found = Condition::new(&filter(&text)).rows(&mut messages).unwrap();
            assert_eq!(found, sample.meeting(&native), "{text}");
        }
    });
}

fn filter(text: &str) -> Predicate {
    match traceql::parse(text) {
        Ok(Statement::Search(Spansets::Filter(predicate))) => predicate,
        other => panic!("{text} is {other:?}"),
    }
}

#[test]
fn a_page_without_a_key_or_a_value_is_ruled_out_without_its_rows() {
    let mut checked = 0;
    with_samples(6, 8, |sample, _| {
        if sample.reader().head.place(field::RAW).is_some() {
            return;
        }
        for text in [
            r#"{ any.absent = "a" && duration > 1ns }"#,
            r#"{ .a = "absent" && status = error }"#,
            r#"{ span.a = "absent" || resource.b =~ "absent.*" }"#,
            r#"{ resource.service.name = "absent" }"#,
            r#"{ name = "absent" }"#,
            r#"{ contains("absent") }"#,
        ] {
            let (mut reader, mut contexts) = (sample.reader(), sample.contexts());
            let mut page = PageRows::new(&mut reader, &mut contexts);
            assert!(
                page.matching(&Condition::new(&filter(text)))
                    .unwrap()
                    .is_empty()
            );
            assert!(!reader.has_read_rows(), "{text}");
            checked += 1;
        }
    });
    assert!(checked > 0);
}

#[test]
fn errors_of_pages_stay_what_they_are_and_no_page_has_the_fields_of_traces() {
    let sample = Sample::new(&mut Choices::new(7));
    let mut reader = sample.reader();
    let mut damaged = Contexts::new(|_| Err(crate::page::error::corrupt("resource")));
    let mut page = PageRows::new(&mut reader, &mut damaged);
    let mut matching = |text| page.matching(&Condition::new(&filter(text)));
    assert!(matches!(
        matching("{ resource.a = 1 }"),
        Err(PageError::Corrupt(_))
    ));
    assert!(matches!(
        matching("{ span:childCount = 0 }"),
        Err(PageError::Source(_))
    ));
}
