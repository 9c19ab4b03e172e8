//! Decides which rules apply to a value.
//!
//! A value may have several names: the key that it was sent with, and each key that it is renamed or copied to. An entry
//! of a map has the dotted path below each name of its map. The rules of all names apply, so that no value passes a
//! rule under another name.

use foldhash::fast::FixedState;
use hashbrown::{HashMap, HashSet};
use smallvec::SmallVec;
use xxhash_rust::xxh3::xxh3_64;

use super::hash::HashKind;
use super::mask::Mask;
use super::{EARLIER_NAME, KeyAction, Rule, SPAN_NAME, is_protected};
use crate::ids::TenantId;
use crate::limits::UNKNOWN_SERVICE;

/// Positions of rules in their file.
pub(super) type Positions = SmallVec<[usize; 4]>;

/// The rules for keys, prepared for lookups.
#[derive(Debug, Default)]
pub(super) struct KeyIndex {
    exact: HashMap<Box<[u8]>, Positions, FixedState>,
    prefixes: Vec<(Box<[u8]>, usize)>,
    /// Hashes of the paths that a rule's key continues with a dot. Only maps with such a path have entries with rules of
    /// their own.
    parents: HashSet<u64, FixedState>,
}

impl KeyIndex {
    pub(super) fn new(rules: &[Rule]) -> Self {
        let mut index = Self::default();
        for (position, rule) in rules.iter().enumerate() {
            let Some((key, _)) = rule.key_and_action() else {
                continue;
            };
            match key.strip_suffix('*') {
                Some(prefix) => index.prefixes.push((prefix.as_bytes().into(), position)),
                None => {
                    let positions = index.exact.entry(key.as_bytes().into()).or_default();
                    positions.push(position);
                }
            }
            let parents = key.match_indices('.').filter_map(|(dot, _)| key.get(..dot));
            let hashes = parents.map(|parent| xxh3_64(parent.as_bytes()));
            index.parents.extend(hashes);
        }
        index
    }
}

/// The rules for one tenant and service.
pub(super) struct Selection<'r> {
    pub(super) rules: &'r [Rule],
    pub(super) index: &'r KeyIndex,
    /// For each rule, whether it is selected.
    pub(super) selected: Vec<bool>,
}

/// How a value came by a name, which decides the rules that count for the name.
#[derive(Clone, Copy)]
pub(super) enum Origin {
    /// It is the key of an attribute.
    Sent,
    /// It is the path of an entry in a map whose path has this length. A rule that matches the map has had its turn.
    Entry(usize),
    /// A rule renames or copies the value. That rule allows it, as far as a final `{key: "*", do: drop}` is concerned.
    Named,
    /// The value is no attribute, and only a rule with exactly this key counts.
    Special,
}

/// What happens to a value.
#[derive(Clone, Default)]
pub(super) struct Treatment<'r> {
    /// The rules that apply.
    pub(super) applied: Positions,
    pub(super) new_key: Option<&'r str>,
    pub(super) hash: Option<HashKind>,
    pub(super) most_bytes: Option<usize>,
    names: SmallVec<[Name; 1]>,
}

/// What the rules of one name of a value pass on to the value's entries.
#[derive(Clone, Default)]
struct Name {
    /// The name, if rules for entries below it exist.
    path: Option<Vec<u8>>,
    /// The rule that allows the value: later ones do not apply to its entries.
    allowed_by: Option<usize>,
    /// The rule that drops the value, but for the entries that earlier rules keep.
    dropped_by: Option<usize>,
    masks: Positions,
}

impl Treatment<'_> {
    pub(super) fn drops(&self) -> bool {
        self.names.iter().any(|name| name.dropped_by.is_some())
    }

    pub(super) fn has_masks(&self) -> bool {
        self.names.iter().any(|name| !name.masks.is_empty())
    }

    /// Whether it may change a pair of this many bytes, apart from the rules of its entries.
    pub(super) fn may_change(&self, pair_bytes: usize) -> bool {
        let is_too_long = self.most_bytes.is_some_and(|most| pair_bytes > most);
        let is_replaced = self.new_key.is_some() || self.hash.is_some();
        is_too_long || is_replaced || self.drops() || self.has_masks()
    }

    /// Whether entries of the value may have rules of their own.
    pub(super) fn reaches_entries(&self) -> bool {
        self.names.iter().any(|name| name.path.is_some())
    }
}

