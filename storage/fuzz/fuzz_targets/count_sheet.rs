//! Reads arbitrary rows of a sheet of counts, as if their checksum were valid, and arbitrary records.
#![no_main]

use spandrel_model::services::Tally;
use spandrel_storage::counts::{Origin, SheetRows};

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let (mut room, mut sum) = (Tally::default(), Tally::default());
    let rows = SheetRows::unchecked(input.to_vec());
    rows.visit(|_, tally| tally.read(&mut room).map(|tally| sum.add(tally)));
    let _ = (
        sum.percentile_ms(99),
        SheetRows::decode(input),
        Origin::decode(input),
    );
});
