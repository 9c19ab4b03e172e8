//! Finds the names that only erased traces had, and replaces them by [`OTHER`].
//!
//! The erased traces are counted once more, alone. A name is *sole* if the counts of the cluster use it no more often than
//! that. So dropped traces keep their names too, although their spans are gone. The settings have only hashes of names.

use std::collections::{BTreeMap, BTreeSet};

use memchr::memmem;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::call_counts::CallCounts;
use super::keys::{Correction, EdgeKind, OTHER, RowKey, Subject, UNNAMED};
use super::limits::HOUR_BOUNDS;
use super::parts::is_unknown;
use super::range::Minute;
use super::rows::{Detail, Rows, clean_name};
use crate::ids::TenantId;

/// 48 bits of the hash of a name. All 64 could be inverted for a short name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct NameHash(u64);

impl NameHash {
    /// Returns `None` for the names that no client has chosen.
    fn of(name: &[u8]) -> Option<Self> {
        let is_built_in = name.is_empty() || is_unknown(name) || name == UNNAMED.as_bytes();
        (!is_built_in).then(|| Self(xxh3_64(name) >> 16))
    }
}

/// The counted calls that have a name, by [`Subject`].
type Uses = [i64; 2];

/// How often some counts use each name.
#[derive(Debug, Clone, Default)]
pub struct NameUses {
    uses: BTreeMap<NameHash, Uses>,
    /// The last minute in which the spans may have counted.
    until: Minute,
}

/// The names of the traces that one request has erased.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedNames {
    /// The last minute in which the sole names are replaced. Later traces may use them again.
    until: u32,
    sole: Vec<NameHash>,
    /// The other names with their uses by these traces. A later request may erase their last trace.
    shared: Vec<(NameHash, Uses)>,
}

/// The sole names of all requests for each tenant, with the last minute in which each name is replaced.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ErasedNames(BTreeMap<TenantId, BTreeMap<NameHash, Minute>>);

/// The names of a row that a client has chosen and that contain one of these texts. An address or a scope is one name.
pub fn names_containing<'a>(key: RowKey<'a>, texts: &[String]) -> impl Iterator<Item = &'a [u8]> {
    key.names.into_iter().filter(move |name| {
        let is_part =
            |text: &String| memmem::find(name, clean_name(text.as_bytes()).as_bytes()).is_some();
        texts.iter().any(is_part) && NameHash::of(name).is_some()
    })
}

impl NameUses {
    /// Adds the calls of a row, and lists its names.
    pub fn add_row(&mut self, subject: Subject, key: RowKey<'_>, calls: u64) {
        for name in key.names.into_iter().filter_map(NameHash::of) {
            self.uses.entry(name).or_default();
        }
        self.add_to_listed(subject, key, calls);
    }

    /// Adds the calls of a row to those of its names that are listed.
    pub fn add_to_listed(&mut self, subject: Subject, key: RowKey<'_>, calls: u64) {
        let calls = i64::try_from(calls).unwrap_or(i64::MAX);
        let change = match (subject, key.correction().1) {
            // Each span has one row without a correction.
            (Subject::Spans, Some(_)) | (_, Some(Correction::Failed)) => return,
            (_, Some(Correction::Withdrawn)) => -calls,
            _ => calls,
        };
        for name in key.names.into_iter().filter_map(NameHash::of) {
            if let Some(uses) = self.uses.get_mut(&name) {
                uses[subject as usize] = uses[subject as usize].saturating_add(change);
            }
        }
    }

    /// Notes the last minute of a span, and lists the names of its target. The counts may have these in a withdrawn edge alone.
    pub fn add_span(&mut self, last: Minute, target: [&[u8]; 3]) {
        self.until = self.until.max(last);
        for name in target {
            if let Some(name) = NameHash::of(clean_name(name).as_bytes()) {
                self.uses.entry(name).or_default();
            }
        }
    }

