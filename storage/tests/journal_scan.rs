//! Tests that the scan sent with a frame gives the same result as scanning the frame, or is not used.

#[path = "support/sealed_scan.rs"]
#[allow(
    missing_docs,
    unreachable_pub,
    clippy::indexing_slicing,
    clippy::missing_panics_doc
)]
mod sealed_scan;

use crate::support::{NOW, Numbers, all, batch, interests, request, scan};
use bytes::Bytes;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::{Span, span::Link};
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;
use spandrel_model::batch::{Attribute, AttributeValue, Context, Slice, SpanBatch, SpanHeader};
use spandrel_model::ids::{Lsn, ShardId, Term, TraceId, UnixNanos};
use spandrel_model::interest::Interests;
use spandrel_model::otlp::{is_imported, link_targets, marked_as_imported, rescan, visit_spans};
use spandrel_storage::journal::{EncodedFrame, Frame, FrameBatch, FrameBuilder};
use spandrel_test_spans::{encoded, of_resource, text};

/// An attribute as plain data, with its text if it has one.
fn plain_attribute(batch: &SpanBatch, attribute: &Attribute) -> (u16, String) {
    let value = match attribute.value {
        AttributeValue::Text(text) => format!("text {}", batch.text(text)),
        AttributeValue::Message(message) => format!("message {:?}", batch.bytes(message)),
        other => format!("{other:?}"),
    };
    (attribute.key, value)
}

/// Everything that an assembler reads of a span, without positions in buffers.
fn plain(batch: &SpanBatch, span: &SpanHeader) -> String {
    let context = batch.context(span);
    let texts_of = |run| {
        let attributes = batch.attributes(run).iter();
        let attributes = attributes.map(|attribute| plain_attribute(batch, attribute));
        attributes.collect::<Vec<_>>()
    };
    let ids = (span.trace_id, span.span_id, span.parent_span_id);
    let times = (span.start, span.end, span.kind, span.status, span.flags);
    let texts = [span.name, span.trace_state, context.service].map(|text| batch.text(text));
    let attributes = (texts_of(span.attributes), texts_of(context.attributes));
    let bytes = (span.span.len, span.hash, context.stored_bytes());
    let it = span.meaning;
    let names = [
        context.details.version,
        context.details.namespace,
        context.details.environment,
        it.target,
        it.namespace,
        it.host,
    ]
    .map(|text| batch.text(text));
    let linked = link_targets(batch.bytes(it.links));
    let links = (it.links.is_empty(), Vec::from_iter(linked));
    let marks = [
        it.is_poll,
        it.is_temporary,
        it.is_placeholder,
        it.is_untimed,
        it.names_sampler,
    ];
    let target = (it.role, it.port, marks, names, links);
    let library = batch.bytes(context.scope);
    let origin = (library, is_imported(batch.bytes(context.resource)));
    format!("{ids:?} {times:?} {texts:?} {attributes:?} {bytes:?} {target:?} {origin:?}")
}

/// The spans of each record.
fn records(batches: &[FrameBatch]) -> Vec<(usize, String, Vec<String>)> {
    let mut records = Vec::new();
    for FrameBatch {
        batch,
        records: ranges,
    } in batches
    {
        for (number, rows) in ranges {
            let spans = batch.spans[rows.clone()].iter();
            let spans = spans.map(|span| plain(batch, span)).collect();
            let from = format!("{} {:?}", batch.tenant, batch.received_at);
            records.push((*number, from, spans));
        }
    }
    records.sort();
    records
}

/// A frame with the spans of some requests, each spread over some shards.
fn frame(seed: u64, requests: &[usize], interests: &Interests) -> EncodedFrame {
    let (mut numbers, mut lsn) = (Numbers(seed), 0);
    let mut builder = FrameBuilder::new(1).unwrap();
    for (request, spans) in requests.iter().enumerate() {
        let tenant = ["default", "team-a"][request % 2];
        let batch = batch(&mut numbers, tenant, *spans);
        let shards = 1 + numbers.below(5) as u32;
        for shard in 0..shards {
            let rows = (0..batch.spans.len() as u32).filter(|row| row % shards == shard);
            let rows: Vec<u32> = rows.collect();
            lsn += 1;
            builder.scanned_with(interests);
            let place = (ShardId(shard as u16), Term(3), Lsn(lsn));
            if numbers.below(4) == 0 {
                builder.push_repeated_spans(place, &batch, &rows).unwrap();
            } else {
                let pushed = builder.push_spans(place.0, place.1, place.2, &batch, &rows);
                pushed.unwrap();
            }
        }
    }
    builder.finish().unwrap()
}

