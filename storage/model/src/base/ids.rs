//! Identifiers: traces, spans, tenants, shards, nodes, journal positions and points in time.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// A W3C trace id: 16 bytes, not all zero. The API pads the 8-byte ids of older clients on the left.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TraceId(pub [u8; 16]);

/// A W3C span id: 8 bytes. A span's own id is never all zero; a parent of all zeros means "no parent".
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct SpanId(pub [u8; 8]);

impl SpanId {
    /// True when every byte is zero: the id of "no span".
    #[must_use]
    pub fn is_zero(self) -> bool {
        self.0 == [0; 8]
    }
}

/// Text that is not a valid id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{what} must be {digits} hexadecimal digits and not all zero, got `{text}`")]
pub struct InvalidId {
    /// The kind of id: `trace id` or `span id`.
    pub what: &'static str,
    /// The accepted lengths, for people.
    pub digits: &'static str,
    /// The text, cut to 64 characters.
    pub text: String,
}

/// Fills `out` from exactly twice as many digits. The length excludes the prefix `0x`, which the library would skip.
fn hex_into(text: &str, out: &mut [u8]) -> bool {
    text.len() == out.len() * 2 && const_hex::decode_to_slice(text, out).is_ok()
}

fn write_hex<const N: usize>(bytes: &[u8; N], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    f.write_str(const_hex::Buffer::<N>::new().format(bytes))
}

impl FromStr for TraceId {
    type Err = InvalidId;

    /// Parses 32 hexadecimal digits; 16 are padded with zeros on the left.
    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let mut id = [0; 16];
        let parsed = match text.len() {
            16 => hex_into(text, &mut id[8..]),
            _ => hex_into(text, &mut id),
        };
        if parsed && id != [0; 16] {
            return Ok(Self(id));
        }
        Err(InvalidId {
            what: "trace id",
            digits: "32 (or 16)",
            text: text.chars().take(64).collect(),
        })
    }
}

impl FromStr for SpanId {
    type Err = InvalidId;

    fn from_str(text: &str) -> Result<Self, InvalidId> {
        let mut id = [0; 8];
        if hex_into(text, &mut id) && id != [0; 8] {
            return Ok(Self(id));
        }
        Err(InvalidId {
            what: "span id",
            digits: "16",
            text: text.chars().take(64).collect(),
        })
    }
}

impl fmt::Display for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

impl fmt::Debug for TraceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

impl fmt::Display for SpanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

impl fmt::Debug for SpanId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write_hex(&self.0, f)
    }
}

/// A tenant's name: 1 to 64 characters of `[A-Za-z0-9_.-]`. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct TenantId(Arc<str>);

/// A tenant name that breaks the rule of [`TenantId`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("tenant must be 1 to 64 characters of [A-Za-z0-9_.-], got `{text}`")]
pub struct InvalidTenant {
    /// The name, cut to 64 characters.
    pub text: String,
}

impl TenantId {
    /// The tenant of requests that do not name one.
    pub const DEFAULT: &'static str = "default";

    /// The name.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl Default for TenantId {
    fn default() -> Self {
        Self(Arc::from(Self::DEFAULT))
    }
}

impl FromStr for TenantId {
    type Err = InvalidTenant;

    fn from_str(text: &str) -> Result<Self, InvalidTenant> {
        let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
        if (1..=64).contains(&text.len()) && text.chars().all(legal) {
            Ok(Self(Arc::from(text)))
        } else {
            Err(InvalidTenant {
                text: text.chars().take(64).collect(),
            })
        }
    }
}

impl TryFrom<String> for TenantId {
    type Error = InvalidTenant;

    fn try_from(text: String) -> Result<Self, InvalidTenant> {
        text.parse()
    }
}

impl From<TenantId> for String {
    fn from(tenant: TenantId) -> Self {
        tenant.0.as_ref().to_owned()
    }
}

impl fmt::Display for TenantId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// One of the cluster's shards, 0 to 4095. The keyed hash of a trace selects its shard.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct ShardId(pub u16);

/// A node of the cluster. The cluster assigns the ids and never reuses one.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct NodeId(pub u64);

/// The number of a period in which one primary leads a shard. Starts at 1.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Term(pub u64);

impl Term {
    /// The last possible term of a shard. Each change of its primary begins a term, and a million are more than a
    /// cluster sees.
    pub const LAST: Self = Self(1 << 20);

    /// The term after this one.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Log sequence number of a record within its shard, assigned by the shard's primary. The upper 20 bits hold the
/// primary's term less 1, the lower 44 count its records from 1: dense within a term, ascending over terms. So a
/// record that was discarded with an earlier term never shares its number with another one.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Lsn(pub u64);

impl Lsn {
    /// Bits that count the records of one term: enough for 55 years at 10,000 records a second.
    const RECORD_BITS: u32 = 44;

