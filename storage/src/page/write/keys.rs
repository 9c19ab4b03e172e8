//! The attribute keys and columns of a page that is being encoded.

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::hash::BuildHasher;

use crate::page::field::{FIRST_ATTRIBUTE, Step, ValueKind};
use crate::page::limits::{MAX_ATTRIBUTE_COLUMNS, MAX_COLUMN_KEY_BYTES, MAX_KEY_COLUMNS};

const NONE: u16 = u16::MAX;

#[derive(Debug)]
struct Key {
    /// In the arena.
    offset: usize,
    len: usize,
    hash: u64,
    /// The first column of each type.
    columns: [u16; ValueKind::COUNT],
    /// The key that came after this one last time: SDKs write the keys of an operation in a fixed order.
    next_key: u16,
}

#[derive(Debug)]
struct Column {
    key: u16,
    kind: ValueKind,
    last_row: u32,
    /// The column for the next time that a span has the same key and type.
    next: u16,
}

/// Numbers keys and columns in the order of their first occurrence.
#[derive(Debug, Default)]
pub(crate) struct Keys {
    table: HashTable<u16>,
    keys: Vec<Key>,
    columns: Vec<Column>,
    previous: Option<u16>,
    first: Option<u16>,
}

impl Keys {
    pub(crate) fn clear(&mut self) {
        self.table.clear();
        self.keys.clear();
        self.columns.clear();
        (self.previous, self.first) = (None, None);
    }

    /// Starts a new span.
    pub(crate) fn begin_row(&mut self) {
        self.previous = None;
    }

    /// Key and type of each column, in order.
    pub(crate) fn columns<'a>(
        &'a self,
        arena: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], ValueKind)> {
        self.columns.iter().map(|&Column { key, kind, .. }| {
            let key = self.keys.get(usize::from(key));
            let bytes = key.and_then(|key| arena.get(key.offset..key.offset + key.len));
            (bytes.unwrap_or_default(), kind)
        })
    }

    /// The step of the column for an attribute of `row`, whose key is at `offset` in the arena; `None` when the span
    /// has the key too often, or when the page has no more room for columns.
    #[inline]
    pub(crate) fn step(
        &mut self,
        arena: &[u8],
        offset: usize,
        bytes: &[u8],
        kind: ValueKind,
        row: u32,
    ) -> Option<Step> {
        let number = self.number(arena, offset, bytes)?;
        self.remember_order(number);
        let key = self.keys.get_mut(usize::from(number))?;
        let new = u16::try_from(self.columns.len()).ok()?;
        let mut link = key.columns.get_mut(kind as usize)?;
        for _ in 0..MAX_KEY_COLUMNS {
            let at = *link;
            if at == NONE {
                if usize::from(new) >= MAX_ATTRIBUTE_COLUMNS {
                    return None;
                }
                *link = new;
                self.columns.push(Column {
                    key: number,
                    kind,
                    last_row: row,
                    next: NONE,
                });
                return Some(FIRST_ATTRIBUTE + new);
            }
            let column = self.columns.get_mut(usize::from(at))?;
            if std::mem::replace(&mut column.last_row, row) != row {
                return Some(FIRST_ATTRIBUTE + at);
            }
            link = &mut column.next;
        }
        None
    }

    fn remember_order(&mut self, number: u16) {
        match self.previous {
            None => self.first = Some(number),
            Some(previous) => {
                if let Some(key) = self.keys.get_mut(usize::from(previous)) {
                    key.next_key = number;
                }
            }
        }
        self.previous = Some(number);
    }

    #[inline]
    fn number(&mut self, arena: &[u8], offset: usize, bytes: &[u8]) -> Option<u16> {
        let is = |key: &Key| {
            key.len == bytes.len() && arena.get(key.offset..key.offset + key.len) == Some(bytes)
        };
        let guess = match self.previous {
            None => self.first,
            Some(previous) => self.keys.get(usize::from(previous)).map(|key| key.next_key),
        };
        if let Some(guess) = guess
            && self.keys.get(usize::from(guess)).is_some_and(is)
        {
            return Some(guess);
        }
        if bytes.len() > MAX_COLUMN_KEY_BYTES {
            return None;
        }
        let hash = FixedState::default().hash_one(bytes);
        let keys = &self.keys;
        let found = self.table.find(hash, |&number| {
            keys.get(usize::from(number)).is_some_and(is)
        });
        if let Some(&number) = found {
            return Some(number);
        }
        if keys.len() >= MAX_ATTRIBUTE_COLUMNS {
            return None;
        }
        let number = u16::try_from(keys.len()).ok()?;
        self.table.insert_unique(hash, number, |&number| {
            keys.get(usize::from(number)).map_or(0, |key| key.hash)
        });
        self.keys.push(Key {
            offset,
            len: bytes.len(),
            hash,
            columns: [NONE; ValueKind::COUNT],
            next_key: NONE,
        });
        Some(number)
    }
}
