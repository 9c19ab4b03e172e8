//! Copies the logs of origins from one store to another, in parts of a bounded size.

use std::collections::BTreeMap;

use bytes::Bytes;
use redb::ReadableTable;
use spandrel_model::ids::UnixNanos;
use spandrel_model::services::{ErasedNames, Minute};
use xxhash_rust::xxh3::xxh3_64;

use super::schema::{RECORDS, Writer};
use super::sheet::Sheet;
use super::{CountStore, CountsError, Gap, GapCause, Origin};
use crate::block::{BlockError, corrupt};
use crate::limits::MAX_SHEET_BYTES;

/// Bytes that a piece takes in a message besides its content.
const PIECE_BYTES: usize = 48;

/// A record, or a piece of a large one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// The origin and the revision of the record.
    pub key: (u64, u64),
    /// The place of `bytes` in the record.
    pub offset: usize,
    /// The content.
    pub bytes: Bytes,
    /// The record ends with it.
    pub is_last: bool,
}

/// The beginning of a record whose rest is yet to be copied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Partial {
    /// The origin and the revision of the record.
    pub key: (u64, u64),
    /// Its first bytes.
    pub bytes: Vec<u8>,
}

/// Describes a [`Partial`] to the source of a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Begun {
    /// The origin and the revision of the record.
    pub key: (u64, u64),
    /// The number of its first bytes.
    pub len: usize,
    /// The hash of these bytes. An erasure changes a record without a new revision, and the copy then begins again.
    pub hash: u64,
}

/// One part of a copy.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Copied {
    /// The next records of some origins, in order.
    pub pieces: Vec<Piece>,
    /// The source has further records.
    pub has_more: bool,
    /// `minutes_from` and `hours_from` of the source.
    pub kept_from: (Minute, Minute),
}

impl CountStore {
    /// The records after the revisions that another store has, up to `most_bytes`.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn records_after(
        &self,
        known: &BTreeMap<u64, u64>,
        begun: Begun,
        most_bytes: usize,
    ) -> Result<Copied, CountsError> {
        let origins = self.overview();
        let mut copied = self.reading(|transaction| {
            let (records, mut copied) = (transaction.open_table(RECORDS)?, Copied::default());
            let mut room = most_bytes;
            // The origin of a begun record comes first: other records would displace it again and again.
            let (first, others): (Vec<u64>, Vec<u64>) =
                origins.revisions.keys().partition(|it| **it == begun.key.0);
            for origin in first.into_iter().chain(others) {
                let Some(next) = known.get(&origin).unwrap_or(&0).checked_add(1) else {
                    continue;
                };
                for row in records.range((origin, next)..=(origin, u64::MAX))? {
                    let (key, record) = row?;
                    let (key, record) = (key.value(), record.value());
                    let head = record.get(..begun.len).filter(|_| key == begun.key);
                    let head = head.filter(|head| xxh3_64(head) == begun.hash);
                    let offset = head.map_or(0, <[u8]>::len);
                    let rest = &record[offset..];
                    room = room.saturating_sub(PIECE_BYTES);
                    let is_last = rest.len() <= room;
                    if is_last || copied.pieces.is_empty() {
                        let bytes = Bytes::copy_from_slice(&rest[..rest.len().min(room)]);
                        room -= bytes.len();
                        copied.pieces.push(Piece {
                            key,
                            offset,
                            bytes,
                            is_last,
                        });
                    }
                    if !is_last {
                        copied.has_more = true;
                        return Ok(copied);
                    }
                }
            }
            Ok(copied)
        })?;
        // Read last, so that it covers every deletion that the records show.
        let overview = self.overview();
        copied.kept_from = (overview.minutes_from, overview.hours_from);
        Ok(copied)
    }

    /// Stores a part that was asked for with the revisions of the origin `own`'s store. The beginning of a large record
    /// stays in `partial`. The source may still have the `erased` names.
    ///
    /// # Errors
    /// When the disk fails, or if the store has been replaced since: the part would leave a hole in its logs.
    pub fn add_copied(
        &self,
        own: u64,
        copied: Copied,
        partial: &mut Partial,
        erased: &ErasedNames,
    ) -> Result<(), CountsError> {
        let whole = |piece| partial.complete(piece);
        let records: Vec<_> = copied.pieces.into_iter().filter_map(whole).collect();
        if records.is_empty() {
            return Ok(());
        }
        let is_same_store = self.write(|writer| {
            if writer.overview.own != own {
                return Ok(false);
            }
            adopt_deletions(writer, copied.kept_from);
            for (key, record) in &records {
                append(writer, *key, &self.without_names(record, erased)?)?;
            }
            Ok(true)
        })?;
        let replaced = || CountsError("it was replaced during a copy".to_owned());
        is_same_store.then_some(()).ok_or_else(replaced)
    }
}

