//! Edits a resource: rules add attributes to it, and copy those that it has.

use smallvec::SmallVec;

use super::Edit;
use super::editor::Editor;
use super::engine::EditError;
use super::message::{find_attribute, has_key, written};
use super::treatment::{Origin, Treatment};
use super::values::Pair;
use crate::otlp::number::{RESOURCE_ATTRIBUTES as ATTRIBUTES, TEXT};
use crate::otlp::rewrite::put_attribute;
use crate::otlp::wire::{Reader, WireFault};

/// The value that a copy is made of. A copy of a copy is made of the first value too, so that it is hashed only once.
#[derive(Clone)]
struct Original<'a, 'e> {
    key: &'e str,
    /// The attribute as it was sent; `None` if only a rule can have added it.
    sent: Option<Pair<'a>>,
    /// The rules of all keys that the value has had.
    treatment: Treatment<'e>,
}

impl<'e> Editor<'e, '_> {
    pub(super) fn resource(
        &mut self,
        resource: Reader<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), EditError> {
        let start = out.len();
        self.with_attributes(resource, ATTRIBUTES, out)?;
        let mut copied = Vec::new();
        let rules = self.values.selection.iter();
        let additions =
            rules.filter(|(_, rule)| matches!(rule.edit, Edit::Add(_) | Edit::Copy { .. }));
        for (position, rule) in additions.collect::<SmallVec<[_; 4]>>() {
            match &rule.edit {
                Edit::Add(attributes) => {
                    for (key, value) in attributes {
                        if !has_key(written(out, start), ATTRIBUTES, key)? {
                            put_attribute(out, ATTRIBUTES, key.as_bytes(), TEXT, value.as_bytes());
                            (self.seen)(key.as_bytes(), &[position]);
                        }
                    }
                }
                Edit::Copy { from, to } => {
                    let mut original = self.original(resource, &copied, from)?;
                    self.values.selection.add_copy(&mut original.treatment, to);
                    let copy = self.copy(&original, written(out, start))?;
                    if !copy.is_empty() {
                        self.values.applied.push(position);
                        copied.push(original);
                    }
                    if !self.values.applied.is_empty() {
                        self.report(to.as_bytes());
                    }
                    out.extend_from_slice(&copy);
                }
                Edit::Key { .. } | Edit::NameTemplate | Edit::NoIndex(_) => {}
            }
        }
        Ok(())
    }

    /// Finds the value that was sent with a key, renamed to it, or copied to it.
    fn original<'a>(
        &self,
        resource: Reader<'a>,
        copied: &[Original<'a, 'e>],
        key: &'e str,
    ) -> Result<Original<'a, 'e>, WireFault> {
        let selection = &self.values.selection;
        let is_renamed = |sent: &[u8]| selection.treatment(sent, Origin::Sent).new_key == Some(key);
        let sent = match find_pair(resource, |sent| sent == key.as_bytes())? {
            None => find_pair(resource, is_renamed)?,
            found => found,
        };
        let earlier = copied.iter().find(|one| one.treatment.new_key == Some(key));
        let treatment = match (sent, earlier) {
            (Some(pair), _) => selection.treatment(pair.key, Origin::Named),
            (None, Some(earlier)) => return Ok(earlier.clone()),
            (None, None) => Treatment::default(),
        };
        Ok(Original {
            key,
            sent,
            treatment,
        })
    }

    /// The field with the copy; empty if there is no value, if it is dropped, or if its new key is taken.
    fn copy(
        &mut self,
        original: &Original<'_, 'e>,
        edited: Reader<'_>,
    ) -> Result<Vec<u8>, EditError> {
        let added = find_pair(edited, |key| key == original.key.as_bytes())?;
        let mut copy = Vec::new();
        if let Some((pair, to)) = original.sent.or(added).zip(original.treatment.new_key)
            && !has_key(edited, ATTRIBUTES, to)?
        {
            self.values
                .put_pair(&mut copy, ATTRIBUTES, pair, &original.treatment)?;
        }
        Ok(copy)
    }
}

/// The first attribute of a resource with a wanted key.
fn find_pair(
    resource: Reader<'_>,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<Option<Pair<'_>>, WireFault> {
    find_attribute(resource, ATTRIBUTES, |key, _, message| {
        is_wanted(key).then_some(Pair { key, message })
    })
}