    /// Marks the id of a fragment that was copied from another node.
    const COPIED: u64 = 1 << 43;
    /// Bits that count the records of one term in the id of a copied fragment: enough for four centuries at ten
    /// records a second, or five months at 10,000.
    const COPYABLE_BITS: u32 = 37;
    /// The low six bits of the id of the node that a copy is from.
    const SOURCES: u64 = 0x3f;

    /// The id that a fragment of node `from` gets in the block of another node. Each node builds its own pages, so
    /// two nodes can give one id to fragments with different spans. A copy of a copy keeps its id. `None` when the
    /// term has too many records.
    #[must_use]
    pub fn copied_from(self, from: NodeId) -> Option<Self> {
        let count = self.0 & ((1 << Self::RECORD_BITS) - 1);
        if self.is_copied() {
            return Some(self);
        }
        let source = (from.0 & Self::SOURCES) << Self::COPYABLE_BITS;
        (count >> Self::COPYABLE_BITS == 0).then_some(Self(self.0 | Self::COPIED | source))
    }

    /// The id of this copied fragment once a node has left spans out of it. With the same id, the rest
    /// would be taken for the whole. Node ids count from 1, so this takes the other half of their values.
    #[must_use]
    pub fn shortened_by(self, node: NodeId) -> Self {
        let source = NodeId(node.0 ^ Self::SOURCES.div_ceil(2));
        self.original().copied_from(source).unwrap_or(self)
    }

    /// All ids that copies of this copied fragment can have, beginning with its own.
    pub fn ids_of_copies(self) -> impl Iterator<Item = Self> {
        let own = self.0 >> Self::COPYABLE_BITS;
        (own..=own + Self::SOURCES).filter_map(move |it| self.original().copied_from(NodeId(it)))
    }

    /// True for the id of a fragment that was copied from another node.
    #[must_use]
    pub fn is_copied(self) -> bool {
        self.0 & Self::COPIED != 0
    }

    /// The id that a fragment had on the node that wrote it.
    #[must_use]
    pub fn original(self) -> Self {
        let marks = Self::COPIED | (Self::SOURCES << Self::COPYABLE_BITS);
        if self.is_copied() {
            Self(self.0 & !marks)
        } else {
            self
        }
    }

    /// Orders the fragments of one trace by age, written here or copied: the greater value is the newer fragment.
    #[must_use]
    pub fn age(self) -> (u64, u64) {
        (self.original().0, self.0)
    }

    /// At least how many records lie between `earlier` and this one: the number of records in earlier terms is
    /// unknown.
    #[must_use]
    pub fn records_since(self, earlier: Self) -> u64 {
        self.0
            .saturating_sub(earlier.max(Self::before_term(self.term())).0)
    }

    /// The number after this one, of the same term.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The number before the first one of a term.
    #[must_use]
    pub fn before_term(term: Term) -> Self {
        Self(term.0.saturating_sub(1).min(Term::LAST.0 - 1) << Self::RECORD_BITS)
    }

    /// The term of the primary that assigned it.
    #[must_use]
    pub fn term(self) -> Term {
        Term((self.0 >> Self::RECORD_BITS) + 1)
    }

    /// Whether a record with this number can come directly after `before` in a log: it is the next one, or the first
    /// one of a later term.
    #[must_use]
    pub fn can_follow(self, before: Self) -> bool {
        self == before.next() || (self > before && self == Self::before_term(self.term()).next())
    }
}

/// Nanoseconds since the Unix epoch, UTC, as OTLP counts them.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct UnixNanos(pub u64);

impl UnixNanos {
    /// Nanoseconds in a millisecond.
    pub const PER_MILLI: u64 = 1_000_000;
    /// Nanoseconds in a second.
    pub const PER_SECOND: u64 = 1_000_000_000;
    /// Nanoseconds in an hour.
    pub const PER_HOUR: u64 = 3_600 * Self::PER_SECOND;

    /// Nanoseconds from `earlier` to `self`, 0 when `earlier` is later.
    #[must_use]
    pub fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// Whether this instant is more than [`LEAP_NANOS`](crate::limits::LEAP_NANOS) after another one.
    #[must_use]
    pub fn leaps_from(self, earlier: Self) -> bool {
        self.since(earlier) > crate::limits::LEAP_NANOS
    }

    /// This instant plus `nanos`, saturating.
    #[must_use]
    pub fn plus(self, nanos: u64) -> Self {
        Self(self.0.saturating_add(nanos))
    }