impl Partial {
    /// The description for the source.
    #[must_use]
    pub fn begun(&self) -> Begun {
        Begun {
            key: self.key,
            len: self.bytes.len(),
            hash: xxh3_64(&self.bytes),
        }
    }

    /// Adds a piece, and returns the record that it completes.
    fn complete(&mut self, piece: Piece) -> Option<((u64, u64), Bytes)> {
        let mut before = std::mem::take(self);
        if piece.offset == 0 && piece.is_last {
            return Some((piece.key, piece.bytes));
        }
        if before.key != piece.key || before.bytes.len() != piece.offset {
            (piece.offset == 0).then_some(())?;
            (before.key, before.bytes) = (piece.key, Vec::new());
        }
        before.bytes.extend_from_slice(&piece.bytes);
        if piece.is_last {
            return Some((before.key, before.bytes.into()));
        }
        if before.bytes.len() <= MAX_SHEET_BYTES {
            *self = before;
        }
        None
    }
}

/// A store that has copied nothing since the times which the source has deleted lacks their sheets too.
fn adopt_deletions(writer: &mut Writer<'_>, (minutes_from, hours_from): (Minute, Minute)) {
    let overview = &mut writer.overview;
    let others = overview
        .origins
        .iter()
        .filter(|(id, _)| **id != overview.own);
    let copied_until = others.map(|(_, origin)| origin.saved_at).max();
    let copied_until = Minute::containing(copied_until.unwrap_or(UnixNanos(0)));
    if copied_until < minutes_from {
        overview.minutes_from = overview.minutes_from.max(minutes_from);
    }
    if copied_until < hours_from {
        overview.hours_from = overview.hours_from.max(hours_from);
    }
}

fn append(writer: &mut Writer<'_>, key: (u64, u64), record: &[u8]) -> Result<(), BlockError> {
    let (origin, revision) = key;
    if origin == writer.overview.own || revision <= writer.revision(origin) {
        return Ok(());
    }
    if let Some(sheet) = Sheet::parse(record).filter(|sheet| sheet.id.origin == origin) {
        return writer.append_sheet(key, record, (&sheet.tenant, sheet.id));
    }
    if let Some(header) = Origin::decode(record) {
        return writer.append_header(key, record, header);
    }
    tracing::error!(
        origin,
        revision,
        "a copied record of counts is damaged, and skipped"
    );
    writer.skip(key)?;
    // Its minute is not known.
    let own = writer.overview.origins.get(&writer.overview.own).cloned();
    let mut own = own.ok_or_else(|| corrupt("the own origin"))?;
    let of = writer.overview.origins.get(&origin);
    let gap = Gap {
        node: of.map_or(own.node, |origin| origin.node),
        from: of.map_or(UnixNanos(0), |origin| origin.began),
        to: own.saved_at.plus(Minute::NANOS),
        cause: GapCause::Disk,
    };
    gap.add_to(&mut own.gaps);
    writer.put_header(own)
}
