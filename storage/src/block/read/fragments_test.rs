//! Tests reading the fragments of many traces at once.

#![allow(clippy::unwrap_used, clippy::cast_possible_truncation)]

use spandrel_model::ids::ShardId;

use super::*;
use crate::block::block_test::*;
use crate::disk::SimulatedDisk;

#[test]
fn a_page_is_decompressed_once_for_all_its_traces() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk, 1);
    store.commit(&write(5, "a", 0..200)).unwrap();
    store.commit(&write(5, "a", 200..300)).unwrap();
    // In an order that alternates between the two pages.
    let traces = (0..300u64).map(|number| number * 101 % 300);
    let traces: Vec<u64> = traces.collect();
    let locations = traces.iter().flat_map(|number| {
        let shard = ShardId(*number as u16 % 8);
        let located = store.fragments(&tenant("a"), shard, trace(*number));
        located.unwrap()
    });
    let locations: Vec<FragmentLocation> = locations.collect();

    let mut unpacked = Vec::new();
    let mut count = |_: &mut OpenPage<'_>, fragments: &[(usize, PlacedFragment)]| {
        unpacked.push(fragments.len());
        Ok(())
    };
    store.read_pages(&locations, None, &mut count).unwrap();
    assert_eq!(unpacked, [200, 100]);

    let mut found = vec![Vec::new(); traces.len()];
    let mut keep = |at: usize, _: &RawContext<'_>, _, span: &[u8]| {
        found.get_mut(at).unwrap().push(span.to_vec());
    };
    store.visit_all(&locations, &mut keep).unwrap();
    let expected = traces.iter().map(|number| spans(*number));
    assert_eq!(found, expected.collect::<Vec<_>>());
}
