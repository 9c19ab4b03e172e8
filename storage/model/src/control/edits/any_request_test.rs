//! Generated rules on any bytes: they are edited without a panic, and a request that prost decodes keeps all of its
//! spans. The fuzz target `attribute_rules` includes this file, so it uses only the public items of the crate.

use opentelemetry_proto::tonic::trace::v1::TracesData;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use prost::Message;

use super::{secrecy_test, test_support};

/// Checks a case of `secrecy_test.rs`, seeded by the first bytes of the input. Then applies the same rules to the input
/// as a request.
pub(super) fn check_any(input: &[u8]) {
    let seed: [u8; 32] = std::array::from_fn(|at| input.get(at).copied().unwrap_or(0));
    let random = TestRng::from_seed(RngAlgorithm::ChaCha, &seed);
    let mut runner = TestRunner::new_with_rng(Config::default(), random);
    let (yaml, places) = secrecy_test::case()
        .new_tree(&mut runner)
        .unwrap()
        .current();
    secrecy_test::check(&yaml, places);

    let edited = test_support::edit(&yaml, input);
    if let Some(sent) = spans(input) {
        assert_eq!(
            spans(&edited.unwrap().unwrap().request),
            Some(sent),
            "{yaml}"
        );
    }
}

fn spans(request: &[u8]) -> Option<usize> {
    let resources = TracesData::decode(request).ok()?.resource_spans;
    let scopes = resources.iter().flat_map(|resource| &resource.scope_spans);
    Some(scopes.map(|scope| scope.spans.len()).sum())
}

#[test]
fn damaged_requests_are_edited_or_refused() {
    use crate::splitmix::next;

    const CORPUS: [&[u8]; 4] = [
        include_bytes!("../../../tests/corpus/usual.bin"),
        include_bytes!("../../../tests/corpus/changed.bin"),
        include_bytes!("../../../tests/corpus/nested.bin"),
        include_bytes!("../../../tests/corpus/repeated.bin"),
    ];
    /// The tag of a field of eight bytes that OTLP does not know. It gives each request other rules.
    const UNKNOWN_FIELD: u8 = (15 << 3) | 1;
    let mut random = 1;
    for (round, request) in CORPUS.iter().cycle().take(1_000).enumerate() {
        let mut input = [
            &[UNKNOWN_FIELD],
            &next(&mut random).to_le_bytes()[..],
            request,
        ]
        .concat();
        for _ in 0..round % 3 {
            let [byte, low, high, ..] = next(&mut random).to_le_bytes();
            let at = usize::from(u16::from_le_bytes([low, high])) % input.len();
            input[at] = byte;
        }
        check_any(&input);
    }
}
