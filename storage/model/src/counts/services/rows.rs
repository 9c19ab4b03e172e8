//! A bounded set of rows, in which a new row beyond a bound loses its names and never its count.

use std::borrow::Cow;
use std::hash::{BuildHasher, Hasher};

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet, HashTable};

use super::keys::RowKey;
use super::limits::MAX_COUNTED_NAME_BYTES;

/// Bytes of a row besides its struct and texts: its places in the tables, and the allocator's rounding.
const ROW_OVERHEAD_BYTES: usize = 64;

/// The value of a row.
pub trait Cell: Default {
    /// The memory that it has allocated.
    fn heap_bytes(&self) -> usize;
}

/// The bounds of each of the two rooms of [`Rows`].
#[derive(Debug, Clone, Copy)]
pub struct RowBounds {
    /// Distinct second names of a service, beyond which a new row keeps only its service and scope.
    pub operations: u32,
    /// Rows of a service, beyond which a new row keeps only its service.
    pub of_service: u32,
    /// All rows, likewise.
    pub detailed: usize,
    /// Bytes of all names, likewise. A quarter more is left for the names of services.
    pub name_bytes: usize,
    /// All rows, beyond which a new row keeps no name.
    pub rows: usize,
}

/// The names that a new row may keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Detail {
    /// None.
    Nothing,
    /// Its service, within the bounds.
    Service,
    /// Its service with namespace and environment, within the bounds.
    Scope,
    /// All, within the bounds.
    Full,
    /// All: the row has passed the bounds before.
    Stored,
}

/// A key with its value.
#[derive(Debug)]
pub struct Row<V> {
    /// The four names, one after the other.
    text: Box<[u8]>,
    /// The ends of the first three.
    ends: [u16; 3],
    flags: u16,
    /// The value.
    pub value: V,
}

impl<V> Row<V> {
    /// The key, whose names are UTF-8.
    #[inline]
    #[must_use]
    pub fn key(&self) -> RowKey<'_> {
        let [first, second, third] = [
            self.ends[0] as usize,
            self.ends[1] as usize,
            self.ends[2] as usize,
        ];
        let text = &*self.text;
        RowKey {
            names: [
                &text[..first],
                &text[first..second],
                &text[second..third],
                &text[third..],
            ],
            flags: self.flags,
        }
    }

    /// One of the names.
    #[must_use]
    pub fn name(&self, place: usize) -> String {
        String::from_utf8_lossy(self.key().names[place]).into_owned()
    }
}

/// The use of the bounds by one service.
#[derive(Debug, Default, Clone, Copy)]
struct ServiceUse {
    operations: u32,
    rows: u32,
}

/// Rows in the order of their creation.
///
/// Invariants: `table` has the place of each row; `bytes` is the sum of their memory.
#[derive(Debug)]
pub struct Rows<V> {
    bounds: RowBounds,
    seed: FixedState,
    rows: Vec<Row<V>>,
    table: HashTable<u32>,
    /// By the hash of room and service.
    services: HashMap<u64, ServiceUse, FixedState>,
    /// The hashes of room, service and second name.
    operations: HashSet<u64, FixedState>,
    /// The rows of each room, and the bytes of their names.
    rooms: [(usize, usize); 2],
    bytes: usize,
    has_folded: bool,
}

impl<V: Cell> Rows<V> {
    /// No rows. Clients must not know `seed`, because they choose the names.
    #[must_use]
    pub fn new(bounds: RowBounds, seed: u64) -> Self {
        let seed = FixedState::with_seed(seed);
        Self {
            bounds,
            rows: Vec::new(),
            table: HashTable::new(),
            services: HashMap::with_hasher(seed.clone()),
            operations: HashSet::with_hasher(seed.clone()),
            seed,
            rooms: Default::default(),
            bytes: 0,
            has_folded: false,
        }
    }

    /// Changes the row of a key, or the row that a bound puts in its place. Returns the growth of the memory in bytes.
    #[inline]
    pub fn update(
        &mut self,
        key: RowKey<'_>,
        detail: Detail,
        change: impl FnOnce(&mut V),
    ) -> usize {
        let before = self.bytes;
        let place = match self.find(key) {
            Some(place) => place,
            None => self.admit(key, detail),
        };
        let value = &mut self.rows[place].value;
        let held = value.heap_bytes();
        change(value);
        self.bytes = self.bytes + value.heap_bytes() - held;
        self.bytes.saturating_sub(before)
    }

