//! Turns a search that has ended into its answer and receipt.

use spandrel_model::ids::{NodeId, UnixNanos};
use spandrel_model::search::{MissingPart, Receipt, SearchAnswer, SearchOrder};

use super::{Progress, WALK_TIME_PERCENT};
use crate::QueryPort;
use crate::dropped::RECENTLY_JOINED;
use crate::found::{Reached, SearchPart, unread_part};
use crate::limits::MAX_SEARCH_FRAME_BYTES;
use crate::live::Stop;

impl QueryPort {
    pub(super) fn answer_search(&self, mut progress: Progress) -> SearchPart {
        let request = &progress.request;
        let node = self.shared.node;
        let missing = progress.missing(node);
        let mut unreadable = std::mem::take(&mut progress.inspected.unreadable);
        unreadable.add_anywhere(progress.unreadable_blocks);
        let damage = unreadable.damage(node, request);
        // A trace may have got further spans since it became a candidate.
        progress
            .found
            .sort_by_key(|found| request.order.place_of(found));
        let last = match request.order {
            SearchOrder::Newest => progress
                .found
                .last()
                .map(|last| request.order.place_of(last)),
            // A result that has grown comes before candidates that were passed.
            SearchOrder::Slowest => progress.cursor,
        };
        let next = last.filter(|_| !progress.exhausted && progress.is_full());
        let reached = if progress.exhausted {
            Reached::End
        } else {
            Reached::Until(progress.cursor)
        };
        let answer = SearchAnswer {
            next,
            receipt: Receipt {
                from: request.filter.from,
                to: request.filter.to,
                index_watermark: self.index_watermark(),
                missing,
                inspected_spans: progress.inspected.spans,
                inspected_bytes: progress.inspected.bytes,
                dropped_since: if request.include_dropped {
                    self.shared.storage.journal.trimmed_before()
                } else {
                    UnixNanos(0)
                },
                cold: None,
                store_unchecked: false,
            },
            traces: progress.found,
        };
        SearchPart {
            answer,
            reached,
            damage,
        }
    }
}

impl Progress {
    /// The parts that were left out, except for damage.
    fn missing(&self, node: NodeId) -> Vec<MissingPart> {
        let rest = self.stopped.map(|stop| match stop {
            Stop::Time => format!("not inspected within {} ms", self.request.timeout_ms),
            Stop::Bytes => format!(
                "not inspected: a search reads at most {MAX_SEARCH_FRAME_BYTES} bytes of the journal"
            ),
        });
        let rest = rest.map(|reason| unread_part(node, &self.request, self.cursor, reason));
        let verdicts = "verdicts of older dropped traces are not inspected";
        let dropped = self.dropped.stopped().map(|stop| match stop {
            Stop::Time => {
                format!("{verdicts}: they take {WALK_TIME_PERCENT} % of the time at most")
            }
            Stop::Bytes => {
                format!("{verdicts}: a search reads at most {MAX_SEARCH_FRAME_BYTES} bytes of them")
            }
        });
        let too_large = self.inspected.too_large_reason();
        let joined = (!self.joined.is_empty()).then(|| MissingPart {
            shards: self.joined.iter().collect(),
            ..self.in_range(node, RECENTLY_JOINED.to_owned())
        });
        let abandoned = self
            .columns
            .as_ref()
            .filter(|scan| scan.is_abandoned)
            .map(|_| {
                format!(
                    "older pages may have slower traces, and were not inspected within {} ms",
                    self.request.timeout_ms
                )
            });
        let anywhere = dropped.into_iter().chain(too_large).chain(abandoned);
        let anywhere = anywhere.map(|reason| self.in_range(node, reason));
        rest.into_iter().chain(anywhere).chain(joined).collect()
    }

    fn in_range(&self, node: NodeId, reason: String) -> MissingPart {
        unread_part(node, &self.request, None, reason)
    }
}
