//! Counts a stored trace once more, to learn what it has added to the counts.

use spandrel_model::batch::SpanBatch;
use spandrel_model::ids::TenantId;
use spandrel_model::services::{CountTable, Minute, NameUses};

use super::edges::Edges;
use crate::counting::Namer;

/// Spans that are counted between two readings of the table. No bound of a sheet takes names from so few.
const SPANS_AT_ONCE: usize = 256;

/// The counting of one trace.
#[derive(Debug)]
pub struct Recount {
    table: CountTable,
    edges: Edges,
    uses: NameUses,
}

impl Recount {
    /// No spans yet. Clients must not know `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self {
            table: CountTable::new(seed, usize::MAX),
            edges: Edges::default(),
            uses: NameUses::default(),
        }
    }

    /// Adds spans of the trace.
    pub fn add(&mut self, batch: &SpanBatch) {
        let mut room = Vec::new();
        let mut namer = Namer::new(batch, &mut room);
        // The node that has received a span may have a clock that is a little ahead.
        let latest = Minute::containing(batch.received_at).plus(1);
        for spans in batch.spans.chunks(SPANS_AT_ONCE) {
            let mut counter = self.table.of(&batch.tenant);
            for span in spans {
                let named = namer.name(span);
                named.count(&mut counter);
                self.edges.add(&named, batch.received_at);
                let [_, _, target] = named.names();
                let last = Minute::containing(span.end.max(span.start));
                self.uses.add_span(last.min(latest), target);
            }
            self.empty_table();
        }
    }

    /// Counts the edges, and returns the uses of names by the whole trace.
    #[must_use]
    pub fn finish(mut self, tenant: &TenantId) -> NameUses {
        self.edges.settle(|_| true, &mut self.table.of(tenant));
        self.empty_table();
        self.uses
    }

    fn empty_table(&mut self) {
        for counted in self.table.take().iter().flat_map(|(_, sheets)| sheets) {
            for row in counted.rows.rows() {
                self.uses
                    .add_row(counted.subject, row.key(), row.value.calls());
            }
        }
    }
}
