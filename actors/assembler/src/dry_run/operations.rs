//! The operations of the traces of a dry run. Most traces repeat a few sets of operations, so each set is stored once.

use std::sync::Arc;

use foldhash::fast::FixedState;
use hashbrown::HashMap;
use spandrel_model::policy::dry_run::operation_key;
use spandrel_model::summary::SpanClass;

use crate::limits::MAX_DRY_RUN_TRACE_OPERATIONS;

/// Bytes of an operation without its text: its places in the list, the table and the counts, and two allocations.
const OPERATION_BYTES: u64 = 192;
/// Bytes of a set without its members: its places in the list, the table and the counts, and its allocation.
const SET_BYTES: u64 = 128;

/// The number of a set of operations. The default is the empty set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct OperationSet(pub(super) u32);

pub(super) struct Operation {
    pub(super) key: u64,
    pub(super) service: Arc<str>,
    pub(super) name: Arc<str>,
}

pub(super) struct Operations {
    pub(super) list: Vec<Operation>,
    numbers: HashMap<u64, u32, FixedState>,
    /// Each has ascending places in `list`.
    pub(super) sets: Vec<Arc<[u32]>>,
    set_numbers: HashMap<Arc<[u32]>, OperationSet, FixedState>,
    /// Room for the members of a new set.
    members: Vec<u32>,
    bytes: u64,
}

impl Operations {
    pub(super) fn new(seed: u64) -> Self {
        let empty: Arc<[u32]> = Arc::from([]);
        let mut set_numbers = HashMap::with_hasher(FixedState::with_seed(seed));
        set_numbers.insert(Arc::clone(&empty), OperationSet::default());
        Self {
            list: Vec::new(),
            numbers: HashMap::with_hasher(FixedState::with_seed(seed)),
            sets: vec![empty],
            set_numbers,
            members: Vec::new(),
            bytes: 0,
        }
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.bytes
    }

    /// The place in the list of the operation with this key.
    pub(super) fn find(&self, key: u64) -> Option<usize> {
        self.numbers.get(&key).map(|number| *number as usize)
    }

    /// The union of a set and the operations of some classes; `None` if it would be too large.
    pub(super) fn union<'a>(
        &mut self,
        set: OperationSet,
        classes: impl Iterator<Item = &'a SpanClass>,
    ) -> Option<OperationSet> {
        let mut members = std::mem::take(&mut self.members);
        members.clear();
        members.extend_from_slice(self.sets.get(set.0 as usize)?);
        members.extend(classes.map(|class| self.number(class)));
        members.sort_unstable();
        members.dedup();
        let fits = members.len() <= MAX_DRY_RUN_TRACE_OPERATIONS;
        let union = fits.then(|| self.set_number(&members));
        self.members = members;
        union
    }

    fn number(&mut self, class: &SpanClass) -> u32 {
        let key = operation_key(&class.service, &class.operation);
        *self.numbers.entry(key).or_insert_with(|| {
            self.bytes += OPERATION_BYTES + (class.service.len() + class.operation.len()) as u64;
            self.list.push(Operation {
                key,
                service: Arc::clone(&class.service),
                name: Arc::clone(&class.operation),
            });
            u32::try_from(self.list.len() - 1).unwrap_or(u32::MAX)
        })
    }

    fn set_number(&mut self, members: &[u32]) -> OperationSet {
        if let Some(known) = self.set_numbers.get(members) {
            return *known;
        }
        let number = OperationSet(u32::try_from(self.sets.len()).unwrap_or(u32::MAX));
        self.bytes += SET_BYTES + size_of_val(members) as u64;
        let members: Arc<[u32]> = Arc::from(members);
        self.sets.push(Arc::clone(&members));
        self.set_numbers.insert(members, number);
        number
    }
}