/// A request in which some spans lack the start, the end or both.
fn without_some_times(request: Bytes) -> Bytes {
    let mut request = ExportTraceServiceRequest::decode(request).unwrap();
    let scopes = request
        .resource_spans
        .iter_mut()
        .flat_map(|one| &mut one.scope_spans);
    for (at, span) in scopes.flat_map(|one| &mut one.spans).enumerate() {
        span.start_time_unix_nano *= u64::from(at % 2 == 0);
        span.end_time_unix_nano *= u64::from(at % 3 == 0);
    }
    request.encode_to_vec().into()
}

/// The spans of a request as earlier versions stored them, which did not correct times.
fn scanned_without_correction(request: Bytes, interests: &Interests) -> SpanBatch {
    let slice_of = |part: &[u8]| Slice {
        offset: if part.is_empty() {
            0
        } else {
            (part.as_ptr().addr() - request.as_ptr().addr()) as u32
        },
        len: part.len() as u32,
    };
    let (mut contexts, mut spans) = (Vec::new(), Vec::new());
    visit_spans(&request, &mut |context, span| {
        contexts.push(Context {
            resource: slice_of(context.resource),
            scope: slice_of(context.scope),
            ..Context::default()
        });
        spans.push((contexts.len() as u32 - 1, slice_of(span)));
    })
    .unwrap();
    let tenant = "default".parse().unwrap();
    let buffer = request.clone();
    rescan(
        buffer,
        tenant,
        UnixNanos(NOW),
        contexts,
        spans.into_iter(),
        interests,
    )
    .unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn a_scan_matches_its_frame(seed: u64, requests in vec(0..60_usize, 1..5)) {
        let interests = interests();
        let frame = frame(seed, &requests, &interests);
        let (whole, read) = EncodedFrame::parse_both(frame.bytes().clone()).unwrap();
        let scanned = EncodedFrame::parse_scanned(frame.bytes().clone(), frame.scan(), &interests);
        let (encoded, scan) = scanned.unwrap().unwrap();
        prop_assert_eq!(&scan.heads, read.records());
        prop_assert_eq!(encoded.ranges(), whole.ranges());
        prop_assert_eq!(encoded.raw_bytes(), whole.raw_bytes());
        let expected = records(&read.batches(&interests).unwrap());
        prop_assert_eq!(records(&scan.batches), expected);
    }

    /// The node that receives spans builds their frame, and the primary numbers it.
    #[test]
    fn a_frame_that_is_numbered_later_is_read_with_its_numbers(seed: u64, spans in 1..60_usize, later in 0..5_000_000_000_u64) {
        let interests = interests();
        let request = without_some_times(request(&mut Numbers(seed), spans));
        let batch = scanned_without_correction(request, &interests);
        let mut builder = FrameBuilder::new(1).unwrap();
        for shard in 0..3 {
            let rows: Vec<u32> = (0..spans as u32).filter(|row| row % 3 == shard).collect();
            builder.scanned_with(&interests);
            builder.push_spans(ShardId(shard as u16), Term(0), Lsn(0), &batch, &rows).unwrap();
        }
        let before = builder.finish().unwrap();
        let mut heads = Frame::decode(before.bytes()).unwrap().records().to_vec();
        for (head, at) in heads.iter_mut().zip(1..) {
            (head.term, head.lsn) = (Term(at), Lsn(seed.wrapping_add(at)));
        }
        let now = UnixNanos(NOW + later);
        let after = before.numbered(now, &heads).unwrap();

        let (whole, read) = EncodedFrame::parse_both(after.bytes().clone()).unwrap();
        prop_assert_eq!(read.records(), &heads);
        prop_assert_eq!(whole.ranges(), after.ranges());
        prop_assert!((0..3).all(|record| read.received_at(record) == Some(now)));
        // The scan from before the numbering still applies.
        let scanned = EncodedFrame::parse_scanned(after.bytes().clone(), before.scan(), &interests);
        let (encoded, scan) = scanned.unwrap().unwrap();
        prop_assert_eq!(&scan.heads, &heads);
        prop_assert_eq!(encoded.ranges(), after.ranges());
        prop_assert_eq!(records(&scan.batches), records(&read.batches(&interests).unwrap()));

        // and: a frame can be numbered only once, and needs a number for each of its records
        prop_assert!(after.numbered(now, &heads).is_err());
        let few = before.numbered(now, &heads[1..]).unwrap();
        prop_assert!(Frame::decode(few.bytes()).is_err());
        let mut damaged = after.bytes().to_vec();
        let at = (seed % damaged.len() as u64) as usize;
        damaged[at] ^= 1;
        prop_assert!(Frame::decode(&damaged).is_err());
    }

    /// Spans that a shard already has are read from the journal for a joining replica. One buffer then contains those
    /// of several requests and tenants.
    #[test]
    fn the_scan_of_repeated_spans_matches_their_frame(
        seed: u64, requests in vec(1..30_usize, 2..5)
    ) {
        let interests = interests();
        let read = Frame::decode(frame(seed, &requests, &interests).bytes()).unwrap();
        let mut builder = FrameBuilder::new(1).unwrap();
        for (number, head) in read.records().iter().enumerate() {
            let batch = read.batch(number, &interests).unwrap();
            let rows: Vec<u32> = (0..batch.spans.len() as u32).collect();
            builder.scanned_with(&interests);
            let place = (head.shard, head.term, head.lsn);
            builder.push_repeated_spans(place, &batch, &rows).unwrap();
        }
        let again = builder.finish().unwrap();
        let scanned = EncodedFrame::parse_scanned(again.bytes().clone(), again.scan(), &interests);
        let (_, scan) = scanned.unwrap().unwrap();
        prop_assert_eq!(records(&scan.batches), records(&read.batches(&interests).unwrap()));
    }

    #[test]
    fn arbitrary_content_with_a_valid_seal_causes_no_panic(
        seed: u64, at: prop::sample::Index, byte: u8, cut: prop::sample::Index, noise in vec(any::<u8>(), 0..200)
    ) {
        let interests = interests();
        let frame = frame(seed, &[9, 4], &interests);
        let mut content = sealed_scan::unseal_scan(&frame).to_vec();
        let again = sealed_scan::seal_scan(&frame, &interests, &content);
        prop_assert_eq!(&again, frame.scan());
        sealed_scan::check_any(&noise);
        *at.get_mut(&mut content) = byte;
        for content in [&content[..], &content[..cut.index(content.len())], &noise] {
            let scan = sealed_scan::seal_scan(&frame, &interests, content);
            sealed_scan::read_scan(&frame, &interests, &scan);
        }
    }
}

