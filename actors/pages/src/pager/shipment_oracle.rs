//! Checks the decoding of shipments for any input from a peer: it is refused, or packing it again gives the same
//! shipment. Used by tests and by the fuzz target `shipment`.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // only for tests

use std::sync::Arc;

use bytes::Bytes;
use spandrel_model::credit::CreditPool;
use spandrel_model::ids::NodeId;

use super::shipment::{ReceivedShipment, pack, unpack};
use crate::limits::SHIPMENT_BYTES;

/// Decodes any bytes as a shipment and checks the result.
pub fn check_any(bytes: &[u8]) {
    let fits_one_shipment = bytes.len() < SHIPMENT_BYTES;
    match unpack(Bytes::copy_from_slice(bytes)) {
        Err(reason) => assert!(!reason.to_string().is_empty()),
        Ok(received) => {
            check_received(&received);
            if fits_one_shipment && !received.write.pages.is_empty() {
                check_repacked(&received);
            }
        }
    }
}

/// Each trace has one fragment, which matches its description.
fn check_received(received: &ReceivedShipment) {
    assert!(received.write.summaries.is_empty());
    let pages = received.write.pages.iter();
    let fragments: Vec<_> = pages.flat_map(|page| &page.fragments).collect();
    assert_eq!(fragments.len(), received.traces.len());
    for fragment in fragments {
        let head = fragment.head;
        let described = &received.traces[&(head.shard, head.trace_id)];
        assert_eq!(
            (described.fragment, described.spans),
            (head.fragment, fragment.rows)
        );
    }
}

fn check_repacked(received: &ReceivedShipment) {
    let to: Arc<[NodeId]> = vec![NodeId(2)].into();
    let pool = CreditPool::new(1 << 30);
    let mut shipments = pack(&received.write, &received.traces, &to, &pool).unwrap();
    assert_eq!(shipments.len(), 1);
    let again = unpack(shipments.remove(0).bytes).unwrap_or_else(|reason| panic!("{reason}"));
    assert_eq!(again.traces, received.traces);
    assert_eq!(again.write.pages, received.write.pages);
    assert_eq!(
        (again.write.bucket, &again.write.tenant),
        (received.write.bucket, &received.write.tenant)
    );
}
