//! Tests the public interface of the storage. All tests are one program, to link once.

// Clippy's exception for tests covers only functions marked as tests, not their helpers.
#![allow(clippy::cast_possible_truncation, clippy::panic, clippy::unwrap_used)]

mod archive_damage;
mod counts_damage;
mod journal;
mod journal_crash;
mod journal_discarded;
mod journal_erasure;
mod journal_failed_sync;
mod journal_filters;
mod journal_frame;
mod journal_inherited;
mod journal_salvage;
mod journal_scan;
mod page_damage;
mod support;
