//! Divides verdicts into records that fit a message between nodes.

use spandrel_model::verdict::VerdictRecord;

use crate::limits::{RECORD_REFERENCES, RECORD_VERDICTS};

/// The records for these verdicts, in their order.
pub(crate) fn verdict_records(
    verdicts: Vec<VerdictRecord>,
) -> impl Iterator<Item = Vec<VerdictRecord>> {
    let mut rest = verdicts.into_iter();
    std::iter::from_fn(move || {
        let next = rest.as_slice().iter();
        let length = record_length(next.map(|verdict| verdict.references.len()));
        (length > 0).then(|| rest.by_ref().take(length).collect())
    })
}

/// How many verdicts with these numbers of references go into the next record.
fn record_length(references: impl Iterator<Item = usize>) -> usize {
    let mut sum = 0;
    let verdicts = references.take(RECORD_VERDICTS).enumerate();
    let fitting = verdicts.take_while(|(place, references)| {
        sum += references;
        *place == 0 || sum <= RECORD_REFERENCES
    });
    fitting.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only the verdicts were counted, although that of a long trace refers to thousands of records.
    #[test]
    fn a_record_ends_at_either_bound_and_is_never_empty() {
        let half = RECORD_REFERENCES / 2;
        for (references, length) in [
            (vec![], 0),
            (vec![1; RECORD_VERDICTS + 1], RECORD_VERDICTS),
            (vec![half, half, 1], 2),
            (vec![half, half + 1], 1),
            (vec![RECORD_REFERENCES + 1, 1], 1),
        ] {
            assert_eq!(record_length(references.into_iter()), length);
        }
    }
}