    /// Adds the uses by other traces.
    pub fn merge(&mut self, other: Self) {
        self.until = self.until.max(other.until);
        for (name, uses) in other.uses {
            add(self.uses.entry(name).or_default(), uses);
        }
    }

    /// The same names without uses.
    #[must_use]
    pub fn unused(&self) -> Self {
        Self {
            uses: self.uses.keys().map(|name| (*name, [0; 2])).collect(),
            until: self.until,
        }
    }

    /// Whether it lists no name.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.uses.is_empty()
    }

    /// Tells the sole names of these erased traces from the shared names. `counted` has the uses by all traces, and `earlier`
    /// the requests whose traces are still counted, oldest first. Of more than `room` names, those are left out that the most
    /// other traces have. The second result says whether a sole name that the counts have is left out too.
    #[must_use]
    pub fn judge(
        &self,
        counted: &Self,
        earlier: &[&ListedNames],
        room: usize,
    ) -> (ListedNames, bool) {
        let mut before = BTreeMap::<NameHash, (Uses, u32)>::new();
        for list in earlier {
            for name in &list.sole {
                before.remove(name);
            }
            for (name, uses) in &list.shared {
                let (sum, until) = before.entry(*name).or_default();
                add(sum, *uses);
                *until = list.until.max(*until);
            }
        }
        let mut names = Vec::from_iter(self.uses.iter().map(|(name, own)| {
            let (mut erased, until) = before.get(name).copied().unwrap_or_default();
            add(&mut erased, *own);
            let all = counted.uses.get(name).copied().unwrap_or_default();
            let [spans, edges] = [0, 1].map(|subject| all[subject].saturating_sub(erased[subject]));
            Judged {
                other_uses: spans.max(edges).max(0),
                is_uncounted: all == [0; 2],
                name: *name,
                own: *own,
                until,
            }
        }));
        names.sort_unstable();
        let mut listed = ListedNames {
            until: self.until.0,
            ..ListedNames::default()
        };
        let is_cut =
            (names.get(room)).is_some_and(|next| next.other_uses == 0 && !next.is_uncounted);
        for judged in names.into_iter().take(room) {
            if judged.other_uses == 0 {
                listed.sole.push(judged.name);
                listed.until = listed.until.max(judged.until);
            } else {
                listed.shared.push((judged.name, judged.own));
            }
        }
        (listed, is_cut)
    }
}

/// A name of erased traces. The names that a list needs most sort first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Judged {
    other_uses: i64,
    is_uncounted: bool,
    name: NameHash,
    own: Uses,
    /// The last minute of earlier requests with the name.
    until: u32,
}

fn add(sum: &mut Uses, uses: Uses) {
    *sum = [0, 1].map(|subject| sum[subject].saturating_add(uses[subject]));
}

impl ListedNames {
    /// Names that are replaced up to a minute, whatever traces have them.
    #[must_use]
    pub fn chosen(names: &BTreeSet<Vec<u8>>, until: Minute) -> Self {
        Self {
            until: until.0,
            sole: names.iter().filter_map(|name| NameHash::of(name)).collect(),
            shared: Vec::new(),
        }
    }

    /// The number of names.
    #[must_use]
    pub fn len(&self) -> usize {
        self.sole.len() + self.shared.len()
    }

    /// Whether it has no name.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The last minute in which its traces have counted.
    #[must_use]
    pub fn until(&self) -> Minute {
        Minute(self.until)
    }
}

impl ErasedNames {
    /// Adds the sole names of a request.
    pub fn add(&mut self, tenant: &TenantId, listed: &ListedNames) {
        for name in &listed.sole {
            let names = self.0.entry(tenant.clone()).or_default();
            let until = names.entry(*name).or_default();
            *until = listed.until().max(*until);
        }
    }

    /// Whether no tenant has an erased name.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a tenant has erased names.
    #[must_use]
    pub fn concerns(&self, tenant: &TenantId) -> bool {
        self.0.contains_key(tenant)
    }