impl<'r> Selection<'r> {
    /// Selects the rules for the spans of a service.
    pub(super) fn select(&mut self, tenant: &TenantId, service: Option<&[u8]>) {
        let service = service.filter(|service| !service.is_empty());
        let service = service.map_or(UNKNOWN_SERVICE.into(), String::from_utf8_lossy);
        let rules = self.rules.iter();
        let selected = rules.map(|rule| rule.is_for(tenant) && rule.is_for_service(&service));
        self.selected.clear();
        self.selected.extend(selected);
    }

    /// Whether the built-in rules leave a value alone, because a rule keeps it or hashes it as it was sent.
    pub(super) fn exempts(&self, treatment: &Treatment<'r>) -> bool {
        let mut allowing = treatment
            .names
            .iter()
            .filter_map(|name| self.rule(name.allowed_by?));
        treatment.hash.is_some() || allowing.any(|(_, action)| *action == KeyAction::Keep)
    }

    /// The selected rules, with their positions.
    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, &'r Rule)> {
        let rules = self.rules.iter().enumerate().zip(&self.selected);
        rules.filter_map(|(rule, is_selected)| is_selected.then_some(rule))
    }

    /// The selected rules that match a key, in their order.
    pub(super) fn matching(&self, key: &[u8]) -> Positions {
        let mut found = Positions::new();
        found.extend(self.index.exact.get(key).into_iter().flatten().copied());
        let prefixes = self.index.prefixes.iter();
        let prefixes = prefixes.filter(|(prefix, _)| key.starts_with(prefix));
        found.extend(prefixes.map(|(_, position)| *position));
        found.retain(|position| self.selected.get(*position) == Some(&true));
        found.sort_unstable();
        found
    }

    /// The treatment of a value with this name.
    pub(super) fn treatment(&self, key: &[u8], origin: Origin) -> Treatment<'r> {
        self.treatment_by(self.matching(key), key, origin)
    }

    /// The same, for a caller that knows the rules [`Self::matching`] the name.
    pub(super) fn treatment_by(
        &self,
        rules: Positions,
        key: &[u8],
        origin: Origin,
    ) -> Treatment<'r> {
        let mut treatment = Treatment::default();
        if key == EARLIER_NAME.as_bytes() || key == SPAN_NAME.as_bytes() {
            self.follow(&mut treatment, Name::default(), key, rules, Origin::Special);
        } else if !is_protected(key) {
            self.follow(&mut treatment, Name::default(), key, rules, origin);
        }
        treatment
    }

    /// Adds the rules of the key that a value is copied to.
    pub(super) fn add_copy(&self, treatment: &mut Treatment<'r>, to: &'r str) {
        treatment.new_key = Some(to);
        let to = to.as_bytes();
        self.follow(
            treatment,
            Name::default(),
            to,
            self.matching(to),
            Origin::Named,
        );
    }

    /// The treatment of an entry of a map.
    pub(super) fn entry_treatment(&self, map: &Treatment<'r>, key: &[u8]) -> Treatment<'r> {
        let mut treatment = Treatment::default();
        for name in &map.names {
            let inherited = Name {
                path: None,
                masks: name.masks.clone(),
                ..*name
            };
            match &name.path {
                None => treatment.names.push(inherited),
                Some(parent) => {
                    let path = [parent, &b"."[..], key].concat();
                    let origin = Origin::Entry(parent.len());
                    self.follow(
                        &mut treatment,
                        inherited,
                        &path,
                        self.matching(&path),
                        origin,
                    );
                }
            }
        }
        // An entry cannot leave its map, so it keeps its key.
        treatment.new_key = None;
        treatment
    }

    /// The masks of a treatment.
    pub(super) fn masks(&self, treatment: &Treatment<'r>) -> SmallVec<[&'r Mask; 4]> {
        let positions = treatment.names.iter().flat_map(|name| &name.masks);
        let masks = positions.filter_map(|position| match self.rule(*position)? {
            (_, KeyAction::Mask(mask)) => Some(mask),
            _ => None,
        });
        masks.collect()
    }

    fn rule(&self, position: usize) -> Option<(&'r str, &'r KeyAction)> {
        self.rules.get(position)?.key_and_action()
    }

    /// Adds the rules of a name, and those of each key that it is renamed to. A circle of renames ends before it returns
    /// to a key.
    fn follow(
        &self,
        treatment: &mut Treatment<'r>,
        name: Name,
        key: &[u8],
        rules: Positions,
        origin: Origin,
    ) {
        let mut next = self.add_name(treatment, name, key, rules, origin);
        let mut passed: SmallVec<[&[u8]; 2]> = SmallVec::from_slice(&[key]);
        while let Some(new_key) = next.filter(|new_key| !passed.contains(&new_key.as_bytes())) {
            treatment.new_key = Some(new_key);
            let key = new_key.as_bytes();
            passed.push(key);
            let rules = self.matching(key);
            next = self.add_name(treatment, Name::default(), key, rules, Origin::Named);
        }
    }

    /// Adds the rules of one name. Returns the key that they rename it to.
    fn add_name(
        &self,
        treatment: &mut Treatment<'r>,
        mut name: Name,
        key: &[u8],
        mut rules: Positions,
        origin: Origin,
    ) -> Option<&'r str> {
        rules.retain(|position| {
            let is_pattern = self
                .rule(*position)
                .is_some_and(|(key, _)| key.ends_with('*'));
            let is_excluded = is_pattern && matches!(origin, Origin::Special);
            !is_excluded && name.allowed_by.is_none_or(|allowed| *position < allowed)
        });
        self.add_masks(treatment, &mut name, &rules);
        let first = rules.first().copied();
        let first = first.filter(|first| name.dropped_by.is_none_or(|dropped| *first < dropped));
        let first = first.and_then(|position| Some((position, self.rule(position)?)));
        let mut new_key = None;
        if let Some((position, (pattern, action))) = first
            && counts(pattern, action, origin)
        {
            treatment.applied.push(position);
            name.dropped_by = None;
            match action {
                KeyAction::Allow | KeyAction::Keep => {
                    name.allowed_by = Some(position);
                    name.masks.retain(|mask| *mask < position);
                }
                KeyAction::Drop => name.dropped_by = Some(position),
                KeyAction::Hash | KeyAction::KeyedHash => {
                    treatment.hash = treatment.hash.max(action.hash_kind());
                }
                KeyAction::Truncate(bytes) => {
                    let most = treatment.most_bytes.unwrap_or(usize::MAX);
                    treatment.most_bytes = Some(most.min(*bytes as usize));
                }
                KeyAction::Rename(key) => new_key = Some(key.as_str()),
                KeyAction::Mask(_) => {}
            }
        }
        let has_entries = self.index.parents.contains(&xxh3_64(key));
        name.path = has_entries.then(|| key.to_vec());
        treatment.names.push(name);
        new_key
    }

    /// Adds every mask that comes before the first rule that allows the name.
    fn add_masks(&self, treatment: &mut Treatment<'r>, name: &mut Name, rules: &[usize]) {
        for position in rules {
            match self.rule(*position) {
                Some((_, KeyAction::Allow | KeyAction::Keep)) => break,
                Some((_, KeyAction::Mask(_))) if !name.masks.contains(position) => {
                    name.masks.push(*position);
                    treatment.applied.push(*position);
                }
                _ => {}
            }
        }
    }
}

/// Whether the first rule that matches a name applies to it.
fn counts(pattern: &str, action: &KeyAction, origin: Origin) -> bool {
    match origin {
        Origin::Sent | Origin::Special => true,
        Origin::Named => !(pattern == "*" && *action == KeyAction::Drop),
        Origin::Entry(parent_len) => {
            let prefix = pattern.strip_suffix('*');
            prefix.is_none_or(|prefix| prefix.len() > parent_len)
        }
    }
}
