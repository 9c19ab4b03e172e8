//! Reads arbitrary bytes as counts. Also used by the fuzz target `count_sheet`.

use spandrel_model::services::CallCounts;
use spandrel_storage::counts::{Origin, SheetRows};

/// Reads the bytes as rows of a sheet whose checksum is valid, and as whole records. Nothing may panic.
pub fn check_any(bytes: &[u8]) {
    let (mut room, mut sum) = (CallCounts::default(), CallCounts::default());
    let (rows, additions) = bytes.split_at(bytes.len() / 2);
    let migrated = [
        SheetRows::migrated(bytes, &[]),
        SheetRows::migrated(rows, additions),
    ];
    for rows in migrated
        .into_iter()
        .flatten()
        .chain([SheetRows::unchecked(bytes.to_vec())])
    {
        rows.visit(|_, tally| tally.read(&mut room).map(|tally| sum.add(tally)));
    }
    assert_eq!(sum.percentile_ms(99).is_some(), sum.calls() > 0);
    assert!(SheetRows::decode(bytes).is_none() || Origin::decode(bytes).is_none());
}