fn is_used(frame: &EncodedFrame, scan: &Bytes, interests: &Interests) -> bool {
    let parsed = EncodedFrame::parse_scanned(frame.bytes().clone(), scan, interests);
    parsed.unwrap().is_some()
}

#[test]
fn a_scan_is_used_only_with_its_frame_and_interests() {
    let known = interests();
    let (one, other) = (frame(1, &[20], &known), frame(2, &[20], &known));
    assert!(is_used(&one, one.scan(), &known));
    assert!(!is_used(&one, other.scan(), &known));
    assert!(!is_used(&one, &Bytes::new(), &known));
    // These interests give the keys other numbers.
    let more = Interests::new(["http.request.method", "http.route"], []);
    assert!(!is_used(&one, one.scan(), &more));
    for at in 0..one.scan().len() {
        let mut damaged = one.scan().to_vec();
        damaged[at] ^= 1;
        assert!(!is_used(&one, &damaged.into(), &known), "byte {at}");
    }
}

/// Settings can change between requests. The attribute numbers of one frame would then refer to different keys.
#[test]
fn a_frame_with_different_interests_has_no_scan() {
    let (before, after) = (interests(), Interests::new(["http.route"], []));
    let batch = batch(&mut Numbers(3), "default", 10);
    let mut builder = FrameBuilder::new(1).unwrap();
    for (lsn, interests) in [(1, &*before), (2, &after), (3, &*before)] {
        builder.scanned_with(interests);
        let pushed = builder.push_spans(ShardId(0), Term(1), Lsn(lsn), &batch, &[0, 1, 2]);
        pushed.unwrap();
    }
    assert!(builder.finish().unwrap().scan().is_empty());
    // and: the next frame has a scan
    builder.scanned_with(&after);
    let pushed = builder.push_spans(ShardId(0), Term(1), Lsn(4), &batch, &[0]);
    pushed.unwrap();
    assert!(!builder.finish().unwrap().scan().is_empty());
}

#[test]
fn a_frame_whose_scan_is_too_large_has_none() {
    let interests = interests();
    let common = frame(5, &[350], &interests);
    assert!(common.raw_bytes() > 200_000, "{}", common.raw_bytes());
    assert!(!common.scan().is_empty());
    assert!(frame(5, &[2_000], &interests).scan().is_empty());
}

