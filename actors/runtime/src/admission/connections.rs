//! Admits the connections of clients, as far as open files and memory allow.
//!
//! A fixed number of connections has memory of its own. Each further one takes credit for small buffers, and is closed
//! after a request that has made them larger.

use std::sync::Arc;

use spandrel_model::credit::CreditPool;
use spandrel_model::ports::{ClientKind, ConnectionPlace, Connections};

use super::reads::Reads;
use crate::budget::files::FileBudget;
use crate::budget::memory::MemoryBudget;
use crate::limits::{BUFFERED_CONNECTIONS, PAID_CONNECTION_BYTES};
use crate::status::bounds::{Bounds, Enough, Shortage};

/// The places for connections. All pools but `credit` count places instead of bytes.
#[derive(Debug)]
pub struct ConnectionPlaces {
    exporters: Places,
    queries: Places,
    /// The connections that take credit.
    paid: Arc<CreditPool>,
    credit: Arc<CreditPool>,
    reads: Reads,
    bounds: Arc<Bounds>,
}

/// The places of one kind of clients, which the other kind cannot take.
#[derive(Debug)]
struct Places {
    open: Arc<CreditPool>,
    buffered: Arc<CreditPool>,
}

fn allowed_by_files(files: FileBudget, kind: ClientKind) -> u64 {
    match kind {
        ClientKind::Exporter => files.exporter_connections(),
        ClientKind::Query => files.query_connections(),
    }
}

fn buffered(memory: MemoryBudget, kind: ClientKind) -> u64 {
    match kind {
        ClientKind::Exporter => memory.buffered_exporters(),
        ClientKind::Query => BUFFERED_CONNECTIONS,
    }
}

impl ConnectionPlaces {
    pub fn new(
        files: FileBudget,
        credit: &Arc<CreditPool>,
        reads: &Reads,
        bounds: &Arc<Bounds>,
    ) -> Self {
        let credit_bytes = credit.capacity();
        let memory = MemoryBudget { credit_bytes };
        let places = |kind| Places {
            open: CreditPool::new(allowed_by_files(files, kind)),
            buffered: CreditPool::new(buffered(memory, kind)),
        };
        Self {
            exporters: places(ClientKind::Exporter),
            queries: places(ClientKind::Query),
            paid: CreditPool::new(memory.paid_connections()),
            credit: Arc::clone(credit),
            reads: reads.clone(),
            bounds: Arc::clone(bounds),
        }
    }

    /// The most connections of both OTLP ports together.
    pub fn most_exporters(&self) -> u64 {
        let by_memory = self.exporters.buffered.capacity() + self.paid.capacity();
        by_memory.min(self.exporters.open.capacity())
    }

    fn take(&self, places: &Places) -> Option<ConnectionPlace> {
        let mut held = vec![places.open.try_take(1)?];
        let buffered = places.buffered.try_take(1);
        let keeps_buffers = buffered.is_some();
        held.push(buffered.or_else(|| self.paid.try_take(1))?);
        if !keeps_buffers {
            // It must leave the credit that requests need to be stored.
            let mut credit = self.credit.try_take(0)?;
            held.push(credit.try_expand(PAID_CONNECTION_BYTES).then_some(credit)?);
        }
        Some(ConnectionPlace {
            keeps_buffers,
            held,
        })
    }

    /// Notes each setting that is too low for twice the open connections: a node cannot see how many clients wait.
    fn note_full(&self, kind: ClientKind, places: &Places, shortage: Shortage) {
        let (open, paid) = (places.open.used(), self.paid.used());
        if 2 * open > places.open.capacity() {
            let files = FileBudget::least(|files| allowed_by_files(files, kind) >= 2 * open);
            self.bounds.note(shortage, Enough::files(files));
        }
        let wanted = open + places.buffered.used() + paid;
        let memory = MemoryBudget::least(|memory| {
            buffered(memory, kind) + memory.paid_connections() >= wanted
        });
        if memory.credit_bytes > self.credit.capacity() {
            self.bounds.note(shortage, Enough::memory(memory));
        }
    }
}

impl Connections for ConnectionPlaces {
    fn is_memory_short(&self) -> bool {
        self.reads.is_short()
    }

    fn place(&self, kind: ClientKind) -> Option<ConnectionPlace> {
        let (places, shortage) = match kind {
            ClientKind::Exporter => (&self.exporters, Shortage::ExporterConnections),
            ClientKind::Query => (&self.queries, Shortage::QueryConnections),
        };
        let place = self.take(places);
        if place.is_none() {
            self.note_full(kind, places, shortage);
        }
        place
    }
}

#[cfg(test)]
mod tests {
    use spandrel_model::amount::parse_size;

    use super::*;
    use crate::limits::DEFAULT_MEMORY_BYTES;

    /// Opens connections of exporters until there is no place.
    fn filled(limit: u64, memory_bytes: u64) -> (ConnectionPlaces, Vec<ConnectionPlace>) {
        let credit = CreditPool::new(MemoryBudget::within(memory_bytes).credit_bytes);
        let places = ConnectionPlaces::new(
            FileBudget { limit },
            &credit,
            &Reads::new(&credit),
            &Arc::default(),
        );
        let open = Vec::from_iter(std::iter::from_fn(|| places.place(ClientKind::Exporter)));
        assert_eq!(open.len() as u64, places.most_exporters());
        (places, open)
    }

    #[test]
    fn the_default_memory_takes_3000_exporters_and_names_enough_for_more() {
        let (places, open) = filled(65_536, DEFAULT_MEMORY_BYTES);
        assert!(open.len() >= 3_000, "{}", open.len());
        let paid = open.iter().filter(|place| !place.keeps_buffers).count();
        assert_eq!(places.credit.used(), paid as u64 * PAID_CONNECTION_BYTES);
        // Below the use at which kept traces are written at once.
        assert!(places.credit.used() < places.credit.capacity() * 3 / 4);

        let [bound] = &places.bounds.current()[..] else {
            panic!("{:?}", places.bounds);
        };
        assert_eq!(bound.setting, "--memory");
        let (_, more) = filled(65_536, parse_size(&bound.enough).unwrap());
        assert!(more.len() >= 2 * open.len());

        drop(open);
        assert_eq!(places.credit.used(), 0);
    }

    /// Exporters took all files of the process, and `/healthz` hung.
    #[test]
    fn full_otlp_ports_leave_places_for_queries_and_name_the_file_limit() {
        let (places, mut open) = filled(1_024, DEFAULT_MEMORY_BYTES);
        assert!(places.place(ClientKind::Query).is_some());

        let [bound] = &places.bounds.current()[..] else {
            panic!("{:?}", places.bounds);
        };
        assert_eq!(bound.setting, "ulimit -n");
        let (_, more) = filled(bound.enough.parse().unwrap(), DEFAULT_MEMORY_BYTES);
        assert!(more.len() >= 2 * open.len());

        open.pop();
        assert!(places.place(ClientKind::Exporter).is_some());
    }
}
