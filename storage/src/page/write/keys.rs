//! The attribute keys and columns of a page that is being encoded.

use foldhash::fast::FixedState;
use hashbrown::HashTable;
use std::hash::BuildHasher;

use super::recent::{FieldValue, Recent};
use crate::page::field::{FIRST_ATTRIBUTE, Step, ValueKind};
use crate::page::limits::{MAX_ATTRIBUTE_COLUMNS, MAX_COLUMN_KEY_BYTES, MAX_KEY_COLUMNS};

const NONE: u16 = u16::MAX;

#[derive(Debug)]
struct Key {
    name: FieldValue,
    hash: u64,
    /// The first column of each type.
    columns: [u16; ValueKind::COUNT],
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
    recent: Recent,
}

impl Keys {
    pub(crate) fn clear(&mut self) {
        self.table.clear();
        self.keys.clear();
        self.columns.clear();
        self.recent.clear();
    }

    /// Key and type of each column, in order.
    pub(crate) fn columns<'a>(
        &'a self,
        arena: &'a [u8],
    ) -> impl Iterator<Item = (&'a [u8], ValueKind)> {
        self.columns.iter().map(|&Column { key, kind, .. }| {
            let key = self.keys.get(usize::from(key));
            let bytes = key.map(|key| key.name.of(arena));
            (bytes.unwrap_or_default(), kind)
        })
    }

    /// The step of the column for an attribute of `row`, whose key is `name`; `None` when the span
    /// has the key too often, or when the page has no more room for columns.
    #[inline(always)]
    pub(super) fn step(
        &mut self,
        arena: &[u8],
        name: FieldValue,
        kind: ValueKind,
        row: u32,
    ) -> Option<Step> {
        let number = self.recent.number(arena, name, || {
            look_up(&mut self.table, &mut self.keys, arena, name).map(u32::from)
        });
        let number = u16::try_from(number?).ok()?;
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
}

/// The number of a key, which it gets unless it has one; `None` when it is too long or there is no room.
fn look_up(
    table: &mut HashTable<u16>,
    keys: &mut Vec<Key>,
    arena: &[u8],
    name: FieldValue,
) -> Option<u16> {
    let bytes = name.of(arena);
    if bytes.len() > MAX_COLUMN_KEY_BYTES {
        return None;
    }
    let hash = FixedState::default().hash_one(bytes);
    let known = |number: &u16| keys.get(usize::from(*number));
    let is = |number: &u16| known(number).is_some_and(|key| key.name.of(arena) == bytes);
    if let Some(&number) = table.find(hash, is) {
        return Some(number);
    }
    if keys.len() >= MAX_ATTRIBUTE_COLUMNS {
        return None;
    }
    let number = u16::try_from(keys.len()).ok()?;
    table.insert_unique(hash, number, |one| known(one).map_or(0, |key| key.hash));
    keys.push(Key {
        name,
        hash,
        columns: [NONE; ValueKind::COUNT],
    });
    Some(number)
}
