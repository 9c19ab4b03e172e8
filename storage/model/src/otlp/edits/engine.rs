//! Applies rules to the bytes of a request, before the scan sees it. Only requests of tenants with rules are copied.

use smallvec::SmallVec;

use super::hash::TenantKey;
use super::message::{copy_fields, find_attribute, has_key, merged, put_nested, text_of};
use super::template::template;
use super::treatment::{KeyIndex, Origin, Positions, Selection, Treatment};
use super::values::{Pair, ValueEditor};
use super::{EARLIER_NAME, Edit, RulesFile, STATUS_MESSAGE};
use crate::ids::TenantId;
use crate::limits::{REQUEST_CONTEXTS_BYTES, REQUEST_CONTEXTS_RATIO, UNKNOWN_SERVICE};
use crate::otlp::report::ChangedSpans;
use crate::otlp::rewrite::{CHANGED_KEY, mark, put_attribute};
use crate::otlp::value::{Value, walk_key_value};
use crate::otlp::wire::{Field, Reader, WireFault, put_bytes_field};
use crate::otlp::{SERVICE_NAME, number};

/// Rules, ready to be applied.
#[derive(Debug, Default)]
pub struct RuleEngine {
    file: RulesFile,
    index: KeyIndex,
}

/// A request as the rules leave it.
#[derive(Debug)]
pub struct Edited {
    /// Its bytes.
    pub request: Vec<u8>,
    /// The values that were dropped, hashed, masked or cut.
    pub changed: ChangedSpans,
}

/// Why rules cannot be applied to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EditError {
    /// The request is malformed outside of its spans.
    #[error("invalid otlp request: {0}")]
    Malformed(#[from] WireFault),
    /// Added attributes and hashes would make the request larger than this many bytes.
    #[error(
        "the attribute rules would make the request larger than {0} bytes: send smaller batches"
    )]
    TooLarge(usize),
}

/// Is told the key of each attribute, and the positions of the rules that apply to it or to its entries.
type Observer<'o> = &'o mut dyn FnMut(&[u8], &[usize]);

impl RuleEngine {
    /// An engine for the rules of a file.
    #[must_use]
    pub fn new(file: RulesFile) -> Self {
        let index = KeyIndex::new(&file.rules);
        Self { file, index }
    }

    /// The rules.
    #[must_use]
    pub fn file(&self) -> &RulesFile {
        &self.file
    }

    /// Applies the rules to a `TracesData` or an `ExportTraceServiceRequest`. `None` if no rule is for the tenant.
    /// `seen` gets the key of each attribute, sent or added, with the positions of the rules that apply to it. Spans that
    /// the scan rejects stay as they are: malformed ones, and those of a resource or scope whose attributes are nested too
    /// deeply.
    ///
    /// # Errors
    /// [`EditError`]; nothing of the request may be stored then.
    pub fn apply(
        &self,
        request: &[u8],
        tenant: &TenantId,
        key: &TenantKey,
        seen: &mut dyn FnMut(&[u8], &[usize]),
    ) -> Result<Option<Edited>, EditError> {
        let rules = &self.file.rules;
        if !rules.iter().any(|rule| rule.is_for(tenant)) {
            return Ok(None);
        }
        let values = ValueEditor {
            selection: Selection {
                rules,
                index: &self.index,
                selected: Vec::new(),
            },
            key,
            most_bytes: REQUEST_CONTEXTS_BYTES + REQUEST_CONTEXTS_RATIO * request.len(),
            changed: ChangedSpans::default(),
            applied: Positions::new(),
        };
        let mut editor = Editor {
            tenant,
            values,
            template: None,
            seen,
            total: ChangedSpans::default(),
        };
        let mut out = Vec::with_capacity(request.len() + request.len() / 8);
        copy_fields(Reader::new(request, 0), &mut out, |number, field, out| {
            if number != number::RESOURCE_SPANS {
                return Ok(false);
            }
            let message = field.bytes()?;
            unless_too_deep(put_nested(out, number, |out| {
                editor.resource_spans(message, out)
            }))
        })?;
        let changed = editor.total;
        Ok(Some(Edited {
            request: out,
            changed,
        }))
    }
}

/// Leaves a message that is nested too deeply as it is: the scan rejects its spans, and only these.
fn unless_too_deep(edited: Result<bool, EditError>) -> Result<bool, EditError> {
    match edited {
        Err(EditError::Malformed(WireFault::TooDeep)) => Ok(false),
        edited => edited,
    }
}

/// Walks one request. Each method appends the fields of the message that it is named after.
struct Editor<'e, 'o> {
    tenant: &'e TenantId,
    values: ValueEditor<'e>,
    /// The position of the selected rule that replaces span names.
    template: Option<usize>,
    seen: Observer<'o>,
    total: ChangedSpans,
}

