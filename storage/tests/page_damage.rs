//! Tests pages with valid checksums and invalid content: each must be read or refused without a panic.

#[path = "support/sealed_page.rs"]
#[allow(missing_docs, unreachable_pub)]
mod sealed_page;

use proptest::collection::vec;
use proptest::prelude::*;

const GOLDEN: &[u8] = include_bytes!("../src/page/testdata/page_v1.bin");
const GOLDEN_2: &[u8] = include_bytes!("../src/page/testdata/page_v2.bin");

#[test]
fn opening_and_sealing_a_page_does_not_change_it() {
    let open = sealed_page::open(GOLDEN);
    let page = sealed_page::seal(&open);
    assert_eq!(sealed_page::open(&page), open);
    let spans = sealed_page::read_all(&page).unwrap();
    assert_eq!(
        spans,
        sealed_page::read_all(&GOLDEN.to_vec().into()).unwrap()
    );
    assert!(spans > 0);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    #[test]
    fn damaged_content_causes_no_panic(
        golden in prop::sample::select(vec![GOLDEN, GOLDEN_2]),
        damage in vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        cut in prop::option::weighted(0.2, any::<prop::sample::Index>()),
    ) {
        let mut open = sealed_page::open(golden);
        for (at, byte) in damage {
            *at.get_mut(&mut open) = byte;
        }
        if let Some(cut) = cut {
            open.truncate(cut.index(open.len()));
        }
        sealed_page::check_any(&open);
    }

    #[test]
    fn arbitrary_content_causes_no_panic(open in vec(any::<u8>(), 0..300)) {
        sealed_page::check_any(&open);
    }
}