    /// The place of the row with exactly this key.
    #[inline]
    pub(super) fn find(&self, key: RowKey<'_>) -> Option<usize> {
        // Many names are empty, and `memcmp` can take a hundred cycles on the dangling pointer of an empty slice.
        let is_same =
            |own: &[u8], name: &[u8]| own.len() == name.len() && (own.is_empty() || own == name);
        let is_equal = |place: &u32| {
            let own = self.rows[*place as usize].key();
            own.flags == key.flags
                && is_same(own.names[0], key.names[0])
                && is_same(own.names[1], key.names[1])
                && is_same(own.names[2], key.names[2])
                && is_same(own.names[3], key.names[3])
        };
        let found = self.table.find(hash(&self.seed, key), is_equal);
        found.map(|place| *place as usize)
    }

    /// Finds or creates the row of a key that has none as it is.
    #[cold]
    fn admit(&mut self, key: RowKey<'_>, detail: Detail) -> usize {
        let clean = key.names.map(clean_name);
        let key = RowKey {
            names: clean.each_ref().map(|name| name.as_bytes()),
            ..key
        };
        let allowed = match detail {
            Detail::Stored => Detail::Full,
            _ => self.room_for(key).min(detail),
        };
        let forms = [
            Detail::Full,
            Detail::Scope,
            Detail::Service,
            Detail::Nothing,
        ];
        let mut forms = forms.into_iter().take_while(|kept| *kept >= allowed);
        let found = forms.find_map(|kept| self.find(key.folded(kept)));
        let place = found.unwrap_or_else(|| self.insert(key.folded(allowed), V::default()));
        self.has_folded |= self.rows[place].key() != key;
        place
    }

    /// The hashes of a key's service, and of its service with its second name.
    fn hashes(&self, key: RowKey<'_>) -> (u64, u64) {
        let service = self.seed.hash_one((key.room(), key.names[0]));
        (service, self.seed.hash_one((service, key.names[1])))
    }

    fn room_for(&self, key: RowKey<'_>) -> Detail {
        let (bounds, (rows, name_bytes)) = (&self.bounds, self.rooms[key.room()]);
        let (service, pair) = self.hashes(key);
        let used = self.services.get(&service).copied().unwrap_or_default();
        if rows >= bounds.rows || name_bytes >= bounds.name_bytes / 4 * 5 {
            Detail::Nothing
        } else if rows >= bounds.detailed
            || name_bytes >= bounds.name_bytes
            || used.rows >= bounds.of_service
        {
            Detail::Service
        } else if used.operations >= bounds.operations && !self.operations.contains(&pair) {
            Detail::Scope
        } else {
            Detail::Full
        }
    }

    fn insert(&mut self, key: RowKey<'_>, value: V) -> usize {
        let (service, pair) = self.hashes(key);
        let used = self.services.entry(service).or_default();
        used.rows += 1;
        used.operations += u32::from(self.operations.insert(pair));
        // Both fit: names are cut, and rows are bounded.
        let [first, second, third, _] =
            key.names.map(|name| u16::try_from(name.len()).unwrap_or(0));
        let ends = [first, first + second, first + second + third];
        let place = u32::try_from(self.rows.len()).unwrap_or(u32::MAX);
        let text = key.names.concat().into_boxed_slice();
        let room = &mut self.rooms[key.room()];
        *room = (room.0 + 1, room.1 + text.len());
        // The vector of the rows doubles, so half of it may be unused.
        self.bytes +=
            text.len() + 2 * size_of::<Row<V>>() + ROW_OVERHEAD_BYTES + value.heap_bytes();
        self.rows.push(Row {
            text,
            ends,
            flags: key.flags,
            value,
        });
        let (rows, seed) = (&self.rows, &self.seed);
        let rehash = |place: &u32| hash(seed, rows[*place as usize].key());
        self.table.insert_unique(hash(seed, key), place, rehash);
        place as usize
    }

    /// Removes the rows that fail a test.
    pub fn retain(&mut self, keeps: impl Fn(&Row<V>) -> bool) {
        if self.rows.iter().all(&keeps) {
            return;
        }
        let rows = std::mem::take(&mut self.rows);
        (self.table, self.rooms, self.bytes) = Default::default();
        self.services = HashMap::with_hasher(self.seed.clone());
        self.operations = HashSet::with_hasher(self.seed.clone());
        for mut row in rows.into_iter().filter(&keeps) {
            let value = std::mem::take(&mut row.value);
            self.insert(row.key(), value);
        }
    }

    /// All rows.
    #[must_use]
    pub fn rows(&self) -> &[Row<V>] {
        &self.rows
    }

    /// All rows.
    #[must_use]
    pub fn into_rows(self) -> Vec<Row<V>> {
        self.rows
    }

    /// All rows, for changes that allocate nothing.
    pub(super) fn rows_mut(&mut self) -> &mut [Row<V>] {
        &mut self.rows
    }

    /// Their memory in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Whether a bound has replaced a name.
    #[must_use]
    pub fn has_folded(&self) -> bool {
        self.has_folded
    }
}

