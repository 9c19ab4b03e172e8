//! Edits a span: its attributes, those of its events and links, its name and its status message, and its scope.

use super::editor::{Attributes, Editor};
use super::engine::EditError;
use super::message::{copy_fields, put_nested, text_of};
use super::template::template;
use super::treatment::Origin;
use super::{EARLIER_NAME, SPAN_NAME, STATUS_MESSAGE};
use crate::meaning::SCOPE_KEYS;
use crate::otlp::number;
use crate::otlp::rewrite::put_attribute;
use crate::otlp::wire::{Reader, put_bytes_field};

impl Editor<'_, '_> {
    pub(super) fn span(&mut self, span: Reader<'_>, out: &mut Vec<u8>) -> Result<(), EditError> {
        let mut attributes = Attributes::of(span, number::SPAN_ATTRIBUTES);
        let route = self.route(span)?;
        let mut earlier_name = None;
        copy_fields(span, out, |number, field, out| match number {
            number::SPAN_ATTRIBUTES => self.attribute(field, &mut attributes, out),
            number::SPAN_EVENTS => put_nested(out, number, |out| {
                self.with_attributes(field.bytes()?, number::EVENT_ATTRIBUTES, out)
            }),
            number::SPAN_LINKS => put_nested(out, number, |out| {
                self.with_attributes(field.bytes()?, number::LINK_ATTRIBUTES, out)
            }),
            number::SPAN_STATUS => put_nested(out, number, |out| self.status(field.bytes()?, out)),
            number::SPAN_NAME if self.template.is_some() || self.masks_names => {
                let name = self
                    .special_text(SPAN_NAME, field.bytes()?.rest())
                    .unwrap_or_default();
                let replaced = self
                    .template
                    .and_then(|_| template(&String::from_utf8_lossy(&name), route.as_deref()));
                put_bytes_field(
                    out,
                    number,
                    replaced.as_ref().map_or(&name, String::as_bytes),
                );
                earlier_name = replaced.map(|_| name);
                Ok(true)
            }
            _ => Ok(false),
        })?;
        if let Some(name) = earlier_name {
            self.earlier_name(&name, out);
        }
        Ok(())
    }

    /// Edits a scope. If its name or version is a copy of an attribute, as from Zipkin, the rules of that attribute apply.
    pub(super) fn scope(&mut self, scope: Reader<'_>, out: &mut Vec<u8>) -> Result<(), EditError> {
        let mut attributes = Attributes::of(scope, number::SCOPE_ATTRIBUTES);
        let mut sources = SCOPE_KEYS.map(|keys| keys.map(|key| Some(key.as_bytes())));
        for source in sources.as_flattened_mut() {
            *source =
                text_of(scope, number::SCOPE_ATTRIBUTES, source.unwrap_or_default())?.and(*source);
        }
        copy_fields(scope, out, |number, field, out| {
            let keys = match number {
                number::SCOPE_ATTRIBUTES => return self.attribute(field, &mut attributes, out),
                number::SCOPE_NAME => sources[0],
                number::SCOPE_VERSION => sources[1],
                _ => return Ok(false),
            };
            let text = field.bytes()?.rest();
            // The field is left out if a rule changes its source.
            Ok(keys
                .into_iter()
                .flatten()
                .any(|key| self.copy_of(key, Origin::Sent, text).as_deref() != Some(text)))
        })
    }

    /// Appends the attribute with the name that a template has replaced.
    fn earlier_name(&mut self, name: &[u8], out: &mut Vec<u8>) {
        let key = EARLIER_NAME.as_bytes();
        (self.seen)(key, self.template.as_slice());
        if let Some(name) = self.special_text(EARLIER_NAME, name) {
            put_attribute(out, number::SPAN_ATTRIBUTES, key, number::TEXT, &name);
        }
    }

    /// The route for the name of a span. The name is a copy of it, so the rules of both apply.
    fn route(&mut self, span: Reader<'_>) -> Result<Option<String>, EditError> {
        const ROUTE: &[u8] = b"http.route";
        if self.template.is_none() {
            return Ok(None);
        }
        let route = text_of(span, number::SPAN_ATTRIBUTES, ROUTE)?;
        let route = route.and_then(|route| self.copy_of(ROUTE, Origin::Named, route));
        let route =
            route.and_then(|route| self.copy_of(SPAN_NAME.as_bytes(), Origin::Special, &route));
        Ok(route.and_then(|route| String::from_utf8(route).ok()))
    }

    /// The text of an attribute as its rules leave it; `None` if they drop or hash it.
    fn copy_of(&mut self, key: &[u8], origin: Origin, text: &[u8]) -> Option<Vec<u8>> {
        let treatment = self.values.selection.treatment(key, origin);
        if treatment.hash.is_some() {
            return None;
        }
        // The changes are counted with the attribute itself.
        let changed = self.values.changed;
        let copy = self.values.edit_text(text, &treatment);
        self.values.changed = changed;
        self.values.applied.clear();
        copy
    }

    fn status(&mut self, status: Reader<'_>, out: &mut Vec<u8>) -> Result<bool, EditError> {
        copy_fields(status, out, |number, field, out| {
            if number != number::STATUS_MESSAGE || field.bytes()?.is_empty() {
                return Ok(false);
            }
            if let Some(message) = self.special_text(STATUS_MESSAGE, field.bytes()?.rest()) {
                put_bytes_field(out, number, &message);
            }
            Ok(true)
        })?;
        Ok(true)
    }

    /// A text that is no attribute, as the rules for exactly this key leave it.
    fn special_text(&mut self, key: &str, text: &[u8]) -> Option<Vec<u8>> {
        let key = key.as_bytes();
        let treatment = self.values.selection.treatment(key, Origin::Special);
        let edited = self.values.edit_text(text, &treatment);
        if !treatment.applied.is_empty() {
            self.report(key);
        }
        edited
    }
}