/// A forwarded server seemed to be of another library than its siblings, and was counted as one request with them.
/// (seeds 6502263 and 6502290)
#[test]
fn a_scan_has_the_scope_and_the_mark_of_an_import() {
    let mut sent = batch(&mut Numbers(3), "default", 1);
    let mut buffer = sent.buffer.to_vec();
    let scope = b"\x0a\x03gin";
    let context = &mut sent.contexts[sent.spans[0].context as usize];
    [context.resource, context.scope] = [marked_as_imported(&[]), scope.to_vec()].map(|part| {
        let (offset, len) = (buffer.len() as u32, part.len() as u32);
        buffer.extend(part);
        Slice { offset, len }
    });
    let stored_bytes = context.stored_bytes();
    sent.buffer = buffer.into();
    let (interests, mut builder) = (interests(), FrameBuilder::new(1).unwrap());
    builder.scanned_with(&interests);
    builder
        .push_spans(ShardId(0), Term(1), Lsn(1), &sent, &[0])
        .unwrap();
    let frame = builder.finish().unwrap();

    let scanned = EncodedFrame::parse_scanned(frame.bytes().clone(), frame.scan(), &interests);
    let read = scanned.unwrap().unwrap().1.batches.remove(0).batch;
    let context = read.context(&read.spans[0]);
    assert_eq!(read.bytes(context.scope), scope);
    assert!(is_imported(read.bytes(context.resource)));
    assert_eq!(context.stored_bytes(), stored_bytes);
}

/// The file has the length of a frame as a u32, the frame, and its scan.
#[test]
fn a_scan_of_version_3_is_read_with_its_targets_and_links() {
    let span = |kind: u8, attributes, targets: &[&[u8]]| Span {
        trace_id: vec![1; 16],
        span_id: vec![kind; 8],
        name: "work".to_owned(),
        kind: kind.into(),
        start_time_unix_nano: NOW,
        end_time_unix_nano: NOW + 5,
        attributes,
        links: Vec::from_iter(targets.iter().map(|target| Link {
            trace_id: target.to_vec(),
            span_id: vec![9; 8],
            ..Link::default()
        })),
        ..Span::default()
    };
    let spans = [
        span(2, vec![text("http.route", "/orders")], &[]),
        span(
            3,
            vec![
                text("db.system", "redis"),
                text("db.namespace", "carts"),
                text("url.full", "redis://cache:6379"),
            ],
            &[],
        ),
        span(
            5,
            vec![text("messaging.destination.name", "orders")],
            &[&[7; 16], &[], &[8; 16]],
        ),
    ];
    let resource = vec![
        text("service.name", "mail"),
        text("service.version", "1.4"),
        text("service.namespace", "shop"),
        text("deployment.environment", "live"),
    ];
    let batch = scan(
        encoded([of_resource(resource, spans)]).into(),
        "team-a",
        NOW,
    );
    let (interests, mut builder) = (interests(), FrameBuilder::new(1).unwrap());
    builder.scanned_with(&interests);
    builder
        .push_spans(ShardId(5), Term(3), Lsn(9), &batch, &all(&batch))
        .unwrap();
    let written = builder.finish().unwrap();
    let path = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/golden/journal-scan-3.bin"
    );
    #[allow(clippy::disallowed_methods)] // asks for a new golden file
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        let length = (written.bytes().len() as u32).to_le_bytes();
        std::fs::write(
            path,
            [&length[..], written.bytes(), written.scan()].concat(),
        )
        .unwrap();
    }
    let mut golden = Bytes::from(std::fs::read(path).unwrap());
    let length = u32::from_le_bytes(golden.split_to(4)[..].try_into().unwrap());
    let frame = golden.split_to(length as usize);

    // The seal depends on the compressed bytes, which may change with zstd.
    assert_eq!((golden[0], &golden[17..]), (3, &written.scan()[17..]));
    let (_, read) = EncodedFrame::parse_scanned(frame, &golden, &interests)
        .unwrap()
        .unwrap();
    let read = &read.batches[0].batch;
    let plain_spans =
        |batch: &SpanBatch| Vec::from_iter(batch.spans.iter().map(|span| plain(batch, span)));
    assert_eq!(plain_spans(read), plain_spans(&batch));
    let targets = link_targets(read.bytes(read.spans[2].meaning.links));
    assert_eq!(
        Vec::from_iter(targets),
        [TraceId([7; 16]), TraceId([8; 16])]
    );

    // A node that gets a scan of another version reads the frame itself.
    let mut released = Bytes::from_static(include_bytes!("golden/journal-scan-2.bin"));
    let length = u32::from_le_bytes(released.split_to(4)[..].try_into().unwrap());
    let frame = released.split_to(length as usize);
    assert!(
        EncodedFrame::parse_scanned(frame, &released, &interests)
            .unwrap()
            .is_none()
    );
}