    /// The key without erased names, for a sheet that begins with `minute`.
    #[must_use]
    pub fn replace<'a>(
        &self,
        (tenant, minute): (&TenantId, Minute),
        key: RowKey<'a>,
    ) -> RowKey<'a> {
        let Some(erased) = self.0.get(tenant) else {
            return key;
        };
        let names = key.names.map(|name| {
            let until = NameHash::of(name).and_then(|name| erased.get(&name));
            if until.is_some_and(|until| minute <= *until) {
                OTHER.as_bytes()
            } else {
                name
            }
        });
        RowKey { names, ..key }
    }

    /// The rows of a sheet without erased names; `None` if they have none.
    #[must_use]
    pub fn replace_in(
        &self,
        sheet: (&TenantId, Minute),
        subject: Subject,
        rows: &Rows<CallCounts>,
        seed: u64,
    ) -> Option<Rows<CallCounts>> {
        let mut keys = rows.rows().iter().map(|row| row.key());
        if !self.concerns(sheet.0) || keys.all(|key| self.replace(sheet, key) == key) {
            return None;
        }
        let mut clean = Rows::new(HOUR_BOUNDS, seed);
        for row in rows.rows() {
            let key = self.replace(sheet, row.key());
            // An alias counts no call, and would lead all nameless hosts to its service.
            let is_alias = subject == Subject::Edges && key.edge_kind() == Some(EdgeKind::Alias);
            if !is_alias || key == row.key() {
                clean.update(key, Detail::Stored, |sum: &mut CallCounts| {
                    sum.add(&row.value)
                });
            }
        }
        Some(clean)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(operation: &str) -> RowKey<'_> {
        RowKey {
            names: ["shop", operation, "", ""].map(str::as_bytes),
            flags: 0,
        }
    }

    /// The uses by spans of the service `shop` in this minute.
    fn uses(minute: u32, operations: &[&str]) -> NameUses {
        let mut uses = NameUses::default();
        for operation in operations {
            uses.add_span(Minute(minute), [&[]; 3]);
            uses.add_row(Subject::Spans, key(operation), 1);
        }
        uses
    }

    /// The service and the operation of a row after these requests.
    fn shown(lists: &[&ListedNames], minute: u32, operation: &str) -> [String; 2] {
        let (mut erased, tenant) = (ErasedNames::default(), TenantId::default());
        lists.iter().for_each(|list| erased.add(&tenant, list));
        let names = erased
            .replace((&tenant, Minute(minute)), key(operation))
            .names;
        [0, 1].map(|place| String::from_utf8_lossy(names[place]).into_owned())
    }

    #[test]
    fn a_name_goes_with_its_last_trace_and_later_traces_may_use_it() {
        let counted = uses(9, &["secret", "secret", "cart"]);
        let first = uses(9, &["secret"]).judge(&counted, &[], 10).0;
        assert_eq!(shown(&[&first], 9, "secret"), ["shop", "secret"]);

        let second = uses(5, &["secret"]).judge(&counted, &[&first], 10).0;
        assert_eq!(shown(&[&first, &second], 9, "secret"), ["shop", OTHER]);
        assert_eq!(shown(&[&first, &second], 10, "secret"), ["shop", "secret"]);

        let counted = uses(20, &["secret", "secret", "cart", "cart", "cart"]);
        let third = uses(20, &["secret"])
            .judge(&counted, &[&first, &second], 10)
            .0;
        assert_eq!(shown(&[&third], 20, "secret"), ["shop", "secret"]);
    }

    #[test]
    fn a_full_list_has_the_sole_names_that_are_counted() {
        let counted = uses(1, &["secret", "cart", "cart", "cart"]);
        let erased = uses(1, &["cart", "uncounted", "secret"]);
        let (listed, is_cut) = erased.judge(&counted, &[], 1);
        assert_eq!((listed.len(), is_cut), (1, false));
        assert!(erased.judge(&counted, &[], 0).1);
        assert_eq!(shown(&[&listed], 1, "secret"), ["shop", OTHER]);
    }
}
