//! The sums that nodes send each other: split and merged, encoded, and damaged.

use std::sync::LazyLock;

use spandrel_model::evaluate::{Accumulator, SeriesError, finish};
use spandrel_model::query::MetricsQuery;

use super::series_support::{EXEMPLARS, STEPS, accumulated, query, seeded};

/// One query for each kind of sums.
const QUERIES: [&str; 7] = [
    "{} | rate() by (resource.service.name, span.zone, status, kind)",
    "{} | min_over_time(span.size) by (span.size)",
    "{} | max_over_time(duration)",
    "{} | avg_over_time(span.size) by (span.zone)",
    "{} | histogram_over_time(span.size) by (span.zone)",
    "{} | quantile_over_time(span.size, 0.5, 0.9) by (resource.service.name)",
    "{} | compare({status = error}, 3)",
];

/// Each query with the encoded sums of a few spans.
static SEEDS: LazyLock<[(MetricsQuery, Vec<u8>); 7]> = LazyLock::new(|| {
    QUERIES.map(query).map(|query| {
        let bytes = accumulated(query.aggregations()[0], &seeded(1, 5)).encode();
        (query, bytes)
    })
});

fn decode(query: &MetricsQuery, bytes: &[u8]) -> Result<Accumulator, SeriesError> {
    Accumulator::new(query.aggregations()[0], STEPS, EXEMPLARS).decode(bytes)
}

/// The first byte picks a query. The rest is decoded as it is, and as places and bytes that change a valid encoding.
pub(crate) fn check_any(input: &[u8]) {
    let Some((first, rest)) = input.split_first() else {
        return;
    };
    let (query, seed) = &SEEDS[usize::from(*first) % SEEDS.len()];
    let mut changed = seed.clone();
    for [low, high, byte] in rest.as_chunks().0 {
        changed[usize::from(u16::from_le_bytes([*low, *high])) % seed.len()] = *byte;
    }
    for bytes in [rest, &changed] {
        let mut sums = match decode(query, bytes) {
            Ok(sums) => sums,
            Err(SeriesError::Damaged) => continue,
            Err(other) => panic!("{other}"),
        };
        let again = sums.encode();
        assert!(again.len() <= bytes.len());
        assert_eq!(decode(query, &again).unwrap().encode(), again);
        sums.merge(decode(query, seed).unwrap()).unwrap();
        finish(query, vec![sums]).unwrap();
    }
}

#[test]
fn damaged_sums_are_refused_or_usable() {
    for (index, (query, seed)) in (0..).zip(&*SEEDS) {
        for place in 0..seed.len() {
            assert!(decode(query, &seed[..place]).is_err());
            let [low, high] = u16::try_from(place).unwrap().to_le_bytes();
            for byte in [3, 0xff, seed[place] ^ 1] {
                check_any(&[index, low, high, byte]);
            }
        }
        assert!(decode(query, &[seed.as_slice(), &[0]].concat()).is_err());
    }
    // A label of lists that are nested without end.
    let nested = [vec![1, 4, 0, 1], [8, 1].repeat(100_000)].concat();
    assert!(decode(&SEEDS[1].0, &nested).is_err());
}

#[test]
fn any_split_gives_the_answer_of_the_whole_after_encoding_and_merging() {
    for (seed, text) in (0..).zip(QUERIES) {
        let (query, spans) = (query(text), seeded(seed, 300));
        let aggregation = query.aggregations()[0];
        let whole = finish(&query, vec![accumulated(aggregation, &spans)]).unwrap();
        for size in [1, 7, 299] {
            let mut merged = Accumulator::new(aggregation, STEPS, EXEMPLARS);
            for part in spans.rchunks(size) {
                let bytes = accumulated(aggregation, part).encode();
                merged.merge(decode(&query, &bytes).unwrap()).unwrap();
            }
            assert!(merged.encode().len() < merged.memory_bytes());
            assert_eq!(finish(&query, vec![merged]).unwrap(), whole, "{text}");
        }
    }
}

#[test]
fn sums_of_another_query_are_refused() {
    let [(rate, of_rate), (least, of_least), ..] = &*SEEDS;
    let sums = || decode(least, of_least).unwrap();
    let merged = decode(rate, of_rate).unwrap().merge(sums());
    assert!(matches!(merged, Err(SeriesError::Mismatch)));
    assert!(matches!(
        finish(rate, vec![sums()]),
        Err(SeriesError::Mismatch)
    ));
}