/// The attributes of one message.
struct Attributes<'a, 'e> {
    message: Reader<'a>,
    /// Their field number.
    number: u32,
    /// The keys that no further attribute can be renamed to.
    taken: SmallVec<[&'e str; 2]>,
}

impl<'a> Attributes<'a, '_> {
    fn of(message: Reader<'a>, number: u32) -> Self {
        Self {
            message,
            number,
            taken: SmallVec::new(),
        }
    }
}

impl<'e> Editor<'e, '_> {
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
        let service = service.filter(|service| !service.is_empty());
        let service = service.map_or(UNKNOWN_SERVICE.into(), String::from_utf8_lossy);
        let selection = &mut self.values.selection;
        let rules = selection.rules.iter();
        let selected = rules.map(|rule| rule.is_for(self.tenant) && rule.is_for_service(&service));
        selection.selected.clear();
        selection.selected.extend(selected);
        let template = selection
            .iter()
            .find(|(_, rule)| rule.edit == Edit::NameTemplate);
        self.template = template.map(|(position, _)| position);
    }

    fn resource(&mut self, resource: Reader<'_>, out: &mut Vec<u8>) -> Result<(), EditError> {
        const ATTRIBUTES: u32 = number::RESOURCE_ATTRIBUTES;
        let start = out.len();
        self.with_attributes(resource, ATTRIBUTES, out)?;
        let rules = self.values.selection.iter();
        let additions = rules.filter(|(_, rule)| rule.key_and_action().is_none());
        for (position, rule) in additions.collect::<SmallVec<[_; 4]>>() {
            match &rule.edit {
                Edit::Add(attributes) => {
                    for (key, value) in attributes {
                        if !has_key(written(out, start), ATTRIBUTES, key)? {
                            let (key, value) = (key.as_bytes(), value.as_bytes());
                            put_attribute(out, ATTRIBUTES, key, number::TEXT, value);
                            (self.seen)(key, &[position]);
                        }
                    }
                }
                Edit::Copy { from, to } => {
                    let copy = self.copy(resource, written(out, start), from, to)?;
                    if !copy.is_empty() {
                        self.values.applied.push(position);
                    }
                    if !self.values.applied.is_empty() {
                        self.report(to.as_bytes());
                    }
                    out.extend_from_slice(&copy);
                }
                Edit::Key { .. } | Edit::NameTemplate => {}
            }
        }
        Ok(())
    }

    /// The field with the copy of a resource's attribute, under the rules of both keys; empty if there is none.
    fn copy(
        &mut self,
        sent: Reader<'_>,
        edited: Reader<'_>,
        from: &str,
        to: &'e str,
    ) -> Result<Vec<u8>, EditError> {
        const ATTRIBUTES: u32 = number::RESOURCE_ATTRIBUTES;
        let selection = &self.values.selection;
        let is_source = |key: &[u8]| key == from.as_bytes();
        let is_renamed = |key: &[u8]| selection.treatment(key, Origin::Sent).new_key == Some(from);
        let source = match find_pair(sent, ATTRIBUTES, is_source)? {
            None => find_pair(sent, ATTRIBUTES, is_renamed)?,
            found => found,
        };
        let (pair, mut treatment) = match (source, find_pair(edited, ATTRIBUTES, is_source)?) {
            (Some(pair), _) => (pair, selection.treatment(pair.key, Origin::Named)),
            // An earlier rule has added it.
            (None, Some(pair)) => (pair, Treatment::default()),
            (None, None) => return Ok(Vec::new()),
        };
        selection.add_copy(&mut treatment, to);
        let mut copy = Vec::new();
        if !has_key(edited, ATTRIBUTES, treatment.new_key.unwrap_or(to))? {
            self.values
                .put_pair(&mut copy, ATTRIBUTES, pair, &treatment)?;
        }
        Ok(copy)
    }

    fn scope_spans(&mut self, message: Reader<'_>, out: &mut Vec<u8>) -> Result<bool, EditError> {
        const ATTRIBUTES: u32 = number::SCOPE_ATTRIBUTES;
        copy_fields(message, out, |number, field, out| match number {
            number::CONTEXT => put_nested(out, number, |out| {
                let scope = field.bytes()?;
                self.marked(ATTRIBUTES, out, |this, out| {
                    this.with_attributes(scope, ATTRIBUTES, out)
                })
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

    fn span(&mut self, span: Reader<'_>, out: &mut Vec<u8>) -> Result<(), EditError> {
        let mut attributes = Attributes::of(span, number::SPAN_ATTRIBUTES);
        let route = self.route(span)?;
        let mut earlier_name = None;
        copy_fields(span, out, |number, field, out| {
            let mut with_attributes = |attributes| {
                let child = field.bytes()?;
                put_nested(out, number, |out| {
                    self.with_attributes(child, attributes, out).map(|()| true)
                })
            };
            match number {
                number::SPAN_EVENTS => with_attributes(number::EVENT_ATTRIBUTES),
                number::SPAN_LINKS => with_attributes(number::LINK_ATTRIBUTES),
                number::SPAN_ATTRIBUTES => self.attribute(field, &mut attributes, out),
                number::SPAN_STATUS => {
                    put_nested(out, number, |out| self.status(field.bytes()?, out))
                }
                number::SPAN_NAME if self.template.is_some() => {
                    let name = field.bytes()?.rest();
                    let replaced = template(&String::from_utf8_lossy(name), route.as_deref());
                    if let Some(replaced) = &replaced {
                        put_bytes_field(out, number, replaced.as_bytes());
                        earlier_name = Some(name);
                    }
                    Ok(replaced.is_some())
                }
                _ => Ok(false),
            }
        })?;
        if earlier_name.is_some() {
            (self.seen)(EARLIER_NAME.as_bytes(), self.template.as_slice());
        }
        if let Some(name) = earlier_name
            && let Some(name) = self.special_text(EARLIER_NAME, name)?
        {
            put_attribute(
                out,
                attributes.number,
                EARLIER_NAME.as_bytes(),
                number::TEXT,
                &name,
            );
        }
        Ok(())
    }

    /// The route for the name of a span. The name is a copy of it, so its rules apply.
    fn route(&mut self, span: Reader<'_>) -> Result<Option<String>, EditError> {
        const ROUTE: &[u8] = b"http.route";
        if self.template.is_none() {
            return Ok(None);
        }
        let treatment = self.values.selection.treatment(ROUTE, Origin::Named);
        let route = text_of(span, number::SPAN_ATTRIBUTES, ROUTE)?;
        let Some(route) = route.filter(|_| treatment.hash.is_none()) else {
            return Ok(None);
        };
        // The changes are counted with the attribute itself.
        let changed = self.values.changed;
        let route = self.values.edit_text(route, &treatment)?;
        self.values.changed = changed;
        self.values.applied.clear();
        Ok(route.and_then(|route| String::from_utf8(route).ok()))
    }

    fn status(&mut self, status: Reader<'_>, out: &mut Vec<u8>) -> Result<bool, EditError> {
        copy_fields(status, out, |number, field, out| {
            if number != number::STATUS_MESSAGE || field.bytes()?.is_empty() {
                return Ok(false);
            }
            if let Some(message) = self.special_text(STATUS_MESSAGE, field.bytes()?.rest())? {
                put_bytes_field(out, number, &message);
            }
            Ok(true)
        })?;
        Ok(true)
    }

    /// A text that is no attribute, as the rules for exactly this key leave it.
    fn special_text(&mut self, key: &str, text: &[u8]) -> Result<Option<Vec<u8>>, EditError> {
        let treatment = self
            .values
            .selection
            .treatment(key.as_bytes(), Origin::Special);
        if treatment.applied.is_empty() {
            return Ok(Some(text.to_vec()));
        }
        let edited = self.values.edit_text(text, &treatment)?;
        self.report(key.as_bytes());
        Ok(edited)
    }

    /// Copies a message and applies the rules to its attributes, which are its fields `number`.
    fn with_attributes(
        &mut self,
        message: Reader<'_>,
        number: u32,
        out: &mut Vec<u8>,
    ) -> Result<(), EditError> {
        let mut attributes = Attributes::of(message, number);
        copy_fields(message, out, |found, field, out| {
            Ok(found == number && self.attribute(field, &mut attributes, out)?)
        })
    }

    /// Applies the rules to an attribute. Returns false if it stays as it is.
    fn attribute(
        &mut self,
        field: Field<'_>,
        attributes: &mut Attributes<'_, 'e>,
        out: &mut Vec<u8>,
    ) -> Result<bool, EditError> {
        let message = field.bytes()?;
        let (key, value) = walk_key_value(message, 0)?;
        let key = key.rest();
        let has_entries = matches!(value, Value::Array(_) | Value::Map(_));
        if !has_entries && self.values.selection.matching(key).is_empty() {
            (self.seen)(key, &[]);
            return Ok(false);
        }
        let mut treatment = self.values.selection.treatment(key, Origin::Sent);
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
    fn report(&mut self, key: &[u8]) {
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
        let key = CHANGED_KEY.as_bytes();
        let earlier = text_of(written(out, start), attributes, key)?;
        let text = mark(earlier.unwrap_or_default(), &changed).unwrap_or_default();
        if earlier.is_some() {
            let fields = out.split_off(start);
            copy_fields(Reader::new(&fields, 0), out, |number, field, _| {
                Ok(number == attributes && walk_key_value(field.bytes()?, 0)?.0.rest() == key)
            })?;
        }
        put_attribute(out, attributes, key, number::TEXT, text.as_bytes());
        Ok(true)
    }
}

/// The fields that were appended since `start`.
fn written(out: &[u8], start: usize) -> Reader<'_> {
    Reader::new(out.get(start..).unwrap_or_default(), 0)
}

/// The first attribute of a message with a wanted key.
fn find_pair<'a>(
    message: Reader<'a>,
    number: u32,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<Option<Pair<'a>>, WireFault> {
    find_attribute(message, number, |key, _, message| {
        is_wanted(key).then_some(Pair { key, message })
    })
}
