//! Walks the messages of a request, and has the rules applied to their attributes.

use smallvec::SmallVec;

use super::engine::EditError;
use super::message::{copy_fields, has_key, merged, put_mark, put_nested, text_of};
use super::treatment::Origin;
use super::values::{Pair, ValueEditor};
use super::{Edit, SPAN_NAME};
use crate::ids::TenantId;
use crate::otlp::report::ChangedSpans;
use crate::otlp::value::{Value, walk_key_value};
use crate::otlp::wire::{Field, Reader, WireFault};
use crate::otlp::{SERVICE_NAME, number};

/// Is told the key of each attribute, and the positions of the rules that apply to it or to its entries.
type Observer<'o> = &'o mut dyn FnMut(&[u8], &[usize]);

/// Walks one request. Each method appends the fields of the message that it is named after. Those for resources and
/// spans are in `resource.rs` and `span.rs`.
pub(super) struct Editor<'e, 'o> {
    pub(super) tenant: &'e TenantId,
    pub(super) values: ValueEditor<'e>,
    /// The position of the selected rule that replaces span names.
    pub(super) template: Option<usize>,
    /// Whether a selected rule masks span names.
    pub(super) masks_names: bool,
    pub(super) seen: Observer<'o>,
    pub(super) total: ChangedSpans,
}

/// The attributes of one message.
pub(super) struct Attributes<'a, 'e> {
    message: Reader<'a>,
    /// Their field number.
    number: u32,
    /// The keys that no further attribute can be renamed to.
    taken: SmallVec<[&'e str; 2]>,
}

impl<'a> Attributes<'a, '_> {
    pub(super) fn of(message: Reader<'a>, number: u32) -> Self {
        Self {
            message,
            number,
            taken: SmallVec::new(),
        }
    }
}

impl<'e> Editor<'e, '_> {
    pub(super) fn request(
        &mut self,
        request: Reader<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), EditError> {
        copy_fields(request, out, |number, field, out| {
            if number != number::RESOURCE_SPANS {
                return Ok(false);
            }
            let message = field.bytes()?;
            unless_too_deep(put_nested(out, number, |out| {
                self.resource_spans(message, out)
            }))
        })
    }

    fn resource_spans(
        &mut self,
        message: Reader<'_>,
        out: &mut Vec<u8>,
    ) -> Result<bool, EditError> {
        let resource = merged(message, number::CONTEXT)?;
        let resource = Reader::new(&resource, 0);
        self.select(text_of(
            resource,
            number::RESOURCE_ATTRIBUTES,
            SERVICE_NAME,
        )?);
        put_nested(out, number::CONTEXT, |out| {
            let start = out.len();
            self.marked(number::RESOURCE_ATTRIBUTES, out, |this, out| {
                this.resource(resource, out)
            })?;
            Ok(out.len() > start)
        })?;
        copy_fields(message, out, |number, field, out| match number {
            number::CONTEXT => Ok(true),
            number::CHILDREN => {
                let scope_spans = field.bytes()?;
                unless_too_deep(put_nested(out, number, |out| {
                    self.scope_spans(scope_spans, out)
                }))
            }
            _ => Ok(false),
        })?;
        self.values.check_size(out).map(|()| true)
    }

    /// Selects the rules for the spans of a service.
    fn select(&mut self, service: Option<&[u8]>) {
        let selection = &mut self.values.selection;
        selection.select(self.tenant, service);
        let template = selection
            .iter()
            .find(|(_, rule)| rule.edit == Edit::NameTemplate);
        self.template = template.map(|(position, _)| position);
        let of_names = selection.treatment(SPAN_NAME.as_bytes(), Origin::Special);
        self.masks_names = of_names.has_masks();
    }

    fn scope_spans(&mut self, message: Reader<'_>, out: &mut Vec<u8>) -> Result<bool, EditError> {
        const ATTRIBUTES: u32 = number::SCOPE_ATTRIBUTES;
        copy_fields(message, out, |number, field, out| match number {
            number::CONTEXT => put_nested(out, number, |out| {
                let scope = field.bytes()?;
                self.marked(ATTRIBUTES, out, |this, out| this.scope(scope, out))
            }),
            number::CHILDREN => {
                let span = field.bytes()?;
                let edited = put_nested(out, number, |out| {
                    self.marked(number::SPAN_ATTRIBUTES, out, |this, out| {
                        this.span(span, out)
                    })
                });
                match edited {
                    Err(EditError::Malformed(_)) => Ok(false),
                    edited => edited,
                }
            }
            _ => Ok(false),
        })?;
        Ok(true)
    }

    /// Copies a message and applies the rules to its attributes, which are its fields `number`.
    pub(super) fn with_attributes(
        &mut self,
        message: Reader<'_>,
        number: u32,
        out: &mut Vec<u8>,
    ) -> Result<bool, EditError> {
        let mut attributes = Attributes::of(message, number);
        copy_fields(message, out, |found, field, out| {
            Ok(found == number && self.attribute(field, &mut attributes, out)?)
        })?;
        Ok(true)
    }

    /// Applies the rules to an attribute. Returns false if it stays as it is.
    pub(super) fn attribute(
        &mut self,
        field: Field<'_>,
        attributes: &mut Attributes<'_, 'e>,
        out: &mut Vec<u8>,
    ) -> Result<bool, EditError> {
        let message = field.bytes()?;
        let (key, value) = walk_key_value(message, 0)?;
        let key = key.rest();
        let has_entries = matches!(value, Value::Array(_) | Value::Map(_));
        let rules = self.values.selection.matching(key);
        if !has_entries && rules.is_empty() {
            (self.seen)(key, &[]);
            return Ok(false);
        }
        let mut treatment = self.values.selection.treatment_by(rules, key, Origin::Sent);
        if let Some(new_key) = treatment.new_key {
            // Nothing is overwritten: the value then keeps its key, under the rules of both.
            if attributes.taken.contains(&new_key) {
                treatment.new_key = None;
            } else {
                attributes.taken.push(new_key);
                if has_key(attributes.message, attributes.number, new_key)? {
                    treatment.new_key = None;
                }
            }
        }
        let may_change =
            treatment.may_change(message.len()) || has_entries && treatment.reaches_entries();
        if may_change {
            self.values
                .put_pair(out, attributes.number, Pair { key, message }, &treatment)?;
        } else {
            self.values.note(&treatment);
        }
        self.report(key);
        Ok(may_change)
    }

    /// Tells the observer which rules have applied to an attribute.
    pub(super) fn report(&mut self, key: &[u8]) {
        (self.seen)(key, &self.values.applied);
        self.values.applied.clear();
    }

    /// Lets `write` append the fields of a span, resource or scope, and marks it if values were changed.
    fn marked(
        &mut self,
        attributes: u32,
        out: &mut Vec<u8>,
        write: impl FnOnce(&mut Self, &mut Vec<u8>) -> Result<(), EditError>,
    ) -> Result<bool, EditError> {
        let start = out.len();
        self.values.changed = ChangedSpans::default();
        write(self, out)?;
        let changed = self.values.changed;
        if changed.is_empty() {
            return Ok(true);
        }
        self.total.merge(&changed);
        put_mark(out, start, attributes, &changed)?;
        Ok(true)
    }
}

/// Leaves a message that is nested too deeply as it is: the scan rejects its spans, and only these.
fn unless_too_deep(edited: Result<bool, EditError>) -> Result<bool, EditError> {
    match edited {
        Err(EditError::Malformed(WireFault::TooDeep)) => Ok(false),
        edited => edited,
    }
}