#[inline]
fn hash(seed: &FixedState, key: RowKey<'_>) -> u64 {
    let mut hasher = seed.build_hasher();
    for name in &key.names {
        if !name.is_empty() {
            hasher.write(name);
        }
    }
    hasher.write_u16(key.flags);
    hasher.finish()
}

/// A name as rows have it: UTF-8, and cut at a character.
pub(super) fn clean_name(name: &[u8]) -> Cow<'_, str> {
    // A character that this splits begins beyond the limit.
    let enough = name.len().min(MAX_COUNTED_NAME_BYTES + 4);
    match String::from_utf8_lossy(&name[..enough]) {
        Cow::Borrowed(text) => text[..text.floor_char_boundary(MAX_COUNTED_NAME_BYTES)].into(),
        Cow::Owned(mut text) => {
            text.truncate(text.floor_char_boundary(MAX_COUNTED_NAME_BYTES));
            text.into()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::services::limits::MINUTE_BOUNDS;
    use crate::services::{CallCounts, OTHER};

    fn count(rows: &mut Rows<CallCounts>, [service, operation, version]: [&[u8]; 3]) {
        let key = RowKey {
            names: [service, operation, version, b""],
            flags: 0,
        };
        rows.update(key, Detail::Full, |tally| tally.record(1, false));
    }

    fn calls(rows: &Rows<CallCounts>, is_wanted: impl Fn(&Row<CallCounts>) -> bool) -> u64 {
        let wanted = rows.rows().iter().filter(|row| is_wanted(row));
        wanted.map(|row| row.value.calls()).sum()
    }

    #[test]
    fn a_flood_of_operations_costs_only_its_service_detail() {
        let mut rows = Rows::new(MINUTE_BOUNDS, 1);
        for number in 0..10_000 {
            count(
                &mut rows,
                [b"shop", format!("GET /{number}").as_bytes(), b"1.0"],
            );
        }
        count(&mut rows, [b"shop", b"GET /7", b"2.0"]);
        count(&mut rows, [b"pay", b"charge", b""]);
        assert_eq!(rows.rows().len(), 503);
        assert_eq!(calls(&rows, |row| row.name(0) == "shop"), 10_001);
        assert_eq!(calls(&rows, |row| row.name(1) == OTHER), 9_500);
        assert_eq!(calls(&rows, |row| row.name(2) == "2.0"), 1);
        assert_eq!(calls(&rows, |row| row.name(1) == "charge"), 1);

        for (flags, kept) in [(RowKey::ENTRY, "POST /pay"), (0, OTHER)] {
            let names = ["shop", "POST /pay", "1.0", "eu"].map(str::as_bytes);
            rows.update(RowKey { names, flags }, Detail::Full, |_| {});
            let row = rows.rows().last().unwrap();
            assert_eq!([row.name(1), row.name(3)], [kept, "eu"]);
        }
    }

    #[test]
    fn a_flood_of_long_services_keeps_the_total_and_the_bounds() {
        let mut rows = Rows::new(MINUTE_BOUNDS, 1);
        for number in 0..20_000 {
            let name = format!("{number:x<300}");
            count(&mut rows, [name.as_bytes(); 3]);
        }
        assert_eq!(calls(&rows, |_| true), 20_000);
        assert!(calls(&rows, |row| row.name(0) == OTHER) > 15_000);
        assert!(rows.memory_bytes() < 1 << 20, "{}", rows.memory_bytes());
    }

    #[test]
    fn names_that_look_alike_share_a_row() {
        let mut rows = Rows::new(MINUTE_BOUNDS, 1);
        let long = "é".repeat(200);
        for name in [
            &b"a\xff"[..],
            b"a\xfe",
            long.as_bytes(),
            &long.as_bytes()[..300],
        ] {
            count(&mut rows, [b"shop", name, b""]);
        }
        let rows = rows.rows().iter();
        let rows: Vec<_> = rows.map(|row| (row.name(1), row.value.calls())).collect();
        assert_eq!(rows, [("a\u{fffd}".to_owned(), 2), ("é".repeat(128), 2)]);
    }

    #[test]
    fn removed_rows_free_their_places() {
        let mut rows = Rows::new(MINUTE_BOUNDS, 1);
        for number in (0..500).chain([3]) {
            count(&mut rows, [b"shop", number.to_string().as_bytes(), b""]);
        }
        rows.retain(|row| row.value.calls() > 1);
        count(&mut rows, [b"shop", b"new", b""]);
        count(&mut rows, [b"shop", b"3", b""]);
        let rows = rows.rows().iter();
        let rows: Vec<_> = rows.map(|row| (row.name(1), row.value.calls())).collect();
        assert_eq!(rows, [("3".to_owned(), 3), ("new".to_owned(), 1)]);
    }
}
