//! Rows of counts that were changed before their checksum was made.

#[path = "support/count_sheet.rs"]
#[allow(unreachable_pub, clippy::missing_panics_doc)]
mod count_sheet;

use proptest::collection::vec;
use proptest::prelude::*;

proptest! {
    /// Small numbers make many of the rows well-formed.
    #[test]
    fn arbitrary_rows_cause_no_panic(bytes in vec(prop_oneof![4 => 0..6_u8, 1 => any::<u8>()], 0..80)) {
        count_sheet::check_any(&bytes);
    }
}