    /// This instant minus `nanos`, saturating at the epoch.
    #[must_use]
    pub fn minus(self, nanos: u64) -> Self {
        Self(self.0.saturating_sub(nanos))
    }
}

/// A time bucket of block files, counted in periods (1 h by default) since the Unix epoch. A trace belongs to the
/// bucket in which the primary of its shard received its first record, by the primary's clock, so client clocks
/// cannot open or expire a bucket.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize,
)]
pub struct Bucket(pub u32);

impl Bucket {
    /// The bucket that `at` falls into when each is `period_nanos` long. Saturates at the last bucket.
    #[must_use]
    pub fn containing(at: UnixNanos, period_nanos: u64) -> Self {
        Self(u32::try_from(at.0 / period_nanos.max(1)).unwrap_or(u32::MAX))
    }

    /// First instant of the bucket.
    #[must_use]
    pub fn start(self, period_nanos: u64) -> UnixNanos {
        UnixNanos(u64::from(self.0).saturating_mul(period_nanos))
    }

    /// First instant after the bucket.
    #[must_use]
    pub fn end(self, period_nanos: u64) -> UnixNanos {
        self.start(period_nanos).plus(period_nanos)
    }
}

/// Checks the name of a tier.
///
/// # Errors
/// The rule, for people.
pub(crate) fn check_tier_name(name: &str) -> Result<&str, String> {
    let legal = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if (1..=64).contains(&name.len()) && name.chars().all(legal) {
        return Ok(name);
    }
    let name: String = name.chars().take(64).collect();
    Err(format!(
        "the name of a tier must be 1 to 64 characters of [A-Za-z0-9_.-], got `{name}`"
    ))
}

/// The earliest start and the latest end of a trace, as decisions and searches count them. For these, a time that is
/// more than a day ahead of the node's clock is the time of receipt, while the span keeps the time that was sent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceExtent {
    /// The earliest start.
    pub start: UnixNanos,
    /// The latest end.
    pub end: UnixNanos,
}

impl TraceExtent {
    /// The least extent that covers both.
    #[must_use]
    pub fn joined(self, other: Self) -> Self {
        Self {
            start: self.start.min(other.start),
            end: self.end.max(other.end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_have_no_prefix() {
        for digits in [14, 16, 30, 32] {
            let text = format!("0x{}", "a".repeat(digits));
            assert!(text.parse::<TraceId>().is_err(), "{text}");
            assert!(text.parse::<SpanId>().is_err(), "{text}");
        }
    }

    #[test]
    fn trace_ids_are_parsed_padded_and_checked() {
        let id: TraceId = "000102030405060708090a0b0c0d0e0f".parse().unwrap();
        assert_eq!(id.to_string(), "000102030405060708090a0b0c0d0e0f");
        let padded: TraceId = "08090a0b0c0d0e0f".parse().unwrap();
        assert_eq!(padded.to_string(), "000000000000000008090a0b0c0d0e0f");
        for bad in [
            "",
            "0",
            "zz",
            &"0".repeat(32),
            &"1".repeat(31),
            "+1020304050607ff",
        ] {
            assert!(bad.parse::<TraceId>().is_err(), "{bad}");
        }
    }

    #[test]
    fn a_copied_fragment_has_the_age_of_the_original() {
        let term = Lsn::before_term(Term(7));
        let (early, late) = (Lsn(term.0 + 3), Lsn(term.0 + 4));
        let copy = early.copied_from(NodeId(2)).unwrap();
        assert_ne!(copy, early.copied_from(NodeId(3)).unwrap());
        assert_eq!(copy.copied_from(NodeId(3)), Some(copy), "of a copy");
        assert_eq!(copy.term(), Term(7));
        assert!(copy > late, "by its number");
        assert!(early.age() < copy.age() && copy.age() < late.age());
        let sources = (2..64).chain(0..2).map(NodeId);
        let of_all_nodes = sources.map(|from| early.copied_from(from).unwrap());
        assert!(copy.ids_of_copies().eq(of_all_nodes));
        assert_eq!(
            Some(copy.shortened_by(NodeId(3))),
            early.copied_from(NodeId(35))
        );
        assert_eq!(Lsn(term.0 + (1 << 37)).copied_from(NodeId(2)), None);
    }

    #[test]
    fn records_of_earlier_terms_are_not_counted() {
        let before = Lsn::before_term(Term(7));
        let at = |number| Lsn(before.0 + number);
        assert_eq!(at(9).records_since(at(2)), 7);
        assert_eq!(at(9).records_since(Lsn::before_term(Term(3))), 9);
        assert_eq!(at(2).records_since(at(9)), 0);
    }

    #[test]
    fn tenant_names_are_checked() {
        assert!("team-a_1.x".parse::<TenantId>().is_ok());
        for bad in ["", "a b", "a/b", "ä", &"x".repeat(65)] {
            assert!(bad.parse::<TenantId>().is_err(), "{bad}");
        }
    }
}
